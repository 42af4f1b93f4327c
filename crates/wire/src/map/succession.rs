//! What the map records of a cluster that was recovered after its meta group had lost its majority.
//!
//! Such a cluster has a new id, and is the *successor* of the cluster that the lost nodes still belong to. All of this
//! needs level 8.

use super::{ClusterMap, MapGroup};
use serde::{Deserialize, Serialize};

/// Maximum number of earlier ids that a cluster remembers. The oldest is forgotten first.
const FORMER_IDS_MAX: usize = 64;

/// An id that the cluster had before a recovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FormerId(#[serde(with = "super::hex")] u128);

/// Gives the cluster a new id, and remembers the present one.
pub fn change_cluster_id(map: &mut ClusterMap, cluster_id: u128) {
    let present = core::mem::replace(&mut map.cluster_id, cluster_id);
    let former = &mut map.state_mut().former_ids;
    former.drain(..former.len().saturating_sub(FORMER_IDS_MAX - 1));
    former.push(FormerId(present));
}

/// Whether `map` belongs to a cluster that was recovered from the cluster of `earlier`. It has fewer partitions if
/// no survivor had seen the last split.
pub fn succeeds(map: &ClusterMap, earlier: &ClusterMap) -> bool {
    map.state().former_ids.contains(&FormerId(earlier.cluster_id))
}

/// Whether a process that has the map `known` may take `map` in its place.
pub fn replaces(map: &ClusterMap, known: &ClusterMap) -> bool {
    let is_same_cluster = map.cluster_id == known.cluster_id;
    map.epoch > known.epoch && map.descends_from(known) && (is_same_cluster || succeeds(map, known))
}

/// Makes every replica of the group quarantine itself, even one that has a leader, until the group restarts.
pub fn stop(group: &mut MapGroup) {
    group.is_stopped = true;
}

/// Whether the group was [stopped](stop), and has not restarted yet.
pub fn is_stopped(group: &MapGroup) -> bool {
    group.is_stopped
}
