//! Carries out membership changes, by moving replicas between nodes a few at a time.
//!
//! There is no coordinator. A group whose replicas are not yet where they belong has a `target` in the map. After every
//! operation in the meta group's log, [`advance`] gives a bounded number of groups their next places, based on the map
//! alone. Each group's leader changes the Raft configuration to match (`ringfort::shard::membership`) and reports the
//! result, which is the next operation. The plan is thus replicated with the map: a crash cannot interrupt it, and two
//! leaders of the meta group cannot disagree about it.
//!
//! ```text
//! Apply         --> members, targets   groups that must change get a `target`; removed nodes are `is_leaving`
//! Replace       --> a new node joined  replicas move to a node only once its data folder is known
//! advance       --> places              one replica of a group is exchanged for one on another node
//! Arrived, Left --> group is settled   it takes its next step, or has reached its target
//! advance       --> end of the change  no group has a target; leaving nodes are removed from the map
//! Abort         --> targets            groups are aimed back at their original placement
//! Down          --> targets            groups are aimed away from the nodes that are down (see `down`)
//! ```
//!
//! A lost node does not block a change. If a group is waiting for a replica on a node that a later change or an abort
//! has removed from its target, [`advance`] redirects the exchange. The place returns to the outgoing replica under its
//! old id, because that replica is still running and may still vote. If the outgoing replica is not wanted either, the
//! place goes to a new one. Only the group's own log says who votes: if the old replica has already been removed, the
//! leader reports that and the node gets a new replica. So no replica id is ever added to a group twice.
//!
//! # Limits
//!
//! A node takes part in at most `moves_at_once` transfers at a time, as the receiver or as the sending leader. A group
//! exchanges one replica at a time, but pure additions or pure removals happen together. `moves/room.rs` chooses which
//! moves start first.

mod room;

use ringfort_ordered::{OrderedMap, sort};
use ringfort_ring::{NodeId, ReplicaSet};
use ringfort_wire::map::{MapChange, MapGroup, MapNode, MapReplica};
use ringfort_wire::meta::{Apply, Down, Member, MetaError};
use ringfort_wire::{ClusterMap, GroupId};
use std::collections::VecDeque;

use super::plan::FORMER_NODES_MAX;
use room::{Exchange, MoveCapacity, StartedMove};

#[cfg(test)]
pub(crate) use room::seeder;

/// Applies a membership change: records the new members, and sets each group's target.
///
/// # Errors
/// The change is inconsistent, or was planned before another membership change.
pub fn apply(map: &mut ClusterMap, wanted: &Apply, at_ms: u64) -> Result<(), MetaError> {
    check(map, wanted)?;
    let placed = core::iter::once(&wanted.meta).chain(&wanted.partitions);
    let is_same = wanted.replicas == map.replicas
        && wanted.moving == map.moving
        && wanted.are_partitions_auto == map.sizing().are_partitions_auto
        && map.nodes.iter().filter(|node| !node.is_leaving).map(member_of).eq(wanted.nodes.iter().cloned())
        && map.all_groups().zip(placed.clone()).all(|((_, group), replicas)| aim_of(group) == *replicas);
    // Check for a repeat before checking the epoch: the first copy of a resent change has already raised
    // `planned_epoch`.
    if is_same {
        return Ok(());
    }
    if wanted.planned_epoch != map.planned_epoch {
        return Err(MetaError::MembersOutdated);
    }
    // If a change is already in progress, keep its starting point, which is where an abort returns to.
    let first = map.change.take().unwrap_or_else(|| new_change(map, at_ms));
    set_members(map, &wanted.nodes, wanted.replicas);
    map.moving = wanted.moving;
    map.sizing_mut().are_partitions_auto = wanted.are_partitions_auto;
    let total = aim_all(map, placed);
    map.change = Some(MapChange { total, is_abort: false, is_repair: false, ..first });
    super::split::mark_placed(map);
    planned(map);
    Ok(())
}

