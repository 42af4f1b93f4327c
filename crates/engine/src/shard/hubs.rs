//! What a leader needs from its group in order to serve [hubs](ringfort_wire::hub).

use super::machine::awaited::AwaitStep;
use super::machine::{LossTimes, PartitionMachine};
use super::{Group, Machine, Origin};
use crate::clock::Now;
use ringfort_store::Change;
use ringfort_wire::entry::OpKind;
use ringfort_wire::leads::LeaderTerm;

/// Most steps of one `Await` operation, which cannot pause.
const AWAIT_STEPS_MAX: usize = 1024;

impl Group {
    /// The incarnation and term in which this replica leads; `None` if it does not.
    pub(crate) fn leader_term(&self) -> Option<LeaderTerm> {
        self.cx
            .raft
            .is_leader()
            .then(|| LeaderTerm { incarnation: self.cx.incarnation, term: self.cx.raft.term() })
    }

    /// The latest earlier term that has an entry in this leader's log. Every leader that served clients left one. If
    /// the log no longer shows it, returns the highest possible value.
    pub(crate) fn previous_term(&self) -> u64 {
        let term = self.cx.raft.term();
        let earlier = |index| self.cx.raft.term_at(index).filter(|at| *at < term);
        // Terms never decrease along the log, so search for the last entry of an earlier term by bisection.
        let (mut low, mut high) = (self.cx.raft.mark_index(), self.cx.raft.last_index());
        while low < high {
            let middle = high - (high - low) / 2;
            (low, high) = if earlier(middle).is_some() { (middle, high) } else { (low, middle - 1) };
        }
        earlier(low).filter(|at| *at != 0).unwrap_or_else(|| term.saturating_sub(1))
    }

    /// The state and the partition's time (ms), if this replica leads, has applied all earlier leaders' entries, and
    /// has neither a seal nor an entry partly applied.
    pub(crate) fn settled_state(&self, now: Now) -> Option<(&PartitionMachine, u64)> {
        let machine = self.cx.partition()?;
        (self.cx.raft.is_leader()
            && self.cx.raft.is_own_term_applied()
            && !self.cx.long.is_busy()
            && !self.cx.is_sealed())
        .then(|| (machine, self.cx.time_ms(now)))
    }

    /// Whether any key is marked as awaited.
    pub(crate) fn has_marked_keys(&self) -> bool {
        matches!(&self.cx.machine, Machine::Partition(machine) if !machine.awaited().is_empty())
    }

    /// Whether any key is reserved for blocked clients.
    pub(crate) fn has_reserved_keys(&self) -> bool {
        matches!(&self.cx.machine, Machine::Partition(machine) if machine.awaited().has_reservations())
    }

    /// Queues steps for awaited keys, and returns the number of the last batch with any.
    pub(crate) fn log_await_steps(&mut self, steps: &[AwaitStep]) -> u64 {
        for steps in steps.chunks(AWAIT_STEPS_MAX) {
            let mut body = Vec::new();
            steps.iter().for_each(|step| step.encode(&mut body));
            self.cx.push_own(OpKind::Await, &body);
        }
        self.cx.writes.queue.last_batch()
    }

    /// The runs up to log index `index` whose messages no hub has confirmed.
    pub(crate) fn lost_runs(&self, index: u64) -> LossTimes {
        self.cx.partition().map(|machine| machine.lost_runs(index)).unwrap_or_default()
    }

    /// Sets which classes of changes the store records.
    pub(crate) fn record_changes(&mut self, classes: u16) {
        if let Machine::Partition(machine) = &mut self.cx.machine {
            machine.record_changes(classes);
        }
    }

    /// Index of the last entry that is at least partly applied.
    pub(crate) fn started_index(&self) -> u64 {
        self.cx.raft.applied_index() + u64::from(self.cx.long.turns.is_stopped())
    }

    /// Index and origins of each of this leader's entries that is committed but not yet applied.
    pub(crate) fn committed_origins(&self) -> impl Iterator<Item = (u64, &[Origin])> {
        let own = self
            .cx
            .writes
            .inflight
            .iter()
            .filter(|own| own.term == self.cx.raft.term() && own.index <= self.cx.raft.commit_index());
        own.map(|own| (own.index, &own.origins[..]))
    }

    /// Whether the store has dropped the changes of a script or transaction since the last call, because they were too
    /// many.
    pub(crate) fn take_changes_gap(&mut self) -> bool {
        self.partition_mut().is_some_and(PartitionMachine::take_changes_gap)
    }

    /// Takes the stamps of the entries that are wholly applied.
    pub(crate) fn take_announced(&mut self) -> Vec<Vec<u8>> {
        let applied = self.raft().applied_index();
        self.partition_mut().map(|machine| machine.take_announced(applied)).unwrap_or_default()
    }

    pub(crate) fn take_changes(&mut self) -> Vec<Change> {
        self.partition_mut().map(PartitionMachine::take_changes).unwrap_or_default()
    }
}
