//! The `raft` crate's `Storage` trait, implemented over a group's log.

use super::convert::{conf_state, to_raft};
use super::{Committed, EntryReader, Membership};
use crate::log::LogEntry;
use raft::eraftpb;
use raft::{GetEntriesContext, RaftState, Storage, StorageError};
use std::cell::Cell;
use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;

/// The log as the engine reads it: positions and terms in memory, recent entries cached, older ones on disk.
pub(super) struct GroupStorage {
    pub(super) group: u16,
    pub(super) conf: eraftpb::ConfState,
    pub(super) hard_state: eraftpb::HardState,
    pub(super) mark_index: u64,
    pub(super) mark_term: u64,
    pub(super) last_index: u64,
    /// First index and term of each run of entries with the same term.
    pub(super) terms: Vec<(u64, u64)>,
    /// A copy of the last of `terms`, which saves every entry a cache miss.
    pub(super) last_run: Option<(u64, u64)>,
    pub(super) cache: VecDeque<LogEntry>,
    pub(super) cache_bytes: usize,
    pub(super) cache_bytes_max: usize,
    pub(super) reader: Rc<dyn EntryReader>,
    /// Index, term and members of the snapshot on disk.
    pub(super) snapshot: Option<(u64, u64, Membership)>,
    pub(super) snapshot_wanted: Cell<bool>,
    /// Whether the crate gets entries for a follower, and whether it has asked in vain; see [`super::bulk`].
    pub(super) may_send: bool,
    pub(super) is_send_wanted: Cell<bool>,
    /// First index of the last range that a follower needed and that could not be read from disk; 0 if none. The
    /// follower gets a snapshot that covers it.
    pub(super) unreadable: Cell<u64>,
    /// First committed index that this replica must apply and cannot read from disk; 0 if none. It applies nothing more
    /// until the read succeeds or a snapshot arrives.
    pub(super) stuck: Cell<u64>,
    /// The last entry that is applied.
    pub(super) applied: u64,
    /// Log size up to which an empty replica is sent the log instead of a snapshot.
    pub(super) seed_log_bytes: u64,
}

impl GroupStorage {
    /// Appends an entry, replacing any entries from its index on.
    #[inline]
    pub(super) fn append(&mut self, entry: LogEntry) {
        assert!(entry.index > self.mark_index, "an entry before the log's start was appended");
        assert!(entry.index <= self.last_index + 1, "a gap in the log was appended");
        if entry.index <= self.unreadable.get() {
            self.unreadable.set(0);
        }
        if entry.index <= self.last_index || self.last_run.is_none_or(|(_, term)| term != entry.term) {
            self.start_run(&entry);
        }
        self.cache_bytes += entry.data.len();
        self.last_index = entry.index;
        self.cache.push_back(entry);
    }

    /// Prepares for an entry that replaces others, or has a new term.
    #[cold]
    fn start_run(&mut self, entry: &LogEntry) {
        // Truncate the conflicting suffix (Raft §5.3), in the cache and in the runs of terms.
        while self.cache.back().is_some_and(|e| e.index >= entry.index) {
            let dropped = self.cache.pop_back().expect("the loop saw an entry");
            self.cache_bytes -= dropped.data.len();
        }
        while self.terms.last().is_some_and(|&(start, _)| start >= entry.index) {
            self.terms.pop();
        }
        if self.terms.last().is_none_or(|&(_, term)| term != entry.term) {
            self.terms.push((entry.index, entry.term));
        }
        self.last_run = self.terms.last().copied();
    }

    /// Term of the last entry, or of the snapshot point if there is no entry.
    #[inline]
    pub(super) fn last_term(&self) -> u64 {
        self.last_run.map_or(self.mark_term, |(_, term)| term)
    }

    /// Index of the first cached entry. The cache always extends to the end of the log.
    fn cache_first(&self) -> u64 {
        self.last_index + 1 - self.cache.len() as u64
    }

    /// Whether the entries from `index` on are in memory.
    pub(super) fn is_cached(&self, index: u64) -> bool {
        self.cache_first() <= index
    }

    /// The entries from `index` on, if they are in memory.
    pub(super) fn cached_from(&self, index: u64) -> Option<impl Iterator<Item = &LogEntry>> {
        Some(self.cache.iter().skip(index.checked_sub(self.cache_first())? as usize))
    }

    /// The last `len` entries, which must be cached, as the two slices of the ring buffer.
    pub(super) fn newest(&self, len: usize) -> [&[LogEntry]; 2] {
        let (front, back) = self.cache.as_slices();
        let of_back = len.min(back.len());
        [&front[front.len() - (len - of_back)..], &back[back.len() - of_back..]]
    }

