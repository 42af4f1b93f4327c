//! How `maxmemory` is divided among the nodes of a cluster.
//!
//! A node's *budget* is `maxmemory` times the partitions that it holds, divided by all partitions. If every node keeps
//! its budget, the cluster keeps `maxmemory`, however the bytes are spread over the partitions.
//!
//! Under `sharded = false` one partition has all keys, so each node's budget is the whole `maxmemory`.

use crate::ClusterMap;
use crate::map::MapGroup;
use crate::settings::MAXMEMORY;
use ringfort_ring::NodeId;
use std::collections::{BTreeMap, BTreeSet};

/// The largest budget. It lets budgets and sizes be added and subtracted as `i64`.
const BYTES_MAX: u64 = 1 << 60;

/// A node counts as full when less than its budget divided by this is free. Eviction keeps half as much free.
const FULL_RATIO: u64 = 16;

/// Each partition's equal share of `maxmemory`; 0 if there is no limit.
pub fn share_bytes(map: &ClusterMap) -> u64 {
    map.setting_integer(MAXMEMORY).cast_unsigned().div_ceil(map.partitions.get().into())
}

/// The budget of a node that holds `replicas` partitions; 0 if there is no limit.
pub fn of_replicas(map: &ClusterMap, replicas: usize) -> u64 {
    let has_all = replicas != 0 && !map.implied_tags().is_sharded();
    let shares = if has_all { map.partitions.get().into() } else { replicas as u64 };
    share_bytes(map).saturating_mul(shares).min(BYTES_MAX)
}

/// The budget of `node`; 0 if there is no limit or the node holds no partition.
///
/// While the members change, a node has the budget for all partitions that it held before the change or will hold after
/// it. Otherwise a large partition that arrives first, or leaves last, would be evicted down to one share.
pub fn of_node(map: &ClusterMap, node: &NodeId) -> u64 {
    of_replicas(map, map.groups.iter().filter(|group| holders(group).any(|holder| holder == node)).count())
}

/// The nodes whose budgets include `group`, some of them more than once.
fn holders(group: &MapGroup) -> impl Iterator<Item = &NodeId> {
    let current = group.seats.iter().chain(&group.leaving).map(|seat| &seat.node);
    current.chain(group.before.iter().chain(&group.target).flat_map(|seats| &seats.replicas))
}

/// Whether a node whose replicas hold `used_bytes` is reported as full.
pub fn is_full(used_bytes: u64, budget_bytes: u64) -> bool {
    budget_bytes != 0 && budget_bytes - budget_bytes / FULL_RATIO <= used_bytes
}

/// The budget of each member that has one. Every worker needs these for every map, so the groups are read only once.
pub fn of_members(map: &ClusterMap) -> BTreeMap<NodeId, u64> {
    let mut replicas: BTreeMap<_, _> = map.nodes.iter().map(|node| (&node.id, 0)).collect();
    for holder in map.groups.iter().flat_map(|group| holders(group).collect::<BTreeSet<_>>()) {
        replicas.entry(holder).and_modify(|count| *count += 1);
    }
    let budgets = replicas.into_iter().map(|(node, count)| (node.clone(), of_replicas(map, count)));
    budgets.filter(|(_, bytes)| *bytes != 0).collect()
}
