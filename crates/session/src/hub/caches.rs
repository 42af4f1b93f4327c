//! The hub's part of client-side caching: it invalidates every cached key that changes, or that it cannot prove to be
//! current.
//!
//! ```text
//!  hub     Track, then the read                Probe{time}
//!  leader                       reply  Changed             Vouched{time}
//! ```
//!
//! `Track` precedes its read on the same link, so the read itself needs no special handling. If the read is executed
//! elsewhere, that is in a later leader term, and the old leader then stops answering probes.
//!
//! `Vouched` follows the events of all writes that were acknowledged before its probe was sent. Its time therefore
//! bounds the staleness of a cache, however late it arrives.

mod cached_keys;

use super::{Caller, Hub, HubClients};
use crate::Session;
use crate::commands::tracking::TrackingOptions;
use crate::link::LinkId;
use cached_keys::{CachedKey, CachedKeys, KeyId};
use core::mem::{replace, take};
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_wire::carried::reports;
use ringfort_wire::hub::{HubEvent, HubRequest, Topic, key_hash};
use ringfort_wire::leads::LeaderTerm;

/// How long an answered probe keeps caches valid, µs. Even with the wait for a sweep and a slow clock, the total stays
/// below a second.
const TRUST_US: u64 = 700_000;
/// Time after which the next sweep probes again, µs.
const PROBE_US: u64 = 150_000;
/// Most keys that one sweep drops once no client is tracking.
const SWEPT_KEYS: usize = 4096;
/// Size of [`Caches::authors`] above which it is cleared at the end of a turn.
const AUTHORS_KEPT: usize = 4096;
/// How long change events are attributed to an answered request, µs. Its id recurs after 65,535 round trips, perhaps for
/// another client, whose change NOLOOP must not hide.
const AUTHOR_US: u64 = 250_000;

/// How current the hub's knowledge of one partition's changes is.
#[derive(Debug, Default)]
struct Trust {
    /// Every write acknowledged before this time has been reported to the hub.
    vouched_us: u64,
    probed_us: u64,
    /// Whether the followed leader reports changed keys to this hub.
    is_served: bool,
    /// Whether such a leader's term has ended, or its probes have lapsed, so that the partition's keys must be
    /// invalidated.
    is_lost: bool,
    /// Whether BCAST clients may miss changes until the next probe is answered.
    is_doubted: bool,
}

/// A CLIENT TRACKING ON that waits for the nodes.
#[derive(Debug)]
struct Start {
    caller: Caller,
    prefixes: Vec<u64>,
    serial: u64,
    deadline_us: u64,
}

/// The NOLOOP client of an answered request.
#[derive(Debug)]
struct Author {
    client: u64,
    until_us: u64,
}

#[derive(Debug, Default)]
pub(super) struct Caches {
    clients: OrderedSet<u64>,
    starts: Vec<Start>,
    keys: CachedKeys,
    /// Keys that were dropped in this turn without having changed. Their readers still need an invalidation.
    evicted: Vec<CachedKey>,
    /// The sizes of `keys` that INFO shows.
    counted: [usize; 2],
    trusts: OrderedMap<u16, Trust>,
    has_lost: bool,
    /// The keys changed in this turn, by prefix id. Each has the client that changed it, if only one did and it is
    /// known.
    broadcasts: OrderedMap<u64, OrderedMap<Vec<u8>, Option<u64>>>,
    /// Whether BCAST clients must get a full invalidation in this turn.
    is_flush_due: bool,
    /// Clients with invalidations to repeat after their replies.
    owed: OrderedSet<u64>,
    /// The NOLOOP client of each recently answered request, by link and request id.
    authors: OrderedMap<(LinkId, u64), Author>,
}

impl Hub {
    /// Whether a client has tracking on.
    #[inline]
    pub fn has_trackers(&self) -> bool {
        !self.caches.clients.is_empty()
    }

    /// Records that a NOLOOP client's request was answered, so that the change events which follow can be attributed to
    /// it.
    pub fn record_author(&mut self, link: LinkId, request: u64, client: u64) {
        self.caches
            .authors
            .insert((link, request), Author { client, until_us: self.shared.now_us() + AUTHOR_US });
    }

