//! The small queue of S3-FIFO: recently added keys, in order of insertion.

use std::collections::VecDeque;

use crate::keyspace::KeyPlace;

/// The queue keeps at most the number of keys divided by this. Older entries are dropped, which leaves their keys to
/// the clock hand.
const KEPT: usize = 8;
/// Entries that are kept however few keys there are.
const KEPT_MIN: usize = 64;
/// Maximum number of entries that one push drops, so that the queue shrinks gradually after keys are deleted.
const DROPPED_MAX: usize = 2;

/// The packed places of the most recently added keys, 8 bytes each. A key may since have been deleted or added again.
#[derive(Debug, Default)]
pub(crate) struct SmallQueue {
    places: VecDeque<u64>,
    /// Sequence number of the first entry.
    first: u64,
}

impl SmallQueue {
    /// Appends a key. `keys` is the number of evictable keys, which limits the queue's length.
    pub(crate) fn push(&mut self, place: KeyPlace, keys: usize) {
        let kept = (keys / KEPT).max(KEPT_MIN);
        for _ in 0..DROPPED_MAX.min((self.places.len() + 1).saturating_sub(kept)) {
            self.places.pop_front();
            self.first += 1;
        }
        if self.places.len() == self.places.capacity() {
            // Grow by an eighth instead of doubling, so that little capacity is left unused.
            self.places.reserve_exact(self.places.len() / 8 + KEPT_MIN);
        }
        self.places.push_back(place.packed());
    }

    /// Drops all entries. Sequence numbers continue.
    pub(crate) fn clear(&mut self) {
        self.first = self.end();
        self.places = VecDeque::new();
    }

    /// The first entry with a sequence number of at least `from`, as its number and packed place.
    pub(crate) fn next(&self, from: u64) -> Option<(u64, u64)> {
        let number = self.start(from);
        self.places.get((number - self.first) as usize).map(|place| (number, *place))
    }

    /// Number of entries with a sequence number of at least `from`.
    pub(crate) fn len_from(&self, from: u64) -> usize {
        (self.end() - self.start(from)) as usize
    }

    /// The first sequence number in the queue that is at least `from`. A `from` beyond the end belongs to a store that
    /// this one has replaced, and is ignored.
    fn start(&self, from: u64) -> u64 {
        if self.end() < from { self.first } else { from.max(self.first) }
    }

    fn end(&self) -> u64 {
        self.first + self.places.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use crate::{Store, keyspace::KeyPlace};

    use super::*;

    fn place(n: usize) -> KeyPlace {
        Store::new(0, 16383).place(n.to_string().as_bytes()).expect("it has all slots")
    }

    #[test]
    fn keeps_the_last_ones_in_order() {
        let mut small_queue = SmallQueue::default();
        (0..1000).for_each(|n| small_queue.push(place(n), 800));
        assert_eq!(small_queue.len_from(0), 100);
        assert_eq!(small_queue.next(0), Some((900, place(900).packed())));
        assert_eq!(small_queue.next(999), Some((999, place(999).packed())));
        assert_eq!((small_queue.next(1000), small_queue.len_from(1000)), (None, 0));
        assert_eq!(small_queue.len_from(1001), 100, "a number of another store");
        // With fewer keys, each push drops two entries.
        (0..10).for_each(|n| small_queue.push(place(n), 0));
        assert_eq!(small_queue.len_from(0), 90);
        small_queue.clear();
        assert_eq!((small_queue.next(7), small_queue.len_from(7)), (None, 0));
        small_queue.push(place(7), 9);
        assert_eq!(small_queue.next(0), Some((1010, place(7).packed())));
    }
}
