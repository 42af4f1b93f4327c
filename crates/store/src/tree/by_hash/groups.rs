//! The index inside a leaf that is ordered by hash. The entries are divided into groups, each covering a range of
//! hashes.
//!
//! | offset | size | field |
//! | --- | --- | --- |
//! | 0 | 4 | factor f, at least 1 |
//! | 4 | 4 | base b |
//! | 8 | 66 | the start offset of each of the 32 groups, and the end of the last one |
//! | 74 | | the groups, consecutively; within a group the entries are unordered |
//!
//! A hash whose upper half is h belongs to group (h - b) * f / 2^32, clamped to the first and last group. With evenly
//! spread hashes a group has two or three entries, so a lookup reads one or two cache lines after the head.
//!
//! A *lone* leaf holds a single entry that is too large for a normal leaf. It has no groups:
//!
//! | offset | size | field |
//! | --- | --- | --- |
//! | 0 | 4 | 0 |
//! | 4 | 8 | hash of the entry |
//! | 12 | | the entry |

use core::ops::Range;

use super::pack::Span;

/// Number of groups in a leaf.
const GROUPS: usize = 32;
/// Offset of the base, or of the hash in a lone leaf.
const BASE: usize = 4;
/// Offset of the table of groups.
const TABLE: usize = BASE + 4;
/// Size of the head that precedes the entries.
pub(super) const HEAD_BYTES: usize = TABLE + 2 * (GROUPS + 1);
/// Size of the head of a lone leaf.
pub(super) const LONE_HEAD_BYTES: usize = BASE + 8;

/// The linear mapping from hashes to groups.
#[derive(Debug, Clone, Copy)]
struct Window {
    factor: u32,
    base: u32,
}

impl Window {
    /// A mapping that spreads `len` entries with hashes from `first` to `last` evenly over the groups.
    fn new(first: u64, last: u64, len: usize) -> Self {
        let [first, last] = [first, last].map(|hash| hash >> 32);
        // Leave a margin of one average gap on each side, for entries that are inserted later.
        let gap = (last - first) / len as u64;
        let base = first.saturating_sub(gap);
        let width = last + gap + 1 - base;
        let factor = ((GROUPS as u64) << 32) / width;
        Self { factor: u32::try_from(factor).unwrap_or(u32::MAX).max(1), base: base as u32 }
    }

    /// The group of a hash.
    #[inline]
    fn group(self, hash: u64) -> usize {
        let distance = ((hash >> 32) as u32).saturating_sub(self.base);
        ((u64::from(distance) * u64::from(self.factor)) >> 32).min(GROUPS as u64 - 1) as usize
    }

    #[inline]
    fn of(content: &[u8]) -> Self {
        let [factor, base] = [read(content), read(&content[BASE..])].map(u32::from_le_bytes);
        Self { factor, base }
    }
}

fn read<const N: usize>(bytes: &[u8]) -> [u8; N] {
    *bytes.first_chunk().expect("a leaf has a head")
}

/// The hash of the entry of a lone leaf; `None` if it is not lone.
#[inline]
pub(super) fn lone_hash(content: &[u8]) -> Option<u64> {
    match content {
        [0, 0, 0, 0, rest @ ..] => Some(u64::from_le_bytes(read(rest))),
        _ => None,
    }
}

/// Writes the head of a leaf for these entries, which are in canonical order.
pub(super) fn write_head(content: &mut [u8], spans: &[Span]) {
    let window = Window::new(spans[0].hash, spans[spans.len() - 1].hash, spans.len());
    content[..BASE].copy_from_slice(&window.factor.to_le_bytes());
    content[BASE..TABLE].copy_from_slice(&window.base.to_le_bytes());
    let mut lens = [0; GROUPS];
    spans.iter().for_each(|span| lens[window.group(span.hash)] += span.len);
    let mut end = HEAD_BYTES;
    let (table, _) = content[TABLE..HEAD_BYTES].as_chunks_mut::<2>();
    table[0] = (end as u16).to_le_bytes();
    for (entry, len) in table[1..].iter_mut().zip(lens) {
        end += len;
        *entry = (end as u16).to_le_bytes();
    }
}

/// Writes the head of a lone leaf.
pub(super) fn write_lone_head(content: &mut [u8], hash: u64) {
    content[..BASE].fill(0);
    content[BASE..LONE_HEAD_BYTES].copy_from_slice(&hash.to_le_bytes());
}

/// Number of groups.
pub(super) fn count(content: &[u8]) -> usize {
    match content {
        [] => 0,
        [0, 0, 0, 0, ..] => 1,
        _ => GROUPS,
    }
}

/// Number of the group to which a hash belongs.
#[inline]
pub(super) fn number(content: &[u8], hash: u64) -> usize {
    // An empty leaf has no head to read.
    if content.is_empty() { 0 } else { Window::of(content).group(hash) }
}

/// Byte range of the group with this number.
#[inline]
pub(super) fn group(content: &[u8], number: usize) -> Range<usize> {
    match content {
        [] => 0..0,
        [0, 0, 0, 0, ..] => LONE_HEAD_BYTES..content.len(),
        _ => {
            let at = TABLE + 2 * number;
            let [start, end] = [at, at + 2].map(|at| usize::from(u16::from_le_bytes(read(&content[at..]))));
            start..end
        }
    }
}

/// Updates the table after the group of `hash` has grown by `by` bytes. A shrink is passed as its wrapping negation.
#[inline]
pub(super) fn grow(content: &mut [u8], hash: u64, by: u16) {
    let first = Window::of(content).group(hash) + 1;
    let (table, _) = content[TABLE..HEAD_BYTES].as_chunks_mut::<2>();
    for entry in &mut table[first..] {
        *entry = u16::from_le_bytes(*entry).wrapping_add(by).to_le_bytes();
    }
}
