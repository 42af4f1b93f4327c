//! Ranges of key hashes, by which a slot of any size is visited in small pieces.
//!
//! The keys of a range depend only on their hashes. So a range stays the same while segments split and join, and it is
//! the same on every replica.

use super::{BOXED, SlotTables, directory::prefix, position};
use crate::{
    keyspace::bucket::Bucket,
    record::{Record, arena::Ref},
};

/// A slot is divided until its ranges have at most this many keys on average. A write during a snapshot copies one
/// range, so this bounds how much slower a command or script with many keys becomes.
const RANGE_KEYS: usize = 16;
/// Bits of a hash, after the prefix of its segment, that a bucket stores.
const POSITION_BITS: u8 = 8;

/// A division of all hashes into equal ranges, by their first bits.
///
/// The ranges are numbered by those bits in reverse, so the first n ranges are spread evenly over all hashes. A table
/// that is filled in this order grows as it does with random keys. In the order of hashes, its first thousands of keys
/// would share one segment, because a directory grows only with the number of keys.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HashRanges {
    bits: u8,
}

/// The hashes whose first `bits` bits are those of `start`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HashRange {
    start: u64,
    bits: u8,
}

impl HashRanges {
    /// One range with all hashes.
    pub(crate) const WHOLE: Self = Self { bits: 0 };

    /// The division of a slot with `keys` keys.
    pub(crate) fn for_keys(keys: usize) -> Self {
        Self { bits: keys.div_ceil(RANGE_KEYS).next_power_of_two().trailing_zeros() as u8 }
    }

    /// Number of ranges, at least 1.
    pub(crate) fn count(self) -> usize {
        1 << self.bits
    }

    /// The number of the range that contains a hash.
    pub(crate) fn number_of(self, hash: u64) -> usize {
        hash.reverse_bits() as usize & (self.count() - 1)
    }

    /// The range with a number below [`HashRanges::count`].
    pub(crate) fn get(self, number: usize) -> HashRange {
        HashRange { start: (number as u64).reverse_bits(), bits: self.bits }
    }
}

impl HashRange {
    fn contains(self, hash: u64) -> bool {
        prefix(hash, self.bits) == prefix(self.start, self.bits)
    }

    /// Whether a cell may belong to the range, judging by its position. Its segment has `depth` and overlaps the range.
    fn may_contain(self, cell_position: u8, depth: u8) -> bool {
        let compared_bits = self.bits.saturating_sub(depth).min(POSITION_BITS);
        u32::from(cell_position ^ position(self.start, depth)) >> (POSITION_BITS - compared_bits) == 0
    }
}

impl SlotTables {
    /// The records of a slot whose keys' hashes lie in `range`, in no particular order.
    pub(crate) fn records_in(&self, slot: usize, range: HashRange) -> impl Iterator<Item = Record<'_>> {
        // The share of the range that the remaining segments cover, in hashes. A segment lies within the range, or
        // contains it.
        let mut hashes_left = 1_u128 << (64 - range.bits);
        let ids = self.slots[slot].segment_ids(&self.segments, range.start);
        let segments = ids.map(|id| &self.segments[id as usize]).take_while(move |segment| {
            let overlaps = hashes_left != 0;
            hashes_left = hashes_left.saturating_sub(1 << (64 - segment.depth));
            overlaps
        });
        segments.flat_map(move |segment| {
            let items =
                Bucket::items_at(self.run(segment), |position| range.may_contain(position, segment.depth));
            for &item in items.iter().filter(|&item| item & BOXED == 0) {
                self.arena.prefetch_record(Ref::from_number(item));
            }
            // Usually the positions decide, and the records of other ranges are never read.
            let is_decided = range.bits <= segment.depth + POSITION_BITS;
            let records = items.into_iter().map(|item| self.item(item));
            records.filter(move |record| is_decided || range.contains(self.hash_of(*record)))
        })
    }
}
