//! Requests and grants the [leases of nodes](crate::worker::node_lease), and passes this node's lease to its replicas.

use super::Meta;
use super::reports::queue_meta_write;
use crate::clock::Now;
use crate::shard::Machine;
use crate::worker::core::{Context, REPORT_TICKS, Storage};
use crate::worker::meta_vote::MetaVote;
use crate::worker::node_lease::LeaseRequests;
use ringfort_cluster::meta::restart_all;
use ringfort_ring::NodeId;
use ringfort_wire::map::LeaseStep;
use ringfort_wire::{GroupId, MetaChange};

impl Meta {
    /// Runs at every tick, before the replicas tick. Returns whether a founder has waited long enough to start.
    pub(crate) fn tick_leases(&mut self, cx: &mut Context, storage: &Storage, now: Now) -> bool {
        let Some(map) = cx.ports.map.clone() else { return false };
        let Some(leases) = map.node_leases() else { return false };
        let (node, worker) = (cx.options.node.clone(), cx.options.worker);
        self.lease.follow(&map, &node, &cx.shared.lease, now.boot_us);
        let mut token_ms = 0;
        for group in cx.groups.iter_mut() {
            token_ms = token_ms.max(group.token_time_ms(now));
            group.limit_time(leases.time_limit_ms());
            let until_us = if group.is_past_time_limit(now) { Some(0) } else { self.lease.until_us() };
            if group.set_node_lease(until_us, now.boot_us) {
                cx.run_queue.push(group.id().0);
            }
        }
        let lacks_tokens = leases.is_on && leases.tokens.is_short_at(token_ms);
        if lacks_tokens && cx.time.is_every(REPORT_TICKS) {
            self.report_to_meta(cx, &MetaChange::Lease(LeaseStep::Reserve(token_ms)));
        }
        // Confirm only a stored map, or the node's next process could serve without a lease.
        let is_stored = cx.shared.kept_epoch() >= leases.epoch;
        // The note begins before that map is stored, and must cover the earlier writes too.
        storage.note_write(cx);
        if leases.unconfirmed.contains(&node)
            && is_stored
            && !lacks_tokens
            && cx.shared.lease.follow(worker, leases.epoch) == usize::from(cx.shared.workers)
            && cx.time.is_every(REPORT_TICKS)
        {
            self.report_to_meta(cx, &MetaChange::Lease(LeaseStep::Confirm(node.clone(), leases.epoch)));
        }
        if worker == 0 {
            self.lease.log_change(now.boot_us);
            let epoch_min = tick_meta_vote(cx);
            if let Some(request) = self.lease.poll_request(cx.shared.run_id as u64, epoch_min, now.boot_us) {
                for member in map.meta.nodes() {
                    self.send_lease_step(cx, member, LeaseStep::Request(node.clone(), request));
                }
            }
            self.grant_leases(cx, now);
        }
        self.lease.tick_founders(now.boot_us)
    }

    fn send_lease_step(&mut self, cx: &mut Context, to: &NodeId, step: LeaseStep) {
        if *to == cx.options.node {
            self.handle_lease_step(cx, step);
        } else {
            cx.ports.peers.send_meta(to, &MetaChange::Lease(step).to_json());
        }
    }

    /// Handles a request or a grant.
    pub(super) fn handle_lease_step(&mut self, cx: &Context, step: LeaseStep) {
        match step {
            LeaseStep::Request(node, request) => {
                if let Some(meta) = cx.groups.get(GroupId::META.0)
                    && cx.ports.map.as_ref().is_some_and(|map| map.node(&node).is_some())
                {
                    self.lease_requests.add(node, request, meta.next_round());
                }
            }
            LeaseStep::Grant(request, epoch) => {
                cx.shared.lease.receive(cx.shared.run_id as u64, request, epoch)
            }
            LeaseStep::Set { .. } | LeaseStep::Confirm(..) | LeaseStep::Reserve(_) => {}
        }
    }

    /// On the meta group's leader, answers the requests as reads of the map, so that a deposed leader grants nothing.
    fn grant_leases(&mut self, cx: &mut Context, now: Now) {
        let Some(meta) = cx.groups.get_mut(GroupId::META.0).filter(|meta| meta.raft().is_leader()) else {
            return self.lease_requests = LeaseRequests::default();
        };
        let Machine::Meta(machine) = meta.machine() else { return };
        let Some(map) = machine.map() else { return };
        let epoch_min = self.lease_requests.epoch_min();
        if epoch_min > map.epoch || *cx.shared.meta_vote.lock() != MetaVote::Full {
            // Nothing is granted on a map that may be old. The nodes repeat their requests.
            self.lease_requests = LeaseRequests::default();
            let is_idle = meta.raft().is_own_term_applied() && !meta.has_inflight() && !meta.has_proposable();
            if is_idle && let Some(change) = restart_all(map, epoch_min, self.cluster_time().ms(now)) {
                ringfort_net::cluster_event!(
                    WARN,
                    Node,
                    "the meta group may have forgotten changes, so its leader proposes to restart all partitions empty"
                );
                queue_meta_write(cx, &change.encode());
            }
            return;
        }
        let grants = self.lease_requests.take_grants(meta.settled_round(), map.epoch);
        if !self.lease_requests.is_empty() {
            meta.ask_quorum(now);
            cx.run_queue.push(GroupId::META.0);
        }
        grants.into_iter().for_each(|(node, grant)| self.send_lease_step(cx, &node, grant));
    }
}

/// Returns the epoch that this node's next request demands.
fn tick_meta_vote(cx: &Context) -> u64 {
    let meta = cx.groups.get(GroupId::META.0);
    let is_caught_up =
        meta.is_some_and(|meta| !meta.raft().is_leaderless() && meta.raft().is_own_term_applied());
    let granted = cx.shared.lease.granted_epoch();
    let mut vote = cx.shared.meta_vote.lock();
    // Without the key, neither a grant nor a restart would come. The worker's own map may be older than the limit.
    if *vote != MetaVote::Full && cx.shared.map().is_some_and(|map| !map.empties_lost_partitions()) {
        *vote = MetaVote::Full;
    }
    vote.tick(cx.shared.epoch().max(granted), granted != 0, is_caught_up)
}
