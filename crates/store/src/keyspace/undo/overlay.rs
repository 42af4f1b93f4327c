//! Overlays, which carry the changes of one rolled back run into the next (`docs/internals/undo.md`).
//!
//! A transaction over several slots may execute its commands one by one, and nobody else may see their writes before it
//! commits. So each of its runs *installs* overlaid keys under the undo log, executes, *captures* the keys of the log in the
//! overlay, and rolls back. A large collection is shared between the overlay and the store, and copied node by node on write.
//! Of a long flat value that was changed in place, the overlay has only the changed parts.
//!
//! # Invariants
//! - An installed key is exactly what was captured: its encoding, its version and its expiries.
//! - A run must install an overlaid key before it touches that key, and the [marks](super::marks) before any key.
//! - Between two runs, nothing changes a key that the overlay has.
//! - A run that flushes or swaps a database has no other command.

use core::ops::{Bound, Range};
use std::collections::{BTreeMap, btree_map};

use ringfort_resp::Cursor;

use super::log::{Old, Position};
use super::marks::Marks;
use crate::{
    DATABASES, Name, Store,
    keyspace::{KeyPlace, reclaim::Reclaim},
    record::{Content, Kind, Record},
    task::{SEARCH, WRITE},
    types::large::{Large, LargeGarbage},
};

/// About the memory of an overlaid key, besides its name and its value.
const KEY_OVERHEAD_BYTES: u64 = 128;
/// Pieces of garbage that are freed for each large collection that is installed. Installing, capturing and rolling back
/// each discard a version of it, which no command would otherwise make up for.
const RECLAIM_PER_LARGE: usize = 16;
/// Rounds of freeing garbage that suffice for the tables of a database with a few keys.
const RECLAIM_ROUNDS_PER_DATABASE: usize = 4 * crate::keyspace::databases::STRIPES_MAX;
/// A discarded overlay of up to this many bytes is freed at once.
const FREED_AT_ONCE_BYTES: u64 = 16 << 10;
/// Bytes of a discarded overlay that count as one piece of garbage.
const BYTES_PER_PIECE: u64 = 2 << 10;

/// The keys that some runs have changed, as the last of those runs has left them. Pass an overlay that is no longer needed to
/// [`Store::overlay_discard`].
#[derive(Debug, Default)]
pub struct Overlay {
    /// By the numbers that the databases have after the overlay's swaps.
    databases: BTreeMap<u8, OverlaidKeys>,
    /// `None` until a database is flushed or swapped.
    marks: Option<Box<Marks>>,
}

/// The changed keys of one database, since its last flush.
#[derive(Debug, Default)]
struct OverlaidKeys {
    keys: BTreeMap<Box<[u8]>, Overlaid>,
    copied_bytes: u64,
    /// The sum over all [`Overlaid::large_growth`].
    large_growth: i64,
    /// The cursor of the key that SCAN would visit last.
    last_cursor: Option<Cursor>,
}

/// How far [`Store::overlay_install_all`] or [`Store::overlay_capture`] has got. The default is the start.
#[derive(Debug, Default)]
pub struct OverlayCursor {
    database: u8,
    installed: Option<Box<[u8]>>,
    captured: Option<Position>,
    /// The ranges of the patches so far, by the hashes of their keys. A key of the same hash only adds needless ones.
    patched: BTreeMap<u64, Vec<Range<usize>>>,
}

/// One key in one database.
#[derive(Debug)]
struct Overlaid {
    value: Value,
    expires_at_ms: Option<u64>,
    /// The logical bytes of the key's large collection in the overlay, less those of its large collection in the store.
    large_growth: i64,
}

#[derive(Debug)]
enum Value {
    Deleted,
    /// A string or a compact collection.
    Copied(Kind, Box<[u8]>),
    Large(Box<Large>),
    Patched(Box<Patched>),
}

