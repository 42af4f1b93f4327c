//! A blocked session decodes nothing, but must notice when its client hangs up.
//!
//! It therefore keeps reading. Polling the socket for a hang-up is not enough, because the end of the stream arrives
//! only after the bytes that were sent before it.

use crate::clients::Blocking;
use crate::{Session, Ticket};

/// Most input buffered behind a blocking command. A client that sends more is disconnected.
const BEHIND_BYTES_MAX: usize = 64 << 20;
/// How long after its last pop began the connection of a client that has hung up may stay open, µs.
const PUT_BACK_WAIT_US: u64 = 5_000_000;

/// The pops for one client whose elements are neither in their key nor with the client's waiter.
#[derive(Debug, Default)]
pub(crate) struct PopsInFlight {
    count: u32,
    overdue_us: u64,
}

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

    /// Whether the client has left while blocked. The session is then over once the earlier replies are sent, and
    /// what was popped for it is put back.
    pub(crate) fn has_hung_up(&self) -> bool {
        self.is_blocked()
            && (self.is_input_ended || self.is_closing || BEHIND_BYTES_MAX < self.input.undecoded_bytes())
    }

    /// Counts a pop for this client, until [`Self::end_pop`].
    pub(crate) fn begin_pop(&mut self) {
        self.pops.count += 1;
        self.pops.overdue_us = self.connection.clients.now_us() + PUT_BACK_WAIT_US;
    }

    pub(crate) fn has_pops_in_flight(&self) -> bool {
        self.pops.count != 0
    }

    /// Records that a pop took nothing, or that its element has reached the waiter or was put back.
    pub(crate) fn end_pop(&mut self) {
        self.pops.count = self.pops.count.saturating_sub(1);
    }

    /// Whether a client that has closed its sending side must still wait for the end of the connection. That end tells
    /// it that no element was taken, which is not certain while this process could die with one.
    pub(crate) fn awaits_put_back(&self) -> bool {
        self.pops.count != 0
            && self.is_input_ended
            && !self.is_closing
            && self.connection.clients.now_us() < self.pops.overdue_us
    }

    /// Whether a reply would reach nobody.
    pub(crate) fn is_gone(&self) -> bool {
        self.is_disconnected || self.has_hung_up()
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
