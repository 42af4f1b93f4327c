//! The hash tables of a stripe of a database, one per slot, and the records that they refer to.
//!
//! ```text
//! hash   [ d bits: segment ][ 8 bits: position in the segment ] ...            [ 8 bits: tag ]
//!
//! slot -> (directory of 2^D segments, when there are more than one) -> segment -> bucket -> record
//! ```
//!
//! A slot starts with one segment of up to ten buckets, each one cache line. A full segment splits on the next bit of
//! the hash, as in extendible hashing (Fagin et al. 1979). One slot can thus hold millions of keys, and no insert moves
//! more than one segment's references. The exception is the directory, which is copied when it doubles (4 bytes per 40
//! to 80 keys).
//!
//! Within a segment, the position is scaled to the number of buckets, so a segment can grow by one bucket at a time.
//! That matters because all slots of a cluster grow together: with powers of two, their memory would jump between half
//! and fully used. A full bucket overflows into the next one. A segment's array of buckets is called its *run*. Buckets
//! store the positions, so growing, shrinking and joining segments reads no record; only splitting does.
//!
//! Segments are ordered by hash, and SCAN relies on that order.
//!
//! A record of up to 1018 bytes is stored in the [`Arena`], a longer one in [`BoxedRecords`]. Each record has
//! exactly one reference, so a pass over the segments can defragment the arena ([`SlotTables::defrag`]).
//!
//! A directory never grows beyond one entry per [`KEYS_PER_ENTRY_MIN`] keys. Keys with an improbably long common hash
//! prefix share a segment with more buckets instead, and a lookup among them takes linear time.

mod boxed;
mod directory;
pub(crate) mod due;
mod invariants;
mod ranges;
mod segments;
mod slab;
#[cfg(test)]
mod tests;
mod walks;

use std::sync::Arc;

use super::relocation::Relocation;
use crate::{
    PrefetchStage,
    keyspace::{
        bucket::{Bucket, Cell},
        expiry::{Bounds, NEVER},
    },
    record::{
        Content, Record, SPARE_RATIO,
        arena::{Arena, DefragMode, RUN_MAX, Ref, prefetch},
        expiry_of, overwrite, set_expiry, try_set_expiry,
    },
    types::large::{Large, LargeSlab},
};
use boxed::BoxedRecords;
pub(crate) use boxed::TakenBody;
use directory::Slot;
pub(crate) use ranges::{HashRange, HashRanges};
pub(crate) use slab::Slab;

/// No segment or run.
const NONE: u32 = u32::MAX;
/// Set in a reference to a record or run that is outside the arena.
const BOXED: u32 = 1 << 31;
/// Keys per bucket after a segment is rebuilt. A segment grows above [`FULL`] and shrinks below [`SPARSE`].
const USUAL: u32 = 8;
/// Maximum number of keys per four buckets.
const FULL: u32 = 35;
/// Minimum number of keys per bucket.
const SPARSE: u32 = 7;
/// A directory doubles only if its slot then has at least this many keys per entry.
const KEYS_PER_ENTRY_MIN: u32 = 16;
/// Pages that one step of defragmentation examines.
const DEFRAG_PAGES: usize = 64;
/// Empty segments that one step of defragmentation may skip.
const DEFRAG_EMPTY_SEGMENTS: usize = 64;

/// The hash tables of a range of slots.
///
/// # Invariants
/// - A record is in the segment that its key's hash selects, in its home bucket or a later one. All buckets from the
///   home bucket up to, but excluding, the record's bucket are marked as overflowing.
/// - A segment of depth `d` occupies `2^(D - d)` adjacent entries of its slot's directory: those that start with its
///   `d` bits.
/// - The key counts of a segment and of a slot equal their numbers of occupied cells.
/// - No key of a segment expires before the segment's bound in `expiries`, and no field before its bound in
///   `field_expiries`.
#[derive(Debug)]
pub(crate) struct SlotTables {
    slots: Vec<Slot>,
    segments: Vec<Segment>,
    free_segments: Vec<u32>,
    arena: Arena,
    /// Records that are too long for the arena.
    boxed: BoxedRecords,
    larges: LargeSlab,
    /// Runs that are too long for the arena.
    long_runs: Slab<Box<[Bucket]>>,
    hash: fn(&[u8]) -> u64,
    expiries: Bounds,
    field_expiries: Bounds,
    /// Number of hashes that have fields with an expiry.
    timed_len: usize,
    defrag_phase: Option<DefragPhase>,
    /// Reusable buffers for the references that move from one run to another. Empty between operations.
    moving: [Vec<Cell>; 2],
}

