//! Flow control for the replies on one proxy link, so that a client that reads a lot does not hold up the others.
//!
//! A read is answered only when there is room for its reply. A large reply is sent in parts, which alternate with small
//! replies.
//!
//! ```text
//!  put --small--> small --\  in turn
//!       --large--> large --+--> current --sent--> socket
//!                  (parts)
//!  park --------> parked: reads whose replies find no room; taken again by `take_parked` when there is
//! ```
//!
//! Only a few parts may be unacknowledged by the proxy, so a small reply never queues behind many of them in the
//! sockets. A large reply with many parts is a *bulk* reply: each of its parts needs the caller's permission
//! (`let_bulk`).
//!
//! # Invariants
//! - Replies to reads occupy at most `reply_room_bytes`, plus one small and one large reply. The worker's few [long
//!   reads](crate::shard::long) come on top, and start only when there is room.
//! - Parked reads count against the link's credit, and wait for as long as the link lasts.
//! - Parked reads return to their groups only a few at a time. A link without room is not read, so they would otherwise
//!   keep out all other requests until the last of them was answered.
//! - Replies to writes are never parked, so writes wait for [admission] to the log. If replies are larger than
//!   expected, the link may become [congested](LinkReplies::is_congested) nevertheless, and leaders pause the
//!   writes that would add to it. A link that is [too slow](progress) to wait for has a limit beyond which a write is
//!   answered `Retry`, so that the proxy asks the partition for the reply again.

pub(super) mod admission;
mod delayed;
mod parked;
mod progress;

use crate::shard::limits::Limits;
use admission::WriteAdmission;
use bytes::Bytes;
use delayed::DelayedReads;
use parked::ParkedReads;
use progress::Progress;
use ringfort_ordered::OrderedSet;
use ringfort_session::BULK_BYTES;
use ringfort_wire::GroupId;
use ringfort_wire::request::{Reply, ReplyPart, Status};
use ringfort_wire::working::Working;
use std::collections::VecDeque;
use std::num::NonZeroU16;

/// Most reads with large replies that are parked on one link. This is an eighth of its credit, which leaves most of it
/// to other clients.
pub(super) const PARKED_LARGE_MAX: usize = 1024;
/// While reads with small replies are parked, their replies are queued up to this multiple of `large_reply_bytes`: 256 KiB.
pub(super) const UNPARKED_PARTS: usize = 4;
/// Most bytes of large replies queued on one link: enough for a few megabytes from each of 64 partitions.
const LARGE_BYTES_MAX: usize = 512 << 20;
/// A link is congested when its large replies are this many times `reply_room_bytes`: 256 MiB by default.
const CONGESTED_ROOMS: usize = 32;
/// A link is full at this multiple, 384 MiB by default. One more reply of any size stays below [`LARGE_BYTES_MAX`].
const FULL_ROOMS: usize = 48;
/// Capacity that an emptied buffer keeps, bytes.
const KEPT_BYTES: usize = 1 << 20;
/// Number of parts from which a reply is a bulk reply. With the production limits this is the same size as for a
/// client.
const BULK_PARTS: usize = 16;
const _: () = assert!(BULK_PARTS * Limits::USUAL.large_reply_bytes == BULK_BYTES);

/// The largest reply whose read need not queue behind the parked ones: 1 KiB by default.
fn passing_bytes(limits: &Limits) -> usize {
    limits.large_reply_bytes.div_ceil(64)
}

/// A read that waits for room for its reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ParkedRead {
    /// The request's id.
    pub(super) id: u64,
    pub(super) group: GroupId,
    pub(super) session: u64,
    pub(super) seq: u64,
    pub(super) body: Vec<u8>,
    /// Size that the reply had, or would have had, when the read was parked.
    pub(super) reply_bytes: usize,
}

/// A reply that is sent in parts.
#[derive(Debug)]
pub(super) struct LargeReply {
    id: u64,
    whole_len: usize,
    /// The bytes that have not been put into a part yet.
    pieces: VecDeque<Bytes>,
}

