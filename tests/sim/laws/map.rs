//! The invariants between two versions of the cluster map.

use super::{CheckResult, require};
use ringfort_wire::{ClusterMap, GroupId};

/// A later map is consistent with an earlier one: counters never decrease, and fixed properties never change. Two maps
/// of one epoch are identical.
///
/// # Errors
/// They contradict each other.
pub(crate) fn growing_map(before: &ClusterMap, now: &ClusterMap) -> CheckResult {
    let keeps = |g: GroupId| match (before.group(g), now.group(g)) {
        (Some(a), Some(b)) => a.incarnation <= b.incarnation,
        _ => false,
    };
    let holds = before.epoch <= now.epoch
        && (before.epoch < now.epoch || before == now)
        && before.next_replica <= now.next_replica
        && now.descends_from(before)
        && before.cluster_id == now.cluster_id
        && before.all_groups().all(|(id, _)| keeps(id));
    require("the map only grows: epoch, replica ids, incarnations", holds, || {
        format!("epoch {} -> {}: {before:?} -> {now:?}", before.epoch, now.epoch)
    })
}

/// A replica id is assigned once: it never names two replicas, and never returns after it was retired.
///
/// # Errors
/// An id was assigned twice.
pub(crate) fn minted_once(before: &ClusterMap, now: &ClusterMap) -> CheckResult {
    let replicas = |map: &ClusterMap| -> Vec<(u64, GroupId, String)> {
        let of = |(id, group): (GroupId, &ringfort_wire::map::MapGroup)| {
            group.peers().map(|s| (s.id, id, s.node.0.clone())).collect::<Vec<_>>()
        };
        map.all_groups().flat_map(of).collect()
    };
    let (mut old, mut new) = (replicas(before), replicas(now));
    old.sort();
    new.sort();
    let twice = new.windows(2).find(|pair| pair[0].0 == pair[1].0).map(|pair| pair[0].0);
    let again =
        new.iter().find(|replica| replica.0 < before.next_replica && old.binary_search(replica).is_err());
    let beyond = new.iter().find(|replica| replica.0 >= now.next_replica);
    require("a replica id is given once", twice.is_none() && again.is_none() && beyond.is_none(), || {
        format!("epoch {} -> {}: {twice:?} {again:?} {beyond:?}", before.epoch, now.epoch)
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::refuses;
    use super::*;
    use ringfort_cluster::meta::successor::first_map;
    use ringfort_samples::{five_nodes, node, sample_map};

    #[test]
    fn the_successor_of_any_survivors_gives_no_id_twice() {
        let old = five_nodes();
        for chosen in 1..32 {
            let survivors = (1..=5).filter(|n| chosen >> (n - 1) & 1 == 1).map(node).collect();
            minted_once(&old, &first_map(&old, &survivors, 2, 0).unwrap()).unwrap();
        }
    }

    #[test]
    fn growing_map_refuses_what_goes_back_and_two_maps_of_one_epoch() {
        let map = ClusterMap { epoch: 4, next_replica: 100, ..sample_map() };
        let mut next = ClusterMap { epoch: 5, ..map.clone() };
        next.groups[3].incarnation += 1;
        let mut back = ClusterMap { epoch: 6, ..map.clone() };
        back.groups[3].incarnation = map.groups[3].incarnation;
        let wrong = [
            growing_map(&next, &map),
            growing_map(&map, &ClusterMap { next_replica: 99, epoch: 5, ..map.clone() }),
            growing_map(&map, &ClusterMap { next_replica: 101, ..map.clone() }),
            growing_map(&next, &back),
        ];
        refuses(growing_map(&map, &next), &wrong);
    }

    #[test]
    fn minted_once_refuses_an_id_that_comes_back_or_stands_twice() {
        let map = sample_map();
        let next = || ClusterMap { epoch: map.epoch + 1, ..map.clone() };
        let mut fresh = next();
        fresh.groups[0].replicas[0].id = map.next_replica;
        fresh.next_replica += 1;
        let mut again = ClusterMap { next_replica: map.next_replica + 5, ..next() };
        again.groups[0].replicas[0].id = map.next_replica;
        let before_again = ClusterMap { next_replica: map.next_replica + 1, ..map.clone() };
        let mut twice = next();
        twice.groups[0].replicas[0].id = twice.groups[1].replicas[0].id;
        let mut beyond = next();
        beyond.groups[0].replicas[0].id = map.next_replica + 7;
        let wrong =
            [minted_once(&before_again, &again), minted_once(&map, &twice), minted_once(&map, &beyond)];
        refuses(minted_once(&map, &fresh), &wrong);
    }
}
