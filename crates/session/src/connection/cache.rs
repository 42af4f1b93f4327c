//! The session's part of client-side caching: it records which keys the client reads, and orders invalidations among
//! the replies.
//!
//! An invalidation is sent at once. It may overtake the reply to a read of its key, and the client would then cache a
//! stale value for ever. So it is *owed* again, and repeated after the replies that were in flight.

use crate::commands::tracking::TrackingOptions;
use crate::connection::Connection;
use crate::multi::transaction::Transaction;
use crate::replies::ReplyQueue;
use crate::{Args, Ticket};
use core::mem::{replace, take};
use ringfort_ordered::OrderedMap;
use ringfort_resp::{Command, CommandSpec};
use ringfort_ring::Slot;
use ringfort_wire::frame::{Reader, put_bytes};
use ringfort_wire::hub::key_hash;

/// Number of buckets into which reads in flight are grouped by key hash.
const BUCKETS: usize = 32;
/// Most keys whose invalidations wait to be repeated; the next constant limits their bytes. Beyond either, the client's
/// whole cache is invalidated instead.
const OWED_MAX: usize = 1024;
const OWED_BYTES_MAX: usize = 128 << 10;

type Owed = OrderedMap<Option<Box<[u8]>>, u64>;

#[derive(Debug, Default)]
pub(crate) struct Cache {
    pub(crate) tracking: Option<Box<Tracking>>,
    /// Increases when the client's earlier reads no longer need invalidating: after a full invalidation, or when
    /// tracking stops.
    generation: u64,
    /// Whether the hub has yet to take keys from this session, or to learn that tracking is off.
    pub(crate) has_hub_updates: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Tracking {
    pub(crate) options: TrackingOptions,
    /// Whether CLIENT CACHING applies to the next command.
    pub(crate) is_excepted: bool,
    /// The keys that the open transaction will read at EXEC.
    queued: ReadKeys,
    /// The keys that the hub has yet to take.
    read: ReadKeys,
    /// For each bucket, the ticket after that of its latest read.
    read_ends: [u64; BUCKETS],
    /// The ticket after that of the latest script that must report the undeclared keys that it reads.
    scripts_end: u64,
    /// Invalidations to repeat, by key (`None` for all keys). Each has the ticket before which replies may be stale.
    owed: Owed,
    owed_bytes: usize,
    /// The first ticket that was not in the output when the owed invalidations were last sent.
    repeated_at: u64,
}

/// Keys that a client reads. Each is stored as its slot (2 bytes), then the key with a length prefix.
#[derive(Debug, Default)]
pub(crate) struct ReadKeys(Vec<u8>);

impl ReadKeys {
    fn push(&mut self, slot: Slot, key: &[u8]) {
        self.0.extend_from_slice(&slot.0.to_le_bytes());
        put_bytes(&mut self.0, key);
    }

    /// Iterates over the keys, each with its slot in the database from which it is read.
    pub(crate) fn with_slots(&self) -> impl Iterator<Item = (Slot, &[u8])> {
        let mut r = Reader::new(&self.0, "keys");
        core::iter::from_fn(move || Some((Slot(r.u16().ok()?), r.bytes().ok()?)))
    }
}

fn bucket(key: &[u8]) -> usize {
    key_hash(key) as usize % BUCKETS
}

impl Tracking {
    /// Schedules an invalidation to be repeated, if a read that it may concern is still in flight.
    fn owe(&mut self, key: Option<&[u8]>, first_ticket: u64) {
        let last_end = self.read_ends.iter().copied().max().unwrap_or(0);
        let end = key.map_or(last_end, |key| self.read_ends[bucket(key)]);
        if end <= first_ticket {
            return;
        }
        if self.owed.is_empty() {
            self.repeated_at = first_ticket;
        }
        if self.owed.insert(key.map(Box::from), end).is_none() {
            self.owed_bytes += key.map_or(0, <[u8]>::len);
        }
        if OWED_MAX < self.owed.len() || OWED_BYTES_MAX < self.owed_bytes {
            (self.owed, self.owed_bytes) = ([(None, last_end)].into(), 0);
        }
    }
}

impl Connection {
    #[inline]
    pub(crate) fn is_tracking(&self) -> bool {
        self.cache.tracking.is_some()
    }

    /// Whether the script with this ticket must report the undeclared keys that it reads.
    #[inline]
    pub(crate) fn tracks_script(&self, ticket: Ticket) -> bool {
        self.cache.tracking.as_ref().is_some_and(|tracking| ticket.0 < tracking.scripts_end)
    }

    pub(crate) fn stop_tracking(&mut self) {
        if self.is_tracking() {
            self.cache =
                Cache { tracking: None, generation: self.cache.generation + 1, has_hub_updates: true };
            self.record.set_tracking(None, false);
        }
    }

