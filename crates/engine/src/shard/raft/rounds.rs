//! Takes from the engine what must be persisted, sent and applied, and reports back when that is done.
//!
//! This replaces the crate's `RawNode`, which copies every entry and allocates new vectors in every round.
//!
//! # Invariants
//! These are the invariants of the crate's `raw_node.rs`.
//! 1. A message is returned with the round that takes all entries and hard state that it may depend on. Only a
//!    leader's may be sent before that round is durable. ([`Raft::take_heartbeats`] takes those that depend on
//!    nothing new.)
//! 2. A new term or vote is returned for writing in the next round.
//! 3. Whatever the engine considers stable can be read from its storage: the snapshot, then the entries after it.
//! 4. Durability is reported to the engine in round order, with the term of the last entry, so that it can detect
//!    an entry that was replaced meanwhile. A snapshot voids the entries of earlier rounds.
//! 5. Entries are returned for applying once, in order, and only when they are committed **and** durable here. So
//!    none follows a snapshot that is not durable.
//! 6. A new leader has no entry or snapshot waiting for the disk, because its vote requests waited for them.

use super::convert::{from_raft, membership_of, take_from_raft};
use super::{GroupStorage, Membership, Message, Raft};
use crate::log::{HardState, LogEntry};
use raft::StateRole;
use ringfort_store::prefetch;
use smallvec::SmallVec;

/// Committed entries that are to be applied. A round rarely has more than two.
pub(crate) type Committed = SmallVec<[LogEntry; 2]>;

/// What one round asks of the caller, besides its messages, entries and reads.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Round {
    /// The number for [`Raft::persisted`], once entries and hard state are as durable as the mode requires.
    pub(crate) number: u64,
    /// A snapshot that was accepted (index, term): its state must be installed before anything else is applied.
    pub(crate) snapshot: Option<(u64, u64)>,
    /// Number of entries to append. [`Raft::entries_of`] lends them.
    entries_len: usize,
    pub(crate) hard_state: Option<HardState>,
    /// Whether the hard state has a new term or vote, and not only a new commit index.
    pub(crate) changes_term_or_vote: bool,
    /// Whether the round's messages must wait until it is durable.
    pub(crate) delays_messages: bool,
}

/// What earlier rounds have returned to the caller.
pub(super) struct Rounds {
    /// Number of the last round.
    number: u64,
    role_state: RoleState,
    commit_index: u64,
    /// Index of the last entry that was returned for applying, or is covered by a snapshot.
    handed_index: u64,
    /// The rounds with entries or a snapshot that are not durable yet.
    unpersisted: SmallVec<[Unpersisted; 1]>,
    committed_bytes_max: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct RoleState {
    role: StateRole,
    leader: u64,
    term: u64,
    vote: u64,
}

struct Unpersisted {
    number: u64,
    snapshot_index: Option<u64>,
    /// Index and term of the round's last entry.
    last_entry: Option<(u64, u64)>,
}

impl Round {
    /// Whether nothing must reach the log.
    pub(crate) fn is_empty(&self) -> bool {
        self.entries_len == 0 && self.hard_state.is_none() && self.snapshot.is_none()
    }
}

impl Rounds {
    pub(super) fn new(engine: &raft::Raft<GroupStorage>, applied: u64, committed_bytes_max: u64) -> Self {
        Self {
            number: 0,
            role_state: RoleState::of(engine),
            commit_index: engine.raft_log.committed,
            handed_index: applied,
            unpersisted: SmallVec::new(),
            committed_bytes_max,
        }
    }
}

impl RoleState {
    fn of(engine: &raft::Raft<GroupStorage>) -> Self {
        Self { role: engine.state, leader: engine.leader_id, term: engine.term, vote: engine.vote }
    }
}

impl Raft {
    /// Whether [`Raft::take_round`] would return a round.
    #[inline]
    pub(crate) fn has_ready(&self) -> bool {
        let has_any =
            self.commit_index() != self.rounds.commit_index || self.needs_round() || self.has_committed();
        // Unreadable entries stay unapplied, so they must not count as work again and again.
        has_any && !(self.is_stuck() && self.is_waiting)
    }

    /// Whether there is work other than applying entries.
    #[inline]
    fn needs_round(&self) -> bool {
        !self.engine.raft_log.unstable_entries().is_empty()
            || !self.engine.msgs.is_empty()
            || self.engine.store().is_send_wanted.get()
            || !self.engine.read_states.is_empty()
            || self.has_accepted_snapshot()
            || RoleState::of(&self.engine) != self.rounds.role_state
    }

    #[inline]
    fn has_committed(&self) -> bool {
        let handed = self.rounds.handed_index;
        handed < self.applicable_index()
            && !self.is_replaying
            && self.engine.raft_log.has_next_entries_since(handed)
    }

