//! Creating, growing, splitting, joining and freeing segments.

use super::{
    BOXED, DefragPhase, KEYS_PER_ENTRY_MIN, NONE, Segment, SlotTables,
    directory::{Directory, prefix},
    home, place, position, usual_buckets,
};
use crate::{
    keyspace::{
        bucket::{Bucket, CELLS, Cell},
        expiry::NEVER,
    },
    record::arena::{RUN_MAX, Ref},
};

/// Two segments are joined only if they have at most this many keys together.
const JOINED_LEN_MAX: u32 = 48;
/// Maximum depth of a directory. A SCAN cursor has more hash bits than this, so a cursor position lies within one
/// segment.
const DEPTH_MAX: u8 = 32;
/// Maximum capacity of a buffer of references that is kept for reuse: twice the cells of a full-sized segment.
const MOVING_KEPT: usize = 2 * RUN_MAX * CELLS;

impl SlotTables {
    pub(super) fn new_segment(&mut self, segment: Segment) -> u32 {
        match self.free_segments.pop() {
            Some(id) => {
                self.segments[id as usize] = segment;
                id
            }
            None => {
                self.segments.push(segment);
                (self.segments.len() - 1) as u32
            }
        }
    }

    /// Puts a segment on the free list. Its run must have been freed already.
    fn free_segment(&mut self, id: u32) {
        self.segments[id as usize] = Segment::UNUSED;
        self.expiries.set(id, NEVER);
        self.field_expiries.set(id, NEVER);
        self.free_segments.push(id);
    }

    /// Gives a segment a new run of empty buckets. The caller must free the old run.
    pub(super) fn set_run(&mut self, id: u32, buckets: u32) {
        let n = buckets as usize;
        let object = if 0 < n && n <= RUN_MAX { self.arena.alloc_run(n) } else { None };
        let run = match object {
            Some(object) => object.number(),
            None if n == 0 => NONE,
            None => self.long_runs.insert(vec![Bucket::default(); n].into_boxed_slice()) | BOXED,
        };
        let segment = &mut self.segments[id as usize];
        (segment.run, segment.buckets) = (run, buckets);
    }

    fn free_run(&mut self, segment: &Segment) {
        if segment.buckets == 0 {
        } else if segment.run & BOXED == 0 {
            self.arena.free(Ref::from_number(segment.run));
        } else {
            self.long_runs.remove(segment.run & !BOXED);
        }
    }

    /// Makes room in a full segment, by adding buckets or by splitting it.
    pub(super) fn grow(&mut self, slot: usize, id: u32, hash: u64) {
        let segment = &self.segments[id as usize];
        if (segment.buckets as usize) < RUN_MAX {
            self.rebuild(id, segment.buckets + 1);
        } else if self.may_split(slot, segment.depth) {
            self.split(slot, id, hash);
        } else {
            // The directory may not double, so the segment grows beyond the usual size instead.
            self.rebuild(id, segment.buckets + segment.buckets / 8);
        }
    }

    /// Whether a segment of this depth can split without making the directory too large for the slot's keys.
    fn may_split(&self, slot: usize, depth: u8) -> bool {
        let slot = &self.slots[slot];
        let directory_depth = slot.directory.as_ref().map_or(0, |directory| directory.depth);
        depth < directory_depth
            || (directory_depth < DEPTH_MAX
                && u64::from(KEYS_PER_ENTRY_MIN) << (directory_depth + 1) <= u64::from(slot.len))
    }

    /// Moves a segment's references to a run of another length.
    pub(super) fn rebuild(&mut self, id: u32, buckets: u32) {
        let old = self.segments[id as usize];
        let mut moving = core::mem::take(&mut self.moving);
        moving[0].extend(self.cells_of(&old));
        self.set_run(id, buckets);
        self.fill(id, &moving[0]);
        self.free_run(&old);
        self.end_moving(moving);
    }

    fn cells_of(&self, segment: &Segment) -> impl Iterator<Item = Cell> {
        self.run(segment).iter().flat_map(Bucket::cells).map(|(_, cell)| cell)
    }

    /// Keeps the buffers for reuse, unless they have grown large.
    fn end_moving(&mut self, moving: [Vec<Cell>; 2]) {
        self.moving = moving.map(|mut cells| {
            cells.clear();
            if cells.capacity() <= MOVING_KEPT { cells } else { Vec::new() }
        });
    }

    /// Inserts `cells` into a segment's empty run.
    fn fill(&mut self, id: u32, cells: &[Cell]) {
        let run = self.run_mut(id);
        // In a long run, many keys may share a home bucket. Resume the search for a vacant cell where the previous one
        // ended, or filling would take quadratic time.
        let is_long = RUN_MAX < run.len();
        let mut last = (0, None);
        for cell in cells {
            let cell = *cell;
            let home = home(cell.position, run.len());
            let start = if is_long && last.1 == Some(home) { last.0 } else { home };
            last = (place(run, start, cell), Some(home));
        }
    }

