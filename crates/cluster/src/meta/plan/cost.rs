//! Estimates the cost of a plan. `docs/operate/scale.md` explains these numbers to operators,
//! so keep the two in step.

use super::{ObservedCluster, ObservedGroup, Wanted};
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::{Move, NodeId, PartitionId, Placement};
use ringfort_wire::ClusterMap;
use ringfort_wire::map::Moving;
use serde::Serialize;

/// Fixed time per move on top of the transfer, as measured on loopback. It covers the round trips and ticks of
/// five steps: adding the learner, promoting it, leaving the joint configuration, reporting, and distributing the new
/// map.
const STEPS_MS: u64 = 125;

/// Expected time for which a key is unavailable during a leadership transfer. This is the median under load, as shown in
/// `docs/operate/scale.md`.
const HANDOVER_MS: u64 = 50;

/// What a plan costs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct Cost {
    /// Number of key copies that are transferred.
    pub keys: u64,
    /// The transferred copies as a percentage of all copies after the change.
    pub keys_percent: f64,
    /// Snapshot bytes to transfer. In a snapshot, a key takes 25 bytes less than its logical size.
    pub bytes: u64,
    /// Expected duration of the change.
    pub seconds: u64,
    /// Number of partitions whose leadership is transferred.
    pub handovers: usize,
    /// Expected longest time for which a key can be neither read nor written.
    pub pause_ms: u64,
}

/// The replicas and data that one node holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Load {
    /// Number of replicas.
    pub replicas: usize,
    /// Number of partitions that prefer the node as leader.
    pub leaders: usize,
    /// Keys in all the node's replicas.
    pub keys: u64,
    /// Logical bytes in all the node's replicas.
    pub bytes: u64,
}

/// The effect of a plan on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NodePlan {
    /// The node.
    pub id: NodeId,
    /// Its zone after the change; empty if it has none, or leaves.
    pub zone: String,
    /// `added`, `removed` or `kept`.
    pub change: NodeChange,
    /// The node's load before the change.
    pub before: Load,
    /// The node's load after the change.
    pub after: Load,
    /// Number of replicas that the node receives.
    pub receives: usize,
    /// Logical bytes of the received replicas: the most that the node holds in addition before its outgoing replicas
    /// are removed.
    pub peak_extra_bytes: u64,
    /// Number of replicas to which the node sends a snapshot, as their leader at that time.
    pub sends: usize,
    /// Snapshot bytes that the node receives.
    pub receives_bytes: u64,
    /// Snapshot bytes that the node sends.
    pub sends_bytes: u64,
    /// Bytes whose transfer occupies one of the node's `moves_at_once` slots, including transfers that it only waits
    /// for.
    #[serde(skip)]
    held_bytes: u64,
}

/// Whether a plan adds, removes or keeps a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeChange {
    /// The node is new.
    Added,
    /// The node leaves the cluster.
    Removed,
    /// The node stays a member.
    Kept,
}

fn of(observed: &ObservedCluster, partition: PartitionId) -> Option<&ObservedGroup> {
    observed.partitions.get(usize::from(partition.0))
}

/// Computes the effect of the moves on every current or future member.
pub(super) fn nodes(
    map: &ClusterMap,
    wanted: &Wanted,
    observed: &ObservedCluster,
    (now, next): (&Placement, &Placement),
    moves: &[Move],
) -> Vec<NodePlan> {
    let (before, after) = (loads(observed, now), loads(observed, next));
    let ids: OrderedSet<&NodeId> = map.nodes.iter().map(|n| &n.id).chain(wanted.nodes.keys()).collect();
    // Replicas that are added without replacing one join together, so each waits for the others' transfers.
    let mut only_come: OrderedMap<PartitionId, u64> = OrderedMap::new();
    for m in moves.iter().filter(|m| m.from.is_none()) {
        *only_come.entry(m.partition).or_default() += 1;
    }
    let node = |id: &NodeId| {
        let received: Vec<_> = moves.iter().filter(|m| m.to.as_ref() == Some(id)).collect();
        let is_sent = |m: &&Move| m.to.is_some() && seeder(observed, (now, next), m) == Some(id);
        let sent: Vec<_> = moves.iter().filter(is_sent).collect();
        let logical = |m: &&Move| of(observed, m.partition).map_or(0, |group| group.bytes);
        let bytes = |m: &Move| of(observed, m.partition).map_or(0, ObservedGroup::snapshot_bytes);
        let together = |m: &Move| only_come.get(&m.partition).filter(|_| m.from.is_none()).map_or(1, |n| *n);
        let (receives_bytes, sends_bytes) =
            (received.iter().map(|m| bytes(m)).sum(), sent.iter().map(|m| bytes(m)).sum());
        NodePlan {
            id: id.clone(),
            zone: wanted.nodes.get(id).map(|node| node.zone.clone()).unwrap_or_default(),
            change: match (map.node(id).is_some(), wanted.nodes.contains_key(id)) {
                (false, _) => NodeChange::Added,
                (true, false) => NodeChange::Removed,
                (true, true) => NodeChange::Kept,
            },
            before: before.get(id).copied().unwrap_or_default(),
            after: after.get(id).copied().unwrap_or_default(),
            receives: received.len(),
            sends: sent.len(),
            peak_extra_bytes: received.iter().map(logical).sum(),
            receives_bytes,
            sends_bytes,
            held_bytes: sends_bytes + received.iter().map(|m| bytes(m) * together(m)).sum::<u64>(),
        }
    };
    ids.into_iter().map(node).collect()
}

