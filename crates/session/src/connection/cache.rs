//! The session's part of client-side caching: it records which keys the client reads, and orders invalidations among
//! the replies.
//!
//! An invalidation is sent at once. It may overtake the reply to a read of its key, and the client would then cache a
//! stale value for ever. So it is *owed* again, and repeated after the replies that were in flight.

use crate::commands::tracking::TrackingOptions;
use crate::connection::Connection;
use crate::multi::transaction::Transaction;
use crate::session::Due;
use crate::{Args, Session, Ticket};
use core::mem::{replace, take};
use core::sync::atomic::Ordering::Relaxed;
use ringfort_resp::{Command, CommandSpec, Protocol, ReplyWriter};
use ringfort_ring::Slot;
use ringfort_wire::frame::{Reader, put_bytes};
use ringfort_wire::hub::key_hash;
use std::collections::BTreeMap;

/// Number of buckets into which reads in flight are grouped by key hash.
const BUCKETS: usize = 32;
/// Most keys whose invalidations wait to be repeated; the next constant limits their bytes. Beyond either, the client's
/// whole cache is invalidated instead.
const OWED_MAX: usize = 1024;
const OWED_BYTES_MAX: usize = 128 << 10;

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
    owed: BTreeMap<Option<Box<[u8]>>, u64>,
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

impl Session {
    /// Whether the client has CLIENT TRACKING on.
    pub fn is_tracking(&self) -> bool {
        self.connection.is_tracking()
    }

    /// Whether the session has something for [`Hub::track`](crate::hub::Hub::track).
    #[inline]
    pub fn has_tracked(&self) -> bool {
        self.connection.cache.has_hub_updates
    }

    /// Takes the keys that are about to be read. Returns `None` if there is nothing to report to the hub.
    pub(crate) fn take_tracked(&mut self) -> Option<ReadKeys> {
        let Cache { tracking, has_hub_updates, .. } = &mut self.connection.cache;
        take(has_hub_updates)
            .then(|| tracking.as_mut().map_or_else(ReadKeys::default, |tracking| take(&mut tracking.read)))
    }

    /// Records a key that the unanswered script with this ticket has reported, for the hub to take. With `None` the whole
    /// cache is invalidated after the reply.
    pub(crate) fn record_script_read(&mut self, ticket: Ticket, read: Option<(Slot, &[u8])>) {
        let Cache { tracking: Some(tracking), has_hub_updates, .. } = &mut self.connection.cache else {
            return;
        };
        let end = &mut tracking.read_ends[read.map_or(0, |(_, key)| bucket(key))];
        *end = (ticket.0 + 1).max(*end);
        let Some((slot, key)) = read else { return self.invalidate_later(None) };
        tracking.read.push(slot, key);
        *has_hub_updates = true;
    }

    pub(crate) fn tracking(&self) -> Option<&TrackingOptions> {
        self.connection.cache.tracking.as_ref().map(|tracking| &tracking.options)
    }

    /// Whether the client tracks keys with NOLOOP: its own writes do not invalidate its cache.
    #[inline]
    pub fn is_no_loop(&self) -> bool {
        self.tracking().is_some_and(|options| options.is_no_loop)
    }

    pub(crate) fn cache_generation(&self) -> u64 {
        self.connection.cache.generation
    }

    /// Invalidates keys in the client's cache, or all of it for `None`. Returns whether
    /// [`Session::repeat_invalidations`] must be called later.
    pub(crate) fn invalidate(&mut self, keys: Option<&[&[u8]]>) -> bool {
        self.send_invalidation(keys);
        match keys {
            Some(keys) => keys.iter().for_each(|key| self.invalidate_later(Some(key))),
            None => {
                self.invalidate_later(None);
                self.connection.cache.generation += 1;
            }
        }
        self.connection.cache.tracking.as_ref().is_some_and(|tracking| !tracking.owed.is_empty())
    }

    /// Schedules an invalidation of one key, or of all for `None`, to follow the reads in flight.
    pub(crate) fn invalidate_later(&mut self, key: Option<&[u8]>) {
        if let Some(tracking) = &mut self.connection.cache.tracking {
            tracking.owe(key, self.replies.first_ticket().0);
        }
    }

    /// Repeats the owed invalidations if replies have reached the output since the last time. Returns whether any are
    /// still owed.
    pub(crate) fn repeat_invalidations(&mut self) -> bool {
        let Some(tracking) = &mut self.connection.cache.tracking else { return false };
        let first = self.replies.first_ticket().0;
        if replace(&mut tracking.repeated_at, first) == first || tracking.owed.is_empty() {
            return !tracking.owed.is_empty();
        }
        // Send all of them, but keep those whose reads are not all answered yet.
        let owed = tracking.owed.clone();
        tracking.owed.retain(|_, end| first < *end);
        tracking.owed_bytes = tracking.owed.keys().flatten().map(|key| key.len()).sum();
        let has_more = !tracking.owed.is_empty();
        self.send_invalidation(owed.keys().map(Option::as_deref).collect::<Option<Vec<_>>>().as_deref());
        has_more
    }

    fn send_invalidation(&mut self, keys: Option<&[&[u8]]>) {
        let Some(redirect) = self.tracking().map(|options| options.redirect) else { return };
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
            self.hold_pushes(exec);
        }
        // The names of keys need the user's rights. A flush of the cache does not, and must not wait.
        if !keys.is_empty() {
            self.hold_output_without_lease();
        }
        self.push(&[head, if keys.is_empty() { nil } else { keys }].concat());
    }
}
