//! Raft's invariants among the replicas of a group: elections, logs, leases and changes of the members.

use super::{CheckResult, View, require};
use ringfort_engine::log::{LogEntry, Recovered};
use ringfort_engine::shard::membership::{Change, Membership};
use ringfort_engine::shard::raft::Promise;
use ringfort_ordered::OrderedMap;

/// At most one replica leads a group in each term. `first` is the first replica that was seen to lead in `v`'s term.
///
/// # Errors
/// The term has two leaders.
pub(crate) fn election_safety(v: &View, first: u64) -> CheckResult {
    let holds = !v.is_leader || v.replica == first;
    require("Election Safety (Raft figure 3)", holds, || {
        format!("replica {first} leads this term, too: {v:?}")
    })
}

/// A leader only appends to its log.
///
/// `before_term` is the term of the earlier view's last entry, and `now_term` the term at that index now, or `None` if
/// it was compacted. By Log Matching, that one entry vouches for all earlier ones.
///
/// # Errors
/// It replaced or removed an entry.
pub(crate) fn leader_append_only(
    before: &View,
    before_term: u64,
    now: &View,
    now_term: Option<u64>,
) -> CheckResult {
    let leads_on = before.is_leader && now.is_leader && before.term == now.term;
    let holds = !leads_on || (before.last <= now.last && now_term.is_none_or(|term| term == before_term));
    require("Leader Append-Only (Raft figure 3)", holds, || {
        format!("{before:?} with term {before_term} -> {now:?} with {now_term:?}")
    })
}

/// If two logs have an entry with the same index and term, it is the same entry and has the same predecessor. Each
/// argument is an entry and, if it is in the log, the previous entry's term.
///
/// # Errors
/// The entries or their predecessors differ.
pub(crate) fn log_matching(a: (&LogEntry, Option<u64>), b: (&LogEntry, Option<u64>)) -> CheckResult {
    let is_same_position = a.0.index == b.0.index && a.0.term == b.0.term;
    let is_same_before = a.1.is_none() || b.1.is_none() || a.1 == b.1;
    require("Log Matching (Raft figure 3)", !is_same_position || (a.0 == b.0 && is_same_before), || {
        format!("{a:?} and {b:?}")
    })
}

/// An entry that some replica knew to be committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Committed {
    /// The entry's index.
    pub(crate) index: u64,
    /// The entry's term.
    pub(crate) term: u64,
    /// Hash of the entry's data.
    pub(crate) hash: u64,
    /// The lowest term in which a replica knew it to be committed; it was committed in that term or before.
    pub(crate) known_in: u64,
}

/// A committed entry is in the log of every leader of a later term. `own_term` is the term at that index in `v`'s log,
/// or `None` if the index is compacted or past the end, which `v.last` distinguishes.
///
/// # Errors
/// The leader lacks the entry.
pub(crate) fn leader_completeness(v: &View, committed: &Committed, own_term: Option<u64>) -> CheckResult {
    let must_hold = v.is_leader && committed.known_in < v.term;
    let holds = committed.index <= v.last && own_term.is_none_or(|term| term == committed.term);
    require("Leader Completeness (Raft figure 3)", !must_hold || holds, || {
        format!("{committed:?} is at its place with term {own_term:?} in {v:?}")
    })
}

/// No two replicas commit different entries at one index, even across restarts.
///
/// # Errors
/// Two different entries were committed at one index.
pub(crate) fn state_machine_safety(theirs: &Committed, mine: &Committed) -> CheckResult {
    let holds = theirs.index != mine.index || (theirs.term, theirs.hash) == (mine.term, mine.hash);
    require("State Machine Safety (Raft figure 3)", holds, || format!("{theirs:?} and {mine:?}"))
}

/// Replicas that applied the same entries are in the same state: equal digests at index `applied`.
///
/// # Errors
/// The digests differ.
pub(crate) fn equal_states(applied: u64, theirs: u64, mine: u64) -> CheckResult {
    require("State Machine Safety (Raft figure 3), equal states", theirs == mine, || {
        format!("digests {theirs:016x} and {mine:016x} at entry {applied}")
    })
}

/// While one replica holds a lease, no other replica does, and none has committed anything in a later term.
///
/// `is_other_covering` says whether `other` holds a lease now, and `has_other_committed` whether it has committed an
/// entry as leader of its current term.
///
/// # Errors
/// A read under the lease may be stale.
pub(crate) fn exclusive_lease(
    holder: &View,
    other: &View,
    is_other_covering: bool,
    has_other_committed: bool,
) -> CheckResult {
    let has_committed_later = has_other_committed && other.is_leader && holder.term < other.term;
    let holds = !is_other_covering && !has_committed_later;
    require("a lease is exclusive (Ongaro's thesis, 6.4.1)", holds, || {
        format!("{holder:?} covers reads beside {other:?}")
    })
}

