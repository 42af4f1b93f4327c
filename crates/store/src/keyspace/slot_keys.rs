//! Counts and lists the keys of one slot.

use super::{Store, slots::HashRanges};
use crate::{
    error::CommandError,
    record::Record,
    task::{LOOKUP, WRITE},
};

/// Maximum number of keys that `CLUSTER GETKEYSINSLOT` returns, and that it reads to find the first ones in byte order.
pub(super) const SORTED_SLOT_KEYS_MAX: usize = if cfg!(test) { 1 << 10 } else { 1 << 16 };

impl Store {
    /// Number of keys in a slot, over all databases; 0 for a slot of another partition.
    pub fn slot_len(&self, slot: u16) -> usize {
        self.databases.iter().map(|(database, _)| self.slot_len_in(database, slot)).sum()
    }

    /// Number of keys in a slot of one database; 0 for a slot of another partition.
    pub(crate) fn slot_len_in(&self, database: u8, slot: u16) -> usize {
        self.table(database, slot).map_or(0, |(tables, table)| tables.len_of(table))
    }

    /// The first `max` keys of a slot of database 0, in byte order. O(k + max log max) for a slot with k keys.
    pub fn keys_in_slot(&self, slot: u16, max: usize) -> Vec<Vec<u8>> {
        let keys = self.first_in_byte_order(self.records_of_slot(0, slot).map(Record::key).collect(), max);
        keys.into_iter().map(<[u8]>::to_vec).collect()
    }

    /// Like [`Store::keys_in_slot`], in any database. From level 7 on, a large slot costs only O(max log max): its
    /// keys are then chosen by their hashes, alike on every replica.
    ///
    /// # Errors
    /// From that level on, there would be more than [`SORTED_SLOT_KEYS_MAX`] keys.
    pub(crate) fn slot_keys_in(
        &self,
        database: u8,
        slot: u16,
        max: usize,
    ) -> Result<Vec<&[u8]>, CommandError> {
        let Some((tables, table)) = self.table(database, slot) else { return Ok(Vec::new()) };
        let len = tables.len_of(table);
        let is_small = !self.rules.bounds_scans() || len <= SORTED_SLOT_KEYS_MAX;
        if !is_small && max > SORTED_SLOT_KEYS_MAX {
            return Err(CommandError::TooManySlotKeys);
        }
        let ranges = if is_small { HashRanges::WHOLE } else { HashRanges::for_keys(len) };
        let mut keys = Vec::new();
        for number in 0..ranges.count() {
            keys.extend(tables.records_in(table, ranges.get(number)).map(Record::key));
            if keys.len() >= max {
                break;
            }
        }
        Ok(self.first_in_byte_order(keys, max))
    }

    fn first_in_byte_order<'a>(&self, mut keys: Vec<&'a [u8]>, max: usize) -> Vec<&'a [u8]> {
        self.count_work(keys.len() * LOOKUP + keys.len().min(max) * WRITE);
        if max < keys.len() {
            keys.select_nth_unstable(max);
            keys.truncate(max);
        }
        keys.sort_unstable();
        keys
    }

    /// The records of a slot in no particular order; none for a slot of another partition.
    pub(super) fn records_of_slot(&self, database: u8, slot: u16) -> impl Iterator<Item = Record<'_>> {
        self.table(database, slot).into_iter().flat_map(|(tables, table)| tables.records_of(table))
    }

    /// Iterates over a slot's records in groups of a few dozen, starting with the group that covers the hash `from`.
    /// That group may include lower hashes. All hashes in a group are less than those in the next group.
    pub(crate) fn portions_of_slot(
        &self,
        database: u8,
        slot: u16,
        from: u64,
    ) -> impl Iterator<Item = impl Iterator<Item = Record<'_>>> {
        self.table(database, slot)
            .into_iter()
            .flat_map(move |(tables, table)| tables.segments_of(table, from))
    }
}
