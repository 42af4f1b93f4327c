//! The leader lease: a period in which no other replica can become leader, so that reads need no quorum.
//!
//! The `raft` crate's lease-based read is not safe: it answers for as long as the replica believes that it leads. Here
//! a lease is granted by a round that a quorum confirmed, either a ReadIndex round or a committed entry of the current
//! term. It counts from the moment before that round was sent.
//!
//! Every voter of the quorum has received a message from this leader since that moment, and neither campaigns nor votes
//! for as long as the message has asked it to promise. This relies on three things: pre-vote and check-quorum are on, a
//! restarted voter withholds its vote for the longest promise, and ticks never arrive in bursts. LeaseGuard (2026) discusses the
//! general form.

use super::raft::{BRIEF_PROMISE_TICKS, ELECTION_TICKS_MIN, TICK_MS};

/// Share of the lease, in percent, that is sacrificed to tolerate clock drift.
const DRIFT_PERCENT: u64 = 10;

/// Length of a lease, in microseconds of CLOCK_BOOTTIME.
pub(crate) const LEASE_US: u64 = length_us(ELECTION_TICKS_MIN);
/// Length of a lease under the brief promise, which lets the followers replace a crashed leader sooner.
const BRIEF_LEASE_US: u64 = length_us(BRIEF_PROMISE_TICKS);
/// If a round takes longer, a brief lease would end before its renewal.
const SLOW_ROUND_US: u64 = BRIEF_LEASE_US / 2;
/// For so long after such a round, the leader asks for the long promise.
const SLOW_US: u64 = 5_000_000;

/// One tick is deducted because a voter's first tick may come at once.
const fn length_us(promised_ticks: usize) -> u64 {
    (promised_ticks as u64 - 1) * TICK_MS * 1000 * (100 - DRIFT_PERCENT) / 100
}

/// The lease of one group's leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Lease {
    until_us: u64,
    term: u64,
    /// Set once a leadership transfer starts. It may succeed after any timeout, so the rest of the term has no lease.
    is_void: bool,
    /// Time of the last membership change. Rounds sent up to then were confirmed by the old members, and do not count.
    members_since_us: u64,
    /// When the last round was issued.
    issued_us: u64,
    /// All messages since the round of this time have asked for the long promise; `None` while they ask for the brief one.
    long_since_us: Option<u64>,
    /// Until when the rounds count as slow.
    slow_until_us: u64,
    /// The end of the node's own lease, which this one never outlasts; `u64::MAX` if the node needs none.
    node_until_us: u64,
    /// The log time from which the replica may not lead, because its fencing tokens would not be reserved.
    pub(super) time_limit_ms: Option<u64>,
}

impl Default for Lease {
    fn default() -> Self {
        Self {
            until_us: 0,
            term: 0,
            is_void: false,
            members_since_us: 0,
            issued_us: 0,
            long_since_us: Some(0),
            slow_until_us: 0,
            node_until_us: u64::MAX,
            time_limit_ms: None,
        }
    }
}

impl Lease {
    /// Records that a round is about to be sent. Returns whether all messages ask for the brief promise from now on.
    #[inline]
    pub(super) fn issue(&mut self, now_us: u64, may_be_brief: bool) -> bool {
        let is_brief = may_be_brief && self.slow_until_us <= now_us;
        self.long_since_us = (!is_brief).then(|| self.long_since_us.unwrap_or(self.issued_us));
        self.issued_us = self.issued_us.max(now_us);
        is_brief
    }

    /// Notes how long a round has taken.
    #[inline]
    pub(super) fn time_round(&mut self, issued_us: u64, now_us: u64) {
        if issued_us + SLOW_ROUND_US < now_us {
            self.slow_until_us = now_us + SLOW_US;
        }
    }

    /// The length of the lease from a round. Any message since `issued_us` may have confirmed it, so all must have asked for as much.
    #[inline]
    fn length_us(&self, issued_us: u64) -> u64 {
        if self.long_since_us.is_some_and(|since_us| since_us < issued_us) {
            LEASE_US
        } else {
            BRIEF_LEASE_US
        }
    }

    /// Extends the lease after a quorum confirmed a round of `term` that was sent at `issued_us`.
    pub(crate) fn confirm(&mut self, term: u64, issued_us: u64) {
        // A new term starts without a lease, and is not affected by a transfer in an earlier term.
        if term > self.term {
            *self = Self { until_us: 0, term, is_void: false, ..*self };
        }
        if term == self.term && !self.is_void && self.members_since_us < issued_us {
            // Count from the send time: voters may have reset their election timers at any point after it.
            self.until_us = self.until_us.max(issued_us + self.length_us(issued_us)).min(self.node_until_us);
        }
    }

