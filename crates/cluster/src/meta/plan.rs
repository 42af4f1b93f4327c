//! Plans a membership change: a pure function from the committed map and the membership in a config file to a [`Plan`].
//!
//! ```text
//! map (epoch) ---\
//! wanted ---------+--> changes -> placement (ringfort_ring: exact, the fewest moves) -> moves -> cost, warnings
//! observed ------/         \--> refusals: nothing is planned
//! ```
//!
//! A plan is valid for one epoch. The caller compares it with the map's, and plans again if they differ.
//! [`ObservedCluster`] holds what the groups and nodes reported a moment ago. It serves to estimate the cost and
//! to refuse unsafe plans, and changes the placement only where a node would be nearly full.
//!
//! A preferred leader chosen with `ringfort transfer` is kept until nodes, weights or partitions change. Only then are
//! leaders rebalanced.

mod check;
mod cost;
mod leaders;
mod memory;
pub mod split;

use super::down::usable_nodes;
use super::leaders::Succession;
use super::moves::{aim_of, set_members};
use super::zones::{self, ZoneLoss};
use crate::config::{Config, Durability, Place};
use ringfort_ordered::{OrderedMap, OrderedSet, sort};
use ringfort_ring::room::Sizes;
use ringfort_ring::zones::zone_replicas_max;
use ringfort_ring::{
    Move, NodeId, NodeSpec, PartitionCount, PartitionId, PlaceError, Placement, ReplicaSet, minimum_moves,
    place,
};
use ringfort_wire::map::{LeaderPreference, MapGroup, MapReplica, Moving};
use ringfort_wire::meta::{self, Apply};
use ringfort_wire::{ClusterMap, budget};
use serde::Serialize;

pub use cost::{Cost, Load, NodeChange, NodePlan};
pub use memory::MemoryPlan;

/// Maximum number of removed nodes whose ids the cluster remembers.
pub(crate) const FORMER_NODES_MAX: usize = 4096;

/// A cluster's members and replication settings, as proposed by a config file or as recorded in a map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wanted {
    /// Name of the cluster.
    pub name: String,
    /// Number of partitions.
    pub partitions: PartitionCount,
    /// Whether `partitions` is `"auto"`.
    pub are_partitions_auto: bool,
    /// Replicas of each partition.
    pub replicas: u16,
    /// Whether an acknowledged write is to be on disk.
    pub fsync: bool,
    /// Limits and timing of replica moves.
    pub moving: Moving,
    /// The nodes.
    pub nodes: OrderedMap<NodeId, Member>,
}

/// A node in a wanted membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The node's address for Redis clients.
    pub client: String,
    /// The node's address for other nodes and proxies.
    pub peer: String,
    /// The node's relative share of the replicas.
    pub weight: u32,
    /// The node's failure domain.
    pub zone: String,
    /// The key `memory`; 0 if the node lacks it.
    pub memory: u64,
}

impl Wanted {
    /// Returns the membership that a config file proposes for the cluster of `map`. Its partitions are the map's, unless the
    /// file has a number.
    pub fn of_config(config: &Config, map: &ClusterMap) -> Self {
        let member = |n: &crate::config::NodeConfig| Member {
            client: n.advertised_client(),
            peer: n.advertised_peer(),
            weight: n.weight,
            zone: n.zone.clone(),
            memory: n.memory,
        };
        Self {
            name: config.cluster.name.clone(),
            partitions: config.fixed_partitions().unwrap_or(map.partitions),
            are_partitions_auto: (config.cluster.partitions)
                .map_or_else(|| map.sizing().are_partitions_auto, |partitions| partitions.fixed().is_none()),
            replicas: config.cluster.replicas,
            fsync: config.cluster.durability == Durability::Fsync,
            moving: config.cluster.moving,
            nodes: config.nodes.iter().map(|n| (n.id.clone(), member(n))).collect(),
        }
    }

