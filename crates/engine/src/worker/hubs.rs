//! The leader's side of the [hub protocol](ringfort_wire::hub), which serves pub/sub, blocking commands and client-side
//! caching.
//!
//! A client is connected to a proxy or to any node, so it is rarely on the worker that leads its keys. Its hub attaches
//! to that worker and sends hub requests; the worker sends hub events back. None of this is logged.
//!
//! Subscriptions belong to the worker, whether it leads or not. State that ends with a leader term belongs to that
//! term's [`LeaderState`].

mod blocking;
mod caches;
mod events;
mod leader_state;
mod lost_runs;
mod order;
mod publications;
mod sequencer;
mod topics;

pub(super) use blocking::WorkerLog;

use super::exchange::Item;
use super::ports::PortTable;
use crate::shard::Origin;
use crate::shard::limits::Limits;
use leader_state::LeaderState;
use ringfort_ordered::OrderedMap;
use ringfort_session::slab::Slab;
use ringfort_wire::WireError;
use ringfort_wire::hub::{HubEvent, HubRequest, ONE_PUBLISH_PARTITION, RECEIVERS, Topic, publish_partition};
use ringfort_wire::settings::EventLetters;
use std::rc::Rc;

/// Time after which the next turn sends a heartbeat to the hubs, µs. An idle worker runs a turn every 100 ms.
const HEARTBEAT_US: u64 = 150_000;

/// The path by which events reach a hub.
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
    /// True from the hub's first `Sync` until it is forgotten. Only a listening hub gets unsolicited events.
    is_listening: bool,
    /// Whether the hub belongs to another node.
    is_foreign: bool,
    subscriptions: OrderedMap<u64, (Topic, Rc<[u8]>)>,
    name_bytes: usize,
    sequence_numbers: order::LinkSequenceNumbers,
}

/// Encoded hub events for a worker of this node.
#[derive(Debug, Default)]
struct LocalOutbox {
    frames: Vec<u8>,
    /// Bytes that were sent and that the receiver has not acknowledged yet.
    ahead_bytes: usize,
}

/// The attached hubs, and the routes by which events reach them.
#[derive(Debug, Default)]
struct AttachedHubs {
    attached: Slab<AttachedHub>,
    by_route: OrderedMap<HubRoute, u64>,
    outboxes: OrderedMap<u16, LocalOutbox>,
    /// Hubs that fell behind and have yet to be detached.
    forgotten: Vec<HubRoute>,
    backlog_bytes_max: usize,
}

impl AttachedHubs {
    /// Sends frames that a hub has requested, without checking its backlog.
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

    /// Sends an unsolicited event, or forgets the hub if its backlog is over the limit.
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
        ringfort_net::event!(
            WARN,
            "a proxy or node does not keep up with its messages: its subscribers will be disconnected"
        );
        state.is_listening = false;
        let route = state.route;
        self.forgotten.push(route);
        self.put(route, ports, |out| HubEvent::Forgot {}.encode(out));
    }

    /// Whether a hub belongs to a proxy or to this node. Only those get prefix invalidations.
    fn receives_key_events(&self, hub_key: u64) -> bool {
        self.attached.get(hub_key).is_some_and(|attached| !attached.is_foreign)
    }

    /// The id by which a hub knows the origin of a write, or 0 if the write did not come from that hub.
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

/// One worker's service to the hubs that are attached to it.
#[derive(Debug, Default)]
pub(super) struct HubService {
    hubs: AttachedHubs,
    blocking: blocking::Blocking,
    topics: topics::Topics,
    events: events::KeyspaceEvents,
    caches: caches::Caches,
    /// The current leader term of each partition that this worker leads.
    leader_states: OrderedMap<u16, LeaderState>,
    publishing: publications::Publishing,
    heartbeat_us: u64,
    next_loss_check_us: u64,
}

impl HubService {
    pub(super) fn new(limits: &Limits) -> Self {
        // 64 MiB with the production limits, so that one message of the largest size may follow another.
        let backlog_bytes_max = limits.reply_room_bytes.saturating_mul(8).max(256);
        Self {
            hubs: AttachedHubs { backlog_bytes_max, ..AttachedHubs::default() },
            caches: caches::Caches::new(limits),
            ..Self::default()
        }
    }

