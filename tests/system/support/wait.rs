//! Waiting on conditions, with a deadline.

use std::time::{Duration, Instant};

/// Pause between two checks of a condition.
const POLL: Duration = Duration::from_millis(10);

/// Returns the current time. Clippy forbids `Instant::now` elsewhere.
#[expect(clippy::disallowed_methods, reason = "a shell: deadlines of real processes")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Calls `probe` until it returns `Ok`, and returns that value.
///
/// # Panics
/// `probe` did not succeed within `limit`. The message contains `what` and the last error.
#[track_caller]
#[expect(
    clippy::disallowed_methods,
    reason = "the one wait of these tests: between two looks at a condition"
)]
pub(crate) fn eventually<T>(what: &str, limit: Duration, mut probe: impl FnMut() -> Result<T, String>) -> T {
    let deadline = now() + limit;
    loop {
        match probe() {
            Ok(value) => return value,
            Err(why) => assert!(now() < deadline, "{what}: not within {limit:?}; last: {why}"),
        }
        std::thread::sleep(POLL);
    }
}
