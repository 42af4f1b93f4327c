//! Checks the rule of the zones and the capacity against brute force, over seeded random sets of nodes.

use ringfort_ring::room::{Rooms, Sizes, capacity};
use ringfort_ring::{NodeId, NodeSpec, PartitionCount, Placement, minimum_moves, place, plan};
use ringfort_testing::{Rng, repetitions};

const PARTITIONS: PartitionCount = PartitionCount::FEW;

fn node(number: usize, weight: u32, zone: usize) -> NodeSpec {
    NodeSpec { id: NodeId(format!("n{number}")), weight, zone: format!("z{zone}") }
}

fn in_zones(zones: &[usize]) -> Vec<NodeSpec> {
    zones.iter().enumerate().map(|(number, zone)| node(number, 1, *zone)).collect()
}

fn random_nodes(random: &mut Rng) -> Vec<NodeSpec> {
    let (count, zones) = (3 + random.index(8), 3 + random.index(3));
    let zone = |number: usize, random: &mut Rng| if number < 3 { number } else { random.index(zones) };
    (0..count).map(|number| node(number, 1 + random.index(5) as u32, zone(number, random))).collect()
}

fn survives_each_zone(replicas: &[&NodeSpec]) -> bool {
    let in_zone = |node: &NodeSpec| replicas.iter().filter(|other| other.zone == node.zone).count();
    replicas.iter().all(|node| 2 * (replicas.len() - in_zone(node)) > replicas.len())
}

/// Whether any set of so many nodes survives each zone.
fn can_survive(nodes: &[NodeSpec], replicas: usize) -> bool {
    let sets = (0_usize..1 << nodes.len()).filter(|set| set.count_ones() as usize == replicas);
    let members = |set: usize| nodes.iter().enumerate().filter(move |(at, _)| set >> at & 1 == 1);
    sets.map(|set| Vec::from_iter(members(set).map(|(_, node)| node))).any(|set| survives_each_zone(&set))
}

fn is_safe(placement: &Placement, nodes: &[NodeSpec]) -> bool {
    let specs = |ids: &[NodeId]| Vec::from_iter(nodes.iter().filter(|node| ids.contains(&node.id)));
    placement.partitions.iter().all(|replica_set| survives_each_zone(&specs(&replica_set.replicas)))
}

fn held(placement: &Placement, node: &NodeSpec) -> usize {
    placement.partitions.iter().filter(|replica_set| replica_set.replicas.contains(&node.id)).count()
}

#[test]
fn the_loss_of_a_zone_stops_no_partition_wherever_some_placement_allows_that() {
    let (mut previous, mut possible) = (None, 0);
    for seed in 0..repetitions(10_000) {
        let mut random = Rng::new(seed);
        let (nodes, replicas) = (random_nodes(&mut random), [3, 3, 5][random.index(3)]);
        let placement = place(previous.as_ref(), &nodes, PARTITIONS, replicas).expect("valid input");
        let can = can_survive(&nodes, nodes.len().min(replicas.into()));
        assert_eq!(is_safe(&placement, &nodes), can, "seed {seed}: {nodes:?}");
        possible += u64::from(can);
        // The shares within a zone follow the weights, unless a node has every partition.
        for (a, b) in nodes.iter().flat_map(|a| nodes.iter().map(move |b| (a, b))) {
            let (of_a, of_b) = (held(&placement, a), held(&placement, b));
            let is_fair = of_a.saturating_sub(1) * b.weight as usize <= (of_b + 1) * a.weight as usize;
            assert!(a.zone != b.zone || of_b == 16 || is_fair, "seed {seed}: {a:?} has {of_a}, {b:?} {of_b}");
        }
        if let Some(previous) = &previous {
            let minimum = minimum_moves(previous, &nodes, PARTITIONS, replicas).expect("valid input");
            assert!(minimum <= plan(previous, &placement).received(), "seed {seed}");
        }
        previous = Some(placement);
    }
    assert!(possible > 0);
}

#[test]
fn a_fourth_node_takes_half_of_its_zone_and_that_is_the_minimum() {
    let three = place(None, &in_zones(&[0, 1, 2]), PARTITIONS, 3).expect("valid input");
    let nodes = in_zones(&[0, 1, 2, 0]);
    let four = place(Some(&three), &nodes, PARTITIONS, 3).expect("valid input");
    assert_eq!(Vec::from_iter(nodes.iter().map(|node| held(&four, node))), [8, 16, 16, 8]);
    assert_eq!((plan(&three, &four).received(), minimum_moves(&three, &nodes, PARTITIONS, 3)), (8, Ok(8)));
}

#[test]
fn the_capacity_is_what_is_left_without_the_largest_node_and_what_the_smallest_zone_holds() {
    for (zones, rooms, bytes, limiting_zone) in [
        (&[0, 0, 0][..], &[90, 90, 60][..], 60, None),
        (&[0; 4], &[90; 4], 90, None),
        (&[0; 4], &[90, 90, 90, 10], 90, None),
        (&[0; 7], &[90; 7], 180, None),
        (&[0; 5], &[900, 900, 30, 30, 30], 45, None),
        (&[0, 1, 2, 0, 1, 2], &[90; 6], 150, None),
        (&[0, 1, 2, 0, 1, 1], &[90; 6], 90, Some("z2")),
    ] {
        let nodes = in_zones(zones);
        let rooms: Rooms = nodes.iter().map(|node| node.id.clone()).zip(rooms.iter().copied()).collect();
        let found = capacity(&nodes, &rooms, 3, true).expect("all rooms are known");
        assert_eq!((found.bytes, found.limiting_zone.as_deref()), (bytes, limiting_zone), "{rooms:?}");
    }
    assert_eq!(capacity(&in_zones(&[0; 3]), &Rooms::new(), 3, true), None);
}

#[test]
fn relieving_full_nodes_ends_keeps_the_zones_and_fills_no_other_node() {
    let mut relieved = 0;
    for seed in 0..repetitions(2000) {
        let mut random = Rng::new(seed);
        let nodes = random_nodes(&mut random);
        let rooms: Rooms = nodes.iter().map(|node| (node.id.clone(), 200 + random.below(1500))).collect();
        let bytes: Vec<u64> = (0..16).map(|at| random.below(if at == 0 { 600 } else { 60 })).collect();
        let sizes = Sizes { nodes: &nodes, rooms: &rooms, partitions: &bytes };
        let before = place(None, &nodes, PARTITIONS, 3).expect("valid input");
        let mut after = before.clone();
        relieved += u64::from(sizes.fit(&mut after, &before));
        assert!(is_safe(&after, &nodes) && sizes.excess(&after) <= sizes.excess(&before), "seed {seed}");
        for node in plan(&before, &after).moves.iter().flat_map(|step| &step.to) {
            assert!(sizes.held(&after)[node] <= rooms[node].into(), "seed {seed}: {node} is overfull");
        }
        assert_eq!(sizes.relieve(&mut after.clone(), &after), None, "seed {seed}");
    }
    assert!(relieved > 0);
}
