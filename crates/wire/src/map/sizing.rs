//! What the map records so that `maxmemory` and the partitions can follow the nodes. All of this needs level 10.

use super::{ClusterMap, MapNode};
use crate::settings::{AUTO, MAXMEMORY, SCRIPT_BYTES};
use ringfort_ring::NodeId;
use ringfort_ring::room::{Capacity, Rooms, capacity};
use serde::{Deserialize, Serialize};

/// A machine's memory divided by this is for data. The rest is for the allocator, snapshots and buffers.
const MEMORY_RATIO: u64 = 2;
/// Nodes that share a machine leave its memory divided by this to a proxy beside them.
pub const PROXY_RATIO: u64 = 8;
/// The least memory that a node may use beside the data that its key `memory` allows.
const BUFFER_BYTES_MIN: u64 = 128 << 20;
/// One command may have a node's memory divided by this. A full node has twice that free, which leaves room for a copy.
const COMMAND_RATIO: u64 = 16;

/// Which keys are `"auto"`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sizing {
    /// Whether the meta group keeps the setting `maxmemory` at the cluster's [capacity](ClusterMap::capacity).
    pub is_maxmemory_auto: bool,
    /// Whether a plan splits the partitions as far as the nodes need.
    pub are_partitions_auto: bool,
}

impl Sizing {
    pub(super) fn is_fixed(&self) -> bool {
        *self == Self::default()
    }
}

/// A machine, or a container with a memory limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    /// Equal for the nodes that share the memory.
    pub id: u32,
    /// All of the memory.
    pub bytes: u64,
}

impl ClusterMap {
    /// Which keys are `"auto"`.
    pub fn sizing(&self) -> Sizing {
        self.state().sizing
    }

    /// The caller raises the epoch.
    pub fn sizing_mut(&mut self) -> &mut Sizing {
        &mut self.state_mut().sizing
    }

    /// The bytes of data that each node can hold, as far as that is known.
    pub fn rooms(&self) -> Rooms {
        let detected = |machine: Machine| (machine.bytes / MEMORY_RATIO / self.holders_on(machine)).max(1);
        let rooms = self.nodes.iter().filter_map(|node| {
            Some((node.id.clone(), if node.memory == 0 { detected(node.machine?) } else { node.memory }))
        });
        rooms.collect()
    }

    /// The resident memory that a node may use, for its data and all else. `None` until it has reported its machine.
    pub fn memory_of(&self, node: &NodeId) -> Option<u64> {
        let node = self.node(node)?;
        let machine = node.machine?;
        Some(match (node.memory, self.holders_on(machine)) {
            (0, 1) => machine.bytes,
            (0, holders) => (machine.bytes - machine.bytes / PROXY_RATIO) / holders,
            (room, _) => machine.bytes.min(room.saturating_add(room.max(BUFFER_BYTES_MIN))),
        })
    }

    /// The memory that every node can spare for one command. All replicas must refuse the same commands, so the smallest
    /// node decides.
    pub fn command_bytes(&self) -> u64 {
        let holders =
            self.nodes.iter().filter(|node| node.weight > 0 && self.rules().fits_commands_to_memory());
        holders
            .filter_map(|node| self.memory_of(&node.id))
            .min()
            .map_or(u64::MAX, |bytes| bytes / COMMAND_RATIO)
    }

    /// The setting `script-bytes`, or less if a node could not spare that much.
    pub fn script_bytes(&self) -> u64 {
        self.setting_integer(SCRIPT_BYTES).cast_unsigned().min(self.command_bytes())
    }

    /// The number of nodes that are to hold data on a machine, and at least 1.
    fn holders_on(&self, machine: Machine) -> u64 {
        let holders = self.nodes.iter().filter(|node| node.weight > 0 && !node.is_leaving);
        holders.filter(|node| node.machine.is_some_and(|other| other.id == machine.id)).count().max(1) as u64
    }

    /// What the members can hold together, whether they are up or not. `None` until each of them has reported its machine.
    pub fn capacity(&self) -> Option<Capacity> {
        let (members, rooms) = (self.members(), self.rooms());
        // Nodes that divide one machine's memory fail together, and a further one would only lower the limit.
        let machine_of = |node: &MapNode| node.machine.filter(|_| node.memory == 0).map(|machine| machine.id);
        let is_one_machine = self
            .nodes
            .iter()
            .all(|node| machine_of(node).is_some() && machine_of(node) == machine_of(&self.nodes[0]));
        let has_spare = !(is_one_machine && self.rules().keeps_no_spare_on_one_machine());
        let all = capacity(&members, &rooms, self.replicas, has_spare)?;
        if self.implied_tags().is_sharded() {
            return Some(all);
        }
        // One partition has all keys, and any node may have to take it.
        let holders = members.iter().filter(|node| node.weight > 0);
        Some(Capacity { bytes: *holders.filter_map(|node| rooms.get(&node.id)).min()?, limiting_zone: None })
    }

    /// Sets `maxmemory` to a number of bytes or to [`AUTO`]. The caller raises the epoch.
    pub fn set_maxmemory(&mut self, value: &str) {
        self.sizing_mut().is_maxmemory_auto = value == AUTO;
        if value != AUTO {
            self.settings.insert(MAXMEMORY.to_owned(), value.to_owned());
        }
        self.follow_capacity();
    }

    /// Updates a `maxmemory` that is `"auto"`, and returns whether it has changed. The caller raises the epoch.
    ///
    /// The value stays while a new node has not reported, because the others alone may hold less than the cluster has now.
    pub fn follow_capacity(&mut self) -> bool {
        let capacity = self.sizing().is_maxmemory_auto.then(|| self.capacity()).flatten();
        capacity.is_some_and(|Capacity { bytes, .. }| {
            self.settings.insert(MAXMEMORY.to_owned(), bytes.to_string()) != Some(bytes.to_string())
        })
    }
}
