//! Chooses which replicas move next: as many as each node's limit allows, spread evenly over the nodes.
//!
//! A move occupies two nodes, the sender and the receiver. If groups moved in order of id, one node might send to two
//! others while a third is idle, and the change would take as long as the busiest node. So the exchanges whose nodes
//! are least busy start first: every node receives one replica and sends one before any node does two of either. This
//! is greedy edge colouring of the graph of senders and receivers, as in open-shop scheduling without lookahead.

use ringfort_ordered::{OrderedMap, OrderedSet, sort};
use ringfort_ring::{NodeId, ReplicaSet};
use ringfort_wire::ClusterMap;
use ringfort_wire::map::{MapGroup, MapNode, MapReplica};
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// A candidate for the next change of a group's replicas.
#[derive(Debug)]
pub(super) struct Exchange {
    /// Nodes that get a replica.
    come: Vec<NodeId>,
    /// Nodes that lose their replica.
    go: Vec<NodeId>,
    /// The node that sends the group's state.
    from: NodeId,
}

/// An exchange that has been chosen to start.
#[derive(Debug)]
pub(super) struct StartedMove {
    /// Index of the group.
    pub(super) group: usize,
    /// The new replicas.
    pub(super) come: Vec<MapReplica>,
    /// Nodes that lose their replica.
    pub(super) go: Vec<NodeId>,
}

impl Exchange {
    /// Lists the possible next steps of a settled group. The list is empty if the group has reached its target.
    ///
    /// While there are replicas both to add and to remove, each step swaps one for one. The rest then happens in one
    /// step. A swap within one of the `zones` comes first, because another order could give a zone the majority for a while.
    pub(super) fn next(
        group: &MapGroup,
        target: &ReplicaSet,
        zones: &OrderedMap<NodeId, String>,
    ) -> Vec<Self> {
        let come = || target.replicas.iter().filter(|node| group.replica_on(node).is_none()).cloned();
        let placed = group.replicas.iter().map(|replica| &replica.node);
        let mut go: Vec<NodeId> = placed.filter(|node| !target.replicas.contains(node)).cloned().collect();
        let is_one_for_one = come().next().is_some() && !go.is_empty();
        let shares_zone = |a: &NodeId, b: &NodeId| zones.get(a) == zones.get(b);
        let has_successor = |node: &NodeId| come().any(|new| shares_zone(node, &new));
        if is_one_for_one {
            sort::by_key(&mut go, |node| !has_successor(node));
            go.truncate(1);
        }
        let exchange = |come| Self { come, go: go.clone(), from: group.wanted_leader().clone() };
        if is_one_for_one {
            let is_next = |node: &NodeId| shares_zone(&go[0], node) || !has_successor(&go[0]);
            return come().filter(is_next).map(|node| exchange(vec![node])).collect();
        }
        let rest = exchange(come().collect());
        if rest.come.is_empty() && rest.go.is_empty() { Vec::new() } else { vec![rest] }
    }

    /// Leaves out the nodes that cannot receive a replica yet, unless none can.
    pub(super) fn leave_out_absent(&mut self, room: &MoveCapacity) {
        if self.come.iter().any(|node| room.joined.contains(node)) {
            self.come.retain(|node| room.joined.contains(node));
        }
    }
}

/// Returns the node that sends the group's state to joining replicas, which is its leader.
///
/// An outgoing leader keeps leading until the new replicas vote. The map shows it only as the leader from before the
/// change.
pub(crate) fn seeder(group: &MapGroup) -> &NodeId {
    let led = group.before.as_ref().map(|before| &before.leader);
    match group.leaving.first().filter(|replica| Some(&replica.node) == led) {
        Some(leaving) => &leaving.node,
        None => group.wanted_leader(),
    }
}

/// Counts the transfers in flight on each node, to decide where new replicas may go now.
#[derive(Debug)]
pub(super) struct MoveCapacity {
    /// Nodes whose data folder is known. A node that has only been added to the members cannot receive replicas yet.
    joined: OrderedSet<NodeId>,
    /// Number of replicas that each node is receiving.
    receives: OrderedMap<NodeId, u16>,
    /// Number of groups whose state each node is sending.
    sends: OrderedMap<NodeId, u16>,
    /// Limit on the sum of both counts for one node.
    at_once: u16,
    /// The id of the next new replica.
    pub(super) next_replica: u64,
}

