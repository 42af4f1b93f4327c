//! A *scratch store* holds copies of the keys of one command with [copied keys](crate::copied_keys), so that the command can run
//! without changing the partition's store, its *host*.
//!
//! A scratch store takes keys of any slot and keeps them in one table. Making one therefore costs the same for any
//! partition.

use super::{KeyPlace, Store, databases::Totals};
use crate::{
    DATABASES, MemoryLimit, Name,
    record::{Content, Record, hash_key},
    types::large::Large,
};

/// A scratch store with at most this many logical bytes is freed at once.
const FREED_AT_ONCE_BYTES: u64 = 256 << 10;
/// Pieces of a scratch store's garbage that are freed at once.
const FREED_AT_ONCE_PIECES: usize = 64;
/// Most chunks of a larger scratch store that are freed at once.
const FREED_AT_ONCE_CHUNKS: u64 = 32;

impl Store {
    /// Creates an empty scratch store with this store's database, feature level, thresholds and limit on replies.
    #[must_use]
    pub fn new_scratch(&self) -> Self {
        let host = Some(Box::new(Self::new(0, 0)));
        let mut scratch = Self { database: self.database, rules: self.rules, host, ..Self::new(0, 0) };
        scratch.set_implied_tags(&self.tags);
        // Only the changes that leave the scratch store are checked against the following databases.
        scratch.set_importing(self.is_importing);
        scratch.set_loading(self.loading());
        scratch.set_following(if self.is_importing { u32::MAX } else { 0 });
        let MemoryLimit { thresholds, command_bytes, .. } = *self.limit();
        scratch.set_limit(MemoryLimit { thresholds, command_bytes, ..MemoryLimit::default() });
        scratch
    }

    pub(crate) fn is_scratch(&self) -> bool {
        self.host.is_some()
    }

    /// The place of a key of any slot; `None` unless this is a scratch store.
    #[cold]
    pub(super) fn place_in_scratch(&self, name: Name<'_>) -> Option<KeyPlace> {
        self.host.as_ref().map(|_| KeyPlace { table: 0, database: name.database, hash: hash_key(name.key) })
    }

    /// Puts a record of the host into this scratch store, which must not have the key yet. Long strings and large
    /// collections are shared, and copied on write.
    pub(crate) fn share_record(&mut self, place: KeyPlace, record: Record<'_>) {
        let (name, expires_at_ms) = (place.name(record.key()), record.expires_at_ms());
        if let Some(Large { value_version, body }) = record.large() {
            self.put_large(
                place,
                None,
                name.key,
                Large { value_version: *value_version, body: body.share() },
                expires_at_ms,
            );
        } else if let Some(body) = record.shared_body() {
            let table = self.databases.table_of(place);
            let stripe = self.databases.open(place);
            stripe.recount(&mut self.totals, Totals::NONE, Totals::of(record));
            stripe.tables.insert_shared(table, place.hash, record.mark(), body);
            stripe.counts.add(table);
        } else {
            let (kind, value) = (record.kind(), record.stored());
            self.put_at(place, None, Content { name, kind, is_large: false, value, expires_at_ms });
        }
    }

    /// Calls `execute` on this scratch store while it [can read](super::Reader::get_unnamed) the keys of `host`.
    pub(crate) fn with_host<T>(&mut self, host: &mut Self, execute: impl FnOnce(&mut Self) -> T) -> T {
        let mut swap = |scratch: &mut Self| {
            core::mem::swap(host, scratch.host.as_deref_mut().expect("only a scratch store has a host"));
        };
        swap(self);
        let result = execute(self);
        swap(self);
        result
    }

    /// Frees a scratch store, incrementally if that would take long.
    pub(crate) fn discard_scratch(&mut self, mut scratch: Self) {
        if scratch.logical_bytes() > FREED_AT_ONCE_BYTES || scratch.garbage.step(FREED_AT_ONCE_PIECES) {
            // A command frees about the chunks that it has filled, or a stream of such commands would pile them up.
            let chunks = (scratch.logical_bytes() / FREED_AT_ONCE_BYTES).min(FREED_AT_ONCE_CHUNKS);
            (0..DATABASES).for_each(|database| scratch.flush(database));
            (0..chunks).for_each(|_| _ = scratch.garbage.step(1));
            self.garbage.push_scratch(scratch.garbage);
        }
    }
}
