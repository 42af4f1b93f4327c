//! Measures the commands that a session holds, so that its host can leave further ones in the sockets while memory is short.

use super::{OUTPUT_PAUSE_BYTES, Session};
use crate::clients::ClientMemory;
use crate::{Args, Ticket};
use ringfort_resp::NOTHING_CHANGED;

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
        let bytes_max = ClientMemory(self.connection.clients.all()).command_bytes_max();
        // A command that was put back has been accepted already.
        if bytes <= bytes_max || self.is_put_back || self.decoder.args().is_empty() {
            return false;
        }
        let spec = self.connection.look_up(Args::new(&self.decoder, &self.input[start..], 0).get(0));
        // EXEC and DISCARD must still end the transaction.
        if spec.is_some_and(|spec| !crate::multi::is_queued(spec)) && self.multi.is_some() {
            return false;
        }
        self.is_silent = self.connection.take_silence();
        let mib = bytes_max.max(SMALL_COMMAND_BYTES) >> 20;
        // One Redis would have taken the command, so the last words also stop the writes behind it.
        let error = format!(
            "OOM this server has memory for a command or transaction of only {mib} MiB now. {NOTHING_CHANGED}"
        );
        self.reject(spec, &error);
        true
    }

    /// Bytes of the commands since MULTI.
    pub(super) fn queued_bytes(&self) -> usize {
        self.multi.as_ref().map_or(0, |multi| multi.held_bytes)
    }
}
