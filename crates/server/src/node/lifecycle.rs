//! The four phases of a node's run: open, join, serve and stop.

mod gate;
mod join;
mod open;
mod reverted_folder;
mod serve;
mod stale;
pub(super) mod standalone;
mod stop;
mod workers;

use super::NodeOptions;
use super::control::Control;
use super::folder::progress::Contents;
use super::invitations::Invited;
use super::listeners::Listener;
pub use reverted_folder::MustRestart;
use ringfort_cluster::config::NodeConfig;
use ringfort_cluster::config::StartKeys;
use ringfort_engine::shard::Diverged;
use ringfort_net::event;
use ringfort_net::page::Page;
use ringfort_net::tls::Tls;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use stop::StopSignals;

/// A node whose data folder is locked, and whose peer port is served.
struct Node {
    control: Rc<Control>,
    /// The node's section of the config file, with its host names resolved.
    config: NodeConfig,
    /// The certificate for TLS clients.
    tls: Option<Arc<Tls>>,
    /// Whether the data folder may be [`stale`].
    may_be_stale: bool,
    /// What the data folder held at the start.
    found: Contents,
    /// See [`NodeOptions::has_moved`].
    has_moved: bool,
    /// Whether the node stops for an [invitation](super::invitations).
    is_invited: Cell<bool>,
}

/// The bound client ports of the node and its workers.
struct ClientPorts {
    plain: Vec<Listener>,
    tls: Vec<Listener>,
}

pub(super) async fn run_node(
    options: NodeOptions,
    page: Option<Page>,
    started_with: StartKeys,
) -> anyhow::Result<()> {
    let (node, ports) = open::open(options, page, None).await?;
    node.control.shared.started_with.get_or_init(|| started_with);
    let mut signals = StopSignals::new()?;
    let Some((mut workers, access_confirmed)) = join::join(&node, &ports, &mut signals).await? else {
        return Ok(());
    };
    let outcome = match serve::serve(&node, ports, &mut workers, access_confirmed, &mut signals).await {
        Ok(services) => stop::stop(&node.control, services, workers, &mut signals).await,
        Err(error) => Err(error),
    };
    if outcome.as_ref().is_err_and(anyhow::Error::is::<Diverged>) {
        // Record the divergence in the folder, and tell the peers. They would only see that this node is gone.
        node.control.finish_events().await;
    }
    outcome?;
    anyhow::ensure!(!node.control.folder.is_behind()?, MustRestart);
    if node.is_invited.get() {
        // Look again now that the workers have stopped: a client may have stored the first key meanwhile.
        let invitation = node.control.acceptable_invitation().ok_or(MustRestart)?;
        node.control.folder.set_aside()?;
        event!(
            WARN,
            "this node leaves the empty cluster that it has formed, for the one that has invited it"
        );
        anyhow::bail!(Invited { json: serde_json::to_string(&invitation)? });
    }
    Ok(())
}
