//! The lease under which a node leads partitions if `lost_partitions` is `"empty"` (`docs/internals/lost-partitions.md`).
//!
//! A grant says that no map was newer than some epoch when the node asked. A worker that follows such a map may lead for
//! [`NODE_LEASE_US`] from the request on. So whoever sees a partition restart knows that its old replicas stop within that time.

use parking_lot::Mutex;
use ringfort_ordered::OrderedMap;
use ringfort_ring::NodeId;
use ringfort_wire::ClusterMap;
use ringfort_wire::map::{LeaseRequest, LeaseStep};

/// The length of a lease. It outlasts several elections of the meta group, which take under a second each.
const NODE_LEASE_US: u64 = 4_000_000;
/// How long a founder waits. Its clock may be a tenth faster than that of the lease's holder.
const FOUNDER_WAIT_US: u64 = NODE_LEASE_US + NODE_LEASE_US / 9;
/// Time between two requests, and the same when less than half of the lease is left.
const RENEW_US: u64 = 400_000;
const RETRY_US: u64 = 100_000;

#[derive(Debug, Clone, Copy, Default)]
struct Grant {
    epoch: u64,
    until_us: u64,
}

/// What the workers of a node share of its lease.
#[derive(Debug, Default)]
pub(super) struct SharedLease {
    latest: Mutex<Grant>,
    /// For each worker, the epoch of the last change of the key that it follows.
    followed: Mutex<OrderedMap<u16, u64>>,
}

impl SharedLease {
    /// Takes a grant in the process `run`.
    pub(super) fn receive(&self, run: u64, request: LeaseRequest, epoch: u64) {
        let mut latest = self.latest.lock();
        // Count from the request, because the grant may have been delayed for any time.
        let until_us = request.sent_us.saturating_add(NODE_LEASE_US);
        if request.run == run && until_us > latest.until_us {
            *latest = Grant { epoch, until_us };
        }
    }

    /// The epoch of the latest grant; 0 before the first.
    pub(super) fn granted_epoch(&self) -> u64 {
        self.latest.lock().epoch
    }

    /// Records that `worker` follows the change of the key at `epoch`, and returns how many workers do.
    pub(super) fn follow(&self, worker: u16, epoch: u64) -> usize {
        let mut followed = self.followed.lock();
        followed.insert(worker, epoch);
        followed.values().filter(|other| **other == epoch).count()
    }
}

/// One worker's part of its node's lease.
#[derive(Debug, Default)]
pub(super) struct NodeLease {
    /// The end of the lease; `None` while the worker needs none.
    until_us: Option<u64>,
    /// A grant whose map has yet to arrive. Waiting for the latest grant's map could last as long as the maps keep changing.
    pending: Option<Grant>,
    requested_us: u64,
    has_ended: bool,
    /// By group id, the replica that waits to found it.
    founders: OrderedMap<u16, (u64, FounderWait)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FounderWait {
    /// The wait counts from the next tick, whose time is certainly after the restart.
    New,
    Until(u64),
    Over,
}

impl NodeLease {
    /// The state of a worker that starts with `map`.
    pub(super) fn new(map: &ClusterMap) -> Self {
        Self { until_us: map.empties_lost_partitions().then_some(0), ..Self::default() }
    }

    /// The time until which the worker may lead partitions; `None` if it needs no lease.
    pub(super) fn until_us(&self) -> Option<u64> {
        self.until_us
    }

    pub(super) fn awaits_first_grant(&self) -> bool {
        self.until_us == Some(0)
    }

    /// Logs that the lease has ended, or that the node may serve again.
    pub(super) fn log_change(&mut self, now_us: u64) {
        let has_ended = self.until_us.is_some_and(|until_us| (1..=now_us).contains(&until_us));
        match (std::mem::replace(&mut self.has_ended, has_ended), has_ended) {
            (false, true) => {
                ringfort_net::event!(
                    WARN,
                    "the meta group has not renewed this node's lease: it serves no partition"
                );
            }
            (true, false) => ringfort_net::event!(INFO, "this node may serve its partitions again"),
            _ => {}
        }
    }

    /// Updates the lease of a worker of `node` whose replicas follow `map`.
    pub(super) fn follow(&mut self, map: &ClusterMap, node: &NodeId, shared: &SharedLease, now_us: u64) {
        let Some(leases) = map.node_leases().filter(|leases| leases.is_on) else {
            return self.until_us = None;
        };
        // When the key is turned on, the first lease needs no grant: nothing restarts before this node has confirmed.
        let first_us = if leases.unconfirmed.contains(node) { now_us + NODE_LEASE_US } else { 0 };
        let until_us = self.until_us.get_or_insert(first_us);
        self.pending.get_or_insert_with(|| *shared.latest.lock());
        if let Some(grant) = self.pending.take_if(|grant| grant.epoch <= map.epoch) {
            *until_us = grant.until_us.max(*until_us);
        }
    }

