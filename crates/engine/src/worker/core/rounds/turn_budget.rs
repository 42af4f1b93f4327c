//! Bounds what one turn proposes and applies, so that heartbeats and small requests do not wait for large values.

use crate::clock::{Clock, Now};
use crate::shard::limits::Limits;

/// The budget of all groups for applying entries in one turn, in slices. It is four times that of one group.
const APPLIED_SLICES_MAX: usize = 256;
/// The clock is read after a group has applied this many slices. Ordinary entries take fewer.
const TIMED_SLICES: usize = 8;
/// The length of a turn from which such a group is the last that applies. Steps miss the cost of fresh memory.
const TURN_US_MAX: u64 = 5_000;
/// The length of a turn from which it begins no other kind of long work either. One command can take that long.
const OVERRUN_US: u64 = 30_000;
/// The budget for large proposals. It is in bytes, because their cost comes only with the round's write to the log.
const PROPOSED_BYTES_MAX: usize = 4 << 20;

/// What the current turn has spent.
#[derive(Debug, Default)]
pub(super) struct TurnBudget {
    started_us: u64,
    applied_steps: usize,
    proposed_bytes: usize,
}

impl TurnBudget {
    #[inline]
    pub(super) fn starting_at(now: Now) -> Self {
        Self { started_us: now.boot_us, ..Self::default() }
    }

    /// Whether a group may propose its `queued_bytes` in this turn. Counts them.
    #[inline]
    pub(super) fn admits_proposal(&mut self, queued_bytes: usize) -> bool {
        self.proposed_bytes += queued_bytes;
        self.proposed_bytes - queued_bytes < PROPOSED_BYTES_MAX
    }

    /// Counts the steps in which one group has applied entries.
    #[inline]
    pub(super) fn count_applied(&mut self, steps: usize, limits: &Limits, clock: &dyn Clock) {
        let is_late =
            limits.turn_steps < steps / TIMED_SLICES && self.started_us + TURN_US_MAX < clock.now().boot_us;
        self.applied_steps = if is_late { usize::MAX } else { self.applied_steps.saturating_add(steps) };
    }

    /// Spends the rest of the budget if the turn is far too long at `now`, and returns whether it is.
    pub(super) fn end_if_overrun(&mut self, now: Now) -> bool {
        let is_overrun = self.started_us + OVERRUN_US < now.boot_us;
        if is_overrun {
            self.applied_steps = usize::MAX;
        }
        is_overrun
    }

    /// Whether another group may apply entries in this turn.
    #[inline]
    pub(super) fn admits_applying(&self, limits: &Limits) -> bool {
        self.applied_steps / APPLIED_SLICES_MAX <= limits.turn_steps
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::core::tests::Still;

    #[test]
    fn only_heavy_work_in_a_long_turn_ends_applying() {
        for (steps, took_us, goes_on) in [(100, 9_000, true), (50_000, 4_000, true), (50_000, 9_000, false)] {
            let mut budget =
                TurnBudget::starting_at(Now { boot_us: Still.now().boot_us - took_us, wall_ms: 0 });
            budget.count_applied(steps, &Limits::USUAL, &Still);
            assert_eq!(budget.admits_applying(&Limits::USUAL), goes_on);
        }
    }

    #[test]
    fn a_turn_proposes_one_value_of_any_size() {
        let mut budget = TurnBudget::default();
        assert!(budget.admits_proposal(32 << 20) && !budget.admits_proposal(1 << 20));
    }
}
