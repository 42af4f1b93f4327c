//! The garbage collector, which runs under `Rules::collects_garbage`.
//!
//! It marks and sweeps. Objects keep their indexes, because those are their identity and their hash. Strings have no
//! identity, so they are moved out of buffers that are largely garbage: otherwise one short string could keep a whole
//! document alive. A collection takes these steps, each in small pieces:
//!
//! 1. [`mark`] the reachable objects, and sum for each buffer the lengths of the strings that refer to it.
//! 2. Clear the entries of weak tables that refer to unmarked objects.
//! 3. Free the buffers without references, and choose the buffers to vacate.
//! 4. [`sweep`]: free the unmarked objects, move the strings of the others, and count the bytes that remain.
//!
//! # Invariants
//! - The script stands still during a collection, so it needs no write barrier.
//! - When a collection starts and what it costs depend only on what the run has done. It starts after the first complete
//!   step of the main loop at which the charged bytes have reached a threshold, and never after an interrupted one. So
//!   the only unfinished library functions are those that wait for a call.
//! - No value that a later collection can read refers to a freed object. Registers that are not in use are either marked
//!   or cleared.

mod mark;
mod sweep;
#[cfg(test)]
mod tests;

use super::{Core, Machine};
use crate::error::{Exceeded, Failure};
use mark::{Marks, Work};
use sweep::Sweep;

/// The bytes that a run may allocate between two collections however little it keeps. Small runs never collect.
const INTERVAL_BYTES: usize = 4 << 20;

/// The settings of the collector, and the collection that is in progress.
#[derive(Debug, Default)]
pub(crate) struct Collector {
    /// The number of tables that are never freed: the standard libraries, `KEYS` and `ARGV`.
    pub(crate) permanent_tables: usize,
    /// Whether to collect at every chance and free of charge, for tests.
    pub(crate) is_eager: bool,
    /// The limit on the bytes that survive a collection.
    limit: usize,
    /// The charged bytes at which the next collection starts, unless the script has stopped the collector.
    threshold: usize,
    /// The bytes of the free slots that the last collection could not give back, because a later slot was in use.
    pub(crate) vacant_bytes: usize,
    pub(crate) options: Options,
    collection: Option<Box<Collection>>,
}

/// What the script has asked for with `collectgarbage`.
#[derive(Debug)]
pub(crate) struct Options {
    /// The values of `setpause` and `setstepmul`. They are only reported back.
    pub(crate) pause: i32,
    pub(crate) step_multiplier: i32,
    /// Whether to collect only at the memory limit.
    is_stopped: bool,
    /// Whether the script has asked for the next collection, which then frees all that it can.
    is_requested: bool,
    /// The bytes that `step` has paid for since the last collection.
    stepped_bytes: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self { pause: 200, step_multiplier: 200, is_stopped: false, is_requested: false, stepped_bytes: 0 }
    }
}

/// The state of one collection.
#[derive(Debug)]
struct Collection {
    phase: Phase,
    marks: Marks,
    /// The bytes of the objects that the sweep has kept so far.
    kept_bytes: usize,
    /// The bytes of the free slots that the sweep has kept so far.
    vacant_bytes: usize,
}

/// What a collection does next, once it has no [`Work`] pending.
#[derive(Debug, Clone, Copy)]
enum Phase {
    /// Marking, then clearing the weak tables.
    Mark,
    /// Examining the buffer `next`. Vacating the buffers chosen so far would free `gain` bytes.
    ChooseBuffers {
        next: usize,
        gain: usize,
    },
    Sweep(Sweep),
    Done,
}

impl Collector {
    /// Discards an unfinished collection at the end of a run.
    #[inline]
    pub(super) fn reset(&mut self) {
        self.collection = None;
    }
}

impl Core {
    /// Sets up the collector for a run whose memory limit has just been set.
    #[inline]
    pub(crate) fn start_collector(&mut self) {
        let Self { heap, collector, .. } = self;
        if heap.strings.has_collector() {
            collector.limit = heap.strings.add_room_for_garbage();
            (collector.vacant_bytes, collector.options) = (0, Options::default());
            self.set_threshold(INTERVAL_BYTES.min(self.collector.limit / 2));
        }
    }

    /// Makes a collection start as soon as the running library function has returned.
    pub(crate) fn request_collection(&mut self) {
        self.collector.options.is_requested = true;
        self.heap.strings.collect_at(0);
    }