    /// Registers the keys that a session is about to read. The hub's [output](Hub::take_output) must reach each worker
    /// before those reads do.
    pub fn track(&mut self, client: u64, session: &mut Session) {
        let Some(keys) = session.connection.cache.take_tracked() else { return };
        let Some(is_broadcast) = session.connection.cache.options().map(|options| options.is_broadcast)
        else {
            return self.stop_tracking(client);
        };
        for (slot, key) in keys.with_slots() {
            let (partition, hash) = (self.partition_of(slot), key_hash(key));
            let Some((link, leader_term)) = self.tracking_leader(partition) else {
                // No leader would report a change of this key, so invalidate it right after its reply.
                session.connection.cache.invalidate_later(Some(key), &session.replies);
                self.caches.owed.insert(client);
                continue;
            };
            // A BCAST client is served by its prefixes, not by the keys that it reads.
            if is_broadcast {
                continue;
            }
            while let Some(other) = self.caches.keys.in_the_way_of((partition, hash), key) {
                let evicted = self.untrack(other);
                self.caches.evicted.extend(evicted);
            }
            if self.caches.keys.add(
                (partition, hash),
                key,
                client,
                session.connection.cache.generation(),
                self.shared.now_us(),
            ) {
                self.links.send(link, &HubRequest::Track { partition, leader_term, hash });
            }
        }
    }

    /// Tracks the undeclared keys that a script reports in the `list` in front of its reply.
    ///
    /// The leader learns of a new key only after the read, and has not reported a change in between. So such a key is
    /// invalidated after the reply. It stays tracked, so the client can keep the result of its next run.
    pub(super) fn track_reported(
        &mut self,
        Caller { client, ticket }: Caller,
        list: &[u8],
        session: &mut Session,
    ) {
        let sent_us = session.replies.asked(ticket).map_or(0, |asked| asked.at_us);
        for read in reports::reads(list) {
            session.connection.cache.record_script_read(ticket, read, &session.replies);
            if let Some((slot, key)) = read
                && !self.caches.keys.was_tracked_before((self.partition_of(slot), key_hash(key)), sent_us)
            {
                session.connection.cache.invalidate_later(Some(key), &session.replies);
            }
            self.caches.owed.insert(client);
        }
        self.track(client, session);
    }

    /// Returns the leader that reports a partition's changed keys. On a node's port, it must be on that node.
    fn tracking_leader(&self, partition: u16) -> Option<(LinkId, LeaderTerm)> {
        self.leader(partition)
            .filter(|(link, _)| self.home.is_none() || self.links.node(*link) == self.home.as_ref())
    }

    fn untrack(&mut self, (partition, hash): KeyId) -> Option<CachedKey> {
        if let Some((link, _)) = self.tracking_leader(partition) {
            self.links.send(link, &HubRequest::Untrack { partition, hash });
        }
        self.caches.keys.remove((partition, hash))
    }

    pub(super) fn start_tracking(
        &mut self,
        caller: Caller,
        options: TrackingOptions,
        clients: &mut impl HubClients,
    ) {
        let names: Vec<_> = options.prefixes.clone();
        if !self.subscribed_names.has_room(&names) {
            return caller.fail(super::pubsub::subscriptions::TOO_MANY, clients);
        }
        let Some(session) = clients.session(caller.client) else { return };
        session.connection.start_tracking(options);
        self.caches.clients.insert(caller.client);
        let joined = names.iter().filter_map(|name| self.join(caller.client, Topic::Prefix, name));
        let prefixes: Vec<u64> = joined.map(|(id, _)| id).collect();
        // Without prefixes, it is enough that the links are attached.
        let serial = if prefixes.is_empty() { 1 } else { self.links.serial() };
        self.caches.starts.push(Start { caller, prefixes, serial, deadline_us: self.now_us + TRUST_US });
        self.has_changes = true;
    }

    /// Answers each CLIENT TRACKING ON once all responsive workers have its prefixes, or its deadline has passed.
    pub(super) fn settle_starts(&mut self, clients: &mut impl HubClients) {
        for start in take(&mut self.caches.starts) {
            let unaware_us = self.links.last_received_without(start.serial);
            if unaware_us
                .is_some_and(|received_us| self.now_us < start.deadline_us.min(received_us + TRUST_US))
            {
                self.caches.starts.push(start);
                continue;
            }
            // Some worker may miss changes under these prefixes. Invalidate everything when the next probe is answered.
            if unaware_us.is_some() && !start.prefixes.is_empty() {
                self.caches.trusts.values_mut().for_each(|trust| trust.is_doubted = true);
            }
            for id in start.prefixes {
                if let Some(subscribed) = self.subscribed_names.by_id.get_mut(id) {
                    subscribed.members.insert(start.caller.client);
                }
            }
            start.caller.answer(b"+OK\r\n", clients);
        }
    }