    /// Returns the next request of the process `run`, if one is due.
    pub(super) fn poll_request(&mut self, run: u64, epoch_min: u64, now_us: u64) -> Option<LeaseRequest> {
        let pause_us = if now_us + NODE_LEASE_US / 2 < self.until_us? { RENEW_US } else { RETRY_US };
        (now_us >= self.requested_us + pause_us).then(|| {
            self.requested_us = now_us;
            LeaseRequest { run, sent_us: now_us, epoch_min }
        })
    }

    /// Whether `replica` may found the next incarnation of `group`. The first call starts its wait.
    pub(super) fn may_found(&mut self, group: u16, replica: u64) -> bool {
        if self.founders.get(&group).is_none_or(|(known, _)| *known != replica) {
            self.founders.insert(group, (replica, FounderWait::New));
        }
        self.founders[&group].1 == FounderWait::Over
    }

    /// Advances the waits of the founders, and returns whether one has ended.
    pub(super) fn tick_founders(&mut self, now_us: u64) -> bool {
        let mut has_ended = false;
        for (_, wait) in self.founders.values_mut() {
            match *wait {
                FounderWait::New => *wait = FounderWait::Until(now_us + FOUNDER_WAIT_US),
                // One founder starts in each tick, because it blocks the worker for a few syncs.
                FounderWait::Until(end_us) if end_us <= now_us && !has_ended => {
                    *wait = FounderWait::Over;
                    has_ended = true;
                }
                FounderWait::Until(_) | FounderWait::Over => {}
            }
        }
        has_ended
    }
}

/// The requests that the leader of the meta group has yet to grant, at most one of each member.
#[derive(Debug, Default)]
pub(super) struct LeaseRequests(OrderedMap<NodeId, (LeaseRequest, u64)>);

impl LeaseRequests {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The highest epoch that a request demands.
    pub(super) fn epoch_min(&self) -> u64 {
        self.0.values().map(|(request, _)| request.epoch_min).max().unwrap_or(0)
    }

    /// Adds a request that waits for the ReadIndex round `round`, or a later one. An earlier request of the node stays
    /// instead, or slow rounds would never catch up. It takes the new demand, because its round may never be confirmed.
    pub(super) fn add(&mut self, node: NodeId, request: LeaseRequest, round: u64) {
        let (kept, _) = self.0.entry(node).or_insert((request, round));
        kept.epoch_min = kept.epoch_min.max(request.epoch_min);
    }

    /// Takes the grants that the round `settled` allows. `epoch` is that of the applied map.
    pub(super) fn take_grants(&mut self, settled: u64, epoch: u64) -> Vec<(NodeId, LeaseStep)> {
        let confirmed = self.0.extract_if(.., |_, (_, round)| *round <= settled);
        confirmed.map(|(node, (request, _))| (node, LeaseStep::Grant(request, epoch))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_samples::sample_map;
    use ringfort_wire::map::NodeLeases;

    const REQUEST: LeaseRequest = LeaseRequest { run: 7, sent_us: 100, epoch_min: 1 };

    #[test]
    fn a_grant_counts_from_its_request_in_its_process_and_with_its_map() {
        let (mut map, shared) = (sample_map(), SharedLease::default());
        *map.node_leases_mut() = Some(Box::new(NodeLeases { is_on: true, epoch: 1, ..Default::default() }));
        let mut lease = NodeLease::new(&map);
        for (run, granted_epoch, epoch, until_us) in
            [(8, 1, 1, 0), (7, 2, 1, 0), (7, 2, 2, 100 + NODE_LEASE_US)]
        {
            shared.receive(run, REQUEST, granted_epoch);
            map.epoch = epoch;
            lease.follow(&map, &map.nodes[0].id, &shared, 5_000);
            assert_eq!(lease.until_us(), Some(until_us));
        }
    }

    #[test]
    fn each_founder_outwaits_a_lease_on_a_slower_clock() {
        let mut lease = NodeLease::default();
        for (replica, start_us) in [(5, 0), (6, 60_000_000)] {
            for waited_us in [0, NODE_LEASE_US * 11 / 10, FOUNDER_WAIT_US] {
                assert!(!lease.may_found(1, replica));
                lease.tick_founders(start_us + waited_us);
            }
            assert!(lease.may_found(1, replica));
        }
    }

    #[test]
    fn a_grant_needs_a_round_from_after_its_request() {
        let (mut requests, node) = (LeaseRequests::default(), NodeId("n1".into()));
        requests.add(node.clone(), REQUEST, 9);
        assert_eq!(requests.take_grants(8, 3), []);
        assert_eq!(requests.take_grants(9, 4), [(node, LeaseStep::Grant(REQUEST, 4))]);
    }

    #[test]
    fn a_waiting_request_does_not_hide_the_demand_of_a_later_one() {
        let (mut requests, node) = (LeaseRequests::default(), NodeId("n1".into()));
        requests.add(node.clone(), REQUEST, 9);
        requests.add(node, LeaseRequest { epoch_min: 5, ..REQUEST }, 10);
        assert_eq!(requests.epoch_min(), 5);
    }
}
