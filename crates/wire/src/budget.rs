//! How `maxmemory` is divided among the nodes of a cluster.
//!
//! A node's *budget* is the most bytes that its replicas may hold together. It follows the sizes of all partitions, which the
//! leaders [announce](crate::usage):
//!
//! - While the cluster has room, any node may take nearly all of it.
//! - Near the limit, `maxmemory` is divided in proportion to what the nodes hold. So all of them evict the same fraction, like
//!   one cache, and the cluster keeps its limit although the sizes are a little out of date.
//! - No budget exceeds what the node can really hold.

use crate::ClusterMap;
use crate::map::MapGroup;
use crate::settings::MAXMEMORY;
use ringfort_ordered::OrderedMap;
use ringfort_ring::NodeId;
use ringfort_ring::room::Rooms;

/// The largest budget. It lets budgets and sizes be added and subtracted as `i64`.
const BYTES_MAX: u64 = 1 << 60;

/// A node counts as full when less than its budget divided by this is free. Eviction keeps half as much free.
const FULL_RATIO: u64 = 16;
/// The last of the cluster's room, `maxmemory` divided by this, is only divided by proportion.
const RESERVE_RATIO: u128 = 32;
/// In that proportion, each partition counts with its equal share divided by this on top, so that an empty one can grow.
const FLOOR_RATIO: u64 = 64;

/// The bytes of each partition, as far as they are known. Those beyond the end are unknown.
pub type PartitionSizes = [Option<u64>];

/// Each partition's equal share of `maxmemory`; 0 if there is no limit.
pub fn share_bytes(map: &ClusterMap) -> u64 {
    map.setting_integer(MAXMEMORY).cast_unsigned().div_ceil(map.partitions.get().into())
}

/// The equal shares of `replicas` partitions together. Under `sharded = false` one partition has all keys, so any number of
/// them has the whole `maxmemory`.
fn equal_shares(map: &ClusterMap, replicas: usize) -> u64 {
    let has_all = replicas != 0 && !map.implied_tags().is_sharded();
    let shares = if has_all { map.partitions.get().into() } else { replicas as u64 };
    share_bytes(map).saturating_mul(shares).min(BYTES_MAX)
}

/// The most that each node may hold, however much room the cluster has. Empty if there is no limit.
///
/// That is the node's room. But a room that was only detected takes nothing from a `maxmemory` that an operator has chosen.
pub fn ceilings(map: &ClusterMap) -> Rooms {
    ceilings_of(map, &partitions_by_node(map))
}

fn ceilings_of(map: &ClusterMap, held: &OrderedMap<&NodeId, Vec<usize>>) -> Rooms {
    let mut rooms = if share_bytes(map) == 0 { Rooms::new() } else { map.rooms() };
    for node in map.nodes.iter().filter(|node| node.memory == 0 && !map.sizing().is_maxmemory_auto) {
        let shares = equal_shares(map, held.get(&node.id).map_or(0, Vec::len));
        rooms.entry(node.id.clone()).and_modify(|room| *room = shares.max(*room));
    }
    rooms
}

/// The budget of `node`; 0 if there is no limit or the node holds no partition.
pub fn of_node(map: &ClusterMap, node: &NodeId, sizes: &PartitionSizes) -> u64 {
    of_members(map, sizes).get(node).copied().unwrap_or(0)
}

/// The budget of each member that has one.
pub fn of_members(map: &ClusterMap, sizes: &PartitionSizes) -> OrderedMap<NodeId, u64> {
    let limit = u128::from(equal_shares(map, map.groups.len()));
    let size = |partition: &usize| sizes.get(*partition).copied().flatten().map(u128::from);
    let total: u128 = (0..map.groups.len()).filter_map(|partition| size(&partition)).sum();
    let floor = u128::from(share_bytes(map).div_ceil(FLOOR_RATIO));
    let budget = |held: &[usize]| {
        if !map.implied_tags().is_sharded() {
            return equal_shares(map, held.len());
        }
        let own: u128 = held.iter().filter_map(size).sum();
        let beside_others = limit.saturating_sub(total - own);
        let proportional = limit.saturating_mul(own + floor * held.len() as u128)
            / (total + floor * map.groups.len() as u128);
        // Nothing may be evicted because a partition of the node is taken for empty.
        let is_known = held.iter().all(|partition| size(partition).is_some());
        let reserve = if is_known { limit / RESERVE_RATIO } else { 0 };
        proportional.max(beside_others.saturating_sub(reserve)).max(1) as u64
    };
    capped(map, budget)
}

/// The budgets that the nodes have when the cluster is full and its data is even.
pub fn even(map: &ClusterMap) -> OrderedMap<NodeId, u64> {
    capped(map, |held| equal_shares(map, held.len()))
}

/// The [resident memory](ClusterMap::memory_of) that each node with partitions may use. Empty unless that is known of all.
pub fn memories(map: &ClusterMap) -> OrderedMap<NodeId, u64> {
    let memory = |node: &NodeId| Some((node.clone(), map.memory_of(node)?.clamp(1, BYTES_MAX)));
    partitions_by_node(map).into_keys().map(memory).collect::<Option<_>>().unwrap_or_default()
}

/// Gives each node the `budget` for its partitions, up to its ceiling.
fn capped(map: &ClusterMap, budget: impl Fn(&[usize]) -> u64) -> OrderedMap<NodeId, u64> {
    if share_bytes(map) == 0 {
        return OrderedMap::new();
    }
    let held = partitions_by_node(map);
    let ceilings = ceilings_of(map, &held);
    let ceiling = |node: &NodeId| ceilings.get(node).copied().unwrap_or(u64::MAX);
    held.iter().map(|(node, held)| ((*node).clone(), budget(held).min(ceiling(node)))).collect()
}

/// The partitions that count in each node's budget.
///
/// While the members change, those are all that it held before the change or will hold after it. Otherwise a large
/// partition that arrives first, or leaves last, would be evicted down to what its neighbours leave.
fn partitions_by_node(map: &ClusterMap) -> OrderedMap<&NodeId, Vec<usize>> {
    let mut held: OrderedMap<&NodeId, Vec<usize>> = OrderedMap::new();
    for (partition, group) in map.groups.iter().enumerate() {
        for node in holders(group) {
            let partitions = held.entry(node).or_default();
            partitions.extend((partitions.last() != Some(&partition)).then_some(partition));
        }
    }
    held
}

/// The nodes whose budgets include `group`, some of them more than once.
fn holders(group: &MapGroup) -> impl Iterator<Item = &NodeId> {
    let current = group.replicas.iter().chain(&group.leaving).map(|replica| &replica.node);
    current.chain(group.before.iter().chain(&group.target).flat_map(|replica_set| &replica_set.replicas))
}

/// Whether a node whose replicas hold `used_bytes` is reported as full.
pub fn is_full(used_bytes: u64, budget_bytes: u64) -> bool {
    budget_bytes != 0 && budget_bytes - budget_bytes / FULL_RATIO <= used_bytes
}
