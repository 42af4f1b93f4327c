//! The invariant of a recovery of the whole cluster.

use super::{CheckResult, require};
use ringfort_ring::NodeId;
use ringfort_wire::ClusterMap;
use ringfort_wire::map::succession::{is_stopped, replaces};
use std::collections::BTreeSet;

/// The first map of a successor shares no id, data folder or running group with the lost nodes.
///
/// # Errors
/// A lost node that returns could take part in the new cluster, or a group could go on with its old voters.
pub fn separate_successor(old: &ClusterMap, new: &ClusterMap, survivors: &BTreeSet<NodeId>) -> CheckResult {
    let holds = new.cluster_id != old.cluster_id
        && replaces(new, old)
        && new.nodes.iter().all(|node| node.store_id == 0 || survivors.contains(&node.id))
        && new.all_groups().zip(old.all_groups()).all(|((_, group), (_, before))| {
            (is_stopped(group) || group.incarnation > before.incarnation)
                && group.peers().all(|seat| survivors.contains(&seat.node))
        });
    require("a recovered cluster shares nothing with its lost nodes", holds, || {
        format!("epoch {} -> {}, with the survivors {survivors:?}", old.epoch, new.epoch)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::invariants::minted_once;
    use ringfort_cluster::meta::successor::first_map;
    use ringfort_cluster::samples::{five_nodes, node};

    #[test]
    fn the_successor_of_any_survivors_is_separate() {
        let old = five_nodes();
        for chosen in 1..32 {
            let survivors = (1..=5).filter(|n| chosen >> (n - 1) & 1 == 1).map(node).collect();
            let map = ClusterMap::from_json(&first_map(&old, &survivors, 2, 0).unwrap().to_json()).unwrap();
            separate_successor(&old, &map, &survivors).unwrap();
            minted_once(&old, &map).unwrap();
        }
    }
}
