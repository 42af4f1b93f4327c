//! The shell of the proxy: threads, sockets and time around [`crate::Proxy`].
//!
//! ```text
//!  acceptor thread: listener --sockets in turn--> worker threads (one core, its clients, its links to every node's workers)
//!                   map fetcher --newer maps----->
//! ```
//!
//! A worker is one thread with its own runtime, so its core needs no lock. A link's task feeds frames to the core and
//! requests a turn. The turn reads from the clients that are ready, runs the core, and writes one buffer to each link
//! and client. Inside a node, the node's workers run those of the proxy on their own threads.

mod client;
mod clock;
mod control;
mod first_map;
mod handover;
mod identity;
mod link;
mod listen;
mod readiness;
mod serving;
mod start;
mod stop_check;
mod worker;

pub use first_map::{MapSource, give_map};
pub use handover::Handover;
pub use identity::ExpectedCluster;
pub use listen::listen_among;
pub use start::{run, start, start_hosted};
pub use stop_check::{StopCheck, UnconfirmedWrites};
pub use worker::{NewWorker, ProxyWorker};

/// How long after the signal a stopping proxy or node waits for blocking pops, whose elements only it can put back.
pub const POPS_GRACE: Duration = Duration::from_secs(15);

use core::net::SocketAddr;
use core::time::Duration;
use listen::serve_each;
use ringfort_net::access_lease::{LeaseKeeper, LeasedPort};
use ringfort_net::directory::Directory;
use ringfort_net::front::Front;
use ringfort_net::http::{self, Request, Response};
use ringfort_net::page::{self, Page};
use ringfort_net::stream::ClientSocket;
use ringfort_net::system::{boot_us, random};
use ringfort_net::tls::{self, Tls};
use ringfort_net::{LeaderContact, Registration, serve_cluster_queries};
use ringfort_session::clients::{Clients, ConnectionPermit, MemoryLimit, SentinelRole};
use ringfort_session::metrics::{self, Exposition};
use ringfort_wire::counters::Port;
use ringfort_wire::{ClusterMap, PeerSecret};
pub use serving::PORT_LINKS_MAX;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread::JoinHandle;
use tokio::net::TcpListener;
use tokio::sync::{Notify, mpsc, watch};

/// How long the acceptor pauses after an error, such as running out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How long a stopping proxy waits for its clients: the deadline of the last command, plus time to send its reply.
const STOP_GRACE: Duration = Duration::from_millis(5500);

/// How to run a proxy.
pub struct ProxyOptions {
    /// The address for clients; port 0 takes any free one.
    pub listen: SocketAddr,
    /// The TLS address and certificate; `None` for no TLS port.
    pub tls: Option<TlsOptions>,
    /// Peer addresses (`host:port`) of some nodes, used to discover the cluster.
    pub seeds: Vec<String>,
    /// Number of worker threads.
    pub workers: usize,
    /// The secret with which nodes and proxies authenticate each other; `None` if the cluster has none.
    pub secret: Option<PeerSecret>,
    /// How long a command may take before its client gets an error.
    pub deadline: Duration,
    /// Maximum number of client connections.
    pub client_connections_max: usize,
    /// See [`PORT_LINKS_MAX`].
    pub port_links_max: usize,
    /// The HTTP address for metrics and health checks.
    pub metrics: Option<SocketAddr>,
    /// The page that the metrics port serves.
    pub page: Option<Page>,
    /// The further addresses and the advertised address.
    pub front: Front,
    /// How the proxy finds out which cluster it serves.
    pub map_source: MapSource,
    /// The map by which clients are served from the start.
    pub first_map: Option<Arc<ClusterMap>>,
    /// The JSON by which `ringfort plan` compares a config file with the one that this proxy has read.
    pub started_with: Option<String>,
    /// The limit on the memory of its clients, which a proxy inside a node shares with that node.
    pub memory_limit: MemoryLimit,
    /// Whether the proxy opens no port, and all clients pass through a [`Handover`]. Such a proxy neither registers
    /// with the nodes nor takes an access lease, so no query and no change of the users ever waits for it.
    pub is_private: bool,
}

impl core::fmt::Debug for ProxyOptions {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("ProxyOptions").field("listen", &self.listen).finish_non_exhaustive()
    }
}

/// A proxy's TLS port.
#[derive(Debug, Clone)]
pub struct TlsOptions {
    /// The address; port 0 takes any free one.
    pub listen: SocketAddr,
    /// The certificate.
    pub tls: Arc<Tls>,
}

impl ProxyOptions {
    /// Creates options with the defaults: no TLS, one worker, the usual deadline and 10,000 connections.
    pub fn new(listen: SocketAddr, seeds: Vec<String>) -> Self {
        Self {
            listen,
            tls: None,
            seeds,
            port_links_max: PORT_LINKS_MAX,
            workers: 1,
            secret: None,
            deadline: Duration::from_micros(ringfort_session::link::DEADLINE_US),
            client_connections_max: 10_000,
            metrics: None,
            page: None,
            front: Front::default(),
            map_source: MapSource::AnySeed,
            first_map: None,
            started_with: None,
            memory_limit: MemoryLimit::default(),
            is_private: false,
        }
    }
}

