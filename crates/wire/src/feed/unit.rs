//! What a replica records of a log entry. All replicas record the same units in the same order.
//!
//! | what | fields |
//! | --- | --- |
//! | entry | index (8), log time (8), length (4), units |
//! | unit | kind (1), the kind's fields, length (4), [effects](Effects) |
//! | fields of all kinds but `Plain` | attempt (16); in the home's part then a count (2) and partitions (2 each) |

use super::Effects;
use crate::distributed::AttemptId;
use crate::frame::{Reader, WireError, put_bytes};
use ringfort_ring::PartitionId;

/// The units of one log entry. An entry without units is not recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordedEntry<'a> {
    /// The log index.
    pub index: u64,
    /// The log time, in ms since 1970.
    pub time_ms: u64,
    /// The encoded units.
    pub units: &'a [u8],
}

/// The effects of one operation, which a reader must see together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unit<'a> {
    /// How the unit relates to transactions over several slots.
    pub kind: UnitKind,
    /// Empty for a grant, and possibly for a part.
    pub effects: Effects<'a>,
}

/// How a unit relates to transactions over several slots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UnitKind {
    /// It belongs to none.
    Plain,
    /// A hold of the attempt was granted. The attempt may never commit.
    Granted(AttemptId),
    /// A key or field that the attempt holds has expired.
    Expired(AttemptId),
    /// The committed attempt has run in this partition.
    Part {
        /// The attempt.
        attempt: AttemptId,
        /// In the home, the other partitions that record a part; `None` elsewhere.
        others: Option<Vec<PartitionId>>,
        /// The home, if the attempt has shared its holds.
        home: Option<PartitionId>,
    },
    /// A waiting write or an expiry has changed keys that batches share, so it has a place among those batches.
    Shared {
        /// The batch from whose grant on nothing else could change those keys.
        holder: AttemptId,
        /// The home of the batches.
        home: PartitionId,
    },
}

impl<'a> RecordedEntry<'a> {
    /// Bytes before the units.
    pub const HEADER_BYTES: usize = 20;

    /// Appends the entry.
    #[inline]
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&Self::header(self.index, self.time_ms, self.units.len()));
        out.extend_from_slice(self.units);
    }

    /// What precedes `len` bytes of units.
    #[inline]
    pub fn header(index: u64, time_ms: u64, len: usize) -> [u8; 20] {
        let mut header = [0; 20];
        header[..8].copy_from_slice(&index.to_le_bytes());
        header[8..16].copy_from_slice(&time_ms.to_le_bytes());
        header[16..].copy_from_slice(&(len as u32).to_le_bytes());
        header
    }

    /// Iterates over encoded entries. An error is the last item.
    pub fn decode_all(bytes: &'a [u8]) -> impl Iterator<Item = Result<Self, WireError>> {
        decode_each(bytes, |r| Ok(Self { index: r.u64()?, time_ms: r.u64()?, units: r.bytes()? }))
    }

    /// Iterates over the units. An error is the last item.
    pub fn units(self) -> impl Iterator<Item = Result<Unit<'a>, WireError>> {
        decode_each(self.units, |r| {
            let kind = UnitKind::decode(r)?;
            Ok(Unit { kind, effects: Effects::decode(r.bytes()?).ok_or_else(|| r.malformed())? })
        })
    }
}

impl Unit<'_> {
    /// Appends the unit.
    #[inline]
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.kind.encode(out);
        put_bytes(out, self.effects.as_bytes());
    }
}

impl UnitKind {
    /// Appends the kind with its fields.
    #[inline]
    pub fn encode(&self, out: &mut Vec<u8>) {
        let (number, attempt) = match self {
            Self::Plain => return out.push(0),
            Self::Granted(attempt) => (1, attempt),
            Self::Expired(attempt) => (2, attempt),
            Self::Part { attempt, others, home } => {
                (3 + u8::from(others.is_some()) + 2 * u8::from(home.is_some()), attempt)
            }
            Self::Shared { holder, .. } => (7, holder),
        };
        out.push(number);
        attempt.encode(out);
        if let Self::Part { home: Some(home), .. } | Self::Shared { home, .. } = self {
            out.extend_from_slice(&home.0.to_le_bytes());
        }
        if let Self::Part { others: Some(others), .. } = self {
            out.extend_from_slice(&(others.len() as u16).to_le_bytes());
            out.extend(others.iter().flat_map(|partition| partition.0.to_le_bytes()));
        }
    }

    fn decode(r: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(match r.u8()? {
            0 => Self::Plain,
            1 => Self::Granted(AttemptId::decode(r)?),
            2 => Self::Expired(AttemptId::decode(r)?),
            number @ 3..=6 => {
                let attempt = AttemptId::decode(r)?;
                let home = (number > 4).then(|| r.u16().map(PartitionId)).transpose()?;
                let others = || (0..r.u16()?).map(|_| r.u16().map(PartitionId)).collect();
                Self::Part { attempt, others: (number % 2 == 0).then(others).transpose()?, home }
            }
            7 => Self::Shared { holder: AttemptId::decode(r)?, home: PartitionId(r.u16()?) },
            _ => return Err(r.malformed()),
        })
    }
}

fn decode_each<'a, T>(
    bytes: &'a [u8],
    decode: impl Fn(&mut Reader<'a>) -> Result<T, WireError>,
) -> impl Iterator<Item = Result<T, WireError>> {
    let mut reader = Some(Reader::new(bytes, "recorded entry"));
    std::iter::from_fn(move || {
        let mut r = reader.take().filter(|r| !r.is_empty())?;
        Some(decode(&mut r).inspect(|_| reader = Some(r)))
    })
}
