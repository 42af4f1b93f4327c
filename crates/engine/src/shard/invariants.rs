//! The invariants of replicas, as functions. Each takes observations, and reports whether and how its invariant is
//! violated.
//!
//! They are pure and stateless. The simulator (`tests/sim/invariants.rs`) calls them on production replicas after every
//! step, and keeps the history that they need. Some are also debug assertions in [`Group`]. Each has a test that
//! violates it.
//!
//! | invariant | source |
//! | --- | --- |
//! | [`election_safety`], [`leader_append_only`], [`log_matching`], [`leader_completeness`], [`state_machine_safety`], [`equal_states`] | Raft (Ongaro and Ousterhout 2014), figure 3 |
//! | [`ordered_indices`], [`growing_state`], [`one_vote`] | Raft, figure 2 |
//! | [`kept_promise`], `written_before_acknowledged` | Raft, figure 2: "updated on stable storage before responding to RPCs" |
//! | [`synced_under_fsync`] | our own: `docs/internals/durability.md` |
//! | [`commit_quorum`] | Raft §5.3, §5.4.2; of a joint configuration: Ongaro's thesis, 4.3 |
//! | [`legal_change`] | Ongaro's thesis, 4.1 and 4.3; our own rule of epochs ([`super::membership`]) |
//! | [`exclusive_lease`] | Ongaro's thesis, 6.4.1; [`super::lease`] |
//! | [`current_read`] | Ongaro's thesis, 6.4: reads on a follower |
//! | [`growing_log_time`] | our own: expiry never runs backwards |
//! | [`whole_entries`] | our own: [`super::long`] |
//! | [`replay_before_leading`] | our own: a leader that replays would hold writes that another replica can serve |
//! | [`expired_keys_removed`] | our own: expired keys go although nobody reads them |
//! | [`known_level`] | our own: [`ringfort_wire::level`] |
//! | [`stable_reply`], [`growing_session`] | RIFL (Lee et al. 2015), §3: a completion record is found again for every retry |
//! | [`answered_request`] | our own: a request holds its link's credit until it is answered |
//! | [`bounded_replies`] | our own: replies that a partition keeps cannot exhaust a replica |
//! | [`within_budget`] | our own: any partition may use a node's free memory, but all together keep its budget |
//! | [`whole_transactions`], [`unchanged_watch`], [`needless_abort`] | what Redis promises of EXEC and WATCH |
//! | [`undone_runs`] | a script or EXEC that meets a limit changes nothing |
//! | [`local_primary_order`], [`global_primary_order`], [`primary_integrity`] | ZAB (Junqueira, Reed and Serafini 2011) |
//! | [`client_order`], [`connection_order`] | what Redis promises of a pipeline |
//! | `commit_order` | what Redis promises of PUBLISH in scripts and transactions: `docs/internals/message-order.md` |
//! | [`growing_token`] | fencing tokens: the sequencers of Chubby (Burrows 2006) |
//! | [`kept_acceptance`] | our own: what `acknowledge leader` promises |
//! | [`changed_by_import_alone`], [`follows_as_mapped`] | a Redis replica, which leaves expiry to its primary |
//! | `complete_import`, `one_side_writes`, `whole_batches`, `source_resumes` | our own: `docs/internals/following.md` |
//! | `steady_terms`, `within_window` | our own: `docs/internals/bulk.md` |
//! | `known_history` | our own: `docs/internals/histories.md` |
//! | [`growing_map`], [`minted_once`], `separate_successor` | our own: the meta group's map |
//! | [`held_slots_rest`], [`one_outcome`], [`nothing_left`] | two-phase commit with strict two-phase locking (Bernstein et al. 1987, 3.5 and 7.3) |
//! | [`undivided_transactions`], [`exact_backup`] | our own: `docs/internals/backup.md` |
//! | `lowest_tier_leads`, `transfers_end` | our own: `docs/internals/leaders.md` |
//! | `slow_node_leads_nothing`, `few_useless_moves`, `rarer_relapses`, `no_ignored_transfer` | our own: `docs/internals/slow-nodes.md` |
//! | `one_owner`, `whole_children`, `durable_child`, `split_ends` | our own: `docs/internals/splits.md` |
//! | `one_incarnation_serves`, `no_old_value`, `tokens_outlast_a_loss` | leases (Gray and Cheriton 1989): `docs/internals/lost-partitions.md` |
//! | `renewed_holds_live` | our own: `docs/internals/long-holds.md` |
//! | [`one_place`] | what Redis promises of LMOVE, SMOVE and RENAME |
//! | [`run_as_tried`], [`unchanged_elsewhere`], [`ascending_waits`], [`nothing_returns`], `one_moment` | our own: `docs/internals/distributed-transactions.md` |

