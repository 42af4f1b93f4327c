//! One client's connection: bytes in, commands out, replies back in request order. No I/O, no clock.
//!
//! A proxy and a node's client port both hold one [`Session`] for each connection:
//!
//! ```text
//!  socket --push_input--> input --next--> ClientCommand (for partitions) --> the host's business
//!                                   |                                              |
//!                                   +-- PING, HELLO, CLUSTER, ... answered here    | answer(ticket, reply)
//!                                                        v                         v
//!  socket <--sent------- output <---------------- replies in request order <-------+
//! ```
//!
//! [`decode`] turns input into commands, [`answers`] files their replies, and [`closing`] decides when the session ends. They
//! coordinate these parts, whose fields only their own modules see:
//!
//! - [`input`]: the received bytes and their decoder.
//! - [`next_command`], [`awaited`]: why decoding waits, for an event or for a reply.
//! - [`ReplyQueue`]: the unanswered commands, and the replies in request order.
//! - [`Batch`]: the commands that wait for their step. [`Multi`]: the open transaction and the watched keys.
//! - [`hub_ops`], [`pushes`]: the commands for the hub, and the messages that are held back.
//! - [`memory`]: the session's share of the memory of all clients.
//! - [`ending`]: how far the connection has come to its end.

mod answers;
pub(crate) mod audit;
mod awaited;
pub(crate) mod charges;
mod closing;
mod decode;
mod ending;
pub(crate) mod fast_path;
mod flush;
mod host;
pub(crate) mod hub_ops;
pub(crate) mod input;
pub(crate) mod lease;
pub(crate) mod memory;
mod next_command;
pub(crate) mod pending_reads;
mod pushes;
pub(crate) mod resends;
mod signals;
mod size_limits;
mod unread;

pub use host::{Host, RingfortQuery};
pub use input::HeldCommands;

use crate::batch::{Batch, Joined};
use crate::clients::{Address, ClientMemory, ConnectionPermit, WorkerClients};
use crate::commands::cluster_wide::AwaitedQuery;
use crate::commands::memory::MemoryStats;
use crate::commands::script;
use crate::commands::script::publishers::Publishers;
use crate::connection::Connection;
use crate::divided::Divided;
use crate::multi::state::Multi;
use crate::multi::transaction::{TRANSACTION_BYTES_MAX, Transaction};
use crate::replies::recent_args::RecentArgs;

use crate::replies::ReplyQueue;
use crate::{Slots, Ticket};
use ringfort_ordered::OrderedMap;
use ringfort_resp::{CommandSpec, Protocol};
use ringfort_wire::MetaChange;

/// Most unanswered commands of one session (fewer while its replies are large); at the limit it stops decoding and its caller stops reading the socket.
pub const PIPELINE_MAX: usize = 1024;
/// Unsent reply bytes at which a session stops decoding until the client has read some, unless the client keeps
/// writing.
pub const OUTPUT_PAUSE_BYTES: usize = 1 << 20;
/// Most bytes of replies held for a client, whether ready to send or waiting for an earlier reply. A client that
/// exceeds it gets an error and no further replies. The limit leaves room for the replies that are still in flight when
/// a session stops executing.
pub(crate) const OUTPUT_BYTES_MAX: usize = 320 << 20;
/// Unsent bytes for one receiver at which its output starts to be paced as a large reply.
pub const BULK_BYTES: usize = 1 << 20;

/// Most names or ids in a command that returns an entry for each: COMMAND INFO, COMMAND DOCS and CLIENT LIST ID.
pub(crate) const NAMES_MAX: usize = 1024;

/// The error for commands that need the cluster map before the process has one.
pub(crate) const NO_MAP: &str = "LOADING Ringfort is starting: no cluster map yet";

/// Which port the session belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// A proxy: commands may have keys in several slots.
    Proxy,
    /// A node's client port, as in Redis Cluster: all keys of a command lie in one slot.
    Node,
}

/// How recently a session has used its buffers; see [`Session::free_buffers`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Buffers {
    /// Input has arrived since the last check.
    Used,
    /// No input has arrived since the last check. If none arrives before the next one, the buffers are freed.
    Idle,
    Freed,
}

/// State kept for a command whose reply from the host must be processed before the client gets it.
#[derive(Debug)]
pub(crate) enum Pending {
    /// An INFO reply that still lacks the key counts.
    Info(Box<crate::commands::info::PendingInfo>),
    /// The protocol and numbers of a MEMORY STATS reply that still lacks the key counts.
    Memory(Protocol, Box<MemoryStats>),
    /// The database and keys of a WATCH.
    Watch(u8, Vec<Vec<u8>>),
    Exec(Box<Transaction>),
    Script(Box<script::Job>),
    Joined(Box<Joined>),
    /// The name of the library that a FUNCTION LOAD stores.
    Load(ringfort_wire::functions::Text),
    /// The number of users that an ACL DELUSER deletes.
    Deletion(usize),
    Audit(Box<audit::Audit>),
}

