//! The session's part of the short way. A *plain* command has one key, its first argument, and needs nothing but its partition.
//!
//! A host may look at a run of them before it takes the first ([`Session::look_ahead`]), to have the processor fetch their
//! records together. Then it answers each where it stands in the input, or takes it as an [`ClientCommand`].

use crate::connection::{Connection, Silence};
use crate::{Args, ClientCommand, Session, Slots, Ticket};
use core::ops::Range;
use ringfort_resp::decode::split_whole;
use ringfort_resp::{Command, CommandSpec, Keys, ReplyWriter, Scope};
use ringfort_ring::{Slot, slot_of};

const FIRST_ARGUMENT: Keys = Keys { first: 1, last: 1, step: 1, count: 0 };

/// A plain command that is not taken yet.
#[derive(Debug, Clone)]
pub struct FastCommand {
    /// Which command it is; its arity is right.
    pub spec: &'static CommandSpec,
    /// That of its key.
    pub slot: Slot,
    /// Its share of the ranges that [`Session::look_ahead`] has filled.
    args: Range<usize>,
    /// Where it ends in the input.
    end: usize,
}

impl Connection {
    /// The connection's check: whether it asks nothing of a command but its reply. If it knows the password setting, it
    /// has seen a map.
    #[inline]
    pub(crate) fn can_use_fast_path(&self) -> bool {
        let all = self.clients.all();
        self.knows_password
            && self.is_authenticated()
            && self.silence == Silence::No
            && !self.is_monitor
            && !self.is_tracking()
            && !self.is_in_subscriber_mode()
            && !all.is_monitored()
            && !all.pause().holds(true, self.clients.now_us())
    }

    /// The command's and its key's check: its row and slot, if it is plain.
    #[inline(always)]
    pub(crate) fn classify_fast(&mut self, args: Args<'_>) -> Option<(&'static CommandSpec, Slot)> {
        let spec = match (args.get(0), args.len()) {
            (b"GET" | b"get", 2) => Command::Get.spec(),
            (b"SET" | b"set", 3..) => Command::Set.spec(),
            (name, _) => self.look_up(name).filter(|spec| has_one_key(spec, args))?,
        };
        Some((spec, slot_of(args.get(1))))
    }
}

fn has_one_key(spec: &'static CommandSpec, args: Args<'_>) -> bool {
    let is_first_alone = match spec.scope {
        Scope::Slot => spec.keys == FIRST_ARGUMENT,
        Scope::Split => args.len() == 2,
        _ => false,
    };
    // These are judged by more than their rows.
    let is_special =
        matches!(spec.command, Command::Move | Command::Watch) || spec.without_destination().is_some();
    is_first_alone && !is_special && spec.judge(args.rest()).is_ok()
}

impl Session {
    /// Whether [`Session::look_ahead`] may find something.
    #[inline]
    pub fn can_use_fast_path(&self) -> bool {
        let connection = &self.connection;
        connection.can_use_fast_path()
            && !connection.is_no_touch()
            && !connection.clients.is_slow(0)
            && !self.is_put_back
            && self.multi.is_none()
            && self.due.is_none()
    }

    /// Tells the plain commands that come next, at most `max`, each with its key. They are good until [`Session::end_run`],
    /// and are to be taken in their order, as long as the session [wants the next](Session::wants_next).
    #[inline]
    pub fn look_ahead(
        &mut self,
        max: usize,
        ranges: &mut Vec<Range<usize>>,
        mut found: impl FnMut(FastCommand, &[u8]),
    ) {
        if !self.can_use_fast_path() {
            return;
        }
        let mut start = self.start;
        for _ in 0..max {
            let first = ranges.len();
            let Some(end) = split_whole(&self.input, start, ranges) else { break };
            let args = Args { buf: &self.input, ranges: &ranges[first..], database: 0 };
            let Some((spec, slot)) = self.connection.classify_fast(args) else { break };
            found(FastCommand { spec, slot, args: first..ranges.len(), end }, args.get(1));
            start = end;
        }
    }

