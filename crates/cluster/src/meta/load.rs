//! Chooses the leaderships that leave a busy worker. The function is pure; the meta group's leader calls it.
//!
//! A worker's time only starts the search, and the commands decide: a leadership moves if the two workers' commands are then
//! clearly more even. So each move lowers the sum of the squared rates, and moves end. An even load or one hot key moves
//! nothing.

use crate::config::LEADERS_AUTO;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::{NodeId, PartitionId};
use ringfort_wire::ClusterMap;

/// Share of a CPU, in percent, above which a worker has little room left for a burst or a snapshot.
pub const BUSY_PERCENT: u8 = 70;
/// The worker that takes a leadership must stay below the rate of the busy one by that rate divided by this.
const GAP_RATIO: u64 = 8;
/// A partition with less than its worker's rate divided by this is not worth the pause of a transfer.
const LEAST_RATIO: u64 = 512;

/// The worker of a node that owns a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Owner {
    /// The worker's number.
    pub worker: u16,
    /// Whether its work as a leader has left it little time for a minute.
    pub is_busy: bool,
}

/// Returns the fewest changes of leaders that even out the commands of the busy workers.
///
/// `led` has each partition's leader and its commands a second. `owner` returns `None` for a node that is not reachable.
pub fn transfers<'a>(
    map: &'a ClusterMap,
    led: &[(PartitionId, &'a NodeId, u64)],
    owner: impl Fn(&NodeId, PartitionId) -> Option<Owner>,
) -> Vec<(PartitionId, NodeId)> {
    // An operator who names a node or a zone wants the leaders there, whatever the load.
    if map.change.is_some() || !["", LEADERS_AUTO].contains(&&*map.leader_preference().name) {
        return Vec::new();
    }
    let mut rates: OrderedMap<(&NodeId, u16), u64> = OrderedMap::new();
    let mut candidates = Vec::new();
    // A node that does not lead what it should is slow or has just come back, and no leader would hand over to it.
    let unfit = led.iter().filter_map(|(partition, leader, _)| {
        Some(map.groups.get(usize::from(partition.0))?.wanted_leader()).filter(|wanted| wanted != leader)
    });
    let unfit: OrderedSet<&NodeId> = unfit.collect();
    for &(partition, leader, rate) in led {
        let Some(from) = owner(leader, partition) else { continue };
        *rates.entry((leader, from.worker)).or_default() += rate;
        let group = map.groups.get(usize::from(partition.0)).filter(|it| from.is_busy && it.is_settled());
        let nodes =
            group.iter().flat_map(|group| &group.replicas).filter_map(|replica| map.node(&replica.node));
        for node in nodes.filter(|node| !node.is_drained && !node.is_down && !unfit.contains(&node.id)) {
            let to = owner(&node.id, partition).filter(|to| !to.is_busy);
            candidates.extend(to.map(|to| (partition, rate, (leader, from.worker), (&node.id, to.worker))));
        }
    }
    let mut chosen = Vec::new();
    loop {
        let gains = candidates.iter().filter_map(|&candidate| {
            let (_, rate, from, to) = candidate;
            let (busy, other) = (rates[&from], rates.get(&to).copied().unwrap_or(0));
            let gain = busy.checked_sub((busy - rate).max(other + rate))?;
            let is_worth = gain != 0 && other + rate <= busy - busy / GAP_RATIO && rate >= busy / LEAST_RATIO;
            is_worth.then_some(((gain, busy - other), candidate))
        });
        let Some((_, (partition, rate, from, to))) = gains.max() else { return chosen };
        rates.entry(from).and_modify(|sum| *sum -= rate);
        *rates.entry(to).or_default() += rate;
        candidates.retain(|(other, ..)| *other != partition);
        chosen.push((partition, to.0.clone()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::{node, sample_map};

    /// The partitions that each of three nodes leads afterwards, if the first leads all and has these rates.
    fn after(map: &ClusterMap, rates: &[u64], busy: &[usize]) -> [usize; 3] {
        let first = &map.nodes[0].id;
        let led: Vec<_> = (0..).zip(rates).map(|(at, rate)| (PartitionId(at), first, *rate)).collect();
        let is_busy = |id: &NodeId| busy.iter().any(|n| node(*n) == *id);
        let moved = transfers(map, &led, |id, _| Some(Owner { worker: 0, is_busy: is_busy(id) }));
        let gets = |n| moved.iter().filter(|(_, to)| *to == node(n)).count();
        [rates.len() - moved.len(), gets(2), gets(3)]
    }

    fn gathered() -> ClusterMap {
        let mut map = sample_map();
        map.groups.iter_mut().for_each(|group| group.leader = node(1));
        map
    }

    #[test]
    fn a_node_that_has_not_taken_its_leadership_gets_no_more() {
        let mut map = gathered();
        map.groups[3].leader = node(2);
        assert_eq!(after(&map, &[1000; 4], &[1]), [2, 0, 2]);
    }

    #[test]
    fn only_what_evens_out_the_commands_leaves_a_busy_worker() {
        let map = gathered();
        assert_eq!(after(&map, &[1000, 1000, 1000, 1000, 1, 1], &[1]), [4, 1, 1]);
        assert_eq!(after(&map, &[1000; 16], &[1]), [6, 5, 5]);
        assert_eq!(after(&map, &[1000; 4], &[1, 2]), [2, 0, 2]);
        assert_eq!(after(&map, &[1000; 4], &[]), [4, 0, 0], "nobody is busy");
        assert_eq!(after(&map, &[9000, 1, 1, 1], &[1]), [4, 0, 0], "one hot key");
        assert_eq!(after(&map, &[0; 4], &[1]), [4, 0, 0], "the work is not that of a leader");
    }

    #[test]
    fn a_named_leader_and_a_drained_node_are_respected() {
        let mut map = gathered();
        map.nodes[1].is_drained = true;
        assert_eq!(after(&map, &[1000; 4], &[1]), [2, 0, 2]);
        map.change_leader_preference(|preference| preference.name = "n1".to_owned());
        assert_eq!(after(&map, &[1000; 4], &[1]), [4, 0, 0]);
    }
}
