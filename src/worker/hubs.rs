//! The leaders' end of [watches](ringfort_wire::hub): the hubs that are attached to a worker, and what they are told.
//!
//! Subscriptions belong to the worker, whether it leads or not. What ends with an office belongs to its [`LeaderState`].

mod blocking;
mod caches;
mod events;
mod leader_state;
mod publications;
mod topics;

use super::exchange::Item;
use super::ports::PortTable;
use crate::shard::Origin;
use crate::shard::limits::Limits;
use leader_state::LeaderState;
use ringfort_session::slab::Slab;
use ringfort_wire::WireError;
use ringfort_wire::hub::{HubEvent, HubRequest, Topic};
use ringfort_wire::settings::EventLetters;
use std::collections::BTreeMap;
use std::rc::Rc;

/// Time after which the next turn sends a beat, µs; a worker that rests has one each 100 ms.
const HEARTBEAT_US: u64 = 150_000;
/// How long a hub that went with subscriptions is named in receipts, µs: by then it has cut its subscribers by itself.
const DEPARTED_US: u64 = 20_000_000;

/// The way to a hub.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum HubRoute {
    /// A link of a proxy or of another node.
    Link(u64),
    /// A worker of this node, perhaps this one.
    Worker(u16),
}

/// One attachment of a hub.
#[derive(Debug)]
struct AttachedHub {
    route: HubRoute,
    hub: u64,
    serial: u64,
    /// From its first `Sync` until it is forgotten.
    is_listening: bool,
    /// Whether it is another node's.
    is_foreign: bool,
    subscriptions: BTreeMap<u64, (Topic, Rc<[u8]>)>,
    name_bytes: usize,
}

/// Notes for a worker of this node.
#[derive(Debug, Default)]
struct LocalOutbox {
    frames: Vec<u8>,
    /// Sent, and not said to be taken.
    ahead_bytes: usize,
}

/// The hubs, and how notes reach them.
#[derive(Debug, Default)]
struct AttachedHubs {
    attached: Slab<AttachedHub>,
    by_route: BTreeMap<HubRoute, u64>,
    outboxes: BTreeMap<u16, LocalOutbox>,
    /// Those that have not kept up, and are still to be removed.
    forgotten: Vec<HubRoute>,
    backlog_bytes_max: usize,
}

impl AttachedHubs {
    /// Sends frames that a hub has asked for.
    fn put(&mut self, route: HubRoute, ports: &mut PortTable, encode: impl FnOnce(&mut Vec<u8>)) {
        match route {
            HubRoute::Worker(worker) => encode(&mut self.outboxes.entry(worker).or_default().frames),
            HubRoute::Link(id) => {
                let Some(link) = ports.links.get_mut(id) else { return };
                if link.replies.is_flushed() {
                    ports.touched_links.push(id);
                }
                link.replies.put_frames(encode);
            }
        }
    }

    /// Sends a note unasked, or forgets a hub that has not taken those before.
    fn send(&mut self, hub_key: u64, event: &HubEvent<'_>, ports: &mut PortTable) {
        let Some(&AttachedHub { route, is_listening: true, .. }) = self.attached.get(hub_key) else { return };
        let backlog = match route {
            HubRoute::Link(id) => ports.links.get(id).map_or(0, |link| link.replies.small_bytes()),
            HubRoute::Worker(worker) => {
                self.outboxes.get(&worker).map_or(0, |outbox| outbox.frames.len() + outbox.ahead_bytes)
            }
        };
        match backlog < self.backlog_bytes_max {
            true => self.put(route, ports, |out| event.encode(out)),
            false => self.forget(hub_key, ports),
        }
    }

    fn broadcast(&mut self, event: &HubEvent<'_>, ports: &mut PortTable) {
        self.attached.keys().into_iter().for_each(|hub_key| self.send(hub_key, event, ports));
    }

