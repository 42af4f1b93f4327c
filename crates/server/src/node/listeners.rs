//! Accepts clients, with or without TLS. The node's port assigns them to workers round-robin, and a worker's own port
//! to that worker.

use super::bind;
use ringfort_cluster::config::{Config, NodeConfig};
use ringfort_engine::failpoint::{self, Point};
use ringfort_engine::worker::shared::Shared;
use ringfort_engine::worker::shell::{Inbox, Input};
use ringfort_net::accept::accept;
use ringfort_net::event;
use ringfort_net::stream::ClientSocket;
use ringfort_net::system::{spawn_local, spawn_thread};
use ringfort_net::tls::{self, Tls};
use ringfort_wire::map::WorkerPorts;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::LocalSet;

/// A listening client port.
pub(super) struct Listener {
    pub(super) socket: TcpListener,
    /// The worker that owns the port, or `None` for the node's shared port.
    worker: Option<u16>,
}

impl Listener {
    /// Takes over a socket that is bound to the node's shared port.
    pub(super) fn shared(socket: TcpListener) -> Self {
        Self { socket, worker: None }
    }

    /// Returns a second handle of the same port.
    pub(super) fn try_clone(&self) -> std::io::Result<Self> {
        let socket = TcpListener::from_std(self.socket.as_fd().try_clone_to_owned()?.into())?;
        Ok(Self { socket, worker: self.worker })
    }
}

/// Returns the per-worker ports for `workers` workers, or `None` if the config file sets none.
///
/// # Errors
/// The range of ports would overlap another address in the config file.
pub(super) fn worker_ports(
    config: &Config,
    node: &NodeConfig,
    workers: u16,
) -> anyhow::Result<Option<WorkerPorts>> {
    if let Some(room) = config.port_room(node).filter(|room| room.workers < workers) {
        anyhow::bail!(
            "{workers} workers need {workers} ports in a row, but {}: change the config file, or start with --workers {}",
            room.why,
            room.workers
        );
    }
    // As with `client`, the map repeats the TLS port where there is no plain one.
    Ok(node.worker_port.or(node.tls_worker_port).map(|first| WorkerPorts {
        workers,
        first,
        tls_first: node.tls_worker_port,
    }))
}

/// Binds the node's client port and the workers' ports, either the TLS or the plaintext ones.
///
/// # Errors
/// A port cannot be bound.
pub(super) async fn listen(
    node: &NodeConfig,
    ports: Option<WorkerPorts>,
    is_tls: bool,
) -> anyhow::Result<Vec<Listener>> {
    let (address, key, worker_key) = match (is_tls, node.tls_client) {
        (false, _) if node.has_plain_client() => (node.client, "client", "worker_port"),
        (true, Some(address)) => (address, "tls_client", "tls_worker_port"),
        _ => return Ok(Vec::new()),
    };
    let mut listeners = vec![Listener::shared(bind(address, key).await?)];
    let Some(ports) = ports else { return Ok(listeners) };
    for worker in 0..ports.workers {
        if let Some(port) = ports.port(worker, is_tls) {
            let socket = bind(SocketAddr::new(address.ip(), port), worker_key).await?;
            listeners.push(Listener { socket, worker: Some(worker) });
        }
    }
    Ok(listeners)
}

/// Enforces the client limit, and passes accepted connections to the workers.
pub(super) struct ClientAcceptor {
    shared: Arc<Shared>,
    inboxes: Vec<Arc<Inbox>>,
    /// Round-robin counter for connections on the node's shared port.
    next: AtomicUsize,
}

impl ClientAcceptor {
    pub(super) fn new(shared: Arc<Shared>, inboxes: Vec<Arc<Inbox>>) -> Self {
        Self { shared, inboxes, next: AtomicUsize::new(0) }
    }

    fn admit(&self, socket: ClientSocket, worker: Option<u16>) {
        let Some(permit) = self.shared.clients.accept_socket(&socket, self.shared.clients_max) else {
            return socket.turn_away(b"-ERR max number of clients reached\r\n");
        };
        let next = worker.map_or_else(|| self.next.fetch_add(1, Ordering::Relaxed), usize::from);
        self.inboxes[next % self.inboxes.len()].push(Input::Client(socket, permit));
    }
}

/// Accepts plaintext clients for as long as the node runs.
pub(super) async fn accept_clients(listener: Listener, acceptor: Arc<ClientAcceptor>) {
    let admit = |socket: ClientSocket, _: SocketAddr| {
        failpoint::pass(Point::ClientAccept);
        acceptor.admit(socket, listener.worker);
    };
    accept(&listener.socket, None, &admit).await;
}

/// Starts the thread that accepts TLS clients. It ends when the returned sender is dropped.
pub(super) fn start_tls(
    listeners: Vec<Listener>,
    tls: Arc<Tls>,
    acceptor: Arc<ClientAcceptor>,
) -> anyhow::Result<oneshot::Sender<Infallible>> {
    let (running, stopped) = oneshot::channel();
    let sockets = listeners.into_iter().map(|listener| Ok((listener.socket.into_std()?, listener.worker)));
    let sockets = sockets.collect::<std::io::Result<Vec<_>>>()?;
    let runtime = ringfort_net::system::runtime()?;
    let serve = async move {
        for (socket, worker) in sockets {
            let (socket, tls, acceptor) =
                (TcpListener::from_std(socket)?, Arc::clone(&tls), Arc::clone(&acceptor));
            spawn_local(async move {
                tls::serve(&socket, &tls, |client, _| acceptor.admit(client, worker)).await
            });
        }
        // Nothing is ever sent, so this returns only when the sender is dropped.
        let _ = stopped.await;
        Ok::<_, std::io::Error>(())
    };
    spawn_thread("tls", move || {
        if let Err(error) = LocalSet::new().block_on(&runtime, serve) {
            event!(ERROR, %error, "the TLS listener cannot be used");
        }
    })?;
    Ok(running)
}
