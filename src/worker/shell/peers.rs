//! Links to and from other nodes, which carry Raft messages and meta requests.

use super::super::ports::PEER_BYTES_MAX;
use super::refusals::Refusals;
use super::{LARGE_READ_BYTES, READ_BYTES, Shell};
use crate::clock::{Clock as _, SystemClock};
use crate::failpoint::{self, Point};
use ringfort_net::link::Link;
use ringfort_net::stream::{self, ClientStream};
use ringfort_net::{meta_request, peer};
use ringfort_ring::NodeId;
use ringfort_wire::hello::{Channel, Hello, HelloAck};
use ringfort_wire::internal::next_frame;
use ringfort_wire::{FEATURE_LEVEL, MetaWrite};
use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::spawn_local;

/// Time allowed for the connection and the handshake, for each address of a peer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Time without a TCP acknowledgement after which a link is closed.
pub(super) const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// Time allowed for a client's meta request. A proxy allows the same for any command.
const META_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Shortest and longest wait between two attempts to reach a peer.
pub(super) const RECONNECT: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(500));

/// An outgoing Raft link to one worker of a peer.
#[derive(Debug, Default)]
pub(super) struct PeerLink {
    stream: RefCell<Option<Rc<Link>>>,
    unsent: RefCell<Vec<u8>>,
    wake: Notify,
}

impl Shell {
    /// Opens a link to worker 0 of every other node that has none. Its handshake triggers the links to the node's other
    /// workers.
    pub(super) fn follow_peers(self: &Rc<Self>) {
        let Some(map) = self.shared.map() else { return };
        for node in map.nodes.iter().filter(|n| n.id != self.node) {
            let key = (node.id.clone(), 0);
            if !self.peers.borrow().contains_key(&key) {
                self.open_peer(key);
            }
        }
    }

    fn open_peer(self: &Rc<Self>, key: (NodeId, u16)) {
        let link = Rc::new(PeerLink::default());
        self.peers.borrow_mut().insert(key.clone(), Rc::clone(&link));
        spawn_local(Rc::clone(self).keep_peer(key, link));
    }

    /// Keeps a link to one worker of a peer for as long as the peer is a member and this worker lives.
    async fn keep_peer(self: Rc<Self>, key: (NodeId, u16), link: Rc<PeerLink>) {
        let mut wait = RECONNECT.0;
        let mut refusals = Refusals::default();
        while self.shared.map().is_some_and(|map| map.node(&key.0).is_some()) {
            let connected = self.connect(&key.0, Channel::Raft, key.1).await;
            if let Err(error) = &connected
                && peer::is_refusal(error)
                && refusals.record(error.to_string(), SystemClock.now().boot_us)
            {
                tracing::warn!(peer = %key.0, %error, "a peer refuses the link");
            }
            if let Ok((stream, ack)) = connected {
                failpoint::pass(Point::PeerConnected);
                wait = RECONNECT.0;
                refusals = Refusals::default();
                self.core.borrow_mut().peer_up_at(key.0.clone(), ack.workers, ack.feature_level);
                self.inbox.turns.request();
                for worker in 1..ack.workers {
                    if !self.peers.borrow().contains_key(&(key.0.clone(), worker)) {
                        self.open_peer((key.0.clone(), worker));
                    }
                }
                // This detects a peer that vanishes without closing the connection.
                let _ = socket2::SockRef::from(stream.tcp()).set_tcp_user_timeout(Some(PEER_TIMEOUT));
                let stream = Rc::new(stream);
                *link.stream.borrow_mut() = Some(Rc::clone(&stream));
                tracing::debug!(peer = %key.0, worker = key.1, "linked to peer");
                tokio::select! {
                    _ = serve_peer(&stream, &link) => {}
                    () = self.shared.outgrows(ack.feature_level) => {}
                }
                *link.stream.borrow_mut() = None;
                // The leftover may start in the middle of a frame, so it must not go out on the next connection.
                link.unsent.borrow_mut().clear();
                tracing::debug!(peer = %key.0, worker = key.1, "link to peer is lost");
                self.core.borrow_mut().peer_worker_down(&key.0, key.1);
                self.inbox.turns.request();
            }
            tokio::time::sleep(wait).await;
            wait = (wait * 2).min(RECONNECT.1);
        }
        self.peers.borrow_mut().remove(&key);
    }

