//! The tables of a database: for each slot the references of its records, in buckets of a cache line, and the records.
//!
//! ```text
//! hash   [ d bits: segment ][ 8 bits: position in the segment ] ...            [ 8 bits: tag ]
//!
//! slot -> (directory of 2^D segments, when there are more than one) -> segment -> bucket -> record
//! ```
//!
//! A slot has one segment of up to ten buckets; when that is full it splits by the next bit of the hash, as extendible
//! hashing does (Fagin et al. 1979). So one slot can hold millions of keys, and no insert ever moves more than a segment's
//! worth of references, but for the directory, which is copied when it doubles (4 bytes for each 40 to 80 keys).
//! Within a segment the position is scaled to the number of buckets, so that a segment grows by one bucket at a time:
//! all slots of a cluster grow at the same time, and with powers of two their memory would jump between half and full.
//! A bucket that is full is followed by the next one. Positions stand in the buckets: growing, shrinking and joining
//! segments touches no record, splitting does.
//!
//! Segments are in the order of hashes, which is what SCAN goes by.
//!
//! A record of up to 1018 bytes stands in the [`Arena`], a longer one in an allocation of its own. Each has one reference,
//! so records are moved together by a walk over the segments ([`SlotTables::tidy`]).
//!
//! Keys whose hashes begin alike beyond what their number explains share a segment of more buckets: no directory grows
//! beyond one entry for [`KEYS_PER_ENTRY_MIN`] keys. A search among them takes as long as there are such keys.

mod directory;
mod due;
mod invariants;
mod segments;
mod slab;
#[cfg(test)]
mod tests;
mod walks;

use crate::{
    PrefetchStage,
    keyspace::{
        bucket::{Bucket, Cell},
        expiry::{Bounds, NEVER},
    },
    record::{
        Content, Record,
        arena::{Arena, RUN_MAX, Ref, Tidiness, prefetch},
        expiry_of,
        packed::Packed,
    },
    types::large::{Large, LargeSlab},
};
use directory::Slot;
pub(crate) use slab::Slab;

/// No segment or run.
const NONE: u32 = u32::MAX;
/// Bit of a reference or a run that stands in an allocation of its own.
const BOXED: u32 = 1 << 31;
/// Keys for each bucket after a segment was built anew; it grows above [`FULL`] and shrinks below [`SPARSE`].
const USUAL: u32 = 8;
/// Most keys for each four buckets.
const FULL: u32 = 35;
/// Fewest keys for each bucket.
const SPARSE: u32 = 7;
/// Keys of a slot for each entry of its directory, at least.
const KEYS_PER_ENTRY_MIN: u32 = 16;
/// Pages that one step of tidying looks at.
const TIDY_PAGES: usize = 64;
/// Segments without keys that one step of tidying passes.
const TIDY_EMPTY: usize = 64;

/// The tables of some slots.
///
/// # Invariants
/// - A record stands in the segment that its key's hash leads to, at its position's bucket or behind it, and every bucket
///   from the first to the one before it overflows.
/// - A segment stands in `2^(D - d)` entries of its slot's directory, side by side: those that begin with its `d` bits.
/// - The number of keys of a segment and of a slot are the sums over their cells.
/// - No key of a segment expires before the segment's bound in `expiries`, and no field before that in `field_expiries`.
#[derive(Debug)]
pub(crate) struct SlotTables {
    slots: Vec<Slot>,
    segments: Vec<Segment>,
    free_segments: Vec<u32>,
    arena: Arena,
    boxed: Slab<Packed>,
    larges: LargeSlab,
    long_runs: Slab<Box<[Bucket]>>,
    hash: fn(&[u8]) -> u64,
    expiries: Bounds,
    field_expiries: Bounds,
    /// Number of the hashes with fields that expire.
    timed_len: usize,
    tidying: Option<Tidying>,
    /// Empty lists, for references on their way from one run to another.
    moving: [Vec<Cell>; 2],
}

