//! Counters of hits, misses and expiries, for INFO. They are local to this replica, and never enter a digest, a
//! snapshot or a reply of the store.

use core::cell::Cell;

use super::{KeyPlace, Store};

/// Keyspace hits and misses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lookups {
    /// Lookups that found their key.
    pub hits: u64,
    /// Lookups that did not find their key.
    pub misses: u64,
    /// The misses of keys that were evicted recently.
    pub evicted_misses: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Counters {
    hits: Cell<u64>,
    misses: Cell<u64>,
    evicted_misses: Cell<u64>,
    /// See [`Store::take_hid_expiry`].
    pub(super) hid_expiry: Cell<bool>,
    pub(crate) expiries: ExpiryCounts,
}

/// The counters of expiries. A rollback takes them back, because its keys and fields will expire again.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ExpiryCounts {
    pub(crate) expired: u64,
    pub(crate) expired_fields: u64,
    /// Fields that got an expiry, or came with one in a copied or restored hash.
    pub(crate) timed_fields_added: u64,
}

impl Store {
    /// The hits and misses so far.
    #[inline]
    pub fn lookups(&self) -> Lookups {
        Lookups {
            hits: self.counters.hits.get(),
            misses: self.counters.misses.get(),
            evicted_misses: self.counters.evicted_misses.get(),
        }
    }

    /// Resets the hits and misses to an earlier reading, after a read whose reply is discarded.
    #[inline]
    pub fn set_lookups(&self, lookups: Lookups) {
        self.counters.hits.set(lookups.hits);
        self.counters.misses.set(lookups.misses);
        self.counters.evicted_misses.set(lookups.evicted_misses);
    }

    /// Number of keys that were removed because they expired.
    #[inline]
    pub fn expired_keys(&self) -> u64 {
        self.counters.expiries.expired
    }

    #[inline(always)]
    pub(crate) fn count_lookup(&self, place: KeyPlace, is_hit: bool) {
        let counter = if is_hit { &self.counters.hits } else { &self.counters.misses };
        counter.set(counter.get().wrapping_add(1));
        if !is_hit && self.usage.limit.quota_bytes != 0 && self.usage.ghosts.contains(place.name_hash()) {
            self.counters.evicted_misses.update(|misses| misses.wrapping_add(1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::testing::Session;

    #[test]
    fn each_key_that_is_read_is_one_hit_or_one_miss() {
        let mut session = Session::new();
        for (line, hits, misses) in [
            ("SET k 1", 0, 0),
            ("INCR k", 0, 0),
            ("MGET k k none", 2, 1),
            ("TTL none", 0, 1),
            ("SET k v GET", 1, 0),
            ("GETDEL k", 1, 0),
            ("GETSET k v", 0, 1),
            ("GETEX k PX 15", 1, 0),
            ("GET k", 1, 0),
            ("GET k", 0, 1),
        ] {
            session.store.set_lookups(Lookups::default());
            session.now_ms += 10;
            session.run(line);
            assert_eq!(session.store.lookups(), Lookups { hits, misses, evicted_misses: 0 }, "{line}");
        }
        assert_eq!(session.store.expired_keys(), 1);
    }
}