/// How a long flat value differs from the one in the store.
#[derive(Debug)]
struct Patched {
    len: usize,
    /// The parts that may differ, ascending and disjoint.
    ranges: Vec<Range<usize>>,
    /// Their bytes, one after the other.
    bytes: Vec<u8>,
}

/// A long overlay that is no longer needed, and is freed incrementally.
#[derive(Debug)]
pub(crate) struct DiscardedOverlay(btree_map::IntoIter<Box<[u8]>, Overlaid>);

impl Overlay {
    /// An estimate of the overlay's own memory: the [copied bytes](Overlay::copied_bytes), and what the large collections have
    /// grown in sum. Nodes that merely replace nodes of the store do not count, as in [`Store::undo_bytes`].
    pub fn bytes(&self) -> u64 {
        let large_growth: i64 = self.databases.values().map(|overlaid| overlaid.large_growth).sum();
        self.copied_bytes() + large_growth.max(0).cast_unsigned()
    }

    /// The bytes of the overlay's keys, strings and compact collections.
    pub fn copied_bytes(&self) -> u64 {
        self.databases.values().map(|overlaid| overlaid.copied_bytes).sum()
    }
}

impl OverlaidKeys {
    /// Adds a version of `key`, and returns the one that it replaces.
    fn insert(&mut self, key: &[u8], new: Overlaid) -> Option<Overlaid> {
        self.copied_bytes += new.copied_bytes(key);
        self.large_growth += new.large_growth;
        let Some(overlaid) = self.keys.get_mut(key) else { return self.keys.insert(key.into(), new) };
        let old = core::mem::replace(overlaid, new);
        self.copied_bytes -= old.copied_bytes(key);
        self.large_growth -= old.large_growth;
        Some(old)
    }
}

impl Store {
    /// Repeats the overlay's flushes and swaps. The undo log must just have been opened, and must be rolled back.
    pub fn overlay_install_marks(&mut self, overlay: &Overlay) {
        if let Some(marks) = &overlay.marks {
            marks.install(self);
            // Each rollback leaves the tables behind that its run has allocated for a flushed database.
            for _ in 0..RECLAIM_ROUNDS_PER_DATABASE * (1 + overlay.databases.len()) {
                self.garbage.step(RECLAIM_PER_LARGE);
            }
        }
    }

    /// Whether a SCAN of `database` from `cursor` needs no key installed, because it has passed all overlaid ones.
    pub fn overlay_is_behind(&self, overlay: &Overlay, database: u8, cursor: Cursor) -> bool {
        self.rules.batches_script_scans()
            && overlay.databases.get(&database).is_none_or(|overlaid| overlaid.last_cursor < Some(cursor))
    }

    /// Gives `key` its overlaid state, in every database in which it has one. Does nothing if the key is installed already.
    ///
    /// # Panics
    /// If the undo log does not record.
    pub fn overlay_install(&mut self, overlay: &Overlay, key: &[u8]) {
        self.count_work(SEARCH);
        for (&database, OverlaidKeys { keys, .. }) in &overlay.databases {
            if let Some(overlaid) = keys.get(key) {
                self.install_once(Name { key, database }, overlaid);
            }
        }
    }

    /// Installs keys for about `steps` steps. Returns `true` once all are installed.
    ///
    /// # Panics
    /// If the undo log does not record.
    #[must_use]
    pub fn overlay_install_all(
        &mut self,
        overlay: &Overlay,
        cursor: &mut OverlayCursor,
        steps: usize,
    ) -> bool {
        let work_before = self.work();
        for (&database, OverlaidKeys { keys, .. }) in overlay.databases.range(cursor.database..) {
            let installed = cursor.installed.take();
            let from = installed.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
            for (key, overlaid) in keys.range::<[u8], _>((from, Bound::Unbounded)) {
                self.install_once(Name { key, database }, overlaid);
                if self.work().wrapping_sub(work_before) >= steps {
                    cursor.database = database;
                    cursor.installed = Some(key.clone());
                    return false;
                }
            }
        }
        true
    }

