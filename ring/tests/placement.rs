//! Checks the placement's rules over long, seeded series of random changes. A failure reports its seed and step.

use ringfort_ordered::OrderedMap;
use ringfort_ring::{NodeId, NodeSpec, PartitionCount, Placement, minimum_moves, place, plan};
use ringfort_testing::Rng;

fn partitions(count: u16) -> PartitionCount {
    PartitionCount::new(count).expect("a power of two from 16 to 1024")
}

fn node(number: usize, weight: u32, zone: &str) -> NodeSpec {
    NodeSpec { id: NodeId(format!("n{number}")), weight, zone: zone.to_owned() }
}

/// Computes exact shares as (numerator, denominator). Deliberately unlike the code under test, it caps one node at a
/// time, heaviest first.
fn exact_shares(nodes: &[NodeSpec], total: usize, cap: usize) -> OrderedMap<NodeId, (usize, usize)> {
    let mut open: Vec<&NodeSpec> = nodes.iter().collect();
    open.sort_by_key(|node| node.weight);
    let mut left = total;
    let mut shares = OrderedMap::new();
    while let Some(heaviest) = open.last().copied() {
        let sum: usize = open.iter().map(|node| node.weight as usize).sum();
        if sum == 0 || left * heaviest.weight as usize <= cap * sum {
            for node in open {
                shares.insert(node.id.clone(), (left * node.weight as usize, sum.max(1)));
            }
            return shares;
        }
        open.pop();
        left -= cap;
        shares.insert(heaviest.id.clone(), (cap, 1));
    }
    shares
}

fn check_replicas(placement: &Placement, nodes: &[NodeSpec], partitions: PartitionCount, replicas: usize) {
    assert_eq!(placement.partitions.len(), usize::from(partitions.get()));
    for replica_set in &placement.partitions {
        assert_eq!(replica_set.replicas.len(), replicas);
        assert!(replica_set.replicas.is_sorted_by(|a, b| a < b), "distinct and ordered: {replica_set:?}");
        assert!(replica_set.replicas.contains(&replica_set.leader));
        for id in &replica_set.replicas {
            assert!(nodes.iter().any(|node| node.id == *id && node.weight > 0), "{id} may hold nothing");
        }
    }
}

fn check_shares(counts: &OrderedMap<&NodeId, usize>, exact: &OrderedMap<NodeId, (usize, usize)>) {
    for (id, (numerator, denominator)) in exact {
        let held = counts.get(id).copied().unwrap_or_default();
        let (floor, ceiling) = (numerator / denominator, numerator.div_ceil(*denominator));
        assert!((floor..=ceiling).contains(&held), "{id} has {held}, its share is {numerator}/{denominator}");
    }
}

fn live(nodes: &[NodeSpec]) -> usize {
    nodes.iter().filter(|node| node.weight > 0).count()
}

/// Counts the replicas on each node. Nodes without any are omitted.
fn replicas_per_node(placement: &Placement) -> OrderedMap<&NodeId, usize> {
    count(placement.partitions.iter().flat_map(|replica_set| &replica_set.replicas))
}

/// Counts the partitions whose preferred leader each node is. Nodes without any are omitted.
fn leaders_per_node(placement: &Placement) -> OrderedMap<&NodeId, usize> {
    count(placement.partitions.iter().map(|replica_set| &replica_set.leader))
}

fn count<'a>(ids: impl Iterator<Item = &'a NodeId>) -> OrderedMap<&'a NodeId, usize> {
    let mut counts = OrderedMap::new();
    for id in ids {
        *counts.entry(id).or_default() += 1;
    }
    counts
}

/// Checks the rules that must hold after every change.
fn check(placement: &Placement, nodes: &[NodeSpec], partitions: PartitionCount, replicas: u16) {
    let count = usize::from(partitions.get());
    let replicas = usize::from(replicas).min(live(nodes));
    check_replicas(placement, nodes, partitions, replicas);
    let exact = exact_shares(nodes, count * replicas, count);
    check_shares(&replicas_per_node(placement), &exact);
    let is_capped = exact.values().any(|share| *share == (count, 1));
    if !is_capped {
        check_shares(&leaders_per_node(placement), &exact_shares(nodes, count, count));
    }
}