#[derive(Debug, Clone, Copy)]
struct Segment {
    run: u32,
    buckets: u32,
    len: u32,
    slot: u16,
    /// Bits of the hash that led here.
    depth: u8,
}

/// A key that expires.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Expiring<'a> {
    pub(crate) expires_at_ms: u64,
    pub(crate) slot: usize,
    pub(crate) hash: u64,
    pub(crate) record: Record<'a>,
}

/// Where a record stands, until the next change of its tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RecordPosition {
    segment: u32,
    bucket: u32,
    cell: u32,
    item: u32,
}

/// Where a walk over the records of all segments is.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ClockHand {
    segment: u32,
    /// The next cell, by number in the segment.
    cell: u32,
    /// Set when it begins another round.
    pub(crate) has_wrapped: bool,
}

/// Sparse pages are emptied.
#[derive(Debug, Clone, Copy)]
enum Tidying {
    /// They are being chosen.
    Choosing,
    /// The records and buckets of the segments from this one on move out of them.
    Moving(usize),
}

impl SlotTables {
    /// Makes empty tables of so many slots for keys with this hash.
    pub(crate) fn new(slots: usize, hash: fn(&[u8]) -> u64) -> Self {
        Self {
            slots: (0..slots).map(|_| Slot::default()).collect(),
            segments: Vec::new(),
            free_segments: Vec::new(),
            arena: Arena::default(),
            boxed: Slab::default(),
            larges: LargeSlab::default(),
            long_runs: Slab::default(),
            hash,
            expiries: Bounds::default(),
            field_expiries: Bounds::default(),
            timed_len: 0,
            tidying: None,
            moving: Default::default(),
        }
    }

    /// Number of slots.
    pub(crate) fn slots_len(&self) -> usize {
        self.slots.len()
    }

    /// Number of keys of a slot.
    pub(crate) fn len_of(&self, slot: usize) -> usize {
        self.slots[slot].len as usize
    }

    /// Where a key stands.
    #[inline]
    pub(crate) fn find(&self, slot: usize, hash: u64, key: &[u8]) -> Option<RecordPosition> {
        self.probe(slot, hash, |at| self.record(at).key() == key)
    }

