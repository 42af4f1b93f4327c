//! Batches of expired keys and fields, which a leader proposes for deletion.
//!
//! [`Store::due`] returns the keys in one canonical order, and for that it reads every key that expires in the same millisecond.
//! A batch takes keys as it finds them, so its cost depends on its own size only.

use core::ops::ControlFlow;

use ringfort_ring::UNSHARDED_DATABASES;

use crate::{
    ExpiredKey, Name, Store,
    keyspace::{changes::Event, slots::due::SearchTime},
    record::Record,
    types::large_hash::SWEPT_MAX,
};

/// Maximum bytes of key names in one batch. The last name may exceed the limit.
const NAME_BYTES_MAX: usize = 256 << 10;
/// Size of the batch by which a read looks for expired keys: a fraction of a millisecond of work.
const SHORT_SEARCH_KEYS: usize = 128;

/// Expired keys, and hashes with expired fields.
#[derive(Debug, Default)]
pub struct ExpiredBatch {
    /// The arguments for [`Store::expire`], the oldest expiry first. A hash is repeated as often as it must be swept.
    pub keys: Vec<ExpiredKey>,
    /// Logical bytes that the deletions free. For fields it is an upper bound.
    pub freed_bytes: u64,
    /// Whether expired keys or fields may remain after these deletions.
    pub has_more: bool,
}

/// A batch that is being filled.
struct Search {
    batch: ExpiredBatch,
    /// The time of the slot that is being searched.
    now_ms: u64,
    /// Keys and fields for which the batch still has room.
    deletions_left: u64,
    /// Segments, of some 60 records each, that may still be searched.
    segments_left: usize,
    name_bytes: usize,
}

impl Store {
    /// Removes a key if its expiry is exactly `expires_at_ms`. Otherwise removes some of its hash fields that have
    /// expired by that time. Returns whether anything was removed.
    ///
    /// The condition lets a SET, EXPIRE or PERSIST win that was committed after the leader found the key expired.
    pub fn expire<'a>(&mut self, name: impl Into<Name<'a>>, expires_at_ms: u64) -> bool {
        let name = name.into();
        let (Ok(place), false) = (self.locate(name), self.is_following(name.database)) else { return false };
        let is_same = self.find(place, name.key).is_some_and(|r| r.expires_at_ms() == Some(expires_at_ms));
        is_same && self.remove_as(Event::Expired, place, name.key)
            || self.find_at(place, name.key).is_some_and(|at| self.sweep(place, name.key, at, expires_at_ms))
    }

    /// Returns up to `max` keys that have expired at `now_ms`, oldest expiry first, for the leader to propose. O(1) if
    /// nothing has expired.
    ///
    /// Hashes with expired fields follow the keys, and may take at least half of the `max` entries. A hash with many
    /// expired fields is listed several times.
    pub fn due(&self, now_ms: u64, max: usize) -> Vec<ExpiredKey> {
        let hashes: Vec<_> = self.due_hashes(now_ms).take(max).collect();
        if self.totals.expires == 0 {
            return hashes;
        }
        let due = self
            .databases
            .soonest_within(now_ms, max - hashes.len().min(max / 2), usize::MAX, &[])
            .into_iter();
        due.map(|(expires_at_ms, key)| ExpiredKey::new(key.name(), expires_at_ms))
            .chain(hashes)
            .take(max)
            .collect()
    }

    /// Whether a key or field may have expired at `now_ms`. `false` is certain. O(databases).
    #[inline]
    pub fn may_have_expired(&self, now_ms: u64) -> bool {
        (self.expires_len() != 0 || self.counters.expiries.timed_fields_added != 0)
            && self.databases().expiring().any(|(_, keys)| keys.tables.first_expiry_bound() <= now_ms)
    }

    /// Like [`Store::may_have_expired`], but rules most false alarms out with a short search.
    pub fn is_anything_due(&self, now_ms: u64) -> bool {
        self.may_have_expired(now_ms) && {
            let batch = self.expired_batch(now_ms, SHORT_SEARCH_KEYS);
            batch.has_more || !batch.keys.is_empty()
        }
    }

    /// Collects about `deletions_max` keys and fields that have expired at `now_ms`, from all databases. O(`deletions_max`).
    ///
    /// An empty batch can have [more](ExpiredBatch::has_more): its search then corrected outdated bounds, and the next one gets
    /// further.
    pub fn expired_batch(&self, now_ms: u64, deletions_max: usize) -> ExpiredBatch {
        self.search_expired(SearchTime { now_ms, held_since_ms: None }, deletions_max)
    }

    /// Like [`Store::expired_batch`], while transactions hold slots. `held_since_ms` gives the time at which a slot's hold
    /// began, and the batch has only what had expired in that slot by then. Unsharded databases are never held.
    ///
    /// What has expired in a held slot since does not count as [more](ExpiredBatch::has_more). If that is very much, it takes
    /// several searches to get past it.
    pub fn expired_batch_beside_holds(
        &self,
        now_ms: u64,
        deletions_max: usize,
        held_since_ms: &dyn Fn(u16) -> Option<u64>,
    ) -> ExpiredBatch {
        self.search_expired(SearchTime { now_ms, held_since_ms: Some(held_since_ms) }, deletions_max)
    }

    /// `time` takes the numbers of slots here, not the indexes of their tables.
    fn search_expired(&self, time: SearchTime<'_>, deletions_max: usize) -> ExpiredBatch {
        let mut search = Search {
            batch: ExpiredBatch::default(),
            now_ms: time.now_ms,
            deletions_left: deletions_max as u64,
            segments_left: deletions_max.div_ceil(2),
            name_bytes: 0,
        };
        // In a fixed order, a backlog in the first stripe would keep the keys of the others from being found.
        let mut stripes: Vec<_> = self.databases().expiring().collect();
        stripes.sort_by_key(|(database, keys)| (*database, keys.tables.first_expiry_bound()));
        let outcome = stripes.into_iter().try_for_each(|(database, keys)| {
            let held_since_ms = time.held_since_ms.filter(|_| !UNSHARDED_DATABASES.contains(&database));
            let of_table: &dyn Fn(u16) -> Option<u64> =
                &|table| held_since_ms?(self.first_slot() + keys.offset + table);
            let time = SearchTime { now_ms: time.now_ms, held_since_ms: held_since_ms.map(|_| of_table) };
            search.visit(keys.tables.due_keys(time), |search, key| search.add_key(database, key))?;
            search.visit(keys.tables.due_fields(time), |search, hash| search.add_fields(database, hash))
        });
        let mut batch = search.batch;
        batch.has_more = outcome.is_break();
        batch.keys.sort_by_key(|key| key.expires_at_ms);
        batch
    }

    /// Counts the keys and fields that got an expiry. A key no longer counts once a command deletes it or takes its expiry away.
    /// The count belongs to this replica alone, so only a difference between two readings has a meaning.
    pub fn expiries_added(&self) -> u64 {
        self.expires_len() as u64 + self.counters.expiries.expired + self.counters.expiries.timed_fields_added
    }
}

