//! A group's share of one worker round: what is appended to the log, what is sent and when, and what is applied.

use super::raft::{self, Committed, Message, Round};
use super::{ApplyError, Context, Group, Machine, Ports};
use crate::log::LogEntry;
use ringfort_store::{KeyLocation, Store};
use std::collections::VecDeque;

/// Capacity of the message buffer that a group retains between rounds.
const KEPT_LEN: usize = 8;

/// What [`Group::take_round`] took for [`Group::apply_taken`].
#[derive(Debug, Default)]
pub(super) struct Taken {
    committed: Committed,
    /// Number and index of each ReadIndex round that a quorum confirmed.
    reads: Vec<(u64, u64)>,
}

/// State that waits for a log write to become durable.
#[derive(Debug, Default)]
pub(super) struct Unpersisted {
    /// The last round with a new term or vote, until it is durable.
    hard_state_round: Option<u64>,
    /// Messages that are held back, each with the number of the round that must be durable first.
    messages: VecDeque<(u64, Message)>,
    /// Round number and log index of the snapshot that is being installed.
    installing: Option<(u64, u64)>,
}

impl Unpersisted {
    pub(super) fn has_snapshot(&self) -> bool {
        self.installing.is_some()
    }

    fn send_or_hold(&mut self, cx: &mut Context, round: &Round, ports: &mut impl Ports) {
        let is_term_durable = self.hard_state_round.is_none();
        for message in cx.raft.take_messages() {
            // Votes and acknowledgements wait for the disk, or a crash could undo what they promise. A heartbeat
            // response promises only its term.
            if round.delays_messages && !(is_term_durable && message.is_heartbeat_response()) {
                self.messages.push_back((round.number, message));
            } else if let Some(node) = cx.replicas.node_of(message.to()) {
                ports.send(cx.id, cx.incarnation, node, &message);
            }
        }
    }

    /// Sends pending heartbeats and heartbeat responses without a full round, if no other message is pending and the
    /// term is durable.
    pub(super) fn send_heartbeats(&self, cx: &mut Context, ports: &mut impl Ports) {
        if !cx.raft.has_messages() || self.hard_state_round.is_some() {
            return;
        }
        for message in cx.raft.take_heartbeats() {
            if let Some(node) = cx.replicas.node_of(message.to()) {
                ports.send(cx.id, cx.incarnation, node, &message);
            }
        }
    }

    /// Whether an election is open, and this replica's term or vote in it waits for the disk.
    pub(super) fn has_unsent_vote(&self, cx: &Context) -> bool {
        self.hard_state_round.is_some() && cx.raft.leader().is_none()
    }
}

impl Group {
    /// Takes one round of work, and sends the messages that need not wait for the disk. Returns `None` if there is
    /// nothing to do.
    ///
    /// [`Group::apply_taken`] must follow, and until then the round's entries can be borrowed from the engine. They must
    /// reach the log, with the round's hard state, before [`Group::persisted`] is called with its number.
    pub(crate) fn take_round(&mut self, ports: &mut impl Ports) -> Option<Round> {
        self.check_role(ports);
        let round = self.cx.raft.take_round(&mut self.taken.committed, &mut self.taken.reads)?;
        debug_assert!(
            [self.cx.raft.applied_index(), self.cx.raft.commit_index(), self.cx.raft.last_index()]
                .is_sorted(),
            "applied <= commit <= last"
        );
        self.check_role(ports);
        // Record this before sending: no response may promise a term that is not yet durable. A new commit index must
        // not hold heartbeat responses back, or followers with full disks would make their leader step down.
        if round.changes_term_or_vote {
            self.unpersisted.hard_state_round = Some(round.number);
        }
        if self.cx.raft.has_messages() {
            self.unpersisted.send_or_hold(&mut self.cx, &round, ports);
        }
        if let Some((index, _)) = round.snapshot {
            self.unpersisted.installing = Some((round.number, index));
            // The snapshot replaces the state on which that work was running.
            self.give_up_long_work(ports);
        }
        Some(round)
    }

