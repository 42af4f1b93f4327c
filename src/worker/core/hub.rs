//! The [hub](ringfort_proxy::hub) of the clients of a node's own port: the same as a proxy's.
//!
//! It reaches its own worker directly, and the others of its node through their queues. Once a client uses channels it also has links to
//! the workers of all other nodes, which take it for a proxy.

use super::{WorkerCore, WorkerOptions};
use crate::clock::Now;
use crate::log::Disk;
use crate::shard::{Access, Origin};
use crate::worker::exchange::Item;
use crate::worker::ports::PortTable;
use crate::worker::shared::Shared;
use crate::worker::watchers::Holder;
use ringfort_proxy::LinkId;
use ringfort_proxy::hub::{Audience, HUB_CLIENT, Hub, Order};
use ringfort_proxy::random::Random;
use ringfort_proxy::session::{Host as _, Session, Ticket};
use ringfort_ring::NodeId;
use ringfort_wire::{ClusterMap, GroupId, Kind, WireError, frame};

/// How long a command may take, µs; as in a proxy by default.
const DEADLINE_US: u64 = 5_000_000;
/// The number of this node in its hub's links.
const HOME: usize = 0;

#[derive(Debug)]
pub(super) struct PortHub {
    pub(super) hub: Hub,
    /// Whether it has got something to do since its last turn.
    pub(super) is_due: bool,
    /// By their numbers in links.
    nodes: Vec<NodeId>,
    /// Frames for other nodes.
    output: Vec<(LinkId, Vec<u8>)>,
}

impl PortHub {
    pub(super) fn new(options: &WorkerOptions, shared: &Shared, map: &ClusterMap) -> Self {
        let parts = [shared.run_id as u64, shared.store_id as u64, options.seed, options.worker.into()];
        let id = parts.into_iter().fold(0, |id, part| Random::new(id ^ part).next());
        let clients = shared.clients.worker(options.worker.into());
        let mut hub = Hub::new(id, Some(options.node.clone()), DEADLINE_US, clients);
        hub.follow_map(map);
        for worker in 0..shared.workers {
            hub.link_up(LinkId { node: HOME, worker }, options.node.clone(), shared.workers);
        }
        Self { hub, is_due: false, nodes: vec![options.node.clone()], output: Vec::new() }
    }
}

impl Audience for PortTable {
    #[inline]
    fn session(&mut self, client: u64) -> Option<&mut Session> {
        let state = self.clients.get_mut(client)?;
        if !std::mem::replace(&mut state.is_pushed, true) {
            self.touched_clients.push(client);
        }
        Some(&mut state.session)
    }

    fn answer(&mut self, client: u64, ticket: Ticket, reply: &[u8]) {
        self.client_reply(client, ticket, reply);
    }

    fn remove(&mut self, client: u64) {
        self.clients.remove(client);
    }
}

impl<D: Disk> WorkerCore<D> {
    /// The workers of other nodes to which its hub wants links, on the channel of requests.
    pub fn wanted_hub_links(&self) -> Vec<(NodeId, u16)> {
        let Some(map) = self.view.map().filter(|_| self.port.hub.has_channels()) else { return Vec::new() };
        let others = map.nodes.iter().map(|node| &node.id).filter(|id| **id != self.options.node);
        others.flat_map(|id| (0..self.peer_workers(id)).map(|worker| (id.clone(), worker))).collect()
    }

    /// Such a link is up, to a node with so many workers.
    pub fn hub_link_up(&mut self, node: &NodeId, worker: u16, workers: u16) -> LinkId {
        let PortHub { hub, nodes, .. } = &mut self.port;
        let number = nodes.iter().position(|known| known == node).unwrap_or_else(|| {
            nodes.push(node.clone());
            nodes.len() - 1
        });
        let link = LinkId { node: number, worker };
        hub.link_up(link, node.clone(), workers);
        link
    }

    /// It is lost.
    pub fn hub_link_down(&mut self, link: LinkId) {
        self.port.hub.link_down(link);
        self.port.output.retain(|(to, _)| *to != link);
    }

