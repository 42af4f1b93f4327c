//! A *sequence number* gives the messages of a script or a transaction their place among those of one slot
//! (`docs/internals/message-order.md`).
//!
//! A run in one partition gets its sequence numbers with its reply. A distributed transaction uses two internal commands while
//! it holds its slots:
//!
//! | command | argument | answer |
//! | --- | --- | --- |
//! | `NextSequenceNumbers`, a read | sequences (2 each) | [`NEXT_SEQUENCE_NUMBERS`], and the next sequence number of each sequence |
//! | `UseSequenceNumbers`, the first write of a `Run` | the sequence numbers that the transaction has taken, in order | none |
//!
//! From feature level 10 on, a partition keeps each sequence number until the run's hub sends the write `ConfirmSequenceNumbers` with it, to say
//! that all messages of the run are published.

use ringfort_ring::{SLOTS, Slot, unsharded_slot};

/// The first byte of the answer to `NextSequenceNumbers`. No reply in RESP and no answer to a step begins with it.
pub const NEXT_SEQUENCE_NUMBERS: u8 = b'N';

const SEQUENCE_NUMBER_BYTES: usize = 18;
/// The bit of a sequence whose runs keep no order.
const UNORDERED: u16 = 1 << 15;

/// Identifies the runs that are numbered together: those of one slot in databases 0 to 15, or those of one unsharded database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sequence(pub u16);

impl Sequence {
    /// The sequence of a run in `database` and `slot`; `None` for a run in a sharded database that has used no key.
    ///
    /// An unsharded database has its own, because its scripts go on while a transaction holds the slot of the same number.
    pub fn of(database: u8, slot: Option<Slot>) -> Option<Self> {
        match unsharded_slot(database) {
            Some(fixed) => Some(Self(SLOTS + fixed.0)),
            None => slot.filter(|slot| slot.0 < SLOTS).map(|slot| Self(slot.0)),
        }
    }

    /// The sequence for this slot's runs that only call SPUBLISH. No leader orders their messages, so other runs must not wait
    /// for them.
    #[must_use]
    pub fn unordered(self) -> Self {
        Self(self.0 | UNORDERED)
    }

    /// Whether the messages of this sequence's runs wait for each other.
    pub(crate) fn is_ordered(self) -> bool {
        self.0 & UNORDERED == 0
    }

    /// The slot whose partition numbers the runs.
    pub fn slot(self) -> Slot {
        Slot(self.0 % SLOTS)
    }
}

/// The place of one run in one sequence: sequence (2 bytes), previous (8), number (8).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SequenceNumber {
    /// The sequence.
    pub sequence: Sequence,
    /// The number of the run before this one; 0 if there is none, or if it is confirmed or too old to be awaited.
    pub previous: u64,
    /// Higher than the number of every earlier run, though not by 1.
    pub number: u64,
}

impl SequenceNumber {
    /// Appends the sequence number.
    pub fn encode(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.sequence.0.to_le_bytes());
        out.extend_from_slice(&self.previous.to_le_bytes());
        out.extend_from_slice(&self.number.to_le_bytes());
    }

    /// Iterates over encoded sequence numbers. An incomplete one at the end is ignored.
    pub fn decode_all(bytes: &[u8]) -> impl Iterator<Item = Self> {
        bytes.chunks(SEQUENCE_NUMBER_BYTES).map_while(|bytes| {
            let mut r = crate::frame::Reader::new(bytes, "sequence number");
            Some(Self { sequence: Sequence(r.u16().ok()?), previous: r.u64().ok()?, number: r.u64().ok()? })
        })
    }

    /// The sequence number of a run that follows in the same commit.
    #[must_use]
    pub fn following(self) -> Self {
        Self { previous: self.number, number: self.number.saturating_add(1), ..self }
    }
}
