//! Prefetches what the lookup of a key reads, and what the write of a collection reads after that.

use super::{KeyLocation, KeyPlace, Store};
use crate::{
    record::arena::{BODY_BYTES_MAX, prefetch_bytes},
    tree::UpcomingLookups,
    types::{
        element::Element,
        large::{Body, Large},
    },
};

/// Maximum number of bytes that are prefetched of a compact collection. The processor follows a longer scan by itself.
const COMPACT_BYTES_MAX: usize = 1024;
/// A collection of up to this many bytes that is written twice in a row is assumed to be in the cache.
const CACHED_BYTES_MAX: u64 = 256 << 10;
/// A longer element is not prefetched, because hashing it twice would cost more than the cache misses.
const ELEMENT_BYTES_MAX: usize = 256;

/// One of the memory accesses that a key lookup makes.
///
/// Each stage's address is read from the previous stage, so prefetching a later stage blocks on memory if the earlier
/// one is not cached yet (about 100 ns in a large keyspace). A caller with several keys prefetches the first stage for
/// all of them, then the second, and so on, and only then executes the commands. The cache misses then overlap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PrefetchStage {
    /// The slot's entry in the database.
    Slot,
    /// The segment of the slot's hash table that holds the key.
    Segment,
    /// The bucket at which the lookup starts.
    Bucket,
    /// The first record that the lookup would compare.
    Record,
}

impl PrefetchStage {
    /// All stages, in lookup order.
    pub const ALL: [Self; 4] = [Self::Slot, Self::Segment, Self::Bucket, Self::Record];
}

impl Store {
    /// Prefetches one stage of a key's lookup into the CPU cache. Changes nothing.
    #[inline(always)]
    pub fn prefetch(&self, KeyLocation(place): KeyLocation, stage: PrefetchStage) {
        let table = self.databases.table_of(place);
        if let Some(tables) = self.tables(place)
            && table < tables.slots_len()
        {
            tables.prefetch(table, place.hash, stage);
        }
    }

    /// Prefetches the collections that up to 16 writes are about to change, so that their cache misses overlap. Changes
    /// nothing.
    ///
    /// Each write is the location of its key, whose [record](PrefetchStage::Record) should have been prefetched,
    /// and a function that returns its arguments, key first. The function is called only for a large collection, of
    /// which one element is prefetched.
    pub fn prefetch_collections<'a, A: AsRef<[&'a [u8]]>>(
        &self,
        writes: impl Iterator<Item = (KeyLocation, impl FnOnce() -> Option<A>)>,
    ) {
        let (mut fields, mut members) = (UpcomingLookups::default(), UpcomingLookups::default());
        let mut last: Option<(KeyPlace, Option<&Large>)> = None;
        for (KeyLocation(place), args) in writes {
            let large = match last {
                Some((last_place, large)) if last_place == place => {
                    large.filter(|large| large.body.sum().bytes > CACHED_BYTES_MAX)
                }
                _ => last.insert((place, self.prefetch_value(place))).1,
            };
            let Some(large) = large else { continue };
            let Some(args) = args() else { continue };
            let is_short = |text: &[u8]| text.len() <= ELEMENT_BYTES_MAX;
            match (&large.body, args.as_ref()) {
                (Body::Hash(hash), [_, field, ..]) if is_short(field) => {
                    fields.add(hash.lasting(), Element::new(field));
                }
                (Body::Set(set), [_, member, ..]) if is_short(member) => {
                    members.add(set, Element::new(member))
                }
                // Options and scores precede a member, so only the last argument is sure to be one.
                (Body::SortedSet(set), [_, .., member]) if is_short(member) => {
                    fields.add(set.by_hash(), Element::new(member));
                }
                _ => {}
            }
        }
        fields.prefetch();
        members.prefetch();
    }

    /// Prefetches a compact collection. Returns a large one instead, if its elements are found by their hashes.
    #[inline]
    fn prefetch_value(&self, place: KeyPlace) -> Option<&Large> {
        // For a record of the arena, this further lookup costs about as much as it saves.
        let tables = self.tables(place).filter(|tables| tables.has_values_outside_arena())?;
        let table = self.databases.table_of(place);
        let record = (table < tables.slots_len()).then(|| tables.first_match(table, place.hash))??;
        // The flags of a boxed record are not cached yet, and reading them would wait for memory.
        if record.body().len() > BODY_BYTES_MAX || !record.is_large() {
            prefetch_bytes(record.body().as_ptr(), record.body().len().min(COMPACT_BYTES_MAX));
            return None;
        }
        record.large().filter(|large| !matches!(large.body, Body::List(_) | Body::Stream(_)))
    }
}

#[cfg(test)]
mod tests {
    use core::cell::RefCell;

    use crate::{Store, commands::testing::Session};

    #[test]
    fn asks_only_for_the_arguments_of_large_collections_with_an_index_and_changes_nothing() {
        let mut session = Session::new();
        let long = "v".repeat(9000);
        for line in
            ["HSET hash f V", "SADD set V", "ZADD zset 1 V", "RPUSH list V", "SET string V", "SADD small m"]
        {
            session.run(&line.replace(" V", &format!(" {long}")));
        }
        let (store, asked) = (&session.store, &RefCell::new(Vec::new()));
        let before = (store.digest(), store.work());
        let keys = ["hash", "set", "zset", "list", "string", "small", "missing"];
        // The arguments are not validated yet, and there may be more writes than are prefetched.
        for len in 0..4 {
            let writes = keys.repeat(20).into_iter().map(|key| {
                let args = move || {
                    asked.borrow_mut().push(key);
                    Some(vec![key.as_bytes(); len])
                };
                (store.key_location(key).unwrap(), args)
            });
            store.prefetch_collections(writes.clone());
            assert_eq!(asked.take(), keys[..3].repeat(20));
            Store::new(0, 0).prefetch_collections(writes);
        }
        let ask = || {
            asked.borrow_mut().push("hash");
            Some([])
        };
        store.prefetch_collections([(store.key_location("hash").unwrap(), ask); 3].into_iter());
        assert_eq!(asked.take(), ["hash"], "a collection of a few KiB is prefetched once");
        assert_eq!((store.digest(), store.work()), before);
    }
}
