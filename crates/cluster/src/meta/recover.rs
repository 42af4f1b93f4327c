//! Restarts a group when a majority of its replicas can no longer be trusted.
//!
//! With `buffered` durability, a machine that crashes loses up to a second of unsynced log. Its replicas may have
//! acknowledged entries that they no longer hold, so they must never vote or acknowledge again. They are **suspect**,
//! and are quarantined for good. The map decides what happens next:
//!
//! ```text
//! a minority is suspect:  the other replicas have a leader, which sees the suspects in the map and sends ReplaceReplicas;
//!                         each place goes to a new replica, seeded as after a lost folder (see `replace`)
//! too many are suspect:   the leaderless replicas are quarantined too, although their logs are intact; once all
//!                         have reported where their logs end (or a majority, after a minute), the one with the
//!                         most up-to-date log becomes the recovery source; its node snapshots all that it has,
//!                         and founds the next incarnation alone; the others are new replicas, seeded from it
//! ```
//!
//! Quarantine is made durable before it is reported, and is final for that replica id. So a report cannot become
//! outdated, and once the end of an incarnation is decided, none of its replicas can acknowledge anything. As in an
//! election, the most up-to-date log (by term, then index) holds every committed entry that has survived.

use super::{moves, successor};
use ringfort_ordered::{OrderedSet, sort};
use ringfort_resp::Rules;
use ringfort_ring::NodeId;
use ringfort_wire::map::succession::is_stopped;
use ringfort_wire::map::{MapGroup, MapQuarantine, MapRecovery, MapReplica};
use ringfort_wire::meta::MetaError;
use ringfort_wire::{ClusterMap, GroupId, QuarantineReport};

/// How long replicas have to report their logs after an operator accepts data loss. This is twice the time that they
/// need to quarantine themselves.
pub(crate) const LOSS_ACCEPTED_MS: u64 = 15_000;

/// Returns the index after which an incarnation's log starts.
///
/// No earlier incarnation reaches it. So a log index, and a session id derived from one, is never reused, even if the
/// tail of the log was lost.
pub const fn first_index(incarnation: u32) -> u64 {
    ringfort_wire::map::split::first_index(incarnation)
}

/// The bits of a log index from this one upwards count how often the group has been restarted.
pub const INCARNATION_SHIFT: u32 = ringfort_wire::map::split::INCARNATION_SHIFT;

/// Records quarantined replicas in the map, and restarts each group that has lost its majority once all its replicas
/// have reported.
pub fn record_quarantined(map: &mut ClusterMap, reports: &[QuarantineReport], at_ms: u64) {
    let keeps_data = !map.empties_lost_partitions();
    let rules = map.rules();
    for QuarantineReport { group: id, incarnation, aside } in reports {
        // The meta group always syncs before it acknowledges, so its replicas are never suspect.
        let Some(partition) = GroupId(*id).partition() else { continue };
        let Some(group) = map.groups.get_mut(usize::from(partition.0)) else { continue };
        let is_new = group.counts(aside.replica) && group.quarantined(aside.replica).is_none();
        // Ignore reports that are repeated, or that come from another incarnation or a replica that no longer counts.
        if group.incarnation != *incarnation || !is_new {
            continue;
        }
        group.asides.push(aside.clone());
        map.epoch += 1;
        if keeps_data {
            restart_if_reported(group, rules, &mut map.next_replica, at_ms);
        }
    }
}

/// Restarts a group that cannot go on, if all its replicas have reported where their logs end.
pub(super) fn restart_if_reported(group: &mut MapGroup, rules: Rules, next_replica: &mut u64, at_ms: u64) {
    // Wait for all replicas: one that has not reported may have the most up-to-date log.
    let is_whole = group.counted().all(|replica| group.quarantined(replica.id).is_some());
    if is_whole && (is_stopped(group) || lacks_majority(group, rules)) {
        start_next_incarnation(group, next_replica, at_ms);
    }
}

