//! What those who [watch](ringfort_wire::hub) a leader need of its group.

use super::{Group, Machine, Origin};
use crate::clock::Now;
use ringfort_store::{Change, Store};
use ringfort_wire::leads::LeaderTerm;

impl Group {
    /// Its office, from the election on.
    pub(crate) fn leader_term(&self) -> Option<LeaderTerm> {
        self.raft.is_leader().then(|| LeaderTerm { incarnation: self.incarnation, term: self.raft.term() })
    }

    /// The last term before this leader's that has an entry in its log. Whoever has served has one. Where the log does not
    /// tell any more, it is the highest that it can be.
    pub(crate) fn previous_term(&self) -> u64 {
        let term = self.raft.term();
        let earlier = |index| self.raft.term_at(index).filter(|at| *at < term);
        let (mut low, mut high) = (self.raft.mark_index(), self.raft.last_index());
        while low < high {
            let middle = high - (high - low) / 2;
            (low, high) = if earlier(middle).is_some() { (middle, high) } else { (low, middle - 1) };
        }
        earlier(low).filter(|at| *at != 0).unwrap_or_else(|| term.saturating_sub(1))
    }

    /// A leader's keys and their time, once it has applied what its predecessors left, and no entry in part.
    pub(crate) fn settled_store(&self, now: Now) -> Option<(&Store, u64)> {
        let Machine::Partition(machine) = &self.machine else { return None };
        (self.raft.is_leader() && self.raft.is_own_term_applied() && !self.is_busy())
            .then(|| (machine.store(), self.floor.time_ms(machine.log_time_ms(), now)))
    }

    /// Uses the lease as a read does, and returns the least number of a ReadIndex round that is not issued yet.
    pub(crate) fn await_round(&mut self) -> u64 {
        self.reads.is_used = true;
        self.reads.last_round + 1
    }

    /// The last round that shows this replica to have led. Under the lease, any that was awaited before `now`.
    pub(crate) fn proven_round(&self, now: Now) -> u64 {
        if self.covers_reads(now) { u64::MAX } else { self.reads.confirmed.0 }
    }

    /// Says which classes of changes its store is to keep.
    pub(crate) fn record_changes(&mut self, classes: u16) {
        if let Machine::Partition(machine) = &mut self.machine {
            machine.record_changes(classes);
        }
    }

    /// The last entry of which anything is applied.
    pub(crate) fn started_index(&self) -> u64 {
        self.raft.applied_index() + u64::from(self.is_busy())
    }

    /// Who has asked for the operations of the entries that this leader may apply next, by their indexes.
    pub(crate) fn committed_origins(&self) -> impl Iterator<Item = (u64, &[Origin])> {
        let own = self
            .inflight
            .iter()
            .filter(|own| own.term == self.raft.term() && own.index <= self.raft.commit_index());
        own.map(|own| (own.index, &own.origins[..]))
    }

    pub(crate) fn take_changes(&mut self) -> Vec<Change> {
        match &mut self.machine {
            Machine::Partition(machine) => machine.take_changes(),
            Machine::Meta(_) => Vec::new(),
        }
    }
}
