//! Links to and from other nodes, which carry Raft messages and meta requests.

use super::super::ports::LINK_BYTES_KEPT;
use super::super::unreached::UNREACHED_AFTER_US;
use super::refusals::{Refusals, is_starting};
use super::{LARGE_READ_BYTES, READ_BYTES, Shell};
use crate::clock::{Clock as _, SystemClock};
use crate::failpoint::{self, Point};
use crate::worker::pulse::HeardNode;
use ringfort_net::link::{Link, LinkHandler, OutgoingLink};
use ringfort_net::system::{spawn_local, until_next};
use ringfort_net::{limit_unacknowledged, meta_request, peer, stream};
use ringfort_resp::level;
use ringfort_ring::NodeId;
use ringfort_wire::hello::{Channel, Hello, HelloAck};
use ringfort_wire::{MetaChange, frame};
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// Time allowed for the connection and the handshake, for each address of a peer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Time without a TCP acknowledgement after which a link is closed.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// Time allowed for a client's meta request. A proxy allows the same for any command.
const META_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Time between two looks at the boards for a node that may be starting, and their number before it is called anyway (5 s).
const LOOK_PAUSE: Duration = Duration::from_millis(100);
const LOOKS_MAX: usize = 50;

impl Shell {
    /// Opens the links that the core has begun to need.
    #[inline]
    pub(super) fn follow_peers(self: &Rc<Self>) {
        let unopened = self.core.borrow_mut().take_unopened_links();
        unopened.iter().for_each(|(node, worker)| self.open_peer(node, *worker));
    }

    /// Opens the link to one worker of a peer, unless it exists. It is kept for as long as the peer is a member.
    fn open_peer(self: &Rc<Self>, node: &NodeId, worker: u16) {
        self.peers.borrow_mut().entry((node.clone(), worker)).or_insert_with(|| {
            // The link buffers only what a full socket leaves over, so it keeps no capacity.
            let link = Rc::new(OutgoingLink::new(0));
            spawn_local(Rc::clone(self).keep_peer(node.clone(), worker, Rc::clone(&link)));
            link
        });
    }

    async fn keep_peer(self: Rc<Self>, node: NodeId, worker: u16, link: Rc<OutgoingLink>) {
        let handler = PeerHandler {
            shell: &self,
            node: &node,
            worker,
            refusals: Refusals::default(),
            trying_since_us: None,
            may_be_starting: true,
        };
        link.run(handler, &self.read_buffer).await;
        self.shared.unreached.remove(&node);
        self.peers.borrow_mut().remove(&(node, worker));
    }

    /// Sends Raft messages. They are dropped if the link has yet to open or the peer is not reading, and are then resent.
    pub(super) fn send_to_peer(self: &Rc<Self>, node: &NodeId, worker: u16, bytes: &[u8]) {
        if let Some(link) = self.peers.borrow().get(&(node.clone(), worker)) {
            return link.send_or_drop(bytes, self.peer_bytes_max, |stream| {
                failpoint::torn(Point::PeerSendTorn, bytes, |bytes| stream.try_write(bytes))
            });
        }
        self.open_peer(node, worker);
    }

    /// Like [`Self::connect`], for a link that must notice a peer that vanishes without closing the connection.
    pub(super) async fn connect_long_lived(
        &self,
        node: &NodeId,
        channel: Channel,
        to_worker: u16,
    ) -> io::Result<(Link, HelloAck)> {
        let (stream, ack) = self.connect(node, channel, to_worker).await?;
        // If this fails, a dead link only takes longer to be noticed.
        let _ = limit_unacknowledged(stream.tcp(), PEER_TIMEOUT);
        Ok((stream, ack))
    }

    /// Connects to a worker of a node and performs the handshake.
    pub(super) async fn connect(
        &self,
        node: &NodeId,
        channel: Channel,
        to_worker: u16,
    ) -> io::Result<(Link, HelloAck)> {
        let map = self.shared.map().ok_or_else(|| io::Error::other("no cluster map"))?;
        let hello = self.hello(channel, to_worker);
        let (directory, secret) = (&self.shared.directory, self.secret.as_ref());
        let connected = directory.connect_within(CONNECT_TIMEOUT, &map, node, &hello, secret).await;
        let (stream, ack) = connected.inspect_err(|error| self.shared.link_failed(error))?;
        peer::expect_level(&ack, self.shared.level())?;
        Ok((stream, ack))
    }

    fn hello(&self, channel: Channel, to_worker: u16) -> Hello {
        Hello {
            feature_level: level::NEWEST,
            channel,
            cluster_id: self.shared.map().map_or(0, |m| m.cluster_id),
            node: self.node.0.clone(),
            store_id: self.shared.store_id,
            worker: self.worker,
            to_worker,
            nonce: None,
        }
    }

    /// Sends a client's cluster map change to the meta group, and answers the client.
    pub(super) async fn run_meta_request(self: Rc<Self>, request: u64, write: MetaChange) {
        let (hello, known) = (self.hello(Channel::Control, 0), || self.shared.map().as_deref().cloned());
        // Install the map that contains the change before the client gets its answer.
        let take = |map| {
            self.shared.set_map(&map);
            Ok(())
        };
        let outcome =
            meta_request::run(write, (&hello, self.secret.as_ref()), META_REQUEST_TIMEOUT, known, take).await;
        self.core.borrow_mut().meta_request_done(request, &outcome);
        self.inbox.turns.request();
    }

