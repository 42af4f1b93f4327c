use super::*;
use crate::meta::plan::{Wanted, placement_of, plan_change};
use crate::meta::{MetaMachine, down, successor};
use crate::samples::{add, observe, sample_map};
use ringfort_ordered::OrderedSet;
use ringfort_resp::level;
use ringfort_wire::entry::{EntryBuilder, Op, OpKind};
use ringfort_wire::map::succession::{replaces, succeeds};
use ringfort_wire::map::{DurabilityStep, MapQuarantine};
use ringfort_wire::{MetaChange, QuarantineReport, Status, following};

fn id(n: usize) -> NodeId {
    NodeId(format!("n{n}"))
}

/// Applies a change as the meta group does, and returns whether it was accepted.
fn commit(map: &mut ClusterMap, change: &MetaChange) -> bool {
    let (mut machine, mut entry) = (MetaMachine::of(map.clone()), EntryBuilder::default());
    let body = &change.to_json();
    entry.push(&Op { kind: OpKind::Command, database: 0, session: 0, seq: 0, acked: 0, body });
    let mut is_done = false;
    let entry = entry.finish(1, 0, 0);
    machine.apply(&entry, |_, status| is_done = matches!(status, Status::Done(_))).expect("a valid entry");
    let next = machine.map.expect("a map");
    assert!(next == *map || next.epoch > map.epoch, "a changed map has a new epoch");
    *map = next;
    is_done
}

fn announcement(number: u64, count: u16) -> MetaChange {
    MetaChange::Split(SplitStep::Announce {
        number,
        partitions: PartitionCount::new(count).expect("a count"),
    })
}

fn decision(number: u64) -> MetaChange {
    MetaChange::Split(SplitStep::Decide { number })
}

fn cancellation(number: u64) -> MetaChange {
    MetaChange::Split(SplitStep::Cancel { number, reason: "n3 is late".to_owned() })
}

fn settled(number: u64, node: usize) -> MetaChange {
    MetaChange::Split(SplitStep::Settled { number, node: id(node) })
}

fn replacement(map: &ClusterMap, node: usize) -> MetaChange {
    let old_store = format!("{:x}", map.node(&id(node)).expect("a member").store_id);
    MetaChange::Replace { node: id(node), new_store: format!("{node}{old_store}"), old_store }
}

fn membership(map: &ClusterMap, edit: impl FnOnce(&mut Wanted)) -> MetaChange {
    let mut wanted = Wanted::of_map(map);
    edit(&mut wanted);
    let plan = plan_change(map, &wanted, map.leader_preference(), &observe(map, 0, 0)).expect("a plan");
    MetaChange::Apply(Box::new(plan.request(map, &wanted)))
}

fn finish_moves(map: &mut ClusterMap) {
    for _ in 0..100 {
        if map.change.is_none() {
            return;
        }
        let joining = map.all_groups().map(|(id, group)| (id.0, group.joining.clone())).collect();
        let leaving = |group: &MapGroup| group.leaving.iter().map(|replica| replica.id).collect();
        let leaving = map.all_groups().map(|(id, group)| (id.0, leaving(group))).collect();
        assert!(commit(map, &MetaChange::Arrived(joining)) && commit(map, &MetaChange::Left(leaving)));
    }
    panic!("the moves do not end");
}

/// Five nodes whose 64 partitions have become 128. All but n5 have settled.
fn five_nodes_after_a_split() -> ClusterMap {
    let mut map = sample_map();
    let growth = membership(&map, |wanted| {
        wanted.moving.at_once = 64;
        add(wanted, 4, "d");
        add(wanted, 5, "e");
    });
    assert!(commit(&mut map, &growth));
    for join in [replacement(&map, 4), replacement(&map, 5)] {
        assert!(commit(&mut map, &join));
    }
    finish_moves(&mut map);
    assert!(commit(&mut map, &announcement(1, 128)) && commit(&mut map, &decision(1)));
    assert!((1..=4).all(|node| commit(&mut map, &settled(1, node))));
    map
}

