//! The run of the only node of `ringfort up --single`.
//!
//! The sockets for clients listen from the start, but no connection is accepted until the data is loaded and the users and
//! settings are in force. Clients wait in the sockets' backlogs meanwhile, so whoever can connect is also served.

mod first_load;
mod saves;

use super::serve::{self, Services};
use super::stop::{self, StopSignals};
use super::workers::Workers;
use super::{ClientPorts, Node, gate, join, open};
use crate::node::NodeOptions;
use crate::node::control::Control;
use anyhow::Context as _;
pub use first_load::FirstLoad;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_engine::worker::shell::Inbox;
use ringfort_net::accept::ACCEPT_PAUSE;
use ringfort_net::event;
use ringfort_net::stream::ClientSocket;
use ringfort_net::system::spawn_local;
use ringfort_ordered::OrderedMap;
use ringfort_proxy::server::{Handover, POPS_GRACE, ProxyOptions, Running, start_hosted};
use ringfort_resp::{ErrorClass, level};
use ringfort_session::clients::Clients;
use ringfort_session::{FinalSave, Saves, Standalone, StopMode};
use ringfort_wire::acl::{Change, DEFAULT_USER, OPEN_LINE, Request, User};
use ringfort_wire::map::DurabilityStep;
use ringfort_wire::{ClusterMap, MetaChange, PeerSecret};
use rustix::process::Signal;
pub use saves::{OwnServer, Save};
use socket2::Socket;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, UnixListener};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;
use tokio::task::{JoinSet, LocalSet};

/// Time between two checks during the start or the stop. A test suite may wait for a start before each of its tests.
const POLL: Duration = Duration::from_millis(1);

/// The node's own ports, on loopback. They stay bound from the moment they are chosen, so no other process can take them.
pub struct OwnPorts {
    /// The cluster port.
    pub client: std::net::TcpListener,
    /// The peer port.
    pub peer: std::net::TcpListener,
}

/// How a standalone server differs from a node of a cluster.
pub struct StandaloneOptions {
    /// The listening sockets for clients, of TCP or the Unix domain.
    pub listeners: Vec<Socket>,
    /// The first TCP address among them.
    pub address: Option<SocketAddr>,
    /// The value of every setting that can be changed.
    pub settings: OrderedMap<String, String>,
    /// All users. If `default` is missing, it may do everything, and its password is `requirepass`.
    pub users: OrderedMap<String, User>,
    /// Whether a write is synced before it is answered.
    pub fsync: bool,
    /// Whether the data outlasts the process.
    pub keeps_data: bool,
    /// The state of SAVE, BGSAVE and the save points.
    pub saves: Arc<Saves>,
    /// What SIGTERM and SIGHUP save.
    pub on_sigterm: StopMode,
    /// What SIGINT saves.
    pub on_sigint: StopMode,
    /// The data to load before the first client is served.
    pub first_load: Option<Box<dyn FirstLoad>>,
    /// See [`Standalone::shown`].
    pub shown: OrderedMap<&'static str, String>,
    /// See [`Standalone::disabled`].
    pub disabled: Arc<[String]>,
    /// Whether SIGHUP stops the server.
    pub stops_on_hang_up: bool,
}

