//! The invariants of a cluster with wrong clocks. All times are in ms since 1970.

use super::{CheckResult, require};

/// How far a partition's time may be from the right one: the uncertainty of a reading, and a step that needs no return.
const ERROR_MS_MAX: u64 = 1_000;

/// While a majority of the clocks is right, no entry has a time that has yet to come. So no key or lock ends early.
///
/// # Errors
/// The log time is ahead.
pub(crate) fn no_early_expiry(log_time_ms: u64, right_ms: u64) -> CheckResult {
    require("one wrong clock ends no key early", log_time_ms <= right_ms + ERROR_MS_MAX, || {
        format!("the log time is {} ms ahead", log_time_ms - right_ms)
    })
}

/// A leader goes by the right time if a majority of the clocks has always had it, or all have had it for some seconds.
///
/// # Errors
/// The leader's `time_ms` is more than `ERROR_MS_MAX` ahead of `right_ms`, or behind it.
pub(crate) fn right_time(time_ms: u64, right_ms: u64) -> CheckResult {
    require("a leader has the time of the majority", time_ms.abs_diff(right_ms) <= ERROR_MS_MAX, || {
        format!("it has {time_ms} at {right_ms}")
    })
}

/// Beside a fit majority, a node whose clock stays wrong leads nothing after 3 s.
///
/// # Errors
/// It still leads, or leads again.
pub(crate) fn wrong_clock_leads_nothing(wrong_for_us: u64, led_groups: usize) -> CheckResult {
    require("a node with a wrong clock leads nothing", wrong_for_us < 3_000_000 || led_groups == 0, || {
        format!("it leads {led_groups} groups after {wrong_for_us} µs")
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::refuses;
    use super::*;

    #[test]
    fn a_time_that_is_off_or_a_wrong_clock_that_leads_is_a_violation() {
        refuses(no_early_expiry(0, 5_000), &[no_early_expiry(6_001, 5_000)]);
        refuses(right_time(6_000, 5_000), &[right_time(6_001, 5_000), right_time(3_999, 5_000)]);
        refuses(wrong_clock_leads_nothing(2_999_999, 1), &[wrong_clock_leads_nothing(3_000_000, 1)]);
    }
}