mod acceptance;
mod backups;
mod bulk;
mod distributed;
mod durability;
mod fitness;
mod following;
mod leaders;
mod locks;
mod lost;
mod messages;
mod order;
mod reads;
mod splits;
pub(crate) mod succession;

pub use acceptance::{Assurance, kept_acceptance};
pub use backups::{exact_backup, undivided_transactions};
pub use distributed::{
    HoldView, ascending_waits, held_slots_rest, nothing_left, nothing_returns, one_outcome, one_place,
    run_as_tried, unchanged_elsewhere,
};
pub use durability::synced_under_fsync;
pub use following::{changed_by_import_alone, follows_as_mapped, keeps_its_databases};
pub use locks::{TokenUse, growing_token};
pub use order::{
    Proposal, client_order, global_primary_order, leader_reads, local_primary_order, primary_integrity,
};
pub use reads::current_read;

/// Invariants for the simulator that are not offered to other programs.
#[doc(hidden)]
pub mod internal {
    pub use super::bulk::{steady_terms, within_window};
    pub use super::distributed::{held_digest, one_moment, renewed_holds_live, waiting_writes};
    pub use super::durability::written_before_acknowledged;
    pub use super::fitness::{
        few_useless_moves, no_ignored_transfer, rarer_relapses, slow_node_leads_nothing,
    };
    pub use super::following::{
        complete_import, known_history, one_side_writes, source_resumes, whole_batches,
    };
    pub use super::leaders::{lowest_tier_leads, transfers_end};
    pub use super::lost::{no_old_value, one_incarnation_serves, tokens_outlast_a_loss};
    pub use super::messages::commit_order;
    pub use super::splits::{durable_child, one_owner, split_ends, whole_children};
}

use super::machine::{PARTITION_REPLY_BYTES_MAX, SessionBytes};
use super::membership::{Change, Membership};
use super::{Group, Machine};
use crate::log::{LogEntry, Recovered};
use ringfort_wire::{ClusterMap, GroupId};
use std::collections::BTreeMap;

/// A violated invariant.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{law}: {what}")]
pub struct Violation {
    /// The invariant's name and source.
    pub law: &'static str,
    /// What was observed.
    pub what: String,
}

/// The result of checking an invariant.
pub type CheckResult = Result<(), Violation>;

fn require(law: &'static str, holds: bool, what: impl FnOnce() -> String) -> CheckResult {
    if holds { Ok(()) } else { Err(Violation { law, what: what() }) }
}

/// The observable state of one replica at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct View {
    /// The group.
    pub group: GroupId,
    /// The group's incarnation.
    pub incarnation: u32,
    /// The replica.
    pub replica: u64,
    /// Current term.
    pub term: u64,
    /// The replica that it voted for in this term; 0 if none.
    pub vote: u64,
    /// Whether it leads.
    pub is_leader: bool,
    /// Last committed entry.
    pub commit: u64,
    /// Last applied entry.
    pub applied: u64,
    /// Last entry.
    pub last: u64,
    /// Time of the last applied entry, ms since 1970.
    pub log_time_ms: u64,
    /// Feature level of the state, and the newest that the process knows.
    pub levels: (u16, u16),
    /// Whether the entry after `applied` is partly applied.
    pub is_busy: bool,
    /// Index of the snapshot that is being written.
    pub snapshot: Option<u64>,
}

