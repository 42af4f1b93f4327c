//! What an [overlay](super::overlay) remembers of flushes and swaps: a few marks, however many keys they concern.

use super::databases::MovedDatabases;
use crate::{DATABASES, Store};

/// The effect of some flushes and swaps on the store's own databases.
#[derive(Debug)]
pub(super) struct Marks {
    /// For each number, the database of the store that has it now; `None` if that has been flushed.
    homes: [Option<u8>; DATABASES as usize],
    /// Bit n says that a swap has ended the locks of database n. A second swap does not bring them back.
    swapped: u32,
}

impl Default for Marks {
    fn default() -> Self {
        Self { homes: core::array::from_fn(|number| Some(number as u8)), swapped: 0 }
    }
}

impl Marks {
    /// Adds the effect of one more command.
    pub(super) fn add(&mut self, moved: &MovedDatabases) {
        self.homes = core::array::from_fn(|number| self.homes[usize::from(moved.home_of(number as u8)?)]);
        (0..DATABASES)
            .filter(|number| moved.is_swapped(*number))
            .for_each(|number| self.swapped |= 1 << number);
    }

    /// Flushes and swaps the databases of a store whose undo log has just been opened.
    pub(super) fn install(&self, store: &mut Store) {
        let mut present = Self::default().homes;
        for number in 0..DATABASES {
            if !self.homes.contains(&Some(number)) {
                store.flush(number);
            }
            if self.swapped >> number & 1 == 1 {
                store.undo.swap(number, number, &store.tokens);
                store.tokens.revoke(number);
            }
        }
        for (number, home) in self.homes.iter().enumerate() {
            if let Some(other) = present.iter().position(|present| present == home) {
                store.swap(number as u8, other as u8);
                present.swap(number, other);
            }
        }
        // The log has no entries for a database that it knows to be flushed, but the overlay must learn of each changed key.
        store.undo.marked = store.undo.moved.take();
    }
}
