//! An allocator for the records that are too long for the [arena](super::arena), up to 64 KiB.
//!
//! It has no size classes. A database has up to 1024 heaps, and each would leave a run of pages partly empty for each class.
//! Instead a block takes the smallest gap that is long enough, so a full cache reuses the places of its evicted records.
//! When the gaps grow too large, [`Heap::compact`] moves the blocks of one chunk together, as a database does within a slotted
//! page, and returns the rest of the chunk to the system.
#![expect(unsafe_code, reason = "an undo log reads one block of a chunk while the heap changes the others")]

use core::ops::Deref;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use super::arena::{BODY_BYTES_MAX, CHUNK_BYTES, Chunk, DefragMode, release_pages_in};

/// The unit of all offsets and sizes. Records of nearly equal length thus fit into each other's places.
const UNIT: usize = 32;
const CHUNK_UNITS: u16 = (CHUNK_BYTES / UNIT) as u16;
/// A shorter gap fits no record, and is not listed.
const GAP_UNITS_MIN: u16 = BODY_BYTES_MAX.div_ceil(UNIT) as u16;
/// A block keeps its place while its unused end is at most its length divided by this.
const SPARE_RATIO: usize = 8;
/// Compaction does not start for fewer unused bytes than this.
const WASTE_BYTES_MIN: usize = 12 << 10;
/// Writes compact one chunk for each this many bytes of new memory that they take. That regains more than they took.
const COMPACT_EVERY_BYTES: usize = CHUNK_BYTES / 8;
/// Chunks that one step of compaction examines, and loans that it ends.
const STEP_ITEMS: usize = 64;
/// Chunks that a large heap maps together. They are adjacent, so that freeing one heap among others splits the address space
/// into fewer mappings than the kernel allows.
const MAPPED_TOGETHER_MAX: usize = 16;

/// Blocks of any length up to 64 KiB.
///
/// # Invariants
/// - The extents of a chunk are sorted, and do not overlap. Each belongs to one [`Block`].
/// - `gaps` has exactly the ranges of at least [`GAP_UNITS_MIN`] before, between and after the extents.
/// - A lent block is neither changed, moved nor freed until its [`Loan`] is dropped.
#[derive(Debug, Default)]
pub(crate) struct Heap {
    chunks: Vec<HeapChunk>,
    gaps: BTreeSet<Gap>,
    loans: VecDeque<(Block, Arc<Loan>)>,
    /// The sums over all chunks.
    used_units: usize,
    resident_units: usize,
    /// Units that have become resident since a write last compacted.
    new_units: usize,
    /// The chunk that compaction has examined last, and how many in a row it has examined in vain.
    cursor: usize,
    passed: usize,
}

#[derive(Debug)]
struct HeapChunk {
    memory: Arc<Chunk>,
    /// The exposed address of `memory`, which saves each read a cache miss.
    address: usize,
    extents: Vec<Extent>,
    used_units: u16,
    /// The end of the part that has been written since the last compaction.
    resident_units: u16,
    loans: u16,
}

#[derive(Debug, Clone, Copy)]
struct Extent {
    start: u16,
    end: u16,
    owner: u32,
}

/// A free range: its units (16 bits), chunk (32) and start (16). The shortest one sorts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Gap(u64);

/// The only handle of an allocation. It is valid for the heap that made it.
#[derive(Debug)]
pub(crate) struct Block {
    chunk: u32,
    start: u16,
    units: u16,
    len: u16,
}

/// Where compaction has moved a block.
pub(crate) struct NewStart(u16);

/// The bytes of a block that its owner has given up. They stay readable even if the heap is dropped.
#[derive(Debug)]
pub(crate) struct Loan {
    memory: Arc<Chunk>,
    offset: usize,
    len: usize,
}

impl Heap {
    /// Allocates `len` bytes of any content, which [`Heap::compact`] reports by the number `owner`. A block that `is_growing`
    /// gets spare room, so that a series of appends rarely copies it.
    pub(crate) fn alloc(&mut self, len: u16, is_growing: bool, owner: u32) -> Block {
        self.end_loans(2);
        let spare = if is_growing { len / SPARE_RATIO as u16 / 2 } else { 0 };
        let units = len.saturating_add(spare).div_ceil(UNIT as u16).max(1);
        let gap = loop {
            match self.gaps.range(Gap(u64::from(units) << 48)..).next() {
                Some(gap) => break *gap,
                None => self.grow(),
            }
        };
        let (id, start, gap_end) = gap.place();
        let end = start + units;
        self.gaps.remove(&gap);
        self.gaps.extend(Gap::new(id, end, gap_end));
        let chunk = &mut self.chunks[id as usize];
        chunk.extents.insert(chunk.index_of(start), Extent { start, end, owner });
        let new_units = end.saturating_sub(chunk.resident_units);
        chunk.used_units += units;
        chunk.resident_units += new_units;
        self.used_units += usize::from(units);
        self.resident_units += usize::from(new_units);
        self.new_units += usize::from(new_units);
        Block { chunk: id, start, units, len }
    }

