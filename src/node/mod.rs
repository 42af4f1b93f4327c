//! The node process: opens the data folder and the ports, joins the cluster, starts the workers, and shuts them down.
//!
//! The calling thread runs the listeners, the startup and the shutdown. Each worker has its own thread.

mod addresses;
mod admissions;
mod ballast;
mod control;
mod folder;
mod leaders;
mod listeners;
mod metrics;
pub(crate) mod presence;
mod report;
mod sentinel;
mod settle;
pub(crate) mod skips;
mod succession;
mod waiting;

use crate::clock::{Clock as _, SystemClock};
use crate::config::Config;
use crate::failpoint::{self, Point};
use crate::log::{LastStop, LogError, LogOptions, SEGMENT_BYTES_DEFAULT};
use crate::worker::WorkerOptions;
use crate::worker::core::{COMPACT_BYTES_MIN, DISK_FREE_MIN, ReplayFailed};
use crate::worker::shared::{Links, NodeState, Shared};
use crate::worker::shell::{self, Inbox, Input, ShellOptions};
use anyhow::Context as _;
use control::Control;
use folder::Folder;
pub(crate) use folder::{StoppedFolder, delete_data, kept_map, owner, read_map};
use metrics::Metrics;
use ringfort_net::http;
use ringfort_net::page::{self, Page};
use ringfort_net::tls::Tls;
use ringfort_proxy::server::internal::ProxyBuilder;
use ringfort_proxy::server::{ProxyOptions, TlsOptions};
use ringfort_ring::NodeId;
use ringfort_wire::ClusterMap;
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
pub(crate) use succession::GivenUp;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::{LocalSet, spawn_local};

/// Maximum number of client connections to one node, like Redis's `maxclients`.
pub const CLIENTS_MAX: u64 = 10_000;
/// How long a stopping node waits for its leadership transfers.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a stopping node checks whether its leadership transfers are done.
const LEAVE_POLL: Duration = Duration::from_millis(10);
/// How often the process's resource usage is sampled.
const USAGE_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after a failed accept, such as when file descriptors run out, so that the loop does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The options that a node is started with.
#[derive(Debug, Clone)]
pub struct NodeOptions {
    /// The parsed config file.
    pub config: Config,
    /// This node's id in the config file.
    pub id: NodeId,
    /// Folder for the node's log and snapshots. It is created if missing.
    pub data_dir: PathBuf,
    /// Number of worker threads, at least 1.
    pub workers: usize,
    /// The certificate for TLS clients; needed when the node has a TLS address.
    pub tls: Option<Arc<Tls>>,
    /// Whether to move the existing data aside and copy it again from the other nodes (`--rebuild`).
    pub rebuild: bool,
}

/// Runs the node until SIGTERM or SIGINT.
///
/// # Errors
/// The node could not start, or had to stop.
pub fn run(options: NodeOptions) -> anyhow::Result<()> {
    run_with_page(options, None)
}

/// Like [`run`], and serves `page` on the metrics port.
pub(crate) fn run_with_page(options: NodeOptions, page: Option<Page>) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, run_node(options, page))
}

/// A worker's index and the result that its thread ended with.
type Ended = (u16, anyhow::Result<()>);

