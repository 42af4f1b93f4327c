use super::*;
use crate::config::Config;
use crate::meta::down::down_change;
use crate::meta::form::first_map;
use crate::meta::{MetaMachine, replace};
use ringfort_wire::entry::{EntryBuilder, Op, OpKind};
use ringfort_wire::{MetaChange, QuarantineReport};

const CACHE_TOML: &str = include_str!("../../../../../configs/cache.toml");

fn cache() -> ClusterMap {
    let config = Config::parse(CACHE_TOML, "cache.toml").unwrap();
    let stores: Vec<_> = config.nodes.iter().map(|node| node.id.clone()).zip(1..).collect();
    first_map(&config, 7, &stores).unwrap()
}

fn commit(map: &mut ClusterMap, change: MetaChange) {
    commit_json(map, &change.to_json());
}

fn commit_json(map: &mut ClusterMap, body: &[u8]) {
    let (mut machine, mut entry) = (MetaMachine::of(map.clone()), EntryBuilder::default());
    entry.push(&Op { kind: OpKind::Command, database: 0, session: 0, seq: 0, acked: 0, body });
    machine.apply(&entry.finish(1, 0, 0), |_, _| ()).unwrap();
    *map = ClusterMap::from_json(&machine.map().unwrap().to_json()).unwrap();
}

fn set_key(map: &mut ClusterMap, is_on: bool) {
    commit(map, MetaChange::Lease(LeaseStep::Set { is_on, planned_epoch: map.planned_epoch }));
}

/// Declares the node of partition 0 down, and returns it.
fn lose_node(map: &mut ClusterMap) -> NodeId {
    let node = map.groups[0].leader.clone();
    commit(map, MetaChange::Down(Box::new(down_change(map, &[node.clone()].into(), &[]).unwrap())));
    node
}

fn has_restarted_empty(group: &MapGroup) -> bool {
    group.incarnation == 2 && group.recovery.as_ref().is_some_and(|recovery| recovery.from.is_none())
}

#[test]
fn the_key_needs_one_replica_and_three_nodes() {
    let config = Config::parse(CACHE_TOML, "").unwrap();
    assert_eq!(Config::parse(&config.to_toml(), "").unwrap(), config);
    let two_nodes = CACHE_TOML.rsplit_once("[[node]]").unwrap().0;
    for text in [two_nodes, &CACHE_TOML.replace("replicas = 1", "replicas = 3")] {
        assert!(Config::parse(text, "").unwrap_err().to_string().contains("needs replicas = 1"));
    }
    let mut map = ClusterMap { replicas: 3, ..cache() };
    lose_node(&mut map);
    set_key(&mut map, true);
    assert!(!map.empties_lost_partitions() && map.groups[0].incarnation == 1);
}

#[test]
fn the_key_stays_off_while_a_partition_has_three_copies() {
    let mut map = cache();
    set_key(&mut map, false);
    map.groups[0].leaving = map.meta.replicas[1..].to_vec();
    let step = LeaseStep::Set { is_on: true, planned_epoch: map.planned_epoch };
    assert!(apply(&mut map, &step, 0).is_err() && !map.empties_lost_partitions());
    map.groups[0].leaving.clear();
    assert!(apply(&mut map, &step, 0).is_ok() && map.empties_lost_partitions());
}

#[test]
fn only_the_partitions_of_a_dead_node_move() {
    let mut map = cache();
    // The ring alone would now move partitions between the living nodes too.
    map.nodes.iter_mut().zip([1, 9, 81]).for_each(|(node, weight)| node.weight = weight);
    let before = map.groups.clone();
    let dead = lose_node(&mut map);
    for (was, is) in before.iter().zip(&map.groups) {
        assert!(if was.leader == dead { has_restarted_empty(is) && is.leader != dead } else { is == was });
    }
    assert_eq!(down_change(&map, &[dead].into(), &[]), None);
}

#[test]
fn a_node_keeps_its_partitions_until_it_has_confirmed_the_last_change() {
    let mut map = cache();
    set_key(&mut map, false);
    set_key(&mut map, true);
    let epoch = map.epoch;
    let dead = lose_node(&mut map);
    commit(&mut map, MetaChange::Lease(LeaseStep::Confirm(dead.clone(), 1)));
    assert!(map.groups[0].incarnation == 1 && !replace::can_lose(&map, &dead));
    commit(&mut map, MetaChange::Lease(LeaseStep::Confirm(dead, epoch)));
    assert!(has_restarted_empty(&map.groups[0]));
}