impl LargeReply {
    pub(super) fn new(id: u64, pieces: impl Into<VecDeque<Bytes>>) -> Self {
        let pieces: VecDeque<Bytes> = pieces.into();
        Self { id, whole_len: pieces.iter().map(Bytes::len).sum(), pieces }
    }

    fn is_bulk(&self, limits: &Limits) -> bool {
        BULK_PARTS * limits.large_reply_bytes <= self.whole_len
    }

    /// Moves the next part to `out`. Returns `false` if it was the last.
    fn put_part(&mut self, bytes_max: usize, out: &mut Vec<u8>) -> bool {
        let Some(piece) = self.pieces.front_mut() else { return false };
        let bytes = piece.split_to(piece.len().min(bytes_max.max(1)));
        ReplyPart { id: self.id, whole_len: self.whole_len as u32, bytes: &bytes }.encode(out);
        if piece.is_empty() {
            self.pieces.pop_front();
        }
        !self.pieces.is_empty()
    }
}

/// The unsent replies of one proxy link, and the reads that wait for room among them.
#[derive(Debug, Default)]
pub(super) struct LinkReplies {
    /// The buffer being sent. The socket has accepted its first `sent` bytes.
    current: Vec<u8>,
    sent: usize,
    /// Whether `current` holds a part of a large reply.
    is_current_large: bool,
    /// Frames of small replies.
    small: Vec<u8>,
    /// Large replies, oldest first. Only the first is being sent.
    large: VecDeque<LargeReply>,
    large_bytes: usize,
    /// Parts that were sent and that the proxy has not acknowledged yet.
    parts_ahead: usize,
    /// Whether the next part of a bulk reply may be sent.
    is_bulk_allowed: bool,
    /// Room reserved for the replies to reads that were executed in this turn.
    reserved_bytes: usize,
    is_large_reserved: bool,
    /// The parked reads with replies of up to [`passing_bytes`], with other small replies, and with large ones.
    parked_passing: ParkedReads,
    parked_small: ParkedReads,
    parked_large: ParkedReads,
    delayed: DelayedReads,
    progress: Progress,
    /// Whether the proxy knows [`Working::Late`].
    pub(super) reports_late_replies: bool,
    pub(super) admission: WriteAdmission,
}

impl LinkReplies {
    /// The largest read reply for which there is room now, in bytes.
    pub(super) fn room(&self, limits: &Limits) -> usize {
        let current = if self.is_current_large { 0 } else { self.current.len() - self.sent };
        let small = current + self.small.len() + self.reserved_bytes;
        let is_large_free = !self.is_large_reserved && self.large.is_empty();
        match small < limits.reply_room_bytes {
            false => 0,
            true if is_large_free => usize::MAX,
            true => limits.large_reply_bytes,
        }
    }

    /// Like [`Self::room`], but read `id` queues behind the parked reads, unless it has been parked itself.
    #[inline]
    pub(super) fn room_for(&self, id: u64, limits: &Limits) -> usize {
        match self.has_unparked_enough(limits) && !self.delayed.contains(id) {
            true => self.room(limits).min(passing_bytes(limits)),
            false => self.room(limits),
        }
    }

    /// Whether parked reads wait although there may be room. The buffer that is being sent does not count, so that they
    /// advance with every buffer.
    #[inline]
    fn has_unparked_enough(&self, limits: &Limits) -> bool {
        !self.parked_small.is_empty()
            && limits.large_reply_bytes <= (self.small.len() + self.reserved_bytes) / UNPARKED_PARTS
    }

    /// Reserves room for a reply until the end of the turn, by when the reply is queued.
    pub(super) fn reserve(&mut self, bytes: usize, limits: &Limits) {
        match limits.large_reply_bytes < bytes {
            true => self.is_large_reserved = true,
            false => self.reserved_bytes += bytes,
        }
    }

    /// Releases the turn's reservations.
    pub(super) fn end_turn(&mut self) {
        self.reserved_bytes = 0;
        self.is_large_reserved = false;
    }

