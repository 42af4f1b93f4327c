//! Decoded streams: their entries and consumer groups.

use core::fmt;

use crate::texts::{Texts, TextsIter};

/// The ID of an entry, `ms-seq`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId {
    /// The millisecond part, usually a Unix time.
    pub ms: u64,
    /// The sequence number, which distinguishes entries of the same millisecond.
    pub seq: u64,
}

impl StreamId {
    /// 0-0, which no entry has.
    pub const MIN: Self = Self { ms: 0, seq: 0 };
    /// The greatest possible ID.
    pub const MAX: Self = Self { ms: u64::MAX, seq: u64::MAX };

    /// Decodes the result of [`StreamId::to_be_bytes`].
    pub fn from_be_bytes(bytes: [u8; 16]) -> Self {
        Self::from_number(u128::from_be_bytes(bytes))
    }

    /// Encodes the ID as bytes that sort in the same order as IDs.
    pub fn to_be_bytes(self) -> [u8; 16] {
        self.to_number().to_be_bytes()
    }

    /// Returns the next greater ID, or `None` for [`StreamId::MAX`].
    #[inline]
    pub fn successor(self) -> Option<Self> {
        self.to_number().checked_add(1).map(Self::from_number)
    }

    /// Returns the next smaller ID, or `None` for [`StreamId::MIN`].
    pub fn predecessor(self) -> Option<Self> {
        self.to_number().checked_sub(1).map(Self::from_number)
    }

    fn from_number(both: u128) -> Self {
        Self { ms: (both >> 64) as u64, seq: both as u64 }
    }

    fn to_number(self) -> u128 {
        u128::from(self.ms) << 64 | u128::from(self.seq)
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.seq)
    }
}

/// A piece of a stream that is decoded incrementally. Entries come first, then the counters, then each group with its
/// pending entries and consumers. Entries are validated, but the caller must check that a group's pieces are
/// consistent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Piece {
    /// The next entries.
    Entries(StreamEntries),
    /// The stream's counters, which follow its last entry.
    Counters {
        /// [`Stream::last_id`].
        last_id: StreamId,
        /// [`Stream::max_deleted_id`].
        max_deleted_id: StreamId,
        /// [`Stream::entries_added`].
        entries_added: u64,
    },
    /// The start of a group. Its pending entries and consumers follow as separate pieces.
    Group(StreamGroup),
    /// A pending entry of the latest group. Its `consumer` is `usize::MAX`; a later [`Piece::Owned`] gives the owner.
    Pending(StreamPending),
    /// A consumer of the latest group.
    Consumer(StreamConsumer),
    /// The ID of a pending entry that the latest consumer owns.
    Owned(StreamId),
}

/// A stream, which may have no entries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stream {
    /// The entries, in ascending order of ID.
    pub entries: StreamEntries,
    /// The greatest ID ever assigned. New entries must have greater IDs.
    pub last_id: StreamId,
    /// The greatest ID of an entry that was deleted.
    pub max_deleted_id: StreamId,
    /// How many entries were ever added.
    pub entries_added: u64,
    /// The consumer groups, whose names are unique.
    pub groups: Vec<StreamGroup>,
}

/// Stream entries in ascending order of ID, stored contiguously.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StreamEntries {
    /// The fields and values of all entries, alternating.
    texts: Texts,
    /// Each entry's ID, and the position in `texts` at which it ends, as counts of strings and of bytes.
    ends: Vec<(StreamId, (usize, usize))>,
}

impl StreamEntries {
    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// The ID of the last entry.
    pub fn last_id(&self) -> Option<StreamId> {
        self.ends.last().map(|(id, _)| *id)
    }

    /// Appends an entry, whose ID must be greater than all others. `texts` alternates fields and values, and must hold
    /// at least one field.
    pub fn push<T: AsRef<[u8]>>(&mut self, id: StreamId, texts: impl IntoIterator<Item = T>) {
        self.texts.extend(texts);
        self.ends.push((id, self.texts.end()));
    }

    /// Iterates over the entries. Each has its ID and its fields and values, alternating.
    pub fn iter(&self) -> impl Iterator<Item = (StreamId, TextsIter<'_>)> {
        let mut start = (0, 0);
        self.ends
            .iter()
            .map(move |(id, end)| (*id, self.texts.between(core::mem::replace(&mut start, *end), *end)))
    }
}

/// A consumer group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StreamGroup {
    /// The group's name.
    pub name: Vec<u8>,
    /// The greatest ID that was delivered.
    pub last_delivered_id: StreamId,
    /// The number of entries that the group has read, or `None` if it is unknown.
    pub entries_read: Option<u64>,
    /// The pending entries list: entries that were delivered but not yet acknowledged, in ascending order of ID.
    pub pending: Vec<StreamPending>,
    /// The group's consumers, whose names are unique.
    pub consumers: Vec<StreamConsumer>,
}

/// A consumer of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StreamConsumer {
    /// The consumer's name.
    pub name: Vec<u8>,
    /// When the consumer last tried to read entries, as Unix time in milliseconds.
    pub seen_ms: u64,
    /// When the consumer last received entries, as Unix time in milliseconds. `None` if it never has.
    pub active_ms: Option<u64>,
}

/// An entry that was delivered and not acknowledged yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StreamPending {
    /// The entry's ID. The entry itself may have been deleted since.
    pub id: StreamId,
    /// The owner, as an index into the group's `consumers`, unless the entry [is released](Self::is_released).
    pub consumer: usize,
    /// When the entry was last delivered, as Unix time in milliseconds.
    pub delivered_ms: u64,
    /// How many times the entry has been delivered.
    pub deliveries: u64,
}

impl StreamPending {
    /// The `consumer` of an entry that XNACK of Redis 8.8 has released.
    pub const RELEASED: usize = usize::MAX - 1;

    /// Whether no consumer owns the entry. Only [`FileReader::extended`](crate::FileReader::extended) and
    /// [`restore_extended`](crate::payload::restore_extended) return such entries.
    pub fn is_released(&self) -> bool {
        self.consumer == Self::RELEASED
    }
}

impl Stream {
    /// Whether any group has a [released](StreamPending::is_released) entry.
    pub(crate) fn has_released(&self) -> bool {
        self.groups.iter().flat_map(|group| &group.pending).any(StreamPending::is_released)
    }
}
