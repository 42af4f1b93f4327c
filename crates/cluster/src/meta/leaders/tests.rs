use super::*;
use crate::meta::drain::drain;
use crate::meta::moves;
use crate::meta::plan::{Wanted, placement_of};
use crate::samples::sample_map;
use ringfort_wire::meta::{Apply, Member};

fn id(name: &str) -> NodeId {
    NodeId(name.to_owned())
}

/// The succession of members that are written as `ID:ZONE:WEIGHT`, with three replicas.
fn order(name: &str, members: &str) -> String {
    let spec = |text: &str| {
        let words: Vec<&str> = text.split(':').collect();
        NodeSpec { id: id(words[0]), zone: words[1].to_owned(), weight: words[2].parse().unwrap() }
    };
    let members: Vec<NodeSpec> = members.split(' ').map(spec).collect();
    let entries = Succession::new(name, 3, &members).entries.into_iter();
    entries
        .map(|(_, nodes)| nodes.into_iter().map(|node| node.0).collect::<String>())
        .collect::<Vec<_>>()
        .join(" ")
}

fn set(map: &mut ClusterMap, name: &str) {
    request(map, name, map.planned_epoch).unwrap();
}

/// Number of partitions that each of the three nodes should lead.
fn shares(map: &mut ClusterMap) -> [usize; 3] {
    deputize(map);
    assert_eq!(ClusterMap::from_json(&map.to_json()).as_ref(), Ok(&*map));
    ["n1", "n2", "n3"].map(|node| map.groups.iter().filter(|group| group.wanted_leader().0 == node).count())
}

#[test]
fn the_succession_starts_at_the_name_and_wraps_around() {
    for (name, members, expected) in [
        ("", "a::1 b::1 c::1", ""),
        ("auto", "c::1 a::1 b::1", "a b c"),
        ("auto", "a::0 b::1 c::1 d::1", "b c d"),
        ("auto", "a::1 b::1 c::1 d::1", ""),
        ("c", "a::1 b::1 c::1 d::1", "c d a b"),
        ("b", "a::1 b::0 c::1 d::1", "c d a"),
        ("y", "a:x:1 b:y:1 c:z:1 d:y:1", "bd c a"),
        ("b", "a:b:1 b:a:1 c:b:1", "b c a"),
        ("gone", "a::1 b::1 c::1", ""),
    ] {
        assert_eq!(order(name, members), expected, "{name} among {members}");
    }
}

#[test]
fn the_named_node_leads_unless_it_is_drained() {
    let mut map = sample_map();
    let spread = map.clone();
    set(&mut map, "n3");
    assert_eq!(shares(&mut map), [0, 0, 64]);
    drain(&mut map, &id("n3"), true).unwrap();
    assert_eq!(shares(&mut map), [64, 0, 0]);
    drain(&mut map, &id("n3"), false).unwrap();
    assert_eq!(shares(&mut map), [0, 0, 64]);
    set(&mut map, "");
    assert_eq!(map, ClusterMap { epoch: map.epoch, planned_epoch: map.epoch, ..spread });
}

#[test]
fn the_nodes_of_a_zone_share_the_leaders() {
    let mut map = sample_map();
    map.nodes[2].zone = "b".to_owned();
    set(&mut map, "n2");
    set(&mut map, "b");
    assert_eq!(shares(&mut map), [0, 32, 32]);
}

#[test]
fn a_joining_replica_is_not_wanted_until_it_votes() {
    let mut map = sample_map();
    set(&mut map, "n1");
    map.groups[5].replace_replica(&id("n1"), 999);
    assert_eq!(shares(&mut map), [63, 1, 0]);
    moves::arrived(&mut map, &[(6, vec![999])]);
    assert_eq!(shares(&mut map), [64, 0, 0]);
}

#[test]
fn a_transfer_is_an_exception_until_the_key_is_applied_again() {
    let mut map = sample_map();
    set(&mut map, "auto");
    for partition in 0..6 {
        transfer(&mut map, PartitionId(partition), id("n3")).unwrap();
    }
    assert_eq!(shares(&mut map), [58, 0, 6]);
    transfer(&mut map, PartitionId(0), id("n1")).unwrap();
    assert_eq!(map.leader_preference().transferred, (1..6).collect());
    set(&mut map, "auto");
    assert_eq!(shares(&mut map), [64, 0, 0]);
}

#[test]
fn a_repeated_request_changes_nothing_and_an_outdated_one_is_refused() {
    let mut map = sample_map();
    request(&mut map, "n2", 1).unwrap();
    let before = map.clone();
    request(&mut map, "n2", 1).unwrap();
    request(&mut map, "n3", 1).unwrap_err();
    request(&mut map, &"x".repeat(65), before.planned_epoch).unwrap_err();
    assert_eq!(map, before);
}

/// Starts a membership change that moves nothing, and so ends at the next `advance`.
fn start_change(map: &mut ClusterMap) {
    let members = Wanted::of_map(map).nodes.into_iter();
    let nodes = members.map(|(id, n)| Member {
        id,
        client: n.client,
        peer: n.peer,
        weight: n.weight + 1,
        zone: n.zone,
        memory: 0,
    });
    let change = Apply {
        planned_epoch: map.planned_epoch,
        nodes: nodes.collect(),
        replicas: map.replicas,
        moving: map.moving,
        partitions: placement_of(map).partitions,
        meta: map.meta.placed(),
        are_partitions_auto: false,
    };
    moves::apply(map, &change, 0).unwrap();
}

#[test]
fn an_abort_restores_the_name_from_before_its_own_change() {
    let mut map = sample_map();
    start_change(&mut map);
    set(&mut map, "n1");
    moves::advance(&mut map);
    start_change(&mut map);
    set(&mut map, "n2");
    set(&mut map, "n3");
    moves::abort(&mut map).unwrap();
    assert_eq!(shares(&mut map), [64, 0, 0]);
}
