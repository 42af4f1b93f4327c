//! Decides which cluster a subcommand was given, and remembers it for the rest of the run.
//!
//! Neither an address nor a name identifies a cluster: copies of a config file share the address of the proxy, a new
//! cluster may keep the name of an old one, and an address may pass to another process at any time. So [`choose`]
//! applies the rules once, and from then on only answers with the chosen cluster's id count.

use std::fmt;

use anyhow::Context as _;
use parking_lot::Mutex;
use ringfort_client::terminal::escape;
use ringfort_cluster::config::{Config, NodeConfig};
use ringfort_ordered::sort;
use ringfort_ring::NodeId;
use serde::Deserialize;
use serde_json::Value as Json;

/// Most node addresses in the description of a cluster.
const ADDRESSES_SHOWN_MAX: usize = 3;

/// The cluster on which this process acts. It is process-wide, like the login and the TLS settings, so that no
/// connection of any thread can miss the check.
static CHOSEN: Mutex<Option<Identity>> = Mutex::new(None);

/// The part of a cluster map that tells clusters apart.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct Identity {
    cluster_id: String,
    name: String,
    nodes: Vec<Member>,
}

#[derive(Debug, Clone, Deserialize)]
struct Member {
    id: NodeId,
    client: String,
    peer: String,
}

/// The cluster map with which a process has answered.
#[derive(Debug, Clone)]
pub struct Answer {
    address: String,
    pub(super) origin: Origin,
    pub(super) identity: Identity,
    pub(super) map: Json,
}

/// What has answered, and at which address of the config file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Node,
    Proxy,
    ProxyAtNodeAddress,
}

/// A process belongs to a cluster that the subcommand was not given.
#[derive(Debug, thiserror::Error)]
#[error("it belongs to another cluster, {0}")]
pub struct OtherCluster(String);

/// The node addresses of a config file lead to one cluster, which has another name than the file says.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct OtherName {
    text: String,
    /// The map of that cluster.
    pub map: Json,
}

/// The node addresses of a config file lead to more than one cluster.
#[derive(Debug, thiserror::Error)]
#[error(
    "the node addresses of {file} lead to different clusters: {clusters}. Correct the file, or stop the nodes that do not \
     belong; a node that `ringfort recover` has left out may only return with an empty data folder. To look at each \
     cluster, run `ringfort status --at HOST:PORT`"
)]
pub struct SeveralClusters {
    file: String,
    clusters: String,
}

/// Chooses the cluster of `config` from the answers of its processes, unless one is chosen already. It is the cluster
/// that answers at the node addresses. If no node answers, it is that of a proxy whose map has all nodes of the file.
/// Otherwise none is chosen. `file` names the config in messages.
///
/// # Errors
/// [`SeveralClusters`] or [`OtherName`].
pub(crate) fn choose(config: &Config, file: &str, answers: &[&Answer]) -> anyhow::Result<()> {
    if is_chosen() {
        return Ok(());
    }
    refuse_several(file, answers)?;
    let name = escape(&config.cluster.name);
    let of_node = answers.iter().find(|answer| answer.origin == Origin::Node);
    if let Some(Answer { address, identity, map, .. }) = of_node.filter(|answer| answer.identity.name != name)
    {
        let text = format!(
            "{file} describes cluster '{name}', but {address} belongs to another cluster, {identity}: use that \
             cluster's file if you mean it"
        );
        return Err(OtherName { text, map: map.clone() }.into());
    }
    let of_proxy = answers.iter().find(|answer| answer.identity.is_described_by(config));
    if let Some(answer) = of_node.or(of_proxy) {
        answer.adopt();
    }
    Ok(())
}

fn refuse_several(file: &str, answers: &[&Answer]) -> Result<(), SeveralClusters> {
    let of_nodes = answers.iter().filter(|answer| answer.origin != Origin::Proxy);
    let addresses = sort::groups(
        of_nodes.map(|Answer { address, identity, .. }| ((&identity.name, &identity.cluster_id), &**address)),
    );
    if addresses.len() < 2 {
        return Ok(());
    }
    let clusters: Vec<String> = addresses
        .iter()
        .map(|((name, id), at)| format!("'{name}' (id {id:.8}) at {}", at.join(", ")))
        .collect();
    Err(SeveralClusters { file: file.to_owned(), clusters: clusters.join("; ") })
}

/// Makes this process act on the cluster of `map` from now on. A recovery needs that, since it changes the cluster's id.
///
/// # Errors
/// The map cannot be converted to JSON.
pub fn adopt(map: &ringfort_wire::ClusterMap) -> anyhow::Result<()> {
    *CHOSEN.lock() = Some(serde_json::from_slice(&map.to_json())?);
    Ok(())
}

/// Lets the next search choose a cluster again.
pub fn forget() {
    *CHOSEN.lock() = None;
}

pub(super) fn is_chosen() -> bool {
    CHOSEN.lock().is_some()
}

pub(super) fn is_chosen_id(cluster_id: &str) -> bool {
    CHOSEN.lock().as_ref().is_some_and(|chosen| chosen.cluster_id == cluster_id)
}

/// Names the chosen cluster and its nodes' addresses, for messages.
pub fn description() -> String {
    CHOSEN.lock().as_ref().map_or_else(|| "the cluster".to_owned(), |chosen| format!("cluster {chosen}"))
}

/// Checks that a reply to `RINGFORT MAP` comes from the chosen cluster.
///
/// # Errors
/// [`OtherCluster`], or the reply is no map.
pub fn check_map(reply: &ringfort_resp::Value) -> anyhow::Result<()> {
    let identity: Identity = serde_json::from_slice(reply.as_bytes().unwrap_or_default())
        .context("RINGFORT MAP returned no map")?;
    Ok(identity.check()?)
}

impl Answer {
    /// Takes the map of the node at `address`.
    ///
    /// # Errors
    /// `map` is no cluster map.
    pub(crate) fn new(address: &str, map: Json) -> anyhow::Result<Self> {
        let identity = super::decode(&map, "MAP")?;
        Ok(Self { address: address.to_owned(), origin: Origin::Node, identity, map })
    }

    /// Fails unless the answer comes from the chosen cluster.
    pub fn check(&self) -> Result<(), OtherCluster> {
        self.identity.check()
    }

    /// Chooses the cluster that has answered.
    pub(super) fn adopt(&self) {
        *CHOSEN.lock() = Some(self.identity.clone());
    }
}

impl Identity {
    /// Whether the cluster has the name of `config`, and each of its nodes at the same addresses.
    pub(super) fn is_described_by(&self, config: &Config) -> bool {
        let has = |node: &NodeConfig| {
            self.nodes.iter().any(|member| {
                member.id == node.id
                    && member.client == node.advertised_client()
                    && member.peer == node.advertised_peer()
            })
        };
        self.name == escape(&config.cluster.name) && config.nodes.iter().all(has)
    }

    fn check(&self) -> Result<(), OtherCluster> {
        if is_chosen_id(&self.cluster_id) { Ok(()) } else { Err(OtherCluster(self.to_string())) }
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown: Vec<&str> =
            self.nodes.iter().take(ADDRESSES_SHOWN_MAX).map(|node| &*node.client).collect();
        write!(f, "'{}' at {}", escape(&self.name), escape(&shown.join(", ")))?;
        match self.nodes.len() - shown.len() {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    }
}