    /// Queues a reply. A large one becomes `Retry` if the link already holds too many.
    pub(super) fn put(&mut self, reply: &Reply<'_>, limits: &Limits) {
        match reply.status {
            Status::Done(bytes) if limits.large_reply_bytes < bytes.len() => {
                if !self.delayed.contains(reply.id) {
                    self.admission.record_reply(bytes.len(), limits);
                }
                if self.large_bytes < LARGE_BYTES_MAX {
                    return self.put_large(LargeReply::new(reply.id, [Bytes::copy_from_slice(bytes)]));
                }
                Reply { id: reply.id, status: Status::Retry }.encode(&mut self.small);
            }
            _ => reply.encode(&mut self.small),
        }
        self.delayed.release(reply.id);
    }

    /// Whether a large reply is being sent.
    pub(super) fn has_large(&self) -> bool {
        !self.large.is_empty()
    }

    /// Bytes of the large replies that wait, and of those that are expected for the writes in flight.
    pub(super) fn expected_bytes(&self, limits: &Limits) -> usize {
        self.large_bytes + self.admission.reserved_bytes(limits)
    }

    /// Whether so many bytes of large replies wait that no write which may return data should start.
    #[inline]
    pub(super) fn is_congested(&self, limits: &Limits) -> bool {
        self.large_bytes / CONGESTED_ROOMS >= limits.reply_room_bytes
    }

    /// Whether so many bytes of large replies wait that writes which have started should pause too.
    pub(super) fn is_full(&self, limits: &Limits) -> bool {
        self.large_bytes / FULL_ROOMS >= limits.reply_room_bytes
    }

    /// Whether leaders may wait for the link while it is congested.
    pub(super) fn may_be_awaited(&self) -> bool {
        self.progress.may_be_awaited()
    }

    /// Records that other clients wait in a partition that waits for this link.
    pub(super) fn note_others_waiting(&mut self) {
        self.progress.note_others_waiting();
    }

    /// Measures how fast the large replies leave. It is called every 100 ms.
    pub(super) fn check_progress(&mut self, limits: &Limits) {
        self.admission.check(self.large_bytes, limits);
        self.progress.check(self.has_large(), self.is_congested(limits));
    }

    /// Whether the proxy is to be told that the replies which wait now will be late.
    fn is_late(&self) -> bool {
        self.reports_late_replies && self.progress.is_late(self.large_bytes)
    }

    /// The report for a request whose reply is large, or waits for those that are.
    pub(super) fn report_of(&self, id: u64) -> Working {
        if self.is_late() { Working::Late(id) } else { Working::Request(id) }
    }

    /// Queues a reply that combines small ones, as a single frame whatever its size.
    pub(super) fn put_whole(&mut self, reply: &Reply<'_>) {
        reply.encode(&mut self.small);
    }

    /// Queues a frame that reports what the node is working on. Returns `false` if it was dropped because the proxy is
    /// not reading.
    pub(super) fn put_working(&mut self, working: Working, limits: &Limits) -> bool {
        self.put_report(limits, |out| working.encode(out))
    }

    /// Like [`Self::put_working`], for the frame that `encode` appends.
    pub(super) fn put_report(&mut self, limits: &Limits, encode: impl FnOnce(&mut Vec<u8>)) -> bool {
        // Replies to reads may fill their room while the proxy reads as fast as it can, so these frames get as much again.
        let has_room = self.small_bytes() < limits.reply_room_bytes.saturating_mul(2);
        if has_room {
            encode(&mut self.small);
        }
        has_room
    }

    /// Like [`Self::put_report`], but the frames leave before the small replies that are queued.
    pub(super) fn put_report_ahead(&mut self, limits: &Limits, encode: impl FnOnce(&mut Vec<u8>)) {
        let queued = self.small.len();
        self.put_report(limits, encode);
        self.small.rotate_left(queued);
    }

    /// The partitions and requests that wait for other replies on this link.
    pub(super) fn delayed(&self) -> Vec<Working> {
        let groups: OrderedSet<GroupId> =
            self.delayed.groups().chain(self.admission.delayed_groups()).collect();
        let partitions = groups.into_iter().filter_map(GroupId::partition).map(Working::Partition);
        let writes = self.admission.first_delayed().take_while(|_| self.is_late());
        let requests = self.large.iter().map(|reply| reply.id).chain(writes);
        partitions.chain(requests.map(|id| self.report_of(id))).collect()
    }

