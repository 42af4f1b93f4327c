//! A worker's replies to a feed. Each is one bulk string.

use super::{History, Position, decode_rest};
use crate::codec::{Field, fields, variants};
use crate::frame::{Reader, WireError};

/// The number that begins a history, in place of that of an answer.
const HISTORY: u8 = 6;

/// The reply to KEEP and DROP.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Kept {
    /// The number of the node's workers. Each needs a KEEP of its own.
    pub workers: u16,
    /// The bytes of units that this worker has.
    pub bytes: u64,
    /// This worker's share of `repl-backlog-size`, in bytes.
    pub bytes_max: u64,
    /// The bytes that this worker has recorded since it started.
    pub recorded_bytes: u64,
}

/// What a READ returns for one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer<'a> {
    /// The next entries, if any.
    Entries {
        /// Whole [entries](super::RecordedEntry).
        entries: &'a [u8],
        /// How far they reach.
        progress: Progress,
    },
    /// The next entry is too large for one reply. Its pieces together are one encoded entry.
    Piece {
        /// The bytes from the cursor's offset on.
        bytes: &'a [u8],
        /// The size of the entry.
        total: u32,
    },
    /// The partition has split, and has no unit after the position.
    Split {
        /// Where its first child starts. The other children differ only in their partition.
        first_child: Position,
    },
    /// This worker has dropped the units after the position, or has not recorded them.
    Lacks,
    /// This worker has no running replica of the partition, and no units after the position. That may change.
    NoReplica,
    /// The replica has this incarnation, and there are no further units of the wanted one.
    OtherIncarnation(u32),
}

/// How far a feed has read a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// No other entry up to this index has units. It is below the position if the replica lags behind the feed.
    pub through: u64,
    /// The log time of the next entry, if the replica has units beyond `through`.
    pub unread_since_ms: Option<u64>,
    /// Whether the replica leads, and has applied all that is committed.
    pub is_leader: bool,
}

fields!(Kept { workers, bytes, bytes_max, recorded_bytes });
variants!(Answer<'a> {
    0 Entries { entries, progress }, 1 Piece { bytes, total }, 2 Split { first_child },
    3 Lacks, 4 NoReplica, 5 OtherIncarnation(incarnation)
});

impl Field<'_> for Progress {
    fn put(&self, out: &mut Vec<u8>) {
        (self.through, self.unread_since_ms.unwrap_or(u64::MAX)).put(out);
        self.is_leader.put(out);
    }

    fn get(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let (through, unread_since_ms) = (r.u64()?, Some(r.u64()?).filter(|time_ms| *time_ms != u64::MAX));
        Ok(Self { through, unread_since_ms, is_leader: bool::get(r)? })
    }
}

impl Kept {
    /// The size of the encoding.
    pub const BYTES: usize = 26;

    /// Appends the fields in their order.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.put(out);
    }

    /// Reads a reply, or fails if it is too short.
    pub fn decode(reply: &[u8]) -> Result<Self, WireError> {
        Self::get(&mut Reader::new(reply, "reply to a feed"))
    }
}

impl<'a> Answer<'a> {
    /// Appends the number of the variant (1), and its fields in their order.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.put(out);
    }

    /// Reads the reply to a READ, or fails if it is malformed.
    pub fn decode_all(reply: &'a [u8]) -> Result<Vec<Self>, WireError> {
        Ok(Self::decode_with_histories(reply)?.into_iter().map(|(answer, _)| answer).collect())
    }

    /// Appends the history of the log from which the next answer comes.
    pub fn encode_history(history: &History, out: &mut Vec<u8>) {
        out.push(HISTORY);
        history.encode(out);
    }

    /// Like [`Answer::decode_all`], with the history that precedes each answer, if any does.
    pub fn decode_with_histories(reply: &'a [u8]) -> Result<Vec<(Self, Option<History>)>, WireError> {
        decode_rest(&mut Reader::new(reply, "reply to a feed"), |r| {
            let has_history = r.rest().first() == Some(&HISTORY);
            let history = has_history.then(|| r.u8().and_then(|_| History::decode(r))).transpose()?;
            Ok((Self::get(r)?, history))
        })
    }
}
