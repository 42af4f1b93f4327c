//! Finds the leader of a group in the nodes' replies.
//!
//! A firewall or a certificate may hide a leader from this process while it serves everybody else. The nodes that answer
//! are then believed.

use ringfort_cluster::node_report::{NodeReport, ReplicaReport, Role};
use std::sync::LazyLock;

use ringfort_ring::{NodeId, PartitionId};

/// The most entries by which a replica that is in sync may be behind, as a leader judges it.
const LAG_MAX: u64 = 256;

/// Stands in for a partition of which no replica answers.
static UNKNOWN: LazyLock<ReplicaReport> = LazyLock::new(ReplicaReport::default);

pub(super) struct Leader<'a> {
    pub(super) node: &'a NodeId,
    /// The leader's replica or, if it does not answer, its most advanced follower.
    pub(super) group: &'a ReplicaReport,
    /// The leader, and the nodes that answer and have its log. A silent follower is left out even if its leader has not
    /// noticed yet.
    pub(super) in_sync: Vec<&'a NodeId>,
}

impl<'a> Leader<'a> {
    /// Finds the leader of `partition`, or of the meta group for `None`. Among several, the highest term wins, since the
    /// others have been deposed.
    pub(super) fn of(partition: Option<PartitionId>, up: &[&'a NodeReport]) -> Option<Self> {
        let answers = |node: &NodeId| up.iter().any(|answer| answer.id == *node);
        let all = up.iter().flat_map(|answer| answer.groups.iter().map(|group| (&answer.id, group)));
        let replicas: Vec<_> = all.filter(|(_, group)| group.partition == partition).collect();
        let newest_term = replicas.iter().map(|(_, group)| group.term).max();
        let followers = replicas.iter().filter(|(_, group)| {
            // Only a voter that has replayed its log campaigns, and so forgets a leader that has died.
            let notices_silence = group.voters.contains(&group.replica) && !group.is_replaying;
            let follows_hidden = group.leader.as_ref().is_some_and(|leader| !answers(leader));
            notices_silence && follows_hidden && Some(group.term) == newest_term
        });
        if let Some(&(_, group)) = followers.clone().max_by_key(|(_, group)| group.commit) {
            let node = group.leader.as_ref()?;
            let close = followers.filter(|(_, other)| group.commit - other.commit <= LAG_MAX);
            return Some(Self { node, group, in_sync: close.map(|(id, _)| *id).chain([node]).collect() });
        }
        let leading = replicas.iter().filter(|(_, group)| group.role == Role::Leader);
        if let Some(&(node, group)) = leading.max_by_key(|(_, group)| group.term) {
            let close = group.followers.iter().filter(|follower| follower.in_sync && answers(&follower.node));
            return Some(Self { node, group, in_sync: close.map(|it| &it.node).chain([node]).collect() });
        }
        let partition = usize::from(partition.filter(|_| replicas.is_empty())?.0);
        let mut announced = up.iter().filter_map(|answer| answer.announced_leaders.get(partition)?.as_ref());
        announced.find(|node| !answers(node)).map(|node| Self { node, group: &UNKNOWN, in_sync: vec![node] })
    }

    /// Returns by how many entries the replica on `node` is behind, or `None` if that is not known.
    pub(super) fn lag_of(&self, node: &NodeId) -> Option<u64> {
        if self.node == node {
            return Some(0);
        }
        self.group.followers.iter().find(|follower| follower.node == *node).map(|follower| follower.behind)
    }
}

pub(super) fn is_in_sync(node: &NodeId, leader: Option<&Leader<'_>>) -> bool {
    leader.is_some_and(|leader| leader.in_sync.contains(&node))
}
