//! Cluster maps for tests.

#[path = "../../crates/session/src/testing.rs"]
mod maps;

pub(crate) use maps::map;
use ringfort_wire::ClusterMap;

/// The map after all partitions of `old` were divided by `factor`.
pub(crate) fn split(old: &ClusterMap, factor: u16) -> ClusterMap {
    let children = map(old.nodes.len() as u16, old.partitions.get() * factor);
    let mut new = ClusterMap {
        epoch: old.epoch + 1,
        partitions: children.partitions,
        groups: children.groups,
        ..old.clone()
    };
    new.split_state_mut().former_counts.push(old.partitions);
    new.split_state_mut().announced = None;
    new
}
