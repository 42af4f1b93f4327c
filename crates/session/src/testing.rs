//! Cluster maps for the tests of this crate and of the proxy.

use ringfort_ring::{NodeId, PartitionCount};
use ringfort_wire::ClusterMap;
use ringfort_wire::map::{MapGroup, MapNode, MapReplica};

/// Nodes n1 to n`nodes`, each partition on three of them (or all), the preferred leaders taking turns.
pub(crate) fn map(nodes: u16, partitions: u16) -> ClusterMap {
    let id = |i: u16| NodeId(format!("n{}", i % nodes + 1));
    let group = |p: u16| {
        let mut assigned: Vec<_> =
            (0..nodes.min(3)).map(|i| MapReplica { node: id(p + i), id: u64::from(p * 8 + i + 1) }).collect();
        assigned.sort_by(|a, b| a.node.cmp(&b.node));
        MapGroup::new(assigned, id(p))
    };
    ClusterMap {
        cluster_id: 7,
        name: "test".to_owned(),
        epoch: 1,
        partitions: PartitionCount::new(partitions).expect("a test asks for a valid count"),
        replicas: nodes.min(3),
        fsync: false,
        nodes: (0..nodes)
            .map(|i| MapNode {
                id: id(i),
                client: format!("127.0.0.1:{}", 7001 + i),
                tls_client: None,
                peer: format!("127.0.0.1:{}", 7101 + i),
                weight: 1,
                zone: String::new(),
                store_id: u128::from(i) + 1,
                is_leaving: false,
                is_drained: false,
                is_down: false,
                memory: 0,
                machine: None,
            })
            .collect(),
        meta: group(0),
        groups: (0..partitions).map(group).collect(),
        next_replica: 10_000,
        feature_level: ringfort_resp::level::OLDEST_SERVED,
        // The weaker order keeps commands apart, so that a test sees each one. Tests of the default order clear the settings.
        settings: [("atomic-multikey", "no"), ("pipeline-order", "key")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        moving: Default::default(),
        former_nodes: Default::default(),
        planned_epoch: 1,
        change: None,
    }
}
