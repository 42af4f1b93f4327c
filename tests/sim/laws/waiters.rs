//! The invariants of blocked clients.

use super::{CheckResult, require};

/// The least time for which a leader keeps an element for a silent hub, in µs, even if its clock is a tenth too fast.
const OFFER_US: u64 = 90_000;
/// The same for the hubs that have yet to find a new leader.
const GRACE_US: u64 = 450_000;

/// A command has taken the element that was pushed for a blocked client, whom its leader knew.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Taking {
    /// The time from sending the blocking command to the taker's reply.
    pub(crate) since_wait_us: u64,
    /// The time from sending the push to the taker's reply.
    pub(crate) since_push_us: u64,
}

/// No later command finds an element beside a known waiter, unless that waiter has had its time to claim it.
///
/// # Errors
/// The command was answered too early for that.
pub(crate) fn no_waiter_beside_an_element(taking: Taking) -> CheckResult {
    let has_had_time = taking.since_push_us >= OFFER_US || taking.since_wait_us >= GRACE_US;
    require("a blocked client gets its element before a later command", has_had_time, || {
        format!("{taking:?}")
    })
}

/// A pushed element reaches one client. It reaches none only if it `may_be_missing`: it is still on its way, or was lost
/// together with its client's connection.
///
/// # Errors
/// The element has had another number of `deliveries`.
pub(crate) fn one_element(deliveries: usize, may_be_missing: bool) -> CheckResult {
    require("an element is delivered once", deliveries == 1 || deliveries == 0 && may_be_missing, || {
        format!("{deliveries} deliveries")
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::refuses;
    use super::*;

    #[test]
    fn no_waiter_beside_an_element_refuses_an_early_taker() {
        let after = |us| no_waiter_beside_an_element(Taking { since_wait_us: us, since_push_us: us });
        refuses(after(OFFER_US), &[after(OFFER_US - 1)]);
    }

    #[test]
    fn one_element_refuses_a_copy_and_a_loss() {
        refuses(one_element(0, true), &[one_element(2, true), one_element(0, false)]);
    }
}
