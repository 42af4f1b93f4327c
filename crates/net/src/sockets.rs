//! The sockets of one worker's clients, in a node and in a proxy.
//!
//! A turn starts with [`Sockets::receive`] and ends with [`Sockets::send`]. Both handle the sockets without TLS in
//! batches, with one system call per batch. A client has a task only while it must wait for something: room in its
//! socket, a [pass](crate::pace::Pass) for a large reply, or the end of its connection.

mod client;
mod intake;
mod io;
mod ready;

pub use io::Io;

use crate::pace::BulkPace;
use crate::stream::ClientStream;
use crate::turns::Turns;
use client::Client;
use core::cell::RefCell;
use intake::{Admission, Intake, SHORT_READ_BYTES};
use ready::ReadyClients;
use ringfort_session::Session;
use ringfort_uring::{Operation, SLOT_BYTES, SLOTS, Uring};
use std::rc::Rc;
use std::sync::Arc;

/// Maximum bytes read from one client per turn, so that a busy client cannot starve the others.
const READ_BYTES: usize = SLOT_BYTES;
const _: () = assert!(ClientStream::READ_BYTES_MIN <= READ_BYTES);
/// Minimum number of sockets for which a batch is cheaper than one system call each.
const BATCH_MIN: usize = 4;
/// Maximum bytes copied into a batch for one client. Copying more would cost what the batch saves.
const COPY_BYTES_MAX: usize = 16 << 10;

/// The interface of a worker's core to its clients' sockets. Clients are keys of one [`ringfort_session::slab::Slab`].
pub trait Sessions: 'static {
    /// The time as the core wants it, or `()` if it needs none.
    type Now: Copy;
    /// Maximum bytes written to one client before the others get their turn.
    const WRITE_BYTES: usize;

    /// Reads the clock.
    fn now() -> Self::Now;
    /// Reads the clock after bytes were received, so that no command sees a time from before it was sent.
    fn received_at() -> Self::Now {
        Self::now()
    }
    /// Writes to a socket outside a batch.
    ///
    /// # Errors
    /// The write failed; see [`ClientStream::try_write`].
    fn write(stream: &ClientStream, bytes: &[u8]) -> std::io::Result<usize> {
        stream.try_write(bytes)
    }
    /// The client's session, by which the [memory of its commands](intake) is bounded.
    fn session(&mut self, client: u64) -> Option<&mut Session>;
    /// Whether the client should be read.
    fn wants_input(&mut self, client: u64) -> bool;
    /// Passes bytes received from the client to its session.
    fn data(&mut self, client: u64, bytes: &[u8], now: Self::Now);
    /// Handles the end of the client's input. The commands already received are still answered.
    fn end_input(&mut self, client: u64);
    /// The next bytes for the client.
    fn output(&mut self, client: u64) -> &[u8];
    /// Whether the client's output is a large reply, which needs a [pass](crate::pace::Pass).
    fn is_bulk(&mut self, client: u64) -> bool;
    /// Drops the first `count` bytes of the client's output, which have been sent.
    fn sent(&mut self, client: u64, count: usize, now: Self::Now);
    /// Whether the client's connection should be closed.
    fn is_over(&mut self, client: u64) -> bool;
    /// Whether the client's session has ended with an error while the client may still be writing.
    fn is_dismissed(&self, _client: u64) -> bool {
        false
    }
    /// Whether the client is in a blocking command.
    fn is_waiting(&self, _client: u64) -> bool {
        false
    }
    /// Removes a client whose connection has been closed.
    fn close(&mut self, client: u64);
    /// Whether the core has something to do in a turn.
    fn has_work(&self) -> bool;
}

/// The client sockets of one worker. Call its methods on the worker's thread, while the core is not borrowed.
pub struct Sockets<S> {
    core: Rc<RefCell<S>>,
    /// The open clients, indexed by the slab index in their key.
    clients: RefCell<Vec<Option<Rc<Client>>>>,
    ready: Arc<ReadyClients>,
    pace: Rc<BulkPace>,
    scratch: RefCell<Scratch>,
}

