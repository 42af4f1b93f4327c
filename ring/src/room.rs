//! Placement by bytes: what the nodes can hold together, and which replica leaves a node that is nearly full.
//!
//! Equal counts of replicas stay the rule, because they need the fewest moves. Bytes decide only where a node's memory
//! would not do, as with a large hash tag or unequal machines.

use crate::zones::zone_replicas_max;
use crate::{Move, NodeId, NodeSpec, PartitionId, Placement};
use ringfort_ordered::OrderedMap;

/// The sixteenths of its memory from which a node gives a replica away.
const GIVES_FROM: u128 = 14;
/// The sixteenths of its memory up to which a node takes one. The gap keeps replicas from moving back and forth.
const TAKES_UP_TO: u128 = 13;

/// The bytes of data that each node can hold. A node that is missing has no known limit.
pub type Rooms = OrderedMap<NodeId, u64>;

/// The distinct bytes that a cluster can hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Capacity {
    /// With replicas counted once.
    pub bytes: u64,
    /// The smallest zone, if the cluster would hold more without the rule of the zones.
    pub limiting_zone: Option<String>,
}

/// What the nodes with a weight can hold together. With `has_spare`, they still can without the largest, if they outnumber the replicas.
/// That is never less than the largest nodes hold without a spare one, so a small node that joins takes nothing away.
///
/// `None` if the room of one of them is unknown.
pub fn capacity(nodes: &[NodeSpec], rooms: &Rooms, replicas: u16, has_spare: bool) -> Option<Capacity> {
    let holders = nodes.iter().filter(|node| node.weight > 0);
    let mut holders: Vec<(u64, &str)> =
        holders.map(|node| Some((*rooms.get(&node.id)?, node.zone.as_str()))).collect::<Option<_>>()?;
    holders.sort_unstable();
    let replicas = usize::from(replicas).min(holders.len());
    // Healing ignores the zones if it must, so they do not limit what is left after a loss.
    let left = &holders[..replicas.max(holders.len().checked_sub(has_spare.into())?)];
    let after_loss = most_bytes(left, replicas, replicas).max(holders.get(holders.len() - replicas)?.0);
    let replicas_max = zone_replicas_max(nodes, replicas);
    let zoned = replicas_max.map_or(after_loss, |replicas_max| most_bytes(&holders, replicas, replicas_max));
    let smallest = by_zone(&holders, u64::MAX).into_iter().min_by_key(|(_, bytes)| *bytes);
    let limiting_zone = smallest.filter(|_| zoned < after_loss).map(|(zone, _)| zone.to_owned());
    Some(Capacity { bytes: zoned.min(after_loss), limiting_zone })
}

/// The most bytes of which `holders` can keep `replicas` copies, with at most one on a node and `replicas_max` in a zone.
fn most_bytes(holders: &[(u64, &str)], replicas: usize, replicas_max: usize) -> u64 {
    let fits = |bytes: u64| {
        let zones = by_zone(holders, bytes).into_values();
        let copy = u128::from(bytes);
        zones.map(|room| room.min(copy * replicas_max as u128)).sum::<u128>() >= copy * replicas as u128
    };
    // Less data always fits if more does, so the answer can be found bit by bit. It stays within an `i64`, as settings do.
    (0..63).rev().fold(0, |bytes, bit| if fits(bytes | 1 << bit) { bytes | 1 << bit } else { bytes })
}

/// The room of each zone, if a node can use no more than `node_max`.
fn by_zone<'a>(holders: &[(u64, &'a str)], node_max: u64) -> OrderedMap<&'a str, u128> {
    let mut zones = OrderedMap::new();
    for (room, zone) in holders {
        *zones.entry(*zone).or_default() += u128::from(node_max.min(*room));
    }
    zones
}

/// The nodes with their memory, and the partitions with their sizes.
#[derive(Debug, Clone, Copy)]
pub struct Sizes<'a> {
    /// The nodes. One of weight 0 takes no replica.
    pub nodes: &'a [NodeSpec],
    /// What they can hold.
    pub rooms: &'a Rooms,
    /// The bytes of each partition.
    pub partitions: &'a [u64],
}