    /// Splits a segment in two on the next bit of the hashes. `hash` is any hash that selects the segment.
    fn split(&mut self, slot: usize, id: u32, hash: u64) {
        let old = self.segments[id as usize];
        let depth = old.depth + 1;
        let mut moving = core::mem::take(&mut self.moving);
        let [low, high] = &mut moving;
        // Distribute the references. The new positions need one more bit of each hash, so the keys are hashed again.
        for cell in self.cells_of(&old) {
            let hash = self.hash_of(self.item(cell.item));
            let half = if hash >> (64 - depth) & 1 == 0 { &mut *low } else { &mut *high };
            half.push(Cell { position: position(hash, depth), ..cell });
        }
        let len = |half: &[Cell]| half.len() as u32;
        self.segments[id as usize] = Segment { depth, len: len(low), slot: old.slot, ..Segment::UNUSED };
        let other = self.new_segment(Segment { depth, len: len(high), slot: old.slot, ..Segment::UNUSED });
        for (id, cells) in [(id, low), (other, high)] {
            self.set_run(id, usual_buckets(len(cells)));
            self.fill(id, cells);
        }
        self.free_run(&old);
        self.end_moving(moving);
        // Either half may hold the first key to expire, so both keep the old bounds.
        self.expiries.lower(other, self.expiries.get(id));
        self.field_expiries.lower(other, self.field_expiries.get(id));
        // Point the upper half of the old segment's directory entries to the new segment, doubling the directory if
        // needed.
        let slot = &mut self.slots[slot];
        slot.only = None;
        let directory = slot.directory.get_or_insert_with(|| {
            Box::new(Directory { depth: 0, segments: 1, deepest: 0, entries: vec![id] })
        });
        directory.segments += 1;
        if directory.depth == old.depth {
            directory.entries = directory.entries.iter().flat_map(|id| [*id, *id]).collect();
            (directory.depth, directory.deepest) = (directory.depth + 1, 0);
        }
        if directory.depth == depth {
            directory.deepest += 2;
        }
        let entries = directory.entries_of(hash, old.depth);
        let half = entries.len() / 2;
        entries[half..].fill(other);
        // A running defragmentation may already have passed the new segment's number, and would miss its records.
        if let Some(DefragPhase::Moving(_)) = self.defrag_phase {
            self.defrag_segment(id);
            self.defrag_segment(other);
        }
    }

    /// Joins the segment of `hash` with its sibling if they have few keys together. Returns whether it did.
    pub(super) fn join(&mut self, slot: usize, hash: u64) -> bool {
        let Some(directory) = &mut self.slots[slot].directory else { return false };
        let id = directory.entries[prefix(hash, directory.depth)];
        let segment = self.segments[id as usize];
        let other_hash = hash ^ 1 << (64 - segment.depth);
        let other = directory.entries[prefix(other_hash, directory.depth)];
        let other_segment = self.segments[other as usize];
        let len = segment.len + other_segment.len;
        if other_segment.depth != segment.depth || JOINED_LEN_MAX < len {
            return false;
        }
        let depth = segment.depth - 1;
        directory.entries_of(hash, depth).fill(id);
        directory.segments -= 1;
        if directory.depth == segment.depth {
            directory.deepest -= 2;
        }
        directory.shrink();
        if directory.segments == 1 {
            (self.slots[slot].only, self.slots[slot].directory) = (Some(id), None);
        }
        // The bit that distinguished the siblings becomes the top bit of each position, so no key is hashed again.
        let is_high = |hash: u64| (hash >> (64 - segment.depth) & 1) as u8;
        let mut moving = core::mem::take(&mut self.moving);
        for (segment, bit) in [(segment, is_high(hash)), (other_segment, is_high(other_hash))] {
            let joined = |cell: Cell| Cell { position: bit << 7 | cell.position >> 1, ..cell };
            moving[0].extend(self.cells_of(&segment).map(joined));
        }
        self.segments[id as usize] = Segment { depth, len, slot: segment.slot, ..Segment::UNUSED };
        self.set_run(id, usual_buckets(len));
        self.fill(id, &moving[0]);
        self.end_moving(moving);
        self.free_run(&segment);
        self.free_run(&other_segment);
        self.expiries.lower(id, self.expiries.get(other));
        self.field_expiries.lower(id, self.field_expiries.get(other));
        self.free_segment(other);
        // A running defragmentation may have passed this segment but not its sibling, whose records it would then miss.
        if let Some(DefragPhase::Moving(_)) = self.defrag_phase {
            self.defrag_segment(id);
        }
        true
    }

    /// Frees the segments of a slot that has become empty.
    pub(super) fn clear(&mut self, slot: usize) {
        let slot = core::mem::take(&mut self.slots[slot]);
        let ids: Vec<u32> = slot.segment_ids(&self.segments, 0).collect();
        for id in ids {
            let segment = self.segments[id as usize];
            self.free_run(&segment);
            self.free_segment(id);
        }
    }

    /// Moves a segment's records and buckets out of sparse pages.
    pub(super) fn defrag_segment(&mut self, id: u32) {
        let segment = self.segments[id as usize];
        if segment.buckets != 0
            && segment.run & BOXED == 0
            && self.arena.is_sparse(Ref::from_number(segment.run))
        {
            let run = self.arena.relocate(Ref::from_number(segment.run));
            self.segments[id as usize].run = run.number();
        }
        for b in 0..segment.buckets as usize {
            let bucket = self.run(&self.segments[id as usize])[b];
            for (i, cell) in bucket.cells() {
                if cell.item & BOXED == 0 && self.arena.is_sparse(Ref::from_number(cell.item)) {
                    let item = self.arena.relocate(Ref::from_number(cell.item)).number();
                    self.run_mut(id)[b].set_item(i, item);
                }
            }
        }
    }
}
