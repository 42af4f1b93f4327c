//! The saved states of keys, in the order in which they were saved.
//!
//! The log grows by chunks and its index is a B-tree, so no write ever moves or frees more than one chunk, however long
//! the log is. A short log has no index and reuses its one chunk, so it allocates nothing for small records.

use std::collections::{BTreeSet, btree_set};

use crate::{
    LargeValue,
    keyspace::{KeyPlace, expiry::NEVER, reclaim::Reclaim, slots::TakenBody},
    record::{Kind, Record},
    types::large::{Large, LargeGarbage},
};

/// A log of up to this many entries is searched linearly.
const UNINDEXED_MAX: usize = if cfg!(test) { 4 } else { 32 };
/// Maximum number of entries in a chunk.
const CHUNK_ENTRIES_MAX: usize = if cfg!(test) { 8 } else { 1024 };
/// A chunk is full once it holds this many bytes, counting the long records that its entries own.
const CHUNK_BYTES: usize = 256 << 10;
/// The largest capacities that a closed log keeps. Every partition has a log, so they must be small.
const KEPT_ENTRIES_MAX: usize = 128;
const KEPT_BYTES_MAX: usize = 32 << 10;
/// Entries of a discarded log that count as one piece of garbage.
const ENTRIES_PER_PIECE: usize = 16;

/// A stack of entries, in which the last entry of a key can be found.
///
/// # Invariants
/// - All entries of a key but its last one are patches.
/// - While entries are pushed, `index` is empty or has the last entry of every key. It is empty only if `full` is.
#[derive(Debug, Default)]
pub(super) struct Log {
    full: Vec<Chunk>,
    last: Chunk,
    /// Pairs of a key's hash and the position of its last entry.
    index: BTreeSet<(u64, Position)>,
}

/// The position of an entry in the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    chunk: u32,
    entry: u32,
}

#[derive(Debug, Default)]
struct Chunk {
    entries: Vec<Entry>,
    /// For each entry in order, its key and then its saved bytes.
    bytes: Vec<u8>,
    /// Total length of the long records that the entries own.
    allocated_bytes: usize,
}

/// The state of one key before a change.
#[derive(Debug)]
pub(super) struct Entry {
    /// The key's place, with the number that its database had when the log was opened.
    pub(super) place: KeyPlace,
    pub(super) old: Old,
    /// The record's usage mark.
    pub(super) mark: u32,
    /// The key's expiry, or [`NEVER`].
    expiry: u64,
    /// Offsets of the key and of the saved bytes in the chunk.
    key_start: u32,
    key_end: u32,
}

/// The value of a key before a change.
#[derive(Debug)]
pub(super) enum Old {
    /// The key did not exist.
    Absent,
    /// A short flat value or a compact collection, whose value is the entry's saved bytes.
    Copied(Kind),
    /// The body of a long record that was replaced or removed. Its last `value_len` bytes are the value.
    Moved { kind: Kind, value_len: u32, body: Box<TakenBody> },
    /// A long flat value that was changed in place, for which the store has made itself a copy.
    Shared(Kind, Box<LargeValue>),
    /// A collection that shares its unchanged nodes with the store.
    Large(Box<Large>),
    /// A value of `len` bytes that had the entry's saved bytes from `offset` to `end`. This patch and the earlier ones
    /// of its key count as `patched` bytes. Before the first of them the value had `first_len` bytes.
    Patch { len: u32, offset: u32, end: u32, patched: u32, first_len: u32 },
}

/// A long log that is no longer needed, and is freed incrementally.
#[derive(Debug)]
pub(crate) struct DiscardedLog {
    chunks: Vec<Chunk>,
    index: btree_set::IntoIter<(u64, Position)>,
}

