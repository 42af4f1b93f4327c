//! The sparse encoding: run-length encoded registers.
//!
//! | bits | run |
//! | --- | --- |
//! | `00nnnnnn` | n + 1 zeroes |
//! | `01nnnnnn nnnnnnnn` | n + 1 zeroes |
//! | `1rrrrrnn` | n + 1 times the rank r + 1 |
//!
//! The same registers have several encodings. Runs are split and merged exactly as Redis does, so that the same
//! commands give the same bytes.

use core::ops::Range;

use super::{HEAD_BYTES, Hit, REGISTERS_LEN, SPARSE_BYTES_MAX, SketchError};

/// Highest rank that a run can encode.
pub(super) const RANK_MAX: u8 = 32;
/// Maximum number of bytes that one hit adds.
pub(super) const GROWTH_BYTES_MAX: usize = 3;
/// Maximum length of a run with a non-zero rank.
const RANKED_LEN_MAX: usize = 4;
/// Maximum length of a run of zeroes that is encoded in one byte.
const SHORT_LEN_MAX: usize = 64;
/// Number of pairs of runs around a change that are checked for merging.
const JOINS_MAX: usize = 5;

#[derive(Debug, Clone, Copy)]
struct RegisterRun {
    rank: u8,
    len: usize,
    bytes: usize,
}

/// The run that contains a given register.
struct Found {
    run: RegisterRun,
    /// Offset of the run in the sketch.
    at: usize,
    /// Offset of the previous run, or of this one if it is the first.
    before_at: usize,
    /// Number of the run's registers that precede the wanted one.
    passed: usize,
}

impl RegisterRun {
    /// Decodes the run at the start of `bytes`; `None` if they are empty or truncated.
    #[inline]
    fn read(bytes: &[u8]) -> Option<Self> {
        match *bytes {
            [code @ 0x80..=0xff, ..] => {
                Some(Self { rank: (code >> 2 & 31) + 1, len: usize::from(code & 3) + 1, bytes: 1 })
            }
            [code @ 0..0x40, ..] => Some(Self { rank: 0, len: usize::from(code) + 1, bytes: 1 }),
            [high, low, ..] => {
                Some(Self { rank: 0, len: usize::from(u16::from_be_bytes([high & 63, low])) + 1, bytes: 2 })
            }
            _ => None,
        }
    }
}

/// Calls `take` with the register range and the rank of each run.
///
/// # Errors
/// The runs do not cover exactly all registers.
pub(super) fn each_run(mut runs: &[u8], mut take: impl FnMut(Range<usize>, u8)) -> Result<(), SketchError> {
    let mut index = 0;
    while let Some(run) = RegisterRun::read(runs).filter(|run| index + run.len <= REGISTERS_LEN) {
        take(index..index + run.len, run.rank);
        (index, runs) = (index + run.len, &runs[run.bytes..]);
    }
    if runs.is_empty() && index == REGISTERS_LEN { Ok(()) } else { Err(SketchError::Corrupt) }
}

/// Applies a hit, and returns whether the register was raised. `None` if the sketch must become dense first.
///
/// # Errors
/// The runs end before that register.
pub(super) fn raise(sketch: &mut Vec<u8>, Hit { index, rank }: Hit) -> Result<Option<bool>, SketchError> {
    if RANK_MAX < rank {
        return Ok(None);
    }
    let Found { run, at, before_at, passed } = find(sketch, index).ok_or(SketchError::Corrupt)?;
    if rank <= run.rank {
        return Ok(Some(false));
    }
    // Split the run into the registers before the hit, the hit itself, and the registers after it.
    let codes = encode(run.rank, passed).chain(encode(rank, 1)).chain(encode(run.rank, run.len - passed - 1));
    let growth = codes.clone().count().saturating_sub(run.bytes);
    if growth != 0 && SPARSE_BYTES_MAX < sketch.len() + growth {
        return Ok(None);
    }
    sketch.splice(at..at + run.bytes, codes);
    join(sketch, before_at);
    Ok(Some(true))
}

fn find(sketch: &[u8], index: usize) -> Option<Found> {
    let (mut at, mut before_at, mut passed) = (HEAD_BYTES, HEAD_BYTES, index);
    loop {
        while let Some((bytes @ 1.., len)) = sketch[at..].first_chunk().map(short_runs)
            && len <= passed
        {
            (at, before_at, passed) = (at + bytes, at + bytes - 1, passed - len);
        }
        let run = RegisterRun::read(&sketch[at..])?;
        if passed < run.len {
            return Some(Found { run, at, before_at, passed });
        }
        (at, before_at, passed) = (at + run.bytes, at, passed - run.len);
    }
}

/// Counts the one-byte runs at the start of `codes`, and the registers that they cover. It works on a whole word,
/// because a branch per run is often mispredicted.
#[inline]
fn short_runs(codes: &[u8; 8]) -> (usize, usize) {
    const BYTES: u64 = u64::MAX / 0xff;
    const PAIRS: u64 = u64::MAX / 0xffff;
    let word = u64::from_le_bytes(*codes);
    let (ranked, long) = (word >> 7 & BYTES, word >> 6 & !word >> 7 & BYTES);
    let lens = word & (63 * BYTES - 60 * ranked) & long.wrapping_sub(1) & !long;
    let sum = ((lens & (0xff * PAIRS)) + (lens >> 8 & (0xff * PAIRS))).wrapping_mul(PAIRS) >> 48;
    let count = long.trailing_zeros() as usize / 8;
    (count, count + sum as usize)
}

/// Encodes a run. An empty run has no bytes.
fn encode(rank: u8, len: usize) -> impl Iterator<Item = u8> + Clone {
    let [high, low] = (len as u16).wrapping_sub(1).to_be_bytes();
    let (codes, bytes) = match (rank, len) {
        (_, 0) => ([0, 0], 0),
        (0, ..=SHORT_LEN_MAX) => ([low, 0], 1),
        (0, _) => ([0x40 | high, low], 2),
        _ => ([0x80 | (rank - 1) << 2 | low, 0], 1),
    };
    codes.into_iter().take(bytes)
}

/// Merges adjacent runs of equal rank, starting at offset `at`.
fn join(sketch: &mut Vec<u8>, mut at: usize) {
    for _ in 0..JOINS_MAX {
        let Some(run) = RegisterRun::read(&sketch[at..]) else { return };
        match RegisterRun::read(&sketch[at + run.bytes..]) {
            Some(next) if run.rank != 0 && run.rank == next.rank && run.len + next.len <= RANKED_LEN_MAX => {
                sketch.splice(at..at + 2, encode(run.rank, run.len + next.len));
            }
            _ => at += run.bytes,
        }
    }
}
