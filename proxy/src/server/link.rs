//! One link to a node's worker: the handshake, and what the link's events mean to the proxy's core.

use super::worker::Worker;
use crate::WantedLink;
use core::time::Duration;
use ringfort_net::limit_unacknowledged;
use ringfort_net::link::{Link, LinkHandler, OutgoingLink, connect_within};
use ringfort_net::peer::{self, invalid};
use ringfort_net::system::spawn_local;
use ringfort_resp::level;
use ringfort_session::link::LinkId;
use ringfort_wire::hello::{Channel, Hello, HelloAck};
use std::io;
use std::rc::Rc;

/// How long connecting and the handshake may take at each address of a node.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long sent bytes may stay unacknowledged before the connection counts as lost. A machine that loses power or its
/// network sends no reset.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(3);
/// Size of the socket's receive buffer. It bounds how many bytes of large replies can be queued ahead of a small one.
const REPLY_BUFFER_BYTES: usize = 256 << 10;
/// Capacity that an empty buffer keeps, in bytes.
const KEPT_BYTES: usize = 1 << 20;

/// A link that a task keeps connected until it is ended.
pub(super) struct NodeLink {
    /// The node's address.
    pub(super) peer: String,
    pub(super) outgoing: Rc<OutgoingLink>,
}

impl NodeLink {
    pub(super) fn open(worker: Rc<Worker>, wanted: WantedLink) -> Self {
        let outgoing = Rc::new(OutgoingLink::new(KEPT_BYTES));
        let link = Self { peer: wanted.peer.clone(), outgoing: Rc::clone(&outgoing) };
        spawn_local(async move {
            outgoing.run(Handler { worker: &worker, wanted }, &worker.read_buffer).await;
        });
        link
    }
}

struct Handler<'a> {
    worker: &'a Worker,
    wanted: WantedLink,
}

impl LinkHandler for Handler<'_> {
    type Id = LinkId;
    const LARGE_READ_BYTES: usize = 64 << 10;

    async fn connect(&mut self) -> io::Result<(Link, HelloAck)> {
        let connected = connect(self.worker, &self.wanted).await;
        connected.inspect_err(|error| tracing::debug!(node = %self.wanted.node, %error, "cannot connect"))
    }

    fn up(&self, ack: &HelloAck) -> Option<LinkId> {
        let id = self.wanted.link;
        let now_us = self.worker.shared.now_us();
        self.worker.turns.request();
        if !self.worker.core.borrow_mut().link_up(id, ack.workers, now_us) {
            return None;
        }
        tracing::debug!(node = %self.wanted.node, worker = id.worker, "link up");
        Some(id)
    }

    fn receive(&self, id: LinkId, bytes: &[u8]) -> io::Result<usize> {
        self.worker.turns.request();
        self.worker.core.borrow_mut().link_data(id, bytes, self.worker.shared.now_us()).map_err(invalid)
    }

    async fn outgrown(&self, ack: &HelloAck) {
        let mut maps = self.worker.shared.maps.subscribe();
        // This cannot fail, because the worker holds the sender.
        let _ =
            maps.wait_for(|map| map.as_ref().is_some_and(|map| map.feature_level > ack.feature_level)).await;
    }

    fn down(&self, id: LinkId, error: &io::Error) {
        tracing::debug!(node = %self.wanted.node, worker = id.worker, %error, "link down");
        self.worker.core.borrow_mut().link_down(id, self.worker.shared.now_us());
        self.worker.turns.request();
    }
}

async fn connect(worker: &Worker, wanted: &WantedLink) -> io::Result<(Link, HelloAck)> {
    let (cluster_id, level) =
        worker.core.borrow().map().map_or((0, 0), |map| (map.cluster_id, map.feature_level));
    let hello = hello(Channel::Requests, cluster_id, worker.number, wanted.link.worker);
    let secret = worker.shared.options.secret.as_ref();
    let check = |ack: &HelloAck| peer::expect_node(ack, &wanted.node);
    let (stream, ack) = connect_within(CONNECT_TIMEOUT, &wanted.peer, &hello, secret, check).await?;
    peer::expect_level(&ack, level)?;
    limit_unacknowledged(stream.tcp(), UNACKNOWLEDGED_MAX)?;
    socket2::SockRef::from(stream.tcp()).set_recv_buffer_size(REPLY_BUFFER_BYTES)?;
    Ok((stream, ack))
}

/// The handshake message that a proxy sends first.
pub(super) fn hello(channel: Channel, cluster_id: u128, worker: u16, to_worker: u16) -> Hello {
    Hello {
        feature_level: level::NEWEST,
        channel,
        cluster_id,
        node: String::new(),
        store_id: 0,
        worker,
        to_worker,
        nonce: None,
    }
}
