//! One client's socket, and the task that it has while it waits.

use super::{Sessions, Sockets};
use crate::stream::{self, ClientStream};
use core::cell::Cell;
use core::task::{Context, Waker};
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::rc::Rc;
use tokio::sync::Notify;

/// The I/O state of one client connection.
///
/// # Invariants
/// - An open client is in the ready queue, or its `ready_waker` is registered with its socket, or it is parked,
///   or it waits for the [intake](super::intake).
/// - Between turns, a client has a task if it has output or is to be closed.
pub(super) struct Client {
    pub(super) id: u64,
    pub(super) stream: ClientStream,
    /// Whether the output is copied into a batch that has not been sent yet. It must not be copied twice.
    pub(super) is_in_batch: Cell<bool>,
    /// Whether the [intake](super::intake) lists the client among those that may hold commands.
    pub(super) is_holder: Cell<bool>,
    /// Adds this client to the ready queue.
    ready_waker: Waker,
    /// Whether the socket is ignored until the core wants input again.
    is_parked: Cell<bool>,
    /// Whether the socket has failed or is being closed. Turns then skip it.
    is_ending: Cell<bool>,
    /// Whether input is read and discarded. Otherwise a client that writes everything before it reads would block
    /// forever.
    drops_input: Cell<bool>,
    has_task: Cell<bool>,
    /// Whether the client has ever been in a blocking command, and so has the shorter keepalive.
    has_waited: Cell<bool>,
    /// Wakes the client's task to check its state again.
    changed: Notify,
}

impl Client {
    pub(super) fn new(id: u64, stream: ClientStream, ready_waker: Waker) -> Self {
        let client = Self {
            id,
            stream,
            is_in_batch: Cell::new(false),
            is_holder: Cell::new(false),
            ready_waker,
            is_parked: Cell::new(false),
            is_ending: Cell::new(false),
            drops_input: Cell::new(false),
            has_task: Cell::new(false),
            has_waited: Cell::new(false),
            changed: Notify::new(),
        };
        // TLS may hold bytes left over from the handshake, in both directions, which the socket does not report.
        if client.stream.is_tls() {
            client.ready_waker.wake_by_ref()
        } else {
            client.wake_on_input()
        }
        client
    }

