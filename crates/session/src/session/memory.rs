//! Counts the memory that a session holds, and decides whether it has room for further replies, given
//! the [memory of all clients](crate::clients::memory).
//!
//! A session guesses the size of its next replies from the last ones, so a thousand commands may be in flight when their
//! replies turn out to be large. A session without room is *limited*: it executes one command at a time, and its host
//! makes the reads in flight wait.

use crate::clients::memory::{ClientMemory, SMALL_REPLY_BYTES};
use crate::clients::{DisconnectReason, HELD_STEP, Held};
use crate::connection::Connection;
use crate::{COMMAND_BYTES_MAX, Mode, OUTPUT_BYTES_MAX, Session, Ticket};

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

/// A session's part in the memory of all clients.
#[derive(Debug, Default)]
pub(crate) struct Memory {
    /// The session's share of [`Clients::held`](crate::clients::Clients::held), in bytes.
    counted: usize,
    /// Bytes that the host holds for the session's unanswered commands.
    host_bytes: usize,
    /// Whether the session is limited, or has deferred reads.
    is_limited: bool,
    has_deferred_reads: bool,
    /// Number of idle checks for which output has waited without any being sent.
    stalled_checks: u8,
    /// The last command that ran in pieces, at least until its reply has shrunk to the usual limit.
    pub(crate) large_command: Option<Ticket>,
}

impl Memory {
    #[inline]
    pub(crate) fn is_limited(&self) -> bool {
        self.is_limited
    }

    pub(super) fn has_deferred_reads(&self) -> bool {
        self.has_deferred_reads
    }

    #[cfg(test)]
    pub(super) fn counted(&self) -> usize {
        self.counted
    }

    /// Makes `held` bytes the session's share. Returns whether it must be disconnected for that.
    pub(super) fn report(&mut self, held: usize, connection: &Connection) -> bool {
        connection.clients.all().count_held(&mut self.counted, held)
    }

    pub(super) fn end_limited(&mut self, mode: Mode, connection: &Connection) {
        if core::mem::take(&mut self.is_limited) && mode == Mode::Node {
            all_clients(connection).allow_reads(worker_and_key(connection));
        }
    }

    /// Counts an idle check. Returns whether the client has stopped reading, and holds memory that others wait for.
    fn is_stalled(&mut self, has_output: bool, connection: &Connection) -> bool {
        self.stalled_checks = if has_output { self.stalled_checks.saturating_add(1) } else { 0 };
        let all = all_clients(connection);
        self.stalled_checks > STALLED_CHECKS_MAX
            && all.is_nearly_full()
            && self.counted > all.equal_share() / 2
    }

    #[inline]
    pub(super) fn end_stall(&mut self) {
        self.stalled_checks = 0;
    }
}

#[inline]
fn all_clients(connection: &Connection) -> ClientMemory<'_> {
    ClientMemory(connection.clients.all())
}

fn worker_and_key(connection: &Connection) -> (usize, u64) {
    (connection.clients.number(), connection.record.key())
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
        self.memory.host_bytes = self.memory.host_bytes + after - before;
        self.count_held();
    }

    #[inline]
    fn reply_bytes(&self) -> usize {
        self.replies.output_bytes() + self.replies.waiting_bytes() + self.memory.host_bytes
    }

    #[inline]
    fn has_room_for(&self, bytes: usize) -> bool {
        let (memory, bytes) = (all_clients(&self.connection), self.reply_bytes() + bytes);
        bytes < LIMITED_BYTES
            && (!memory.is_short()
                || bytes <= SMALL_REPLY_BYTES.max(memory.equal_share() / SHORT_SHARE_DIVISOR)
                || self.is_writing_ahead())
    }

    fn needs_reply(&self, ticket: Ticket) -> bool {
        self.replies.is_next(ticket) && self.reply_room(ticket) == usize::MAX
    }

    fn ignores_reply(&self, ticket: Ticket) -> bool {
        self.replies.is_answered(ticket)
    }

    fn set_deferred_reads(&mut self, has_some: bool) {
        self.memory.has_deferred_reads = has_some;
        self.update_limited();
    }
}