    /// Returns the membership recorded in a map, without the nodes that are leaving.
    pub fn of_map(map: &ClusterMap) -> Self {
        let member = |n: &ringfort_wire::map::MapNode| Member {
            client: n.client.clone(),
            peer: n.peer.clone(),
            weight: n.weight,
            zone: n.zone.clone(),
            memory: n.memory,
        };
        Self {
            name: map.name.clone(),
            partitions: map.partitions,
            are_partitions_auto: map.sizing().are_partitions_auto,
            replicas: map.replicas,
            fsync: map.wants_fsync(),
            moving: map.moving,
            nodes: map.nodes.iter().filter(|n| !n.is_leaving).map(|n| (n.id.clone(), member(n))).collect(),
        }
    }

    /// Returns the nodes as input for the placement algorithm.
    pub fn specs(&self) -> Vec<NodeSpec> {
        let spec =
            |(id, n): (&NodeId, &Member)| NodeSpec { id: id.clone(), weight: n.weight, zone: n.zone.clone() };
        self.nodes.iter().map(spec).collect()
    }

    fn members(&self) -> Vec<meta::Member> {
        let member = |(id, node): (&NodeId, &Member)| {
            let Member { client, peer, weight, zone, memory } = node.clone();
            meta::Member { id: id.clone(), client, peer, weight, zone, memory }
        };
        self.nodes.iter().map(member).collect()
    }

    /// The map once these members have `placement`, and no node is drained. The meta group's own rules can then be asked.
    fn settled(&self, map: &ClusterMap, placement: &Placement) -> ClusterMap {
        let group = |placed: &ReplicaSet| {
            let replicas = placed.replicas.iter().zip(1..);
            let replicas = replicas.map(|(node, replica)| MapReplica { node: node.clone(), id: replica });
            MapGroup::new(replicas.collect(), placed.leader.clone())
        };
        let mut map = ClusterMap { groups: placement.partitions.iter().map(group).collect(), ..map.clone() };
        set_members(&mut map, &self.members(), self.replicas);
        map.nodes.retain(|node| !node.is_leaving);
        map.nodes.iter_mut().for_each(|node| node.is_drained = false);
        map
    }
}

/// The state that the cluster's groups and nodes recently reported.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObservedCluster {
    /// The state of each partition, in order.
    pub partitions: Vec<ObservedGroup>,
    /// The state of the meta group.
    pub meta: ObservedGroup,
    /// The state of each node. A node that is missing was not asked.
    pub nodes: OrderedMap<NodeId, ObservedNode>,
}

impl ObservedCluster {
    /// A healthy cluster without keys, for a plan that asks no node.
    pub fn empty(map: &ClusterMap) -> Self {
        let group = |group: &MapGroup| ObservedGroup {
            leader: Some(group.wanted_leader().clone()),
            live: group.replicas.iter().map(|replica| replica.node.clone()).collect(),
            ..ObservedGroup::default()
        };
        let up = ObservedNode { is_up: true, ..ObservedNode::default() };
        Self {
            partitions: map.groups.iter().map(group).collect(),
            meta: group(&map.meta),
            nodes: map.nodes.iter().map(|node| (node.id.clone(), up)).collect(),
        }
    }
}

/// A group's state as reported by its leader.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObservedGroup {
    /// The leading node, or `None` if no leader is known.
    pub leader: Option<NodeId>,
    /// Nodes whose replicas respond and are up to date, apart from entries in flight.
    pub live: OrderedSet<NodeId>,
    /// Number of keys.
    pub keys: u64,
    /// Logical size of the data in bytes.
    pub bytes: u64,
}

impl ObservedGroup {
    /// Size of the snapshot that a new replica receives.
    fn snapshot_bytes(&self) -> u64 {
        ringfort_store::snapshot_bytes(self.keys, self.bytes)
    }
}

/// A node's state as reported by the node itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ObservedNode {
    /// Whether the node answered.
    pub is_up: bool,
    /// Number of worker threads, if known.
    pub workers: Option<u16>,
    /// Memory of the node's machine in bytes, if known.
    pub memory_bytes: Option<u64>,
}

/// One difference between the current and the wanted membership.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Difference {
    /// The node concerned, or `None` for a setting of the whole cluster.
    pub node: Option<NodeId>,
    /// The key in the config file, or `node` if a whole node is added or removed.
    pub key: &'static str,
    /// The current value, or `None` if the node is being added.
    pub from: Option<String>,
    /// The wanted value, or `None` if the node is being removed.
    pub to: Option<String>,
}