/// A vote or acknowledgement is sent only when what it promises is on disk. `disk` is what a restart would find after
/// the worst failure that the durability mode tolerates.
///
/// # Errors
/// A crash would break the promise.
pub(crate) fn kept_promise(promise: &Promise, disk: &Recovered) -> CheckResult {
    let hard = &disk.hard_state;
    let keeps_term = promise.term <= hard.term;
    let keeps_vote = promise.vote == 0 || hard.term > promise.term || hard.vote == promise.vote;
    let disk_term = term_in(disk, promise.index);
    let keeps_log = promise.index <= disk.last_index
        && (disk_term.is_none() || promise.index_term.is_none() || disk_term == promise.index_term);
    require("persisted before acknowledged (Raft figure 2)", keeps_term && keeps_vote && keeps_log, || {
        format!(
            "{promise:?}, but a crash would leave {hard:?}, entries up to {} ({disk_term:?} there)",
            disk.last_index
        )
    })
}

/// Term of a recovered entry; `None` if it is before the snapshot point.
pub(super) fn term_in(disk: &Recovered, index: u64) -> Option<u64> {
    if index == disk.mark.index {
        return Some(disk.mark.term);
    }
    let run = disk.terms.iter().rev().find(|(first, _)| *first <= index);
    run.filter(|_| disk.mark.index < index).map(|(_, term)| *term)
}

/// A committed entry is held by a majority of the voters; in a joint configuration, of both the old and the new ones.
/// `held` gives the last index that each replica acknowledged, or for the leader, has on disk.
///
/// # Errors
/// There is no such majority.
pub(crate) fn commit_quorum(members: &Membership, held: &OrderedMap<u64, u64>, commit: u64) -> CheckResult {
    let has_majority = |voters: &[u64]| {
        let holds = |id: &&u64| held.get(id).is_some_and(|&index| commit <= index);
        voters.is_empty() || voters.iter().filter(holds).count() * 2 > voters.len()
    };
    let holds = has_majority(&members.voters) && has_majority(&members.outgoing);
    require("a majority holds what is committed (Raft §5.3; joint: thesis 4.3)", holds, || {
        format!("{commit} is committed by {held:?} of {members:?}")
    })
}

