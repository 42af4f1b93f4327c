//! The invariants of one replica: its state only advances, by whole entries, and stays within its memory.

use super::{CheckResult, View, require};
use ringfort_engine::shard::Group;
use ringfort_resp::level::OLDEST_SERVED;

/// `applied <= commit <= last`.
///
/// # Errors
/// The indexes are out of order.
pub(crate) fn ordered_indices(v: &View) -> CheckResult {
    let holds = v.applied <= v.commit && v.commit <= v.last;
    require("applied <= commit <= last (Raft figure 2)", holds, || format!("{v:?}"))
}

/// While a replica runs, its term, commit index, applied index and incarnation never decrease.
///
/// # Errors
/// One of them decreased.
pub(crate) fn growing_state(before: &View, now: &View) -> CheckResult {
    let holds = before.term <= now.term
        && before.commit <= now.commit
        && before.applied <= now.applied
        && before.incarnation <= now.incarnation;
    require("term, commit and applied index only grow (Raft figure 2)", holds, || {
        format!("{before:?} -> {now:?}")
    })
}

/// A replica votes for one candidate at most in each term.
///
/// # Errors
/// It changed its vote, or forgot it.
pub(crate) fn one_vote(before: &View, now: &View) -> CheckResult {
    let holds = before.term != now.term || before.vote == 0 || before.vote == now.vote;
    require("one vote in each term (Raft figure 2, votedFor)", holds, || format!("{before:?} -> {now:?}"))
}

/// The clock of a replica's sessions never goes back, and its log time only at a feature level that has returns.
///
/// # Errors
/// One of them decreased.
pub(crate) fn growing_log_time(before: &View, now: &View) -> CheckResult {
    let may_return = ringfort_resp::Rules::at(now.levels.0).returns_time();
    let holds =
        before.idle_clock_ms <= now.idle_clock_ms && (may_return || before.log_time_ms <= now.log_time_ms);
    require("the time of sessions never goes back", holds, || format!("{before:?} -> {now:?}"))
}

/// The feature level of a replica never falls, and its process knows it.
///
/// # Errors
/// It fell, or entries were executed that this version does not know.
pub(crate) fn known_level(before: &View, now: &View) -> CheckResult {
    let (level, known) = now.levels;
    require(
        "a state's feature level only rises, and is known",
        before.levels.0 <= level && level <= known,
        || format!("{before:?} -> {now:?}"),
    )
}

/// No replica leads a partition while its node's map, of feature level `map_level`, is below the oldest level that is served.
///
/// # Errors
/// One does, and could log entries of a level whose running rules are gone.
pub(crate) fn served_leader(now: &View, map_level: u16) -> CheckResult {
    let leads_partition = now.is_leader && now.group.partition().is_some();
    require(
        "a partition is led only at a level that is served",
        !leads_partition || map_level >= OLDEST_SERVED,
        || format!("{now:?} at level {map_level}"),
    )
}

/// A leader reads only from a state of a level that is served, or from one that no entry has changed. Call this when it has
/// answered a read.
///
/// # Errors
/// It has read from an older state.
pub(crate) fn served_read(now: &View) -> CheckResult {
    let holds = now.levels.0 >= OLDEST_SERVED || now.log_time_ms == 0;
    require("a leader reads only at a level that is served", holds, || format!("{now:?}"))
}

/// An entry that takes several turns is committed, counts as applied only when complete, and no snapshot starts partway
/// through it.
///
/// # Errors
/// A partly applied entry was treated as a complete state.
pub(crate) fn whole_entries(before: &View, now: &View) -> CheckResult {
    let is_same_entry = before.is_busy && before.applied == now.applied;
    let has_begun = now.snapshot.is_some() && now.snapshot != before.snapshot;
    let holds = !now.is_busy || (now.applied < now.commit && !(is_same_entry && has_begun));
    require("a state is that of whole entries", holds, || format!("{before:?} -> {now:?}"))
}

/// A replica does not lead while it replays its log.
///
/// # Errors
/// The replica leads during its replay.
pub(crate) fn replay_before_leading(v: &View, is_replaying: bool) -> CheckResult {
    require("a replica leads only after its replay", !(is_replaying && v.is_leader), || format!("{v:?}"))
}

/// No replica finds that another contradicts it, as long as none forgets its votes or acknowledgements.
///
/// # Errors
/// The replica has dropped a message for that reason.
pub(crate) fn no_false_divergence(group: &Group) -> CheckResult {
    require("replicas diverge only if one forgets", !group.was_contradicted(), || {
        format!("{:?}", View::of(group))
    })
}