impl MoveCapacity {
    pub(super) fn of(map: &ClusterMap) -> Self {
        // A transfer to a node that is down would use up the sender's capacity until that node returns.
        let is_away = |node: &MapNode| node.is_down && map.rules().recovers_without_lost_nodes();
        let joined = map
            .nodes
            .iter()
            .filter(|node| node.store_id != 0 && !is_away(node))
            .map(|node| node.id.clone())
            .collect();
        let (at_once, next_replica) = (map.moving.at_once.max(1), map.next_replica);
        let (receives, sends) = (OrderedMap::new(), OrderedMap::new());
        let mut room = Self { joined, receives, sends, at_once, next_replica };
        for (_, group) in map.all_groups().filter(|(_, group)| !group.joining.is_empty()) {
            for replica in group.replicas.iter().filter(|replica| group.joining.contains(&replica.id)) {
                add(&mut room.receives, &replica.node);
            }
            add(&mut room.sends, seeder(group));
        }
        room
    }

    /// Whether `node` has joined and has capacity for another replica.
    pub(super) fn admits(&self, node: &NodeId) -> bool {
        self.joined.contains(node) && self.is_free(node)
    }

    fn is_free(&self, node: &NodeId) -> bool {
        count(&self.receives, node) + count(&self.sends, node) < self.at_once
    }

    /// Allocates a replica id on `node`, and counts the transfer against the node's limit.
    pub(super) fn new_replica(&mut self, node: NodeId) -> MapReplica {
        add(&mut self.receives, &node);
        self.next_replica += 1;
        MapReplica { node, id: self.next_replica - 1 }
    }

    /// Starts as many exchanges as capacity allows, at most one per group. Those with the least busy nodes go first,
    /// and ties go to the lower group.
    ///
    /// `exchanges` pairs each candidate with its group's index, in ascending order.
    pub(super) fn begin(&mut self, exchanges: Vec<(usize, Exchange)>) -> Vec<StartedMove> {
        let mut begun: OrderedMap<usize, StartedMove> = OrderedMap::new();
        let rank = |room: &Self, at: usize| Some(Reverse((room.load_of(&exchanges[at].1)?, at)));
        let mut waiting: BinaryHeap<_> = (0..exchanges.len()).filter_map(|at| rank(self, at)).collect();
        while let Some(first) = waiting.pop() {
            let Reverse((_, at)) = first;
            let (group, Exchange { come, go, from }) = &exchanges[at];
            if begun.contains_key(group) {
                continue;
            }
            let now = rank(self, at);
            if now != Some(first) {
                // The rank is stale, because a move that just started uses the same nodes. Requeue it if they still
                // have capacity.
                waiting.extend(now);
                continue;
            }
            if !come.is_empty() {
                add(&mut self.sends, from);
            }
            let come = come.iter().map(|node| self.new_replica(node.clone())).collect();
            begun.insert(*group, StartedMove { group: *group, come, go: go.clone() });
        }
        begun.into_values().collect()
    }

    /// Returns the load of an exchange's busiest node: the sender's outgoing transfers, or a receiver's incoming ones.
    /// `None` if one of the nodes is at its limit or has not joined yet.
    fn load_of(&self, Exchange { come, from, .. }: &Exchange) -> Option<u16> {
        if come.is_empty() {
            return Some(0);
        }
        let is_open = self.is_free(from) && come.iter().all(|node| self.admits(node));
        let receives = come.iter().map(|node| count(&self.receives, node));
        is_open.then(|| receives.fold(count(&self.sends, from), u16::max))
    }
}

fn count(of: &OrderedMap<NodeId, u16>, node: &NodeId) -> u16 {
    of.get(node).copied().unwrap_or(0)
}

fn add(to: &mut OrderedMap<NodeId, u16>, node: &NodeId) {
    *to.entry(node.clone()).or_default() += 1;
}
