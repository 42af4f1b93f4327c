//! One client's socket, and the task that it has while it waits.

use super::{Sessions, Sockets};
use crate::stream::{self, ClientStream};
use core::cell::Cell;
use core::task::{Context, Waker};
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::rc::Rc;
use tokio::sync::Notify;

/// # Invariants
/// - An open client is in the queue of ready ones, or its socket has its bell, or it is parked.
/// - Between turns, a client has a task if it has output or is to be closed.
pub(super) struct Client {
    pub(super) id: u64,
    pub(super) stream: ClientStream,
    /// Whether its output is copied and not sent yet. It must not be copied twice.
    pub(super) is_in_batch: Cell<bool>,
    /// Puts it into the queue of ready clients.
    ready_waker: Waker,
    /// Whether its socket is not watched until the core wants input again.
    is_parked: Cell<bool>,
    /// Whether the socket has failed or is being closed: turns leave it alone.
    is_ending: Cell<bool>,
    /// Whether what it still sends is thrown away. A client that writes all before it reads must get to its reading.
    drops_input: Cell<bool>,
    has_task: Cell<bool>,
    /// Whether it has ever been in a blocking command.
    has_waited: Cell<bool>,
    /// Has the task look again at what it waits for.
    changed: Notify,
}

impl Client {
    pub(super) fn new(id: u64, stream: ClientStream, ready_waker: Waker) -> Self {
        let client = Self {
            id,
            stream,
            is_in_batch: Cell::new(false),
            ready_waker,
            is_parked: Cell::new(false),
            is_ending: Cell::new(false),
            drops_input: Cell::new(false),
            has_task: Cell::new(false),
            has_waited: Cell::new(false),
            changed: Notify::new(),
        };
        // TLS may have bytes left of its handshake, in both directions, that the socket does not show.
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

    /// Has the bell ring when there is input, which may be now.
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

    /// Takes the outcome of a read.
    pub(super) fn received<S: Sessions>(
        self: &Rc<Self>,
        read: io::Result<&[u8]>,
        now: S::Now,
        core: &mut S,
        sockets: &Rc<Sockets<S>>,
    ) {
        match read {
            Ok([]) => {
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
            // The task closes it only after this turn, which must not give it an element.
            core.end_input(self.id);
        }
        self.wake_on_input();
        // The core knows of neither, so the turn may not touch this client.
        if !self.is_open() || self.stream.has_unsent() {
            self.settle(core, sockets);
        }
    }

    /// Writes what the socket takes of one piece of the output. Returns whether it took anything.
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

    /// The task: sends what the turn has left, and closes the connection if it is over.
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
            // Whoever has come meanwhile is served first.
            tokio::task::yield_now().await;
        }
        self.is_ending.set(true);
        self.stream.finish().await;
        if self.drops_input.get() {
            self.stream.linger().await;
        }
        sockets.close(self.id);
    }

    /// Writes between turns; a large reply waits for its pass first.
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
