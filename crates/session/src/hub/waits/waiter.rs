//! The state of one blocking command: what the leaders have reported about its keys, and what its claims have returned.

use crate::commands::blocking::{Goal, Timeout, Wait};
use crate::commands::server::write_disks;
use crate::hub::Caller;
use core::ops::Range;
use ringfort_ordered::OrderedSet;
use ringfort_resp::reply::{self, Item, Scalar};
use ringfort_resp::{ErrorClass, Protocol, ReplyWriter};
use ringfort_ring::PartitionCount;
use ringfort_wire::hub::{HubEvent, WAIT_ENTRY_BYTES};

/// Timeouts are rounded up to a multiple of this, so that many share one turn and its frames, µs.
const GRAIN_US: u64 = 10_000;
/// Bytes of entries at which no further stream is read for the same reply.
const ENTRIES_BYTES_MAX: usize = 48 << 20;

/// Pause before a key is claimed again after `TRYAGAIN`, µs. A slot that is stuck refuses each claim at once.
const RETRY_US: u64 = 100_000;

/// Why a key is worth claiming. The smallest offer is claimed first; ties go to the earlier key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Offer {
    /// Reading the stream will fail. It goes first, so that no other stream delivers entries.
    Fault,
    /// The key had data when the command arrived. Streams also use this for later data.
    Found,
    /// The key received data later; holds the event's serial. As in Redis, the key that was filled first is served.
    Filled(u64),
}

/// A waiter's state for one of its keys.
#[derive(Debug, Default)]
pub(super) struct WaitEntry {
    pub(super) partition: u16,
    /// Whether the entry has been sent to the leader of the followed term.
    pub(super) is_entered: bool,
    /// Whether any leader has answered.
    pub(super) is_known: bool,
    /// Whether the last word of the followed leader is that the key has nothing for this waiter.
    pub(super) is_empty: bool,
    /// The error of the last claim, while the key may still have something.
    refusal: Option<Box<[u8]>>,
    /// Whether the entry's claim is over without a result, and the leader has yet to get the `Pass`.
    pub(super) passes: bool,
    offer: Option<Offer>,
    /// Whether a pop of this key is in flight, also an overdue one. A second would take the element behind the first's.
    is_popping: bool,
    /// The key is not claimed before this time, µs.
    retry_us: u64,
    followers: u16,
}

#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) number: u64,
    pub(super) caller: Caller,
    pub(super) wait: Wait,
    pub(super) entries: Vec<WaitEntry>,
    /// Bytes counted towards the hub's limit on wait entries.
    pub(super) bytes: usize,
    pub(super) since_us: u64,
    pub(super) end_us: u64,
    pub(super) timer_us: u64,
    /// Whether the first attempt found nothing, so that the client shows as blocked.
    pub(super) is_settled: bool,
    /// Whether a claim has been answered with nil.
    has_found_nothing: bool,
    /// The id of the claim in flight, and the time until which the waiter waits for it, µs.
    pub(super) claim: Option<(u64, u64)>,
    /// Number of consecutive probes for a redirection. The next may be sent at `probe_us`.
    pub(super) probes: u64,
    pub(super) probe_us: u64,
    reply: Option<Vec<u8>>,
    /// The encoded replies of the streams that had entries. `streams` counts them, and `next` is the position after the
    /// last one read.
    stream_entries: Vec<u8>,
    streams: usize,
    next: usize,
}

impl Waiter {
    pub(super) fn new(
        number: u64,
        caller: Caller,
        wait: Wait,
        partitions: PartitionCount,
        now_us: u64,
    ) -> Self {
        let entries = wait
            .slots
            .iter()
            .map(|slot| WaitEntry { partition: partitions.of(*slot).0, ..WaitEntry::default() });
        let end_us = match wait.timeout {
            Timeout::AtOnce => Some(now_us),
            Timeout::Ms(ms) => {
                now_us.saturating_add(ms.saturating_mul(1000)).checked_next_multiple_of(GRAIN_US)
            }
            Timeout::Never => None,
        };
        Self {
            number,
            caller,
            entries: entries.collect(),
            bytes: wait.args_bytes() + wait.slots.len() * (WAIT_ENTRY_BYTES + wait.group().len()),
            wait,
            since_us: now_us,
            end_us: end_us.unwrap_or(u64::MAX),
            timer_us: 0,
            is_settled: false,
            has_found_nothing: false,
            claim: None,
            probes: 0,
            probe_us: 0,
            reply: None,
            stream_entries: Vec::new(),
            streams: 0,
            next: 0,
        }
    }