/// Predicts which node sends the snapshot for a move. It is the partition's current leader, or the new preferred leader
/// once the current one's replica has moved away. Replicas move in order of node id.
fn seeder<'a>(
    observed: &'a ObservedCluster,
    (now, next): (&'a Placement, &'a Placement),
    m: &Move,
) -> Option<&'a NodeId> {
    let at = usize::from(m.partition.0);
    let (before, after) = (now.partitions.get(at)?, next.partitions.get(at)?);
    let leader = of(observed, m.partition).and_then(|group| group.leader.as_ref()).unwrap_or(&before.leader);
    let has_gone = !after.replicas.contains(leader) && m.from.as_ref().is_some_and(|from| leader < from);
    Some(if has_gone { &after.leader } else { leader })
}

fn loads<'a>(observed: &ObservedCluster, placement: &'a Placement) -> OrderedMap<&'a NodeId, Load> {
    let mut loads: OrderedMap<&NodeId, Load> = OrderedMap::new();
    for (partition, replica_set) in (0..).map(PartitionId).zip(&placement.partitions) {
        let (keys, bytes) = of(observed, partition).map_or((0, 0), |group| (group.keys, group.bytes));
        for id in &replica_set.replicas {
            let load = loads.entry(id).or_default();
            load.replicas += 1;
            load.keys += keys;
            load.bytes += bytes;
        }
        loads.entry(&replica_set.leader).or_default().leaders += 1;
    }
    loads
}

/// Computes the total cost of all moves.
pub(super) fn cost(
    observed: &ObservedCluster,
    moving: Moving,
    next: &Placement,
    moves: &[Move],
    nodes: &[NodePlan],
) -> Cost {
    let received = || moves.iter().filter(|m| m.to.is_some()).filter_map(|m| of(observed, m.partition));
    let keys: u64 = received().map(|group| group.keys).sum();
    let copies: u64 = nodes.iter().map(|node| node.after.keys).sum();
    let leads = |(partition, replica_set): (PartitionId, &ringfort_ring::ReplicaSet)| {
        let leader = of(observed, partition).and_then(|group| group.leader.as_ref());
        leader.is_some_and(|leader| *leader != replica_set.leader)
    };
    let handovers = (0..).map(PartitionId).zip(&next.partitions).filter(|row| leads(*row)).count();
    Cost {
        keys,
        keys_percent: if copies == 0 { 0.0 } else { (keys as f64 * 1000.0 / copies as f64).round() / 10.0 },
        bytes: received().map(ObservedGroup::snapshot_bytes).sum(),
        seconds: if moves.is_empty() { 0 } else { seconds(moving, nodes) },
        handovers,
        pause_ms: if handovers == 0 { 0 } else { HANDOVER_MS },
    }
}

/// The moves that share one bottleneck. Their duration is the transfer time plus a fixed time per round.
#[derive(Debug, Clone, Copy, Default)]
struct Share {
    /// Bytes that must be transferred sequentially.
    bytes: u64,
    /// Number of replicas to move, in rounds of `at_once`.
    replicas: usize,
    at_once: usize,
}

impl Share {
    fn ms(self, bytes_per_s: u64) -> u64 {
        let transfer = (u128::from(self.bytes) * 1000).div_ceil(u128::from(bytes_per_s.max(1)));
        let rounds = self.replicas.div_ceil(self.at_once.max(1));
        u64::try_from(transfer).unwrap_or(u64::MAX).saturating_add(rounds as u64 * STEPS_MS)
    }
}

/// Estimates the duration of the change from its slowest bottleneck.
///
/// That is either a single node, limited by the transfer rate and by `moves_at_once`, or the cluster as a whole. The
/// latter matters when a few nodes both send and receive, because each move occupies a slot on two nodes.
fn seconds(moving: Moving, nodes: &[NodePlan]) -> u64 {
    let at_once = usize::from(moving.at_once.max(1));
    let of_node = |node: &NodePlan| {
        let held = node.held_bytes.div_ceil(at_once as u64);
        let bytes = node.receives_bytes.max(node.sends_bytes).max(held);
        Share { bytes, replicas: node.receives + node.sends, at_once }
    };
    let busy = nodes.iter().filter(|node| node.receives + node.sends > 0).count();
    let pairs = (busy * at_once / 2).max(1);
    let held: u64 = nodes.iter().map(|node| node.held_bytes).sum();
    let all = Share {
        bytes: held.div_ceil(2 * pairs as u64),
        replicas: nodes.iter().map(|node| node.receives).sum(),
        at_once: pairs,
    };
    let shares = nodes.iter().map(of_node).chain([all]);
    shares.map(|share| share.ms(moving.bytes_per_s)).max().unwrap_or(0).max(1).div_ceil(1000)
}