/// Why a proxy cannot run.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The address is taken or not this machine's: choose another.
    #[error("cannot listen on {addr}")]
    Listen {
        /// The address.
        addr: SocketAddr,
        /// The error from the operating system.
        #[source]
        source: io::Error,
    },
    /// No seed address was given, so the cluster cannot be discovered.
    #[error("no peer address of a node is given")]
    NoSeeds,
    /// The system refuses a thread, an event queue or a signal handler.
    #[error("cannot start")]
    Start(#[source] io::Error),
}

/// The state that all threads of a proxy share.
#[derive(Debug)]
struct Shared {
    options: ProxyOptions,
    addr: SocketAddr,
    clock: clock::ProxyClock,
    /// When the proxy started, µs since boot.
    started_us: u64,
    run_id: String,
    clients: Arc<Clients>,
    /// The newest cluster map.
    maps: control::Maps,
    /// Asks the map fetcher to try another node.
    map_wanted: Notify,
    /// Always empty: a proxy knows the nodes only by their addresses in the map.
    directory: Directory,
    /// Kept up to date only if there is a metrics port.
    contact: LeaderContact,
    /// For each worker, whether it is stopping and could lose data if the process ended now.
    has_unconfirmed: Box<[AtomicBool]>,
}

impl page::Process for Shared {
    fn map(&self) -> Option<Arc<ClusterMap>> {
        self.maps.borrow().clone()
    }

    fn clients(&self) -> &Clients {
        &self.clients
    }

    fn directory(&self) -> &Directory {
        &self.directory
    }

    fn secret(&self) -> Option<&PeerSecret> {
        self.options.secret.as_ref()
    }
}

impl Shared {
    /// Monotonic time since the proxy started, in µs. It runs while the machine sleeps, which the access lease needs.
    fn now_us(&self) -> u64 {
        boot_us() - self.started_us
    }
}

/// A running proxy. Dropping it stops it too, without waiting.
#[derive(Debug)]
pub struct Running {
    shared: Arc<Shared>,
    stop: watch::Sender<bool>,
    threads: Vec<JoinHandle<()>>,
    /// The queue of accepted sockets of each worker. There is at least one.
    workers: Vec<mpsc::Sender<Accepted>>,
}

impl Running {
    /// The address that clients connect to.
    pub fn addr(&self) -> SocketAddr {
        self.shared.addr
    }

    /// The registry of the proxy's clients.
    pub fn clients(&self) -> &Arc<Clients> {
        &self.shared.clients
    }

    /// Shuts down gracefully, within 5.5 s. The proxy frees its ports at once, answers every command that it has read,
    /// and closes each connection once its replies are sent. Later commands are not executed, so clients can safely
    /// resend them elsewhere. While a blocking pop is in flight to a stalled partition, it waits for up to 15 s.
    ///
    /// # Cancel safety
    /// Dropping the future only stops the waiting. The threads continue until they are done or the process exits.
    pub async fn finish(self) {
        self.stop.send_replace(true);
        // Every thread holds a receiver for as long as it runs.
        self.stop.closed().await;
        for thread in self.threads {
            if thread.join().is_err() {
                tracing::error!("a thread of the proxy panicked");
            }
        }
    }
}

/// The body of the metrics thread. Runs until the proxy stops.
async fn serve_metrics(
    shared: Arc<Shared>,
    listeners: Vec<std::net::TcpListener>,
    mut stopped: watch::Receiver<bool>,
) {
    let (shared, page) = (&shared, shared.options.page.as_ref());
    let handler = move |request: Request| async move {
        match answer_http(shared, &request.path) {
            Some(response) => Some(response),
            None => page?(request, Arc::<Shared>::clone(shared)).await,
        }
    };
    tokio::select! {
        () = serve_each(listeners, |listener| http::serve(listener, handler)) => {}
        never = readiness::watch_leaders(shared) => match never {},
        // An error means that the proxy was dropped.
        _ = stopped.wait_for(|stop| *stop) => {}
    }
}

