//! One link to a node's worker: connecting, the handshake, frames both ways.

use super::worker::Worker;
use crate::WantedLink;
use core::cell::{Cell, RefCell};
use core::future::poll_fn;
use core::task::{Context, Poll};
use core::time::Duration;
use ringfort_net::link::{Link, PlainLimits, connect_within};
use ringfort_net::peer::{self, invalid};
use ringfort_wire::FEATURE_LEVEL;
use ringfort_wire::hello::{Channel, Hello, HelloAck};
use std::io;
use std::rc::Rc;
use tokio::sync::Notify;
use tokio::time::timeout;

/// How long connecting and the handshake may take at each address of a node.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Initial pause before reconnecting. It doubles up to [`RECONNECT_PAUSE_MAX`].
const RECONNECT_PAUSE: Duration = Duration::from_millis(20);
/// Maximum pause before reconnecting.
const RECONNECT_PAUSE_MAX: Duration = Duration::from_millis(500);
/// How long sent bytes may stay unacknowledged before the connection counts as lost. A machine that loses power or its
/// network sends no reset.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(3);
/// Size of the socket's receive buffer. It bounds how many bytes of large replies can be queued ahead of a small one.
const REPLY_BUFFER_BYTES: usize = 256 << 10;
/// After a read of at least this many bytes, the link's task yields to the others.
const LARGE_READ_BYTES: usize = 64 << 10;
/// Capacity that an empty buffer keeps, in bytes.
const KEPT_BYTES: usize = 1 << 20;

/// The state that a link's task shares with the worker's turn.
pub(super) struct LinkShell {
    wanted: WantedLink,
    /// The node's address.
    pub(super) peer: String,
    /// Frames to send; the first `written` bytes are sent already.
    pub(super) output: RefCell<Vec<u8>>,
    written: Cell<usize>,
    /// The connection; `None` while disconnected.
    stream: RefCell<Option<Rc<Link>>>,
    /// Wakes the task: there is output that the socket did not take, or the link ended.
    wake: Notify,
    is_ended: Cell<bool>,
}

impl LinkShell {
    pub(super) fn new(wanted: WantedLink) -> Self {
        Self {
            peer: wanted.peer.clone(),
            wanted,
            output: RefCell::default(),
            written: Cell::new(0),
            stream: RefCell::default(),
            wake: Notify::new(),
            is_ended: Cell::new(false),
        }
    }

    /// Ends the link for good.
    pub(super) fn end(&self) {
        self.is_ended.set(true);
        self.wake.notify_one();
    }

    /// Writes as much output as the socket accepts without blocking. The link's task sends the rest.
    pub(super) fn flush(&self) {
        let stream = self.stream.borrow();
        let Some(stream) = &*stream else {
            self.forget_output();
            return;
        };
        while self.has_output() {
            let result = stream.try_write(&self.output.borrow()[self.written.get()..]);
            match result {
                Ok(count) => self.sent(count),
                // The socket is full or broken. The task waits for room, or notices the failure.
                Err(_) => {
                    self.wake.notify_one();
                    return;
                }
            }
        }
        if stream.has_unsent() {
            self.wake.notify_one();
        }
    }

    fn has_output(&self) -> bool {
        self.written.get() < self.output.borrow().len()
    }

    fn sent(&self, count: usize) {
        self.written.set(self.written.get() + count);
        if !self.has_output() {
            self.forget_output();
        }
    }

    fn forget_output(&self) {
        let mut output = self.output.borrow_mut();
        output.clear();
        output.shrink_to(KEPT_BYTES);
        self.written.set(0);
    }
}

/// Keeps a link connected, reconnecting with backoff, until it is ended.
pub(super) async fn hold(worker: Rc<Worker>, link: Rc<LinkShell>) {
    let mut pause = RECONNECT_PAUSE;
    while !link.is_ended.get() {
        match connect(&worker, &link).await {
            // The link was ended while connecting, and another task may own its id by now.
            Ok(_) if link.is_ended.get() => return,
            Ok((stream, ack)) => {
                let stream = Rc::new(stream);
                *link.stream.borrow_mut() = Some(Rc::clone(&stream));
                // Leftover output may start in the middle of a frame. The lanes resend what is unanswered.
                link.forget_output();
                let now_us = worker.shared.now_us();
                if worker.core.borrow_mut().link_up_at(
                    link.wanted.link,
                    ack.workers,
                    ack.feature_level,
                    now_us,
                ) {
                    tracing::debug!(node = %link.wanted.node, worker = link.wanted.link.worker, "link up");
                    pause = RECONNECT_PAUSE;
                    worker.turns.request();
                    let error = match PlainLimits::of(&stream, &ack, worker.shared.options.secret.as_ref()) {
                        None => serve(&worker, &link, &stream).await,
                        Some(limits) => tokio::select! {
                            biased;
                            error = outgrown(&worker, limits) => error,
                            error = serve(&worker, &link, &stream) => error,
                        },
                    };
                    tracing::debug!(node = %link.wanted.node, worker = link.wanted.link.worker, %error, "link down");
                    worker.core.borrow_mut().link_down(link.wanted.link, worker.shared.now_us());
                }
                *link.stream.borrow_mut() = None;
                link.forget_output();
                worker.turns.request();
            }
            Err(error) => tracing::debug!(node = %link.wanted.node, %error, "cannot connect"),
        }
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = link.wake.notified() => {}
        }
        pause = (pause * 2).min(RECONNECT_PAUSE_MAX);
    }
}