    #[cold]
    fn forget(&mut self, hub_key: u64, ports: &mut PortTable) {
        let Some(state) = self.attached.get_mut(hub_key).filter(|state| state.is_listening) else { return };
        tracing::warn!(
            "a proxy or node does not keep up with its messages: its subscribers will be disconnected"
        );
        state.is_listening = false;
        let route = state.route;
        self.forgotten.push(route);
        self.put(route, ports, |out| HubEvent::Forgot {}.encode(out));
    }

    /// Whether a hub's clients hear of this node's keys.
    fn receives_key_events(&self, hub_key: u64) -> bool {
        self.attached.get(hub_key).is_some_and(|attached| !attached.is_foreign)
    }

    /// What a hub calls the origin of a write; 0: it is not one of its own.
    fn author(&self, hub_key: u64, origin: Origin) -> u64 {
        match (self.attached.get(hub_key).map(|attached| attached.route), origin) {
            (Some(HubRoute::Link(own)), Origin::Link { link, id }) if own == link => id,
            (Some(HubRoute::Worker(own)), Origin::Client { worker, client, .. }) if own == worker => client,
            _ => 0,
        }
    }

    fn find(&self, hub: u64) -> Option<(u64, &AttachedHub)> {
        let mut all = self.by_route.values().filter_map(|&key| Some((key, self.attached.get(key)?)));
        all.find(|(_, attached)| attached.hub == hub)
    }
}

/// Who watches one worker.
#[derive(Debug, Default)]
pub(super) struct HubService {
    hubs: AttachedHubs,
    /// Hubs that went with subscriptions, and until when they count as missing all that is published.
    departed: BTreeMap<u64, u64>,
    blocking: blocking::Blocking,
    topics: topics::Topics,
    events: events::KeyspaceEvents,
    caches: caches::Caches,
    /// By partition.
    leader_states: BTreeMap<u16, LeaderState>,
    publishing: publications::Publishing,
    heartbeat_us: u64,
}

impl HubService {
    pub(super) fn new(limits: &Limits) -> Self {
        // 64 MiB in a process: a message of the largest size may follow another.
        let backlog_bytes_max = limits.reply_room_bytes.saturating_mul(8).max(256);
        Self {
            hubs: AttachedHubs { backlog_bytes_max, ..AttachedHubs::default() },
            caches: caches::Caches::new(limits),
            ..Self::default()
        }
    }

    /// Takes what a hub tells.
    ///
    /// # Errors
    /// It is beyond the bounds that hubs keep: drop the link.
    pub(super) fn take(
        &mut self,
        route: HubRoute,
        request: &HubRequest<'_>,
        ports: &mut PortTable,
    ) -> Result<(), WireError> {
        self.remove_forgotten(ports.now_us);
        if let HubRequest::Attach { hub, serial, is_foreign } = *request {
            self.attach(route, hub, serial, is_foreign, ports.now_us);
        }
        let Some(&hub_key) = self.hubs.by_route.get(&route) else { return Ok(()) };
        match *request {
            HubRequest::Sync { serial } => self.sync(hub_key, serial, ports),
            HubRequest::Subscribe { id, topic, subscribers, name } => {
                self.subscribe(hub_key, id, topic, subscribers, name)?;
                self.listen((hub_key, id), subscribers != 0 && topic.may_receive_events(name), ports);
            }
            HubRequest::Notify { epoch, letters } => self.follow_letters(epoch, EventLetters(letters), ports),
            HubRequest::Track { .. } | HubRequest::Untrack { .. } | HubRequest::Probe { .. } => {
                self.handle_cache_request(hub_key, request, ports)
            }
            HubRequest::Resume { partition, office: leader_term, receipts } => {
                self.resume(hub_key, partition, leader_term, receipts, ports)
            }
            HubRequest::Publish { .. } => self.queue_publication(hub_key, request, ports),
            HubRequest::Count { question, part, topic, name } => {
                let answer =
                    HubEvent::Answer { question, part, count: self.topics.count(topic, name), names: &[] };
                self.hubs.put(route, ports, |out| answer.encode(out));
            }
            HubRequest::List { question, topic, pattern } => {
                let (count, names) = self.list(topic, pattern, ports);
                self.hubs.send(hub_key, &HubEvent::Answer { question, part: 0, count, names: &names }, ports);
            }
            HubRequest::Enter { .. } | HubRequest::Pass { .. } | HubRequest::Leave { .. } => {
                self.handle_blocking_request(hub_key, request, ports.now_us)?
            }
            HubRequest::Attach { .. } => {}
        }
        Ok(())
    }

