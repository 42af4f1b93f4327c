//! The ReadIndex rounds of a replica, which renew a leader's lease and a follower's age, and confirm the reads that wait.

use super::Reads;
use crate::clock::Now;
use crate::shard::{Context, Ports};

/// Most ReadIndex requests of followers that a leader queues between turns. A follower repeats a dropped request.
const FOLLOWER_REQUESTS_MAX: usize = 64;
/// Time after which an unconfirmed ReadIndex round is repeated, since the `raft` crate may have dropped it.
const ROUND_RETRY_US: u64 = 100_000;
/// Most unsettled rounds that are remembered. Keeping several lets a round count even if its confirmation, or applying
/// its index, takes longer than the retry interval.
const ROUNDS_MAX: usize = 16;
/// How long a leader keeps its lease after the last read. With many partitions, each sees few reads.
const RENEWED_US: u64 = 10_000_000;

/// A ReadIndex round. A leader asks a quorum whether it still leads; a follower asks its leader how far it must apply.
#[derive(Debug)]
pub(super) struct Round {
    number: u64,
    issued_us: u64,
    /// The index that must be applied before reading; `None` until the round is confirmed.
    index: Option<u64>,
}

impl Reads {
    /// Discards all rounds. After a change of term or membership they prove nothing.
    pub(in crate::shard) fn forget_rounds(&mut self) {
        self.rounds.clear();
        self.confirmed = (0, 0);
        for read in &mut self.waiting {
            // Another leader may have granted holds that are older than the read.
            (read.round, read.queued) = (0, None);
        }
    }

    /// Records that `round` was confirmed at `index`. Returns its issue time, or `None` if the round is unknown.
    pub(in crate::shard) fn confirm(&mut self, round: u64, index: u64) -> Option<u64> {
        let at = self.rounds.iter().position(|r| r.number == round)?;
        self.rounds[at].index = Some(index);
        let issued_us = self.rounds[at].issued_us;
        // Earlier rounds that are still unconfirmed are superseded by this one.
        self.rounds.retain(|r| round <= r.number || r.index.is_some());
        Some(issued_us)
    }

    /// Settles the confirmed rounds whose index is at most `applied`.
    pub(super) fn settle(&mut self, applied: u64) {
        while let Some(round) = self.rounds.front()
            && round.index.is_some_and(|index| index <= applied)
        {
            self.confirmed = (round.number, round.issued_us);
            self.is_behind = false;
            self.rounds.pop_front();
        }
    }

    /// Registers a new round and returns its number. Returns `None` if a recent round is still in flight, or too many
    /// are unsettled.
    ///
    /// Round numbers follow the clock, so a response addressed to an earlier run of this process matches none.
    fn issue(&mut self, now_us: u64) -> Option<u64> {
        if self
            .rounds
            .back()
            .is_some_and(|r| r.index.is_none() && now_us.saturating_sub(r.issued_us) <= ROUND_RETRY_US)
        {
            return None;
        }
        if ROUNDS_MAX <= self.rounds.len() {
            // Evict the oldest unconfirmed round. Confirmed ones only wait for their index to be applied.
            let at = self.rounds.iter().position(|r| r.index.is_none())?;
            self.rounds.remove(at);
        }
        self.last_round = now_us.max(self.last_round + 1);
        self.rounds.push_back(Round { number: self.last_round, issued_us: now_us, index: None });
        if std::mem::take(&mut self.is_used) {
            self.renews_until_us = now_us + RENEWED_US;
        }
        // A read that already has a round keeps it: that round or any later one will do.
        for read in self.waiting.iter_mut().filter(|r| r.round == 0) {
            read.round = self.last_round;
        }
        Some(self.last_round)
    }

    /// Whether a read waits for a round that was not confirmed.
    fn needs_round(&self) -> bool {
        let confirmed = self.rounds.iter().rev().find(|r| r.index.is_some()).map(|r| r.number);
        let confirmed = confirmed.unwrap_or(self.confirmed.0);
        self.waiting.iter().any(|r| r.round == 0 || confirmed < r.round)
    }

    /// Whether this follower has every write that was acknowledged more than `age_us` before `now_us`.
    pub(super) fn is_younger(&self, age_us: u64, now_us: u64) -> bool {
        self.confirmed.0 != 0 && now_us < self.confirmed.1 + age_us
    }

    /// Queues a follower's ReadIndex request for the next turn, replacing its previous one.
    pub(in crate::shard) fn add_follower_request(&mut self, replica: u64, round: u64) {
        self.follower_requests.retain(|(other, _)| *other != replica);
        if self.follower_requests.len() < FOLLOWER_REQUESTS_MAX {
            self.follower_requests.push((replica, round));
        }
    }

    /// Discards the unconfirmed rounds, because the leader has changed.
    pub(in crate::shard) fn forget_inflight_rounds(&mut self) {
        self.rounds.retain(|r| r.index.is_some());
    }

    /// Whether the lease or age is in use and more than half spent.
    #[inline]
    pub(in crate::shard) fn must_renew(&self, cx: &Context, now: Now) -> bool {
        self.is_used
            && match cx.raft.is_leader() {
                true => cx.lease.is_half_gone(cx.raft.term(), now.boot_us),
                false => !self.is_younger(self.age_max_us / 2, now.boot_us),
            }
    }

    /// Whether reads have used the lease lately.
    pub(in crate::shard) fn is_lease_in_use(&self, now: Now) -> bool {
        self.is_used || now.boot_us < self.renews_until_us
    }

    /// Renews a lease that was used lately, so that the next read needs no round trip. Returns whether the group has work.
    pub(super) fn keep_lease(&mut self, cx: &mut Context, now: Now) -> bool {
        let is_due = self.is_lease_in_use(now)
            && cx.raft.is_leader()
            && !cx.raft.is_singleton()
            && cx.lease.is_half_gone(cx.raft.term(), now.boot_us);
        if is_due {
            self.ask_quorum(cx, now);
        }
        is_due
    }

    pub(super) fn start_quorum_round(&mut self, cx: &mut Context, now: Now) {
        if self.must_renew(cx, now) || self.needs_round() {
            self.ask_quorum(cx, now);
        }
    }

    /// Starts a leader's round, unless a recent one is in flight.
    pub(super) fn ask_quorum(&mut self, cx: &mut Context, now: Now) {
        // A new leader does not know the true commit index until an entry of its own term commits (Raft §8).
        if cx.raft.is_own_term_committed()
            && cx.lease.covers_node(now.boot_us)
            && let Some(round) = self.issue(now.boot_us)
        {
            cx.counters.read_rounds += 1;
            cx.issue_round(now.boot_us);
            cx.raft.read_index(round);
        }
    }

    pub(super) fn start_follower_round(&mut self, cx: &mut Context, now: Now, ports: &mut impl Ports) {
        if (self.must_renew(cx, now) || self.needs_round())
            && let Some(leader) = cx.raft.leader()
            && let Some(round) = self.issue(now.boot_us)
            && let Some(node) = cx.node_of(leader)
        {
            ports.send(cx.id, cx.incarnation, node, &cx.raft.request_read_index(leader, round));
            cx.counters.read_rounds += 1;
        }
    }
}
