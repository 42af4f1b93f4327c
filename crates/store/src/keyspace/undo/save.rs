//! Saves the state of a key before it changes, in the cheapest way that the record and the change allow.

use core::ops::Range;

use super::{
    Undo,
    log::{Entry, Old, Position},
};
use crate::{
    Store,
    keyspace::{KeyPlace, databases::Totals, slots::RecordPosition},
    record::{SHARED_BYTES_MIN, arena::BODY_BYTES_MAX},
    task::BYTES_PER_STEP,
};

/// About the memory of an entry of the log, besides its key and its saved bytes. It decides where a script ends, so
/// changing it needs a feature level.
pub(super) const ENTRY_BYTES: usize = 64;

/// A flat value is saved as a whole once its patches would count more than its length divided by this. That bounds the log
/// of a script that changes one value very often, and the patches until then took longer than the one copy does.
const PATCHED_RATIO: usize = 8;

/// What is about to happen to an existing record.
enum Write {
    /// The record is replaced or removed.
    Record,
    /// The record's large collection changes.
    Collection,
    /// The record's expiry may change, its value may grow, and the value's bytes in this range may be overwritten or cut off.
    Part(Range<usize>),
}

impl Store {
    /// Must precede the creation, replacement or removal of a key. `at` is its current position, or `None` if it is new.
    /// The record may be left with an empty value, so a running snapshot must have written it before.
    #[inline(always)]
    pub(in crate::keyspace) fn save_key(&mut self, place: KeyPlace, at: Option<RecordPosition>, key: &[u8]) {
        if self.undo.is_recording() {
            match at {
                Some(at) => self.save(place, at, Write::Record),
                None => self.save_absence(place, key),
            }
        }
    }

    /// Must precede a change of a record's large collection.
    #[inline(always)]
    pub(in crate::keyspace) fn save_collection(&mut self, place: KeyPlace, at: RecordPosition) {
        if self.undo.is_recording() {
            self.save(place, at, Write::Collection);
        }
    }

    /// Must precede a change of a record in place, which may lengthen its value, set its expiry, and overwrite the bytes
    /// `overwritten` of its value.
    #[inline(always)]
    pub(in crate::keyspace) fn save_part(
        &mut self,
        place: KeyPlace,
        at: RecordPosition,
        overwritten: Range<usize>,
    ) {
        if self.undo.is_recording() {
            self.save(place, at, Write::Part(overwritten));
        }
    }

    #[inline(never)]
    fn save_absence(&mut self, place: KeyPlace, key: &[u8]) {
        let Some(home) = self.undo.home_of(place) else { return };
        // A key that has an entry and is absent now was saved as a whole when it was removed.
        if self.undo.log.last_of(home, key).is_none() {
            self.undo.bytes += ENTRY_BYTES + key.len();
            self.undo.push(Entry::absent(home), key, &[], None);
        }
    }

    #[inline(never)]
    fn save(&mut self, place: KeyPlace, at: RecordPosition, write: Write) {
        let (Some(home), Some(stripe)) = (self.undo.home_of(place), self.databases.stripe_of(place)) else {
            return;
        };
        let record = stripe.tables.record(at);
        let (key, value, large) = (record.key(), record.stored(), record.large());
        let last = self.undo.log.last_of(home, key);
        let saved = last.map(|position| &self.undo.log.get(position).old);
        if let (Write::Record, Some(large), None | Some(Old::Large(_))) = (&write, large, saved) {
            // The store lets go of the collection, so the log is about to be the only owner of its nodes.
            self.undo.held_bytes = self.undo.held_bytes.saturating_add(large.logical_bytes() as usize);
        }
        // If the log takes a patched value as a whole, it also keeps the bytes that were added since the first patch.
        // The partition never had those before, and no longer counts them, so the log must.
        let (patched, first_len) = match saved {
            None => (0, value.len()),
            Some(Old::Patch { patched, first_len, .. }) => (*patched as usize, *first_len as usize),
            // The rollback replaces the whole record, whatever happens to it from now on.
            Some(_) => return,
        };
        let (old, bytes) = match (large, write) {
            (Some(large), _) => (Old::Large(Box::new(large.share())), &[][..]),
            (None, Write::Record) if value.len() > BODY_BYTES_MAX => {
                self.undo.bytes += value.len().saturating_sub(first_len);
                return self.save_by_moving(place, at, home, last);
            }
            (None, Write::Part(range)) if value.len() >= SHARED_BYTES_MIN && record.kind().is_flat() => {
                // Sharing the value makes the change copy all of it, so a small change saves a patch instead.
                let range = range.start.min(value.len())..range.end.min(value.len());
                let cost = ENTRY_BYTES + key.len() + range.len();
                if patched + cost <= value.len() / PATCHED_RATIO {
                    self.undo.bytes += cost;
                    let [len, offset, end, patched, first_len] =
                        [value.len(), range.start, range.end, patched + cost, first_len]
                            .map(|number| number as u32);
                    (Old::Patch { len, offset, end, patched, first_len }, &value[range])
                } else {
                    self.undo.bytes += value.len().saturating_sub(first_len);
                    let shared = record.large_value().expect("a flat value of this length can be shared");
                    (Old::Shared(record.kind(), Box::new(shared)), &[][..])
                }
            }
            (None, _) => (Old::Copied(record.kind()), value),
        };
        self.undo.push(Entry::of(home, record, old), key, bytes, last);
        self.count_spent(bytes.len() / BYTES_PER_STEP);
    }

    /// Moves a long record that is about to go into the log. One DEL is not sliced, and could otherwise copy gigabytes.
    #[inline(never)]
    fn save_by_moving(
        &mut self,
        place: KeyPlace,
        at: RecordPosition,
        home: KeyPlace,
        last: Option<Position>,
    ) {
        let stripe = self.databases.open(place);
        let whole = stripe.tables.record(at);
        let (totals, value_len) = (Totals::of(whole), whole.stored().len() as u32);
        let body = stripe.tables.take_boxed(at).expect("a value that is too long for the arena is boxed");
        let emptied = stripe.tables.record(at);
        let old = Old::Moved { kind: emptied.kind(), value_len, body: Box::new(body) };
        self.undo.push(Entry::of(home, emptied, old), emptied.key(), &[], last);
        // The caller subtracts only what the record has left.
        stripe.recount(&mut self.totals, totals, Totals::of(stripe.tables.record(at)));
    }
}

impl Undo {
    #[inline(always)]
    fn push(&mut self, entry: Entry, key: &[u8], bytes: &[u8], last: Option<Position>) {
        self.held_bytes += ENTRY_BYTES + key.len() + bytes.len() + entry.old.allocated_bytes();
        self.log.push(entry, key, bytes, last);
    }

    /// The place that a key had when the log was opened. `None` if its database has been flushed since: a rollback then
    /// drops all the new keys together, so none needs an entry.
    #[inline]
    fn home_of(&self, place: KeyPlace) -> Option<KeyPlace> {
        match &self.moved {
            None => Some(place),
            Some(moved) => moved.home_of(place.database).map(|home| place.in_database(home)),
        }
    }
}