    /// Appends cached entries to `out` without copying their data: at least one, and otherwise at most `bytes_max`
    /// bytes. Entries up to `replicated` leave the cache, because sharing one costs an allocation and atomic operations.
    #[inline(always)]
    pub(super) fn hand_out(
        &mut self,
        indexes: Range<u64>,
        bytes_max: u64,
        replicated: u64,
        out: &mut Committed,
    ) {
        self.uncache(replicated.min(self.applied), 0);
        let mut bytes = 0;
        for index in indexes {
            let position = (index - self.cache_first()) as usize;
            let entry = &self.cache[position];
            assert_eq!(entry.index, index, "the entries in memory have a gap");
            bytes += entry.data.len() as u64;
            if bytes_max < bytes && !out.is_empty() {
                break;
            }
            if position != 0 || replicated < index {
                out.push(entry.clone());
            } else if let Some(entry) = self.cache.pop_front() {
                self.cache_bytes -= entry.data.len();
                out.push(entry);
            }
        }
    }

    /// Puts those of the consecutive `entries` back into the cache that [`Self::hand_out`] has taken from it.
    pub(super) fn recache(&mut self, entries: &[LogEntry]) {
        for entry in entries.iter().rev() {
            if entry.index + 1 == self.cache_first() && self.mark_index < entry.index {
                self.cache_bytes += entry.data.len();
                self.cache.push_front(entry.clone());
            }
        }
    }

    /// Records the applied index. Drops the applied entries up to `replicated`, and further ones while the cache is too large.
    #[inline]
    pub(super) fn applied(&mut self, applied: u64, replicated: u64) {
        self.applied = applied;
        self.uncache(applied.min(replicated), 0);
        self.uncache(applied, self.cache_bytes_max);
    }

    /// Drops the oldest entries up to `index`, which are on disk, from memory while it holds more than `bytes_max`.
    #[inline]
    pub(super) fn uncache(&mut self, index: u64, bytes_max: usize) {
        while self.cache_bytes > bytes_max && self.cache_first() <= index {
            let dropped = self.cache.pop_front().expect("the cache holds bytes");
            self.cache_bytes -= dropped.data.len();
        }
    }

    /// Moves the start of the log past `index`, which a snapshot covers. Returns the cached entries up to there, to be
    /// freed on another thread.
    pub(super) fn compact(&mut self, index: u64, term: u64, membership: Membership) -> VecDeque<LogEntry> {
        // The log already starts at a newer snapshot.
        if index < self.mark_index {
            return VecDeque::new();
        }
        let rest = self.cache.split_off(self.cache.partition_point(|e| e.index <= index));
        let dropped = std::mem::replace(&mut self.cache, rest);
        self.cache_bytes -= dropped.iter().map(|e| e.data.len()).sum::<usize>();
        let keep = self.terms.iter().rposition(|&(start, _)| start <= index + 1).unwrap_or(0);
        self.terms.drain(..keep);
        if let Some(first) = self.terms.first_mut() {
            first.0 = first.0.max(index + 1);
        }
        if self.last_index <= index {
            self.terms.clear();
            self.last_index = index;
        }
        self.last_run = self.terms.last().copied();
        (self.mark_index, self.mark_term) = (index, term);
        self.snapshot = Some((index, term, membership));
        // A follower for which this snapshot is not enough will ask again.
        self.snapshot_wanted.set(false);
        dropped
    }

    pub(super) fn install(&mut self, index: u64, term: u64, membership: Membership) {
        self.cache.clear();
        self.cache_bytes = 0;
        self.terms.clear();
        self.last_run = None;
        self.unreadable.set(0);
        self.stuck.set(0);
        (self.mark_index, self.mark_term, self.last_index) = (index, term, index);
        self.snapshot = Some((index, term, membership));
    }

    /// Whether a follower that needs the entries from `low` on should get a snapshot instead: it is empty, and the log
    /// is not tiny.
    ///
    /// A snapshot has a known size and is sent at the rate limit for moves. A log may be much larger than the state,
    /// and is sent as fast as the link allows. Before anything is applied the log is always used: a snapshot would be
    /// empty, and the follower may be needed to commit.
    fn seeds_by_snapshot(&self, low: u64) -> bool {
        low == 1 && self.applied > 0 && self.reader.bytes(self.group) > self.seed_log_bytes
    }
}