async fn run_node(options: NodeOptions, page: Option<Page>) -> anyhow::Result<()> {
    let NodeOptions { config, id, data_dir, workers, tls, rebuild } = options;
    // Ignore SIGHUP from the start, since `systemctl reload` may come at any time. The handler outlives the stream.
    drop(tokio::signal::unix::signal(tokio::signal::unix::SignalKind::hangup())?);
    config.nodes.iter().for_each(|node| ringfort_net::resolver().prefetch(&node.advertised_peer()));
    let node = config.node(&id).with_context(|| format!("no node '{id}' in the config file"))?.looked_up()?;
    let secret = config.load_peer_secret()?;
    config.cluster.io.choose();
    config.exposure().declare();
    if let Some(warning) = config.maxmemory_warning() {
        tracing::warn!("{warning}");
    }
    let workers = u16::try_from(workers.max(1)).context("too many workers")?;
    let worker_ports = listeners::worker_ports(&config, &node, workers)?;
    failpoint::watch().context("the control file of failpoints")?;
    // Lock the data folder and bind all ports first, so that a conflict shows before this node joins a cluster.
    if rebuild {
        folder::set_aside(&data_dir, &id)?;
    }
    let folder = Folder::open(&data_dir, &id, workers, random()?, folder::boot_id())?;
    let store_id = folder.store_id()?;
    let listeners = listeners::listen(&node, worker_ports, false).await?;
    let peer_listener = bind(node.peer, "peer").await?;
    let tls_listeners = listeners::listen(&node, worker_ports, true).await?;
    let mut shared = Shared::new(id.clone(), store_id, workers, random()?, node.client.port(), CLIENTS_MAX);
    shared.skips = skips::read(&data_dir)?;
    let shared = Arc::new(shared.with_worker_ports(worker_ports));
    for node in &config.nodes {
        shared.directory.add(node.id.clone(), node.advertised_peer());
    }
    // Behind NAT, a node may be unable to reach its own advertised address.
    shared.directory.add(id.clone(), addresses::local_address(node.peer).to_string());
    let unsettled = settle::Unsettled::new(Some(settle::LOADING.to_owned()).into());
    let metrics = Arc::new(Metrics {
        unsettled: Arc::clone(&unsettled),
        shared: Arc::clone(&shared),
        proxy: OnceLock::new(),
        tls: tls.clone(),
        secret: secret.clone(),
        started_us: SystemClock.now().boot_us,
    });
    if let Some(address) = node.metrics {
        let listener = bind(address, "metrics").await?;
        let metrics = Arc::clone(&metrics);
        spawn_local(http::serve_with(listener, move |request| {
            Arc::clone(&metrics).respond(request, page.clone())
        }));
    }
    sentinel::start(&node, tls.as_ref(), &shared).await?;
    let control = Rc::new(Control {
        config,
        node: id.clone(),
        store_id,
        // `join_cluster` reports a map that cannot be read.
        stored_level: folder.map().ok().flatten().map_or(0, |map| map.feature_level),
        folder,
        shared: Arc::clone(&shared),
        secret,
        warned_us: Cell::new(0),
        links: Links::default(),
        unsettled,
        metrics: Arc::clone(&metrics),
        inboxes: RefCell::new(Vec::new()),
    });
    // Serve the peer port before joining: nodes that form a cluster must answer each other's probes.
    spawn_local(Rc::clone(&control).serve(peer_listener));
    spawn_local(keep_ballast(Rc::clone(&control)));
    spawn_local(sample_process_usage(Arc::clone(&shared)));
    spawn_local(page::record_history(Arc::clone(&shared.clients)));
    let mut stop = Stop::new()?;
    // Until the workers run, clients get LOADING or a redirect.
    let mut waiting = Box::pin(waiting::serve(&listeners, &tls_listeners, tls.as_deref(), &shared));
    let map = tokio::select! {
        map = control.join_cluster(random()?) => map?,
        never = &mut waiting => match never {},
        () = stop.requested() => return Ok(()),
    };
    let own_peer = node.advertised_peer();
    tokio::select! {
        checked = control.refuse_duplicate(&map, &own_peer) => checked?,
        never = &mut waiting => match never {},
        () = stop.requested() => return Ok(()),
    }
    failpoint::hit(Point::NodeMapKept)?;
    // The stored map may have an outdated password. This call suspends admissions, so it comes before the map is
    // published.
    let access_confirmed = control.confirm_access();
    shared.set_map(&map);
    if control.folder.has_run() {
        leaders::query_while_loading(&control, &map);
    }
    let kept = Arc::new(map.clone());
    // In `buffered` mode, a machine crash may have lost acknowledged entries, so the replicas must be quarantined.
    // The stored map decides, not a newer one: the workers kept their promises by this one.
    let is_suspect =
        !map.fsync && control.folder.has_run() && control.folder.last_stop() == LastStop::Machine;
    // The workers write nothing until this is set. If the start fails before that, the next start still classifies the
    // logs by the same last stop.
    let may_work = Arc::new(OnceLock::new());
    let (inboxes, mut ended) = tokio::select! {
        started = start_workers(&control, &shared, map, is_suspect, &may_work) => {
            started.inspect_err(|error| control.folder.forget_boot_after(error))?
        }
        never = &mut waiting => match never {},
    };
    drop(waiting);
    failpoint::hit(Point::NodeStarted)?;
    // Overwrite the boot file only now that suspect replicas are durably marked in their logs. Otherwise a crash would
    // erase the evidence that the machine had stopped.
    control.folder.record_boot()?;
    control.folder.record_run()?;
    may_work.get_or_init(|| ());
    *control.inboxes.borrow_mut() = inboxes.clone();
    spawn_local(Rc::clone(&control).follow_map());
    spawn_local(Rc::clone(&control).keep_maps(kept));
    spawn_local(Rc::clone(&control).report_addresses());
    spawn_local(Rc::clone(&control).settle());
    spawn_local(Rc::clone(&control).report_worker_ports());
    spawn_local(Rc::clone(&control).report_sentinel());
    let acceptor = Arc::new(listeners::ClientAcceptor::new(Arc::clone(&shared), inboxes.clone()));
    for listener in listeners {
        spawn_local(listeners::accept_clients(listener, Arc::clone(&acceptor)));
    }
    if let Some(tls) = &tls {
        let tls = Arc::clone(tls);
        spawn_local(async move { tls.reload_on_change().await });
    }
    let _tls_thread = match &tls {
        Some(tls) if !tls_listeners.is_empty() => {
            Some(listeners::start_tls(tls_listeners, Arc::clone(tls), acceptor)?)
        }
        _ => None,
    };
    let proxy = node.proxy.map(|listen| {
        let seeds = control.config.nodes.iter().map(|n| n.advertised_peer()).collect();
        let tls = node.tls_proxy.zip(tls).map(|(listen, tls)| TlsOptions { listen, tls });
        let options = ProxyOptions {
            tls,
            workers: usize::from(workers),
            secret: control.secret.clone(),
            ..ProxyOptions::new(listen, seeds)
        };
        let (proxy, workers) = ProxyBuilder::new(options)
            .front(control.config.front_within(&node))
            .share_memory_limit(&shared.clients)
            .start_hosted()
            .context("the node's own proxy")?;
        inboxes.iter().zip(workers).for_each(|(inbox, worker)| inbox.start_proxy(worker));
        anyhow::Ok(proxy)
    });
    let proxy = proxy.transpose()?;
    if let Some(proxy) = &proxy {
        metrics.proxy.get_or_init(|| Arc::clone(proxy.clients()));
    }
    let serve = async {
        access_confirmed.await;
        shared.set_state(NodeState::Up);
        let replaying = shared.leaders.replaying().len();
        tracing::info!(node = %id, client = %node.client, peer = %node.peer, workers, replaying, "ready");
        std::future::pending::<std::convert::Infallible>().await
    };
    tokio::select! {
        never = serve => match never {},
        given_up = control.follow_successors() => return Err(given_up.into()),
        end = ended.recv() => {
            // A worker failure may be a failed sync, so forget the boot. A failed replay is the exception: the disk has
            // lost nothing, and the next start would needlessly quarantine every replica.
            if !matches!(&end, Some((_, Err(error))) if error.is::<ReplayFailed>()) {
                control.folder.forget_boot();
            }
            return worker_ended(end);
        }
        () = stop.requested() => {}
    }
    // Planned stop: finish the proxy's requests, transfer leaderships, stop the workers, then record the clean stop.
    shared.set_state(NodeState::Leaving);
    let leave = async {
        // Let the built-in proxy answer its pending requests while this node is still the leader.
        if let Some(proxy) = proxy {
            proxy.finish().await;
        }
        hand_over(&shared, &inboxes).await;
    };
    tokio::select! {
        () = leave => {}
        end = ended.recv() => {
            control.folder.forget_boot();
            return worker_ended(end);
        }
        () = stop.requested() => {} // a second signal skips the wait
    }
    failpoint::hit(Point::StopLeft)?;
    for inbox in &inboxes {
        inbox.push(Input::Stop);
    }
    for _ in &inboxes {
        let end = ended.recv().await;
        if !matches!(end, Some((_, Ok(())))) {
            control.folder.forget_boot();
            return worker_ended(end);
        }
    }
    failpoint::hit(Point::StopNote)?;
    if let Some(map) = shared.map().filter(|map| shared.kept_epoch() < map.epoch)
        && let Err(error) = control.folder.keep_map(&map)
    {
        tracing::warn!(
            error = format!("{error:#}"),
            "the cluster map could not be kept: an older one is there"
        );
    }
    // This comes last, because it tells the next start that everything is synced.
    control.folder.record_clean_stop()?;
    tracing::info!(node = %id, "stopped");
    Ok(())
}

