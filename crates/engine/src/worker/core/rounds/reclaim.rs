//! The share of a worker's time that frees garbage and defragments its replicas.
//!
//! Every 100 ms in which any replica is awake, the worker asks each for such work. While some remains, it spends one slice in each tick: a tenth of
//! its time. The replicas take turns, so that a large flush does not hold up the others. While the node's memory is short, the
//! worker asks at every tick, and its slices are longer.

use super::Rounds;
use crate::clock::Clock;
use crate::shard::Group;
use crate::worker::core::Context;

/// The length of a slice, which commands wait for.
const SLICE_US: u64 = 1000;
/// The length of a slice while memory is short. Writes may then be waiting for its result.
const SHORT_SLICE_US: u64 = 4000;
/// The steps of a slice at most, because a simulated clock stands still during a turn.
const SLICE_STEPS_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct ReclaimSchedule {
    is_due: bool,
    /// The group with which the next slice starts; `None` if the last one has finished all work.
    next: Option<u16>,
    is_memory_short: bool,
    /// The node's count of relocations when this worker last started one.
    relocations: u64,
}

impl ReclaimSchedule {
    fn tick(&mut self, looks_for_work: bool) {
        self.is_due |= looks_for_work || self.next.is_some();
    }

    /// Calls `step` for each group below `end` until it returns `false`. Returns whether the slice has ended before that.
    fn run_slice(&mut self, end: u16, clock: &dyn Clock, mut step: impl FnMut(u16) -> bool) -> bool {
        self.is_due = false;
        let first = self.next.take().unwrap_or(0);
        let slice_us = if self.is_memory_short { SHORT_SLICE_US } else { SLICE_US };
        let mut started_us = None;
        let mut steps = 0;
        for id in (first..end).chain(0..first) {
            while step(id) {
                steps += 1;
                let now_us = clock.now().boot_us;
                if steps == SLICE_STEPS_MAX || now_us >= *started_us.get_or_insert(now_us) + slice_us {
                    self.next = Some(id + 1);
                    return true;
                }
            }
        }
        false
    }
}

impl Rounds {
    /// Makes a slice due if the last one has left work, or if it is time to look for new work.
    pub(crate) fn tick_reclaim(&mut self, cx: &mut Context, looks_for_work: bool) {
        let resident = &cx.shared.memory.resident;
        let relocations = resident.relocations();
        if std::mem::replace(&mut self.reclaim.relocations, relocations) != relocations {
            cx.groups.iter_mut().for_each(Group::start_relocation);
        }
        self.reclaim.is_memory_short = resident.is_short();
        self.reclaim.tick(looks_for_work || self.reclaim.is_memory_short);
    }

    /// Runs a slice if one is due.
    #[inline]
    pub(crate) fn reclaim(&mut self, cx: &mut Context, clock: &dyn Clock) {
        if self.reclaim.is_due {
            self.reclaim_slice(cx, clock);
        }
    }

    #[cold]
    fn reclaim_slice(&mut self, cx: &mut Context, clock: &dyn Clock) {
        let end = cx.groups.iter().last().map_or(0, |group| group.id().0 + 1);
        let step = |id| cx.groups.get_without_waking(id).is_some_and(Group::reclaim);
        if self.reclaim.run_slice(end, clock, step) {
            // An idle worker would wake for only one tick in ten.
            cx.time.mark_active();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::Now;
    use std::cell::Cell;

    struct Manual(Cell<u64>);

    impl Clock for Manual {
        fn now(&self) -> Now {
            Now { boot_us: self.0.get(), wall_ms: 0 }
        }
    }

    #[test]
    fn groups_take_turns_in_short_slices_until_no_work_remains() {
        let clock = Manual(Cell::new(0));
        let mut schedule = ReclaimSchedule::default();
        let mut work = [25, 0, 12];
        let mut left = Vec::new();
        schedule.tick(true);
        while schedule.is_due {
            schedule.run_slice(3, &clock, |id| {
                let steps = &mut work[usize::from(id)];
                let taken = u64::from(*steps != 0);
                *steps -= taken;
                clock.0.update(|us| us + taken * SLICE_US / 10);
                taken != 0
            });
            assert!(!schedule.is_due, "a tick has one slice");
            left.push(work);
            schedule.tick(false);
        }
        assert_eq!(left, [[14, 0, 12], [14, 0, 1], [3, 0, 1], [0, 0, 0]]);
        assert!(schedule.run_slice(3, &clock, |_| true), "a slice ends though the clock stands still");
    }
}
