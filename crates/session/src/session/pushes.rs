//! Pushes: messages that a client receives without a request. They go between two replies, ahead of any that are not
//! ready.

use super::{Buffers, Due};
use crate::clients::DisconnectReason;
use crate::{Session, Ticket};
use bytes::Bytes;
use core::sync::atomic::Ordering::Relaxed;
use ringfort_resp::{Protocol, ReplyWriter};
use ringfort_wire::frame::Reader;
use ringfort_wire::settings::OutputLimit;
use std::collections::VecDeque;

#[derive(Debug, Default)]
pub(crate) struct Pushes {
    /// Pushes that are held back, oldest first, each with the ticket whose reply goes before them.
    held: VecDeque<(Ticket, Vec<u8>)>,
    /// Total size of `held`. It is also part of `Session::executing_bytes`.
    held_bytes: usize,
    /// While an EXEC's reply is written in pieces, the ticket of the last piece. No push is released before it.
    exec_end: Option<Ticket>,
    /// Since when the unsent bytes have been above the soft limit.
    slow_since_us: Option<u64>,
}

impl Pushes {
    /// Makes the following pushes wait for the reply to `ticket`.
    fn delay_for(&mut self, ticket: Ticket) {
        if self.held.back().is_none_or(|(last, _)| *last < ticket) {
            self.held.push_back((ticket, Vec::new()));
        }
    }
}

impl Session {
    /// Sends push frames, which must be complete and encoded in the client's protocol.
    #[inline]
    pub fn push(&mut self, frames: &[u8]) {
        if self.takes_push(frames.len()) {
            match self.pushes.held.back_mut() {
                Some((_, held)) => {
                    held.extend_from_slice(frames);
                    self.pushes.held_bytes += frames.len();
                    self.executing_bytes += frames.len();
                }
                None => self.replies.push(frames),
            }
            self.count_held();
        }
    }

    /// Like [`Session::push`], but avoids the copy unless pushes are being held back.
    pub(crate) fn push_shared(&mut self, frames: &Bytes) {
        if !self.pushes.held.is_empty() {
            self.push(frames);
        } else if self.takes_push(frames.len()) {
            self.replies.push_shared(frames.clone());
            self.count_held();
        }
    }

    /// Whether `bytes` more may be pushed. Disconnects a client that has fallen too far behind.
    #[inline]
    pub(crate) fn takes_push(&mut self, bytes: usize) -> bool {
        self.buffers = Buffers::Used;
        self.disconnect_if_slow(bytes);
        if !self.connection.clients.has_lease() && self.has_pubsub_limit() {
            self.delay_output_without_lease();
        }
        self.ending.is_open()
    }

    /// Applies the `pubsub` class of `client-output-buffer-limit`, as if `coming_bytes` were unsent too.
    #[inline]
    pub(crate) fn disconnect_if_slow(&mut self, coming_bytes: usize) {
        let limit = self.connection.clients.all().pubsub_limit();
        let unsent = (self.replies.output_bytes() + self.pushes.held_bytes) as u64;
        if unsent < limit.soft_bytes {
            self.pushes.slow_since_us = None;
        }
        let unsent = unsent + coming_bytes as u64;
        if limit.soft_bytes.min(limit.hard_bytes) <= unsent {
            self.check_slow(unsent, limit);
        }
    }

    #[cold]
    fn check_slow(&mut self, unsent: u64, limit: OutputLimit) {
        let now_us = self.connection.clients.now_us();
        // As in Redis, a setting of 0 seconds still allows a short burst.
        let is_slow_for_long = limit.soft_bytes <= unsent
            && limit.soft_s.max(1)
                <= now_us.saturating_sub(*self.pushes.slow_since_us.get_or_insert(now_us)) / 1_000_000;
        let is_limited = self.has_pubsub_limit() || !self.pushes.held.is_empty();
        if is_limited && !self.ending.is_disconnected() && (limit.hard_bytes < unsent || is_slow_for_long) {
            let client = &self.connection.record.address.peer;
            tracing::warn!(%client, unsent, "a subscriber or monitor reads too slowly and is disconnected; see client-output-buffer-limit");
            self.disconnect_for(DisconnectReason::Slow);
        }
    }

    /// Whether the `pubsub` class of `client-output-buffer-limit` applies, instead of the fixed limit of other clients.
    pub(crate) fn has_pubsub_limit(&self) -> bool {
        self.is_subscriber() || self.connection.is_monitor
    }

    pub(crate) fn disconnect_for(&mut self, why: DisconnectReason) {
        if !self.ending.is_disconnected() {
            self.connection.clients.all().pushes().count_disconnect(why);
        }
        match why {
            // Under RESP3 a subscriber may write too.
            DisconnectReason::Missed => self.disconnect_after_writes(),
            _ => self.ending.disconnect(),
        }
    }

