//! Storage for objects that do not fit into the arena. Each is referred to by number.

use super::BOXED;

/// A vector of values that are addressed by small numbers, which are reused.
#[derive(Debug)]
pub(crate) struct Slab<T> {
    pub(super) items: Vec<Option<T>>,
    free: Vec<u32>,
}

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Self { items: Vec::new(), free: Vec::new() }
    }
}

impl<T> Slab<T> {
    /// Number of values.
    pub(super) fn len(&self) -> usize {
        self.items.len() - self.free.len()
    }

    /// The number that the next value gets.
    pub(super) fn next_id(&self) -> u32 {
        self.free.last().map_or(self.items.len() as u32, |id| *id)
    }

    /// Stores a value, and returns its number, which is below 2^31.
    pub(super) fn insert(&mut self, item: T) -> u32 {
        let id = self.free.pop().unwrap_or_else(|| {
            self.items.push(None);
            (self.items.len() - 1) as u32
        });
        assert!(id < BOXED - 1, "there are fewer than 2^31");
        self.items[id as usize] = Some(item);
        id
    }

    /// Drops a value, and frees its number for reuse.
    pub(super) fn remove(&mut self, id: u32) {
        self.take(id);
    }

    /// Like [`Slab::remove`], but returns the value.
    pub(super) fn take(&mut self, id: u32) -> Option<T> {
        self.free.push(id);
        self.items[id as usize].take()
    }

    /// The value with a number that [`Slab::insert`] returned.
    pub(crate) fn get(&self, id: u32) -> &T {
        self.items[id as usize].as_ref().expect("a reference is good until it is freed")
    }

    /// Like [`Slab::get`], for changing the value.
    pub(super) fn get_mut(&mut self, id: u32) -> &mut T {
        self.items[id as usize].as_mut().expect("a reference is good until it is freed")
    }
}