/// Whether so many replicas are suspect or lost that the rest may not be a majority of the voters.
///
/// During a membership change the voters may still be the old ones: two suspects of three stop a group that is to have five.
pub fn lacks_majority(group: &MapGroup, rules: Rules) -> bool {
    group.lacks_majority() || rules.counts_old_voters() && old_voters_lack_majority(group)
}

fn old_voters_lack_majority(group: &MapGroup) -> bool {
    // A growing group promotes its new replicas one by one, so a suspect among them may vote although the others do not.
    let may_vote = |replica: &&MapReplica| {
        !group.is_unproven(replica.id) || group.leaving.is_empty() && is_suspect(group, replica)
    };
    let voters = || group.replicas.iter().filter(may_vote).chain(&group.leaving);
    let is_healthy = |replica: &&MapReplica| !is_suspect(group, replica) && !group.lost.contains(&replica.id);
    // Count nodes: a replica that was replaced twice leaves two ids, of which at most one votes.
    let all: OrderedSet<_> = voters().map(|replica| &replica.node).collect();
    let healthy: OrderedSet<_> = voters().filter(is_healthy).map(|replica| &replica.node).collect();
    group.asides.iter().any(|aside| aside.is_suspect) && healthy.len() * 2 <= all.len()
}

fn is_suspect(group: &MapGroup, replica: &MapReplica) -> bool {
    group.quarantined(replica.id).is_some_and(|aside| aside.is_suspect)
}

/// Gives the places of quarantined replicas to new replicas, in groups that still have a leader.
pub fn replace_replicas(map: &mut ClusterMap, replicas: &[(u16, u64)]) {
    for (id, replica) in replicas {
        let Some(partition) = GroupId(*id).partition() else { continue };
        let Some(group) = map.groups.get_mut(usize::from(partition.0)) else { continue };
        // The sender is about to stop too, and the quarantined replica may have the newest log.
        if is_stopped(group) {
            continue;
        }
        let mapped = group.replicas.iter().find(|mapped| mapped.id == *replica);
        let Some(node) =
            mapped.filter(|_| group.quarantined(*replica).is_some()).map(|mapped| mapped.node.clone())
        else {
            continue;
        };
        map.next_replica += u64::from(group.replace_replica(&node, map.next_replica));
        map.epoch += 1;
    }
}

/// Whether the group may restart without the replicas that have not reported within a minute.
///
/// A majority must have reported, and the replicas not known to be suspect must be too few to form a majority. It is
/// never the case while a replica is being replaced, because the set of voters is then uncertain.
fn has_majority_reported(group: &MapGroup) -> bool {
    let all = group.replicas.len();
    let suspects = group.asides.iter().filter(|aside| aside.is_suspect).count();
    group.leaving.is_empty() && (all - suspects.min(all)) * 2 <= all && group.asides.len() * 2 > all
}

/// Like [`has_majority_reported`], whichever of the group's new replicas vote already. Otherwise two new replicas and one old
/// one could restart a group whose other two voters still commit writes.
pub fn can_restart_without_the_rest(group: &MapGroup) -> bool {
    // In the worst case, exactly those new replicas vote that are not suspect.
    let voters = || {
        group.replicas.iter().filter(|replica| !group.is_unproven(replica.id) || !is_suspect(group, replica))
    };
    has_majority_reported(group)
        && voters().filter(|replica| is_suspect(group, replica)).count() * 2 >= voters().count()
}