/// Runs the node until a signal or SHUTDOWN stops it. Calls `on_ready` just before it accepts clients, and `on_stop` just
/// before it closes its listeners.
///
/// # Errors
/// The node could not start, or had to stop.
pub fn run_standalone(
    node: NodeOptions,
    ports: OwnPorts,
    mut options: StandaloneOptions,
    save: Save,
    on_ready: Box<dyn FnOnce() -> anyhow::Result<()> + '_>,
    on_stop: Box<dyn FnOnce() + '_>,
) -> anyhow::Result<()> {
    let runtime = ringfort_net::system::runtime()?;
    LocalSet::new().block_on(&runtime, async {
        let mut signals = StopSignals::new()?;
        let mut hang_up = signal(SignalKind::hangup())?;
        let StandaloneOptions { stops_on_hang_up, on_sigterm, on_sigint, .. } = options;
        // The peer port asks for no password, so close it to other processes by a secret that none of them knows.
        let secret = PeerSecret::new(format!("{:032x}", crate::node::random()?).as_bytes())
            .map_err(anyhow::Error::msg)?;
        let single = open::Single { secret, has_disk: options.keeps_data, ports };
        let (node, ports) = open::open(node, None, Some(single)).await?;
        let no_ports = ClientPorts { plain: Vec::new(), tls: Vec::new() };
        let Some((mut workers, access_confirmed)) = join::join(&node, &no_ports, &mut signals).await? else {
            return Ok(());
        };
        let Workers { inboxes, ended } = &mut workers;
        let mut services = Services::default();
        let mut acceptors = JoinSet::new();
        let serve = async {
            access_confirmed.await;
            gate::wait_for_level(&node, &no_ports).await;
            load(&node).await?;
            if let Some(load) = options.first_load.take() {
                first_load::run(&node, &ports, inboxes, &options.settings, load).await?;
            }
            configure(&node.control, &options.users, &options.settings).await?;
            set_durability(&node.control, options.fsync).await?;
            // This cannot be undone, so it follows the steps that wrong options can make fail.
            finish_upgrade(&node.control).await?;
            let shutdown = Arc::new(Notify::new());
            let server =
                OwnServer { shared: Arc::clone(&node.control.shared), inbox: Arc::clone(&inboxes[0]) };
            saves::start(server, Arc::clone(&options.saves), save)?;
            let (proxy, handover) = start_proxy(&node, inboxes, &options, Arc::clone(&shutdown))?;
            let clients = Arc::clone(proxy.clients());
            services.proxy = Some(proxy);
            on_ready()?;
            spawn_local(saves::save_when_due(Arc::clone(&options.saves), Arc::clone(&clients)));
            // Tools need the cluster port. Without a TCP port, it would bypass the permissions of the Unix socket.
            if options.address.is_some() {
                serve::accept_clients(&node, ports, inboxes)?;
            } else {
                drop(ports);
            }
            for listener in options.listeners.drain(..) {
                acceptors.spawn_local(accept(Listener::new(listener)?, handover.clone()));
            }
            serve::report_ready(&node);
            shutdown.notified().await;
            while wait_for_final_save(&clients).await == FinalSave::Failed {
                shutdown.notified().await;
            }
            anyhow::Ok(())
        };
        let mut signal_mode = None;
        let outcome = tokio::select! {
            outcome = serve => outcome,
            end = ended.recv() => return Err(serve::worker_failure(&node.control, end)),
            signal = signals.next() => {
                signal_mode = Some(if signal == Signal::INT { on_sigint } else { on_sigterm });
                Ok(())
            }
            _ = hang_up.recv(), if stops_on_hang_up => {
                signal_mode = Some(on_sigterm);
                Ok(())
            }
        };
        if let Some((proxy, mode)) = services.proxy.as_ref().zip(signal_mode) {
            FinalSave::request(proxy.clients(), mode);
        }
        // The ports and the pid file stay during the save, or the next server could start from the previous files.
        let final_save = match &services.proxy {
            Some(proxy) => tokio::select! {
                biased;
                state = wait_for_final_save(proxy.clients()) => state,
                () = signals.requested() => FinalSave::Failed,
            },
            None => FinalSave::NotRequested,
        };
        on_stop();
        acceptors.shutdown().await;
        if let Some(proxy) = &services.proxy
            && final_save == FinalSave::Done
        {
            // The stop would wait for the paused clients in vain.
            proxy.clients().kill_all();
        }
        outcome.and(stop::stop(&node.control, services, workers, &mut signals).await)?;
        anyhow::ensure!(
            final_save != FinalSave::Failed,
            "a signal has stopped the server, and its save has not succeeded: the files of Redis lack the latest writes"
        );
        Ok(())
    })
}

async fn wait_for_final_save(clients: &Clients) -> FinalSave {
    // The save starts after the blocking pops in flight, which have no deadline of their own.
    let start_by_us = SystemClock.now().boot_us + POPS_GRACE.as_micros() as u64;
    loop {
        match FinalSave::poll(clients, SystemClock.now().boot_us >= start_by_us) {
            FinalSave::Running => tokio::time::sleep(POLL).await,
            outcome => return outcome,
        }
    }
}

/// Waits until every partition serves, and the map is current.
async fn load(Node { control, config, .. }: &Node) -> anyhow::Result<()> {
    // Each start takes other free ports for the node itself.
    spawn_local(Rc::clone(control).report_addresses());
    spawn_local(Rc::clone(control).watch_readiness());
    let leaders = &control.shared.leaders;
    let is_led =
        |map: &ClusterMap| map.partitions.iter().all(|partition| leaders.of(partition, map).is_some());
    wait_for(control, |map| is_led(map) && leaders.replaying().is_empty()).await;
    // After a crash, the stored map may lack changes that the log has. The empty change fetches them. It also waits for
    // the meta group, which a client's first CONFIG SET needs.
    change(control, MetaChange::Users(Change::default())).await?;
    let has_addresses = |map: &ClusterMap| {
        map.node(&control.node).is_some_and(|own| {
            own.peer == config.advertised_peer() && own.client == config.advertised_client()
        })
    };
    wait_for(control, has_addresses).await;
    Ok(())
}

/// Raises the feature level of a folder from an older release, as `ringfort up` does. A draft level is left to the operator,
/// because the next build could no longer open the folder.
async fn finish_upgrade(control: &Control) -> anyhow::Result<()> {
    let level = level::NEWEST_FINAL;
    if current_map(control)?.feature_level < level {
        change(control, MetaChange::Level(level)).await?;
        event!(
            WARN,
            "the data is at feature level {level} now: older versions can no longer open its folder"
        );
    }
    Ok(())
}