impl Search {
    fn visit<'a>(
        &mut self,
        segments: impl Iterator<Item = (u64, impl Iterator<Item = Record<'a>>)>,
        add: impl Fn(&mut Self, Record<'a>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        for (now_ms, mut records) in segments {
            let Some(left) = self.segments_left.checked_sub(1) else { return ControlFlow::Break(()) };
            (self.segments_left, self.now_ms) = (left, now_ms);
            records.try_for_each(|record| add(self, record))?;
        }
        ControlFlow::Continue(())
    }

    fn add_key(&mut self, database: u8, record: Record<'_>) -> ControlFlow<()> {
        // A hash whose fields have all expired is deleted as a whole, with the current time as the condition.
        let at_ms = record.expires_at_ms().filter(|at_ms| *at_ms <= self.now_ms).unwrap_or(self.now_ms);
        self.push(Name { key: record.key(), database }, at_ms, 1)?;
        self.batch.freed_bytes += record.logical_bytes();
        ControlFlow::Continue(())
    }

    fn add_fields(&mut self, database: u8, record: Record<'_>) -> ControlFlow<()> {
        // The search for keys has already found a hash that is past its own expiry.
        let is_found = record.expires_at_ms().is_some_and(|at_ms| at_ms <= self.now_ms);
        let Some(hash) = record.timed_hash().filter(|_| !is_found) else { return ControlFlow::Continue(()) };
        if hash.is_fully_expired(self.now_ms) {
            return self.add_key(database, record);
        }
        let (due, mut swept) = (hash.due_len(self.now_ms), 0);
        let outcome = (0..due.div_ceil(SWEPT_MAX)).try_for_each(|_| {
            let fields = SWEPT_MAX.min(due - swept);
            self.push(Name { key: record.key(), database }, self.now_ms, fields)?;
            swept += fields;
            ControlFlow::Continue(())
        });
        self.batch.freed_bytes += hash.logical_bytes_of_first(swept);
        outcome
    }

