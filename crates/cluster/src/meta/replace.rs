//! Lets a node rejoin with an empty data folder after it has lost its old one.
//!
//! ```text
//! node with an empty folder          leader of the meta group                       every group
//! asks all nodes for the map;
//! it lists this node with
//! another folder  -- Replace -->     probes the node's address: the new folder
//!                                    must answer there, so no process can be
//!                                    serving the old one
//!                                    commits the new store id and a new replica
//!                                    id for each of the node's places; the old
//!                                    replicas are marked as leaving  -- map -->     its leader swaps them: `shard::membership`
//! stores the map, starts with         <-------------- Left ---------------          the old replica has been removed
//! empty replicas                     forgets the old replica ids
//! ```
//!
//! A newly added member joins in the same way. Its old store id is 0, and it has no places yet.
//!
//! A replica id is never reused, so the new replicas cannot contradict a vote or acknowledgement of the old ones.
//! Safety therefore does not depend on the old folder really being gone. The probe only keeps a copy of a node from
//! taking the places of one that is working.

use super::recover;
use ringfort_ordered::OrderedSet;
use ringfort_ring::NodeId;
use ringfort_wire::map::succession::is_stopped;
use ringfort_wire::map::{MapGroup, MapReplica};
use ringfort_wire::meta::MetaError;
use ringfort_wire::{ClusterMap, GroupId};

/// Records that `node` has the data folder `new_store` in place of `old_store`, and gives all its places to new
/// replicas.
///
/// # Errors
/// A store id is malformed, the node or both folders are unknown, or a group would lose its majority.
pub fn replace(
    map: &mut ClusterMap,
    node: &NodeId,
    old_store: &str,
    new_store: &str,
) -> Result<(), MetaError> {
    let parse = |text| u128::from_str_radix(text, 16).ok();
    let (Some(old), Some(new)) = (parse(old_store), parse(new_store).filter(|&id| id != 0)) else {
        return Err(MetaError::InvalidStoreId);
    };
    let Some(member) = map.nodes.iter_mut().find(|n| n.id == *node) else {
        return Err(MetaError::NoNodeToReplace);
    };
    // The request was resent, and has already been applied.
    if member.store_id == new {
        return Ok(());
    }
    if member.store_id != old {
        return Err(MetaError::FolderOutdated);
    }
    if !can_lose(map, node) {
        return Err(MetaError::NoMajorityLeft);
    }
    if let Some(member) = map.nodes.iter_mut().find(|n| n.id == *node) {
        member.store_id = new;
    }
    for group in core::iter::once(&mut map.meta).chain(&mut map.groups) {
        let awaits = begins_empty_on(group, node);
        if group.replace_replica(node, map.next_replica) {
            if awaits {
                group.found_by(map.next_replica);
            }
            map.next_replica += 1;
        }
        group.lose(node);
    }
    super::split::settle(map, node);
    map.epoch += 1;
    Ok(())
}

/// Whether every group keeps a majority without its replica on `node`. A group needs one to add the replacement.
///
/// The map does not show how far a group's configuration change has got, so the majority must hold among both the old
/// and the new voters. Joining replicas may not vote yet and are not counted, so losing one costs no vote.
pub fn can_lose(map: &ClusterMap, node: &NodeId) -> bool {
    let concerned = map.all_groups().filter(|(_, g)| g.peers().any(|replica| replica.node == *node));
    let concerned = concerned.filter(|(id, g)| *id == GroupId::META || !super::lost::can_restart(map, g));
    let is_exempt = |group: &MapGroup| {
        begins_empty_on(group, node)
            || map.rules().recovers_without_lost_nodes() && restarted_without(group, node)
    };
    concerned.filter(|(_, g)| !is_exempt(g)).all(|(_, g)| {
        let proven =
            || g.replicas.iter().filter(|replica| !g.is_unproven(replica.id)).map(|replica| &replica.node);
        let is_left = |replica: &&MapReplica| !g.lost.contains(&replica.id);
        let before: OrderedSet<&NodeId> =
            proven().chain(g.leaving.iter().map(|replica| &replica.node)).collect();
        let left: OrderedSet<&NodeId> =
            proven().chain(g.leaving.iter().filter(is_left).map(|replica| &replica.node)).collect();
        let has_before = left.iter().filter(|other| **other != node).count() * 2 > before.len();
        let has_after = proven().filter(|other| *other != node).count() * 2 > g.replicas.len();
        has_before && (has_after || g.replica_on(node).is_none())
    })
}

/// Whether an operator has restarted the group on another node, and the replica on `node` has yet to receive the state.
/// The founder alone is then the majority that adds a replacement.
fn restarted_without(group: &MapGroup, node: &NodeId) -> bool {
    group.recovery.as_ref().is_some_and(|r| r.is_awaited && r.is_loss_accepted)
        && group.replica_on(node).is_some_and(|replica| group.joining.contains(&replica))
}

