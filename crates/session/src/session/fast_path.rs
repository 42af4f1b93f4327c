//! The session's part of the fast path, which spares common commands the cost of full dispatch.
//!
//! A command qualifies if its first argument is its only key and it needs nothing but that key's partition. The host
//! may scan a run of such commands before it takes the first ([`Session::look_ahead`]), so that the processor can
//! prefetch their records together. It then answers each one straight from the input buffer ([`Session::answer_fast`])
//! or takes it as a [`ClientCommand`] ([`Session::take_fast`]), and finishes with [`Session::end_run`].
//!
//! On a node's proxy port, a run may also hold an MGET or EXISTS of several keys ([`Session::look_ahead_with_slots`]).
//!
//! Only a node's workers take such runs, on both of the node's ports. A separate proxy calls `Session::next`, which uses
//! the same test, `classify_fast`.

use crate::clients::hot_keys::Sample;
use crate::connection::{Connection, Silence};
use crate::replies::{CommandInfo, recent_args};
use crate::stats::Times;
use crate::{Args, ClientCommand, Host, Session, Slots, Ticket};
use core::ops::Range;
use ringfort_resp::decode::split_whole;
use ringfort_resp::{Command, CommandSpec, Keys, ReplyWriter, Scope};
use ringfort_ring::Slot;

const FIRST_ARGUMENT: Keys = Keys { first: 1, last: 1, step: 1, count: 0 };
/// Most keys of an MGET or EXISTS in a run. It bounds the work that is wasted if the last key is declined.
const KEYS_MAX: usize = 64;

/// A fast-path command that [`Session::look_ahead`] has found and the host has not taken yet.
#[derive(Debug, Clone)]
pub struct FastCommand {
    /// The command's entry in the command table. The arity has been checked.
    pub spec: &'static CommandSpec,
    /// Hash slot of the command's key.
    pub slot: Slot,
    /// The slots of all keys, if the command has several.
    slots: Slots,
    /// Indices of the command's arguments among the ranges that [`Session::look_ahead`] filled in.
    args: Range<usize>,
    /// Offset in the input just past the command.
    end: usize,
}

impl FastCommand {
    /// The number of arguments, including the name.
    #[inline]
    pub(crate) fn args_len(&self) -> usize {
        self.args.len()
    }

    /// Whether all keys of the command are in [`FastCommand::slot`].
    #[inline]
    pub fn is_in_one_slot(&self) -> bool {
        self.slots != Slots::Many
    }
}

impl Connection {
    /// Whether the connection's state allows the fast path: its commands need no checks or side effects beyond their
    /// reply.
    ///
    /// `knows_password` implies that a cluster map has been seen, so that needs no check of its own.
    #[inline]
    pub(crate) fn can_use_fast_path(&self) -> bool {
        let all = self.clients.all();
        self.knows_password
            && self.clients.has_lease()
            && self.record.admission.is_current()
            && self.silence == Silence::No
            && !self.is_monitor
            && !self.is_database_unjudged
            && !self.checks_order()
            && !self.is_tracking()
            && !self.is_in_subscriber_mode()
            && !all.is_monitored()
            && !all.pause().holds(true, self.clients.now_us())
            && !self.clients.is_paused_for_split()
    }

    /// Samples a command that was answered in place. `bytes` counts the command and its reply.
    #[cold]
    fn sample_fast(&self, spec: &CommandSpec, args: Args<'_>, us: u64, bytes: usize) {
        let keys = args.keys(spec).map(recent_args::shown_arg);
        self.clients.sample(|| Sample::new(self, keys.collect(), us, bytes));
    }

    /// Returns the command's spec and its key's slot, or `None` if the command needs the general path.
    #[inline(always)]
    pub(crate) fn classify_fast(&mut self, args: Args<'_>) -> Option<(&'static CommandSpec, Slot)> {
        // The two most common commands skip the table lookup.
        let spec = match (args.get(0), args.len()) {
            (b"GET" | b"get", 2) => Command::Get.spec(),
            (b"SET" | b"set", 3..) => Command::Set.spec(),
            (name, _) => self.look_up(name).filter(|spec| has_one_key(spec, args))?,
        };
        let key = args.get(1);
        // Only the general path refuses and logs, and it also knows the rights that this test does not.
        if self.rights.as_ref().is_some_and(|rights| !rights.allow_at_once(spec, key)) {
            return None;
        }
        Some((spec, self.tags.slot_in(args.database, key)))
    }