/// Records which nodes are down, and aims the groups at the placement that avoids them. This starts a repair, or
/// becomes part of the change in progress.
///
/// # Errors
/// The placement is inconsistent, or was planned before another membership change.
pub(crate) fn down(map: &mut ClusterMap, wanted: &Down, at_ms: u64) -> Result<(), MetaError> {
    let is_member = |id: &NodeId| map.node(id).is_some_and(|node| !node.is_leaving);
    check_places(map, &wanted.meta, &wanted.partitions, is_member)?;
    if wanted.planned_epoch != map.planned_epoch {
        return Err(MetaError::MembersOutdated);
    }
    let mut is_news = super::split::mark_placed(map);
    for node in &mut map.nodes {
        let is_down = wanted.nodes.contains(&node.id);
        is_news |= core::mem::replace(&mut node.is_down, is_down) != is_down;
    }
    let placed = core::iter::once(&wanted.meta).chain(&wanted.partitions);
    if map.all_groups().zip(placed.clone()).any(|((_, group), replicas)| aim_of(group) != *replicas) {
        let first = MapChange { is_repair: true, ..new_change(map, at_ms) };
        let change = map.change.take().unwrap_or(first);
        let total = aim_all(map, placed);
        map.change = Some(MapChange { total, ..change });
        is_news = true;
    }
    // Leave `planned_epoch` alone: no operator asked for this, and it must not invalidate a plan being made now.
    map.epoch += u64::from(is_news);
    Ok(())
}

/// Replaces the change in progress with a repair towards `placement`, which is in order of group id.
pub(super) fn start_repair(map: &mut ClusterMap, placement: &[ReplicaSet], at_ms: u64) {
    // An operator's change may join the repair. Aborting it must not return the groups to their few present replicas.
    for (group, replicas) in groups_mut(map).zip(placement) {
        group.before = Some(replicas.clone());
    }
    let total = aim_all(map, placement.iter());
    map.change = Some(MapChange { total, is_repair: true, ..new_change(map, at_ms) });
}

/// Aims one partition at `replicas`. This starts a repair, or becomes part of the change in progress.
pub(super) fn repair_partition(map: &mut ClusterMap, partition: usize, replicas: ReplicaSet, at_ms: u64) {
    let repair = MapChange { is_repair: true, ..new_change(map, at_ms) };
    let group = &mut map.groups[partition];
    group.before.get_or_insert_with(|| replicas.clone());
    aim(group, replicas);
    map.change.get_or_insert(repair).total += received(group);
}

/// Creates the record of a change, saving the current members and settings for a later abort.
fn new_change(map: &ClusterMap, at_ms: u64) -> MapChange {
    MapChange {
        at_ms,
        total: 0,
        is_abort: false,
        is_repair: false,
        nodes: map.nodes.clone(),
        replicas: map.replicas,
        moving: map.moving,
    }
}

/// Aborts the membership change in progress. Moving the replicas back is carried out like any other change.
///
/// # Errors
/// No change is in progress, or it is an automatic repair.
pub(crate) fn abort(map: &mut ClusterMap) -> Result<(), MetaError> {
    let Some(mut change) = map.change.take_if(|change| !change.is_repair) else {
        return Err(match map.change {
            None => MetaError::NothingToAbort,
            Some(_) if map.splits() > 0 => MetaError::AbortOfRepairOrSplit,
            Some(_) => MetaError::AbortOfRepair,
        });
    };
    // A repeated abort changes nothing.
    let is_first = !core::mem::replace(&mut change.is_abort, true);
    let members: Vec<Member> = change.nodes.iter().filter(|node| !node.is_leaving).map(member_of).collect();
    let replicas = change.replicas;
    if is_first {
        set_members(map, &members, replicas);
        map.moving = change.moving;
        super::leaders::restore(map);
        let back = |group: &MapGroup| group.before.clone().unwrap_or_else(|| group.placed());
        let back: Vec<ReplicaSet> = map.all_groups().map(|(_, group)| back(group)).collect();
        change.total = aim_all(map, back.iter());
    }
    map.change = Some(change);
    if is_first {
        planned(map);
    }
    Ok(())
}

