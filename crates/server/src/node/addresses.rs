//! Keeps this node's addresses in the cluster map in line with its config file.

use super::control::Control;
use ringfort_cluster::config::NodeConfig;
use ringfort_cluster::folders::{FolderState, shares_an_address};
use ringfort_cluster::meta::addresses::{is_from_member, next_write};
use ringfort_cluster::meta::form::NOT_JOINED;
use ringfort_net::event;
use ringfort_net::presence::PeerAddress;
use ringfort_resolver::{LOOKUP_WAIT_MAX, resolver};
use ringfort_wire::meta::Addresses;
use ringfort_wire::{ClusterMap, MetaChange};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

/// Pause between two attempts to report the addresses.
const PAUSE: Duration = Duration::from_secs(1);
/// Pause between two searches for a member whose move is confirmed.
const MOVE_PAUSE: Duration = Duration::from_millis(200);

impl Control {
    /// Reports this node's addresses to the meta group whenever the map has different ones.
    pub(super) async fn report_addresses(self: Rc<Self>) {
        let Some(node) = self.config.node(&self.node) else { return };
        let own = Addresses {
            node: self.node.clone(),
            store: format!("{:032x}", self.store_id),
            client: node.advertised_client(),
            tls_client: node.advertised_tls_client(),
            peer: node.advertised_peer(),
        };
        while let Some(map) = self.shared.map() {
            let Some(write) = next_write(&map, &own) else {
                self.shared.newer_than(map.epoch).await;
                continue;
            };
            if self.has_duplicate(&map).await {
                event!(ERROR, node = %self.node, "this node also runs at its old address: stop one of the two");
            } else {
                match self.change_map(&map, &write).await {
                    Ok(()) => {
                        event!(INFO, client = %own.client, peer = %own.peer, "the cluster has this node's addresses")
                    }
                    Err(error) => {
                        event!(DEBUG, %error, "the cluster map does not name this node's addresses yet")
                    }
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Waits if the config file has no peer address of the `stored` map. A copy for another cluster would otherwise take the
    /// place of an original that is down. Returns the map with which the node starts.
    ///
    /// # Errors
    /// The nodes of the file turn out to be another cluster.
    pub(super) async fn wait_for_confirmed_move(&self, mut stored: ClusterMap) -> anyhow::Result<ClusterMap> {
        while !shares_an_address(&stored, self.config.nodes.iter().map(NodeConfig::advertised_peer))
            && !self.has_moved_member(&stored).await
        {
            self.report_obstacle(format!(
                "{NOT_JOINED}: all peer addresses in the config file are new to its data folder. If the whole cluster has \
                 moved, start one node once with --moved, and the others follow. A copy or another cluster's folder would \
                 join its original cluster then: use an empty folder in its place"
            ));
            tokio::time::sleep(MOVE_PAUSE).await;
            stored = self.stored_or_successor(stored).await?;
        }
        *self.shared.join_obstacle.lock() = None;
        Ok(stored)
    }

    /// Whether a member has started with this same file, so that an operator has confirmed its addresses.
    async fn has_moved_member(&self, stored: &ClusterMap) -> bool {
        for node in self.config.nodes.iter().filter(|node| node.id != self.node) {
            // Ask only at the file's address. The original may run at the map's.
            let at = PeerAddress { node: node.id.clone(), address: node.advertised_peer() };
            let state = self.ask_about_folder(stored, &at).await.map(|(_, answer)| answer.state);
            let has_passed = matches!(state, Some(FolderState::Current | FolderState::Behind { .. }));
            if has_passed
                && let Ok((answer, _)) = self.probe(&at.node, &at.address).await
                && answer.config_hash == self.config.hash()
            {
                return true;
            }
        }
        false
    }

    /// Fails if this node is already running at another address. A copy would vote under the same replica ids.
    pub(super) async fn refuse_duplicate(&self, map: &ClusterMap, own_peer: &str) -> anyhow::Result<()> {
        if let Some(known) = map.node(&self.node).filter(|known| known.peer != own_peer)
            && self.has_duplicate(map).await
        {
            anyhow::bail!(
                "node '{}' already runs at {} with the same data: stop it first, or start this copy where it cannot reach that cluster",
                self.node,
                known.peer
            );
        }
        Ok(())
    }

    /// Whether another process with a copy of this data folder answers at this node's address in the map.
    async fn has_duplicate(&self, map: &ClusterMap) -> bool {
        let Some(known) = map.node(&self.node) else { return false };
        // The probe is sent only once, so wait for DNS first: a slow lookup must not be mistaken for a dead address.
        if resolver().resolve(&known.peer, LOOKUP_WAIT_MAX).await.is_err() {
            return false;
        }
        let Ok((answer, _)) = self.probe(&self.node, &known.peer).await else { return false };
        // The config hash tells a copy from this very process, which may be reachable at the old address too.
        answer.store_id == self.store_id && answer.config_hash != self.config.hash()
    }

    /// Starts using a member's new address before the meta group commits it, because the commit may need that member's
    /// vote.
    pub(super) fn record_pending_address(&self, write: &[u8]) {
        if let Ok(MetaChange::Addresses(reported)) = MetaChange::from_json(write)
            && self
                .shared
                .map()
                .is_some_and(|map| map.nodes.iter().any(|node| is_from_member(&reported, node)))
            && reported.node != self.node
        {
            self.shared.directory.add(reported.node, reported.peer);
        }
    }
}

/// Returns the address at which this process can reach its own listener: loopback, if it is bound to all interfaces.
pub(super) fn local_address(bound: SocketAddr) -> SocketAddr {
    match bound.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => (Ipv4Addr::LOCALHOST, bound.port()).into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => (Ipv6Addr::LOCALHOST, bound.port()).into(),
        _ => bound,
    }
}
