//! How the limit, the budgets, the plans and the healing follow the memory of the nodes.

use super::down::{down_change, relief};
use super::form::first_map;
use super::plan::{ObservedCluster, Plan, Refusal, Wanted, plan_change};
use super::{MetaMachine, zones};
use crate::config::Config;
use crate::samples::node;
use ringfort_wire::entry::{EntryBuilder, Op, OpKind};
use ringfort_wire::map::Machine;
use ringfort_wire::settings::{MAXMEMORY, MAXMEMORY_POLICY};
use ringfort_wire::{ClusterMap, MetaChange, budget};

const MIB: u64 = 1 << 20;

/// A file with a node for each zone and `memory` in MiB, of which 0 leaves the key out.
fn config(nodes: &[(&str, u64)]) -> Config {
    let block = |(n, (zone, mib)): (usize, &(&str, u64))| {
        let memory = if *mib == 0 { String::new() } else { format!("memory = '{mib}mb'") };
        format!("[[node]]\nid = 'n{n}'\nhost = '10.0.0.{n}'\nzone = '{zone}'\n{memory}\n")
    };
    let nodes: String = (1..).zip(nodes).map(block).collect();
    Config::parse(&format!("[cluster]\nname = 'c'\npartitions = 16\npeer_secret_file = '/s'\n{nodes}"), "c")
        .unwrap()
}

fn formed(nodes: &[(&str, u64)]) -> ClusterMap {
    first_map(&config(nodes), 1, &Vec::from_iter((1..=nodes.len()).map(|n| (node(n), n as u128)))).unwrap()
}

fn commit(map: &mut ClusterMap, change: &MetaChange) {
    let (mut machine, mut builder, body) =
        (MetaMachine::of(map.clone()), EntryBuilder::default(), change.to_json());
    builder.push(&Op { kind: OpKind::Command, database: 0, session: 0, seq: 0, acked: 0, body: &body });
    machine.apply(&builder.finish(1, 0, 0), |_, _| ()).unwrap();
    assert!(machine.map().unwrap().epoch > map.epoch, "{change:?}");
    *map = machine.map().unwrap().clone();
}

fn set(map: &mut ClusterMap, name: &str, value: &str) {
    commit(map, &MetaChange::Set([(name.to_owned(), value.to_owned())].into()));
}

fn limit_mib(map: &ClusterMap) -> u64 {
    map.setting_integer(MAXMEMORY).cast_unsigned() / MIB
}

fn plan(map: &ClusterMap, nodes: &[(&str, u64)], bytes: u64) -> Result<Plan, Vec<Refusal>> {
    let mut observed = ObservedCluster::empty(map);
    observed.partitions.iter_mut().for_each(|group| group.bytes = bytes);
    plan_change(map, &Wanted::of_config(&config(nodes), map), map.leader_preference(), &observed)
}

#[test]
fn maxmemory_follows_the_members_until_it_is_set() {
    let mut map = formed(&[("", 300); 3]);
    assert_eq!(limit_mib(&map), 300);
    let nodes = [("", 300), ("", 300), ("", 300), ("", 300), ("", 0), ("", 0), ("", 0)];
    let request = plan(&map, &nodes, 0).unwrap().request(&map, &Wanted::of_config(&config(&nodes), &map));
    commit(&mut map, &MetaChange::Apply(Box::new(request)));
    // The last three share one machine, half of which is for data.
    for (n, mib) in [(5, 300), (6, 300), (7, 600)] {
        commit(&mut map, &MetaChange::Machine(node(n), Machine { id: 7, bytes: 1800 * MIB }));
        assert_eq!(limit_mib(&map), mib, "after n{n}");
    }
    let down = down_change(&map, &[node(1), node(2)].into(), &[]).unwrap();
    commit(&mut map, &MetaChange::Down(Box::new(down)));
    assert_eq!(limit_mib(&map), 600, "nodes that are down lower nothing");
    set(&mut map, MAXMEMORY, &(600 * MIB).to_string());
    commit(&mut map, &MetaChange::Abort);
    assert_eq!(limit_mib(&map), 600);
    set(&mut map, MAXMEMORY, "auto");
    assert_eq!(limit_mib(&map), 300);
}

