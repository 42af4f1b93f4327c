//! The meta group's part of a split: it opens an attempt, and decides or cancels it once (`docs/internals/splits.md`).
//!
//! The meta leader collects the members' reports and runs the timer (`worker/core/meta/split_decision.rs`). Afterwards it has
//! the ring place the children, as it does when a node goes down ([`super::down`]).
//!
//! # Invariants
//! - While an attempt is open, no place changes and no replica is quarantined. So the replicas that have reported their
//!   seals are all that the parents have.
//! - Every member takes part in every split, and has deleted its parents before the next.
//! - Repairs never wait for a split: they cancel an open attempt, and go on while members have parents.

use super::partitions_named;
use ringfort_resp::Rules;
use ringfort_ring::{NodeId, PartitionCount};
use ringfort_wire::ClusterMap;
use ringfort_wire::map::split::{Parents, SplitAttempt, SplitStep, is_one_split, parent_of};
use ringfort_wire::map::{MapGroup, MapReplica};
use ringfort_wire::meta::MetaError;

/// The highest first incarnation of children. A session id has room for 256, and the rest is left for recoveries.
const INCARNATION_MAX: u32 = 224;
/// Characters of a cancellation's reason that the map keeps.
const REASON_CHARS_MAX: usize = 500;

/// Applies a step, and raises the epoch if it has an effect.
///
/// # Errors
/// An announcement is outdated or has an impossible count, or the step is not for the log.
pub fn apply(map: &mut ClusterMap, step: &SplitStep) -> Result<(), MetaError> {
    let open = |number: &u64| map.split_attempt().filter(|attempt| attempt.number == *number);
    match step {
        SplitStep::Announce { number, partitions } => return announce(map, *number, *partitions),
        SplitStep::Decide { number } => {
            if let Some(attempt) = open(number) {
                divide(map, attempt);
            }
        }
        SplitStep::Cancel { number, reason } => {
            if open(number).is_some() {
                cancel(map, reason);
            }
        }
        SplitStep::Settled { number, node } => {
            if map.parents().is_some_and(|parents| parents.number == *number) {
                settle(map, node);
            }
        }
        SplitStep::Sealed { .. } | SplitStep::Waiting { .. } => return Err(MetaError::Malformed),
    }
    Ok(())
}

fn announce(map: &mut ClusterMap, number: u64, partitions: PartitionCount) -> Result<(), MetaError> {
    // The request was resent. Its sender reads the outcome from the map.
    if number == map.last_split_number() {
        return Ok(());
    }
    if number != map.last_split_number() + 1 || map.split_attempt().is_some() || map.parents().is_some() {
        return Err(MetaError::SplitOutdated);
    }
    if !is_one_split(map.partitions, partitions) {
        return Err(MetaError::InvalidSplit);
    }
    let state = map.split_state_mut();
    state.number = number;
    state.announced = Some(partitions);
    state.cancelled = None;
    map.epoch += 1;
    // Nobody sees such an attempt open, and the operator finds the reason in the map.
    cancel_if_obstructed(map);
    Ok(())
}

/// Says what in the map keeps the partitions from splitting, apart from another split.
pub fn obstacle(map: &ClusterMap) -> Option<String> {
    let changing = (0..).zip(&map.groups).filter(|(_, group)| !group.is_settled());
    let changing: Vec<u16> = changing.map(|(partition, _)| partition).collect();
    Some(if let Some(node) = map.nodes.iter().find(|node| node.is_down || node.store_id == 0) {
        format!("{} {}", node.id, if node.is_down { "is down" } else { "has not joined" })
    } else if map.change.is_some() {
        "the members are changing, or replicas are moving".to_owned()
    } else if !changing.is_empty() {
        format!("replicas of {} are quarantined or being replaced", partitions_named(&changing))
    } else if map.wants_fsync() != map.fsync {
        "the durability is changing".to_owned()
    } else if map.following().imports().iter().any(|import| obstructs(import, map.rules())) {
        "an import is running; `ringfort promote` ends it".to_owned()
    } else if next_incarnation(map) > INCARNATION_MAX {
        format!(
            "a partition has restarted {} times; restore a backup into a new cluster",
            INCARNATION_MAX - 1
        )
    } else {
        return None;
    })
}

