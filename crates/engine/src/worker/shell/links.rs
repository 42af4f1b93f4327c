//! Accepts incoming links, and serves those of proxies: requests in, replies out.

use super::super::shared::LinkPermit;
use super::{LARGE_READ_BYTES, READ_BYTES, Shell, WRITE_BYTES};
use crate::clock::{Clock as _, Now};
use crate::failpoint::{self, Point};
use crate::shard::limits::Limits;
use ringfort_net::link::{DetachedLink, Link};
use ringfort_net::pace::Pass;
use ringfort_net::stream;
use ringfort_net::system::spawn_local;
use ringfort_wire::hello::Channel;
use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use tokio::sync::Notify;

/// Size of a link's kernel send buffer. It bounds the bytes that a small reply can be stuck behind.
const REPLY_BUFFER_BYTES: usize = 256 << 10;
/// A pass covers one part of a bulk reply for each this many µs since the link's last pass.
const BULK_PART_US: u64 = 2_000;

/// A proxy's link. The turn writes its output; bytes that the socket does not accept stay in the core.
#[derive(Debug)]
pub(super) struct Connection {
    stream: Link,
    /// Set when a write has failed, to end the link's task.
    is_broken: Cell<bool>,
    wake: Notify,
}

/// A link whose handshake is done, on its way to its worker.
#[derive(Debug)]
pub struct AcceptedLink {
    /// The connection.
    pub link: DetachedLink,
    /// What the link carries.
    pub channel: Channel,
    /// The newest feature level that the other side knows.
    pub level: u16,
    /// The link's share of the node's limit on links.
    pub permit: LinkPermit,
}

impl Shell {
    pub(super) fn accept_link(self: &Rc<Self>, accepted: AcceptedLink) {
        let AcceptedLink { link, channel, level, permit } = accepted;
        let stream = match link.attach() {
            Ok(stream) => stream,
            // Failing to register one socket is no reason to stop serving the others.
            Err(error) => return ringfort_net::event!(WARN, %error, "a link is dropped"),
        };
        let shell = Rc::clone(self);
        spawn_local(async move {
            match channel {
                Channel::Raft => shell.serve_raft(stream, level).await,
                Channel::Requests => shell.serve_link(stream, level).await,
                Channel::Snapshot => shell.serve_snapshot(stream, level).await,
                Channel::Control => {}
            }
            drop(permit);
        });
    }

    /// Serves the requests of a proxy that knows feature levels up to `level`.
    async fn serve_link(self: Rc<Self>, stream: Link, level: u16) {
        if let Err(error) = socket2::SockRef::from(stream.tcp()).set_send_buffer_size(REPLY_BUFFER_BYTES) {
            ringfort_net::event!(WARN, %error, "a proxy's link is dropped");
            return;
        }
        let id = self.core.borrow_mut().link_open(level);
        let connection = Rc::new(Connection { stream, is_broken: Cell::new(false), wake: Notify::new() });
        self.links.borrow_mut().insert(id, Rc::clone(&connection));
        let mut buffer = vec![0; READ_BYTES];
        // `Some` while a bulk reply waits for a pass from the pacer.
        let mut next_pass = None;
        let mut last_pass_us = 0;
        while !connection.is_broken.get() {
            let (wants_input, has_output, has_bulk) = {
                let mut core = self.core.borrow_mut();
                (core.link_wants_input(id), !core.link_output(id).0.is_empty(), core.link_has_bulk(id))
            };
            if has_bulk && next_pass.is_none() {
                next_pass = Some(Box::pin(Rc::clone(&self.pace).pass()));
            }
            let ready = tokio::select! {
                ready = ready(&connection, wants_input, has_output) => ready,
                pass = poll_fn(|cx| poll_pass(&mut next_pass, cx)) => {
                    self.send_bulk(id, &pass, &mut last_pass_us);
                    drop(pass);
                    tokio::task::yield_now().await;
                    continue;
                }
            };
            let Ok(ready) = ready else { break };
            if ready.is_writable() {
                self.flush_link(id, None, self.clock.now());
                tokio::task::yield_now().await;
            }
            if ready.is_readable() {
                match connection.stream.try_read(&mut buffer) {
                    Ok(0) => break,
                    Ok(n) => {
                        failpoint::pass(Point::LinkReceive);
                        // Check on every read: the cluster's feature level may have risen past this proxy's since it
                        // connected.
                        if let Err(error) = self.shared.admit("the proxy", level) {
                            ringfort_net::event!(WARN, %error, "a proxy's link is dropped");
                            break;
                        }
                        let now = self.clock.now();
                        if let Err(error) = self.core.borrow_mut().link_data(id, &buffer[..n], now) {
                            ringfort_net::event!(WARN, %error, "a proxy's link is dropped");
                            break;
                        }
                        self.inbox.turns.request();
                        if n >= LARGE_READ_BYTES {
                            tokio::task::yield_now().await;
                        }
                    }
                    Err(e) if !stream::is_fatal(&e) => {}
                    Err(_) => break,
                }
            }
        }
        self.links.borrow_mut().remove(&id);
        self.core.borrow_mut().link_close(id);
    }