    /// `collectgarbage("step")`. A collection cannot be interleaved with the script, so steps are saved up until they
    /// pay for a whole one. Returns whether they do.
    pub(crate) fn step_collector(&mut self, size: usize) -> bool {
        const STEP_BYTES: usize = 8 << 10;
        self.collector.options.stepped_bytes += (size + 1) * STEP_BYTES;
        let is_complete = self.collector.options.stepped_bytes >= self.heap.strings.used();
        if is_complete {
            self.request_collection();
        }
        is_complete
    }

    /// `collectgarbage("stop")` and `collectgarbage("restart")`.
    pub(crate) fn stop_collector(&mut self, is_stopped: bool) {
        self.collector.options.is_stopped = is_stopped;
        self.set_threshold(self.collector.threshold);
    }

    #[inline]
    fn set_threshold(&mut self, threshold: usize) {
        let collector = &mut self.collector;
        collector.threshold = if collector.is_eager { 0 } else { threshold };
        let least = if collector.options.is_stopped { collector.limit } else { 0 };
        self.heap.strings.collect_at(collector.threshold.max(least));
    }

    /// Sets the threshold for the next collection: twice the surviving bytes, or half way to the limit if that is less.
    /// The interval has a minimum even at the limit, so that the cost of collections stays proportional to allocation.
    fn schedule_collection(&mut self) {
        let Collector { limit, vacant_bytes, .. } = self.collector;
        let kept = self.heap.strings.used();
        let interval_max = (limit.saturating_sub(kept) / 2).max(limit / 16).max(1);
        self.set_threshold(kept + kept.max(vacant_bytes / 2).max(INTERVAL_BYTES).min(interval_max));
    }
}

impl Machine {
    /// Starts or continues a collection, until it is complete or the slice is used up.
    ///
    /// # Errors
    /// The run is out of memory, even without its garbage.
    #[cold]
    #[inline(never)]
    pub(super) fn collect(&mut self) -> Result<(), Failure> {
        if self.core.heap.strings.is_out_of_memory() {
            return Err(Failure::Limit(Exceeded::Memory));
        }
        let (is_eager, units) = (self.core.collector.is_eager, self.core.heap.strings.units());
        let mut collection = self.core.collector.collection.take().unwrap_or_else(|| self.start_collection());
        while !matches!(collection.phase, Phase::Done) {
            if self.core.heap.strings.units() < 0 && !is_eager {
                self.core.collector.collection = Some(collection);
                return Ok(());
            }
            self.core.heap.strings.spend(1);
            self.advance(&mut collection);
        }
        if is_eager {
            self.core.heap.strings.set_units(units);
        }
        self.finish_collection(&collection)
    }

    fn start_collection(&mut self) -> Box<Collection> {
        /// Units charged for a collection, in addition to those for its objects.
        const UNITS: i64 = 32;
        self.core.heap.strings.spend(UNITS);
        self.core.heap.strings.close_shared();
        Box::new(Collection {
            phase: Phase::Mark,
            marks: Marks::new(&self.core),
            kept_bytes: 0,
            vacant_bytes: 0,
        })
    }

    /// Does the next small piece of a collection.
    fn advance(&mut self, collection: &mut Collection) {
        let marks = &mut collection.marks;
        if let Some(work) = marks.pending.pop() {
            return self.trace(marks, work);
        }
        match collection.phase {
            Phase::Mark => match marks.weak_tables.pop() {
                Some(table) => marks.pending.push(Work::ClearWeak { table, from: 0 }),
                None => collection.phase = Phase::ChooseBuffers { next: 0, gain: 0 },
            },
            Phase::ChooseBuffers { next, gain } => collection.phase = self.choose_buffer(marks, next, gain),
            Phase::Sweep(sweep) => {
                collection.phase = self.sweep(collection, sweep).map_or(Phase::Done, Phase::Sweep)
            }
            Phase::Done => {}
        }
    }

    fn finish_collection(&mut self, collection: &Collection) -> Result<(), Failure> {
        let Collection { kept_bytes, vacant_bytes, .. } = *collection;
        let core = &mut self.core;
        core.heap.strings.set_used(kept_bytes);
        core.collector.vacant_bytes = vacant_bytes;
        (core.collector.options.is_requested, core.collector.options.stepped_bytes) = (false, 0);
        core.schedule_collection();
        // Free slots serve only their own kind of object. Bound them too, or a run could fill the limit with each kind.
        let limit = core.collector.limit;
        if kept_bytes > limit || kept_bytes + vacant_bytes > 2 * limit {
            return Err(Failure::Limit(Exceeded::Memory));
        }
        Ok(())
    }
}