impl Log {
    /// The position of the last entry of a key; `None` if it has none.
    #[inline]
    pub(super) fn last_of(&self, place: KeyPlace, key: &[u8]) -> Option<Position> {
        if !self.index.is_empty() {
            return self.search_index(place, key);
        }
        let entry = self.last.entries.iter().rposition(|entry| self.last.is_of(entry, place, key))?;
        Some(Position { chunk: 0, entry: entry as u32 })
    }

    #[inline(never)]
    fn search_index(&self, place: KeyPlace, key: &[u8]) -> Option<Position> {
        let from_hash = self.index.range((place.hash, Position::default())..);
        let mut positions = from_hash.take_while(|(hash, _)| *hash == place.hash).map(|(_, at)| *at);
        positions.find(|at| self.chunk(*at).is_of(self.get(*at), place, key))
    }

    pub(super) fn get(&self, position: Position) -> &Entry {
        &self.chunk(position).entries[position.entry as usize]
    }

    pub(super) fn key_at(&self, position: Position) -> &[u8] {
        self.chunk(position).key_of(self.get(position))
    }

    /// The position of the entry after `previous`, or of the first entry; `None` at the end of the log.
    pub(super) fn after(&self, previous: Option<Position>) -> Option<Position> {
        let mut next = previous.map_or_else(Position::default, |at| Position { entry: at.entry + 1, ..at });
        if self.full.get(next.chunk as usize).is_some_and(|full| full.entries.len() == next.entry as usize) {
            next = Position { chunk: next.chunk + 1, entry: 0 };
        }
        ((next.entry as usize) < self.chunk(next).entries.len()).then_some(next)
    }

    fn chunk(&self, position: Position) -> &Chunk {
        self.full.get(position.chunk as usize).unwrap_or(&self.last)
    }

    /// Appends an entry with its key and its saved bytes. `previous` is what [`Log::last_of`] returned for the key.
    #[inline(always)]
    pub(super) fn push(&mut self, mut entry: Entry, key: &[u8], bytes: &[u8], previous: Option<Position>) {
        let (chunk, hash) = (&mut self.last, entry.place.hash);
        entry.key_start = chunk.bytes.len() as u32;
        entry.key_end = entry.key_start + key.len() as u32;
        chunk.bytes.extend_from_slice(key);
        chunk.bytes.extend_from_slice(bytes);
        chunk.allocated_bytes += entry.old.allocated_bytes();
        chunk.entries.push(entry);
        if !self.index.is_empty() || chunk.entries.len() > UNINDEXED_MAX || chunk.is_full() {
            self.index_last(hash, previous);
        }
    }

    /// Enters the entry that was just pushed into the index, and starts a new chunk if its chunk is full.
    #[inline(never)]
    fn index_last(&mut self, hash: u64, previous: Option<Position>) {
        let chunk = self.full.len() as u32;
        if self.index.is_empty() {
            // From the back, so that the last entry of each key is the one that enters the index.
            for (number, entry) in self.last.entries.iter().enumerate().rev() {
                if self.search_index(entry.place, self.last.key_of(entry)).is_none() {
                    self.index.insert((entry.place.hash, Position { chunk, entry: number as u32 }));
                }
            }
        } else {
            if let Some(previous) = previous {
                self.index.remove(&(hash, previous));
            }
            self.index.insert((hash, Position { chunk, entry: self.last.entries.len() as u32 - 1 }));
        }
        if self.last.is_full() {
            self.last.bytes.shrink_to_fit();
            self.full.push(core::mem::take(&mut self.last));
        }
    }

    /// Removes the last entry, and calls `restore` with it, its key and its saved bytes. Returns `None` if the log is
    /// empty. Afterwards nothing may be pushed until the log has been cleared.
    pub(super) fn pop(&mut self, restore: impl FnOnce(Entry, &[u8], &[u8])) -> Option<()> {
        if self.last.entries.is_empty() {
            self.last = self.full.pop()?;
        }
        let entry = self.last.entries.pop()?;
        let (start, end) = (entry.key_start as usize, entry.key_end as usize);
        restore(entry, &self.last.bytes[start..end], &self.last.bytes[end..]);
        self.last.bytes.truncate(start);
        Some(())
    }

