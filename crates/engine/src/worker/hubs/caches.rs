//! Client-side caching on the leader: tracks which hubs cache which keys, and sends them invalidations.
//!
//! Silence does not prove that a cache is fresh, because a deposed leader sees no writes. So a hub sends probes, and
//! the leader answers each only once it knows that it still led after the probe arrived.

use super::HubService;
use crate::shard::Origin;
use crate::shard::limits::Limits;
use crate::worker::ports::PortTable;
use ringfort_ordered::OrderedMap;
use ringfort_store::{Change, Event};
use ringfort_wire::hub::{HubEvent, HubRequest, Topic, key_hash};
use ringfort_wire::leads::LeaderTerm;
use smallvec::SmallVec;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// A tracked key: its partition, its hash, and the key of the hub that caches it.
type Tracked = (u16, u64, u64);

#[derive(Debug)]
struct Probe {
    leader_term: LeaderTerm,
    asked_us: u64,
    /// The first ReadIndex round that was issued after the probe arrived; `u64::MAX` until a turn has seen it.
    round: u64,
}

#[derive(Debug, Default)]
pub(super) struct Caches {
    tracked: BTreeSet<Tracked>,
    tracked_max: usize,
    /// Unanswered probes, by partition and hub key.
    probes: OrderedMap<(u16, u64), Probe>,
}

fn all_of(partition: u16) -> RangeInclusive<Tracked> {
    (partition, 0, 0)..=(partition, u64::MAX, u64::MAX)
}

impl Caches {
    pub(super) fn new(limits: &Limits) -> Self {
        // 2^20 with the production limits.
        Self { tracked_max: (limits.reply_room_bytes / 8).max(1), ..Self::default() }
    }

    pub(super) fn forget(&mut self, hub_key: u64) {
        self.tracked.retain(|(.., of)| *of != hub_key);
        self.probes.retain(|(_, of), _| *of != hub_key);
    }

    pub(super) fn end_leader_term(&mut self, partition: u16) {
        self.tracked.extract_if(all_of(partition), |_| true).for_each(drop);
        self.probes.retain(|(of, _), _| *of != partition);
    }
}

impl HubService {
    /// Handles [`HubRequest::Track`], [`HubRequest::Untrack`] or [`HubRequest::Probe`].
    pub(super) fn handle_cache_request(
        &mut self,
        hub_key: u64,
        request: &HubRequest<'_>,
        ports: &mut PortTable,
    ) {
        let holds = |partition, leader_term| {
            self.leader_states.get(&partition).is_some_and(|leader| leader.leader_term == leader_term)
        };
        let Caches { tracked, tracked_max, probes } = &mut self.caches;
        match *request {
            HubRequest::Track { partition, leader_term, hash } if holds(partition, leader_term) => {
                let new = (partition, hash, hub_key);
                // If the table is full, evict a key and invalidate it. The next hash in order is as good as a random
                // one.
                if *tracked_max <= tracked.len()
                    && let Some(&(partition, hash, of)) = tracked.range(new..).chain(&*tracked).next()
                {
                    tracked.remove(&(partition, hash, of));
                    self.hubs.send(of, &HubEvent::Changed { partition, hash, author: 0 }, ports);
                }
                tracked.insert(new);
            }
            HubRequest::Untrack { partition, hash } => _ = tracked.remove(&(partition, hash, hub_key)),
            HubRequest::Probe { partition, leader_term, asked_us } if holds(partition, leader_term) => {
                probes.entry((partition, hub_key)).or_insert(Probe {
                    leader_term,
                    asked_us,
                    round: u64::MAX,
                });
            }
            _ => {}
        }
    }

    /// Whether clients may cache keys of a partition.
    pub(super) fn is_cached(&self, partition: u16) -> bool {
        self.topics.has_any(Topic::Prefix) || self.caches.tracked.range(all_of(partition)).next().is_some()
    }

    /// Sends invalidations for `changes` to the hubs. `origin_of` returns who requested a change.
    pub(super) fn invalidate(
        &mut self,
        partition: u16,
        changes: &[Change],
        origin_of: impl Fn(&Change) -> Origin,
        ports: &mut PortTable,
    ) {
        let (mut last, mut found) = (None, Vec::new());
        for change in changes {
            if change.event == Event::Flush {
                self.caches.tracked.extract_if(all_of(partition), |_| true).for_each(drop);
                self.hubs.broadcast(&HubEvent::Flushed { partition }, ports);
                continue;
            }
            let key = &change.key[..];
            let origin = if change.event == Event::Expired { Origin::None } else { origin_of(change) };
            if last.replace((key, origin)) == Some((key, origin)) {
                continue;
            }
            let hash = key_hash(key);
            let send = |&(.., hub_key): &Tracked| {
                let author = self.hubs.author(hub_key, origin);
                self.hubs.send(hub_key, &HubEvent::Changed { partition, hash, author }, ports);
                // Stop tracking the key, except for the author's hub: with NOLOOP the author keeps caching it.
                author == 0
            };
            self.caches
                .tracked
                .extract_if((partition, hash, 0)..=(partition, hash, u64::MAX), send)
                .for_each(drop);
            self.topics.find_prefixes(key, &mut found);
            found.retain(|(hub_key, _)| self.hubs.receives_key_events(*hub_key));
            for of_one in found.chunk_by(|a, b| a.0 == b.0) {
                let ids: SmallVec<[_; 4]> = of_one.iter().map(|(_, id)| id.to_le_bytes()).collect();
                let author = self.hubs.author(of_one[0].0, origin);
                self.hubs.send(of_one[0].0, &HubEvent::Prefixed { partition, author, ids: &ids, key }, ports);
            }
        }
    }

    pub(super) fn await_rounds_of_probes(&mut self, mut next_round: impl FnMut(u16) -> u64) {
        for ((partition, _), probe) in &mut self.caches.probes {
            probe.round = probe.round.min(next_round(*partition));
        }
    }

    /// Answers each probe after whose arrival the replica is known to have still led. A partitioned leader must stay
    /// silent, because it does not see new writes.
    pub(in crate::worker) fn answer_probes(
        &mut self,
        proven: impl Fn(u16, LeaderTerm) -> u64,
        ports: &mut PortTable,
    ) {
        self.caches.probes.retain(|&(partition, hub_key), &mut Probe { leader_term, asked_us, round }| {
            let is_proven = round <= proven(partition, leader_term);
            if is_proven {
                self.hubs.send(hub_key, &HubEvent::Vouched { partition, asked_us }, ports);
            }
            !is_proven
        });
    }
}
