//! Puts a session's replies in request order, in whatever order the partitions answer.
//!
//! Each command that is handed to the host gets a [`Ticket`], its position in the [`ReplyQueue`]. A reply that arrives
//! early waits there, and moves to the [`output`] once all earlier ones have. The queue also estimates the size of the
//! replies to come, so that a session stops decoding before they can pile up.

mod output;
pub(crate) mod recent_args;

use crate::{Args, Ticket};
use bytes::Bytes;
use output::Output;
use recent_args::ArgsRange;
use ringfort_resp::{Command, CommandSpec, Protocol, ReplyWriter};
use ringfort_ring::Slot;
use ringfort_wire::carried;
use std::borrow::Cow;
use std::collections::VecDeque;

/// Limit on the estimated total size of a session's outstanding replies, bytes.
const EXPECTED_BYTES_MAX: usize = 32 << 20;
/// The reply size that a new session assumes until it has seen real replies, bytes.
const FIRST_REPLY_BYTES: usize = 1 << 20;
/// Most unanswered commands of a session that sends writes which return data. A read can be delayed until its reply has
/// room, but a write cannot. This many replies of 4 MB still fit within what a client may leave unread.
const RETURNING_WRITES_MAX: usize = 64;
/// The least size that is expected of such a write's reply, so that a process with little memory has fewer of them in flight.
const RETURNED_BYTES_MIN: usize = 64 << 10;
/// Most reply buffers kept for reuse. The next constant is the largest capacity worth keeping, bytes.
const SPARES_MAX: usize = 64;
const SPARE_BYTES_MAX: usize = 1 << 10;
/// After this many replies, the estimate left by a large reply has decayed by a factor of e.
const REPLIES_REMEMBERED: usize = 64;

pub(crate) const OK: &[u8] = b"+OK\r\n";

/// One position in the queue: an unanswered command, or a reply that waits for earlier ones.
#[derive(Debug)]
struct Waiting {
    /// The command that was handed to the host; `None` if the session wrote the reply at once.
    asked: Option<CommandInfo>,
    reply: Option<Kept>,
}

/// An encoded reply that the host passes to a session.
#[derive(Debug, Clone)]
pub enum Answer<'a> {
    /// Borrowed bytes, which the session copies.
    Copied(&'a [u8]),
    /// Reference-counted pieces, which are sent without copying. Never an error reply.
    Shared(Vec<Bytes>),
}

impl<'a> Answer<'a> {
    /// Divides a large reply, so that a slow client frees its memory while it reads, and not only at the end.
    pub fn in_parts(reply: &'a [u8]) -> Self {
        if reply.len() <= crate::BULK_BYTES || reply.starts_with(b"-") {
            return Self::Copied(reply);
        }
        Self::Shared(reply.chunks(crate::BULK_BYTES).map(Bytes::copy_from_slice).collect())
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Copied(bytes) => bytes.len(),
            Self::Shared(pieces) => pieces.iter().map(Bytes::len).sum(),
        }
    }

    /// Whether the reply [carries](ringfort_wire::carried) publications, which the hub must extract first.
    #[inline]
    pub fn is_wrapped(&self) -> bool {
        match self {
            Self::Copied(bytes) => carried::is_wrapped(bytes),
            Self::Shared(pieces) => pieces.first().is_some_and(|first| carried::is_wrapped(first)),
        }
    }

    /// Returns the whole reply as one slice. Shared pieces are copied.
    #[inline]
    pub fn bytes(&self) -> Cow<'_, [u8]> {
        match self {
            Self::Copied(bytes) => Cow::Borrowed(bytes),
            Self::Shared(pieces) => Cow::Owned(pieces.concat()),
        }
    }
}

/// A reply that is stored until the earlier ones are ready.
#[derive(Debug)]
enum Kept {
    Ok,
    Copied(Vec<u8>),
    Shared(Vec<Bytes>),
}

impl Kept {
    fn len(&self) -> usize {
        match self {
            Self::Ok => OK.len(),
            Self::Copied(bytes) => bytes.len(),
            Self::Shared(pieces) => pieces.iter().map(Bytes::len).sum(),
        }
    }
}