    /// Adds one operation that deletes `deletions` keys or fields, unless the batch is full.
    fn push(&mut self, name: Name<'_>, at_ms: u64, deletions: u64) -> ControlFlow<()> {
        if self.deletions_left == 0 || self.name_bytes >= NAME_BYTES_MAX {
            return ControlFlow::Break(());
        }
        self.deletions_left = self.deletions_left.saturating_sub(deletions);
        self.name_bytes += name.key.len();
        self.batch.keys.push(ExpiredKey::new(name, at_ms));
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::testing::{START_MS, Session};

    /// Deletes one batch, and returns it with the bytes that it really freed.
    fn delete_batch(store: &mut Store, now_ms: u64, deletions_max: usize) -> (ExpiredBatch, u64) {
        let (batch, before) = (store.expired_batch(now_ms, deletions_max), store.logical_bytes());
        for key in &batch.keys {
            assert!(store.expire(key.name(), key.expires_at_ms), "{key:?} has expired");
        }
        (batch, before - store.logical_bytes())
    }

    #[test]
    fn batches_take_all_expired_keys_and_fields_of_all_databases_and_nothing_else() {
        const KEYS: u64 = 40;
        let mut session = Session::new();
        for database in [0, 3, 15] {
            session.store.select(database);
            for n in 0..KEYS {
                session.run(&format!("SET {{a}}dead{n} v PX 10"));
                session.run(&format!("SET {{a}}live{n} v PX 11"));
            }
            let fields: String = (1..=300).map(|n| format!(" dead{n} {}", "v".repeat(n))).collect();
            for (hash, ms) in [("mixed", 10), ("over", 10), ("both", 5)] {
                session.run(&format!("HSETEX {hash} PX {ms} FIELDS 300{fields}"));
            }
            session.script("HSET mixed live v -> :1\nHSET both live v -> :1\nPEXPIRE both 10 -> :1");
        }
        let (store, now_ms) = (&mut session.store, START_MS + 10);
        assert_eq!(store.expiries_added(), 3 * (2 * KEYS + 3 * 300 + 1));
        assert!(!store.may_have_expired(START_MS + 4) && store.may_have_expired(START_MS + 5));
        loop {
            let before = store.expired_keys() + store.expired_fields();
            let (batch, freed) = delete_batch(store, now_ms, 100);
            assert!(
                (freed..=freed + 10 * (100 + SWEPT_MAX)).contains(&batch.freed_bytes),
                "{freed}: {batch:?}"
            );
            // A hash that is deleted as a whole counts once, whatever its size.
            let whole = 300 * batch.keys.iter().filter(|key| key.key == b"over").count() as u64;
            assert!(store.expired_keys() + store.expired_fields() - before - whole < 100 + SWEPT_MAX);
            if !batch.has_more {
                break;
            }
        }
        assert_eq!((store.len() as u64, store.expired_fields()), (3 * (KEYS + 1), 3 * 600));
        assert_eq!(store.due(now_ms, 9), []);
        store.check_invariants();
    }

    #[test]
    fn a_held_slot_yields_only_what_had_expired_when_its_hold_began() {
        let mut session = Session::new();
        // The held keys fill more segments than one search passes, and expire before the free ones.
        let pairs: String = (0..1000).map(|n| format!(" {{held}}{n} v")).collect();
        assert_eq!(session.run(&format!("MSETEX 1000{pairs} PX 20")), ":1");
        session.script("SET {held}early v PX 10 -> +OK\nSET free v PX 30 -> +OK");
        session.script(
            "HSETEX {held}hash PX 10 FIELDS 1 early v -> :1\nHSETEX {held}hash PX 20 FIELDS 1 late v -> :1",
        );
        session.store.select(16);
        session.run("SET unsharded v PX 30");
        let (store, free) = (&mut session.store, ringfort_testing::slot_of(b"free").0);
        let held_since_ms = |slot| (slot != free).then_some(START_MS + 10);
        let mut deleted = Vec::new();
        for _ in 0..40 {
            let batch = store.expired_batch_beside_holds(START_MS + 30, 100, &held_since_ms);
            assert!(!batch.has_more);
            for key in batch.keys {
                assert!(store.expire(key.name(), key.expires_at_ms), "{key:?} has expired");
                deleted.push(String::from_utf8(key.key).unwrap());
            }
        }
        deleted.sort();
        assert_eq!(deleted, ["free", "unsharded", "{held}early", "{held}hash"]);
        assert_eq!((store.len(), store.expired_fields()), (1001, 1));
        delete_batch(store, START_MS + 30, 4096);
        assert!(store.is_empty());
    }

    #[test]
    fn a_batch_is_bounded_in_bytes_of_names_and_in_segments_searched() {
        let mut session = Session::new();
        for n in 0..6 {
            session.run(&format!("SET {n}{} v PX 10", "k".repeat(60_000)));
        }
        let batch = session.store.expired_batch(START_MS + 10, 4096);
        assert_eq!((batch.keys.len(), batch.has_more), (5, true));

        let mut session = Session::new();
        for n in 0..30 {
            session.run(&format!("SET {n} v PX 10"));
            session.run(&format!("SET {n} v PX 20"));
        }
        let searches = (1..).find(|_| !session.store.expired_batch(START_MS + 10, 6).has_more);
        assert!(searches > Some(5), "{searches:?}");
        assert!(!session.store.may_have_expired(START_MS + 10));
    }
}
