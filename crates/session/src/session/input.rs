//! Bounds the memory of a session's commands. It measures them, so that the host can leave further ones in the sockets, and
//! refuses one that is too large for the process.

use super::{OUTPUT_PAUSE_BYTES, Session};
use crate::Ticket;
use crate::clients::ClientMemory;
use ringfort_resp::{CommandSpec, NOTHING_CHANGED};

/// A command or transaction up to this size is never refused for its size.
const SMALL_COMMAND_BYTES: usize = 1 << 20;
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

/// Positions in all that a client has sent. They move only when the host asks, so that a command costs nothing.
#[derive(Debug, Default)]
pub(super) struct InputMarks {
    pub(super) received: usize,
    decoded: usize,
    decoded_us: u64,
    /// When the session was last seen with at most the start of its present command, µs.
    begun_us: u64,
    /// All commands before this position are answered.
    answered: usize,
    /// The next value of `answered`, and the first ticket behind it.
    next: (usize, u64),
    /// The rest of a command that was refused while it was arriving.
    pub(super) skipped: Option<Box<Skipped>>,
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
    fn pass<'a>(&mut self, mut input: &'a [u8]) -> Option<&'a [u8]> {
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
                    let number = std::mem::take(&mut self.number);
                    self.bytes = self.args.map_or(0, |_| number.saturating_add(2));
                    self.args = Some(self.args.map_or(number, |args| args - 1));
                }
                _ => {}
            }
        }
    }
}

impl Session {
    /// Measures the commands. If the last call is long ago, answered ones may still count as executing, until the present ones
    /// are answered too.
    pub fn held_commands(&mut self) -> HeldCommands {
        let undecoded = self.input.len() - self.start;
        let (marks, is_idle) = (&mut self.input_marks, self.replies.unanswered() == 0);
        let now_us = self.connection.clients.now_us();
        let decoded = marks.received.saturating_sub(undecoded);
        if std::mem::replace(&mut marks.decoded, decoded) != decoded {
            marks.decoded_us = now_us;
        }
        // A client that waits for the host is not slow.
        if marks.decoded_us == now_us || undecoded < BEGUN_BYTES || self.batch.gap.has_left_input() {
            marks.begun_us = now_us;
        }
        if is_idle || Ticket(marks.next.1) <= self.replies.first_ticket() {
            marks.answered = if is_idle { decoded } else { marks.next.0 };
            marks.next = (decoded, self.replies.last_ticket().0.wrapping_add(1));
        }
        let executing_bytes = (marks.received.saturating_sub(marks.answered)).max(self.executing_bytes);
        let held = HeldCommands {
            decoded_us: marks.decoded_us,
            is_overdue: now_us > marks.begun_us + ARRIVAL_US,
            executing_bytes_max: ClientMemory(self.connection.clients.all()).executing_bytes_max(),
            ..HeldCommands::default()
        };
        // A client that is blocked or does not read could keep all others waiting for as long as it likes.
        if self.is_blocked() || self.replies.output_bytes() >= OUTPUT_PAUSE_BYTES {
            held
        } else if is_idle {
            HeldCommands { arriving_bytes: undecoded + self.queued_bytes(), ..held }
        } else {
            HeldCommands { executing_bytes, ..held }
        }
    }

    /// Refuses the command just decoded, which starts at `start`, if its copies would not fit into the process's memory.
    #[inline]
    pub(super) fn refuse_if_too_large(&mut self, start: usize) -> bool {
        let bytes = self.start - start + self.queued_bytes();
        bytes > SMALL_COMMAND_BYTES && self.refuse_large(start, bytes)
    }

    #[cold]
    fn refuse_large(&mut self, start: usize, bytes: usize) -> bool {
        // A command that was put back has been accepted already.
        if bytes <= ClientMemory(self.connection.clients.all()).command_bytes_max() || self.is_returned {
            return false;
        }
        let Some(name) = self.decoder.args().first() else { return false };
        let spec = self.connection.look_up(&self.input[start..][name.clone()]);
        // EXEC and DISCARD must still end the transaction.
        if spec.is_some_and(|spec| !crate::multi::is_queued(spec)) && self.multi.is_some() {
            return false;
        }
        self.reject_for_memory(spec);
        true
    }

    /// Refuses the incomplete command at the end of the input if there is no memory for more of it, and skips its rest.
    /// Otherwise the client would be disconnected, and its library would resend the writes before that command too.
    #[inline]
    pub(super) fn skip_if_too_large(&mut self) {
        if self.input.len() - self.start > SMALL_COMMAND_BYTES {
            self.skip_large();
        }
    }

    #[cold]
    fn skip_large(&mut self) {
        let (command, mut skipped) = (&self.input[self.start..], Box::<Skipped>::default());
        if ClientMemory(self.connection.clients.all()).takes_more_of(command.len())
            || skipped.pass(command).is_some()
        {
            return;
        }
        let name = self.decoder.args().first().and_then(|name| command.get(name.clone()));
        let spec = name.and_then(|name| self.connection.look_up(name));
        self.start = self.input.len();
        self.decoder.reset();
        self.input_marks.skipped = Some(skipped);
        self.leave_input_unread();
        self.reject_for_memory(spec);
    }

    /// Returns the part of the received `bytes` that follows the skipped command.
    #[cold]
    pub(super) fn skip<'a>(&mut self, bytes: &'a [u8]) -> &'a [u8] {
        let Some(rest) = self.input_marks.skipped.as_mut().and_then(|skipped| skipped.pass(bytes)) else {
            return &[];
        };
        self.input_marks.skipped = None;
        if rest.is_empty() {
            // Nothing had arrived behind the command, so what comes later is the client's own decision.
            self.notice_input(0);
        }
        rest
    }

    fn reject_for_memory(&mut self, spec: Option<&'static CommandSpec>) {
        // One Redis would have taken the command, so the last words also stop the writes behind it.
        let error = format!(
            "OOM this server has no memory for a command or transaction of this size now. {NOTHING_CHANGED}"
        );
        self.is_silent = self.connection.take_silence();
        self.reject(spec, &error);
    }

    /// Bytes of the commands since MULTI.
    pub(super) fn queued_bytes(&self) -> usize {
        self.multi.as_ref().map_or(0, |multi| multi.held_bytes)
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
