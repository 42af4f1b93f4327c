//! The bytes that a client has sent, and the decoder that finds the commands in them.
//!
//! A command is named by the offset at which it starts. One that has to wait is rewound, and decoded again later.

use crate::connection::unauthenticated::Allowance;
use crate::replies::ReplyQueue;
use crate::{Args, Ticket};
use core::mem;
use ringfort_resp::{CommandDecoder, ProtocolError, Status};

/// Capacity of the input buffer that is kept from one command to the next, bytes.
const INPUT_KEPT_BYTES: usize = 64 << 10;
/// A command of which fewer bytes have arrived has only begun.
const BEGUN_BYTES: usize = 16 << 10;
/// The time in which a command arrives unless its sender is slow, µs.
const ARRIVAL_US: u64 = 1_000_000;

/// The commands that a session holds.
#[derive(Debug, Clone, Copy, Default)]
pub struct HeldCommands {
    /// Bytes of commands that the cluster is executing, or that follow such commands. They are freed without the client's help.
    pub executing_bytes: usize,
    /// Bytes of input that are executed once the rest of their command or transaction has arrived.
    pub arriving_bytes: usize,
    /// Whether those have been arriving for so long that their sender may have stalled.
    pub is_overdue: bool,
    /// When the session was last seen to have decoded a command, µs.
    pub decoded_us: u64,
    /// What all sessions of the worker may execute at once, bytes.
    pub executing_bytes_max: usize,
}

impl HeldCommands {
    /// Whether more than the start of a command has arrived.
    pub fn is_under_way(&self) -> bool {
        self.arriving_bytes >= BEGUN_BYTES
    }
}

/// The input of one session.
#[derive(Debug)]
pub(crate) struct Input {
    bytes: Vec<u8>,
    /// Start of the bytes that are not decoded yet.
    start: usize,
    /// Start of the command that the host got last.
    last_start: usize,
    /// Whether the decoder has seen all of the bytes and needs more.
    is_starved: bool,
    decoder: CommandDecoder,
    allowance: Allowance,
    marks: InputMarks,
    /// The rest of a command that was refused while it was arriving.
    skipped: Option<Box<Skipped>>,
}

impl Input {
    pub(super) fn new() -> Self {
        Self {
            bytes: Vec::new(),
            start: 0,
            last_start: 0,
            is_starved: true,
            decoder: Allowance::Unauthenticated.decoder(),
            allowance: Allowance::Unauthenticated,
            marks: InputMarks::default(),
            skipped: None,
        }
    }

