//! A partition's clock, used for entry timestamps, reads and expiry.
//!
//! Log time must never go back, but the wall clock can. So the partition's time is the wall clock, but at least an
//! entry's time plus 90 % of the CLOCK_BOOTTIME elapsed since. After a clock that was ahead, it runs 10 % slow until
//! the wall clock catches up. Keys keep expiring meanwhile, and a jump is absorbed in ten times its length.

use super::{Group, Machine};
use crate::clock::Now;

/// The lower bound on the partition's time that follows from the entries seen so far.
#[derive(Debug)]
pub(super) struct Floor {
    /// The bound, extrapolated back to system boot. Counting from the last entry instead would lose a fraction of a
    /// millisecond per entry, and stand still under load.
    at_boot_ms: i64,
}

impl Floor {
    pub(super) const NONE: Self = Self { at_boot_ms: i64::MIN };

    /// Raises the bound, given that an entry stamped `log_time_ms` exists at `now`.
    #[inline]
    fn raise(&mut self, log_time_ms: u64, now: Now) {
        self.at_boot_ms = self.at_boot_ms.max(log_time_ms.cast_signed().saturating_sub(slow_ms(now)));
    }

    /// The partition's time in ms since 1970. `log_time_ms` is the time of the last applied entry.
    #[inline]
    pub(super) fn time_ms(&self, log_time_ms: u64, now: Now) -> u64 {
        let floor_ms = self.at_boot_ms.wrapping_add(slow_ms(now));
        floor_ms.max(now.wall_ms.cast_signed()).cast_unsigned().max(log_time_ms)
    }
}

/// Nine tenths of the time since boot, without a division: 59 / 2^16 is 0.0009003.
#[inline]
fn slow_ms(now: Now) -> i64 {
    (now.boot_us.wrapping_mul(59) >> 16).cast_signed()
}

impl Group {
    /// Advances the time floor to the last applied entry. Followers do this too, in case they become leader.
    pub(super) fn follow_time(&mut self, now: Now) {
        if let Machine::Partition(machine) = &self.machine {
            self.floor.raise(machine.log_time_ms(), now);
        }
    }

    /// The partition's time in ms since 1970.
    #[inline]
    pub(crate) fn time_ms(&self, now: Now) -> u64 {
        let Machine::Partition(machine) = &self.machine else { return now.wall_ms };
        self.floor.time_ms(machine.log_time_ms(), now)
    }

    /// The time of an entry that is proposed now.
    #[inline]
    pub(super) fn stamp(&mut self, now: Now) -> u64 {
        let Machine::Partition(machine) = &self.machine else { return now.wall_ms };
        let time_ms = self.floor.time_ms(machine.log_time_ms(), now);
        self.floor.raise(time_ms, now);
        time_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leap_is_made_good_in_ten_times_its_length_however_often_entries_come() {
        let at = |us: u64| Now { boot_us: 5_000_000 + us, wall_ms: 1_000_000 + us / 1000 };
        for every_us in [100, 1_000, 1_000_000] {
            let (mut floor, mut last_ms) = (Floor::NONE, at(0).wall_ms + 1_000);
            for us in (0..=12_000_000).step_by(every_us) {
                last_ms = floor.time_ms(last_ms, at(us));
                floor.raise(last_ms, at(us));
                let ahead_ms = last_ms - at(us).wall_ms;
                assert!(ahead_ms.abs_diff(1_000_u64.saturating_sub(us / 10_000)) <= 5, "{ahead_ms} at {us}");
            }
        }
    }
}