    /// Takes the whole frames at the start of what came on it, and returns their length.
    ///
    /// # Errors
    /// They are malformed: drop the link.
    pub fn hub_link_data(&mut self, link: LinkId, bytes: &[u8], now: Now) -> Result<usize, WireError> {
        self.clients.set_now(now.boot_us);
        let mut start = 0;
        while let Some(frame) = frame::next(&bytes[start..])? {
            if frame.kind == Kind::Note {
                self.port.hub.note(link, frame.body, now.boot_us, &mut self.ports)?;
            }
            start += frame.consumed;
        }
        Ok(start)
    }

    /// Takes the frames to send on those links.
    pub fn take_hub_output(&mut self) -> Vec<(LinkId, Vec<u8>)> {
        std::mem::take(&mut self.port.output)
    }

    #[inline(never)]
    pub(super) fn turn_hub(&mut self, now: Now) {
        // In this turn, so that an invalidation leaves with the reply to its write.
        let own = LinkId { node: HOME, worker: self.options.worker };
        let notes = self.watchers.as_mut().map_or_else(Vec::new, |all| all.take_own_notes(own.worker));
        let taken = self.hub_link_data(own, &notes, now);
        debug_assert_eq!(taken, Ok(notes.len()), "a worker sends whole notes");
        let (PortHub { hub, is_due, .. }, ports) = (&mut self.port, &mut self.ports);
        *is_due = false;
        for (client, ticket, reply) in std::mem::take(&mut ports.carried) {
            hub.publish_carried(client, ticket, &reply, now.boot_us, ports);
        }
        for (ticket, reply) in std::mem::take(&mut ports.ordered) {
            hub.order_done(ticket, reply);
        }
        hub.turn(now.boot_us, ports);
        self.send_watches(now);
        for order in self.port.hub.take_orders() {
            self.execute_order(&order, now);
        }
        self.port.is_due |= !self.ports.ordered.is_empty();
    }

    /// Comes before the command that a client's session has just given out is sent anywhere.
    #[cold]
    pub(super) fn track_reads(&mut self, client: u64, now: Now) {
        if let Some(state) = self.ports.clients.get_mut(client) {
            self.port.hub.track(client, &mut state.session);
            self.port.is_due = true;
            self.send_watches(now);
        }
    }

    fn send_watches(&mut self, now: Now) {
        let (PortHub { hub, output, .. }, ports, mut own) = (&mut self.port, &mut self.ports, Vec::new());
        hub.take_output(|link, frames| match link.node {
            HOME if link.worker == ports.worker => own.extend_from_slice(frames),
            HOME => ports.workers.put(link.worker, Item::Watches { worker: ports.worker }, frames),
            _ => output.push((link, frames.to_vec())),
        });
        if !own.is_empty() {
            self.stir();
            self.port.is_due = true;
            self.take_local_watches(self.options.worker, &own, now);
        }
    }

    fn execute_order(&mut self, order: &Order, now: Now) {
        let Order { ticket, slot, is_tls, .. } = *order;
        let Some(group) = self.view.map().map(|map| GroupId::of(map.partitions.of(slot))) else { return };
        let worker = self.options.worker;
        let origin = Origin::Client { worker, client: HUB_CLIENT, ticket, slot, is_tls, is_scan: false };
        let access = if order.is_write { Access::Write } else { Access::Read };
        self.execute(origin, group, access, false, &order.body, now);
    }

    /// Takes frames of the hub of a worker of this node.
    pub(super) fn take_local_watches(&mut self, worker: u16, mut frames: &[u8], now: Now) {
        self.ports.now_us = now.boot_us;
        while let Ok(Some(frame)) = frame::next(frames) {
            let taken = self.take_watch(Holder::Worker(worker), frame.body);
            debug_assert!(taken.is_ok(), "a hub keeps its bounds");
            frames = &frames[frame.consumed..];
        }
    }

    /// Takes notes of a worker of this node.
    pub(super) fn take_local_notes(&mut self, worker: u16, frames: &[u8], now: Now) {
        let taken = self.hub_link_data(LinkId { node: HOME, worker }, frames, now);
        debug_assert_eq!(taken, Ok(frames.len()), "a worker sends whole notes");
        self.ports.workers.put(
            worker,
            Item::NotesTaken { worker: self.options.worker, bytes: frames.len() },
            &[],
        );
    }
}
