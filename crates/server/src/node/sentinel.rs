//! The node's `sentinel` port, through which clients that know Redis Sentinel find a living proxy.
//!
//! The "master" of a name is the proxy of the node that leads the partition of the name's slot. Every node already
//! knows the leaders, so all agree without a failure detector of their own. An outdated answer loses no data, because
//! every proxy serves every key.
//!
//! This file is the shell. [`addresses`] keeps the nodes' addresses in the cluster map, [`masters`] chooses among
//! them, [`peers`] finds out which are ready, and [`connection`] answers a client, with the [`replies`] of SENTINEL.

mod addresses;
mod connection;
mod masters;
mod peers;
mod reach;
mod replies;

use super::bind;
use super::control::Control;
use super::waiting::unless_blocked;
use connection::{Connection, Step};
use masters::{Masters, Readiness, View};
use peers::Peers;
use reach::Reach;
use reach::reached_partitions;
use ringfort_cluster::config::NodeConfig;
use ringfort_cluster::node_report::NodeState;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_engine::worker::shared::Shared;
use ringfort_net::accept::{self, accept};
use ringfort_net::event;
use ringfort_net::stream::{ClientSocket, ClientStream};
use ringfort_net::system::spawn_local;
use ringfort_net::tls::Tls;
use ringfort_session::clients::SentinelRole;
use ringfort_session::open_files;
use ringfort_session::open_files::CLIENTS_MAX;
use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// How often the masters are compared with the leaders. It adds to the time that a client needs for a failover.
const POLL: Duration = Duration::from_millis(50);
/// Pause between two attempts to report this node's addresses.
const REPORT_PAUSE: Duration = Duration::from_millis(500);
/// Pause after a port could not be opened again.
const BIND_PAUSE: Duration = Duration::from_secs(1);

type Views = watch::Receiver<Rc<View>>;

/// Serves the node's Sentinel ports, if it has any, for as long as the node runs.
///
/// # Errors
/// A port cannot be bound.
pub(super) async fn start(
    node: &NodeConfig,
    tls: Option<&Arc<Tls>>,
    control: &Rc<Control>,
) -> anyhow::Result<()> {
    let plain = node.sentinel.map(|address| (address, "sentinel", None));
    let encrypted =
        node.tls_sentinel.zip(tls).map(|(address, tls)| (address, "tls_sentinel", Some(Arc::clone(tls))));
    if plain.is_none() && encrypted.is_none() {
        return Ok(());
    }
    let (sender, views) = watch::channel(Rc::default());
    for (address, key, tls) in plain.into_iter().chain(encrypted) {
        // The port opens later, but a conflict must show before the node joins a cluster.
        drop(bind(address, key).await?);
        spawn_local(serve_while_masters_are_known(
            address,
            key,
            tls,
            views.clone(),
            Arc::clone(&control.shared),
        ));
    }
    spawn_local(follow_leaders(Rc::clone(control), sender));
    Ok(())
}

impl Control {
    /// Reports this node's Sentinel and proxy addresses to the meta group whenever the map has different ones.
    pub(super) async fn report_sentinel(self: Rc<Self>) {
        while let Some(map) = self.shared.map() {
            let Some(write) = addresses::next_write(&map, &self.node, &self.config) else {
                self.shared.newer_than(map.epoch).await;
                continue;
            };
            if let Err(error) = self.change_map(&map, &write).await {
                event!(DEBUG, %error, "the cluster map does not name this node's Sentinel address yet");
            }
            tokio::time::sleep(REPORT_PAUSE).await;
        }
    }
}

