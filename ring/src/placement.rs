//! Chooses the nodes of each partition, so that load is exactly balanced and a change moves as few replicas as
//! possible.
//!
//! With P partitions, [`place`] follows these rules. An earlier rule takes priority over a later one.
//! 1. The R replicas of a partition are on distinct nodes, where R = min(replicas, nodes with a weight above zero).
//! 2. No zone has so many of them that its loss would leave no majority, if the nodes [allow that](crate::zones).
//! 3. Every node holds the floor or the ceiling of its weighted share of the P x R replicas. The shares of a node and of a
//!    zone are capped at what the first two rules allow, and the excess is divided among the other nodes by weight
//!    (water-filling).
//! 4. As few pairs of a partition's replicas as possible share a zone.
//! 5. As few replicas as possible move. This exceeds the bound of [`minimum_moves`] only if zones force it, after a
//!    change of the zones or their shares, or if a node's share is nearly P, so that it must join partitions that have
//!    no room for another replica.
//! 6. The replicas that are left after rounding all shares down go to the nodes with the largest remainders.
//! 7. A node's partitions are spread over its workers, as far as exchanges between two partitions achieve that.
//! 8. Partitions get the nodes that come first clockwise on the ring.
//!
//! Leaders are chosen afterwards. Every node leads the floor or the ceiling of its weighted share of the P partitions,
//! and subject to that, the fewest leaders change. If rule 3 capped a share, an exact split of leaders may be
//! impossible, and the nearest one is taken.
//!
//! The previous placement is an input because exact balance with minimal moves needs state. A stateless function of the
//! node set that never moves a partition between two surviving nodes must rank all nodes in a fixed order for each
//! partition. That is rendezvous hashing, which balances only as well as a random assignment.
//!
//! One change may move several replicas of the same partition. The caller must carry those moves out one at a time.

use crate::flow::{Candidate, Problem, Share};
use crate::ring::WEIGHT_MAX;
use crate::workers::solve_and_spread;
use crate::zones::zone_replicas_max;
use crate::{HashRing, NodeId, PartitionCount};

/// Maximum number of nodes in a cluster. Placement costs O(P x R x nodes^2), and fewer than 4 partitions per node
/// cannot be balanced well.
const NODES_MAX: usize = 256;

/// The properties of a node that placement depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeSpec {
    /// The node's name.
    pub id: NodeId,
    /// The node's share of replicas and leaders, relative to the other nodes. A node of weight 0 holds nothing.
    pub weight: u32,
    /// The node's failure domain.
    pub zone: String,
}

/// The nodes of one partition.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ReplicaSet {
    /// The nodes that hold a replica, without duplicates and ordered by id.
    pub replicas: Vec<NodeId>,
    /// The preferred leader, which is one of `replicas`.
    pub leader: NodeId,
}

/// The nodes of every partition.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Placement {
    /// One entry per partition, indexed by partition id.
    pub partitions: Vec<ReplicaSet>,
}

/// Why the input of a placement is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlaceError {
    /// No node has a weight above zero.
    #[error("no node has a weight above zero: give at least one node weight 1")]
    NoNodes,
    /// More than [`NODES_MAX`] nodes.
    #[error("{0} nodes are too many: a cluster has at most {NODES_MAX}")]
    TooManyNodes(usize),
    /// Two nodes share an id.
    #[error("node id '{0}' is used twice: ids are unique")]
    DuplicateNode(NodeId),
    /// A weight above [`WEIGHT_MAX`].
    #[error(
        "weight {weight} of node '{node}' is too large: the largest is {WEIGHT_MAX}, and only the ratio counts"
    )]
    WeightTooLarge {
        /// The node.
        node: NodeId,
        /// The node's weight.
        weight: u32,
    },
    /// The previous placement has a different number of partitions.
    #[error("the previous placement has {previous} partitions, not {partitions}")]
    PartitionsDiffer {
        /// Number of partitions in the previous placement.
        previous: usize,
        /// Number of partitions requested.
        partitions: u16,
    },
}