    pub(super) fn stop_tracking(&mut self, client: u64) {
        if !self.caches.clients.remove(&client) {
            return;
        }
        self.caches.starts.retain(|start| start.caller.client != client);
        for name in self.subscribed_names.names_of(client, Topic::Prefix) {
            if let Some(id) = self.subscribed_names.find(Topic::Prefix, &name) {
                self.leave(client, id);
            }
        }
    }

    pub(super) fn take_change(&mut self, event: &HubEvent<'_>, clients: &mut impl HubClients) {
        match *event {
            HubEvent::Changed { partition, hash, author } => self.changed((partition, hash), author, clients),
            HubEvent::Prefixed { partition, author, ids, key } => {
                let author = self.client_of(partition, author);
                for id in ids {
                    let keys = self.caches.broadcasts.entry(u64::from_le_bytes(*id)).or_default();
                    // Forget the author if a second one changes the key: NOLOOP must not hide another client's write.
                    keys.entry(key.to_vec()).or_insert(author).take_if(|first| Some(*first) != author);
                }
            }
            HubEvent::Flushed { partition } => {
                self.caches.is_flush_due |= self.caches.trust(partition).is_served;
                while let Some(cached) =
                    self.caches.keys.first_of(partition).and_then(|id| self.caches.keys.remove(id))
                {
                    self.caches.invalidate(&cached.readers, None, clients);
                }
            }
            HubEvent::Vouched { partition, asked_us } => {
                let trust = self.caches.trust(partition);
                if trust.vouched_us <= asked_us {
                    trust.vouched_us = asked_us;
                    self.caches.is_flush_due |= take(&mut trust.is_doubted);
                }
            }
            _ => {}
        }
    }

    /// Invalidates a changed key for its readers, except for a NOLOOP client that made the change.
    fn changed(&mut self, id: KeyId, author: u64, clients: &mut impl HubClients) {
        if let Some(CachedKey { key, mut readers, .. }) = self.caches.keys.remove(id) {
            let spared = self
                .client_of(id.0, author)
                .filter(|client| clients.session(*client).is_some_and(|s| s.is_no_loop()));
            let spared = readers.extract_if(.., |(client, _)| Some(*client) == spared).next();
            self.caches.invalidate(&readers, Some(&key), clients);
            // That client keeps its cached copy, so the key stays tracked for it.
            if let Some((client, generation)) = spared {
                self.caches.keys.add(id, &key, client, generation, self.shared.now_us());
                return;
            }
        }
        if author != 0 {
            self.untrack(id);
        }
    }

    /// Resolves the author in a change event to a client of this worker. A node's events name the client, and a proxy's
    /// its request.
    fn client_of(&self, partition: u16, author: u64) -> Option<u64> {
        match self.home {
            _ if author == 0 => None,
            Some(_) => Some(author),
            None => {
                let author = self.caches.authors.get(&(self.leader(partition)?.0, author))?;
                (self.shared.now_us() < author.until_us).then_some(author.client)
            }
        }
    }

    /// Updates a partition's [`Trust`] when the followed leader term starts or ends.
    pub(super) fn renew_trust(&mut self, partition: u16) {
        let (is_served, is_broadcast) = (
            self.tracking_leader(partition).is_some(),
            self.subscribed_names.prefix_members().next().is_some(),
        );
        let trust = self.caches.trust(partition);
        trust.is_doubted |= is_broadcast;
        trust.is_lost |= replace(&mut trust.is_served, is_served);
        self.caches.has_lost |= trust.is_lost;
        self.caches.authors.clear();
    }

    /// Invalidates every cached key after a split, because no child's leader tracks it.
    pub(super) fn split_caches(&mut self) {
        let (partitions, vouched_us, caches) = (self.all_partitions(), self.now_us, &mut self.caches);
        let ids: Vec<_> = caches.keys.ids().collect();
        caches.evicted.extend(ids.into_iter().filter_map(|id| caches.keys.remove(id)));
        caches.is_flush_due = !caches.clients.is_empty();
        caches.trusts = partitions.map(|child| (child, Trust { vouched_us, ..Trust::default() })).collect();
    }

