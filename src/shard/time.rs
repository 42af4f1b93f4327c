//! A partition's time, for the stamps of entries, for reads and for expiry alike.
//!
//! It is the wall clock, but never less than an entry's time plus nine tenths of what has passed since on CLOCK_BOOTTIME.
//! Log time cannot go back, so after a clock that was ahead it runs a tenth slow until the wall clock has caught up: keys go on
//! expiring, and a leap is made good in ten times its length.

use super::{Group, Machine};
use crate::clock::Now;

/// The least time that the entries seen so far allow.
#[derive(Debug)]
pub(super) struct Floor {
    /// Its value at the machine's boot. Counting from the last entry instead would lose a fraction of a millisecond with each,
    /// and stand still under load.
    at_boot_ms: i64,
}

impl Floor {
    pub(super) const NONE: Self = Self { at_boot_ms: i64::MIN };

    /// An entry with this time exists at `now`.
    #[inline]
    fn raise(&mut self, log_time_ms: u64, now: Now) {
        self.at_boot_ms = self.at_boot_ms.max(log_time_ms.cast_signed().saturating_sub(slow_ms(now)));
    }

    /// The partition's time, ms since 1970. `log_time_ms`: that of the last applied entry.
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
    /// Has the partition's time run on from the last applied entry. Followers do so too, for when they come to lead.
    pub(super) fn follow_time(&mut self, now: Now) {
        if let Machine::Partition(machine) = &self.machine {
            self.floor.raise(machine.log_time_ms(), now);
        }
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
