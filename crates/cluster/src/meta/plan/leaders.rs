//! What the key `leaders` means for a plan.

use super::{Difference, ObservedCluster, Wanted};
use crate::meta::drain::deputize;
use crate::meta::leaders::Succession;
use crate::meta::partitions_named;
use ringfort_ring::{Placement, ReplicaSet};
use ringfort_wire::ClusterMap;
use ringfort_wire::map::LeaderPreference;

/// Returns `placement` with the leaders that `members` get under `preference`, once all moves are done and no node is drained.
pub(super) fn led(
    map: &ClusterMap,
    members: &Wanted,
    preference: &LeaderPreference,
    placement: &Placement,
) -> Placement {
    if preference.name.is_empty() {
        return placement.clone();
    }
    let mut map = members.settled(map, placement);
    map.change_leader_preference(|old| old.clone_from(preference));
    deputize(&mut map);
    let replicas =
        map.groups.iter().map(|group| ReplicaSet { leader: group.wanted_leader().clone(), ..group.placed() });
    Placement { partitions: replicas.collect() }
}

/// The change of the key, or the end of the exceptions that `ringfort transfer` has made.
pub(super) fn difference(now: &LeaderPreference, wanted: &LeaderPreference) -> Option<Difference> {
    let show = |of: &LeaderPreference| match Vec::from_iter(of.transferred.iter().copied()) {
        transferred if transferred.is_empty() => of.name.clone(),
        transferred => format!("{}, except {}", of.name, partitions_named(&transferred)),
    };
    let (from, to) = (show(now), show(wanted));
    (from != to).then_some(Difference { node: None, key: "leaders", from: Some(from), to: Some(to) })
}

/// Warns if one node is named, although the cluster has more nodes in order to share the work.
pub(super) fn warning(succession: &Succession, wanted: &Wanted) -> Option<String> {
    let (node, holders) = (succession.sole_leader()?, succession.entries.len());
    (!succession.is_by_zone && holders > usize::from(wanted.replicas)).then(|| {
        format!(
            "{node} leads all that it holds, so {holders} nodes serve little more than {} would; leaders = \"auto\" or a \
             zone shares the work",
            wanted.replicas
        )
    })
}

/// Warns of each node that is wanted as leader, and cannot lead now.
pub(super) fn absences(succession: &Succession, map: &ClusterMap, observed: &ObservedCluster) -> Vec<String> {
    let wanted = succession.entries.first().into_iter().flat_map(|(_, nodes)| nodes);
    let absence = |id| match (map.node(id), observed.nodes.get(id)) {
        (None, _) => Some(format!("another node leads until {id} has its replicas")),
        (Some(node), _) if node.is_drained => {
            Some(format!("{id} is drained: another node leads until `ringfort undrain {id}`"))
        }
        (_, Some(node)) if !node.is_up => {
            Some(format!("{id} does not answer: another node leads until it is back"))
        }
        _ => None,
    };
    wanted.filter_map(absence).collect()
}