    /// Copies the keys that have changed since [`Store::undo_begin`] into `overlay`, for about `steps` steps. Returns `true`
    /// once the overlay has all of them. Until then the overlay is of no use, and the store must not change.
    #[must_use]
    pub fn overlay_capture(
        &mut self,
        overlay: &mut Overlay,
        cursor: &mut OverlayCursor,
        steps: usize,
    ) -> bool {
        if let Some(moved) = &self.undo.moved {
            overlay.marks.get_or_insert_default().add(moved);
            let mut databases = core::mem::take(&mut overlay.databases);
            let kept = |number| Some((number, databases.remove(&moved.home_of(number)?)?));
            overlay.databases = (0..DATABASES).filter_map(kept).collect();
            self.overlay_discard(Overlay { databases, marks: None });
            return true;
        }
        let work_before = self.work();
        while let Some(position) = self.undo.log.after(cursor.captured) {
            if self.work().wrapping_sub(work_before) >= steps {
                return false;
            }
            cursor.captured = Some(position);
            let (entry, key) = (self.undo.log.get(position), self.undo.log.key_at(position));
            self.count_key(key);
            if let Old::Patch { offset, end, .. } = entry.old {
                cursor.patched.entry(entry.place.hash).or_default().push(offset as usize..end as usize);
            }
            // A patched value has several entries, and is captured once.
            if self.undo.log.last_of(entry.place, key) == Some(position) {
                let patches = cursor.patched.get(&entry.place.hash).map_or(&[][..], Vec::as_slice);
                let new = Overlaid::of(self.find(entry.place, key), &entry.old, patches);
                self.count_work(SEARCH + WRITE);
                self.count_bytes(new.copied_bytes(key) as usize);
                let keys = overlay.databases.entry(entry.place.database).or_default();
                let at =
                    Cursor::new(self.first_slot() + entry.place.table, Cursor::position_of(entry.place.hash));
                keys.last_cursor = keys.last_cursor.max(Some(at));
                if let Some(Overlaid { value: Value::Large(large), .. }) = keys.insert(key, new) {
                    self.garbage.push_large(large.body);
                }
            }
        }
        true
    }

    /// Frees an overlay, incrementally if that could take long.
    pub fn overlay_discard(&mut self, overlay: Overlay) {
        for overlaid in overlay.databases.into_values() {
            let discarded = DiscardedOverlay(overlaid.keys.into_iter());
            if overlaid.copied_bytes <= FREED_AT_ONCE_BYTES {
                discarded.free(&mut self.garbage);
            } else {
                self.garbage.push_overlay(discarded);
            }
        }
    }

    fn install_once(&mut self, name @ Name { key, .. }: Name<'_>, overlaid: &Overlaid) {
        assert!(self.undo.is_recording(), "an overlay is installed only under the undo log");
        // The names of new keys have counted in the runs that created them.
        let undo_bytes = self.undo.bytes;
        self.changes.mute();
        self.count_key(key);
        if let Ok(place) = self.locate(name)
            && self.undo.log.last_of(place, key).is_none()
        {
            self.install(place, key, overlaid);
        }
        self.changes.unmute();
        self.undo.bytes = undo_bytes;
    }

    fn install(&mut self, place: KeyPlace, key: &[u8], overlaid: &Overlaid) {
        let (name, at, expires_at_ms) = (place.name(key), self.find_at(place, key), overlaid.expires_at_ms);
        match &overlaid.value {
            Value::Deleted => {
                self.remove_record(place, key);
            }
            Value::Copied(kind, value) => {
                self.put_at(place, at, Content { name, kind: *kind, is_large: false, value, expires_at_ms });
            }
            Value::Large(large) => {
                self.put_large(place, at, key, large.share(), expires_at_ms);
                self.reclaim_for_command(RECLAIM_PER_LARGE);
            }
            Value::Patched(patched) => {
                debug_assert!(at.is_some(), "an overlaid key is held, and so stays in the store");
                self.count_work(SEARCH * patched.ranges.len());
                self.count_bytes(patched.bytes.len());
                self.resize_and_edit(place, key, patched.len, patched.ranges.iter().cloned(), |value| {
                    patched.write(value)
                });
                self.update(place, key, 0..0, |tables, at, mark| tables.set_expiry(at, mark, expires_at_ms));
            }
        }
    }
}

