//! Ends a script or an EXEC, here called a *run*, at a limit that Redis does not have, and undoes its writes.
//!
//! From level 7 on, the store keeps an undo log during every logged run. The limits are checked after each
//! command, and the budget of work also between the slices of a long command.
//!
//! # Invariants
//! - All replicas abort a run in the same command and with the same error. One replica may stop inside a command that
//!   another has finished, so the budget of work is checked before any other outcome of that command.
//! - An entry is partly applied for as long as the undo log is open, so nothing reads what may be undone.

use super::out_of_memory::GrowthLimit;
use super::{OUT_OF_MEMORY, PartitionMachine};
use ringfort_lua::Exceeded;
use ringfort_resp::{Protocol, ReplyWriter};
use ringfort_session::script_client;
use ringfort_store::{REPLY_BYTES_MAX, Store, Task};
use ringfort_wire::request::NEEDS_LOG;
use ringfort_wire::script::CROSSES_SLOTS;

/// With a slot (2) behind it, the reply of a run that has met [`Limit::BusySlot`]. It never leaves the partition.
pub(super) const BUSY_SLOT: u8 = b'W';

/// Most bytes of an abort's error that precede its explanation. The error can quote a function's name of any length.
const ERROR_BYTES_MAX: usize = 1024;

/// A limit that aborts a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Limit {
    /// A limit of the interpreter, or the budget of work of an EXEC.
    Engine(Exceeded),
    /// A limit of a single command.
    Command(ringfort_store::Limit),
    UndoBytes,
    /// The run has added more than the nodes have room for.
    Overdraft,
    /// The run has added more than the leader has reserved, and may [run again](super::deferred) with more.
    Reservation,
    /// The messages that one script publishes.
    Messages,
    /// The replies of an EXEC, with the messages of its scripts.
    Replies,
    /// A reply that only a cluster of small nodes refuses.
    SpareMemory,
    /// The commands that a script issues in a distributed transaction.
    Writes,
    /// The changed values that a distributed transaction keeps for one hold.
    Overlay,
    /// A script needs more than its partition can give it, and its proxy will run it as a distributed transaction.
    Slot,
    /// A script needs this [busy](super::script::OtherSlots) slot, and will run again when it is free.
    BusySlot(u16),
    /// A script that runs as a read would have to write or to wait, and its proxy will send it as a write.
    NeedsLog,
    /// A script that cannot cross slots uses the number of subscribers.
    Subscribers,
    /// An import stores its place behind a command that has failed.
    FailedImport,
    /// A batch has commands that must be separate operations.
    Batch,
    /// The run takes from a key that is reserved for blocked clients, and will run again after them.
    ReservedKey,
}

impl Limit {
    /// The limit to name for a reply that is too large: this one, unless the nodes' memory has lowered it.
    pub(super) fn or_spare_memory(self, store: &Store) -> Self {
        let is_reply = matches!(self, Self::Replies | Self::Command(ringfort_store::Limit::Reply));
        if is_reply && store.limit().reply_bytes_max() < REPLY_BYTES_MAX { Self::SpareMemory } else { self }
    }

    /// What a client is told of the limit; `None` if the interpreter itself or a command has failed.
    fn name(self) -> Option<String> {
        let name = match self {
            Self::Engine(exceeded) => script_client::limit_name(exceeded)?,
            Self::UndoBytes => "the setting script-bytes",
            Self::Command(limit) => &limit.to_string(),
            Self::Overdraft | Self::Reservation => "the setting maxmemory",
            Self::Slot => "one slot",
            Self::Subscribers | Self::FailedImport | Self::Batch => return None,
            Self::ReservedKey | Self::BusySlot(_) | Self::NeedsLog => return None,
            Self::Writes => "48 MiB of writes",
            Self::Overlay => "256 MiB of changed values in one partition",
            Self::Messages => "8 MiB of messages",
            Self::Replies => "48 MiB of replies, of which 24 MiB may be messages",
            Self::SpareMemory => "a 16th of the smallest node's memory",
        };
        Some(name.to_owned())
    }
}

/// Why a run was aborted.
#[derive(Debug)]
pub(super) struct Abort {
    pub(super) limit: Limit,
    /// The error with its code, but without RESP's framing.
    pub(super) error: Vec<u8>,
}

impl Abort {
    /// Creates an abort from the text of an error, or from an error reply.
    #[cold]
    pub(super) fn new(limit: Limit, error: &[u8]) -> Box<Self> {
        let error = error.strip_prefix(b"-").unwrap_or(error).trim_ascii_end();
        Box::new(Self { limit, error: error[..error.len().min(ERROR_BYTES_MAX)].to_vec() })
    }

