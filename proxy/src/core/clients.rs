//! The client side of a worker: opens and closes connections, buffers their input and hands out their output.

use super::local_reads::{KEPT_BYTES_MAX, RUN_KEYS_MAX};
use super::{Client, ClientId, Proxy};
use crate::lane::LastWrites;
use ringfort_session::clients::{Address, ConnectionPermit};
use ringfort_session::{Mode, PendingReads, Session};

impl Proxy {
    /// Registers a new client connection.
    pub fn client_open(&mut self, permit: ConnectionPermit, address: &Address) -> ClientId {
        let id = self.clients.insert(Client {
            session: Session::new(Mode::Proxy, permit, address, self.shared.clone()),
            last_writes: LastWrites::default(),
            reads: PendingReads::default(),
            noted: Default::default(),
            run_keys_max: RUN_KEYS_MAX,
            is_blocked: false,
            is_held: false,
            has_run: false,
            keeps_output: false,
            is_touched: false,
            is_to_decode: false,
            is_next: false,
        });
        if let Some(client) = self.clients.get_mut(id) {
            client.session.set_key(id);
            client.session.set_pipeline_max(self.pipeline_max);
        }
        self.upstream.add_client(id);
        ClientId(id)
    }

    /// Marks a client as connected by TLS, so that it is given the nodes' TLS addresses.
    pub(crate) fn client_set_tls(&mut self, id: ClientId) {
        if let Some(client) = self.clients.get_mut(id.0) {
            client.session.set_tls();
        }
    }

    /// Handles a client's disconnection. The commands that it has sent are still executed, but their replies are
    /// dropped. Once all are submitted, a large reply is cancelled at its first part.
    pub fn client_close(&mut self, id: ClientId) {
        let Some(client) = self.clients.get_mut(id.0) else { return };
        self.has_abandoned_commands |= client.session.unanswered() != 0;
        if client.session.outlives_connection() {
            self.departed.push(id.0);
            self.plan_decode(id.0);
        } else if self.hub.close(id.0, &mut client.session) {
            self.clients.remove(id.0);
        }
    }

    /// Resumes the clients whose connection is closed, and removes those that have no commands left.
    #[cold]
    pub(super) fn process_departed_clients(&mut self) {
        for id in core::mem::take(&mut self.departed) {
            self.client_close(ClientId(id));
        }
    }

    /// Buffers bytes received from a client. The next turn decodes them.
    pub fn client_data(&mut self, id: ClientId, bytes: &[u8]) {
        if let Some(client) = self.clients.get_mut(id.0) {
            client.session.push_input(bytes);
            // A connection that many callers share would otherwise always have further replies to wait for.
            if client.session.is_over() || client.keeps_output && client.session.is_ordered() {
                self.touch(id.0);
            }
            self.plan_decode(id.0);
        }
    }

    pub(crate) fn client_session(&mut self, id: ClientId) -> Option<&mut Session> {
        self.clients.get_mut(id.0).map(|client| &mut client.session)
    }

    /// Whether the client's socket should be read now.
    pub(crate) fn client_wants_input(&self, id: ClientId) -> bool {
        self.clients.get(id.0).is_some_and(|client| match client.is_blocked || client.is_held {
            true => client.session.reads_next_batch(),
            false => client.session.wants_input(),
        })
    }

    /// Bytes to send to the client.
    pub fn client_output(&self, id: ClientId) -> &[u8] {
        self.clients.get(id.0).map_or(&[], |client| client.session.output())
    }

    /// Whether the client's output is sent at the [pace](ringfort_net::pace) of large replies.
    pub(crate) fn client_is_bulk(&mut self, id: ClientId) -> bool {
        self.clients.get_mut(id.0).is_some_and(|client| client.session.is_bulk())
    }

    /// Drops `count` sent bytes from the client's output. That may let decoding resume, so run a turn if
    /// [`Proxy::has_work`].
    pub fn client_sent(&mut self, id: ClientId, count: usize) {
        if let Some(client) = self.clients.get_mut(id.0) {
            client.session.sent(count);
            self.plan_decode(id.0);
        }
    }

    /// Whether the client's connection should be closed now.
    pub fn client_is_over(&self, id: ClientId) -> bool {
        self.clients.get(id.0).is_none_or(|client| client.session.is_over())
    }

    /// Whether the client's session [has ended while it may still be writing](Session::is_dismissed).
    pub(crate) fn client_is_dismissed(&self, id: ClientId) -> bool {
        self.clients.get(id.0).is_some_and(|client| client.session.is_dismissed())
    }

    /// Handles the end of a client's input. The connection closes once all its commands are answered and the replies
    /// sent.
    pub(crate) fn client_end_input(&mut self, id: ClientId) {
        if let Some(client) = self.clients.get_mut(id.0) {
            client.session.end_input();
            self.touch(id.0);
        }
    }

    /// Returns the clients that, since the last call, may have new output, have started or stopped wanting input, or
    /// have ended.
    pub fn take_touched(&mut self) -> Vec<ClientId> {
        let touched = core::mem::take(&mut self.touched);
        for id in &touched {
            if let Some(client) = self.clients.get_mut(id.0) {
                client.is_touched = false;
                client.keeps_output = false;
            }
        }
        touched
    }

    /// Lets the shell send a client's output, unless further replies of its pipeline will follow soon. An ordered pipeline
    /// is answered in several steps, and would cost a system call and a packet for each.
    #[inline]
    pub(super) fn send_output(&mut self, id: u64) {
        let Some(client) = self.clients.get_mut(id).filter(|client| !client.is_touched) else { return };
        if !client.session.continues_pipeline()
            || !(1..=KEPT_BYTES_MAX).contains(&client.session.output().len())
        {
            self.touch(id);
        } else if !core::mem::replace(&mut client.keeps_output, true) {
            self.runs.keeping.push(id);
        }
    }

    pub(super) fn touch(&mut self, id: u64) {
        if let Some(client) = self.clients.get_mut(id)
            && !client.is_touched
        {
            client.is_touched = true;
            client.keeps_output = false;
            self.touched.push(ClientId(id));
        }
    }
}
