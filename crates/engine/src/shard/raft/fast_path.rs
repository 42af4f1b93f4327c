//! Replicates an entry without the `raft` crate while nothing unusual happens.
//!
//! With many partitions, most entries hold only a write or two, so an entry's own cost dominates. The crate builds a
//! message of several hundred bytes for each follower and each acknowledgement, and copies the entry into each of them
//! and into its unstable log. The fast path instead stores the entry once, and encodes messages straight from it.
//!
//! A [`FastMessage`] has the same bytes as the crate's message, so either side may use the crate instead. Each step
//! here checks that the crate would do nothing else, and otherwise leaves the step to the crate: after an election, for
//! a follower that lags, and during a snapshot or a transfer. A joint configuration stays on this path, so only the
//! crate may count a quorum.
//!
//! The one difference is that a follower acknowledges only the last of the entries that become durable together.

use super::{ENTRY_NORMAL, Message, Raft, convert};
use crate::log::LogEntry;
use bytes::Bytes;
use raft::eraftpb::{self, MessageType};
use raft::{INVALID_ID, INVALID_INDEX, Progress, ProgressState, StateRole};

/// Bytes of an encoded [`Message`] without context, snapshot and entries.
const HEAD_BYTES: usize = 82;
/// Bytes of an encoded entry without its data.
const ENTRY_HEAD_BYTES: usize = 21;

/// An append of one ordinary entry that follows an entry of the same term, or an acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FastMessage<'a> {
    pub(crate) to: u64,
    pub(crate) from: u64,
    term: u64,
    /// The index before the appended entry, or the index that is acknowledged.
    index: u64,
    commit: u64,
    /// The sender's [memory figure](Raft::set_memory_figures).
    pub(crate) memory_figure: u64,
    /// The data of the appended entry; `None` in an acknowledgement.
    pub(crate) data: Option<&'a [u8]>,
}

impl<'a> FastMessage<'a> {
    /// Reads an encoded [`Message`]. Returns `None` if it is of any other kind, or malformed.
    #[inline]
    pub(crate) fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (head, rest) = bytes.split_first_chunk::<HEAD_BYTES>()?;
        let number = |at: usize| head[at..].first_chunk().copied().map(u64::from_le_bytes);
        let entry = rest.split_first_chunk::<ENTRY_HEAD_BYTES>();
        let message = Self {
            to: number(1)?,
            from: number(9)?,
            term: number(17).filter(|&term| term != 0)?,
            index: number(33).filter(|&index| index != u64::MAX)?,
            commit: number(41)?,
            memory_figure: number(49)?,
            data: entry.map(|(_, data)| data),
        };
        // All other fields have fixed values, so compare them by encoding the message again.
        let has_entry_or_nothing = match entry {
            Some((entry_head, data)) => *entry_head == message.entry_head(data),
            None => rest.is_empty(),
        };
        (has_entry_or_nothing && head[0] == message.kind() as u8 && head[57..] == message.head()[57..])
            .then_some(message)
            .filter(|message| number(25) == Some(message.log_term()))
    }

    /// Appends the bytes that [`Message::encode`] would.
    #[inline]
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.head());
        if let Some(data) = self.data {
            out.extend_from_slice(&self.entry_head(data));
            out.extend_from_slice(data);
        }
    }

    /// Converts the message to its general form, which copies the entry.
    pub(crate) fn to_message(self) -> Message {
        let Self { to, from, term, index, commit, memory_figure, data } = self;
        let mut message = eraftpb::Message { to, from, term, index, commit, ..Default::default() };
        (message.msg_type, message.log_term) = (self.kind(), self.log_term());
        message.entries.extend(data.map(|data| convert::to_raft(self.entry(data))));
        Message { inner: message, memory_figure }
    }

    fn kind(&self) -> MessageType {
        if self.data.is_some() { MessageType::MsgAppend } else { MessageType::MsgAppendResponse }
    }

    fn log_term(&self) -> u64 {
        if self.data.is_some() { self.term } else { 0 }
    }

    fn entry(&self, data: &[u8]) -> LogEntry {
        let data = Bytes::copy_from_slice(data);
        LogEntry { index: self.index + 1, term: self.term, kind: ENTRY_NORMAL, data }
    }

    #[inline(always)]
    fn head(&self) -> [u8; HEAD_BYTES] {
        let numbers =
            [self.to, self.from, self.term, self.log_term(), self.index, self.commit, self.memory_figure];
        let mut head = [0; HEAD_BYTES];
        head[0] = self.kind() as u8;
        head[1..57].copy_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
        head[78] = u8::from(self.data.is_some()); // the count of entries
        head
    }

    #[inline(always)]
    fn entry_head(&self, data: &[u8]) -> [u8; ENTRY_HEAD_BYTES] {
        let mut head = [0; ENTRY_HEAD_BYTES];
        head[0] = ENTRY_NORMAL;
        head[1..9].copy_from_slice(&(self.index + 1).to_le_bytes());
        head[9..17].copy_from_slice(&self.term.to_le_bytes());
        head[17..].copy_from_slice(&(data.len() as u32).to_le_bytes());
        head
    }
}