/// A partition that has been without writes for a while holds no key or field that is past its expiry at the log time.
///
/// # Errors
/// The partition still holds `expired` such keys or fields.
pub(crate) fn expired_keys_removed(v: &View, expired: usize) -> CheckResult {
    require("expired keys are removed", expired == 0, || format!("{expired} in {v:?}"))
}

/// The partitions on a node exceed its memory budget by at most a tenth, plus `values_bytes`: the largest write of each
/// worker that leads one of them.
///
/// # Errors
/// They hold more.
pub(crate) fn within_budget(bytes: u64, budget: u64, values_bytes: u64) -> CheckResult {
    require("a node stays near its memory budget", bytes <= budget + budget / 10 + values_bytes, || {
        format!("{bytes} bytes with a budget of {budget} and values of {values_bytes}")
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::{SEEN, refuses};
    use super::*;

    #[test]
    fn replay_before_leading_refuses_a_leader_that_replays() {
        let follower = View { is_leader: false, ..SEEN };
        refuses(replay_before_leading(&follower, true), &[replay_before_leading(&SEEN, true)]);
    }

    #[test]
    fn expired_keys_removed_refuses_a_key_that_stays() {
        refuses(expired_keys_removed(&SEEN, 0), &[expired_keys_removed(&SEEN, 1)]);
    }

    #[test]
    fn ordered_indices_refuses_what_is_out_of_order() {
        let wrong = [View { applied: 21, ..SEEN }, View { commit: 23, ..SEEN }];
        refuses(ordered_indices(&SEEN), &wrong.map(|v| ordered_indices(&v)));
    }

    #[test]
    fn whole_entries_refuses_a_part_of_one() {
        let busy = View { is_busy: true, ..SEEN };
        let wrong = [View { applied: 20, ..busy }, View { snapshot: Some(18), ..busy }];
        let next = View { applied: 19, snapshot: Some(19), ..busy };
        refuses(whole_entries(&busy, &next), &wrong.map(|v| whole_entries(&busy, &v)));
    }

    #[test]
    fn within_budget_refuses_more_than_a_tenth_and_the_values() {
        refuses(within_budget(1_130, 1_000, 30), &[within_budget(1_131, 1_000, 30)]);
    }

    #[test]
    fn growing_state_refuses_what_goes_back() {
        let later = View { term: 6, commit: 21, applied: 21, ..SEEN };
        let wrong = [
            View { term: 4, ..SEEN },
            View { commit: 19, ..SEEN },
            View { applied: 17, ..SEEN },
            View { incarnation: 0, ..SEEN },
        ];
        refuses(growing_state(&SEEN, &later), &wrong.map(|v| growing_state(&SEEN, &v)));
    }

    #[test]
    fn one_vote_refuses_a_second_and_a_forgotten_vote() {
        let wrong = [View { vote: 2, ..SEEN }, View { vote: 0, ..SEEN }];
        let other_term = View { term: 6, vote: 2, ..SEEN };
        refuses(one_vote(&SEEN, &other_term), &wrong.map(|v| one_vote(&SEEN, &v)));
    }

    #[test]
    fn served_leader_refuses_a_leader_of_a_partition_with_an_old_map() {
        let leader = View { is_leader: true, group: ringfort_wire::GroupId(1), ..SEEN };
        refuses(served_leader(&leader, OLDEST_SERVED), &[served_leader(&leader, OLDEST_SERVED - 1)]);
    }

    #[test]
    fn served_read_refuses_a_state_with_old_entries() {
        let at = |level| View { levels: (level, OLDEST_SERVED), ..SEEN };
        refuses(served_read(&at(OLDEST_SERVED)), &[served_read(&at(OLDEST_SERVED - 1))]);
    }

    #[test]
    fn known_level_refuses_one_that_fell_and_one_that_is_not_known() {
        let at = |level, known| View { levels: (level, known), ..SEEN };
        refuses(
            known_level(&SEEN, &at(3, 3)),
            &[known_level(&SEEN, &at(1, 3)), known_level(&SEEN, &at(4, 3))],
        );
    }

    #[test]
    fn growing_log_time_refuses_an_earlier_time() {
        let returned = View { log_time_ms: 999, levels: (10, 10), ..SEEN };
        let wrong = [View { levels: (9, 10), ..returned }, View { idle_clock_ms: 499, ..returned }];
        refuses(growing_log_time(&SEEN, &returned), &wrong.map(|now| growing_log_time(&SEEN, &now)));
    }
}