/// Whether the group has lost all its data and is waiting to restart empty, with `node` as its only founder. It can
/// then do so in the node's new folder.
fn begins_empty_on(group: &MapGroup, node: &NodeId) -> bool {
    let is_founder = || group.replica_on(node).is_some_and(|replica| group.founders() == [replica]);
    group.recovery.as_ref().is_some_and(|r| r.is_awaited && r.from.is_none()) && is_founder()
}

/// Forgets the replicas that their groups have removed. `gone` lists their ids by group id.
///
/// A replica that got its place back after it was removed is replaced by a new one. Any report, even with an empty list,
/// also confirms that the group's current incarnation has started, unless its founder [began empty](super::moves::arrived).
pub fn left(map: &mut ClusterMap, gone: &[(u16, Vec<u64>)]) {
    let rules = map.rules();
    let mut is_changed = false;
    for (id, replicas) in gone {
        let confirms_start = !super::lost::reports_start_by_id(map, GroupId(*id));
        let group = match GroupId(*id).partition() {
            None => Some(&mut map.meta),
            Some(p) => map.groups.get_mut(usize::from(p.0)),
        };
        // A stopped group keeps all its logs until it restarts.
        let Some(group) = group.filter(|group| !is_stopped(group)) else { continue };
        // A report of arrival carries no epoch, so it may be older than the replica's removal. This report is final.
        if rules.ignores_late_arrivals() {
            let is_proven = |id: &u64| replicas.contains(id) && !group.is_unproven(*id);
            let wrongly_proven: Vec<u64> =
                group.replicas.iter().map(|replica| replica.id).filter(is_proven).collect();
            group.returned.extend(wrongly_proven);
        }
        is_changed |= group.forget(replicas, &mut map.next_replica);
        is_changed |= confirms_start && recover::mark_started(group);
    }
    map.epoch += u64::from(is_changed);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::sample_map;
    use ringfort_wire::QuarantineReport;
    use ringfort_wire::map::MapNode;

    fn hex(id: u128) -> String {
        format!("{id:032x}")
    }

    #[test]
    fn every_replica_of_the_node_gets_a_fresh_id() {
        let before = sample_map();
        let mut map = before.clone();
        let n2 = NodeId("n2".into());
        let old = before.node(&n2).unwrap().store_id;
        assert_eq!(replace(&mut map, &n2, &hex(old), &hex(99)), Ok(()));
        assert_eq!((map.node(&n2).unwrap().store_id, map.epoch), (99, before.epoch + 1));
        let mut fresh = OrderedSet::new();
        for ((_, was), (_, is)) in before.all_groups().zip(map.all_groups()) {
            assert_eq!(is.founders(), was.founders(), "how the group began does not change");
            assert_eq!(is.leaving.iter().map(|s| s.id).collect::<Vec<_>>(), [was.replica_on(&n2).unwrap()]);
            let new = is.replica_on(&n2).unwrap();
            assert!(new >= before.next_replica && fresh.insert(new));
            assert_eq!(is.replicas.len(), was.replicas.len());
        }
        assert!(fresh.iter().all(|&id| id < map.next_replica));
        let again = map.clone();
        assert_eq!(replace(&mut map, &n2, &hex(old), &hex(99)), Ok(()));
        assert_eq!(map, again, "asking again changes nothing");
        assert!(replace(&mut map, &n2, &hex(old), &hex(100)).is_err(), "asked from an old map");
        assert_eq!(replace(&mut map, &n2, &hex(99), &hex(100)), Ok(()), "lost once more");
        let n3 = NodeId("n3".into());
        let other = map.node(&n3).unwrap().store_id;
        assert!(replace(&mut map, &n3, &hex(other), &hex(101)).is_err(), "the groups may need its vote");
        assert!(map.groups.iter().all(|g| g.leaving.len() == 2));
    }

    #[test]
    fn replicas_that_left_are_forgotten_once() {
        let mut map = sample_map();
        let n2 = NodeId("n2".into());
        let old = map.node(&n2).unwrap().store_id;
        replace(&mut map, &n2, &hex(old), &hex(99)).unwrap();
        let gone = vec![(0, vec![map.meta.leaving[0].id]), (3, vec![map.groups[2].leaving[0].id])];
        let epoch = map.epoch;
        left(&mut map, &gone);
        assert!(map.meta.leaving.is_empty() && map.groups[2].leaving.is_empty());
        assert_eq!((map.groups[3].leaving.len(), map.epoch), (1, epoch + 1));
        left(&mut map, &gone);
        assert_eq!(map.epoch, epoch + 1);
        let joining = map.groups[3].joining[0];
        let before = map.clone();
        left(&mut map, &[(4, vec![joining]), (9999, vec![1])]);
        assert_eq!(map, before, "it has not come yet");
        let placed = map.groups[3].replicas[0].id;
        let mut replicas = map.groups[3].replicas.clone();
        replicas.remove(0);
        map.groups[3].set_replicas(replicas);
        map.groups[3].set_replicas(before.groups[3].replicas.clone());
        assert_eq!(map.groups[3].returned, [placed]);
        left(&mut map, &[(4, vec![placed])]);
        let fresh = map.groups[3].replicas[0].id;
        assert_eq!((fresh, map.next_replica), (before.next_replica, before.next_replica + 1));
        assert!(map.groups[3].joining.contains(&fresh), "whose replica has left gets a new one");
    }

    #[test]
    fn a_quarantined_replica_that_has_left_is_not_waited_for() {
        let (mut map, _) = moving();
        let leaving = map.groups[0].leaving[0].id;
        let said = QuarantineReport {
            group: 1,
            incarnation: 1,
            aside: recover::quarantine_report(leaving, true, (0, 0)),
        };
        recover::record_quarantined(&mut map, &[said], 1);
        assert!(map.groups[0].is_recovering());
        left(&mut map, &[(1, vec![leaving])]);
        assert!(!map.groups[0].is_recovering());
    }

    /// A map in which one of the three replicas of partition 0 is moving to a fourth node, and the id of that node.
    fn moving() -> (ClusterMap, NodeId) {
        let mut map = sample_map();
        let n4 = MapNode { id: NodeId("n4".into()), store_id: 44, ..map.nodes[0].clone() };
        map.nodes.push(n4.clone());
        let mut replicas = map.groups[0].replicas.clone();
        replicas[0] = MapReplica { node: n4.id.clone(), id: map.next_replica };
        map.next_replica += 1;
        map.groups[0].set_replicas(replicas);
        (map, n4.id)
    }

    #[test]
    fn the_loss_of_a_receiver_is_no_reason_to_refuse_its_new_folder() {
        let (mut map, receiver) = moving();
        let voter = map.groups[0].replicas[1].node.clone();
        assert!(can_lose(&map, &receiver) && !can_lose(&map, &voter), "the receiver may not vote yet");
        let old = map.groups[0].replica_on(&receiver).unwrap();
        replace(&mut map, &receiver, &hex(44), &hex(45)).unwrap();
        let new = map.groups[0].replica_on(&receiver).unwrap();
        assert!(new != old && map.groups[0].joining == [new] && map.groups[0].lost == [old]);
        replace(&mut map, &receiver, &hex(45), &hex(46)).unwrap();
        replace(&mut map, &receiver, &hex(46), &hex(47)).unwrap();
        assert_eq!(map.groups[0].lost.len(), 3, "as often as it may be");
    }

    #[test]
    fn what_leaves_votes_until_it_is_known_to_have_left() {
        // While a group shrinks from three replicas to one, it may still need two votes.
        let mut map = sample_map();
        let replicas = map.groups[0].replicas.clone();
        map.groups.truncate(1);
        map.meta.replicas.clear();
        map.groups[0].set_replicas(replicas[..1].to_vec());
        assert!(!can_lose(&map, &replicas[0].node) && can_lose(&map, &replicas[1].node));
        map.groups[0].lose(&replicas[1].node);
        assert!(!can_lose(&map, &replicas[2].node), "then one of three would be left");
        map.groups[0].leaving.clear();
        assert!(can_lose(&map, &replicas[2].node), "it is nobody any more");
        // While a group grows from one replica to three, it is unknown which of the new ones vote.
        let mut map = sample_map();
        map.groups.truncate(1);
        map.meta.replicas.clear();
        map.groups[0] = MapGroup::new(replicas[..1].to_vec(), replicas[0].node.clone());
        map.groups[0].set_replicas(replicas.clone());
        assert!(replicas.iter().all(|mapped| !can_lose(&map, &mapped.node)));
        map.groups[0].joining.retain(|replica| *replica != replicas[1].id);
        assert!(can_lose(&map, &replicas[2].node) && !can_lose(&map, &replicas[1].node));
    }

    #[test]
    fn a_group_without_another_majority_is_not_given_up() {
        let mut map = sample_map();
        map.groups[5].replicas.truncate(1);
        let node = map.groups[5].replicas[0].node.clone();
        let old = map.node(&node).unwrap().store_id;
        let before = map.clone();
        assert!(replace(&mut map, &node, &hex(old), &hex(99)).is_err());
        assert_eq!(map, before);
    }
}