    /// Applies a leader's event for the key at `position`. `serial` increases with each event, and orders the offers.
    pub(super) fn receive(&mut self, position: usize, event: &HubEvent<'_>, serial: u64, now_us: u64) {
        let Some(entry) = self.entries.get_mut(position) else { return };
        let (is_first, is_of_streams) =
            (!core::mem::replace(&mut entry.is_known, true), self.wait.is_of_streams());
        if let HubEvent::Entered { is_offered, .. } = *event {
            entry.is_empty = !is_offered;
            entry.refusal.take_if(|_| !is_offered);
        }
        match *event {
            HubEvent::Held { followers, .. } => entry.followers = entry.followers.max(followers),
            HubEvent::Entered { is_offered, is_faulty, after, .. } if is_first => {
                // Pin the stream id that the first leader resolved, so that a later leader does not resolve `$` again
                // and skip entries.
                self.wait.fix_after(position, after);
                // XREADGROUP creates its consumer also where there is nothing to read.
                let is_tried = is_offered || matches!(self.wait.goal, Goal::ReadGroup { .. });
                entry.offer =
                    is_tried.then_some(if is_faulty && is_of_streams { Offer::Fault } else { Offer::Found });
            }
            // An offer that arrives after the timeout is ignored, unless it is a new leader's first word.
            HubEvent::Offer { .. } if now_us >= self.end_us => {}
            HubEvent::Entered { is_offered: true, .. } | HubEvent::Offer { .. } => {
                entry.is_empty = false;
                entry.offer.get_or_insert(if is_of_streams { Offer::Found } else { Offer::Filled(serial) });
            }
            _ => {}
        }
    }

    /// Marks the wait entries in these partitions as unregistered. Returns whether there were any.
    pub(super) fn lose_entries(&mut self, partitions: &OrderedSet<u16>) -> bool {
        let mut has_one = false;
        for entry in self.entries.iter_mut().filter(|entry| partitions.contains(&entry.partition)) {
            (entry.is_entered, entry.is_empty, has_one) = (false, false, true);
            // Keep a stream's offer: the reply must not omit a stream that had entries.
            entry.offer = entry.offer.filter(|_| self.wait.is_of_streams());
        }
        has_one
    }

    /// The position of the key to claim next.
    pub(super) fn choice(&self, now_us: u64) -> Option<usize> {
        let unread = self.entries.iter().enumerate().skip(self.next);
        let due = unread.filter(|(_, entry)| entry.retry_us <= now_us && !entry.is_popping);
        let offers = due.filter_map(|(i, entry)| Some((entry.offer?, i)));
        offers.min().map(|(_, i)| i).filter(|_| self.stream_entries.len() < ENTRIES_BYTES_MAX)
    }

    /// The time at which the wait ends, or at which a refused claim is made again before that.
    pub(super) fn next_timer_us(&self, now_us: u64) -> u64 {
        self.entries.iter().map(|entry| entry.retry_us).filter(|us| now_us < *us).fold(self.end_us, u64::min)
    }

    /// Whether the next claim is a distributed transaction: that of a move between slots or an atomic XREAD, or the first of an XREADGROUP
    /// over several slots, which must check all its streams before it delivers from any.
    pub(super) fn is_claim_distributed(&self) -> bool {
        self.wait.is_distributed
            && (matches!(self.wait.goal, Goal::Move | Goal::Read) || !self.has_found_nothing)
    }

    /// Uses an offer, and returns the keys of its claim. Streams of one slot are read in one step.
    pub(super) fn use_offer(&mut self, position: usize) -> Range<usize> {
        let slots = &self.wait.slots;
        let is_whole = self.is_claim_distributed()
            || self.wait.is_of_streams() && slots.iter().all(|slot| *slot == slots[0]);
        let keys = if is_whole { 0..slots.len() } else { position..position + 1 };
        for entry in &mut self.entries[keys.clone()] {
            entry.offer = None;
            entry.refusal = None;
        }
        self.entries[keys.start].is_popping = matches!(self.wait.goal, Goal::Pop(_));
        keys
    }

    /// Ends the claim `id` of the key at `position`, and returns whether the waiter still wants its reply.
    ///
    /// An overdue pop is wanted, because later elements would overtake one that is put back. An overdue lock is not,
    /// because its lease may be over.
    pub(super) fn end_claim(&mut self, id: u64, position: usize) -> bool {
        let is_awaited = self.claim.take_if(|claim| claim.0 == id).is_some();
        let is_pop = core::mem::take(&mut self.entries[position].is_popping);
        is_awaited || is_pop
    }

    pub(super) fn pass(&mut self, keys: Range<usize>) {
        self.entries[keys].iter_mut().for_each(|entry| entry.passes = true);
    }

