//! Streams: the entries are in one tree, ordered by ID, and all consumer groups are in another.
//!
//! A stream is always [large](crate::types::large). Unlike other collections, its key remains when the last entry is
//! removed.

mod entry;
mod groups;
mod image;
mod queries;

pub use queries::{GroupState, claimable_len};
pub use ringfort_rdb::StreamId;

pub(crate) use entry::{ENTRY_BYTES_MAX, Entry};
pub(crate) use groups::{Consumer, Group, Groups, LOGICAL_ROW_BYTES, Pending};
pub(crate) use image::ImageReader;

use crate::{
    tree::{ById, Sum, Tree},
    types::large::Body,
};

/// Logical overhead of a stream beyond that of any large collection, in bytes.
pub(crate) const LOGICAL_STREAM_BYTES: u64 = 128;
/// Logical overhead of an entry beyond its field names and values.
pub(crate) const LOGICAL_ENTRY_BYTES: u64 = 4;

/// Maximum number of entries in one node of a Redis stream.
const BLOCK_LEN: u64 = 100;
/// Maximum bytes of one node of a Redis stream.
const BLOCK_BYTES: u64 = 4096;

/// A stream.
///
/// # Invariants
/// No entry's ID, nor `max_deleted_id`, is above `last_id`. There are at most `entries_added` entries.
#[derive(Debug, Default)]
pub(crate) struct Stream {
    pub(crate) entries: Tree<ById>,
    pub(crate) groups: Groups,
    /// The last ID that was generated or set. New IDs must be greater.
    pub(crate) last_id: StreamId,
    /// The greatest ID that XDEL has removed.
    pub(crate) max_deleted_id: StreamId,
    /// Number of entries ever added.
    pub(crate) entries_added: u64,
}

impl Stream {
    /// Number of entries.
    pub(crate) fn len(&self) -> u64 {
        self.entries.sum().len
    }

    /// Number and bytes of all items: entries, rows of groups, and one item for the counters, so the number is never 0.
    pub(crate) fn sum(&self) -> Sum {
        let mut sum = Sum { len: 1, bytes: 0 };
        sum += self.entries.sum();
        sum += self.groups.sum();
        sum
    }

    /// The logical size in bytes. Field names count for every entry, because which entries share them depends on the
    /// leaves, and those differ between replicas.
    pub(crate) fn logical_bytes(&self) -> u64 {
        let Sum { len, bytes } = self.entries.sum();
        LOGICAL_STREAM_BYTES + bytes + len * LOGICAL_ENTRY_BYTES + self.groups.logical_bytes()
    }

    /// Copies the stream in O(1).
    pub(crate) fn share(&self) -> Self {
        Self { entries: self.entries.share(), groups: self.groups.share(), ..*self }
    }

    pub(crate) fn into_body(self) -> Body {
        Body::Stream(Box::new(self))
    }

    /// Appends an entry whose ID is above the last one.
    pub(crate) fn push(&mut self, entry: &Entry<'_>) {
        self.entries.push(entry);
        self.last_id = entry.id;
        self.entries_added = self.entries_added.saturating_add(1);
    }

    /// Removes the first n entries, which must exist. Returns a detached tree, if any, for the caller to free
    /// incrementally.
    pub(crate) fn remove_first(&mut self, n: u64) -> Option<Body> {
        self.entries.remove_first(n).map(|entries| Self { entries, ..Self::default() }.into_body())
    }

    /// Deletes an entry as XDEL does, and returns whether it existed.
    pub(crate) fn delete(&mut self, id: StreamId) -> bool {
        let is_deleted = self.entries.remove_id(id);
        if is_deleted {
            self.max_deleted_id = self.max_deleted_id.max(id);
            self.groups.journal.iter_mut().for_each(|journal| journal.deleted.push(id));
        }
        is_deleted
    }

    /// An upper bound on the pending entries that XREADGROUP CLAIM would take. It is 0 after a CLAIM that took none.
    pub(crate) fn claimable_len(&self, group: &Group, idle_ms: u64, now_ms: u64) -> usize {
        match group.has_time_index {
            true => self.groups.idle_len(group, idle_ms, now_ms),
            false => self.groups.pending_len(group, None),
        }
    }

    /// The ID of the first entry; 0-0 if there is none.
    pub(crate) fn first_id(&self) -> StreamId {
        self.entries.first().map(|entry| entry.id).unwrap_or_default()
    }

    /// Number of entries with an ID greater than `id`.
    pub(crate) fn len_after(&self, id: StreamId) -> u64 {
        id.successor()
            .filter(|from| *from <= self.last_id)
            .map_or(0, |from| self.len() - self.entries.rank(from))
    }

    /// Estimates how many entries one node of a Redis stream would hold. Our leaves cannot stand in for those nodes,
    /// because they differ between replicas.
    pub(crate) fn block_len(&self) -> u64 {
        let Sum { len, bytes } = self.entries.sum();
        (BLOCK_BYTES * len / bytes.max(1)).clamp(1, BLOCK_LEN)
    }

    /// Advances a group to the entry `id` that is delivered next, and updates its count of entries read.
    pub(crate) fn advance(&self, group: &mut Group, id: StreamId) {
        group.entries_read =
            self.counted(group).map(|read| read.wrapping_add(1)).or_else(|| self.added_up_to(id));
        group.last_id = id;
    }

    /// Number of entries that a group has yet to read, computed as in Redis 7.2; `None` if that cannot be determined.
    pub(crate) fn lag(&self, group: &Group) -> Option<u64> {
        if self.len() == 0 {
            return Some(0);
        }
        let read = self.counted(group).or_else(|| self.added_up_to(group.last_id));
        read.map(|read| self.entries_added.wrapping_sub(read))
    }

    /// The group's count of entries read, unless trimming or deleting at or after its position has invalidated it.
    fn counted(&self, group: &Group) -> Option<u64> {
        group.entries_read.filter(|_| self.max_deleted_id < group.last_id && self.first_id() <= group.last_id)
    }

    /// Number of entries ever added up to and including `id`, if the counters determine it. The stream must not be
    /// empty.
    fn added_up_to(&self, id: StreamId) -> Option<u64> {
        if id == self.last_id {
            return Some(self.entries_added);
        }
        let first = self.first_id();
        (id <= first && self.max_deleted_id < first)
            .then(|| self.entries_added - self.len() + u64::from(id == first))
    }

    /// Whether the counters are consistent with the entries.
    pub(crate) fn is_consistent(&self) -> bool {
        self.entries.last().is_none_or(|last| last.id <= self.last_id)
            && self.max_deleted_id <= self.last_id
            && self.len() <= self.entries_added
    }

    /// Checks all invariants.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub(crate) fn check_invariants(&self) {
        assert!(self.is_consistent(), "the counters of a stream fit its entries");
        self.entries.check_invariants();
        self.groups.check_invariants();
    }
}
