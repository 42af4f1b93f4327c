//! The links of a worker's hub to other workers, of any node.

use super::peers::{PEER_TIMEOUT, RECONNECT};
use super::{LARGE_READ_BYTES, READ_BYTES, Shell};
use crate::clock::Clock as _;
use ringfort_net::link::Link;
use ringfort_net::stream;
use ringfort_ring::NodeId;
use ringfort_session::link::LinkId;
use ringfort_wire::hello::Channel;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::rc::Rc;
use tokio::sync::Notify;
use tokio::task::spawn_local;

#[derive(Debug, Default)]
pub(super) struct HubLinks {
    /// The remote workers for which a task maintains a link.
    kept: BTreeSet<(NodeId, u16)>,
    up: BTreeMap<LinkId, Rc<HubLink>>,
}

#[derive(Debug)]
struct HubLink {
    stream: Link,
    /// Bytes that the socket has not accepted yet. The hub bounds their number.
    unsent: RefCell<VecDeque<u8>>,
    wake: Notify,
}

impl HubLink {
    /// Writes as much as the socket accepts. Returns `WouldBlock` if something is left.
    fn flush(&self) -> io::Result<()> {
        let mut unsent = self.unsent.borrow_mut();
        while !unsent.is_empty() {
            let count = self.stream.try_write(unsent.as_slices().0)?;
            unsent.drain(..count);
        }
        unsent.shrink_to(READ_BYTES);
        if self.stream.has_unsent() {
            self.stream.try_write(&[])?;
        }
        Ok(())
    }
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
                link.unsent.borrow_mut().extend(frames);
                if link.flush().is_err() {
                    link.wake.notify_one();
                }
            }
        }
    }

    async fn keep_hub_link(self: Rc<Self>, key: (NodeId, u16)) {
        let mut wait = RECONNECT.0;
        while self.core.borrow().wanted_hub_links().contains(&key) {
            if let Ok((stream, ack)) = self.connect(&key.0, Channel::Requests, key.1).await {
                wait = RECONNECT.0;
                // If this fails, a dead link only takes longer to be noticed.
                let _ = socket2::SockRef::from(stream.tcp()).set_tcp_user_timeout(Some(PEER_TIMEOUT));
                let link = Rc::new(HubLink { stream, unsent: RefCell::default(), wake: Notify::new() });
                let id = self.core.borrow_mut().hub_link_up(&key.0, key.1, ack.workers);
                self.hub_links.borrow_mut().up.insert(id, Rc::clone(&link));
                self.inbox.turns.request();
                let outcome = tokio::select! {
                    outcome = self.serve_hub_link(id, &link) => outcome,
                    () = self.shared.outgrows(ack.feature_level) => Ok(()),
                };
                tracing::debug!(peer = %key.0, worker = key.1, ?outcome, "the link for channels and pops is lost");
                self.hub_links.borrow_mut().up.remove(&id);
                self.core.borrow_mut().hub_link_down(id);
            }
            tokio::time::sleep(wait).await;
            wait = (wait * 2).min(RECONNECT.1);
        }
        self.hub_links.borrow_mut().kept.remove(&key);
    }

    async fn serve_hub_link(&self, id: LinkId, link: &HubLink) -> io::Result<()> {
        let (mut input, mut buffer) = (Vec::new(), vec![0; READ_BYTES]);
        loop {
            // Ignore a fatal write error and read to the end instead: events that arrived before the failure still
            // count.
            let has_unsent = link.flush().is_err_and(|error| !stream::is_fatal(&error));
            let ready = async {
                match link.stream.ready(true, has_unsent).await {
                    Ok(_) => Ok(()),
                    // TLS could not send its bytes. Trying that again at once would be a busy loop.
                    Err(_) => link.stream.tcp().readable().await,
                }
            };
            tokio::select! {
                ready = ready => ready?,
                () = link.wake.notified() => continue,
            };
            let count = match link.stream.try_read(&mut buffer) {
                Ok(0) => return Ok(()),
                Err(error) if !stream::is_fatal(&error) => continue,
                read => read?,
            };
            input.extend_from_slice(&buffer[..count]);
            let taken = self.core.borrow_mut().hub_link_data(id, &input, self.clock.now());
            input.drain(..taken.map_err(io::Error::other)?);
            self.inbox.turns.request();
            if input.is_empty() {
                input.shrink_to(2 * READ_BYTES);
            }
            if count >= LARGE_READ_BYTES {
                tokio::task::yield_now().await;
            }
        }
    }
}