/// Places `partitions` on `nodes` with `replicas` replicas each, following the rules in the module's documentation.
///
/// There are fewer replicas if there are fewer nodes, and 0 counts as 1. The result is deterministic and does not
/// depend on the order of `nodes`.
///
/// # Errors
/// The nodes or the previous placement are invalid; see [`PlaceError`]. Nothing else can fail.
pub fn place(
    previous: Option<&Placement>,
    nodes: &[NodeSpec],
    partitions: PartitionCount,
    replicas: u16,
) -> Result<Placement, PlaceError> {
    Ok(Input::check(previous, nodes, partitions, replicas)?.place())
}

/// Like [`place`], but without rule 2: for a zone whose nodes have no room for what that rule would give them.
///
/// # Errors
/// The nodes or the previous placement are invalid; see [`PlaceError`].
pub fn place_by_shares(
    previous: &Placement,
    nodes: &[NodeSpec],
    partitions: PartitionCount,
    replicas: u16,
) -> Result<Placement, PlaceError> {
    let input = Input::check(Some(previous), nodes, partitions, replicas)?;
    Ok(Input { zone_replicas_max: input.replicas, ..input }.place())
}

/// Returns a lower bound on the replicas that any balanced placement must move: the number that nodes must receive to
/// reach their shares.
///
/// [`place`] meets this bound unless zones, or a node whose share is nearly all partitions, force more moves.
///
/// # Errors
/// The nodes or the previous placement are invalid; see [`PlaceError`].
pub fn minimum_moves(
    previous: &Placement,
    nodes: &[NodeSpec],
    partitions: PartitionCount,
    replicas: u16,
) -> Result<usize, PlaceError> {
    let input = Input::check(Some(previous), nodes, partitions, replicas)?;
    Ok(input.rounded_shares().iter().zip(input.held()).map(|(share, held)| share.saturating_sub(held)).sum())
}

/// The validated input of a placement.
struct Input<'a> {
    /// The nodes with a weight above zero, ordered by id.
    nodes: Vec<&'a NodeSpec>,
    partitions: PartitionCount,
    replicas: usize,
    zone_replicas_max: usize,
    /// The previous placement of each partition, reduced to the nodes in `nodes`.
    previous: Vec<Surviving>,
}

impl<'a> Input<'a> {
    fn check(
        previous: Option<&Placement>,
        nodes: &'a [NodeSpec],
        partitions: PartitionCount,
        replicas: u16,
    ) -> Result<Self, PlaceError> {
        if nodes.len() > NODES_MAX {
            return Err(PlaceError::TooManyNodes(nodes.len()));
        }
        // Sort the nodes, so that the result does not depend on the order in which they were given.
        let mut sorted: Vec<&NodeSpec> = nodes.iter().collect();
        sorted.sort_by_key(|node| &node.id);
        if let Some(pair) = sorted.windows(2).find(|pair| pair[0].id == pair[1].id) {
            return Err(PlaceError::DuplicateNode(pair[0].id.clone()));
        }
        if let Some(node) = sorted.iter().find(|node| node.weight > WEIGHT_MAX) {
            return Err(PlaceError::WeightTooLarge { node: node.id.clone(), weight: node.weight });
        }
        sorted.retain(|node| node.weight > 0);
        if sorted.is_empty() {
            return Err(PlaceError::NoNodes);
        }
        let count = usize::from(partitions.get());
        let previous = match previous {
            None => vec![Surviving::default(); count],
            Some(previous) if previous.partitions.len() == count => surviving(previous, &sorted),
            Some(previous) => {
                let previous = previous.partitions.len();
                return Err(PlaceError::PartitionsDiffer { previous, partitions: partitions.get() });
            }
        };
        let replicas = usize::from(replicas).clamp(1, sorted.len());
        let zone_replicas_max = zone_replicas_max(nodes, replicas).unwrap_or(replicas);
        Ok(Self { nodes: sorted, partitions, replicas, zone_replicas_max, previous })
    }

    fn place(&self) -> Placement {
        let ranks = self.ranks();
        let assigned = solve_and_spread(&self.replicas(&ranks));
        let leaders = solve_and_spread(&self.leaders(&ranks, &assigned));
        let id = |node: &usize| self.nodes[*node].id.clone();
        let partition = |(assigned, leader): (&Vec<usize>, &Vec<usize>)| ReplicaSet {
            replicas: assigned.iter().map(id).collect(),
            leader: id(&leader[0]),
        };
        Placement { partitions: assigned.iter().zip(&leaders).map(partition).collect() }
    }