fn pairs_in_one_zone(placement: &Placement, nodes: &[NodeSpec]) -> usize {
    let zones: OrderedMap<_, _> = nodes.iter().map(|node| (&node.id, &node.zone)).collect();
    let of = |ids: &[NodeId]| -> usize {
        let pair = |(i, a): (usize, &NodeId)| ids[i + 1..].iter().filter(|b| zones[a] == zones[b]).count();
        ids.iter().enumerate().map(pair).sum()
    };
    placement.partitions.iter().map(|replica_set| of(&replica_set.replicas)).sum()
}

fn moved(old: &Placement, new: &Placement) -> usize {
    plan(old, new).received()
}

/// Adds a node, removes one or changes a weight, keeping between 2 and 20 nodes.
fn change(nodes: &mut Vec<NodeSpec>, next: &mut usize, is_weighted: bool, random: &mut Rng) {
    let weight = |random: &mut Rng| if is_weighted { 1 + random.index(5) as u32 } else { 1 };
    match random.index(if is_weighted { 3 } else { 2 }) {
        0 if nodes.len() < 20 => {
            nodes.push(node(*next, weight(random), "a"));
            *next += 1;
        }
        1 if nodes.len() > 2 => {
            nodes.swap_remove(random.index(nodes.len()));
        }
        _ => {
            let chosen = random.index(nodes.len());
            nodes[chosen].weight = weight(random);
        }
    }
}

/// Applies and checks a series of random changes. Returns the total of moved replicas and the total of their lower
/// bounds.
fn series(seed: u64, count: u16, replicas: u16, is_weighted: bool, steps: usize) -> (usize, usize) {
    let mut random = Rng::new(seed);
    let partitions = partitions(count);
    let start = 3 + random.index(15);
    let mut nodes: Vec<NodeSpec> = (0..start).map(|number| node(number, 1, "a")).collect();
    let mut next = start;
    let mut now = place(None, &nodes, partitions, replicas).expect("valid input");
    let (mut total, mut bound) = (0, 0);
    for step in 0..steps {
        change(&mut nodes, &mut next, is_weighted, &mut random);
        let new = place(Some(&now), &nodes, partitions, replicas).expect("valid input");
        check(&new, &nodes, partitions, replicas);
        let minimum = minimum_moves(&now, &nodes, partitions, replicas).expect("valid input");
        let moved = moved(&now, &new);
        // A node that needs nearly all partitions may have to join some from which nobody wants to leave.
        let is_forced = replicas_per_node(&new).values().any(|held| *held * 10 > usize::from(count) * 9);
        assert!(
            moved == minimum || is_weighted && is_forced && moved <= minimum + 2,
            "seed {seed}, step {step}: {moved} > {minimum}; {count} partitions, {replicas} replicas, {nodes:?}"
        );
        (total, bound) = (total + moved, bound + minimum);
        now = new;
    }
    (total, bound)
}

#[test]
fn every_change_moves_exactly_the_minimum() {
    for replicas in [1, 3] {
        for (count, steps) in [(16, 150), (64, 100), (256, 25)] {
            for is_weighted in [false, true] {
                let seed = u64::from(count) * 10 + u64::from(replicas);
                let (moved, minimum) = series(seed, count, replicas, is_weighted, steps);
                assert!(moved > 0);
                println!(
                    "P {count}, R {replicas}, weights {is_weighted}: {steps} changes moved {moved}, minimum {minimum}"
                );
            }
        }
    }
}

#[test]
fn removing_a_node_moves_only_its_replicas() {
    let partitions = partitions(64);
    let nodes: Vec<NodeSpec> = (0..8).map(|number| node(number, 1, "a")).collect();
    let old = place(None, &nodes, partitions, 3).expect("valid input");
    for gone in 0..nodes.len() {
        let mut left = nodes.clone();
        let gone = left.remove(gone).id;
        let new = place(Some(&old), &left, partitions, 3).expect("valid input");
        for change in plan(&old, &new).moves {
            assert_eq!(change.from.as_ref(), Some(&gone));
        }
    }
}

#[test]
fn draining_a_node_moves_as_removing_it_does() {
    let partitions = partitions(64);
    let mut nodes: Vec<NodeSpec> = (0..5).map(|number| node(number, 1, "a")).collect();
    let old = place(None, &nodes, partitions, 3).expect("valid input");
    let removed = place(Some(&old), &nodes[..4], partitions, 3);
    nodes[4].weight = 0;
    assert_eq!(place(Some(&old), &nodes, partitions, 3), removed);
}

