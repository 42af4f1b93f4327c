//! The second Raft connection to a peer's worker, for large entries and catch-up (`core/rounds/bulk.rs`).
//!
//! It is opened when it is first needed. The peer reads it like the first one, so it may be of any version.

use super::{LARGE_READ_BYTES, Shell};
use crate::worker::ports::{LINK_BYTES_KEPT, PEER_BYTES_MAX};
use ringfort_net::link::{Link, LinkHandler, OutgoingLink};
use ringfort_net::system::spawn_local;
use ringfort_ring::NodeId;
use ringfort_wire::hello::{Channel, HelloAck};
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// Most bytes that wait in the kernel. The core takes what the socket has accepted to be on its way.
const KERNEL_UNSENT_BYTES: u32 = 256 << 10;
/// Time after a failure to connect until the next attempt.
const FALLBACK: Duration = Duration::from_secs(10);

impl Shell {
    /// Takes `frames` if the connection is open, and otherwise opens it. Returns the bytes that wait for the socket.
    pub(super) fn send_bulk_to_peer(
        self: &Rc<Self>,
        node: &NodeId,
        worker: u16,
        frames: &mut Vec<u8>,
    ) -> usize {
        let to = (node.clone(), worker);
        if self.without_bulk_link.borrow().contains(&to) {
            if !frames.is_empty() {
                self.send_to_peer(node, worker, &std::mem::take(frames));
            }
            return self.unsent_on_first_link(&to).unwrap_or(0);
        }
        let mut links = self.bulk_peers.borrow_mut();
        let link = links.entry(to).or_insert_with(|| {
            let link = Rc::new(OutgoingLink::new(LINK_BYTES_KEPT));
            spawn_local(Rc::clone(self).run_bulk_link(node.clone(), worker, Rc::clone(&link)));
            link
        });
        if !frames.is_empty() && link.unsent_bytes().is_some_and(|bytes| bytes < PEER_BYTES_MAX) {
            link.send(|out| if out.is_empty() { std::mem::swap(out, frames) } else { out.append(frames) });
        }
        link.unsent_bytes().unwrap_or(0)
    }

    fn unsent_on_first_link(&self, to: &(NodeId, u16)) -> Option<usize> {
        self.peers.borrow().get(to)?.unsent_bytes()
    }

    /// Lets bulk take the first connection for a while, if that is open. Heartbeats would keep a leader that commits nothing.
    async fn fall_back(&self, to: (NodeId, u16), error: &io::Error) {
        if self.unsent_on_first_link(&to).is_none() {
            return;
        }
        ringfort_net::event!(INFO, peer = %to.0, %error, "no second connection: large entries take the first one");
        self.without_bulk_link.borrow_mut().insert(to.clone());
        self.inbox.turns.request();
        tokio::time::sleep(FALLBACK).await;
        self.without_bulk_link.borrow_mut().remove(&to);
    }

    async fn run_bulk_link(self: Rc<Self>, node: NodeId, worker: u16, link: Rc<OutgoingLink>) {
        link.run(BulkHandler { shell: &self, node: &node, worker, has_tried: false }, &self.read_buffer)
            .await;
        self.core.borrow_mut().bulk_link_down(&node, worker);
        self.bulk_peers.borrow_mut().remove(&(node, worker));
        self.inbox.turns.request();
    }
}

/// Connects once. The next bulk after a failure starts another link.
struct BulkHandler<'a> {
    shell: &'a Shell,
    node: &'a NodeId,
    worker: u16,
    has_tried: bool,
}

impl LinkHandler for BulkHandler<'_> {
    type Id = ();
    const LARGE_READ_BYTES: usize = LARGE_READ_BYTES;

    fn is_wanted(&self) -> bool {
        !self.has_tried
    }

    async fn connect(&mut self) -> io::Result<(Link, HelloAck)> {
        self.has_tried = true;
        let connected = self.shell.connect_long_lived(self.node, Channel::Raft, self.worker).await;
        if let Err(error) = &connected {
            self.shell.fall_back((self.node.clone(), self.worker), error).await;
        }
        let (stream, ack) = connected?;
        crate::platform::limit_unsent(stream.tcp(), KERNEL_UNSENT_BYTES);
        Ok((stream, ack))
    }

    fn up(&self, _: &HelloAck) -> Option<()> {
        self.shell.inbox.turns.request();
        Some(())
    }

    fn receive(&self, (): (), bytes: &[u8]) -> io::Result<usize> {
        Ok(bytes.len())
    }

    async fn outgrown(&self, ack: &HelloAck) {
        self.shell.shared.outgrows(ack.feature_level).await;
    }

    fn down(&self, (): (), error: &io::Error) {
        ringfort_net::event!(DEBUG, peer = %self.node, worker = self.worker, %error, "the link for bulk is lost");
    }
}
