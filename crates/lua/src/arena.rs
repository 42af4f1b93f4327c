//! A vector whose elements keep their indexes, and whose freed slots are used again.

use core::ops::{Deref, DerefMut, Range};

use crate::heap::truncate_and_shrink;

/// Bytes of spare capacity that an arena may keep after a collection, so that the next objects need no reallocation.
const SPARE_BYTES: usize = 1 << 20;

/// The slots for one kind of object. It dereferences to all of them, including the free ones.
///
/// The lowest free slot is used first, so that the objects gather at the start and the end can be given back.
#[derive(Debug)]
pub(crate) struct Arena<T> {
    slots: Vec<T>,
    /// The ranges of free slots, from the highest to the lowest.
    free: Vec<Range<u32>>,
}

impl<T> Arena<T> {
    pub(crate) fn new(slots: Vec<T>) -> Self {
        Self { slots, free: Vec::new() }
    }

    /// Stores an object and returns its index.
    #[inline]
    pub(crate) fn add(&mut self, object: T) -> u32 {
        if let Some(index) = self.take_free(1) {
            self.slots[index as usize] = object;
            return index;
        }
        self.slots.push(object);
        self.slots.len() as u32 - 1
    }

    /// Takes `count` consecutive slots and returns the index of the first. They hold `filler`, or the value that
    /// [`Arena::free`] has left in them.
    #[inline]
    pub(crate) fn add_range(&mut self, count: usize, filler: T) -> u32
    where
        T: Copy,
    {
        self.take_free(count as u32).unwrap_or_else(|| {
            let first = self.slots.len();
            self.slots.resize(first + count, filler);
            first as u32
        })
    }

    /// Takes `count` consecutive free slots. Ranges that are too short are skipped until the next sweep.
    #[inline]
    fn take_free(&mut self, count: u32) -> Option<u32> {
        loop {
            let range = self.free.last_mut()?;
            if range.end - range.start >= count {
                range.start += count;
                return Some(range.start - count);
            }
            self.free.pop();
        }
    }

    /// Drops the objects from index `len` on, at the end of a run. No slot below `len` may be free.
    #[inline]
    pub(crate) fn truncate(&mut self, len: usize) {
        truncate_and_shrink(&mut self.slots, len);
        if self.free.capacity() > 0 {
            self.free = Vec::new();
        }
    }

    /// Drops all objects at the end of a run, and keeps no memory. For the kinds that most runs do not use.
    #[inline]
    pub(crate) fn release(&mut self) {
        if self.slots.capacity() > 0 {
            *self = Self::default();
        }
    }

    /// Drops the last `count` slots of a run that has ended, and keeps the capacity for [`Arena::truncate`] to free.
    pub(crate) fn drop_last(&mut self, count: usize) {
        self.slots.truncate(self.slots.len() - count);
    }

    /// Starts a sweep, and returns the number of slots. The sweep must pass every slot that is not in use to
    /// [`Arena::free`], from the highest to the lowest, and must add nothing meanwhile.
    pub(crate) fn start_sweep(&mut self) -> usize {
        self.free.clear();
        self.slots.len()
    }

    /// Frees a slot by replacing its object with `vacant`. Returns whether the slot stays, because a higher one is in use.
    pub(crate) fn free(&mut self, index: usize, vacant: T) -> bool {
        if index + 1 == self.slots.len() {
            self.slots.pop();
            let kept = 2 * index + SPARE_BYTES / size_of::<T>();
            if self.slots.capacity() > 2 * kept {
                self.slots.shrink_to(kept);
            }
            return false;
        }
        self.slots[index] = vacant;
        let index = index as u32;
        match self.free.last_mut() {
            Some(range) if range.start == index + 1 => range.start = index,
            _ => self.free.push(index..index + 1),
        }
        true
    }
}

impl<T> Default for Arena<T> {
    fn default() -> Self {
        Self::new(Vec::new())
    }
}

impl<T> Deref for Arena<T> {
    type Target = [T];

    #[inline]
    fn deref(&self) -> &[T] {
        &self.slots
    }
}

impl<T> DerefMut for Arena<T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut [T] {
        &mut self.slots
    }
}

#[cfg(test)]
mod tests {
    use super::Arena;

    #[test]
    fn the_end_is_given_back_and_the_lowest_slots_are_used_first() {
        let mut arena = Arena::new(vec![1; 8]);
        assert_eq!(arena.start_sweep(), 8);
        assert_eq!(
            [7, 6, 4, 3, 1, 0].map(|index| arena.free(index, 0)),
            [false, false, true, true, true, true]
        );
        assert_eq!([arena.add(2), arena.add_range(2, 0), arena.add(3)], [0, 3, 6]);
    }
}
