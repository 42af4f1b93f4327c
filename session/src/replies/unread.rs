//! Clients that do not read their replies.
//!
//! At [`OUTPUT_PAUSE_BYTES`] a session stops executing. But many clients write a whole pipeline before they read, and would
//! wait for ever. So the session reads a little ahead, and executes as much as it must to keep reading. When that has to
//! stop too and the client still reads nothing, it is *dismissed*: an error follows its replies, and its input is thrown
//! away so that it gets to read them.

use crate::{OUTPUT_BYTES_MAX, OUTPUT_PAUSE_BYTES, Session, Ticket};

/// Unsent replies up to which the commands of a client that keeps writing are executed.
const UNREAD_BYTES_MAX: usize = 256 << 20;
/// Waiting input that shows a client to be still writing. Twice as much is read, so that commands leave in batches.
const AHEAD_BYTES: usize = 64 << 10;
/// How long client and session may wait for each other.
const DEADLOCK_US: u64 = 3_000_000;
/// How long a dismissed client may read nothing before its replies make room for others.
const DISMISSED_US: u64 = 60_000_000;

const NOT_EXECUTED: &str = "ERR too many unread replies, closing the connection: this command and later ones were not \
                            executed; use shorter pipelines";
const DROPPED: &str = "ERR too many unread replies, closing the connection: this command and later ones may have been \
                       executed; use shorter pipelines";

/// How a client stood when it was looked at last.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flow {
    Moving,
    /// `at`: the next ticket and the unsent bytes, of which one changes when the client reads.
    Stuck {
        since_us: u64,
        at: (Ticket, usize),
    },
    /// Since when so much is unsent.
    Dismissed {
        since_us: u64,
        unsent: usize,
    },
}

impl Session {
    /// Whether the session is closing and reads on, only to let the client get to its replies.
    pub fn drops_input(&self) -> bool {
        self.is_closing && !self.output().is_empty()
    }

    /// Whether to read although nothing is decoded now.
    #[inline(never)]
    pub(crate) fn reads_ahead(&self) -> bool {
        self.drops_input()
            || self.is_blocked() && !self.has_hung_up()
            || self.is_backed_up() && self.input.len() - self.start < 2 * AHEAD_BYTES
    }

    /// Whether to execute although replies are piling up.
    #[inline(never)]
    pub(crate) fn executes_ahead(&self) -> bool {
        self.is_backed_up()
            && AHEAD_BYTES <= self.input.len() - self.start
            && self.replies.output_bytes() < UNREAD_BYTES_MAX
            && self.connection.clients.all().has_room_to_spare()
    }

    /// Strangers get no more room than the pause leaves them.
    fn is_backed_up(&self) -> bool {
        OUTPUT_PAUSE_BYTES <= self.replies.output_bytes()
            && self.connection.is_authenticated()
            && !self.is_disconnected
    }

    pub(crate) fn dismiss_if_deadlocked(&mut self) {
        let (now_us, unsent) = (self.connection.clients.now_us(), self.replies.output_bytes());
        let waits_for_client = OUTPUT_PAUSE_BYTES <= unsent && self.unanswered() == 0 && !self.is_paused;
        let here = (self.replies.first_ticket(), unsent);
        match self.flow {
            Flow::Dismissed { since_us, unsent: then } if then == unsent => {
                self.is_disconnected |= since_us + DISMISSED_US <= now_us
            }
            Flow::Dismissed { .. } => self.flow = Flow::Dismissed { since_us: now_us, unsent },
            _ if !waits_for_client || self.wants_input() || self.is_input_ended => self.flow = Flow::Moving,
            Flow::Stuck { since_us, at } if at == here => {
                if since_us + DEADLOCK_US <= now_us {
                    self.dismiss(NOT_EXECUTED);
                }
            }
            Flow::Moving | Flow::Stuck { .. } => self.flow = Flow::Stuck { since_us: now_us, at: here },
        }
    }

    /// Counts `held` bytes among those of all clients, and enforces the limits on them.
    #[inline(never)]
    pub(crate) fn bound_held(&mut self, held: usize) {
        if self.connection.clients.all().count_held(&mut self.counted, held) {
            // The memory is needed now, and no error can follow a reply that is half sent.
            let client = &self.connection.record.address.peer;
            tracing::warn!(%client, held, "clients use too much memory: disconnecting one that uses more than its share");
            (self.is_disconnected, self.start, self.input) = (true, 0, Vec::new());
            self.replies.drop_all();
            self.connection.clients.all().count_held(&mut self.counted, 0);
        } else if OUTPUT_BYTES_MAX < self.replies.output_bytes() + self.replies.waiting_bytes()
            && !matches!(self.flow, Flow::Dismissed { .. })
        {
            self.replies.drop_waiting();
            self.dismiss(DROPPED);
        }
    }

    fn dismiss(&mut self, error: &str) {
        let (client, unsent) = (&self.connection.record.address.peer, self.replies.output_bytes());
        tracing::warn!(%client, unsent, "a client does not read its replies: its connection ends with an error");
        self.flow = Flow::Dismissed { since_us: self.connection.clients.now_us(), unsent };
        self.close_with(error);
    }
}
