//! Counts what transactions hold towards the memory of all clients, and lets large ones take turns when it is short.
//!
//! A transaction that must wait releases its slots and drops its replies. It starts again with a [`ReplyPermit`].

use super::Coordinator;
use ringfort_session::clients::{
    ClientMemory, HeldBytes, PermitUse, ReplyPermit, SMALL_REPLY_BYTES, WorkerClients,
};

/// Bytes from which the transactions of a process take turns, even if memory is not short.
const LARGE_BYTES: usize = 64 << 20;

/// The memory of one transaction.
#[derive(Debug)]
pub(super) struct TransactionMemory {
    command_bytes: usize,
    /// The command, and the replies and writes of the present attempt.
    held: HeldBytes,
    permit: Option<ReplyPermit>,
    /// The kind of permit that the transaction has or needs.
    purpose: PermitUse,
}

impl TransactionMemory {
    pub(super) fn new(clients: &WorkerClients, command_bytes: usize) -> Self {
        let mut memory =
            Self { command_bytes, held: HeldBytes::default(), permit: None, purpose: PermitUse::Transaction };
        memory.count_attempt(clients, 0);
        memory
    }

    pub(super) fn has_permit(&self) -> bool {
        self.permit.is_some()
    }

    pub(super) fn count_attempt(&mut self, clients: &WorkerClients, bytes: usize) {
        self.held.set(clients.all(), self.command_bytes + bytes);
    }
}

impl Coordinator {
    /// Ends an attempt if memory is too short for an answer of `bytes` bytes to its `Try`. It has sent no `Commit` yet.
    pub(super) fn end_without_memory(&mut self, number: u64, bytes: usize) {
        let Some((transaction, attempt)) = self.attempts.get_mut(&number).map(|entry| &mut **entry) else {
            return;
        };
        let TransactionMemory { permit, purpose, .. } = &mut transaction.memory;
        let bytes = attempt.held_bytes() + bytes;
        if *purpose == PermitUse::Transaction && bytes + attempt.execution_bytes() > LARGE_BYTES {
            *purpose = PermitUse::LargeTransaction;
            *permit = None;
        }
        let is_needed =
            || *purpose == PermitUse::LargeTransaction || ClientMemory(self.clients.all()).is_short();
        if permit.is_some() || bytes <= SMALL_REPLY_BYTES || !is_needed() {
            return;
        }
        if self.awaiting_memory.is_empty() {
            *permit = ReplyPermit::acquire(&self.clients, *purpose, self.environment.now_us);
        }
        if permit.is_none() {
            self.end(number, super::End::AwaitsMemory);
        }
    }

    /// Queues the transactions for which there is a permit now.
    pub(super) fn grant_memory(&mut self) {
        while let Some(purpose) = self.awaiting_memory.front().map(|first| first.memory.purpose)
            && let Some(permit) = ReplyPermit::acquire(&self.clients, purpose, self.environment.now_us)
            && let Some(mut transaction) = self.awaiting_memory.pop_front()
        {
            transaction.memory.permit = Some(permit);
            transaction.deadlines.note_waiting();
            self.queued.push_back(transaction);
        }
    }
}
