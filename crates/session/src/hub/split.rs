//! Takes a hub from the parents of a split to their children, so that no subscriber misses a message or gets one twice.
//!
//! The hub and the workers learn of a split at different times. The hub has one count at a time:
//!
//! 1. While an attempt is open, its links also carry each parent's subscriptions to the workers of the future children.
//! 2. A parent's leader sends a [`HubEvent::Sealed`] after its last message.
//! 3. A worker that has divided its parents names the new count in its next `LeaderTerm`. From there on the hub buffers that
//!    link's events.
//! 4. The hub changes its count once it has the new map, and the seal of every parent that has subscribers. It then
//!    handles the buffered events.
//!
//! A child's first term succeeds the term in which the hub saw its parent's seal. Everything else is as after a failover:
//! publications are resent, waiters register again, and cached keys are invalidated.

use super::{Hub, HubClients};
use crate::link::LinkId;
use core::mem::take;
use core::ops::Range;
use ringfort_ordered::OrderedMap;
use ringfort_ring::PartitionCount;
use ringfort_wire::ClusterMap;
use ringfort_wire::hub::HubEvent;
use ringfort_wire::map::split::{first_index, splits_of, without_splits};

/// Longest wait for the seals, µs. They were sent before the split was decided, so only a failure delays them this long.
const SEALS_US: u64 = 1_000_000;
/// Most bytes of buffered events. A link that sends more is attached again, and its subscribers are disconnected.
const EARLY_BYTES_MAX: usize = 64 << 20;

#[derive(Debug, Default)]
pub(super) struct Split {
    /// The number of splits that have led to the hub's count.
    splits: u8,
    /// The highest incarnation of a partition of that count.
    incarnation_max: u32,
    decided: Option<Box<Decided>>,
    /// The bodies of the events from each worker that has a newer count.
    early: OrderedMap<LinkId, Vec<Vec<u8>>>,
    early_bytes: usize,
}

/// A split that the hub has yet to follow.
#[derive(Debug)]
struct Decided {
    map: ClusterMap,
    attempt: u64,
    /// The first incarnation of the children.
    incarnation: u32,
    deadline_us: u64,
}

/// The number of children that each parent has.
#[derive(Debug, Clone, Copy)]
pub(super) struct Factor(u16);

impl Factor {
    pub(super) fn between(old: PartitionCount, new: PartitionCount) -> Self {
        Self(new.get() / old.get())
    }

    pub(super) fn children_of(self, parent: u16) -> Range<u16> {
        parent * self.0..(parent + 1) * self.0
    }
}

impl Split {
    /// Drops the buffered events of an attachment that has ended.
    pub(super) fn forget(&mut self, link: LinkId) {
        let events = self.early.remove(&link).unwrap_or_default();
        self.early_bytes -= events.iter().map(|body| held_bytes(body)).sum::<usize>();
    }
}

fn held_bytes(body: &[u8]) -> usize {
    size_of::<Vec<u8>>() + body.len()
}

impl Hub {
    /// Whether an announced split can go on without disturbing this hub's clients: the children's workers have confirmed
    /// the subscriptions, and no claim is in flight.
    pub fn is_quiet(&self) -> bool {
        self.links.are_places_confirmed() && !self.has_claims()
    }

    /// Adopts the replicas of a map, or keeps it for [`Hub::settle_split`] if it has a newer count.
    pub(super) fn follow_partitions(&mut self, map: &ClusterMap) {
        if self.partitions.is_none_or(|own| own.get() >= map.partitions.get()) {
            return self.adopt_partitions(map);
        }
        // A map stops naming the parents once all nodes have settled. A wrong guess then only disconnects subscribers.
        let guess = (map.last_split_number(), self.split.incarnation_max.saturating_add(1));
        let (attempt, incarnation) =
            map.parents().map_or(guess, |parents| (parents.number, parents.incarnation));
        let deadline_us =
            self.split.decided.as_ref().map_or(self.now_us + SEALS_US, |decided| decided.deadline_us);
        let decided = Decided { map: map.clone(), attempt, incarnation, deadline_us };
        if self.is_awake {
            self.split.decided = Some(Box::new(decided));
            self.next_sweep_us = self.now_us;
        } else {
            self.change_count(&decided);
        }
    }