/// What a session remembers about a command until it is answered.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CommandInfo {
    pub(crate) spec: &'static CommandSpec,
    /// When the command was decoded, µs.
    pub(crate) at_us: u64,
    /// Where the command's arguments are kept for the slow log.
    pub(crate) args: ArgsRange,
    /// Whether its reply is dropped (CLIENT REPLY).
    pub(crate) is_silent: bool,
    /// Whether the statistics have the command already, because a reply to it was [taken back](ReplyQueue::take_back).
    pub(crate) is_counted: bool,
    /// The slot to name in ASK, if the command must not be answered with MOVED.
    pub(crate) ask_slot: Option<Slot>,
}

/// The replies of one session.
///
/// # Invariants
/// - `waiting[i]` belongs to ticket `first + i`. An entry without a reply is an unanswered command.
/// - The first entry of `waiting` never has a reply: that would have moved to the output.
#[derive(Debug)]
pub(crate) struct ReplyQueue {
    output: Output,
    first: u64,
    waiting: VecDeque<Waiting>,
    /// Empty buffers to reuse for replies that must wait.
    spares: Vec<Vec<u8>>,
    /// Total bytes of the replies in `waiting`.
    waiting_bytes: usize,
    /// Estimated size of the next reply: a decaying maximum of recent reply sizes.
    large_reply_bytes: usize,
    /// Limit on the estimated total size of the outstanding replies.
    expected_bytes_max: usize,
    /// That limit once the session has sent a write that returns data.
    returned_bytes_max: usize,
    /// The number of writes and publications of the [present pipeline](crate::session::resends) that have a ticket and were not
    /// refused.
    pub(crate) writes: usize,
}

impl Default for ReplyQueue {
    fn default() -> Self {
        Self {
            output: Output::default(),
            first: 0,
            waiting: VecDeque::new(),
            spares: Vec::new(),
            waiting_bytes: 0,
            large_reply_bytes: FIRST_REPLY_BYTES,
            expected_bytes_max: EXPECTED_BYTES_MAX,
            returned_bytes_max: EXPECTED_BYTES_MAX,
            writes: 0,
        }
    }
}

/// Returns the buffer for an immediate reply that must wait for earlier ones. Consecutive small replies share one queue
/// entry.
fn last_buffer<'a>(waiting: &'a mut VecDeque<Waiting>, spares: &mut Vec<Vec<u8>>) -> &'a mut Vec<u8> {
    let is_open = |last: &Waiting| {
        last.asked.is_none() && last.reply.as_ref().is_some_and(|r| r.len() < SPARE_BYTES_MAX / 4)
    };
    if !waiting.back().is_some_and(is_open) {
        waiting
            .push_back(Waiting { asked: None, reply: Some(Kept::Copied(spares.pop().unwrap_or_default())) });
    }
    match waiting.back_mut() {
        Some(Waiting { reply: Some(Kept::Copied(bytes)), .. }) => bytes,
        _ => unreachable!("what the session answers itself is copied"),
    }
}

#[inline]
pub(crate) fn is_set_with_get(spec: &CommandSpec, args: Args<'_>) -> bool {
    spec.command == Command::Set && (3..args.len()).any(|i| args.get(i).eq_ignore_ascii_case(b"get"))
}

impl ReplyQueue {
    /// Creates a queue whose outstanding replies to writes may have about `returned_bytes_max`, if that is less than usual.
    pub(crate) fn new(returned_bytes_max: usize) -> Self {
        Self {
            returned_bytes_max: returned_bytes_max.clamp(FIRST_REPLY_BYTES, EXPECTED_BYTES_MAX),
            ..Self::default()
        }
    }

    /// Whether another command may be handed to the host: the outstanding replies, each at the estimated size, must fit
    /// in [`EXPECTED_BYTES_MAX`]. One command is always allowed.
    ///
    /// A pipeline of large reads is thus slowed down, rather than disconnected, when the client reads more slowly than
    /// the cluster answers.
    #[inline]
    pub(crate) fn has_room(&self) -> bool {
        let to_come = (self.waiting.len() + 1).saturating_mul(self.large_reply_bytes);
        self.waiting.is_empty() || self.waiting_bytes + to_come <= self.expected_bytes_max
    }