/// Temporary state of one call, kept to reuse its allocations.
struct Scratch {
    uring: Option<Uring>,
    ready: Vec<u64>,
    intake: Intake,
    /// The client in each slot of the batch, and the number of bytes to read or write at most.
    batch: Vec<(Rc<Client>, usize)>,
    /// For reads outside a batch.
    buffer: Box<[u8]>,
}

impl<S: Sessions> Sockets<S> {
    /// Creates an empty set of sockets for the calling thread, which uses [`Io::in_use`].
    pub fn new(core: Rc<RefCell<S>>, turns: Arc<Turns>, pace: Rc<BulkPace>) -> Rc<Self> {
        let buffer = vec![0; READ_BYTES].into_boxed_slice();
        let scratch = RefCell::new(Scratch {
            uring: io::open(),
            ready: Vec::new(),
            intake: Intake::default(),
            batch: Vec::new(),
            buffer,
        });
        Rc::new(Self { core, clients: RefCell::default(), ready: ReadyClients::new(turns), pace, scratch })
    }

    /// Serves the connection of a client that the core has just opened.
    pub fn open(&self, id: u64, stream: ClientStream) {
        let clients = &mut *self.clients.borrow_mut();
        clients.resize(clients.len().max(index(id) + 1), None);
        clients[index(id)] = Some(Rc::new(Client::new(id, stream, self.ready.ready_waker(id))));
    }

    /// The number of open connections. Takes linear time.
    pub fn count(&self) -> usize {
        self.clients.borrow().iter().flatten().count()
    }

    /// Discards all further input. Each connection closes once the commands already read from it are answered.
    pub fn end_input(self: &Rc<Self>) {
        let core = &mut *self.core.borrow_mut();
        for client in self.clients.borrow().iter().flatten() {
            client.drop_input(core);
            client.settle(core, self);
        }
    }

    /// Reads once from each client that has input, and passes the bytes to the core.
    pub fn receive(self: &Rc<Self>) {
        let (core, scratch) = (&mut *self.core.borrow_mut(), &mut *self.scratch.borrow_mut());
        let mut ready = core::mem::take(&mut scratch.ready);
        self.ready.take(&mut ready);
        scratch.intake.begin_turn(&mut ready, &mut |id| core.session(id).map(Session::held_commands));
        for ids in ready.chunks(SLOTS) {
            let is_batch = BATCH_MIN <= ids.len() && scratch.uring.is_some();
            for client in ids.iter().filter_map(|&id| self.get(id)) {
                if !client.is_to_read(core) {
                    // Backpressure: leave the input in the socket until the session wants more.
                    client.park();
                    continue;
                }
                match scratch.intake.admit(client.id, &mut |id| core.session(id).map(Session::held_commands))
                {
                    Admission::Wait => {
                        core.session(client.id).into_iter().for_each(Session::leave_input_unread)
                    }
                    // TLS decrypts whole records, so it cannot make a short read.
                    _ if client.stream.is_tls() => self.receive_one(&client, READ_BYTES, core, scratch),
                    Admission::ReadShort => self.receive_one(&client, SHORT_READ_BYTES, core, scratch),
                    Admission::Read if is_batch => scratch.batch.push((client, READ_BYTES)),
                    Admission::Read => self.receive_one(&client, READ_BYTES, core, scratch),
                }
            }
            self.receive_batch(core, scratch);
        }
        ready.clear();
        scratch.ready = ready;
    }

    fn receive_one(
        self: &Rc<Self>,
        client: &Rc<Client>,
        bytes_max: usize,
        core: &mut S,
        scratch: &mut Scratch,
    ) {
        let read = client.stream.try_read(&mut scratch.buffer[..bytes_max]);
        let count = *read.as_ref().unwrap_or(&0);
        scratch.intake.add(client.id, client.is_holder.replace(true), count);
        client.received(read.map(|count| &scratch.buffer[..count]), S::received_at(), core, self);
        if bytes_max < READ_BYTES && count == bytes_max {
            core.session(client.id).into_iter().for_each(Session::leave_input_unread);
        }
    }

