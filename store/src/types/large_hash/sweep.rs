//! How due fields leave the store: a few with each [`Store::expire`] of their key, and with each write to it.
//!
//! No command waits for that. Log time never goes back, so a field that is due by then is gone under every leader. Only a read at
//! a later time has an entry committed first.

use crate::{
    Event, ExpiredKey, Name, Store,
    keyspace::{KeyPlace, slots::RecordPosition},
    task::CHANGE,
    types::large::Body,
};

/// Most fields that go at a time. It is part of the meaning of the log.
pub(crate) const SWEPT_MAX: u64 = 64;

/// Steps for each of them.
const SWEPT_STEPS: usize = 2 * CHANGE;

impl Store {
    /// Tells the log time of the entry that is applied from now on, which may have no command.
    #[inline]
    pub fn set_log_time(&mut self, log_time_ms: u64) {
        self.usage.log_time_ms = log_time_ms;
    }

    /// Whether any key or field has an expiry.
    pub fn has_expiries(&self) -> bool {
        self.expires_len() != 0 || self.databases().iter().any(|(_, keys)| keys.tables.timed_len() != 0)
    }

    /// Fields that were removed at their expiry.
    #[inline]
    pub fn expired_fields(&self) -> u64 {
        self.counters.expired_fields
    }

    /// The hashes with due fields, each as often as it must be swept.
    pub(crate) fn due_hashes(&self, now_ms: u64) -> impl Iterator<Item = ExpiredKey> {
        let databases = self.databases().iter().filter(|(_, keys)| keys.tables.timed_len() != 0);
        databases.flat_map(move |(database, keys)| {
            keys.tables.with_due_fields(now_ms).flat_map(move |record| {
                let hash = record.timed_hash().filter(|hash| !hash.is_over(now_ms));
                let sweeps = hash.map_or(1, |hash| hash.due_len(now_ms).div_ceil(SWEPT_MAX));
                (0..sweeps).map(move |_| ExpiredKey::new(Name { key: record.key(), database }, now_ms))
            })
        })
    }

    /// Removes a key that is past its expiry, or all of whose fields are.
    #[cold]
    pub(crate) fn remove_expired(&mut self, place: KeyPlace, key: &[u8], at: RecordPosition, now_ms: u64) {
        if super::is_due(self.record(place, at).expires_at_ms(), now_ms) {
            self.remove_as(Event::Expired, place, key);
        } else {
            self.sweep(place, key, at, now_ms);
        }
    }

    /// Removes some of the fields that are due at `now_ms`, or the key if all are; returns whether there were any.
    pub(crate) fn sweep(&mut self, place: KeyPlace, key: &[u8], at: RecordPosition, now_ms: u64) -> bool {
        let record = self.record(place, at);
        let (Some(large), Some(hash)) = (record.large(), record.timed_hash()) else { return false };
        let due @ 1.. = hash.due_len(now_ms) else { return false };
        let bytes_before = self.logical_bytes();
        let (is_over, version, mark) = (due == hash.sum().len, large.stamp, record.mark());
        self.changes.push(Event::HExpired, place.name(key));
        let len = if is_over { due } else { due.min(SWEPT_MAX) };
        self.counters.expired_fields += len;
        if is_over {
            return self.remove(place, key);
        }
        // It is neither a use nor a new version. A replica that came from a snapshot does not know the last command's stamp.
        let stamp = core::mem::replace(&mut self.stamp, version);
        self.update_large(place, at, |body| {
            let Body::Hash(hash) = body else { return false };
            hash.remove_first(len);
            true
        });
        self.stamp = stamp;
        self.record(place, at).set_mark(mark);
        self.count_work(len as usize * SWEPT_STEPS);
        self.count_bytes(bytes_before.saturating_sub(self.logical_bytes()) as usize);
        true
    }
}