    /// Takes the committed entries if a full round would yield nothing else. If it returns `true`,
    /// [`Group::apply_taken`] must follow.
    pub(crate) fn take_committed(&mut self) -> bool {
        self.cx.raft.take_committed(&mut self.taken.committed)
    }

    /// Whether [`Group::apply_taken`] has something to do.
    pub(crate) fn has_taken(&self) -> bool {
        !self.taken.committed.is_empty() || !self.taken.reads.is_empty()
    }

    /// Whether messages wait for [`Group::persisted`]. If none does, a round with nothing for the log needs no such call.
    pub(crate) fn delays_messages(&self) -> bool {
        !self.unpersisted.messages.is_empty()
    }

    /// The committed entries that [`Group::apply_taken`] is about to apply.
    pub(super) fn taken_entries(&self) -> &[LogEntry] {
        &self.taken.committed
    }

    /// Visits the key locations of roughly the next `max` operations to be applied, and prefetches the first step of
    /// each lookup. The caller prefetches the rest.
    pub(crate) fn upcoming_locations<'a>(
        &'a self,
        max: usize,
        visit: &mut impl FnMut(&'a Store, KeyLocation),
    ) {
        let Machine::Partition(machine) = &self.cx.machine else { return };
        let entries = self.taken.committed.iter().filter(|entry| entry.kind == raft::ENTRY_NORMAL);
        self.cx.long.turns.look_ahead(
            machine.store(),
            entries.map(|entry| (entry.index, &entry.data[..])),
            max,
            visit,
        );
    }

    /// Moves a partition's taken entries to its empty backlog. Returns whether it did. [`Group::apply_taken`] must still follow.
    #[cold]
    pub(crate) fn postpone_taken(&mut self) -> bool {
        if self.cx.store().is_none() || self.cx.long.delays_entries() || self.taken.committed.is_empty() {
            return false;
        }
        let committed = std::mem::take(&mut self.taken.committed);
        committed.iter().for_each(|entry| self.delay_entry(entry));
        self.cx.raft.keep_cached(&committed);
        true
    }

    /// Applies the committed entries that [`Group::take_round`] took, and answers their writes.
    ///
    /// # Errors
    /// An entry cannot be applied: the replica stops.
    pub(crate) fn apply_taken(&mut self, ports: &mut impl Ports) -> Result<(), ApplyError> {
        let committed = std::mem::take(&mut self.taken.committed);
        self.apply(&committed, ports)?;
        if self.cx.long.delays_entries() {
            self.cx.raft.keep_cached(&committed);
        }
        // A ReadIndex round that a quorum confirmed also renews the lease.
        for &(round, index) in &self.taken.reads {
            if let Some(issued_us) = self.reads.confirm(round, index) {
                self.cx.confirm_round(self.cx.raft.term(), issued_us);
            }
        }
        self.taken.reads.clear();
        Ok(())
    }

    /// Reports that all rounds up to `number` are as durable as the mode requires, and releases their votes and
    /// acknowledgements.
    pub(crate) fn persisted(&mut self, number: u64, ports: &mut impl Ports) {
        self.unpersisted.hard_state_round.take_if(|round| *round <= number);
        while let Some((_, message)) = self.unpersisted.messages.front().filter(|(round, _)| *round <= number)
        {
            self.cx.send(message, ports);
            self.unpersisted.messages.pop_front();
        }
        if KEPT_LEN < self.unpersisted.messages.capacity() && !self.delays_messages() {
            self.unpersisted.messages.shrink_to(KEPT_LEN);
        }
        self.cx.raft.persisted(number);
        if let Some((_, index)) = self.unpersisted.installing.take_if(|(round, _)| *round <= number) {
            // Report the snapshot as applied only now: the engine requires it to be persisted first.
            self.cx.raft.applied(index);
        }
    }
}
