//! Decides whether a session has room for further replies, given the [memory of all clients](crate::clients::memory).
//!
//! A session guesses the size of its next replies from the last ones, so a thousand commands may be in flight when their
//! replies turn out to be large. A session without room is *limited*: it executes one command at a time, and its host
//! makes the reads in flight wait.

use crate::clients::memory::{ClientMemory, SMALL_REPLY_BYTES};
use crate::{Mode, OUTPUT_BYTES_MAX, Session, Ticket};

/// A node's reply to a read when too many reads with large replies are parked on its link. A proxy sends the read again.
pub const TOO_MANY_LARGE: &[u8] =
    b"-TRYAGAIN Too many large replies are on their way to this proxy; the command was not executed\r\n";

/// Bytes of replies at which a session is limited even if memory is plentiful. One more value does not end it.
const LIMITED_BYTES: usize = OUTPUT_BYTES_MAX - (33 << 20);
/// While memory is short, a client may have its equal share divided by this. All these fit between 7/8 and 15/16 of the limit.
const SHORT_SHARE_DIVISOR: usize = 32;
/// Most unanswered commands, while memory is short, of a session whose replies may be large.
const SHORT_IN_FLIGHT_MAX: usize = 2;
/// Idle checks, a second apart, after which a client that has read nothing may lose its connection to free memory.
const STALLED_CHECKS_MAX: u8 = 6;

/// What a session knows about the room for its replies.
#[derive(Debug, Default)]
pub(crate) struct RoomState {
    /// Bytes that the host holds for the session's unanswered commands.
    pub(crate) host_bytes: usize,
    /// Whether the session is limited, or has deferred reads.
    pub(crate) is_limited: bool,
    pub(crate) has_deferred_reads: bool,
    /// Number of idle checks for which output has waited without any being sent.
    pub(crate) stalled_checks: u8,
}

/// What a host needs to keep the replies of a [`Session`] within bounds.
pub trait ReplyRoom {
    /// Counts a buffer that the host holds for this client, and whose size has changed from `before` to `after` bytes.
    fn count_host_bytes(&mut self, before: usize, after: usize);

    /// The bytes of all replies that are held for this client, complete or not.
    fn reply_bytes(&self) -> usize;

    /// Whether the client may hold `bytes` more bytes of replies.
    fn has_room_for(&self, bytes: usize) -> bool;

    /// Whether the client is ready for the reply with this ticket, and cannot go on without it.
    fn needs_reply(&self, ticket: Ticket) -> bool;

    /// Whether the reply with this ticket would be ignored.
    fn ignores_reply(&self, ticket: Ticket) -> bool;

    /// Records whether the host has reads that it will send once there is room. Nothing is decoded meanwhile.
    fn set_deferred_reads(&mut self, has_some: bool);
}

impl ReplyRoom for Session {
    #[inline]
    fn count_host_bytes(&mut self, before: usize, after: usize) {
        self.room.host_bytes = self.room.host_bytes + after - before;
        self.count_held();
    }

    #[inline]
    fn reply_bytes(&self) -> usize {
        self.replies.output_bytes() + self.replies.waiting_bytes() + self.room.host_bytes
    }

    #[inline]
    fn has_room_for(&self, bytes: usize) -> bool {
        let (memory, bytes) = (self.memory(), self.reply_bytes() + bytes);
        bytes < LIMITED_BYTES
            && (!memory.is_short()
                || bytes <= SMALL_REPLY_BYTES.max(memory.equal_share() / SHORT_SHARE_DIVISOR)
                || self.is_writing_ahead())
    }

    fn needs_reply(&self, ticket: Ticket) -> bool {
        // A script that has crossed slots waits for the replies to the scripts behind it.
        self.replies.is_next(ticket) && self.reply_room(ticket) == usize::MAX
            || !self.cross_slot.is_empty() && self.replies.output_bytes() == 0
    }

    fn ignores_reply(&self, ticket: Ticket) -> bool {
        self.replies.is_answered(ticket)
    }

    fn set_deferred_reads(&mut self, has_some: bool) {
        self.room.has_deferred_reads = has_some;
        self.update_limited();
    }
}

impl Session {
    /// Checks whether the session is limited. On a node's own port, it also tells the workers that execute its reads.
    #[inline(never)]
    pub(crate) fn update_limited(&mut self) {
        if !self.room.has_deferred_reads && self.has_room_for(0) {
            return self.end_limited();
        }
        self.room.is_limited = true;
        if self.mode == Mode::Node {
            let free = Some(self.replies.first_ticket()).filter(|ticket| self.needs_reply(*ticket));
            self.memory().limit_reads(self.worker_and_key(), free);
        }
    }

    /// Whether a session that expects large replies may send another command. The reply to a write can neither wait nor be
    /// discarded, so a full window of them would exceed the limit and disconnect a client that reads.
    #[inline(never)]
    pub(crate) fn may_await_more(&self) -> bool {
        self.replies.unanswered() < SHORT_IN_FLIGHT_MAX || !self.memory().is_short()
    }

    pub(crate) fn end_limited(&mut self) {
        if core::mem::take(&mut self.room.is_limited) && self.mode == Mode::Node {
            self.memory().allow_reads(self.worker_and_key());
        }
    }

    /// Disconnects a client that has stopped reading, if the replies of others wait for the memory that it holds.
    pub(crate) fn disconnect_if_stalled(&mut self) {
        let has_output = self.replies.output_bytes() > 0;
        self.room.stalled_checks = if has_output { self.room.stalled_checks.saturating_add(1) } else { 0 };
        if self.room.stalled_checks > STALLED_CHECKS_MAX
            && self.memory().is_nearly_full()
            && self.counted > self.memory().equal_share() / 2
        {
            self.disconnect_for_memory();
        }
    }

    #[inline]
    fn memory(&self) -> ClientMemory<'_> {
        ClientMemory(self.connection.clients.all())
    }

    fn worker_and_key(&self) -> (usize, u64) {
        (self.connection.clients.number(), self.connection.record.key())
    }
}
