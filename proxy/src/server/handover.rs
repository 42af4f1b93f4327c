//! Lets the owner of a proxy accept its clients.

use super::{Accepted, Running, Shared, admit};
use ringfort_net::stream::ClientSocket;
use std::io;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::Arc;
use tokio::sync::mpsc;

/// Passes connections to the first worker of a proxy.
#[derive(Debug, Clone)]
pub struct Handover {
    shared: Arc<Shared>,
    worker: mpsc::Sender<Accepted>,
}

impl Handover {
    /// Creates a handover to `proxy`.
    pub fn to(proxy: &Running) -> Self {
        Self { shared: Arc::clone(&proxy.shared), worker: proxy.workers[0].clone() }
    }

    /// Passes a connection on once the worker's queue has room, or rejects it if the connection limit is reached.
    pub async fn admit(&self, socket: ClientSocket) {
        drop(self.worker.reserve().await);
        admit(&self.shared, core::slice::from_ref(&self.worker), 0, socket);
    }

    /// Opens a blocking connection from this process to the proxy.
    ///
    /// # Errors
    /// The system refuses a socket.
    pub fn connect(&self) -> io::Result<TcpStream> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let client = TcpStream::connect(listener.local_addr()?)?;
        client.set_nodelay(true)?;
        loop {
            let (socket, peer) = listener.accept()?;
            // Another process may have connected first.
            if peer == client.local_addr()? {
                socket.set_nonblocking(true)?;
                admit(&self.shared, core::slice::from_ref(&self.worker), 0, ClientSocket::plain(socket));
                return Ok(client);
            }
        }
    }
}