    /// The last entry that is committed, and durable here.
    pub(super) fn applicable_index(&self) -> u64 {
        self.commit_index().min(self.engine.raft_log.persisted)
    }

    /// Whether a snapshot was accepted that [`Raft::take_round`] has not returned yet.
    pub(crate) fn has_accepted_snapshot(&self) -> bool {
        self.engine.snap().is_some()
    }

    /// Takes the next round, if there is one, with its `committed` entries and its confirmed `reads` (context, index).
    ///
    /// [`Raft::take_messages`] and [`Raft::entries_of`] must follow before any other call on this replica. The round's
    /// entries are readable from then on; see [`Raft::persisted`].
    pub(crate) fn take_round(
        &mut self,
        committed: &mut Committed,
        reads: &mut Vec<(u64, u64)>,
    ) -> Option<Round> {
        if !self.has_ready() {
            return None;
        }
        let role_state = RoleState::of(&self.engine);
        let before = std::mem::replace(&mut self.rounds.role_state, role_state);
        if before.role != StateRole::Leader && self.is_leader() {
            assert!(
                self.rounds.unpersisted.is_empty(),
                "a replica was elected with a log that is not durable"
            );
        }
        self.rounds.number += 1;
        let number = self.rounds.number;
        // Take the snapshot first: it resets the log that the new entries extend.
        let snapshot = self.take_snapshot();
        self.take_applicable(committed);
        let entries_len = self.store_entries();
        if self.engine.store().is_send_wanted.take() {
            self.send_wanted_entries();
        }
        let store = self.engine.store();
        let last_entry = (entries_len != 0).then(|| (store.last_index, store.last_term()));
        let has_grown = snapshot.is_some() || last_entry.is_some();
        if has_grown {
            let snapshot_index = snapshot.map(|(index, _)| index);
            self.rounds.unpersisted.push(Unpersisted { number, snapshot_index, last_entry });
        }
        // A new commit index alone is not worth a write. But it is always written with entries, even if an earlier
        // round saw it: a replica that holds the end of a joint configuration must durably know that its start is
        // committed, or it might campaign with voters that are two changes old.
        let must_write = has_grown || (role_state.term, role_state.vote) != (before.term, before.vote);
        let state = HardState { term: role_state.term, vote: role_state.vote, commit: self.commit_index() };
        let hard_state = (must_write && state != self.hard_state).then_some(state);
        let changes_term_or_vote = hard_state
            .is_some_and(|new| (new.term, new.vote) != (self.hard_state.term, self.hard_state.vote));
        self.hard_state = hard_state.unwrap_or(self.hard_state);
        if !self.engine.read_states.is_empty() {
            let states = self.engine.read_states.drain(..);
            reads.extend(
                states.filter_map(|s| Some((u64::from_le_bytes(s.request_ctx.try_into().ok()?), s.index))),
            );
        }
        // A leader may replicate while it writes. Any other replica's messages promise what is on its disk.
        let delays_messages = !self.is_leader();
        self.is_waiting = !self.is_leader();
        if self.is_stuck() && self.is_leader() {
            // Step down so that another replica can lead. This one has applied no entry of its term, so it has answered
            // nobody.
            self.engine.become_follower(role_state.term, raft::INVALID_ID);
        }
        self.set_timeout();
        Some(Round { number, snapshot, entries_len, hard_state, changes_term_or_vote, delays_messages })
    }

    /// Takes the committed entries without a full round, if they are cached and there is no other work. Returns whether
    /// it did.
    #[inline]
    pub(crate) fn take_committed(&mut self, committed: &mut Committed) -> bool {
        let is_all = self.rounds.handed_index < self.applicable_index()
            && self.engine.store().is_cached(self.rounds.handed_index + 1)
            && !self.needs_round()
            && !self.is_replaying
            && !self.is_stuck();
        if is_all {
            self.take_applicable(committed);
        }
        is_all
    }

    /// Whether [`Raft::take_messages`] would return any message.
    pub(crate) fn has_messages(&self) -> bool {
        !self.engine.msgs.is_empty()
    }

    /// Takes the messages of the round that was just taken.
    pub(crate) fn take_messages(&mut self) -> impl Iterator<Item = Message> {
        self.drop_overtaking_appends();
        let reports = self.reports();
        self.engine.msgs.drain(..).map(move |inner| reports.add_to(inner))
    }

    /// Lends the entries of the round that was just taken, as the two slices of a ring buffer.
    #[inline(always)]
    pub(crate) fn entries_of(&self, round: &Round) -> [&[LogEntry]; 2] {
        self.engine.store().newest(round.entries_len)
    }

