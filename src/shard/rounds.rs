//! A group's part in a round of its worker: what is appended, what is sent and when, what is applied.

use super::raft::{self, Message, Round};
use super::{Group, Machine, Ports};
use crate::log::{HardState, LogEntry};
use ringfort_store::{KeyLocation, Store};
use std::collections::VecDeque;

/// Room for entries, and for messages, that a group keeps from round to round.
const KEPT_LEN: usize = 8;

/// What a round of the group asks of the worker.
#[derive(Debug, Default)]
pub struct Work {
    /// To be appended to the log.
    pub entries: Vec<LogEntry>,
    /// To be appended after them.
    pub hard_state: Option<HardState>,
    /// A snapshot (index, term) to be installed: the log is emptied and starts after it.
    pub install: Option<(u64, u64)>,
}

impl Work {
    /// Whether anything must reach the log.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.hard_state.is_none() && self.install.is_none()
    }
}

/// What [`Group::take_ready`] took for [`Group::apply_taken`].
#[derive(Debug, Default)]
pub(super) struct Taken {
    committed: Vec<LogEntry>,
    /// Confirmed rounds of reads and their indexes.
    reads: Vec<(u64, u64)>,
}

/// What waits for the disk.
#[derive(Debug, Default)]
pub(super) struct Unpersisted {
    /// The last round with a hard state, until it is durable.
    hard_state_round: Option<u64>,
    /// Each with the number of its round.
    messages: VecDeque<(u64, Message)>,
}

impl Group {
    /// Takes one round of work and sends what may be sent; [`Group::apply_taken`] must follow. What it returns must reach the
    /// log before [`Group::persisted`] is called with the same number. `None`: nothing to do.
    pub fn take_ready(&mut self, ports: &mut impl Ports) -> Option<(u64, Work)> {
        let round = self.take_round(ports)?;
        let entries = self.raft.entries_of(&round).concat();
        Some((round.number, Work { entries, hard_state: round.hard_state, install: round.snapshot }))
    }

    /// The same, but the entries stay with the engine, which lends them until anything is applied.
    pub(crate) fn take_round(&mut self, ports: &mut impl Ports) -> Option<Round> {
        self.check_role(ports);
        let round = self.raft.take_round(&mut self.taken.committed, &mut self.taken.reads)?;
        #[cfg(debug_assertions)]
        if let Err(violation) = super::invariants::ordered_indices(&super::invariants::View::of(self)) {
            panic!("{violation}");
        }
        self.check_role(ports);
        if round.hard_state.is_some() {
            self.unpersisted.hard_state_round = Some(round.number);
        }
        if self.raft.has_messages() {
            self.send_or_hold(&round, ports);
        }
        if let Some((index, _)) = round.snapshot {
            self.installing = Some((round.number, index));
            self.give_up_long_work(ports);
        }
        Some(round)
    }

    fn send_or_hold(&mut self, round: &Round, ports: &mut impl Ports) {
        let is_term_durable = self.unpersisted.hard_state_round.is_none();
        for message in self.raft.take_messages() {
            // An answer to a heartbeat promises nothing but its term.
            if round.holds_messages && !(is_term_durable && message.is_heartbeat_response()) {
                self.unpersisted.messages.push_back((round.number, message));
            } else if let Some(node) = self.seats.node_of(message.to()) {
                ports.send(self.id, self.incarnation, node, &message);
            }
        }
    }

    /// Sends heartbeats, and answers to heartbeats, that wait for nothing and are alone.
    pub(super) fn send_heartbeats(&mut self, ports: &mut impl Ports) {
        if !self.raft.has_messages() || self.unpersisted.hard_state_round.is_some() {
            return;
        }
        for message in self.raft.take_heartbeats() {
            if let Some(node) = self.seats.node_of(message.to()) {
                ports.send(self.id, self.incarnation, node, &message);
            }
        }
    }

    /// Takes what is to be applied, if that is all which a round would bring. If `true`, [`Group::apply_taken`] must follow.
    pub(crate) fn take_committed(&mut self) -> bool {
        self.raft.take_committed(&mut self.taken.committed)
    }

    /// Whether [`Group::apply_taken`] has something to do.
    pub(crate) fn has_taken(&self) -> bool {
        !self.taken.committed.is_empty() || !self.taken.reads.is_empty()
    }

    /// Whether messages wait for [`Group::persisted`]. If none does, a round with nothing for the log needs no such call.
    pub(crate) fn holds_messages(&self) -> bool {
        !self.unpersisted.messages.is_empty()
    }

    /// Tells where the operations to be applied next have their keys, of about `max` of them, and has the processor fetch the
    /// first thing on the way to each; the caller has it fetch the rest.
    pub fn upcoming_locations<'a>(&'a self, max: usize, visit: &mut impl FnMut(&'a Store, KeyLocation)) {
        let Machine::Partition(machine) = &self.machine else { return };
        let entries = self.taken.committed.iter().filter(|entry| entry.kind == raft::ENTRY_NORMAL);
        self.long.turns.look_ahead(
            machine.store(),
            entries.map(|entry| (entry.index, &entry.data[..])),
            max,
            visit,
        );
    }

    /// Applies what [`Group::take_ready`] took and is committed, and answers it.
    ///
    /// # Errors
    /// An entry cannot be applied: the replica stops.
    pub fn apply_taken(&mut self, ports: &mut impl Ports) -> Result<(), String> {
        let mut committed = std::mem::take(&mut self.taken.committed);
        self.apply(&committed, ports)?;
        committed.clear();
        committed.shrink_to(KEPT_LEN);
        self.taken.committed = committed;
        for &(round, index) in &self.taken.reads {
            if let Some(issued_us) = self.reads.confirm(round, index) {
                self.lease.confirm(self.raft.term(), issued_us);
            }
        }
        self.taken.reads.clear();
        Ok(())
    }

    /// All work up to `number` is as durable as the mode asks: votes and acknowledgements may go.
    pub fn persisted(&mut self, number: u64, ports: &mut impl Ports) {
        self.unpersisted.hard_state_round.take_if(|round| *round <= number);
        while let Some((_, message)) = self.unpersisted.messages.front().filter(|(round, _)| *round <= number)
        {
            self.send(message, ports);
            self.unpersisted.messages.pop_front();
        }
        if KEPT_LEN < self.unpersisted.messages.capacity() && !self.holds_messages() {
            self.unpersisted.messages.shrink_to(KEPT_LEN);
        }
        self.raft.persisted(number);
        if let Some((_, index)) = self.installing.take_if(|(round, _)| *round <= number) {
            // The engine learns only now that the snapshot's state is applied: it wants it persisted first.
            self.raft.applied(index);
        }
    }
}