    /// Returns the number of queue entries that have not reached the output, including replies that are ready but wait
    /// for earlier ones.
    pub(crate) fn unanswered(&self) -> usize {
        self.waiting.len()
    }

    /// Whether this ticket is the oldest unanswered one, so that its reply goes straight to the output.
    pub(crate) fn is_next(&self, ticket: Ticket) -> bool {
        ticket.0 == self.first
    }

    /// Returns the oldest unanswered command.
    pub(crate) fn oldest(&self) -> Option<CommandInfo> {
        self.waiting.front()?.asked
    }

    /// Restarts the latency measurement of the oldest command.
    pub(crate) fn restart_oldest(&mut self, now_us: u64) {
        if let Some(Waiting { asked: Some(asked), .. }) = self.waiting.front_mut() {
            asked.at_us = now_us;
        }
    }

    /// Bytes of replies that wait for the replies before them.
    pub(crate) fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    /// Returns the next contiguous bytes to send.
    pub(crate) fn output(&self) -> &[u8] {
        self.output.first()
    }

    /// Returns the total number of bytes that are ready to send.
    pub(crate) fn output_bytes(&self) -> usize {
        self.output.len()
    }

    /// Bytes of all replies in memory. That includes what has been sent of a buffer that is not freed yet.
    pub(crate) fn held_bytes(&self) -> usize {
        self.output.held_bytes() + self.waiting_bytes
    }

    /// Reserves the next ticket for a reply that arrives later.
    #[inline(always)]
    pub(crate) fn expect_one(&mut self, asked: CommandInfo) -> Ticket {
        // For an EXEC, that depends on its commands.
        if asked.spec.command.may_return_data() && asked.spec.command != Command::Exec {
            self.expect_data();
        }
        self.writes += usize::from(asked.spec.is_write);
        self.waiting.push_back(Waiting { asked: Some(asked), reply: None });
        self.last_ticket()
    }

    /// Notices a SET with the option GET, the only write whose name does not show that it returns data.
    #[inline]
    pub(crate) fn check_set_options(&mut self, spec: &CommandSpec, args: Args<'_>) {
        if is_set_with_get(spec, args) {
            self.expect_data();
        }
    }

    /// Raises the estimate, so that [`Self::has_room`] admits at most [`RETURNING_WRITES_MAX`] writes that return data,
    /// however small the earlier replies were.
    #[inline]
    pub(crate) fn expect_data(&mut self) {
        self.expected_bytes_max = self.returned_bytes_max;
        let least_bytes = RETURNED_BYTES_MIN.max(self.expected_bytes_max / RETURNING_WRITES_MAX);
        self.large_reply_bytes = self.large_reply_bytes.max(least_bytes);
    }

    /// Whether the outstanding replies may be large, judging by their commands or by recent replies.
    #[inline]
    pub(crate) fn expects_large(&self) -> bool {
        self.large_reply_bytes >= self.expected_bytes_max / RETURNING_WRITES_MAX
    }

    /// Returns the newest ticket.
    pub(crate) fn last_ticket(&self) -> Ticket {
        // Wraps if no ticket has been issued yet; callers that add one then get ticket 0.
        Ticket(self.next_ticket().0.wrapping_sub(1))
    }

    /// Returns the ticket that the next command will get.
    pub(crate) fn next_ticket(&self) -> Ticket {
        Ticket(self.first + self.waiting.len() as u64)
    }

    /// Returns the ticket of the newest unanswered command. Meaningful only if there is one.
    pub(crate) fn last_unanswered(&self) -> Ticket {
        Ticket(self.first + self.waiting.iter().rposition(|range| range.reply.is_none()).unwrap_or(0) as u64)
    }

    /// The first ticket whose reply is not in the output.
    pub(crate) fn first_ticket(&self) -> Ticket {
        Ticket(self.first)
    }

