//! Keeps the replies of writes that have waited for a slot, beyond the acknowledgement of their seqs.
//!
//! A proxy may detach such a write from its window, so that the writes of other slots can go on. It needs a kept reply only
//! if its link or the leader fails as the write is executed. No acknowledgement follows, so these replies are dropped
//! when they are old or too many. A copy of the write then gets `outcome unknown`, and is never executed again.

use ringfort_ordered::OrderedMap;
use ringfort_wire::frame::{Reader, WireError, put_bytes};
use std::collections::VecDeque;

/// Most bytes of one partition's replies. That is enough for the short replies of full queues.
const BYTES_MAX: usize = 2 << 20;
/// Bytes that each reply counts besides its length.
const ENTRY_BYTES: usize = 64;

#[derive(Debug, Default)]
pub(super) struct DetachedReplies {
    /// By session and seq.
    replies: OrderedMap<(u64, u64), Box<[u8]>>,
    /// The keys of `replies`, the oldest first.
    order: VecDeque<(u64, u64)>,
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
        while let Some(oldest) = self.order.pop_front_if(|_| self.bytes + bytes > BYTES_MAX) {
            self.bytes -= self.replies.remove(&oldest).map_or(0, |reply| ENTRY_BYTES + reply.len());
        }
        self.order.push_back((session, seq));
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

    /// Appends the time (8), the count (4), and each reply from the oldest on: session and seq (8 each), length (4), bytes.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.used_ms.to_le_bytes());
        out.extend_from_slice(&(self.replies.len() as u32).to_le_bytes());
        for &(session, seq) in &self.order {
            out.extend_from_slice(&session.to_le_bytes());
            out.extend_from_slice(&seq.to_le_bytes());
            put_bytes(out, &self.replies[&(session, seq)]);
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

#[cfg(test)]
mod tests {
    use super::super::{KeptReply, Seq, Sessions};
    use super::*;
    use ringfort_resp::Rules;

    #[test]
    fn a_reply_outlives_an_acknowledgement_that_was_sent_while_its_write_waited() {
        let mut sessions = Sessions::default();
        sessions.open(7, &[], 0);
        sessions.keep(7, 1, KeptReply::Waiting, Rules::NEWEST);
        sessions.keep_late(7, 1, KeptReply::of(b":5\r\n"), Rules::NEWEST);
        assert!(matches!(sessions.check(7, 1, 1, 0), Some(Seq::Repeated(Some(b":5\r\n")))));
    }

    #[test]
    fn only_the_oldest_reply_makes_room_also_after_a_snapshot() {
        let (mut replies, mut encoded, reply) =
            (DetachedReplies::default(), Vec::new(), vec![0; BYTES_MAX / 3]);
        [2, 1].into_iter().for_each(|session| replies.keep(session, 1, &reply, 0));
        replies.encode(&mut encoded);
        let mut replies = DetachedReplies::decode(&mut Reader::new(&encoded, "replies")).unwrap();
        replies.keep(3, 1, &reply, 0);
        assert_eq!([1, 2, 3].map(|session| replies.get(session, 1).is_some()), [true, false, true]);
    }
}
