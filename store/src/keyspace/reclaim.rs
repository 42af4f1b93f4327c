//! Memory of emptied tables and large collections, given back in slices.
//!
//! FLUSHALL on a million keys must not free a hundred megabytes inside one `apply`, nor DEL a set of a million members: they are
//! moved here, and each later `apply` frees a part, or the worker frees many when it is idle.

use std::collections::VecDeque;

use crate::{
    keyspace::slots::{RecordPosition, SlotTables},
    types::large::{Body, LargeGarbage},
};

/// Leaves of large collections that a step frees where nothing else is done: some ten microseconds.
const LEAVES_AT_REST: usize = 64;

/// What nothing refers to any more.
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

    /// Takes the large collection of a record that is about to go.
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

    /// Frees up to `max` parts; returns whether any are left. A part is a leaf of a large collection, a long record, a directory,
    /// or 256 KiB of short records, of which one step frees one at most.
    pub(crate) fn step(&mut self, max: usize) -> bool {
        let left = self.step_larges(max);
        self.step_tables(left)
    }

    /// As [`Reclaim::step`], with larger steps, for when there is nothing else to do.
    pub(crate) fn step_at_rest(&mut self, max: usize) -> bool {
        let left = self.step_larges(max.saturating_mul(LEAVES_AT_REST));
        self.step_tables(left.div_ceil(LEAVES_AT_REST))
    }

    /// Frees up to `max` leaves of large collections; returns how many it did not find.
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
            && !tables.dismantle(max)
        {
            self.tables.pop_front();
        }
        !self.is_empty()
    }

    /// Takes the next large collection out of the tables.
    fn take_large(&mut self) -> bool {
        let large = self.tables.front_mut().and_then(SlotTables::pop_large);
        large.map(|large| self.larges.push(large.body)).is_some()
    }
}
