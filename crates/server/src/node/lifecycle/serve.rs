//! Passes clients to the workers, starts the node's proxy, and waits for a reason to stop.

use super::stop::StopSignals;
use super::workers::{Ended, Workers, end_error};
use super::{ClientPorts, Node, gate, reverted_folder};
use crate::node::control::Control;
use crate::node::{listeners, memory};
use anyhow::Context as _;
use ringfort_cluster::node_report::NodeState;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_engine::shard::Diverged;
use ringfort_engine::worker::core::ReplayFailed;
use ringfort_engine::worker::shell::Inbox;
use ringfort_net::Registration;
use ringfort_net::current_map::survey;
use ringfort_net::event;
use ringfort_net::system::{boot_us, random, spawn_local, wall_us};
use ringfort_proxy::server::{MapSource, ProxyOptions, Running, TlsOptions, give_map, start_hosted};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

/// Longest that the node's proxy waits for the cluster's time. The other nodes may be down.
const TIME_WAIT: Duration = Duration::from_millis(500);

/// The threads that accept clients. They end when this is dropped.
#[derive(Default)]
pub(super) struct Services {
    pub(super) proxy: Option<Running>,
    tls_thread: Option<oneshot::Sender<Infallible>>,
}

/// Serves clients, and returns when a stop is requested, the folder turns out to be behind, or the node is to leave for
/// another cluster. They are still served then.
///
/// # Errors
/// A port cannot be served, a worker has ended, or the cluster has gone on without this node.
pub(super) async fn serve(
    node: &Node,
    ports: ClientPorts,
    workers: &mut Workers,
    access_confirmed: impl Future<Output = ()>,
    signals: &mut StopSignals,
) -> anyhow::Result<Services> {
    let control = &node.control;
    // A node that has moved may be needed for the majority that raises the level.
    spawn_local(Rc::clone(control).report_addresses());
    let Workers { inboxes, ended } = workers;
    let mut services = Services { proxy: start_proxy(node, inboxes)?, tls_thread: None };
    let serve = async {
        gate::wait_for_level(node, &ports).await;
        spawn_local(Rc::clone(control).watch_readiness());
        spawn_local(Rc::clone(control).report_worker_ports());
        spawn_local(Rc::clone(control).report_machine());
        spawn_local(Rc::clone(control).invite_new_members());
        spawn_local(Rc::clone(control).report_sentinel());
        control.start_access_lease();
        control.close_open_cluster().await?;
        services.tls_thread = accept_clients(node, ports, inboxes)?;
        spawn_local(register_cluster_port(Rc::clone(control), node.config.client));
        tokio::join!(access_confirmed, give_proxy_its_map(control, services.proxy.as_ref()));
        report_ready(node);
        std::future::pending::<anyhow::Result<Infallible>>().await
    };
    tokio::select! {
        Err(error) = serve => return Err(error),
        Err(error) = control.follow_successors() => return Err(error),
        behind = reverted_folder::confirm(control, &node.found) => behind?,
        end = ended.recv() => return Err(worker_failure(control, end)),
        () = signals.requested() => {}
        () = control.await_invitation() => node.is_invited.set(true),
    }
    Ok(services)
}

/// Records that a worker has ended unasked, and returns the error with which the node stops.
pub(super) fn worker_failure(control: &Control, end: Option<Ended>) -> anyhow::Error {
    // A worker failure may be a failed sync, so forget the boot. After a failed replay or a divergence the disk has
    // lost nothing, and the next start would needlessly quarantine every replica.
    if !matches!(&end, Some((_, Err(error))) if error.is::<ReplayFailed>() || error.is::<Diverged>()) {
        control.folder.forget_boot();
    }
    end_error(end)
}

