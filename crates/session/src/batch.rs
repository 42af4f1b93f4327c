//! Gives the pipeline of a proxy's client the order of one Redis (`docs/internals/order.md`).
//!
//! A *batch* is what a session has decoded in one go. The host gets it in *steps*, each when all earlier commands are
//! answered: a run of [`reads`], several [`writes`] as one EXEC, or a single command. Nothing more is decoded until the batch
//! is answered, except that further reads may join a run. After a write has failed, a [`gap`] stops the writes behind it.
//!
//! A command that has nothing before or behind it goes to the host as it is, and is not copied.
//!
//! # Invariants
//! - The commands that the host has are one step, and all commands before that step are answered.
//! - No command of the meta group stands between two entries or behind one, and none of the hub but a publication.

mod answers;
pub(crate) mod gap;
mod reads;
mod unchanged;
mod units;
mod writes;

pub use gap::PARTITION_LOST;
pub use reads::Freshness;
pub(crate) use writes::Joined;

use crate::multi::queued::decode_command;
use crate::replies::ReplyQueue;
use crate::session::{Handed, Pending};
use crate::{Args, ClientCommand, Host, OUTPUT_PAUSE_BYTES, Session, Slots, Ticket};
use core::ops::Range;
use ringfort_ordered::OrderedMap;
use ringfort_resp::{Command, CommandSpec, Scope};
use ringfort_ring::unsharded_slot;
use ringfort_wire::transaction::put_command;
use units::Units;
use writes::has_few_writes_ahead;

/// Bytes of commands at which a batch ends. A session reads that much ahead while it waits for one.
pub(crate) const BATCH_BYTES_MAX: usize = 1 << 20;
/// Under the order `key`, a batch ends after so many commands in a row that do not need it. They are faster without.
const NEEDLESS_MAX: usize = 16;
/// Capacity for commands that is kept from one batch to the next, bytes.
const KEPT_BYTES: usize = 64 << 10;

/// How a command can share a step with others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A read that can be repeated, and can stand between the writes of an EXEC. Also a write that is [tried](unchanged) as one.
    Read,
    /// KEYS, DBSIZE or RANDOMKEY. It can be repeated, but would make an EXEC hold every slot.
    ReadOfAll,
    /// A write, a script, or a command that is a transaction by itself.
    Write,
    /// An EXEC whose commands can join those of other writes. Holds their number.
    Exec(usize),
    Alone,
}

impl Kind {
    fn is_read(self) -> bool {
        matches!(self, Self::Read | Self::ReadOfAll)
    }

    /// The number of commands that the entry adds to an EXEC.
    fn commands(self) -> usize {
        if let Self::Exec(commands) = self { commands } else { 1 }
    }
}

/// A command of a batch.
#[derive(Debug)]
struct Entry {
    ticket: Ticket,
    spec: &'static CommandSpec,
    slots: Slots,
    kind: Kind,
    /// The command's database if that is unsharded, and otherwise 0. One EXEC cannot mix two values.
    unsharded: u8,
    /// How often the parts of a read have not fitted together.
    tears: u8,
    /// Whether the entry is an MGET whose reply was too large, and that is read again in pieces.
    is_large: bool,
    /// Whether the entry is a script behind a publication. The messages of a step's scripts leave before all others.
    must_lead: bool,
    /// The command in [`Batch::bytes`]. It is empty for one that runs alone and that the session keeps anyway.
    bytes: Range<usize>,
}

impl Entry {
    /// The command's encoding in [`Batch::bytes`], without the length in front of it.
    fn encoded<'a>(&self, bytes: &'a [u8]) -> &'a [u8] {
        &bytes[self.bytes.start + size_of::<u32>()..self.bytes.end]
    }
}

/// The commands of a session that wait for their step, or may have to be sent again.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    entries: Vec<Entry>,
    /// The entries' commands, encoded as in an EXEC.
    bytes: Vec<u8>,
    /// The number of leading entries that the host has, or has answered.
    sent: usize,
    /// The arguments of the command that the host got last.
    args: Vec<Range<usize>>,
    /// Whether decoding waits until all commands are answered.
    is_closed: bool,
    /// Whether the next commands join the batch even if the connection has the order `key`.
    is_needed: bool,
    /// The number of commands since the last one that has [needed](Self::require) the batch.
    needless: usize,
    /// Whether a publication stands behind the last script, or behind any entry if there is no script.
    has_publication: bool,
    reads: reads::SentReads,
    writes: writes::Limit,
    credit: unchanged::Credit,
    pub(crate) gap: gap::Gap,
}

