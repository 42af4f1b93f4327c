//! What a plan does to the room of the cluster and of its nodes.

use super::ObservedCluster;
use crate::memory::machine_id;
use ringfort_ring::Placement;
use ringfort_ring::room::Sizes;
use ringfort_wire::ClusterMap;
use ringfort_wire::map::Machine;
use ringfort_wire::settings::{MAXMEMORY, MAXMEMORY_POLICY};
use serde::Serialize;

/// The room before and after a change, with replicas counted once.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct MemoryPlan {
    /// The cluster's data.
    pub used_bytes: u64,
    /// What the nodes can hold together; `None` if the memory of one is unknown.
    pub capacity_before: Option<u64>,
    /// The same afterwards.
    pub capacity_after: Option<u64>,
    /// The zone that limits it then.
    pub limiting_zone: Option<String>,
    /// Whether `maxmemory` follows it.
    pub is_maxmemory_auto: bool,
    /// Whether the change makes the cluster evict keys.
    #[serde(skip)]
    pub evicts: bool,
    #[serde(skip)]
    pub(super) warning: Option<String>,
}

impl MemoryPlan {
    pub(super) fn new(map: &ClusterMap, after: &ClusterMap, observed: &ObservedCluster) -> Self {
        let (used_bytes, capacity) = (used_bytes(observed), after.capacity());
        let mut plan = Self {
            used_bytes,
            capacity_before: map.capacity().map(|capacity| capacity.bytes),
            capacity_after: capacity.as_ref().map(|capacity| capacity.bytes),
            limiting_zone: capacity.and_then(|capacity| capacity.limiting_zone),
            is_maxmemory_auto: after.sizing().is_maxmemory_auto,
            ..Self::default()
        };
        if plan.is_maxmemory_auto && plan.capacity_after < plan.capacity_before && limit(after) < used_bytes {
            let text = format!(
                "the cluster has {} MiB, and would have room for {} MiB",
                mib(used_bytes),
                mib(limit(after))
            );
            match evicts(after) {
                true => plan.warn_of_eviction(&text),
                false => plan.warning = Some(format!("writes will fail with OOM: {text}")),
            }
        }
        plan
    }

    pub(super) fn warn_of_eviction(&mut self, why: &str) {
        (self.evicts, self.warning) = (true, Some(format!("keys will be evicted: {why}")));
    }
}

/// Guesses the machines of the nodes that have not reported, and lets `maxmemory` follow them. A node at the host of a member
/// shares that member's machine, and any other is taken to be like the smallest.
pub(super) fn with_new_machines(mut map: ClusterMap) -> ClusterMap {
    let known: Vec<_> =
        map.nodes.iter().filter_map(|it| Some((machine_id(&it.peer, None), it.machine?))).collect();
    let smallest = known.iter().map(|(_, machine)| machine.bytes).min();
    for node in map.nodes.iter_mut().filter(|node| node.machine.is_none()) {
        let id = machine_id(&node.peer, None);
        let shared = known.iter().find(|(host, _)| *host == id).map(|(_, machine)| *machine);
        node.machine = shared.or_else(|| Some(Machine { id, bytes: smallest? }));
    }
    map.follow_capacity();
    map
}

/// The bytes of each partition under the limit of `map`. A cache shrinks all of them alike.
pub(super) fn sizes_under(map: &ClusterMap, observed: &ObservedCluster) -> Vec<u64> {
    let used = u128::from(used_bytes(observed).max(1));
    let kept = if evicts(map) { used.min(limit(map).into()) } else { used };
    observed.partitions.iter().map(|group| (u128::from(group.bytes) * kept / used) as u64).collect()
}

/// Names a node that `next` gives more than it has now, and more than it can hold.
pub(super) fn overfull(sizes: &Sizes<'_>, now: &Placement, next: &Placement) -> Option<String> {
    let before = sizes.held(now);
    sizes.held(next).into_iter().find_map(|(node, bytes)| {
        let room = *sizes.rooms.get(node)?;
        (bytes > room.into() && Some(&bytes) > before.get(node)).then(|| {
            format!("{node} would hold {} MiB, and has room for {} MiB", mib(bytes as u64), mib(room))
        })
    })
}

pub(super) fn evicts(map: &ClusterMap) -> bool {
    map.setting(MAXMEMORY_POLICY) != "noeviction"
}

fn used_bytes(observed: &ObservedCluster) -> u64 {
    observed.partitions.iter().map(|group| group.bytes).fold(0, u64::saturating_add)
}

fn limit(map: &ClusterMap) -> u64 {
    Some(map.setting_integer(MAXMEMORY).cast_unsigned()).filter(|bytes| *bytes != 0).unwrap_or(u64::MAX)
}

fn mib(bytes: u64) -> u64 {
    bytes.div_ceil(1 << 20)
}