#[test]
fn a_suspect_log_or_a_new_folder_restarts_a_partition_empty_on_its_node() {
    let first = cache();
    let replica = &first.groups[0].replicas[0];
    let aside = recover::quarantine_report(replica.id, true, (3, 9));
    let old_store = first.node(&replica.node).unwrap().store_id.to_string();
    for change in [
        MetaChange::Aside(vec![QuarantineReport { group: 1, incarnation: 1, aside }]),
        MetaChange::Replace { node: replica.node.clone(), old_store, new_store: "99".into() },
    ] {
        let mut map = first.clone();
        commit(&mut map, change);
        assert!(has_restarted_empty(&map.groups[0]) && map.groups[0].leader == replica.node);
    }
}

#[test]
fn a_report_of_the_last_incarnation_does_not_end_a_restart() {
    for has_key in [true, false] {
        let mut map = cache();
        let old = map.groups[0].founders();
        lose_node(&mut map);
        map.node_leases_mut().take_if(|_| !has_key);
        commit(&mut map, MetaChange::Left(vec![(1, Vec::new())]));
        commit(&mut map, MetaChange::Arrived(vec![(1, old)]));
        assert!(map.groups[0].is_recovering());
        let new = map.groups[0].founders();
        commit(&mut map, MetaChange::Arrived(vec![(1, new)]));
        assert!(map.groups[0].is_settled());
    }
}

#[test]
fn a_successor_keeps_nothing_because_its_survivor_may_have_been_replaced() {
    let old = cache();
    let mut map = successor::first_map(&old, &[old.nodes[0].id.clone()].into(), 8, 0).unwrap();
    commit(&mut map, MetaChange::Left(Vec::new()));
    assert!(map.groups.iter().all(has_restarted_empty));
}

#[test]
fn a_restart_skips_all_reserved_tokens() {
    let (mut map, jumped_ms) = (cache(), 1 << 42);
    commit(&mut map, MetaChange::Lease(LeaseStep::Reserve(jumped_ms)));
    commit(&mut map, MetaChange::Lease(LeaseStep::Reserve(1)));
    let before = map.node_leases().unwrap().tokens;
    lose_node(&mut map);
    let after = map.node_leases().unwrap().tokens;
    assert!(
        before.limit_ms > jumped_ms && after.floor_ms > before.limit_ms && !after.is_short_at(after.floor_ms)
    );
}

#[test]
fn an_abort_restores_the_key_once_the_added_copies_are_gone() {
    for is_aborted in [true, false] {
        let mut map = cache();
        let wanted = ringfort_wire::meta::Apply {
            planned_epoch: map.planned_epoch,
            nodes: map.nodes.iter().map(moves::member_of).collect(),
            replicas: 3,
            moving: map.moving,
            meta: map.meta.placed(),
            partitions: vec![map.meta.placed(); map.groups.len()],
            are_partitions_auto: false,
        };
        commit(&mut map, MetaChange::Apply(Box::new(wanted)));
        if is_aborted {
            commit(&mut map, MetaChange::Abort);
        }
        assert!(!map.empties_lost_partitions());
        while map.change.is_some() {
            let listed =
                |ids: fn(&MapGroup) -> Vec<u64>| map.all_groups().map(|(id, g)| (id.0, ids(g))).collect();
            let arrived = listed(|group| group.joining.clone());
            let gone = listed(|group| group.leaving.iter().map(|replica| replica.id).collect());
            commit(&mut map, MetaChange::Arrived(arrived));
            commit(&mut map, MetaChange::Left(gone));
        }
        let leases = map.node_leases().unwrap();
        assert_eq!(
            (leases.is_on, leases.unconfirmed.is_empty(), leases.before),
            (is_aborted, !is_aborted, None)
        );
    }
}

#[test]
fn all_partitions_restart_above_a_forgotten_map_but_not_from_an_outdated_one() {
    let (mut map, mut later) = (cache(), cache());
    lose_node(&mut later);
    let change = restart_all(&map, later.epoch, 0).unwrap().encode();
    commit_json(&mut map, &change);
    assert!(map.epoch > later.epoch && map.groups.iter().all(has_restarted_empty));
    assert!(map.groups.iter().all(|group| group.replicas[0].id >= later.next_replica));
    let before = restarts(&later);
    commit_json(&mut later, &change);
    assert_eq!(restarts(&later), before);
    assert_eq!(restart_all(&map, u64::MAX, 0), None);
}
