//! Keeps this node's addresses in the cluster map as its config file has them.

use super::control::Control;
use crate::meta::addresses::{is_from_member, next_write};
use ringfort_net::{LOOKUP_WAIT_MAX, resolver};
use ringfort_wire::meta::Addresses;
use ringfort_wire::{ClusterMap, MetaWrite, level};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

/// Wait between two attempts.
const PAUSE: Duration = Duration::from_secs(1);

impl Control {
    /// Tells the meta group whenever the map has this node elsewhere.
    pub(super) async fn report_addresses(self: Rc<Self>) {
        let Some(node) = self.config.node(&self.node) else { return };
        let own = Addresses {
            node: self.node.clone(),
            store: format!("{:032x}", self.store_id),
            client: node.told_client(),
            tls_client: node.told_tls_client(),
            peer: node.told_peer(),
        };
        let mut was_right = false;
        while let Some(map) = self.shared.map() {
            let write = next_write(&map, &own);
            was_right |= write.is_none() && map.change.is_none();
            // Older versions must be given an address before a node of a small cluster restarts there: that is not undone.
            let Some(write) = write.filter(|_| !was_right || level::TRANSACTIONS <= map.feature_level) else {
                self.shared.newer_than(map.epoch).await;
                continue;
            };
            if self.has_duplicate(&map).await {
                tracing::error!(node = %self.node, "this node also runs at its old address: stop one of the two");
            } else {
                match self.report(&map, write, &own).await {
                    Ok(()) => {
                        tracing::info!(client = %own.client, peer = %own.peer, "the cluster has this node's addresses")
                    }
                    Err(error) => {
                        tracing::debug!(%error, "the cluster map does not name this node's addresses yet")
                    }
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn report(&self, map: &ClusterMap, write: MetaWrite, own: &Addresses) -> Result<(), String> {
        if !matches!(write, MetaWrite::Apply(_)) {
            return self.change_map(map, &write).await;
        }
        // It repeats the whole placement, which must not be that of a kept map: any change brings the present one.
        let tls = map.node(&self.node).and_then(|node| node.tls_client.as_deref()?.parse().ok());
        self.change_map(map, &MetaWrite::TlsClient(self.node.clone(), tls)).await?;
        match self.shared.map().and_then(|map| Some((next_write(&map, own)?, map))) {
            Some((write, map)) => self.change_map(&map, &write).await,
            None => Err("the cluster is being changed".to_owned()),
        }
    }

    /// A copy of a running node would vote under that one's replica ids, so it must not start.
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

    /// Whether another process, with a copy of this data folder, answers where the map has this node.
    async fn has_duplicate(&self, map: &ClusterMap) -> bool {
        let Some(known) = map.node(&self.node) else { return false };
        // The probe is made only once, so a slow lookup must not pass for an address at which nobody answers.
        if resolver().resolve(&known.peer, LOOKUP_WAIT_MAX).await.is_err() {
            return false;
        }
        let Ok((answer, _)) = self.probe(&self.node, &known.peer).await else { return false };
        answer.store_id == self.store_id && answer.config_hash != self.config.hash()
    }

    /// Notes where a member says it is before the meta group has agreed, which may take that member's vote.
    pub(super) fn record_pending_address(&self, write: &[u8]) {
        if let Ok(MetaWrite::Addresses(reported)) = MetaWrite::from_json(write)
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

/// Where a process reaches its own listener.
pub(super) fn local_address(bound: SocketAddr) -> SocketAddr {
    match bound.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => (Ipv4Addr::LOCALHOST, bound.port()).into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => (Ipv6Addr::LOCALHOST, bound.port()).into(),
        _ => bound,
    }
}