/// A part of a slot's hash table, for all hashes with a common prefix.
#[derive(Debug, Clone, Copy)]
struct Segment {
    /// Reference to the segment's buckets.
    run: u32,
    buckets: u32,
    len: u32,
    slot: u16,
    /// Length of the hash prefix that selects this segment, in bits.
    depth: u8,
}

/// A key that has an expiry.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Expiring<'a> {
    pub(crate) expires_at_ms: u64,
    pub(crate) slot: usize,
    pub(crate) hash: u64,
    pub(crate) record: Record<'a>,
}

/// The position of a record in the tables. Valid only until the tables change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RecordPosition {
    segment: u32,
    bucket: u32,
    cell: u32,
    item: u32,
}

/// A cursor that cycles over the records of all segments, as in the CLOCK algorithm.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ClockHand {
    segment: u32,
    /// Index of the next cell within the segment.
    cell: u32,
    /// Set when the cursor wraps around to the first segment.
    pub(crate) has_wrapped: bool,
}

impl ClockHand {
    /// Moves past the remaining records of the current segment.
    pub(crate) fn leave_segment(&mut self) {
        self.cell = u32::MAX;
    }
}

/// The phase of a running defragmentation, which empties sparse pages of the arena.
#[derive(Debug, Clone, Copy)]
enum DefragPhase {
    /// The sparse pages are being chosen.
    Choosing,
    /// Records and buckets are being moved out of the chosen pages. The number is the next segment to process.
    Moving(usize),
}

impl SlotTables {
    /// Creates empty tables for `slots` slots, with `hash` as the hash function of keys.
    pub(crate) fn new(slots: usize, hash: fn(&[u8]) -> u64) -> Self {
        Self {
            slots: (0..slots).map(|_| Slot::default()).collect(),
            segments: Vec::new(),
            free_segments: Vec::new(),
            arena: Arena::default(),
            boxed: BoxedRecords::default(),
            larges: LargeSlab::default(),
            long_runs: Slab::default(),
            hash,
            expiries: Bounds::default(),
            field_expiries: Bounds::default(),
            timed_len: 0,
            defrag_phase: None,
            moving: Default::default(),
        }
    }

    /// Number of slots.
    pub(crate) fn slots_len(&self) -> usize {
        self.slots.len()
    }

    /// Whether the tables have never had a key, so that dropping them takes no time.
    pub(crate) fn is_unused(&self) -> bool {
        self.segments.is_empty()
    }

    /// Number of keys of a slot.
    pub(crate) fn len_of(&self, slot: usize) -> usize {
        self.slots[slot].len as usize
    }

    /// Looks up a key, and returns the position of its record.
    #[inline]
    pub(crate) fn find(&self, slot: usize, hash: u64, key: &[u8]) -> Option<RecordPosition> {
        Some(self.find_record(slot, hash, key)?.0)
    }

    /// Like [`Self::find`], and also returns the record, which the lookup had to read anyway.
    #[inline(always)]
    pub(crate) fn find_record(
        &self,
        slot: usize,
        hash: u64,
        key: &[u8],
    ) -> Option<(RecordPosition, Record<'_>)> {
        self.probe(
            slot,
            hash,
            #[inline(always)]
            |at| {
                let record = self.record(at);
                (record.key() == key).then_some((at, record))
            },
        )
    }

    fn hash_of(&self, record: Record<'_>) -> u64 {
        (self.hash)(record.key())
    }