/// Replaces the users and the settings of an earlier run.
async fn configure(
    control: &Control,
    users: &OrderedMap<String, User>,
    settings: &OrderedMap<String, String>,
) -> anyhow::Result<()> {
    // The users come first, because a change of `default` clears `requirepass`.
    for request in user_requests(&*current_map(control)?, users) {
        let edits = request.to_change(&*current_map(control)?).map_err(anyhow::Error::msg)?;
        change(control, MetaChange::Users(edits)).await?;
    }
    let map = current_map(control)?;
    let mut settings = settings.clone();
    settings.retain(|name, value| map.setting(name) != value.as_str());
    if !settings.is_empty() {
        change(control, MetaChange::Set(settings)).await?;
    }
    // Until the partitions have logged the settings, a write would be refused or evict keys by the earlier run's limit.
    let epoch = current_map(control)?.epoch;
    while control.report_settings(epoch).await?.is_leader_behind {
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

async fn set_durability(control: &Control, fsync: bool) -> anyhow::Result<()> {
    let map = current_map(control)?;
    if map.wants_fsync() != fsync {
        let step = DurabilityStep::Request { fsync, planned_epoch: map.planned_epoch };
        change(control, MetaChange::Durability(step)).await?;
    }
    wait_for(control, |map| map.fsync == fsync).await;
    Ok(())
}

/// Lists the requests that turn the users of `map` into `wanted`.
fn user_requests(map: &ClusterMap, wanted: &OrderedMap<String, User>) -> Vec<Request> {
    let mut lines = OrderedMap::from([(DEFAULT_USER, OPEN_LINE.to_owned())]);
    lines.extend(wanted.iter().map(|(name, user)| (name.as_str(), user.to_string())));
    let others = map.user_names().into_iter().filter(|name| !lines.contains_key(name));
    let mut requests: Vec<_> = others.map(|name| Request::Delete([name.to_owned()].into())).collect();
    for (name, line) in lines {
        // A `requirepass` of an earlier run must go together with the line: clearing it later would open `default`.
        let has_requirepass =
            name == DEFAULT_USER && !map.setting(ringfort_wire::settings::REQUIREPASS).is_empty();
        if has_requirepass || map.user_line(name).as_deref() != Some(line.as_str()) {
            let rules = ["reset"].into_iter().chain(line.split(' ')).map(str::to_owned);
            requests.push(Request::Set(name.to_owned(), rules.collect()));
        }
    }
    requests
}

fn current_map(control: &Control) -> anyhow::Result<Arc<ClusterMap>> {
    control.shared.map().context("the node has no cluster map")
}

async fn change(control: &Control, change: MetaChange) -> anyhow::Result<()> {
    let map = current_map(control)?;
    while let Err(error) = control.change_map(&map, &change).await {
        // A new meta group refuses changes until it has committed its first map, which may be after the partitions serve.
        let is_early = ErrorClass::of_text(&error) == ErrorClass::Loading;
        anyhow::ensure!(is_early, "cannot apply the users and settings: {error}");
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

async fn wait_for(control: &Control, is_done: impl Fn(&ClusterMap) -> bool) {
    while !control.shared.map().is_some_and(|map| is_done(&map)) {
        tokio::time::sleep(POLL).await;
    }
}

fn start_proxy(
    Node { control, config, .. }: &Node,
    inboxes: &[Arc<Inbox>],
    options: &StandaloneOptions,
    shutdown: Arc<Notify>,
) -> anyhow::Result<(Running, Handover)> {
    let address = options.address.unwrap_or_else(|| SocketAddr::new(config.client.ip(), 0));
    let proxy_options = ProxyOptions {
        secret: control.secret.clone(),
        first_map: Some(current_map(control)?),
        memory_limit: control.shared.clients.memory_limit(),
        is_private: true,
        ..ProxyOptions::new(address, vec![config.advertised_peer()])
    };
    let (proxy, workers) = start_hosted(proxy_options)?;
    let standalone = |request_stop| Standalone {
        request_stop,
        keeps_data: options.keeps_data,
        shown: options.shown.clone(),
        disabled: Arc::clone(&options.disabled),
        saves: Arc::clone(&options.saves),
    };
    control.shared.clients.set_standalone(standalone(None));
    proxy.clients().set_standalone(standalone(Some(Box::new(move || shutdown.notify_one()))));
    inboxes.iter().zip(workers).for_each(|(inbox, worker)| inbox.start_proxy(worker));
    control.metrics.proxy.get_or_init(|| Arc::clone(proxy.clients()));
    let handover = Handover::to(&proxy);
    Ok((proxy, handover))
}

async fn accept(listener: Listener, handover: Handover) {
    loop {
        match listener.accept().await {
            // A worker only reads and writes the descriptor, which is the same for TCP and the Unix domain.
            Ok(socket) => handover.admit(ClientSocket::plain(socket.into())).await,
            Err(error) => {
                event!(WARN, %error, "cannot accept a client");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Listener {
    fn new(socket: Socket) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        if socket.local_addr()?.is_unix() {
            UnixListener::from_std(OwnedFd::from(socket).into()).map(Self::Unix)
        } else {
            TcpListener::from_std(socket.into()).map(Self::Tcp)
        }
    }

    async fn accept(&self) -> io::Result<OwnedFd> {
        match self {
            Self::Tcp(listener) => listener.accept().await?.0.into_std().map(OwnedFd::from),
            Self::Unix(listener) => listener.accept().await?.0.into_std().map(OwnedFd::from),
        }
    }
}