/// A preferred leader that changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LeaderChange {
    /// The partition.
    pub partition: PartitionId,
    /// The current preferred leader.
    pub from: NodeId,
    /// The new preferred leader.
    pub to: NodeId,
}

/// A reason why a change cannot be planned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The part of the config file that causes the refusal.
    pub place: Place,
    /// The explanation for the operator.
    pub text: String,
    /// Whether a retry may succeed soon: all nodes answer, and are only catching up or electing a leader.
    pub may_pass: bool,
}

impl Refusal {
    /// Creates a refusal that a retry will not resolve.
    fn new(place: Place, text: String) -> Self {
        Self { place, text, may_pass: false }
    }
}

/// The steps that take the cluster to the wanted membership, and their cost.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Plan {
    /// The epoch of the map that the plan is based on.
    pub epoch: u64,
    /// The differences between the current and the wanted membership.
    pub changes: Vec<Difference>,
    /// Replicas that are moved, added or removed, ordered by partition.
    pub moves: Vec<Move>,
    /// Preferred leaders that change.
    pub leaders: Vec<LeaderChange>,
    /// Replicas of the meta group that are moved, added or removed.
    pub meta_moves: Vec<MetaMove>,
    /// Number of replicas that must be transferred.
    pub replicas_moved: usize,
    /// The fewest transfers that any balanced placement would need.
    pub minimum: usize,
    /// How many preferred leaders change.
    pub leader_changes: usize,
    /// The estimated cost.
    #[serde(flatten)]
    pub cost: Cost,
    /// Each node before and after, ordered by id.
    pub nodes: Vec<NodePlan>,
    /// What the cluster can hold before and after.
    pub memory: MemoryPlan,
    /// What the loss of each zone stops afterwards.
    pub zones: Vec<ZoneLoss>,
    /// Whether the moves must be planned again after the split, because they rest on a guess of its result.
    #[serde(skip)]
    pub is_provisional: bool,
    /// Warnings to show the operator before the plan is applied.
    pub warnings: Vec<String>,
    /// The resulting placement of all partitions' replicas and preferred leaders.
    #[serde(skip)]
    pub placement: Placement,
    /// The resulting placement of the meta group.
    #[serde(skip)]
    pub meta: ReplicaSet,
}

/// One replica of the meta group that changes node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct MetaMove {
    /// The node that loses the replica, or `None` if one is only added.
    pub from: Option<NodeId>,
    /// The node that receives the replica, or `None` if one is only removed.
    pub to: Option<NodeId>,
}

impl Plan {
    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
            && self.moves.is_empty()
            && self.leaders.is_empty()
            && self.meta_moves.is_empty()
    }

    /// Builds the request that asks the meta group to carry out this plan. `map` and `wanted` must be those that it was
    /// planned from.
    pub fn request(&self, map: &ClusterMap, wanted: &Wanted) -> Apply {
        Apply {
            planned_epoch: map.planned_epoch,
            nodes: wanted.members(),
            are_partitions_auto: wanted.are_partitions_auto,
            replicas: wanted.replicas,
            moving: wanted.moving,
            partitions: self.placement.partitions.clone(),
            meta: self.meta.clone(),
        }
    }
}