    /// Like [`Self::classify_fast`], for an MGET or EXISTS of several keys. Appends the slot of each key to `key_slots`,
    /// unless it returns `None`.
    #[inline(never)]
    fn classify_several_keys(
        &mut self,
        args: Args<'_>,
        host: &dyn Host,
        key_slots: &mut Vec<Slot>,
    ) -> Option<(&'static CommandSpec, Slots)> {
        let spec = self.look_up(args.get(0))?;
        if !matches!(spec.command, Command::MGet | Command::Exists)
            || !(2..=KEYS_MAX).contains(&args.rest().len())
        {
            return None;
        }
        if self.rights.as_ref().is_some_and(|rights| !args.rest().all(|key| rights.allow_at_once(spec, key)))
        {
            return None;
        }
        let start = key_slots.len();
        key_slots.extend(args.rest().map(|key| self.tags.slot_in(args.database, key)));
        let first = key_slots[start];
        let slots = if key_slots[start..].iter().all(|slot| *slot == first) {
            Slots::One(first)
        } else {
            Slots::Many
        };
        // Under the order `key`, only the general path makes the parts of an atomic command fit together.
        if slots == Slots::Many && host.is_multikey_atomic() && !self.is_batched() {
            key_slots.truncate(start);
            return None;
        }
        Some((spec, slots))
    }
}

/// Whether the command is well formed, has its first argument as its only key, and needs no special dispatch.
fn has_one_key(spec: &'static CommandSpec, args: Args<'_>) -> bool {
    let is_first_alone = match spec.scope {
        Scope::Slot => spec.keys == FIRST_ARGUMENT,
        Scope::Split => args.len() == 2,
        _ => false,
    };
    // Dispatching these commands takes more than their entries in the command table.
    let is_special = matches!(
        spec.command,
        Command::Move | Command::Watch | Command::LockAcquire | Command::SortRo | Command::JsonNumPowBy
    ) || spec.without_destination().is_some();
    is_first_alone && !is_special && spec.validate(args.rest()).is_ok()
}

impl Session {
    /// Whether [`Session::look_ahead`] may find something.
    #[inline]
    pub fn can_use_fast_path(&self) -> bool {
        let connection = &self.connection;
        // The fast path does not handle NO-TOUCH, an import, a slow log that records every command, a transaction, a
        // piece or a gap. A command that was put back and due work must go through `next` first.
        connection.can_use_fast_path()
            && !connection.is_no_touch()
            && connection.import_mark == 0
            && !connection.clients.is_slow(0)
            && !self.next_command.is_returned()
            && !self.multi.is_open()
            && self.divided.is_none()
            && self.due.is_none()
            && !self.batch.gap.is_open()
            // The host may overtake earlier commands only under the order `key`, and none of a batch.
            && (self.replies.unanswered() == 0 || !self.is_ordered())
    }

    /// Calls `found` with each of the next fast-path commands and its key, at most `max` times. Consumes no input.
    ///
    /// The commands stay valid until [`Session::end_run`]. Take them in order, and only while [`Session::wants_next`]
    /// is true.
    #[inline]
    pub fn look_ahead(
        &mut self,
        max: usize,
        ranges: &mut Vec<Range<usize>>,
        mut found: impl FnMut(FastCommand, &[u8]),
    ) {
        self.scan_ahead(max, ranges, |connection, args, indices, end| {
            let (spec, slot) = connection.classify_fast(args)?;
            found(FastCommand { spec, slot, slots: Slots::One(slot), args: indices, end }, args.get(1));
            Some(1)
        });
    }

