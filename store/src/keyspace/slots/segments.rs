//! How segments begin, grow, split, join and end.

use super::{
    BOXED, KEYS_PER_ENTRY_MIN, NONE, Segment, SlotTables, Tidying,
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

/// Most keys of a segment that joins another.
const JOINED_LEN_MAX: u32 = 48;
/// Bits of a hash that a directory may use: fewer than a cursor of SCAN has, so that a position lies in one segment.
const DEPTH_MAX: u8 = 32;
/// Longest list of references that is kept for the next time: twice those of a usual segment.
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

    /// Takes a segment that has no run back.
    fn free_segment(&mut self, id: u32) {
        self.segments[id as usize] = Segment::UNUSED;
        self.expiries.set(id, NEVER);
        self.field_expiries.set(id, NEVER);
        self.free_segments.push(id);
    }

    /// Gives a segment a run of empty buckets; the caller has the old one.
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

    /// Makes room in a segment.
    pub(super) fn grow(&mut self, slot: usize, id: u32, hash: u64) {
        let segment = &self.segments[id as usize];
        if (segment.buckets as usize) < RUN_MAX {
            self.rebuild(id, segment.buckets + 1);
        } else if self.may_split(slot, segment.depth) {
            self.split(slot, id, hash);
        } else {
            self.rebuild(id, segment.buckets + segment.buckets / 8);
        }
    }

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

    /// Keeps the lists for the next time, unless they have become long.
    fn end_moving(&mut self, moving: [Vec<Cell>; 2]) {
        self.moving = moving.map(|mut cells| {
            cells.clear();
            if cells.capacity() <= MOVING_KEPT { cells } else { Vec::new() }
        });
    }

    /// Fills an empty run.
    fn fill(&mut self, id: u32, cells: &[Cell]) {
        let run = self.run_mut(id);
        // Where one position has more keys than buckets hold, the search for room begins where it ended for the last one.
        let is_long = RUN_MAX < run.len();
        let mut last = (0, None);
        for cell in cells {
            let cell = *cell;
            let home = home(cell.position, run.len());
            let start = if is_long && last.1 == Some(home) { last.0 } else { home };
            last = (place(run, start, cell), Some(home));
        }
    }

    /// Splits a segment in two by the next bit of the hashes; `hash` is one that leads there.
    fn split(&mut self, slot: usize, id: u32, hash: u64) {
        let old = self.segments[id as usize];
        let depth = old.depth + 1;
        let mut moving = core::mem::take(&mut self.moving);
        let [low, high] = &mut moving;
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
        self.expiries.lower(other, self.expiries.get(id));
        self.field_expiries.lower(other, self.field_expiries.get(id));
        let slot = &mut self.slots[slot];
        slot.only = None;
        let directory = slot
            .directory
            .get_or_insert_with(|| Box::new(Directory { depth: 0, segments: 1, entries: vec![id] }));
        directory.segments += 1;
        if directory.depth == old.depth {
            directory.entries = directory.entries.iter().flat_map(|id| [*id, *id]).collect();
            directory.depth += 1;
        }
        let entries = directory.entries_of(hash, old.depth);
        let half = entries.len() / 2;
        entries[half..].fill(other);
        // The walk of a move that is under way may have passed the place of the new segment.
        if let Some(Tidying::Moving(_)) = self.tidying {
            self.tidy_segment(id);
            self.tidy_segment(other);
        }
    }

    /// Joins the segment of `hash` with its neighbour when both together are small; returns whether it did.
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
        directory.shrink();
        if directory.segments == 1 {
            (self.slots[slot].only, self.slots[slot].directory) = (Some(id), None);
        }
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
        if let Some(Tidying::Moving(_)) = self.tidying {
            self.tidy_segment(id);
        }
        true
    }

    /// Takes an empty slot's segments away.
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
    pub(super) fn tidy_segment(&mut self, id: u32) {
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
