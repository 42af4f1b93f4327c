//! The sessions of a partition, and the replies that it keeps for them (RIFL, Lee et al. 2015).
//!
//! A reply is kept until its proxy acknowledges it, so that a resent write is answered without being executed again.
//! Every replica keeps these replies, and a single one may be 48 MiB. From level 7 on they are bounded in
//! bytes:
//!
//! - A session whose unacknowledged replies reach its bound is *full*. Its next write is not executed until the proxy
//!   acknowledges some. This rule is part of `apply`, and loses nothing.
//! - A replica that holds too many replies in all *drops* the bytes of the oldest. It keeps their lengths and hashes, so the
//!   replicated state and its digest stay the same. Such a write is never executed again, but a copy of it that this replica
//!   has to answer gets `outcome unknown`.

mod detached;

use detached::DetachedReplies;
use ringfort_ordered::{OrderedMap, sort};
use ringfort_resp::Rules;
use ringfort_wire::frame::{Reader, WireError, put_bytes};
use ringfort_wire::request::{SESSION_WINDOW, SESSIONS_MAX};
use std::collections::VecDeque;

/// Bound in bytes for a session whose `OpenSession` gives none.
const SESSION_BYTES: u32 = 2 << 20;

/// Most bytes of replies that a replica holds for one partition, beyond those of the session that it has just answered.
pub const PARTITION_REPLY_BYTES_MAX: usize = 64 << 20;

/// Bytes of replies beyond its bound at which a session's writes that have waited for a slot may return no more data. They
/// have used their seqs, so the session cannot hold them back, and an unanswered one keeps the proxy from acknowledging.
pub(crate) const LATE_REPLY_BYTES_MAX: usize = 64 << 20;

pub(super) const OK: &[u8] = b"+OK\r\n";

/// All sessions of a partition.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    by_id: OrderedMap<u64, Session>,
    /// Bytes of the replies that are kept and not dropped.
    held_bytes: usize,
    detached: DetachedReplies,
}

#[derive(Debug)]
struct Session {
    /// Last executed seq.
    last: u64,
    /// Time of the session's last operation, in log time without clock jumps.
    used_ms: u64,
    /// Unacknowledged replies of the seqs up to `last`, newest last.
    replies: VecDeque<KeptReply>,
    /// Total length of `replies`, including dropped ones.
    bytes: usize,
    /// The value of `bytes` at which the session is full.
    bytes_max: u32,
    /// The value of `last` when a write that had waited was last answered. The replies up to there may exceed `bytes_max`.
    late_until: u64,
}

#[derive(Debug)]
pub(super) enum KeptReply {
    /// `+OK`, the most common reply; it counts as no bytes.
    Ok,
    /// The seq was given up before it was executed.
    Skipped,
    /// The write waits for a slot that a transaction holds.
    Waiting,
    Bytes(Box<[u8]>),
    /// This replica has freed the bytes.
    Dropped {
        len: u32,
        hash: u64,
    },
}

/// How an operation's sequence number relates to its session.
pub(super) enum Seq<'a> {
    /// The seq is the next one.
    Next,
    /// The seq is the next one, but the session's replies have reached their bound.
    Full { last: u64 },
    /// Earlier seqs are missing.
    Gap { last: u64 },
    /// The seq was already executed or skipped. Holds its reply, or `None` if that is not kept.
    Repeated(Option<&'a [u8]>),
    /// The write of the seq waits for a slot.
    Waiting,
}

/// Why the sessions are being encoded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Snapshot,
    /// Replies are encoded as hashes, so that replicas which dropped different ones still agree.
    Digest,
}

impl KeptReply {
    #[inline]
    pub(super) fn of(reply: &[u8]) -> Self {
        if reply == OK { Self::Ok } else { Self::Bytes(reply.into()) }
    }

    /// Like [`Self::of`], but without a copy if the buffer is nearly full. Shrinking it may not free its spare bytes, which
    /// no bound counts.
    ///
    /// `answer` copies the reply to a link. It is called once the buffer is gone, so that there are never three copies.
    #[inline(never)]
    pub(super) fn of_buffer(reply: Vec<u8>, answer: impl FnOnce(&[u8])) -> Self {
        let kept = match reply != OK && reply.capacity() - reply.len() <= reply.len() / 16 {
            true => Self::Bytes(reply.into_boxed_slice()),
            false => {
                let copy = Self::of(&reply);
                drop(reply);
                copy
            }
        };
        answer(kept.bytes().expect("the reply was kept just now"));
        kept
    }