    /// The record at a position.
    #[inline(always)]
    pub(crate) fn record(&self, at: RecordPosition) -> Record<'_> {
        self.item(at.item)
    }

    /// The records of a slot, in no particular order. They are scattered in memory, so each segment's records are
    /// prefetched together.
    pub(crate) fn records_of(&self, slot: usize) -> impl Iterator<Item = Record<'_>> {
        let ids = self.slots[slot].segment_ids(&self.segments, 0);
        ids.flat_map(|id| {
            self.prefetch_segment(id);
            self.records_of_segment(id)
        })
    }

    /// Iterates over a slot's records segment by segment, starting with the segment that covers the hash `from`. That
    /// segment may include lower hashes. All hashes in a segment are less than those in the next.
    pub(crate) fn segments_of(
        &self,
        slot: usize,
        from: u64,
    ) -> impl Iterator<Item = impl Iterator<Item = Record<'_>>> {
        self.slots[slot].segment_ids(&self.segments, from).map(|id| self.records_of_segment(id))
    }

    /// Prefetches what the first stage of a lookup reads.
    #[inline]
    pub(crate) fn prefetch_head(&self) {
        crate::prefetch(&raw const self.slots, 1);
    }

    /// Prefetches one stage of the lookup of a hash; see [`PrefetchStage`].
    #[inline(always)]
    pub(crate) fn prefetch(&self, slot: usize, hash: u64, stage: PrefetchStage) {
        if stage == PrefetchStage::Slot {
            return prefetch(&raw const self.slots[slot]);
        }
        let Some(id) = self.slots[slot].segment_of(hash) else { return };
        let segment = &self.segments[id as usize];
        match stage {
            PrefetchStage::Slot => {}
            PrefetchStage::Segment => prefetch(&raw const *segment),
            PrefetchStage::Bucket if segment.run & BOXED == 0 => {
                let bucket = home(position(hash, segment.depth), segment.buckets as usize);
                self.arena.prefetch_bucket(Ref::from_number(segment.run), bucket);
            }
            PrefetchStage::Bucket => {}
            PrefetchStage::Record => {
                if let Some(at) = self.probe(slot, hash, Some)
                    && at.item & BOXED == 0
                {
                    self.arena.prefetch_record(Ref::from_number(at.item));
                }
            }
        }
    }

    /// Whether any record is boxed, or has a large collection.
    #[inline]
    pub(crate) fn has_values_outside_arena(&self) -> bool {
        self.boxed.len() != 0 || self.larges.len() != 0
    }

    /// The first record that the lookup of a hash would compare, without reading its key. It is rarely another key's.
    #[inline]
    pub(crate) fn first_match(&self, slot: usize, hash: u64) -> Option<Record<'_>> {
        self.probe(slot, hash, |at| Some(self.record(at)))
    }

    /// Preallocates an empty slot for `keys` keys, up to the capacity of one segment.
    pub(crate) fn reserve(&mut self, slot: usize, keys: u32) {
        debug_assert_eq!(self.slots[slot].len, 0, "only an empty slot");
        let id = self.new_segment(Segment { slot: slot as u16, ..Segment::UNUSED });
        self.slots[slot].only = Some(id);
        self.set_run(id, usual_buckets(keys).min(RUN_MAX as u32));
    }

    /// Inserts a record. Its key must not exist yet.
    pub(crate) fn insert(&mut self, slot: usize, hash: u64, mark: u32, content: Content<'_>) {
        let item = self.new_item(mark, content.body_len(), 0, |body| content.write(body));
        self.insert_item(slot, hash, item, content.expires_at_ms);
    }

    /// Like [`SlotTables::insert`], for the finished body of a long record.
    pub(crate) fn insert_shared(&mut self, slot: usize, hash: u64, mark: u32, body: Arc<Vec<u8>>) {
        let expires_at_ms = expiry_of(&body);
        let item = BOXED | self.boxed.insert_shared(mark, body);
        self.insert_item(slot, hash, item, expires_at_ms);
    }

    #[inline(always)]
    fn insert_item(&mut self, slot: usize, hash: u64, item: u32, expires_at_ms: Option<u64>) {
        // Grow until the key's segment has room. After a split, the hash may select another segment.
        let id = loop {
            let id = match self.slots[slot].segment_of(hash) {
                Some(id) => id,
                None => {
                    let id = self.new_segment(Segment { slot: slot as u16, ..Segment::UNUSED });
                    self.slots[slot].only = Some(id);
                    id
                }
            };
            let segment = &self.segments[id as usize];
            if (segment.len + 1) * 4 <= segment.buckets * FULL {
                break id;
            }
            self.grow(slot, id, hash);
        };
        let segment = &mut self.segments[id as usize];
        segment.len += 1;
        let cell = Cell { tag: tag(hash), position: position(hash, segment.depth), item };
        let start = home(cell.position, segment.buckets as usize);
        place(self.run_mut(id), start, cell);
        self.slots[slot].len += 1;
        self.expiries.lower(id, expires_at_ms.unwrap_or(NEVER));
    }

    /// Replaces a record by another one of the same key.
    pub(crate) fn replace(&mut self, at: RecordPosition, mark: u32, content: Content<'_>) {
        self.replace_body(at, mark, content.body_len(), |body| content.write(body));
        self.expiries.lower(at.segment, content.expires_at_ms.unwrap_or(NEVER));
    }

    /// Changes the body of a record, but not its key. A body below 64 KiB is changed in a copy.
    pub(crate) fn change(&mut self, at: RecordPosition, mark: u32, change: impl FnOnce(&mut Vec<u8>)) {
        if let Some(body) = at.boxed().and_then(|id| self.boxed.own_body_mut(id)) {
            change(body);
            body.shrink_to(body.len() + body.len() / SPARE_RATIO);
            self.expiries.lower(at.segment, expiry_of(body).unwrap_or(NEVER));
            return self.record(at).set_mark(mark);
        }
        let mut body = self.record(at).body().to_vec();
        change(&mut body);
        self.replace_body(at, mark, body.len(), |to| to.copy_from_slice(&body));
        self.expiries.lower(at.segment, expiry_of(&body).unwrap_or(NEVER));
    }

    /// Overwrites a value from `offset` on, padding it with zero bytes if it is shorter. A long value is rarely copied.
    pub(crate) fn overwrite(&mut self, at: RecordPosition, mark: u32, offset: usize, patch: &[u8]) {
        if let Some(id) = at.boxed() {
            let old_len = self.record(at).body().len();
            let start = self.record(at).value_start() + offset;
            if let Some(body) = self.boxed.try_resize(id, mark, old_len.max(start + patch.len())) {
                // The added bytes may be those of a deleted record.
                body[old_len..].fill(0);
                return body[start..][..patch.len()].copy_from_slice(patch);
            }
        }
        self.change(at, mark, |body| overwrite(body, offset, patch));
    }

    /// Sets or clears the expiry of a record.
    pub(crate) fn set_expiry(&mut self, at: RecordPosition, mark: u32, expires_at_ms: Option<u64>) {
        if !try_set_expiry(self.body_mut(at), expires_at_ms) {
            return self.change(at, mark, |body| set_expiry(body, expires_at_ms));
        }
        self.record(at).set_mark(mark);
        self.expiries.lower(at.segment, expires_at_ms.unwrap_or(NEVER));
    }

    /// The body of a record, for changing its value in place.
    #[inline]
    pub(crate) fn body_mut(&mut self, at: RecordPosition) -> &mut [u8] {
        if at.item & BOXED == 0 {
            self.arena.body_mut(Ref::from_number(at.item))
        } else {
            self.boxed.body_mut(at.item & !BOXED)
        }
    }

    /// Takes the body of a long record that is about to be replaced or removed, and leaves the record with an empty value.
    /// Returns `None`, and changes nothing, for a record in the arena.
    pub(crate) fn take_boxed(&mut self, at: RecordPosition) -> Option<TakenBody> {
        let id = at.boxed()?;
        let record = self.record(at);
        let emptied = record.body()[..record.value_start()].to_vec();
        Some(self.boxed.take_body(id, emptied))
    }

    /// Stores a large collection, and returns the number by which its record will refer to it.
    pub(crate) fn insert_large(&mut self, large: Large) -> u32 {
        self.larges.insert(Box::new(large))
    }

    /// The large collection of a record; `None` if the record has none.
    pub(crate) fn large_mut(&mut self, at: RecordPosition) -> Option<&mut Large> {
        let number = self.record(at).large_number()?;
        Some(&mut **self.larges.get_mut(number))
    }

    /// Takes the large collection out of a record that is about to be removed or overwritten.
    pub(crate) fn take_large(&mut self, at: RecordPosition) -> Option<Large> {
        let number = self.record(at).large_number()?;
        let large = self.larges.take(number)?;
        self.timed_len -= usize::from(large.timed_hash().is_some());
        Some(*large)
    }

    /// Takes any one large collection out of tables that are being freed.
    pub(crate) fn pop_large(&mut self) -> Option<Large> {
        while let Some(large) = self.larges.items.pop() {
            if let Some(large) = large {
                return Some(*large);
            }
        }
        None
    }

    /// Removes the record of a key with this hash.
    pub(crate) fn remove(&mut self, slot: usize, hash: u64, at: RecordPosition) {
        let segment = &mut self.segments[at.segment as usize];
        segment.len -= 1;
        let Segment { buckets, len, depth, .. } = *segment;
        let home = home(position(hash, depth), buckets as usize);
        let run = self.run_mut(at.segment);
        run[at.bucket as usize].set(at.cell as usize, None);
        // Undo the overflow counts that the insertion left between the home bucket and the record's bucket.
        let mut bucket = home;
        while bucket != at.bucket as usize {
            run[bucket].uncount_overflow();
            bucket = (bucket + 1) % run.len();
        }
        self.free_item(at.item);
        self.slots[slot].len -= 1;
        if self.slots[slot].len == 0 {
            self.clear(slot);
        } else if len < buckets * SPARSE && !self.join(slot, hash) && usual_buckets(len) < buckets {
            self.rebuild(at.segment, usual_buckets(len));
        }
    }

    /// Does one step of defragmentation, starting one if the arena has much free space in sparse pages. A step
    /// processes at most one segment. Returns whether work remains.
    pub(crate) fn defrag(&mut self, mode: DefragMode) -> bool {
        match self.defrag_phase {
            None if self.arena.start_defrag(mode) => self.defrag_phase = Some(DefragPhase::Choosing),
            None => {}
            Some(DefragPhase::Choosing) if self.arena.choose(DEFRAG_PAGES) => {
                self.defrag_phase = Some(DefragPhase::Moving(0))
            }
            Some(DefragPhase::Choosing) => {}
            Some(DefragPhase::Moving(next)) => {
                let end = self.segments.len();
                let ids = next..end.min(next + DEFRAG_EMPTY_SEGMENTS);
                let id = ids.clone().find(|id| self.segments[*id].buckets != 0);
                if let Some(id) = id {
                    self.defrag_segment(id as u32);
                }
                let next = id.map_or(ids.end, |id| id + 1);
                self.defrag_phase = (next < end).then_some(DefragPhase::Moving(next));
            }
        }
        self.defrag_phase.is_some()
    }

    /// Compacts up to one chunk of the long records. Returns whether work may remain.
    pub(crate) fn compact(&mut self) -> bool {
        self.boxed.compact(DefragMode::Idle)
    }

    /// Moves the next block of a pass, and returns the bytes that it has copied. `None` after the last one.
    pub(super) fn relocate(&mut self, pass: &mut Relocation) -> Option<u64> {
        let Some(id) = pass.value.checked_sub(self.boxed.ids()) else {
            pass.value += 1;
            return Some(self.boxed.relocate(pass.value - 1) as u64);
        };
        let large = self.larges.items.get_mut(id)?.as_mut();
        let moved = large.and_then(|large| {
            if pass.entry == 0 {
                let moved = Box::new(core::mem::take(&mut **large));
                *large = moved;
            }
            large.body.relocate(pass.entry)
        });
        match moved {
            Some(moved) => pass.entry += moved.len,
            None => (pass.value, pass.entry) = (pass.value + 1, 0),
        }
        Some(moved.map_or(0, |moved| moved.bytes))
    }

    /// Frees about `max` pieces of tables that are no longer in use. Returns whether any remain.
    pub(crate) fn free_step(&mut self, max: usize) -> bool {
        if self.boxed.free_step() {
            return true;
        }
        for _ in 0..max {
            let directory = || self.slots.pop().map(|slot| slot.directory);
            let is_freed = self.long_runs.items.pop().is_some()
                || core::iter::from_fn(directory).any(|directory| directory.is_some());
            if !is_freed {
                // Freeing a chunk is expensive, so it ends this call.
                return self.arena.drop_chunk();
            }
        }
        true
    }

    /// Probes the cells that may hold a key with this hash, until `accept` returns something for one.
    #[inline(always)]
    fn probe<T>(&self, slot: usize, hash: u64, accept: impl Fn(RecordPosition) -> Option<T>) -> Option<T> {
        let segment = self.slots[slot].segment_of(hash)?;
        let Segment { depth, .. } = self.segments[segment as usize];
        let run = self.run(&self.segments[segment as usize]);
        let (tag, position) = (tag(hash), position(hash, depth));
        let mut next = home(position, run.len());
        for _ in 0..run.len() {
            let bucket = &run[next];
            for cell in bucket.matches(tag, position) {
                let at = RecordPosition {
                    segment,
                    bucket: next as u32,
                    cell: cell as u32,
                    item: bucket.item(cell),
                };
                if let found @ Some(_) = accept(at) {
                    return found;
                }
            }
            if !bucket.overflows() {
                break;
            }
            next = if next + 1 == run.len() { 0 } else { next + 1 };
        }
        None
    }

    #[inline(always)]
    fn item(&self, item: u32) -> Record<'_> {
        if item & BOXED == 0 {
            let (mark, body) = self.arena.record(Ref::from_number(item));
            Record::new(mark, body, &self.larges)
        } else {
            self.boxed.get(item & !BOXED, &self.larges)
        }
    }

    /// Allocates and writes a record, in the arena if it fits. Returns its reference. `old_len` is the length of the
    /// body that it replaces, or 0.
    fn new_item(&mut self, mark: u32, body_len: usize, old_len: usize, write: impl FnOnce(&mut [u8])) -> u32 {
        match self.arena.alloc_record(body_len) {
            Some(object) => {
                self.arena.write(object, mark, body_len, write);
                object.number()
            }
            None => {
                let id = self.boxed.insert(mark, body_len, old_len);
                write(self.boxed.body_mut(id));
                id | BOXED
            }
        }
    }

    fn free_item(&mut self, item: u32) {
        if item & BOXED == 0 {
            self.arena.free(Ref::from_number(item));
        } else {
            self.boxed.remove(item & !BOXED);
        }
    }

    fn replace_body(
        &mut self,
        at: RecordPosition,
        mark: u32,
        body_len: usize,
        write: impl FnOnce(&mut [u8]),
    ) {
        if at.item & BOXED == 0 && self.arena.fits(Ref::from_number(at.item), body_len) {
            self.arena.write(Ref::from_number(at.item), mark, body_len, write);
            return;
        }
        if let Some(body) = at.boxed().and_then(|id| self.boxed.try_resize(id, mark, body_len)) {
            return write(body);
        }
        let old_len = at.boxed().map_or(0, |_| self.record(at).body().len());
        let new = self.new_item(mark, body_len, old_len, write);
        self.run_mut(at.segment)[at.bucket as usize].set_item(at.cell as usize, new);
        self.free_item(at.item);
    }

    #[inline(always)]
    fn run(&self, segment: &Segment) -> &[Bucket] {
        if segment.buckets == 0 {
            &[]
        } else if segment.run & BOXED == 0 {
            self.arena.run(Ref::from_number(segment.run), segment.buckets as usize)
        } else {
            self.long_runs.get(segment.run & !BOXED)
        }
    }

    fn run_mut(&mut self, id: u32) -> &mut [Bucket] {
        let segment = &self.segments[id as usize];
        if segment.buckets == 0 {
            &mut []
        } else if segment.run & BOXED == 0 {
            self.arena.run_mut(Ref::from_number(segment.run), segment.buckets as usize)
        } else {
            self.long_runs.get_mut(segment.run & !BOXED)
        }
    }
}

