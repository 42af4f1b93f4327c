//! Keeps a proxy's writes out of the log until its link has room for their replies.
//!
//! A write in the log can wait for its link only by [pausing its partition](crate::shard::backpressure), for all clients.
//! Here it delays only the later writes of its own lane.
//!
//! A session executes nothing behind an unacknowledged large reply. So each partition with writes in flight that may return
//! data has one *reservation*, for the largest of them. It counts with the size of that write's keys, or with the size of
//! the link's recent replies if that is more, because a script can return what no key holds.
//!
//! A write that needs a reservation also waits while a long command has stalled its partition. Its reservation would expire
//! there, and the replies of many such partitions could then come at once.
//!
//! # Invariants
//! - The writes of a partition leave in the order of their arrival. Partitions that are not stalled leave in the order of
//!   their first writes.
//! - A link without replies and reservations has room, and every reservation expires.

use crate::shard::limits::Limits;
use crate::worker::ports::PortTable;
use ringfort_ordered::OrderedMap;
use ringfort_wire::GroupId;
use ringfort_wire::entry::OpKind;
use ringfort_wire::request::CREDIT_BYTES;
use std::collections::VecDeque;

/// Writes wait at this multiple of `reply_room_bytes`, 128 MiB by default: half of what pauses a partition.
const ADMITTED_ROOMS: usize = 16;
/// A `Try` waits at this multiple, 192 MiB. Admitted writes stay below it, and one more answer pauses no partition.
const TRY_ROOMS: usize = 24;
/// A `Try` whose answer the proxy mostly has waits at this multiple, 256 MiB, which the answers to the others do not reach.
const REPEATED_TRY_ROOMS: usize = 32;
/// At this multiple on all links of a worker, 384 MiB, each link waits at `reply_room_bytes` already.
const WORKER_ROOMS: usize = 48;
/// The replies of a new link are expected to have this multiple, so it starts with eight partitions at a time.
const FIRST_REPLY_ROOMS: usize = 2;
/// The expected size is divided by this after each 100 ms in which writes have ended, unless a reply of that size is waiting.
const DECAY_DIVISOR: usize = 4;
/// Checks, 100 ms apart, after which a reservation expires. An endless script or a partition without a majority must not
/// delay the other partitions for long.
const RESERVED_CHECKS_MAX: u8 = 10;

/// A write or skip that is not in the log yet.
#[derive(Debug)]
pub(in crate::worker) struct DelayedWrite {
    pub(in crate::worker) id: u64,
    pub(in crate::worker) kind: OpKind,
    pub(in crate::worker) session: u64,
    pub(in crate::worker) seq: u64,
    pub(in crate::worker) acked: u64,
    pub(in crate::worker) body: Vec<u8>,
}

#[derive(Debug, Default)]
struct Reservation {
    /// The batch of the partition's last write that may return data.
    batch: u64,
    key_bytes: usize,
    /// How often the proxy has sent the writes again while they were delayed.
    further_copies: usize,
    checks: u8,
}

/// The delayed writes and the reservations of one link.
#[derive(Debug, Default)]
pub(in crate::worker) struct WriteAdmission {
    delayed: VecDeque<(GroupId, Vec<DelayedWrite>)>,
    delayed_bytes: usize,
    reservations: OrderedMap<GroupId, Reservation>,
    /// A decaying maximum of the sizes of replies to writes; `None` on a new link.
    recent_bytes: Option<usize>,
    /// The largest reply since `recent_bytes` last decayed. It does not decay below that.
    largest_bytes: usize,
    /// Whether a reservation has ended since the last check.
    has_ended: bool,
}

impl PortTable {
    /// Whether a link's next write that may return data can be proposed.
    pub(in crate::worker) fn admits_writes(&self, link: u64) -> bool {
        self.expects_less_than(link, ADMITTED_ROOMS)
    }

    /// Whether the answer to a link's next `Try` leaves the room that the writes in the log need.
    pub(in crate::worker) fn admits_try(&self, link: u64, is_repeated: bool) -> bool {
        self.links.get(link).is_none_or(|state| !state.replies.has_large())
            || self.expects_less_than(link, if is_repeated { REPEATED_TRY_ROOMS } else { TRY_ROOMS })
    }

    fn expects_less_than(&self, link: u64, rooms: usize) -> bool {
        let own = self.links.get(link).map_or(0, |state| state.replies.expected_bytes(&self.limits));
        let all =
            || self.links.values().map(|state| state.replies.expected_bytes(&self.limits)).sum::<usize>();
        let room_bytes = self.limits.reply_room_bytes;
        // A link that expects little never waits, or slow proxies would delay the clients of the others.
        own < room_bytes || own / rooms < room_bytes && all() / WORKER_ROOMS < room_bytes
    }
}

