//! Assigns partitions to nodes at the least cost, as a minimum-cost flow solved by shortest augmenting paths.
//!
//! A *role* is one node's place in one partition: a replica, or the leadership.
//!
//! ```text
//! source --R--> partition --(zone: k roles cost 0+1+..+k-1)--> zone of the partition --1, role cost--> node --load cost--> sink
//! ```
//! Each unit of flow is one role. All costs are convex, so adding roles one at a time, each along the cheapest path of
//! the residual network, yields the cheapest assignment overall (successive shortest paths: Ahuja, Magnanti, Orlin,
//! "Network Flows", 1993, sections 9.7 and 14.5). The search starts from the empty assignment, whose residual network
//! has no negative cost. Later, edges may be negative but cycles never are, so Bellman-Ford applies.
//!
//! Unlike in the textbook, the network is contracted onto the nodes. For each pair (a, b), only the cheapest partition
//! in which b can take over a's role matters ([`Solver::handover`]). A path is then a chain of nodes, and finding one
//! costs O(nodes^2) instead of O(partitions x nodes). [`Cost::hops`] breaks ties in favour of the shorter chain. A
//! chain that would use one partition's roles twice in a conflicting way is never chosen, because a shorter one always
//! costs no more.

use std::ops::{Add, Sub};

/// The cost of an assignment. Costs compare lexicographically: an earlier field outweighs all later ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    /// Number of roles beyond [`Problem::zone_replicas_max`] in a zone of their partition.
    over_limit: i32,
    /// Penalty for roles above a node's rounded-up share. The k-th role above the rounded-down share costs k.
    above: i32,
    /// Number of *extra* roles: those that round a node's fractional share up.
    extra: i32,
    /// Number of pairs of a partition's roles that are in the same zone.
    zone_pairs: i32,
    /// Number of roles that their node did not hold before.
    moved: i32,
    /// Sum of the remainder ranks of the nodes with an extra role. It is lowest if the largest remainders get them.
    remainder: i32,
    /// Sum of the nodes' ranks in their partitions' orders of preference.
    rank: i32,
    /// Length of a chain of hand-overs. Only paths have this cost.
    hops: i32,
}

impl Add for Cost {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            over_limit: self.over_limit + other.over_limit,
            above: self.above + other.above,
            extra: self.extra + other.extra,
            zone_pairs: self.zone_pairs + other.zone_pairs,
            moved: self.moved + other.moved,
            remainder: self.remainder + other.remainder,
            rank: self.rank + other.rank,
            hops: self.hops + other.hops,
        }
    }
}

impl Sub for Cost {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self {
            over_limit: self.over_limit - other.over_limit,
            above: self.above - other.above,
            extra: self.extra - other.extra,
            zone_pairs: self.zone_pairs - other.zone_pairs,
            moved: self.moved - other.moved,
            remainder: self.remainder - other.remainder,
            rank: self.rank - other.rank,
            hops: self.hops - other.hops,
        }
    }
}

const HOP: Cost =
    Cost { over_limit: 0, above: 0, extra: 0, zone_pairs: 0, moved: 0, remainder: 0, rank: 0, hops: 1 };

/// How many roles a node should hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Share {
    /// The node's exact share, rounded down.
    pub(crate) floor: usize,
    /// The rank of the share's fractional part among all nodes, where 0 is the largest. `None` if the share is a whole
    /// number.
    pub(crate) extra: Option<usize>,
}

/// One role that a node could have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Candidate {
    /// Whether the node holds this role now.
    pub(crate) held: bool,
    /// The node's rank in the partition's order of preference, where 0 is the most preferred.
    pub(crate) rank: usize,
}

/// An assignment problem. Nodes and partitions are identified by index.
#[derive(Debug)]
pub(crate) struct Problem {
    /// Number of roles per partition. Every partition has at least this many candidates.
    pub(crate) roles_each: usize,
    /// Zone of each node.
    pub(crate) zones: Vec<usize>,
    /// The most roles of one partition that a zone should have.
    pub(crate) zone_replicas_max: usize,
    /// Share of each node.
    pub(crate) shares: Vec<Share>,
    /// Indexed by `[partition][node]`. `None` if the node may not have a role in that partition.
    pub(crate) candidates: Vec<Vec<Option<Candidate>>>,
}