    /// Has `answer` write the reply of the next command, which has waited for `us`. If it says `false` and writes nothing, the
    /// command is not taken.
    #[inline]
    pub fn answer_fast(
        &mut self,
        fast: &FastCommand,
        ranges: &[Range<usize>],
        us: u64,
        answer: impl FnOnce(Args<'_>, &mut ReplyWriter<'_>) -> bool,
    ) -> bool {
        let connection = &self.connection;
        let args =
            Args { buf: &self.input, ranges: &ranges[fast.args.clone()], database: connection.database };
        let is_answered = self.replies.write_raw(|out| {
            let (start, capacity) = (out.len(), out.capacity());
            let is_answered = answer(args, &mut ReplyWriter::new(out, connection.protocol()));
            if is_answered {
                connection.count(fast.spec, us, out[start..].strip_prefix(b"-"));
            } else {
                out.shrink_to(capacity);
            }
            is_answered
        });
        if is_answered {
            self.start = fast.end;
        }
        is_answered
    }

    /// Takes the next command as [`Session::next`] would; it cannot be put back.
    #[inline]
    pub fn take_fast<'a>(&'a mut self, fast: &FastCommand, ranges: &'a [Range<usize>]) -> ClientCommand<'a> {
        let (ranges, database) = (&ranges[fast.args.clone()], self.connection.database);
        let args = Args { buf: &self.input, ranges, database };
        let whole = &self.input[core::mem::replace(&mut self.start, fast.end)..fast.end];
        let asked = self.connection.record_command(fast.spec, whole, args, &mut self.recent_args);
        let ticket = self.replies.expect_one(asked);
        self.client_command(ticket, fast.spec, Slots::One(fast.slot), args)
    }

    /// Follows the last command of a run that was taken.
    #[inline]
    pub fn end_run(&mut self, last: &FastCommand) {
        // It may have begun the first one, before that was whole.
        self.decoder.start_anew();
        self.connection.asked(last.spec);
        if self.start == self.input.len() {
            self.is_starved = true;
        }
        // Input may come before all of it is taken: what is left moves once it is the smaller part.
        if self.input.len() <= 2 * self.start {
            self.drop_decoded();
        }
        self.update_held();
    }

    /// As [`Session::wants_input`], for a host that lets up to `bytes_max` wait before it looks at them.
    pub fn takes_more(&self, bytes_max: usize) -> bool {
        self.input.len() - self.start < bytes_max && !self.is_input_ended && self.has_room()
    }
}

/// Slots are told apart by so many remainders.
const BUSY_SLOTS: usize = 512;

/// What a client's unanswered commands touch, so that no read overtakes them. It errs only by naming too much.
///
/// It keeps the last ticket of each slot, so an answer has nothing to undo: a ticket counts until its reply is in the output.
#[derive(Debug, Default)]
pub struct InFlight {
    /// The low bits of those tickets; far fewer are unanswered than these count.
    by_slot: Option<Box<[u16; BUSY_SLOTS]>>,
    /// What stood there for the slot of the last command.
    before_last: u16,
    last_write: Option<Ticket>,
}

impl InFlight {
    /// Notes a command that was given out.
    #[inline]
    pub fn add(&mut self, command: &ClientCommand<'_>) {
        let low = command.ticket.0 as u16;
        let by_slot = self.by_slot.get_or_insert_with(|| Box::new([low.wrapping_sub(1); BUSY_SLOTS]));
        match command.slots {
            Slots::One(slot) if command.spec.scope != Scope::Cursor => {
                self.before_last = core::mem::replace(&mut by_slot[usize::from(slot.0) % BUSY_SLOTS], low);
            }
            _ => by_slot.fill(low),
        }
        if command.spec.is_write {
            self.last_write = Some(command.ticket);
        }
    }

    /// Whether one of them may touch a slot.
    #[inline]
    pub fn touches(&self, slot: Slot, session: &Session) -> bool {
        session.unanswered() != 0
            && self
                .by_slot
                .as_ref()
                .is_some_and(|all| is_waiting(all[usize::from(slot.0) % BUSY_SLOTS], session))
    }

    /// Whether the last one has to wait for the writes that its partition has queued: some may be its client's, or an earlier
    /// read of its slot may wait for them.
    #[inline]
    pub fn is_last_behind(&self, session: &Session) -> bool {
        self.last_write.is_some_and(|ticket| session.replies.first_ticket() <= ticket)
            || is_waiting(self.before_last, session)
    }
}

/// Whether a ticket with these low bits waits.
#[inline]
fn is_waiting(low: u16, session: &Session) -> bool {
    usize::from(low.wrapping_sub(session.replies.first_ticket().0 as u16)) < session.unanswered()
}