    pub(super) fn socket(&self) -> BorrowedFd<'_> {
        self.stream.tcp().as_fd()
    }

    pub(super) fn is_open(&self) -> bool {
        !self.is_ending.get()
    }

    pub(super) fn is_to_read(&self, core: &mut impl Sessions) -> bool {
        self.is_open() && (self.drops_input.get() || core.wants_input(self.id))
    }

    pub(super) fn park(&self) {
        self.is_parked.set(true);
    }

    pub(super) fn drop_input(&self, core: &mut impl Sessions) {
        self.drops_input.set(true);
        core.end_input(self.id);
    }

    /// Queues the client as soon as its socket has input, which may be at once.
    fn wake_on_input(&self) {
        if self.stream.poll_readable(&mut Context::from_waker(&self.ready_waker)) {
            self.ready_waker.wake_by_ref();
        }
    }

    pub(super) fn failed(&self, error: &io::Error) {
        if stream::is_fatal(error) {
            self.is_ending.set(true);
        }
    }

    /// Handles the result of a read.
    pub(super) fn received<S: Sessions>(
        self: &Rc<Self>,
        read: io::Result<&[u8]>,
        now: S::Now,
        core: &mut S,
        sockets: &Rc<Sockets<S>>,
    ) {
        match read {
            Ok([]) => {
                // End of input. Stop reading, or the socket would report its end in every turn.
                self.drops_input.set(false);
                core.end_input(self.id);
                self.park();
                return self.settle(core, sockets);
            }
            Ok(_) if self.drops_input.get() => {}
            Ok(bytes) => core.data(self.id, bytes, now),
            Err(error) => self.failed(&error),
        }
        if !self.is_open() && core.is_waiting(self.id) {
            // The task closes the client only after this turn, which must not pop an element for it.
            core.end_input(self.id);
        }
        self.wake_on_input();
        // The core knows nothing of socket errors or unsent TLS bytes, so the turn may not touch this client.
        if !self.is_open() || self.stream.has_unsent() {
            self.settle(core, sockets);
        }
    }

    /// Writes up to `S::WRITE_BYTES` of the output without blocking. Returns whether anything was written.
    pub(super) fn write<S: Sessions>(&self, core: &mut S, now: S::Now) -> bool {
        let mut budget = S::WRITE_BYTES;
        while budget > 0
            && let output @ [_, ..] = core.output(self.id)
        {
            let written = S::write(&self.stream, &output[..output.len().min(budget)]);
            let Ok(count @ 1..) = written.inspect_err(|error| self.failed(error)) else { break };
            budget -= count;
            core.sent(self.id, count, now);
        }
        budget < S::WRITE_BYTES
    }

    /// Restores the invariants after anything has changed.
    pub(super) fn settle<S: Sessions>(self: &Rc<Self>, core: &mut S, sockets: &Rc<Sockets<S>>) {
        self.unpark(core);
        if !self.has_waited.get() && core.is_waiting(self.id) {
            self.has_waited.set(true);
            if let Err(error) = self.stream.shorten_keepalive() {
                self.failed(&error);
            }
        }
        if self.has_task.get() {
            self.changed.notify_one();
        } else if self.has_output(core) || self.is_over(core) {
            self.has_task.set(true);
            tokio::task::spawn_local(Rc::clone(self).serve(Rc::clone(sockets)));
        }
    }

    fn unpark(&self, core: &mut impl Sessions) {
        if self.is_parked.get() && self.is_to_read(core) {
            self.is_parked.set(false);
            self.wake_on_input();
        }
    }

    fn has_output(&self, core: &mut impl Sessions) -> bool {
        !core.output(self.id).is_empty() || self.stream.has_unsent()
    }

    fn is_over(&self, core: &mut impl Sessions) -> bool {
        !self.is_open() || core.is_over(self.id)
    }

    /// The client's task: sends the output that the turn could not, and closes the connection once it is over.
    async fn serve<S: Sessions>(self: Rc<Self>, sockets: Rc<Sockets<S>>) {
        while !self.is_over(&mut *sockets.core.borrow_mut()) {
            if !self.has_output(&mut *sockets.core.borrow_mut()) {
                return self.has_task.set(false);
            }
            tokio::select! {
                biased;
                ready = self.stream.ready(false, true) => if ready.is_err() { break },
                () = self.changed.notified() => continue,
            }
            self.write_piece(&sockets).await;
            // Yield after each piece, so that clients that became ready meanwhile are served first.
            tokio::task::yield_now().await;
        }
        let is_dismissed = self.is_open() && sockets.core.borrow().is_dismissed(self.id);
        self.is_ending.set(true);
        self.stream.finish().await;
        // Closing with unread input would reset the connection, and could destroy replies in transit. A dismissed client
        // gets the time to write the rest of a large value, unless the process stops.
        if is_dismissed {
            let is_stopping = async {
                while !self.drops_input.get() {
                    self.changed.notified().await;
                }
            };
            tokio::select! {
                () = self.stream.drain() => {}
                () = is_stopping => {}
            }
        }
        if self.drops_input.get() {
            self.stream.linger().await;
        }
        sockets.close(self.id);
    }

    /// Writes one piece of output between turns. A large reply waits for a pass first.
    async fn write_piece<S: Sessions>(&self, sockets: &Sockets<S>) {
        let is_bulk = sockets.core.borrow_mut().is_bulk(self.id);
        let _pass = if is_bulk { Some(Rc::clone(&sockets.pace).pass().await) } else { None };
        let core = &mut *sockets.core.borrow_mut();
        if self.is_open() && self.write(core, S::now()) && !is_bulk {
            sockets.pace.serves_others();
        }
        self.unpark(core);
        if core.has_work() {
            sockets.ready.turns.request();
        }
    }
}