async fn connect(worker: &Worker, link: &LinkShell) -> io::Result<(Link, HelloAck)> {
    let (cluster_id, level) =
        worker.core.borrow().map().map_or((0, 0), |map| (map.cluster_id, map.feature_level));
    let hello = hello(Channel::Requests, cluster_id, worker.number, link.wanted.link.worker);
    let secret = worker.shared.options.secret.as_ref();
    let check = |ack: &HelloAck| peer::expect_node(ack, &link.wanted.node);
    let (stream, ack) = connect_within(CONNECT_TIMEOUT, &link.peer, &hello, secret, level, check).await?;
    peer::expect_level(&ack, level)?;
    let socket = socket2::SockRef::from(stream.tcp());
    socket.set_tcp_user_timeout(Some(UNACKNOWLEDGED_MAX))?;
    socket.set_recv_buffer_size(REPLY_BUFFER_BYTES)?;
    Ok((stream, ack))
}

/// Waits until the cluster's feature level rules out a plain link. Returns the reason for ending the link.
async fn outgrown(worker: &Worker, limits: PlainLimits) -> io::Error {
    let mut maps = worker.shared.maps.subscribe();
    // This cannot fail, because the worker holds the sender.
    let _ = maps.wait_for(|map| map.as_ref().is_some_and(|map| limits.is_outgrown(map.feature_level))).await;
    io::Error::other("the link is not encrypted, and the cluster's feature level has risen above the node's")
}

/// The handshake message that a proxy sends first.
pub(super) fn hello(channel: Channel, cluster_id: u128, worker: u16, to_worker: u16) -> Hello {
    Hello {
        feature_level: FEATURE_LEVEL,
        channel,
        cluster_id,
        node: String::new(),
        store_id: 0,
        worker,
        to_worker,
        nonce: None,
    }
}

/// Sends and receives frames until the connection breaks or the link is ended. Returns the reason.
async fn serve(worker: &Worker, link: &LinkShell, stream: &Link) -> io::Error {
    let mut input = Vec::new();
    loop {
        let has_output = link.has_output() || stream.has_unsent();
        tokio::select! {
            result = poll_fn(|cx| poll_read(cx, worker, link, stream, &mut input)) => match result {
                Ok(count) => {
                    worker.turns.request();
                    if LARGE_READ_BYTES <= count {
                        // More is probably waiting, so yield to keep a large reply from starving other tasks.
                        tokio::task::yield_now().await;
                    }
                }
                Err(error) => return error,
            },
            result = poll_fn(|cx| poll_flush(cx, link, stream)), if has_output => if let Err(error) = result {
                // Read what is left first. Missing a dead node's last hub events would disconnect subscribers.
                let rest = async {
                    while poll_fn(|cx| poll_read(cx, worker, link, stream, &mut input)).await.is_ok() {}
                };
                let _ = timeout(RECONNECT_PAUSE, rest).await;
                return error;
            },
            () = link.wake.notified() => {}
        }
        if link.is_ended.get() {
            return io::Error::other("the node is no longer in the cluster map");
        }
    }
}

/// Reads once, and passes complete frames to the core. An incomplete frame stays in `input`. Returns the bytes read.
fn poll_read(
    cx: &mut Context<'_>,
    worker: &Worker,
    link: &LinkShell,
    stream: &Link,
    input: &mut Vec<u8>,
) -> Poll<io::Result<usize>> {
    let mut buffer = worker.read_buffer.borrow_mut();
    let count = core::task::ready!(stream.poll_read(cx, &mut buffer))?;
    let bytes = &buffer[..count];
    if bytes.is_empty() {
        return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
    }
    // With no partial frame pending, decode straight from the read buffer to save a copy.
    let consumed = if input.is_empty() {
        let consumed = take_frames(worker, link, bytes)?;
        input.extend_from_slice(&bytes[consumed..]);
        0
    } else {
        input.extend_from_slice(bytes);
        take_frames(worker, link, input)?
    };
    input.drain(..consumed);
    if input.is_empty() {
        input.shrink_to(KEPT_BYTES);
    }
    Poll::Ready(Ok(count))
}

/// Handles the complete frames at the start of `bytes`. Returns the number of bytes consumed.
fn take_frames(worker: &Worker, link: &LinkShell, bytes: &[u8]) -> io::Result<usize> {
    worker.core.borrow_mut().link_data(link.wanted.link, bytes, worker.shared.now_us()).map_err(invalid)
}

/// Writes the output. Returns `Pending` while the socket is full.
fn poll_flush(cx: &mut Context<'_>, link: &LinkShell, stream: &Link) -> Poll<io::Result<()>> {
    while link.has_output() {
        let output = link.output.borrow();
        let count = core::task::ready!(stream.poll_write(cx, &output[link.written.get()..]))?;
        drop(output);
        if count == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        link.sent(count);
    }
    stream.poll_flush(cx)
}