/// Records that new or returning replicas have become voters. `replicas` lists their ids by group id.
///
/// From feature level 9 on, a founder that begins empty reports its start in this way too.
pub fn arrived(map: &mut ClusterMap, replicas: &[(u16, Vec<u64>)]) {
    let mut is_changed = false;
    for (id, replicas) in replicas {
        let confirms_start = super::lost::reports_start_by_id(map, GroupId(*id));
        let Some(group) = groups_mut(map).nth(usize::from(*id)) else { continue };
        let unproven = |group: &MapGroup| group.joining.len() + group.returned.len();
        let before = unproven(group);
        group.joining.retain(|replica| !replicas.contains(replica));
        group.returned.retain(|replica| !replicas.contains(replica));
        is_changed |= unproven(group) < before;
        if confirms_start && replicas.iter().any(|replica| group.counts(*replica)) {
            is_changed |= super::recover::mark_started(group);
        }
    }
    map.epoch += u64::from(is_changed);
}

/// Starts as many replica moves as the limit per node allows, and ends the change once every group has reached its
/// target.
pub(crate) fn advance(map: &mut ClusterMap) {
    if map.change.is_none() {
        return;
    }
    let epoch = map.epoch + 1;
    let is_moving = begin_moves(map, epoch);
    let is_over = groups_mut(map).all(|group| group.target.is_none() && group.is_settled());
    if is_over {
        end(map);
    }
    if is_moving || is_over {
        map.epoch = epoch;
    }
}

/// Gives groups their next replicas, and returns whether the map changed. `epoch` is the epoch that the changed map will
/// have.
fn begin_moves(map: &mut ClusterMap, epoch: u64) -> bool {
    let mut room = MoveCapacity::of(map);
    let mut is_changed = false;
    let mut exchanges = Vec::new();
    let may_grow_in_steps = map.rules().recovers_without_lost_nodes();
    let nodes = map.nodes.iter().filter(|_| map.rules().exchanges_within_zones());
    let mut zones = OrderedMap::new();
    zones.extend(nodes.map(|node| (node.id.clone(), node.zone.clone())));
    // Collect the possible next steps of settled groups, and redirect unsettled ones whose target has changed.
    for (at, group) in groups_mut(map).enumerate() {
        let Some(target) = group.target.clone().filter(|_| !group.is_recovering()) else { continue };
        if group.is_settled() {
            let mut next = Exchange::next(group, &target, &zones);
            // After a loss, a second copy must not wait for the node of the third.
            if may_grow_in_steps && group.recovery.as_ref().is_some_and(|recovery| recovery.is_loss_accepted)
            {
                next.iter_mut().for_each(|exchange| exchange.leave_out_absent(&room));
            }
            if next.is_empty() {
                group.leader = target.leader;
                group.target = None;
                is_changed = true;
            }
            exchanges.extend(next.into_iter().map(|exchange| (at, exchange)));
        } else if let Some(replicas) = turned(group, &target, &mut room) {
            set_replicas(group, &target, replicas);
            group.turned_epoch = epoch;
            is_changed = true;
        }
    }
    // Start the steps for which both the sending and the receiving node have capacity.
    let begun = room.begin(exchanges);
    is_changed |= !begun.is_empty();
    let mut groups: Vec<&mut MapGroup> = groups_mut(map).collect();
    for StartedMove { group, come, go } in begun {
        let Some(target) = groups[group].target.clone() else { continue };
        let stays = groups[group].replicas.iter().filter(|replica| !go.contains(&replica.node));
        let replicas = stays.cloned().chain(come).collect();
        set_replicas(groups[group], &target, replicas);
    }
    map.next_replica = room.next_replica;
    is_changed
}

/// Sets a group's replicas. If the preferred leader loses its replica, the target's leader takes over if it has one, and
/// otherwise the first replica.
fn set_replicas(group: &mut MapGroup, target: &ReplicaSet, mut replicas: Vec<MapReplica>) {
    let is_placed = |node: &NodeId| replicas.iter().any(|replica| replica.node == *node);
    if !is_placed(&group.leader) {
        let next_leader = if is_placed(&target.leader) {
            Some(&target.leader)
        } else {
            replicas.first().map(|replica| &replica.node)
        };
        group.leader = next_leader.unwrap_or(&target.leader).clone();
    }
    sort::by(&mut replicas, |a, b| a.node.cmp(&b.node));
    group.set_replicas(replicas);
}

