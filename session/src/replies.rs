//! Replies in request order, whatever order the answers come in.

pub(crate) mod output;
pub(crate) mod pushes;
pub(crate) mod recent_args;
pub(crate) mod unread;

use crate::Ticket;
use bytes::Bytes;
use output::Output;
use recent_args::ArgsRange;
use ringfort_resp::{CommandSpec, Protocol, ReplyWriter};
use ringfort_wire::carried;
use std::borrow::Cow;
use std::collections::VecDeque;

/// Bytes that the replies of the unanswered commands are expected to have at most.
const EXPECTED_BYTES_MAX: usize = 32 << 20;
/// Size that a session's first replies are taken to have, bytes.
const FIRST_REPLY_BYTES: usize = 1 << 20;
/// Most unanswered commands of a session that sends writes which return data. A read can wait until its reply has room but a
/// write cannot, and so many replies of 4 MB stay within what a client may leave unread.
const RETURNING_WRITES_MAX: usize = 64;
/// Most buffers of answers that are kept for the next ones, and the capacity up to which one is, bytes.
const SPARES_MAX: usize = 64;
const SPARE_BYTES_MAX: usize = 1 << 10;
/// Of this many answers, a large one is forgotten by a factor of e.
const REPLIES_REMEMBERED: usize = 64;

pub(crate) const OK: &[u8] = b"+OK\r\n";

/// A command that is given out, or a reply that waits for the replies before it.
#[derive(Debug)]
struct Waiting {
    /// `None` when the session itself answered it.
    asked: Option<CommandInfo>,
    reply: Option<Kept>,
}

/// An answer, as it comes.
#[derive(Debug, Clone)]
pub enum Answer<'a> {
    /// Bytes to be copied.
    Copied(&'a [u8]),
    /// Bytes to be kept as they are until they are sent: no error.
    Shared(Vec<Bytes>),
}

impl Answer<'_> {
    fn len(&self) -> usize {
        match self {
            Self::Copied(bytes) => bytes.len(),
            Self::Shared(pieces) => pieces.iter().map(Bytes::len).sum(),
        }
    }

    /// Whether it [carries](ringfort_wire::carried) publications, which the hub has to take from it.
    #[inline]
    pub fn is_wrapped(&self) -> bool {
        match self {
            Self::Copied(bytes) => carried::is_wrapped(bytes),
            Self::Shared(pieces) => pieces.first().is_some_and(|first| carried::is_wrapped(first)),
        }
    }

    /// All bytes of it.
    pub fn bytes(&self) -> Cow<'_, [u8]> {
        match self {
            Self::Copied(bytes) => Cow::Borrowed(bytes),
            Self::Shared(pieces) => Cow::Owned(pieces.concat()),
        }
    }
}

/// An answer that waits for those before it.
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

/// A command that waits for its answer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CommandInfo {
    pub(crate) spec: &'static CommandSpec,
    /// When it was decoded, µs.
    pub(crate) at_us: u64,
    /// Its arguments, for the slow log.
    pub(crate) args: ArgsRange,
    /// Whether its reply is dropped (CLIENT REPLY).
    pub(crate) is_silent: bool,
}

/// The replies of one session.
///
/// # Invariants
/// - `waiting[i]` belongs to ticket `first + i`; one without a reply is a command without its answer.
/// - `waiting` never starts with an answer: that is written to the output at once.
#[derive(Debug)]
pub(crate) struct ReplyQueue {
    output: Output,
    first: u64,
    waiting: VecDeque<Waiting>,
    /// Empty buffers for answers that wait.
    spares: Vec<Vec<u8>>,
    /// Bytes in `waiting`.
    waiting_bytes: usize,
    /// The largest of the last replies, fading.
    large_reply_bytes: usize,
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
        }
    }
}

/// Where a reply goes that is known at once and has to wait. Small ones that follow each other share one place.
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

impl ReplyQueue {
    /// Whether one more command may be given out: if all replies to come are as large as the largest of the last ones,
    /// [`EXPECTED_BYTES_MAX`] holds them. So a pipeline of large reads is held up, and not cut, when the client reads
    /// more slowly than the cluster answers. One command may always be given out.
    #[inline]
    pub(crate) fn has_room(&self) -> bool {
        let to_come = (self.waiting.len() + 1).saturating_mul(self.large_reply_bytes);
        self.waiting.is_empty() || self.waiting_bytes + to_come <= EXPECTED_BYTES_MAX
    }

    /// Replies that are still to be written to the output.
    pub(crate) fn unanswered(&self) -> usize {
        self.waiting.len()
    }

    /// Whether the replies that wait, if any, wait for this one.
    pub(crate) fn is_next(&self, ticket: Ticket) -> bool {
        ticket.0 == self.first
    }

    /// The oldest command without its answer.
    pub(crate) fn oldest(&self) -> Option<CommandInfo> {
        self.waiting.front()?.asked
    }

    /// The time that the oldest command has taken so far does not count.
    pub(crate) fn restart_oldest(&mut self, now_us: u64) {
        if let Some(Waiting { asked: Some(asked), .. }) = self.waiting.front_mut() {
            asked.at_us = now_us;
        }
    }

    /// Bytes of replies that wait for the replies before them.
    pub(crate) fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    /// The next bytes to send.
    pub(crate) fn output(&self) -> &[u8] {
        self.output.first()
    }

    /// Bytes to send, altogether.
    pub(crate) fn output_bytes(&self) -> usize {
        self.output.len()
    }

