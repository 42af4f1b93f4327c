//! Tracks which ranges of hashes a snapshot has written.

use crate::keyspace::slots::{HashRange, HashRanges};

const WORD_BITS: usize = u64::BITS as usize;

/// The written ranges of one slot.
#[derive(Debug)]
pub(super) struct SlotProgress {
    ranges: HashRanges,
    /// A bit for each range, by its number. It is set once the range is written.
    written: Box<[u64]>,
    /// All words of `written` before this one are full.
    next_word: usize,
}

impl SlotProgress {
    /// Starts with no range written.
    pub(super) fn new(ranges: HashRanges) -> Self {
        Self { ranges, written: vec![0; ranges.count().div_ceil(WORD_BITS)].into(), next_word: 0 }
    }

    /// Marks the range of a hash as written, and returns it. `None` if it was written already.
    pub(super) fn take_range_of(&mut self, hash: u64) -> Option<HashRange> {
        self.take(self.ranges.number_of(hash))
    }

    /// Marks the first unwritten range as written, and returns it. `None` if all are written.
    pub(super) fn take_next(&mut self) -> Option<HashRange> {
        while *self.written.get(self.next_word)? == u64::MAX {
            self.next_word += 1;
        }
        let number = self.next_word * WORD_BITS + self.written[self.next_word].trailing_ones() as usize;
        if number < self.ranges.count() { self.take(number) } else { None }
    }

    /// Whether all ranges are written.
    pub(super) fn is_complete(&self) -> bool {
        self.written.iter().map(|word| word.count_ones() as usize).sum::<usize>() == self.ranges.count()
    }

    fn take(&mut self, number: usize) -> Option<HashRange> {
        let (word, bit) = (&mut self.written[number / WORD_BITS], 1 << (number % WORD_BITS));
        let is_new = *word & bit == 0;
        *word |= bit;
        is_new.then(|| self.ranges.get(number))
    }
}