    /// Sends one part of a bulk reply, or after a long turn as many as the proxy may leave unacknowledged. A link gets at
    /// most one pass between two turns, so a busy worker would otherwise need seconds for each reply.
    fn send_bulk(&self, id: u64, pass: &Pass, last_pass_us: &mut u64) {
        let now = self.clock.now();
        let waited_us = now.boot_us.saturating_sub(std::mem::replace(last_pass_us, now.boot_us));
        for _ in 0..(waited_us / BULK_PART_US).clamp(1, Limits::USUAL.parts_ahead as u64) {
            self.flush_link(id, Some(pass), now);
        }
    }

    /// Writes up to [`WRITE_BYTES`] of a link's output, and wakes its task to send the rest. Bulk replies are sent only
    /// with a `pass`.
    pub(super) fn flush_link(&self, id: u64, pass: Option<&Pass>, now: Now) {
        let Some(connection) = self.links.borrow().get(&id).cloned() else { return };
        let mut core = self.core.borrow_mut();
        if pass.is_some() {
            core.link_let_bulk(id);
        }
        let mut budget = WRITE_BYTES;
        while !connection.is_broken.get()
            && let (output @ [_, ..], is_large) = core.link_output(id)
        {
            let output = &output[..output.len().min(budget)];
            let send = |bytes: &[u8]| connection.stream.try_write(bytes);
            let result = match output.is_empty() {
                true => Ok(0),
                false => sent(failpoint::torn(Point::LinkReplyTorn, output, send)),
            };
            match result {
                Ok(0) => {
                    connection.wake.notify_one();
                    break;
                }
                Ok(count) => {
                    budget -= count;
                    core.link_sent(id, count, now);
                    if !is_large {
                        self.pace.serves_others();
                    }
                }
                Err(_) => {
                    connection.is_broken.set(true);
                    connection.wake.notify_one();
                }
            }
        }
        if (pass.is_none() && core.link_has_bulk(id)) || connection.stream.has_unsent() {
            connection.wake.notify_one();
        }
        if core.wants_turn() {
            self.inbox.turns.request();
        }
    }
}

/// Polls the pending request for a pass. Stays pending if there is none.
fn poll_pass<F: Future<Output = Pass>>(
    next_pass: &mut Option<Pin<Box<F>>>,
    context: &mut Context<'_>,
) -> Poll<Pass> {
    let Some(waiting) = next_pass else { return Poll::Pending };
    let pass = std::task::ready!(waiting.as_mut().poll(context));
    *next_pass = None;
    Poll::Ready(pass)
}

/// The number of bytes that a write sent. A non-fatal error counts as 0.
fn sent(result: io::Result<usize>) -> io::Result<usize> {
    match result {
        Err(error) if !stream::is_fatal(&error) => Ok(0),
        result => result,
    }
}

/// Waits until the connection is readable or writable, as requested. Returns an empty set if the task is woken first.
async fn ready(connection: &Connection, read: bool, write: bool) -> io::Result<tokio::io::Ready> {
    tokio::select! {
        ready = connection.stream.ready(read, write) => ready,
        () = connection.wake.notified() => Ok(tokio::io::Ready::EMPTY),
    }
}
