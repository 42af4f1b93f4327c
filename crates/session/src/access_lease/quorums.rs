//! The sets of nodes that may vouch for a map together.
//!
//! The majority of any Raft group is a quorum, so a partition that can serve needs no node beyond its own. But one node
//! alone is none, unless it is the whole meta group: if it were cut off, no change could be answered.

use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::NodeId;
use ringfort_wire::ClusterMap;
use ringfort_wire::map::{MapGroup, MapReplica};

/// The voters of a group, as indices of the nodes.
type Voters = OrderedSet<usize>;

/// The quorums of one map.
#[derive(Debug, Default)]
pub(super) struct Quorums {
    nodes: Vec<NodeId>,
    meta: OrderedSet<Voters>,
    partitions: OrderedSet<Voters>,
}

impl Quorums {
    pub(super) fn of(map: &ClusterMap) -> Self {
        Self::of_groups(map, &map.groups)
    }

    /// Only the quorums of the meta group and of `groups`.
    pub(super) fn of_groups(map: &ClusterMap, groups: &[MapGroup]) -> Self {
        let members = map.nodes.iter().map(|node| &node.id);
        let members =
            members.filter(|node| !groups.is_empty() || map.meta.peers().any(|peer| peer.node == **node));
        let (nodes, indices) = (members.clone().cloned().collect(), members.zip(0..).collect());
        // Under node leases no partition serves without the meta group anyway.
        let partitions = groups.iter().filter(|_| !map.empties_lost_partitions());
        let partitions = partitions.flat_map(|group| voters(group, &indices)).collect();
        Self { meta: voters(&map.meta, &indices).into(), partitions, nodes }
    }

    /// The latest time that all nodes of some quorum reach.
    pub(super) fn latest(&self, time_of: impl Fn(&NodeId) -> u64) -> u64 {
        let times: Vec<_> = self.nodes.iter().map(time_of).collect();
        let improve = |best: u64, voters: &Voters| {
            let (majority, times) = (voters.len() / 2 + 1, voters.iter().map(|node| times[*node]));
            let is_better = majority <= times.clone().filter(|time| best < *time).count();
            if is_better { reached_by(majority, times.collect()) } else { best }
        };
        let of_any = |groups: &OrderedSet<Voters>| groups.iter().fold(0, improve);
        of_any(&self.meta).max(of_any(&self.partitions).min(reached_by(2, times.clone())))
    }

    /// Whether the nodes that `is_member` accepts include a quorum.
    pub(super) fn is_any_among(&self, is_member: impl Fn(&NodeId) -> bool) -> bool {
        self.latest(|node| is_member(node).into()) > 0
    }

    /// Whether `node` is the only voter of some partition.
    pub(super) fn has_only_copy(&self, node: &NodeId) -> bool {
        self.partitions.iter().any(|voters| voters.iter().map(|n| &self.nodes[*n]).eq([node]))
    }
}

/// The voters of a group before and after its current change. The map does not show how far that has got.
fn voters(group: &MapGroup, indices: &OrderedMap<&NodeId, usize>) -> [Voters; 2] {
    let index = |replica: &MapReplica| indices.get(&replica.node).copied();
    let before = group.peers().filter(|replica| !group.joining.contains(&replica.id));
    [before.filter_map(index).collect(), group.replicas.iter().filter_map(index).collect()]
}

/// The latest time that `count` of the `times` reach; 0 if there are fewer.
fn reached_by(count: usize, mut times: Vec<u64>) -> u64 {
    times.sort_unstable();
    times.len().checked_sub(count).map_or(0, |index| times[index])
}
