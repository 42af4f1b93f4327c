//! One bound on the memory of all scripts of a worker.
//!
//! `script-bytes` limits each run, so one bad script that is called in many partitions would take that much in each of them.
//! Ending a run early would make replicas differ, but a pause changes no outcome. So the worker schedules by the bytes of all
//! suspended runs except the oldest:
//!
//! | those bytes | effect |
//! | --- | --- |
//! | above a quarter of `script-bytes` | only the oldest run gets slices |
//! | above `script-bytes` | no new run starts from the log either |
//!
//! A worker then holds about twice the setting, and up to three times while the oldest run has garbage or free slots above its
//! limit. The oldest run waits for nobody, so all runs end.

use crate::shard::Group;
use crate::shard::machine::script::Running;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

/// The suspended runs of one worker.
#[derive(Debug, Default)]
pub(super) struct ScriptMemory {
    /// Oldest first. A run that has ended stays here until the next call of [`Self::update`].
    runs: Vec<Suspended>,
    /// Bytes of all runs except the oldest.
    younger_bytes: usize,
    /// The setting `script-bytes`, as the partition of the newest run has it.
    bytes_max: usize,
}

#[derive(Debug)]
struct Suspended {
    group: u16,
    run: Weak<Running>,
}

impl ScriptMemory {
    /// Adds the suspended run of a group, if it has a new one.
    pub(super) fn add(&mut self, group: &Group) {
        let Some(run) = group.running_script().as_ref().map(Arc::downgrade) else { return };
        if !self.runs.iter().any(|known| known.run.ptr_eq(&run)) {
            self.bytes_max = group.script_bytes_max();
            self.runs.push(Suspended { group: group.id().0, run });
        }
    }

    /// Forgets the runs that have ended, and sums the bytes of the others.
    #[inline]
    pub(super) fn update(&mut self) {
        if !self.runs.is_empty() {
            self.runs.retain(|known| known.run.strong_count() > 0);
            let younger = self.runs.iter().skip(1).filter_map(|known| known.run.upgrade());
            self.younger_bytes = younger.map(|run| run.bytes.load(Relaxed)).sum();
        }
    }

    /// Whether a script of the log may start.
    #[inline]
    pub(super) fn admits_new_runs(&self) -> bool {
        self.younger_bytes <= self.bytes_max
    }

    /// Whether a group must do without a slice until older runs have ended.
    pub(super) fn pauses(&self, group: &Group) -> bool {
        if self.younger_bytes <= self.bytes_max / 4 {
            return false;
        }
        self.runs.iter().skip(1).any(|known| known.group == group.id().0)
            || group.waits_to_start_script() && !self.admits_new_runs()
    }
}
