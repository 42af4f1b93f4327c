//! The records of a stripe that are too long for the arena. The tables refer to them by number, so they can move unnoticed.
//!
//! A body below [`SHARED_BYTES_MIN`] is in the stripe's [`Heap`]. A longer one has its own allocation, which replies share
//! and writes copy if necessary.

use core::{cell::Cell, ops::Deref};
use std::sync::Arc;

use super::Slab;
use crate::{
    keyspace::relocation::MOVED_BYTES_MAX,
    record::{
        Record, SHARED_BYTES_MIN, SPARE_RATIO,
        arena::{CHUNK_BYTES, DefragMode, release_pages_in},
        heap::{Block, Heap, Loan},
    },
    types::large::LargeSlab,
};

const _: () = assert!(SHARED_BYTES_MIN == 1 << u16::BITS, "the heap takes every body that is not shared");

#[derive(Debug, Default)]
pub(super) struct BoxedRecords {
    records: Slab<Boxed>,
    heap: Heap,
}

#[derive(Debug)]
struct Boxed {
    mark: Cell<u32>,
    body: Body,
}

#[derive(Debug)]
enum Body {
    InHeap(Block),
    Own(Arc<Vec<u8>>),
}

/// The body that a record had, for the undo log.
#[derive(Debug)]
pub(crate) enum TakenBody {
    Lent(Arc<Loan>),
    Own(Arc<Vec<u8>>),
}

impl BoxedRecords {
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    #[inline]
    pub(super) fn get<'a>(&'a self, id: u32, larges: &'a LargeSlab) -> Record<'a> {
        let record = self.records.get(id);
        match &record.body {
            Body::InHeap(block) => Record::new(&record.mark, self.heap.bytes(block), larges),
            Body::Own(body) => Record::of_shared(&record.mark, body, larges),
        }
    }

    /// Adds a record whose `len` bytes the caller then writes, and returns its number. It replaces one of `old_len` bytes.
    #[inline(never)]
    pub(super) fn insert(&mut self, mark: u32, len: usize, old_len: usize) -> u32 {
        let Ok(short_len) = u16::try_from(len) else {
            return self.insert_shared(mark, Arc::new(vec![0; len]));
        };
        // This bounds the memory even if the worker has no time to spare, as during the replay of a log.
        while self.heap.take_due_step() {
            self.compact(DefragMode::Busy);
        }
        let is_growing = (old_len..old_len + old_len / SPARE_RATIO).contains(&len);
        let block = self.heap.alloc(short_len, is_growing, self.records.next_id());
        self.records.insert(Boxed { mark: Cell::new(mark), body: Body::InHeap(block) })
    }

    pub(super) fn insert_shared(&mut self, mark: u32, body: Arc<Vec<u8>>) -> u32 {
        self.records.insert(Boxed { mark: Cell::new(mark), body: Body::Own(body) })
    }

    #[inline(never)]
    pub(super) fn remove(&mut self, id: u32) {
        if let Some(Boxed { body: Body::InHeap(block), .. }) = self.records.take(id) {
            self.heap.free(block);
        }
    }

    /// The body, for changing it in place. It is copied first if it is currently shared.
    pub(super) fn body_mut(&mut self, id: u32) -> &mut [u8] {
        match &mut self.records.get_mut(id).body {
            Body::InHeap(block) => self.heap.bytes_mut(block),
            Body::Own(body) => Arc::make_mut(body).as_mut_slice(),
        }
    }

    /// Like [`BoxedRecords::body_mut`], for any change of the length. `None` for a body in the heap.
    pub(super) fn own_body_mut(&mut self, id: u32) -> Option<&mut Vec<u8>> {
        let Body::Own(body) = &mut self.records.get_mut(id).body else { return None };
        Some(Arc::make_mut(body))
    }

    /// Gives a record a new mark and length, if it can keep its place in the heap. Added bytes have any content.
    pub(super) fn try_resize(&mut self, id: u32, mark: u32, len: usize) -> Option<&mut [u8]> {
        let record = self.records.get_mut(id);
        let Body::InHeap(block) = &mut record.body else { return None };
        block.try_resize(len).then(|| {
            record.mark.set(mark);
            self.heap.bytes_mut(block)
        })
    }

    /// Takes a record's body without copying it, and leaves `rest` in its place.
    pub(super) fn take_body(&mut self, id: u32, rest: Vec<u8>) -> TakenBody {
        match core::mem::replace(&mut self.records.get_mut(id).body, Body::Own(Arc::new(rest))) {
            Body::InHeap(block) => TakenBody::Lent(self.heap.lend(block)),
            Body::Own(body) => TakenBody::Own(body),
        }
    }

    /// Does one step of compaction, and returns whether work may remain.
    pub(super) fn compact(&mut self, mode: DefragMode) -> bool {
        self.heap.compact(mode, |id, start| match &mut self.records.get_mut(id).body {
            Body::InHeap(block) => block.move_to(start),
            Body::Own(_) => unreachable!("the owner of a block has that block"),
        })
    }

    /// One more than the highest number that a record has had.
    pub(super) fn ids(&self) -> usize {
        self.records.items.len()
    }

    /// Moves a body to a new allocation if it has one to itself, and returns the bytes that it has copied.
    pub(super) fn relocate(&mut self, id: usize) -> usize {
        let Some(Boxed { body: Body::Own(body), .. }) = &mut self.records.items[id] else { return 0 };
        if Arc::strong_count(body) > 1 || body.capacity() > MOVED_BYTES_MAX {
            return 0;
        }
        // The spare capacity of a string that grows by APPEND stays.
        let mut moved = Vec::with_capacity(body.capacity());
        moved.extend_from_slice(body);
        *body = Arc::new(moved);
        body.len()
    }

    /// Frees about one chunk's worth of records that are no longer in use. Returns `false` if nothing was left.
    pub(super) fn free_step(&mut self) -> bool {
        /// What dropping a record counts as, besides its own allocation.
        const RECORD_BYTES: usize = 64;
        let mut bytes = 0;
        while let Some(record) = self.records.items.pop() {
            if let Some(Boxed { body: Body::Own(body), .. }) = record
                && let Some(mut body) = Arc::into_inner(body)
            {
                // The allocator would return all that was freed within a second at once, and hold the worker up.
                release_pages_in(&mut body);
                bytes += body.len();
            }
            bytes += RECORD_BYTES;
            if bytes >= CHUNK_BYTES {
                return true;
            }
        }
        self.heap.drop_chunk()
    }

    /// # Panics
    /// If the records and the heap disagree.
    pub(super) fn check_invariants(&self) {
        let blocks = (0..).zip(&self.records.items).filter_map(|(id, record)| match &record.as_ref()?.body {
            Body::InHeap(block) => Some((id, block)),
            Body::Own(_) => None,
        });
        self.heap.check_invariants(blocks);
    }
}

impl Deref for TakenBody {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Lent(body) => body,
            Self::Own(body) => body,
        }
    }
}

#[cfg(test)]
mod tests;