    /// Queues small frames that answer no request.
    pub(super) fn put_frames(&mut self, encode: impl FnOnce(&mut Vec<u8>)) {
        encode(&mut self.small);
    }

    /// Queues a large reply.
    pub(super) fn put_large(&mut self, reply: LargeReply) {
        self.large_bytes += reply.whole_len;
        // A transaction may keep its holds until it has this report.
        if self.is_late() {
            Working::Late(reply.id).encode(&mut self.small);
        }
        self.large.push_back(reply);
    }

    /// Removes the first large reply, which has been sent or is no longer wanted.
    fn pop_large(&mut self) {
        if let Some(reply) = self.large.pop_front() {
            self.large_bytes -= reply.whole_len;
            self.delayed.release(reply.id);
            if self.large.is_empty() {
                self.progress.note_idle();
            }
        }
    }

    /// Makes later reads of the same connection and group wait until the reply to read `id` has left.
    pub(super) fn delay_later_reads(&mut self, id: u64, group: GroupId) {
        self.delayed.insert(id, group);
    }

    /// Undoes [`Self::delay_later_reads`].
    pub(super) fn cancel_delay(&mut self, id: u64) {
        self.delayed.release(id);
    }

    /// Whether read `id` of a group has to wait for another read of its connection.
    #[inline]
    pub(super) fn has_delayed_read(&self, id: u64, group: GroupId) -> bool {
        self.delayed.delays(id, group)
    }

    /// The groups in which a connection has a read that is parked, takes long or has a large reply.
    pub(super) fn delayed_groups_of(&self, connection: NonZeroU16) -> OrderedSet<GroupId> {
        self.delayed.of(connection).map(|(_, group)| group).collect()
    }

    /// Takes a group whose reads may have been waiting for a reply that has now been sent.
    #[inline]
    pub(super) fn take_released(&mut self) -> Option<GroupId> {
        self.delayed.take_released()
    }

    /// Parks a read until there is room for its reply. Returns `false` if too many reads with large replies are parked.
    pub(super) fn park(&mut self, read: ParkedRead, limits: &Limits) -> bool {
        self.delayed.insert(read.id, read.group);
        if read.reply_bytes <= limits.large_reply_bytes {
            match read.reply_bytes <= passing_bytes(limits) {
                true => self.parked_passing.push(read),
                false => self.parked_small.push(read),
            }
            return true;
        }
        let has_place = self.parked_large.len() < PARKED_LARGE_MAX;
        if has_place {
            self.parked_large.push(read);
        }
        has_place
    }

    /// Removes the parked reads and the delayed writes, and returns their ids for the caller to answer.
    pub(super) fn take_waiting(&mut self) -> Vec<u64> {
        let parked = [&mut self.parked_passing, &mut self.parked_small, &mut self.parked_large];
        let mut ids: Vec<_> = parked.into_iter().flat_map(ParkedReads::take_ids).collect();
        while let Some((_, writes)) = self.admission.take_delayed(|_| false) {
            ids.extend(writes.iter().map(|write| write.id));
        }
        self.admission.end_reservations(|_, _| true);
        ids
    }

    /// Removes a connection's parked reads with large replies, and returns their ids for the caller to answer.
    pub(super) fn take_parked_large_of(&mut self, connection: NonZeroU16) -> Vec<u64> {
        self.parked_large.take_ids_of(connection)
    }

    /// Whether reads wait for room.
    pub(super) fn has_parked(&self) -> bool {
        !self.parked_passing.is_empty() || !self.parked_small.is_empty() || !self.parked_large.is_empty()
    }

    /// Takes the next parked read whose reply now has room and is at most `most` bytes.
    pub(super) fn take_parked(&mut self, most: usize, limits: &Limits) -> Option<ParkedRead> {
        let room = self.room(limits).min(most);
        let small_room = if self.has_unparked_enough(limits) { 0 } else { room };
        // A large reply takes no room from the small ones, whereas they might leave none for it.
        self.parked_large
            .pop(room)
            .or_else(|| self.parked_passing.pop(room))
            .or_else(|| self.parked_small.pop(small_room))
    }