    /// Like [`Session::look_ahead`], but also finds an MGET or EXISTS of several keys, and stops once it has found
    /// `keys_max` keys. Appends the slot of each key to `key_slots`, and passes `found` their indices. An
    /// [ordered](Session::is_ordered) session stops at its first write.
    #[inline]
    pub fn look_ahead_with_slots(
        &mut self,
        host: &dyn Host,
        keys_max: usize,
        ranges: &mut Vec<Range<usize>>,
        key_slots: &mut Vec<Slot>,
        mut found: impl FnMut(FastCommand, Range<usize>),
    ) {
        let is_batched = self.connection.is_batched();
        self.scan_ahead(keys_max, ranges, |connection, args, indices, end| {
            let first = key_slots.len();
            let (spec, slots) = match connection.classify_fast(args) {
                Some((spec, _)) if is_batched && spec.is_write => return None,
                Some((spec, slot)) => {
                    key_slots.push(slot);
                    (spec, Slots::One(slot))
                }
                None => connection.classify_several_keys(args, host, key_slots)?,
            };
            found(
                FastCommand { spec, slot: key_slots[first], slots, args: indices, end },
                first..key_slots.len(),
            );
            Some(key_slots.len() - first)
        });
    }

    /// Passes `visit` each of the next commands, with the indices of its arguments in `ranges` and the offset of its end.
    /// `visit` returns the command's number of keys, or `None` if it does not qualify.
    #[inline(always)]
    fn scan_ahead(
        &mut self,
        keys_max: usize,
        ranges: &mut Vec<Range<usize>>,
        mut visit: impl FnMut(&mut Connection, Args<'_>, Range<usize>, usize) -> Option<usize>,
    ) {
        if !self.can_use_fast_path() {
            return;
        }
        self.batch.end_if_answered(&self.replies);
        let (mut start, mut keys) = (self.input.start(), 0);
        while keys < keys_max {
            let first = ranges.len();
            // The run ends at the first command that is incomplete or does not qualify; the general path handles that
            // one.
            let Some(end) = split_whole(self.input.bytes(), start, ranges) else { break };
            let args = Args::from_ranges(self.input.bytes(), &ranges[first..], self.connection.database);
            let Some(count) = visit(&mut self.connection, args, first..ranges.len(), end) else { break };
            keys += count;
            start = end;
        }
    }

    /// Answers the next command in place: `answer` writes the reply, and `us` is the latency to record.
    ///
    /// If `answer` returns `false`, it must have written nothing. The command is then not consumed, and this returns
    /// `false` too.
    #[inline]
    pub fn answer_fast(
        &mut self,
        fast: &FastCommand,
        ranges: &[Range<usize>],
        us: u64,
        answer: impl FnOnce(Args<'_>, &mut ReplyWriter<'_>) -> bool,
    ) -> bool {
        let (connection, is_alone) = (&self.connection, self.replies.unanswered() == 0);
        let args = Args::from_ranges(self.input.bytes(), &ranges[fast.args.clone()], connection.database);

        let is_answered = self.replies.write_raw(|out| {
            let (start, capacity) = (out.len(), out.capacity());
            let is_answered = answer(args, &mut ReplyWriter::new(out, connection.protocol()));
            if is_answered {
                // Any earlier command has waited during this time too, and is charged for it.
                let charged_us =
                    if is_alone { self.charges.take_all(us, connection.clients.now_us()) } else { 0 };
                connection.count(
                    fast.spec,
                    Times { latency_us: us, charged_us },
                    out[start..].strip_prefix(b"-"),
                );
                if connection.clients.is_sample_due() {
                    connection.sample_fast(
                        fast.spec,
                        args,
                        charged_us,
                        fast.end - self.input.start() + out.len() - start,
                    );
                }
            } else {
                // Free whatever capacity the abandoned attempt added.
                out.shrink_to(capacity);
            }
            is_answered
        });
        if is_answered {
            self.input.seek(fast.end);
        }
        is_answered
    }

    /// Shows a command that [`Session::look_ahead`] has found, without taking it. Its ticket means nothing.
    #[inline]
    pub fn peek_fast<'a>(&'a self, fast: &FastCommand, ranges: &'a [Range<usize>]) -> ClientCommand<'a> {
        let args =
            Args::from_ranges(self.input.bytes(), &ranges[fast.args.clone()], self.connection.database);
        let args = Args { wants_version: self.connection.is_batched(), ..args };
        self.client_command(Ticket(0), fast.spec, fast.slots, args)
    }

    /// Takes the next command as [`Session::next`] would, except that it cannot be put back.
    #[inline]
    pub fn take_fast<'a>(&'a mut self, fast: &FastCommand, ranges: &'a [Range<usize>]) -> ClientCommand<'a> {
        let start = self.input.start();
        self.input.seek(fast.end);
        let mut args =
            Args::from_ranges(self.input.bytes(), &ranges[fast.args.clone()], self.connection.database);
        args.is_acceptable = self.connection.marks_acceptable(fast.spec.command);
        let whole = &self.input.bytes()[start..fast.end];
        let asked = self.connection.record_command(fast.spec, whole, args, &mut self.recent_args);
        self.replies.check_set_options(fast.spec, args);
        let ask_slot = self.connection.ask_slot(self.mode, fast.spec, args);
        let ticket = self.replies.expect_one(CommandInfo { ask_slot, ..asked });
        self.client_command(ticket, fast.spec, fast.slots, args)
    }

    /// Finishes a run. `last` is the last command that was answered or taken.
    #[inline]
    pub fn end_run(&mut self, last: &FastCommand) {
        self.input.end_run();
        self.connection.asked(last.spec);
        self.update_held();
    }

    /// Like [`Session::wants_input`], for a host that buffers up to `bytes_max` bytes before it decodes them.
    pub fn takes_more(&self, bytes_max: usize) -> bool {
        self.input.undecoded_bytes() < bytes_max && !self.ending.is_input_ended() && self.has_room()
    }
}

/// Number of buckets in [`InFlight`]. Slots that are equal modulo this number share a bucket.
const BUSY_SLOTS: usize = 512;

/// The slots that a client's unanswered commands touch, so that a later read does not overtake them. It may report
/// false conflicts, but misses none.
///
/// It stores the latest ticket of each bucket of slots, so nothing needs updating when a reply arrives: a ticket counts
/// until its reply is in the output.
#[derive(Debug, Default)]
pub struct InFlight {
    /// The low 16 bits of each bucket's latest ticket. That is enough, because far fewer commands can be unanswered.
    by_slot: Option<Box<[u16; BUSY_SLOTS]>>,
    /// The value that the latest single-slot command replaced in its bucket.
    before_last: u16,
    last_write: Option<Ticket>,
}

impl InFlight {
    /// Records a command that the session has handed to the host.
    #[inline]
    pub fn add(&mut self, command: &ClientCommand<'_>) {
        let low = command.ticket.0 as u16;
        // Start every bucket at the previous ticket, which predates everything recorded here.
        let by_slot = self.by_slot.get_or_insert_with(|| Box::new([low.wrapping_sub(1); BUSY_SLOTS]));
        match command.slots {
            Slots::One(slot) if command.spec.scope != Scope::Cursor => {
                self.before_last = core::mem::replace(&mut by_slot[usize::from(slot.0) % BUSY_SLOTS], low);
            }
            // A command without keys, with several slots or with a cursor may touch any slot.
            _ => by_slot.fill(low),
        }
        if command.spec.is_write {
            self.last_write = Some(command.ticket);
        }
    }

    /// Whether an unanswered command may touch `slot`.
    #[inline]
    pub fn touches(&self, slot: Slot, session: &Session) -> bool {
        session.unanswered() != 0
            && self
                .by_slot
                .as_ref()
                .is_some_and(|all| is_waiting(all[usize::from(slot.0) % BUSY_SLOTS], session))
    }

    /// Whether the command added last must wait for the writes queued at its partition. Some of them may be this
    /// client's, or an earlier read of the same slot may be waiting for them.
    #[inline]
    pub fn is_last_behind(&self, session: &Session) -> bool {
        self.last_write.is_some_and(|ticket| session.replies.first_ticket() <= ticket)
            || is_waiting(self.before_last, session)
    }
}

/// Whether the ticket with these low bits is still in the session's reply queue.
#[inline]
fn is_waiting(low: u16, session: &Session) -> bool {
    usize::from(low.wrapping_sub(session.replies.first_ticket().0 as u16)) < session.unanswered()
}
