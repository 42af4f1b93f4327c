//! How a `Try` relates to the earlier ones of its attempt.

use crate::frame::{Reader, WireError};

const KEEPS_WRITES: u8 = 1;
const IS_ADMITTED: u8 = 2;
const HAS_MOMENT: u8 = 4;
const MOVES_WITHIN_NODES: u8 = 16;
const MOVES_BETWEEN_NODES: u8 = 32;
const HAS_KNOWN_BLOCKS: u8 = 64;
const HAS_NO_BUDGET: u8 = 128;

/// The options of a `Try`: number (4), hold (1), overlay (4), flags (1), and the transaction's moment (8) and the number of
/// known blocks (4) if flags say so.
///
/// A transaction whose commands depend on earlier replies sends several `Try` steps for one hold. The leader keeps the keys
/// that they have changed in the hold's *overlay*. The default describes the only `Try` of an attempt's only hold.
///
/// KEYS, SCAN, DBSIZE and RANDOMKEY see the overlay of the named hold only, which must therefore have all slots whose
/// keys they can return.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TryOptions {
    /// Distinguishes the `Try` from all others of its attempt. Numbers ascend, and start at 1 if there are several.
    pub number: u32,
    /// The number of the hold whose slots contain all keys of the commands; 0 for the attempt's first granted hold.
    pub hold: u8,
    /// The number of the last `Try` whose writes the hold's overlay must have; 0 if the hold must have no overlay.
    pub overlay: u32,
    /// Whether later `Try` steps see the writes of this one. A `Try` that answers no writes leaves the overlay as it is.
    pub keeps_writes: bool,
    /// Whether the commands are executed although memory is full, as those of a script that has already written are.
    pub is_admitted: bool,
    /// Whether the commands are one half of a move between holds that are on the same nodes. No node grows or shrinks by
    /// such a move, so neither half counts as growth.
    pub moves_within_nodes: bool,
    /// Whether the commands are one half of any other move. A full node takes the data as an overdraft.
    pub moves_between_nodes: bool,
    /// Whether `script-units` does not apply, because the work belongs to one command that has no budget within a partition.
    pub has_no_budget: bool,
    /// The time of the attempt's latest grant, in milliseconds since 1970.
    pub(super) moment_ms: Option<u64>,
    /// The number of [hashes](super::KnownBlocks) in front of the EXEC.
    pub(super) known_blocks: u32,
}

impl TryOptions {
    /// The options of a `Try` that keeps nothing, and that full memory can refuse.
    pub fn new(number: u32, hold: u8, overlay: u32) -> Self {
        Self { number, hold, overlay, ..Self::default() }
    }

    /// Sets [`Self::keeps_writes`].
    #[must_use]
    pub fn keeping_writes(self, keeps_writes: bool) -> Self {
        Self { keeps_writes, ..self }
    }

    /// Sets [`Self::is_admitted`].
    #[must_use]
    pub fn admitted(self, is_admitted: bool) -> Self {
        Self { is_admitted, ..self }
    }

    pub(super) fn encode(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.number.to_le_bytes());
        out.push(self.hold);
        out.extend_from_slice(&self.overlay.to_le_bytes());
        let moves = (u8::from(self.moves_within_nodes) * MOVES_WITHIN_NODES)
            | (u8::from(self.moves_between_nodes) * MOVES_BETWEEN_NODES);
        out.push(
            moves
                | (u8::from(self.keeps_writes) * KEEPS_WRITES)
                | (u8::from(self.is_admitted) * IS_ADMITTED)
                | (u8::from(self.has_no_budget) * HAS_NO_BUDGET)
                | (u8::from(self.moment_ms.is_some()) * HAS_MOMENT)
                | (u8::from(self.known_blocks != 0) * HAS_KNOWN_BLOCKS),
        );
        out.extend(self.moment_ms.into_iter().flat_map(u64::to_le_bytes));
        if self.known_blocks != 0 {
            out.extend_from_slice(&self.known_blocks.to_le_bytes());
        }
    }

    pub(super) fn decode(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let (options, flags) = (Self::new(r.u32()?, r.u8()?, r.u32()?), r.u8()?);
        let options = Self {
            moves_within_nodes: flags & MOVES_WITHIN_NODES != 0,
            moves_between_nodes: flags & MOVES_BETWEEN_NODES != 0,
            has_no_budget: flags & HAS_NO_BUDGET != 0,
            moment_ms: (flags & HAS_MOMENT != 0).then(|| r.u64()).transpose()?,
            known_blocks: if flags & HAS_KNOWN_BLOCKS == 0 { 0 } else { r.u32()? },
            ..options
        };
        Ok(options.keeping_writes(flags & KEEPS_WRITES != 0).admitted(flags & IS_ADMITTED != 0))
    }
}