impl Batch {
    /// Whether no command waits or is kept.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    #[inline]
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Whether the command with this ticket has yet to be handed to the host.
    pub(crate) fn is_unsent(&self, ticket: Ticket) -> bool {
        self.entries.get(self.sent).is_some_and(|first| first.ticket <= ticket)
    }

    /// Keeps the next command in order under either order of the connection.
    #[inline]
    pub(crate) fn require(&mut self) {
        self.is_needed = true;
        self.needless = 0;
    }

    pub(crate) fn note_publication(&mut self) {
        self.has_publication = !self.is_empty();
    }

    pub(crate) fn held_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Total capacity of the buffers, in bytes.
    pub(crate) fn buffer_bytes(&self) -> usize {
        self.bytes.capacity() + self.entries.capacity() * size_of::<Entry>()
    }

    pub(crate) fn free_buffers(&mut self) {
        self.clear();
        self.entries = Vec::new();
        self.bytes = Vec::new();
        self.args = Vec::new();
    }

    fn clear(&mut self) {
        self.entries.clear();
        self.bytes.clear();
        self.bytes.shrink_to(KEPT_BYTES);
        self.args.clear();
        self.args.shrink_to(KEPT_BYTES / size_of::<Range<usize>>());
        self.sent = 0;
        self.has_publication = false;
        self.reads.clear();
        self.writes.clear();
    }

    /// Whether the next entry is a read that can be sent beside those that the host has.
    #[inline]
    fn continues_run(&self) -> bool {
        self.entries.get(self.sent).is_some_and(|next| self.reads.admits(next))
    }

    fn position(&self, ticket: Ticket) -> Option<usize> {
        self.entries.binary_search_by_key(&ticket, |entry| entry.ticket).ok()
    }

    /// Whether an entry waits, and the host has answered all that it was given.
    #[inline]
    pub(crate) fn is_between_steps(&self, replies: &ReplyQueue) -> bool {
        let next = self.entries.get(self.sent);
        next.is_some_and(|next| next.ticket <= replies.first_ticket()) && self.reads.is_settled()
    }

    /// Forgets the last batch if all commands are answered.
    #[inline]
    pub(crate) fn end_if_answered(&mut self, replies: &ReplyQueue) {
        if replies.unanswered() == 0 {
            self.is_closed = false;
            self.is_needed = false;
            if !self.is_empty() {
                self.clear();
            }
        }
    }

    /// Prepares one entry for the host.
    fn single(&mut self, index: usize, pending: &OrderedMap<Ticket, Pending>) -> Handed {
        let Self { entries, bytes, args, .. } = self;
        let entry = &entries[index];
        if !pending.is_empty()
            && matches!(pending.get(&entry.ticket), Some(Pending::Exec(_) | Pending::Script(_)))
        {
            return Handed::Pending(entry.ticket);
        }
        decode_command(entry.encoded(bytes), args);
        if entry.is_tried() {
            // Only an XREADGROUP of one stream can be answered, and that names its key before the last argument.
            if entry.spec.command == Command::XReadGroup {
                args[1] = args[args.len() - 2].clone();
            }
            args.truncate(2);
            args.push(0..entry.encoded(bytes).len());
        }
        Handed::Entry { index, wants_version: false }
    }
}

impl Session {
    /// Whether the commands of this proxy's client take effect in the order in which they were sent.
    #[inline]
    pub fn is_ordered(&self) -> bool {
        self.connection.is_batched() || self.batch.is_needed && self.replies.unanswered() != 0
    }

    /// Whether the connection's scripts have lately changed nothing, so that the host should try the next one as a read.
    #[inline]
    pub fn tries_scripts(&self) -> bool {
        self.batch.credit.allows_scripts()
    }

    /// Records that a command which the host has sent as a read has needed the log.
    pub fn note_needed_log(&mut self) {
        self.batch.credit.count_missed_script();
    }

    /// Records that the partitions have split, and may no longer execute in order the reads that are on their way.
    pub fn note_split(&mut self) {
        self.batch.reads.units = Units::default();
    }

    /// Whether more replies of the present pipeline will follow without further input, so that sending the output can wait.
    #[inline]
    pub fn continues_pipeline(&self) -> bool {
        let has_input = self.input.may_have_command();
        self.is_ordered()
            && (self.replies.unanswered() != 0 || has_input && self.has_room())
            && !self.is_blocked()
            && self.ending.expects_input()
    }

