//! Remembers that a script has held slots for long, and then met a limit.
//!
//! A client may repeat such a script at once, through any proxy, with another text or other keys. So scripts are recognized by
//! what they hold, and for a while get only a small part of the time. A change of the limits ends that.

use ringfort_ordered::OrderedSet;
use ringfort_wire::distributed::Announcement;
use std::collections::VecDeque;

/// Slots in the whole cluster from which a script is *wide*. All wide scripts count as the same.
const WIDE_SLOTS: u16 = 128;
/// The time limit, divided by this, is what a recognized script gets.
const TIME_DIVISOR: u64 = 64;
/// Duration from which a failed script is remembered, unless the time limit is lower.
const LONG_MS: u64 = 1000;
/// How long a first failure is remembered. Each one that soon follows makes that four times as long.
const FIRST_PERIOD_MS: u64 = 60_000;
const PERIOD_MS_MAX: u64 = 16 * FIRST_PERIOD_MS;
/// Most failures that a partition remembers. The oldest is dropped.
const FAILURES_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Exhausted(VecDeque<Failure>);

#[derive(Debug)]
struct Failure {
    script: Announcement,
    /// The slots that it held in this partition.
    slots: OrderedSet<u16>,
    at_ms: u64,
    period_ms: u64,
}

impl Exhausted {
    /// Whether a script that holds `slots` of this partition has used up its time.
    pub(super) fn must_stop(&self, script: &Announcement, slots: &OrderedSet<u16>, now_ms: u64) -> bool {
        let mut recent = self.0.iter().filter(|failure| now_ms < failure.at_ms + failure.period_ms);
        script.age_ms >= script.time_limit_ms / TIME_DIVISOR
            && recent.any(|failure| failure.is_like(script, slots))
    }

    /// Records that a script has met a limit.
    pub(super) fn insert(&mut self, script: Announcement, slots: OrderedSet<u16>, now_ms: u64) {
        if script.kind.is_none() || script.age_ms < LONG_MS.min(script.time_limit_ms) {
            return;
        }
        self.0.retain(|failure| now_ms < failure.at_ms + 2 * failure.period_ms + script.age_ms);
        let earlier = self.0.iter().filter(|failure| failure.is_like(&script, &slots));
        let period_ms = earlier.map(|failure| PERIOD_MS_MAX.min(4 * failure.period_ms)).max();
        self.0.truncate(FAILURES_MAX - 1);
        self.0.push_front(Failure {
            script,
            slots,
            at_ms: now_ms,
            period_ms: period_ms.unwrap_or(FIRST_PERIOD_MS),
        });
    }
}

impl Failure {
    fn is_like(&self, script: &Announcement, slots: &OrderedSet<u16>) -> bool {
        let has_same_limits =
            script.time_limit_ms == self.script.time_limit_ms && script.units == self.script.units;
        let is_wide = script.slots >= WIDE_SLOTS;
        script.kind.is_some()
            && has_same_limits
            && is_wide == (self.script.slots >= WIDE_SLOTS)
            && (is_wide || !self.slots.is_disjoint(slots))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::machine::distributed::testing::{HOME, attempt};
    use ringfort_wire::distributed::ExecutionState;
    use ringfort_wire::working::Overdue;

    fn script(slots: u16, age_ms: u64) -> Announcement {
        Announcement {
            transaction: attempt(1),
            attempt: attempt(1),
            home: HOME,
            state: ExecutionState::Running,
            kind: Some(Overdue::Script),
            slots,
            age_ms,
            time_limit_ms: 30_000,
            units: 1,
            name: age_ms.to_string(),
            client: String::new(),
        }
    }

    #[test]
    fn scripts_are_recognized_by_their_slots_for_growing_periods() {
        let (mut exhausted, own, other) =
            (Exhausted::default(), OrderedSet::from([1]), OrderedSet::from([2]));
        exhausted.insert(script(2, 30_000), own.clone(), 0);
        assert!(exhausted.must_stop(&script(3, 500), &own, 1));
        exhausted.insert(script(16_384, 30_000), own.clone(), 0);
        let wide = script(WIDE_SLOTS, 500);
        assert!(exhausted.must_stop(&wide, &other, 1));
        for spared in [
            script(2, 500),
            script(WIDE_SLOTS, 250),
            Announcement { kind: None, ..wide.clone() },
            Announcement { units: 2, ..wide.clone() },
        ] {
            assert!(!exhausted.must_stop(&spared, &other, 1), "{spared:?}");
        }
        assert!(!exhausted.must_stop(&wide, &other, FIRST_PERIOD_MS));
        exhausted.insert(script(16_384, 30_000), own, 90_000);
        assert!(exhausted.must_stop(&wide, &other, 90_000 + 3 * FIRST_PERIOD_MS));
    }
}
