//! A session whose command may wait without end decodes nothing, but must notice when its client hangs up.
//!
//! So it reads on. To watch the socket would not do: the end of a connection waits behind the bytes that were sent before it.

use crate::clients::Blocking;
use crate::{Session, Ticket};

/// Input behind a command that blocks at which the client is cut.
const BEHIND_BYTES_MAX: usize = 64 << 20;

impl Session {
    /// Says that the command which was given out last may wait without end. Until it is answered nothing is decoded, and a
    /// client that closes its side counts as gone.
    pub fn block(&mut self, ticket: Ticket) {
        (self.awaited, self.blocked) = (Some(ticket), Some(ticket));
    }

    /// Whether such a command is unanswered.
    pub fn is_blocked(&self) -> bool {
        self.blocked.is_some() && self.blocked == self.awaited
    }

    /// Whether nobody waits for its answer any more. The session is over when the replies before it are sent.
    pub fn has_hung_up(&self) -> bool {
        self.is_blocked()
            && (self.is_input_ended || self.is_closing || BEHIND_BYTES_MAX < self.input.len() - self.start)
    }

    /// Whether a reply would reach nobody.
    pub(crate) fn is_gone(&self) -> bool {
        self.is_disconnected || self.has_hung_up()
    }

    pub(crate) fn blocking(&self) -> &Blocking {
        &self.connection.record.blocking
    }

    /// Comes before the answer. The time waited counts neither as latency nor as idleness.
    pub(crate) fn end_wait(&mut self) {
        self.blocking().end();
        if let Some(asked) = self.replies.oldest().filter(|_| self.is_blocked()) {
            self.connection.asked(asked.spec);
            self.replies.restart_oldest(self.connection.clients.now_us());
        }
    }
}