    /// The bytes that the reply counts towards its session's bound, and the bytes that it occupies on this replica.
    #[inline]
    fn sizes(&self) -> (usize, usize) {
        match self {
            Self::Ok | Self::Skipped | Self::Waiting => (0, 0),
            Self::Bytes(bytes) => (bytes.len(), bytes.len()),
            Self::Dropped { len, .. } => (*len as usize, 0),
        }
    }

    fn bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Ok => Some(OK),
            Self::Bytes(bytes) => Some(bytes),
            Self::Skipped | Self::Waiting | Self::Dropped { .. } => None,
        }
    }

    fn hash(&self) -> u64 {
        match self {
            Self::Dropped { hash, .. } => *hash,
            _ => twox_hash::XxHash3_64::oneshot(self.bytes().unwrap_or_default()),
        }
    }

    /// Encodes a tag and its payload: 0 is OK; 1 is skipped; 2 has a length (4) and the bytes; 3, from
    /// level 7 on, has a length (4) and a hash (8); 4, from that level on, is waiting.
    fn encode(&self, is_hashed: bool, out: &mut Vec<u8>) {
        match self {
            Self::Ok => out.push(0),
            Self::Skipped => out.push(1),
            Self::Waiting => out.push(4),
            Self::Bytes(bytes) if !is_hashed => {
                out.push(2);
                put_bytes(out, bytes);
            }
            Self::Bytes(_) | Self::Dropped { .. } => {
                out.push(3);
                out.extend_from_slice(&(self.sizes().0 as u32).to_le_bytes());
                out.extend_from_slice(&self.hash().to_le_bytes());
            }
        }
    }

    fn decode(r: &mut Reader<'_>, rules: Rules) -> Result<Self, WireError> {
        match r.u8()? {
            0 => Ok(Self::Ok),
            1 => Ok(Self::Skipped),
            2 => Ok(Self::Bytes(r.bytes()?.into())),
            3 if rules.bounds_kept_replies() => Ok(Self::Dropped { len: r.u32()?, hash: r.u64()? }),
            4 if rules.has_holds() => Ok(Self::Waiting),
            _ => Err(r.malformed()),
        }
    }
}

impl Session {
    /// The index in `replies` of the reply to `seq`; `None` if it is not kept.
    fn position(&self, seq: u64) -> Option<usize> {
        self.replies.len().checked_sub(usize::try_from(self.last.checked_sub(seq)?).ok()?.checked_add(1)?)
    }

    fn held_bytes(&self) -> usize {
        self.replies.iter().map(|reply| reply.sizes().1).sum()
    }
}

impl Sessions {
    /// Opens a session. `body` is the operation's body: empty, or the session's bound (4 bytes).
    pub(super) fn open(&mut self, id: u64, body: &[u8], now_ms: u64) {
        // At the limit, evict the least recently used session. The id breaks ties deterministically.
        if self.by_id.len() >= SESSIONS_MAX {
            let oldest = self.by_id.iter().min_by_key(|(id, s)| (s.used_ms, **id)).map(|(&id, _)| id);
            oldest.into_iter().for_each(|oldest| self.remove(oldest));
        }
        // With a bound of 0 the session could never execute anything.
        let bytes_max = body.try_into().map_or(SESSION_BYTES, u32::from_le_bytes).max(1);
        self.remove(id);
        let replies = VecDeque::new();
        self.by_id
            .insert(id, Session { last: 0, used_ms: now_ms, replies, bytes: 0, bytes_max, late_until: 0 });
    }

    fn remove(&mut self, id: u64) {
        self.held_bytes -= self.by_id.remove(&id).map_or(0, |session| session.held_bytes());
    }

    /// Prefetches the first session, which every entry checks, and its oldest reply.
    #[inline]
    pub(super) fn prefetch(&self) {
        if let Some((_, session)) = self.by_id.first_key_value() {
            ringfort_store::prefetch(session.replies.as_slices().0.as_ptr(), 2);
        }
    }

    /// Forgets the session with the lowest id if it was last used before `idle_before_ms`.
    #[inline]
    pub(super) fn forget_if_idle(&mut self, idle_before_ms: u64) {
        self.detached.forget_before(idle_before_ms);
        if let Some((&id, first)) = self.by_id.first_key_value()
            && first.used_ms < idle_before_ms
        {
            self.remove(id);
        }
    }