/// Restarts a group without waiting for all replicas, because a majority has reported or an operator accepts data loss.
///
/// # Errors
/// The group is not a partition, is in another incarnation, or has too few reports.
pub(crate) fn recover(
    map: &mut ClusterMap,
    id: u16,
    incarnation: u32,
    accept_loss: bool,
    at_ms: u64,
) -> Result<(), MetaError> {
    let rules = map.rules();
    let partition = GroupId(id).partition().ok_or(MetaError::RecoveryOfMetaGroup)?;
    let group = map.groups.get_mut(usize::from(partition.0)).ok_or(MetaError::NoSuchPartition)?;
    if group.incarnation != incarnation {
        return Err(MetaError::IncarnationOutdated);
    }
    if !accept_loss {
        if !has_majority_reported(group) {
            return Err(MetaError::TooFewReports);
        }
    } else if !has_waited_for_reports(group, at_ms) {
        // Give the surviving replicas time to quarantine themselves and report their logs. The request is then
        // repeated.
        if group.loss_accepted_ms.is_none() {
            group.loss_accepted_ms = Some(at_ms);
            map.epoch += 1;
        }
        return Ok(());
    }
    if accept_loss && !group.asides.is_empty() && rules.recovers_without_lost_nodes() {
        restart_on_survivors(map, usize::from(partition.0), at_ms);
    } else {
        start_next_incarnation(group, &mut map.next_replica, at_ms);
    }
    map.epoch += 1;
    Ok(())
}

fn has_waited_for_reports(group: &MapGroup, at_ms: u64) -> bool {
    group.loss_accepted_ms.is_some_and(|since| at_ms >= since.saturating_add(LOSS_ACCEPTED_MS))
}

/// Like [`recover`] with an accepted loss, but a group of which no replica has reported restarts empty on one of the `running`
/// nodes. On its own nodes it could neither serve nor move until one of them is back.
///
/// # Errors
/// Fails for the same reasons as [`recover`].
pub(super) fn recover_among(
    map: &mut ClusterMap,
    id: u16,
    incarnation: u32,
    running: &OrderedSet<NodeId>,
    at_ms: u64,
) -> Result<(), MetaError> {
    let is_lost = |group: &MapGroup| {
        group.incarnation == incarnation && group.asides.is_empty() && has_waited_for_reports(group, at_ms)
    };
    let partition = GroupId(id).partition().map(|partition| usize::from(partition.0));
    let partition = partition.filter(|partition| map.groups.get(*partition).is_some_and(is_lost));
    let (Some(partition), Some(founder)) = (partition, least_loaded(map, running)) else {
        return recover(map, id, incarnation, true, at_ms);
    };
    let group = &mut map.groups[partition];
    for node in map.nodes.iter_mut().filter(|node| !running.contains(&node.id)) {
        node.is_down |= group.nodes().contains(&node.id);
    }
    // The founder takes one place in the target. The failure detector replaces the other nodes that are down.
    let mut aim = moves::aim_of(group);
    if !aim.replicas.contains(&founder) {
        sort::by_key(&mut aim.replicas, |node| !running.contains(node));
        aim.replicas.pop();
        aim.replicas.push(founder.clone());
        sort::by(&mut aim.replicas, Ord::cmp);
    }
    aim.leader.clone_from(&founder);
    successor::restart_empty(group, &founder, &mut map.next_replica, at_ms);
    moves::repair_partition(map, partition, aim, at_ms);
    map.epoch += 1;
    Ok(())
}

/// Chooses the member among `running` that has the fewest replicas for its weight, and that may lead if there is one.
pub(super) fn least_loaded(map: &ClusterMap, running: &OrderedSet<NodeId>) -> Option<NodeId> {
    let able =
        map.nodes.iter().filter(|node| running.contains(&node.id) && !node.is_leaving && node.store_id != 0);
    let best = able.min_by_key(|node| {
        let replicas = map.groups.iter().filter(|group| group.replica_on(&node.id).is_some()).count() as u32;
        (node.weight == 0, node.is_drained, replicas * ringfort_ring::WEIGHT_MAX / node.weight.max(1))
    });
    best.map(|node| node.id.clone())
}

/// Records the latest recovery for the imports with `--state`, which must then copy their source again. Unlike a group's own
/// record, this one outlasts a split.
pub(super) fn tell_imports(map: &mut ClusterMap) {
    if map.following().imports().iter().any(|import| import.folder.is_some())
        && let Some(at_ms) = map.groups.iter().filter_map(|group| Some(group.recovery.as_ref()?.at_ms)).max()
    {
        map.change_following(ringfort_wire::following::Change::Recovered(at_ms));
    }
}

