//! Decides whether a node may run on its data folder, and when one that has gone back may start
//! (`docs/internals/folders.md`).
//!
//! A folder that was put back from a copy has forgotten votes and acknowledgements. Its replicas of partitions are
//! [quarantined](crate::meta::recover), which makes them harmless. The meta group has no quarantine, so the node starts only
//! when its vote there cannot elect a leader that lacks an entry which some folder still has:
//!
//! - If the other voters are a majority, they first commit an entry without it. Every majority then includes one of them.
//! - Otherwise all members must be there, and only those start that complete a bare majority, the newest logs first. Every
//!   vote is then needed, so the newest log wins. The rest start by the first rule.

use ringfort_ordered::{OrderedMap, OrderedSet, sort};
use ringfort_ring::NodeId;
use ringfort_wire::ClusterMap;
use ringfort_wire::map::MapGroup;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// How far a data folder has got. No crash takes back what a node has reported of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// Grows with each start of the node; 0 if the folder has recorded none.
    pub run: u64,
    /// Grows when the logs are divided among another number of workers, whose writes count from 1 again.
    pub generation: u32,
    /// The number of the last write in each worker's log.
    pub writes: Vec<u64>,
}

impl Progress {
    /// Whether a folder in this state lacks something that it had in the state `seen`.
    pub fn is_behind(&self, seen: &Self) -> bool {
        let (own, other) = ((self.run, self.generation), (seen.run, seen.generation));
        own < other || own == other && self.writes.iter().zip(&seen.writes).any(|(own, seen)| own < seen)
    }
}

/// What a member knows about its own data folder.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FolderState {
    /// The node has yet to hear what the others remember of it.
    #[default]
    Unchecked,
    /// Nothing shows that the folder has gone back, or its replicas have been quarantined since.
    Current,
    /// The folder has gone back, and the node waits.
    Behind {
        /// The term and index of the last entry in its log of the meta group.
        meta_end: (u64, u64),
    },
    /// The node runs on another folder than the one that the map lists, and so has none of its replicas.
    Lost,
}

/// What a node does whose folder has gone back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RepairStep {
    /// Ask again later. These nodes may have newer data, or must start first.
    Wait(OrderedSet<NodeId>),
    /// Start once the meta group has committed an entry without this node, with the map that follows from it.
    StartAfterCommit,
    /// Start with the newest map that any member has.
    Start,
}

/// The members' folders, as a node sees them that has just asked. It includes itself, and leaves out those that are silent.
#[derive(Debug, Clone, Copy)]
pub struct Survey<'a> {
    /// The newest map among the answers.
    pub map: &'a ClusterMap,
    /// The state of each member that has answered.
    pub states: &'a OrderedMap<NodeId, FolderState>,
}

impl<'a> Survey<'a> {
    /// Decides the next step of `node`, whose folder has gone back.
    pub fn next_step(&self, node: &NodeId) -> RepairStep {
        let has_meta_majority = self.has_current_majority(&self.map.meta);
        // A group that has lost its majority must not restart while a silent node may have more of it.
        let is_at_risk = |group: &&MapGroup| {
            !has_meta_majority
                || group.nodes().contains(node)
                    && !self.has_current_majority(group)
                    && group.loss_accepted_ms.is_none()
        };
        let needed = self.groups().filter(is_at_risk).flat_map(|group| group.nodes());
        let absent: OrderedSet<_> =
            needed.filter(|node| self.state(node) == FolderState::Unchecked).cloned().collect();
        if !absent.is_empty() {
            return RepairStep::Wait(absent);
        }
        if has_meta_majority {
            return RepairStep::StartAfterCommit;
        }
        let voters = voters(&self.map.meta);
        let missing = voters.len() / 2 + 1 - self.count_current(&voters);
        let meta_end = |node: &'a NodeId| match self.state(node) {
            FolderState::Behind { meta_end } => Some((Reverse(meta_end), node)),
            _ => None,
        };
        let newest_first = sort::distinct(voters.into_iter().filter_map(meta_end));
        let first: OrderedSet<_> =
            newest_first.into_iter().take(missing).map(|(_, node)| node.clone()).collect();
        // With too few folders left for any majority, the nodes must run for `ringfort recover`.
        if first.contains(node) || first.len() < missing {
            RepairStep::Start
        } else {
            RepairStep::Wait(first)
        }
    }

    /// Whether each group of `node` has a majority of current folders, which then has all acknowledged writes.
    pub fn others_have_all_of(&self, node: &NodeId) -> bool {
        self.groups()
            .filter(|group| group.nodes().contains(node))
            .all(|group| self.has_current_majority(group))
    }

    fn groups(&self) -> impl Iterator<Item = &'a MapGroup> {
        self.map.all_groups().map(|(_, group)| group)
    }

    fn has_current_majority(&self, group: &MapGroup) -> bool {
        let voters = voters(group);
        self.count_current(&voters) * 2 > voters.len()
    }

    fn count_current(&self, nodes: &OrderedSet<&NodeId>) -> usize {
        nodes.iter().filter(|node| self.state(node) == FolderState::Current).count()
    }

    fn state(&self, node: &NodeId) -> FolderState {
        self.states.get(node).copied().unwrap_or_default()
    }
}

/// The nodes whose replicas vote, as far as the map knows.
fn voters(group: &MapGroup) -> OrderedSet<&NodeId> {
    let voters = group.peers().filter(|replica| !group.joining.contains(&replica.id));
    let voters: OrderedSet<_> = voters.map(|replica| &replica.node).collect();
    if voters.is_empty() { group.nodes() } else { voters }
}

/// Whether a config file with these peer addresses has one in common with the `map` in a data folder.
///
/// If not, the whole cluster has moved, or the folder is a copy or another cluster's, and only the operator knows which.
/// Addresses count as they are written: a name may stand for another IP address after each restart of a pod.
pub fn shares_an_address(map: &ClusterMap, mut configured: impl Iterator<Item = String>) -> bool {
    configured.any(|address| map.nodes.iter().any(|member| member.peer == address))
}

#[cfg(test)]
mod tests;
