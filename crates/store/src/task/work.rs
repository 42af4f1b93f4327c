//! Counts the work that commands do, in *steps* of up to about 30 ns ([`Pace`](crate::task::Pace) has the weights).
//!
//! There are two readings of one count:
//!
//! | reading | used for | includes |
//! | --- | --- | --- |
//! | [`Store::work`] | the budget of a script | only the attempt of a command that finishes, also with an error |
//! | [`Store::take_spent`] | ending a worker's turn | also abandoned attempts, and a flat count for each slice of a task |
//!
//! # Invariants
//! - The `work` of a logged command depends on the command and the replicated state alone. It decides where a script ends, so
//!   changing any weight needs a feature level.
//! - It therefore counts logical sizes. Leaves, hash buckets, copies caused by sharing and the size of slices differ between
//!   replicas, and never enter it.
//!
//! Lookups, writes of records, arguments and replies are counted for every command. A command itself counts whatever else grows
//! with its data. `crates/measure/src/work.rs` checks that for each row of the command table.

use core::cell::{Cell, RefCell};

use ringfort_resp::cost::Cost;

use crate::{
    Store,
    task::{BYTES_PER_STEP, LOOKUP},
};

/// Bytes of a key whose slot and hash are computed in a step.
const KEY_BYTES_PER_STEP: usize = 16;

/// Most costs that wait to be taken. Further ones are dropped.
const COSTS_MAX: usize = 256;

/// The counters of one store. They are no part of its replicated state: only differences of `charged` are equal between replicas.
#[derive(Debug, Default)]
pub(crate) struct StepCounters {
    /// Deterministic steps so far; wraps around.
    charged: Cell<usize>,
    /// The value of `charged` up to which [`Store::take_spent`] has reported it.
    reported: Cell<usize>,
    /// Steps of this replica alone that [`Store::take_spent`] has not reported yet.
    local: Cell<usize>,
    /// The commands that have done much work since [`Store::take_costs`].
    costs: RefCell<Vec<Cost>>,
}

impl Store {
    /// Returns the steps that commands have done so far, modulo the size of the type. The difference between two readings
    /// around a logged command is the same on every replica, however the command was sliced.
    #[inline]
    pub fn work(&self) -> usize {
        self.steps.charged.get()
    }

    /// Returns the steps that this replica has spent since the last call. Many short commands add up to a long turn as well.
    #[inline]
    pub fn take_spent(&self) -> usize {
        let unreported = self.work().wrapping_sub(self.steps.reported.replace(self.work()));
        self.steps.local.take().saturating_add(unreported)
    }

    /// Returns what [`Store::take_spent`] would, without resetting it.
    #[inline]
    pub fn spent(&self) -> usize {
        self.steps.local.get().saturating_add(self.work().wrapping_sub(self.steps.reported.get()))
    }

    /// Notes that a command has done much work, for the slow log. No result depends on that.
    pub fn note_cost(&self, cost: Cost) {
        let mut costs = self.steps.costs.borrow_mut();
        match costs.iter().rposition(|noted| noted.label == cost.label) {
            Some(i) => costs[i].add(cost),
            None if costs.len() < COSTS_MAX => costs.push(cost),
            None => {}
        }
    }

    /// Whether any noted cost waits to be taken.
    #[inline]
    pub fn has_costs(&self) -> bool {
        !self.steps.costs.borrow().is_empty()
    }

    /// Takes the noted costs if they have at least `steps_min` steps together.
    #[inline]
    pub fn take_costs(&self, steps_min: u64) -> Vec<Cost> {
        let steps: u64 = self.steps.costs.borrow().iter().map(|cost| u64::from(cost.steps)).sum();
        if steps >= steps_min { self.steps.costs.take() } else { Vec::new() }
    }

    /// Adds steps to [`Store::take_spent`], but not to [`Store::work`].
    #[inline]
    pub fn count_spent(&self, steps: usize) {
        self.steps.local.set(self.steps.local.get().saturating_add(steps));
    }

    /// Adds steps to both [`Store::work`] and [`Store::take_spent`].
    #[inline]
    pub(crate) fn count_work(&self, steps: usize) {
        self.steps.charged.set(self.work().wrapping_add(steps));
    }

    /// Counts bytes that are copied, hashed or compared.
    #[inline]
    pub(crate) fn count_bytes(&self, bytes: usize) {
        self.count_work(bytes / BYTES_PER_STEP);
    }

    /// Counts the search for a key.
    #[inline]
    pub(crate) fn count_key(&self, key: &[u8]) {
        self.count_work(LOOKUP + key.len() / KEY_BYTES_PER_STEP);
    }

    /// Counts one pass over the arguments of a command.
    #[inline]
    pub(crate) fn count_args(&self, args: &[&[u8]]) {
        self.count_work(args.len() + args.iter().map(|arg| arg.len()).sum::<usize>() / BYTES_PER_STEP);
    }

    /// Adds the steps of a finished task to [`Store::work`] only: each of its slices has been counted as spent already.
    pub(crate) fn count_task(&self, steps: usize) {
        self.count_work(steps);
        self.steps.reported.set(self.steps.reported.get().wrapping_add(steps));
    }

    /// Takes [`Store::work`] back to an earlier reading, after an attempt that other replicas may not have made. The steps
    /// remain spent.
    pub(crate) fn discard_work_since(&self, reading: usize) {
        let steps = self.steps.charged.replace(reading).wrapping_sub(reading);
        self.steps.reported.set(self.steps.reported.get().wrapping_sub(steps));
    }
}