impl Raft {
    /// Whether [`Raft::propose_fast`] may be called in place of [`Raft::propose`].
    #[inline]
    pub(in crate::shard) fn can_propose_fast(&self) -> bool {
        self.is_leader()
            && !self.is_transferring()
            && self.ends_in_current_term()
            && self.engine.prs().get(self.engine.id).is_some()
    }

    /// Appends an entry to the leader's log, and returns its index. [`Raft::replicate`] must follow.
    #[inline]
    pub(in crate::shard) fn propose_fast(&mut self, data: Vec<u8>) -> u64 {
        debug_assert!(self.can_propose_fast(), "the crate would do more than append the entry");
        let index = self.engine.store().last_index + 1;
        self.store_unwritten(LogEntry { index, term: self.term(), kind: ENTRY_NORMAL, data: data.into() });
        index
    }

    /// Passes the entry from [`Raft::propose_fast`] to `send`, for each follower that has been sent all earlier ones.
    /// The crate serves the other followers in the next round.
    #[inline]
    pub(in crate::shard) fn replicate(&mut self, mut send: impl FnMut(&FastMessage<'_>)) {
        let (own, index) = (self.replica(), self.last_index());
        debug_assert!(self.is_leader(), "only a leader replicates");
        debug_assert_eq!(
            self.engine.store().cache.back().map(|entry| entry.index),
            Some(index),
            "the entry that was just proposed is the last in the cache"
        );
        // An append that the crate has built may still wait for the round, and must not be overtaken.
        let is_in_order = self.engine.msgs.is_empty();
        let bytes = self.engine.store().cache.back().map_or(0, |entry| entry.data.len());
        let (mut ready, mut lagging) = (Replicas::new(), Replicas::new());
        for (&replica, follower) in self.engine.mut_prs().iter_mut().filter(|(replica, _)| **replica != own) {
            if self.bulk.contains(replica) {
                continue;
            }
            if is_in_order && expects(follower, index) && self.bulk.is_small(bytes, follower.ins.count()) {
                follower.update_state(index);
                ready.push(replica);
            } else {
                lagging.push(replica);
            }
        }
        let data = self.engine.store().cache.back().map(|entry| &entry.data[..]);
        let (term, commit, memory_figure) = (self.term(), self.commit_index(), self.memory_figures.0);
        for &to in &ready {
            send(&FastMessage { to, from: own, term, index: index - 1, commit, memory_figure, data });
        }
        lagging.iter().for_each(|&replica| self.engine.send_append(replica));
    }

    /// Handles a message like [`Raft::step`]. Returns `false`, and changes nothing, if only that can handle it.
    #[inline]
    pub(in crate::shard) fn step_fast(&mut self, message: &FastMessage<'_>) -> bool {
        let is_handled = message.term == self.term()
            && match message.data {
                Some(data) => self.take_append(message, data),
                None => self.take_acknowledgement(message),
            };
        self.is_waiting &= !is_handled;
        is_handled
    }

    fn take_append(&mut self, append: &FastMessage<'_>, data: &[u8]) -> bool {
        let is_next = self.leader_to_acknowledge() == Some(append.from)
            && self.ends_in_current_term()
            && append.index == self.engine.store().last_index
            && self.engine.pending_request_snapshot == INVALID_INDEX;
        if is_next {
            // The leader's lease relies on this reset.
            self.engine.election_elapsed = 0;
            self.store_unwritten(append.entry(data));
            self.rounds.owes_acknowledgement = true;
            let log = &mut self.engine.raft_log;
            log.committed = log.committed.max(append.commit.min(append.index + 1));
        }
        is_next
    }

    fn take_acknowledgement(&mut self, message: &FastMessage<'_>) -> bool {
        let last = self.last_index();
        if !self.is_leader() || self.is_transferring() || self.engine.should_bcast_commit() {
            return false;
        }
        // The acknowledgement of bulk needs a turn, which frees the window.
        if self.bulk.contains(message.from) {
            return false;
        }
        // Once a follower has been sent everything, its acknowledgement cannot cause another message.
        let is_current = |follower: &&mut Progress| expects(follower, last + 1) && message.index <= last;
        let Some(follower) = self.engine.mut_prs().get_mut(message.from).filter(is_current) else {
            return false;
        };
        follower.recent_active = true;
        follower.update_committed(message.commit);
        if follower.maybe_update(message.index) {
            follower.ins.free_to(message.index);
            if self.commit_index() < message.index {
                self.engine.maybe_commit();
            }
        }
        true
    }

    /// The acknowledgement of the durable entry at `index`, which has `term`.
    ///
    /// An entry of the current term can only have come from the current leader, so the logs match up to there. After a
    /// change of term nobody waits for the acknowledgement any longer.
    pub(super) fn acknowledgement(&self, index: u64, term: u64) -> Option<FastMessage<'static>> {
        let to = self.leader_to_acknowledge().filter(|_| term == self.term())?;
        let (from, commit, memory_figure) = (self.replica(), self.commit_index(), self.memory_figures.1);
        Some(FastMessage { to, from, term, index, commit, memory_figure, data: None })
    }

