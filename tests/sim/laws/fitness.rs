//! The invariants of leaders on slow nodes.

use super::{CheckResult, require};
use ringfort_engine::shard::raft::{Message, Raft};

/// Beside a fit majority, a node that stays slow leads nothing after 5 s.
///
/// # Errors
/// It still leads, or leads again.
pub(crate) fn slow_node_leads_nothing(slow_for_us: u64, led_groups: usize) -> CheckResult {
    require("a slow node leads nothing", slow_for_us < 5_000_000 || led_groups == 0, || {
        format!("it leads {led_groups} groups after {slow_for_us} µs")
    })
}

/// Where no move helps, each group moves at most `moves_max` times. Takes each group's term at two moments.
///
/// # Errors
/// A group has had more terms in between.
pub(crate) fn few_useless_moves(before: &[u64], now: &[u64], moves_max: u64) -> CheckResult {
    let holds = before.iter().zip(now).all(|(before, now)| *now <= before + moves_max);
    require("leaders stay where no move helps", holds, || {
        format!("the terms went from {before:?} to {now:?}")
    })
}

/// Relapses cause ever rarer transfers. Takes the times at which the leaders left one node, within ten minutes.
///
/// # Errors
/// An interval was not clearly longer than the one before it.
pub(crate) fn rarer_relapses(left_us: &[u64]) -> CheckResult {
    let holds = left_us.windows(3).all(|times| 2 * (times[2] - times[1]) > 3 * (times[1] - times[0]));
    require("relapses cause ever rarer transfers", holds, || format!("the leaders left at {left_us:?} µs"))
}

/// Without a fault, no replica is sent a transfer that it ignores. Writes would wait for it for an election timeout.
///
/// # Errors
/// `message` is such a transfer.
pub(crate) fn no_ignored_transfer(recipient: &Raft, message: &Message) -> CheckResult {
    let is_ignored = message.is_timeout_now() && recipient.ignores_transfers();
    require("no transfer is ignored", !is_ignored, || format!("{recipient:?} cannot campaign yet"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn staying_too_long_or_moving_too_often_is_a_violation() {
        assert!(
            slow_node_leads_nothing(4_000_000, 1).is_ok() && slow_node_leads_nothing(5_000_000, 1).is_err()
        );
        assert!(
            few_useless_moves(&[1, 2], &[3, 2], 2).is_ok() && few_useless_moves(&[1, 2], &[1, 5], 2).is_err()
        );
        assert!(rarer_relapses(&[0, 30, 90]).is_ok() && rarer_relapses(&[0, 30, 62]).is_err());
    }
}