/// Plans the change from the cluster in `map` to the wanted membership and leaders.
///
/// # Errors
/// The reasons why the change is not allowed, or not safe right now.
pub fn plan_change(
    map: &ClusterMap,
    wanted: &Wanted,
    preference: &LeaderPreference,
    observed: &ObservedCluster,
) -> Result<Plan, Vec<Refusal>> {
    let refusals = check::identity(map, wanted);
    if !refusals.is_empty() {
        return Err(refusals);
    }
    let now = placement_of(map);
    let (specs, partitions) = (wanted.specs(), wanted.partitions);
    // Place nothing on nodes that are down. They get their share when they return.
    let is_down = |id: &NodeId| map.node(id).is_some_and(|node| node.is_down);
    let specs = usable_nodes(&specs, wanted.replicas, is_down).unwrap_or(specs);
    let refuse = |error: PlaceError| vec![Refusal::new(Place::File, error.to_string())];
    let mut next = place(Some(&now), &specs, partitions, wanted.replicas).map_err(refuse)?;
    let minimum = minimum_moves(&now, &specs, partitions, wanted.replicas).map_err(refuse)?;
    let after = memory::with_new_machines(wanted.settled(map, &next));
    let (rooms, bytes) = (budget::ceilings(&after), memory::sizes_under(&after, observed));
    let sizes = Sizes { nodes: &specs, rooms: &rooms, partitions: &bytes };
    let has_same_nodes =
        weights(&Wanted::of_map(map)) == weights(wanted) && !super::split::needs_placement(map);
    let is_same_replicas = |(a, b): (&ReplicaSet, &ReplicaSet)| a.replicas == b.replicas;
    let has_same_replicas = now.partitions.iter().zip(&next.partitions).all(is_same_replicas);
    // Equal counts would fill a node, so the present ones may be the work of the meta group, which has relieved it.
    let is_relieved = sizes.fit(&mut next, &now)
        && wanted.replicas == map.replicas
        && zones::dangers(&specs, &now.partitions, None).len()
            <= zones::dangers(&specs, &next.partitions, None).len();
    // If neither weights nor replicas change, keep the preferred leaders, which an operator may have chosen.
    if has_same_nodes && (has_same_replicas || is_relieved) {
        next.clone_from(&now);
        sizes.fit(&mut next, &now);
    }
    let meta_now = aim_of(&map.meta);
    let meta = meta_replicas(Some(&meta_now), &specs, wanted.replicas);
    let mut refusals = check::majorities(map, observed, &next, &meta);
    refusals.extend(check::drained(map, &next, &meta));
    let mut memory = MemoryPlan::new(map, &after, observed);
    match memory::overfull(&sizes, &now, &next) {
        Some(text) if memory::evicts(&after) => memory.warn_of_eviction(&text),
        Some(text) => {
            refusals.push(Refusal::new(Place::File, format!("{text}: add memory or nodes, or delete keys")))
        }
        None => {}
    }
    if !refusals.is_empty() {
        return Err(refusals);
    }
    // The request carries the ring's leaders, but the operator sees those that will really lead.
    let placement = next;
    let now = leaders::led(map, &Wanted::of_map(map), map.leader_preference(), &now);
    let next = leaders::led(map, wanted, preference, &placement);
    let succession = Succession::new(&preference.name, wanted.replicas, &wanted.specs());
    let mut changes = Vec::from_iter(leaders::difference(map.leader_preference(), preference));
    changes.extend(differences(&Wanted::of_map(map), wanted));
    let moved = ringfort_ring::plan(&now, &next);
    let leaders: Vec<LeaderChange> = moved
        .leader_changes
        .iter()
        .cloned()
        .map(|(partition, from, to)| LeaderChange { partition, from, to })
        .collect();
    let of_meta = |replicas: &ReplicaSet| Placement { partitions: vec![replicas.clone()] };
    let meta_moves = ringfort_ring::plan(&of_meta(&meta_now), &of_meta(&meta)).moves;
    let nodes = cost::nodes(map, wanted, observed, (&now, &next), &moved.moves);
    let dangers = zones::dangers(&wanted.specs(), &next.partitions, Some(&meta));
    let mut warnings = check::warnings(map, wanted, &succession, observed, &dangers, &nodes);
    warnings.extend(memory.warning.take());
    Ok(Plan {
        epoch: map.epoch,
        changes,
        replicas_moved: moved.received(),
        minimum,
        leader_changes: leaders.len(),
        cost: cost::cost(observed, wanted.moving, &next, &moved.moves, &nodes),
        warnings,
        memory,
        zones: zones::losses(&wanted.specs(), &next.partitions, Some(&meta)),
        is_provisional: false,
        nodes,
        moves: moved.moves,
        leaders,
        meta_moves: meta_moves.into_iter().map(|m| MetaMove { from: m.from, to: m.to }).collect(),
        placement,
        meta,
    })
}

/// Returns the placement that the map is heading for: the current one, or the result of the change in progress.
pub(crate) fn placement_of(map: &ClusterMap) -> Placement {
    Placement { partitions: map.groups.iter().map(aim_of).collect() }
}

