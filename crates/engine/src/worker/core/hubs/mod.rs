//! Calls the [hub service](crate::worker::hubs) from a worker's turn. Until the first hub attaches, this costs one
//! branch.

pub(super) mod local_hub;

use super::Core;
use crate::clock::Now;
use crate::shard::Group;
use crate::worker::hubs::{HubRoute, HubService, WorkerLog};
use ringfort_ring::PartitionId;
use ringfort_wire::hub::HubRequest;
use ringfort_wire::{GroupId, WireError};

fn group_of(partition: u16) -> u16 {
    GroupId::of(PartitionId(partition)).0
}

impl Core {
    /// Whether any client is in a wait queue of a partition that is led here.
    pub fn has_blocked_clients(&self) -> bool {
        self.hub_service.as_deref().is_some_and(HubService::has_blocked_clients)
    }

    /// Decodes and handles a [`HubRequest`].
    pub(super) fn take_hub_request(&mut self, route: HubRoute, body: &[u8]) -> Result<(), WireError> {
        let request = HubRequest::decode(body)?;
        // The service is created on first use, and must then learn which partitions are led here.
        if self.hub_service.is_none() {
            self.hub_service = Some(Box::new(HubService::new(&self.options.limits)));
            self.check_leader_terms(0..self.run_queue.groups_len() as u16);
        }
        self.hub_service
            .as_mut()
            .map_or(Ok(()), |hub_service| hub_service.take(route, &request, &mut self.ports))
    }

    /// Whether links must be flushed before peers. Clears the flag.
    ///
    /// No follower may learn of a commit before its keyspace events are sent. A kill between the two would lose the
    /// events and disconnect their subscribers.
    pub(in crate::worker) fn take_unsent_events(&mut self) -> bool {
        self.hub_service.as_deref_mut().is_some_and(HubService::take_unsent_events)
    }

    /// Acknowledges the last turn's publications, and assigns ReadIndex rounds to new hub requests. Runs at the start
    /// of a turn, before any leader term can end.
    #[inline(never)]
    pub(super) fn prepare_hubs(&mut self, now: Now) {
        let Some(hub_service) = &mut self.hub_service else { return };
        hub_service.answer_publishers(&mut self.ports);
        hub_service.follow_map(&mut self.ports);
        hub_service.await_rounds(|partition| {
            let Some(group) = self.groups.get_mut(group_of(partition)) else { return u64::MAX };
            let round = group.await_round();
            if group.must_renew(now) {
                self.run_queue.push(group.id().0);
            }
            round
        });
        for partition in hub_service.partitions_with_arrivals() {
            let Some(group) = self.groups.get_mut(group_of(partition)) else { continue };
            hub_service.resolve_arrivals(partition, group, now);
            if group.must_renew(now) {
                self.run_queue.push(group.id().0);
            }
        }
    }

    /// Serves the hubs after the turn has driven the groups in `touched`. `now` must have been read after all
    /// publications arrived.
    #[inline(never)]
    pub(super) fn serve_hubs(&mut self, touched: &[u16], now: Now) {
        // End lost leader terms first, so that nothing below is served for them.
        self.check_leader_terms(touched.iter().copied());
        let splits = self.splits();
        let Some(hub_service) = &mut self.hub_service else { return };
        // The children of a sealed partition may already serve. A new leader may have a seal among its unapplied entries.
        let may_be_sealed = |group: &Group| group.is_sealed() || !group.raft().is_own_term_applied();
        let proven = |partition, leader_term| {
            let group =
                self.groups.get(group_of(partition)).filter(|group| group.leader_term() == Some(leader_term));
            group.filter(|group| !may_be_sealed(group)).map_or(0, |group| group.proven_round(now))
        };
        hub_service.answer_probes(proven, &mut self.ports);
        hub_service.publish(proven, &mut self.ports);
        hub_service.report_lost_runs(|partition| self.groups.get(group_of(partition)), now, &mut self.ports);
        hub_service.serve_blocked_clients(
            |partition| self.groups.get(group_of(partition)),
            WorkerLog { log: &self.log.borrow(), splits },
            now,
            &mut self.ports,
        );
        hub_service.end_turn(&mut self.ports);
        if hub_service.awaits_sync(self.log.borrow().synced()) {
            self.sync();
        }
    }

    /// Ends the leader term of a replica that was removed, possibly between two turns.
    pub(super) fn end_leader_term(&mut self, partition: PartitionId) {
        if let Some(hub_service) = &mut self.hub_service {
            hub_service.answer_publishers(&mut self.ports);
            hub_service.check_leader_term(partition.0, None, &mut self.ports);
        }
    }

    /// Ends all leader terms, after the last turn. A partition with one replica has nobody to hand over to, and its hubs would
    /// take the end of their links for a crash.
    pub(crate) fn end_leader_terms(&mut self) {
        let partitions: Vec<_> = self.groups.iter().filter_map(|group| group.id().partition()).collect();
        partitions.into_iter().for_each(|partition| self.end_leader_term(partition));
    }

    fn check_leader_terms(&mut self, groups: impl Iterator<Item = u16>) {
        let Some(hub_service) = &mut self.hub_service else { return };
        for PartitionId(partition) in groups.filter_map(|id| GroupId(id).partition()) {
            hub_service.check_leader_term(partition, self.groups.get(group_of(partition)), &mut self.ports);
        }
    }
}
