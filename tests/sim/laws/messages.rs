//! The invariants of the messages of scripts and transactions.

use super::{CheckResult, require};

/// A subscriber gets the messages of the runs that write a common key in the order in which those took effect.
///
/// `write` counts the writes of `key` up to the run whose message has arrived, and `last_write` up to the one before it.
///
/// # Errors
/// The message has come after that of a later run.
pub(crate) fn commit_order(key: &str, last_write: u64, write: u64) -> CheckResult {
    require("messages follow the order of the commits", last_write <= write, || {
        format!("the message of write {write} of {key} comes after that of write {last_write}")
    })
}

/// A subscriber that is still connected has got the message of every run since its subscription.
///
/// `writes` is the number of those runs that have written `key`, and `received` counts the ones whose message has arrived.
///
/// # Errors
/// A message is missing.
pub(crate) fn no_unnoticed_loss(key: &str, writes: u64, received: u64) -> CheckResult {
    require("a subscriber that misses a message is disconnected", received >= writes, || {
        format!("it has the messages of {received} of the {writes} writes of {key}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_behind_that_of_a_later_write_is_a_violation() {
        assert!(commit_order("k", 2, 2).is_ok() && commit_order("k", 2, 4).is_ok());
        assert!(commit_order("k", 2, 1).is_err());
    }

    #[test]
    fn a_missing_message_is_a_violation() {
        assert!(no_unnoticed_loss("k", 2, 2).is_ok() && no_unnoticed_loss("k", 2, 1).is_err());
    }
}
