//! The clock of leases.

use rustix::time::Timespec;

/// The time since the machine booted. Leases need a clock that never goes back, and that runs while the machine sleeps.
#[cfg(target_os = "linux")]
#[inline]
pub fn time_since_boot() -> Timespec {
    rustix::time::clock_gettime(rustix::time::ClockId::Boottime)
}

/// The time since the machine booted, for leases. On macOS the clock of `Instant` stops during sleep, and `CLOCK_MONOTONIC`
/// follows the time of day and can go back. POSIX has no suitable clock, so each further system needs its own form.
#[cfg(target_os = "macos")]
pub fn time_since_boot() -> Timespec {
    let clock = nix::time::ClockId::from_raw(nix::libc::CLOCK_MONOTONIC_RAW);
    let time = clock.now().expect("every macOS that Rust supports has this clock");
    Timespec { tv_sec: time.tv_sec(), tv_nsec: time.tv_nsec() }
}
