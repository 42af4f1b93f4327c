//! The links of a worker's hub to other workers, of any node.

use super::{LARGE_READ_BYTES, READ_BYTES, Shell};
use crate::clock::Clock as _;
use ringfort_net::link::{Link, LinkHandler, OutgoingLink};
use ringfort_net::system::spawn_local;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::NodeId;
use ringfort_session::link::LinkId;
use ringfort_wire::hello::{Channel, HelloAck};
use std::io;
use std::rc::Rc;

/// Capacity that an empty buffer keeps, in bytes.
const KEPT_BYTES: usize = 2 * READ_BYTES;

#[derive(Debug, Default)]
pub(super) struct HubLinks {
    /// The remote workers for which a task maintains a link.
    kept: OrderedSet<(NodeId, u16)>,
    up: OrderedMap<LinkId, Rc<OutgoingLink>>,
}

impl Shell {
    /// Starts a task for each link that the hub needs and that has none.
    pub(super) fn follow_hub(self: &Rc<Self>) {
        for key in self.core.borrow().wanted_hub_links() {
            if self.hub_links.borrow_mut().kept.insert(key.clone()) {
                spawn_local(Rc::clone(self).keep_hub_link(key));
            }
        }
    }

    pub(super) fn flush_hub(&self) {
        for (id, frames) in self.core.borrow_mut().take_hub_output() {
            if let Some(link) = self.hub_links.borrow().up.get(&id) {
                link.send(|output| output.extend(frames));
            }
        }
    }

    async fn keep_hub_link(self: Rc<Self>, (node, worker): (NodeId, u16)) {
        let link = Rc::new(OutgoingLink::new(KEPT_BYTES));
        link.run(HubHandler { shell: &self, node: &node, worker, link: &link }, &self.read_buffer).await;
        self.hub_links.borrow_mut().kept.remove(&(node, worker));
    }
}

/// Handles the hub's link to one worker of a node.
struct HubHandler<'a> {
    shell: &'a Shell,
    node: &'a NodeId,
    worker: u16,
    link: &'a Rc<OutgoingLink>,
}

impl LinkHandler for HubHandler<'_> {
    type Id = LinkId;
    const LARGE_READ_BYTES: usize = LARGE_READ_BYTES;

    fn is_wanted(&self) -> bool {
        self.shell.core.borrow().wanted_hub_links().contains(&(self.node.clone(), self.worker))
    }

    async fn connect(&mut self) -> io::Result<(Link, HelloAck)> {
        self.shell.connect_long_lived(self.node, Channel::Requests, self.worker).await
    }

    fn up(&self, ack: &HelloAck) -> Option<LinkId> {
        let id = self.shell.core.borrow_mut().hub_link_up(self.node, self.worker, ack.workers);
        self.shell.hub_links.borrow_mut().up.insert(id, Rc::clone(self.link));
        self.shell.inbox.turns.request();
        Some(id)
    }

    fn receive(&self, id: LinkId, bytes: &[u8]) -> io::Result<usize> {
        self.shell.inbox.turns.request();
        self.shell
            .core
            .borrow_mut()
            .hub_link_data(id, bytes, self.shell.clock.now())
            .map_err(io::Error::other)
    }

    async fn outgrown(&self, ack: &HelloAck) {
        self.shell.shared.outgrows(ack.feature_level).await;
    }

    fn down(&self, id: LinkId, error: &io::Error) {
        ringfort_net::event!(DEBUG, peer = %self.node, worker = self.worker, %error, "the link for channels and pops is lost");
        self.shell.hub_links.borrow_mut().up.remove(&id);
        self.shell.core.borrow_mut().hub_link_down(id);
    }
}