    /// Bytes of small replies that have not been sent.
    pub(super) fn small_bytes(&self) -> usize {
        let current = if self.is_current_large { 0 } else { self.current.len() - self.sent };
        current + self.small.len()
    }

    /// Whether nothing waits for the socket, so that the shell must be notified of new output. Parts of large replies
    /// may still wait for an acknowledgement or a pass.
    pub(super) fn is_flushed(&self) -> bool {
        self.sent == self.current.len() && self.small.is_empty()
    }

    /// Records that the proxy has consumed a part. A proxy that acknowledges too many only delays its own small
    /// replies.
    pub(super) fn part_taken(&mut self) {
        self.parts_ahead = self.parts_ahead.saturating_sub(1);
        self.progress.note_taken_part();
    }

    /// Drops the rest of large reply `id` if it is the one being sent. Otherwise does nothing.
    pub(super) fn drop_rest(&mut self, id: u64) {
        if self.large.front().is_some_and(|reply| reply.id == id) {
            self.pop_large();
        }
    }

    /// Whether a part of a bulk reply waits for [`LinkReplies::let_bulk`].
    pub(super) fn has_bulk(&self, limits: &Limits) -> bool {
        !self.is_bulk_allowed
            && self.parts_ahead < limits.parts_ahead
            && self.large.front().is_some_and(|reply| reply.is_bulk(limits))
    }

    /// Allows the next part of a bulk reply to be sent.
    pub(super) fn let_bulk(&mut self) {
        self.is_bulk_allowed = true;
    }

    /// The next bytes to send, and whether they belong to a large reply.
    pub(super) fn output(&mut self, limits: &Limits) -> (&[u8], bool) {
        if self.sent == self.current.len() {
            self.refill(limits);
        }
        (&self.current[self.sent..], self.is_current_large)
    }

    /// Drops `count` sent bytes from the output.
    pub(super) fn sent(&mut self, count: usize) {
        self.sent += count;
        debug_assert!(self.sent <= self.current.len(), "more was sent than there was");
    }

