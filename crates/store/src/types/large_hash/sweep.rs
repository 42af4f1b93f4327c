//! Removes expired hash fields from the store, a few with each [`Store::expire`] of their key and with each write to
//! it.
//!
//! No command has to wait for the removal. Log time decreases only after it, so a field that has expired by the log time is
//! absent under every future leader. Only a read at a later time must have an entry committed first.

use crate::{
    Event, ExpiredKey, Name, Store,
    keyspace::{KeyPlace, slots::RecordPosition},
    task::CHANGE,
    types::large::Body,
};

/// Maximum number of fields that one sweep removes. It determines what log entries do, so it cannot change without a
/// feature level.
pub(crate) const SWEPT_MAX: u64 = 64;

/// Steps of work per removed field.
const SWEPT_STEPS: usize = 2 * CHANGE;

impl Store {
    /// Sets the log time of the entry that is applied from now on. An entry without a command advances it too.
    #[inline]
    pub fn set_log_time(&mut self, log_time_ms: u64) {
        self.usage.log_time_ms = log_time_ms;
    }

    /// Whether any key or field has an expiry.
    pub fn has_expiries(&self) -> bool {
        self.expires_len() != 0 || self.databases().iter().any(|(_, keys)| keys.timed_len() != 0)
    }

    /// Number of hash fields that were removed because they expired.
    #[inline]
    pub fn expired_fields(&self) -> u64 {
        self.counters.expiries.expired_fields
    }

    /// Iterates over the hashes with expired fields. Each is repeated as often as it must be swept.
    pub(crate) fn due_hashes(&self, now_ms: u64) -> impl Iterator<Item = ExpiredKey> {
        let databases = self.databases().expiring().filter(|(_, keys)| keys.tables.timed_len() != 0);
        databases.flat_map(move |(database, keys)| {
            keys.tables.with_due_fields(now_ms).flat_map(move |record| {
                let hash = record.timed_hash().filter(|hash| !hash.is_fully_expired(now_ms));
                let sweeps = hash.map_or(1, |hash| hash.due_len(now_ms).div_ceil(SWEPT_MAX));
                (0..sweeps).map(move |_| ExpiredKey::new(Name { key: record.key(), database }, now_ms))
            })
        })
    }

    /// Removes a key that has expired, or a hash whose fields have all expired.
    #[cold]
    pub(crate) fn remove_expired(&mut self, place: KeyPlace, key: &[u8], at: RecordPosition, now_ms: u64) {
        if super::is_due(self.record(place, at).expires_at_ms(), now_ms) {
            self.remove_as(Event::Expired, place, key);
        } else {
            self.sweep(place, key, at, now_ms);
        }
    }

    /// Removes up to [`SWEPT_MAX`] fields that have expired at `now_ms`, or the whole key if all have. Returns whether
    /// there were any.
    pub(crate) fn sweep(&mut self, place: KeyPlace, key: &[u8], at: RecordPosition, now_ms: u64) -> bool {
        let record = self.record(place, at);
        let (Some(large), Some(hash)) = (record.large(), record.timed_hash()) else { return false };
        let due @ 1.. = hash.due_len(now_ms) else { return false };
        let bytes_before = self.logical_bytes();
        let (is_fully_expired, version, mark) = (due == hash.sum().len, large.value_version, record.mark());
        self.changes.push(Event::HExpired, place.name(key));
        let len = if is_fully_expired { due } else { due.min(SWEPT_MAX) };
        self.counters.expiries.expired_fields += len;
        self.record_sweep(place.name(key), len);
        if is_fully_expired {
            self.remove(place, key);
            self.changes.of_command.forget_last();
            return true;
        }
        // A sweep is neither a use nor a new version, so keep the mark and the version. `self.value_version` would differ between
        // replicas: one that was restored from a snapshot does not know the last command's seed.
        let value_version = core::mem::replace(&mut self.value_version, version);
        self.update_large(place, at, |body| {
            let Body::Hash(hash) = body else { return false };
            hash.remove_first(len);
            true
        });
        self.value_version = value_version;
        self.record(place, at).set_mark(mark);
        self.count_work(len as usize * SWEPT_STEPS);
        self.count_bytes(bytes_before.saturating_sub(self.logical_bytes()) as usize);
        true
    }
}