impl Problem {
    /// Returns the nodes assigned to each partition, in ascending order.
    ///
    /// The goals, by priority: no zone has too many roles of a partition; every node is between the floor and the ceiling of
    /// its share; the fewest pairs of a partition's roles share a zone; the fewest roles move; extra roles go to the largest
    /// remainders; the ranks are best. The result is deterministic. Takes O(partitions x roles x nodes^2) in practice.
    pub(crate) fn solve(&self) -> Vec<Vec<usize>> {
        let mut solver = Solver::new(self);
        for partition in 0..self.candidates.len() {
            for _ in 0..self.roles_each {
                solver.add_role(partition);
            }
        }
        solver.assignment()
    }
}

/// The cost and the partition of the cheapest hand-over of a role between two nodes, or `None` if none is possible.
type Handover = Option<(Cost, usize)>;

/// One link of a chain: a node gets a role of `partition` from the node `from`, or a new role if `from` is `None`.
#[derive(Debug, Clone, Copy)]
struct Step {
    from: Option<usize>,
    partition: usize,
}

/// The partial assignment while roles are being added.
///
/// # Invariants
/// `zone_roles` and `loads` agree with `taken`, and `handovers[a][b]` is the minimum of `handover(p, a, b)` over all p.
struct Solver<'a> {
    problem: &'a Problem,
    nodes: usize,
    /// Whether a node has a role in a partition, indexed by `[node][partition]`.
    taken: Vec<Vec<bool>>,
    /// Number of roles, indexed by `[partition][zone]`.
    zone_roles: Vec<Vec<i32>>,
    /// Number of roles of each node.
    loads: Vec<usize>,
    /// `handovers[a][b]` is the cheapest way for node b to take over one of a's roles.
    handovers: Vec<Vec<Handover>>,
}

impl<'a> Solver<'a> {
    fn new(problem: &'a Problem) -> Self {
        let (nodes, partitions) = (problem.zones.len(), problem.candidates.len());
        let zones = problem.zones.iter().max().map_or(0, |zone| zone + 1);
        Self {
            problem,
            nodes,
            taken: vec![vec![false; partitions]; nodes],
            zone_roles: vec![vec![0; zones]; partitions],
            loads: vec![0; nodes],
            handovers: vec![vec![None; nodes]; nodes],
        }
    }

    /// Gives `partition` one more role, along the cheapest chain of hand-overs.
    fn add_role(&mut self, partition: usize) {
        let chain = self.cheapest_chain(partition);
        let Some(last) = chain.last() else { return };
        // Every other node of the chain gains one role and loses one.
        self.loads[last.0] += 1;
        for (node, step) in &chain {
            if let Some(from) = step.from {
                self.set(step.partition, from, false);
            }
            self.set(step.partition, *node, true);
        }
        self.refresh(&chain);
    }

    /// Returns the nodes of the cheapest chain, each with the step that leads to it. The last node gains a role. Empty
    /// if the partition has no candidate left.
    fn cheapest_chain(&self, partition: usize) -> Vec<(usize, Step)> {
        let mut best: Vec<Option<(Cost, Step)>> = vec![None; self.nodes];
        let mut queue = Vec::new();
        for (node, slot) in best.iter_mut().enumerate() {
            if let Some(cost) = self.entry(partition, node) {
                *slot = Some((cost + HOP, Step { from: None, partition }));
                queue.push(node);
            }
        }
        // Bellman-Ford: each round extends the chains by one hop. No cycle is negative, so one round per node is
        // enough.
        for _ in 0..self.nodes {
            let mut improved = vec![false; self.nodes];
            for from in std::mem::take(&mut queue) {
                let Some((so_far, _)) = best[from] else { continue };
                for (to, handover) in self.handovers[from].iter().enumerate() {
                    let Some((cost, partition)) = *handover else { continue };
                    let total = so_far + cost + HOP;
                    if best[to].is_none_or(|(known, _)| total < known) {
                        best[to] = Some((total, Step { from: Some(from), partition }));
                        improved[to] = true;
                    }
                }
            }
            queue.extend((0..self.nodes).filter(|node| improved[*node]));
            if queue.is_empty() {
                break;
            }
        }
        // End the chain where its cost plus the cost of the added load is lowest, and follow it back to its start.
        let end = (0..self.nodes)
            .filter_map(|node| best[node].map(|(cost, _)| (cost + self.next_role(node), node)))
            .min()
            .map(|(_, node)| node);
        let mut chain = Vec::new();
        let mut next = end;
        while let Some((node, (_, step))) = next.and_then(|node| Some((node, best[node]?))) {
            assert!(
                chain.len() < self.nodes,
                "a chain visits no node twice: some cycle of hand-overs is negative"
            );
            chain.push((node, step));
            next = step.from;
        }
        chain.reverse();
        chain
    }

