//! Keeps a worker's link to another worker open: connects, moves bytes both ways, and reconnects with backoff.
//!
//! The worker's turn writes to the socket itself, and never waits. The link's task, [`OutgoingLink::run`], reads, and is
//! woken for output only if the socket has not accepted all of it. A [`LinkHandler`] knows what the link is for.
//!
//! No byte passes from one connection to the next, and output without a connection is dropped. Lanes and Raft resend
//! what is unanswered.

use super::Link;
use crate::platform::tcp::SentSegments;
use core::cell::{Cell, RefCell};
use core::future::poll_fn;
use core::task::{Context, Poll, ready};
use core::time::Duration;
use ringfort_wire::hello::HelloAck;
use std::io;
use std::rc::Rc;
use tokio::sync::Notify;
use tokio::time::timeout;

/// Initial pause before reconnecting. It doubles up to [`RECONNECT_PAUSE_MAX`].
const RECONNECT_PAUSE: Duration = Duration::from_millis(20);
/// Maximum pause before reconnecting.
const RECONNECT_PAUSE_MAX: Duration = Duration::from_millis(500);
/// How long the remaining input is awaited after a write has failed.
const LAST_READ_TIMEOUT: Duration = Duration::from_millis(20);

/// Opens the connections of one [`OutgoingLink`], and reports their events to a core.
pub trait LinkHandler {
    /// What identifies a connection in the core.
    type Id: Copy;

    /// After a read of at least this many bytes, more is probably waiting, and the link's task yields to the others.
    const LARGE_READ_BYTES: usize;

    /// Whether to connect again. An open connection stays open in any case.
    fn is_wanted(&self) -> bool {
        true
    }

    /// Opens a connection, does the handshake, and sets the socket's options.
    fn connect(&mut self) -> impl Future<Output = io::Result<(Link, HelloAck)>>;

    /// Registers a new connection; `None` rejects it.
    fn up(&self, ack: &HelloAck) -> Option<Self::Id>;

    /// Handles the complete frames at the start of `bytes`, and returns their total length.
    ///
    /// # Errors
    /// A frame is malformed, which ends the connection.
    fn receive(&self, id: Self::Id, bytes: &[u8]) -> io::Result<usize>;

    /// Waits until the cluster's feature level rules out this connection.
    fn outgrown(&self, ack: &HelloAck) -> impl Future<Output = ()>;

    /// Handles the end of a registered connection.
    fn down(&self, id: Self::Id, error: &io::Error);
}

/// The state that a link's task shares with the worker's turn.
#[derive(Debug)]
pub struct OutgoingLink {
    /// The connection; `None` while disconnected.
    stream: RefCell<Option<Rc<Link>>>,
    output: RefCell<Output>,
    /// Wakes the task: there is output that the socket did not accept, or the link has ended.
    wake: Notify,
    is_ended: Cell<bool>,
    kept_bytes: usize,
    /// The connection's counters when they were last taken.
    segments: Cell<SentSegments>,
    has_sent_since: Cell<bool>,
}

impl OutgoingLink {
    /// Creates a link without a connection. Its buffers keep a capacity of up to `kept_bytes` while they are empty.
    pub fn new(kept_bytes: usize) -> Self {
        Self {
            stream: RefCell::default(),
            output: RefCell::default(),
            wake: Notify::new(),
            is_ended: Cell::new(false),
            kept_bytes,
            segments: Cell::default(),
            has_sent_since: Cell::new(false),
        }
    }

    /// Sends the frames that `append` adds to the link's buffer. The caller bounds the bytes that are unanswered.
    #[inline]
    pub fn send(&self, append: impl FnOnce(&mut Vec<u8>)) {
        let mut output = self.output.borrow_mut();
        // A buffer that never runs empty must not grow forever. Waiting for half of it keeps the copying linear.
        if output.written > output.bytes.len() / 2 {
            output.compact();
        }
        append(&mut output.bytes);
        self.has_sent_since.set(true);
        if let Some(stream) = &*self.stream.borrow() {
            while !output.unsent().is_empty() {
                match stream.try_write(output.unsent()) {
                    Ok(count) => output.written += count,
                    // The socket is full or broken. The task waits for room, or notices the failure.
                    Err(_) => return self.wake.notify_one(),
                }
            }
            if stream.has_unsent() {
                self.wake.notify_one();
            }
        }
        output.clear(self.kept_bytes);
    }

    /// Sends `frames`, or drops them if more than `unsent_max` bytes would then wait. If nothing waits, `write` passes
    /// them to the socket, and only the rest is copied.
    #[inline]
    pub fn send_or_drop(
        &self,
        frames: &[u8],
        unsent_max: usize,
        write: impl FnOnce(&Link) -> io::Result<usize>,
    ) {
        let Some(stream) = &*self.stream.borrow() else { return };
        let mut output = self.output.borrow_mut();
        self.has_sent_since.set(true);
        // Ignore a write error here: the task sees it too, and closes the connection.
        let sent = if output.unsent().is_empty() { write(stream).unwrap_or(0) } else { 0 };
        if sent < frames.len() {
            // Drop the frames only if nothing of them went out, because half a frame would corrupt the stream.
            if sent == 0 && output.unsent().len() + frames.len() > unsent_max {
                return;
            }
            output.compact();
            output.bytes.extend_from_slice(&frames[sent..]);
            self.wake.notify_one();
        } else if stream.has_unsent() {
            self.wake.notify_one();
        }
    }

    /// The number of bytes that the socket has not accepted yet; `None` without a connection.
    pub fn unsent_bytes(&self) -> Option<usize> {
        self.stream.borrow().is_some().then(|| self.output.borrow().unsent().len())
    }