/// Work that must be done before anything more is decoded. Its ticket is already reserved, so the session's limits do
/// not delay it.
#[derive(Debug)]
pub(crate) enum Due {
    /// The host must get a command for this ticket: an EXEC that was put back, or a script job's next request.
    Again(Ticket),
    /// The partition has answered its part of an EXEC; the connection's own commands remain to be executed.
    Finish(Ticket, Box<Transaction>, Vec<u8>),
}

/// A command that has been dispatched to the host.
pub(crate) enum Next {
    /// A command just decoded, which starts at `Input::last_start` in the input.
    Decoded(&'static CommandSpec, Slots),
    /// Like `Decoded`, for a script that [may cross slots](script::crossing) but is not awaited.
    Script(&'static CommandSpec, Slots),
    /// An EXEC or a script job, stored in `Session::pending` under this ticket.
    Exec(Ticket),
    /// Like `Exec`, for one that the host has had before.
    Again(Ticket),
}

/// Where the session has the command that it hands to the host.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Handed {
    /// In the input, at `Input::last_start`.
    Input {
        ticket: Ticket,
        spec: &'static CommandSpec,
        slots: Slots,
        may_cross_slots: bool,
        is_acceptable: bool,
        wants_version: bool,
    },
    /// In `Session::pending`, as an EXEC or a script job.
    Pending(Ticket),
    /// Like `Pending`, for one that the host has had before.
    Again(Ticket),
    /// In `Session::divided`, with its last piece in the input.
    Large(Ticket, &'static CommandSpec),
    /// In the batch.
    Entry { index: usize, wants_version: bool },
    /// In the batch, as the entries that are joined under this ticket.
    Joined(Ticket),
}

impl Handed {
    #[inline]
    pub(crate) fn with_version(mut self) -> Self {
        if let Self::Input { wants_version, .. } | Self::Entry { wants_version, .. } = &mut self {
            *wants_version = true;
        }
        self
    }
}

/// One client's connection.
///
/// # Invariants
/// - Replies leave in the order of the commands.
/// - At most [`PIPELINE_MAX`] commands are unanswered and at most [`OUTPUT_BYTES_MAX`] bytes of replies are held (one reply
///   beyond it ends the session); the input buffer holds at most one command of the largest size and what the caller
///   read with its end.
#[derive(Debug)]
pub struct Session {
    pub(crate) mode: Mode,
    pub(crate) connection: Connection,
    pub(crate) input: input::Input,
    pub(crate) next_command: next_command::NextCommand,
    /// Whether the reply of the command decoded last is dropped (CLIENT REPLY).
    pub(crate) is_silent: bool,
    pub(crate) flush: flush::TimedFlush,
    pub(crate) replies: ReplyQueue,
    recent_args: RecentArgs,
    charges: charges::Charges,
    pub(crate) pending: OrderedMap<Ticket, Pending>,
    pub(crate) awaited: awaited::Awaited,
    pub(crate) due: Option<Due>,
    /// A change for the meta group that the caller has not taken yet.
    meta_request: Option<(Ticket, MetaChange)>,
    pub(crate) cluster_query: Option<Box<AwaitedQuery>>,
    /// Most unanswered commands.
    pipeline_max: usize,
    pipeline: resends::Pipeline,
    pub(crate) batch: Batch,
    /// Nothing is decoded while this has a command.
    pub(crate) publishers: Publishers,
    pub(crate) multi: Multi,
    /// The command whose pieces are being executed. One of them is unanswered, or is the next command in `input`.
    pub(crate) divided: Option<Box<Divided>>,
    pub(crate) hub_ops: hub_ops::HubOps,
    pushes: pushes::Pushes,
    /// Whether the output waits for the access lease, because it has a message that the user may have lost the right to.
    is_output_held: bool,
    /// See [`Session::is_bulk`].
    is_bulk: bool,
    pub(crate) memory: memory::Memory,
    /// Bytes held by unanswered transactions and hub operations.
    pub(crate) executing_bytes: usize,
    buffers: Buffers,
    flow: unread::Flow,
    pub(crate) ending: ending::Ending,
}

impl Session {
    /// Creates the session of a newly accepted connection. `clients` is the state that it shares with other sessions.
    pub fn new(mode: Mode, permit: ConnectionPermit, address: &Address, clients: WorkerClients) -> Self {
        let replies = ReplyQueue::new(ClientMemory(clients.all()).returned_bytes_max());
        Self {
            mode,
            connection: Connection::new(mode, permit, address, clients),
            input: input::Input::new(),
            next_command: Default::default(),
            is_silent: false,
            flush: Default::default(),
            replies,
            recent_args: RecentArgs::default(),
            charges: charges::Charges::default(),
            pending: OrderedMap::new(),
            awaited: Default::default(),
            due: None,
            meta_request: None,
            cluster_query: None,
            pipeline_max: PIPELINE_MAX,
            pipeline: Default::default(),
            batch: Batch::default(),
            publishers: Publishers::default(),
            multi: Multi::default(),
            divided: None,
            hub_ops: Default::default(),
            pushes: Default::default(),
            is_output_held: false,
            is_bulk: false,
            memory: Default::default(),
            executing_bytes: 0,
            buffers: Buffers::Freed,
            flow: unread::Flow::Moving,
            ending: Default::default(),
        }
    }

    /// Overrides [`PIPELINE_MAX`], the limit on unanswered commands.
    pub fn set_pipeline_max(&mut self, commands: usize) {
        self.pipeline_max = commands;
    }

    /// Marks the connection as using TLS, so that replies name the nodes' TLS addresses.
    pub fn set_tls(&mut self) {
        self.connection.is_tls = true;
    }

    /// Whether the client connected over TLS.
    pub fn is_tls(&self) -> bool {
        self.connection.is_tls
    }

    /// Returns the connection's CLIENT ID.
    pub fn id(&self) -> u64 {
        self.connection.id()
    }

    /// Identifies the client for an operator, with the fields of CLIENT LIST.
    pub fn describe_client(&self) -> String {
        let Address { peer, local, .. } = &self.connection.record.address;
        let name = self.connection.name();
        format!("id={} addr={peer} laddr={local} name={name:.64}", self.id())
    }

    /// The protocol version that the client speaks now.
    pub fn protocol(&self) -> Protocol {
        self.connection.protocol()
    }

    /// Whether RINGFORT SELECT is in force.
    #[inline]
    pub fn has_selected_partition(&self) -> bool {
        self.connection.partition.is_some()
    }

    /// The [mark](ringfort_wire::request::CommandBody::mark_import) that the host must give the client's writes and holds;
    /// 0 if the client is no import.
    #[inline]
    pub fn import_mark(&self) -> u8 {
        self.connection.import_mark
    }

    /// Whether the client has CLIENT TRACKING on.
    pub fn is_tracking(&self) -> bool {
        self.connection.is_tracking()
    }

    /// Whether the session has something for [`Hub::track`](crate::hub::Hub::track).
    #[inline]
    pub fn has_tracked(&self) -> bool {
        self.connection.cache.has_hub_updates
    }

    /// Whether the client tracks keys with NOLOOP: its own writes do not invalidate its cache.
    #[inline]
    pub fn is_no_loop(&self) -> bool {
        self.connection.cache.options().is_some_and(|options| options.is_no_loop)
    }

    /// Whether the client has been shown the cluster's slots since the last call.
    #[inline]
    pub fn take_slots_shown(&mut self) -> bool {
        core::mem::take(&mut self.connection.has_shown_slots)
    }

    /// Starts no further command until the unanswered ones are answered. After a split those take a detour to their
    /// partition, on which a later command could overtake them.
    pub fn await_unanswered(&mut self) {
        if self.replies.unanswered() != 0 {
            self.connection.order.note_split();
        }
    }

    /// The database of the next command. Inside MULTI, a queued SELECT has already changed it.
    #[inline]
    pub fn database(&self) -> u8 {
        self.multi.transaction().map_or(self.connection.database, |multi| multi.database)
    }

    /// Whether the caller should read the socket: not while too much is unanswered or unread.
    pub fn wants_input(&self) -> bool {
        (self.has_room() && self.input.is_starved() || self.reads_ahead()) && !self.ending.is_input_ended()
    }

    /// Appends bytes received from the client. Afterwards, call [`Session::next`] until it returns `None`.
    pub fn push_input(&mut self, mut bytes: &[u8]) {
        if self.input.is_skipping() {
            let Some(rest) = self.input.skip(bytes) else { return };
            if rest.is_empty() {
                // Nothing had arrived behind the command, so what comes later is the client's own decision.
                self.batch.gap.notice_input(0, &self.input, &self.connection);
            }
            bytes = rest;
        }
        if !self.ending.is_open() || bytes.is_empty() {
            return;
        }
        self.buffers = Buffers::Used;
        self.connection.clients.stats().received(bytes.len());
        // This comes first, because it asks whether the last read has left input behind.
        self.follow_pipeline(bytes.len());
        self.batch.gap.notice_input(bytes.len(), &self.input, &self.connection);
        self.input.push(bytes);
        self.count_held();
    }

    /// The size of the input buffer's content, which may begin with commands that are decoded already.
    #[inline]
    pub fn input_bytes(&self) -> usize {
        self.input.bytes().len()
    }

    /// Whether [`Session::next`] may find a command: call it again after answers and after sent output.
    #[inline]
    pub fn wants_next(&self) -> bool {
        self.can_decode() || self.due.is_some() || self.has_step()
    }

    #[inline]
    fn can_decode(&self) -> bool {
        !self.input.is_starved() && self.has_room()
    }

    /// Whether the session's state and limits allow it to decode another command.
    #[inline]
    pub(crate) fn has_room(&self) -> bool {
        self.ending.is_open()
            && self.awaited.ticket().is_none()
            && (!self.batch.is_closed() || self.replies.unanswered() == 0)
            && !self.next_command.is_paused()
            && self.executing_bytes < TRANSACTION_BYTES_MAX
            && self.replies.unanswered() < self.pipeline_max
            && (self.replies.output_bytes() < OUTPUT_PAUSE_BYTES || self.executes_ahead())
            && self.replies.has_room()
            && (!self.memory.is_limited() || self.replies.unanswered() == 0)
            && (!self.replies.expects_large() || self.may_await_more())
    }

    /// Frees the buffers if the session holds no data and has had no input since the previous call. Returns whether it
    /// did.
    ///
    /// This keeps thousands of idle connections small, while a busy one reuses its buffers.
    pub fn free_buffers(&mut self) -> bool {
        let holds_something = !self.input.is_all_decoded()
            || self.replies.unanswered() > usize::from(self.is_blocked())
            || self.replies.output_bytes() > 0
            || self.next_command.is_paused();
        match self.buffers {
            Buffers::Used => {
                self.buffers = Buffers::Idle;
                return false;
            }
            Buffers::Idle if !holds_something => self.buffers = Buffers::Freed,
            Buffers::Idle | Buffers::Freed => return false,
        }
        self.input.free_buffer();
        self.input.allow(self.input.allowance());
        self.replies.free_buffers();
        self.batch.free_buffers();
        self.hub_ops.free_buffer();
        self.recent_args.free_buffer();
        self.update_held();
        true
    }

    /// Total capacity of the session's buffers, in bytes.
    fn buffer_bytes(&self) -> usize {
        self.input.buffer_bytes()
            + self.batch.buffer_bytes()
            + self.replies.buffer_bytes()
            + self.recent_args.buffer_bytes()
    }

    /// Returns the number of commands that are waiting for a reply.
    pub fn unanswered(&self) -> usize {
        self.replies.unanswered()
    }

    /// Returns the largest reply, in bytes, that the read with this ticket may produce now.
    ///
    /// A client that is not reading its replies gets no further large ones. The oldest unanswered command, for which
    /// the others wait, has no limit once the output before it has drained.
    pub fn reply_room(&self, ticket: Ticket) -> usize {
        let output = self.replies.output_bytes();
        let is_free = match self.replies.is_next(ticket) {
            true => output < OUTPUT_PAUSE_BYTES || self.executes_ahead(),
            false => output + self.replies.waiting_bytes() == 0,
        };
        if is_free { usize::MAX } else { OUTPUT_PAUSE_BYTES }
    }

    /// Returns the bytes to send to the client. More may follow once these are sent.
    #[inline]
    pub fn output(&self) -> &[u8] {
        if self.ending.is_disconnected() || self.is_output_held { &[] } else { self.replies.output() }
    }

    /// Whether the output is paced as a large reply: true from when it reaches [`BULK_BYTES`] until it is empty.
    pub fn is_bulk(&mut self) -> bool {
        let bytes = self.replies.output_bytes();
        self.is_bulk = BULK_BYTES <= bytes || self.is_bulk && bytes > 0;
        self.is_bulk && !self.output().is_empty()
    }

    /// Drops `count` sent bytes from the front of the output.
    pub fn sent(&mut self, count: usize) {
        self.connection.clients.stats().sent(count);
        self.replies.sent(count);
        self.memory.end_stall();
        self.batch.end_if_answered(&self.replies);
        self.update_held();
        // No limit counts the spare capacity, which thousands of busy clients would never give up.
        if ClientMemory(self.connection.clients.all())
            .kept_bytes_max()
            .is_some_and(|most| self.buffer_bytes() > most)
        {
            self.buffers = Buffers::Idle;
            self.free_buffers();
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.connection.show_held_lines(&self.pending);
        self.record_unanswered();
        self.memory.end_limited(self.mode, &self.connection);
        self.memory.report(0, &self.connection);
    }
}

#[cfg(test)]
mod tests;