impl GroupStorage {
    /// Handles a failed read of entries that this replica itself needs, from `low` on. Returning an error would make
    /// the crate panic.
    ///
    /// With a `bytes_max`, the crate wants entries to apply, and gets none for now. Without one, it is scanning for
    /// membership changes before a campaign. It gets a placeholder change, since the unreadable entries may hold one.
    fn stop_applying(&self, low: u64, error: &std::io::Error, bytes_max: Option<u64>) -> Vec<eraftpb::Entry> {
        if self.applied < low && self.stuck.replace(low) == 0 {
            let group = ringfort_wire::GroupId(self.group);
            ringfort_net::event!(ERROR,
                %group, index = low, %error,
                "committed entries cannot be read back from the log: this replica applies nothing more, leads no more, and asks \
                 the leader for a snapshot"
            );
        }
        let mut unknown = eraftpb::Entry::default();
        unknown.set_entry_type(eraftpb::EntryType::EntryConfChangeV2);
        unknown.index = low;
        if bytes_max.is_none() { vec![unknown] } else { Vec::new() }
    }
}

impl Storage for GroupStorage {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState { hard_state: self.hard_state.clone(), conf_state: self.conf.clone() })
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<eraftpb::Entry>> {
        if low <= self.mark_index {
            return Err(StorageError::Compacted.into());
        }
        if high > self.last_index + 1 {
            return Err(StorageError::Unavailable.into());
        }
        // `can_async` means that the entries are for a follower. `Compacted` makes the crate send a snapshot instead.
        if context.can_async() && self.seeds_by_snapshot(low) {
            return Err(StorageError::Compacted.into());
        }
        if context.can_async() && !self.may_send {
            self.is_send_wanted.set(true);
            return Err(StorageError::LogTemporarilyUnavailable.into());
        }
        let bytes_max = max_size.into();
        let cache_first = self.cache_first();
        let mut out = Vec::new();
        let mut bytes = 0u64;
        // Read the part before the cache from disk.
        if low < cache_first {
            let budget = bytes_max.and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(usize::MAX);
            let read = match self.reader.read(self.group, low, high.min(cache_first), budget) {
                Ok(read) => read,
                // The entries are for a follower, so fall back to a snapshot.
                Err(error) if context.can_async() => {
                    if self.unreadable.replace(low) != low {
                        ringfort_net::event!(ERROR,
                            group = self.group, index = low, %error,
                            "entries that a follower needs cannot be read back from the log: it gets a snapshot"
                        );
                    }
                    return Err(StorageError::Compacted.into());
                }
                Err(error) => return Ok(self.stop_applying(low, &error, bytes_max)),
            };
            if (low..low + read.len() as u64).contains(&self.stuck.get()) {
                self.stuck.set(0);
            }
            bytes = read.iter().map(|e| e.data.len() as u64).sum();
            out.extend(read.into_iter().map(to_raft));
        }
        // Continue from the cache, unless the disk read stopped short of it.
        let next = low + out.len() as u64;
        if next >= cache_first {
            for entry in self.cache.iter().skip((next - cache_first) as usize).take((high - next) as usize) {
                bytes += entry.data.len() as u64;
                if bytes_max.is_some_and(|bytes_max| bytes > bytes_max) && !out.is_empty() {
                    break;
                }
                out.push(to_raft(entry.clone()));
            }
        }
        Ok(out)
    }

    #[inline]
    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.mark_index {
            return Ok(self.mark_term);
        }
        if index < self.mark_index {
            return Err(StorageError::Compacted.into());
        }
        if index > self.last_index {
            return Err(StorageError::Unavailable.into());
        }
        if let Some((start, term)) = self.last_run
            && start <= index
        {
            return Ok(term);
        }
        let run = self.terms.partition_point(|&(start, _)| start <= index);
        let term = run.checked_sub(1).and_then(|i| self.terms.get(i)).map(|&(_, term)| term);
        Ok(term.ok_or_else(|| StorageError::Unavailable)?)
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.mark_index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last_index)
    }

    /// Returns the snapshot on disk if it suits replica `to`, and otherwise requests a new one. It must list `to` as a
    /// member, or it would be refused, and must cover any unreadable entries, or it would not help.
    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<eraftpb::Snapshot> {
        let index_min = request_index.max(self.unreadable.get()).max(1);
        let serves =
            |(index, _, members): &&(u64, u64, Membership)| *index >= index_min && members.contains(to);
        let Some((index, term, members)) = self.snapshot.as_ref().filter(serves) else {
            self.snapshot_wanted.set(true);
            return Err(StorageError::SnapshotTemporarilyUnavailable.into());
        };
        let mut snapshot = eraftpb::Snapshot::default();
        let metadata = snapshot.mut_metadata();
        metadata.index = *index;
        metadata.term = *term;
        metadata.set_conf_state(conf_state(members));
        snapshot.data = members.encode().into();
        Ok(snapshot)
    }
}
