//! A hub's links, and which subscriptions each of them carries.
//!
//! A subscription is registered at every replica of each partition that may send messages for it. A new leader therefore
//! has the subscriptions before it leads, and need not wait for any hub.
//!
//! Each change has a *serial*. On every link that the change went to, a `Sync` with at least that serial follows it;
//! the node's `Synced` then confirms the change.
//!
//! A subscription's *place* is such a partition, or [`EVERYWHERE`].

use super::Hub;
use super::pubsub::subscribed_names::{EVERYWHERE, split_place};
use super::split::Factor;
use crate::link::LinkId;
use core::mem::take;
use ringfort_ordered::OrderedMap;
use ringfort_ring::NodeId;
use ringfort_wire::ClusterMap;
use ringfort_wire::hub::{HubEvent, HubRequest};

/// After this much silence nothing is sent on a link until it delivers something again, µs. This bounds the link's
/// output.
const SILENT_US: u64 = 5_000_000;
/// Capacity of a link's output that is kept, bytes.
const KEPT_BYTES: usize = 64 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// The next turn attaches it.
    Fresh,
    /// `Attach` was sent with this serial. Events that arrive before its confirmation belong to an earlier attachment.
    Attaching(u64),
    Attached,
    Silent,
}

#[derive(Debug)]
struct Link {
    node: NodeId,
    workers: u16,
    state: State,
    output: Vec<u8>,
    /// The places whose subscriptions are sent on this link, each with the serial at which that started.
    carries: OrderedMap<u16, u64>,
    needs_sync: bool,
    synced: u64,
    received_us: u64,
}

#[derive(Debug, Default)]
pub(super) struct Links {
    up: OrderedMap<LinkId, Link>,
    /// The nodes that hold a replica, indexed by partition.
    replicas: Vec<Vec<NodeId>>,
    /// The factor of the open attempt to split.
    announced: Option<Factor>,
    last_serial: u64,
}

impl Links {
    /// Returns the serial of the current turn's changes; never 0.
    pub(super) fn serial(&self) -> u64 {
        self.last_serial + 1
    }

    pub(super) fn send(&mut self, link: LinkId, request: &HubRequest<'_>) {
        if let Some(link) = self.up.get_mut(&link) {
            request.encode(&mut link.output);
        }
    }

    /// Sends a change on all links that carry its place.
    pub(super) fn spread(&mut self, place: u16, request: &HubRequest<'_>) {
        for link in self.up.values_mut().filter(|link| link.carries.contains_key(&place)) {
            request.encode(&mut link.output);
            link.needs_sync = true;
        }
    }

    /// Ends the turn's serial, and sends `Sync` on every link that got a change.
    pub(super) fn sync(&mut self) {
        self.last_serial += 1;
        for link in self.up.values_mut() {
            if take(&mut link.needs_sync) {
                HubRequest::Sync { serial: self.last_serial }.encode(&mut link.output);
            }
        }
    }

    /// The serial up to which the worker behind a link is known to have the subscriptions of a place.
    pub(super) fn synced(&self, link: LinkId, place: u16) -> u64 {
        let has_partition =
            |link: &&Link| link.carries.get(&place).is_some_and(|since| *since <= link.synced);
        self.up.get(&link).filter(has_partition).map_or(0, |link| link.synced)
    }

    /// Among the workers that have not confirmed the patterns and prefixes up to `serial`, returns the latest time at
    /// which one sent anything. `None` if all have confirmed.
    pub(super) fn last_received_without(&self, serial: u64) -> Option<u64> {
        self.up
            .iter()
            .filter(|(id, _)| self.synced(**id, EVERYWHERE) < serial)
            .map(|(_, link)| link.received_us)
            .max()
    }

    pub(super) fn received_us(&self, link: LinkId) -> u64 {
        self.up.get(&link).map_or(0, |link| link.received_us)
    }

    /// Counts the silence of all links from `now_us` on.
    pub(super) fn restart_silence(&mut self, now_us: u64) {
        self.up.values_mut().for_each(|link| link.received_us = now_us);
    }

    pub(super) fn node(&self, link: LinkId) -> Option<&NodeId> {
        self.up.get(&link).map(|link| &link.node)
    }

    /// Whether every worker has confirmed the subscriptions that it got when its link began to carry a place.
    pub(super) fn are_places_confirmed(&self) -> bool {
        self.up.values().all(|link| link.carries.values().all(|since| *since <= link.synced))
    }

    /// A link that has a parent's subscriptions has those of all its children.
    pub(super) fn split(&mut self, factor: Factor) {
        for link in self.up.values_mut() {
            for (place, since) in take(&mut link.carries) {
                link.carries.extend(split_place(place, factor).map(|child| (child, since)));
            }
        }
    }

    fn select(&self, is_it: impl Fn(&Link) -> bool) -> Vec<LinkId> {
        self.up.iter().filter(|(_, link)| is_it(link)).map(|(id, _)| *id).collect()
    }
}

