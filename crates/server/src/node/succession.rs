//! The node's part in the recovery of a whole cluster, which [`ringfort_cluster::meta::successor`] describes.
//!
//! The founder gets the successor's first map from `ringfort recover`. Any other node of the old cluster looks for such
//! a map when it starts, and whenever a peer turns it away. If the map lists its data folder, it is a survivor and takes
//! the map. Otherwise it was given up for lost, and stops without changing its folder.
//!
//! While it looks for a successor, a node may find that its configured peers belong to an unrelated cluster. The node then
//! stops, because it was given the wrong data folder.

use super::control::Control;
use ringfort_cluster::meta::successor::JUMP;
use ringfort_net::event;
use ringfort_net::presence::{PeerAddress, Prober};
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_resolver::next_finished;
use ringfort_ring::NodeId;
use ringfort_wire::ClusterMap;
use ringfort_wire::map::succession::{replaces, succeeds};
use std::convert::Infallible;
use std::time::Duration;

/// Timeout of each step of a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a silent peer may delay a node's start. A slower answer is taken while the node runs.
const START_DELAY_MAX: Duration = Duration::from_secs(1);
/// Minimum time between two searches for a successor.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// The cluster was recovered without this node's data folder.
#[derive(Debug, thiserror::Error)]
#[error(
    "cluster '{cluster}' was recovered without node {node}, so this data folder must not serve again; it is left as it \
     is. `ringfort backup --data-dir` can save its keys. To join the cluster, start the node with an empty folder"
)]
pub struct GivenUp {
    cluster: String,
    node: NodeId,
}

impl Control {
    /// Handles the request of `ringfort recover` to found the successor whose first map is `json`.
    ///
    /// # Errors
    /// The reason for the operator.
    pub(super) async fn found_successor(&self, json: &[u8]) -> anyhow::Result<()> {
        let map = ClusterMap::from_json(json)?;
        let base = || {
            let is_base = |own: &ClusterMap| succeeds(&map, own) && own.epoch + JUMP <= map.epoch;
            let own = self.shared.map().filter(|own| is_base(own) && !self.inboxes.borrow().is_empty());
            own.ok_or_else(|| anyhow::anyhow!("it is starting, or its cluster map has changed meanwhile"))
        };
        let own = base()?;
        // The operator's machine may be cut off from nodes that this one reaches.
        let lost_store = |node: &NodeId| {
            let store_id = own.node(node)?.store_id;
            (store_id != 0 && map.node(node).is_some_and(|node| node.store_id == 0)).then_some(store_id)
        };
        let mut addresses = self.config.peer_addresses(&own);
        addresses.retain(|at| lost_store(&at.node).is_some());
        for (PeerAddress { node, address }, presence) in self.prober().probe_all(addresses).await {
            let is_running = lost_store(&node).is_some_and(|store_id| presence.may_have(store_id));
            anyhow::ensure!(!is_running, "it still reaches node {node} at {address}");
        }
        // Check again after the wait: another recovery may have come first.
        base()?;
        self.store_successor(&map)?;
        self.shared.set_successor(&map);
        Ok(())
    }

    /// Returns the map with which the node starts: the `stored` one, or that of its successor.
    ///
    /// # Errors
    /// [`GivenUp`], the folder is of another cluster, or the successor's map cannot be stored.
    pub(super) async fn stored_or_successor(&self, stored: ClusterMap) -> anyhow::Result<ClusterMap> {
        match tokio::time::timeout(START_DELAY_MAX, self.find_successor(&stored)).await.unwrap_or(Ok(None))? {
            Some(map) => self.store_successor(&map).map(|()| map),
            None => Ok(stored),
        }
    }

    /// Follows the successors of the cluster while the node runs. Returns only if the node must stop.
    pub(super) async fn follow_successors(&self) -> anyhow::Result<Infallible> {
        loop {
            self.shared.turned_away.notified().await;
            if let Some(own) = self.shared.map()
                && let Some(map) = self.find_successor(&own).await?
            {
                match self.store_successor(&map) {
                    Ok(()) => self.shared.set_successor(&map),
                    Err(error) if error.is::<GivenUp>() => return Err(error),
                    Err(error) => {
                        event!(WARN, error = format!("{error:#}"), "the recovered cluster's map is not taken")
                    }
                }
            }
            tokio::time::sleep(SEARCH_INTERVAL).await;
        }
    }

