//! Executes the commands that a client sent before its connection was closed, and discards their replies.
//!
//! A client may send a pipeline and close without reading. The first reply then resets the connection, while later
//! commands still wait in the session: for their order, for an earlier read, or for room. Redis would have executed them.

use crate::Session;

/// Longest that a session outlives its connection, µs. It counts towards `maxclients` meanwhile.
const DEPARTED_US: u64 = 10_000_000;

impl Session {
    /// Records that the connection is closed. Returns whether commands are left to execute.
    ///
    /// If so, the host keeps the session and calls this again in every turn, which discards the output and may let
    /// decoding resume. Once it returns `false`, the host [closes](crate::hub::Hub::close) the session.
    pub fn outlives_connection(&mut self) -> bool {
        let now_us = self.connection.clients.now_us();
        let end_us = *self.departed_us.get_or_insert(now_us) + DEPARTED_US;
        self.end_input();
        let has_input = self.input.may_have_command();
        let has_steps = self.batch.is_unsent(self.replies.last_ticket());
        let has_commands = has_input
            || has_steps
            || self.due.is_some()
            || !self.pending.is_empty()
            || self.has_pipelined_script();
        // Nothing may be popped or counted for a client that is gone. Redis also drops the commands of a paused one.
        let is_paused = self.next_command.is_paused() && self.connection.clients.is_paused_by_client();
        let is_waiting = self.is_blocked() || (self.is_subscriber() || is_paused) && !has_steps;
        if !has_commands || is_waiting || self.is_disconnected || end_us <= now_us {
            return false;
        }
        while let count @ 1.. = self.replies.output().len() {
            self.replies.sent(count);
        }
        self.update_held();
        true
    }
}