    /// Makes a snapshot that was accepted the start of the log; returns its index and term.
    fn take_snapshot(&mut self) -> Option<(u64, u64)> {
        let snapshot = self.engine.snap()?;
        let metadata = snapshot.get_metadata();
        let (index, term) = (metadata.index, metadata.term);
        assert!(self.rounds.handed_index <= index, "a snapshot is older than what was applied");
        self.rounds.handed_index = index;
        assert!(!self.has_committed(), "entries are to be applied behind a snapshot that is not durable");
        // The membership was validated when the message was decoded.
        let epoch = Membership::decode(&snapshot.data).ok().flatten().map_or(0, |m| m.epoch);
        self.membership = membership_of(metadata.get_conf_state(), epoch);
        self.engine.mut_store().install(index, term, self.membership.clone());
        self.engine.raft_log.stable_snap(index);
        self.installing = Some(index);
        Some((index, term))
    }

    /// Moves the engine's new entries to its storage; returns how many entries at the end of the log are to be written.
    fn store_entries(&mut self) -> usize {
        let log = &mut self.engine.raft_log;
        let count = log.unstable.entries.len();
        if let Some((index, term)) = log.unstable.entries.last().map(|last| (last.index, last.term)) {
            for entry in &mut log.unstable.entries {
                log.store.append(take_from_raft(entry));
            }
            log.stable_entries(index, term);
        }
        count
    }

    /// Puts the next entries to be applied into `committed`, which is empty. During a replay there are none.
    fn take_applicable(&mut self, committed: &mut Committed) {
        self.rounds.commit_index = self.commit_index();
        if !self.is_replaying {
            self.take_applicable_up_to(self.rounds.committed_bytes_max, committed);
        }
    }

    /// Puts about `bytes_max` of the next entries to be applied into `committed`, which is empty; at least one, if there is any.
    #[inline]
    pub(super) fn take_applicable_up_to(&mut self, bytes_max: u64, committed: &mut Committed) {
        debug_assert!(committed.is_empty(), "what was taken before is applied");
        let (handed, last) = (self.rounds.handed_index, self.applicable_index());
        if last <= handed {
            return;
        }
        let log = &self.engine.raft_log;
        if log.store.is_cached(handed + 1) {
            let replicated = self.replicated_index();
            self.engine.mut_store().hand_out(handed + 1..last + 1, bytes_max, replicated, committed);
        } else {
            committed
                .extend(log.next_entries_since(handed, Some(bytes_max)).into_iter().flatten().map(from_raft));
        }
        if let Some(last) = committed.last() {
            assert!(handed < last.index, "an entry was handed out twice");
            self.rounds.handed_index = last.index;
        }
    }

    /// Reports that all rounds up to `number` are as durable as the mode requires.
    pub(in crate::shard) fn persisted(&mut self, number: u64) {
        let (mut snapshot_index, mut last_entry) = (None, None);
        while let Some(round) = self.rounds.unpersisted.first().filter(|round| round.number <= number) {
            snapshot_index = round.snapshot_index.or(snapshot_index);
            // A round without entries has a snapshot, which voids the entries of earlier rounds.
            last_entry = round.last_entry;
            self.rounds.unpersisted.remove(0);
        }
        if let Some(index) = snapshot_index {
            self.engine.on_persist_snap(index);
        }
        if let Some((index, term)) = last_entry {
            self.engine.on_persist_entries(index, term);
            if self.is_replaying {
                // Drop them from the cache, where they would pile up during the replay. It reads them back when it gets
                // there.
                let persisted = self.engine.raft_log.persisted;
                self.engine.mut_store().uncache(persisted, 0);
            }
        }
        self.set_timeout();
    }

    /// Reports that all entries up to `index` are applied.
    pub fn applied(&mut self, index: u64) {
        if self.installing.is_some_and(|i| i <= index) {
            self.installing = None;
        }
        self.engine.commit_apply(index);
        let replicated = self.replicated_index();
        self.engine.mut_store().applied(index, replicated);
    }

    /// Keeps entries in memory that a round has returned, and that are applied only later. A campaign reads them.
    pub(in crate::shard) fn keep_cached(&mut self, entries: &[LogEntry]) {
        self.engine.mut_store().recache(entries);
    }

    /// The index up to which no follower needs this replica's entries, so that they need not stay in memory. A replica
    /// that becomes leader, or gets a new follower, reads them from disk.
    fn replicated_index(&self) -> u64 {
        if !self.is_leader() {
            return u64::MAX;
        }
        let followers = self.engine.prs().iter().filter(|(replica, _)| **replica != self.engine.id);
        followers.map(|(_, follower)| follower.matched).min().unwrap_or(u64::MAX)
    }

    /// Prefetches the parts of the entry cache that the next round uses.
    #[inline]
    pub(in crate::shard) fn prefetch(&self) {
        let (oldest, _) = self.engine.store().cache.as_slices();
        prefetch(oldest.as_ptr(), 2);
    }
}
