//! The invariant of reads on a node's proxy port.

use super::{CheckResult, require};
use ringfort_wire::GroupId;

/// A replica that answers a read has applied every entry that was committed when the read arrived.
///
/// # Errors
/// The replica has answered from an older state.
pub(crate) fn current_read(group: GroupId, applied: u64, committed_at_arrival: u64) -> CheckResult {
    require(
        "a read sees all that was committed before it (Ongaro's thesis, 6.4)",
        committed_at_arrival <= applied,
        || format!("{group} answers at index {applied}, after {committed_at_arrival} was committed"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_of_an_older_state_is_a_violation() {
        assert!(current_read(GroupId(1), 7, 7).is_ok());
        assert!(current_read(GroupId(1), 6, 7).is_err());
    }
}
