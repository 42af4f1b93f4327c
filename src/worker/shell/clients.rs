//! Clients of the node's own ports.

use super::{Shell, WRITE_BYTES, sent};
use crate::clock::Clock as _;
use crate::failpoint::{self, Point};
use ringfort_proxy::clients::{Address, Place};
use ringfort_proxy::pace::Pass;
use ringfort_proxy::stream::{self, ClientSocket, ClientStream};
use std::cell::Cell;
use std::rc::Rc;
use tokio::sync::Notify;
use tokio::task::spawn_local;

/// A client's connection, whose output the turn sends; what the socket does not take stays in the session.
#[derive(Debug)]
pub(super) struct ClientConnection {
    stream: ClientStream,
    /// Whether the socket failed: its task ends.
    is_broken: Cell<bool>,
    /// What the task waits for: input, room for output.
    waits_for: Cell<(bool, bool)>,
    wake: Notify,
}

impl Shell {
    pub(super) fn accept_client(self: &Rc<Self>, socket: ClientSocket, place: Place) {
        match ClientStream::new(socket) {
            Ok(stream) => drop(spawn_local(Rc::clone(self).serve_client(stream, place))),
            // With its place another client can come.
            Err(error) => tracing::debug!(%error, "a client is gone already, or cannot be watched"),
        }
    }

    async fn serve_client(self: Rc<Self>, stream: ClientStream, place: Place) {
        let client = self.core.borrow_mut().client_open(place, &Address::of(stream.tcp()));
        if stream.is_tls() {
            self.core.borrow_mut().client_set_tls(client);
        }
        let connection = Rc::new(ClientConnection {
            stream,
            is_broken: Cell::new(false),
            waits_for: Cell::default(),
            wake: Notify::new(),
        });
        self.clients.borrow_mut().insert(client, Rc::clone(&connection));
        loop {
            let (wants_input, has_output, is_over) = {
                let mut core = self.core.borrow_mut();
                let wants_input = core.client_wants_input(client);
                let Some((output, is_over)) = core.client_output(client) else { break };
                (wants_input, !output.is_empty(), is_over)
            };
            if is_over || connection.is_broken.get() {
                break;
            }
            connection.waits_for.set((wants_input, has_output || connection.stream.has_unsent()));
            let ready = tokio::select! {
                ready = connection.stream.ready(wants_input, has_output) => ready,
                () = connection.wake.notified() => Ok(tokio::io::Ready::EMPTY),
            };
            let Ok(ready) = ready else { break };
            if ready.is_writable() {
                let is_bulk = self.core.borrow_mut().client_is_bulk(client);
                let pass = if is_bulk { Some(Rc::clone(&self.pace).pass().await) } else { None };
                self.flush_client(client, pass);
                tokio::task::yield_now().await;
            }
            if ready.is_readable() {
                let buffer = &mut **self.client_buffer.borrow_mut();
                match connection.stream.try_read(buffer) {
                    // What it has asked for is still answered: it may have closed only its own side.
                    Ok(0) => self.core.borrow_mut().client_end_input(client),
                    Ok(n) => {
                        failpoint::pass(Point::ClientReceive);
                        let now = self.clock.now();
                        self.core.borrow_mut().client_data(client, &buffer[..n], now);
                        self.inbox.wake.notify_one();
                    }
                    Err(e) if !stream::is_fatal(&e) => {}
                    Err(_) => break,
                }
            }
        }
        connection.stream.finish().await;
        self.clients.borrow_mut().remove(&client);
        self.core.borrow_mut().client_close(client);
    }

    /// Sends the next bytes to a client, large replies only with a pass; its task sends the rest.
    pub(super) fn flush_client(&self, client: u64, pass: Option<Pass>) {
        let Some(connection) = self.clients.borrow().get(&client).cloned() else { return };
        let mut core = self.core.borrow_mut();
        if connection.is_broken.get() {
            return;
        }
        let mut budget = if pass.is_none() && core.client_is_bulk(client) { 0 } else { WRITE_BYTES };
        let mut has_sent = false;
        let send = |bytes: &[u8]| connection.stream.try_write(bytes);
        while budget > 0
            && let Some((output @ [_, ..], _)) = core.client_output(client)
        {
            let output = &output[..output.len().min(budget)];
            match sent(failpoint::torn(Point::ClientReplyTorn, output, send)) {
                Ok(0) => break,
                Ok(count) => {
                    core.client_sent(client, count, self.clock.now());
                    budget -= count;
                    has_sent = true;
                }
                Err(_) => {
                    connection.is_broken.set(true);
                    return connection.wake.notify_one();
                }
            }
        }
        if has_sent {
            if core.wants_turn() {
                self.inbox.wake.notify_one();
            }
            if pass.is_none() {
                self.pace.serves_others();
            }
        }
        // The task looks again if something else is to be waited for, or nothing any more.
        let wants_input = core.client_wants_input(client);
        let is_over_or_waits = core.client_output(client).is_none_or(|(output, is_over)| {
            let has_output = !output.is_empty() || connection.stream.has_unsent();
            is_over || connection.waits_for.get() != (wants_input, has_output)
        });
        if is_over_or_waits {
            connection.wake.notify_one();
        }
    }
}
