//! Computes where replicas should live while nodes are down for a long time. The functions are pure.
//!
//! If the cluster has spare nodes, every node reports once a second that it is alive. The meta group's leader times
//! these reports with its own clock (`ringfort::worker`), and a new leader starts counting from zero. A node that has
//! been silent for `down_after` is *down*. It stays a member, but the placement is computed as if it had left, and is
//! carried out like any other change ([`super::moves`]). When the node reports again, it gets its share back in the
//! same way.
//!
//! - A leader that is itself cut off cannot declare others down, because it needs a majority to commit that.
//! - Nothing moves if fewer nodes remain than a partition has replicas. A group that has lost its majority does not
//!   move either, since it cannot commit a configuration change, unless it restarts empty (`lost.rs`).
//! - No plan is stored that could go stale: the placement is recomputed from the current map every second.
//! - The children of a split are placed in the same way, once every node has settled or one is down.
//! - A replica stays in its zone while the other nodes there have room. Otherwise one in the wrong zone is better than none.
//! - Under `maxmemory = "auto"`, replicas wait for their node if the others have no room for them.
//! - A node that is nearly full gives a replica away by the same write ([`relief`]).

use super::moves::aim_of;
use super::plan::{meta_replicas, placement_of};
use super::split::needs_placement;
use ringfort_ordered::OrderedSet;
use ringfort_ring::room::Sizes;
use ringfort_ring::{Move, NodeId, NodeSpec, Placement, ReplicaSet, place, place_by_shares};
use ringfort_wire::{ClusterMap, Down, budget};

/// Whether liveness reports are needed: there is a spare node to move replicas to, a node is down and may return, or the
/// children of a split have yet to be placed.
pub fn is_monitored(map: &ClusterMap) -> bool {
    let holders = map.nodes.iter().filter(|node| !node.is_leaving && node.weight > 0).count();
    holders > usize::from(map.replicas) || map.nodes.iter().any(|node| node.is_down) || needs_placement(map)
}

/// Returns `nodes` with the weight of those that are down set to 0, or `None` if too few remain to hold a partition's
/// replicas.
pub(crate) fn usable_nodes(
    nodes: &[NodeSpec],
    replicas: u16,
    is_down: impl Fn(&NodeId) -> bool,
) -> Option<Vec<NodeSpec>> {
    let holders = |nodes: &[NodeSpec]| nodes.iter().filter(|node| node.weight > 0).count();
    let weight = |node: &NodeSpec| if is_down(&node.id) { 0 } else { node.weight };
    let able: Vec<_> = nodes.iter().map(|node| NodeSpec { weight: weight(node), ..node.clone() }).collect();
    let needed = holders(nodes).min(usize::from(replicas.max(1)));
    (needed <= holders(&able)).then_some(able)
}

/// Returns the write that records exactly the nodes in `down` as down, with the resulting placement. `None` if the map
/// is up to date. `bytes` are the sizes of the partitions.
pub fn down_change(map: &ClusterMap, down: &OrderedSet<NodeId>, bytes: &[u64]) -> Option<Down> {
    let now = placement_of(map);
    let meta_now = aim_of(&map.meta);
    let are_children_due = needs_placement(map) && map.parents().is_none();
    let is_known = !are_children_due && map.nodes.iter().all(|node| node.is_down == down.contains(&node.id));
    let aims = now.partitions.iter().chain([&meta_now]);
    if is_known && !aims.flat_map(|replica_set| &replica_set.replicas).any(|id| down.contains(id)) {
        return None;
    }
    let (next, meta) =
        places(map, down, (&now, &meta_now), bytes).unwrap_or_else(|| (now.clone(), meta_now.clone()));
    let is_same = next == now && meta == meta_now;
    (!is_known || !is_same).then(|| Down {
        planned_epoch: map.planned_epoch,
        nodes: down.iter().cloned().collect(),
        partitions: next.partitions,
        meta,
    })
}

