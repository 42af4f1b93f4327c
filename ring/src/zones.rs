//! The rule that a partition survives the loss of any one zone.

use crate::{NodeId, NodeSpec, ReplicaSet};
use ringfort_ordered::OrderedMap;

/// The most of a group's `replicas` that one zone may have, so that the others are a majority. `None` if the nodes that have
/// a weight allow no such placement, as with two zones or one replica.
pub fn zone_replicas_max(nodes: &[NodeSpec], replicas: usize) -> Option<usize> {
    let minority = replicas.saturating_sub(1) / 2;
    let mut sizes: OrderedMap<&str, usize> = OrderedMap::new();
    for node in nodes.iter().filter(|node| node.weight > 0) {
        *sizes.entry(&node.zone).or_default() += 1;
    }
    (sizes.into_values().map(|size| size.min(minority)).sum::<usize>() >= replicas).then_some(minority)
}

impl ReplicaSet {
    /// Whether the replicas that are not lost are a majority.
    pub fn survives(&self, is_lost: impl Fn(&NodeId) -> bool) -> bool {
        2 * self.replicas.iter().filter(|node| !is_lost(node)).count() > self.replicas.len()
    }
}
