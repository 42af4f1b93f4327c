//! Messages between the workers of a node, sent as one [`Batch`] per receiver and turn.
//!
//! A message per command would cost an allocation, a queue push and a wake-up, and its reply the same again. Batches
//! are bounded because each client has a bounded number of commands in flight.

use crate::shard::{Access, Origin};
use ringfort_resp::{Command, Protocol};
use ringfort_session::Ticket;
use ringfort_wire::GroupId;

/// Largest command or reply that is copied into a batch. A larger one gets its own buffer, because a growing batch
/// would copy it repeatedly.
const INLINE_BYTES_MAX: usize = 16 << 10;
/// Most emptied batches that a worker keeps for reuse.
const SPARES_MAX: usize = 16;
/// Capacity that a spare batch keeps.
const SPARE_BYTES: usize = 128 << 10;
const SPARE_ITEMS: usize = 2048;

/// A message from one worker to another of the same node.
#[derive(Debug)]
pub enum WorkerMessage {
    /// Everything that the sender has for the receiver after one turn.
    Batch(Batch),
    /// Execute a command of a client that is connected to the sender.
    Command {
        /// Where the answer goes.
        origin: Origin,
        /// The Raft group that executes the command. Its top three bits count the splits that the sender has followed.
        group: GroupId,
        /// Whether the command reads or writes, and its client's context.
        access: Access,
        /// Whether a read must see the writes queued before it.
        is_after_queued: bool,
        /// The encoded command.
        body: Vec<u8>,
    },
    /// A report to the meta group ([`ringfort_wire::MetaChange`] as JSON).
    Meta(Vec<u8>),
    /// Wakes the first worker, because an urgent note has been posted for its pulse.
    Posted,
    /// Wakes a worker, because the boards have begun or ceased to vouch for a node.
    Verdicts,
    /// An answer for a client of the receiver.
    ClientReply {
        /// The client.
        client: u64,
        /// The command's position among the client's replies.
        ticket: Ticket,
        /// The reply.
        reply: Vec<u8>,
    },
    /// A partial reply to a command whose replies the receiver gathers.
    GatherReply {
        /// The id of the gather.
        gather: u64,
        /// The reply.
        reply: Vec<u8>,
    },
}

/// Commands, replies and other messages, in the order in which they were sent.
#[derive(Debug, Default)]
pub struct Batch {
    /// The items, each with the length of its part of `bytes`.
    items: Vec<(Item, usize)>,
    bytes: Vec<u8>,
}

/// One part of a [`Batch`].
#[derive(Debug)]
pub(super) enum Item {
    /// The inline form of [`WorkerMessage::Command`]. Its bytes are the body.
    Command { origin: Origin, group: GroupId, access: Access, is_after_queued: bool },
    /// A command for all partitions that the node leads, from a worker that has followed `splits` splits. Its bytes are the body.
    Everywhere { origin: Origin, splits: u8, command: Command, protocol: Protocol },
    /// The inline form of [`WorkerMessage::ClientReply`]. Its bytes are the reply.
    Reply { client: u64, ticket: Ticket },
    /// The leader has accepted this write of a client, which may be answered with OK.
    Accepted { client: u64, ticket: Ticket },
    /// The item's bytes are the real reply to an accepted write of a client.
    Confirmed { client: u64 },
    /// Requests an [`Item::FlushAck`] for `client` of `worker`.
    FlushRequest { worker: u16, client: u64 },
    /// The sender has run a turn with the client's commands. Every reply that it could give at once is in this batch.
    FlushAck { client: u64 },
    /// The item's bytes are encoded requests from the hub of `worker`.
    HubRequests { worker: u16 },
    /// The item's bytes are encoded events from `worker` for the receiver's hub.
    HubEvents { worker: u16 },
    /// The hub of `worker` has consumed `bytes` of the receiver's events.
    HubEventsTaken { worker: u16, bytes: usize },
    /// The item's bytes are reads of `batch`, from the proxy of `worker`.
    LocalReads { worker: u16, batch: u64 },
    /// The item's bytes are the sender's replies for the receiver's `batch`.
    LocalReplies { batch: u64 },
    /// The item's bytes are a `RINGFORT FEED` command that names the receiver.
    Feed { origin: Origin },
    /// A step in handing a child over after a split.
    Child(Box<super::splits::ChildMessage>),
    /// A rare or large message.
    Message(Box<WorkerMessage>),
}

impl Batch {
    /// Whether the batch holds only hub events and their acknowledgements. These must not end idle mode, because
    /// heartbeats never stop.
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

/// The batches that a worker is filling for the node's other workers.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    /// One batch per receiver, indexed by worker number.
    batches: Vec<Batch>,
    /// The workers whose batch is not empty.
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

    /// Keeps the buffers of a received batch for reuse. A worker sends about as many batches as it receives.
    pub(super) fn reuse(&mut self, mut batch: Batch) {
        if self.spares.len() < SPARES_MAX {
            batch.items.clear();
            batch.items.shrink_to(SPARE_ITEMS);
            batch.bytes.clear();
            batch.bytes.shrink_to(SPARE_BYTES);
            self.spares.push(batch);
        }
    }

    /// The batch for worker `to`. The caller must add an item to it.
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
