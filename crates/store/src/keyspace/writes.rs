//! The operations that insert, change and remove records.
//!
//! They keep everything in step that depends on the records: the totals, a running snapshot, the undo log, keyspace
//! events, WATCH and the usage marks.

use crate::keyspace::watch_versions::deletion::Deletion;
use core::ops::Range;

use super::{
    KeyPlace, Store,
    changes::Event,
    databases::Totals,
    slots::{RecordPosition, SlotTables},
};
use crate::{
    record::{Content, Kind, arena::DefragMode},
    task::{BYTES_PER_STEP, CHANGE, WRITE},
    types::large::{Body, Large},
};

impl Store {
    /// Inserts a record, or replaces the existing record of its key.
    pub(crate) fn put(&mut self, place: KeyPlace, content: Content<'_>) {
        self.count_key(content.name.key);
        self.put_at(place, self.find_at(place, content.name.key), content);
    }

    /// Like [`Store::put`], without a second lookup. `at` is the key's current position, or `None` if the key is new.
    pub(crate) fn put_at(&mut self, place: KeyPlace, at: Option<RecordPosition>, content: Content<'_>) {
        debug_assert_eq!(
            at,
            self.find_at(place, content.name.key),
            "the key is looked up once, before the change"
        );
        self.count_work(WRITE + content.value.len() / BYTES_PER_STEP);
        self.before_write(place);
        self.changes.push_put(content.name, at.is_none());
        self.save_key(place, at, content.name.key);
        let new = Totals::of_key(content.logical_bytes(), content.expires_at_ms, content.kind == Kind::Lock);
        let table = self.databases.table_of(place);
        let stripe = self.databases.open(place);
        if let Some(at) = at {
            let old = stripe.tables.record(at);
            let (mark, is_large) = (old.mark(), old.is_large());
            stripe.recount(&mut self.totals, Totals::of(old), new);
            // The old record holds the only reference to its large collection, so detach that before overwriting it.
            if is_large {
                if let Some(snapshot) = &mut self.snapshot {
                    snapshot.count_released(stripe.tables.record(at));
                }
                self.garbage.release(&mut stripe.tables, at);
            }
            stripe.tables.replace(at, self.usage.used_mark(mark, self.usage.log_time_ms), content);
        } else {
            stripe.recount(&mut self.totals, Totals::NONE, new);
            stripe.tables.insert(table, place.hash, self.usage.new_mark(place.name_hash()), content);
            stripe.counts.add(table);
        }
        stripe.tables.defrag(DefragMode::Busy);
    }

    /// Like [`Store::put_at`], for a large collection. The record holds only the collection's number.
    pub(crate) fn put_large(
        &mut self,
        place: KeyPlace,
        at: Option<RecordPosition>,
        key: &[u8],
        large: Large,
        expires_at_ms: Option<u64>,
    ) {
        self.count_work(CHANGE);
        let stripe = self.databases.open(place);
        stripe.recount(&mut self.totals, Totals::NONE, Totals::of_bytes(large.logical_bytes()));
        let (kind, is_timed) = (large.body.kind(), large.timed_hash().is_some());
        self.counters.expiries.timed_fields_added += large.timed_fields_len();
        let number = stripe.tables.insert_large(large).to_le_bytes();
        let name = place.name(key);
        self.put_at(place, at, Content { name, kind, is_large: true, value: &number, expires_at_ms });
        // `put_at` may have moved the record, so its position is looked up again.
        if is_timed && let Some(at) = self.find_at(place, key) {
            self.databases.open(place).tables.update_field_expiry(at, false);
        }
    }

    /// Calls `change` on a large collection in place. If it returns `true`, the collection gets a new version. Does
    /// nothing if the record is not a large collection. The caller records the keyspace event.
    pub(crate) fn update_large(
        &mut self,
        place: KeyPlace,
        at: RecordPosition,
        change: impl FnOnce(&mut Body) -> bool,
    ) {
        self.before_write(place);
        self.save_collection(place, at);
        let stripe = self.databases.open(place);
        let Some(large) = stripe.tables.large_mut(at) else { return };
        let (old_bytes, timed_before) = (large.logical_bytes(), large.timed_fields_len());
        if !change(&mut large.body) {
            return;
        }
        large.value_version = self.value_version;
        let new_bytes = large.logical_bytes();
        if timed_before != 0 || large.timed_hash().is_some() {
            self.counters.expiries.timed_fields_added +=
                large.timed_fields_len().saturating_sub(timed_before);
            stripe.tables.update_field_expiry(at, timed_before != 0);
        }
        stripe.recount(&mut self.totals, Totals::of_bytes(old_bytes), Totals::of_bytes(new_bytes));
        self.count_use(self.record(place, at));
    }