    #[inline]
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.marks.received += bytes.len();
        self.bytes.extend_from_slice(bytes);
        self.is_starved = false;
    }

    /// Decodes the command at [`Self::start`], and moves past it if it is complete.
    #[inline(always)]
    pub(super) fn decode(&mut self) -> Result<Status, ProtocolError> {
        let status = self.decoder.decode(&self.bytes[self.start..])?;
        match status {
            Status::Complete { consumed } => self.start += consumed,
            Status::Incomplete => self.is_starved = true,
        }
        Ok(status)
    }

    /// The whole buffer, which may begin with commands that are decoded already.
    #[inline]
    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The offset of the next command.
    #[inline]
    pub(super) fn start(&self) -> usize {
        self.start
    }

    /// The offset of the command that the host got last.
    #[inline]
    pub(crate) fn last_start(&self) -> usize {
        self.last_start
    }

    /// Records that the host gets the command at `start`.
    #[inline]
    pub(super) fn hand_over(&mut self, start: usize) {
        self.last_start = start;
    }

    /// Makes the command at `offset` the next one to be decoded.
    #[inline]
    pub(crate) fn seek(&mut self, offset: usize) {
        self.start = offset;
    }

    /// The arguments of the command just decoded, which starts at `start`.
    #[inline(always)]
    pub(crate) fn args(&self, start: usize, database: u8) -> Args<'_> {
        Args::new(&self.decoder, &self.bytes[start..], database)
    }

    /// Like [`Self::args`], but also returns the command's bytes, beyond which the arguments' buffer does not reach.
    #[inline(always)]
    pub(crate) fn command(&self, start: usize, database: u8) -> (&[u8], Args<'_>) {
        let whole = &self.bytes[start..self.start];
        (whole, Args::new(&self.decoder, whole, database))
    }

    /// The number of arguments of the command just decoded, including its name.
    #[inline]
    pub(super) fn arg_count(&self) -> usize {
        self.decoder.args().len()
    }

    /// The name of the command at `start`, which may be incomplete; `None` if the decoder has not seen one.
    pub(super) fn name(&self, start: usize) -> Option<&[u8]> {
        self.bytes[start..].get(self.decoder.args().first()?.clone())
    }

    pub(crate) fn undecoded(&self) -> &[u8] {
        &self.bytes[self.start..]
    }

    #[inline]
    pub(crate) fn undecoded_bytes(&self) -> usize {
        self.bytes.len() - self.start
    }

    #[inline]
    pub(crate) fn is_all_decoded(&self) -> bool {
        self.start == self.bytes.len()
    }

    /// Whether nothing can be decoded until more bytes arrive.
    #[inline]
    pub(super) fn is_starved(&self) -> bool {
        self.is_starved
    }

    /// Whether there are bytes that the decoder has yet to see.
    #[inline]
    pub(crate) fn may_have_command(&self) -> bool {
        !self.is_starved && self.start < self.bytes.len()
    }

    /// Passes over the undecoded bytes, if any, and waits for more.
    #[inline]
    pub(crate) fn pass_rest(&mut self) {
        self.start = self.bytes.len();
        self.is_starved = true;
    }

    /// Finishes a run of the fast path, which has taken commands without the decoder.
    #[inline]
    pub(super) fn end_run(&mut self) {
        // The decoder may hold partial state for the run's first command, from before all of its bytes had arrived.
        self.decoder.reset();
        if self.is_all_decoded() {
            self.is_starved = true;
        }
        // More input may arrive before all of this is consumed. Move the rest to the front only once it is the smaller
        // half, which bounds the copying.
        if self.bytes.len() <= 2 * self.start {
            self.drop_decoded();
        }
    }

    /// Drops the decoded bytes when decoding stops. The rest is moved only once it is the smaller half, because many steps
    /// may be taken from one input.
    #[inline]
    pub(super) fn compact(&mut self) {
        if self.is_starved || self.bytes.len() <= 2 * self.start {
            self.drop_decoded();
        }
    }

    /// Drops the decoded input and moves the rest to the front of the buffer.
    #[inline]
    fn drop_decoded(&mut self) {
        if self.start == self.bytes.len() {
            self.bytes.clear();
            self.bytes.shrink_to(INPUT_KEPT_BYTES);
        } else if self.start != 0 {
            self.bytes.drain(..self.start);
            // No limit counts the spare capacity, and a client that keeps writing would keep that of its largest command.
            self.bytes.shrink_to(2 * (self.bytes.len() + INPUT_KEPT_BYTES));
        }
        self.start = 0;
    }

    /// Drops all bytes, decoded or not.
    pub(super) fn clear(&mut self) {
        self.start = self.bytes.len();
        self.drop_decoded();
    }

    /// Like [`Self::clear`], but keeps no capacity.
    pub(crate) fn free_buffer(&mut self) {
        self.bytes = Vec::new();
        self.start = 0;
    }

    #[inline]
    pub(super) fn buffer_bytes(&self) -> usize {
        self.bytes.capacity()
    }

    pub(super) fn allowance(&self) -> Allowance {
        self.allowance
    }

    /// Starts over with a new decoder, which has these limits.
    pub(crate) fn allow(&mut self, allowance: Allowance) {
        self.allowance = allowance;
        self.decoder = allowance.decoder();
    }

    /// Removes the command just decoded, which starts at `start`. Returns it with the decoder that has found its arguments.
    pub(crate) fn take_command(&mut self, start: usize) -> (Vec<u8>, CommandDecoder) {
        let later_commands = self.bytes.split_off(mem::take(&mut self.start));
        let mut command = mem::replace(&mut self.bytes, later_commands);
        command.drain(..start);
        (command, mem::replace(&mut self.decoder, self.allowance.decoder()))
    }

    /// Puts a command in front of the undecoded ones.
    pub(crate) fn prepend(&mut self, command: Vec<u8>) {
        self.drop_decoded();
        self.bytes.splice(..0, command);
        self.is_starved = false;
    }

    /// Drops the incomplete command at the end of the input, all of whose bytes have passed `skipped`.
    pub(super) fn begin_skipping(&mut self, skipped: Box<Skipped>) {
        self.start = self.bytes.len();
        self.decoder.reset();
        self.skipped = Some(skipped);
    }

    #[inline]
    pub(super) fn is_skipping(&self) -> bool {
        self.skipped.is_some()
    }

    /// Returns the part of the received `bytes` that follows the skipped command; `None` if that command goes on.
    #[cold]
    pub(super) fn skip<'a>(&mut self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        let rest = self.skipped.as_mut()?.pass(bytes)?;
        self.skipped = None;
        Some(rest)
    }

    /// Moves the marks, and reports what they show. `has_left_input` is true if the host has left input in the socket.
    #[inline]
    pub(super) fn measure(
        &mut self,
        replies: &ReplyQueue,
        has_left_input: bool,
        now_us: u64,
    ) -> HeldCommands {
        let undecoded = self.undecoded_bytes();
        let (marks, is_idle) = (&mut self.marks, replies.unanswered() == 0);
        let decoded = marks.received.saturating_sub(undecoded);
        if mem::replace(&mut marks.decoded, decoded) != decoded {
            marks.decoded_us = now_us;
        }
        // A client that waits for the host is not slow.
        if marks.decoded_us == now_us || undecoded < BEGUN_BYTES || has_left_input {
            marks.begun_us = now_us;
        }
        if is_idle || Ticket(marks.next.1) <= replies.first_ticket() {
            marks.answered = if is_idle { decoded } else { marks.next.0 };
            marks.next = (decoded, replies.last_ticket().0.wrapping_add(1));
        }
        HeldCommands {
            executing_bytes: marks.received.saturating_sub(marks.answered),
            arriving_bytes: undecoded,
            is_overdue: now_us > marks.begun_us + ARRIVAL_US,
            decoded_us: marks.decoded_us,
            executing_bytes_max: 0,
        }
    }
}