    /// Probes the leaders of partitions with cached keys, and gives up on those whose last proof is too old.
    pub(super) fn sweep_caches(&mut self) {
        if !self.has_trackers() {
            for id in self.caches.keys.ids().take(SWEPT_KEYS).collect::<Vec<_>>() {
                self.untrack(id);
            }
        }
        let (now_us, is_broadcast) = (self.now_us, self.subscribed_names.prefix_members().next().is_some());
        for partition in self.all_partitions() {
            let (tracking_leader, has_keys) =
                (self.tracking_leader(partition), self.caches.keys.first_of(partition).is_some());
            let trust = self.caches.trusts.entry(partition).or_default();
            trust.is_doubted &= is_broadcast;
            let is_cached = has_keys || is_broadcast && (trust.is_served || self.home.is_none());
            if !is_cached {
                // Nothing is cached, so nothing can be stale. The trust period starts with the first read.
                trust.vouched_us = now_us;
                continue;
            }
            if trust.vouched_us + TRUST_US <= now_us {
                (trust.is_lost, self.caches.has_lost) = (true, true);
            } else if let Some((link, leader_term)) =
                tracking_leader.filter(|_| trust.probed_us + PROBE_US <= now_us)
            {
                trust.probed_us = now_us;
                self.links.send(link, &HubRequest::Probe { partition, leader_term, asked_us: now_us });
            }
        }
    }

    /// Ends a turn by sending the invalidations for lost partitions, evicted keys and BCAST prefixes, and those that
    /// are owed.
    pub(super) fn settle_caches(&mut self, clients: &mut impl HubClients) {
        if take(&mut self.caches.has_lost) {
            self.all_partitions().for_each(|partition| self.evict_if_lost(partition));
        }
        let caches = &mut self.caches;
        for CachedKey { key, readers, .. } in take(&mut caches.evicted) {
            caches.invalidate(&readers, Some(&key), clients);
        }
        if !caches.broadcasts.is_empty() || caches.is_flush_due {
            self.broadcast(clients);
        }
        let Caches { owed, authors, keys, counted, .. } = &mut self.caches;
        if !owed.is_empty() {
            owed.retain(|client| clients.session(*client).is_some_and(Session::repeat_invalidations));
        }
        if AUTHORS_KEPT < authors.len() {
            authors.clear();
        }
        if *counted != keys.lens() {
            self.shared.all().pushes().count_tracked(replace(counted, keys.lens()), keys.lens());
        }
    }

    fn evict_if_lost(&mut self, partition: u16) {
        let trust = self.caches.trust(partition);
        if take(&mut trust.is_lost) {
            trust.vouched_us = self.now_us;
            trust.is_doubted = self.subscribed_names.prefix_members().next().is_some();
            self.caches.is_flush_due = true;
            while let Some(cached) = self.caches.keys.first_of(partition).and_then(|id| self.untrack(id)) {
                self.caches.evicted.push(cached);
            }
        }
    }

    fn broadcast(&mut self, clients: &mut impl HubClients) {
        let Caches { broadcasts, is_flush_due, owed, .. } = &mut self.caches;
        for (id, changed) in take(broadcasts) {
            for &client in
                self.subscribed_names.by_id.get(id).into_iter().flat_map(|subscribed| &subscribed.members)
            {
                let Some(session) = clients.session(client) else { continue };
                let others =
                    changed.iter().filter(|(_, author)| **author != Some(client) || !session.is_no_loop());
                let keys: Vec<&[u8]> = others.map(|(key, _)| &key[..]).collect();
                if !keys.is_empty() && session.invalidate(Some(&keys)) {
                    owed.insert(client);
                }
            }
        }
        if take(is_flush_due) {
            for client in self.subscribed_names.prefix_members().collect::<OrderedSet<_>>() {
                if clients.session(client).is_some_and(|session| session.invalidate(None)) {
                    owed.insert(client);
                }
            }
        }
    }
}

impl Caches {
    fn trust(&mut self, partition: u16) -> &mut Trust {
        self.trusts.entry(partition).or_default()
    }

    /// Invalidates a key for its readers, or their whole caches if `key` is `None`.
    fn invalidate(&mut self, readers: &[(u64, u64)], key: Option<&[u8]>, clients: &mut impl HubClients) {
        for &(client, generation) in readers {
            // A reader of an older generation has dropped the key already.
            let session =
                clients.session(client).filter(|session| session.connection.cache.generation() == generation);
            if session.is_some_and(|session| session.invalidate(key.as_ref().map(core::slice::from_ref))) {
                self.owed.insert(client);
            }
        }
    }
}