    /// Empties the log. Whatever could take long to free goes to `garbage`.
    #[inline]
    pub(super) fn clear(&mut self, garbage: &mut Reclaim) {
        if !self.index.is_empty() || self.last.bytes.capacity() > KEPT_BYTES_MAX {
            self.shrink(garbage);
        }
        while let Some(entry) = self.last.entries.pop() {
            if let Old::Large(large) = entry.old {
                garbage.push_large(large.body);
            }
        }
        self.last.bytes.clear();
        self.last.allocated_bytes = 0;
    }

    /// Gives up the index, the full chunks, and capacity that is too large to keep.
    #[cold]
    fn shrink(&mut self, garbage: &mut Reclaim) {
        let (mut chunks, index) = (core::mem::take(&mut self.full), core::mem::take(&mut self.index));
        if self.last.entries.capacity() > KEPT_ENTRIES_MAX || self.last.bytes.capacity() > KEPT_BYTES_MAX {
            chunks.push(core::mem::take(&mut self.last));
        }
        if !chunks.is_empty() || index.len() > KEPT_ENTRIES_MAX {
            garbage.push_log(DiscardedLog { chunks, index: index.into_iter() });
        }
    }
}

impl Chunk {
    #[inline]
    fn is_full(&self) -> bool {
        self.entries.len() >= CHUNK_ENTRIES_MAX || self.bytes.len() + self.allocated_bytes >= CHUNK_BYTES
    }

    #[inline]
    fn is_of(&self, entry: &Entry, place: KeyPlace, key: &[u8]) -> bool {
        entry.place.hash == place.hash && entry.place.database == place.database && self.key_of(entry) == key
    }

    fn key_of(&self, entry: &Entry) -> &[u8] {
        &self.bytes[entry.key_start as usize..entry.key_end as usize]
    }
}

impl Entry {
    /// The entry of a key that does not exist.
    #[inline]
    pub(super) fn absent(place: KeyPlace) -> Self {
        Self { place, old: Old::Absent, mark: 0, expiry: NEVER, key_start: 0, key_end: 0 }
    }

    /// The entry of a record whose value is saved as `old`.
    #[inline]
    pub(super) fn of(place: KeyPlace, record: Record<'_>, old: Old) -> Self {
        let expiry = record.expires_at_ms().unwrap_or(NEVER);
        Self { place, old, mark: record.mark(), expiry, key_start: 0, key_end: 0 }
    }

    pub(super) fn expires_at_ms(&self) -> Option<u64> {
        (self.expiry != NEVER).then_some(self.expiry)
    }
}

impl Old {
    /// The length of the long record that this keeps alive; 0 if it keeps none.
    #[inline]
    pub(super) fn allocated_bytes(&self) -> usize {
        match self {
            Self::Moved { body, .. } => body.len(),
            Self::Shared(_, value) => (**value).as_ref().len(),
            _ => 0,
        }
    }
}

impl DiscardedLog {
    /// Frees up to `max` pieces, and returns whether any remain. Collections go to `garbage`.
    pub(crate) fn free_step(&mut self, max: usize, garbage: &mut LargeGarbage) -> bool {
        let mut left = max.saturating_mul(ENTRIES_PER_PIECE);
        self.index.by_ref().take(left).for_each(drop);
        while left != 0
            && let Some(chunk) = self.chunks.last_mut()
        {
            left -= 1;
            match chunk.entries.pop().map(|entry| entry.old) {
                Some(Old::Large(large)) => garbage.push(large.body),
                Some(_) => {}
                None => {
                    // A chunk may stand for megabytes, so it counts as many pieces.
                    left = left.saturating_sub(CHUNK_ENTRIES_MAX / 4);
                    self.chunks.pop();
                }
            }
        }
        !self.chunks.is_empty() || self.index.len() != 0
    }
}
