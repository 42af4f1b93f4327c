use super::*;
use crate::meta::replace;
use crate::samples::{five_nodes, node};
use ringfort_wire::QuarantineReport;

fn report(map: &mut ClusterMap, partition: usize, node: &NodeId, index: u64) {
    let group = &map.groups[partition];
    let aside = recover::quarantine_report(group.replica_on(node).unwrap(), false, (index.min(1), index));
    let report = QuarantineReport { group: partition as u16 + 1, incarnation: group.incarnation, aside };
    recover::record_quarantined(map, &[report], 0);
}

fn source(map: &ClusterMap) -> Option<NodeId> {
    Some(map.groups[0].recovery.as_ref()?.from.clone()?.node)
}

#[test]
fn the_successor_of_any_survivors_is_separate() {
    let old = five_nodes();
    for chosen in 1..32 {
        let survivors = (1..=5).filter(|n| chosen >> (n - 1) & 1 == 1).map(node).collect();
        let map = ClusterMap::from_json(&first_map(&old, &survivors, 2, 0).unwrap().to_json()).unwrap();
        assert!(is_separate(&old, &map, &survivors), "{survivors:?}");
    }
}

#[test]
fn any_survivors_restart_every_group_and_get_the_placement_back() {
    let old = five_nodes();
    for chosen in 1..32 {
        let survivors: OrderedSet<NodeId> =
            (1..=5).filter(|n| chosen >> (n - 1) & 1 == 1).map(node).collect();
        let mut map = ClusterMap::from_json(&first_map(&old, &survivors, 2, 0).unwrap().to_json()).unwrap();
        for partition in 0..map.groups.len() {
            if succession::is_stopped(&map.groups[partition]) {
                for replica in map.groups[partition].replicas.clone() {
                    report(&mut map, partition, &replica.node, 7);
                }
            }
            let is_empty = map.groups[partition].recovery.as_ref().unwrap().from.is_none();
            assert_eq!(is_empty, Remains::of(&old.groups[partition], &survivors) == Remains::Nothing);
        }
        for lost in (1..=5).map(node).filter(|id| !survivors.contains(id)) {
            replace::replace(&mut map, &lost, "0", "f").unwrap();
        }
        for _ in 0..100 {
            let listed = |ids: fn(&MapGroup) -> Vec<u64>| -> Vec<_> {
                map.all_groups().map(|(id, group)| (id.0, ids(group))).collect()
            };
            let arrived = listed(|group| [group.founders(), group.joining.clone()].concat());
            let gone = listed(|group| group.leaving.iter().map(|replica| replica.id).collect());
            moves::arrived(&mut map, &arrived);
            replace::left(&mut map, &gone);
            moves::advance(&mut map);
        }
        assert_eq!(map.change, None, "{survivors:?}");
        assert!(map.all_groups().zip(old.all_groups()).all(|((_, a), (_, b))| a.placed() == b.placed()));
    }
}

#[test]
fn a_partition_waits_for_all_survivors_and_restarts_from_the_newest_log() {
    let mut map = first_map(&five_nodes(), &[node(1), node(2)].into(), 2, 0).unwrap();
    report(&mut map, 0, &node(2), 9);
    // A leader that has not seen the new map yet asks for a replacement, which would delete the newest log.
    let newest = map.groups[0].replica_on(&node(2)).unwrap();
    recover::replace_replicas(&mut map, &[(1, newest)]);
    assert_eq!(source(&map), None);
    report(&mut map, 0, &node(1), 8);
    assert_eq!(source(&map), Some(node(2)));
}

#[test]
fn only_the_earlier_reports_of_survivors_count() {
    let mut old = five_nodes();
    report(&mut old, 0, &node(1), 8);
    report(&mut old, 0, &node(2), 9);
    assert_eq!(source(&first_map(&old, &[node(1)].into(), 2, 0).unwrap()), Some(node(1)));
}

#[test]
fn a_survivor_without_entries_is_not_named_as_the_source() {
    let mut map = first_map(&five_nodes(), &[node(1)].into(), 2, 0).unwrap();
    report(&mut map, 0, &node(1), 0);
    assert_eq!((map.groups[0].incarnation, source(&map)), (2, None));
}

#[test]
fn a_map_is_replaced_by_its_successors_only() {
    let old = five_nodes();
    let next = |map: &ClusterMap, id| first_map(map, &[node(1)].into(), id, 0).unwrap();
    let (second, sibling) = (next(&old, 2), next(&old, 3));
    let third = next(&second, 4);
    let old_running_on = ClusterMap { epoch: u64::MAX, ..old.clone() };
    assert!(succession::replaces(&third, &old) && succession::replaces(&third, &second));
    assert!(!succession::replaces(&third, &sibling) && !succession::replaces(&old_running_on, &second));
}

#[test]
fn nodes_rejoin_a_partition_that_restarted_without_them() {
    let mut map = five_nodes();
    map.groups.truncate(1);
    recover::recover(&mut map, 1, 1, true, 0).unwrap();
    report(&mut map, 0, &node(1), 8);
    recover::recover(&mut map, 1, 1, true, recover::LOSS_ACCEPTED_MS).unwrap();
    assert!(!replace::can_lose(&map, &node(1)), "it has the only copy");
    replace::left(&mut map, &[(1, Vec::new())]);
    moves::advance(&mut map);
    assert!(map.groups[0].is_settled(), "no replica waits for a lost node");
    replace::replace(&mut map, &node(2), "2", "e").unwrap();
    replace::replace(&mut map, &node(3), "3", "f").unwrap();
}

#[test]
fn a_successor_keeps_the_implied_tags() {
    let mut old = five_nodes();
    old.set_implied_tags(ringfort_ring::ImpliedTags::new(["jobs:"]).unwrap());
    assert_eq!(first_map(&old, &[node(1)].into(), 2, 0).unwrap().implied_tags(), old.implied_tags());
}
