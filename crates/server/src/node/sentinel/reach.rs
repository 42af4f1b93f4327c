//! Finds the nodes whose proxies reach fewer partitions than another one, as during a cut between two nodes. Does no I/O.
//!
//! A partition without a leader is missing everywhere, and so counts against no node.

use ringfort_engine::worker::Shared;
use ringfort_engine::worker::pulse::HeardNode;
use ringfort_ordered::OrderedMap;
use ringfort_ring::NodeId;

/// How long a node must stay behind. The nodes learn of new leaders, and are asked, at different times.
const BEHIND_US: u64 = 3_000_000;

/// The number of partitions whose leader this node knows and can reach.
pub(super) fn reached_partitions(shared: &Shared) -> u16 {
    let (Some(map), unreached) = (shared.map(), shared.unreached.all()) else { return 0 };
    let leaders = map.partitions.iter().filter_map(|partition| shared.leaders.of(partition, &map));
    leaders.filter(|leader| !unreached.contains(leader) && !is_missed(shared, leader)).count() as u16
}

/// Whether the pulses of `node` do not arrive here. Other keepers may still hear it.
pub(super) fn is_missed(shared: &Shared, node: &NodeId) -> bool {
    shared.pulse.heard().get(node).is_some_and(HeardNode::is_missed_here)
}

/// For each node that is behind, since when, and the best count at that time.
#[derive(Debug, Default)]
pub(super) struct Reach(OrderedMap<NodeId, (u64, u16)>);

impl Reach {
    /// Takes the [`reached_partitions`] of the nodes that are ready.
    pub(super) fn update(&mut self, counts: &OrderedMap<&NodeId, u16>, now_us: u64) {
        let best = counts.values().copied().max().unwrap_or(0);
        // A node that has reached the earlier best count only lags while the counts rise.
        self.0.retain(|node, (_, then)| counts.get(node).is_some_and(|count| *count < best.min(*then)));
        for (&node, _) in counts.iter().filter(|(_, count)| **count < best) {
            self.0.entry(node.clone()).or_insert((now_us, best));
        }
    }

    pub(super) fn is_partial(&self, node: &NodeId, now_us: u64) -> bool {
        self.0.get(node).is_some_and(|(since_us, _)| since_us + BEHIND_US <= now_us)
    }
}

#[cfg(test)]
mod tests {
    use super::super::addresses::tests::id;
    use super::*;

    #[test]
    fn only_a_node_that_stays_behind_is_partial() {
        let mut reach = Reach::default();
        let steps = [(9, 9, false), (9, 12, false), (12, 16, false), (12, 16, true), (12, 12, false)];
        for (step, (own, other, expected)) in (0..).zip(steps) {
            reach.update(&[(&id(1), own), (&id(2), other)].into(), step * BEHIND_US);
            assert_eq!([1, 2].map(|n| reach.is_partial(&id(n), step * BEHIND_US)), [expected, false]);
        }
    }
}