/// Starts accepting on all client ports. Returns what keeps the TLS thread running, if there is one.
pub(super) fn accept_clients(
    node: &Node,
    ports: ClientPorts,
    inboxes: &[Arc<Inbox>],
) -> anyhow::Result<Option<oneshot::Sender<Infallible>>> {
    node.control.shared.clients.join_cluster_view(random(), wall_us() / 1000);
    let acceptor =
        Arc::new(listeners::ClientAcceptor::new(Arc::clone(&node.control.shared), inboxes.to_vec()));
    for listener in ports.plain {
        spawn_local(listeners::accept_clients(listener, Arc::clone(&acceptor)));
    }
    let Some(tls) = &node.tls else { return Ok(None) };
    let reloaded = Arc::clone(tls);
    spawn_local(async move { reloaded.reload_on_change().await });
    if ports.tls.is_empty() {
        return Ok(None);
    }
    listeners::start_tls(ports.tls, Arc::clone(tls), acceptor).map(Some)
}

/// Lets CLIENT PAUSE and UNPAUSE reach the cluster port at `address`, for as long as the node runs.
async fn register_cluster_port(control: Rc<Control>, address: SocketAddr) {
    let registration =
        Registration { process: &*control.metrics, address, is_in_node: true, now_us: &boot_us };
    let mut epoch = 0;
    let new_map = async || {
        control.shared.newer_than(epoch).await;
        epoch = control.shared.epoch();
    };
    registration.during(new_map, std::future::pending()).await;
}

/// Starts the node's proxy on the workers' threads, if the node has a proxy port.
fn start_proxy(node: &Node, inboxes: &[Arc<Inbox>]) -> anyhow::Result<Option<Running>> {
    let control = &node.control;
    let seeds = control.config.nodes.iter().map(|n| n.advertised_peer()).collect();
    let tls = node.config.tls_proxy.zip(node.tls.clone()).map(|(listen, tls)| TlsOptions { listen, tls });
    let Some(listen) = node.config.proxy.or_else(|| tls.as_ref().map(|tls| tls.listen)) else {
        return Ok(None);
    };
    let options = ProxyOptions {
        tls,
        workers: inboxes.len(),
        secret: control.secret.clone(),
        front: control.config.front_within(&node.config),
        map_source: MapSource::Node,
        port_links_max: ringfort_engine::failpoint::limit(
            "port_links",
            ringfort_proxy::server::PORT_LINKS_MAX as u64,
        ) as usize,
        memory_limit: control.shared.clients.memory_limit(),
        ..ProxyOptions::new(listen, seeds)
    };
    let (proxy, workers) = start_hosted(options).context("the node's own proxy")?;
    inboxes.iter().zip(workers).for_each(|(inbox, worker)| inbox.start_proxy(worker));
    control.metrics.proxy.get_or_init(|| Arc::clone(proxy.clients()));
    Ok(Some(proxy))
}

/// Binds the node's proxy to the node's cluster. Any other cluster may answer at the addresses of the config file.
async fn give_proxy_its_map(control: &Control, proxy: Option<&Running>) {
    let (Some(proxy), Some(stored)) = (proxy, control.shared.map()) else { return };
    // The stored map is as old as the node's last stop, and the proxy admits clients by the password in its first map.
    let current = survey(&control.shared.directory, &stored, &control.hello(), control.secret.as_ref()).await;
    // TIME would show the node's own clock until the proxy has asked another node.
    let (time_ms, end) = (|| control.shared.time_ms(SystemClock.now()), Instant::now() + TIME_WAIT);
    while time_ms().is_none() && Instant::now() < end {
        sleep(Duration::from_millis(5)).await;
    }
    give_map(proxy, current.map, time_ms());
}

pub(super) fn report_ready(Node { control, config, .. }: &Node) {
    memory::watch_budget(Arc::clone(&control.shared));
    control.shared.set_state(NodeState::Up);
    let workers = control.shared.workers;
    let replaying = control.shared.leaders.replaying().len();
    event!(INFO, node = %control.node, client = %config.client, peer = %config.peer, workers, replaying, "ready");
}
