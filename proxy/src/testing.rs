//! Cluster maps for tests.

#[path = "../../crates/session/src/testing.rs"]
mod maps;

pub(crate) use maps::map;
use ringfort_wire::{ClusterMap, settings};

/// The next map, with the weaker order. A connection then has commands in several lanes at once.
pub(crate) fn unordered(old: &ClusterMap) -> ClusterMap {
    let mut new = ClusterMap { epoch: old.epoch + 1, ..old.clone() };
    new.settings.insert(settings::PIPELINE_ORDER.to_owned(), "key".to_owned());
    new.settings.insert(settings::ATOMIC_MULTIKEY.to_owned(), "no".to_owned());
    new
}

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
