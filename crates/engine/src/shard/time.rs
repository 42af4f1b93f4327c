//! A partition's clock, used for entry timestamps, reads and expiry.
//!
//! It follows the [cluster's time](crate::worker::cluster_clock), but does not go back with it, because a key that has
//! expired would be alive again. So the partition's time is at least an entry's time plus 90 % of the CLOCK_BOOTTIME
//! elapsed since. Keys keep expiring after a small step back, which is absorbed in ten times its length.
//!
//! After a larger step of the majority's time, the partition *returns*. Its leader holds back the writes, deletes all that
//! has expired by the log time, and then logs a [`TimeReturn`](ringfort_wire::entry::OpKind::TimeReturn). No reply shows anything as expired that
//! has not expired by the log time, so nothing comes back.

use super::machine::PartitionMachine;
use super::{Context, Machine};
use crate::clock::{Now, Trust};
use ringfort_wire::frame::clock::AHEAD_MS_MAX;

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

    /// The later of `time_ms` and the bound, in ms since 1970.
    #[inline]
    fn max(&self, time_ms: u64, now: Now) -> u64 {
        self.at_boot_ms.wrapping_add(slow_ms(now)).max(time_ms.cast_signed()).cast_unsigned()
    }
}

/// Nine tenths of the time since boot, without a division: 59 / 2^16 is 0.0009003.
#[inline]
fn slow_ms(now: Now) -> i64 {
    (now.boot_us.wrapping_mul(59) >> 16).cast_signed()
}

impl Context {
    /// Whether the node knows the time well enough for this replica to lead. One that needs no other node to be elected must
    /// in the end trust its own clock.
    pub(super) fn knows_time(&self) -> bool {
        self.cluster_time.trust > Trust::Alone
            || self.cluster_time.trust == Trust::Alone && self.raft.is_singleton()
    }

    /// The time of the last applied entry, in ms since 1970; 0 for the meta group.
    #[inline]
    pub(super) fn log_time_ms(&self) -> u64 {
        self.partition().map_or(0, PartitionMachine::log_time_ms)
    }

    /// The partition's time in ms since 1970.
    #[inline]
    pub(super) fn time_ms(&self, now: Now) -> u64 {
        self.floor.max(self.cluster_time.ms(now), now).max(self.log_time_ms())
    }

    /// Advances the time floor to the last applied entry, or starts a return. Followers do the former too, in case they become
    /// leader.
    pub(super) fn follow_time(&mut self, now: Now) {
        if !self.is_time_ahead(now) {
            self.floor.raise(self.log_time_ms(), now);
        } else if self.raft.is_leader() && self.writes.queue.is_empty() {
            self.writes.queue.start_batch();
        }
    }

    /// The time of an entry that is proposed now.
    #[inline]
    pub(super) fn stamp(&mut self, now: Now) -> u64 {
        // An entry may follow a return that is not applied yet, and would take the log time ahead again.
        if matches!(self.machine, Machine::Meta(_)) || self.is_time_ahead(now) {
            return self.cluster_time.ms(now);
        }
        let time_ms = self.time_ms(now);
        self.floor.raise(time_ms, now);
        time_ms
    }

    /// Whether the partition's time must return, or a new leader's log may hold a return that it has not applied.
    #[inline]
    pub(super) fn is_time_ahead(&self, now: Now) -> bool {
        self.time_ms(now) > self.cluster_time.ms(now) + AHEAD_MS_MAX
            && matches!(self.machine, Machine::Partition(_))
            && (self.cluster_time.trust == Trust::Agreed || !self.raft.is_own_term_applied())
    }

    /// Whether the read that has just been executed at `read_ms` treats something as expired that only a later entry
    /// would. Its reply must wait for that entry, or a slower clock could bring the key back.
    #[inline]
    pub(super) fn has_hidden_unlogged_expiry(&self, read_ms: u64) -> bool {
        self.store().is_some_and(|store| store.take_hid_expiry()) && read_ms > self.log_time_ms()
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
                last_ms = floor.max(at(us).wall_ms, at(us)).max(last_ms);
                floor.raise(last_ms, at(us));
                let ahead_ms = last_ms - at(us).wall_ms;
                assert!(ahead_ms.abs_diff(1_000_u64.saturating_sub(us / 10_000)) <= 5, "{ahead_ms} at {us}");
            }
        }
    }
}