    /// Sets the end of the node's lease.
    pub(super) fn limit(&mut self, node_until_us: u64) {
        self.node_until_us = node_until_us;
        self.until_us = self.until_us.min(node_until_us);
    }

    /// Whether the node needs a lease of its own.
    pub(super) fn is_limited(&self) -> bool {
        self.node_until_us != u64::MAX
    }

    /// Whether the node may lead at `now_us`.
    #[inline]
    pub(super) fn covers_node(&self, now_us: u64) -> bool {
        now_us < self.node_until_us
    }

    /// Ends the lease for the rest of `term`, because leadership is being transferred.
    pub(crate) fn void(&mut self, term: u64) {
        if term >= self.term {
            *self = Self { until_us: 0, term, is_void: true, ..*self };
        }
    }

    /// Ends the lease after a membership change, until a round sent after `now_us` is confirmed.
    pub(crate) fn members_changed(&mut self, now_us: u64) {
        self.until_us = 0;
        self.members_since_us = now_us;
    }

    /// Whether the leader of `term` may answer a read that it executed before `now_us`.
    pub(crate) fn covers(&self, term: u64, now_us: u64) -> bool {
        term == self.term && !self.is_void && now_us < self.until_us
    }

    /// Whether less than half of the lease is left, so that it should be renewed.
    pub(crate) fn is_half_gone(&self, term: u64, now_us: u64) -> bool {
        !self.covers(term, now_us + self.length_us(now_us) / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_from_the_issue_not_from_the_confirmation() {
        let mut lease = Lease::default();
        lease.confirm(3, 1_000_000);
        assert!(lease.covers(3, 1_000_000 + LEASE_US - 1));
        assert!(!lease.covers(3, 1_000_000 + LEASE_US));
    }

    #[test]
    fn is_long_only_if_no_message_since_its_round_has_asked_for_the_brief_promise() {
        let mut lease = Lease::default();
        let length = |lease: &Lease, issued_us| {
            let mut lease = *lease;
            lease.confirm(3, issued_us);
            lease.until_us - issued_us
        };
        // The level is raised while the first round is in flight.
        assert!(!lease.issue(1_000, false) && lease.issue(2_000, true));
        assert_eq!(length(&lease, 1_000), BRIEF_LEASE_US);
        lease.time_round(1_000, 100_000);
        assert!(!lease.issue(101_000, true));
        assert_eq!([2_000, 101_000].map(|us| length(&lease, us)), [BRIEF_LEASE_US, LEASE_US]);
        assert!(lease.issue(100_000 + SLOW_US, true));
    }

    #[test]
    fn is_shorter_than_the_time_in_which_a_voter_stays_loyal() {
        assert!(LEASE_US < ELECTION_TICKS_MIN as u64 * TICK_MS * 1000);
    }

    #[test]
    fn is_over_in_time_on_a_clock_that_is_a_tenth_slower() {
        // The first tick may come at once, so one tick less may have elapsed than the voter has counted.
        let loyal_us = (ELECTION_TICKS_MIN as u64 - 1) * TICK_MS * 1000;
        assert!(LEASE_US * 10 <= loyal_us * 9, "a lease of {LEASE_US} us");
    }

    #[test]
    fn a_transfer_voids_the_rest_of_the_term() {
        let mut lease = Lease::default();
        lease.confirm(3, 5);
        lease.void(3);
        lease.confirm(3, 6);
        assert!(!lease.covers(3, 7));
        lease.confirm(4, 6);
        assert!(lease.covers(4, 7));
    }

    #[test]
    fn a_change_of_the_members_asks_for_a_later_round() {
        let mut lease = Lease::default();
        lease.confirm(3, 5);
        lease.members_changed(9);
        lease.confirm(3, 9);
        lease.confirm(4, 8);
        assert!(!lease.covers(3, 10) && !lease.covers(4, 10));
        lease.confirm(4, 10);
        assert!(lease.covers(4, 11));
    }

    #[test]
    fn a_lease_of_an_older_term_is_none() {
        let mut lease = Lease::default();
        lease.confirm(3, 5);
        assert!(!lease.covers(4, 6));
    }
}