impl WriteAdmission {
    /// The expected size of the replies to the writes in flight.
    pub(in crate::worker) fn reserved_bytes(&self, limits: &Limits) -> usize {
        let recent = self.recent_bytes(limits);
        self.reservations
            .values()
            .map(|reservation| reservation.key_bytes.max(recent) * (1 + reservation.further_copies))
            .sum()
    }

    /// Whether a write whose keys hold `key_bytes` needs a reservation.
    pub(in crate::worker) fn expects_large_reply(&self, key_bytes: usize, limits: &Limits) -> bool {
        key_bytes.max(self.recent_bytes(limits)) > limits.large_reply_bytes
    }

    /// Reserves room for the reply to a write in `batch`, whose keys hold `key_bytes`, unless it is expected to be small.
    pub(in crate::worker) fn reserve(
        &mut self,
        group: GroupId,
        batch: u64,
        key_bytes: usize,
        limits: &Limits,
    ) {
        if self.expects_large_reply(key_bytes, limits) {
            let reservation = self.reservations.entry(group).or_default();
            reservation.batch = batch;
            reservation.key_bytes = reservation.key_bytes.max(key_bytes);
        }
    }

    /// Ends the reservations that have expired, or whose batch is done.
    pub(in crate::worker) fn end_reservations(&mut self, is_done: impl Fn(GroupId, u64) -> bool) {
        let before = self.reservations.len();
        self.reservations.retain(|group, reservation| {
            reservation.checks < RESERVED_CHECKS_MAX && !is_done(*group, reservation.batch)
        });
        self.has_ended |= self.reservations.len() < before;
    }

    /// Records the size of a large reply to a write.
    pub(in crate::worker) fn record_reply(&mut self, bytes: usize, limits: &Limits) {
        self.recent_bytes = Some(self.recent_bytes(limits).max(bytes));
        self.largest_bytes = self.largest_bytes.max(bytes);
    }

    /// Lets 100 ms pass, after which `queued_bytes` of large replies wait on the link.
    pub(in crate::worker) fn check(&mut self, queued_bytes: usize, limits: &Limits) {
        for reservation in self.reservations.values_mut() {
            reservation.checks = reservation.checks.saturating_add(1);
        }
        let recent = self.recent_bytes(limits);
        if std::mem::take(&mut self.has_ended) && queued_bytes < recent {
            self.recent_bytes = Some((recent / DECAY_DIVISOR).max(std::mem::take(&mut self.largest_bytes)));
        }
    }

    #[inline]
    pub(in crate::worker) fn has_delayed(&self) -> bool {
        !self.delayed.is_empty()
    }

    /// The groups that have delayed writes.
    pub(in crate::worker) fn delayed_groups(&self) -> impl Iterator<Item = GroupId> {
        self.delayed.iter().map(|(group, _)| *group)
    }

    /// The id of the first delayed write of each group.
    pub(in crate::worker) fn first_delayed(&self) -> impl Iterator<Item = u64> {
        self.delayed.iter().filter_map(|(_, writes)| Some(writes.first()?.id))
    }

    /// Keeps a write for later. Returns `false` if the proxy has exceeded its credit.
    pub(in crate::worker) fn delay(&mut self, group: GroupId, write: DelayedWrite) -> bool {
        if self.delayed_bytes > CREDIT_BYTES {
            return false;
        }
        self.delayed_bytes += write.body.len();
        match self.delayed.iter_mut().find(|(other, _)| *other == group) {
            Some((_, writes)) => writes.push(write),
            None => self.delayed.push_back((group, vec![write])),
        }
        true
    }

    /// Takes the writes of the group that has waited longest and is not stalled, up to where the proxy began to send them again.
    pub(in crate::worker) fn take_delayed(
        &mut self,
        is_stalled: impl Fn(GroupId) -> bool,
    ) -> Option<(GroupId, Vec<DelayedWrite>)> {
        let position = self.delayed_groups().position(|group| !is_stalled(group))?;
        let (group, mut writes) = self.delayed.remove(position)?;
        // Each copy of a write gets the whole reply, so the next copies need room of their own.
        if let Some(last) = writes.windows(2).position(|pair| pair[1].seq <= pair[0].seq) {
            self.delayed.insert(position, (group, writes.split_off(last + 1)));
            self.reservations.entry(group).or_default().further_copies += 1;
        }
        self.delayed_bytes -= writes.iter().map(|write| write.body.len()).sum::<usize>();
        Some((group, writes))
    }

    fn recent_bytes(&self, limits: &Limits) -> usize {
        let first = limits.reply_room_bytes.saturating_mul(FIRST_REPLY_ROOMS);
        self.recent_bytes.unwrap_or(first).min(ringfort_store::REPLY_BYTES_MAX)
    }
}
