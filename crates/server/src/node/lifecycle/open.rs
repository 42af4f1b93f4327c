//! Locks the data folder, binds the ports, and starts the tasks that need no cluster.

use super::standalone::OwnPorts;
use super::{ClientPorts, Node, reverted_folder, stale};
use crate::node::access_leases::AccessLeases;
use crate::node::control::Control;
use crate::node::folder::progress::{Contents, FoundFolder};
use crate::node::folder::{self, Folder};
use crate::node::metrics::Metrics;
use crate::node::witness::Witness;
use crate::node::{NodeOptions, addresses, bind, disk_reserve, events, listeners, random, sentinel, settle};
use anyhow::Context as _;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_engine::failpoint;
use ringfort_engine::folder::read_map;
use ringfort_engine::folder::skips;
use ringfort_engine::worker::core::check_diverged;
use ringfort_engine::worker::shared::{Links, Shared};
use ringfort_net::event;
use ringfort_net::page::Page;
use ringfort_net::system::{spawn_local, until_next};
use ringfort_net::{LeaderContact, ProxyRegistry, http, serve_cluster_queries};
use ringfort_resp::{Rules, rounding::Rounding};
use ringfort_session::open_files::CLIENTS_MAX;
use ringfort_wire::PeerSecret;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// How often the process's resource usage is sampled.
const USAGE_INTERVAL: Duration = Duration::from_secs(1);

/// How the node of a single server opens.
pub(super) struct Single {
    pub(super) secret: PeerSecret,
    /// Without a disk, the data folder is ignored.
    pub(super) has_disk: bool,
    pub(super) ports: OwnPorts,
}