    /// Returns each node's rank in each partition's order of preference, indexed by `[partition][node]`.
    fn ranks(&self) -> Vec<Vec<usize>> {
        let nodes: Vec<NodeSpec> = self.nodes.iter().map(|node| (*node).clone()).collect();
        let ring = HashRing::new(&nodes);
        let of = |partition| {
            let mut ranks = vec![0; nodes.len()];
            for (rank, node) in ring.preference(self.partitions, partition).into_iter().enumerate() {
                ranks[node] = rank;
            }
            ranks
        };
        self.partitions.iter().map(of).collect()
    }

    fn replicas(&self, ranks: &[Vec<usize>]) -> Problem {
        let all: Vec<usize> = (0..self.nodes.len()).collect();
        let rows = ranks.iter().zip(&self.previous);
        Problem {
            roles_each: self.replicas,
            zones: self.zones(),
            zone_replicas_max: self.zone_replicas_max,
            shares: self.replica_shares(),
            candidates: rows.map(|(ranks, now)| candidates(ranks, &all, &now.replicas)).collect(),
        }
    }

    fn leaders(&self, ranks: &[Vec<usize>], replicas: &[Vec<usize>]) -> Problem {
        let count = usize::from(self.partitions.get());
        let rows = ranks.iter().zip(replicas).zip(&self.previous);
        Problem {
            roles_each: 1,
            zones: vec![0; self.nodes.len()],
            zone_replicas_max: 1,
            shares: rounded(&split(count, &self.weights(), count)),
            candidates: rows
                .map(|((ranks, replicas), now)| candidates(ranks, replicas, now.leader.as_slice()))
                .collect(),
        }
    }

    fn weights(&self) -> Vec<u32> {
        self.nodes.iter().map(|node| node.weight).collect()
    }

    /// Returns each node's zone, as an index into the sorted zone names.
    fn zones(&self) -> Vec<usize> {
        let mut names: Vec<&str> = self.nodes.iter().map(|node| node.zone.as_str()).collect();
        names.sort_unstable();
        names.dedup();
        self.nodes.iter().map(|node| names.partition_point(|name| *name < node.zone.as_str())).collect()
    }

    /// The most replicas that the nodes of one zone may hold together.
    fn zone_share_max(&self) -> usize {
        usize::from(self.partitions.get()) * self.zone_replicas_max
    }

    fn replica_shares(&self) -> Vec<Share> {
        let (count, zones, weights) = (usize::from(self.partitions.get()), self.zones(), self.weights());
        let mut shares = vec![Fraction { numerator: 0, denominator: 1 }; self.nodes.len()];
        let mut divide = |total: usize, nodes: &[usize]| {
            let parts = split(total, &nodes.iter().map(|node| weights[*node]).collect::<Vec<_>>(), count);
            nodes.iter().zip(&parts).for_each(|(node, part)| shares[*node] = *part);
            parts
        };
        // Capping a zone raises the shares of the others, so repeat until no further zone passes the cap.
        let (mut open, mut total) = (Vec::from_iter(0..self.nodes.len()), count * self.replicas);
        loop {
            let parts = divide(total, &open);
            let is_above = |zone: &usize| {
                let of_zone = || open.iter().zip(&parts).filter(|(node, _)| zones[**node] == *zone);
                let sum: usize = of_zone().map(|(_, part)| part.numerator).sum();
                of_zone().any(|(_, part)| sum > self.zone_share_max() * part.denominator)
            };
            let Some(full) = zones.iter().copied().find(is_above) else { break };
            let capped;
            (capped, open) = open.iter().partition::<Vec<usize>, _>(|node| zones[**node] == full);
            divide(self.zone_share_max(), &capped);
            total -= self.zone_share_max();
        }
        rounded(&shares)
    }

    /// Returns the number of replicas that each node holds now.
    fn held(&self) -> Vec<usize> {
        let mut held = vec![0; self.nodes.len()];
        for node in self.previous.iter().flat_map(|now| &now.replicas) {
            held[*node] += 1;
        }
        held
    }

