//! Streams: entries by ID in one tree, and all consumer groups in another one.
//!
//! A stream is always [large](crate::types::large), and unlike other collections it stays when its last entry goes.

mod entry;
mod groups;
mod image;
mod queries;

pub use queries::GroupState;
pub use ringfort_rdb::StreamId;

pub(crate) use entry::{ENTRY_BYTES_MAX, Entry};
pub(crate) use groups::{Consumer, Group, Groups, LOGICAL_ROW_BYTES, Pending};
pub(crate) use image::ImageReader;

use crate::{
    tree::{ById, Sum, Tree},
    types::large::Body,
};

/// Deterministic cost of a stream beside that of any large collection, bytes.
pub(crate) const LOGICAL_STREAM_BYTES: u64 = 128;
/// The same of an entry, beside its names and values.
pub(crate) const LOGICAL_ENTRY_BYTES: u64 = 4;

/// Most entries and bytes of a node of Redis.
const BLOCK_LEN: u64 = 100;
const BLOCK_BYTES: u64 = 4096;

/// A stream.
///
/// # Invariants
/// No entry's ID, nor `max_deleted_id`, is above `last_id`. There are at most `entries_added` entries.
#[derive(Debug, Default)]
pub(crate) struct Stream {
    pub(crate) entries: Tree<ById>,
    pub(crate) groups: Groups,
    /// New IDs are greater.
    pub(crate) last_id: StreamId,
    /// The greatest one that XDEL removed.
    pub(crate) max_deleted_id: StreamId,
    pub(crate) entries_added: u64,
}

impl Stream {
    /// Number of its entries.
    pub(crate) fn len(&self) -> u64 {
        self.entries.sum().len
    }

    /// Number and bytes of all that it consists of. Its counters are one, so it is never empty.
    pub(crate) fn sum(&self) -> Sum {
        let mut sum = Sum { len: 1, bytes: 0 };
        sum += self.entries.sum();
        sum += self.groups.sum();
        sum
    }

    /// Its deterministic size. Names count for each entry: which entries share theirs depends on the leaves.
    pub(crate) fn logical_bytes(&self) -> u64 {
        let Sum { len, bytes } = self.entries.sum();
        LOGICAL_STREAM_BYTES + bytes + len * LOGICAL_ENTRY_BYTES + self.groups.logical_bytes()
    }

    /// The same content once more, at no cost.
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

    /// Removes the first n entries, which there are; returns what is to be freed little by little.
    pub(crate) fn remove_first(&mut self, n: u64) -> Option<Body> {
        self.entries.remove_first(n).map(|entries| Self { entries, ..Self::default() }.into_body())
    }

    /// The ID of its first entry; 0-0 without one.
    pub(crate) fn first_id(&self) -> StreamId {
        self.entries.first().map(|entry| entry.id).unwrap_or_default()
    }

    /// How many entries have a greater ID.
    pub(crate) fn len_after(&self, id: StreamId) -> u64 {
        id.successor()
            .filter(|from| *from <= self.last_id)
            .map_or(0, |from| self.len() - self.entries.rank(from))
    }

    /// About how many of its entries a node of Redis would hold. Leaves cannot stand in for nodes: replicas have different ones.
    pub(crate) fn block_len(&self) -> u64 {
        let Sum { len, bytes } = self.entries.sum();
        (BLOCK_BYTES * len / bytes.max(1)).clamp(1, BLOCK_LEN)
    }

    /// Moves a group on to the next entry.
    pub(crate) fn advance(&self, group: &mut Group, id: StreamId) {
        group.entries_read =
            self.counted(group).map(|read| read.wrapping_add(1)).or_else(|| self.added_up_to(id));
        group.last_id = id;
    }

    /// How many entries a group has yet to read, as Redis 7.2 reckons; `None` where that cannot tell.
    pub(crate) fn lag(&self, group: &Group) -> Option<u64> {
        if self.len() == 0 {
            return Some(0);
        }
        let read = self.counted(group).or_else(|| self.added_up_to(group.last_id));
        read.map(|read| self.entries_added.wrapping_sub(read))
    }

    /// A group's count of what it has read, unless entries were trimmed or deleted from its place on.
    fn counted(&self, group: &Group) -> Option<u64> {
        group.entries_read.filter(|_| self.max_deleted_id < group.last_id && self.first_id() <= group.last_id)
    }

    /// How many entries were ever added up to an ID, where the counters of a stream with entries tell.
    fn added_up_to(&self, id: StreamId) -> Option<u64> {
        if id == self.last_id {
            return Some(self.entries_added);
        }
        let first = self.first_id();
        (id <= first && self.max_deleted_id < first)
            .then(|| self.entries_added - self.len() + u64::from(id == first))
    }

    /// Whether its counters fit its entries.
    pub(crate) fn is_consistent(&self) -> bool {
        self.entries.last().is_none_or(|last| last.id <= self.last_id)
            && self.max_deleted_id <= self.last_id
            && self.len() <= self.entries_added
    }

    /// Checks all invariants.
    ///
    /// # Panics
    /// When one does not hold.
    pub(crate) fn check_invariants(&self) {
        assert!(self.is_consistent(), "the counters of a stream fit its entries");
        self.entries.check_invariants();
        self.groups.check_invariants();
    }
}