    pub(super) fn send_to_peer(&self, node: &NodeId, worker: u16, bytes: &[u8]) {
        let peers = self.peers.borrow();
        let Some(link) = peers.get(&(node.clone(), worker)) else { return };
        let stream = link.stream.borrow().clone();
        let Some(stream) = stream else { return };
        let mut unsent = link.unsent.borrow_mut();
        let send = |bytes: &[u8]| stream.try_write(bytes);
        // Ignore a write error here: the link's own task sees it too, and closes the link.
        let sent = match unsent.is_empty() {
            true => failpoint::torn(Point::PeerSendTorn, bytes, send).unwrap_or(0),
            false => 0,
        };
        if sent < bytes.len() {
            // Drop the bytes only if none of them went out, because half a frame would corrupt the stream.
            if unsent.len() + bytes.len() > PEER_BYTES_MAX && sent == 0 {
                return; // the peer is not reading; Raft will resend
            }
            unsent.extend_from_slice(&bytes[sent..]);
            link.wake.notify_one();
        } else if stream.has_unsent() {
            link.wake.notify_one();
        }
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
            feature_level: FEATURE_LEVEL,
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
    pub(super) async fn run_meta_request(self: Rc<Self>, request: u64, write: MetaWrite) {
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
                    return tracing::warn!(%error, "a peer's link is dropped");
                }
                Err(_) => return,
            };
            failpoint::pass(Point::PeerReceive);
            if let Err(error) = self.shared.admit("the peer", level) {
                tracing::warn!(error, "a peer's link is dropped");
                return;
            }
            let now = self.clock.now();
            let mut start = 0;
            loop {
                match next_frame(&input[start..], Channel::Raft) {
                    Ok(Some(f)) => {
                        let outcome = self.core.borrow_mut().handle_peer_frame(f.kind, f.body, now);
                        if let Err(error) = outcome {
                            tracing::warn!(%error, "a peer's link is dropped");
                            return;
                        }
                        start += f.consumed;
                    }
                    Ok(None) => break,
                    Err(error) => {
                        tracing::warn!(%error, "a peer's link is dropped");
                        return;
                    }
                }
            }
            input.drain(..start);
            failpoint::pass(Point::PeerReceived);
            self.inbox.turns.request();
            if is_large {
                // More input is probably waiting, perhaps a lot. Let the other tasks run first.
                tokio::task::yield_now().await;
            }
        }
    }
}

/// Sends the bytes that the turn could not, until the peer closes or the link fails.
async fn serve_peer(stream: &Link, link: &PeerLink) -> io::Result<()> {
    loop {
        let has_unsent = !link.unsent.borrow().is_empty();
        let ready = tokio::select! {
            ready = stream.ready(true, has_unsent) => ready?,
            () = link.wake.notified() => continue,
        };
        if ready.is_writable() && has_unsent {
            let mut unsent = link.unsent.borrow_mut();
            match stream.try_write(&unsent) {
                Ok(n) => drop(unsent.drain(..n)),
                Err(e) if !stream::is_fatal(&e) => {}
                Err(e) => return Err(e),
            }
        }
        if ready.is_readable() {
            // The peer never sends on this link, so reading only detects that it closed.
            match stream.try_read(&mut vec![0; ClientStream::READ_BYTES_MIN]) {
                Ok(0) => return Ok(()),
                Ok(_) => {}
                Err(e) if !stream::is_fatal(&e) => {}
                Err(e) => return Err(e),
            }
        }
    }
}