    /// The JSON of the map for the answer to a probe; empty if the node has none.
    pub(super) fn map_for_probe(&self) -> Vec<u8> {
        // A node that waits at its start must show its stored map too. Empty nodes would otherwise form a new cluster, and
        // nodes that wait for each other would not find the newest map.
        let stored = || self.folder.map().ok().flatten().map(|map| map.to_json());
        self.shared.map().map(|map| map.to_json()).or_else(stored).unwrap_or_default()
    }

    /// Asks all other nodes, and returns the first map that succeeds `own`.
    ///
    /// # Errors
    /// The other nodes of the config file are of an unrelated cluster, which expects this node at its address.
    async fn find_successor(&self, own: &ClusterMap) -> anyhow::Result<Option<ClusterMap>> {
        let prober = &self.prober();
        let ask = |at: PeerAddress| async move {
            let connected = prober.connect(&at.address).await.ok();
            let (mut link, ack) = connected.filter(|(_, ack)| ack.cluster_id != own.cluster_id)?;
            Some((NodeId(ack.node), prober.map(&mut link).await.ok()??))
        };
        let others = self.config.peer_addresses(own).into_iter().filter(|at| at.node != self.node);
        let mut running: Vec<_> = others.map(|at| Box::pin(ask(at))).collect();
        let mut unrelated = OrderedMap::<u128, OrderedSet<NodeId>>::new();
        while let Some(answer) = next_finished(&mut running).await {
            let Some((node, map)) = answer else { continue };
            if succeeds(&map, own) {
                return Ok(Some(map));
            }
            // The lost nodes of a recovered cluster may be a majority, and must not stop the survivor.
            let is_related = map.cluster_id == own.cluster_id || succeeds(own, &map);
            if !is_related
                && self.is_configured_as_in(&map, &node)
                && self.is_configured_as_in(&map, &self.node)
            {
                // A peer that the folder knows at this address may have the wrong folder itself, so a majority must decide.
                let is_known = self.is_configured_as_in(own, &node);
                let nodes = unrelated.entry(map.cluster_id).or_default();
                nodes.insert(node);
                anyhow::ensure!(
                    is_known && 2 * nodes.len() <= self.config.nodes.len(),
                    "the data folder belongs to another cluster than the other nodes of the config file: start node {} with \
                     its own folder, or with an empty one",
                    self.node
                );
            }
        }
        Ok(None)
    }

    /// Whether `map` lists a node at the peer address that it has in the config file.
    fn is_configured_as_in(&self, map: &ClusterMap, node: &NodeId) -> bool {
        let both = map.node(node).zip(self.config.node(node));
        both.is_some_and(|(mapped, configured)| mapped.peer == configured.advertised_peer())
    }

    /// Stores a successor's map. This comes before any worker sees the map, so that a crash cannot return the node to
    /// the old cluster.
    fn store_successor(&self, map: &ClusterMap) -> anyhow::Result<()> {
        if map.node(&self.node).is_none_or(|node| node.store_id != self.store_id) {
            return Err(GivenUp { cluster: map.name.clone(), node: self.node.clone() }.into());
        }
        anyhow::ensure!(self.shared.map().is_none_or(|own| replaces(map, &own)), "the node has a newer map");
        anyhow::ensure!(
            self.folder.map()?.is_none_or(|stored| map.descends_from(&stored)),
            "the cluster was recovered from before a split that this node has made: empty its data folder"
        );
        self.folder.keep_map(map)?;
        event!(WARN, cluster = %map.name, "the cluster was recovered without its lost nodes, and has a new id");
        Ok(())
    }

    pub(super) fn prober(&self) -> Prober<'_> {
        Prober { hello: self.hello(), secret: self.secret.as_ref(), timeout: PROBE_TIMEOUT }
    }
}