    /// Reports to the crate that the entries up to `index`, the last of which has `term`, are durable.
    pub(super) fn entries_persisted(&mut self, index: u64, term: u64) {
        let (own, commit) = (self.replica(), self.commit_index());
        // With several voters, a leader's own write commits nothing until a follower has the entry too.
        let is_ahead = self.is_leader()
            && self.membership.voters.len() > 1
            && self.engine.prs().iter().all(|(&replica, other)| replica == own || other.matched <= commit);
        if !is_ahead {
            self.engine.on_persist_entries(index, term);
        } else if self.engine.raft_log.maybe_persist(index, term)
            && let Some(progress) = self.engine.mut_prs().get_mut(own)
        {
            progress.maybe_update(index);
        }
    }

    fn leader_to_acknowledge(&self) -> Option<u64> {
        let leader = self.engine.leader_id;
        (self.engine.state == StateRole::Follower && leader != INVALID_ID).then_some(leader)
    }

    /// Whether the whole log is in the storage, none of it in the crate, and its last entry is of the current term.
    #[inline]
    fn ends_in_current_term(&self) -> bool {
        let log = &self.engine.raft_log;
        log.unstable.entries.is_empty()
            && log.unstable.snapshot.is_none()
            && log.store.last_term() == self.term()
    }

    /// Appends an entry straight to the storage. The next round returns it for writing.
    #[inline]
    fn store_unwritten(&mut self, entry: LogEntry) {
        debug_assert!(self.ends_in_current_term(), "the crate holds no entry that this one would pass");
        debug_assert_eq!(entry.index, self.last_index() + 1, "the fast path never replaces an entry");
        debug_assert_eq!(entry.term, self.term(), "the fast path appends only in the current term");
        self.rounds.first_unwritten.get_or_insert(entry.index);
        let log = &mut self.engine.raft_log;
        log.unstable.offset = entry.index + 1;
        log.store.append(entry);
    }
}

type Replicas = smallvec::SmallVec<[u64; 4]>;

/// Whether entries flow to a follower, and the one at `index` is to be sent next.
#[inline]
fn expects(follower: &Progress, index: u64) -> bool {
    follower.state == ProgressState::Replicate
        && follower.next_idx == index
        && follower.pending_request_snapshot == INVALID_INDEX
        && !follower.ins.full()
}

#[cfg(test)]
mod tests;
