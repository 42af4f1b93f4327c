//! Checks the invariants of [`Store`], for tests.

use ringfort_ring::unsharded_slot;

use super::{
    Store,
    databases::{Stripe, Totals},
};
use crate::{
    KEY_BYTES_MAX, VALUE_BYTES_MAX,
    record::{EXPIRY_MS_MAX, Name},
};

impl Store {
    /// Checks every invariant of the type. O(n log n); for tests.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub fn check_invariants(&self) {
        let mut totals = Totals::default();
        for (number, stripe) in self.databases.stripes() {
            self.check_stripe(number, stripe);
            totals.replace(Totals::NONE, stripe.totals);
        }
        assert_eq!(self.totals, totals, "the counters are the sums over the databases");
        if let Some(snapshot) = &self.snapshot {
            snapshot.check_invariants(self.databases.slots_len());
        }
    }

    fn check_stripe(&self, database: u8, Stripe { offset, tables, counts, totals }: &Stripe) {
        let mut sums = Totals::NONE;
        tables.check_invariants();
        if let Some(slot) = unsharded_slot(database) {
            assert_eq!(
                self.slot_len_in(database, slot.0),
                self.databases.totals(database).keys,
                "unsharded_in_one_slot: every record of an unsharded database is in its slot"
            );
        }
        let used = tables.used_slots();
        for &i in &used {
            let mut names = std::collections::BTreeSet::new();
            for record in tables.records_of(i) {
                let name = Name { key: record.key(), database };
                let place = self.locate(name).expect("the key's slot is of this partition");
                assert_eq!(place.table, offset + i as u16, "a record stands in its slot's table");
                assert!(names.insert(name), "a key stands in its table once");
                assert!(self.find(place, name.key).is_some(), "a record is found under its key");
                assert!(name.key.len() <= KEY_BYTES_MAX, "a key is within its limit");
                assert!(record.stored().len() <= VALUE_BYTES_MAX, "a value is within its limit");
                sums.replace(Totals::NONE, Totals::of(record));
                if let Some(expires_at_ms) = record.expires_at_ms() {
                    assert!(expires_at_ms <= EXPIRY_MS_MAX, "an expiry is within its limit");
                }
            }
        }
        let tables_of_keys = used.into_iter().map(|i| (i, tables.len_of(i)));
        let mut nth = 0;
        for (i, len) in tables_of_keys.filter(|(_, len)| *len != 0) {
            assert_eq!(counts.table_of(nth), i, "the counts are those of the tables");
            nth += len as u32;
            assert_eq!(counts.table_of(nth - 1), i, "the counts are those of the tables");
        }
        assert_eq!(*totals, sums, "the counters are the sums over the records");
    }
}