    fn attach(&mut self, route: HubRoute, hub: u64, serial: u64, is_foreign: bool, now_us: u64) {
        self.detach(route, now_us);
        match self.hubs.find(hub) {
            // What a broken link left behind may be read after its successor.
            Some((_, other)) if serial < other.serial => return,
            Some((_, other)) => self.detach(other.route, now_us),
            None => {}
        }
        let attached = AttachedHub {
            route,
            hub,
            serial,
            is_listening: false,
            is_foreign,
            subscriptions: BTreeMap::new(),
            name_bytes: 0,
        };
        self.hubs.by_route.insert(route, self.hubs.attached.insert(attached));
    }

    fn sync(&mut self, hub_key: u64, serial: u64, ports: &mut PortTable) {
        let Some(state) = self.hubs.attached.get_mut(hub_key) else { return };
        let (route, is_first) = (state.route, !std::mem::replace(&mut state.is_listening, true));
        self.departed.remove(&state.hub);
        self.hubs.put(route, ports, |out| {
            HubEvent::Synced { serial }.encode(out);
            if is_first {
                let initial = self
                    .leader_states
                    .iter()
                    .flat_map(|(partition, leader)| leader.initial_events(*partition, &self.events));
                initial.for_each(|event| event.encode(out));
            }
        });
    }

    /// Ends all watches that came this way.
    pub(super) fn detach(&mut self, route: HubRoute, now_us: u64) {
        let Some(key) = self.hubs.by_route.remove(&route) else { return };
        let Some(attached) = self.hubs.attached.remove(key) else { return };
        self.blocking.remove_hub(key);
        if !attached.subscriptions.is_empty() {
            self.departed.insert(attached.hub, now_us + DEPARTED_US);
        }
        self.events.forget(key);
        self.caches.forget(key);
        for (id, (topic, name)) in attached.subscriptions {
            self.topics.remove(topic, &name, (key, id));
        }
    }

    fn remove_forgotten(&mut self, now_us: u64) {
        while let Some(route) = self.hubs.forgotten.pop() {
            self.detach(route, now_us);
        }
    }

    /// A worker of this node has taken so many bytes of notes.
    pub(super) fn taken(&mut self, worker: u16, bytes: usize) {
        self.hubs.outboxes.entry(worker).or_default().ahead_bytes -= bytes;
    }

    /// Takes the notes for this worker's own hub.
    pub(super) fn take_own_events(&mut self, worker: u16) -> Vec<u8> {
        self.hubs.outboxes.get_mut(&worker).map_or_else(Vec::new, |outbox| std::mem::take(&mut outbox.frames))
    }

    /// Sends the beats that are due, and the notes for this node's other workers.
    pub(super) fn end_turn(&mut self, ports: &mut PortTable) {
        let now_us = ports.now_us;
        if self.heartbeat_us + HEARTBEAT_US <= now_us {
            self.heartbeat_us = now_us;
            self.hubs.broadcast(&HubEvent::Beat {}, ports);
            self.departed.retain(|_, until_us| now_us < *until_us);
        }
        self.remove_forgotten(now_us);
        for (&to, outbox) in self
            .hubs
            .outboxes
            .iter_mut()
            .filter(|(to, outbox)| **to != ports.worker && !outbox.frames.is_empty())
        {
            outbox.ahead_bytes += outbox.frames.len();
            ports.workers.put(
                to,
                Item::HubEvents { worker: ports.worker },
                &std::mem::take(&mut outbox.frames),
            );
        }
    }
}