impl RecordPosition {
    /// The record's number among the boxed ones; `None` if it is in the arena.
    #[inline]
    fn boxed(self) -> Option<u32> {
        (self.item & BOXED != 0).then_some(self.item & !BOXED)
    }
}

impl Segment {
    const UNUSED: Self = Self { run: NONE, buckets: 0, len: 0, slot: 0, depth: 0 };
}

impl<'a> Expiring<'a> {
    /// The sort key, which does not depend on the layout of the tables.
    fn order(&self) -> (u64, usize, u64, &'a [u8]) {
        (self.expires_at_ms, self.slot, self.hash, self.record.key())
    }
}

/// The hash byte that a bucket stores to filter out other keys. Never 0, which marks a vacant cell.
#[inline]
fn tag(hash: u64) -> u8 {
    (hash as u8).max(1)
}

/// The 8 bits of a hash that follow the segment's prefix.
fn position(hash: u64, depth: u8) -> u8 {
    (hash << depth >> 56) as u8
}

/// The bucket at which the lookup of a position starts.
fn home(position: u8, buckets: usize) -> usize {
    (usize::from(position) * buckets) >> 8
}

/// Number of buckets that a rebuilt segment with `len` keys gets.
fn usual_buckets(len: u32) -> u32 {
    len.div_ceil(USUAL)
}

/// Stores a reference in the first vacant cell from bucket `start` on, and returns its bucket. The run must have a
/// vacant cell.
fn place(run: &mut [Bucket], start: usize, cell: Cell) -> usize {
    let is_exact = run.len() <= RUN_MAX;
    let mut bucket = start;
    loop {
        if let Some(i) = run[bucket].vacant() {
            run[bucket].set(i, Some(cell));
            return bucket;
        }
        run[bucket].count_overflow(is_exact);
        bucket = (bucket + 1) % run.len();
    }
}