/// Whether a listed import could not go on after a split.
fn obstructs(import: &ringfort_wire::following::Import, rules: Rules) -> bool {
    let is_restore = import.is_restore() && rules.has_restore_claims();
    // An import that has died without a database stays listed, and no operator can end it.
    import.folder.is_none() && import.databases != 0 && !is_restore
}

/// Cancels the open attempt if the last operation has made it unsafe.
pub(super) fn cancel_if_obstructed(map: &mut ClusterMap) {
    if let Some(reason) = map.split_attempt().and_then(|_| obstacle(map)) {
        cancel(map, &reason);
    }
}

fn cancel(map: &mut ClusterMap, reason: &str) {
    let state = map.split_state_mut();
    state.announced = None;
    state.cancelled = Some(reason.chars().take(REASON_CHARS_MAX).collect());
    map.epoch += 1;
}

/// One above the highest incarnation, so that a child's frames and indexes differ from those of every parent.
fn next_incarnation(map: &ClusterMap) -> u32 {
    map.groups.iter().map(|group| group.incarnation).max().unwrap_or(0).saturating_add(1)
}

/// Replaces the partitions with their children, which have new replicas on their parents' nodes.
pub(super) fn divide(map: &mut ClusterMap, attempt: SplitAttempt) {
    let incarnation = next_incarnation(map);
    let new = attempt.partitions;
    let old = core::mem::replace(&mut map.partitions, new);
    let groups = core::mem::take(&mut map.groups);
    for child in new.iter() {
        let parent = &groups[usize::from(parent_of(child, old, new).0)];
        let replicas = parent.replicas.iter().zip(map.next_replica..);
        let replicas =
            replicas.map(|(mapped, replica)| MapReplica { node: mapped.node.clone(), id: replica });
        let mut group = MapGroup::new(replicas.collect(), parent.leader.clone());
        group.incarnation = incarnation;
        group.deputy.clone_from(&parent.deputy);
        map.next_replica += group.replicas.len() as u64;
        map.groups.push(group);
    }
    map.change_leader_preference(|preference| {
        let children =
            new.iter().filter(|child| preference.transferred.contains(&parent_of(*child, old, new).0));
        preference.transferred = children.map(|child| child.0).collect();
    });
    let unsettled = map.nodes.iter().map(|node| node.id.clone()).collect();
    let state = map.split_state_mut();
    state.announced = None;
    state.former_counts.push(old);
    state.parents = Some(Parents { number: attempt.number, partitions: old, groups, incarnation, unsettled });
    state.needs_placement = true;
    map.epoch += 1;
    map.planned_epoch = map.epoch;
}

/// Records that `node` has no file of a parent. The map forgets the parents with the last such node.
pub(super) fn settle(map: &mut ClusterMap, node: &NodeId) {
    if map.parents().is_some_and(|parents| parents.unsettled.contains(node)) {
        map.split_state_mut().parents.take_if(|parents| {
            parents.unsettled.remove(node);
            parents.unsettled.is_empty()
        });
        map.epoch += 1;
    }
}

/// Stops waiting for the nodes that have left the cluster, or were lost in its recovery.
pub(super) fn settle_absent(map: &mut ClusterMap) {
    let unsettled = map.parents().into_iter().flat_map(|parents| &parents.unsettled);
    let absent = unsettled.filter(|id| map.node(id).is_none_or(|node| node.store_id == 0));
    for node in &Vec::from_iter(absent.cloned()) {
        settle(map, node);
    }
}

/// Ends every attempt in the first map of a recovered cluster. The number jumps, because a survivor's log may have the seal
/// of an attempt that its map lacks.
pub(super) fn cancel_all(map: &mut ClusterMap) {
    if map.split_attempt().is_some() {
        cancel(map, "the meta group has lost its majority");
    }
    map.split_state_mut().number += super::successor::JUMP;
}

/// Whether the ring has yet to place the children of the last split.
pub fn needs_placement(map: &ClusterMap) -> bool {
    map.split_state().is_some_and(|state| state.needs_placement)
}

/// Records that the ring has placed the partitions, and returns whether that changes the map.
pub(super) fn mark_placed(map: &mut ClusterMap) -> bool {
    needs_placement(map) && core::mem::take(&mut map.split_state_mut().needs_placement)
}

#[cfg(test)]
mod tests;
