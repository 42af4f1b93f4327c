//! Computes the digest of a store in slices, so that a large store does not stall its worker.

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
    /// Continues the computation of [`Store::digest`], and subtracts its work from `steps`. Returns the digest, or `None` if
    /// `steps` ran out first. The result is meaningless if the store's content changed since the first call.
    pub fn digest_next(&self, partial: &mut PartialDigest, steps: &mut usize) -> Option<u64> {
        while partial.database < DATABASES {
            let Some(tables) = self.tables(partial.database).filter(|all| partial.table < all.slots_len())
            else {
                (partial.database, partial.table, partial.range) = (partial.database + 1, 0, 0);
                continue;
            };
            let ranges = HashRanges::for_keys(tables.len_of(partial.table));
            if partial.range >= ranges.count() {
                (partial.table, partial.range) = (partial.table + 1, 0);
                continue;
            }
            *steps = steps.checked_sub(1)?;
            for record in tables.records_in(partial.table, ranges.get(partial.range)) {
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