fn weights(wanted: &Wanted) -> Vec<(&NodeId, u32)> {
    wanted.nodes.iter().map(|(id, node)| (id, node.weight)).collect()
}

/// Places the meta group's replicas: 1 in a cluster of up to two nodes, 3 with up to four, and 5 otherwise.
///
/// It stays at 3 if only that survives the loss of any zone, unless the partitions have five `replicas` too. It prefers nodes
/// with a non-zero weight, then distinct zones, then nodes that already have a replica, then low ids. `nodes` must not be empty.
pub(crate) fn meta_replicas(now: Option<&ReplicaSet>, nodes: &[NodeSpec], replicas: u16) -> ReplicaSet {
    let survives = |size| zone_replicas_max(nodes, size).is_some();
    let size = match nodes.len() {
        0..3 => 1,
        3..5 => 3,
        _ if replicas < 5 && survives(3) && !survives(5) => 3,
        _ => 5,
    };
    let is_held = |id: &NodeId| now.is_some_and(|now| now.replicas.contains(id));
    let mut left: Vec<&NodeSpec> = nodes.iter().collect();
    let mut chosen: Vec<&NodeSpec> = Vec::new();
    while chosen.len() < size {
        let order = |node: &NodeSpec| {
            let in_zone = chosen.iter().filter(|other| other.zone == node.zone).count();
            (node.weight == 0, in_zone, !is_held(&node.id), node.id.clone())
        };
        let Some(best) = (0..left.len()).min_by_key(|&at| order(left[at])) else { break };
        chosen.push(left.swap_remove(best));
    }
    let mut replicas: Vec<NodeId> = chosen.into_iter().map(|node| node.id.clone()).collect();
    sort::by(&mut replicas, Ord::cmp);
    let leader = now.map(|now| &now.leader).filter(|leader| replicas.contains(leader));
    let leader = leader.or_else(|| replicas.first()).cloned().unwrap_or(NodeId(String::new()));
    ReplicaSet { replicas, leader }
}

/// Lists the differences between two memberships: cluster settings first, then node by node.
fn differences(now: &Wanted, wanted: &Wanted) -> Vec<Difference> {
    let mut all = Vec::new();
    let mut note = |node: Option<&NodeId>, key, from: String, to: String| {
        if from != to {
            all.push(Difference { node: node.cloned(), key, from: Some(from), to: Some(to) });
        }
    };
    let partitions = |of: &Wanted| {
        if of.are_partitions_auto { "auto".to_owned() } else { of.partitions.get().to_string() }
    };
    note(None, "partitions", partitions(now), partitions(wanted));
    note(None, "replicas", now.replicas.to_string(), wanted.replicas.to_string());
    let durability = |of: &Wanted| Durability::of(of.fsync).as_str().to_owned();
    note(None, "durability", durability(now), durability(wanted));
    let (old, new) = (now.moving, wanted.moving);
    note(None, "move_rate", old.bytes_per_s.to_string(), new.bytes_per_s.to_string());
    note(None, "moves_at_once", old.at_once.to_string(), new.at_once.to_string());
    note(None, "down_after", format!("{}s", old.down_after_s), format!("{}s", new.down_after_s));
    for (id, a) in &now.nodes {
        let Some(b) = wanted.nodes.get(id) else { continue };
        note(Some(id), "client", a.client.clone(), b.client.clone());
        note(Some(id), "peer", a.peer.clone(), b.peer.clone());
        note(Some(id), "weight", a.weight.to_string(), b.weight.to_string());
        note(Some(id), "zone", a.zone.clone(), b.zone.clone());
        note(Some(id), "memory", a.memory.to_string(), b.memory.to_string());
    }
    let gone = now.nodes.iter().filter(|(id, _)| !wanted.nodes.contains_key(id)).map(|(id, node)| {
        Difference { node: Some(id.clone()), key: "node", from: Some(node.client.clone()), to: None }
    });
    let added = wanted.nodes.iter().filter(|(id, _)| !now.nodes.contains_key(id)).map(|(id, node)| {
        Difference { node: Some(id.clone()), key: "node", from: None, to: Some(node.client.clone()) }
    });
    all.extend(gone);
    all.extend(added);
    all
}

#[cfg(test)]
mod tests;
