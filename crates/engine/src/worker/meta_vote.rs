//! Keeps a voter whose folder may have gone back from granting leases on an old map
//! (`docs/internals/lost-partitions.md`).
//!
//! Such a voter and one that lags can be a majority that has forgotten the restart of a partition. So the voter first
//! lets the others try without it. If they cannot, it votes, but counts for no lease until all partitions have restarted.

use ringfort_cluster::internal::FORGOTTEN_EPOCHS;

/// How long the other voters have to grant a lease by themselves. It covers several elections.
const WITHHELD_US: u64 = 5_000_000;

/// How far a node takes part in the meta group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetaVote {
    /// The node drops the group's messages.
    Withheld {
        /// When the first of them arrived, in µs since boot.
        since_us: Option<u64>,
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
    /// The state that asks for a restart of all partitions in the map of `epoch`.
    pub fn restart_after(epoch: u64) -> Self {
        Self::AwaitingRestart { epoch_min: epoch.saturating_add(FORGOTTEN_EPOCHS) }
    }

    /// Records that a message of the meta group has arrived, and returns the state in which it is handled.
    pub(super) fn handle_message(&mut self, now_us: u64) -> Self {
        if let Self::Withheld { since_us } = self
            && now_us >= *since_us.get_or_insert(now_us) + WITHHELD_US
        {
            *self = Self::CatchingUp;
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

    #[test]
    fn nothing_restarts_if_the_others_grant_a_lease_by_themselves() {
        let mut vote = MetaVote::Withheld { since_us: None };
        vote.handle_message(9 * WITHHELD_US);
        vote.handle_message(10 * WITHHELD_US - 1);
        assert_eq!(vote.tick(7, true, false), 7);
        assert_eq!(vote, MetaVote::Full);
    }

    #[test]
    fn a_vote_that_was_needed_counts_for_leases_only_after_a_restart() {
        let mut vote = MetaVote::Withheld { since_us: Some(0) };
        assert_eq!(vote.handle_message(WITHHELD_US), MetaVote::CatchingUp);
        assert_eq!(vote.tick(3, false, false), 3);
        let epoch_min = 7 + FORGOTTEN_EPOCHS;
        for epoch in [7, 8] {
            assert_eq!(vote.tick(epoch, true, true), epoch_min);
        }
        vote.tick(epoch_min, false, true);
        assert_eq!(vote, MetaVote::Full);
    }
}