    fn receive_batch(self: &Rc<Self>, core: &mut S, scratch: &mut Scratch) {
        let (Some(uring), [_, ..]) = (&mut scratch.uring, &scratch.batch[..]) else { return };
        let ran = uring.run(scratch.batch.iter().map(|(client, _)| Operation::Receive(client.socket())));
        let now = S::received_at();
        for (slot, (client, room)) in scratch.batch.drain(..).enumerate() {
            let read = uring.outcome(slot);
            // The read bypassed tokio, which would otherwise go on reporting the socket as readable.
            client.stream.record_read(&read, room);
            scratch.intake.add(client.id, client.is_holder.replace(true), *read.as_ref().unwrap_or(&0));
            client.received(read.map(|count| &uring.slot(slot)[..count]), now, core, self);
        }
        scratch.settle(ran);
    }

    /// Sends the output of the clients that a turn has touched, and resumes or closes them as necessary. The core may
    /// have work afterwards.
    pub fn send(self: &Rc<Self>, touched: impl ExactSizeIterator<Item = u64>, now: S::Now) {
        let (core, scratch) = (&mut *self.core.borrow_mut(), &mut *self.scratch.borrow_mut());
        let is_batch = BATCH_MIN <= touched.len();
        for client in touched.filter_map(|id| self.get(id)) {
            // A client may be listed twice. Copying its output again would send it twice.
            if client.is_in_batch.get() {
                continue;
            }
            // Large replies are not written here but by the client's task, at a limited pace.
            if client.is_open() && !core.is_bulk(client.id) {
                if let Some(uring) = &mut scratch.uring
                    && is_batch
                    && !client.stream.is_tls()
                    && let output = core.output(client.id)
                    && (1..=COPY_BYTES_MAX).contains(&output.len())
                {
                    uring.slot(scratch.batch.len())[..output.len()].copy_from_slice(output);
                    client.is_in_batch.set(true);
                    scratch.batch.push((client, output.len()));
                    if scratch.batch.len() == SLOTS {
                        self.send_batch(core, scratch, now);
                    }
                    continue;
                }
                if client.write(core, now) {
                    self.pace.serves_others();
                }
            }
            client.settle(core, self);
        }
        self.send_batch(core, scratch, now);
        let release = &mut |id| self.get(id).iter().for_each(|client| client.is_holder.set(false));
        if scratch.intake.end_turn(&mut |id| core.session(id).map(Session::held_commands), release) {
            self.ready.turns.request();
        }
    }

    fn send_batch(self: &Rc<Self>, core: &mut S, scratch: &mut Scratch, now: S::Now) {
        let (Some(uring), [_, ..]) = (&mut scratch.uring, &scratch.batch[..]) else { return };
        let ran =
            uring.run(scratch.batch.iter().map(|(client, count)| Operation::Send(client.socket(), *count)));
        self.pace.serves_others();
        for (slot, (client, _)) in scratch.batch.drain(..).enumerate() {
            client.is_in_batch.set(false);
            match uring.outcome(slot) {
                // Work for other clients may meanwhile have disconnected this one and dropped its output.
                Ok(count) if core.output(client.id).len() < count => {}
                Ok(count) => core.sent(client.id, count, now),
                Err(error) => client.failed(&error),
            }
            client.settle(core, self);
        }
        scratch.settle(ran);
    }

    fn get(&self, id: u64) -> Option<Rc<Client>> {
        // The index may have been reused by a newer client, so compare the whole key.
        self.clients.borrow().get(index(id))?.as_ref().filter(|client| client.id == id).cloned()
    }

    fn close(&self, id: u64) {
        self.clients.borrow_mut()[index(id)] = None;
        self.core.borrow_mut().close(id);
        // A stopping worker waits for the last client.
        self.ready.turns.request();
    }
}

impl Scratch {
    /// Falls back to epoll if the batch has failed.
    fn settle(&mut self, ran: std::io::Result<()>) {
        if let Err(error) = ran {
            io::fall_back(&error);
            self.uring = None;
        }
    }
}

/// The slab index in a client's key, which is unique among open clients.
fn index(id: u64) -> usize {
    id as u32 as usize
}

#[cfg(test)]
mod tests;
