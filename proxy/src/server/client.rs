//! Connects a worker's core to its clients' sockets.

use super::Accepted;
use super::worker::Worker;
use crate::{ClientId, Proxy};
use ringfort_net::sockets::Sessions;
use ringfort_net::stream::ClientStream;
use ringfort_session::Session;
use ringfort_session::clients::Address;

impl Worker {
    pub(super) fn accept_client(&self, (socket, permit): Accepted) {
        let stream = match ClientStream::new(socket, permit.keepalive()) {
            Ok(stream) => stream,
            Err(error) => return tracing::debug!(%error, "client is gone already"),
        };
        // The connection may be admitted at once, and the last turn may precede a pause that has ended the access lease.
        self.shared.clients.worker(usize::from(self.number)).set_now(self.shared.now_us());
        let id = self.core.borrow_mut().client_open(permit, &Address::of(stream.tcp()));
        if stream.is_tls() {
            self.core.borrow_mut().client_set_tls(id);
        }
        self.clients.open(id.0, stream);
    }
}

impl Sessions for Proxy {
    type Now = ();
    const WRITE_BYTES: usize = 64 << 10;

    fn now() {}

    fn session(&mut self, client: u64) -> Option<&mut Session> {
        self.client_session(ClientId(client))
    }

    fn wants_input(&mut self, client: u64) -> bool {
        self.client_wants_input(ClientId(client))
    }

    fn data(&mut self, client: u64, bytes: &[u8], (): ()) {
        self.client_data(ClientId(client), bytes);
    }

    fn end_input(&mut self, client: u64) {
        self.client_end_input(ClientId(client));
    }

    fn output(&mut self, client: u64) -> &[u8] {
        self.client_output(ClientId(client))
    }

    fn is_bulk(&mut self, client: u64) -> bool {
        self.client_is_bulk(ClientId(client))
    }

    fn sent(&mut self, client: u64, count: usize, (): ()) {
        self.client_sent(ClientId(client), count);
    }

    fn is_over(&mut self, client: u64) -> bool {
        self.client_is_over(ClientId(client))
    }

    fn is_dismissed(&self, client: u64) -> bool {
        self.client_is_dismissed(ClientId(client))
    }

    fn is_waiting(&self, client: u64) -> bool {
        self.client_is_waiting(ClientId(client))
    }

    fn close(&mut self, client: u64) {
        self.client_close(ClientId(client));
    }

    fn has_work(&self) -> bool {
        Self::has_work(self)
    }
}