    /// Returns the number of replicas that each node should hold. Shares are rounded up first for nodes that already
    /// hold more than their rounded-down share, since that saves a move, and then by largest remainder.
    fn rounded_shares(&self) -> Vec<usize> {
        let shares = self.replica_shares();
        let total = usize::from(self.partitions.get()) * self.replicas;
        let left = total - shares.iter().map(|share| share.floor).sum::<usize>();
        let mut claims: Vec<_> = shares
            .iter()
            .zip(self.held())
            .enumerate()
            .filter_map(|(node, (share, held))| Some((held <= share.floor, share.extra?, node)))
            .collect();
        claims.sort_unstable();
        let mut rounded: Vec<usize> = shares.iter().map(|share| share.floor).collect();
        let (zones, mut by_zone) = (self.zones(), vec![0; self.nodes.len()]);
        zones.iter().zip(&rounded).for_each(|(zone, share)| by_zone[*zone] += share);
        let fits = |(_, _, node): &(bool, usize, usize)| {
            by_zone[zones[*node]] += 1;
            by_zone[zones[*node]] <= self.zone_share_max()
        };
        for (_, _, node) in claims.into_iter().filter(fits).take(left) {
            rounded[node] += 1;
        }
        rounded
    }
}

/// A partition's previous nodes that still exist and have a weight, as indices.
#[derive(Debug, Clone, Default)]
struct Surviving {
    /// Without duplicates, in ascending order.
    replicas: Vec<usize>,
    leader: Option<usize>,
}

fn surviving(previous: &Placement, nodes: &[&NodeSpec]) -> Vec<Surviving> {
    let index = |id: &NodeId| nodes.binary_search_by_key(&id, |node| &node.id).ok();
    let surviving = |replica_set: &ReplicaSet| {
        let mut replicas: Vec<usize> = replica_set.replicas.iter().filter_map(index).collect();
        replicas.sort_unstable();
        replicas.dedup();
        Surviving { replicas, leader: index(&replica_set.leader) }
    };
    previous.partitions.iter().map(surviving).collect()
}

/// Builds one row of a [`Problem`]. The nodes in `allowed` may have a replica in the partition, and those in `held` have
/// one now.
fn candidates(ranks: &[usize], allowed: &[usize], held: &[usize]) -> Vec<Option<Candidate>> {
    let mut row = vec![None; ranks.len()];
    for node in allowed {
        row[*node] = Some(Candidate { held: held.contains(node), rank: ranks[*node] });
    }
    row
}

/// An exact share.
#[derive(Debug, Clone, Copy)]
struct Fraction {
    numerator: usize,
    denominator: usize,
}

/// Splits `total` replicas by weight, into fractions with one denominator. No node gets more than `cap`; the excess is divided among the others by weight.
///
/// Requires `total <= cap x weights.len()` and that no weight is zero.
fn split(total: usize, weights: &[u32], cap: usize) -> Vec<Fraction> {
    let mut full = vec![false; weights.len()];
    // Capping a node raises the shares of the others, so repeat until no further node reaches the cap.
    let (replicas, sum) = loop {
        let open = || (0..weights.len()).filter(|node| !full[*node]);
        let sum: usize = open().map(|node| weights[node] as usize).sum();
        let replicas = total - cap * (weights.len() - open().count());
        let above: Vec<usize> =
            open().filter(|node| replicas * weights[*node] as usize >= cap * sum).collect();
        if above.is_empty() {
            break (replicas, sum);
        }
        for node in above {
            full[node] = true;
        }
    };
    let denominator = sum.max(1);
    let numerator =
        |node: usize| if full[node] { cap * denominator } else { replicas * weights[node] as usize };
    (0..weights.len()).map(|node| Fraction { numerator: numerator(node), denominator }).collect()
}

/// Rounds shares down, and ranks their remainders.
fn rounded(exact: &[Fraction]) -> Vec<Share> {
    let floor = |share: &Fraction| Share { floor: share.numerator / share.denominator, extra: None };
    let mut shares: Vec<Share> = exact.iter().map(floor).collect();
    let remainder = |node: usize| (exact[node].numerator % exact[node].denominator) as u64;
    let mut nodes: Vec<usize> = (0..exact.len()).filter(|node| remainder(*node) != 0).collect();
    let scaled = |node: usize, by: usize| remainder(node) * exact[by].denominator as u64;
    nodes.sort_by(|a, b| scaled(*b, *a).cmp(&scaled(*a, *b)));
    for (order, node) in nodes.into_iter().enumerate() {
        shares[node].extra = Some(order);
    }
    shares
}
