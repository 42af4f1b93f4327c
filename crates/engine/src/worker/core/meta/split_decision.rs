//! Collects the members' reports on an attempt to split, and has the meta leader decide or cancel it.
//!
//! The reports are not logged, because each would send a new map to every process while clients wait. A report stays true
//! until its attempt is cancelled, and the log ignores a decision that comes after that.

use crate::shard::raft::TICK_MS;
use ringfort_cluster::meta::partitions_named;
use ringfort_ordered::OrderedMap;
use ringfort_ring::NodeId;
use ringfort_wire::ClusterMap;
use ringfort_wire::map::MapNode;
use ringfort_wire::map::split::SplitStep;

/// Ticks after which an attempt is cancelled (1 s). Clients wait meanwhile.
const TIMEOUT_TICKS: u64 = 1000 / TICK_MS;
/// Ticks after which the outcome is proposed again (100 ms). A proposal is lost if the leader changes.
const REPEAT_TICKS: u64 = 100 / TICK_MS;

/// What a replica of the meta group has heard. Followers listen too, so that a new leader need not start again.
#[derive(Debug, Default)]
pub(super) struct SplitDecision {
    /// Each member's furthest report, with the number of its attempt.
    reports: OrderedMap<NodeId, (u64, Report)>,
    /// The attempt that the two ticks below belong to.
    number: u64,
    cancel_at: u64,
    propose_at: u64,
}

#[derive(Debug)]
enum Report {
    Waiting { partitions: Vec<u16> },
    Sealed { store_id: u128 },
}

impl SplitDecision {
    pub(super) fn record(&mut self, map: &ClusterMap, step: SplitStep) {
        let (node, report) = match step {
            SplitStep::Sealed { number, node, store_id } => (node, (number, Report::Sealed { store_id })),
            SplitStep::Waiting { number, node, mut partitions } => {
                partitions.sort_unstable();
                let known = (0..map.partitions.get()).filter(|it| partitions.binary_search(it).is_ok());
                (node, (number, Report::Waiting { partitions: known.collect() }))
            }
            _ => return,
        };
        // The workers of a node have links of their own, so reports overtake each other.
        let rank = |(number, report): &(u64, Report)| (*number, matches!(report, Report::Sealed { .. }));
        if map.node(&node).is_some() && self.reports.get(&node).is_none_or(|old| rank(old) <= rank(&report)) {
            self.reports.insert(node, report);
        }
    }

    /// The step that ends the open attempt of `map`, once it is due.
    fn outcome(&mut self, map: &ClusterMap, ticks: u64) -> Option<SplitStep> {
        let number = map.split_attempt()?.number;
        if self.number != number {
            self.number = number;
            self.cancel_at = ticks + TIMEOUT_TICKS;
            self.propose_at = ticks;
            self.reports.retain(|node, _| map.node(node).is_some());
        }
        let mut obstacles = map.nodes.iter().filter_map(|node| self.obstacle(node)).peekable();
        if obstacles.peek().is_none() {
            return Some(SplitStep::Decide { number });
        }
        (ticks >= self.cancel_at)
            .then(|| SplitStep::Cancel { number, reason: Vec::from_iter(obstacles).join("; ") })
    }

    /// Says what `node` has yet to do; `None` if it has sealed.
    fn obstacle(&self, node: &MapNode) -> Option<String> {
        match self.reports.get(&node.id).filter(|(number, _)| *number == self.number) {
            Some((_, Report::Sealed { store_id })) if *store_id == node.store_id => None,
            Some((_, Report::Waiting { partitions })) if partitions.is_empty() => {
                Some(format!("{} has not synced its log in time", node.id))
            }
            Some((_, Report::Waiting { partitions })) => {
                Some(format!("{} was busy or behind in {}", node.id, partitions_named(partitions)))
            }
            _ => Some(format!("{} has not reported in time", node.id)),
        }
    }

    /// Returns the outcome of the open attempt, if the meta leader must propose it now.
    pub(super) fn decide(&mut self, map: &ClusterMap, is_leader: bool, ticks: u64) -> Option<SplitStep> {
        let step = self.outcome(map, ticks)?;
        if !is_leader || ticks < self.propose_at {
            return None;
        }
        if let SplitStep::Cancel { number, reason } = &step {
            ringfort_net::cluster_event!(
                WARN,
                Move,
                format!("the split is cancelled: {reason}"),
                attempt = number,
                reason
            );
        }
        self.propose_at = ticks + REPEAT_TICKS;
        Some(step)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decision_needs_this_attempts_report_from_every_members_folder() {
        let mut map = ringfort_samples::sample_map();
        map.split_state_mut().number = 2;
        map.split_state_mut().announced = ringfort_ring::PartitionCount::new(128);
        let node = |at: usize| map.nodes[at].id.clone();
        let sealed = |number, at, store: usize| SplitStep::Sealed {
            number,
            node: node(at),
            store_id: map.nodes[store].store_id,
        };
        let waiting = |at| SplitStep::Waiting { number: 2, node: node(at), partitions: vec![5, u16::MAX, 4] };
        let mut decision = SplitDecision::default();
        for step in
            [sealed(2, 0, 0), waiting(0), sealed(2, 1, 1), sealed(1, 1, 1), sealed(1, 2, 2), waiting(2)]
        {
            decision.record(&map, step);
            assert_eq!(decision.outcome(&map, 7), None);
        }
        assert_eq!(decision.outcome(&map, 6 + TIMEOUT_TICKS), None);
        let reason = "n3 was busy or behind in partitions 4-5".to_owned();
        assert_eq!(decision.outcome(&map, 7 + TIMEOUT_TICKS), Some(SplitStep::Cancel { number: 2, reason }));
        decision.record(&map, sealed(2, 2, 0));
        assert_eq!(decision.outcome(&map, 8), None, "that is another data folder");
        decision.record(&map, sealed(2, 2, 2));
        assert_eq!(decision.outcome(&map, 8), Some(SplitStep::Decide { number: 2 }));
    }
}