#[test]
fn budgets_follow_the_bytes_up_to_the_memory_of_each_node() {
    let mut map = formed(&[("", 100); 12]);
    set(&mut map, MAXMEMORY, &(120 * MIB).to_string());
    let budgets = |map: &ClusterMap, large: u64, others: u64| {
        let sizes: Vec<_> = (0..16).map(|at| Some(if at == 0 { large } else { others } * MIB)).collect();
        let budgets = budget::of_members(map, &sizes);
        (budgets[&map.groups[0].replicas[0].node] / MIB, budgets.values().sum::<u64>() / 3 / MIB)
    };
    assert_eq!(budgets(&map, 35, 1).0, 100, "the node's memory, and not a quarter of the limit");
    for (large, others) in [(45, 5), (90, 2), (30, 8)] {
        assert!((119..=120).contains(&budgets(&map, large, others).1), "a full cluster keeps its limit");
    }
    let mut sizes = vec![Some(8 * MIB); 16];
    sizes[0] = None;
    let unknown = budget::of_node(&map, &map.groups[0].replicas[0].node, &sizes);
    assert!(unknown >= 3 * 8 * MIB, "a size that is unknown takes nothing from its nodes");
}

#[test]
fn a_plan_overfills_no_node() {
    let mut map = formed(&[("", 100); 6]);
    let refusal = &plan(&map, &[("", 100); 3], 8 * MIB).unwrap_err()[0].text;
    assert!(refusal.contains("would hold 128 MiB, and has room for 100 MiB"), "{refusal}");
    let mut nodes = vec![("", 100); 6];
    nodes.push(("", 20));
    let small = plan(&map, &nodes, 8 * MIB).unwrap().nodes[6].after;
    assert_eq!(small.replicas, 2, "where equal counts would give it 6");
    set(&mut map, MAXMEMORY_POLICY, "allkeys-lru");
    assert!(plan(&map, &[("", 100); 3], 8 * MIB).unwrap().memory.evicts, "a cache shrinks instead");
}

#[test]
fn a_node_that_is_nearly_full_gives_replicas_away_and_no_plan_brings_them_back() {
    let nodes = [("", 100), ("", 300), ("", 300), ("", 300), ("", 300)];
    let mut map = formed(&nodes);
    assert_eq!(relief(&map, &[MIB; 16]), None);
    while let Some((change, step)) = relief(&map, &[12 * MIB; 16]) {
        assert_eq!(step.from, Some(node(1)));
        for (group, replica_set) in map.groups.iter_mut().zip(change.partitions) {
            group
                .replicas
                .iter_mut()
                .zip(replica_set.replicas)
                .for_each(|(replica, node)| replica.node = node);
            group.leader = replica_set.leader;
        }
    }
    assert_eq!(map.groups.iter().filter(|group| group.replica_on(&node(1)).is_some()).count(), 7);
    assert!(plan(&map, &nodes, 12 * MIB).unwrap().is_empty());
    assert!(!plan(&map, &nodes, MIB).unwrap().is_empty(), "with room, equal counts are the rule again");
}

#[test]
fn healing_keeps_the_zones_while_they_have_room() {
    let map = formed(&[("a", 100), ("b", 100), ("c", 100), ("a", 100), ("b", 100), ("c", 100)]);
    let dangers = |bytes: u64| {
        let healed = down_change(&map, &[node(6)].into(), &[bytes; 16]).unwrap();
        zones::dangers(&map.members(), &healed.partitions, Some(&healed.meta)).len()
    };
    assert_eq!(dangers(6 * MIB), 0);
    assert_ne!(dangers(7 * MIB), 0, "n3 cannot hold all of it");
}

#[test]
fn the_meta_group_survives_a_zone_too() {
    let map = formed(&[("a", 0), ("a", 0), ("a", 0), ("b", 0), ("c", 0)]);
    assert_eq!((zones::dangers_of(&map), map.meta.replicas.len()), (Vec::new(), 3));
    let two = zones::dangers_of(&formed(&[("a", 0), ("a", 0), ("b", 0)]));
    assert_eq!(
        two[0].sentence(),
        "zone 'a' has a majority of 16 partitions, which stop if that zone is lost"
    );
}

#[test]
fn a_small_node_lowers_no_limit_and_healing_does_not_overfill_it() {
    let map = formed(&[("", 320), ("", 320), ("", 320), ("", 20)]);
    assert_eq!(limit_mib(&map), 320);
    let on_small = |bytes| {
        let healed = down_change(&map, &[node(1)].into(), &[bytes; 16]).unwrap().partitions;
        healed.iter().filter(|replica_set| replica_set.replicas.contains(&node(4))).count()
    };
    // It has 12 replicas so far, and room for 14 of the larger ones.
    assert_eq!((on_small(MIB), on_small(20 * MIB / 14)), (16, 14));
}