impl View {
    /// The current view of `group`.
    pub fn of(group: &Group) -> Self {
        let raft = group.raft();
        Self {
            group: group.id(),
            incarnation: group.incarnation(),
            replica: raft.replica(),
            term: raft.term(),
            vote: raft.vote(),
            is_leader: raft.is_leader(),
            commit: raft.commit_index(),
            applied: raft.applied_index(),
            last: raft.last_index(),
            log_time_ms: match group.machine() {
                Machine::Partition(m) => m.log_time_ms(),
                Machine::Meta(_) => 0,
            },
            levels: (group.machine().level(), group.known_level()),
            is_busy: group.long.turns.is_stopped(),
            snapshot: group.snapshots.index_in_progress(),
        }
    }
}

/// `applied <= commit <= last`.
///
/// # Errors
/// The indexes are out of order.
pub fn ordered_indices(v: &View) -> CheckResult {
    let holds = v.applied <= v.commit && v.commit <= v.last;
    require("applied <= commit <= last (Raft figure 2)", holds, || format!("{v:?}"))
}

/// While a replica runs, its term, commit index, applied index and incarnation never decrease.
///
/// # Errors
/// One of them decreased.
pub fn growing_state(before: &View, now: &View) -> CheckResult {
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
pub fn one_vote(before: &View, now: &View) -> CheckResult {
    let holds = before.term != now.term || before.vote == 0 || before.vote == now.vote;
    require("one vote in each term (Raft figure 2, votedFor)", holds, || format!("{before:?} -> {now:?}"))
}

/// The log time of a replica never goes back.
///
/// # Errors
/// Log time decreased.
pub fn growing_log_time(before: &View, now: &View) -> CheckResult {
    let holds = before.log_time_ms <= now.log_time_ms;
    require("log time never goes back", holds, || format!("{before:?} -> {now:?}"))
}

/// The feature level of a replica never falls, and its process knows it.
///
/// # Errors
/// It fell, or entries were executed that this version does not know.
pub fn known_level(before: &View, now: &View) -> CheckResult {
    let (level, known) = now.levels;
    require(
        "a state's feature level only rises, and is known",
        before.levels.0 <= level && level <= known,
        || format!("{before:?} -> {now:?}"),
    )
}

/// An entry that takes several turns is committed, counts as applied only when complete, and no snapshot starts partway
/// through it.
///
/// # Errors
/// A partly applied entry was treated as a complete state.
pub fn whole_entries(before: &View, now: &View) -> CheckResult {
    let is_same_entry = before.is_busy && before.applied == now.applied;
    let has_begun = now.snapshot.is_some() && now.snapshot != before.snapshot;
    let holds = !now.is_busy || (now.applied < now.commit && !(is_same_entry && has_begun));
    require("a state is that of whole entries", holds, || format!("{before:?} -> {now:?}"))
}

/// A replica does not lead while it replays its log.
///
/// # Errors
/// The replica leads during its replay.
pub fn replay_before_leading(v: &View, is_replaying: bool) -> CheckResult {
    require("a replica leads only after its replay", !(is_replaying && v.is_leader), || format!("{v:?}"))
}

/// A partition that has been without writes for a while holds no key or field that is past its expiry at the log time.
///
/// # Errors
/// The partition still holds `expired` such keys or fields.
pub fn expired_keys_removed(v: &View, expired: usize) -> CheckResult {
    require("expired keys are removed", expired == 0, || format!("{expired} in {v:?}"))
}

/// The partitions on a node exceed its memory budget by at most a tenth, plus `values_bytes`: the largest write of each
/// worker that leads one of them.
///
/// # Errors
/// They hold more.
pub fn within_budget(bytes: u64, budget: u64, values_bytes: u64) -> CheckResult {
    require("a node stays near its memory budget", bytes <= budget + budget / 10 + values_bytes, || {
        format!("{bytes} bytes with a budget of {budget} and values of {values_bytes}")
    })
}

/// Transactions are atomic: two counters that are only ever incremented together in a transaction are equal inside
/// every EXEC.
///
/// # Errors
/// The counters differ.
pub fn whole_transactions(one: u64, other: u64) -> CheckResult {
    require("a transaction is executed whole or not at all", one == other, || format!("{one} beside {other}"))
}

/// A script or EXEC that a limit has ended leaves no trace. `is_seen` says whether a client has read a value that such
/// runs write, and that every run which finishes overwrites.
///
/// # Errors
/// The value was read.
pub fn undone_runs(is_seen: bool) -> CheckResult {
    require("a run that meets a limit changes nothing", !is_seen, || "a client has read its write".to_owned())
}

/// A script that was loaded, or evaluated in the same partition, is never answered NOSCRIPT. Call this on a NOSCRIPT
/// reply.
///
/// # Errors
/// The script had been acknowledged.
pub fn kept_scripts(was_acknowledged: bool) -> CheckResult {
    require("a script lasts like data", !was_acknowledged, || "NOSCRIPT".to_owned())
}

/// Neither a late copy of a change nor a partition that lags brings replaced code back.
///
/// # Errors
/// Older code was seen.
pub fn current_functions(is_current: bool) -> CheckResult {
    require("replaced functions stay replaced", is_current, || "older code".to_owned())
}

/// An EXEC that succeeds finds in the watched keys what was read there after WATCH.
///
/// # Errors
/// The EXEC found other values.
pub fn unchanged_watch(read: &[u64], found: &[u64]) -> CheckResult {
    require("no EXEC succeeds over a changed key", read == found, || format!("{read:?} -> {found:?}"))
}

/// From [`ringfort_wire::level::BOUNDS`] on, an EXEC is not aborted while its watched keys are untouched. Call this on a
/// nil reply to an EXEC whose WATCH succeeded recently at that level.
///
/// # Errors
/// No write can have changed a watched key.
pub fn needless_abort(may_have_changed: bool) -> CheckResult {
    require("only a change of a watched key aborts EXEC", may_have_changed, || "nil".to_owned())
}

/// Under `pipeline-order connection`, one linearization keeps the order of every connection, over all keys. `position` is
/// the place of a connection's next command among the commands on its key, and `least..=most` are the places that may come
/// next there.
///
/// # Errors
/// The command cannot come next. If that is so for every connection, some command overtook an earlier one.
pub fn connection_order(position: u64, least: u64, most: u64) -> CheckResult {
    require("a connection's commands take effect in its order", (least..=most).contains(&position), || {
        format!("position {position} is outside {least}..={most}")
    })
}

/// At most one replica leads a group in each term. `first` is the first replica that was seen to lead in `v`'s term.
///
/// # Errors
/// The term has two leaders.
pub fn election_safety(v: &View, first: u64) -> CheckResult {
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
pub fn leader_append_only(before: &View, before_term: u64, now: &View, now_term: Option<u64>) -> CheckResult {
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
pub fn log_matching(a: (&LogEntry, Option<u64>), b: (&LogEntry, Option<u64>)) -> CheckResult {
    let is_same_position = a.0.index == b.0.index && a.0.term == b.0.term;
    let is_same_before = a.1.is_none() || b.1.is_none() || a.1 == b.1;
    require("Log Matching (Raft figure 3)", !is_same_position || (a.0 == b.0 && is_same_before), || {
        format!("{a:?} and {b:?}")
    })
}

/// An entry that some replica knew to be committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Committed {
    /// Its index.
    pub index: u64,
    /// Its term.
    pub term: u64,
    /// Hash of its data.
    pub hash: u64,
    /// The lowest term in which a replica knew it to be committed; it was committed in that term or before.
    pub known_in: u64,
}

/// A committed entry is in the log of every leader of a later term. `own_term` is the term at that index in `v`'s log,
/// or `None` if the index is compacted or past the end, which `v.last` distinguishes.
///
/// # Errors
/// The leader lacks the entry.
pub fn leader_completeness(v: &View, committed: &Committed, own_term: Option<u64>) -> CheckResult {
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
pub fn state_machine_safety(theirs: &Committed, mine: &Committed) -> CheckResult {
    let holds = theirs.index != mine.index || (theirs.term, theirs.hash) == (mine.term, mine.hash);
    require("State Machine Safety (Raft figure 3)", holds, || format!("{theirs:?} and {mine:?}"))
}

/// Replicas that applied the same entries are in the same state: equal digests at index `applied`.
///
/// # Errors
/// The digests differ.
pub fn equal_states(applied: u64, theirs: u64, mine: u64) -> CheckResult {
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
pub fn exclusive_lease(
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

/// What a message promises about its sender's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Promise {
    /// The sender will never act in an earlier term.
    pub term: u64,
    /// It will vote for nobody else in this term; 0 = it did not vote.
    pub vote: u64,
    /// It holds the leader's log up to this index; 0 = it says nothing of its log.
    pub index: u64,
    /// Term of that entry, when it is known.
    pub index_term: Option<u64>,
}

/// A vote or acknowledgement is sent only when what it promises is on disk. `disk` is what a restart would find after
/// the worst failure that the durability mode tolerates.
///
/// # Errors
/// A crash would break the promise.
pub fn kept_promise(promise: &Promise, disk: &Recovered) -> CheckResult {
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
fn term_in(disk: &Recovered, index: u64) -> Option<u64> {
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
pub fn commit_quorum(members: &Membership, held: &BTreeMap<u64, u64>, commit: u64) -> CheckResult {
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
pub fn legal_change(before: &Membership, change: &Change, epoch: u64) -> CheckResult {
    let fits = match change {
        Change::AddLearner(id) => !before.is_joint() && !before.contains(*id),
        Change::RemoveLearner(id) => !before.is_joint() && before.learners.contains(id),
        Change::Enter { add, remove } => {
            let stays = before.voters.iter().filter(|id| !remove.contains(id)).count();
            !before.is_joint()
                && add.iter().all(|id| before.learners.contains(id))
                && remove.iter().all(|id| before.voters.contains(id))
                && stays + add.len() > 0
        }
        Change::Leave => before.is_joint(),
        Change::Fence => !before.is_joint(),
    };
    require("one change of the members at a time (thesis 4.3)", fits && before.epoch <= epoch, || {
        format!("{change:?} of the map at {epoch} after {before:?}")
    })
}

/// A write of a session has exactly one reply, on every replica and forever. `first` and `now` are hashes of replies
/// that were stored or sent.
///
/// # Errors
/// The replies differ.
pub fn stable_reply(session: u64, seq: u64, first: u64, now: u64) -> CheckResult {
    require("a write has one reply (RIFL §3)", first == now, || {
        format!("write {seq} of session {session} was answered in two ways: {first:016x} and {now:016x}")
    })
}

/// A node answers every request for as long as its link lasts, even if the replica that took the request has been removed.
/// `waited_us` is the age of an unanswered request, at a time when all has been healthy for `healthy_us`.
///
/// # Errors
/// The request has waited for all that time, so its sender never gets the credit back.
pub fn answered_request(waited_us: u64, healthy_us: u64) -> CheckResult {
    require("every request is answered", waited_us < healthy_us, || format!("one has waited {waited_us} µs"))
}

/// On one replica, a session's last executed sequence number never decreases.
///
/// # Errors
/// It went back: writes would be executed again.
pub fn growing_session(session: u64, before: u64, now: u64) -> CheckResult {
    require("the numbers of a session only grow (RIFL §3)", before <= now, || {
        format!("session {session}: {before} -> {now}")
    })
}

/// A session executes a write only while its replies are below its bound, and a replica holds a bounded number of bytes beyond
/// those of its largest session. This holds of replies that were made at [`ringfort_wire::level::BOUNDS`] or later.
///
/// # Errors
/// A session or the partition keeps more.
pub fn bounded_replies(sessions: &[SessionBytes]) -> CheckResult {
    let held = || sessions.iter().map(|session| session.held);
    let holds = sessions.iter().all(|session| session.before_newest < session.bound)
        && held().sum::<usize>() - held().max().unwrap_or(0) <= PARTITION_REPLY_BYTES_MAX;
    require("kept replies are bounded in bytes", holds, || format!("{sessions:?}"))
}

/// A later map is consistent with an earlier one: counters never decrease, and fixed properties never change. Two maps
/// of one epoch are identical.
///
/// # Errors
/// They contradict each other.
pub fn growing_map(before: &ClusterMap, now: &ClusterMap) -> CheckResult {
    let keeps = |g: GroupId| match (before.group(g), now.group(g)) {
        (Some(a), Some(b)) => a.incarnation <= b.incarnation,
        _ => false,
    };
    let holds = before.epoch <= now.epoch
        && (before.epoch < now.epoch || before == now)
        && before.next_replica <= now.next_replica
        && now.descends_from(before)
        && before.cluster_id == now.cluster_id
        && before.all_groups().all(|(id, _)| keeps(id));
    require("the map only grows: epoch, replica ids, incarnations", holds, || {
        format!("epoch {} -> {}: {before:?} -> {now:?}", before.epoch, now.epoch)
    })
}

/// A replica id is assigned once: it never names two replicas, and never returns after it was retired.
///
/// # Errors
/// An id was assigned twice.
pub fn minted_once(before: &ClusterMap, now: &ClusterMap) -> CheckResult {
    let seats = |map: &ClusterMap| -> Vec<(u64, GroupId, String)> {
        let of = |(id, group): (GroupId, &ringfort_wire::map::MapGroup)| {
            group.peers().map(|s| (s.replica, id, s.node.0.clone())).collect::<Vec<_>>()
        };
        map.all_groups().flat_map(of).collect()
    };
    let (mut old, mut new) = (seats(before), seats(now));
    old.sort();
    new.sort();
    let twice = new.windows(2).find(|pair| pair[0].0 == pair[1].0).map(|pair| pair[0].0);
    let again = new.iter().find(|seat| seat.0 < before.next_replica && old.binary_search(seat).is_err());
    let beyond = new.iter().find(|seat| seat.0 >= now.next_replica);
    require("a replica id is given once", twice.is_none() && again.is_none() && beyond.is_none(), || {
        format!("epoch {} -> {}: {twice:?} {again:?} {beyond:?}", before.epoch, now.epoch)
    })
}

pub use crate::compat::invariants::*;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::HardState;
    use bytes::Bytes;
    use ringfort_cluster::internal::samples::sample_map;

    pub(super) const SEEN: View = View {
        group: GroupId(1),
        incarnation: 1,
        replica: 1,
        term: 5,
        vote: 1,
        is_leader: true,
        commit: 20,
        applied: 18,
        last: 22,
        log_time_ms: 1000,
        levels: (2, 3),
        is_busy: false,
        snapshot: None,
    };

    /// Asserts that an invariant holds for `right`, and is violated in each case of `wrong`.
    pub(super) fn refuses(right: CheckResult, wrong: &[CheckResult]) {
        assert_eq!(right, Ok(()));
        for (n, result) in wrong.iter().enumerate() {
            assert!(result.is_err(), "case {n} passes");
        }
    }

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
    fn the_laws_of_transactions_refuse_a_half_and_a_changed_key() {
        refuses(whole_transactions(3, 3), &[whole_transactions(4, 3)]);
        refuses(undone_runs(false), &[undone_runs(true)]);
        refuses(unchanged_watch(&[1, 2], &[1, 2]), &[unchanged_watch(&[1, 2], &[1, 3])]);
    }

    #[test]
    fn needless_abort_refuses_an_abort_without_a_change() {
        refuses(needless_abort(true), &[needless_abort(false)]);
    }

    #[test]
    fn connection_order_refuses_an_early_and_a_late_command() {
        refuses(connection_order(5, 5, 5), &[connection_order(4, 5, 5), connection_order(6, 5, 5)]);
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
    fn known_level_refuses_one_that_fell_and_one_that_is_not_known() {
        let at = |level, known| View { levels: (level, known), ..SEEN };
        refuses(
            known_level(&SEEN, &at(3, 3)),
            &[known_level(&SEEN, &at(1, 3)), known_level(&SEEN, &at(4, 3))],
        );
    }

    #[test]
    fn growing_log_time_refuses_an_earlier_time() {
        let earlier = View { log_time_ms: 999, ..SEEN };
        refuses(growing_log_time(&SEEN, &SEEN), &[growing_log_time(&SEEN, &earlier)]);
    }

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
            identity: crate::log::Identity::default(),
            hard_state: HardState { term: 5, vote: 2, commit: 0 },
            mark: crate::log::SnapshotPoint { index: 10, term: 2, conf: Bytes::new() },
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
        let held = |pairs: &[(u64, u64)]| pairs.iter().copied().collect::<BTreeMap<_, _>>();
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

    #[test]
    fn answered_request_refuses_one_that_outlasts_the_faults() {
        refuses(answered_request(1, 2), &[answered_request(2, 2)]);
    }

    #[test]
    fn stable_reply_refuses_a_second_reply() {
        refuses(stable_reply(1, 2, 3, 3), &[stable_reply(1, 2, 3, 4)]);
    }

    #[test]
    fn bounded_replies_refuses_a_session_and_a_partition_that_keep_too_much() {
        let session =
            SessionBytes { session: 1, before_newest: 9, held: PARTITION_REPLY_BYTES_MAX, bound: 10 };
        let wrong = [
            bounded_replies(&[SessionBytes { before_newest: 10, ..session }]),
            bounded_replies(&[session; 3]),
        ];
        refuses(bounded_replies(&[session; 2]), &wrong);
    }

    #[test]
    fn growing_session_refuses_a_lower_number() {
        refuses(growing_session(1, 2, 2), &[growing_session(1, 2, 1)]);
    }

    #[test]
    fn growing_map_refuses_what_goes_back_and_two_maps_of_one_epoch() {
        let map = ClusterMap { epoch: 4, next_replica: 100, ..sample_map() };
        let mut next = ClusterMap { epoch: 5, ..map.clone() };
        next.groups[3].incarnation += 1;
        let mut back = ClusterMap { epoch: 6, ..map.clone() };
        back.groups[3].incarnation = map.groups[3].incarnation;
        let wrong = [
            growing_map(&next, &map),
            growing_map(&map, &ClusterMap { next_replica: 99, epoch: 5, ..map.clone() }),
            growing_map(&map, &ClusterMap { next_replica: 101, ..map.clone() }),
            growing_map(&next, &back),
        ];
        refuses(growing_map(&map, &next), &wrong);
    }

    #[test]
    fn minted_once_refuses_an_id_that_comes_back_or_stands_twice() {
        let map = sample_map();
        let next = || ClusterMap { epoch: map.epoch + 1, ..map.clone() };
        let mut fresh = next();
        fresh.groups[0].seats[0].replica = map.next_replica;
        fresh.next_replica += 1;
        let mut again = ClusterMap { next_replica: map.next_replica + 5, ..next() };
        again.groups[0].seats[0].replica = map.next_replica;
        let before_again = ClusterMap { next_replica: map.next_replica + 1, ..map.clone() };
        let mut twice = next();
        twice.groups[0].seats[0].replica = twice.groups[1].seats[0].replica;
        let mut beyond = next();
        beyond.groups[0].seats[0].replica = map.next_replica + 7;
        let wrong =
            [minted_once(&before_again, &again), minted_once(&map, &twice), minted_once(&map, &beyond)];
        refuses(minted_once(&map, &fresh), &wrong);
    }
}