    /// Returns the command of a ticket that is still in the queue.
    pub(crate) fn asked(&self, ticket: Ticket) -> Option<CommandInfo> {
        self.waiting.get(usize::try_from(ticket.0.checked_sub(self.first)?).ok()?)?.asked
    }

    /// The commands without a reply, oldest first.
    pub(crate) fn unanswered_commands(&self) -> impl Iterator<Item = (Ticket, &'static CommandSpec)> {
        let open = (self.first..).zip(&self.waiting).filter(|(_, waiting)| waiting.reply.is_none());
        open.filter_map(|(number, waiting)| Some((Ticket(number), waiting.asked?.spec)))
    }

    /// Sets [`CommandInfo::ask_slot`] of the newest ticket.
    pub(crate) fn set_last_ask_slot(&mut self, slot: Option<Slot>) {
        if let Some(Waiting { asked: Some(asked), .. }) = self.waiting.back_mut() {
            asked.ask_slot = slot;
        }
    }

    /// Whether a ticket has its reply.
    pub(crate) fn is_answered(&self, ticket: Ticket) -> bool {
        let waiting = ticket.0.checked_sub(self.first).and_then(|i| self.waiting.get(i as usize));
        waiting.is_none_or(|waiting| waiting.reply.is_some())
    }

    /// Appends push frames to the output, ahead of any replies that are still waiting.
    #[inline]
    pub(crate) fn push(&mut self, frames: &[u8]) {
        self.output.write(|out| out.extend_from_slice(frames));
    }

    pub(crate) fn push_shared(&mut self, frames: Bytes) {
        self.output.share(vec![frames]);
    }

    /// Undoes the last [`Self::expect_one`]. Nothing may have been queued since.
    pub(crate) fn cancel_expected_reply(&mut self) {
        let last = self.waiting.pop_back();
        self.writes -=
            usize::from(last.as_ref().and_then(|last| last.asked).is_some_and(|asked| asked.spec.is_write));
        debug_assert!(
            last.is_some_and(|last| last.reply.is_none()),
            "only what is not answered can be taken back"
        );
    }

