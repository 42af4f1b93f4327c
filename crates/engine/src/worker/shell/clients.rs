//! Connects a worker's core to the sockets of the clients on the node's own port.

use super::super::core::Core;
use super::{Shell, WRITE_BYTES};
use crate::clock::{Clock as _, Now, SystemClock};
use crate::failpoint::{self, Point};
use ringfort_net::sockets::Sessions;
use ringfort_net::stream::{ClientSocket, ClientStream};
use ringfort_session::Session;
use ringfort_session::clients::{Address, ConnectionPermit};
use std::io;

impl Shell {
    pub(super) fn accept_client(&self, socket: ClientSocket, permit: ConnectionPermit) {
        let stream = match ClientStream::new(socket, permit.keepalive()) {
            Ok(stream) => stream,
            // Returning drops the permit, which makes room for another client.
            Err(error) => {
                return ringfort_net::event!(DEBUG, %error, "a client has disconnected already, or its socket cannot be polled");
            }
        };
        // The connection may be admitted at once, and the last turn may precede a pause that has ended the access lease.
        self.shared.clients.worker(usize::from(self.worker)).set_now(self.clock.now().boot_us);
        let client = self.core.borrow_mut().client_open(permit, &Address::of(stream.tcp()));
        if stream.is_tls() {
            self.core.borrow_mut().client_set_tls(client);
        }
        self.clients.open(client, stream);
    }
}

impl Sessions for Core {
    type Now = Now;
    const WRITE_BYTES: usize = WRITE_BYTES;

    fn now() -> Now {
        SystemClock.now()
    }

    fn received_at() -> Now {
        failpoint::pass(Point::ClientReceive);
        SystemClock.now()
    }

    fn write(stream: &ClientStream, bytes: &[u8]) -> io::Result<usize> {
        failpoint::torn(Point::ClientReplyTorn, bytes, |bytes| stream.try_write(bytes))
    }

    fn session(&mut self, client: u64) -> Option<&mut Session> {
        self.client_session(client)
    }

    fn wants_input(&mut self, client: u64) -> bool {
        self.client_wants_input(client)
    }

    fn data(&mut self, client: u64, bytes: &[u8], now: Now) {
        self.client_data(client, bytes, now);
    }

    fn end_input(&mut self, client: u64) {
        self.client_end_input(client);
    }

    fn output(&mut self, client: u64) -> &[u8] {
        self.client_output(client).map_or(&[], |(output, _)| output)
    }

    fn is_bulk(&mut self, client: u64) -> bool {
        self.client_is_bulk(client)
    }

    fn sent(&mut self, client: u64, count: usize, now: Now) {
        self.client_sent(client, count, now);
    }

    fn is_over(&mut self, client: u64) -> bool {
        self.client_output(client).is_none_or(|(_, is_over)| is_over)
    }

    fn is_dismissed(&self, client: u64) -> bool {
        self.client_is_dismissed(client)
    }

    fn is_waiting(&self, client: u64) -> bool {
        self.client_is_waiting(client)
    }

    fn close(&mut self, client: u64) {
        self.client_close(client);
    }

    fn has_work(&self) -> bool {
        self.wants_turn()
    }
}
