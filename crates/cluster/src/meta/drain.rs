//! Keeps leadership off a node for a while: `ringfort drain` before a restart, `ringfort undrain` after it.
//!
//! A drained node keeps its replicas, and they still vote. Each group that prefers it as leader gets a *deputy*:
//! another of its places, which leads instead. The meta group recomputes the deputies from the map after every
//! operation, so a deputy never stays in place after losing its place or being drained. The preferred leader itself is
//! not changed, so leadership returns when the node is undrained. The key `leaders` uses deputies in the same way
//! (`leaders.rs`).

use super::leaders::Tiers;
use ringfort_ordered::OrderedMap;
use ringfort_ring::NodeId;
use ringfort_wire::map::{MapGroup, MapReplica};
use ringfort_wire::meta::MetaError;
use ringfort_wire::{ClusterMap, GroupId};

/// Drains or undrains a node.
///
/// # Errors
/// There is no such node, or a group would have no replica on a node that is not drained.
pub fn drain(map: &mut ClusterMap, node: &NodeId, is_drained: bool) -> Result<(), MetaError> {
    let old = map.node(node).ok_or(MetaError::NoSuchNode)?;
    if old.is_drained == is_drained {
        return Ok(());
    }
    let can_lead = |id: &NodeId| id != node && map.node(id).is_some_and(|node| !node.is_drained);
    let is_left_without = |group: &MapGroup| {
        let target = group.target.as_ref().map(|target| target.replicas.iter().any(can_lead));
        target == Some(false) || !group.replicas.iter().any(|replica| can_lead(&replica.node))
    };
    if is_drained && map.all_groups().any(|(_, group)| is_left_without(group)) {
        return Err(MetaError::AllDrained);
    }
    map.nodes.iter_mut().filter(|other| other.id == *node).for_each(|node| node.is_drained = is_drained);
    map.epoch += 1;
    Ok(())
}

/// Assigns a deputy to each group that has a place in a lower tier than its preferred leader's, and returns whether the map
/// changed.
///
/// A deputy in the lowest tier is kept. Otherwise the replica of that tier is chosen whose node leads the fewest groups for its
/// weight.
pub(crate) fn deputize(map: &mut ClusterMap) -> bool {
    let tiers = Tiers::of(map);
    let ClusterMap { nodes, meta, groups, .. } = map;
    let mut weights: OrderedMap<&NodeId, u64> = OrderedMap::new();
    weights.extend(nodes.iter().map(|node| (&node.id, node.weight.max(1).into())));
    let mut leads: OrderedMap<NodeId, u64> = OrderedMap::new();
    let (mut is_changed, mut open) = (false, Vec::new());
    // Drop deputies that are no longer needed or valid, and count the leaders that are already decided.
    for (id, group) in (0..).map(GroupId).zip(core::iter::once(meta).chain(groups)) {
        let tier = |node: &NodeId| tiers.of_replica(id, group, node);
        let replicas = || group.replicas.iter().filter(|replica| weights.contains_key(&replica.node));
        let lowest = replicas()
            .map(|replica| tier(&replica.node))
            .min()
            .filter(|lowest| *lowest < tier(&group.leader));
        let candidates: Vec<MapReplica> =
            replicas().filter(|replica| Some(tier(&replica.node)) == lowest).cloned().collect();
        is_changed |=
            group.deputy.take_if(|node| candidates.iter().all(|replica| replica.node != *node)).is_some();
        if group.deputy.is_none() && !candidates.is_empty() {
            open.push((group, candidates));
        } else {
            *leads.entry(group.wanted_leader().clone()).or_default() += 1;
        }
    }
    // Fill the vacancies. Joining replicas come last, since they may not vote yet.
    for (group, candidates) in open {
        let deputy = candidates.iter().min_by_key(|replica| {
            let load = (leads.get(&replica.node).copied().unwrap_or(0) + 1) * 1_000_000;
            (group.joining.contains(&replica.id), load / weights[&replica.node], &replica.node)
        });
        group.deputy = deputy.map(|replica| replica.node.clone());
        is_changed |= group.deputy.is_some();
        *leads.entry(group.wanted_leader().clone()).or_default() += 1;
    }
    is_changed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::moves;
    use crate::samples::sample_map;

    fn id(n: usize) -> NodeId {
        NodeId(format!("n{n}"))
    }

    fn set(map: &mut ClusterMap, n: usize, is_drained: bool) -> Result<(), MetaError> {
        let result = drain(map, &id(n), is_drained);
        deputize(map);
        result
    }

    /// Number of partitions that each of the three nodes should lead.
    fn shares(map: &ClusterMap) -> [usize; 3] {
        [1, 2, 3].map(|n| map.groups.iter().filter(|group| *group.wanted_leader() == id(n)).count())
    }

    #[test]
    fn what_a_drained_node_leads_is_spread_and_comes_back() {
        let mut map = sample_map();
        let before = map.clone();
        set(&mut map, 1, true).unwrap();
        assert_eq!(shares(&map), [0, 32, 32]);
        assert_ne!(*map.meta.wanted_leader(), id(1));
        assert_eq!(map.epoch, before.epoch + 1);
        let placed = |map: &ClusterMap| map.groups.iter().map(|group| group.placed()).collect::<Vec<_>>();
        assert_eq!(placed(&map), placed(&before), "its replicas stay, and it is still preferred");
        assert_eq!(ClusterMap::from_json(&map.to_json()), Ok(map.clone()));
        // Draining again changes nothing.
        let again = map.clone();
        set(&mut map, 1, true).unwrap();
        assert_eq!(map, again);
        set(&mut map, 1, false).unwrap();
        assert_eq!(map, ClusterMap { epoch: before.epoch + 2, ..before });
    }

    #[test]
    fn the_last_that_can_lead_a_group_is_not_drained() {
        let mut map = sample_map();
        assert_eq!(set(&mut map, 9, true), Err(MetaError::NoSuchNode));
        set(&mut map, 1, true).unwrap();
        set(&mut map, 2, true).unwrap();
        assert_eq!(shares(&map), [0, 0, 64]);
        let before = map.clone();
        assert!(set(&mut map, 3, true).is_err());
        assert_eq!(map, before);
        set(&mut map, 1, false).unwrap();
        set(&mut map, 3, true).unwrap();
        assert_eq!(shares(&map), [64, 0, 0]);
    }

    #[test]
    fn a_deputy_holds_a_replica_and_is_not_drained_whatever_happens() {
        let mut map = sample_map();
        set(&mut map, 1, true).unwrap();
        // n2 loses its replica in a partition that prefers n1.
        let at = map.groups.iter().position(|group| group.leader == id(1)).unwrap();
        map.groups[at].deputy = Some(id(2));
        map.groups[at].replicas.retain(|replica| replica.node != id(2));
        assert!(deputize(&mut map));
        assert_eq!(*map.groups[at].wanted_leader(), id(3));
        assert!(!deputize(&mut map));
        // With no other replica left, a drained leader is better than none.
        map.groups[at].replicas.retain(|replica| replica.node == id(1));
        deputize(&mut map);
        assert_eq!(*map.groups[at].wanted_leader(), id(1));
        assert_eq!(moves::aim_of(&map.groups[at]).leader, id(1));
    }
}