/// Publishes a new view whenever the answers change, and gives the node's proxy the role that they imply.
async fn follow_leaders(control: Rc<Control>, views: watch::Sender<Rc<View>>) {
    let (shared, metrics) = (&control.shared, &control.metrics);
    let mut masters = Masters::new(shared.node.clone());
    let mut peers = Peers::default();
    let mut reach = Reach::default();
    loop {
        tokio::time::sleep(POLL).await;
        let Some(map) = shared.map().filter(|_| shared.state() != NodeState::Loading) else { continue };
        let (own, own_count) = control.post_readiness();
        let now_us = SystemClock.now().boot_us;
        let own_count = own_count.map(|count| (&shared.node, count));
        reach.update(&peers.reached_partitions().chain(own_count).collect(), now_us);
        let view = masters.update(
            &map,
            |partition| shared.leaders.of(partition, &map),
            |node| {
                if reach.is_partial(node, now_us) {
                    Readiness::Partial
                } else if *node == shared.node {
                    own
                } else {
                    match peers.readiness(node) {
                        // A leader that this node cannot reach must not be named, although a third node still hears it.
                        Readiness::Down if reach::is_missed(shared, node) => Readiness::Partial,
                        other => other,
                    }
                }
            },
            now_us,
        );
        peers.follow(&view.others, &map, &control);
        if let Some(clients) = metrics.proxy.get() {
            // Repeating this also closes a connection that was on its way to a worker the last time.
            let role = if metrics.contact.is_cut_off() { SentinelRole::CutOff } else { view.own_role() };
            role.assign(clients);
        }
        if **views.borrow() != *view {
            views.send_replace(Rc::new(view.clone()));
        }
    }
}

/// Keeps a port closed while the node loads or knows no leader. Only a refused connection makes every client ask its next
/// Sentinel: some take a null or an error as final.
async fn serve_while_masters_are_known(
    address: SocketAddr,
    key: &'static str,
    tls: Option<Arc<Tls>>,
    mut views: Views,
    shared: Arc<Shared>,
) {
    while views.wait_for(|view| view.has_masters()).await.is_ok() {
        match bind(address, key).await {
            Ok(listener) => {
                let served = serve(listener, tls.clone(), views.clone(), &shared);
                tokio::select! {
                    () = served => {}
                    _ = views.wait_for(|view| !view.has_masters()) => {}
                }
            }
            Err(error) => {
                event!(WARN, error = format!("{error:#}"), "the Sentinel port stays closed");
                tokio::time::sleep(BIND_PAUSE).await;
            }
        }
    }
}

/// Dropping this future closes the port and all its connections.
async fn serve(listener: TcpListener, tls: Option<Arc<Tls>>, views: Views, shared: &Shared) {
    let clients = RefCell::new(JoinSet::new());
    let admit = |socket: ClientSocket, _| {
        let mut clients = clients.borrow_mut();
        while clients.try_join_next().is_some() {}
        if (clients.len() as u64) < CLIENTS_MAX && !open_files::is_reserved(&socket) {
            let keepalive = shared.map().map_or(Duration::ZERO, |map| accept::keepalive(&map));
            clients.spawn_local(answer(socket, keepalive, views.clone()));
        } else {
            socket.turn_away(b"-ERR max number of clients reached\r\n");
        }
    };
    accept(&listener, tls.as_deref(), &admit).await;
}

/// Serves one client until it disconnects. A client that does not read is not read from either, and its events are
/// not queued: it later gets the difference to the newest view.
async fn answer(socket: ClientSocket, keepalive: Duration, mut views: Views) -> io::Result<()> {
    let mut stream = ClientStream::new(socket, keepalive)?;
    let mut connection = Connection::new(Rc::clone(&views.borrow()), stream.is_tls());
    loop {
        let mut out = Vec::new();
        connection.follow(Rc::clone(&views.borrow_and_update()), &mut out);
        let step = connection.next(&mut out);
        stream.write_all(&out).await?;
        // This thread also accepts the node's clients and peers, which a client that never pauses must not block.
        tokio::task::yield_now().await;
        match step {
            Step::Answered => continue,
            Step::NeedsInput => {}
            Step::Close => {
                stream.finish().await;
                stream.linger().await;
                return Ok(());
            }
        }
        tokio::select! {
            changed = views.changed() => changed.map_err(io::Error::other)?,
            ready = stream.ready(true, false) => {
                ready?;
                let mut buffer = vec![0; ClientStream::READ_BYTES_MIN];
                match unless_blocked(stream.try_read(&mut buffer))? {
                    Some(0) => return Ok(()),
                    Some(count) => connection.push_input(&buffer[..count]),
                    None => {}
                }
            }
        }
    }
}
