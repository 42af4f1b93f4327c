//! Notes when a leader's requests were queued, committed and executed, so that the slow log can say where they waited.
//!
//! Nothing here reads a clock or affects a result. All times are the starts of turns.

use super::Group;
use super::writes::Inflight;
use crate::clock::Now;
use ringfort_resp::cost::Cost;
use ringfort_wire::working::{Subject, Timing};
use smallvec::SmallVec;
use std::collections::VecDeque;

/// The time of a commit from which followers count as distant, and how many such commits in a row it takes. A busy machine
/// delays only some commits.
const SLOW_COMMIT_US: u64 = 2_000;
const SLOW_COMMITS: u8 = 16;

/// The steps of a long command between two reports of its cost: a few milliseconds.
const REPORTED_STEPS: u64 = 1 << 16;

/// The times of one replica's requests.
#[derive(Debug, Default)]
pub(super) struct Times {
    /// The start of the last turn in which the replica ran, µs.
    pub(super) turn_us: u64,
    /// For each turn that left a new batch in the queue, the number of the newest batch and the time, µs. Oldest first.
    queued: VecDeque<(u64, u64)>,
    /// The first entry of this leader that was answered in this turn.
    write: Option<Answered>,
    /// The first read that was answered in this turn, and had arrived in an earlier one.
    read: Option<Answered>,
    /// Proposal times (µs) of this leader's applied entries. Drained every turn, so it stays short.
    applied_proposals: SmallVec<[u64; 2]>,
    /// How many of the last entries in a row had a slow commit.
    slow_commits: u8,
}

/// The times of an entry between its proposal and its end, µs.
#[derive(Debug)]
pub(super) struct EntryTimes {
    /// When the first write of the entry was queued.
    queued_us: u64,
    /// When the entry was committed, if it then had to wait for a long one.
    held_us: Option<u64>,
    /// When the entry began to be applied.
    pub(super) started_us: Option<u64>,
}

#[derive(Debug, Clone, Copy)]
struct Answered {
    queue_us: u64,
    commit_us: u64,
    /// When the execution began.
    started_us: u64,
}

impl Times {
    /// Returns the times of the entry in which `batch` is being proposed.
    #[inline]
    pub(super) fn propose(&mut self, batch: u64, now_us: u64) -> EntryTimes {
        while self.queued.pop_front_if(|(newest, _)| *newest < batch).is_some() {}
        let queued_us = self.queued.front().map_or(now_us, |(_, at_us)| *at_us);
        EntryTimes { queued_us, held_us: None, started_us: None }
    }

    /// Notes that an entry of this leader has been applied.
    #[inline]
    pub(super) fn answer_entry(&mut self, Inflight { proposed_us, times, .. }: &Inflight) {
        self.applied_proposals.push(*proposed_us);
        let started_us = times.started_us.unwrap_or(*proposed_us);
        let committed_us = times.held_us.map_or(started_us, |held_us| held_us.min(started_us));
        let is_slow = proposed_us + SLOW_COMMIT_US <= committed_us;
        self.slow_commits = if is_slow { self.slow_commits.saturating_add(1) } else { 0 };
        self.write.get_or_insert_with(|| Answered {
            queue_us: proposed_us.saturating_sub(times.queued_us) + (started_us - committed_us),
            commit_us: committed_us.saturating_sub(*proposed_us),
            started_us,
        });
    }

    pub(super) fn are_commits_slow(&self) -> bool {
        SLOW_COMMITS <= self.slow_commits
    }

    /// Notes that a read which arrived at `since_us`, and began at `started_us`, has been answered.
    #[cold]
    pub(super) fn answer_read(&mut self, since_us: u64, started_us: u64) {
        self.read.get_or_insert_with(|| Answered {
            queue_us: started_us.saturating_sub(since_us),
            commit_us: 0,
            started_us,
        });
    }

    #[inline]
    pub(super) fn take_proposed(&mut self) -> impl Iterator<Item = u64> {
        self.applied_proposals.drain(..)
    }
}

impl Group {
    /// Notes that the replica runs in the turn that started at `now`, and that the queued writes were there by then.
    #[inline]
    pub(crate) fn time_turn(&mut self, now: Now) {
        self.cx.times.turn_us = now.boot_us;
        let queued = &mut self.cx.times.queued;
        if !self.cx.writes.queue.is_empty()
            && queued.back().is_none_or(|(newest, _)| *newest < self.cx.writes.queue.last_batch())
        {
            queued.push_back((self.cx.writes.queue.last_batch(), now.boot_us));
        }
    }

    /// Notes that the committed entry at `index` waits for a long one.
    #[cold]
    pub(super) fn time_held_entry(&mut self, index: u64) {
        if let Some(own) = self.cx.writes.inflight.iter_mut().find(|own| own.index == index) {
            own.times.held_us = Some(self.cx.times.turn_us);
        }
    }

    /// Takes the costs that are due for a report. Those of a follower are dropped, because no client has waited for them.
    #[inline]
    pub(crate) fn take_costs(&self) -> Vec<Cost> {
        let Some(machine) = self.cx.partition() else { return Vec::new() };
        let costs = machine.store().take_costs(if self.has_long_work() { REPORTED_STEPS } else { 1 });
        if self.cx.raft.is_leader() { costs } else { Vec::new() }
    }

    /// Passes the times of the writes and reads that were answered in the turn that ends at `now` to `report`.
    #[inline]
    pub(crate) fn take_timings(&mut self, now: Now, mut report: impl FnMut(Timing)) {
        let Some(partition) = self.cx.id.partition() else { return };
        let timing = |subject, Answered { queue_us, commit_us, started_us }| {
            Timing::new(subject, [queue_us, commit_us, now.boot_us.saturating_sub(started_us)])
        };
        if let Some(write) = self.cx.times.write.take() {
            report(timing(Subject::Writes(partition), write));
        }
        if let Some(read) = self.cx.times.read.take() {
            report(timing(Subject::Reads(partition), read));
        }
    }
}
