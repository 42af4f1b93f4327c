//! Starts a proxy: binds its ports, and spawns its threads.

use super::first_map::MapSource;
use super::link::hello;
use super::listen::listen;
use super::stop_check::StopCheck;
use super::{
    NewWorker, ProxyOptions, Running, ServerError, Shared, accept_and_fetch, accept_tls, serve_metrics,
    stay_registered,
};
use ringfort_net::directory::Directory;
use ringfort_net::front::Front;
use ringfort_net::page::Page;
use ringfort_net::system::{boot_us, random, runtime, wall_us};
use ringfort_net::{EventPublisher, LeaderContact, host_name};
use ringfort_session::clients::Clients;
use ringfort_session::journal;
use ringfort_wire::ClusterMap;
use ringfort_wire::hello::Channel;
use std::sync::Arc;
use std::thread::JoinHandle;
use tokio::sync::{Notify, mpsc, watch};

/// Maximum number of accepted sockets queued for one worker. Further connections are closed.
const HANDOVER_MAX: usize = 1024;

/// All that a proxy is started with.
#[must_use]
pub struct ProxyBuilder {
    options: ProxyOptions,
    front: Front,
    page: Option<Page>,
    /// The registry of clients; `None` for one that shares nothing with another port.
    clients: Option<Arc<Clients>>,
    /// Whether the proxy opens no port for clients.
    is_private: bool,
    /// The map by which clients are served from the start.
    first_map: Option<Arc<ClusterMap>>,
    map_source: MapSource,
    started_with: Option<String>,
}

impl ProxyBuilder {
    /// Describes a proxy that has only these options.
    pub fn new(options: ProxyOptions) -> Self {
        Self {
            options,
            front: Front::default(),
            page: None,
            clients: None,
            is_private: false,
            first_map: None,
            map_source: MapSource::AnySeed,
            started_with: None,
        }
    }

    /// Sets the further addresses and the advertised address.
    pub fn front(self, front: Front) -> Self {
        Self { front, ..self }
    }

    /// Sets how the proxy finds out which cluster it serves.
    pub fn map_source(self, map_source: MapSource) -> Self {
        Self { map_source, ..self }
    }

    /// Sets the JSON by which `ringfort plan` compares a config file with the one that this proxy has read.
    pub fn started_with(self, json: String) -> Self {
        Self { started_with: Some(json), ..self }
    }

    /// Sets the page that the metrics port serves.
    pub fn page(self, page: Option<Page>) -> Self {
        Self { page, ..self }
    }

    /// Puts the proxy's clients and those of a `node` under one limit for their memory.
    pub fn share_memory_limit(self, node: &Clients) -> Self {
        Self { clients: Some(node.of_other_port(self.options.workers.max(1))), ..self }
    }

    /// Opens no port: all clients pass through a [`Handover`](super::handover::Handover). Such a proxy neither registers with
    /// the nodes nor takes an access lease, so no query and no change of the users ever waits for it.
    pub fn private(self) -> Self {
        Self { is_private: true, ..self }
    }

    /// Like [`ProxyBuilder::private`], and serves clients by `map` from the start.
    pub fn without_listeners(self, map: Arc<ClusterMap>) -> Self {
        Self { first_map: Some(map), ..self.private() }
    }

    /// Runs a proxy until SIGTERM or SIGINT, then [shuts it down gracefully](Running::finish). A second signal ends it at
    /// once.
    ///
    /// # Errors
    /// The proxy cannot start; see [`ServerError`].
    pub fn run(self) -> Result<StopCheck, ServerError> {
        let runtime = runtime().map_err(ServerError::Start)?;
        runtime.block_on(async {
            use tokio::signal::unix::{SignalKind, signal};
            let mut terminate = signal(SignalKind::terminate()).map_err(ServerError::Start)?;
            let mut interrupt = signal(SignalKind::interrupt()).map_err(ServerError::Start)?;
            // Tokio keeps the handler installed after the drop, so SIGHUP does not end the process.
            drop(signal(SignalKind::hangup()).map_err(ServerError::Start)?);
            let tls = self.options.tls.as_ref().map(|options| Arc::clone(&options.tls));
            let listen = self.options.listen;
            let place = if listen.ip().is_unspecified() {
                format!("{}:{}", host_name(), listen.port())
            } else if listen.ip().is_loopback() {
                // Every machine may have a proxy at this address.
                format!("{}/{listen}", host_name())
            } else {
                listen.to_string()
            };
            journal().set_source(format!("proxy@{place}"));
            let running = self.start()?;
            let events =
                EventPublisher::new(Arc::<Shared>::clone(&running.shared), hello(Channel::Control, 0, 0, 0));
            let watch_files = async {
                match tls {
                    Some(tls) => tls.reload_on_change().await,
                    None => core::future::pending().await,
                }
            };
            let check = StopCheck::of(&running);
            let serve = async {
                tokio::select! {
                    _ = terminate.recv() => {}
                    _ = interrupt.recv() => {}
                    never = watch_files => match never {},
                }
                tracing::info!("stopping: answering the commands that were already read");
                tokio::select! {
                    () = running.finish() => tracing::info!("stopped"),
                    _ = terminate.recv() => {}
                    _ = interrupt.recv() => {}
                }
            };
            events.run_until(serve).await;
            Ok(check)
        })
    }