    /// Returns what became of the segments since the last call, by a system call. `None` if that is not known, or the link
    /// has had nothing to send.
    pub fn take_sent_segments(&self) -> Option<SentSegments> {
        if !self.has_sent_since.take() {
            return None;
        }
        let total = SentSegments::of(self.stream.borrow().as_ref()?.tcp())?;
        Some(total.since(self.segments.replace(total)))
    }

    /// Ends the link for good.
    pub fn end(&self) {
        self.is_ended.set(true);
        self.wake.notify_one();
    }

    /// Keeps the link connected until it is ended or no longer wanted. The links of a thread can share `read_buffer`,
    /// which is never borrowed across an await.
    pub async fn run(&self, mut handler: impl LinkHandler, read_buffer: &RefCell<Box<[u8]>>) {
        let mut pause = RECONNECT_PAUSE;
        while !self.is_ended.get() && handler.is_wanted() {
            // If the link was ended while connecting, another task may own its id by now.
            if let Ok((stream, ack)) = handler.connect().await
                && !self.is_ended.get()
                && let Some(id) = handler.up(&ack)
            {
                pause = RECONNECT_PAUSE;
                let stream = Rc::new(stream);
                self.stream.replace(Some(Rc::clone(&stream)));
                let connection =
                    Connection { link: self, stream: &stream, handler: &handler, id, read_buffer };
                let error = tokio::select! {
                    biased;
                    () = handler.outgrown(&ack) => {
                        io::Error::other("the cluster's feature level has risen above the node's")
                    }
                    error = connection.serve() => error,
                    error = crate::platform::peer_unreachable(stream.tcp()) => error,
                };
                self.stream.take();
                self.segments.take();
                // Leftover output may start in the middle of a frame, so it must not go out on the next connection.
                self.output.borrow_mut().clear(self.kept_bytes);
                handler.down(id, &error);
            }
            let _ = timeout(pause, self.ended()).await;
            pause = (pause * 2).min(RECONNECT_PAUSE_MAX);
        }
    }

    async fn ended(&self) {
        while !self.is_ended.get() {
            self.wake.notified().await;
        }
    }
}

/// Frames to send, of which the first `written` bytes are sent already.
#[derive(Debug, Default)]
struct Output {
    bytes: Vec<u8>,
    written: usize,
}

impl Output {
    #[inline]
    fn unsent(&self) -> &[u8] {
        &self.bytes[self.written..]
    }

    /// Removes the bytes that are sent.
    fn compact(&mut self) {
        self.bytes.drain(..self.written);
        self.written = 0;
    }

    #[inline]
    fn clear(&mut self, kept_bytes: usize) {
        self.bytes.clear();
        self.bytes.shrink_to(kept_bytes);
        self.written = 0;
    }
}

/// One connection of a link, as the link's task sees it.
struct Connection<'a, H: LinkHandler> {
    link: &'a OutgoingLink,
    stream: &'a Link,
    handler: &'a H,
    id: H::Id,
    read_buffer: &'a RefCell<Box<[u8]>>,
}

impl<H: LinkHandler> Connection<'_, H> {
    /// Sends and receives frames until the connection breaks or the link is ended. Returns the reason.
    async fn serve(&self) -> io::Error {
        let mut input = Vec::new();
        while !self.link.is_ended.get() {
            let has_output = !self.link.output.borrow().unsent().is_empty() || self.stream.has_unsent();
            tokio::select! {
                result = poll_fn(|cx| self.poll_read(cx, &mut input)) => match result {
                    Ok(count) if count >= H::LARGE_READ_BYTES => tokio::task::yield_now().await,
                    Ok(_) => {}
                    Err(error) => return error,
                },
                result = poll_fn(|cx| self.poll_flush(cx)), if has_output => if let Err(error) = result {
                    // Read what is left first. Missing a dead node's last hub events would disconnect subscribers.
                    let rest = async { while poll_fn(|cx| self.poll_read(cx, &mut input)).await.is_ok() {} };
                    let _ = timeout(LAST_READ_TIMEOUT, rest).await;
                    return error;
                },
                () = self.link.wake.notified() => {}
            }
        }
        io::Error::other("the link is no longer needed")
    }

    /// Reads once, and passes complete frames to the handler. An incomplete frame stays in `input`. Returns the number
    /// of bytes read.
    fn poll_read(&self, cx: &mut Context<'_>, input: &mut Vec<u8>) -> Poll<io::Result<usize>> {
        let mut buffer = self.read_buffer.borrow_mut();
        let count = ready!(self.stream.poll_read(cx, &mut buffer))?;
        let bytes = &buffer[..count];
        if bytes.is_empty() {
            return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
        }
        // With no partial frame pending, decode straight from the read buffer to save a copy.
        if input.is_empty() {
            let consumed = self.handler.receive(self.id, bytes)?;
            input.extend_from_slice(&bytes[consumed..]);
        } else {
            input.extend_from_slice(bytes);
            let consumed = self.handler.receive(self.id, input)?;
            input.drain(..consumed);
            if input.is_empty() {
                input.shrink_to(self.link.kept_bytes);
            }
        }
        Poll::Ready(Ok(count))
    }

    /// Writes the output. Returns `Pending` while the socket is full.
    fn poll_flush(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut output = self.link.output.borrow_mut();
        while !output.unsent().is_empty() {
            match ready!(self.stream.poll_write(cx, output.unsent()))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => output.written += count,
            }
        }
        output.clear(self.link.kept_bytes);
        self.stream.poll_flush(cx)
    }
}