/// Membership changes happen one at a time, alter voters only by joint consensus, and never come from an older map than
/// the last change did.
///
/// # Errors
/// The change is not allowed after `before`.
pub(crate) fn legal_change(before: &Membership, change: &Change, epoch: u64) -> CheckResult {
    require("one change of the members at a time (thesis 4.3)", before.allows(change, epoch), || {
        format!("{change:?} of the map at {epoch} after {before:?}")
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::{SEEN, refuses};
    use super::*;
    use bytes::Bytes;
    use ringfort_engine::log::HardState;

    #[test]
    fn election_safety_refuses_two_leaders_of_one_term() {
        refuses(election_safety(&SEEN, 1), &[election_safety(&SEEN, 2)]);
    }

    #[test]
    fn leader_append_only_refuses_a_shorter_and_an_altered_log() {
        let longer = View { last: 23, ..SEEN };
        let shorter = View { last: 21, ..SEEN };
        let wrong =
            [leader_append_only(&SEEN, 5, &shorter, None), leader_append_only(&SEEN, 5, &longer, Some(4))];
        refuses(leader_append_only(&SEEN, 5, &longer, Some(5)), &wrong);
        let follower = View { is_leader: false, ..shorter };
        assert_eq!(leader_append_only(&SEEN, 5, &follower, Some(6)), Ok(()), "a follower's log may be cut");
    }

    #[test]
    fn log_matching_refuses_other_data_and_another_past() {
        let entry =
            |data: &'static [u8], term| LogEntry { index: 7, term, kind: 0, data: Bytes::from_static(data) };
        let (a, b) = (entry(b"a", 5), entry(b"b", 5));
        let wrong = [log_matching((&a, Some(4)), (&b, Some(4))), log_matching((&a, Some(4)), (&a, Some(3)))];
        refuses(log_matching((&a, Some(4)), (&entry(b"b", 6), Some(3))), &wrong);
        assert_eq!(log_matching((&a, Some(4)), (&a, None)), Ok(()));
    }

    #[test]
    fn leader_completeness_refuses_a_leader_without_a_committed_entry() {
        let committed = Committed { index: 20, term: 3, hash: 9, known_in: 4 };
        let short = View { last: 19, ..SEEN };
        let wrong =
            [leader_completeness(&SEEN, &committed, Some(2)), leader_completeness(&short, &committed, None)];
        refuses(leader_completeness(&SEEN, &committed, Some(3)), &wrong);
        let late = Committed { known_in: 5, ..committed };
        assert_eq!(leader_completeness(&SEEN, &late, Some(2)), Ok(()), "it may have been committed later");
    }

    #[test]
    fn state_machine_safety_refuses_two_entries_at_one_index() {
        let a = Committed { index: 20, term: 3, hash: 9, known_in: 4 };
        let wrong = [Committed { term: 4, ..a }, Committed { hash: 8, ..a }];
        refuses(
            state_machine_safety(&a, &Committed { known_in: 9, ..a }),
            &wrong.map(|b| state_machine_safety(&a, &b)),
        );
    }

    #[test]
    fn equal_states_refuses_another_digest() {
        refuses(equal_states(16, 1, 1), &[equal_states(16, 1, 2)]);
    }

    #[test]
    fn exclusive_lease_refuses_a_second_holder_and_a_later_leader_that_commits() {
        let later = View { replica: 2, term: 6, ..SEEN };
        let wrong =
            [exclusive_lease(&SEEN, &later, true, false), exclusive_lease(&SEEN, &later, false, true)];
        refuses(exclusive_lease(&SEEN, &later, false, false), &wrong);
        assert_eq!(
            exclusive_lease(&later, &SEEN, false, true),
            Ok(()),
            "a former leader knows of old commits"
        );
    }

    #[test]
    fn kept_promise_refuses_what_a_crash_would_take_back() {
        let disk = Recovered {
            group: 1,
            identity: ringfort_engine::log::Identity::default(),
            hard_state: HardState { term: 5, vote: 2, commit: 0 },
            mark: ringfort_engine::log::SnapshotPoint { index: 10, term: 2, conf: Bytes::new() },
            last_index: 20,
            terms: vec![(11, 3), (18, 5)],
        };
        let promise = Promise { term: 5, vote: 2, index: 20, index_term: Some(5) };
        let wrong = [
            Promise { term: 6, vote: 0, ..promise },
            Promise { vote: 1, ..promise },
            Promise { index: 21, ..promise },
            Promise { index: 17, index_term: Some(4), ..promise },
            Promise { index: 10, index_term: Some(3), ..promise },
        ];
        refuses(kept_promise(&promise, &disk), &wrong.map(|p| kept_promise(&p, &disk)));
        let older = Promise { term: 4, vote: 1, index: 9, index_term: Some(1) };
        assert_eq!(
            kept_promise(&older, &disk),
            Ok(()),
            "a vote of a term that is over; an entry in the snapshot"
        );
    }

    #[test]
    fn commit_quorum_refuses_a_minority_of_either_configuration() {
        let held = |pairs: &[(u64, u64)]| pairs.iter().copied().collect::<OrderedMap<_, _>>();
        let simple = Membership::founded(&[1, 2, 3]);
        let joint = Membership { outgoing: vec![1, 2, 3], ..Membership::founded(&[1, 4, 5]) };
        let wrong = [
            commit_quorum(&simple, &held(&[(1, 9), (2, 8), (3, 8)]), 9),
            commit_quorum(&joint, &held(&[(1, 9), (4, 9), (5, 9)]), 9),
            commit_quorum(&joint, &held(&[(1, 9), (2, 9), (3, 9)]), 9),
        ];
        refuses(commit_quorum(&joint, &held(&[(1, 9), (2, 9), (5, 9)]), 9), &wrong);
        assert_eq!(commit_quorum(&simple, &held(&[(1, 9), (3, 9)]), 9), Ok(()));
    }

    #[test]
    fn legal_change_refuses_two_at_a_time_and_old_maps() {
        let before = Membership { epoch: 4, learners: vec![9], ..Membership::founded(&[1, 2, 3]) };
        let joint = Membership { outgoing: vec![1, 2, 3], ..before.clone() };
        let enter = Change::Enter { add: vec![9], remove: vec![3] };
        let wrong = [
            legal_change(&before, &enter, 3),
            legal_change(&joint, &enter, 4),
            legal_change(&joint, &Change::AddLearner(11), 4),
            legal_change(&joint, &Change::RemoveLearner(9), 4),
            legal_change(&before, &Change::AddLearner(3), 4),
            legal_change(&before, &Change::RemoveLearner(3), 4),
            legal_change(&before, &Change::Enter { add: vec![8], remove: vec![3] }, 4),
            legal_change(&before, &Change::Enter { add: vec![], remove: vec![1, 2, 3] }, 4),
            legal_change(&before, &Change::Leave, 4),
            legal_change(&before, &Change::Fence, 3),
            legal_change(&joint, &Change::Fence, 4),
        ];
        refuses(legal_change(&before, &enter, 4), &wrong);
        assert_eq!(legal_change(&joint, &Change::Leave, 4), Ok(()));
    }
}
