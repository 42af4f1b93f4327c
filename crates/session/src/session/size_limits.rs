//! Bounds the memory of a session's commands. It measures them, and refuses one that exceeds the limits of the decoder or is
//! too large for the process.

use super::input::Skipped;
use super::{HeldCommands, Host, NO_MAP, OUTPUT_PAUSE_BYTES, Session};
use crate::clients::ClientMemory;
use crate::commands::auth::DENIED;
use crate::connection::unauthenticated::{Allowance, exceeded_limit};
use ringfort_resp::{CommandSpec, NOTHING_CHANGED, ProtocolError};

/// A command or transaction up to this size is never refused for its size.
const SMALL_COMMAND_BYTES: usize = 1 << 20;

impl Session {
    /// Handles a decoding error. If the client is entitled to higher limits, raises them so that the command is decoded
    /// again; otherwise replies with an error and closes.
    #[cold]
    pub(crate) fn handle_undecodable(&mut self, error: &ProtocolError, host: &dyn Host) {
        if self.connection.is_denied(host) {
            self.mark_dismissed();
            return self.close_with(DENIED);
        }
        let command = self.input.undecoded();
        let map = self.connection.trusted_map(host);
        let allowance = match map {
            Some(_) if !self.connection.needs_password(host) => Allowance::Full,
            Some(_) if command.starts_with(b"*") => Allowance::Unauthenticated,
            _ => Allowance::AnyShape,
        };
        if self.input.allowance() < allowance {
            return self.input.allow(allowance);
        }
        if self.input.allowance() == Allowance::Full
            && let Some(limit) = exceeded_limit(error, command)
        {
            self.close_with(&format!("ERR Protocol error: {error}: {limit}"));
            return self.mark_dismissed();
        }
        // Decode with the full limits to tell a malformed command from one that is merely too large before AUTH.
        match (Allowance::Full.decoder().decode(command), error) {
            (Err(error), _) => {
                self.replies.write(self.connection.protocol(), |w| w.protocol_error(&error));
                self.close();
            }
            _ if map.is_none() => self.close_with(NO_MAP),
            (_, ProtocolError::MultibulkLength) => {
                self.close_with("ERR Protocol error: unauthenticated multibulk length")
            }
            _ => self.close_with("ERR Protocol error: unauthenticated bulk length"),
        }
        // The client may be in the middle of writing a large value, and read only afterwards.
        self.mark_dismissed();
    }

    /// Refuses the command just decoded, which starts at `start`, if its copies would not fit into the process's memory.
    #[inline]
    pub(super) fn refuse_if_too_large(&mut self, start: usize) -> bool {
        let bytes = self.input.start() - start + self.multi.queued_bytes();
        bytes > SMALL_COMMAND_BYTES && self.refuse_large(start, bytes)
    }

    #[cold]
    fn refuse_large(&mut self, start: usize, bytes: usize) -> bool {
        // A command that was put back has been accepted already.
        if bytes <= ClientMemory(self.connection.clients.all()).command_bytes_max()
            || self.next_command.is_returned()
        {
            return false;
        }
        let Some(name) = self.input.name(start) else { return false };
        let spec = self.connection.look_up(name);
        // EXEC and DISCARD must still end the transaction.
        if spec.is_some_and(|spec| !crate::multi::is_queued(spec)) && self.multi.is_open() {
            return false;
        }
        self.reject_for_memory(spec);
        true
    }

    /// Refuses the incomplete command at the end of the input if there is no memory for more of it, and skips its rest.
    /// Otherwise the client would be disconnected, and its library would resend the writes before that command too.
    #[inline]
    pub(super) fn skip_if_too_large(&mut self) {
        if self.input.undecoded_bytes() > SMALL_COMMAND_BYTES {
            self.skip_large();
        }
    }

    #[cold]
    fn skip_large(&mut self) {
        let (command, mut skipped) = (self.input.undecoded(), Box::<Skipped>::default());
        if ClientMemory(self.connection.clients.all()).takes_more_of(command.len())
            || skipped.pass(command).is_some()
        {
            return;
        }
        let spec = self.input.name(self.input.start()).and_then(|name| self.connection.look_up(name));
        self.input.begin_skipping(skipped);
        self.leave_input_unread();
        self.reject_for_memory(spec);
    }

    fn reject_for_memory(&mut self, spec: Option<&'static CommandSpec>) {
        // One Redis would have taken the command, so the last words also stop the writes behind it.
        let error = format!(
            "OOM this server has no memory for a command or transaction of this size now. {NOTHING_CHANGED}"
        );
        self.is_silent = self.connection.take_silence();
        self.reject(spec, &error);
    }

    /// Measures the commands, so that the host can leave further ones in the sockets. If the last call is long ago, answered
    /// ones may still count as executing, until the present ones are answered too.
    pub fn held_commands(&mut self) -> HeldCommands {
        let clients = &self.connection.clients;
        let input = self.input.measure(&self.replies, self.batch.gap.has_left_input(), clients.now_us());
        let executing_bytes_max = ClientMemory(clients.all()).executing_bytes_max();
        let held = HeldCommands { executing_bytes: 0, arriving_bytes: 0, executing_bytes_max, ..input };
        // A client that is blocked or does not read could keep all others waiting for as long as it likes.
        if self.is_blocked() || self.replies.output_bytes() >= OUTPUT_PAUSE_BYTES {
            held
        } else if self.replies.unanswered() == 0 {
            HeldCommands { arriving_bytes: input.arriving_bytes + self.multi.queued_bytes(), ..held }
        } else {
            HeldCommands { executing_bytes: input.executing_bytes.max(self.executing_bytes), ..held }
        }
    }
}
