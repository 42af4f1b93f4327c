//! Keeps the replies of writes whose seqs were acknowledged while they waited for a slot.
//!
//! A proxy detaches such a write from its window, so that the writes of other slots can go on. It needs a kept reply only
//! if its link or the leader fails as the write is executed. No acknowledgement follows, so these replies are dropped
//! together, when they are old or too many. A copy of the write then gets `outcome unknown`, and is never executed again.

use ringfort_wire::frame::{Reader, WireError, put_bytes};
use std::collections::BTreeMap;

/// Most bytes of one partition's replies. That is enough for the short replies of full queues.
const BYTES_MAX: usize = 2 << 20;
/// Bytes that each reply counts besides its length.
const ENTRY_BYTES: usize = 64;

#[derive(Debug, Default)]
pub(super) struct DetachedReplies {
    /// By session and seq.
    replies: BTreeMap<(u64, u64), Box<[u8]>>,
    bytes: usize,
    /// The latest time at which the session of a reply had been used.
    used_ms: u64,
}

impl DetachedReplies {
    #[cold]
    pub(super) fn get(&self, session: u64, seq: u64) -> Option<&[u8]> {
        self.replies.get(&(session, seq)).map(|reply| &**reply)
    }

    pub(super) fn keep(&mut self, session: u64, seq: u64, reply: &[u8], used_ms: u64) {
        let bytes = ENTRY_BYTES + reply.len();
        if bytes > BYTES_MAX || self.replies.contains_key(&(session, seq)) {
            return;
        }
        if self.bytes + bytes > BYTES_MAX {
            *self = Self::default();
        }
        self.replies.insert((session, seq), reply.into());
        self.bytes += bytes;
        self.used_ms = self.used_ms.max(used_ms);
    }

    #[inline]
    pub(super) fn forget_before(&mut self, time_ms: u64) {
        if self.bytes != 0 && self.used_ms < time_ms {
            *self = Self::default();
        }
    }

    /// Appends the time (8), the count (4), and each reply: session and seq (8 each), length (4), bytes.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.used_ms.to_le_bytes());
        out.extend_from_slice(&(self.replies.len() as u32).to_le_bytes());
        for (&(session, seq), reply) in &self.replies {
            out.extend_from_slice(&session.to_le_bytes());
            out.extend_from_slice(&seq.to_le_bytes());
            put_bytes(out, reply);
        }
    }

    pub(super) fn decode(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let (mut detached, used_ms) = (Self::default(), r.u64()?);
        for _ in 0..r.u32()? {
            detached.keep(r.u64()?, r.u64()?, r.bytes()?, used_ms);
        }
        Ok(detached)
    }
}