    /// Returns the load cost of one more role on `node`, in any partition.
    fn next_role(&self, node: usize) -> Cost {
        let Share { floor, extra } = self.problem.shares[node];
        let load = self.loads[node];
        match extra {
            _ if load < floor => Cost::default(),
            Some(order) if load == floor => Cost { extra: 1, remainder: to_cost(order), ..Cost::default() },
            _ => Cost { above: to_cost(load - floor) + 1, ..Cost::default() },
        }
    }

    /// Returns the cost of a new role of `partition` on `node`, excluding the load cost. `None` if the node is not a
    /// candidate or already has a role there.
    fn entry(&self, partition: usize, node: usize) -> Option<Cost> {
        let candidate = self.problem.candidates[partition][node]?;
        if self.taken[node][partition] {
            return None;
        }
        Some(role(candidate) + self.beside(self.zone_roles[partition][self.problem.zones[node]]))
    }

    /// Returns the cost of a role in a zone that has `others` of the same partition.
    fn beside(&self, others: i32) -> Cost {
        let over_limit = i32::from(others >= to_cost(self.problem.zone_replicas_max));
        Cost { over_limit, zone_pairs: others, ..Cost::default() }
    }

    /// Returns the cost of moving the role in `partition` from node `from` to node `to`, or `None` if that is
    /// impossible.
    fn handover(&self, partition: usize, from: usize, to: usize) -> Option<Cost> {
        if !self.taken[from][partition] {
            return None;
        }
        let gain = self.entry(partition, to)?;
        let (old_zone, new_zone) = (self.problem.zones[from], self.problem.zones[to]);
        let others = self.zone_roles[partition][old_zone] - i32::from(old_zone != new_zone);
        let loss = self.problem.candidates[partition][from].map(role).unwrap_or_default();
        // Within one zone, this takes back what `entry` has added for the zone.
        Some(gain - loss - self.beside(others))
    }

    fn set(&mut self, partition: usize, node: usize, taken: bool) {
        self.taken[node][partition] = taken;
        self.zone_roles[partition][self.problem.zones[node]] += if taken { 1 } else { -1 };
    }

    /// Updates `handovers` after the roles of the chain's partitions have changed.
    fn refresh(&mut self, chain: &[(usize, Step)]) {
        for from in 0..self.nodes {
            for to in 0..self.nodes {
                let known = self.handovers[from][to];
                // If the cached best hand-over is in a changed partition, search all partitions again. Otherwise only a
                // changed partition can beat it.
                let stale = known.is_some_and(|(_, p)| chain.iter().any(|(_, step)| step.partition == p));
                self.handovers[from][to] = if stale {
                    self.cheapest(0..self.problem.candidates.len(), from, to)
                } else {
                    let changed = self.cheapest(chain.iter().map(|(_, step)| step.partition), from, to);
                    known.into_iter().chain(changed).min()
                };
            }
        }
    }

    fn cheapest(&self, partitions: impl Iterator<Item = usize>, from: usize, to: usize) -> Handover {
        partitions.filter_map(|p| self.handover(p, from, to).map(|cost| (cost, p))).min()
    }

    fn assignment(&self) -> Vec<Vec<usize>> {
        let partitions = 0..self.problem.candidates.len();
        partitions.map(|p| (0..self.nodes).filter(|node| self.taken[*node][p]).collect()).collect()
    }
}

fn role(candidate: Candidate) -> Cost {
    Cost { moved: i32::from(!candidate.held), rank: to_cost(candidate.rank), ..Cost::default() }
}