    /// Starts the proxy, with a thread for each worker.
    ///
    /// # Errors
    /// The proxy cannot start; see [`ServerError`].
    pub fn start(self) -> Result<Running, ServerError> {
        let (mut running, workers) = self.start_hosted()?;
        for worker in workers {
            let runtime = runtime().map_err(ServerError::Start)?;
            running.threads.push(thread(format!("proxy-{}", worker.number), move || worker.run(&runtime))?);
        }
        Ok(running)
    }

    /// Starts the proxy, but leaves it to the caller to run each worker, as a [`ProxyWorker`](super::ProxyWorker).
    ///
    /// # Errors
    /// The proxy cannot start; see [`ServerError`].
    pub fn start_hosted(self) -> Result<(Running, Vec<NewWorker>), ServerError> {
        let Self { options, front, page, clients, is_private, first_map, map_source, started_with } = self;
        if options.seeds.is_empty() {
            return Err(ServerError::NoSeeds);
        }
        // One address for both means that there is no plain port.
        let is_tls_only =
            options.tls.as_ref().is_some_and(|tls| tls.listen == options.listen && tls.listen.port() != 0);
        // Bind every port before starting a thread, so that a failure leaves nothing running.
        let (listeners, addr) = if is_private || is_tls_only {
            (Vec::new(), options.listen)
        } else {
            listen(options.listen, &front.more_listen)?
        };
        let tls = options
            .tls
            .clone()
            .map(|tls| Ok((tls.tls, listen(tls.listen, &front.more_tls_listen)?)))
            .transpose()?;
        let metrics = options.metrics.map(|addr| listen(addr, &[])).transpose()?;
        let clients = clients.unwrap_or_else(|| Clients::new(options.workers.max(1)));
        clients.set_machine_memory(ringfort_net::process::machine_memory());
        let shared = Arc::new(Shared {
            addr,
            started_us: boot_us(),
            run_id: format!("{:016x}{:016x}{:08x}", random(), random(), random() >> 32),
            clients,
            started_with,
            map_source,
            maps: watch::Sender::new(first_map.clone()),
            map_wanted: Notify::new(),
            clock: Default::default(),
            directory: Directory::default(),
            contact: LeaderContact::default(),
            has_unconfirmed: (0..options.workers.max(1)).map(|_| false.into()).collect(),
            options,
        });
        // A client may be accepted before a worker has seen the map, and `maxclients` must hold for it.
        if let Some(map) = &first_map {
            shared.clients.follow(map);
        }
        if !is_private {
            shared.clients.start_ids_at(random());
            shared.clients.require_lease();
        }
        shared.clients.join_cluster_view(random(), wall_us() / 1000);
        shared.clients.set_advertised(front.face);
        let (stop, stopped) = watch::channel(false);
        let mut running =
            Running { shared: Arc::clone(&shared), stop, threads: Vec::new(), workers: Vec::new() };
        let (mut workers, mut new_workers) = (Vec::new(), Vec::new());
        for number in 0..shared.options.workers.max(1) as u16 {
            let (sender, sockets) = mpsc::channel(HANDOVER_MAX);
            workers.push(sender);
            new_workers.push(NewWorker {
                number,
                shared: Arc::clone(&shared),
                sockets,
                stopped: stopped.clone(),
            });
        }
        running.workers.clone_from(&workers);
        if let Some((tls, (listeners, _))) = tls {
            let (shared, workers, stopped) = (Arc::clone(&shared), workers.clone(), stopped.clone());
            let runtime = runtime().map_err(ServerError::Start)?;
            running.threads.push(thread("proxy-tls".to_owned(), move || {
                runtime.block_on(accept_tls(&shared, listeners, &tls, &workers, stopped));
            })?);
        }
        if let Some((listeners, _)) = metrics {
            let (shared, stopped) = (Arc::clone(&shared), stopped.clone());
            let runtime = runtime().map_err(ServerError::Start)?;
            running.threads.push(thread("proxy-metrics".to_owned(), move || {
                runtime.block_on(serve_metrics(shared, listeners, page, stopped));
            })?);
        }
        let runtime = runtime().map_err(ServerError::Start)?;
        running.threads.push(thread("proxy-accept".to_owned(), move || {
            let work = accept_and_fetch(&shared, listeners, &workers, stopped);
            if is_private {
                runtime.block_on(work);
            } else {
                runtime.block_on(stay_registered(&shared, work));
            }
        })?);
        Ok((running, new_workers))
    }
}

fn thread(name: String, run: impl FnOnce() + Send + 'static) -> Result<JoinHandle<()>, ServerError> {
    std::thread::Builder::new().name(name).spawn(run).map_err(ServerError::Start)
}
