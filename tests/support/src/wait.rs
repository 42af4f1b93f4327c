//! Waiting on conditions, with a deadline.

use std::time::{Duration, Instant};

/// How long a test waits at least. It allows for a very busy machine, and a test that passes does not pay for it.
pub const DEADLINE: Duration = Duration::from_secs(120);
/// Shortest pause between two checks of a condition.
const POLL_MIN: Duration = Duration::from_millis(10);
/// Longest pause. Many checks start a process, so a long wait would otherwise keep a core busy.
const POLL_MAX: Duration = Duration::from_millis(200);

/// Whether `RINGFORT_LONG_TESTS` is set, as before a release. Tests then run at full length, with the product's own
/// timers and with upper bounds on real time, so they need a quiet machine.
pub fn is_long_run() -> bool {
    std::env::var_os("RINGFORT_LONG_TESTS").is_some()
}

/// Returns the time to allow for what takes at most `limit` on a quiet machine. Only a long run enforces `limit`.
pub fn allowed(limit: Duration) -> Duration {
    if is_long_run() { limit } else { DEADLINE.max(4 * limit) }
}

/// Returns the current time. Clippy forbids `Instant::now` elsewhere.
#[expect(clippy::disallowed_methods, reason = "a shell: deadlines of real processes")]
pub fn now() -> Instant {
    Instant::now()
}

/// Calls `probe` until it returns `Ok`, and returns that value.
///
/// # Panics
/// `probe` did not succeed within the time [`allowed`] for `limit`. The message contains `what` and the last error.
#[track_caller]
#[expect(
    clippy::disallowed_methods,
    reason = "the one wait of these tests: between two looks at a condition"
)]
pub fn eventually<T>(what: &str, limit: Duration, mut probe: impl FnMut() -> Result<T, String>) -> T {
    let limit = allowed(limit);
    let start = now();
    loop {
        match probe() {
            Ok(value) => return value,
            Err(why) => assert!(start.elapsed() < limit, "{what}: not within {limit:?}; last: {why}"),
        }
        std::thread::sleep((start.elapsed() / 10).clamp(POLL_MIN, POLL_MAX));
    }
}
