//! Says what the loss of a zone would stop. Plans, `status`, the events and the metrics all use this verdict.

use super::partitions_named;
use ringfort_ordered::sort;
use ringfort_ring::{NodeId, NodeSpec, ReplicaSet};
use serde::Serialize;

/// Ends each sentence on a zone.
pub const ZONE_LOST: &str = "if that zone is lost";

/// What stops without one zone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ZoneLoss {
    /// The zone.
    pub zone: String,
    /// The partitions that have no majority without it.
    pub stopped: Vec<u16>,
    /// Whether the meta group has none.
    pub stops_meta_group: bool,
}

/// The loss of each zone, whether it stops anything or not. A cluster with one zone has no zones to lose.
pub fn losses(nodes: &[NodeSpec], partitions: &[ReplicaSet], meta: Option<&ReplicaSet>) -> Vec<ZoneLoss> {
    let zones = sort::groups(nodes.iter().map(|node| (&*node.zone, &node.id)));
    let loss = |(zone, members): &(&str, Vec<&NodeId>)| {
        let stops = |replicas: &ReplicaSet| !replicas.survives(|node| members.contains(&node));
        let stopped =
            (0..).zip(partitions).filter(|(_, replicas)| stops(replicas)).map(|(id, _)| id).collect();
        ZoneLoss { zone: (*zone).to_owned(), stopped, stops_meta_group: meta.is_some_and(stops) }
    };
    zones.iter().filter(|_| zones.len() > 1).map(loss).collect()
}

/// The losses that stop something. With one copy the loss of any node does, and the operator has chosen that.
pub fn dangers(nodes: &[NodeSpec], partitions: &[ReplicaSet], meta: Option<&ReplicaSet>) -> Vec<ZoneLoss> {
    let has_copies = partitions.iter().any(|replica_set| replica_set.replicas.len() > 1);
    let mut losses = losses(nodes, partitions, meta);
    losses.retain(|loss| has_copies && (loss.stops_meta_group || !loss.stopped.is_empty()));
    losses
}

/// The [`dangers`] of the present replicas in a map.
pub fn dangers_of(map: &ringfort_wire::ClusterMap) -> Vec<ZoneLoss> {
    let spec = |node: &ringfort_wire::map::MapNode| NodeSpec {
        id: node.id.clone(),
        weight: node.weight,
        zone: node.zone.clone(),
    };
    dangers(&Vec::from_iter(map.nodes.iter().map(spec)), &map.placed().partitions, Some(&map.meta.placed()))
}

impl ZoneLoss {
    /// Describes a loss that stops something.
    pub fn sentence(&self) -> String {
        let what = match self.stopped.len() {
            0 => "the meta group, which stops".to_owned(),
            1 => format!("{}, which stops", partitions_named(&self.stopped)),
            count => format!("{count} partitions, which stop"),
        };
        format!("zone '{}' has a majority of {what} {ZONE_LOST}", self.zone)
    }
}