    /// Handles the reply to the claim of these keys.
    pub(super) fn claimed(&mut self, keys: Range<usize>, answer: Vec<u8>, now_us: u64) {
        let is_of_group = matches!(self.wait.goal, Goal::ReadGroup { .. });
        let is_refused = match ErrorClass::of(&answer) {
            Some(ErrorClass::TryAgain) => true,
            Some(ErrorClass::ClusterDown) => !is_of_group,
            _ => false,
        };
        match reply::item(&answer, 0).ok().flatten() {
            // Another client was faster. Keep waiting.
            Some((Item::Scalar(Scalar::Null), _)) => {
                self.has_found_nothing = true;
                self.entries[keys.clone()].iter_mut().for_each(|entry| entry.is_empty = true);
                self.pass(keys);
            }
            // The claim was not executed, which a blocking command can wait out. Other keys may be claimed meanwhile.
            _ if is_refused && self.wait.timeout != Timeout::AtOnce => {
                // No retry follows the timeout: two keys that refuse slowly would take turns for ever.
                let offer = (now_us < self.end_us).then_some(Offer::Found);
                self.entries[keys.start].refusal = Some(answer.into());
                for entry in &mut self.entries[keys] {
                    (entry.offer, entry.retry_us) = (offer, now_us + RETRY_US);
                }
            }
            Some((Item::Array(count) | Item::Map(count), start)) if self.wait.is_of_streams() => {
                self.stream_entries.extend_from_slice(&answer[start..]);
                (self.streams, self.next) = (self.streams + count, keys.end);
            }
            // Entries that the group has already delivered must reach the consumer. Its next call gets the error.
            _ if is_of_group && self.has_stream_entries() => self.reply = Some(self.last_reply()),
            _ => self.reply = Some(answer),
        }
    }

    /// Ends the wait with a redirection, because another node leads the partition. WAIT replies with its count instead.
    pub(super) fn send_away(&mut self, error: Vec<u8>) {
        let is_counting = matches!(self.wait.goal, Goal::Followers { .. });
        let reply = if is_counting { self.last_reply() } else { error };
        // An overdue pop may have just brought an element, which would be lost.
        self.reply.get_or_insert(reply);
    }

    pub(super) fn has_stream_entries(&self) -> bool {
        self.streams != 0
    }

    /// Whether a claim is in flight and not overdue, or has brought something for the client.
    pub(super) fn has_claimed(&self, now_us: u64) -> bool {
        self.claim.is_some_and(|(_, until_us)| now_us < until_us)
            || self.reply.is_some()
            || self.has_stream_entries()
    }

    /// Takes the reply if the waiter has what it was waiting for.
    pub(super) fn take_reply(&mut self) -> Option<Vec<u8>> {
        let is_served = match self.wait.goal {
            Goal::Followers { wanted, .. } => self.entries.iter().all(|entry| wanted <= entry.followers),
            Goal::Sync => self.is_synced(),
            _ => self.next == self.entries.len(),
        };
        self.reply.take().or_else(|| is_served.then(|| self.last_reply()))
    }

    fn is_synced(&self) -> bool {
        self.entries.iter().all(|entry| entry.followers != 0)
    }

    /// Whether a pop is in flight, also an overdue one.
    pub(super) fn is_popping(&self) -> bool {
        self.entries.iter().any(|entry| entry.is_popping)
    }

    /// The error of a claim that was refused, so that its key may have more than the reply would show.
    pub(super) fn refusal(&self) -> Option<&[u8]> {
        self.entries.iter().find_map(|entry| entry.refusal.as_deref())
    }

    /// Builds the reply from what has been collected so far: WAIT's count, the stream entries, a refusal, or null.
    pub(super) fn last_reply(&self) -> Vec<u8> {
        // Entries that a group has delivered must reach the consumer, even if another stream was not read.
        if let Some(refusal) =
            self.refusal().filter(|_| self.wait.goal == Goal::Read || !self.has_stream_entries())
        {
            return refusal.to_vec();
        }
        let mut reply = Vec::new();
        let mut writer = ReplyWriter::new(&mut reply, self.wait.protocol);
        match (self.wait.goal, self.wait.protocol) {
            (Goal::Followers { sure, .. }, _) => {
                let fewest = self.entries.iter().map(|entry| entry.followers).min();
                writer.integer(fewest.unwrap_or(0).max(sure).into());
            }
            (Goal::Disks(disks), _) => write_disks(disks, &mut writer),
            (Goal::Sync, _) => write_disks([self.is_synced().into(), 0], &mut writer),
            (Goal::Lock, _) => writer.null(),
            _ if !self.has_stream_entries() => writer.null_array(),
            (_, Protocol::Resp2) => writer.array(self.streams),
            (_, Protocol::Resp3) => writer.map(self.streams),
        }
        reply.extend_from_slice(&self.stream_entries);
        reply
    }
}