    /// Processes an operation's acknowledgement and classifies its seq. `None` if the session does not exist.
    #[inline]
    pub(super) fn check(&mut self, id: u64, seq: u64, acked: u64, now_ms: u64) -> Option<Seq<'_>> {
        let session = self.by_id.get_mut(&id)?;
        session.used_ms = now_ms;
        // The kept replies are those of (last - len, last]. Drop those that are acknowledged or outside the window.
        let keep = session.last.saturating_sub(acked).min(SESSION_WINDOW) as usize;
        while session.replies.len() > keep {
            let (bytes, held_bytes) = session.replies.pop_front().map_or((0, 0), |reply| reply.sizes());
            session.bytes -= bytes;
            self.held_bytes -= held_bytes;
        }
        // The proxy has the replies up to `acked`. If some of those writes are not here, the group has restarted without
        // them: they are lost, the proxy will not send them again, and no late copy of them may be executed.
        session.last = session.last.max(acked.min(seq.saturating_sub(1)));
        let last = session.last;
        Some(if seq > last.saturating_add(1) {
            Seq::Gap { last }
        } else if seq <= last {
            match session.position(seq).map(|position| &session.replies[position]) {
                Some(KeptReply::Waiting) => Seq::Waiting,
                Some(kept) => Seq::Repeated(kept.bytes()),
                None => Seq::Repeated(self.detached.get(id, seq)),
            }
        } else if session.bytes >= session.bytes_max as usize {
            Seq::Full { last }
        } else {
            Seq::Next
        })
    }

    /// Records `seq` as executed and keeps its reply. Does nothing for an unknown session id, such as 0.
    #[inline(always)]
    pub(super) fn keep(&mut self, id: u64, seq: u64, reply: KeptReply, rules: Rules) {
        let Some(session) = self.by_id.get_mut(&id) else { return };
        let (bytes, _) = reply.sizes();
        session.last = seq;
        session.replies.push_back(reply);
        session.bytes += bytes;
        self.count_held(id, bytes, rules);
    }

    /// Keeps the reply of a write that has waited for a slot. Later seqs may have been executed meanwhile.
    pub(super) fn keep_late(&mut self, id: u64, seq: u64, reply: KeptReply, rules: Rules) {
        // Even if the seq is unacknowledged here, the proxy may have detached the write already.
        if rules.has_long_holds()
            && let Some(session) = self.by_id.get(&id)
            && let Some(bytes) = reply.bytes()
        {
            self.detached.keep(id, seq, bytes, session.used_ms);
        }
        if let Some(session) = self.by_id.get_mut(&id)
            && let Some(position) = session.position(seq)
            && let kept @ KeptReply::Waiting = &mut session.replies[position]
        {
            let (bytes, _) = reply.sizes();
            *kept = reply;
            (session.bytes, session.late_until) = (session.bytes + bytes, session.last);
            self.count_held(id, bytes, rules);
        }
    }

    /// Whether a write of this session that has waited for a slot may still have a large reply.
    pub(super) fn has_room_for_late_reply(&self, id: u64) -> bool {
        self.by_id
            .get(&id)
            .is_none_or(|session| session.bytes < session.bytes_max as usize + LATE_REPLY_BYTES_MAX)
    }

    /// Counts a new reply of session `id`, and drops those of other sessions if there are too many.
    #[inline]
    fn count_held(&mut self, id: u64, bytes: usize, rules: Rules) {
        self.held_bytes += bytes;
        if self.held_bytes > PARTITION_REPLY_BYTES_MAX {
            // Drop well below the bound, so that the next replies do not trigger another scan of all sessions.
            self.drop_replies(PARTITION_REPLY_BYTES_MAX / 4 * 3, id, rules);
        }
    }

    /// Drops the replies of the least recently used sessions, except session `spared`, until at most `bytes_max` are held.
    #[cold]
    pub(super) fn drop_replies(&mut self, bytes_max: usize, spared: u64, rules: Rules) {
        // Snapshots and digests of older levels cannot represent a dropped reply.
        if !rules.bounds_kept_replies() {
            return;
        }
        let mut sessions: Vec<_> =
            self.by_id.iter_mut().filter(|(id, s)| **id != spared && s.bytes != 0).collect();
        sort::by_key(&mut sessions, |(_, session)| session.used_ms);
        for (_, session) in sessions {
            if self.held_bytes <= bytes_max {
                break;
            }
            for reply in &mut session.replies {
                if let KeptReply::Bytes(bytes) = reply {
                    self.held_bytes -= bytes.len();
                    *reply = KeptReply::Dropped { len: bytes.len() as u32, hash: reply.hash() };
                }
            }
        }
    }

    /// Bytes of replies in this replica's memory.
    #[inline]
    pub(super) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// The reply to a write, if this replica has it.
    pub(super) fn kept_reply(&self, id: u64, seq: u64) -> Option<&[u8]> {
        let session = self.by_id.get(&id)?;
        let kept = session.position(seq).and_then(|position| session.replies[position].bytes());
        kept.or_else(|| self.detached.get(id, seq))
    }

    /// The last executed seq of a session.
    #[inline]
    pub(super) fn last(&self, id: u64) -> Option<u64> {
        self.by_id.get(&id).map(|session| session.last)
    }

    /// The last executed seq of a session, and the bytes of replies that it can still keep before it is full.
    pub(super) fn room(&self, id: u64) -> Option<(u64, usize)> {
        self.by_id
            .get(&id)
            .map(|session| (session.last, (session.bytes_max as usize).saturating_sub(session.bytes)))
    }

    /// Every session and its last executed seq.
    pub(super) fn lasts(&self) -> impl Iterator<Item = (u64, u64)> {
        self.by_id.iter().map(|(&id, session)| (id, session.last))
    }

    /// Every kept reply: session, seq, hash.
    pub(super) fn reply_hashes(&self) -> impl Iterator<Item = (u64, u64, u64)> {
        self.by_id.iter().flat_map(|(&id, session)| {
            session
                .replies
                .iter()
                .rev()
                .zip(0..)
                .filter(|(reply, _)| !matches!(reply, KeptReply::Waiting))
                .map(move |(reply, back)| (id, session.last - back, reply.hash()))
        })
    }

    /// The sizes of every session's replies, recomputed from scratch.
    pub(super) fn sizes(&self) -> impl Iterator<Item = SessionBytes> {
        self.by_id.iter().map(|(&session, state)| {
            let first_bounded = state.position(state.late_until).map_or(0, |position| position + 1);
            let sizes = state.replies.range(first_bounded..).map(|reply| reply.sizes().0);
            SessionBytes {
                session,
                before_newest: sizes.filter(|&bytes| bytes != 0).rev().skip(1).sum(),
                held: state.held_bytes(),
                bound: state.bytes_max as usize,
            }
        })
    }

    /// Appends the count (4) and each session: id, last, used (8 each), from level 7 on its bound (4) and
    /// `late_until` (8), the count of
    /// its replies (4), and [each reply](KeptReply::encode). From level 8 on the [detached] replies follow.
    pub(super) fn encode(&self, rules: Rules, purpose: Purpose, out: &mut Vec<u8>) {
        out.extend_from_slice(&(self.by_id.len() as u32).to_le_bytes());
        for (id, session) in &self.by_id {
            for n in [*id, session.last, session.used_ms] {
                out.extend_from_slice(&n.to_le_bytes());
            }
            if rules.bounds_kept_replies() {
                out.extend_from_slice(&session.bytes_max.to_le_bytes());
                out.extend_from_slice(&session.late_until.to_le_bytes());
            }
            out.extend_from_slice(&(session.replies.len() as u32).to_le_bytes());
            let is_hashed = rules.bounds_kept_replies() && purpose == Purpose::Digest;
            session.replies.iter().for_each(|reply| reply.encode(is_hashed, out));
        }
        if rules.has_long_holds() {
            self.detached.encode(out);
        }
    }

    pub(super) fn decode(r: &mut Reader<'_>, rules: Rules) -> Result<Self, WireError> {
        let mut by_id = OrderedMap::new();
        for _ in 0..r.u32()? {
            let (id, last, used_ms) = (r.u64()?, r.u64()?, r.u64()?);
            let (bytes_max, late_until) =
                if rules.bounds_kept_replies() { (r.u32()?, r.u64()?) } else { (SESSION_BYTES, 0) };
            let mut replies = VecDeque::new();
            for _ in 0..r.u32()? {
                replies.push_back(KeptReply::decode(r, rules)?);
            }
            let bytes = replies.iter().map(|reply| reply.sizes().0).sum();
            by_id.insert(id, Session { last, used_ms, replies, bytes, bytes_max, late_until });
        }
        let has_detached = rules.has_long_holds();
        let detached = if has_detached { DetachedReplies::decode(r)? } else { DetachedReplies::default() };
        Ok(Self { held_bytes: by_id.values().map(Session::held_bytes).sum(), by_id, detached })
    }
}

/// One session's reply sizes, as checked by the simulator's law `bounded_replies`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionBytes {
    /// The session's id.
    pub session: u64,
    /// Bytes of the session's unacknowledged replies, excluding the newest, and those that were kept before a write
    /// that had waited for a slot was answered.
    pub before_newest: usize,
    /// Bytes of the session's replies in this replica's memory.
    pub held: usize,
    /// The number of bytes at which the session is full.
    pub bound: usize,
}

#[cfg(test)]
mod tests;
