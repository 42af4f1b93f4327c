//! The only place in this package that reads the time. Clippy rejects it everywhere else.
//!
//! Sans-I/O cores take [`Now`] as an argument, and the shells around them hold a [`Clock`].

use ringfort_wire::frame::clock::corrected_ms;
use rustix::time::{ClockId, Timespec, clock_gettime};

/// One reading of both clocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Now {
    /// Microseconds since the machine booted, for timers and leases. It never goes back and includes
    /// time in suspend, so a lease cannot outlive a suspend of the machine.
    pub boot_us: u64,
    /// Milliseconds since 1970 (`CLOCK_REALTIME`), which may jump in either direction. Expiry and log time go by
    /// [`ClusterTime`] instead.
    pub wall_ms: u64,
}

/// The time of day by the clocks of the majority, as far as a node knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterTime {
    /// How far it is ahead of [`Now::boot_us`]; `None` if the node goes by its own wall clock.
    pub offset_ms: Option<i64>,
    /// What it rests on.
    pub trust: Trust,
}

/// What a node's [`ClusterTime`] rests on, from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trust {
    /// The node has just started, and waits for the clocks of the others. None of its replicas leads.
    Unknown,
    /// It has waited in vain. Only a replica that is its group's sole voter leads.
    Alone,
    /// No majority has confirmed the time, or the feature level is too low to ask. No partition's time returns to it.
    Guessed,
    /// It is the time of the majority.
    Agreed,
}

impl ClusterTime {
    /// The node's own wall clock.
    pub const fn own(trust: Trust) -> Self {
        Self { offset_ms: None, trust }
    }

    /// The time at `now`, in ms since 1970.
    #[inline]
    pub fn ms(&self, now: Now) -> u64 {
        self.offset_ms.map_or(now.wall_ms, |offset_ms| corrected_ms(now.wall_ms, now.boot_us, offset_ms))
    }
}

/// A source of the current time.
pub trait Clock {
    /// Reads both clocks. This costs two vDSO calls (about 50 ns), so a turn reads it once and passes the value on.
    fn now(&self) -> Now;
}

/// The machine's real clocks.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Now {
        let wall_ms = scaled(clock_gettime(ClockId::Realtime), 1_000);
        Now { boot_us: boot_us(), wall_ms: wall_ms + crate::failpoint::limit("clock_ahead_ms", 0) }
    }
}

/// [`Now::boot_us`] alone, which costs half as much.
pub(crate) fn boot_us() -> u64 {
    scaled(crate::platform::time_since_boot(), 1_000_000)
}

/// The CPU time that the calling thread has used, in µs.
pub(crate) fn thread_cpu_us() -> u64 {
    scaled(clock_gettime(ClockId::ThreadCPUTime), 1_000_000)
}

/// Converts `time` to units of which a second has `per_second`. A negative time becomes zero.
fn scaled(time: Timespec, per_second: u64) -> u64 {
    let (Ok(seconds), Ok(nanos)) = (u64::try_from(time.tv_sec), u64::try_from(time.tv_nsec)) else {
        return 0;
    };
    seconds.saturating_mul(per_second).saturating_add(nanos / (1_000_000_000 / per_second))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn boot_time_never_goes_back() {
        let mut last = SystemClock.now();
        for _ in 0..10_000 {
            let now = SystemClock.now();
            assert!(last.boot_us <= now.boot_us);
            last = now;
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn both_clocks_have_their_units() {
        let uptime = std::fs::read_to_string("/proc/uptime").expect("linux has /proc/uptime");
        let uptime_s: f64 = uptime.split(' ').next().unwrap().parse().unwrap();
        let now = SystemClock.now();
        assert!((now.boot_us as f64 / 1e6 - uptime_s).abs() < 5.0, "{} against {uptime_s}", now.boot_us);
        let year_2020_ms = 1_577_836_800_000;
        let year_2200_ms = 7_258_118_400_000;
        assert!((year_2020_ms..year_2200_ms).contains(&now.wall_ms));
    }

    #[test]
    fn a_time_before_zero_is_zero() {
        assert_eq!(scaled(Timespec { tv_sec: -1, tv_nsec: 0 }, 1_000), 0);
        assert_eq!(scaled(Timespec { tv_sec: 2, tv_nsec: 3_500_000 }, 1_000), 2_003);
    }
}
