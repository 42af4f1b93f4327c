//! Keeps a voter whose folder may have gone back from granting leases on an old map
//! (`docs/internals/lost-partitions.md`).
//!
//! Such a voter and one that lags can be a majority that has forgotten the restart of a partition. So the voter first
//! lets the others try without it. If they cannot, it votes, but counts for no lease until all partitions have restarted.

use ringfort_cluster::meta::FORGOTTEN_EPOCHS;

/// How long the other voters have to elect a leader by themselves. It covers several elections.
const WITHHELD_US: u64 = 5_000_000;
/// The most that the time between two messages counts. A longer silence may be this node's own pause or cut.
const SILENCE_US_MAX: u64 = 1_000_000;

/// How far a node takes part in the meta group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetaVote {
    /// The node drops the group's messages.
    Withheld {
        /// When the last of them arrived, in µs since boot.
        last_us: Option<u64>,
        /// For how long they have shown no leader.
        leaderless_us: u64,
    },
    /// The node votes, and waits to learn the group's present map.
    CatchingUp,
    /// The node votes, and asks for a restart of all partitions.
    AwaitingRestart {
        /// An epoch that only the restart reaches.
        epoch_min: u64,
    },
    /// The node counts for leases too.
    Full,
}

impl MetaVote {
    /// The state in which a node starts if its folder may have gone back.
    pub const WITHHELD: Self = Self::Withheld { last_us: None, leaderless_us: 0 };

    /// The state that asks for a restart of all partitions in the map of `epoch`.
    pub fn restart_after(epoch: u64) -> Self {
        Self::AwaitingRestart { epoch_min: epoch.saturating_add(FORGOTTEN_EPOCHS) }
    }

    /// Records that a message of the meta group has arrived, and returns the state in which it is handled.
    pub(super) fn handle_message(&mut self, is_heartbeat: bool, now_us: u64) -> Self {
        if let Self::Withheld { last_us, leaderless_us } = *self {
            let silence_us = now_us.saturating_sub(last_us.unwrap_or(now_us)).min(SILENCE_US_MAX);
            // A leader that lacks a majority steps down, so one that keeps sending heartbeats does not need this vote.
            let leaderless_us = if is_heartbeat { 0 } else { leaderless_us + silence_us };
            *self = if leaderless_us < WITHHELD_US {
                Self::Withheld { last_us: Some(now_us), leaderless_us }
            } else {
                Self::CatchingUp
            };
        }
        *self
    }

    /// Advances the state of a node that knows of `epoch`, and returns the epoch that its next lease request demands.
    /// `is_caught_up` says that its replica has applied an entry of the present leader.
    pub(super) fn tick(&mut self, epoch: u64, has_grant: bool, is_caught_up: bool) -> u64 {
        *self = match *self {
            Self::Withheld { .. } if has_grant => Self::Full,
            // A sole voter catches up without any message.
            Self::Withheld { .. } | Self::CatchingUp if has_grant || is_caught_up => {
                Self::restart_after(epoch)
            }
            Self::AwaitingRestart { epoch_min } if epoch >= epoch_min => Self::Full,
            unchanged => unchanged,
        };
        if let Self::AwaitingRestart { epoch_min } = *self { epoch_min } else { epoch }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The state after a message in each of `seconds`.
    fn after_messages(is_heartbeat: bool, seconds: impl IntoIterator<Item = u64>) -> MetaVote {
        let handle = |mut vote: MetaVote, second: u64| vote.handle_message(is_heartbeat, second * 1_000_000);
        seconds.into_iter().fold(MetaVote::WITHHELD, handle)
    }

    #[test]
    fn nothing_restarts_if_the_others_grant_a_lease_by_themselves() {
        for (delay, mut vote) in [
            ("a slow election", after_messages(false, 40..45)),
            ("lost requests", after_messages(true, 40..100)),
            ("a pause", after_messages(false, [40, 100])),
        ] {
            assert_eq!(vote.tick(7, true, false), 7, "{delay}");
            assert_eq!(vote, MetaVote::Full, "{delay}");
        }
    }

    #[test]
    fn a_vote_that_was_needed_counts_for_leases_only_after_a_restart() {
        let mut vote = after_messages(false, 40..=45);
        assert_eq!(vote, MetaVote::CatchingUp);
        assert_eq!(vote.tick(3, false, false), 3);
        let epoch_min = 7 + FORGOTTEN_EPOCHS;
        for epoch in [7, 8] {
            assert_eq!(vote.tick(epoch, true, true), epoch_min);
        }
        vote.tick(epoch_min, false, true);
        assert_eq!(vote, MetaVote::Full);
    }
}
