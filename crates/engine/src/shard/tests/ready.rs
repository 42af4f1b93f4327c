//! Rounds that own their entries and messages, which are easier for a test to hold than the borrowed ones of a worker.

use crate::log::{HardState, LogEntry};
use crate::shard::raft::{Committed, Message, Raft, Round};
use crate::shard::{Group, Ports};

/// What one round asks of the caller, in the order of the fields.
#[derive(Debug, Default)]
pub(crate) struct Ready {
    /// The round's number. Pass it to [`Raft::persisted`] once entries and hard state are as durable as the mode
    /// requires.
    pub number: u64,
    /// Messages that may be sent at once: those of a leader (Ongaro's thesis, 10.2.1).
    pub messages: Vec<Message>,
    /// A snapshot that was accepted (index, term): its state must be installed before anything else is applied.
    pub snapshot: Option<(u64, u64)>,
    /// Entries to append to the log.
    pub entries: Vec<LogEntry>,
    /// Hard state to append after the entries.
    pub hard_state: Option<HardState>,
    /// Votes, acknowledgements and other messages that may be sent only once this round is durable.
    pub persisted_messages: Vec<Message>,
    /// Committed entries to apply.
    pub committed: Vec<LogEntry>,
    /// Confirmed read rounds: context, index.
    pub reads: Vec<(u64, u64)>,
}

impl Raft {
    /// Takes the next round, if there is one. Its entries are readable from then on; see [`Raft::persisted`].
    pub(crate) fn take_ready(&mut self) -> Option<Ready> {
        let (mut ready, mut committed) = (Ready::default(), Committed::new());
        let round = self.take_round(&mut committed, &mut ready.reads)?;
        ready.committed = committed.into_vec();
        match round.delays_messages {
            true => ready.persisted_messages.extend(self.take_messages()),
            false => ready.messages.extend(self.take_messages()),
        }
        let Round { number, snapshot, hard_state, .. } = round;
        Some(Ready { number, snapshot, hard_state, entries: self.entries_of(&round).concat(), ..ready })
    }
}

/// What the worker must persist for one round of a group.
#[derive(Debug, Default)]
pub(crate) struct Work {
    /// Entries to append to the log.
    pub entries: Vec<LogEntry>,
    /// Hard state to append after the entries.
    pub hard_state: Option<HardState>,
}

impl Group {
    /// Takes the next round with its number. [`Group::apply_taken`] must follow.
    pub(crate) fn take_ready(&mut self, ports: &mut impl Ports) -> Option<(u64, Work)> {
        let round = self.take_round(ports)?;
        let entries = self.cx.raft.entries_of(&round).concat();
        Some((round.number, Work { entries, hard_state: round.hard_state }))
    }
}