/// Redirects an unsettled group whose target has changed in the middle of an exchange.
///
/// Places on nodes outside the target go back to outgoing replicas, or to new replicas as far as nodes have capacity.
/// Returns the new places, or `None` if nothing changes.
fn turned(group: &MapGroup, target: &ReplicaSet, room: &mut MoveCapacity) -> Option<Vec<MapReplica>> {
    let is_wanted = |replica: &MapReplica| target.replicas.contains(&replica.node);
    let (mut replicas, mut strays): (Vec<MapReplica>, Vec<MapReplica>) =
        group.replicas.iter().cloned().partition(is_wanted);
    // Strays are replicas outside the target. Give up first those that are not yet known to vote.
    sort::by_key(&mut strays, |replica| !group.is_unproven(replica.id));
    let mut strays = VecDeque::from(strays);
    let is_missing =
        |replicas: &[MapReplica], node: &NodeId| replicas.iter().all(|replica| replica.node != *node);
    let mut is_changed = false;
    // Prefer outgoing replicas that are wanted again: they need no transfer of state.
    let leaves = |replica: &&MapReplica| !group.lost.contains(&replica.id);
    for old in group.leaving.iter().filter(leaves).filter(|replica| is_wanted(replica)) {
        let is_vacant = replicas.len() + strays.len() < target.replicas.len();
        if is_missing(&replicas, &old.node) && (strays.pop_front().is_some() || is_vacant) {
            replicas.push(old.clone());
            is_changed = true;
        }
    }
    // Two replicas of one group cannot run on one node.
    let is_taken = |node: &NodeId| group.leaving.iter().filter(leaves).any(|replica| replica.node == *node);
    // A shrinking group depends on the replicas that stay. One of them may be lost, and a group of two needs both.
    let shrinks = group.leaving.len() > 1 || group.replicas.len() < 3;
    let is_shrinking = shrinks && group.joining.is_empty() && group.returned.is_empty();
    while let Some(stray) = strays.front() {
        if !group.is_unproven(stray.id) && (is_changed || !is_shrinking) {
            break;
        }
        let missing = || target.replicas.iter().filter(|node| is_missing(&replicas, node));
        let fresh = missing().find(|node| !is_taken(node) && room.admits(node)).cloned();
        if fresh.is_none() && missing().next().is_some() {
            break;
        }
        replicas.extend(fresh.map(|node| room.new_replica(node)));
        strays.pop_front();
        is_changed = true;
    }
    // Keep the remaining strays until every node of the target has a place.
    if target.replicas.iter().any(|node| is_missing(&replicas, node)) {
        replicas.extend(strays);
    }
    is_changed.then_some(replicas)
}

/// Ends the change: removes the leaving nodes, which hold no replicas any more, and forgets the earlier placement.
fn end(map: &mut ClusterMap) {
    let Some(change) = map.change.take() else { return };
    let left = map.nodes.iter().filter(|node| node.is_leaving).map(|node| node.id.clone());
    // Retire only the ids of earlier members. A node that was added by an aborted change may be added again.
    map.former_nodes.extend(left.filter(|id| change.nodes.iter().any(|node| node.id == *id)));
    while map.former_nodes.len() > FORMER_NODES_MAX {
        map.former_nodes.pop_first();
    }
    map.nodes.retain(|node| !node.is_leaving);
    super::lost::end_change(map, &change);
    map.change_leader_preference(|preference| preference.before = None);
    for group in groups_mut(map) {
        group.before = None;
    }
}

/// Returns a group's final placement: its target if it has one, otherwise its current replicas.
pub fn aim_of(group: &MapGroup) -> ReplicaSet {
    group.target.clone().unwrap_or_else(|| group.placed())
}

/// Sets every group's target from `placed`, in order of group id. Returns the number of replicas to be transferred.
fn aim_all<'a>(map: &mut ClusterMap, placed: impl Iterator<Item = &'a ReplicaSet>) -> u32 {
    let mut total = 0;
    for (group, replicas) in groups_mut(map).zip(placed) {
        aim(group, replicas.clone());
        total += received(group);
    }
    total
}

