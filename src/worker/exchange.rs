//! What the workers of a node send each other: one [`Batch`] for each receiver and turn.
//!
//! A message for each command would cost an allocation, a push and a wake, and its reply as much again. A client has a
//! bounded number of commands under way, so batches are bounded.

use crate::shard::{Access, Origin};
use ringfort_resp::{Command, Protocol};
use ringfort_session::Ticket;
use ringfort_wire::GroupId;

/// A larger command or reply keeps a buffer of its own: a batch that grows would copy it again and again.
const INLINE_BYTES_MAX: usize = 16 << 10;
/// Most emptied batches that a worker keeps to send them again.
const SPARES_MAX: usize = 16;
/// Room that each of them keeps.
const SPARE_BYTES: usize = 128 << 10;
const SPARE_ITEMS: usize = 2048;

/// What one worker asks of another one of its node.
#[derive(Debug)]
pub enum WorkerMessage {
    /// All that the sender has for the receiver after a turn.
    Batch(Batch),
    /// Execute a command of a client that is connected to the sender.
    Command {
        /// Where the answer goes.
        origin: Origin,
        /// The group.
        group: GroupId,
        /// What it does, and whose client it is.
        access: Access,
        /// Whether a read must see the writes queued before it.
        is_after_queued: bool,
        /// The encoded command.
        body: Vec<u8>,
    },
    /// Execute a command on all partitions that the node leads.
    Everywhere {
        /// Where the answer goes.
        origin: Origin,
        /// The command.
        command: Command,
        /// The form of its reply.
        protocol: Protocol,
        /// The encoded command.
        body: Vec<u8>,
    },
    /// A report to the meta group ([`ringfort_wire::MetaWrite`] as JSON).
    Meta(Vec<u8>),
    /// An answer for a client of the receiver.
    ClientReply {
        /// The client.
        client: u64,
        /// Its command.
        ticket: Ticket,
        /// The reply.
        reply: Vec<u8>,
    },
    /// An answer for a command that the receiver gathers.
    GatherReply {
        /// The command.
        gather: u64,
        /// The reply.
        reply: Vec<u8>,
    },
}

/// Commands, replies and other messages, in the order in which they were sent.
#[derive(Debug, Default)]
pub struct Batch {
    /// Each with the number of its bytes.
    items: Vec<(Item, usize)>,
    bytes: Vec<u8>,
}

/// One part of a [`Batch`].
#[derive(Debug)]
pub(super) enum Item {
    /// As [`WorkerMessage::Command`]; its bytes are the body.
    Command { origin: Origin, group: GroupId, access: Access, is_after_queued: bool },
    /// As [`WorkerMessage::ClientReply`]; its bytes are the reply.
    Reply { client: u64, ticket: Ticket },
    /// Asks for an [`Item::FlushAck`] for this client of that worker.
    FlushRequest { worker: u16, client: u64 },
    /// The sender has had a turn with the client's commands: what it could answer at once is in this batch.
    FlushAck { client: u64 },
    /// Its bytes are frames of that worker's hub.
    HubRequests { worker: u16 },
    /// Its bytes are frames of that worker for the receiver's hub.
    HubEvents { worker: u16 },
    /// That worker's hub has taken so many of them.
    HubEventsTaken { worker: u16, bytes: usize },
    /// What is rare, or large.
    Message(Box<WorkerMessage>),
}

impl Batch {
    /// Whether it is no reason for a worker to end its rest: notes go on for ever, as beats.
    pub(super) fn is_quiet(&self) -> bool {
        self.items
            .iter()
            .all(|(item, _)| matches!(item, Item::HubEvents { .. } | Item::HubEventsTaken { .. }))
    }

    /// Takes the items out, each with its bytes.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = (Item, &[u8])> {
        let mut rest = &self.bytes[..];
        self.items.drain(..).map(move |(item, count)| {
            let bytes;
            (bytes, rest) = rest.split_at(count);
            (item, bytes)
        })
    }
}

/// What a worker has for the others.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    /// By receiver.
    batches: Vec<Batch>,
    /// Those whose batch is not empty.
    receivers: Vec<u16>,
    spares: Vec<Batch>,
}

impl Outbox {
    pub(super) fn is_empty(&self) -> bool {
        self.receivers.is_empty()
    }

    /// Appends an item and its bytes to the batch for the worker `to`.
    pub(super) fn put(&mut self, to: u16, item: Item, bytes: &[u8]) {
        let is_large = INLINE_BYTES_MAX < bytes.len();
        match item {
            Item::Command { origin, group, access, is_after_queued } if is_large => {
                let body = bytes.to_vec();
                self.send(to, WorkerMessage::Command { origin, group, access, is_after_queued, body });
            }
            Item::Reply { client, ticket } if is_large => {
                self.send(to, WorkerMessage::ClientReply { client, ticket, reply: bytes.to_vec() });
            }
            item => {
                let batch = self.batch(to);
                batch.items.push((item, bytes.len()));
                batch.bytes.extend_from_slice(bytes);
            }
        }
    }

    /// Appends a message to the batch for the worker `to`.
    pub(super) fn send(&mut self, to: u16, message: WorkerMessage) {
        self.batch(to).items.push((Item::Message(Box::new(message)), 0));
    }

    /// Takes the batches, each with its receiver.
    pub(super) fn take(&mut self) -> Vec<(u16, WorkerMessage)> {
        let take = |to| (to, WorkerMessage::Batch(std::mem::take(&mut self.batches[usize::from(to)])));
        self.receivers.drain(..).map(take).collect()
    }

    /// Keeps the buffers of a batch that was received: about as many go as come.
    pub(super) fn reuse(&mut self, mut batch: Batch) {
        if self.spares.len() < SPARES_MAX {
            batch.items.clear();
            batch.items.shrink_to(SPARE_ITEMS);
            batch.bytes.clear();
            batch.bytes.shrink_to(SPARE_BYTES);
            self.spares.push(batch);
        }
    }

    /// The batch to which the caller adds an item.
    fn batch(&mut self, to: u16) -> &mut Batch {
        let at = usize::from(to);
        if self.batches.len() <= at {
            self.batches.resize_with(at + 1, Batch::default);
        }
        let batch = &mut self.batches[at];
        if batch.items.is_empty() {
            *batch = self.spares.pop().unwrap_or_default();
            self.receivers.push(to);
        }
        batch
    }
}
