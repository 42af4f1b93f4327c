//! The nodes as they are announced to clients. A worker with its own port appears as a node of its own.

use crate::Host;
use ringfort_ring::{NodeId, PartitionId};
use ringfort_wire::ClusterMap;
use ringfort_wire::map::MapNode;
use std::borrow::Cow;

/// The cluster as it is shown to one client.
pub(super) struct Announced<'a> {
    /// The cluster map, with each node that has worker ports replaced by its workers.
    pub(super) map: Cow<'a, ClusterMap>,
    /// The known leader of each partition.
    leaders: Vec<Option<NodeId>>,
    /// The peer addresses of the nodes that have failed. A node's workers share its address.
    failed: Vec<&'a str>,
    /// The node or worker whose port the client connected to.
    me: Option<NodeId>,
    /// The node that the client connected to, if `map` lists its workers instead of it.
    pub(super) whole: Option<&'a MapNode>,
}

impl<'a> Announced<'a> {
    pub(super) fn new(real: &'a ClusterMap, host: &dyn Host, is_tls: bool) -> Self {
        let ports_of =
            |node: &NodeId| real.worker_ports(node).filter(|ports| ports.port(0, is_tls).is_some());
        let owner = |node: &NodeId, partition| match ports_of(node) {
            Some(ports) => worker_id(node, ports.owner(partition)),
            None => node.clone(),
        };
        let mut map = Cow::Borrowed(real);
        if real.nodes.iter().any(|node| ports_of(&node.id).is_some()) {
            let map = map.to_mut();
            for node in core::mem::take(&mut map.nodes) {
                let Some(ports) = ports_of(&node.id) else {
                    map.nodes.push(node);
                    continue;
                };
                map.nodes.extend((0..ports.workers).filter_map(|worker| {
                    Some(MapNode {
                        id: worker_id(&node.id, worker),
                        client: ports.address(&node, worker, false)?,
                        tls_client: ports.address(&node, worker, true),
                        ..node.clone()
                    })
                }));
            }
            for (partition, group) in real.partitions.iter().zip(&mut map.groups) {
                let group = &mut **group;
                let placed =
                    group.replicas.iter_mut().chain(&mut group.leaving).map(|replica| &mut replica.node);
                for node in placed.chain([&mut group.leader]).chain(&mut group.deputy) {
                    *node = owner(node, partition);
                }
            }
        }
        // Clients compute slots themselves, so an unsharded cluster shows its one partition in place of each other.
        let only = real.implied_tags().shared_slot().map(|slot| real.partitions.of(slot));
        if let Some(group) = only.and_then(|only| map.groups.get(usize::from(only.0))).cloned() {
            map.to_mut().groups.fill(group);
        }
        let shown = real.partitions.iter().map(|partition| only.unwrap_or(partition));
        let my_worker = host.my_node().and_then(|node| {
            let ports = ports_of(node)?;
            let worker = host.facts().tcp_port.checked_sub(ports.first)?;
            (worker < ports.workers).then(|| worker_id(node, worker))
        });
        let me = my_worker.or_else(|| host.my_node().cloned());
        let mut failed = host.failed_nodes();
        // A node that still leads is only cut off from this one.
        failed.retain(|node| real.partitions.iter().all(|p| host.leader_of(p) != Some(node)));
        Self {
            failed: failed.iter().filter_map(|id| Some(real.node(id)?.peer.as_str())).collect(),
            leaders: shown.map(|p| Some(owner(host.leader_of(p)?, p))).collect(),
            whole: me.as_ref().filter(|me| map.node(me).is_none()).and_then(|me| real.node(me)),
            me,
            map,
        }
    }

    /// Builds a proxy's view: one node at `address` that has all partitions. Proxies behind the same address appear as
    /// the same node.
    pub(super) fn of_proxy(
        real: &ClusterMap,
        address: String,
        is_tls: bool,
        is_led: impl Fn(PartitionId) -> bool,
    ) -> Self {
        let id = NodeId(format!("proxy/{address}"));
        let (client, tls_client) = if is_tls { (String::new(), Some(address)) } else { (address, None) };
        let mut map = real.clone();
        map.nodes.truncate(1);
        if let Some(node) = map.nodes.first_mut() {
            *node = MapNode { id: id.clone(), client, tls_client, peer: String::new(), ..node.clone() };
        }
        let leaders = real.partitions.iter().map(|p| is_led(p).then(|| id.clone())).collect();
        Self { map: Cow::Owned(map), leaders, failed: Vec::new(), me: Some(id), whole: None }
    }

    /// Like [`Host::leader_of`], but may return a worker's id.
    pub(super) fn leader_of(&self, partition: PartitionId) -> Option<&NodeId> {
        self.leaders.get(usize::from(partition.0))?.as_ref()
    }

    /// Whether a node, or the node of a worker, cannot be reached.
    pub(super) fn has_failed(&self, node: &MapNode) -> bool {
        self.failed.contains(&node.peer.as_str())
    }

    /// Like [`Host::my_node`], but may return a worker's or a proxy's id.
    pub(super) fn my_node(&self) -> Option<&NodeId> {
        self.me.as_ref()
    }

    /// Returns the first worker of a node that is announced as its workers.
    pub(super) fn first_worker(&self, node: &MapNode) -> Option<&MapNode> {
        self.map.node(&worker_id(&node.id, 0))
    }
}

/// Builds a worker's id. It cannot collide with a node's id, which never contains a slash.
fn worker_id(node: &NodeId, worker: u16) -> NodeId {
    NodeId(format!("{node}/{worker}"))
}