/// Returns the write that moves one replica off a node that is nearly full, and that move. `None` unless another node has room,
/// and all is quiet. `bytes` are the sizes of the partitions.
pub fn relief(map: &ClusterMap, bytes: &[u64]) -> Option<(Down, Move)> {
    let is_splitting = needs_placement(map) || map.split_attempt().is_some() || map.parents().is_some();
    if map.change.is_some() || is_splitting || map.all_groups().any(|(_, group)| !group.is_settled()) {
        return None;
    }
    let is_down = |id: &NodeId| map.node(id).is_some_and(|node| node.is_down);
    let nodes = usable_nodes(&map.members(), map.replicas, is_down)?;
    let (now, rooms) = (map.placed(), budget::ceilings(map));
    let mut next = now.clone();
    let step = Sizes { nodes: &nodes, rooms: &rooms, partitions: bytes }.relieve(&mut next, &now)?;
    let down = map.nodes.iter().filter(|node| node.is_down).map(|node| node.id.clone()).collect();
    let (planned_epoch, meta) = (map.planned_epoch, map.meta.placed());
    Some((Down { planned_epoch, nodes: down, partitions: next.partitions, meta }, step))
}

/// Computes the placement of the partitions and of the meta group without the nodes in `down`. `None` if there is none.
fn places(
    map: &ClusterMap,
    down: &OrderedSet<NodeId>,
    (now, meta_now): (&Placement, &ReplicaSet),
    bytes: &[u64],
) -> Option<(Placement, ReplicaSet)> {
    let nodes = usable_nodes(&map.members(), map.replicas, |id| down.contains(id))?;
    let sizes = Sizes { nodes: &nodes, rooms: &budget::ceilings(map), partitions: bytes };
    let mut next = place(Some(now), &nodes, map.partitions, map.replicas).ok()?;
    sizes.fit(&mut next, now);
    if !down.is_empty() && sizes.excess(&next) != 0 {
        let mut even = place_by_shares(now, &nodes, map.partitions, map.replicas).ok()?;
        sizes.fit(&mut even, now);
        next = std::cmp::min_by_key(next, even, |placement| sizes.excess(placement));
    }
    let is_rebalancing =
        needs_placement(map) || map.nodes.iter().any(|node| node.is_down && !down.contains(&node.id));
    for (group, (was, is)) in map.groups.iter().zip(now.partitions.iter().zip(&mut next.partitions)) {
        let lost = group.replicas.iter().filter(|replica| down.contains(&replica.node)).count();
        let stays = if super::lost::can_restart(map, group) {
            !is_rebalancing && !down.contains(&was.leader)
        } else {
            // A group without a live majority cannot change its configuration.
            lost * 2 >= group.replicas.len()
        };
        if stays {
            is.clone_from(was);
        }
    }
    // An overfull node would refuse writes or evict keys, although the cluster is below its limit.
    if map.sizing().is_maxmemory_auto && !down.is_empty() {
        sizes.withhold(&mut next, now);
    }
    // Rebalance leaders only if replicas move too, or after a split.
    if !needs_placement(map)
        && next.partitions.iter().zip(&now.partitions).all(|(is, was)| is.replicas == was.replicas)
    {
        next.clone_from(now);
    }
    Some((next, meta_replicas(Some(meta_now), &nodes, map.replicas)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::moves::{abort, advance, arrived, down};
    use crate::meta::replace::left;
    use crate::samples::sample_map;
    use ringfort_wire::map::MapNode;

    fn ids(names: &[&str]) -> OrderedSet<NodeId> {
        names.iter().map(|name| NodeId((*name).to_owned())).collect()
    }

    /// A map of four nodes with the partitions spread evenly.
    fn four() -> ClusterMap {
        let mut map = sample_map();
        let n4 = MapNode { id: NodeId("n4".into()), store_id: 44, ..map.nodes[0].clone() };
        map.nodes.push(n4);
        let placed = place(None, &map.members(), map.partitions, 3).unwrap();
        for (group, replica_set) in map.groups.iter_mut().zip(placed.partitions) {
            for (replica, node) in group.replicas.iter_mut().zip(&replica_set.replicas) {
                replica.node = node.clone();
            }
            group.leader = replica_set.leader;
        }
        map
    }

    /// Declares exactly these nodes down, and completes all resulting moves. Returns the number of replicas moved.
    fn declare_down(map: &mut ClusterMap, names: &[&str]) -> u32 {
        let change = down_change(map, &ids(names), &[]).expect("it is news");
        down(map, &change, 7).unwrap();
        advance(map);
        let total = map.change.as_ref().map_or(0, |change| change.total);
        while map.change.is_some() {
            let groups: Vec<_> = map.all_groups().map(|(id, group)| (id.0, group.clone())).collect();
            for (id, group) in groups {
                arrived(map, &[(id, group.joining.clone())]);
                left(map, &[(id, group.leaving.iter().map(|replica| replica.id).collect())]);
            }
            advance(map);
        }
        assert_eq!(down_change(map, &ids(names), &[]), None, "that is all");
        total
    }

    fn held(map: &ClusterMap, name: &str) -> usize {
        map.groups.iter().filter(|group| group.replica_on(&NodeId(name.into())).is_some()).count()
    }

    #[test]
    fn a_node_that_is_down_has_its_replicas_elsewhere_until_it_is_back() {
        let mut map = four();
        let share = held(&map, "n4");
        assert_eq!(down_change(&map, &ids(&[]), &[]), None);
        assert_eq!(declare_down(&mut map, &["n4"]) as usize, share, "each of its replicas once");
        assert_eq!(held(&map, "n4"), 0);
        assert!(map.groups.iter().all(|group| group.replicas.len() == 3));
        assert!(map.nodes[3].is_down && !map.nodes[3].is_leaving, "it stays a member");
        assert_eq!(declare_down(&mut map, &[]) as usize, share);
        assert!(held(&map, "n4") == share && !map.nodes[3].is_down);
    }

    #[test]
    fn without_room_it_is_only_noted() {
        let mut map = sample_map();
        assert!(!is_monitored(&map) && is_monitored(&four()));
        let before = map.groups.clone();
        assert_eq!(declare_down(&mut map, &["n2"]), 0);
        assert!(map.nodes[1].is_down && map.groups == before && is_monitored(&map));
        declare_down(&mut map, &[]);
        assert!(!map.nodes[1].is_down && map.groups == before);
        // Two of four nodes are down: the first one's replicas have moved, but the second one's have nowhere to go.
        let mut map = four();
        declare_down(&mut map, &["n4"]);
        assert_eq!(declare_down(&mut map, &["n3", "n4"]), 0);
        assert!(held(&map, "n3") > 0);
        assert!(declare_down(&mut map, &["n3"]) > 0, "there is room again");
        assert_eq!(held(&map, "n3"), 0);
    }

    #[test]
    fn a_group_that_cannot_agree_stays_where_it_is() {
        let mut map = four();
        for group in &mut map.groups {
            group.replicas.truncate(1);
            group.leader = group.replicas[0].node.clone();
        }
        map.replicas = 1;
        let lost = map.groups[0].replicas[0].node.0.clone();
        let before = held(&map, &lost);
        declare_down(&mut map, &[&lost]);
        assert_eq!(held(&map, &lost), before);
    }

    #[test]
    fn nobody_gives_up_what_nobody_asked_for() {
        let mut map = four();
        let change = down_change(&map, &ids(&["n4"]), &[]).unwrap();
        down(&mut map, &change, 7).unwrap();
        advance(&mut map);
        let before = map.clone();
        assert!(abort(&mut map).is_err() && map == before);
        assert_eq!((down(&mut map, &change, 8), &map), (Ok(()), &before), "the same again is no news");
        map.planned_epoch += 1;
        assert!(down(&mut map, &change, 7).is_err(), "judged before somebody's change");
    }
}