    /// Frees a block. Its memory stays resident until compaction, so that a DEL of many keys makes no system calls.
    pub(crate) fn free(&mut self, block: Block) {
        let chunk = &mut self.chunks[block.chunk as usize];
        let index = chunk.index_of(block.start);
        let freed = chunk.extents.remove(index);
        assert_eq!(freed.start, block.start, "a block has an extent");
        let start = chunk.extents[..index].last().map_or(0, |before| before.end);
        let end = chunk.extents.get(index).map_or(CHUNK_UNITS, |after| after.start);
        let beside = [Gap::new(block.chunk, start, freed.start), Gap::new(block.chunk, freed.end, end)];
        beside.iter().flatten().for_each(|gap| _ = self.gaps.remove(gap));
        self.gaps.extend(Gap::new(block.chunk, start, end));
        chunk.used_units -= block.units;
        self.used_units -= usize::from(block.units);
    }

    /// Like [`Heap::free`], but only once the result has been dropped.
    pub(crate) fn lend(&mut self, block: Block) -> Arc<Loan> {
        self.end_loans(2);
        let chunk = &mut self.chunks[block.chunk as usize];
        chunk.loans += 1;
        let memory = Arc::clone(&chunk.memory);
        let loan = Arc::new(Loan { memory, offset: bytes_of(block.start), len: block.len() });
        self.loans.push_back((block, Arc::clone(&loan)));
        loan
    }

    #[inline]
    pub(crate) fn bytes(&self, block: &Block) -> &[u8] {
        // SAFETY: a block lies within its chunk, which is initialised and changes only through `&mut self`.
        unsafe { core::slice::from_raw_parts(self.start_of(block), block.len()) }
    }

    pub(crate) fn bytes_mut(&mut self, block: &Block) -> &mut [u8] {
        // SAFETY: as in `bytes`. Only loans read without `&self`, and no caller has a block that is lent.
        unsafe { core::slice::from_raw_parts_mut(self.start_of(block), block.len()) }
    }

    /// Whether writes have taken so much new memory that they owe a step of compaction. The step then counts as done.
    pub(crate) fn take_due_step(&mut self) -> bool {
        let rest = self.new_units.checked_sub(COMPACT_EVERY_BYTES / UNIT);
        rest.inspect(|rest| self.new_units = *rest).is_some()
    }

    /// Compacts at most one chunk, and calls `moved` for the owner of each block in it. Returns whether work may remain.
    pub(crate) fn compact(&mut self, mode: DefragMode, moved: impl FnMut(u32, NewStart)) -> bool {
        // Regaining a byte moves up to this many.
        let ratio = match mode {
            DefragMode::Busy => 4,
            DefragMode::Idle => 8,
        };
        let is_sparse = |used: usize, resident: usize| (resident - used) * ratio > used;
        if self.end_loans(STEP_ITEMS) {
            return true;
        }
        if (self.resident_units - self.used_units) * UNIT < WASTE_BYTES_MIN
            || !is_sparse(self.used_units, self.resident_units)
        {
            return false;
        }
        for _ in 0..STEP_ITEMS {
            self.cursor = (self.cursor + 1) % self.chunks.len();
            let chunk = &self.chunks[self.cursor];
            if chunk.loans == 0 && is_sparse(chunk.used_units.into(), chunk.resident_units.into()) {
                self.compact_chunk(self.cursor as u32, moved);
                self.passed = 0;
                return true;
            }
        }
        // If all sparse chunks have loans, the search ends after one round.
        self.passed = (self.passed + 1) % self.chunks.len().div_ceil(STEP_ITEMS);
        self.passed != 0
    }

    /// Frees one chunk of a heap that is no longer in use. Returns `false` if none was left.
    pub(crate) fn drop_chunk(&mut self) -> bool {
        self.loans.truncate(self.loans.len().saturating_sub(usize::from(CHUNK_UNITS / GAP_UNITS_MIN)));
        self.chunks.pop().is_some()
    }

    /// Bytes that have been written, and not returned to the system.
    #[cfg(test)]
    pub(crate) fn resident_bytes(&self) -> usize {
        self.resident_units * UNIT
    }

