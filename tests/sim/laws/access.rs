//! The invariant of access leases.

use super::{CheckResult, require};

/// A process that has a lease follows every change of the users and functions that has been answered.
///
/// # Errors
/// The process may serve with the map of `epoch`, after the change of `answered_epoch`.
pub(crate) fn answered_change_holds(epoch: u64, answered_epoch: u64) -> CheckResult {
    require("an answered change holds everywhere", answered_epoch <= epoch, || {
        format!(
            "a process serves with the map of epoch {epoch}, and the change of {answered_epoch} is answered"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_map_is_a_violation() {
        assert!(answered_change_holds(7, 7).is_ok() && answered_change_holds(6, 7).is_err());
    }
}