/// Converts a count to a cost. Counts here are of nodes and partitions, so they are a few thousand at most.
fn to_cost(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX / 2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    impl Problem {
        /// Computes the cost of a whole assignment directly from the definition.
        fn cost(&self, assignment: &[Vec<usize>]) -> Cost {
            let mut total = Cost::default();
            for (row, nodes) in self.candidates.iter().zip(assignment) {
                for (index, node) in nodes.iter().enumerate() {
                    total = total + row[*node].map(role).expect("only candidates have roles");
                    let same_zone = |other: &&usize| self.zones[**other] == self.zones[*node];
                    let others = nodes[..index].iter().filter(same_zone).count();
                    total.zone_pairs += to_cost(others);
                    total.over_limit += i32::from(others >= self.zone_replicas_max);
                }
            }
            for (node, share) in self.shares.iter().enumerate() {
                let load = assignment.iter().filter(|nodes| nodes.contains(&node)).count();
                let ceiling = share.floor + usize::from(share.extra.is_some());
                total.above += (1..=load.saturating_sub(share.floor)).map(to_cost).sum::<i32>();
                if let Some(order) = share.extra.filter(|_| load >= ceiling) {
                    total =
                        total + Cost { above: -1, extra: 1, remainder: to_cost(order), ..Cost::default() };
                }
            }
            total
        }

        /// Finds the least cost by brute force over all assignments that start with `fixed`.
        fn least(&self, fixed: &mut Vec<Vec<usize>>) -> Cost {
            if fixed.len() == self.candidates.len() {
                return self.cost(fixed);
            }
            let allowed = self.candidates[fixed.len()].iter().map(Option::is_some).collect::<Vec<_>>();
            let choices =
                (0_usize..1 << allowed.len()).filter(|set| set.count_ones() as usize == self.roles_each);
            let mut least: Option<Cost> = None;
            for set in choices {
                let nodes: Vec<usize> = (0..allowed.len()).filter(|node| set >> node & 1 == 1).collect();
                if nodes.iter().all(|node| allowed[*node]) {
                    fixed.push(nodes);
                    let cost = self.least(fixed);
                    fixed.pop();
                    least = Some(least.map_or(cost, |known| known.min(cost)));
                }
            }
            least.expect("each partition has enough candidates")
        }
    }

    fn problem(nodes: usize, partitions: usize, roles_each: usize) -> impl Strategy<Value = Problem> {
        let share = (0..=partitions, any::<bool>());
        let candidate = (0..8_u8, any::<bool>(), 0..4_usize);
        let row = proptest::collection::vec(candidate, nodes);
        (
            proptest::collection::vec(0..3_usize, nodes),
            proptest::collection::vec(share, nodes),
            proptest::collection::vec(row, partitions),
            1..=roles_each,
        )
            .prop_map(move |(zones, shares, rows, zone_replicas_max)| Problem {
                roles_each,
                zone_replicas_max,
                zones,
                shares: (0..)
                    .zip(shares)
                    .map(|(order, (floor, has_extra))| Share { floor, extra: has_extra.then_some(order) })
                    .collect(),
                candidates: rows.into_iter().map(|row| row_of(row, roles_each)).collect(),
            })
    }

    /// Builds a row of candidates. About one node in eight is excluded, but never the first `roles_each`, so that
    /// enough remain.
    fn row_of(row: Vec<(u8, bool, usize)>, roles_each: usize) -> Vec<Option<Candidate>> {
        let candidate = |(node, (forbid, held, rank)): (usize, (u8, bool, usize))| {
            (node < roles_each || forbid > 0).then_some(Candidate { held, rank })
        };
        row.into_iter().enumerate().map(candidate).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(ringfort_testing::repetitions(2000) as u32))]
        #[test]
        fn no_assignment_is_cheaper(problem in (3..=5_usize, 1..=4_usize, 1..=3_usize)
            .prop_flat_map(|(nodes, partitions, roles)| problem(nodes, partitions, roles)))
        {
            let assignment = problem.solve();
            prop_assert_eq!(problem.cost(&assignment), problem.least(&mut Vec::new()));
        }
    }
}
