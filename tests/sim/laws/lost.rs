//! The invariants of a cache whose lost partitions restart empty.

use super::{CheckResult, require};

/// No replica may serve once a later incarnation of its partition has started anywhere.
///
/// # Errors
/// The incarnation `serving` has outlived the start of the incarnation `started`.
pub(crate) fn one_incarnation_serves(serving: u32, started: u32) -> CheckResult {
    require("a replacement outwaits the lease", serving >= started, || {
        format!("incarnation {serving} may still serve, and incarnation {started} has started")
    })
}

/// A read may miss, but returns no value that was overwritten or deleted before the read began.
///
/// `written_us` is the time by which the value was certainly written. `replaced_us` is the latest start of a write of the
/// key that had certainly taken effect when the read began.
///
/// # Errors
/// The read has returned an old value.
pub(crate) fn no_old_value(written_us: u64, replaced_us: u64) -> CheckResult {
    require("nobody reads an old value", written_us >= replaced_us, || {
        format!("the value was written by {written_us}, and replaced by a write from {replaced_us}")
    })
}

/// The fencing tokens of an incarnation begin above all that an earlier one could have issued, whatever the clocks did.
///
/// # Errors
/// The new tokens begin at the time `first_ms`, and the old ones had reached `reached_ms`.
pub(crate) fn tokens_outlast_a_loss(first_ms: u64, reached_ms: u64) -> CheckResult {
    require("tokens rise across a loss", first_ms > reached_ms, || {
        format!("the tokens begin at {first_ms}, and had reached {reached_ms}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_incarnation_or_value_is_a_violation() {
        assert!(one_incarnation_serves(2, 2).is_ok() && one_incarnation_serves(1, 2).is_err());
        assert!(no_old_value(5, 5).is_ok() && no_old_value(4, 5).is_err());
        assert!(tokens_outlast_a_loss(6, 5).is_ok() && tokens_outlast_a_loss(5, 5).is_err());
    }
}
