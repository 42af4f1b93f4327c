//! Owns both ends of pub/sub, client-side caching and blocking commands on a worker.
//!
//! The [hub service](crate::worker::hubs) serves the hubs of all proxies and nodes for the partitions that are led here.
//! Until the first hub attaches, it costs one branch. The [local hub](local_hub) serves this worker's own clients.

mod local_hub;

use super::{Context, Storage};
use crate::clock::Now;
use crate::shard::Group;
use crate::shard::transactions::finisher::FinisherRequest;
use crate::worker::hubs::{HubRoute, HubService, WorkerLog};
use ringfort_ordered::OrderedMap;
use ringfort_proxy::forwarder::Forwarder;
use ringfort_ring::{NodeId, PartitionId};
use ringfort_session::hub::Hub;
use ringfort_session::link::LinkId;
use ringfort_session::slab::Slab;
use ringfort_wire::hub::HubRequest;
use ringfort_wire::{GroupId, WireError};

fn group_of(partition: u16) -> u16 {
    GroupId::of(PartitionId(partition)).0
}

/// The hub service and the hub of one worker.
pub(super) struct Hubs {
    /// Serves the hubs of proxies and nodes. `None` until the first hub attaches.
    service: Option<Box<HubService>>,
    /// The hub of this worker's own clients. The fields below are its state too.
    hub: Hub,
    /// Whether the hub has gained work since its last turn.
    is_due: bool,
    /// Node ids, indexed by `LinkId::node`.
    nodes: Vec<NodeId>,
    /// The links that are up, each with its node's number of workers.
    up: OrderedMap<LinkId, u16>,
    /// Created at the first blocking pop, or when a finisher first acts.
    forwarder: Option<Box<Forwarder>>,
    /// The finishers' steps that the forwarder has not answered, each with the group that has sent it.
    finisher_requests: Slab<(GroupId, FinisherRequest)>,
    /// Frames to send on the links in `up`.
    output: Vec<(LinkId, Vec<u8>)>,
    /// The last attempt to split for which `Quiet` was sent.
    quiet_attempt: u64,
}

impl Hubs {
    #[inline]
    pub(super) fn service_mut(&mut self) -> Option<&mut HubService> {
        self.service.as_deref_mut()
    }

    #[inline]
    pub(super) fn local(&self) -> &Hub {
        &self.hub
    }

    pub(super) fn local_mut(&mut self) -> &mut Hub {
        &mut self.hub
    }

    /// Whether the hub or the service has work for a turn.
    #[inline]
    pub(super) fn wants_turn(&self) -> bool {
        self.is_due || self.service.as_deref().is_some_and(HubService::owes_answers)
    }

    /// Whether any client is in a wait queue of a partition that is led here.
    pub(super) fn has_blocked_clients(&self) -> bool {
        self.service.as_deref().is_some_and(HubService::has_blocked_clients)
    }

    /// Decodes and handles a [`HubRequest`].
    pub(super) fn take_hub_request(
        &mut self,
        cx: &mut Context,
        route: HubRoute,
        body: &[u8],
    ) -> Result<(), WireError> {
        let request = HubRequest::decode(body)?;
        self.start_service(cx);
        self.service.as_mut().map_or(Ok(()), |hub_service| hub_service.take(route, &request, &mut cx.ports))
    }

    /// Creates the service on first use. It must then learn which partitions are led here.
    fn start_service(&mut self, cx: &mut Context) {
        if self.service.is_none() {
            self.service = Some(Box::new(HubService::new(&cx.options.limits)));
            self.check_leader_terms(cx, 0..cx.run_queue.groups_len() as u16);
        }
    }

    /// Has the next turn look at the marks of the partitions that are led here. They must end even if no hub attaches.
    pub(super) fn tend_marks(&mut self, cx: &mut Context) {
        let marked = cx.groups.awake().filter(|group| group.has_marked_keys() && group.raft().is_leader());
        for partition in marked.filter_map(|group| group.id().partition()).collect::<Vec<_>>() {
            self.start_service(cx);
            self.service.iter_mut().for_each(|hub_service| hub_service.tend_marks(partition.0));
        }
    }