    /// Refills `current` once it is sent, alternating between parts of large replies and small replies.
    fn refill(&mut self, limits: &Limits) {
        self.sent = 0;
        self.current.clear();
        self.current.shrink_to(KEPT_BYTES);
        let was_large = std::mem::replace(&mut self.is_current_large, false);
        if (!was_large || self.small.is_empty())
            && self.parts_ahead < limits.parts_ahead
            && let Some(reply) =
                self.large.front_mut().filter(|reply| self.is_bulk_allowed || !reply.is_bulk(limits))
        {
            // A permission covers one part of a bulk reply.
            self.is_bulk_allowed &= !reply.is_bulk(limits);
            self.is_current_large = true;
            self.parts_ahead += 1;
            let has_more = reply.put_part(limits.large_reply_bytes, &mut self.current);
            self.progress.note_sent(self.current.len());
            if !has_more {
                self.pop_large();
            }
        } else {
            std::mem::swap(&mut self.current, &mut self.small);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_wire::frame;
    use ringfort_wire::hello::Channel;

    const LIMITS: Limits = Limits { reply_room_bytes: 100, large_reply_bytes: 10, ..Limits::USUAL };

    fn put(replies: &mut LinkReplies, id: u64, bytes: usize) {
        replies.put(&Reply { id, status: Status::Done(&vec![b'x'; bytes]) }, &LIMITS);
    }

    fn parked(id: u64, reply_bytes: usize) -> ParkedRead {
        let (group, body) = (GroupId(1), Vec::new());
        ParkedRead { id, group, session: 0, seq: 0, body, reply_bytes }
    }

    /// Sends everything, `step` bytes at a time. Returns the ids in the order in which their replies completed.
    fn send_all(replies: &mut LinkReplies, step: usize) -> Vec<u64> {
        let mut bytes = Vec::new();
        loop {
            replies.let_bulk();
            while let (output @ [_, ..], _) = replies.output(&LIMITS) {
                let piece = output[..step.min(output.len())].to_vec();
                replies.sent(piece.len());
                bytes.extend(piece);
                replies.let_bulk();
            }
            if replies.parts_ahead == 0 {
                break;
            }
            replies.part_taken();
        }
        let (mut ids, mut rest, mut come) = (Vec::new(), &bytes[..], 0);
        while let Some(frame) = frame::next(rest, Channel::Requests).unwrap() {
            if frame.kind == frame::FrameKind::Reply {
                ids.push(Reply::decode(frame.body).unwrap().id);
            } else {
                let part = ReplyPart::decode(frame.body).unwrap();
                assert!(part.bytes.len() <= LIMITS.large_reply_bytes);
                come += part.bytes.len();
                if come == part.whole_len as usize {
                    come = 0;
                    ids.push(part.id);
                }
            }
            rest = &rest[frame.consumed..];
        }
        assert!(rest.is_empty() && replies.is_flushed() && replies.large.is_empty());
        ids
    }

    #[test]
    fn large_replies_leave_one_after_the_other_with_small_ones_in_between() {
        for step in [1, 7, 1000] {
            let mut replies = LinkReplies::default();
            put(&mut replies, 1, 5);
            for id in [10, 11, 12] {
                put(&mut replies, id, 50);
            }
            for id in [2, 3] {
                put(&mut replies, id, 5);
            }
            assert_eq!(send_all(&mut replies, step), [1, 2, 3, 10, 11, 12]);
        }
    }

    #[test]
    fn a_bulk_reply_leaves_part_by_part_when_it_is_told_to() {
        let mut replies = LinkReplies::default();
        put(&mut replies, 10, 10 * BULK_PARTS);
        put(&mut replies, 1, 5);
        let small = replies.output(&LIMITS).0.len();
        replies.sent(small);
        assert!(replies.is_flushed() && replies.output(&LIMITS).0.is_empty());
        for _ in 0..BULK_PARTS {
            assert!(replies.has_bulk(&LIMITS) && replies.output(&LIMITS).0.is_empty());
            replies.let_bulk();
            assert!(!replies.has_bulk(&LIMITS), "it need not be let twice");
            let part = replies.output(&LIMITS).0.len();
            replies.sent(part);
            replies.part_taken();
        }
        assert!(!replies.has_bulk(&LIMITS) && replies.output(&LIMITS).0.is_empty());
        put(&mut replies, 11, 10 * BULK_PARTS - 1);
        assert!(!replies.output(&LIMITS).0.is_empty(), "this one is large, and not bulk");
    }

    #[test]
    fn the_rest_of_a_large_reply_is_dropped_and_the_next_one_follows() {
        let mut replies = LinkReplies::default();
        for id in [10, 11] {
            put(&mut replies, id, 50);
        }
        let part = replies.output(&LIMITS).0.len();
        replies.drop_rest(11);
        assert_eq!(replies.large.len(), 2, "it is not under way");
        replies.sent(1);
        replies.drop_rest(10);
        assert_eq!(replies.output(&LIMITS).0.len(), part - 1, "a part that was begun is sent whole");
        replies.sent(part - 1);
        replies.drop_rest(10);
        replies.part_taken();
        assert_eq!(send_all(&mut replies, 7), [11]);
    }

    #[test]
    fn few_parts_are_ahead_of_the_proxy_and_small_replies_pass_them() {
        for bytes in [100, 10 * BULK_PARTS] {
            let mut replies = LinkReplies::default();
            put(&mut replies, 10, bytes);
            let mut parts = 0;
            replies.let_bulk();
            while let (part @ [_, ..], true) = replies.output(&LIMITS) {
                parts += 1;
                let part = part.len();
                replies.sent(part);
                replies.let_bulk();
            }
            assert_eq!(parts, LIMITS.parts_ahead);
            assert!(replies.is_flushed());
            put(&mut replies, 1, 5);
            let small = replies.output(&LIMITS).0.len();
            assert_ne!(small, 0);
            replies.sent(small);
            assert!(replies.output(&LIMITS).0.is_empty());
            replies.part_taken();
            assert!(!replies.output(&LIMITS).0.is_empty());
        }
    }

    #[test]
    fn room_is_for_one_large_reply_and_some_small_ones() {
        let mut replies = LinkReplies::default();
        assert_eq!(replies.room(&LIMITS), usize::MAX);
        replies.reserve(50, &LIMITS);
        assert_eq!(replies.room(&LIMITS), 10, "another large one must wait");
        put(&mut replies, 1, 50);
        replies.end_turn();
        assert_eq!(replies.room(&LIMITS), 10, "it is under way");
        for id in 2..12 {
            put(&mut replies, id, 10);
        }
        assert_eq!(replies.room(&LIMITS), 0);
        send_all(&mut replies, 1000);
        assert_eq!(replies.room(&LIMITS), usize::MAX);
        replies.reserve(10, &LIMITS);
        (0..9).for_each(|_| replies.reserve(10, &LIMITS));
        assert_eq!(replies.room(&LIMITS), 0, "what is executed in this turn counts");
    }

    #[test]
    fn a_parked_read_goes_on_when_its_reply_has_room() {
        let mut replies = LinkReplies::default();
        put(&mut replies, 1, 50);
        for (id, bytes) in [(2, 50), (3, 5), (4, 50)] {
            assert!(replies.park(parked(id, bytes), &LIMITS));
        }
        assert_eq!(replies.take_parked(usize::MAX, &LIMITS), Some(parked(3, 5)));
        assert_eq!(replies.take_parked(usize::MAX, &LIMITS), None, "a large reply is under way");
        send_all(&mut replies, 8);
        assert_eq!(replies.take_parked(10, &LIMITS), None, "the worker has no time for it");
        assert_eq!(replies.take_parked(usize::MAX, &LIMITS), Some(parked(2, 50)));
        replies.reserve(50, &LIMITS);
        assert_eq!(replies.take_parked(usize::MAX, &LIMITS), None);
        replies.end_turn();
        assert_eq!(replies.take_parked(usize::MAX, &LIMITS), Some(parked(4, 50)));
        assert!(!replies.has_parked());
    }

    #[test]
    fn many_parked_reads_leave_room_for_the_shortest_replies_and_for_a_large_one() {
        let (mut replies, limits) = (LinkReplies::default(), &Limits::USUAL);
        for (id, bytes) in (0..1000).map(|id| (id, 60_000)).chain([(1000, 4 << 20), (1001, 5)]) {
            assert!(replies.park(parked(id, bytes), limits));
        }
        for expected in [&[1000, 1001, 0, 1, 2, 3, 4][..], &[5, 6, 7, 8, 9]] {
            let mut taken = Vec::new();
            while let Some(ParkedRead { id, reply_bytes, .. }) = replies.take_parked(usize::MAX, limits) {
                replies.put(&Reply { id, status: Status::Done(&vec![0; reply_bytes]) }, limits);
                taken.push(id);
            }
            assert_eq!(taken, expected);
            assert_eq!([2000, 999].map(|id| replies.room_for(id, limits)), [1 << 10, 64 << 10]);
            let buffer_bytes = replies.output(limits).0.len();
            replies.sent(buffer_bytes);
        }
    }

    #[test]
    fn a_write_is_to_be_sent_again_while_the_link_holds_too_many_large_replies() {
        let (mut replies, piece) = (LinkReplies::default(), Bytes::from(vec![0; 1 << 20]));
        replies.put_large(LargeReply::new(1, vec![piece; LARGE_BYTES_MAX >> 20]));
        put(&mut replies, 2, 50);
        let frame = frame::next(&replies.small, Channel::Requests).unwrap().unwrap();
        assert_eq!(Reply::decode(frame.body).unwrap(), Reply { id: 2, status: Status::Retry });
        replies.drop_rest(1);
        put(&mut replies, 3, 50);
        assert_eq!(replies.delayed(), [Working::Request(3)]);
    }

    #[test]
    fn reads_with_large_replies_leave_most_of_the_credit_to_others() {
        let mut replies = LinkReplies::default();
        for id in 0..PARKED_LARGE_MAX as u64 {
            assert!(replies.park(parked(id, 50), &LIMITS));
        }
        assert!(!replies.park(parked(5000, 50), &LIMITS));
        assert!(replies.park(parked(5001, 5), &LIMITS));
    }
}
