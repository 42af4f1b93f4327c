//! The invariant of writes that the leader alone has acknowledged.

use super::{CheckResult, require};

/// Why a command must see a write that was acknowledged before it was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Assurance {
    /// No other replica has led since the write was sent.
    LeaderLives,
    /// The command comes from the write's own connection, through a proxy.
    ProxyLives,
    /// WAIT has succeeded, or the write's proxy has lived until it had no unconfirmed write.
    Confirmed,
    /// The write may be missed, or lost.
    None,
}

/// An accepted write is applied exactly once and in its connection's order as long as its proxy lives, and every read sees
/// it as long as its leader lives. The writes of a key raise its number, so that any other outcome makes `seen` smaller
/// than `written`.
///
/// # Errors
/// The command has missed the write.
pub(crate) fn kept_acceptance(written: u64, assurance: Assurance, seen: u64) -> CheckResult {
    let holds = seen >= written || assurance == Assurance::None;
    require("an accepted write is kept while its proxy lives, and seen while its leader lives", holds, || {
        format!("{seen} after {written} ({assurance:?})")
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::refuses;
    use super::*;

    #[test]
    fn kept_acceptance_refuses_a_missed_write() {
        assert_eq!(kept_acceptance(5, Assurance::None, 4), Ok(()));
        let missed = [Assurance::LeaderLives, Assurance::ProxyLives, Assurance::Confirmed]
            .map(|assurance| kept_acceptance(5, assurance, 4));
        refuses(kept_acceptance(5, Assurance::Confirmed, 5), &missed);
    }
}