    /// Whether links must be flushed before peers. Clears the flag.
    ///
    /// No follower may learn of a commit before its keyspace events are sent. A kill between the two would lose the
    /// events and disconnect their subscribers.
    pub(super) fn take_unsent_events(&mut self) -> bool {
        self.service.as_deref_mut().is_some_and(HubService::take_unsent_events)
    }

    /// Acknowledges the last turn's publications, and assigns ReadIndex rounds to new hub requests. Runs at the start
    /// of a turn, before any leader term can end.
    #[inline(never)]
    pub(super) fn prepare(&mut self, cx: &mut Context, now: Now) {
        let Some(hub_service) = &mut self.service else { return };
        hub_service.answer_publishers(&mut cx.ports);
        hub_service.follow_map(&mut cx.ports);
        hub_service.await_rounds(|partition| {
            let Some(group) = cx.groups.get_mut(group_of(partition)) else { return u64::MAX };
            let round = group.await_round();
            if group.must_renew(now) {
                cx.run_queue.push(group.id().0);
            }
            round
        });
        for partition in hub_service.partitions_with_arrivals() {
            let Some(group) = cx.groups.get_mut(group_of(partition)) else { continue };
            hub_service.resolve_arrivals(partition, group, now);
            if group.must_renew(now) {
                cx.run_queue.push(group.id().0);
            }
        }
    }

    /// Serves the hubs after the turn has driven the groups in `touched`. `now` must have been read after all
    /// publications arrived.
    #[inline(never)]
    pub(super) fn serve_attached(
        &mut self,
        cx: &mut Context,
        storage: &mut Storage,
        touched: &[u16],
        now: Now,
    ) {
        // End lost leader terms first, so that nothing below is served for them.
        self.check_leader_terms(cx, touched.iter().copied());
        let splits = cx.splits;
        let Some(hub_service) = &mut self.service else { return };
        // The children of a sealed partition may already serve. A new leader may have a seal among its unapplied entries.
        let may_be_sealed = |group: &Group| group.is_sealed() || !group.raft().is_own_term_applied();
        let proven = |partition, leader_term| {
            let group =
                cx.groups.get(group_of(partition)).filter(|group| group.leader_term() == Some(leader_term));
            group.filter(|group| !may_be_sealed(group)).map_or(0, |group| group.proven_round(now))
        };
        hub_service.answer_probes(proven, &mut cx.ports);
        hub_service.publish(proven, &mut cx.ports);
        hub_service.report_lost_runs(|partition| cx.groups.get(group_of(partition)), now, &mut cx.ports);
        for partition in hub_service.take_due_partitions(now) {
            let Some(group) = cx.groups.get_mut(group_of(partition)) else { continue };
            let log = WorkerLog { log: &storage.log(), splits, is_full: storage.is_disk_full() };
            hub_service.serve_blocked_clients(partition, group, log, now, &mut cx.ports);
            if group.has_proposable() {
                cx.run_queue.push(group.id().0);
            }
        }
        hub_service.end_turn(&mut cx.ports);
        if hub_service.awaits_sync(storage.log().synced()) {
            storage.sync(cx);
        }
    }

    /// Ends the leader term of a replica that was removed, possibly between two turns.
    pub(super) fn end_leader_term(&mut self, cx: &mut Context, partition: PartitionId) {
        if let Some(hub_service) = &mut self.service {
            hub_service.answer_publishers(&mut cx.ports);
            hub_service.check_leader_term(partition.0, None, &mut cx.ports);
        }
    }

    /// Ends all leader terms, after the last turn. A partition with one replica has nobody to hand over to, and its hubs would
    /// take the end of their links for a crash.
    pub(super) fn end_leader_terms(&mut self, cx: &mut Context) {
        let partitions: Vec<_> = cx.groups.iter().filter_map(|group| group.id().partition()).collect();
        partitions.into_iter().for_each(|partition| self.end_leader_term(cx, partition));
    }

    fn check_leader_terms(&mut self, cx: &mut Context, groups: impl Iterator<Item = u16>) {
        let Some(hub_service) = &mut self.service else { return };
        for PartitionId(partition) in groups.filter_map(|id| GroupId(id).partition()) {
            hub_service.check_leader_term(partition, cx.groups.get(group_of(partition)), &mut cx.ports);
        }
    }
}
