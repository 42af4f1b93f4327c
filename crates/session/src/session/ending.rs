//! How far a session's connection has come to its end.

use crate::clients::WorkerClients;

/// Longest that a session outlives its connection, µs. It counts towards `maxclients` meanwhile.
const DEPARTED_US: u64 = 10_000_000;
/// How long after its last pop began the connection of a client that has hung up may stay open, µs.
const PUT_BACK_WAIT_US: u64 = 5_000_000;

#[derive(Debug, Default)]
pub(crate) struct Ending {
    /// Whether decoding has stopped for good, after QUIT or a protocol error.
    is_closing: bool,
    /// Whether the client will send no more.
    is_input_ended: bool,
    /// Whether the connection is to be dropped at once, without sending the remaining output.
    is_disconnected: bool,
    /// When the connection was closed, µs.
    departed_us: Option<u64>,
    /// The number of pops for this client whose elements are neither in their key nor with the client's waiter.
    pops: u32,
    /// When the connection stops waiting for those pops, µs.
    pops_overdue_us: u64,
}

impl Ending {
    /// Whether the session is neither closing nor disconnected.
    #[inline]
    pub(crate) fn is_open(&self) -> bool {
        !self.is_closing && !self.is_disconnected
    }

    /// Whether further commands may arrive and be executed.
    #[inline]
    pub(crate) fn expects_input(&self) -> bool {
        self.is_open() && !self.is_input_ended
    }

    #[inline]
    pub(crate) fn is_closing(&self) -> bool {
        self.is_closing
    }

    #[inline]
    pub(crate) fn is_input_ended(&self) -> bool {
        self.is_input_ended
    }

    #[inline]
    pub(crate) fn is_disconnected(&self) -> bool {
        self.is_disconnected
    }

    pub(super) fn close(&mut self) {
        self.is_closing = true;
    }

    pub(super) fn end_input(&mut self) {
        self.is_input_ended = true;
    }

    pub(crate) fn disconnect(&mut self) {
        self.is_disconnected = true;
    }

    /// Records that the connection is closed, unless that is known. Returns whether the session may still outlive it.
    pub(super) fn depart(&mut self, now_us: u64) -> bool {
        self.is_input_ended = true;
        let end_us = *self.departed_us.get_or_insert(now_us) + DEPARTED_US;
        !self.is_disconnected && now_us < end_us
    }

    pub(super) fn has_departed(&self) -> bool {
        self.departed_us.is_some()
    }

    /// Restarts the time for which the session outlives its connection, if that is closed.
    pub(crate) fn restart_departure(&mut self, now_us: u64) {
        self.departed_us = self.departed_us.map(|_| now_us);
    }

    /// Counts a pop for this client, until [`Self::end_pop`].
    pub(crate) fn begin_pop(&mut self, now_us: u64) {
        self.pops += 1;
        self.pops_overdue_us = now_us + PUT_BACK_WAIT_US;
    }

    pub(crate) fn has_pops_in_flight(&self) -> bool {
        self.pops != 0
    }

    /// Records that a pop took nothing, or that its element has reached the waiter or was put back.
    pub(crate) fn end_pop(&mut self) {
        self.pops = self.pops.saturating_sub(1);
    }

    /// Whether a client that has closed its sending side must still wait for the end of the connection. That end tells
    /// it that no element was taken, which is not certain while this process could die with one.
    #[inline]
    pub(super) fn awaits_put_back(&self, clients: &WorkerClients) -> bool {
        self.pops != 0 && self.is_input_ended && !self.is_closing && clients.now_us() < self.pops_overdue_us
    }
}