    /// Copies the source's value and expiry to the target. Does nothing if the source does not exist.
    pub(crate) fn copy(&mut self, (from, source): (KeyPlace, &[u8]), (to, target): (KeyPlace, &[u8])) {
        let Some(record) = self.find(from, source) else { return };
        let expires_at_ms = record.expires_at_ms();
        if let Some(large) = record.large() {
            // The copy shares the source's tree, which is copied on write.
            let large = Large { value_version: self.value_version, body: large.body.share() };
            return self.put_large(to, self.find_at(to, target), target, large, expires_at_ms);
        }
        let (kind, value) = (record.kind(), record.stored().to_vec());
        self.count_bytes(value.len());
        let content = Content { name: to.name(target), kind, is_large: false, value: &value, expires_at_ms };
        self.put(to, content);
    }

    /// Like [`Store::copy`], but also removes the source and records `event` for it.
    pub(crate) fn rename(&mut self, event: Event, (from, source): (KeyPlace, &[u8]), to: (KeyPlace, &[u8])) {
        self.changes.push(event, from.name(source));
        self.copy((from, source), to);
        self.remove_record(from, source);
    }

    /// Preallocates an empty slot's table for `keys` keys that are about to be inserted.
    pub(crate) fn reserve(&mut self, place: KeyPlace, keys: u32) {
        let table = self.databases.table_of(place);
        self.databases.open(place).tables.reserve(table, keys);
    }

    /// Appends to a string value. Does nothing if the key does not exist.
    pub(crate) fn append(&mut self, place: KeyPlace, key: &[u8], suffix: &[u8]) {
        self.changes.push_written(place.name(key));
        self.update(place, key, 0..0, |tables, at, mark| {
            tables.overwrite(at, mark, tables.record(at).stored().len(), suffix);
        });
    }

    /// Overwrites a string value from `offset` on, padding it with zero bytes if it is shorter. Does nothing if the key
    /// does not exist.
    pub(crate) fn overwrite(&mut self, place: KeyPlace, key: &[u8], offset: usize, patch: &[u8]) {
        self.changes.push_written(place.name(key));
        self.update(place, key, offset..offset + patch.len(), |tables, at, mark| {
            tables.overwrite(at, mark, offset, patch);
        });
    }

    /// Sets or clears a key's expiry. Does nothing if the key does not exist.
    pub(crate) fn set_expiry(&mut self, place: KeyPlace, key: &[u8], expires_at_ms: Option<u64>) {
        let event = if expires_at_ms.is_some() { Event::Expire } else { Event::Persist };
        self.changes.push(event, place.name(key));
        self.update(place, key, 0..0, |tables, at, mark| {
            tables.set_expiry(at, mark, expires_at_ms);
        });
    }

    /// Changes a record in place. `change` receives the record's position and new usage mark, and must not alter the
    /// key. It may lengthen the value, but of the old bytes it may change or cut off only those in `overwritten`.
    pub(super) fn update(
        &mut self,
        place: KeyPlace,
        key: &[u8],
        overwritten: Range<usize>,
        change: impl FnOnce(&mut SlotTables, RecordPosition, u32),
    ) {
        self.before_write(place);
        let Some(at) = self.find_at(place, key) else { return };
        self.save_part(place, at, overwritten);
        self.count_copy_on_write(place, at);
        let table = self.databases.table_of(place);
        let stripe = self.databases.open(place);
        let old = stripe.tables.record(at);
        let (mark, old) = (old.mark(), Totals::of(old));
        change(&mut stripe.tables, at, self.usage.used_mark(mark, self.usage.log_time_ms));
        // The change may have moved the record to an allocation of another size.
        let at = stripe.tables.find(table, place.hash, key).expect("its key is the same");
        let new = Totals::of(stripe.tables.record(at));
        stripe.recount(&mut self.totals, old, new);
        stripe.tables.defrag(DefragMode::Busy);
        // A long record is changed in place, so only its growth counts as written.
        self.count_key(key);
        self.count_work(
            WRITE + new.logical_bytes.saturating_sub(old.logical_bytes) as usize / BYTES_PER_STEP,
        );
    }