/// Transfers all leaderships to other nodes, waiting at most [`LEAVE_TIMEOUT`].
async fn hand_over(shared: &Shared, inboxes: &[Arc<Inbox>]) {
    tracing::info!(node = %shared.node, "handing leaderships over");
    for inbox in inboxes {
        inbox.push(Input::Leave);
    }
    let left = async {
        while !inboxes.iter().all(|inbox| inbox.has_left()) {
            tokio::time::sleep(LEAVE_POLL).await;
        }
    };
    if tokio::time::timeout(LEAVE_TIMEOUT, left).await.is_err() {
        tracing::warn!(node = %shared.node, "some leaderships could not be handed over, or a blocking pop is still in flight");
    }
}

fn worker_ended(end: Option<Ended>) -> anyhow::Result<()> {
    match end {
        Some((worker, Err(error))) => Err(error.context(format!("worker {worker} had to stop"))),
        _ => anyhow::bail!("a worker ended by itself"),
    }
}

/// Adds the worker's folder to a log error that names only a file.
fn name_folder(error: anyhow::Error, folder: &Path) -> anyhow::Error {
    let folder = folder.display().to_string();
    let is_of_log = error.chain().any(|cause| cause.is::<LogError>());
    if is_of_log && !format!("{error:#}").contains(&folder) {
        error.context(format!("in {folder}"))
    } else {
        error
    }
}