/// Positions in all that a client has sent. They move only when the host asks, so that a command costs nothing.
#[derive(Debug, Default)]
struct InputMarks {
    received: usize,
    decoded: usize,
    decoded_us: u64,
    /// When the session was last seen with at most the start of its present command, µs.
    begun_us: u64,
    /// All commands before this position are answered.
    answered: usize,
    /// The next value of `answered`, and the first ticket behind it.
    next: (usize, u64),
}

/// Finds the end of a command without keeping any of it.
#[derive(Debug, Default)]
pub(super) struct Skipped {
    /// The arguments whose headers are still to come; `None` within the command's own header.
    args: Option<usize>,
    /// The digits so far of the present header.
    number: usize,
    /// What is left of the present argument, with its line break.
    bytes: usize,
}

impl Skipped {
    /// Returns what follows the command in `input`; `None` if the command goes on.
    pub(super) fn pass<'a>(&mut self, mut input: &'a [u8]) -> Option<&'a [u8]> {
        loop {
            let skipped = self.bytes.min(input.len());
            self.bytes -= skipped;
            input = &input[skipped..];
            if self.bytes == 0 && self.args == Some(0) {
                return Some(input);
            }
            match *input.split_off_first()? {
                digit @ b'0'..=b'9' => {
                    self.number = self.number.saturating_mul(10).saturating_add(usize::from(digit - b'0'))
                }
                b'\n' => {
                    let number = mem::take(&mut self.number);
                    self.bytes = self.args.map_or(0, |_| number.saturating_add(2));
                    self.args = Some(self.args.map_or(number, |args| args - 1));
                }
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Skipped;

    #[test]
    fn a_skipped_command_ends_at_its_last_byte_however_it_arrives() {
        let command = b"*3\r\n$3\r\nSET\r\n$0\r\n\r\n$12\r\n*1\r\n$4\r\nPING\r\n";
        for cut in 0..command.len() {
            let mut skipped = Skipped::default();
            assert_eq!(skipped.pass(&command[..cut]), None);
            assert_eq!(skipped.pass(&[&command[cut..], b"*1"].concat()), Some(&b"*1"[..]));
        }
    }
}