    /// The run's reply, whose text starts with `prefix`. It is empty if the run is to be [deferred](super::deferred),
    /// or to wait for a reserved key.
    #[cold]
    pub(super) fn reply(&self, prefix: &str) -> Vec<u8> {
        let mut reply = Vec::new();
        match self.limit {
            Limit::Reservation | Limit::ReservedKey => {}
            Limit::Slot => reply.extend_from_slice(CROSSES_SLOTS),
            Limit::NeedsLog => reply.extend_from_slice(NEEDS_LOG),
            Limit::BusySlot(slot) => reply.extend([BUSY_SLOT].into_iter().chain(slot.to_le_bytes())),
            limit => {
                let error = [prefix.as_bytes(), &self.error].concat();
                let text = script_client::nothing_changed(&error, limit.name().as_deref());
                ReplyWriter::new(&mut reply, Protocol::Resp2).error_bytes(&text);
            }
        }
        reply
    }
}

/// Checks the limits on what a run has done to the store, after a command that has finished with `reply`. The caller
/// must prefer an exhausted budget of work to this result.
#[inline]
pub(super) fn check_command(
    store: &Store,
    growth: GrowthLimit,
    undo_bytes_max: usize,
    reply: &[u8],
) -> Result<(), Box<Abort>> {
    // A read has nothing to undo, and a command that a limit refuses answers with its own error.
    if !store.is_undo_open() {
        return Ok(());
    }
    let refusal = store.take_refusal();
    if store.has_met_reserved_key() {
        return Err(Abort::new(Limit::ReservedKey, b"ERR the key is reserved for blocked clients"));
    }
    if let Some(limit) = refusal {
        return Err(Abort::new(Limit::Command(limit).or_spare_memory(store), reply));
    }
    if store.undo_bytes() > undo_bytes_max {
        return Err(Abort::new(Limit::UndoBytes, b"ERR script exceeded its memory, in the undo log"));
    }
    if store.logical_bytes() > growth.bytes_max {
        let limit = if growth.is_reservation { Limit::Reservation } else { Limit::Overdraft };
        return Err(Abort::new(limit, OUT_OF_MEMORY.as_bytes()));
    }
    Ok(())
}

/// Creates the task of a run. `slice` returns the run's reply when it has ended, as `Err` if it was aborted. The task
/// then closes the undo log, if the run has one.
pub(super) fn task(
    steps: usize,
    mut slice: impl FnMut(&mut Store) -> Option<Result<Vec<u8>, Vec<u8>>> + 'static,
) -> Task {
    let mut outcome = None;
    Task::from_slices(steps, move |store| {
        if outcome.is_none() {
            outcome = Some(slice(store)?);
        }
        // The reply waits for the last event, so that the entry stays partly applied until all of them have left.
        let is_closed = match outcome {
            _ if !store.is_undo_open() => true,
            Some(Ok(_)) => store.undo_commit_in_slices(steps),
            _ => store.undo_roll_back(steps),
        };
        outcome.take_if(|_| is_closed).map(|(Ok(reply) | Err(reply))| reply)
    })
}

impl PartitionMachine {
    /// Opens the undo log for a logged run, if the feature level has one.
    #[inline]
    pub(super) fn begin_run(&mut self) {
        if self.rules.undoes_runs() {
            self.bytes_before_run = self.store.logical_bytes();
            self.store.undo_begin();
        }
    }

    /// Keeps the writes of a logged run that has ended within its first slices.
    #[inline]
    pub(super) fn commit_run(&mut self) {
        if self.rules.undoes_runs() {
            self.store.undo_commit();
        }
    }

    /// Undoes a logged run that was aborted within its first slices, and answers it with `error`. Returns a task if that
    /// needs more turns.
    #[cold]
    pub(super) fn undo_run(
        &mut self,
        error: Vec<u8>,
        steps: usize,
        reply: &mut ReplyWriter<'_>,
    ) -> Option<Task> {
        if self.store.undo_roll_back(steps) {
            reply.raw(&error);
            return None;
        }
        let mut error = Some(error);
        Some(task(steps, move |_| error.take().map(Err)))
    }

    /// The partition's logical bytes without the changes of a run that may still be undone. Nothing may be evicted for
    /// what such a run has added, and what it has deleted is still in memory.
    pub(in crate::shard) fn settled_bytes(&self) -> u64 {
        if self.store.is_undo_open() { self.bytes_before_run } else { self.store.logical_bytes() }
    }
}