#[test]
fn the_order_of_the_nodes_does_not_matter() {
    let mut random = Rng::new(7);
    let partitions = partitions(64);
    let zones = ["a", "b", "c"];
    let mut nodes: Vec<NodeSpec> =
        (0..9).map(|n| node(n, 1 + random.index(3) as u32, zones[n % 3])).collect();
    let first = place(None, &nodes, partitions, 3).expect("valid input");
    let mut changed = nodes.clone();
    changed.remove(4);
    let second = place(Some(&first), &changed, partitions, 3).expect("valid input");
    for _ in 0..5 {
        random.shuffle(&mut nodes);
        random.shuffle(&mut changed);
        assert_eq!(place(None, &nodes, partitions, 3).as_ref(), Ok(&first));
        assert_eq!(place(Some(&first), &changed, partitions, 3).as_ref(), Ok(&second));
    }
}

#[test]
fn nothing_moves_when_nothing_changes() {
    let mut random = Rng::new(11);
    for count in [16, 64] {
        for replicas in [1, 2, 3, 5] {
            let zones = ["a", "b", "c"];
            let nodes: Vec<NodeSpec> =
                (0..7).map(|n| node(n, 1 + random.index(4) as u32, zones[random.index(3)])).collect();
            let first = place(None, &nodes, partitions(count), replicas).expect("valid input");
            assert_eq!(place(Some(&first), &nodes, partitions(count), replicas), Ok(first));
        }
    }
}

/// There are at least R zones of equal size, and none has a share above P, so by rule 3 no two replicas share a zone.
#[test]
fn replicas_lie_in_distinct_zones_where_the_zones_can_hold_them() {
    for (zones, each) in [(3, 1), (3, 2), (3, 3), (4, 2), (5, 3)] {
        let nodes: Vec<NodeSpec> =
            (0..zones * each).map(|number| node(number, 1, &format!("z{}", number % zones))).collect();
        for count in [16, 64, 256] {
            let placement = place(None, &nodes, partitions(count), 3).expect("valid input");
            check(&placement, &nodes, partitions(count), 3);
            assert_eq!(pairs_in_one_zone(&placement, &nodes), 0, "{zones} zones of {each}, P {count}");
        }
    }
}

/// Adds or removes one node of a random zone, so that five zones stay and none exceeds a third of all nodes.
fn change_zone(nodes: &mut Vec<NodeSpec>, next: &mut usize, random: &mut Rng) {
    loop {
        let mut changed = nodes.clone();
        let zone = format!("z{}", random.index(5));
        if random.index(2) == 0 {
            changed.push(node(*next, 1, &zone));
        } else if let Some(leaver) = changed.iter().position(|node| node.zone == zone) {
            changed.remove(leaver);
        }
        let size = |zone: usize| changed.iter().filter(|node| node.zone == format!("z{zone}")).count();
        if changed.len() <= 20 && (0..5).all(|zone| size(zone) > 0 && size(zone) * 3 <= changed.len()) {
            *nodes = changed;
            *next += 1;
            return;
        }
    }
}

#[test]
fn zones_stay_distinct_through_changes() {
    let (mut total, mut bound, mut exact) = (0, 0, 0);
    for seed in 0..4 {
        let mut random = Rng::new(seed);
        let partitions = partitions(64);
        let mut nodes: Vec<NodeSpec> =
            (0..10).map(|number| node(number, 1, &format!("z{}", number % 5))).collect();
        let mut next = nodes.len();
        let mut now = place(None, &nodes, partitions, 3).expect("valid input");
        for step in 0..40 {
            change_zone(&mut nodes, &mut next, &mut random);
            let new = place(Some(&now), &nodes, partitions, 3).expect("valid input");
            check(&new, &nodes, partitions, 3);
            assert_eq!(pairs_in_one_zone(&new, &nodes), 0, "seed {seed}, step {step}");
            let minimum = minimum_moves(&now, &nodes, partitions, 3).expect("valid input");
            let moved = moved(&now, &new);
            assert!(minimum <= moved);
            (total, bound, exact) = (total + moved, bound + minimum, exact + usize::from(moved == minimum));
            now = new;
        }
    }
    println!("zones: 160 changes moved {total}, minimum {bound}; {exact} changes moved exactly the minimum");
    assert!(total * 100 <= bound * 110, "zones cost more than 10 % above the bound: {total} of {bound}");
}