    /// A record of a key with this hash, as far as the bits in `mask` go: the first 40 and the last 8 at least.
    pub(crate) fn with_hash(&self, slot: usize, hash: u64, mask: u64) -> Option<Record<'_>> {
        let is_wanted = |at| (self.hash_of(self.record(at)) ^ hash) & mask == 0;
        self.probe(slot, hash, is_wanted).map(|at| self.record(at))
    }

    fn hash_of(&self, record: Record<'_>) -> u64 {
        (self.hash)(record.key())
    }

    /// A record.
    #[inline]
    pub(crate) fn record(&self, at: RecordPosition) -> Record<'_> {
        self.item(at.item)
    }

    /// The records of a slot, in no particular order. Those of a segment are fetched together: they lie anywhere.
    pub(crate) fn records_of(&self, slot: usize) -> impl Iterator<Item = Record<'_>> {
        let ids = self.slots[slot].segment_ids(&self.segments, 0);
        ids.flat_map(|id| {
            self.prefetch_segment(id);
            self.records_of_segment(id)
        })
    }

    /// The records of a slot whose hash is `from` or more, and some others, in portions: all hashes of a portion are less
    /// than those of the next one.
    pub(crate) fn segments_of(
        &self,
        slot: usize,
        from: u64,
    ) -> impl Iterator<Item = impl Iterator<Item = Record<'_>>> {
        self.slots[slot].segment_ids(&self.segments, from).map(|id| self.records_of_segment(id))
    }

    /// Has the processor fetch one thing on the way to a hash; see [`PrefetchStage`].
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
                if let Some(at) = self.probe(slot, hash, |_| true)
                    && at.item & BOXED == 0
                {
                    self.arena.prefetch_record(Ref::from_number(at.item));
                }
            }
        }
    }

    /// Makes room in an empty slot for so many keys that come now, as far as one segment has it.
    pub(crate) fn reserve(&mut self, slot: usize, keys: u32) {
        debug_assert_eq!(self.slots[slot].len, 0, "only an empty slot");
        let id = self.new_segment(Segment { slot: slot as u16, ..Segment::UNUSED });
        self.slots[slot].only = Some(id);
        self.set_run(id, usual_buckets(keys).min(RUN_MAX as u32));
    }

    /// Adds a record whose key is not there.
    pub(crate) fn insert(&mut self, slot: usize, hash: u64, mark: u32, content: Content<'_>) {
        let item = self.new_item(mark, content.body_len(), |body| content.write(body));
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
        self.expiries.lower(id, content.expires_at_ms.unwrap_or(NEVER));
    }

    /// Replaces a record by another one of the same key.
    pub(crate) fn replace(&mut self, at: RecordPosition, mark: u32, content: Content<'_>) {
        self.replace_body(at, mark, content.body_len(), |body| content.write(body));
        self.expiries.lower(at.segment, content.expires_at_ms.unwrap_or(NEVER));
    }

    /// Changes the body of a record, but not its key.
    pub(crate) fn change(&mut self, at: RecordPosition, mark: u32, change: impl FnOnce(&mut Vec<u8>)) {
        if at.item & BOXED == 0 {
            let mut body = self.record(at).body().to_vec();
            change(&mut body);
            self.replace_body(at, mark, body.len(), |to| to.copy_from_slice(&body));
            self.expiries.lower(at.segment, expiry_of(&body).unwrap_or(NEVER));
            return;
        }
        // In place: it may be long, and it is shared only if somebody reads it.
        let packed = core::mem::take(self.boxed.get_mut(at.item & !BOXED));
        let mut body = packed.into_vec();
        change(&mut body);
        self.expiries.lower(at.segment, expiry_of(&body).unwrap_or(NEVER));
        *self.boxed.get_mut(at.item & !BOXED) = Packed::new(body, mark);
    }

    /// The body of a record, whose value is to be changed where it stands.
    #[inline]
    pub(crate) fn body_mut(&mut self, at: RecordPosition) -> &mut [u8] {
        if at.item & BOXED == 0 {
            self.arena.body_mut(Ref::from_number(at.item))
        } else {
            self.boxed.get_mut(at.item & !BOXED).make_mut()
        }
    }

    /// Keeps a large collection for a record that is to come; returns its number.
    pub(crate) fn insert_large(&mut self, large: Large) -> u32 {
        self.larges.insert(Box::new(large))
    }

    /// The large collection of a record, to be changed.
    pub(crate) fn large_mut(&mut self, at: RecordPosition) -> Option<&mut Large> {
        let number = self.record(at).large_number()?;
        Some(&mut **self.larges.get_mut(number))
    }

    /// Takes the large collection away from a record that is about to go.
    pub(crate) fn take_large(&mut self, at: RecordPosition) -> Option<Large> {
        let number = self.record(at).large_number()?;
        let large = self.larges.take(number)?;
        self.timed_len -= usize::from(large.timed_hash().is_some());
        Some(*large)
    }

    /// Takes one of the large collections of tables that nobody uses any more.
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
        let mut bucket = home;
        while bucket != at.bucket as usize {
            run[bucket].unpass();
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

    /// Does a step towards full pages when much memory lies free in many of them; returns whether more is to be done. A step
    /// looks at one segment.
    pub(crate) fn tidy(&mut self, tidiness: Tidiness) -> bool {
        match self.tidying {
            None if self.arena.begin_tidying(tidiness) => self.tidying = Some(Tidying::Choosing),
            None => {}
            Some(Tidying::Choosing) if self.arena.choose(TIDY_PAGES) => {
                self.tidying = Some(Tidying::Moving(0))
            }
            Some(Tidying::Choosing) => {}
            Some(Tidying::Moving(next)) => {
                let end = self.segments.len();
                let ids = next..end.min(next + TIDY_EMPTY);
                let id = ids.clone().find(|id| self.segments[*id].buckets != 0);
                if let Some(id) = id {
                    self.tidy_segment(id as u32);
                }
                let next = id.map_or(ids.end, |id| id + 1);
                self.tidying = (next < end).then_some(Tidying::Moving(next));
            }
        }
        self.tidying.is_some()
    }

    /// Frees about `max` parts of tables that nobody uses any more; returns whether any are left.
    pub(crate) fn dismantle(&mut self, max: usize) -> bool {
        for _ in 0..max {
            let directory = || self.slots.pop().map(|slot| slot.directory);
            let is_freed = self.boxed.items.pop().is_some()
                || self.long_runs.items.pop().is_some()
                || core::iter::from_fn(directory).any(|directory| directory.is_some());
            if !is_freed {
                // Much for one step, and so the last.
                return self.arena.drop_chunk();
            }
        }
        true
    }

    /// The first of the cells that may hold a key with this hash that is the wanted one.
    #[inline(always)]
    fn probe(
        &self,
        slot: usize,
        hash: u64,
        is_wanted: impl Fn(RecordPosition) -> bool,
    ) -> Option<RecordPosition> {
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
                if is_wanted(at) {
                    return Some(at);
                }
            }
            if !bucket.overflows() {
                break;
            }
            next = if next + 1 == run.len() { 0 } else { next + 1 };
        }
        None
    }

    #[inline]
    fn item(&self, item: u32) -> Record<'_> {
        if item & BOXED == 0 {
            let (mark, body) = self.arena.record(Ref::from_number(item));
            Record::new(mark, body, &self.larges)
        } else {
            Record::of_packed(self.boxed.get(item & !BOXED), &self.larges)
        }
    }

    fn new_item(&mut self, mark: u32, body_len: usize, write: impl FnOnce(&mut [u8])) -> u32 {
        match self.arena.alloc_record(body_len) {
            Some(object) => {
                self.arena.write(object, mark, body_len, write);
                object.number()
            }
            None => {
                let mut body = vec![0; body_len];
                write(&mut body);
                self.boxed.insert(Packed::new(body, mark)) | BOXED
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
        let new = self.new_item(mark, body_len, write);
        self.run_mut(at.segment)[at.bucket as usize].set_item(at.cell as usize, new);
        self.free_item(at.item);
    }

    #[inline]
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

impl Segment {
    const UNUSED: Self = Self { run: NONE, buckets: 0, len: 0, slot: 0, depth: 0 };
}

impl<'a> Expiring<'a> {
    fn order(&self) -> (u64, usize, u64, &'a [u8]) {
        (self.expires_at_ms, self.slot, self.hash, self.record.key())
    }
}

/// What a bucket keeps of a hash to tell it from others; never 0.
fn tag(hash: u64) -> u8 {
    (hash as u8).max(1)
}

/// The 8 bits of a hash behind those that led to the segment.
fn position(hash: u64, depth: u8) -> u8 {
    (hash << depth >> 56) as u8
}

/// The bucket where a search for a position begins.
fn home(position: u8, buckets: usize) -> usize {
    (usize::from(position) * buckets) >> 8
}

/// Buckets for so many keys.
fn usual_buckets(len: u32) -> u32 {
    len.div_ceil(USUAL)
}

/// Puts a reference into the first vacant cell from a bucket on; returns its bucket. There is a vacant cell.
fn place(run: &mut [Bucket], start: usize, cell: Cell) -> usize {
    let is_exact = run.len() <= RUN_MAX;
    let mut bucket = start;
    loop {
        if let Some(i) = run[bucket].vacant() {
            run[bucket].set(i, Some(cell));
            return bucket;
        }
        run[bucket].pass(is_exact);
        bucket = (bucket + 1) % run.len();
    }
}
