//! Nodes whose workers have a port each, so that cluster-aware clients reach the thread that owns their key.

use super::{ClusterMap, MapNode};
use ringfort_ring::{NodeId, PartitionId};
use serde::{Deserialize, Serialize};

/// The client ports of a node's workers. Worker w listens on port `first` + w, at the IP of the node's client address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerPorts {
    /// Number of workers.
    pub workers: u16,
    /// The port of worker 0.
    pub first: u16,
    /// The TLS port of worker 0. With `None`, TLS clients use the node's single TLS address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls_first: Option<u16>,
}

/// The worker ports that one node has reported to the meta group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NodePorts {
    node: NodeId,
    #[serde(flatten)]
    ports: WorkerPorts,
}

impl WorkerPorts {
    /// The worker that owns a partition.
    pub fn owner(self, partition: PartitionId) -> u16 {
        partition.0 % self.workers.max(1)
    }

    /// The port of a worker; `None` if it has none of this kind.
    pub fn port(self, worker: u16, is_tls: bool) -> Option<u16> {
        let first = if is_tls { self.tls_first? } else { self.first };
        first.checked_add(worker)
    }

    /// The address of a worker of `node`; `None` if it has none of this kind.
    pub fn address(self, node: &MapNode, worker: u16, is_tls: bool) -> Option<String> {
        let (ip, _) = node.address(is_tls).rsplit_once(':')?;
        Some(format!("{ip}:{}", self.port(worker, is_tls)?))
    }
}

impl ClusterMap {
    /// The ports of a node's workers; `None` if they have none of their own.
    pub fn worker_ports(&self, node: &NodeId) -> Option<WorkerPorts> {
        self.state().worker_ports.iter().find(|told| told.node == *node).map(|told| told.ports)
    }

    /// Records the ports of a member's workers, and drops those of former members.
    pub fn set_worker_ports(&mut self, node: &NodeId, ports: Option<WorkerPorts>) {
        let mut all = core::mem::take(&mut self.state_mut().worker_ports);
        all.retain(|told| told.node != *node && self.nodes.iter().any(|member| member.id == told.node));
        all.extend(ports.map(|ports| NodePorts { node: node.clone(), ports }));
        self.state_mut().worker_ports = all;
    }

    /// The address to give to a client for a partition on `node`: its worker's port if it has one, else the node's.
    /// Returns `None` if the node is not a member.
    ///
    /// As in Redis, an IPv6 address has no brackets: clients split at the last colon.
    pub fn client_address(&self, node: &NodeId, partition: PartitionId, is_tls: bool) -> Option<String> {
        let member = self.node(node)?;
        let worker =
            self.worker_ports(node).and_then(|ports| ports.address(member, ports.owner(partition), is_tls));
        Some(worker.as_deref().unwrap_or_else(|| member.address(is_tls)).replace(['[', ']'], ""))
    }
}
