//! Finds the largest keys and slots of a store, in slices between which the store may change.

use super::{Store, slots::HashRanges};
use crate::DATABASES;
use ringfort_ring::slot::hash_tag;

/// Number of keys that [`LargestKeys`] keeps.
const KEYS_MAX: usize = 32;
/// Most bytes of a key's name that are kept.
const NAME_BYTES_MAX: usize = 128;

/// A key and its size.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SizedKey {
    /// The first 128 bytes of the key's name.
    pub name: Vec<u8>,
    /// Number of bytes of the key's name that follow those in `name`.
    pub omitted_name_bytes: usize,
    /// The number of the key's database.
    pub database: u8,
    /// The name that TYPE replies with.
    pub kind: &'static str,
    /// Logical bytes, as MEMORY USAGE counts them.
    pub bytes: u64,
}

/// The keys of one database in one slot.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SizedSlot {
    /// The slot.
    pub slot: u16,
    /// The number of the database.
    pub database: u8,
    /// The number of keys.
    pub keys: u64,
    /// Their logical bytes.
    pub bytes: u64,
    /// The first 128 bytes of a key whose hash tag has most of those bytes, if any tag has.
    pub sample: Vec<u8>,
    /// By how many bytes that tag is ahead (the majority vote of Boyer and Moore).
    lead: u64,
}

impl SizedSlot {
    fn count(&mut self, name: &[u8], bytes: u64) {
        let name = &name[..name.len().min(NAME_BYTES_MAX)];
        (self.keys, self.bytes) = (self.keys + 1, self.bytes + bytes);
        if self.lead != 0 && hash_tag(name) == hash_tag(&self.sample) {
            self.lead += bytes;
        } else {
            if self.lead < bytes {
                name.clone_into(&mut self.sample);
            }
            self.lead = self.lead.abs_diff(bytes);
        }
    }
}

/// The 32 largest keys that were offered, and as many slots, the largest first.
#[derive(Debug, Clone, Default)]
pub struct LargestKeys(Vec<SizedKey>, Vec<SizedSlot>);

impl LargestKeys {
    /// The keys, the largest first.
    pub fn keys(&self) -> &[SizedKey] {
        &self.0
    }

    /// The slots with several keys, the largest first.
    pub fn slots(&self) -> &[SizedSlot] {
        &self.1
    }

    fn offer_slot(&mut self, slot: SizedSlot) {
        if slot.keys > 1 {
            self.1.insert(self.1.partition_point(|known| known.bytes >= slot.bytes), slot);
            self.1.truncate(KEYS_MAX);
        }
    }

    /// Offers the keys and slots of another list.
    pub fn add(&mut self, other: &Self) {
        other.1.iter().for_each(|slot| self.offer_slot(slot.clone()));
        other.0.iter().for_each(|key| self.offer(key.bytes, || key.clone()));
    }

    fn offer(&mut self, bytes: u64, key: impl FnOnce() -> SizedKey) {
        if self.0.get(KEYS_MAX - 1).is_some_and(|smallest| bytes <= smallest.bytes) {
            return;
        }
        let key = key();
        // A search meets a key twice if its slot was divided again between two slices.
        let is_whole = key.name.len() < NAME_BYTES_MAX;
        self.0.retain(|known| !is_whole || (known.database, &known.name) != (key.database, &key.name));
        self.0.insert(self.0.partition_point(|known| known.bytes >= bytes), key);
        self.0.truncate(KEYS_MAX);
    }
}

/// The progress of [`Store::find_largest`]. The default is the start.
#[derive(Debug, Default)]
pub struct SizeCursor {
    database: u8,
    /// The slot, counted from the partition's first slot.
    table: usize,
    /// The first hash of the slot that has not been visited.
    hash: u64,
    /// What has been visited of the slot.
    sum: SizedSlot,
}