    /// Makes room for a reply that comes later.
    #[inline]
    pub(crate) fn expect_one(&mut self, asked: CommandInfo) -> Ticket {
        if asked.spec.command.may_return_data() {
            self.large_reply_bytes = self.large_reply_bytes.max(EXPECTED_BYTES_MAX / RETURNING_WRITES_MAX);
        }
        self.waiting.push_back(Waiting { asked: Some(asked), reply: None });
        self.last_ticket()
    }

    /// What [`Self::expect_one`] has just returned.
    pub(crate) fn last_ticket(&self) -> Ticket {
        Ticket((self.first + self.waiting.len() as u64).wrapping_sub(1))
    }

    /// The newest command without its answer, if there is one.
    pub(crate) fn last_unanswered(&self) -> Ticket {
        Ticket(self.first + self.waiting.iter().rposition(|range| range.reply.is_none()).unwrap_or(0) as u64)
    }

    /// The first ticket whose reply is not in the output.
    pub(crate) fn first_ticket(&self) -> Ticket {
        Ticket(self.first)
    }

    /// The command of a ticket.
    pub(crate) fn asked(&self, ticket: Ticket) -> Option<CommandInfo> {
        self.waiting.get(usize::try_from(ticket.0.checked_sub(self.first)?).ok()?)?.asked
    }

    /// Whether a ticket has its reply.
    pub(crate) fn is_answered(&self, ticket: Ticket) -> bool {
        let waiting = ticket.0.checked_sub(self.first).and_then(|i| self.waiting.get(i as usize));
        waiting.is_none_or(|waiting| waiting.reply.is_some())
    }

    /// Appends to the output, past the replies that wait.
    #[inline]
    pub(crate) fn push(&mut self, frames: &[u8]) {
        self.output.write(|out| out.extend_from_slice(frames));
    }

    pub(crate) fn push_shared(&mut self, frames: Bytes) {
        self.output.share(vec![frames]);
    }

    /// Takes back the last [`Self::expect_one`], which nothing followed.
    pub(crate) fn expect_one_less(&mut self) {
        let last = self.waiting.pop_back();
        debug_assert!(
            last.is_some_and(|last| last.reply.is_none()),
            "only what is not answered can be taken back"
        );
    }

    /// Appends a reply that is known at once.
    pub(crate) fn write(&mut self, protocol: Protocol, write: impl FnOnce(&mut ReplyWriter<'_>)) {
        self.write_raw(|out| write(&mut ReplyWriter::new(out, protocol)));
    }

    /// As [`Self::write`], with the buffer itself.
    #[inline]
    pub(crate) fn write_raw<T>(&mut self, write: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let (out, counted) = match self.waiting.is_empty() {
            true => self.output.buffer(),
            false => (last_buffer(&mut self.waiting, &mut self.spares), &mut self.waiting_bytes),
        };
        let before = out.len();
        let result = write(out);
        *counted += out.len() - before;
        result
    }

    /// As [`Self::answer`] with `+OK`.
    #[inline]
    pub(crate) fn answer_ok(&mut self, ticket: Ticket) -> Option<CommandInfo> {
        let i = usize::try_from(ticket.0.checked_sub(self.first)?).ok()?;
        let waiting = self.waiting.get_mut(i).filter(|waiting| waiting.reply.is_none())?;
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

    /// Takes the reply for a ticket; `None` when it has one already.
    pub(crate) fn answer(&mut self, ticket: Ticket, reply: Answer<'_>) -> Option<CommandInfo> {
        let i = usize::try_from(ticket.0.checked_sub(self.first)?).ok()?;
        let waiting = self.waiting.get_mut(i).filter(|waiting| waiting.reply.is_none())?;
        let asked = waiting.asked;
        let reply = if asked.is_some_and(|asked| asked.is_silent) { Answer::Copied(&[]) } else { reply };
        let faded = self.large_reply_bytes - self.large_reply_bytes / REPLIES_REMEMBERED;
        self.large_reply_bytes = faded.max(reply.len());
        if i == 0 {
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

    /// Moves the answers that are next in line to the output.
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

    /// Drops the replies that are not in the output, and those still to come.
    pub(crate) fn drop_waiting(&mut self) {
        self.first += self.waiting.len() as u64;
        (self.waiting, self.waiting_bytes) = (VecDeque::new(), 0);
    }

    /// Drops the output too.
    pub(crate) fn drop_all(&mut self) {
        self.drop_waiting();
        self.output = Output::default();
    }

    /// Gives the memory of the buffers back, which hold a blocking command at most.
    pub(crate) fn free_buffers(&mut self) {
        debug_assert!(self.output_bytes() == 0 && self.waiting.len() <= 1, "the buffers are used");
        self.output = Output::default();
        self.waiting.shrink_to_fit();
        self.spares = Vec::new();
    }

    /// Bytes of memory that the buffers have.
    #[cfg(test)]
    pub(crate) fn buffer_bytes(&self) -> usize {
        let spares: usize = self.spares.iter().map(Vec::capacity).sum();
        self.output.buffer_bytes() + self.waiting.capacity() * size_of::<Waiting>() + spares
    }

    /// Forgets `count` bytes that have been sent.
    pub(crate) fn sent(&mut self, count: usize) {
        self.output.sent(count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_resp::Command;

    fn asked() -> CommandInfo {
        CommandInfo { spec: Command::Get.spec(), at_us: 0, args: ArgsRange::default(), is_silent: false }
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
        let in_flight = |command: Command| {
            let mut queue = ReplyQueue { large_reply_bytes: 1, ..ReplyQueue::default() };
            while queue.has_room() && queue.unanswered() < 1000 {
                queue.expect_one(CommandInfo { spec: command.spec(), ..asked() });
            }
            queue.unanswered()
        };
        assert_eq!([Command::Incr, Command::GetEx, Command::EvalSha].map(in_flight), [1000, 64, 64]);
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