impl Session {
    /// Adds this session's memory to the total of all clients, in steps of [`HELD_STEP`] so that small commands touch
    /// no shared state. A session that takes the total over its limit is disconnected and its buffers are dropped.
    pub(crate) fn count_held(&mut self) {
        let commands = self.input.undecoded_bytes() + self.multi.held_bytes() + self.executing_bytes;
        let divided = self.divided.as_ref().map_or(0, |divided| divided.pieces.held_bytes());
        let held =
            commands + divided + self.batch.held_bytes() + self.replies.held_bytes() + self.memory.host_bytes;
        // Always report a drop to zero, or idle sessions would leave a remainder in the total.
        if held.abs_diff(self.memory.counted) < HELD_STEP && (held > 0 || self.memory.counted == 0) {
            // Even a small reply may let the next read of a limited session go on.
            if self.memory.is_limited {
                self.update_limited();
            }
            return;
        }
        self.bound_held(held);
    }

    /// Updates the memory accounting, and the buffer sizes that CLIENT LIST shows.
    #[inline]
    pub(crate) fn update_held(&mut self) {
        self.count_held();
        self.connection.hold(Held {
            input: self.input.undecoded_bytes(),
            input_free: self.input.buffer_bytes() - self.input.bytes().len(),
            output: self.replies.output_bytes(),
            waiting: self.replies.waiting_bytes(),
        });
    }

    /// Records that the session holds `held` bytes, and enforces the limits for all clients and for this one.
    #[inline(never)]
    fn bound_held(&mut self, held: usize) {
        let output = self.replies.output_bytes() + self.replies.waiting_bytes();
        self.memory
            .large_command
            .take_if(|ticket| output <= OUTPUT_BYTES_MAX && self.replies.is_answered(*ticket));
        if self.memory.report(held, &self.connection) && !self.ending.is_disconnected() {
            self.disconnect_for_memory();
        } else if OUTPUT_BYTES_MAX + self.memory.large_command.map_or(0, |_| COMMAND_BYTES_MAX) < output {
            self.dismiss_for_output();
        }
        self.update_limited();
    }

    /// Disconnects without an error: the memory is needed now, and no error can follow a half-sent reply.
    fn disconnect_for_memory(&mut self) {
        let (client, held) = (&self.connection.record.address.peer, self.memory.counted);
        tracing::warn!(%client, held, "clients use too much memory: disconnecting one that uses more than its share");
        if self.has_pubsub_limit() {
            self.disconnect_for(DisconnectReason::Slow);
        }
        self.ending.disconnect();
        self.input.free_buffer();
        self.divided = None;
        self.replies.drop_all();
        self.memory.report(self.memory.host_bytes, &self.connection);
    }

    /// Checks whether the session is limited. On a node's own port, it also tells the workers that execute its reads.
    #[inline(never)]
    fn update_limited(&mut self) {
        if !self.memory.has_deferred_reads && self.has_room_for(0) {
            return self.memory.end_limited(self.mode, &self.connection);
        }
        self.memory.is_limited = true;
        if self.mode == Mode::Node {
            let free = Some(self.replies.first_ticket()).filter(|ticket| self.needs_reply(*ticket));
            all_clients(&self.connection).limit_reads(worker_and_key(&self.connection), free);
        }
    }

    /// Whether a session that expects large replies may send another command. The reply to a write can neither wait nor be
    /// discarded, so a full window of them would exceed the limit and disconnect a client that reads.
    #[inline(never)]
    pub(crate) fn may_await_more(&self) -> bool {
        self.replies.unanswered() < SHORT_IN_FLIGHT_MAX || !all_clients(&self.connection).is_short()
    }

    /// Disconnects a client that has stopped reading, if the replies of others wait for the memory that it holds.
    pub(super) fn disconnect_if_stalled(&mut self) {
        if self.memory.is_stalled(self.replies.output_bytes() > 0, &self.connection) {
            self.disconnect_for_memory();
        }
    }
}
