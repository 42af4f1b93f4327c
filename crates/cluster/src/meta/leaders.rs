//! Decides which nodes should lead: the config key `leaders`, drained nodes and `ringfort transfer`.
//!
//! One pure function of the map gives each replica a [`Tier`], and a lower tier leads first. The meta group chooses
//! [deputies](super::drain::deputize) by it, and each replica its rank in elections and the target of a transfer. So all
//! groups choose the same successor, without asking each other.
//!
//! A tier only chooses among replicas that Raft allows to lead, so an outdated one costs nothing but speed.

use super::drain::deputize;
use crate::config::leaders::LEADERS_AUTO;
use crate::config::{NAME_BYTES_MAX, ZONE_BYTES_MAX};
use ringfort_ordered::{OrderedMap, OrderedSet, sort};
use ringfort_ring::{NodeId, NodeSpec, PartitionId};
use ringfort_wire::map::MapGroup;
use ringfort_wire::meta::MetaError;
use ringfort_wire::{ClusterMap, GroupId};

/// How much a replica is wanted as its group's leader. The least is wanted most.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tier {
    /// `ringfort transfer` has chosen the replica.
    Transferred,
    /// The position of the replica's node in the [`Succession`].
    Listed(usize),
    /// The leaders are spread, or the replica is joining or leaving.
    #[default]
    Unlisted,
    /// The replica leads only if no other can.
    Drained,
}

/// The nodes in the order in which they lead.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Succession {
    /// Whether the entries are zones, whose nodes share the leaders.
    pub is_by_zone: bool,
    /// The name of each node or zone, with those of its nodes that hold replicas. Empty if the leaders are spread.
    pub entries: Vec<(String, Vec<NodeId>)>,
}

impl Succession {
    /// Orders `members`: the node or zone `name` first, then those behind it by name, wrapping around.
    ///
    /// A name that is unknown spreads the leaders. The map has one for a moment when the named node is removed.
    pub fn new(name: &str, replicas: u16, members: &[NodeSpec]) -> Self {
        let holders = || members.iter().filter(|node| node.weight > 0);
        let (first, is_by_zone) = match name {
            "" => return Self::default(),
            LEADERS_AUTO if holders().count() > usize::from(replicas) => return Self::default(),
            LEADERS_AUTO => ("", false),
            _ if members.iter().any(|node| node.id.0 == name) => (name, false),
            _ if members.iter().any(|node| node.zone == name) => (name, true),
            _ => return Self::default(),
        };
        let name = |node: &NodeSpec| if is_by_zone { node.zone.clone() } else { node.id.0.clone() };
        let mut entries = sort::groups(holders().map(|node| (name(node), node.id.clone())));
        let before_first = entries.partition_point(|(name, _)| **name < *first);
        entries.rotate_left(before_first);
        Self { is_by_zone, entries }
    }

    /// The node that is to lead all that it holds; `None` if several nodes share the leaders.
    pub fn sole_leader(&self) -> Option<&NodeId> {
        self.entries.first().and_then(|(_, nodes)| nodes.first().filter(|_| nodes.len() == 1))
    }
}

/// The tiers under one map.
#[derive(Debug)]
pub struct Tiers {
    by_node: OrderedMap<NodeId, Tier>,
    transferred: OrderedSet<u16>,
}

impl Tiers {
    /// Computes the tiers of all members.
    pub fn of(map: &ClusterMap) -> Self {
        let preference = map.leader_preference();
        let members = map.members();
        let mut by_node = OrderedMap::new();
        for (at, (_, nodes)) in
            Succession::new(&preference.name, map.replicas, &members).entries.into_iter().enumerate()
        {
            by_node.extend(nodes.into_iter().map(|node| (node, Tier::Listed(at))));
        }
        let drained = map.nodes.iter().filter(|node| node.is_drained);
        by_node.extend(drained.map(|node| (node.id.clone(), Tier::Drained)));
        Self { by_node, transferred: preference.transferred.clone() }
    }