    /// Checks every invariant of the type, given all blocks with their owners.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub(crate) fn check_invariants<'a>(&self, blocks: impl Iterator<Item = (u32, &'a Block)>) {
        let mut units: usize = self.loans.iter().map(|(block, _)| usize::from(block.units)).sum();
        for (owner, block) in blocks {
            let chunk = &self.chunks[block.chunk as usize];
            let extent = chunk.extents[chunk.index_of(block.start)];
            let expected = (block.start, block.start + block.units, owner);
            assert_eq!((extent.start, extent.end, extent.owner), expected, "a block has its extent");
            units += usize::from(block.units);
        }
        let sum = |of: fn(&HeapChunk) -> u16| self.chunks.iter().map(of).map(usize::from).sum::<usize>();
        assert_eq!([self.used_units, sum(|chunk| chunk.used_units)], [units; 2], "blocks are counted");
        assert_eq!(self.resident_units, sum(|chunk| chunk.resident_units), "resident memory is counted");
        assert_eq!(self.loans.len(), sum(|chunk| chunk.loans), "loans are counted");
        let gaps = (0..).zip(&self.chunks).flat_map(|(id, chunk)| chunk.gaps(id));
        assert_eq!(self.gaps, gaps.collect(), "the gaps are listed");
    }

    fn compact_chunk(&mut self, id: u32, mut moved: impl FnMut(u32, NewStart)) {
        let chunk = &mut self.chunks[id as usize];
        chunk.gaps(id).for_each(|gap| _ = self.gaps.remove(&gap));
        // SAFETY: the chunk is initialised. It has no loans, so `&mut self` excludes all other access.
        let memory = unsafe { core::slice::from_raw_parts_mut(chunk.memory.as_ptr(), CHUNK_BYTES) };
        let mut start = 0;
        for extent in &mut chunk.extents {
            memory.copy_within(bytes_of(extent.start)..bytes_of(extent.end), bytes_of(start));
            *extent = Extent { start, end: start + (extent.end - extent.start), ..*extent };
            moved(extent.owner, NewStart(start));
            start = extent.end;
        }
        release_pages_in(&mut memory[bytes_of(start)..]);
        chunk.extents.shrink_to_fit();
        self.resident_units -= usize::from(chunk.resident_units - start);
        chunk.resident_units = start;
        self.gaps.extend(Gap::new(id, start, CHUNK_UNITS));
    }

    /// Frees the blocks of up to `max` of the oldest loans, if those have been dropped. Returns whether it freed that many.
    fn end_loans(&mut self, max: usize) -> bool {
        for _ in 0..max {
            // A commit drops the oldest loans first, and a rollback the newest. Its copies must take their places, or undoing
            // the deletion of many keys would double their memory.
            let has_ended = |(_, loan): &mut (Block, Arc<Loan>)| Arc::get_mut(loan).is_some();
            let ended = self.loans.pop_front_if(has_ended).or_else(|| self.loans.pop_back_if(has_ended));
            let Some((block, _)) = ended else { return false };
            self.chunks[block.chunk as usize].loans -= 1;
            self.free(block);
        }
        true
    }

    #[cold]
    fn grow(&mut self) {
        for _ in 0..(self.chunks.len() / 8).clamp(1, MAPPED_TOGETHER_MAX) {
            self.gaps.extend(Gap::new(self.chunks.len() as u32, 0, CHUNK_UNITS));
            let memory = Arc::new(Chunk::new());
            let address = memory.as_ptr().expose_provenance();
            let extents = Vec::new();
            self.chunks.push(HeapChunk {
                memory,
                address,
                extents,
                used_units: 0,
                resident_units: 0,
                loans: 0,
            });
        }
    }

    #[inline]
    fn start_of(&self, block: &Block) -> *mut u8 {
        assert!(bytes_of(block.start) + block.len() <= CHUNK_BYTES, "a block lies in one chunk");
        core::ptr::with_exposed_provenance_mut(
            self.chunks[block.chunk as usize].address + bytes_of(block.start),
        )
    }
}

impl HeapChunk {
    /// The index of the first extent at or after `start`.
    fn index_of(&self, start: u16) -> usize {
        self.extents.partition_point(|extent| extent.start < start)
    }

    fn gaps(&self, id: u32) -> impl Iterator<Item = Gap> {
        let starts = core::iter::once(0).chain(self.extents.iter().map(|extent| extent.end));
        let ends = self.extents.iter().map(|extent| extent.start).chain([CHUNK_UNITS]);
        starts.zip(ends).filter_map(move |(start, end)| Gap::new(id, start, end))
    }
}

impl Gap {
    /// `None` if the range is too short to be listed.
    fn new(chunk: u32, start: u16, end: u16) -> Option<Self> {
        let units = end.checked_sub(start).expect("extents do not overlap");
        (units >= GAP_UNITS_MIN)
            .then(|| Self(u64::from(units) << 48 | u64::from(chunk) << 16 | u64::from(start)))
    }

    /// The arguments of [`Gap::new`].
    fn place(self) -> (u32, u16, u16) {
        ((self.0 >> 16) as u32, self.0 as u16, self.0 as u16 + (self.0 >> 48) as u16)
    }
}

impl Block {
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.len.into()
    }

    /// Changes the length in place, unless the block is too short or far too long for it. Added bytes have any content.
    pub(crate) fn try_resize(&mut self, len: usize) -> bool {
        let fits = (len..=len + len / SPARE_RATIO).contains(&bytes_of(self.units));
        u16::try_from(len).ok().filter(|_| fits).inspect(|len| self.len = *len).is_some()
    }

    pub(crate) fn move_to(&mut self, NewStart(start): NewStart) {
        self.start = start;
    }
}

impl Deref for Loan {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: `memory` keeps the chunk mapped, and the heap leaves a lent block alone.
        unsafe { core::slice::from_raw_parts(self.memory.as_ptr().add(self.offset), self.len) }
    }
}

#[inline]
fn bytes_of(units: u16) -> usize {
    usize::from(units) * UNIT
}