    /// Removes a key; returns whether it was there.
    pub(crate) fn remove(&mut self, place: KeyPlace, key: &[u8]) -> bool {
        self.changes.push_expiry_change(place.name(key));
        self.changes.push_deletion(Deletion::Key(place.name(key)));
        self.remove_as(Event::Del, place, key)
    }

    /// Removes a key whose last element is gone. Unlike after [`Store::remove`], a put-back restores its expiry.
    pub(crate) fn remove_emptied(&mut self, place: KeyPlace, key: &[u8]) {
        self.remove_as(Event::Del, place, key);
    }

    /// Like [`Store::remove`], but records `event`, such as an expiry or an eviction, instead of a deletion.
    pub(crate) fn remove_as(&mut self, event: Event, place: KeyPlace, key: &[u8]) -> bool {
        if event != Event::Del && self.effects.is_some() {
            self.record_removal(place.name(key));
        }
        let is_removed = self.remove_record(place, key);
        if is_removed {
            self.counters.expiries.expired += u64::from(event == Event::Expired);
            self.changes.push(event, place.name(key));
        }
        is_removed
    }

    /// Removes a key without recording an event; returns whether it existed.
    pub(super) fn remove_record(&mut self, place: KeyPlace, key: &[u8]) -> bool {
        let Some(at) = self.find_at(place, key) else { return false };
        self.count_work(WRITE);
        self.before_write(place);
        self.save_key(place, Some(at), key);
        let table = self.databases.table_of(place);
        let stripe = self.databases.open(place);
        let old = stripe.tables.record(at);
        let is_large = old.is_large();
        stripe.recount(&mut self.totals, Totals::of(old), Totals::NONE);
        if is_large {
            if let Some(snapshot) = &mut self.snapshot {
                snapshot.count_released(stripe.tables.record(at));
            }
            self.garbage.release(&mut stripe.tables, at);
        }
        stripe.tables.remove(table, place.hash, at);
        stripe.counts.sub(table);
        stripe.tables.defrag(DefragMode::Busy);
        true
    }

    /// Removes every key of a database. O(1): its tables are detached, and freed later.
    pub(crate) fn flush(&mut self, number: u8) {
        self.last_changes.forget();
        self.changes.push_deletion(Deletion::Database(number));
        let Some(database) = self.databases.take(number) else { return self.retire_database(number, None) };
        let flushed = database.totals();
        self.totals.replace(flushed, Totals::NONE);
        if flushed.keys != 0 {
            self.changes.push_reset(number, false);
        }
        // If most keys are gone, the evicted ones would be gone too.
        // A rollback would bring the keys back, though.
        if self.totals.keys <= flushed.keys && !self.is_undo_open() {
            self.usage.forget_evictions();
        }
        self.retire_database(number, Some(database));
    }

    /// Swaps the contents of two databases, and ends their locks. O(1).
    pub(crate) fn swap(&mut self, one: u8, other: u8) {
        if one == other {
            return;
        }
        self.exchange(one, other);
        self.undo.swap(one, other, &self.tokens);
        for number in [one, other] {
            self.tokens.revoke(number);
            self.changes.push_reset(number, self.databases.totals(number).keys != 0);
        }
    }

    /// Like [`Store::swap`], but neither the undo log nor an observer learns of it.
    pub(super) fn exchange(&mut self, one: u8, other: u8) {
        self.last_changes.forget();
        self.databases.swap(one, other);
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.swap(one, other);
        }
    }

    /// Counts the copy that a change in place will make of a long record that a snapshot or a reply still shares.
    #[inline]
    pub(super) fn count_copy_on_write(&self, place: KeyPlace, at: RecordPosition) {
        // Only this replica shares the record, so these steps end the turn but are not part of a script's budget.
        self.count_spent(self.record(place, at).copy_on_write_bytes() / BYTES_PER_STEP);
    }

    /// Must precede every change to a key: a running snapshot that has not reached the key's range yet serialises it now.
    #[inline(always)]
    pub(super) fn before_write(&mut self, place: KeyPlace) {
        self.last_changes.record(place, self.changes.index);
        if self.snapshot.is_some() {
            self.write_ahead(place);
        }
    }

    #[cold]
    fn write_ahead(&mut self, place: KeyPlace) {
        if let Some(snapshot) = &mut self.snapshot {
            let steps = snapshot.write_ahead(place.database, place.table(), place.hash, &self.databases);
            // Replicas take snapshots at different times, so these steps end the turn but are not part of a script's budget.
            self.count_spent(steps);
        }
    }
}
