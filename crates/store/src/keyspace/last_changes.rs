//! Remembers the log index at which each key last changed, so that a read can tell since when its reply has been true.
//!
//! Keys share the cells of a fixed table, so an index may be too high, but is never too low. The table is not replicated.
//! It is made when a read first asks, and dropped when all keys change at once.

use super::{KeyLocation, KeyPlace, Store};
use std::cell::OnceCell;

/// Cells for each slot of the partition. All partitions together have 65,536, which take 512 KiB.
const CELLS_PER_SLOT: usize = 4;

#[derive(Debug, Default)]
pub(super) struct LastChanges(OnceCell<Table>);

#[derive(Debug)]
struct Table {
    /// Its length is a power of two.
    by_hash: Box<[u64]>,
    of_any_key: u64,
}

impl Table {
    #[inline]
    fn cell_of(&self, place: KeyPlace) -> usize {
        place.hash as usize & (self.by_hash.len() - 1)
    }
}

impl LastChanges {
    #[inline(always)]
    pub(super) fn record(&mut self, place: KeyPlace, index: u64) {
        if let Some(table) = self.0.get_mut() {
            table.by_hash[table.cell_of(place)] = index;
            table.of_any_key = index;
        }
    }

    pub(super) fn forget(&mut self) {
        self.0.take();
    }
}

impl Store {
    /// An index above which no entry has changed the key at `location`. `applied` is the index of the last applied entry.
    #[inline]
    pub fn last_change_at(&self, KeyLocation(place): KeyLocation, applied: u64) -> u64 {
        let table = self.last_changes(applied);
        table.by_hash[table.cell_of(place)]
    }

    /// Like [`Store::last_change_at`], for all keys.
    pub fn last_change(&self, applied: u64) -> u64 {
        self.last_changes(applied).of_any_key
    }

    /// Whether a key is a hash with fields that are due at `now_ms`. Reads miss those although no entry has changed them.
    pub fn has_due_fields_at(&self, KeyLocation(place): KeyLocation, key: &[u8], now_ms: u64) -> bool {
        self.tables(place).is_some_and(|tables| tables.timed_len() != 0)
            && self.find(place, key).is_some_and(|record| record.has_due_fields(now_ms))
    }

    #[inline]
    fn last_changes(&self, applied: u64) -> &Table {
        self.last_changes.0.get_or_init(|| {
            let cells = (CELLS_PER_SLOT * self.databases.slots_len()).next_power_of_two();
            Table { by_hash: vec![applied; cells].into(), of_any_key: applied }
        })
    }
}