impl Sizes<'_> {
    /// The bytes that each node holds under `placement`.
    pub fn held<'p>(&self, placement: &'p Placement) -> OrderedMap<&'p NodeId, u128> {
        let mut held = OrderedMap::new();
        for (replica_set, bytes) in placement.partitions.iter().zip(self.partitions) {
            replica_set.replicas.iter().for_each(|node| *held.entry(node).or_default() += u128::from(*bytes));
        }
        held
    }

    /// The bytes by which the nodes together exceed their memory under `placement`.
    pub fn excess(&self, placement: &Placement) -> u128 {
        let excess = |(node, bytes): (&NodeId, u128)| bytes.checked_sub((*self.rooms.get(node)?).into());
        self.held(placement).into_iter().filter_map(excess).sum()
    }

    /// Moves replicas off the nodes that are nearly full, for as long as others have room. `previous` says where a replica
    /// is now, so that it need not move at all. Returns whether anything has changed.
    pub fn fit(&self, placement: &mut Placement, previous: &Placement) -> bool {
        // A node that has taken a replica is not nearly full, so no replica moves twice.
        std::iter::from_fn(|| self.relieve(placement, previous)).count() != 0
    }

    /// Leaves partitions as they are in `previous`, until no node that gets a replica exceeds its memory.
    pub fn withhold(&self, placement: &mut Placement, previous: &Placement) {
        let mut held: OrderedMap<NodeId, u128> =
            self.held(placement).into_iter().map(|(node, bytes)| (node.clone(), bytes)).collect();
        for ((is, was), bytes) in
            placement.partitions.iter_mut().zip(&previous.partitions).zip(self.partitions)
        {
            let is_overfull =
                |node: &NodeId| self.rooms.get(node).is_some_and(|room| held[node] > (*room).into());
            if is.replicas.iter().any(|node| !was.replicas.contains(node) && is_overfull(node)) {
                is.replicas
                    .iter()
                    .for_each(|node| *held.entry(node.clone()).or_default() -= u128::from(*bytes));
                was.replicas
                    .iter()
                    .for_each(|node| *held.entry(node.clone()).or_default() += u128::from(*bytes));
                is.clone_from(was);
            }
        }
    }

    /// Moves one replica from the fullest node that can give one away, and returns that move.
    ///
    /// It is the smallest replica that is enough, or else the largest that another node can take. No zone gets more replicas
    /// of its partition than the rule allows.
    pub fn relieve(&self, placement: &mut Placement, previous: &Placement) -> Option<Move> {
        let held = self.held(placement);
        // The sixteenths of its memory that a node would use, rounded down, and the same in finer steps.
        let fullness = |node: &NodeId, change: i128| {
            let bytes = held.get(node).copied().unwrap_or(0).saturating_add_signed(change);
            let room = u128::from(*self.rooms.get(node)?).max(1);
            Some((bytes * 16 / room, (bytes << 20) / room))
        };
        let zones: OrderedMap<&NodeId, &str> =
            self.nodes.iter().map(|node| (&node.id, &*node.zone)).collect();
        let replicas_max = zone_replicas_max(self.nodes, placement.partitions.first()?.replicas.len());
        let taker = |partition: usize, from: &NodeId| {
            let (replicas, bytes) = (&placement.partitions[partition].replicas, self.partitions[partition]);
            let keeps_zones = |node: &&NodeSpec| {
                let beside = replicas.iter().filter(|id| zones.get(id) == Some(&&*node.zone));
                zones.get(from) == Some(&&*node.zone) || replicas_max.is_none_or(|max| beside.count() < max)
            };
            let free = self.nodes.iter().filter(|node| node.weight > 0 && !replicas.contains(&node.id));
            let able = free.filter(keeps_zones).filter_map(|node| {
                let (_, fine) = fullness(&node.id, bytes.into()).filter(|(used, _)| *used < TAKES_UP_TO)?;
                Some((!previous.partitions[partition].replicas.contains(&node.id), fine, &node.id))
            });
            able.min().map(|(.., node)| node.clone())
        };
        let mut full: Vec<_> = held.keys().filter_map(|node| Some((fullness(node, 0)?, *node))).collect();
        full.retain(|((used, _), _)| *used >= GIVES_FROM);
        full.sort_unstable();
        let (partition, from, to) = full.into_iter().rev().find_map(|(_, from)| {
            let own = self.partitions.iter().copied().zip(&placement.partitions).enumerate();
            let own =
                own.filter(|(_, (bytes, replica_set))| *bytes != 0 && replica_set.replicas.contains(from));
            let mut own: Vec<(usize, i128)> = own.map(|(at, (bytes, _))| (at, bytes.into())).collect();
            own.sort_by_key(|(_, bytes)| match fullness(from, -bytes) {
                Some((GIVES_FROM.., _)) => (1, -bytes),
                _ => (0, *bytes),
            });
            own.into_iter().find_map(|(at, _)| Some((at, from.clone(), taker(at, from)?)))
        })?;
        let replica_set = &mut placement.partitions[partition];
        replica_set.replicas.retain(|node| *node != from);
        replica_set.replicas.push(to.clone());
        replica_set.replicas.sort_unstable();
        if replica_set.leader == from {
            replica_set.leader = to.clone();
        }
        Some(Move { partition: PartitionId(partition as u16), from: Some(from), to: Some(to) })
    }
}