    /// Records the keys that a command reads, before it is queued or gets `ticket`. `spec` is `None` if the command is
    /// refused.
    pub(crate) fn record_reads(
        &mut self,
        spec: Option<&CommandSpec>,
        args: Args<'_>,
        multi: Option<&Transaction>,
        ticket: u64,
    ) {
        let Some(tracking) = self.cache.tracking.as_deref_mut() else { return };
        let Tracking { options, is_excepted, queued, read, read_ends, scripts_end, .. } = tracking;
        let is_in_multi = multi.is_some();
        let is_wanted = if *is_excepted { !options.is_opt_out } else { !options.is_opt_in };
        if !is_in_multi {
            queued.0.clear();
        }
        let Some(spec) = spec else { return *is_excepted &= is_in_multi };
        // CLIENT CACHING applies to the next command, or to the whole of the next transaction.
        *is_excepted = match spec.command {
            Command::Client if spec.short_name() == "caching" => {
                *is_excepted || options.check_caching(args.get(2)).is_ok()
            }
            Command::Client | Command::Multi => *is_excepted,
            Command::Exec | Command::Discard => false,
            _ => *is_excepted && is_in_multi,
        };
        if is_wanted && (spec.flags.contains(&"readonly") || spec.command.is_script()) {
            args.keys(spec).for_each(|key| queued.push(self.tags.slot_in(args.database, key), key));
        }
        if options.is_broadcast
            && (spec.command.is_script()
                || spec.command == Command::Exec && multi.is_some_and(Transaction::has_scripts))
        {
            // The prefixes cover whatever a script reads, but an invalidation of any key may overtake its reply.
            read_ends.fill(ticket + 1);
        } else if is_wanted && spec.command.is_script() {
            *scripts_end = ticket + 1;
        }
        // A transaction's keys are read at EXEC, so they are tracked under its ticket.
        if !queued.0.is_empty() && (!is_in_multi || spec.command == Command::Exec) {
            for (_, key) in queued.with_slots() {
                read_ends[bucket(key)] = ticket + 1;
            }
            read.0.append(&mut take(queued).0);
            self.cache.has_hub_updates = true;
        }
    }
}

impl Cache {
    /// Takes the keys that are about to be read. Returns `None` if there is nothing to report to the hub.
    pub(crate) fn take_tracked(&mut self) -> Option<ReadKeys> {
        let Self { tracking, has_hub_updates, .. } = self;
        take(has_hub_updates)
            .then(|| tracking.as_mut().map_or_else(ReadKeys::default, |tracking| take(&mut tracking.read)))
    }

    /// Records a key that the unanswered script with this ticket has reported, for the hub to take. With `None` the whole
    /// cache is invalidated after the reply.
    pub(crate) fn record_script_read(
        &mut self,
        ticket: Ticket,
        read: Option<(Slot, &[u8])>,
        replies: &ReplyQueue,
    ) {
        let Self { tracking: Some(tracking), has_hub_updates, .. } = self else {
            return;
        };
        let end = &mut tracking.read_ends[read.map_or(0, |(_, key)| bucket(key))];
        *end = (ticket.0 + 1).max(*end);
        let Some((slot, key)) = read else { return self.invalidate_later(None, replies) };
        tracking.read.push(slot, key);
        *has_hub_updates = true;
    }

    #[inline]
    pub(crate) fn options(&self) -> Option<&TrackingOptions> {
        self.tracking.as_ref().map(|tracking| &tracking.options)
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    /// Schedules an invalidation of one key, or of all for `None`, to follow the reads in flight.
    pub(crate) fn invalidate_later(&mut self, key: Option<&[u8]>, replies: &ReplyQueue) {
        if let Some(tracking) = &mut self.tracking {
            tracking.owe(key, replies.first_ticket().0);
        }
    }

    /// Records that keys, or all for `None`, have been invalidated. Returns whether any invalidations are owed.
    pub(crate) fn note_invalidation(&mut self, keys: Option<&[&[u8]]>, replies: &ReplyQueue) -> bool {
        match keys {
            Some(keys) => keys.iter().for_each(|key| self.invalidate_later(Some(key), replies)),
            None => {
                self.invalidate_later(None, replies);
                self.generation += 1;
            }
        }
        self.has_owed()
    }

    pub(crate) fn has_owed(&self) -> bool {
        self.tracking.as_ref().is_some_and(|tracking| !tracking.owed.is_empty())
    }

    /// Returns all owed invalidations if replies have reached the output since the last time. Keeps those whose reads are not
    /// all answered yet.
    pub(crate) fn take_owed(&mut self, replies: &ReplyQueue) -> Option<Owed> {
        let (tracking, first) = (self.tracking.as_mut()?, replies.first_ticket().0);
        if replace(&mut tracking.repeated_at, first) == first || tracking.owed.is_empty() {
            return None;
        }
        let owed = tracking.owed.clone();
        tracking.owed.retain(|_, end| first < *end);
        tracking.owed_bytes = tracking.owed.keys().flatten().map(|key| key.len()).sum();
        Some(owed)
    }
}
