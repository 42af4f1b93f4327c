//! One bucket of a slot's hash table: a cache line with ten record references and a few hash bits for each, so that a
//! lookup rarely reads a record of another key.

/// Number of references in a bucket.
pub(crate) const CELLS: usize = 10;

/// An overflow count that has saturated, and is no longer exact.
const OVERFLOW_MAX: u8 = u8::MAX;

/// One cache line: tags, positions, and 32-bit references to records.
///
/// A position is the part of a hash that selects the bucket within a segment. Storing it lets a segment be rebuilt
/// without reading its records. A tag of 0 marks a vacant cell.
#[derive(Debug, Clone, Copy, Default)]
#[repr(C, align(64))]
pub(crate) struct Bucket {
    tags: [u8; CELLS],
    positions: [u8; CELLS],
    /// Number of references that found this bucket full and were stored in a later one, as in Folly's F14. Once it
    /// reaches [`OVERFLOW_MAX`], it stays there until the segment is rebuilt.
    overflow: u8,
    spare: [u8; 3],
    refs: [u32; CELLS],
}

/// A record reference with the hash bits that a bucket stores for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cell {
    pub(crate) tag: u8,
    pub(crate) position: u8,
    pub(crate) item: u32,
}

impl Bucket {
    /// Indexes of the cells that have this tag and position.
    #[inline]
    pub(crate) fn matches(&self, tag: u8, position: u8) -> impl Iterator<Item = usize> {
        let mut bits = self.tag_bits(tag);
        core::iter::from_fn(move || {
            while bits != 0 {
                let cell = bits.trailing_zeros() as usize / 8;
                bits &= bits - 1;
                if self.positions[cell] == position {
                    return Some(cell);
                }
            }
            None
        })
    }

    /// The occupied cells, with their indexes.
    pub(crate) fn cells(&self) -> impl Iterator<Item = (usize, Cell)> {
        (0..CELLS).filter_map(|i| Some((i, self.cell(i)?)))
    }

    /// The references in `buckets` whose position is wanted.
    pub(crate) fn items_at(buckets: &[Self], is_wanted: impl Fn(u8) -> bool) -> Vec<u32> {
        let (mut items, mut len) = (vec![0; buckets.len() * CELLS], 0);
        for bucket in buckets {
            for i in 0..CELLS {
                // Positions are random, so a branch would often be mispredicted. The next cell overwrites an unwanted one.
                items[len] = bucket.refs[i];
                len += usize::from((bucket.tags[i] != 0) & is_wanted(bucket.positions[i]));
            }
        }
        items.truncate(len);
        items
    }

    /// The content of cell `i`; `None` if it is vacant.
    pub(crate) fn cell(&self, i: usize) -> Option<Cell> {
        let cell = Cell { tag: self.tags[i], position: self.positions[i], item: self.refs[i] };
        (cell.tag != 0).then_some(cell)
    }

    /// Index of the first vacant cell; `None` if the bucket is full.
    #[inline]
    pub(crate) fn vacant(&self) -> Option<usize> {
        let bits = self.tag_bits(0);
        (bits != 0).then(|| bits.trailing_zeros() as usize / 8)
    }

    /// Fills or empties a cell.
    pub(crate) fn set(&mut self, i: usize, cell: Option<Cell>) {
        let cell = cell.unwrap_or(Cell { tag: 0, position: 0, item: 0 });
        self.tags[i] = cell.tag;
        self.positions[i] = cell.position;
        self.refs[i] = cell.item;
    }

    /// The reference in a cell.
    #[inline]
    pub(crate) fn item(&self, i: usize) -> u32 {
        self.refs[i]
    }

    /// Changes the reference in a cell.
    pub(crate) fn set_item(&mut self, i: usize, item: u32) {
        self.refs[i] = item;
    }

    /// Whether a lookup must continue in the next bucket.
    #[inline]
    pub(crate) fn overflows(&self) -> bool {
        self.overflow != 0
    }

    /// Number of references that overflowed past this bucket.
    pub(crate) fn overflow(&self) -> u8 {
        self.overflow
    }

    /// Counts a reference that overflows past this bucket. Without `is_exact`, the count saturates and cannot be
    /// undone.
    pub(crate) fn count_overflow(&mut self, is_exact: bool) {
        self.overflow = if is_exact { self.overflow.saturating_add(1) } else { OVERFLOW_MAX };
    }

    /// Uncounts a reference that had overflowed past this bucket.
    pub(crate) fn uncount_overflow(&mut self) {
        if self.overflow != OVERFLOW_MAX {
            debug_assert!(self.overflow != 0, "what passed was counted");
            self.overflow = self.overflow.saturating_sub(1);
        }
    }

    /// A mask in which the highest bit of byte i is set if cell i has this tag.
    #[inline]
    fn tag_bits(&self, tag: u8) -> u128 {
        const ONES: u128 = u128::from_le_bytes([1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 0, 0, 0, 0, 0, 0]);
        const LOW: u128 = ONES * 0x7f;
        let mut bytes = [0; 16];
        bytes[..CELLS].copy_from_slice(&self.tags);
        let differing = u128::from_le_bytes(bytes) ^ (ONES * u128::from(tag));
        // Find the zero bytes. The highest bit of a byte's sum is 0 only if its low bits are, and no sum carries into
        // the next byte.
        !(((differing & LOW) + LOW) | differing) & (ONES << 7)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_a_cache_line() {
        assert_eq!((size_of::<Bucket>(), align_of::<Bucket>()), (64, 64));
    }

    #[test]
    fn finds_each_of_its_cells() {
        let mut bucket = Bucket::default();
        let cell = |i: usize| Cell { tag: [7, 9][i % 2], position: (i / 4) as u8, item: i as u32 };
        for i in 0..CELLS {
            assert_eq!(bucket.vacant(), Some(i));
            bucket.set(i, Some(cell(i)));
        }
        assert_eq!(bucket.vacant(), None);
        assert!(bucket.cells().map(|(_, found)| found).eq((0..CELLS).map(cell)));
        assert_eq!(bucket.matches(9, 1).collect::<Vec<_>>(), [5, 7]);
        assert_eq!(bucket.matches(8, 1).count(), 0);
        bucket.set(5, None);
        assert_eq!((bucket.vacant(), bucket.cell(5)), (Some(5), None));
        assert_eq!(bucket.matches(9, 1).collect::<Vec<_>>(), [7]);
    }

    #[test]
    fn counts_overflows_until_there_are_too_many() {
        let mut bucket = Bucket::default();
        bucket.count_overflow(true);
        bucket.uncount_overflow();
        assert!(!bucket.overflows());
        (0..300).for_each(|_| bucket.count_overflow(true));
        (0..300).for_each(|_| bucket.uncount_overflow());
        assert!(bucket.overflows());
    }
}