    /// The tier of the replica that the group `id` has on `node`.
    pub fn of_replica(&self, id: GroupId, group: &MapGroup, node: &NodeId) -> Tier {
        let is_transferred = id.partition().is_some_and(|partition| self.transferred.contains(&partition.0));
        let is_voter = group.replica_on(node).is_some_and(|replica| !group.joining.contains(&replica));
        match self.of_node(node) {
            Tier::Drained => Tier::Drained,
            // Proxies ask the wanted leader first, and moves count it as the sender, so it must be able to lead.
            _ if !is_voter => Tier::Unlisted,
            _ if is_transferred && *node == group.leader => Tier::Transferred,
            tier => tier,
        }
    }

    fn of_node(&self, node: &NodeId) -> Tier {
        self.by_node.get(node).copied().unwrap_or_default()
    }
}

/// Applies an operator's change of `leaders`, which also ends the exceptions that `ringfort transfer` has made.
///
/// # Errors
/// The name is too long, or the change was planned before another change of the cluster.
pub(super) fn request(map: &mut ClusterMap, name: &str, planned_epoch: u64) -> Result<(), MetaError> {
    let old = map.leader_preference().clone();
    // Check for a repeat before checking the epoch, which the first copy of a resent request has raised.
    if old.name == name && old.transferred.is_empty() {
        return Ok(());
    }
    if name.len() > NAME_BYTES_MAX.max(ZONE_BYTES_MAX) {
        return Err(MetaError::NameTooLong);
    }
    if planned_epoch != map.planned_epoch {
        return Err(MetaError::Outdated);
    }
    if map.change.as_ref().is_some_and(|change| !change.is_repair && !change.is_abort) {
        map.change_leader_preference(|preference| preference.before = old.before.or(Some(old.name)));
    }
    prefer(map, name);
    map.epoch += 1;
    map.planned_epoch = map.epoch;
    Ok(())
}

/// Makes `name` the value of `leaders`, without exceptions. The caller raises the epoch.
pub(super) fn prefer(map: &mut ClusterMap, name: &str) {
    map.change_leader_preference(|preference| {
        name.clone_into(&mut preference.name);
        preference.transferred.clear();
    });
    // A deputy that is still in the lowest tier would stay, and leave the other nodes of a zone without their share.
    core::iter::once(&mut map.meta).chain(&mut map.groups).for_each(|group| group.deputy = None);
    deputize(map);
}

/// Restores the name from before the membership change that is being aborted.
pub(super) fn restore(map: &mut ClusterMap) {
    if let Some(name) = map.leader_preference().before.clone() {
        map.change_leader_preference(|preference| preference.before = None);
        prefer(map, &name);
    }
}

/// Makes `node` the preferred leader of a partition, whatever `leaders` names.
///
/// # Errors
/// The node has no replica of such a partition, or is drained.
pub(super) fn transfer(map: &mut ClusterMap, partition: PartitionId, node: NodeId) -> Result<(), MetaError> {
    let tiers = Tiers::of(map);
    let group = map.groups.get_mut(usize::from(partition.0)).ok_or(MetaError::NoSuchPartition)?;
    if group.replica_on(&node).is_none() {
        return Err(MetaError::NoReplicaOnNode);
    }
    let tier = tiers.of_node(&node);
    if tier == Tier::Drained {
        return Err(MetaError::Drained);
    }
    let is_exception = group.replicas.iter().any(|replica| tiers.of_node(&replica.node) < tier);
    let mut is_changed = group.leader != node;
    group.leader = node;
    is_changed |= map.change_leader_preference(|preference| {
        preference.transferred.remove(&partition.0);
        preference.transferred.extend(is_exception.then_some(partition.0));
    });
    map.epoch += u64::from(is_changed);
    Ok(())
}

#[cfg(test)]
mod tests;
