//! Frees flushed tables, deleted large collections, undo logs, overlays and the output of aborted snapshots incrementally.
//!
//! FLUSHALL of a million keys must not free a hundred megabytes inside one `apply`, and neither must DEL of a set with
//! a million members. Such garbage is moved here. Each later `apply` frees a little of it, and the worker frees
//! more in each tick.

use std::collections::VecDeque;

use crate::{
    Store,
    keyspace::{
        databases::{Database, Stripe},
        relocation::Relocation,
        slots::{RecordPosition, SlotTables},
        undo::{DiscardedLog, DiscardedOverlay},
    },
    record::arena::DefragMode,
    snapshot::Pending,
    types::large::{Body, LargeGarbage},
};

/// Leaves of large collections that one step frees while the worker is idle. That takes some tens of microseconds at
/// most.
const IDLE_LEAVES: usize = 64;

/// Steps to return a chunk of flushed tables to the operating system.
const CHUNK_STEPS: usize = 1024;

/// Garbage that is waiting to be freed.
#[derive(Debug, Default)]
pub(crate) struct Reclaim {
    queue: VecDeque<Garbage>,
    larges: LargeGarbage,
    relocation: Option<Relocation>,
}

#[derive(Debug)]
enum Garbage {
    Tables(Box<SlotTables>),
    Output(Pending),
    Log(DiscardedLog),
    Overlay(DiscardedOverlay),
    /// The garbage of a discarded scratch store.
    Scratch(Box<Reclaim>),
}

impl Store {
    /// Does up to `max` small steps of freeing garbage, such as flushed tables, and of defragmenting sparse pages.
    /// Returns whether work remains. A worker calls this between commands; writes also do a few steps. It has no
    /// observable effect.
    pub fn reclaim(&mut self, max: usize) -> bool {
        // New keys are about to fill the cells that eviction has freed, so their pages would only be faulted in again.
        let mode = if self.usage.is_evicting() { DefragMode::Busy } else { DefragMode::Idle };
        let defrag =
            |Stripe { tables, .. }: &mut Stripe| tables.compact() || (0..max).all(|_| tables.defrag(mode));
        self.garbage.step_when_idle(max) || self.databases.stripes_mut().any(defrag) || self.relocate()
    }

    /// Has [`Store::reclaim`] [move](super::relocation) all long strings and large collections once, unless it is doing so.
    pub fn start_relocation(&mut self) {
        self.garbage.relocation.get_or_insert_default();
    }

    pub(super) fn relocate(&mut self) -> bool {
        self.garbage.relocation.take_if(|pass| !pass.step(&mut self.databases));
        self.garbage.relocation.is_some()
    }

    /// Frees up to `max` pieces of garbage for a command, and charges the turn for it. Otherwise the thousands of short
    /// commands of one turn would free a whole flushed database.
    pub(crate) fn reclaim_for_command(&mut self, max: usize) {
        if !self.garbage.queue.is_empty() {
            self.count_spent(CHUNK_STEPS);
        }
        self.garbage.step(max);
    }
}

impl Reclaim {
    /// Takes the tables of a database to be freed later.
    pub(crate) fn push_database(&mut self, database: Database) {
        let used = database.stripes.into_iter().filter(|stripe| !stripe.tables.is_unused());
        self.queue.extend(used.map(|stripe| Garbage::Tables(Box::new(stripe.tables))));
    }

    /// Takes the pending output of an aborted snapshot, to be freed later.
    pub(crate) fn push_output(&mut self, output: Pending) {
        self.queue.push_back(Garbage::Output(output));
    }

    /// Takes a long undo log, to be freed before all other garbage. Every transaction can add one, with all the values
    /// that it replaced, so logs would pile up while a flushed database is freed.
    pub(crate) fn push_log(&mut self, log: DiscardedLog) {
        self.queue.push_front(Garbage::Log(log));
    }

    /// Takes a long overlay, which is freed as early as an [undo log](Reclaim::push_log).
    pub(crate) fn push_overlay(&mut self, overlay: DiscardedOverlay) {
        self.queue.push_front(Garbage::Overlay(overlay));
    }

    /// Takes over the garbage of a scratch store.
    pub(crate) fn push_scratch(&mut self, garbage: Self) {
        self.queue.push_back(Garbage::Scratch(Box::new(garbage)));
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
        self.queue.is_empty() && self.larges.is_empty()
    }

    /// Frees up to `max` pieces, and returns whether any remain. A piece is a leaf of a large collection, a
    /// directory, a buffer of a snapshot, or a chunk: 256 KiB of records. One call frees at most one chunk.
    pub(crate) fn step(&mut self, max: usize) -> bool {
        // A log has a share of its own, so that logs and other garbage never keep each other from being freed.
        let is_log_left = self.step_log(max);
        let left = self.step_larges(max);
        is_log_left || self.step_queue(left)
    }

    /// Like [`Reclaim::step`] with larger steps, for an idle worker.
    pub(crate) fn step_when_idle(&mut self, max: usize) -> bool {
        let left = self.step_larges(max.saturating_mul(IDLE_LEAVES));
        self.step_queue(left.div_ceil(IDLE_LEAVES))
    }

    /// Frees up to `max` pieces of the newest undo log or overlay, if there is one. Returns whether some of it remains.
    fn step_log(&mut self, max: usize) -> bool {
        let is_left = match self.queue.front_mut() {
            Some(Garbage::Log(log)) => log.free_step(max, &mut self.larges),
            Some(Garbage::Overlay(overlay)) => overlay.free_step(max, &mut self.larges),
            _ => return false,
        };
        if !is_left {
            self.queue.pop_front();
        }
        is_left
    }

    /// Frees up to `max` leaves of large collections, and returns the unused part of `max`.
    fn step_larges(&mut self, max: usize) -> usize {
        let mut left = max;
        while left != 0 && (self.larges.step() || self.take_large()) {
            left -= 1;
        }
        left
    }

    fn step_queue(&mut self, max: usize) -> bool {
        let is_freed = match self.queue.front_mut().filter(|_| max != 0) {
            Some(Garbage::Tables(tables)) => !tables.free_step(max),
            Some(Garbage::Output(output)) => !output.free_step(max, &mut self.larges),
            Some(Garbage::Log(log)) => !log.free_step(max, &mut self.larges),
            Some(Garbage::Overlay(overlay)) => !overlay.free_step(max, &mut self.larges),
            Some(Garbage::Scratch(garbage)) => !garbage.step(max),
            None => false,
        };
        if is_freed {
            self.queue.pop_front();
        }
        !self.is_empty()
    }

    /// Moves one large collection from the flushed tables to the garbage. Returns `false` if they have none left.
    fn take_large(&mut self) -> bool {
        let Some(Garbage::Tables(tables)) = self.queue.front_mut() else { return false };
        tables.pop_large().map(|large| self.larges.push(large.body)).is_some()
    }
}
