//! What Ringfort's other crates need, and other programs are not offered.

pub use crate::packed::Backlen;
use crate::{Dialect, StreamEntries, payload::Parts};

/// Whether all records of this RDB version are known.
pub fn is_known_version(version: u16) -> bool {
    Dialect::of_version(version).is_some()
}

/// Sets whether a payload may have [short](Backlen::Short) backlens, as it may by default.
pub fn take_short_backlens(parts: &mut Parts<'_>, takes: bool) {
    parts.takes_short_backlens = takes;
}

/// Writes a stream's entries as blocks with backlens of this width, and returns the number of blocks.
pub fn stream_blocks(entries: &StreamEntries, width: Backlen, out: &mut Vec<u8>) -> u64 {
    crate::write::stream::blocks_of_width(entries, width, out)
}