#[test]
fn too_few_zones_share_as_evenly_as_they_can() {
    let nodes: Vec<NodeSpec> =
        (0..6).map(|number| node(number, 1, if number < 3 { "a" } else { "b" })).collect();
    let placement = place(None, &nodes, partitions(64), 3).expect("valid input");
    assert_eq!(pairs_in_one_zone(&placement, &nodes), 64, "two and one, never three");
}

#[test]
fn a_cluster_grows_from_one_node_and_shrinks_back() {
    let partitions = partitions(64);
    let nodes: Vec<NodeSpec> = (0..5).map(|number| node(number, 1, "a")).collect();
    let mut now = place(None, &nodes[..1], partitions, 3).expect("valid input");
    for size in [2, 3, 4, 5, 4, 3, 2, 1] {
        let new = place(Some(&now), &nodes[..size], partitions, 3).expect("valid input");
        check(&new, &nodes[..size], partitions, 3);
        assert_eq!(Ok(moved(&now, &new)), minimum_moves(&now, &nodes[..size], partitions, 3), "{size} nodes");
        now = new;
    }
}

#[test]
fn equal_weights_differ_by_one_leader_at_most() {
    for size in 1..=12 {
        let nodes: Vec<NodeSpec> = (0..size).map(|number| node(number, 1, "a")).collect();
        let placement = place(None, &nodes, partitions(64), 3).expect("valid input");
        let leaders = leaders_per_node(&placement);
        let (least, most) = (leaders.values().min(), leaders.values().max());
        assert!(most.zip(least).is_some_and(|(most, least)| most - least <= 1), "{size} nodes: {leaders:?}");
        assert_eq!(leaders.len(), size);
    }
}

#[test]
fn a_nodes_replicas_and_leaders_are_spread_over_its_workers() {
    for (count, workers, nodes) in [(64, 8, 6), (64, 4, 8), (128, 12, 9), (256, 32, 8), (32, 8, 3)] {
        let nodes: Vec<_> = (0..nodes).map(|n| node(n, 1, "")).collect();
        let smaller = place(None, &nodes[1..], partitions(count), 3).unwrap();
        for previous in [None, Some(&smaller)] {
            let placement = place(previous, &nodes, partitions(count), 3).unwrap();
            let excess = |has_role: &dyn Fn(&ringfort_ring::ReplicaSet, &NodeId) -> bool| {
                let of_node = |node: &NodeSpec| {
                    let mut loads = vec![0usize; workers];
                    for (p, set) in placement.partitions.iter().enumerate() {
                        loads[p % workers] += usize::from(has_role(set, &node.id));
                    }
                    loads.iter().max().unwrap() - loads.iter().sum::<usize>().div_ceil(workers)
                };
                nodes.iter().map(of_node).max().unwrap()
            };
            let excesses =
                [excess(&|set, id| set.replicas.contains(id)), excess(&|set, id| set.leader == *id)];
            assert!(
                excesses[0] <= 1 && excesses[1] <= 2,
                "{count} partitions, {workers} workers: {excesses:?}"
            );
        }
    }
}

#[test]
fn shares_add_up_and_cap_a_heavy_node() {
    let nodes = [node(1, 1, "a"), node(2, 1, "a"), node(3, 2, "a"), node(4, 100, "a"), node(5, 0, "a")];
    let placement = place(None, &nodes, partitions(64), 3).expect("valid input");
    assert_eq!(replicas_per_node(&placement).into_values().collect::<Vec<_>>(), [32, 32, 64, 64]);
}

#[test]
fn a_previous_placement_with_unknown_or_repeated_nodes_is_no_harm() {
    let partitions = partitions(16);
    let nodes: Vec<NodeSpec> = (0..4).map(|number| node(number, 1, "a")).collect();
    let mut odd = place(None, &nodes, partitions, 3).expect("valid input");
    for (index, replica_set) in odd.partitions.iter_mut().enumerate() {
        replica_set.replicas =
            vec![NodeId("n0".to_owned()), NodeId("n0".to_owned()), NodeId(format!("gone{index}"))];
        replica_set.leader = NodeId("nowhere".to_owned());
    }
    let placement = place(Some(&odd), &nodes, partitions, 3).expect("valid input");
    check(&placement, &nodes, partitions, 3);
}