    fn adopt_partitions(&mut self, map: &ClusterMap) {
        self.partitions = Some(map.partitions);
        self.split.splits = map.splits();
        self.split.incarnation_max = map.groups.iter().map(|group| group.incarnation).max().unwrap_or(0);
        self.term_feeds.resize_with(map.partitions.get().into(), Default::default);
        self.events.resize(map.partitions);
        self.follow_replicas(map);
    }

    /// Returns whether an event is to be handled now, and makes the partition of a `LeaderTerm` plain. An event of a newer
    /// count is buffered. An older `LeaderTerm` is dropped, so that the events of its term belong to no feed.
    pub(super) fn admit_event(&mut self, link: LinkId, event: &mut HubEvent<'_>, body: &[u8]) -> bool {
        // The worker sends nothing after `Forgot`. If that were dropped with the buffer of a silent link, the hub would
        // never attach again.
        if matches!(event, HubEvent::Forgot {}) {
            return true;
        }
        let mut splits = self.split.splits;
        if let HubEvent::LeaderTerm { partition, .. } = event {
            splits = splits_of(*partition);
            *partition = without_splits(*partition);
        }
        if splits > self.split.splits || self.split.early.contains_key(&link) {
            self.buffer_event(link, body);
            return false;
        }
        splits == self.split.splits
    }

    pub(super) fn take_seal_or_sequence_numbers(&mut self, link: LinkId, event: &HubEvent<'_>, body: &[u8]) {
        match *event {
            _ if self.split.early.contains_key(&link) => self.buffer_event(link, body),
            HubEvent::Sealed { partition, attempt } => self.record_seal(link, partition, attempt),
            _ => self.route_sequenced(link, event),
        }
    }

    #[cold]
    fn buffer_event(&mut self, link: LinkId, body: &[u8]) {
        // Until it is handled, the event only shows that its link is alive.
        if !self.receive(link, &HubEvent::Beat {}) {
            return;
        }
        self.split.early.entry(link).or_default().push(body.to_vec());
        self.split.early_bytes += held_bytes(body);
        if self.split.early_bytes > EARLY_BYTES_MAX {
            self.attach_again(link);
        }
    }

    /// Follows a decided split, unless messages of a parent may still be on their way.
    pub(super) fn settle_split(&mut self, clients: &mut impl HubClients) {
        let Some(decided) = &self.split.decided else { return };
        let is_over = |parent| {
            self.is_sealed_by(parent, decided.attempt)
                || self.subscribed_names.concerned(parent).next().is_none()
        };
        let is_due = self.all_partitions().all(is_over) || decided.deadline_us <= self.now_us;
        let Some(decided) = self.split.decided.take_if(|_| is_due) else { return };
        self.change_count(&decided);
        self.split.early_bytes = 0;
        for (link, bodies) in take(&mut self.split.early) {
            for body in bodies {
                let handled = self.handle_event(link, &body, self.now_us, clients);
                debug_assert!(handled.is_ok(), "an event is decoded before it is buffered");
            }
        }
    }

    /// Moves everything that the hub keeps by partition to the children.
    fn change_count(&mut self, Decided { map, attempt, incarnation, .. }: &Decided) {
        let Some(old) = self.partitions else { return };
        let factor = Factor::between(old, map.partitions);
        self.split_terms(factor, *attempt, *incarnation);
        self.partitions = Some(map.partitions);
        self.links.split(factor);
        self.split_places();
        self.changes.iter_mut().for_each(|change| change.split(factor));
        self.unconfirmed = Default::default();
        self.deliveries.split(factor);
        self.split_publications();
        self.events.start_after(map.partitions, first_index(*incarnation));
        self.waits.split(map.partitions);
        self.split_caches();
        self.adopt_partitions(map);
    }
}