impl Hub {
    /// Adds a link to a node that has `workers` workers.
    pub fn link_up(&mut self, id: LinkId, node: NodeId, workers: u16) {
        // Links with a different worker count lead to an earlier process of that node.
        for other in self.links.select(|link| link.node == node && link.workers != workers) {
            self.link_down(other);
        }
        self.link_down(id);
        let link = Link {
            node,
            workers,
            state: State::Fresh,
            output: Vec::new(),
            carries: OrderedMap::new(),
            needs_sync: false,
            synced: 0,
            received_us: 0,
        };
        self.links.up.insert(id, link);
    }

    /// Removes a lost link and closes the leader terms that were followed on it.
    pub fn link_down(&mut self, id: LinkId) {
        if self.links.up.remove(&id).is_some() {
            self.close_terms(id);
        }
    }

    /// Hands the frames for each link to `send`.
    pub fn take_output(&mut self, mut send: impl FnMut(LinkId, &[u8])) {
        for (id, link) in self.links.up.iter_mut().filter(|(_, link)| !link.output.is_empty()) {
            send(*id, &link.output);
            link.output.clear();
            link.output.shrink_to(KEPT_BYTES);
        }
    }

    /// Updates a link's state from an event. Returns whether the event should be processed further.
    pub(super) fn receive(&mut self, id: LinkId, event: &HubEvent<'_>) -> bool {
        let Some(link) = self.links.up.get_mut(&id) else { return false };
        link.received_us = self.now_us;
        match (link.state, *event) {
            // A late confirmation from an earlier attachment.
            (State::Attaching(first), HubEvent::Synced { serial }) if serial < first => {}
            (State::Attaching(_) | State::Attached, HubEvent::Synced { serial }) => {
                (link.state, link.synced, self.has_changes) = (State::Attached, serial, true);
            }
            // The node has dropped this hub's state, or a silent link is back. Attach again from scratch.
            (State::Attached, HubEvent::Forgot {}) | (State::Silent, _) => self.detach(id, State::Fresh),
            (state, _) => return state == State::Attached,
        }
        false
    }

    pub(super) fn attach_again(&mut self, id: LinkId) {
        self.detach(id, State::Fresh);
    }

    fn detach(&mut self, id: LinkId, state: State) {
        if let Some(link) = self.links.up.get_mut(&id) {
            (link.state, link.needs_sync, link.synced) = (state, false, 0);
            link.carries.clear();
            self.close_terms(id);
        }
    }

    pub(super) fn attach_links(&mut self) {
        for id in self.links.select(|link| link.state == State::Fresh) {
            let (serial, notification) = (self.links.serial(), self.notification());
            let Some(link) = self.links.up.get_mut(&id) else { continue };
            (link.state, link.received_us) = (State::Attaching(serial), self.now_us);
            let is_foreign = self.home.as_ref().is_some_and(|home| *home != link.node);
            HubRequest::Attach { hub: self.id, serial, is_foreign }.encode(&mut link.output);
            notification.encode(&mut link.output);
            self.carry(id, EVERYWHERE);
            self.carry_placed(id);
        }
    }

    pub(super) fn follow_replicas(&mut self, map: &ClusterMap) {
        let replicas =
            map.groups.iter().map(|group| group.peers().map(|replica| replica.node.clone()).collect());
        self.links.replicas = replicas.collect();
        self.links.announced =
            map.split_attempt().map(|attempt| Factor::between(map.partitions, attempt.partitions));
        for id in self.links.select(|link| !link.carries.is_empty()) {
            self.carry_placed(id);
        }
    }

    /// Makes a link carry each partition that has a replica on its worker, or is about to have a child there.
    fn carry_placed(&mut self, id: LinkId) {
        let Some(link) = self.links.up.get(&id) else { return };
        // Partition p belongs to worker p modulo the node's worker count.
        let is_own = |partition: u16| partition % link.workers.max(1) == id.worker;
        let has_own_child =
            |parent| self.links.announced.is_some_and(|factor| factor.children_of(parent).any(is_own));
        let own = (0..).zip(&self.links.replicas).filter(|(p, _)| is_own(*p) || has_own_child(*p));
        let placed: Vec<u16> = own.filter(|(_, nodes)| nodes.contains(&link.node)).map(|(p, _)| p).collect();
        placed.into_iter().for_each(|partition| self.carry(id, partition));
    }

    /// Sends the subscriptions of a place on a link, and keeps them up to date there for as long as it is attached.
    pub(super) fn carry(&mut self, id: LinkId, place: u16) {
        let serial = self.links.serial();
        if let Some(link) = self.links.up.get_mut(&id).filter(|link| !link.carries.contains_key(&place)) {
            link.carries.insert(place, serial);
            link.needs_sync = true;
            for (id, subscribed) in self.subscribed_names.at(place) {
                subscribed.request(id).encode(&mut link.output);
            }
        }
    }

    pub(super) fn sweep_links(&mut self) {
        for id in
            self.links.select(|link| !link.carries.is_empty() && link.received_us + SILENT_US <= self.now_us)
        {
            self.detach(id, State::Silent);
        }
    }
}
