//! Lets the meta group's leader act on the use that the nodes announce: an only partition that has grown large splits, a node
//! that is nearly full gives a replica away, and a busy worker gives leaderships away.

use crate::shard::Machine;
use crate::worker::core::{Context, HOUSEKEEPING_TICKS};
use crate::worker::worker_of;
use ringfort_cluster::meta::down::relief;
use ringfort_cluster::meta::load::{Owner, transfers};
use ringfort_cluster::meta::plan::split::PARTITION_BYTES_MAX;
use ringfort_cluster::meta::split;
use ringfort_resp::level::OLDEST_SERVED;
use ringfort_ring::{Move, NodeId, PartitionCount, PartitionId};
use ringfort_wire::map::split::SplitStep;
use ringfort_wire::{ClusterMap, GroupId, MetaChange};

/// Ticks after a change of leaders until the workers' means of the last minute show its effect (70 s).
const REST_TICKS: u64 = 70 * HOUSEKEEPING_TICKS;

/// Ticks until a split that was cancelled is tried again (10 s). Each attempt can make clients wait for a second, so the time doubles.
const SPLIT_REST_TICKS: u64 = 10 * HOUSEKEEPING_TICKS;
const SPLIT_DOUBLINGS_MAX: u32 = 8;

/// What the meta group's leader remembers of its last moves.
#[derive(Debug, Default)]
pub(super) struct Balancer {
    rests_until: u64,
    next_split_at: u64,
    /// The splits that this leader has announced.
    splits: u32,
}

impl Balancer {
    /// Returns the changes to propose. Runs every second.
    pub(super) fn run(&mut self, cx: &Context) -> Vec<MetaChange> {
        let Some(group) = cx.groups.get(GroupId::META.0) else { return Vec::new() };
        let is_current = group.raft().is_leader() && !group.has_inflight() && !group.has_proposable();
        let map = match group.machine() {
            Machine::Meta(meta) if is_current => meta.map().filter(|map| map.feature_level >= OLDEST_SERVED),
            _ => None,
        };
        let Some(map) = map else { return Vec::new() };
        let change = self.split_large_partition(cx, map).or_else(|| give_replica_away(cx, map));
        change.map_or_else(|| self.move_leaders(cx, map), |change| vec![change])
    }

    fn split_large_partition(&mut self, cx: &Context, map: &ClusterMap) -> Option<MetaChange> {
        if map.partitions != PartitionCount::ONE || cx.time.ticks() < self.next_split_at {
            return None;
        }
        let bytes = cx.shared.leaders.sizes(map.splits()).first().copied().flatten()?;
        let is_due = bytes > crate::failpoint::limit("partition_bytes", PARTITION_BYTES_MAX)
            && map.sizing().are_partitions_auto
            && map.implied_tags().is_sharded();
        // Clients would wait for an attempt that cannot succeed.
        let is_possible = || {
            map.split_attempt().is_none()
                && split::obstacle(map).is_none()
                && map.nodes.iter().all(|node| workers(cx, &node.id).is_some())
        };
        if !is_due || !is_possible() {
            return None;
        }
        self.next_split_at = cx.time.ticks() + (SPLIT_REST_TICKS << self.splits.min(SPLIT_DOUBLINGS_MAX));
        self.splits += 1;
        let text = format!("the one partition holds {} MiB, so it splits", bytes >> 20);
        ringfort_net::cluster_event!(INFO, Move, text, bytes);
        let (number, partitions) = (map.last_split_number() + 1, PartitionCount::FEW);
        Some(MetaChange::Split(SplitStep::Announce { number, partitions }))
    }

    fn move_leaders(&mut self, cx: &Context, map: &ClusterMap) -> Vec<MetaChange> {
        let busy = cx.shared.leaders.busy_workers();
        if busy.is_empty() || cx.time.ticks() < self.rests_until {
            return Vec::new();
        }
        let owner = |node: &NodeId, partition: PartitionId| {
            let worker = worker_of(GroupId(partition.0 + 1), workers(cx, node)?);
            Some(Owner { worker, is_busy: busy.contains(&(node.clone(), worker)) })
        };
        let moved = transfers(map, &cx.shared.leaders.rates(map), owner);
        if !moved.is_empty() {
            self.rests_until = cx.time.ticks() + REST_TICKS;
            let text = format!("a leading worker is busy, so {} of the leaderships move", moved.len());
            ringfort_net::cluster_event!(INFO, Leaders, text, count = moved.len());
        }
        moved.into_iter().map(|(partition, node)| MetaChange::Lead(partition.0, node)).collect()
    }
}

fn give_replica_away(cx: &Context, map: &ClusterMap) -> Option<MetaChange> {
    // A move beside an absent node could leave its partition without a majority, or wait for that node.
    let is_present = |node: &ringfort_wire::map::MapNode| node.is_down || workers(cx, &node.id).is_some();
    if map.nodes.len() <= map.replicas.into() || !map.nodes.iter().all(is_present) {
        return None;
    }
    let bytes: Vec<u64> = cx.shared.leaders.sizes(map.splits()).into_iter().collect::<Option<_>>()?;
    let (change, Move { partition, from, to }) = relief(map, &bytes)?;
    let (from, to) = from.zip(to)?;
    let text =
        format!("node {from} is nearly full, so its replica of partition {} moves to {to}", partition.0);
    ringfort_net::cluster_event!(INFO, Move, text, node = %from);
    Some(MetaChange::Down(Box::new(change)))
}

/// The number of a node's workers; `None` while it is not linked.
fn workers(cx: &Context, node: &NodeId) -> Option<u16> {
    if *node == cx.options.node { Some(cx.shared.workers) } else { cx.ports.peers.linked_workers(node) }
}
