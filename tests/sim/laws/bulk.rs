//! The invariants of large entries and catch-up.

use super::{CheckResult, require};

/// Without faults no term changes, whatever the values' sizes or a follower's lag. Takes each group's term at two moments.
///
/// # Errors
/// A group has had an election in between.
pub(crate) fn steady_terms(before: &[u64], now: &[u64]) -> CheckResult {
    require("bulk causes no election", before == now, || format!("the terms went from {before:?} to {now:?}"))
}

/// The frames of bulk that a link has in flight, oldest first, exceed its window by at most the last one.
///
/// # Errors
/// A frame was built although the window was full.
pub(crate) fn within_window(frame_bytes: &[usize], window: usize) -> CheckResult {
    let bytes: usize = frame_bytes.iter().rev().skip(1).sum();
    require("bulk stays within its window", bytes < window, || {
        format!("a frame follows {bytes} bytes in a window of {window}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_term_or_a_frame_behind_a_full_window_is_a_violation() {
        assert!(steady_terms(&[3, 4], &[3, 4]).is_ok() && steady_terms(&[3, 4], &[3, 5]).is_err());
        assert!(within_window(&[9, 100], 10).is_ok() && within_window(&[9, 1, 1], 10).is_err());
    }
}