    /// Whether the host can get another command of the batch.
    #[inline]
    pub(crate) fn has_step(&self) -> bool {
        self.batch.continues_run() || self.batch.is_between_steps(&self.replies) && !self.has_unread_replies()
    }

    /// Whether the client must read before the next step. The reply to an EXEC can neither wait nor be discarded.
    fn has_unread_replies(&self) -> bool {
        self.replies.output_bytes() >= OUTPUT_PAUSE_BYTES
            && !self.executes_ahead()
            && !self.ending.is_closing()
    }

    /// Returns the next command that the host of a proxy's session may have.
    #[inline]
    pub(crate) fn next_in_order(&mut self, host: &dyn Host) -> Option<Handed> {
        loop {
            if self.has_step()
                && let Some(step) = self.next_step(host)
            {
                return Some(step);
            }
            self.batch.end_if_answered(&self.replies);
            while let Some(handed) = self.next_decoded(host) {
                if let Some(handed) = self.admit(handed, host) {
                    return Some(handed);
                }
            }
            self.batch.is_closed |= self.batch.sent < self.batch.entries.len();
            if !self.has_step() {
                return None;
            }
        }
    }

    /// Returns a command that has just been decoded if the host may have it now, and otherwise keeps it for a later step.
    #[inline]
    fn admit(&mut self, handed: Handed, host: &dyn Host) -> Option<Handed> {
        let (Handed::Input { ticket, .. } | Handed::Pending(ticket)) = handed else {
            // A further request for a command that has had its turn.
            return Some(handed);
        };
        if !self.batch.is_needed && !self.connection.is_batched() {
            return Some(handed);
        }
        let is_first = self.replies.is_next(ticket);
        let is_last = self.input.is_all_decoded();
        let may_be_repeated =
            |spec: &CommandSpec| self.batch.credit.allows(spec) || spec.command == Command::MGet;
        if is_first
            && is_last
            && matches!(handed, Handed::Input { spec, slots: Slots::One(_), .. } if !may_be_repeated(spec))
        {
            self.batch.is_closed = true;
            self.input.pass_rest();
            return Some(handed);
        }
        self.admit_among_others(handed, is_first, is_last, host)
    }

    fn admit_among_others(
        &mut self,
        handed: Handed,
        is_first: bool,
        is_last: bool,
        host: &dyn Host,
    ) -> Option<Handed> {
        let mut bytes = core::mem::take(&mut self.batch.bytes);
        let command = self.command_of(handed)?;
        let (kind, start) = (self.kind_of(&command, host), bytes.len());
        let ClientCommand { ticket, spec, slots, .. } = command;
        let goes_alone = is_first
            && match kind {
                Kind::Read | Kind::ReadOfAll => false,
                Kind::Alone => true,
                Kind::Write if writes::may_be_split_later(spec, slots, host) => false,
                Kind::Write | Kind::Exec(_) => {
                    let has_few_ahead = |slot| {
                        has_few_writes_ahead(slot, self.input.undecoded(), Units::of(host), &self.connection)
                    };
                    is_last || matches!(slots, Slots::One(slot) if has_few_ahead(slot))
                }
            };
        match (kind, handed) {
            _ if goes_alone => {}
            (Kind::Exec(_), _) => bytes.extend_from_slice(command.args.get(2)),
            (Kind::Alone, Handed::Pending(_)) => {}
            _ => put_command(&mut bytes, |out| command.encode(out)),
        }
        let unsharded = unsharded_slot(self.connection.database).map_or(0, |_| self.connection.database);
        let must_lead = spec.command.is_script() && core::mem::take(&mut self.batch.has_publication);
        let entry = Entry {
            ticket,
            spec,
            slots,
            kind,
            unsharded,
            tears: 0,
            is_large: false,
            must_lead,
            bytes: start..bytes.len(),
        };
        let (batch, is_batched) = (&mut self.batch, self.connection.is_batched());
        batch.needless = if is_batched { 0 } else { batch.needless + 1 };
        batch.is_closed |= goes_alone || bytes.len() >= BATCH_BYTES_MAX || batch.needless > NEEDLESS_MAX;
        // If the setting changes to `key` now, later commands must still not overtake this one.
        batch.is_needed = true;
        batch.bytes = bytes;
        if goes_alone {
            return Some(handed);
        }
        if is_first && kind.is_read() {
            batch.reads.begin(batch.entries.len(), host);
        }
        let is_next = batch.sent == batch.entries.len();
        batch.entries.push(entry);
        (is_next && batch.continues_run()).then(|| {
            let handed = if spec.is_write { batch.single(batch.sent, &self.pending) } else { handed };
            batch.send_read(handed)
        })
    }

