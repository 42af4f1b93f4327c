//! Flow control for clients that do not read their replies.
//!
//! At [`OUTPUT_PAUSE_BYTES`] a session stops executing. But many clients write a whole pipeline before they read, and
//! would then deadlock with it. So the session reads a little ahead, and executes as much as it must to keep reading.
//!
//! If that reaches its limit too and the client still reads nothing, the client is *dismissed*: an error follows its
//! replies, and its input is discarded so that it can finish writing and read them. A client whose input
//! cannot be decoded is dismissed too.

use crate::batch::BATCH_BYTES_MAX;
use crate::{OUTPUT_PAUSE_BYTES, Session, Ticket};

/// Bytes of unsent replies up to which a client that keeps writing has its commands executed.
const UNREAD_BYTES_MAX: usize = 256 << 20;
/// Bytes of undecoded input that show that a client is still writing. Up to twice as much is read, so that commands are
/// sent in batches.
const AHEAD_BYTES: usize = 64 << 10;
/// How long client and session may wait for each other.
const DEADLOCK_US: u64 = 3_000_000;
/// How long a dismissed client may read nothing before it is disconnected to free its replies.
const DISMISSED_US: u64 = 60_000_000;

const NOT_EXECUTED: &str = "ERR too many unread replies, closing the connection: this command and later ones were not \
                            executed; use shorter pipelines";
const DROPPED: &str = "ERR too many unread replies, closing the connection: this command and later ones may have been \
                       executed; use shorter pipelines";

/// Whether a client was making progress at the last check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flow {
    Moving,
    /// Client and session each wait for the other. `at` holds the oldest ticket and the unsent bytes; one of them
    /// changes when the client reads.
    Stuck {
        since_us: u64,
        at: (Ticket, usize),
    },
    /// The client was dismissed, and the number of unsent bytes has not changed since `since_us`.
    Dismissed {
        since_us: u64,
        unsent: usize,
    },
}

impl Session {
    /// Whether the session is closing and reads only to discard input, so that the client can get to its replies.
    pub fn drops_input(&self) -> bool {
        self.ending.is_closing() && !self.output().is_empty()
    }

    /// Whether the session has ended with an error while the client may still be writing. The host must then go on
    /// discarding input after the last reply: closing would reset the connection before the client has read the error.
    pub fn is_dismissed(&self) -> bool {
        matches!(self.flow, Flow::Dismissed { .. }) && !self.ending.is_disconnected()
    }

    pub(crate) fn mark_dismissed(&mut self) {
        let (since_us, unsent) = (self.connection.clients.now_us(), self.replies.output_bytes());
        self.flow = Flow::Dismissed { since_us, unsent };
    }

    /// Whether to read although nothing is decoded now.
    #[inline(never)]
    pub(crate) fn reads_ahead(&self) -> bool {
        self.drops_input()
            || self.is_blocked() && !self.has_hung_up()
            || self.reads_next_batch()
            || self.is_backed_up() && self.input.undecoded_bytes() < 2 * AHEAD_BYTES
    }

    /// Whether input collects while the session waits for the host. The next batch is then as large as it can be, and a failure
    /// finds all that has arrived.
    pub fn reads_next_batch(&self) -> bool {
        self.connection.is_batched()
            && self.unanswered() != 0
            && self.input.undecoded_bytes() < BATCH_BYTES_MAX
            && self.connection.is_authenticated()
            && !(self.is_blocked() || self.memory.is_limited())
            && self.ending.expects_input()
    }

    /// Whether to execute although replies are piling up.
    #[inline(never)]
    pub(crate) fn executes_ahead(&self) -> bool {
        self.is_backed_up()
            && AHEAD_BYTES <= self.input.undecoded_bytes()
            && self.replies.output_bytes() < UNREAD_BYTES_MAX
            && self.connection.clients.all().has_room_to_spare()
    }

    /// Whether the session [executes ahead](Self::executes_ahead), or has just done so and is reading more input.
    pub(crate) fn is_writing_ahead(&self) -> bool {
        self.is_backed_up()
            && self.input.undecoded_bytes() >= AHEAD_BYTES / 2
            && self.connection.clients.all().has_room_to_spare()
    }

    /// Whether an authenticated client has filled its output. Unauthenticated clients get no room beyond
    /// [`OUTPUT_PAUSE_BYTES`].
    fn is_backed_up(&self) -> bool {
        OUTPUT_PAUSE_BYTES <= self.replies.output_bytes()
            && self.connection.is_authenticated()
            && !self.ending.is_disconnected()
    }

    /// Dismisses a client that has been deadlocked for [`DEADLOCK_US`], and disconnects a dismissed one that still
    /// reads nothing.
    pub(crate) fn dismiss_if_deadlocked(&mut self) {
        let (now_us, unsent) = (self.connection.clients.now_us(), self.replies.output_bytes());
        let awaits_cluster = self.unanswered() != 0
            && !self.memory.has_deferred_reads()
            && !self.batch.is_between_steps(&self.replies);
        let waits_for_client =
            OUTPUT_PAUSE_BYTES <= unsent && !awaits_cluster && !self.next_command.is_paused();
        let here = (self.replies.first_ticket(), unsent);
        match self.flow {
            // Without unsent replies, the client waits for the answers to its earlier commands.
            Flow::Dismissed { since_us, unsent: then } if then == unsent && unsent != 0 => {
                if since_us + DISMISSED_US <= now_us {
                    self.ending.disconnect();
                }
            }
            // The dismissed client is reading, so restart its timer.
            Flow::Dismissed { .. } => self.flow = Flow::Dismissed { since_us: now_us, unsent },
            // No deadlock while the session can still read, or once the client has finished writing.
            _ if !waits_for_client || self.wants_input() || self.ending.is_input_ended() => {
                self.flow = Flow::Moving
            }
            // The deferred reads wait for the cluster or for memory, and not for the client.
            _ if self.memory.has_deferred_reads() && self.executes_ahead() => self.flow = Flow::Moving,
            Flow::Stuck { since_us, at } if at == here => {
                if since_us + DEADLOCK_US <= now_us {
                    self.dismiss(NOT_EXECUTED);
                }
            }
            Flow::Moving | Flow::Stuck { .. } => self.flow = Flow::Stuck { since_us: now_us, at: here },
        }
    }

    fn dismiss(&mut self, error: &str) {
        let (client, unsent) = (&self.connection.record.address.peer, self.replies.output_bytes());
        tracing::warn!(%client, unsent, "a client does not read its replies: its connection ends with an error");
        self.mark_dismissed();
        self.close_with(error);
    }

    /// Handles a client that exceeds only its own limit. It still gets the replies that are in order, followed by an error.
    pub(super) fn dismiss_for_output(&mut self) {
        if !matches!(self.flow, Flow::Dismissed { .. }) && !self.has_pubsub_limit() {
            self.replies.drop_waiting();
            self.dismiss(DROPPED);
        }
    }
}