    /// Holds pushes back until the reply for the ticket `last` is in the output, because a push must not land in the
    /// middle of an EXEC's array.
    pub(crate) fn delay_pushes(&mut self, last: Ticket) {
        self.pushes.exec_end = Some(last);
        self.pushes.delay_for(last);
        // Stop decoding, or a pipeline of transactions could hold the pushes back for ever.
        self.awaited.begin(last);
    }

    /// Holds the next message back if the client has a PUBLISH in flight. It may be the client's own, which follows the
    /// reply since Redis 7.2.
    #[inline]
    pub(crate) fn delay_behind_publication(&mut self) {
        if let Some(ticket) = self.hub_ops.await_publication(&self.replies, &mut self.awaited) {
            self.pushes.delay_for(ticket);
        }
    }

    /// Holds pushes back until the blocking command with this ticket is answered, or until [`Session::release_pushes`].
    pub(crate) fn delay_pushes_for(&mut self, blocked: Ticket) {
        self.pushes.delay_for(blocked);
    }

    /// Sends all held pushes. The client must be blocked, so that none of them waits for an earlier reply.
    pub(crate) fn release_pushes(&mut self) {
        while let Some((_, held)) = self.pushes.held.pop_front() {
            self.send_held(&held);
        }
    }

    /// Releases the held pushes whose replies are now there.
    pub(crate) fn hub_op_done(&mut self) {
        self.pushes.exec_end.take_if(|last| *last < self.replies.first_ticket());
        while self.pushes.exec_end.is_none()
            && let Some((_, held)) =
                self.pushes.held.pop_front_if(|(ticket, _)| self.replies.is_answered(*ticket))
        {
            self.send_held(&held);
        }
    }

    fn send_held(&mut self, held: &[u8]) {
        self.pushes.held_bytes -= held.len();
        self.executing_bytes -= held.len();
        if self.takes_push(held.len()) {
            self.replies.push(held);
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

    /// Invalidates keys in the client's cache, or all of it for `None`. Returns whether
    /// [`Session::repeat_invalidations`] must be called later.
    pub(crate) fn invalidate(&mut self, keys: Option<&[&[u8]]>) -> bool {
        self.send_invalidation(keys);
        self.connection.cache.note_invalidation(keys, &self.replies)
    }

    /// Repeats the owed invalidations if replies have reached the output since the last time. Returns whether any are
    /// still owed.
    pub(crate) fn repeat_invalidations(&mut self) -> bool {
        if let Some(owed) = self.connection.cache.take_owed(&self.replies) {
            self.send_invalidation(owed.keys().map(Option::as_deref).collect::<Option<Vec<_>>>().as_deref());
        }
        self.connection.cache.has_owed()
    }

    fn send_invalidation(&mut self, keys: Option<&[&[u8]]>) {
        let Some(redirect) = self.connection.cache.options().map(|options| options.redirect) else { return };
        let mut bytes = Vec::new();
        if let Some(keys) = keys {
            let out = &mut ReplyWriter::new(&mut bytes, Protocol::Resp2);
            out.array(keys.len());
            keys.iter().for_each(|key| out.bulk(key));
        }
        let is_resp3 = self.protocol() == Protocol::Resp3;
        // Without REDIRECT, only RESP3 can carry an invalidation on the same connection.
        if redirect == 0 {
            if is_resp3 {
                self.push_invalidation(&bytes);
            }
        } else if !self.connection.clients.all().redirect(redirect, &bytes) {
            self.connection.record.is_redirect_broken.store(true, Relaxed);
            if is_resp3 {
                self.push(format!(">2\r\n$21\r\ntracking-redir-broken\r\n:{redirect}\r\n").as_bytes());
            }
        }
    }

    /// Sends the invalidations that other connections have redirected to this one.
    pub(crate) fn push_redirected(&mut self) {
        let redirected = self.connection.record.take_redirected();
        let mut each = Reader::new(&redirected, "invalidations");
        while let Ok(keys) = each.bytes() {
            self.push_invalidation(keys);
        }
    }

    /// Pushes an invalidation. `keys` is an encoded array, or empty to invalidate all keys.
    fn push_invalidation(&mut self, keys: &[u8]) {
        let (head, nil): (&[u8], &[u8]) = match self.protocol() {
            Protocol::Resp3 => (b">2\r\n$10\r\ninvalidate\r\n", b"_\r\n"),
            _ if self.is_subscriber() => {
                (b"*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n", b"$-1\r\n")
            }
            _ => return,
        };
        // Hold it until after the EXEC that caused it, whose reply is about to be completed.
        if let Some(Due::Finish(exec, ..)) = self.due
            && self.replies.is_next(exec)
        {
            self.delay_pushes(exec);
        }
        // The names of keys need the user's rights. A flush of the cache does not, and must not wait.
        if !keys.is_empty() {
            self.delay_output_without_lease();
        }
        self.push(&[head, if keys.is_empty() { nil } else { keys }].concat());
    }
}