    #[inline]
    fn kind_of(&self, command: &ClientCommand<'_>, host: &dyn Host) -> Kind {
        let ClientCommand { ticket, spec, slots, args, .. } = *command;
        let is_tried = || {
            args.body_bytes() <= unchanged::BYTES_MAX
                && self.batch.tries_as_read(spec, args.len(), slots, &self.connection, host)
        };
        let is_read = match spec.command {
            Command::Get => true,
            Command::Keys | Command::DbSize | Command::RandomKey => return Kind::ReadOfAll,
            // These mean something else inside an EXEC, or depend on more than their keys.
            Command::Watch
            | Command::Object
            | Command::SortRo
            | Command::Sort
            | Command::SlotCount
            | Command::SlotKeys
            | Command::LockAcquire
            | Command::LockFence
            | Command::LockInfo => return Kind::Alone,
            Command::Exec => false,
            name if name.is_script() && slots != Slots::None => false,
            Command::XReadGroup if is_tried() => false,
            _ if !matches!(spec.scope, Scope::Slot | Scope::Split) || spec.is_blocking => return Kind::Alone,
            _ => !spec.is_write && (slots != Slots::Many || spec.can_split(args.len(), |i| args.get(i))),
        };
        // A reply to an awaited command is worked on before anything else may follow. A leader accepts only a plain write.
        let is_special = self.awaited.ticket().is_some() || args.is_acceptable || args.wants_report;
        match self.pending.get(&ticket) {
            _ if slots == Slots::None => Kind::Alone,
            _ if is_read => Kind::Read,
            _ if is_special || self.connection.import_mark != 0 || BATCH_BYTES_MAX < args.body_bytes() => {
                Kind::Alone
            }
            _ if command.needs_lost_partition(host) => Kind::Alone,
            Some(Pending::Exec(multi))
                if multi.has_watched_keys() || multi.has_fence() || multi.has_scripts() =>
            {
                Kind::Alone
            }
            // A backup that undoes a flush ends before its whole EXEC.
            Some(Pending::Exec(multi))
                if multi.steps.iter().any(|(spec, _)| spec.scope == Scope::AllPartitions) =>
            {
                Kind::Alone
            }
            Some(Pending::Exec(multi)) => Kind::Exec(multi.steps.len()),
            None if is_tried() => Kind::Read,
            _ => Kind::Write,
        }
    }

    /// Starts the next step, or continues a run of reads. Returns `None` if nothing is left for the host.
    fn next_step(&mut self, host: &dyn Host) -> Option<Handed> {
        if !self.batch.continues_run() {
            self.batch.reads.end();
            self.fail_reads_of_silent_partitions(host);
            self.refuse_writes_of_full_partition(host);
        }
        while self.replies.is_answered(self.batch.entries.get(self.batch.sent)?.ticket) {
            self.batch.sent += 1;
        }
        let (index, batch) = (self.batch.sent, &mut self.batch);
        if !batch.continues_run() {
            let entry = &batch.entries[index];
            if !self.replies.is_next(entry.ticket) {
                return None;
            }
            let (is_read, is_limited) = (entry.kind.is_read(), self.memory.is_limited());
            batch.reads.end();
            let joined = batch.join(&self.replies, &mut self.pending, is_limited, &self.connection, host);
            if joined.is_some() {
                return joined;
            }
            if !is_read {
                batch.sent += 1;
                return Some(batch.single(index, &self.pending));
            }
            batch.reads.begin(index, host);
        }
        let handed = batch.single(index, &self.pending);
        Some(batch.send_read(handed))
    }

    /// Builds the host's command for the entry that [`Batch::single`] has prepared.
    pub(crate) fn entry_command(&self, index: usize, wants_version: bool) -> Option<ClientCommand<'_>> {
        let entry = self.batch.entries.get(index)?;
        let args = Args::of_encoded(entry.encoded(&self.batch.bytes), &self.batch.args)?;
        let spec = if entry.is_tried() { Command::Unchanged.spec() } else { entry.spec };
        Some(self.client_command(
            entry.ticket,
            spec,
            entry.slots,
            Args { wants_version, is_large: entry.is_large, ..args },
        ))
    }
}
