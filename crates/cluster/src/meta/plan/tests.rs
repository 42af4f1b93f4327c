//! Checks the guarantees of plans over seeded series of random changes. A failure names its seed and step.

mod time;

use super::*;
use crate::samples::{add, observe, sample_map};
use ringfort_wire::map::{MapGroup, MapNode, MapReplica};

fn id(n: usize) -> NodeId {
    NodeId(format!("n{n}"))
}

fn placed(replica_set: &ReplicaSet, next_replica: &mut u64) -> MapGroup {
    let mapped = |node: &NodeId| {
        *next_replica += 1;
        MapReplica { node: node.clone(), id: *next_replica - 1 }
    };
    MapGroup::new(replica_set.replicas.iter().map(mapped).collect(), replica_set.leader.clone())
}

/// Returns the map after the plan has been carried out.
fn done(map: &ClusterMap, wanted: &Wanted, plan: &Plan) -> ClusterMap {
    let mut map = map.clone();
    let former: Vec<NodeId> =
        map.nodes.iter().map(|n| n.id.clone()).filter(|id| !wanted.nodes.contains_key(id)).collect();
    map.former_nodes.extend(former);
    let node = |(id, n): (&NodeId, &Member)| MapNode {
        is_leaving: false,
        is_drained: false,
        is_down: false,
        id: id.clone(),
        client: n.client.clone(),
        tls_client: None,
        peer: n.peer.clone(),
        weight: n.weight,
        zone: n.zone.clone(),
        store_id: 1,
        memory: 0,
        machine: None,
    };
    map.nodes = wanted.nodes.iter().map(node).collect();
    map.replicas = wanted.replicas;
    map.moving = wanted.moving;
    map.meta = placed(&plan.meta, &mut map.next_replica);
    map.groups =
        plan.placement.partitions.iter().map(|replicas| placed(replicas, &mut map.next_replica)).collect();
    map.epoch += 1;
    map
}

fn planned(map: &ClusterMap, wanted: &Wanted) -> Plan {
    plan_change(map, wanted, map.leader_preference(), &observe(map, 10, 1000))
        .expect("a healthy cluster is refused nothing")
}

fn refused(map: &ClusterMap, wanted: &Wanted, observed: &ObservedCluster) -> Vec<String> {
    plan_change(map, wanted, map.leader_preference(), observed)
        .expect_err("it must be refused")
        .into_iter()
        .map(|r| r.text)
        .collect()
}

/// Checks the guarantees that hold for every plan.
fn check(map: &ClusterMap, wanted: &Wanted, plan: &Plan, at: &str) {
    let (now, next) = (placement_of(map), &plan.placement);
    let received = next.partitions.iter().zip(&now.partitions);
    let received: usize =
        received.map(|(is, was)| is.replicas.iter().filter(|id| !was.replicas.contains(id)).count()).sum();
    assert_eq!((plan.epoch, plan.replicas_moved), (map.epoch, received), "{at}");
    assert!(plan.minimum <= received, "{at}");
    let total = |of: fn(&Load) -> u64, side: fn(&NodePlan) -> &Load| -> u64 {
        plan.nodes.iter().map(|node| of(side(node))).sum()
    };
    let groups = u64::from(wanted.partitions.get());
    assert_eq!(total(|load| load.leaders as u64, |node| &node.after), groups, "{at}");
    let holders = wanted.nodes.values().filter(|node| node.weight > 0).count() as u64;
    let replicas = u64::from(wanted.replicas).min(holders);
    assert_eq!(total(|load| load.replicas as u64, |node| &node.after), groups * replicas, "{at}");
    assert_eq!(total(|load| load.keys, |node| &node.after), groups * replicas * 10, "{at}");
    assert_eq!((plan.cost.keys, plan.cost.bytes), (received as u64 * 10, received as u64 * 750), "{at}");
    let sum = |of: fn(&NodePlan) -> u64| plan.nodes.iter().map(of).sum::<u64>();
    assert_eq!(sum(|node| node.peak_extra_bytes), received as u64 * 1000, "{at}");
    assert_eq!(sum(|node| node.receives_bytes), plan.cost.bytes, "{at}");
    assert_eq!(sum(|node| node.sends_bytes), plan.cost.bytes, "{at}");
    for node in &plan.nodes {
        let received = plan.moves.iter().filter(|m| m.to.as_ref() == Some(&node.id)).count();
        let given = plan.moves.iter().filter(|m| m.from.as_ref() == Some(&node.id)).count();
        assert_eq!(node.before.replicas + received - given, node.after.replicas, "{at}: {node:?}");
        assert_eq!(received, node.receives, "{at}");
    }
    for replica_set in next.partitions.iter().chain([&plan.meta]) {
        assert!(
            replica_set.replicas.is_sorted_by(|a, b| a < b),
            "{at}: distinct and ordered: {replica_set:?}"
        );
        assert!(replica_set.replicas.contains(&replica_set.leader), "{at}");
        assert!(replica_set.replicas.iter().all(|id| wanted.nodes.contains_key(id)), "{at}");
    }
    let meta = match wanted.nodes.len() {
        0..3 => 1,
        3..5 => 3,
        _ => 5,
    };
    // Three voters may survive the loss of a zone where five would not.
    let voters = plan.meta.replicas.len();
    let survives = plan.zones.iter().all(|loss| !loss.stops_meta_group);
    assert!(voters == meta || (voters == 3 && !plan.zones.is_empty() && survives), "{at}: {voters} voters");
}