#[test]
fn children_have_new_replicas_on_the_nodes_of_their_parent() {
    let mut old = sample_map();
    old.groups[9].incarnation = 5;
    old.change_leader_preference(|preference| preference.transferred = [1].into());
    let mut map = old.clone();
    assert!(commit(&mut map, &announcement(1, 256)) && commit(&mut map, &decision(1)));
    for (child, group) in map.groups.iter().enumerate() {
        assert_eq!((group.placed(), group.incarnation), (old.groups[child / 4].placed(), 6));
    }
    assert!(map.groups.iter().flat_map(|group| group.founders()).eq(old.next_replica..map.next_replica));
    assert_eq!(map.leader_preference().transferred, [4, 5, 6, 7].into());
    assert_eq!((map.splits(), &map.parents().unwrap().groups), (1, &old.groups));
    assert!(replaces(&map, &old));
    assert!(!commit(&mut map, &membership(&old, |wanted| wanted.replicas = 1)), "older plans are void");
    assert_eq!(ClusterMap::from_json(&map.to_json()).as_ref(), Ok(&map));
    map.split_state_mut().former_counts.push(old.partitions);
    assert!(ClusterMap::from_json(&map.to_json()).is_err());
}

#[test]
fn each_attempt_ends_once() {
    let mut map = ClusterMap { feature_level: level::BOUNDS, ..sample_map() };
    for (change, is_accepted, open, count) in [
        (announcement(1, 128), false, None, 64),
        (MetaChange::Level(8), true, None, 64),
        (announcement(1, 32), false, None, 64),
        (announcement(1, 512), false, None, 64),
        (announcement(1, 128), true, Some(1), 64),
        (announcement(2, 128), false, Some(1), 64),
        (cancellation(1), true, None, 64),
        (announcement(1, 128), true, None, 64),
        (decision(1), true, None, 64),
        (announcement(2, 128), true, Some(2), 64),
        (decision(1), true, Some(2), 64),
        (cancellation(1), true, Some(2), 64),
        (decision(2), true, None, 128),
        (cancellation(2), true, None, 128),
        (settled(2, 1), true, None, 128),
        (settled(2, 2), true, None, 128),
        (settled(1, 3), true, None, 128),
        (announcement(3, 256), false, None, 128),
        (settled(2, 3), true, None, 128),
        (announcement(3, 256), true, Some(3), 128),
    ] {
        assert_eq!(commit(&mut map, &change), is_accepted, "{change:?}");
        assert_eq!(
            (map.split_attempt().map(|it| it.number), map.partitions.get()),
            (open, count),
            "{change:?}"
        );
    }
}

#[test]
fn an_operation_that_touches_a_replica_cancels_the_attempt() {
    let old = sample_map();
    let aside = MapQuarantine { replica: old.groups[2].replicas[0].id, is_suspect: true, term: 1, index: 1 };
    let fsync = DurabilityStep::Request { fsync: true, planned_epoch: old.planned_epoch };
    for (change, reason) in [
        (MetaChange::Aside(vec![QuarantineReport { group: 3, incarnation: 1, aside }]), "partition 2 are"),
        (MetaChange::Recover { group: 1, incarnation: 1, accept_loss: true }, "partition 0 are"),
        (replacement(&old, 2), "being replaced"),
        (membership(&old, |wanted| wanted.replicas = 1), "replicas are moving"),
        (membership(&old, |wanted| add(wanted, 4, "d")), "n4 has not joined"),
        (MetaChange::Durability(fsync), "durability"),
        (MetaChange::Import(following::Change::Begin(1, 1)), "import"),
    ] {
        let announced = announcement(1, 128);
        for order in [[&announced, &change], [&change, &announced]] {
            let mut map = old.clone();
            assert!(order.iter().all(|change| commit(&mut map, change)) && commit(&mut map, &decision(1)));
            assert_eq!(map.partitions, old.partitions, "{reason}");
            assert!(map.split_state().unwrap().cancelled.as_ref().unwrap().contains(reason), "{reason}");
        }
    }
}

