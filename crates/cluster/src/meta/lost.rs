//! Restarts lost partitions empty, under `lost_partitions = "empty"` (`docs/internals/lost-partitions.md`).
//!
//! The meta group decides from the map alone, and needs no clock: the founder of the next incarnation waits until the
//! leases on the last one have ended.
//!
//! # Invariants
//! - No partition restarts from a log, because a log that lacks its end holds values that were overwritten or deleted.
//! - No partition restarts by itself while one of its nodes may serve without a lease.

use super::{Change, moves, recover, successor};
use ringfort_ordered::OrderedSet;
use ringfort_ring::NodeId;
use ringfort_wire::map::succession::{is_stopped, stop};
use ringfort_wire::map::{LeaseStep, MapChange, MapGroup, NodeLeases};
use ringfort_wire::meta::MetaError;
use ringfort_wire::{ClusterMap, GroupId};

/// More epochs than a meta group is likely to have forgotten, and well below the [jump of a recovery](successor::JUMP).
pub const FORGOTTEN_EPOCHS: u64 = 100_000;

/// Applies a step, and raises the epoch if it has an effect.
///
/// # Errors
/// A change of the key is outdated or does not fit `replicas`, or the step is not for the log.
pub(super) fn apply(map: &mut ClusterMap, step: &LeaseStep, at_ms: u64) -> Result<(), MetaError> {
    match *step {
        // Check for a repeat before checking the epoch, which the first copy of a resent request has raised.
        LeaseStep::Set { is_on, .. } if is_on == map.empties_lost_partitions() => {}
        LeaseStep::Set { is_on, planned_epoch } => {
            if planned_epoch != map.planned_epoch || map.replicas != 1 {
                return Err(MetaError::Outdated);
            }
            if is_on && has_several_copies(map) {
                return Err(MetaError::SeveralCopies);
            }
            set(map, is_on, at_ms);
            map.planned_epoch = map.epoch;
        }
        LeaseStep::Confirm(ref node, epoch) => {
            let leases = map.node_leases_mut().as_mut().filter(|leases| leases.epoch == epoch);
            if leases.is_some_and(|leases| leases.unconfirmed.remove(node)) {
                map.epoch += 1;
            }
        }
        LeaseStep::Reserve(time_ms) => {
            if map.node_leases_mut().as_mut().is_some_and(|leases| leases.tokens.reserve(time_ms)) {
                map.epoch += 1;
            }
        }
        LeaseStep::Request(..) | LeaseStep::Grant(..) => return Err(MetaError::Malformed),
    }
    Ok(())
}

/// Whether the cluster has yet to finish a change to `replicas = 1`. The key must stay off until then, or the loss of one
/// copy would delete a healthy majority.
pub fn has_several_copies(map: &ClusterMap) -> bool {
    map.replicas != 1
        || map.change.as_ref().is_some_and(|change| change.replicas != 1)
        // Only the groups show the copies that an aborted change has added. A sole copy that moves has two peers.
        || map.groups.iter().any(|group| group.peers().count() > 2)
}

fn set(map: &mut ClusterMap, is_on: bool, at_ms: u64) {
    map.epoch += 1;
    let unconfirmed = map.nodes.iter().filter(|_| is_on).map(|node| node.id.clone()).collect();
    let NodeLeases { before, mut tokens, .. } = map.node_leases().cloned().unwrap_or_default();
    let can_abort = map.change.as_ref().is_some_and(|change| !change.is_repair && !change.is_abort);
    let before = can_abort.then_some(before.unwrap_or(!is_on));
    tokens.reserve(at_ms);
    *map.node_leases_mut() =
        Some(Box::new(NodeLeases { is_on, epoch: map.epoch, unconfirmed, before, tokens }));
    let rules = map.rules();
    // A replica reports its quarantine only once, and its partition may have waited for a node to confirm.
    for group in map.groups.iter_mut().filter(|_| !is_on) {
        recover::restart_if_reported(group, rules, &mut map.next_replica, at_ms);
    }
}

/// Restores the key at the end of an aborted change. Until then, a partition may have several copies.
pub(super) fn end_change(map: &mut ClusterMap, change: &MapChange) {
    if let Some(was_on) = map.node_leases_mut().as_mut().and_then(|leases| leases.before.take())
        && change.is_abort
        && was_on != map.empties_lost_partitions()
    {
        set(map, was_on, change.at_ms);
    }
}