fn answer_http(shared: &Shared, path: &str) -> Option<Response> {
    let epoch = shared.maps.borrow().as_ref().map_or(0, |map| map.epoch);
    match path {
        "/metrics" => {
            let mut out = Exposition::default();
            metrics::write_process("proxy", shared.now_us() / 1_000_000, epoch, &mut out);
            tls::write_metrics(shared.options.tls.as_ref().map(|options| &*options.tls), &mut out);
            shared.contact.write_metrics(&mut out);
            metrics::write_clients(&[(Port::Proxy, &shared.clients)], &mut out);
            Some(Response { status: 200, content_type: metrics::CONTENT_TYPE, body: out.finish() })
        }
        "/health" | "/health/proxy" | "/health/settled" if epoch == 0 => {
            let lookup = ringfort_resolver::resolver().problems().into_iter().next();
            let why = lookup.map_or_else(String::new, |problem| format!("; {}", problem.text));
            Some(http::health("loading", Some(&format!("no node has given the cluster map yet{why}"))))
        }
        "/health" | "/health/proxy" | "/health/settled" => Some(http::health("up", shared.contact.problem())),
        "/health/live" => Some(http::health(if epoch == 0 { "loading" } else { "up" }, None)),
        _ => None,
    }
}

/// The body of the acceptor thread. Accepts clients until the proxy stops, and fetches maps until all workers have
/// ended.
async fn accept_and_fetch(
    shared: &Shared,
    listeners: Vec<std::net::TcpListener>,
    workers: &[mpsc::Sender<Accepted>],
    mut stopped: watch::Receiver<bool>,
) {
    let serve = async move {
        tokio::select! {
            () = serve_each(listeners, |listener| accept(shared, listener, workers)) => {}
            // An error means that the proxy was dropped.
            _ = stopped.wait_for(|stop| *stop) => {}
        }
        // The ports are free for another process now. Keep fetching maps while the workers finish their commands.
        for worker in workers {
            worker.closed().await;
        }
    };
    let now_us = || shared.now_us();
    tokio::select! {
        () = serve => {}
        never = serve_cluster_queries(shared, &now_us) => match never {},
        () = control::fetch_maps(shared) => {}
        never = page::record_history(Arc::clone(&shared.clients)) => match never {},
    }
}

/// Answers the cluster queries of other processes, and keeps the access lease, until `work` ends.
async fn stay_registered(shared: &Shared, work: impl Future<Output = ()>) {
    let (is_in_node, now_us) = (matches!(shared.options.map_source, MapSource::Node), || shared.now_us());
    let registration = Registration { process: shared, address: shared.addr, is_in_node, now_us: &now_us };
    // The keeper notices if the map is refused.
    let take_map = |map| drop(control::take_map(map, &shared.maps));
    // A command may wait for its partition after it has waited for the lease, and its client gives up after 5 s in all.
    let port = LeasedPort {
        process: shared,
        take_map: &take_map,
        now_us: &now_us,
        wait: shared.options.deadline / 4,
    };
    let (lease, mut maps) = (LeaseKeeper::new(None), shared.maps.subscribe());
    let mut members = maps.clone();
    tokio::select! {
        () = registration.during(async || drop(members.changed().await), work) => {}
        never = lease.keep(&port, async || drop(maps.changed().await)) => match never {},
    }
}

/// An accepted socket, and the permit that counts it towards the connection limit.
type Accepted = (ClientSocket, ConnectionPermit);

/// Accepts connections and hands them to the workers round-robin.
async fn accept(shared: &Shared, listener: TcpListener, workers: &[mpsc::Sender<Accepted>]) {
    for turn in 0.. {
        let socket = loop {
            match listener.accept().await {
                Ok((socket, _)) => break socket,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a client");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        };
        if let Ok(socket) = socket.into_std() {
            admit(shared, workers, turn, ClientSocket::plain(socket));
        }
    }
}

/// The body of the TLS thread. Does handshakes and hands the connections to the workers round-robin, until the proxy
/// stops.
async fn accept_tls(
    shared: &Shared,
    listeners: Vec<std::net::TcpListener>,
    tls: &Tls,
    workers: &[mpsc::Sender<Accepted>],
    mut stopped: watch::Receiver<bool>,
) {
    let serve = |listener| async move {
        let mut turn = 0;
        let admit = |socket, _| {
            admit(shared, workers, turn, socket);
            turn += 1;
        };
        tls::serve(&listener, tls, admit).await
    };
    tokio::select! {
        () = serve_each(listeners, serve) => {}
        // An error means that the proxy was dropped.
        _ = stopped.wait_for(|stop| *stop) => {}
    }
}

/// Hands a connection to the worker whose `turn` it is, or rejects it if the connection limit is reached or the node is cut off.
fn admit(shared: &Shared, workers: &[mpsc::Sender<Accepted>], turn: usize, socket: ClientSocket) {
    let Some(worker) = workers.get(turn % shared.serving_workers()) else { return };
    if SentinelRole::of(&shared.clients) == SentinelRole::CutOff {
        return socket.turn_away(b"-CLUSTERDOWN this node reaches no leader: ask Sentinel for another\r\n");
    }
    match shared.clients.accept_socket(&socket, shared.options.client_connections_max as u64) {
        // If the worker's queue is full, the connection is dropped.
        Some(permit) => drop(worker.try_send((socket, permit))),
        None => socket.turn_away(b"-ERR max number of clients reached\r\n"),
    }
}
