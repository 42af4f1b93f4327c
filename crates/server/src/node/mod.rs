//! The node process: opens the data folder and the ports, joins the cluster, starts the workers, and shuts them down.
//!
//! The calling thread runs the listeners, the startup and the shutdown. Each worker has its own thread.

mod access_leases;
mod addresses;
mod admissions;
mod control;
mod direct_link;
mod disk_reserve;
mod events;
mod folder;
pub mod invitations;
mod joining;
mod key_history;
mod leaders;
mod lifecycle;
mod listeners;
mod looks;
mod maps;
mod memory;
mod metrics;
mod password;
mod peer_port;
mod readiness;
mod refusals;
mod report;
mod sentinel;
mod settle;
mod succession;
mod waiting;
mod witness;

use anyhow::Context as _;
pub use folder::delete_data;
pub use lifecycle::MustRestart;
pub use lifecycle::standalone::{FirstLoad, OwnPorts, OwnServer, Save, StandaloneOptions, run_standalone};
use ringfort_cluster::config::{Config, StartKeys};
use ringfort_net::page::Page;
use ringfort_net::tls::Tls;
use ringfort_ring::NodeId;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
pub use succession::GivenUp;
use tokio::net::TcpListener;
use tokio::task::LocalSet;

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
    /// Whether the node may start although all addresses in `config` differ from those in its folder (`--moved`).
    pub has_moved: bool,
}

/// Runs the node until SIGTERM or SIGINT. It serves `page` on the metrics port, and reports the keys of its config file to
/// `ringfort plan`.
///
/// # Errors
/// The node could not start, or had to stop.
pub fn run(options: NodeOptions, page: Option<Page>, started_with: StartKeys) -> anyhow::Result<()> {
    let runtime = ringfort_net::system::runtime()?;
    LocalSet::new().block_on(&runtime, lifecycle::run_node(options, page, started_with))
}

async fn bind(address: SocketAddr, key: &str) -> anyhow::Result<TcpListener> {
    let widen = |listener| ringfort_net::stream::widen_backlog(&listener).map(|()| listener);
    TcpListener::bind(address).await.and_then(widen).with_context(|| {
        format!("cannot listen on {address} (the node's '{key}'): stop what uses it, or change it in the config file")
    })
}

/// Returns a new id for a data folder, a run or a cluster.
pub fn random() -> anyhow::Result<u128> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|e| anyhow::anyhow!("the system gives no random bytes: {e}"))?;
    // 0 means "none" in the handshake.
    Ok(u128::from_le_bytes(bytes).max(1))
}