impl Overlaid {
    /// The version of a key that was `old` when the undo log was opened, and now has `record`. `patches` has the ranges
    /// of all its patches.
    fn of(record: Option<Record<'_>>, old: &Old, patches: &[Range<usize>]) -> Self {
        let large = record.and_then(Record::large);
        let value = match (record, large, old) {
            (None, ..) => Value::Deleted,
            (_, Some(large), _) => Value::Large(Box::new(large.share())),
            (Some(record), None, Old::Patch { first_len, .. }) => {
                Value::Patched(Box::new(Patched::of(record.stored(), *first_len as usize, patches)))
            }
            (Some(record), None, _) => Value::Copied(record.kind(), record.stored().into()),
        };
        let old_bytes = if let Old::Large(old) = old { old.logical_bytes() } else { 0 };
        Self {
            value,
            expires_at_ms: record.and_then(Record::expires_at_ms),
            large_growth: large.map_or(0, Large::logical_bytes).wrapping_sub(old_bytes).cast_signed(),
        }
    }

    fn copied_bytes(&self, key: &[u8]) -> u64 {
        let value_len = match &self.value {
            Value::Copied(_, value) => value.len(),
            Value::Patched(patched) => patched.bytes.len() + size_of_val(&patched.ranges[..]),
            Value::Deleted | Value::Large(_) => 0,
        };
        KEY_OVERHEAD_BYTES + (key.len() + value_len) as u64
    }
}

impl Patched {
    /// The parts of `value` that lie in `patches`, or behind the `old_len` bytes that it had before them.
    fn of(value: &[u8], old_len: usize, patches: &[Range<usize>]) -> Self {
        let all = patches.iter().cloned().chain(core::iter::once(old_len..usize::MAX));
        let mut ranges: Vec<_> = all.map(|range| range.start..range.end.min(value.len())).collect();
        ranges.retain(|range| !range.is_empty());
        ranges.sort_unstable_by_key(|range| range.start);
        ranges.dedup_by(|next, joined| {
            let is_joined = next.start <= joined.end;
            if is_joined {
                joined.end = joined.end.max(next.end);
            }
            is_joined
        });
        let bytes = ranges.iter().flat_map(|range| &value[range.clone()]).copied().collect();
        Self { len: value.len(), ranges, bytes }
    }

    fn write(&self, value: &mut [u8]) {
        let mut rest = &self.bytes[..];
        for range in &self.ranges {
            let part;
            (part, rest) = rest.split_at(range.len());
            value[range.clone()].copy_from_slice(part);
        }
    }
}

impl DiscardedOverlay {
    /// Frees up to `max` pieces, and returns whether any remain. Collections go to `garbage`.
    pub(crate) fn free_step(&mut self, max: usize, garbage: &mut LargeGarbage) -> bool {
        let mut left = (max as u64).saturating_mul(BYTES_PER_PIECE);
        while left != 0
            && let Some((key, overlaid)) = self.0.next()
        {
            left = left.saturating_sub(overlaid.copied_bytes(&key));
            if let Value::Large(large) = overlaid.value {
                garbage.push(large.body);
            }
        }
        self.0.len() != 0
    }

    fn free(self, garbage: &mut Reclaim) {
        for (_, overlaid) in self.0 {
            if let Value::Large(large) = overlaid.value {
                garbage.push_large(large.body);
            }
        }
    }
}