    /// Handles a request of the hub at `route`.
    ///
    /// # Errors
    /// The request exceeds the limits that a hub must keep. The caller drops the link.
    pub(super) fn take(
        &mut self,
        route: HubRoute,
        request: &HubRequest<'_>,
        ports: &mut PortTable,
    ) -> Result<(), WireError> {
        if let HubRequest::Sequenced { .. } | HubRequest::Await { .. } | HubRequest::Delivered { .. } =
            request
        {
            self.take_order_request(route, request);
            return Ok(());
        }
        self.remove_forgotten();
        if let HubRequest::Attach { hub, serial, is_foreign } = *request {
            self.attach(route, hub, serial, is_foreign);
        }
        let Some(&hub_key) = self.hubs.by_route.get(&route) else { return Ok(()) };
        match *request {
            HubRequest::Sync { serial } => self.sync(hub_key, serial, ports),
            HubRequest::Subscribe { id, topic, subscribers, name } => {
                self.subscribe(hub_key, id, topic, subscribers, name)?;
                self.listen((hub_key, id), subscribers != 0 && topic.may_receive_events(name), ports);
            }
            HubRequest::Notify { epoch, letters } => {
                self.follow_letters(epoch, EventLetters(letters & !ONE_PUBLISH_PARTITION), ports);
            }
            HubRequest::Track { .. } | HubRequest::Untrack { .. } | HubRequest::Probe { .. } => {
                self.handle_cache_request(hub_key, request, ports)
            }
            HubRequest::Resume { .. } => {}
            HubRequest::Publish { .. } => self.queue_publication(hub_key, request, ports),
            HubRequest::Count { question, part: RECEIVERS, topic, name } => {
                let count = self.topics.find(topic, name, &mut Vec::new());
                self.hubs.send(hub_key, &HubEvent::Answer { question, part: 0, count, names: &[] }, ports);
            }
            HubRequest::Count { question, part, topic, name } => {
                let answer =
                    HubEvent::Answer { question, part, count: self.count(route, topic, name), names: &[] };
                self.hubs.put(route, ports, |out| answer.encode(out));
            }
            HubRequest::List { question, topic, pattern } => {
                let (count, names) = self.list(route, topic, pattern, ports);
                self.hubs.send(hub_key, &HubEvent::Answer { question, part: 0, count, names: &names }, ports);
            }
            HubRequest::Enter { .. } | HubRequest::Pass { .. } | HubRequest::Leave { .. } => {
                self.handle_blocking_request(hub_key, request, ports.now_us)?
            }
            HubRequest::Attach { .. }
            | HubRequest::Sequenced { .. }
            | HubRequest::Await { .. }
            | HubRequest::Delivered { .. } => {}
        }
        Ok(())
    }

    /// Adopts the setting for keyspace events of this node's cluster map, if that is newer.
    pub(super) fn follow_map(&mut self, ports: &mut PortTable) {
        let Some(map) = &ports.map else { return };
        if self.events.is_older_than(map.epoch) {
            self.follow_letters(map.epoch, EventLetters::of(map), ports);
        }
    }

    fn attach(&mut self, route: HubRoute, hub: u64, serial: u64, is_foreign: bool) {
        self.detach(route);
        match self.hubs.find(hub) {
            // An `Attach` left over from a broken link may be read after that of the link which replaced it.
            Some((_, other)) if serial < other.serial => return,
            Some((_, other)) => self.detach(other.route),
            None => {}
        }
        let attached = AttachedHub {
            route,
            hub,
            serial,
            is_listening: false,
            is_foreign,
            subscriptions: OrderedMap::new(),
            name_bytes: 0,
            sequence_numbers: order::LinkSequenceNumbers::default(),
        };
        self.hubs.by_route.insert(route, self.hubs.attached.insert(attached));
    }

    fn sync(&mut self, hub_key: u64, serial: u64, ports: &mut PortTable) {
        let Some(state) = self.hubs.attached.get_mut(hub_key) else { return };
        let (route, is_first) = (state.route, !std::mem::replace(&mut state.is_listening, true));
        if is_first {
            self.leader_states.values_mut().for_each(|leader| leader.lost_runs.repeat());
        }
        self.hubs.put(route, ports, |out| {
            HubEvent::Synced { serial }.encode(out);
            // A hub that starts listening has missed the announcements of the current leader terms.
            if is_first {
                let initial = self
                    .leader_states
                    .iter()
                    .flat_map(|(partition, leader)| leader.initial_events(*partition, &self.events));
                initial.for_each(|event| event.encode(out));
                self.leader_states
                    .values()
                    .filter_map(|leader| leader.sealed)
                    .for_each(|seal| seal.encode(out));
            }
        });
    }

    /// Detaches the hub at `route`, and drops its subscriptions, wait entries and tracked keys.
    pub(super) fn detach(&mut self, route: HubRoute) {
        let Some(key) = self.hubs.by_route.remove(&route) else { return };
        let Some(attached) = self.hubs.attached.remove(key) else { return };
        self.blocking.remove_hub(key);
        self.events.forget(key);
        self.caches.forget(key);
        for (id, (topic, name)) in attached.subscriptions {
            self.topics.remove(topic, &name, (key, id));
        }
    }

    fn remove_forgotten(&mut self) {
        while let Some(route) = self.hubs.forgotten.pop() {
            self.detach(route);
        }
    }

    /// Records that a worker of this node has consumed `bytes` of hub events.
    pub(super) fn taken(&mut self, worker: u16, bytes: usize) {
        self.hubs.outboxes.entry(worker).or_default().ahead_bytes -= bytes;
    }

    /// Takes the encoded events for this worker's own hub.
    pub(super) fn take_own_events(&mut self, worker: u16) -> Vec<u8> {
        self.hubs.outboxes.get_mut(&worker).map_or_else(Vec::new, |outbox| std::mem::take(&mut outbox.frames))
    }

    /// Sends a heartbeat if one is due, and the queued events for the node's other workers.
    pub(super) fn end_turn(&mut self, ports: &mut PortTable) {
        let now_us = ports.now_us;
        if self.heartbeat_us + HEARTBEAT_US <= now_us {
            self.heartbeat_us = now_us;
            self.hubs.broadcast(&HubEvent::Beat {}, ports);
        }
        self.remove_forgotten();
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

/// The one partition through which a topic's messages go; `None` if they go by their channel's slot.
fn only_partition_of(topic: Topic, ports: &PortTable) -> Option<u16> {
    let map = ports.map.as_ref().filter(|_| topic == Topic::Channel)?;
    Some(publish_partition(map.partitions))
}