    /// Reads the Raft messages of a peer that knows feature levels up to `level`.
    pub(super) async fn serve_raft(self: Rc<Self>, stream: Link, level: u16) {
        let mut input: Vec<u8> = Vec::new();
        let mut buffer = vec![0; READ_BYTES];
        loop {
            if stream.ready(true, false).await.is_err() {
                return;
            }
            let is_large = match stream.try_read(&mut buffer) {
                Ok(0) => return,
                Ok(n) => {
                    input.extend_from_slice(&buffer[..n]);
                    n >= LARGE_READ_BYTES
                }
                Err(e) if !stream::is_fatal(&e) => continue,
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    return ringfort_net::event!(WARN, %error, "a peer's link is dropped");
                }
                Err(_) => return,
            };
            failpoint::pass(Point::PeerReceive);
            if let Err(error) = self.shared.admit("the peer", level) {
                ringfort_net::event!(WARN, %error, "a peer's link is dropped");
                return;
            }
            let now = self.clock.now();
            let mut start = 0;
            loop {
                match frame::next(&input[start..], Channel::Raft) {
                    Ok(Some(f)) => {
                        let outcome = self.core.borrow_mut().handle_peer_frame(f.kind, f.body, now);
                        if let Err(error) = outcome {
                            ringfort_net::event!(WARN, %error, "a peer's link is dropped");
                            return;
                        }
                        start += f.consumed;
                    }
                    Ok(None) => break,
                    Err(error) => {
                        ringfort_net::event!(WARN, %error, "a peer's link is dropped");
                        return;
                    }
                }
            }
            input.drain(..start);
            if input.is_empty() {
                input.shrink_to(LINK_BYTES_KEPT);
            }
            failpoint::pass(Point::PeerReceived);
            self.inbox.turns.request();
            if is_large {
                // More input is probably waiting, perhaps a lot. Let the other tasks run first.
                tokio::task::yield_now().await;
            }
        }
    }
}

/// Handles the outgoing Raft link to one worker of a peer.
struct PeerHandler<'a> {
    shell: &'a Rc<Shell>,
    node: &'a NodeId,
    worker: u16,
    refusals: Refusals,
    /// When the first of the attempts began that have all failed.
    trying_since_us: Option<u64>,
    /// Whether the peer has not been called yet, or has said that it is starting.
    may_be_starting: bool,
}

impl PeerHandler<'_> {
    /// Waits until the boards hear the peer, unless it is a keeper. A node that is starting refuses a link only after the handshake,
    /// and dozens of callers would keep it from ever getting ready.
    async fn await_start(&self) {
        let shared = &self.shell.shared;
        if shared.map().is_none_or(|map| !map.has_pulse() || map.keepers().contains(&self.node)) {
            return;
        }
        for _ in 0..LOOKS_MAX {
            if shared.pulse.heard().get(self.node).is_some_and(HeardNode::is_heard) {
                return;
            }
            tokio::time::sleep(until_next(LOOK_PAUSE)).await;
        }
    }

    /// Records how an attempt to connect has ended that began at `began_us`.
    fn record_attempt(&mut self, began_us: u64, error: Option<&io::Error>) {
        let unreached = &self.shell.shared.unreached;
        let Some(error) = error else {
            if self.trying_since_us.take().is_some() && unreached.remove(self.node) {
                ringfort_net::event!(INFO, peer = %self.node, "this node reaches the peer again");
            }
            return;
        };
        if *self.trying_since_us.get_or_insert(began_us) + UNREACHED_AFTER_US <= SystemClock.now().boot_us {
            unreached.add(self.node, error);
        }
    }
}

impl LinkHandler for PeerHandler<'_> {
    type Id = ();
    const LARGE_READ_BYTES: usize = LARGE_READ_BYTES;

    fn is_wanted(&self) -> bool {
        self.shell.shared.map().is_some_and(|map| map.node(self.node).is_some())
    }

    async fn connect(&mut self) -> io::Result<(Link, HelloAck)> {
        if self.may_be_starting {
            self.await_start().await;
        }
        let began_us = SystemClock.now().boot_us;
        let connected = self.shell.connect_long_lived(self.node, Channel::Raft, self.worker).await;
        self.may_be_starting = connected.as_ref().is_err_and(is_starting);
        // This link carries the node's pulses or heartbeats, so it notices a cut even in an idle cluster.
        if self.shell.worker == 0 && self.worker == 0 {
            self.record_attempt(began_us, connected.as_ref().err());
        }
        match &connected {
            Ok(_) => self.refusals = Refusals::default(),
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                self.shell.core.borrow_mut().peer_refuses(self.node);
            }
            Err(error) => {
                if peer::is_refusal(error)
                    && self.refusals.record(error.to_string(), SystemClock.now().boot_us)
                {
                    ringfort_net::event!(WARN, peer = %self.node, %error, "a peer refuses the link");
                }
            }
        }
        connected
    }

    fn up(&self, ack: &HelloAck) -> Option<()> {
        failpoint::pass(Point::PeerConnected);
        self.shell.core.borrow_mut().peer_up(self.node.clone(), ack.workers, ack.feature_level);
        self.shell.inbox.turns.request();
        ringfort_net::event!(DEBUG, peer = %self.node, worker = self.worker, "linked to peer");
        Some(())
    }

    fn receive(&self, (): (), bytes: &[u8]) -> io::Result<usize> {
        // The peer never sends on this link, so reading only detects that it closed.
        Ok(bytes.len())
    }

    async fn outgrown(&self, ack: &HelloAck) {
        self.shell.shared.outgrows(ack.feature_level).await;
    }

    fn down(&self, (): (), error: &io::Error) {
        ringfort_net::event!(DEBUG, peer = %self.node, worker = self.worker, %error, "link to peer is lost");
        self.shell.core.borrow_mut().peer_worker_down(self.node, self.worker);
        self.shell.inbox.turns.request();
    }
}
