//! A worker's replies to a feed. Each is one bulk string.

use super::{History, Position, decode_rest};
use crate::frame::{Reader, WireError, put_bytes};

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

impl Kept {
    /// The size of the encoding.
    pub const BYTES: usize = 26;

    /// Appends the fields in their order.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.workers.to_le_bytes());
        out.extend([self.bytes, self.bytes_max, self.recorded_bytes].into_iter().flat_map(u64::to_le_bytes));
    }

    /// Reads a reply, or fails if it is too short.
    pub fn decode(reply: &[u8]) -> Result<Self, WireError> {
        let mut r = Reader::new(reply, "reply to a feed");
        Ok(Self { workers: r.u16()?, bytes: r.u64()?, bytes_max: r.u64()?, recorded_bytes: r.u64()? })
    }
}

impl<'a> Answer<'a> {
    /// Appends the number of the variant (1), and its fields in their order.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Entries { entries, progress } => {
                out.push(0);
                put_bytes(out, entries);
                out.extend_from_slice(&progress.through.to_le_bytes());
                out.extend_from_slice(&progress.unread_since_ms.unwrap_or(u64::MAX).to_le_bytes());
                out.push(progress.is_leader.into());
            }
            Self::Piece { bytes, total } => {
                out.push(1);
                put_bytes(out, bytes);
                out.extend_from_slice(&total.to_le_bytes());
            }
            Self::Split { first_child } => {
                out.push(2);
                first_child.encode(out);
            }
            Self::Lacks => out.push(3),
            Self::NoReplica => out.push(4),
            Self::OtherIncarnation(incarnation) => {
                out.push(5);
                out.extend_from_slice(&incarnation.to_le_bytes());
            }
        }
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
        decode_rest(&mut Reader::new(reply, "reply to a feed"), |r| match r.u8()? {
            HISTORY => {
                let history = History::decode(r)?;
                Ok((Self::decode(r.u8()?, r)?, Some(history)))
            }
            number => Ok((Self::decode(number, r)?, None)),
        })
    }

    fn decode(number: u8, r: &mut Reader<'a>) -> Result<Self, WireError> {
        Ok(match number {
            0 => Self::Entries {
                entries: r.bytes()?,
                progress: Progress {
                    through: r.u64()?,
                    unread_since_ms: Some(r.u64()?).filter(|time_ms| *time_ms != u64::MAX),
                    is_leader: r.u8()? != 0,
                },
            },
            1 => Self::Piece { bytes: r.bytes()?, total: r.u32()? },
            2 => Self::Split { first_child: Position::decode(r)? },
            3 => Self::Lacks,
            4 => Self::NoReplica,
            5 => Self::OtherIncarnation(r.u32()?),
            _ => return Err(r.malformed()),
        })
    }
}
