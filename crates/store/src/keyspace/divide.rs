//! Divides the store of a partition that splits. Whole [stripes](super::databases) change their owner, so the time does not
//! depend on the number of keys.

use super::{Store, databases::Totals};

impl Store {
    /// The largest factor by which the store can be [divided](Store::divide). A new or restored store has four stripes,
    /// unless its parts would be smaller than any partition.
    pub fn stripes(&self) -> u16 {
        self.databases.stripes_len() as u16
    }

    /// Divides the slots into `factor` equal ranges, and returns their stores in order.
    ///
    /// A running snapshot is aborted. The first store takes over the garbage, and a defragmentation goes on in its stripe.
    /// The ghosts of evicted keys are dropped.
    ///
    /// # Panics
    /// If `factor` does not divide [`Store::stripes`], or the undo log is open.
    pub fn divide(mut self, factor: u16) -> Vec<Self> {
        assert!(self.stripes().is_multiple_of(factor), "each part gets whole stripes");
        assert!(!self.is_undo_open(), "the parts have no changes that may still be undone");
        self.snapshot_abort();
        let (import_places, watch_versions) = (self.import_places().clone(), self.watch_versions_of_child());
        let mut parts = Vec::new();
        for (i, databases) in self.databases.divide(factor.into()).into_iter().enumerate() {
            let first = self.first + (i * databases.slots_len()) as u16;
            let mut part = Self {
                databases,
                tags: self.tags.clone(),
                rules: self.rules,
                tokens: self.tokens,
                garbage: core::mem::take(&mut self.garbage),
                ..Self::new(first, first)
            };
            for (_, database) in part.databases.iter() {
                part.totals.replace(Totals::NONE, database.totals());
                // While this count is 0, nobody searches for expired fields.
                part.counters.expiries.timed_fields_added += database.timed_len() as u64;
            }
            part.set_import_places(import_places.clone());
            part.set_limit(self.usage.limit);
            part.set_log_time(self.usage.log_time_ms);
            part.set_index(self.changes.index);
            // The versions have only the hashes of names, which do not tell their slots.
            part.changes.set_watch_versions(watch_versions.clone());
            parts.push(part);
        }
        parts
    }
}

#[cfg(test)]
mod tests {
    use ringfort_resp::{Command, Rules};

    use crate::commands::testing::apply;
    use crate::{Evictor, MemoryLimit, Policy, Store};

    fn run(store: &mut Store, command: Command, args: &str) {
        apply(store, command, &args.split(' ').map(str::as_bytes).collect::<Vec<_>>());
    }

    /// The first of 16 partitions. Half of its keys expire, and the others have a field that does.
    fn parent() -> Store {
        let mut store = Store::new(0, 1023);
        let names = (0..1000).map(|n: u32| n.to_string());
        let keys: Vec<_> = names.filter(|key| store.key_location(key.as_str()).is_some()).collect();
        for database in [0, 3, 16] {
            store.select(database);
            for [string, hash] in keys.as_chunks::<2>().0 {
                run(&mut store, Command::Set, &format!("{string} v EX 10"));
                run(&mut store, Command::HSet, &format!("{hash} f v"));
                run(&mut store, Command::HExpire, &format!("{hash} 10 FIELDS 1 f"));
            }
        }
        store
    }

    fn snapshot(store: &mut Store) -> Vec<u8> {
        let mut bytes = Vec::new();
        store.snapshot_begin(Rules::NEWEST);
        assert!(store.snapshot_next(usize::MAX, &mut bytes));
        bytes
    }

    #[test]
    fn a_store_has_only_the_stripes_that_a_split_can_use() {
        assert_eq!([0, 15, 31, 63, 99, 1023].map(|last| Store::new(0, last).stripes()), [1, 1, 2, 4, 1, 4]);
    }

    #[test]
    fn the_parts_have_the_keys_of_their_slots_despite_a_snapshot_and_a_flush() {
        let mut store = parent();
        store.snapshot_begin(Rules::NEWEST);
        store.snapshot_next(100, &mut Vec::new());
        store.flush(3);
        let digests: Vec<_> = (0..1024).map(|slot| store.digest_slot(slot)).collect();
        let mut parts: Vec<_> = store.divide(2).into_iter().flat_map(|half| half.divide(2)).collect();
        assert!((0..1024).map(|slot| parts[usize::from(slot / 256)].digest_slot(slot)).eq(digests));
        assert!(!parts[0].garbage.is_empty(), "the flushed keys are freed later");
        for part in &mut parts {
            while part.reclaim(100) {}
            part.check_invariants();
            assert_eq!(part.stripes(), 1);
        }
    }

    #[test]
    fn a_part_evicts_and_expires_like_its_restored_copy_with_more_stripes() {
        for mut part in parent().divide(4) {
            let mut restorer = Store::restorer(part.first_slot(), part.last_slot(), Rules::NEWEST);
            restorer.push(&snapshot(&mut part)).unwrap();
            let mut copy = restorer.finish().unwrap();
            assert_eq!((copy.stripes(), snapshot(&mut copy)), (4, snapshot(&mut part)));

            copy.set_limit(MemoryLimit {
                quota_bytes: 1,
                policy: Policy::VolatileLru,
                ..MemoryLimit::default()
            });
            for victim in copy.victims(&mut Evictor::new(1), u64::MAX, 1000) {
                assert!(part.evict(victim.name(), victim.digest) && copy.evict(victim.name(), victim.digest));
            }
            assert_eq!((part.expires_len(), part.digest()), (0, copy.digest()));

            assert!(part.may_have_expired(1 << 50), "fields expire");
            for key in part.expired_batch(1 << 50, 1000).keys {
                assert!(copy.expire(key.name(), key.expires_at_ms));
            }
            assert!(copy.is_empty());
        }
    }
}
