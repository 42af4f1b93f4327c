//! Computes the digest of a store: at once, or in slices so that a large store does not stall its worker.

use core::ops::RangeInclusive;

use super::{Store, slots::HashRanges};
use crate::{
    DATABASES,
    task::{BYTES_PER_STEP, LOOKUP},
};

/// The progress of [`Store::digest_next`]. The default is the start.
#[derive(Debug, Default)]
pub struct PartialDigest {
    database: u8,
    /// The slot, counted from the partition's first slot.
    table: usize,
    /// Number of the slot's next range of hashes.
    range: usize,
    sum: u64,
}

impl Store {
    /// Digest of a slot's content: the wrapping sum of xxh3 over key, value and expiry of each record, hence independent
    /// of order and history. 0 for an empty slot and for a slot of another partition. O(bytes of the slot).
    pub fn digest_slot(&self, slot: u16) -> u64 {
        self.digest_of(slot..=slot, |_| true)
    }

    /// Like [`Store::digest_slot`], for the keys that `is_included` accepts.
    pub fn digest_keys(&self, slot: u16, is_included: impl Fn(&[u8]) -> bool + Copy) -> u64 {
        self.digest_of(slot..=slot, is_included)
    }

    /// Digest of the whole content: the wrapping sum of the slots' digests.
    pub fn digest(&self) -> u64 {
        self.digest_of(self.first..=self.last_slot(), |_| true)
    }

    fn digest_of(&self, slots: RangeInclusive<u16>, is_included: impl Fn(&[u8]) -> bool + Copy) -> u64 {
        let digests = self.databases.iter().flat_map(|(database, _)| {
            let records = slots.clone().flat_map(move |slot| self.records_of_slot(database, slot));
            records.filter(move |record| is_included(record.key())).map(move |record| record.digest(database))
        });
        digests.fold(0, u64::wrapping_add)
    }

    /// Continues the computation of [`Store::digest`], and subtracts its work from `steps`. Returns the digest, or `None` if
    /// `steps` ran out first. The result is meaningless if the store's content changed since the first call.
    pub fn digest_next(&self, partial: &mut PartialDigest, steps: &mut usize) -> Option<u64> {
        while partial.database < DATABASES {
            let Some((tables, table)) =
                self.databases.get(partial.database).and_then(|keys| keys.table(partial.table))
            else {
                (partial.database, partial.table, partial.range) = (partial.database + 1, 0, 0);
                continue;
            };
            let ranges = HashRanges::for_keys(tables.len_of(table));
            if partial.range >= ranges.count() {
                (partial.table, partial.range) = (partial.table + 1, 0);
                continue;
            }
            *steps = steps.checked_sub(1)?;
            for record in tables.records_in(table, ranges.get(partial.range)) {
                partial.sum = partial.sum.wrapping_add(record.digest(partial.database));
                *steps = steps.saturating_sub(LOOKUP + record.logical_bytes() as usize / BYTES_PER_STEP);
            }
            partial.range += 1;
        }
        Some(partial.sum)
    }
}

#[cfg(test)]
mod tests {
    use ringfort_resp::Command;

    use super::*;
    use crate::commands::testing::apply;

    #[test]
    fn slices_add_up_to_the_digest() {
        let mut store = Store::new(0, ringfort_ring::SLOTS - 1);
        for database in [0, 16, 31] {
            store.select(database);
            (0..2000).for_each(|n| apply(&mut store, Command::Set, &[n.to_string().as_bytes(), b"v"]));
        }
        let mut partial = PartialDigest::default();
        let slices = (1..).find(|_| store.digest_next(&mut partial, &mut 500).is_some());
        assert!(slices > Some(100), "{slices:?}");
        assert_eq!(store.digest_next(&mut partial, &mut 0), Some(store.digest()));
    }
}
