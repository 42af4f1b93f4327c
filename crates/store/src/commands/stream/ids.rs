//! Parses stream IDs in command arguments.

use super::StreamError;
use crate::{commands::c_str, number::parse_i64, types::stream::StreamId};

/// Maximum length of an ID argument, in bytes.
const TEXT_BYTES_MAX: usize = 127;

/// The ID argument of XADD.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    /// `*`: generate the whole ID.
    Any,
    /// `ms-*`: generate the sequence number within this millisecond.
    Within(u64),
    Exactly(StreamId),
}

impl Wanted {
    pub(super) fn parse(text: &[u8]) -> Result<Self, StreamError> {
        match halves(text).ok_or(StreamError::Id)? {
            (b"*", None) => Ok(Self::Any),
            (ms, Some(b"*")) => number(ms).map(Self::Within).ok_or(StreamError::Id),
            _ => exact(text).map(Self::Exactly),
        }
    }

    /// Returns the ID for a new entry after `last`. Fails if it would not be greater than `last`.
    pub(super) fn after(self, last: StreamId, now_ms: u64) -> Result<StreamId, StreamError> {
        let least = last.successor().ok_or(StreamError::Exhausted)?;
        match self {
            Self::Any => Ok(least.max(StreamId { ms: now_ms, seq: 0 })),
            Self::Within(ms) if least.ms <= ms => Ok(least.max(StreamId { ms, seq: 0 })),
            Self::Exactly(id) if least <= id => Ok(id),
            Self::Within(_) | Self::Exactly(_) => Err(StreamError::IdNotRising),
        }
    }
}

/// Parses an ID as XREAD does: `ms-seq`, or `ms` for `ms-0`. Returns `None` if it is malformed.
pub fn parse_stream_id(text: &[u8]) -> Option<StreamId> {
    exact(text).ok()
}

/// Parses `ms-seq`, or `ms` for `ms-0`, and fails with Redis's error.
pub(crate) fn exact(text: &[u8]) -> Result<StreamId, StreamError> {
    completed(text, 0)
}

/// Parses each argument with [`exact`].
pub(super) fn all_exact(texts: &[&[u8]]) -> Result<Vec<StreamId>, StreamError> {
    texts.iter().map(|text| exact(text)).collect()
}

/// Parses the number that follows IDS. Returns `None` unless it is positive.
pub(super) fn count(text: &[u8]) -> Option<usize> {
    parse_i64(text)?.try_into().ok().filter(|count| *count != 0)
}

/// Parses an ID, `-` or `+`. `seq` is used if the ID has no sequence number.
pub(super) fn bound(text: &[u8], seq: u64) -> Result<StreamId, StreamError> {
    match c_str(text) {
        b"-" => Ok(StreamId::MIN),
        b"+" => Ok(StreamId::MAX),
        _ => completed(text, seq),
    }
}

/// Parses the lower bound of a range, and returns it as an inclusive ID. A `(` prefix makes the argument exclusive.
pub(super) fn start(text: &[u8]) -> Result<StreamId, StreamError> {
    match text {
        [b'(', before @ ..] => exact(before)?.successor().ok_or(StreamError::IntervalStart),
        _ => bound(text, 0),
    }
}

/// Parses the upper bound of a range, and returns it as an inclusive ID. A `(` prefix makes the argument exclusive.
pub(super) fn end(text: &[u8]) -> Result<StreamId, StreamError> {
    match text {
        [b'(', behind @ ..] => completed(behind, u64::MAX)?.predecessor().ok_or(StreamError::IntervalEnd),
        _ => bound(text, u64::MAX),
    }
}

fn completed(text: &[u8], missing_seq: u64) -> Result<StreamId, StreamError> {
    let id = halves(text).and_then(|(ms, seq)| {
        Some(StreamId { ms: number(ms)?, seq: seq.map_or(Some(missing_seq), number)? })
    });
    id.ok_or(StreamError::Id)
}

fn halves(text: &[u8]) -> Option<(&[u8], Option<&[u8]>)> {
    let mut halves = (text.len() <= TEXT_BYTES_MAX).then(|| c_str(text))?.splitn(2, |byte| *byte == b'-');
    Some((halves.next()?, halves.next()))
}

/// Parses one half of an ID as Redis does: strictly at first, then like C's `strtoull`, which accepts leading spaces, a
/// sign and leading zeroes.
fn number(text: &[u8]) -> Option<u64> {
    if let Some(number) = parse_i64(text) {
        return number.try_into().ok();
    }
    let text = str::from_utf8(text).ok()?.trim_start_matches([' ', '\t', '\n', '\x0b', '\x0c', '\r']);
    match text.strip_prefix('-') {
        Some(digits) if !digits.starts_with('+') => digits.parse().ok().map(u64::wrapping_neg),
        _ => text.parse().ok(),
    }
}
