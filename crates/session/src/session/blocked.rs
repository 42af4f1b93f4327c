//! The blocked state of a session.

use crate::clients::Blocking;
use crate::{Session, Ticket};

impl Session {
    /// Marks the command with this ticket as blocking. Until it is answered nothing is decoded, and a client that
    /// closes its side of the connection counts as gone.
    pub fn block(&mut self, ticket: Ticket) {
        (self.awaited, self.blocked) = (Some(ticket), Some(ticket));
    }

    /// Whether a blocking command is unanswered.
    pub fn is_blocked(&self) -> bool {
        self.blocked.is_some() && self.blocked == self.awaited
    }

    pub(crate) fn blocking(&self) -> &Blocking {
        &self.connection.record.blocking
    }

    /// Ends the blocked state; call it before answering. The time spent blocked counts neither as latency nor as idle
    /// time.
    pub(crate) fn end_wait(&mut self) {
        self.blocking().end();
        if let Some(asked) = self.replies.oldest().filter(|_| self.is_blocked()) {
            self.connection.asked(asked.spec);
            self.replies.restart_oldest(self.connection.clients.now_us());
        }
    }
}