/// A number that changes whenever a partition restarts, for whatever reason.
pub(super) fn restarts(map: &ClusterMap) -> u64 {
    map.groups.iter().map(|group| u64::from(group.incarnation.saturating_sub(1))).sum()
}

/// Gives the partitions that have just restarted fencing tokens above all reserved ones.
pub(super) fn skip_tokens(map: &mut ClusterMap) {
    map.node_leases_mut().iter_mut().for_each(|leases| leases.tokens.skip());
}

/// Whether only a report with a replica's id ends the restart of a group. A report without one could come from the last
/// incarnation, and an empty founder would then never start.
pub fn reports_start_by_id(map: &ClusterMap, id: GroupId) -> bool {
    let recovery = map.group(id).and_then(|group| group.recovery.as_ref());
    map.rules().has_node_leases() && recovery.is_some_and(|recovery| recovery.from.is_none())
}

/// Turns the key on in a cluster's first map. No node has an older map, so none needs to confirm.
pub(super) fn set_at_first(map: &mut ClusterMap) {
    let leases = NodeLeases { is_on: true, epoch: map.epoch, ..NodeLeases::default() };
    *map.node_leases_mut() = Some(Box::new(leases));
}

/// Whether a partition restarts by itself when it loses a replica.
pub(super) fn can_restart(map: &ClusterMap, group: &MapGroup) -> bool {
    map.node_leases().is_some_and(|leases| {
        leases.is_on && group.peers().all(|replica| !leases.unconfirmed.contains(&replica.node))
    })
}

/// Restarts the partitions that the last operation has shown to be lost.
pub(super) fn restart_partitions(map: &mut ClusterMap, at_ms: u64) {
    if !map.empties_lost_partitions() {
        return;
    }
    // A change of `replicas`, or its abort, ends the mode: the loss of one of several copies must not delete the others.
    if map.replicas != 1 {
        return set(map, false, at_ms);
    }
    let living = map.nodes.iter().filter(|node| !node.is_down && node.store_id != 0);
    let living: OrderedSet<NodeId> = living.map(|node| node.id.clone()).collect();
    let epoch = map.epoch + 1;
    for partition in 0..map.groups.len() {
        let group = &map.groups[partition];
        if !is_lost(group, &living) || !can_restart(map, group) {
            continue;
        }
        let aimed = Some(moves::aim_of(group).leader).filter(|node| living.contains(node));
        if let Some(founder) = aimed.or_else(|| recover::least_loaded(map, &living)) {
            successor::restart_empty(&mut map.groups[partition], &founder, &mut map.next_replica, at_ms);
            map.epoch = epoch;
        }
    }
}

/// The change that restarts all partitions, because the meta group may have forgotten maps up to `epoch_min`. It is
/// refused if `map` is merely outdated. Returns `None` if the key is off, or `epoch_min` is reached or could overflow.
pub fn restart_all(map: &ClusterMap, epoch_min: u64, now_ms: u64) -> Option<Change> {
    if !map.empties_lost_partitions() || epoch_min <= map.epoch || epoch_min > u64::MAX / 2 {
        return None;
    }
    // A node that returns with a forgotten map must find this one newer, and none of its replica ids in it. The time
    // keeps a forgotten jump from being repeated exactly.
    let jump = epoch_min - map.epoch + FORGOTTEN_EPOCHS + now_ms % FORGOTTEN_EPOCHS;
    let mut next = map.clone();
    next.epoch += jump;
    next.next_replica += jump;
    // A stopped partition counts as lost.
    next.groups.iter_mut().filter(|group| can_restart(map, group)).for_each(stop);
    Some(Change { expected_epoch: map.epoch, map: next })
}

/// A moving partition is lost with either of its nodes, because the map does not show which of them vote.
fn is_lost(group: &MapGroup, living: &OrderedSet<NodeId>) -> bool {
    group.peers().any(|replica| !living.contains(&replica.node))
        || !group.lost.is_empty()
        || !group.asides.is_empty()
        || is_stopped(group)
        || group.recovery.as_ref().is_some_and(|recovery| recovery.is_awaited && recovery.from.is_some())
}

#[cfg(test)]
mod tests;