/// Starts the workers and waits until all have loaded their snapshots. They then block until `may_work` is set.
async fn start_workers(
    control: &Control,
    shared: &Arc<Shared>,
    map: ClusterMap,
    is_suspect: bool,
    may_work: &Arc<OnceLock<()>>,
) -> anyhow::Result<(Vec<Arc<Inbox>>, mpsc::Receiver<Ended>)> {
    let inboxes: Vec<Arc<Inbox>> = (0..shared.workers).map(|_| Arc::default()).collect();
    let count = usize::from(shared.workers);
    let (ready, mut readies) = mpsc::channel::<()>(count);
    let (end, mut ended) = mpsc::channel::<Ended>(count);
    let map = Arc::new(map);
    let segment_bytes = failpoint::limit("segment_bytes", SEGMENT_BYTES_DEFAULT);
    let log = LogOptions { last_stop: control.folder.last_stop(), segment_bytes, ..LogOptions::default() };
    for worker in 0..shared.workers {
        let options = ShellOptions {
            core: WorkerOptions {
                worker,
                node: control.node.clone(),
                log,
                is_restart: true,
                has_run: control.folder.has_run(),
                is_suspect,
                seed: random()? as u64,
                compact_bytes_min: failpoint::limit("compact_bytes_min", COMPACT_BYTES_MIN),
                disk_free_min: DISK_FREE_MIN,
                limits: crate::shard::limits::Limits::default(),
            },
            folder: control.folder.worker_path(worker),
            map: Arc::clone(&map),
            shared: Arc::clone(shared),
            secret: control.secret.clone(),
            inboxes: inboxes.clone(),
        };
        let (ready, end, may_work) = (ready.clone(), end.clone(), Arc::clone(may_work));
        std::thread::Builder::new().name(format!("worker-{worker}")).spawn(move || {
            let folder = options.folder.clone();
            let result = shell::run(options, || {
                let _ = ready.blocking_send(());
                // This cannot hang: if startup fails before setting it, the process exits.
                may_work.wait();
            });
            let _ = end.blocking_send((worker, result.map_err(|error| name_folder(error, &folder))));
        })?;
    }
    for _ in 0..count {
        tokio::select! {
            biased;
            end = ended.recv() => {
                worker_ended(end)?;
            }
            _ = readies.recv() => {}
        }
    }
    Ok((inboxes, ended))
}

/// Periodically allocates or frees the [`ballast`].
async fn keep_ballast(control: Rc<Control>) {
    loop {
        tokio::time::sleep(ballast::INTERVAL).await;
        control.folder.adjust_ballast();
    }
}

/// Periodically samples the uptime and resource usage that INFO reports.
async fn sample_process_usage(shared: Arc<Shared>) {
    let started = SystemClock.now();
    shared.memory_bytes.store(ringfort_net::process::machine_memory().unwrap_or(0), Ordering::Relaxed);
    loop {
        let now = SystemClock.now();
        shared.uptime_s.store((now.boot_us - started.boot_us) / 1_000_000, Ordering::Relaxed);
        *shared.usage.lock() = ringfort_net::process::usage();
        tokio::time::sleep(USAGE_INTERVAL).await;
    }
}

async fn bind(address: SocketAddr, key: &str) -> anyhow::Result<TcpListener> {
    let widen = |listener| ringfort_net::stream::widen_backlog(&listener).map(|()| listener);
    TcpListener::bind(address).await.and_then(widen).with_context(|| {
        format!("cannot listen on {address} (the node's '{key}'): stop what uses it, or change it in the config file")
    })
}

/// Returns a new id for a data folder, a run or a cluster.
pub(crate) fn random() -> anyhow::Result<u128> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|e| anyhow::anyhow!("the system gives no random bytes: {e}"))?;
    // 0 means "none" in the handshake.
    Ok(u128::from_le_bytes(bytes).max(1))
}

/// Receives the signals that request a stop: SIGTERM and SIGINT.
struct Stop {
    term: tokio::signal::unix::Signal,
    int: tokio::signal::unix::Signal,
}

impl Stop {
    fn new() -> anyhow::Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};
        Ok(Self { term: signal(SignalKind::terminate())?, int: signal(SignalKind::interrupt())? })
    }

    async fn requested(&mut self) {
        tokio::select! {
            _ = self.term.recv() => {}
            _ = self.int.recv() => {}
        }
    }
}
