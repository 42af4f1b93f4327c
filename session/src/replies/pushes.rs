//! Pushes: messages that a client receives without a request. They go between two replies, ahead of any that are not
//! ready.

use crate::clients::DisconnectReason;
use crate::{Session, Ticket};
use bytes::Bytes;

/// Unsent bytes at which a subscriber or monitor is disconnected, like the hard limit of Redis's
/// `client-output-buffer-limit pubsub`.
pub(crate) const PUSHED_BYTES_MAX: usize = 32 << 20;
/// The soft limit: a subscriber or monitor is also disconnected if it stays above this for [`SLOW_US`].
const SLOW_BYTES: usize = 8 << 20;
const SLOW_US: u64 = 60_000_000;

#[derive(Debug, Default)]
pub(crate) struct Pushes {
    /// While an EXEC's reply is written in pieces: the ticket of the last piece, and the pushes held back until then.
    held: Option<(Ticket, Vec<u8>)>,
    slow_since_us: Option<u64>,
}

impl Session {
    /// Sends push frames, which must be complete and encoded in the client's protocol.
    #[inline]
    pub fn push(&mut self, frames: &[u8]) {
        if self.takes_push(frames.len()) {
            // A push must not land in the middle of an EXEC's array.
            match &mut self.pushes.held {
                Some((_, held)) => held.extend_from_slice(frames),
                None => self.replies.push(frames),
            }
            self.count_held();
        }
    }

    /// Like [`Session::push`], but avoids the copy unless pushes are being held back.
    pub(crate) fn push_shared(&mut self, frames: &Bytes) {
        if self.pushes.held.is_some() {
            self.push(frames);
        } else if self.takes_push(frames.len()) {
            self.replies.push_shared(frames.clone());
            self.count_held();
        }
    }

    /// Whether `bytes` more may be pushed. Disconnects a client that has fallen too far behind.
    #[inline]
    pub(crate) fn takes_push(&mut self, bytes: usize) -> bool {
        self.buffers = crate::session::Buffers::Used;
        self.disconnect_if_slow(bytes);
        !self.is_closing && !self.is_disconnected
    }

    #[inline]
    pub(crate) fn disconnect_if_slow(&mut self, coming_bytes: usize) {
        let unsent =
            self.replies.output_bytes() + self.pushes.held.as_ref().map_or(0, |(_, held)| held.len());
        if unsent < SLOW_BYTES {
            self.pushes.slow_since_us = None;
        }
        if SLOW_BYTES <= unsent + coming_bytes {
            self.check_slow(unsent + coming_bytes);
        }
    }

    #[cold]
    fn check_slow(&mut self, unsent: usize) {
        let now_us = self.connection.clients.now_us();
        let since_us = *self.pushes.slow_since_us.get_or_insert(now_us);
        let is_limited = self.is_subscriber() || self.connection.is_monitor || self.pushes.held.is_some();
        if is_limited && !self.is_disconnected && (PUSHED_BYTES_MAX < unsent || since_us + SLOW_US <= now_us)
        {
            let client = &self.connection.record.address.peer;
            tracing::warn!(%client, unsent, "a subscriber or monitor reads too slowly and is disconnected");
            self.disconnect_for(DisconnectReason::Slow);
        }
    }

    pub(crate) fn disconnect_for(&mut self, why: DisconnectReason) {
        if !core::mem::replace(&mut self.is_disconnected, true) {
            self.connection.clients.all().pushes().count_disconnect(why);
        }
    }

    /// Holds pushes back until the reply for the ticket `last` is in the output.
    pub(crate) fn hold_pushes(&mut self, last: Ticket) {
        self.pushes.held.get_or_insert((last, Vec::new())).0 = last;
        // Stop decoding, or a pipeline of transactions could hold the pushes back for ever.
        self.awaited = Some(last);
    }

    /// Releases the held pushes if the reply that they were waiting for is now in the output.
    pub(crate) fn hub_op_done(&mut self) {
        if let Some((_, held)) = self.pushes.held.take_if(|(last, _)| *last < self.replies.first_ticket()) {
            self.push(&held);
        }
    }

    #[inline]
    pub(crate) fn is_subscriber(&self) -> bool {
        self.connection.is_subscriber
    }

    /// Sets the client's numbers of channels, patterns and shard channels.
    pub(crate) fn set_subscriptions(&mut self, counts: [usize; 3]) {
        self.connection.is_subscriber = counts != [0; 3];
        self.connection.record.set_subscriptions(counts);
    }
}
