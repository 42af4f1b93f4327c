//! Lets a thread of this process fill a new standalone server through its cluster port, before any client is served.
//!
//! # Invariants
//! - While the data is incomplete, the cluster port demands a password that only this process knows.
//! - No connection from that time is open when the server's own users come into force.

use super::{POLL, configure, set_durability};
use crate::node::lifecycle::{ClientPorts, Node};
use crate::node::listeners::{self, ClientAcceptor};
use anyhow::Context as _;
use ringfort_cluster::node_report::NodeState;
use ringfort_engine::worker::shell::Inbox;
use ringfort_net::system::spawn_thread;
use ringfort_ordered::OrderedMap;
use ringfort_wire::PeerSecret;
use ringfort_wire::settings::{MAXMEMORY, REQUIREPASS};
use std::sync::Arc;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

/// The data with which a new server starts.
pub trait FirstLoad: Send {
    /// Writes the data to the cluster port at `url`, which includes the password. Runs on a thread of its own.
    fn write(&self, url: &str, peer_secret: Option<PeerSecret>) -> anyhow::Result<()>;

    /// Records that the data is complete and synced.
    fn finish(&self) -> anyhow::Result<()>;
}

/// Runs `load`. `settings` are those with which the server will serve.
pub(super) async fn run(
    Node { control, config, .. }: &Node,
    ports: &ClientPorts,
    inboxes: &[Arc<Inbox>],
    settings: &OrderedMap<String, String>,
    load: Box<dyn FirstLoad>,
) -> anyhow::Result<()> {
    let password = format!("{:032x}", crate::node::random()?);
    let url = format!("redis://:{password}@{}", config.client);
    // As in Redis, the encodings apply to the load, but the limits on memory and clients do not.
    let mut settings = settings.clone();
    settings.retain(|name, _| ["hash-max-", "set-max-", "zset-max-"].iter().any(|it| name.starts_with(it)));
    settings.insert(MAXMEMORY.to_owned(), "0".to_owned());
    settings.insert(REQUIREPASS.to_owned(), password);
    configure(control, &OrderedMap::new(), &settings).await?;

    let acceptor = Arc::new(ClientAcceptor::new(Arc::clone(&control.shared), inboxes.to_vec()));
    let mut acceptors = JoinSet::new();
    for listener in &ports.plain {
        acceptors.spawn_local(listeners::accept_clients(listener.try_clone()?, Arc::clone(&acceptor)));
    }
    control.shared.set_state(NodeState::Up);
    let (sender, written) = oneshot::channel();
    let peer_secret = control.secret.clone();
    // Nobody joins the thread, so that a signal need not wait for a long load.
    let write = move || drop(sender.send(load.write(&url, peer_secret).map(|()| load)));
    spawn_thread("first-load", write).context("cannot start a thread")?;
    let load = written.await.context("the load has ended without a result")??;

    acceptors.shutdown().await;
    let clients = &control.shared.clients;
    while clients.open() != 0 {
        clients.kill_all();
        tokio::time::sleep(POLL).await;
    }
    clients.reset_stats();
    // This change syncs the log. Without it, a power loss could leave a part of the data that is recorded as complete.
    set_durability(control, true).await?;
    load.finish()
}