fn next(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let z = (*state ^ (*state >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    z ^ (z >> 27)
}

/// Makes one random change: adds, removes or replaces nodes, or changes a weight, zone, address or the replica count.
fn change(wanted: &mut Wanted, newest: &mut usize, has_zones: bool, random: &mut u64) {
    let mut below = |bound: usize| (next(random) % bound as u64) as usize;
    let zone = if has_zones { ["a", "b", "c", "d"][below(4)] } else { "" };
    let one = wanted.nodes.keys().nth(below(wanted.nodes.len())).expect("there is one").clone();
    let can_lose = wanted.nodes.len() > 3 && wanted.nodes.values().filter(|n| n.weight > 0).count() > 1;
    match below(7) {
        0 | 1 if wanted.nodes.len() < 12 => {
            *newest += 1;
            add(wanted, *newest, zone);
        }
        2 if can_lose => {
            wanted.nodes.remove(&one);
        }
        3 if can_lose => {
            *newest += 1;
            wanted.nodes.remove(&one);
            add(wanted, *newest, zone);
        }
        4 => wanted.replicas = 4 - wanted.replicas,
        5 => {
            wanted.nodes.get_mut(&one).expect("it is there").client =
                format!("127.0.0.1:{}", 8000 + below(1000))
        }
        _ => wanted.nodes.get_mut(&one).expect("it is there").weight = 1 + below(3) as u32,
    }
    if wanted.nodes.values().all(|node| node.weight == 0) {
        wanted.nodes.values_mut().for_each(|node| node.weight = 1);
    }
}

fn series(seed: u64, has_zones: bool) {
    let mut random = seed;
    let mut map = sample_map();
    let mut newest = map.nodes.len();
    if !has_zones {
        map.nodes.iter_mut().for_each(|node| node.zone.clear());
    }
    for step in 0..25 {
        let at = format!("seed {seed}, zones {has_zones}, step {step}");
        let mut wanted = Wanted::of_map(&map);
        change(&mut wanted, &mut newest, has_zones, &mut random);
        let plan = planned(&map, &wanted);
        check(&map, &wanted, &plan, &at);
        // A node that is to be in nearly every partition can force another one to make room.
        let is_crowded = plan.nodes.iter().any(|node| node.after.replicas * 10 > 64 * 9);
        if !has_zones && !is_crowded {
            assert_eq!(plan.replicas_moved, plan.minimum, "{at}");
        }
        assert_eq!(plan.is_empty(), Wanted::of_map(&map) == wanted, "{at}: {wanted:?}");
        let then = done(&map, &wanted, &plan);
        let again = planned(&then, &wanted);
        assert!(again.is_empty(), "{at}: {:?} {:?} {:?}", again.moves, again.leaders, again.meta_moves);
        map = then;
    }
}

#[test]
fn random_changes_move_the_minimum_and_the_same_file_again_moves_nothing() {
    for seed in 1..=ringfort_testing::repetitions(40) {
        series(seed, false);
    }
}

#[test]
fn with_zones_the_same_file_again_moves_nothing() {
    for seed in 1..=4 {
        series(seed, true);
    }
}

#[test]
fn adding_a_node_and_removing_it_again_moves_what_it_holds_twice() {
    let map = sample_map();
    let mut more = Wanted::of_map(&map);
    add(&mut more, 4, "");
    let there = planned(&map, &more);
    assert_eq!((there.replicas_moved, there.minimum), (48, 48));
    assert!(there.moves.iter().all(|step| step.to == Some(id(4))));
    let then = done(&map, &more, &there);
    let back = planned(&then, &Wanted::of_map(&map));
    assert_eq!((back.replicas_moved, back.minimum), (48, 48));
    assert!(back.moves.iter().all(|step| step.from == Some(id(4))));
}

#[test]
fn a_leader_that_an_operator_chose_stays_until_nodes_change() {
    let mut map = sample_map();
    let transferred = map.groups[7].leader.clone();
    let chosen = map.groups[7].replicas.iter().map(|s| &s.node).find(|node| **node != transferred).cloned();
    map.groups[7].leader = chosen.expect("three replicas");
    let same = Wanted::of_map(&map);
    assert!(planned(&map, &same).is_empty());
    let mut moved = same.clone();
    moved.nodes.get_mut(&id(2)).unwrap().peer = "127.0.0.1:9".to_owned();
    let plan = planned(&map, &moved);
    assert_eq!((plan.moves.len(), plan.leader_changes, plan.changes.len()), (0, 0, 1));
    let mut heavier = same;
    heavier.nodes.get_mut(&id(2)).unwrap().weight = 2;
    assert!(planned(&map, &heavier).leader_changes > 0);
}

#[test]
fn every_difference_is_named() {
    let map = sample_map();
    let mut wanted = Wanted::of_map(&map);
    wanted.replicas = 1;
    wanted.moving = Moving { bytes_per_s: 1 << 20, at_once: 4, down_after_s: 60 };
    let n1 = wanted.nodes.get_mut(&id(1)).unwrap();
    *n1 = Member {
        client: "1.1.1.1:1".into(),
        peer: "1.1.1.1:2".into(),
        weight: 0,
        zone: "z".into(),
        memory: 0,
    };
    wanted.nodes.remove(&id(3));
    add(&mut wanted, 9, "");
    let shown: Vec<String> = planned(&map, &wanted)
        .changes
        .iter()
        .map(|d| {
            let text = |value: &Option<String>| value.clone().unwrap_or_else(|| "-".to_owned());
            let node = d.node.as_ref().map_or("*", |id| id.0.as_str());
            format!("{node} {} {} {}", d.key, text(&d.from), text(&d.to))
        })
        .collect();
    assert_eq!(
        shown,
        [
            "* replicas 3 1",
            "* move_rate 67108864 1048576",
            "* moves_at_once 2 4",
            "* down_after 300s 60s",
            "n1 client 127.0.0.1:7001 1.1.1.1:1",
            "n1 peer 127.0.0.1:7101 1.1.1.1:2",
            "n1 weight 1 0",
            "n1 zone a z",
            "n3 node 127.0.0.1:7003 -",
            "n9 node - 127.0.0.1:7009",
        ]
    );
}

#[test]
fn a_change_of_durability_moves_nothing_and_names_the_nodes_that_it_waits_for() {
    let map = sample_map();
    let wanted = Wanted { fsync: true, ..Wanted::of_map(&map) };
    let mut observed = observe(&map, 0, 0);
    observed.nodes.insert(id(2), ObservedNode::default());
    let plan = plan_change(&map, &wanted, map.leader_preference(), &observed).unwrap();
    let (from, to) = (Some("buffered".to_owned()), Some("fsync".to_owned()));
    assert_eq!(plan.changes, [Difference { node: None, key: "durability", from, to }]);
    assert!(plan.moves.is_empty() && plan.leaders.is_empty());
    assert_eq!(plan.warnings, ["the change to \"fsync\" waits for nodes that do not answer: n2"]);
}

#[test]
fn giving_up_fsync_is_warned_of() {
    let map = ClusterMap { fsync: true, ..sample_map() };
    let wanted = Wanted { fsync: false, ..Wanted::of_map(&map) };
    let warnings =
        plan_change(&map, &wanted, map.leader_preference(), &observe(&map, 0, 0)).unwrap().warnings;
    assert!(warnings[0].starts_with("writes will no longer wait for the disk"), "{warnings:?}");
}

#[test]
fn five_replicas_in_three_zones_survive_a_zone_and_in_two_do_not() {
    for (zones, is_warned) in [(["a", "a", "b", "b", "c"], false), (["a", "a", "a", "b", "b"], true)] {
        let map = sample_map();
        let mut wanted = Wanted { replicas: 5, ..Wanted::of_map(&map) };
        (4..=5).for_each(|n| add(&mut wanted, n, ""));
        wanted.nodes.values_mut().zip(zones).for_each(|(node, zone)| node.zone = zone.to_owned());
        let plan = plan_change(&map, &wanted, map.leader_preference(), &observe(&map, 0, 0)).unwrap();
        assert_eq!((plan.replicas_moved, plan.meta.replicas.len()), (2 * 64, 5));
        assert_eq!(
            plan.warnings.iter().any(|warning| warning.contains("if that zone is lost")),
            is_warned,
            "{zones:?}"
        );
    }
}

#[test]
fn what_never_changes_and_ids_of_nodes_that_left_are_refused_together() {
    let mut map = sample_map();
    map.former_nodes.insert(id(4));
    let mut wanted = Wanted::of_map(&map);
    wanted.name = "other".to_owned();
    wanted.partitions = PartitionCount::new(128).unwrap();
    add(&mut wanted, 4, "");
    let refusals = plan_change(&map, &wanted, map.leader_preference(), &observe(&map, 0, 0)).unwrap_err();
    let places: Vec<Place> = refusals.iter().map(|r| r.place.clone()).collect();
    assert_eq!(places, [Place::Cluster("name"), Place::Cluster("partitions"), Place::Node(id(4), "id")]);
    assert_eq!(refusals[0].text, "name is 'other', the cluster's is 'demo': it never changes");
    assert!(refusals[2].text.starts_with("id 'n4' was that of a node that left"), "{refusals:?}");
    map.former_nodes = (10..10 + FORMER_NODES_MAX).map(id).collect();
    let mut fewer = Wanted::of_map(&map);
    assert!(plan_change(&map, &fewer, map.leader_preference(), &observe(&map, 0, 0)).is_ok());
    add(&mut fewer, 5, "");
    fewer.nodes.remove(&id(3));
    assert!(refused(&map, &fewer, &observe(&map, 0, 0))[0].starts_with("more than 4096 nodes"));
}

/// Changes the observations as if `node` had not answered.
fn silence(observed: &mut ObservedCluster, node: &NodeId) {
    for group in observed.partitions.iter_mut().chain([&mut observed.meta]) {
        group.live.remove(node);
        group.leader = group.live.first().cloned();
    }
    observed.nodes.entry(node.clone()).or_default().is_up = false;
}

#[test]
fn a_dead_node_can_be_replaced_and_a_group_without_a_majority_cannot_change() {
    let map = sample_map();
    let mut wanted = Wanted::of_map(&map);
    wanted.nodes.remove(&id(3));
    add(&mut wanted, 4, "c");
    let mut observed = observe(&map, 1, 1);
    silence(&mut observed, &id(3));
    let plan =
        plan_change(&map, &wanted, map.leader_preference(), &observed).expect("two of three replicas live");
    assert_eq!((plan.replicas_moved, plan.minimum, plan.meta_moves.len()), (64, 64, 1));
    assert!(plan.moves.iter().all(|m| (&m.from, &m.to) == (&Some(id(3)), &Some(id(4)))));
    silence(&mut observed, &id(2));
    assert_eq!(
        refused(&map, &wanted, &observed),
        [
            "the meta group cannot change: 1 of 3 replicas are up to date, and nobody answers on n2, n3; start what can be \
             started, or see `ringfort recover`",
            "partitions 0-63 cannot change: 1 of 3 replicas are up to date, and nobody answers on n2, n3; start what can be \
             started, or see `ringfort recover`"
        ]
    );
}

#[test]
fn a_change_that_leaves_only_dead_replicas_is_refused() {
    let map = sample_map();
    let mut wanted = Wanted::of_map(&map);
    wanted.replicas = 1;
    let mut observed = observe(&map, 1, 1);
    silence(&mut observed, &id(2));
    let refusals = refused(&map, &wanted, &observed);
    assert!(
        refusals.len() == 1
            && refusals[0].starts_with("partitions ")
            && refusals[0].contains("would be left without a majority: n2 does not answer"),
        "{refusals:?}"
    );
}

#[test]
fn warnings_name_what_is_too_small_or_missing() {
    let map = sample_map();
    let mut wanted = Wanted::of_map(&map);
    for n in 4..=9 {
        add(&mut wanted, n, "a");
    }
    let mut observed = observe(&map, 1, 1 << 20);
    observed.partitions[5].leader = None;
    observed.meta.leader = None;
    for node in observed.nodes.values_mut() {
        *node = ObservedNode { is_up: true, workers: Some(24), memory_bytes: Some(100 << 20) };
    }
    observed.nodes.insert(id(9), ObservedNode::default());
    let warnings = plan_change(&map, &wanted, map.leader_preference(), &observed).unwrap().warnings;
    for part in [
        "64 partitions are few for 9 nodes",
        "64 partitions are few for 72 workers",
        "memory may not be enough: n1, n2, n3, n4, n5, n6, n7, n8, n9 may need",
        "n9 does not answer: 9 replicas that it is to receive wait for it",
        "the meta group has no leader",
        "partition 5 has no leader",
    ] {
        assert!(warnings.iter().any(|warning| warning.contains(part)), "{part} is missing in {warnings:#?}");
    }
    assert_eq!(warnings.len(), 6, "{warnings:#?}");
    let same =
        plan_change(&map, &Wanted::of_map(&map), map.leader_preference(), &observe(&map, 1, 1)).unwrap();
    assert!(same.warnings.is_empty(), "{:?}", same.warnings);
}

#[test]
fn a_new_node_lowers_no_budget_so_a_large_partition_needs_no_warning() {
    let map = sample_map();
    let mut wanted = Wanted::of_map(&map);
    add(&mut wanted, 4, "");
    let mut observed = observe(&map, 1, 1);
    observed.partitions[0].bytes = 900 << 20;
    assert_eq!(plan_change(&map, &wanted, map.leader_preference(), &observed).unwrap().warnings, [""; 0]);
}

#[test]
fn time_is_that_of_the_node_with_most_to_do() {
    let map = sample_map();
    let mut wanted = Wanted::of_map(&map);
    add(&mut wanted, 4, "");
    // 48 replicas of 64 MiB are transferred at 64 MiB/s, in 24 rounds of 0.125 s.
    let plan_with = |wanted: &Wanted| {
        plan_change(&map, wanted, map.leader_preference(), &observe(&map, 1, 64 << 20)).unwrap().cost
    };
    assert_eq!(plan_with(&wanted).seconds, 48 + 3);
    wanted.moving.at_once = 48;
    assert_eq!(plan_with(&wanted).seconds, 49);
    wanted.moving.bytes_per_s = 128 << 20;
    assert_eq!(plan_with(&wanted).seconds, 25);
    let mut lighter = Wanted::of_map(&map);
    lighter.moving.at_once = 3;
    let cost = plan_with(&lighter);
    assert_eq!((cost.seconds, cost.handovers, cost.pause_ms), (0, 0, 0));

    // When two of five nodes leave, the others both receive and send: 76 replicas over 3 nodes, at most 26 to each.
    let map = sample_map();
    let mut five = Wanted::of_map(&map);
    add(&mut five, 4, "");
    add(&mut five, 5, "");
    five.nodes.values_mut().for_each(|node| node.zone.clear());
    let map = done(&map, &five, &planned(&map, &five));
    let mut three = five.clone();
    three.nodes.retain(|id, _| !matches!(id.0.as_str(), "n4" | "n5"));
    let plan = plan_change(&map, &three, map.leader_preference(), &observe(&map, 1, 64 << 20)).unwrap();
    let most = plan.nodes.iter().map(|node| node.receives + node.sends).max().unwrap();
    assert_eq!(plan.nodes.iter().map(|node| node.sends).sum::<usize>(), plan.replicas_moved);
    assert_eq!((plan.replicas_moved, most), (76, 45), "{:?}", plan.nodes);
    let leave = plan.nodes.iter().filter(|node| node.change == NodeChange::Removed);
    assert!(leave.clone().count() == 2 && leave.clone().all(|node| node.sends > 10), "{:?}", plan.nodes);
}

#[test]
fn the_meta_group_spreads_over_zones_and_leaves_drained_nodes() {
    let spec = |n: usize, weight, zone: &str| NodeSpec { id: id(n), weight, zone: zone.to_owned() };
    let zoned = [spec(1, 1, "a"), spec(2, 1, "a"), spec(3, 1, "b"), spec(4, 1, "c")];
    let replica_set = meta_replicas(None, &zoned, 3);
    assert_eq!((replica_set.replicas, replica_set.leader), (vec![id(1), id(3), id(4)], id(1)));
    let plain: Vec<NodeSpec> = (1..=7).map(|n| spec(n, u32::from(n != 5), "")).collect();
    let now = ReplicaSet { replicas: vec![id(4), id(5), id(6)], leader: id(6) };
    let replica_set = meta_replicas(Some(&now), &plain, 3);
    assert_eq!((replica_set.replicas, replica_set.leader), (vec![id(1), id(2), id(3), id(4), id(6)], id(6)));
    assert_eq!(meta_replicas(Some(&now), &plain[..2], 3).replicas, [id(1)]);
    assert_eq!(meta_replicas(Some(&now), &plain[3..6], 3).replicas, [id(4), id(5), id(6)], "all are needed");
}