fn aim(group: &mut MapGroup, replicas: ReplicaSet) {
    let placed = group.placed();
    let is_there = placed == replicas;
    // Save only the first placement, so that an abort undoes several changes in a row.
    if !is_there && group.before.is_none() {
        group.before = Some(placed);
    }
    group.target = (!is_there).then_some(replicas);
}

/// Number of nodes in the group's target that have no replica yet.
pub fn received(group: &MapGroup) -> u32 {
    let Some(target) = &group.target else { return 0 };
    let missing = target.replicas.iter().filter(|node| group.replica_on(node).is_none()).count();
    u32::try_from(missing).unwrap_or(u32::MAX)
}

/// Replaces the map's members with `wanted`. Removed nodes stay in the map, marked as leaving, until the change ends.
pub(super) fn set_members(map: &mut ClusterMap, wanted: &[Member], replicas: u16) {
    map.replicas = replicas;
    let mut nodes: Vec<MapNode> = Vec::new();
    for old in &map.nodes {
        if !wanted.iter().any(|member| member.id == old.id) {
            nodes.push(MapNode { is_leaving: true, ..old.clone() });
        }
    }
    for member in wanted {
        let old = map.node(&member.id);
        nodes.push(MapNode {
            id: member.id.clone(),
            client: member.client.clone(),
            tls_client: old.and_then(|old| old.tls_client.clone()),
            peer: member.peer.clone(),
            weight: member.weight,
            zone: member.zone.clone(),
            store_id: old.map_or(0, |old| old.store_id),
            is_leaving: false,
            is_drained: old.is_some_and(|old| old.is_drained),
            is_down: old.is_some_and(|old| old.is_down),
            memory: member.memory,
            machine: old.and_then(|old| old.machine),
        });
    }
    sort::by(&mut nodes, |a, b| a.id.cmp(&b.id));
    map.nodes = nodes;
}

pub(super) fn member_of(node: &MapNode) -> Member {
    let MapNode { id, client, peer, weight, zone, memory, .. } = node.clone();
    Member { id, client, peer, weight, zone, memory }
}

/// Raises the epoch, and invalidates all plans that were made before.
fn planned(map: &mut ClusterMap) {
    map.epoch += 1;
    map.planned_epoch = map.epoch;
}

/// Iterates over the meta group and then the partitions, so that the position equals the group id.
fn groups_mut(map: &mut ClusterMap) -> impl Iterator<Item = &mut MapGroup> {
    core::iter::once(&mut map.meta).chain(&mut map.groups)
}

/// Validates a change before it is applied. Reuse of a node id is checked only during planning: it would confuse
/// operators, but is safe because replica ids are never reused.
fn check(map: &ClusterMap, wanted: &Apply) -> Result<(), MetaError> {
    if !wanted.nodes.windows(2).all(|pair| pair[0].id < pair[1].id) {
        return Err(MetaError::UnsortedMembers);
    }
    let is_member = |id: &NodeId| wanted.nodes.iter().any(|node| node.id == *id);
    check_places(map, &wanted.meta, &wanted.partitions, is_member)
}

fn check_places(
    map: &ClusterMap,
    meta: &ReplicaSet,
    partitions: &[ReplicaSet],
    is_member: impl Fn(&NodeId) -> bool,
) -> Result<(), MetaError> {
    if partitions.len() != map.groups.len() {
        return Err(match map.splits() {
            0 => MetaError::OtherPartitionCount,
            _ => MetaError::PartitionsOutdated,
        });
    }
    let is_sound = |replica_set: &ReplicaSet| {
        let is_distinct = replica_set.replicas.windows(2).all(|pair| pair[0] < pair[1]);
        is_distinct
            && replica_set.replicas.contains(&replica_set.leader)
            && replica_set.replicas.iter().all(&is_member)
    };
    if !core::iter::once(meta).chain(partitions).all(is_sound) {
        return Err(MetaError::InvalidReplicas);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
