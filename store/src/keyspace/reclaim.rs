//! Frees flushed tables and deleted large collections incrementally.
//!
//! FLUSHALL of a million keys must not free a hundred megabytes inside one `apply`, and neither must DEL of a set with
//! a million members. Such garbage is moved here. Each later `apply` frees a little of it, and an idle worker frees
//! more.

use std::collections::VecDeque;

use crate::{
    keyspace::slots::{RecordPosition, SlotTables},
    types::large::{Body, LargeGarbage},
};

/// Leaves of large collections that one step frees while the worker is idle. That takes some tens of microseconds at
/// most.
const IDLE_LEAVES: usize = 64;

/// Garbage that is waiting to be freed.
#[derive(Debug, Default)]
pub(crate) struct Reclaim {
    tables: VecDeque<SlotTables>,
    larges: LargeGarbage,
}

impl Reclaim {
    /// Takes tables to be freed later.
    pub(crate) fn push_tables(&mut self, tables: SlotTables) {
        self.tables.push_back(tables);
    }

    /// Takes tables, if any, to be freed later.
    pub(crate) fn extend(&mut self, tables: impl Iterator<Item = SlotTables>) {
        self.tables.extend(tables);
    }

    /// Takes a large collection to be freed later.
    pub(crate) fn push_large(&mut self, body: Body) {
        self.larges.push(body);
    }

    /// Takes the large collection, if any, of a record that is about to be removed or overwritten.
    pub(crate) fn release(&mut self, tables: &mut SlotTables, at: RecordPosition) {
        if let Some(large) = tables.take_large(at) {
            self.push_large(large.body);
        }
    }

    /// Whether there is nothing to be freed.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.tables.is_empty() && self.larges.is_empty()
    }

    /// Frees up to `max` pieces, and returns whether any remain. A piece is a leaf of a large collection, a long
    /// record, a directory, or a 256 KiB chunk of short records. One call frees at most one chunk.
    pub(crate) fn step(&mut self, max: usize) -> bool {
        let left = self.step_larges(max);
        self.step_tables(left)
    }

    /// Like [`Reclaim::step`] with larger steps, for an idle worker.
    pub(crate) fn step_when_idle(&mut self, max: usize) -> bool {
        let left = self.step_larges(max.saturating_mul(IDLE_LEAVES));
        self.step_tables(left.div_ceil(IDLE_LEAVES))
    }

    /// Frees up to `max` leaves of large collections, and returns the unused part of `max`.
    fn step_larges(&mut self, max: usize) -> usize {
        let mut left = max;
        while left != 0 && (self.larges.step() || self.take_large()) {
            left -= 1;
        }
        left
    }

    fn step_tables(&mut self, max: usize) -> bool {
        if let Some(tables) = self.tables.front_mut()
            && max != 0
            && !tables.free_step(max)
        {
            self.tables.pop_front();
        }
        !self.is_empty()
    }

    /// Moves one large collection from the flushed tables to the garbage. Returns `false` if they have none left.
    fn take_large(&mut self) -> bool {
        let large = self.tables.front_mut().and_then(SlotTables::pop_large);
        large.map(|large| self.larges.push(large.body)).is_some()
    }
}
