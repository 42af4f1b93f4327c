//! Streams: entries, and the groups that read them.

use core::fmt;

use crate::texts::{Texts, TextsIter};

/// The ID of an entry, `ms-seq`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId {
    /// Milliseconds, as a rule of Unix time.
    pub ms: u64,
    /// Distinguishes the entries of a millisecond.
    pub seq: u64,
}

impl StreamId {
    /// 0-0, which no entry has.
    pub const MIN: Self = Self { ms: 0, seq: 0 };
    /// The greatest one.
    pub const MAX: Self = Self { ms: u64::MAX, seq: u64::MAX };

    /// The ID of what [`StreamId::to_be_bytes`] returns.
    pub fn from_be_bytes(bytes: [u8; 16]) -> Self {
        Self::from_number(u128::from_be_bytes(bytes))
    }

    /// Bytes that have the order of the IDs.
    pub fn to_be_bytes(self) -> [u8; 16] {
        self.to_number().to_be_bytes()
    }

    /// The least ID that is greater.
    #[inline]
    pub fn successor(self) -> Option<Self> {
        self.to_number().checked_add(1).map(Self::from_number)
    }

    /// The greatest ID that is less.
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

/// What a stream is read in, in this order. Entries are checked; whether the pieces of groups fit together is not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Piece {
    /// The next entries.
    Entries(StreamEntries),
    /// What stands behind the last entry.
    Counters {
        /// [`Stream::last_id`].
        last_id: StreamId,
        /// [`Stream::max_deleted_id`].
        max_deleted_id: StreamId,
        /// [`Stream::entries_added`].
        entries_added: u64,
    },
    /// A group, still without pending entries and consumers.
    Group(StreamGroup),
    /// A pending entry of the last group, whose consumer is `usize::MAX` until one names it.
    Pending(StreamPending),
    /// A consumer of the last group.
    Consumer(StreamConsumer),
    /// A pending entry is the last consumer's.
    Owned(StreamId),
}

/// A stream. It may be without entries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stream {
    /// The entries by rising ID.
    pub entries: StreamEntries,
    /// The greatest ID that was ever given: new ones are greater.
    pub last_id: StreamId,
    /// The greatest ID of an entry that was deleted.
    pub max_deleted_id: StreamId,
    /// How many entries were ever added.
    pub entries_added: u64,
    /// Consumer groups; no name is there twice.
    pub groups: Vec<StreamGroup>,
}

/// Entries one behind the other, by rising ID.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StreamEntries {
    /// Fields and values of all entries in turns.
    texts: Texts,
    /// ID of each entry, and how many texts and bytes there are up to its end.
    ends: Vec<(StreamId, (usize, usize))>,
}

impl StreamEntries {
    /// How many entries there are.
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// The ID of the last entry.
    pub fn last_id(&self) -> Option<StreamId> {
        self.ends.last().map(|(id, _)| *id)
    }

    /// Adds an entry behind the others, whose IDs are smaller. `texts` are its fields and values in turns; there is a field.
    pub fn push<T: AsRef<[u8]>>(&mut self, id: StreamId, texts: impl IntoIterator<Item = T>) {
        self.texts.extend(texts);
        self.ends.push((id, self.texts.end()));
    }

    /// Each entry with its fields and values in turns.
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
    /// Its name.
    pub name: Vec<u8>,
    /// The greatest ID that was delivered.
    pub last_delivered_id: StreamId,
    /// How many entries the group has read, if that is known.
    pub entries_read: Option<u64>,
    /// Entries that were delivered and not acknowledged yet, by rising ID.
    pub pending: Vec<StreamPending>,
    /// Consumers; no name is there twice.
    pub consumers: Vec<StreamConsumer>,
}

/// A consumer of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StreamConsumer {
    /// Its name.
    pub name: Vec<u8>,
    /// When it last asked for entries, Unix time in milliseconds.
    pub seen_ms: u64,
    /// When it last got any; `None` when it never did.
    pub active_ms: Option<u64>,
}

/// An entry that was delivered and not acknowledged yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StreamPending {
    /// The entry, which may have been deleted since.
    pub id: StreamId,
    /// To whom it was delivered: a place in the group's consumers.
    pub consumer: usize,
    /// When it was last delivered, Unix time in milliseconds.
    pub delivered_ms: u64,
    /// How often it was delivered.
    pub deliveries: u64,
}