/// Restarts a partition on the nodes that have reported, and marks the others as down, so that a repair adds the missing
/// replicas elsewhere. A place on a lost node would keep the group unsettled, and so on one copy, for ever.
fn restart_on_survivors(map: &mut ClusterMap, partition: usize, at_ms: u64) {
    let group = &mut map.groups[partition];
    let aim = moves::aim_of(group);
    let lost: OrderedSet<NodeId> = unreported(group).map(|replica| replica.node.clone()).collect();
    start_next_incarnation(group, &mut map.next_replica, at_ms);
    let replicas = group.replicas.iter().filter(|replica| !lost.contains(&replica.node)).cloned().collect();
    keep_only(group, replicas);
    map.nodes.iter_mut().filter(|node| lost.contains(&node.id)).for_each(|node| node.is_down = true);
    moves::repair_partition(map, partition, aim, at_ms);
}

/// Makes `replicas`, which are in order of their nodes, the only replicas of a group that does not run.
pub(super) fn keep_only(group: &mut MapGroup, replicas: Vec<MapReplica>) {
    if let Some(first) =
        replicas.first().filter(|_| replicas.iter().all(|replica| replica.node != group.leader))
    {
        group.leader = first.node.clone();
    }
    group.deputy = None;
    group.set_replicas(replicas);
    group.leaving.clear();
    group.lost.clear();
    // Restarting from a lost node's report would leave the group without a founder.
    let group = &mut **group;
    group.asides.retain(|report| group.replicas.iter().any(|replica| replica.id == report.replica));
}

/// Chooses the recovery source, and gives every place a new replica id in the next incarnation.
fn start_next_incarnation(group: &mut MapGroup, next_replica: &mut u64, at_ms: u64) {
    let best = group.asides.iter().max_by_key(|aside| (aside.term, aside.index, !aside.is_suspect));
    // The only survivor may be a new replica that has received nothing. The operator must learn that the data is gone.
    let best = best.filter(|best| best.index != 0 || !is_stopped(group));
    let from = best.and_then(|best| group.counted().find(|mapped| mapped.id == best.replica)).cloned();
    let suspects = group.asides.iter().filter(|aside| aside.is_suspect).count();
    let recovery = MapRecovery {
        at_ms,
        heard: group.asides.len() as u16,
        suspects: suspects as u16,
        replicas: group.counted().count() as u16,
        is_loss_accepted: group.loss_accepted_ms.is_some() || is_stopped(group),
        is_awaited: true,
        from,
    };
    let assigned = group.replicas.iter().map(|mapped| {
        let replica = *next_replica;
        *next_replica += 1;
        MapReplica { node: mapped.node.clone(), id: replica }
    });
    let mut assigned: Vec<MapReplica> = assigned.collect();
    // The recovery source may be on a node that was giving up its replica. That node needs a replica to found the group.
    if let Some(from) = &recovery.from
        && !assigned.iter().any(|mapped| mapped.node == from.node)
    {
        assigned.push(MapReplica { node: from.node.clone(), id: *next_replica });
        *next_replica += 1;
        sort::by(&mut assigned, |a, b| a.node.cmp(&b.node));
    }
    group.refound(assigned, recovery);
}

/// Records that the group's current incarnation has started. Returns whether the map changed.
pub(crate) fn mark_started(group: &mut MapGroup) -> bool {
    group.recovery.as_mut().is_some_and(|recovery| core::mem::take(&mut recovery.is_awaited))
}

/// Returns the replicas of a group that have not yet reported where their logs end.
pub fn unreported(group: &MapGroup) -> impl Iterator<Item = &MapReplica> {
    group.counted().filter(|replica| group.quarantined(replica.id).is_none())
}

