//! Requests and grants the [leases of nodes](crate::worker::node_lease), and passes this node's lease to its replicas.

use crate::clock::Now;
use crate::shard::Machine;
use crate::worker::core::{Core, REPORT_TICKS};
use crate::worker::meta_vote::MetaVote;
use crate::worker::node_lease::LeaseRequests;
use ringfort_cluster::meta::restart_all;
use ringfort_ring::NodeId;
use ringfort_wire::map::LeaseStep;
use ringfort_wire::{GroupId, MetaChange};
use std::sync::atomic::Ordering;

impl Core {
    /// Runs at every tick, before the replicas tick.
    pub(crate) fn tick_leases(&mut self, now: Now) -> anyhow::Result<()> {
        let Some(map) = self.ports.map.clone() else { return Ok(()) };
        let Some(leases) = map.node_leases() else { return Ok(()) };
        let (node, worker) = (self.options.node.clone(), self.options.worker);
        self.lease.follow(&map, &node, &self.shared.lease, now.boot_us);
        let mut token_ms = 0;
        for group in self.groups.iter_mut() {
            token_ms = token_ms.max(group.token_time_ms(now));
            group.limit_time(leases.time_limit_ms());
            let until_us = if group.is_past_time_limit(now) { Some(0) } else { self.lease.until_us() };
            if group.set_node_lease(until_us, now.boot_us) {
                self.run_queue.push(group.id().0);
            }
        }
        let lacks_tokens = leases.is_on && leases.tokens.is_short_at(token_ms);
        if lacks_tokens && self.time.is_every(REPORT_TICKS) {
            self.report_to_meta(&MetaChange::Lease(LeaseStep::Reserve(token_ms)));
        }
        // Confirm only a stored map, or the node's next process could serve without a lease.
        let is_stored = self.shared.kept_epoch() >= leases.epoch;
        // The note begins before that map is stored, and must cover the earlier writes too.
        self.note_write(self.log.borrow().written());
        if leases.unconfirmed.contains(&node)
            && is_stored
            && !lacks_tokens
            && self.shared.lease.follow(worker, leases.epoch) == usize::from(self.shared.workers)
            && self.time.is_every(REPORT_TICKS)
        {
            self.report_to_meta(&MetaChange::Lease(LeaseStep::Confirm(node.clone(), leases.epoch)));
        }
        if worker == 0 {
            self.lease.log_change(now.boot_us);
            let epoch_min = self.tick_meta_vote();
            if let Some(request) = self.lease.poll_request(self.shared.run_id as u64, epoch_min, now.boot_us)
            {
                for member in map.meta.nodes() {
                    self.send_lease_step(member, LeaseStep::Request(node.clone(), request));
                }
            }
            self.grant_leases(now);
        }
        if self.lease.tick_founders(now.boot_us) {
            self.time.mark_active();
            self.start_missing(&map)?;
        }
        Ok(())
    }

    /// Returns the epoch that this node's next request demands.
    fn tick_meta_vote(&self) -> u64 {
        let meta = self.groups.get(GroupId::META.0);
        let is_caught_up =
            meta.is_some_and(|meta| !meta.raft().is_leaderless() && meta.raft().is_own_term_applied());
        let granted = self.shared.lease.granted_epoch();
        let mut vote = self.shared.meta_vote.lock();
        // Without the key, neither a grant nor a restart would come. The worker's own map may be older than the limit.
        if *vote != MetaVote::Full && self.shared.map().is_some_and(|map| !map.empties_lost_partitions()) {
            *vote = MetaVote::Full;
        }
        vote.tick(self.shared.epoch().max(granted), granted != 0, is_caught_up)
    }

    /// Notes a write of the log before anything in it is acknowledged, so that the next process can tell a folder that lacks it.
    #[inline]
    pub(crate) fn note_write(&self, write: u64) {
        if let Some(words) = self.shared.noted_writes.get() {
            words[usize::from(self.options.worker)].store(write, Ordering::Release);
        }
    }

    fn send_lease_step(&mut self, to: &NodeId, step: LeaseStep) {
        if *to == self.options.node {
            self.handle_lease_step(step);
        } else {
            self.ports.peers.send_meta(to, &MetaChange::Lease(step).to_json());
        }
    }

    /// Handles a request or a grant.
    pub(crate) fn handle_lease_step(&mut self, step: LeaseStep) {
        match step {
            LeaseStep::Request(node, request) => {
                if let Some(meta) = self.groups.get(GroupId::META.0)
                    && self.ports.map.as_ref().is_some_and(|map| map.node(&node).is_some())
                {
                    self.lease_requests.add(node, request, meta.next_round());
                }
            }
            LeaseStep::Grant(request, epoch) => {
                self.shared.lease.receive(self.shared.run_id as u64, request, epoch)
            }
            LeaseStep::Set { .. } | LeaseStep::Confirm(..) | LeaseStep::Reserve(_) => {}
        }
    }

    /// On the meta group's leader, answers the requests as reads of the map, so that a deposed leader grants nothing.
    fn grant_leases(&mut self, now: Now) {
        let Some(meta) = self.groups.get_mut(GroupId::META.0).filter(|meta| meta.raft().is_leader()) else {
            return self.lease_requests = LeaseRequests::default();
        };
        let Machine::Meta(machine) = meta.machine() else { return };
        let Some(map) = machine.map() else { return };
        let epoch_min = self.lease_requests.epoch_min();
        if epoch_min > map.epoch || *self.shared.meta_vote.lock() != MetaVote::Full {
            // Nothing is granted on a map that may be old. The nodes repeat their requests.
            self.lease_requests = LeaseRequests::default();
            let is_idle = meta.raft().is_own_term_applied() && !meta.has_inflight() && !meta.has_proposable();
            if is_idle && let Some(change) = restart_all(map, epoch_min, self.clocks.time.ms(now)) {
                ringfort_net::cluster_event!(
                    WARN,
                    Node,
                    "the meta group may have forgotten changes, so its leader proposes to restart all partitions empty"
                );
                self.queue_meta_write(&change.encode());
            }
            return;
        }
        let grants = self.lease_requests.take_grants(meta.settled_round(), map.epoch);
        if !self.lease_requests.is_empty() {
            meta.ask_quorum(now);
            self.schedule(GroupId::META.0);
        }
        grants.into_iter().for_each(|(node, grant)| self.send_lease_step(&node, grant));
    }
}
