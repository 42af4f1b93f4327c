//! Decides when a session ends, and what it still does until then.
//!
//! A client may send a pipeline and close without reading. The first reply then resets the connection, while later
//! commands still wait in the session: for their order, for an earlier read, or for room. Redis would have executed them,
//! so the session outlives its connection to do the same, and discards their replies.
//!
//! A blocked session decodes nothing, but must notice when its client hangs up. It therefore keeps reading. Polling the socket
//! for a hang-up is not enough, because the end of the stream arrives only after the bytes that were sent before it.

use crate::Session;

/// Most input buffered behind a blocking command. A client that sends more is disconnected.
const BEHIND_BYTES_MAX: usize = 64 << 20;

impl Session {
    /// Whether the host should close the connection now. Either the last reply is sent, or the client was disconnected,
    /// for example for holding more than its share while all clients exceed
    /// [`CLIENTS_BYTES_MAX`](crate::clients::CLIENTS_BYTES_MAX).
    #[inline]
    pub fn is_over(&self) -> bool {
        let has_hung_up = self.has_hung_up();
        let is_last = self.ending.is_closing()
            || (self.ending.is_input_ended() && self.input.is_starved())
            || has_hung_up;
        // The blocking command of a client that has hung up is never answered, so do not wait for it.
        self.ending.is_disconnected()
            || (is_last
                && self.replies.unanswered() == usize::from(has_hung_up)
                && self.replies.output_bytes() == 0
                && !self.ending.awaits_put_back(&self.connection.clients))
    }

    /// Records the end of the client's input. The session ends once everything received is answered and the replies are
    /// sent.
    pub fn end_input(&mut self) {
        self.ending.end_input();
    }

    /// Stops decoding and drops unread input. The session ends once the outstanding replies are sent.
    pub(crate) fn close(&mut self) {
        self.ending.close();
        self.divided = None;
        self.input.clear();
    }

    /// Like [`Session::close`], but sends an error after the last reply.
    pub(crate) fn close_with(&mut self, error: &str) {
        self.replies.write(self.connection.protocol(), |w| w.error(error));
        self.close();
    }

    /// Ends the session if the client has been idle for longer than the `timeout` setting, or if client and session
    /// each wait for the other to read. Afterwards the session may be [over](Session::is_over) or may [drop
    /// input](Session::drops_input).
    pub fn disconnect_if_idle(&mut self) {
        self.dismiss_if_deadlocked();
        self.disconnect_if_stalled();
        self.disconnect_if_slow(0);
        if self.replies.unanswered() == 0 && !self.next_command.is_paused() && self.connection.is_idle() {
            self.ending.disconnect();
        }
    }

    /// Whether the client has left while blocked. The session is then over once the earlier replies are sent, and
    /// what was popped for it is put back.
    pub(crate) fn has_hung_up(&self) -> bool {
        self.is_blocked()
            && (self.ending.is_input_ended()
                || self.ending.is_closing()
                || BEHIND_BYTES_MAX < self.input.undecoded_bytes())
    }

    /// Whether a reply would reach nobody.
    pub(crate) fn is_gone(&self) -> bool {
        self.ending.is_disconnected() || self.has_hung_up()
    }

    /// Records that the connection is closed. Returns whether commands are left to execute.
    ///
    /// If so, the host keeps the session and calls this again in every turn, which discards the output and may let
    /// decoding resume. Once it returns `false`, the host [closes](crate::hub::Hub::close) the session.
    pub fn outlives_connection(&mut self) -> bool {
        let may_outlive = self.ending.depart(self.connection.clients.now_us());
        let has_input = self.input.may_have_command();
        let has_steps = self.batch.is_unsent(self.replies.last_ticket());
        let has_commands = has_input || has_steps || self.due.is_some() || !self.pending.is_empty();
        // Nothing may be popped or counted for a client that is gone. Redis also drops the commands of a paused one.
        let is_paused = self.next_command.is_paused() && self.connection.clients.is_paused_by_client();
        let is_waiting = self.is_blocked() || (self.is_subscriber() || is_paused) && !has_steps;
        if !has_commands || is_waiting || !may_outlive {
            return false;
        }
        while let count @ 1.. = self.replies.output().len() {
            self.replies.sent(count);
        }
        self.update_held();
        true
    }
}
