//! Sums the time that a worker has lost, decides whether that makes it slow, and remembers it.

use crate::shard::raft::TICK_MS;
use crate::worker::node_health::SlowReason;
use std::collections::VecDeque;

/// The time over which losses are summed.
const WINDOW_US: u64 = 3_000_000;
/// A worker that loses a tenth of the window is slow.
const SLOW_US: u64 = WINDOW_US / 10;
/// A worker that loses half as much is not calm. Nodes under the same conditions rarely differ by more.
const LOSING_US: u64 = SLOW_US / 2;
/// How long a worker is known to lose time before it becomes slow. If the other nodes have stalled at the same moment, their
/// reports arrive meanwhile, and the leaders stay.
const NOTICE_TICKS: u64 = 150 / TICK_MS;
/// The calm time after which a worker is fit again. It doubles at each relapse.
const RECOVERY_US: u64 = 30_000_000;
/// The longest such time. A worker that stays fit for as long starts again with the shortest.
const RECOVERY_US_MAX: u64 = 600_000_000;

#[derive(Debug, Default)]
pub(super) struct LostTime {
    /// The losses within the window, oldest first. Each tick adds at most three.
    losses: VecDeque<Loss>,
    /// The ends and lengths of the long turns within the window, µs. They are work, and no loss.
    long_turns: VecDeque<(u64, u64)>,
    /// Ticks for which the worker has been losing time.
    losing_ticks: u64,
    reason: Option<SlowReason>,
    /// The calm time that the current or last recovery needs.
    recovery_us: u64,
    /// When that recovery ends or ended.
    fit_at_us: u64,
}

#[derive(Debug)]
struct Loss {
    at_us: u64,
    reason: SlowReason,
    us: u64,
}

impl LostTime {
    pub(super) fn add(&mut self, reason: SlowReason, us: u64, at_us: u64) {
        if us > 0 {
            self.losses.push_back(Loss { at_us, reason, us });
        }
    }

    pub(super) fn add_long_turn(&mut self, us: u64, at_us: u64) {
        self.long_turns.push_back((at_us, us));
    }

    /// Why the worker is slow; `None` if it is not.
    pub(super) fn reason(&self) -> Option<SlowReason> {
        self.reason
    }

    fn is_losing(&self) -> bool {
        self.losing_ticks > 0
    }

    /// Whether the clients of a slow node would be better off on this worker.
    pub(super) fn is_calm(&self) -> bool {
        !self.is_losing() && self.long_turns.iter().map(|(_, us)| us).sum::<u64>() < SLOW_US
    }

    /// Whether the worker has been losing time for so long that the other nodes have reported the same losses, if they have any.
    pub(super) fn keeps_losing(&self) -> bool {
        self.losing_ticks > NOTICE_TICKS
    }

    /// Judges the losses. Call it whenever `ticks` have been counted.
    pub(super) fn update(&mut self, ticks: u64, now_us: u64) {
        while self.losses.front().is_some_and(|loss| loss.at_us + WINDOW_US < now_us) {
            self.losses.pop_front();
        }
        self.long_turns.retain(|(at_us, _)| now_us <= at_us + WINDOW_US);
        let lost_us: u64 = self.losses.iter().map(|loss| loss.us).sum();
        self.losing_ticks = match self.losing_ticks {
            _ if lost_us < LOSING_US => 0,
            // The ticks before the first loss do not count.
            0 => 1,
            before => before + ticks,
        };
        if lost_us >= SLOW_US && self.keeps_losing() {
            self.become_slow(lost_us, now_us);
        }
        if self.reason.is_none() {
            return;
        }
        if let Some(last) = self.losses.back().filter(|_| self.is_losing()) {
            self.fit_at_us = last.at_us + self.recovery_us;
        } else if now_us >= self.fit_at_us {
            self.reason = None;
            ringfort_net::cluster_event!(INFO, Unfit, "this node is no longer slow");
        }
    }

    fn become_slow(&mut self, lost_us: u64, now_us: u64) {
        let lost_to = |reason: &SlowReason| -> u64 {
            self.losses.iter().filter(|loss| loss.reason == *reason).map(|loss| loss.us).sum()
        };
        let reason = SlowReason::ALL.into_iter().max_by_key(lost_to);
        if std::mem::replace(&mut self.reason, reason).is_none() {
            let is_relapse = now_us < self.fit_at_us + RECOVERY_US_MAX;
            let doubled_us = (2 * self.recovery_us).clamp(RECOVERY_US, RECOVERY_US_MAX);
            self.recovery_us = if is_relapse { doubled_us } else { RECOVERY_US };
            let reason = reason.map_or("", SlowReason::as_str);
            ringfort_net::cluster_event!(
                WARN,
                Unfit,
                format!(
                    "this node is slow: it waits for its {reason}, and fitter nodes lead until it recovers"
                ),
                reason,
                lost_ms = lost_us / 1000,
                recovery_s = self.recovery_us / 1_000_000
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_relapse_doubles_the_recovery_until_ten_fit_minutes_have_passed() {
        let (mut lost, mut now_us) = (LostTime::default(), 0);
        let recoveries_s = [1, 1, 1, 1, 1, 1, 599, 601].map(|fit_s| {
            now_us += fit_s * 1_000_000;
            let stalled_us = now_us;
            lost.add(SlowReason::Cpu, SLOW_US, now_us);
            (0..=NOTICE_TICKS).for_each(|_| lost.update(1, now_us));
            while lost.reason().is_some() {
                now_us += 1_000_000;
                lost.update(1, now_us);
            }
            (now_us - stalled_us) / 1_000_000
        });
        assert_eq!(recoveries_s, [30, 60, 120, 240, 480, 600, 600, 30]);
    }
}