pub(super) async fn open(
    options: NodeOptions,
    page: Option<Page>,
    single: Option<Single>,
) -> anyhow::Result<(Node, ClientPorts)> {
    let NodeOptions { config, id, data_dir, workers, tls, rebuild, has_moved } = options;
    // Ignore SIGHUP from the start, since `systemctl reload` may come at any time. The handler outlives the stream.
    drop(tokio::signal::unix::signal(tokio::signal::unix::SignalKind::hangup())?);
    config.nodes.iter().for_each(|node| ringfort_resolver::resolver().prefetch(&node.advertised_peer()));
    let node = config.node(&id).with_context(|| format!("no node '{id}' in the config file"))?.looked_up()?;
    let is_single = single.is_some();
    let has_disk = single.as_ref().is_none_or(|single| single.has_disk);
    // Each start of a single server takes another peer port.
    let place = if single.is_some() { data_dir.display().to_string() } else { node.advertised_peer() };
    let secret = match &single {
        Some(single) => single.secret.clone(),
        None => config.load_or_make_peer_secret()?,
    };
    config.secret_warnings().iter().for_each(|warning| event!(WARN, "{warning}"));
    config.cluster.io.choose();
    config.exposure().declare();
    if let Some(warning) = config.maxmemory_warning() {
        event!(WARN, "{warning}");
    }
    let workers = u16::try_from(workers.max(1)).context("too many workers")?;
    let worker_ports = listeners::worker_ports(&config, &node, workers)?;
    failpoint::watch().context("the control file of failpoints")?;

    // The check of the folder may record the first event.
    ringfort_session::journal().set_source(id.0.clone());
    // Lock the data folder and bind all ports first, so that a conflict shows before this node joins a cluster.
    if rebuild {
        folder::set_aside(&data_dir, &id)?;
    }
    let boot_id = has_disk.then(folder::boot_id).flatten();
    let (mut found, mut may_be_stale) = (Contents::default(), false);
    if has_disk && let Some(mut folder) = FoundFolder::read(&data_dir, &id, boot_id.as_deref(), &place)? {
        let stored = read_map(&data_dir)?;
        // The folder of another cluster is refused later, unchanged.
        if stored.as_ref().is_none_or(|map| map.name == config.cluster.name) {
            if let Some(map) = stored.as_ref().filter(|map| !map.empties_lost_partitions()) {
                reverted_folder::check_folder(&mut folder, &id, map)?;
            }
            let level = stored.as_ref().map_or(0, |map| map.feature_level);
            secret.note_level(level);
            if Rounding::of(Rules::at(level)).is_unavailable() {
                event!(
                    WARN,
                    "this machine's C library rounds powers differently than feature level 10: a write that computes one \
                     is refused or stops this node, until `ringfort upgrade --finish`"
                );
            }
            may_be_stale = stale::check_folder(&folder, stored, &config, &node, Some(&secret)).await?;
        }
        found = folder.contents;
    }
    let folder = if has_disk {
        Folder::open(&data_dir, &id, workers, random()?, boot_id)?
    } else {
        Folder::without_disk(&id, workers, random()?)
    };
    let store_id = folder.store_id()?;
    let (listeners, peer_listener) = match single {
        Some(Single { ports, .. }) => {
            (vec![listeners::Listener::shared(adopt(ports.client)?)], adopt(ports.peer)?)
        }
        None => (listeners::listen(&node, worker_ports, false).await?, bind(node.peer, "peer").await?),
    };
    let tls_listeners = listeners::listen(&node, worker_ports, true).await?;

    let mut shared = Shared::new(id.clone(), store_id, workers, random()?, node.client.port(), CLIENTS_MAX);
    shared.has_disk = has_disk;
    if has_disk {
        shared.skips = skips::read(&data_dir)?;
        let diverged = folder.diverged()?;
        // Refuse before the peer port is served, or a peer could take the diverged map.
        folder.map()?.iter().try_for_each(|map| check_diverged(&diverged, map))?;
        shared.diverged = diverged.into();
    }
    let shared = Arc::new(shared.with_worker_ports(worker_ports));
    if has_disk {
        folder.keep_flushed_files(&shared)?;
    }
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
        key_history: parking_lot::Mutex::default(),
        contact: LeaderContact::default(),
        tls: tls.clone(),
        secret: Some(secret.clone()),
        started_us: SystemClock.now().boot_us,
    });
    if let Some(address) = node.metrics {
        let listener = bind(address, "metrics").await?;
        let metrics = Arc::clone(&metrics);
        spawn_local(http::serve(listener, move |request| {
            Arc::clone(&metrics).respond(request, page.clone())
        }));
    }

    let control = Rc::new(Control {
        access_leases: AccessLeases::new(&id, !is_single && folder.has_run()),
        config,
        node: id,
        store_id,
        // `join_cluster` reports a map that cannot be read.
        stored_level: folder.map().ok().flatten().map_or(0, |map| map.feature_level),
        witness: Witness::new(folder.seen_folders()),
        folder,
        place,
        shared: Arc::clone(&shared),
        secret: Some(secret.clone()),
        warned_us: Cell::new(0),
        links: Links::default(),
        proxies: ProxyRegistry::default(),
        events: events::NodeEvents::default(),
        unsettled,
        metrics,
        invitation: tokio::sync::watch::Sender::new(crate::node::invitations::inherited()),
        looks: Default::default(),
        inboxes: RefCell::new(Vec::new()),
    });
    spawn_local(Rc::clone(&control).pace_looks());
    sentinel::start(&node, tls.as_ref(), &control).await?;
    spawn_local(follow_level(Arc::clone(&shared), secret));
    // Serve the peer port before joining: nodes that form a cluster must answer each other's probes.
    spawn_local(Rc::clone(&control).serve(peer_listener));
    let process = Arc::clone(&control.metrics);
    spawn_local(async move { serve_cluster_queries(&*process, &ringfort_net::system::boot_us).await });
    events::start(&control, has_disk.then_some(data_dir.as_path()));
    spawn_local(Rc::clone(&control).keep_seen_folders());
    spawn_local(keep_disk_reserve(Rc::clone(&control)));
    spawn_local(crate::node::refusals::watch(Arc::clone(&control.metrics)));
    let memory_bytes = ringfort_net::process::machine_memory();
    shared.clients.set_machine_memory(memory_bytes);
    shared.memory_bytes.store(memory_bytes.unwrap_or(0), Ordering::Relaxed);
    crate::node::memory::watch_resident(&shared).context("cannot start a thread")?;
    spawn_local(sample_process_usage(Arc::clone(&shared)));
    spawn_local(Arc::clone(&control.metrics).record_history());
    Ok((
        Node { control, config: node, tls, may_be_stale, found, has_moved, is_invited: Cell::new(false) },
        ClientPorts { plain: listeners, tls: tls_listeners },
    ))
}

fn adopt(listener: std::net::TcpListener) -> std::io::Result<tokio::net::TcpListener> {
    listener.set_nonblocking(true)?;
    ringfort_net::stream::widen_backlog(&listener)?;
    tokio::net::TcpListener::from_std(listener)
}

/// Keeps the secret informed of the cluster's feature level, which decides whether a link may do without it.
async fn follow_level(shared: Arc<Shared>, secret: PeerSecret) {
    loop {
        let level = shared.level();
        secret.note_level(level);
        shared.outgrows(level).await;
    }
}

/// Periodically allocates or frees the [`disk_reserve`].
async fn keep_disk_reserve(control: Rc<Control>) {
    loop {
        tokio::time::sleep(until_next(disk_reserve::INTERVAL)).await;
        control.folder.adjust_disk_reserve();
    }
}

/// Periodically samples the uptime and resource usage that INFO reports.
async fn sample_process_usage(shared: Arc<Shared>) {
    let started = SystemClock.now();
    loop {
        let now = SystemClock.now();
        shared.uptime_s.store((now.boot_us - started.boot_us) / 1_000_000, Ordering::Relaxed);
        *shared.usage.lock() = ringfort_net::process::usage();
        tokio::time::sleep(until_next(USAGE_INTERVAL)).await;
    }
}