/// Builds a quarantined replica's report from the term and index of its last log entry.
pub fn quarantine_report(replica: u64, is_suspect: bool, (term, index): (u64, u64)) -> MapQuarantine {
    MapQuarantine { replica, is_suspect, term, index }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::sample_map;
    use ringfort_wire::map::MapChange;

    /// Partition 2 of the sample has three replicas.
    const GROUP: u16 = 3;

    fn group(map: &ClusterMap) -> &MapGroup {
        &map.groups[2]
    }

    fn quarantine(map: &mut ClusterMap, replica: usize, is_suspect: bool, end: (u64, u64)) {
        let ringfort_wire::map::GroupRow { incarnation, replicas, .. } = &**group(map);
        let reports = QuarantineReport {
            group: GROUP,
            incarnation: *incarnation,
            aside: quarantine_report(replicas[replica].id, is_suspect, end),
        };
        record_quarantined(map, &[reports], 77);
    }

    fn replicas(map: &ClusterMap) -> Vec<u64> {
        group(map).replicas.iter().map(|replica| replica.id).collect()
    }

    #[test]
    fn one_suspect_waits_for_the_leader_of_the_others() {
        let mut map = sample_map();
        let before = map.clone();
        quarantine(&mut map, 1, true, (3, 9));
        assert_eq!((group(&map).asides.len(), map.epoch), (1, before.epoch + 1));
        assert!(!group(&map).lacks_majority());
        let once = map.clone();
        quarantine(&mut map, 1, true, (3, 9));
        assert_eq!(map, once, "said again");
        let old = replicas(&map)[1];
        replace_replicas(&mut map, &[(GROUP, replicas(&before)[0]), (0, 1), (9999, 1)]);
        assert_eq!(map, once, "who takes part keeps its place");
        replace_replicas(&mut map, &[(GROUP, old)]);
        assert_eq!(replicas(&map)[1], before.next_replica);
        assert_eq!(group(&map).leaving[0].id, old);
        assert!(group(&map).asides.is_empty() && group(&map).incarnation == 1);
        let done = map.clone();
        replace_replicas(&mut map, &[(GROUP, old)]);
        quarantine(&mut map, 1, true, (3, 9));
        map.groups[2].asides.clear();
        map.epoch = done.epoch;
        assert_eq!(map, done, "an old replica is nobody any more");
    }

    #[test]
    fn when_all_have_reported_the_longest_log_is_the_recovery_source() {
        let mut map = sample_map();
        let before = map.clone();
        quarantine(&mut map, 0, true, (3, 9));
        quarantine(&mut map, 2, true, (4, 5));
        assert!(group(&map).lacks_majority() && group(&map).incarnation == 1, "one may still have more");
        quarantine(&mut map, 1, false, (4, 4));
        let after = group(&map);
        assert_eq!((after.incarnation, map.next_replica), (2, before.next_replica + 3));
        let recovery = after.recovery.as_ref().unwrap();
        assert_eq!(recovery.from.as_ref(), Some(&group(&before).replicas[2]));
        assert_eq!((recovery.heard, recovery.suspects, recovery.replicas, recovery.at_ms), (3, 2, 3, 77));
        assert_eq!(after.founders(), [after.replicas[2].id]);
        assert!(after.replicas.iter().all(|replica| replica.id >= before.next_replica));
        assert!(after.asides.is_empty() && after.leaving.is_empty());
        assert!(after.is_recovered_from(group(&before).replicas[2].id, 1));
        assert!(!after.is_recovered_from(group(&before).replicas[2].id, 2) && !after.is_recovered_from(1, 1));
        let done = map.clone();
        let late = QuarantineReport {
            group: GROUP,
            incarnation: 1,
            aside: quarantine_report(replicas(&before)[0], true, (9, 9)),
        };
        record_quarantined(&mut map, &[late], 99);
        assert_eq!(map, done, "said too late");
    }

    #[test]
    fn healthy_replicas_that_are_a_majority_are_waited_for() {
        let mut map = sample_map();
        quarantine(&mut map, 0, true, (3, 9));
        quarantine(&mut map, 1, false, (3, 9));
        assert!(!has_majority_reported(group(&map)), "the third may hold what the first forgot");
        assert!(recover(&mut map, GROUP, 1, false, 5).is_err());
        let mut map = sample_map();
        quarantine(&mut map, 0, true, (3, 9));
        assert!(!has_majority_reported(group(&map)));
        quarantine(&mut map, 1, true, (3, 8));
        assert!(has_majority_reported(group(&map)));
        assert!(recover(&mut map, GROUP, 2, false, 5).is_err(), "another incarnation");
        assert!(recover(&mut map, 0, 1, false, 5).is_err(), "the meta group");
        assert_eq!(recover(&mut map, GROUP, 1, false, 5), Ok(()));
        let recovery = group(&map).recovery.clone().unwrap();
        assert_eq!((recovery.heard, recovery.replicas, recovery.is_loss_accepted), (2, 3, false));
    }

    #[test]
    fn a_replica_that_takes_the_place_of_a_lost_one_does_not_count_as_a_voter() {
        let mut map = sample_map();
        let node = group(&map).replicas[0].node.clone();
        let fresh = map.next_replica;
        map.groups[2].replace_replica(&node, fresh);
        map.next_replica += 1;
        assert!(!group(&map).lacks_majority(), "nobody is suspect");
        quarantine(&mut map, 1, true, (3, 9));
        assert!(group(&map).lacks_majority(), "only the third is known to vote");
        quarantine(&mut map, 2, false, (3, 8));
        assert_eq!(
            group(&map).incarnation,
            1,
            "the fresh one has not been heard; the lost one never will be"
        );
        quarantine(&mut map, 0, false, (0, 0));
        assert_eq!(group(&map).incarnation, 2);
    }

    /// A map in which partition 2 has just been given a fourth and a fifth replica.
    fn growing_to_five() -> ClusterMap {
        let mut map = sample_map();
        let new = (4..=5).map(|n| MapReplica { node: NodeId(format!("n{n}")), id: 1000 + n });
        let replicas = group(&map).replicas.iter().cloned().chain(new).collect();
        map.groups[2].set_replicas(replicas);
        map
    }

    #[test]
    fn five_voters_go_on_with_two_suspects_and_restart_with_three() {
        let mut map = growing_to_five();
        map.groups[2].joining.clear();
        (0..2).for_each(|replica| quarantine(&mut map, replica, true, (3, 9)));
        assert!(!lacks_majority(group(&map), Rules::at(7)));
        quarantine(&mut map, 4, true, (3, 8));
        assert!(lacks_majority(group(&map), Rules::at(7)) && can_restart_without_the_rest(group(&map)));
    }

    #[test]
    fn a_growing_group_restarts_when_its_old_voters_have_no_majority() {
        let mut map = growing_to_five();
        quarantine(&mut map, 0, true, (3, 9));
        assert!(!lacks_majority(group(&map), Rules::at(7)));
        quarantine(&mut map, 1, true, (3, 9));
        assert!(!lacks_majority(group(&map), Rules::at(6)), "as the released version decides");
        (2..5).for_each(|replica| quarantine(&mut map, replica, false, (3, 8)));
        assert_eq!(group(&map).incarnation, 2);
    }

    #[test]
    fn new_replicas_do_not_restart_a_group_whose_old_voters_may_still_work() {
        let mut map = growing_to_five();
        [0, 3, 4].into_iter().for_each(|replica| quarantine(&mut map, replica, true, (3, 9)));
        assert!(!can_restart_without_the_rest(group(&map)));
        quarantine(&mut map, 1, true, (3, 9));
        assert!(can_restart_without_the_rest(group(&map)));
    }

    #[test]
    fn wait_counts_no_follower_that_does_not_vote_yet() {
        let mut map = ClusterMap { replicas: 5, ..growing_to_five() };
        map.groups.drain(..2);
        map.groups.truncate(1);
        let (nodes, moving) = (Vec::new(), map.moving);
        map.change = Some(MapChange {
            at_ms: 0,
            total: 2,
            is_abort: false,
            is_repair: false,
            nodes,
            replicas: 3,
            moving,
        });
        assert_eq!(map.sure_followers(), 1);
        map.groups[0].joining.pop();
        assert_eq!(map.sure_followers(), 2);
    }

    #[test]
    fn only_a_partition_without_any_report_restarts_empty_on_a_running_node() {
        for (assigned, has_report) in [(1, false), (2, false), (2, true)] {
            let mut map = sample_map();
            map.groups[2].replicas.truncate(assigned);
            let running = OrderedSet::from([map.nodes[2].id.clone()]);
            for at_ms in [1_000, 15_999] {
                recover_among(&mut map, GROUP, 1, &running, at_ms).unwrap();
            }
            assert_eq!(group(&map).incarnation, 1, "a replica may still report");
            if has_report {
                quarantine(&mut map, 1, false, (7, 70));
            }
            recover_among(&mut map, GROUP, 1, &running, 16_000).unwrap();
            let founder = &map.nodes[if has_report { 1 } else { 2 }].id;
            assert_eq!(group(&map).nodes(), [founder].into());
            assert_eq!(group(&map).founders(), replicas(&map));
            let aim = moves::aim_of(group(&map)).replicas;
            assert!(aim.len() == assigned && aim.contains(founder) && map.nodes[0].is_down);
            assert!(recover_among(&mut map, GROUP, 1, &running, 99_000).is_err(), "it restarts once");
        }
    }

    #[test]
    fn a_single_replica_recovers_from_its_own_log() {
        let mut map = sample_map();
        map.groups[2].replicas.truncate(1);
        let old = replicas(&map)[0];
        quarantine(&mut map, 0, true, (3, 9));
        assert!(group(&map).is_recovered_from(old, 1));
        assert_eq!(group(&map).founders(), replicas(&map));
    }

    #[test]
    fn an_operator_who_accepts_the_loss_is_obeyed_when_all_that_is_left_had_its_say() {
        let mut map = sample_map();
        assert_eq!(recover(&mut map, GROUP, 1, true, 1_000), Ok(()));
        assert!(group(&map).is_given_up() && group(&map).incarnation == 1);
        quarantine(&mut map, 2, false, (7, 70));
        assert_eq!(recover(&mut map, GROUP, 1, true, 15_999), Ok(()));
        assert_eq!(group(&map).incarnation, 1, "too early");
        assert_eq!(recover(&mut map, GROUP, 1, true, 16_000), Ok(()));
        let recovery = group(&map).recovery.clone().unwrap();
        assert!(recovery.is_loss_accepted && group(&map).loss_accepted_ms.is_none());
        assert_eq!(recovery.heard, 1);
        assert_eq!(group(&map).founders(), [group(&map).replica_on(&map.nodes[2].id).unwrap()]);

        // With no replica left, the group restarts empty, in whichever folder its node has by then.
        let mut map = sample_map();
        map.groups.truncate(3);
        map.groups[2].replicas.truncate(1);
        let node = group(&map).replicas[0].node.clone();
        recover(&mut map, GROUP, 1, true, 1_000).unwrap();
        recover(&mut map, GROUP, 1, true, 16_000).unwrap();
        assert_eq!(group(&map).recovery.as_ref().unwrap().from, None);
        let store = map.node(&node).unwrap().store_id;
        let hex = |id: u128| format!("{id:032x}");
        super::super::replace::replace(&mut map, &node, &hex(store), &hex(99)).unwrap();
        assert_eq!(group(&map).founders(), replicas(&map), "the one in the new folder founds it");
        assert!(group(&map).leaving.is_empty());
        let founders = replicas(&map);
        moves::arrived(&mut map, &[(GROUP, founders)]);
        assert!(!group(&map).recovery.as_ref().unwrap().is_awaited);
        let error = super::super::replace::replace(&mut map, &node, &hex(99), &hex(100));
        assert!(error.is_err(), "it has begun: another loss needs another word");
    }
}
