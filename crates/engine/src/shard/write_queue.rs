//! The writes that a leader has not proposed yet, in batches that each become one entry.

use super::Origin;
use ringfort_wire::entry::{ENTRY_HEADER_BYTES, EntryBuilder};
use std::collections::VecDeque;

/// Largest capacity of an applied entry's origins vector that is reused for the next batch.
const ORIGINS_KEPT: usize = 128;

/// Writes that become one entry.
#[derive(Debug, Default)]
pub(super) struct Batch {
    /// Batches are numbered from 1 in the order in which they are proposed.
    pub(super) number: u64,
    pub(super) builder: EntryBuilder,
    pub(super) origins: Vec<Origin>,
}

impl Batch {
    /// Splits off the writes that exceed the entry limits, which may have shrunk since they were queued. Both halves
    /// keep the batch number.
    #[inline]
    pub(super) fn split_off(&mut self, (bytes_max, ops_max): (usize, usize)) -> Option<Self> {
        let builder = self.builder.split_off(bytes_max, ops_max)?;
        let origins = self.origins.split_off(self.builder.len());
        Some(Self { number: self.number, builder, origins })
    }
}

/// The queued batches, oldest first.
#[derive(Debug, Default)]
pub(super) struct WriteQueue {
    batches: VecDeque<Batch>,
    bytes: usize,
    last_batch: u64,
    /// Empty buffers, kept so that the next batch can reuse their allocations.
    spare_origins: Vec<Origin>,
    spare_builder: EntryBuilder,
}

impl WriteQueue {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// The encoded size of all batches.
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub(super) fn front(&self) -> Option<&Batch> {
        self.batches.front()
    }

    /// The origins of all queued writes.
    pub(super) fn origins(&self) -> impl Iterator<Item = Origin> {
        self.batches.iter().flat_map(|batch| batch.origins.iter().copied())
    }

    /// Number of the batch that was queued last.
    #[inline]
    pub(super) fn last_batch(&self) -> u64 {
        self.last_batch
    }

    /// The number for an entry without writes: that of the next writes. An older number would block reads that
    /// `is_batch_done` has already released.
    pub(super) fn next_batch(&self) -> u64 {
        self.front().map_or(self.last_batch + 1, |batch| batch.number)
    }

    /// Lets `push` add an operation to the last batch, or to a new one if the last would exceed the limits of an entry.
    #[inline]
    pub(super) fn push_with(
        &mut self,
        (bytes_max, ops_max): (usize, usize),
        origin: Origin,
        body_bytes: usize,
        push: impl FnOnce(&mut EntryBuilder),
    ) {
        let has_room =
            |b: &Batch| b.builder.bytes_len() + body_bytes <= bytes_max && b.builder.len() < ops_max;
        if !self.batches.back().is_some_and(has_room) {
            self.start_batch();
        }
        let batch = self.batches.back_mut().expect("one was just pushed when there was none");
        let before = batch.builder.bytes_len();
        push(&mut batch.builder);
        batch.origins.push(origin);
        self.bytes += batch.builder.bytes_len() - before;
    }

    /// Queues an empty batch.
    #[inline]
    pub(super) fn start_batch(&mut self) {
        self.last_batch += 1;
        let origins = std::mem::take(&mut self.spare_origins);
        let builder = std::mem::take(&mut self.spare_builder);
        self.batches.push_back(Batch { number: self.last_batch, origins, builder });
    }

    /// Splits the oldest batch if it exceeds `bounds`; see [`Batch::split_off`].
    #[inline]
    pub(super) fn limit_front(&mut self, bounds: (usize, usize)) {
        if let Some(rest) = self.batches.front_mut().and_then(|batch| batch.split_off(bounds)) {
            self.bytes += ENTRY_HEADER_BYTES;
            self.batches.insert(1, rest);
        }
    }

    #[inline]
    pub(super) fn pop_front(&mut self) -> Option<Batch> {
        self.bytes -= self.front()?.builder.bytes_len();
        self.batches.pop_front()
    }

    /// Removes the oldest batch that `is_wanted`, and returns it with its position.
    pub(super) fn take_first(&mut self, is_wanted: impl Fn(&Batch) -> bool) -> Option<(usize, Batch)> {
        let position = self.batches.iter().position(is_wanted)?;
        let batch = self.batches.remove(position)?;
        self.bytes -= batch.builder.bytes_len();
        Some((position, batch))
    }

    /// Returns a batch that was taken from `position`, or a part of it.
    pub(super) fn put_back(&mut self, position: usize, batch: Batch) {
        self.bytes += batch.builder.bytes_len();
        self.batches.insert(position, batch);
    }

    pub(super) fn take_all(&mut self) -> VecDeque<Batch> {
        self.bytes = 0;
        std::mem::take(&mut self.batches)
    }

    /// Keeps the finished builder of a proposed batch for the next one.
    #[inline]
    pub(super) fn reuse_builder(&mut self, builder: EntryBuilder) {
        self.spare_builder = builder;
    }

    /// Keeps the allocation of an applied entry's origins for the next batch.
    #[inline]
    pub(super) fn reuse_origins(&mut self, origins: Vec<Origin>) {
        if origins.capacity() <= ORIGINS_KEPT {
            self.spare_origins = origins;
            self.spare_origins.clear();
        }
    }
}