    /// Appends an immediate reply, in order behind any outstanding ones.
    pub(crate) fn write(&mut self, protocol: Protocol, write: impl FnOnce(&mut ReplyWriter<'_>)) {
        self.write_raw(|out| write(&mut ReplyWriter::new(out, protocol)));
    }

    /// Like [`Self::write`], but passes the raw buffer.
    #[inline]
    pub(crate) fn write_raw<T>(&mut self, write: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        // Write straight to the output only if no earlier reply is outstanding.
        let (out, counted) = match self.waiting.is_empty() {
            true => self.output.buffer(),
            false => (last_buffer(&mut self.waiting, &mut self.spares), &mut self.waiting_bytes),
        };
        let before = out.len();
        let result = write(out);
        *counted += out.len() - before;
        result
    }

    /// Like [`Self::answer`] for `+OK`, which needs no buffer while it waits.
    #[inline]
    pub(crate) fn answer_ok(&mut self, ticket: Ticket) -> Option<CommandInfo> {
        let i = usize::try_from(ticket.0.checked_sub(self.first)?).ok()?;
        let waiting = self.waiting.get_mut(i).filter(|waiting| waiting.reply.is_none())?;
        // The general method handles a reply that CLIENT REPLY drops.
        let Some(asked @ CommandInfo { is_silent: false, .. }) = waiting.asked else {
            return self.answer(ticket, Answer::Copied(OK));
        };
        waiting.reply = Some(Kept::Ok);
        self.waiting_bytes += OK.len();
        self.large_reply_bytes -= self.large_reply_bytes / REPLIES_REMEMBERED;
        if i == 0 {
            self.write_ready();
        }
        Some(asked)
    }

    /// Stores the reply for a ticket and returns its command. Returns `None` if the ticket is already answered or was
    /// dropped.
    #[inline(always)]
    pub(crate) fn answer(&mut self, ticket: Ticket, reply: Answer<'_>) -> Option<CommandInfo> {
        let i = usize::try_from(ticket.0.checked_sub(self.first)?).ok()?;
        let waiting = self.waiting.get_mut(i).filter(|waiting| waiting.reply.is_none())?;
        let asked = waiting.asked;
        // A dropped reply becomes an empty one: it must still release the replies behind it.
        let reply = if asked.is_some_and(|asked| asked.is_silent) { Answer::Copied(&[]) } else { reply };
        let faded = self.large_reply_bytes - self.large_reply_bytes / REPLIES_REMEMBERED;
        self.large_reply_bytes = faded.max(reply.len());
        if i == 0 {
            // The oldest command: write its reply directly, then those that were waiting for it.
            self.waiting.pop_front();
            self.first += 1;
            match reply {
                Answer::Copied(bytes) => self.output.write(|out| out.extend_from_slice(bytes)),
                Answer::Shared(pieces) => self.output.share(pieces),
            }
            self.write_ready();
        } else {
            self.waiting_bytes += reply.len();
            waiting.reply = Some(match reply {
                Answer::Copied(bytes) => {
                    let mut reply = self.spares.pop().unwrap_or_default();
                    reply.extend_from_slice(bytes);
                    Kept::Copied(reply)
                }
                Answer::Shared(pieces) => Kept::Shared(pieces),
            });
        }
        asked
    }

    /// Drops a reply that waits for earlier ones, so that its ticket is unanswered again. An error stays if `is_final` says so.
    pub(crate) fn take_back(&mut self, ticket: Ticket, is_final: impl Fn(&[u8]) -> bool) {
        let waiting = ticket.0.checked_sub(self.first).and_then(|i| self.waiting.get_mut(i as usize));
        let Some(Waiting { asked: Some(asked), reply }) = waiting else { return };
        let stays = |reply: &Kept| matches!(reply, Kept::Copied(bytes) if bytes.strip_prefix(b"-").is_some_and(&is_final));
        if let Some(dropped) = reply.take_if(|reply| !stays(reply)) {
            self.waiting_bytes -= dropped.len();
            asked.is_counted = true;
        }
    }

    /// Moves replies from the front of the queue to the output, up to the first unanswered command.
    fn write_ready(&mut self) {
        while let Some(reply) = self.waiting.front_mut().and_then(|waiting| waiting.reply.take()) {
            self.waiting_bytes -= reply.len();
            match reply {
                Kept::Ok => self.output.write(|out| out.extend_from_slice(OK)),
                Kept::Copied(mut bytes) => {
                    self.output.write(|out| out.extend_from_slice(&bytes));
                    if bytes.capacity() <= SPARE_BYTES_MAX && self.spares.len() < SPARES_MAX {
                        bytes.clear();
                        self.spares.push(bytes);
                    }
                }
                Kept::Shared(pieces) => self.output.share(pieces),
            }
            self.waiting.pop_front();
            self.first += 1;
        }
    }

    /// Drops the replies that are not in the output yet, including those that have not arrived.
    pub(crate) fn drop_waiting(&mut self) {
        // Skip the outstanding tickets, so that late replies to them are ignored.
        self.first += self.waiting.len() as u64;
        (self.waiting, self.waiting_bytes) = (VecDeque::new(), 0);
    }

    /// Drops all replies, including the unsent output.
    pub(crate) fn drop_all(&mut self) {
        self.drop_waiting();
        self.output = Output::default();
    }

    /// Frees the buffers. The output must be empty, and at most one blocking command unanswered.
    pub(crate) fn free_buffers(&mut self) {
        debug_assert!(self.output_bytes() == 0 && self.waiting.len() <= 1, "the buffers are used");
        self.output = Output::default();
        self.waiting.shrink_to_fit();
        self.spares = Vec::new();
    }

    /// Total capacity of the buffers, in bytes.
    pub(crate) fn buffer_bytes(&self) -> usize {
        let spares: usize = self.spares.iter().map(Vec::capacity).sum();
        self.output.buffer_bytes() + self.waiting.capacity() * size_of::<Waiting>() + spares
    }

    /// Drops `count` sent bytes from the front of the output.
    pub(crate) fn sent(&mut self, count: usize) {
        self.output.sent(count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked() -> CommandInfo {
        CommandInfo {
            spec: Command::Get.spec(),
            at_us: 0,
            args: ArgsRange::default(),
            is_silent: false,
            is_counted: false,
            ask_slot: None,
        }
    }

    #[test]
    fn answers_leave_in_request_order() {
        let mut queue = ReplyQueue::default();
        let tickets = [queue.expect_one(asked()), queue.expect_one(asked())];
        queue.write_raw(|out| out.extend_from_slice(b"+3\r\n"));
        queue.answer(tickets[1], Answer::Copied(b"+2\r\n"));
        assert_eq!((queue.output(), queue.unanswered()), (&b""[..], 3));
        queue.answer(tickets[1], Answer::Copied(b"+again\r\n"));
        queue.answer(tickets[0], Answer::Copied(b"+1\r\n"));
        queue.answer(tickets[0], Answer::Copied(b"+again\r\n"));
        assert_eq!((queue.output(), queue.unanswered()), (&b"+1\r\n+2\r\n+3\r\n"[..], 0));
        queue.sent(4);
        queue.write_raw(|out| out.extend_from_slice(b"+4\r\n"));
        assert_eq!(queue.output(), b"+2\r\n+3\r\n+4\r\n");
        queue.sent(12);
        let next = queue.expect_one(asked());
        queue.answer(next, Answer::Copied(b"+5\r\n"));
        assert_eq!(queue.output(), b"+5\r\n");
    }

    #[test]
    fn few_writes_that_return_data_are_in_flight_however_small_earlier_replies_were() {
        let in_flight = |command: Command, returned_bytes_max| {
            let mut queue = ReplyQueue { large_reply_bytes: 1, ..ReplyQueue::new(returned_bytes_max) };
            while queue.has_room() && queue.unanswered() < 1000 {
                queue.expect_one(CommandInfo { spec: command.spec(), ..asked() });
            }
            queue.unanswered()
        };
        let commands = [Command::Incr, Command::GetEx, Command::EvalSha];
        assert_eq!(commands.map(|command| in_flight(command, usize::MAX)), [1000, 64, 64]);
        assert_eq!(commands.map(|command| in_flight(command, 0)), [1000, 16, 16], "memory is small");
    }

    #[test]
    fn a_silent_command_has_an_answer_that_nobody_sees() {
        let mut queue = ReplyQueue::default();
        let silent = CommandInfo { is_silent: true, ..asked() };
        let tickets = [queue.expect_one(silent), queue.expect_one(asked()), queue.expect_one(silent)];
        for (ticket, reply) in tickets.into_iter().zip([b"+1\r\n", b"+2\r\n", b"+3\r\n"]).rev() {
            assert!(queue.answer(ticket, Answer::Copied(reply)).is_some());
            assert!(queue.answer(ticket, Answer::Copied(reply)).is_none());
        }
        assert_eq!((queue.output(), queue.unanswered()), (&b"+2\r\n"[..], 0));
    }

    #[test]
    fn shared_answers_keep_their_place() {
        let mut queue = ReplyQueue::default();
        let tickets = [queue.expect_one(asked()), queue.expect_one(asked()), queue.expect_one(asked())];
        let shared = |text: &'static str| Answer::Shared(vec![Bytes::from_static(text.as_bytes())]);
        queue.answer(tickets[2], shared("+3\r\n"));
        queue.answer(tickets[1], Answer::Copied(b"+2\r\n"));
        assert_eq!((queue.output_bytes(), queue.waiting_bytes()), (0, 8));
        queue.answer(tickets[0], shared("+1\r\n"));
        assert_eq!((queue.output_bytes(), queue.waiting_bytes()), (12, 0));
        for reply in [b"+1\r\n", b"+2\r\n", b"+3\r\n"] {
            assert_eq!(queue.output(), reply);
            queue.sent(reply.len());
        }
    }
}