impl Store {
    /// Offers the next keys to `largest`, and subtracts one of `steps` for each key and each range of hashes. Returns
    /// whether all keys have been offered. A key that exists from the first call to the last is not missed.
    pub fn find_largest(
        &self,
        cursor: &mut SizeCursor,
        steps: &mut usize,
        largest: &mut LargestKeys,
    ) -> bool {
        while cursor.database < DATABASES {
            let database = cursor.database;
            let Some((tables, table)) =
                self.databases.get(database).and_then(|keys| keys.table(cursor.table))
            else {
                *cursor = SizeCursor { database: database + 1, ..SizeCursor::default() };
                continue;
            };
            let Some(left) = steps.checked_sub(1) else { return false };
            *steps = left;
            let ranges = HashRanges::for_keys(tables.len_of(table));
            for record in tables.records_in(table, ranges.get(ranges.number_of(cursor.hash))) {
                let (name, bytes) = (record.key(), record.logical_bytes());
                largest.offer(bytes, || SizedKey {
                    name: name[..name.len().min(NAME_BYTES_MAX)].to_vec(),
                    omitted_name_bytes: name.len().saturating_sub(NAME_BYTES_MAX),
                    database,
                    kind: record.kind().type_name(),
                    bytes,
                });
                cursor.sum.count(name, bytes);
                *steps = steps.saturating_sub(1);
            }
            // Go in the order of hashes, which holds however the slot is divided in the next slice.
            let next = (cursor.hash | (u64::MAX / ranges.count() as u64)).checked_add(1);
            if next.is_none() {
                let slot = self.first_slot() + cursor.table as u16;
                largest.offer_slot(SizedSlot { slot, database, ..std::mem::take(&mut cursor.sum) });
            }
            (cursor.table, cursor.hash) = next.map_or((cursor.table + 1, 0), |hash| (cursor.table, hash));
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use ringfort_resp::Command;

    use super::*;
    use crate::commands::testing::apply;

    #[test]
    fn a_large_slot_is_shown_with_a_key_of_its_tag() {
        let mut store = Store::new(0, ringfort_ring::SLOTS - 1);
        apply(&mut store, Command::Set, &[b"tenant", &[0; 500]]);
        for n in 0..50 {
            apply(&mut store, Command::Set, &[format!("{{tenant}}:{n}").as_bytes(), b"v"]);
        }
        let mut largest = LargestKeys::default();
        assert!(store.find_largest(&mut SizeCursor::default(), &mut 1_000_000, &mut largest));
        let [slot] = largest.slots() else { panic!("{largest:?}") };
        assert_eq!((slot.slot, slot.keys), (ringfort_testing::slot_of(b"tenant").0, 51));
        assert!(slot.sample.starts_with(b"{tenant}:") && slot.bytes == store.logical_bytes());
    }

    #[test]
    fn a_cut_name_says_how_much_is_missing() {
        let mut store = Store::new(0, ringfort_ring::SLOTS - 1);
        for len in [200, 128] {
            apply(&mut store, Command::Set, &[&vec![b'k'; len], b"v"]);
        }
        let mut largest = LargestKeys::default();
        assert!(store.find_largest(&mut SizeCursor::default(), &mut 1_000_000, &mut largest));
        let names = largest.keys().iter().map(|key| (key.name.len(), key.omitted_name_bytes));
        assert!(names.eq([(128, 72), (128, 0)]));
    }

    #[test]
    fn the_largest_keys_are_found_once_while_their_slot_shrinks() {
        let mut store = Store::new(0, ringfort_ring::SLOTS - 1);
        store.select(16);
        let filler = |n: usize| format!("filler:{n}").into_bytes();
        (0..2000).for_each(|n| apply(&mut store, Command::Set, &[&filler(n), b"v"]));
        (100..140).for_each(|n| apply(&mut store, Command::Set, &[n.to_string().as_bytes(), &vec![0; n]]));
        apply(&mut store, Command::RPush, &[b"list", &[0; 9000]]);
        let (mut cursor, mut largest, mut slices) = (SizeCursor::default(), LargestKeys::default(), 0);
        while !store.find_largest(&mut cursor, &mut 100, &mut largest) {
            if cursor.hash > u64::MAX / 3 {
                (0..2000).for_each(|n| apply(&mut store, Command::Del, &[&filler(n)]));
            }
            slices += 1;
        }
        assert!(slices > 5, "{slices}");
        let [list, strings @ ..] = largest.keys() else { panic!("nothing was found") };
        assert_eq!((&list.name[..], list.kind, list.database), (&b"list"[..], "list", 16));
        assert!(
            strings
                .iter()
                .map(|key| key.name.clone())
                .eq((109..140).rev().map(|n| n.to_string().into_bytes()))
        );
    }
}