#[test]
fn an_import_that_has_lost_its_databases_is_no_obstacle() {
    use following::Change::{Begin, Forget};
    let mut map = sample_map();
    for change in [Begin(1, 1), Begin(2, 1), Forget(2)] {
        map.change_following(change);
    }
    assert_eq!(obstacle(&map), None);
}

#[test]
fn a_restore_is_no_obstacle_from_its_feature_level_on() {
    let from = 10;
    for level in [from - 1, from] {
        let mut map = sample_map();
        map.feature_level = level;
        map.change_following(following::Change::Begin(following::FIRST_RESTORE_ID, 1));
        assert_eq!(obstacle(&map).is_none(), level == from);
    }
}

#[test]
fn children_leave_room_for_further_incarnations() {
    for (incarnation, is_allowed) in [(INCARNATION_MAX - 1, true), (INCARNATION_MAX, false)] {
        let mut map = sample_map();
        map.groups[3].incarnation = incarnation;
        assert_eq!(obstacle(&map).is_none(), is_allowed);
    }
}

#[test]
fn the_ring_moves_the_fewest_children_once_all_nodes_have_settled() {
    let mut map = five_nodes_after_a_split();
    assert_eq!(down::down_change(&map, &OrderedSet::new(), &[]), None);
    assert!(commit(&mut map, &settled(1, 5)));
    let specs = Wanted::of_map(&map).specs();
    let minimum = ringfort_ring::minimum_moves(&placement_of(&map), &specs, map.partitions, 3).unwrap();
    let (placement, first_id) = (down::down_change(&map, &OrderedSet::new(), &[]).unwrap(), map.next_replica);
    assert!(commit(&mut map, &MetaChange::Down(Box::new(placement))));
    finish_moves(&mut map);
    assert!(minimum > 0);
    assert_eq!(map.next_replica - first_id, minimum as u64);
    assert_eq!(down::down_change(&map, &OrderedSet::new(), &[]), None);
}

#[test]
fn a_node_that_never_settles_is_repaired_replaced_or_removed() {
    let mut map = five_nodes_after_a_split();
    let mut replaced = map.clone();
    assert!(commit(&mut replaced, &replacement(&map, 5)) && replaced.parents().is_none());

    let repair = down::down_change(&map, &[id(5)].into(), &[]).unwrap();
    assert!(commit(&mut map, &MetaChange::Down(Box::new(repair))));
    finish_moves(&mut map);
    assert!(map.groups.iter().all(|group| group.replica_on(&id(5)).is_none()));
    assert!(map.parents().is_some() && !needs_placement(&map), "it may return with its files");

    let removal = membership(&map, |wanted| drop(wanted.nodes.remove(&id(5))));
    assert!(commit(&mut map, &removal));
    finish_moves(&mut map);
    assert_eq!(map.parents(), None);
}

#[test]
fn a_recovered_cluster_lifts_all_seals_and_keeps_the_parents_of_survivors() {
    let recovered = |map: &ClusterMap| successor::first_map(map, &[id(2)].into(), 2, 0).unwrap();
    let mut map = sample_map();
    let unaware = recovered(&map);
    assert!(commit(&mut map, &announcement(1, 128)));
    for successor in [&unaware, &recovered(&map)] {
        assert!(successor.split_attempt().is_none() && successor.last_split_number() > 1);
    }
    assert!(commit(&mut map, &decision(1)));
    assert_eq!(recovered(&map).parents().unwrap().unsettled, [id(2)].into());
    // A lost node that has seen the decision must recognise its successor, but cannot go back to fewer partitions.
    assert!(succeeds(&unaware, &map) && !replaces(&unaware, &map));
}
