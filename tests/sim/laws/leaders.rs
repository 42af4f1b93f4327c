//! The invariants of the choice of leaders, which hold some time after the last fault.

use super::{CheckResult, require};
use std::fmt::Debug;

/// A group's leader is in the lowest tier that has a living voter. `leader` is `None` while the group has none.
///
/// # Errors
/// Another voter should lead.
pub(crate) fn lowest_tier_leads<T: Ord + Debug>(leader: Option<&T>, living_voters: &[T]) -> CheckResult {
    require("the lowest living tier leads", leader == living_voters.iter().min(), || {
        format!("the leader's tier is {leader:?}, among {living_voters:?}")
    })
}

/// Transfers end: no group starts a new term. Takes each group's term at two moments.
///
/// # Errors
/// A group has changed its leader in between.
pub(crate) fn transfers_end(before: &[u64], now: &[u64]) -> CheckResult {
    require("transfers of leadership end", before == now, || {
        format!("the terms went from {before:?} to {now:?}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_higher_tier_or_a_new_term_is_a_violation() {
        assert!(lowest_tier_leads(Some(&1), &[2, 1, 1]).is_ok());
        assert!(lowest_tier_leads(Some(&2), &[2, 1]).is_err() && lowest_tier_leads(None, &[1]).is_err());
        assert!(transfers_end(&[3, 4], &[3, 4]).is_ok() && transfers_end(&[3, 4], &[3, 5]).is_err());
    }
}
