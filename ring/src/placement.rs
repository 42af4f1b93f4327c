//! Chooses the nodes of each partition, so that load is exactly balanced and a change moves as few replicas as
//! possible.
//!
//! With P partitions, [`place`] follows these rules. An earlier rule takes priority over a later one.
//! 1. The R replicas of a partition are on distinct nodes, where R = min(replicas, nodes with a weight above zero).
//! 2. Every node holds the floor or the ceiling of its weighted share of the P x R replicas. A node holds at most one
//!    replica of a partition, so shares are capped at P, and the excess is divided among the other nodes by weight
//!    (water-filling).
//! 3. As few pairs of a partition's replicas as possible share a zone. None do if there are at least R zones and no
//!    zone's shares add up to more than P.
//! 4. As few replicas as possible move. This exceeds the bound of [`minimum_moves`] only if zones force it, after a
//!    change of the zones or their shares, or if a node's share is nearly P, so that it must join partitions that have
//!    no free seat.
//! 5. The seats that are left after rounding all shares down go to the nodes with the largest remainders.
//! 6. Partitions get the nodes that come first clockwise on the ring.
//!
//! Leaders are chosen afterwards. Every node leads the floor or the ceiling of its weighted share of the P partitions,
//! and subject to that, the fewest leaders change. If rule 2 capped a share, an exact split of leaders may be
//! impossible, and the nearest one is taken.
//!
//! The previous placement is an input because exact balance with minimal moves needs state. A stateless function of the
//! node set that never moves a partition between two surviving nodes must rank all nodes in a fixed order for each
//! partition. That is rendezvous hashing, which balances only as well as a random assignment.
//!
//! One change may move several replicas of the same partition. The caller must carry those moves out one at a time.

use crate::flow::{Candidate, Problem, Share};
use crate::ring::WEIGHT_MAX;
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
pub struct Seats {
    /// The nodes that hold a replica, without duplicates and ordered by id.
    pub replicas: Vec<NodeId>,
    /// The preferred leader, which is one of `replicas`.
    pub leader: NodeId,
}

/// The nodes of every partition.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Placement {
    /// One entry per partition, indexed by partition id.
    pub partitions: Vec<Seats>,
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
    let input = Input::check(previous, nodes, partitions, replicas)?;
    let ranks = input.ranks();
    let seats = input.replicas(&ranks).solve();
    let leaders = input.leaders(&ranks, &seats).solve();
    let id = |node: &usize| input.nodes[*node].id.clone();
    let partition = |(seats, leader): (&Vec<usize>, &Vec<usize>)| Seats {
        replicas: seats.iter().map(id).collect(),
        leader: id(&leader[0]),
    };
    Ok(Placement { partitions: seats.iter().zip(&leaders).map(partition).collect() })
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
        Ok(Self { nodes: sorted, partitions, replicas, previous })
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
            seats_each: self.replicas,
            zones: self.zones(),
            shares: self.replica_shares(),
            candidates: rows.map(|(ranks, now)| candidates(ranks, &all, &now.replicas)).collect(),
        }
    }

    fn leaders(&self, ranks: &[Vec<usize>], seats: &[Vec<usize>]) -> Problem {
        let count = usize::from(self.partitions.get());
        let rows = ranks.iter().zip(seats).zip(&self.previous);
        Problem {
            seats_each: 1,
            zones: vec![0; self.nodes.len()],
            shares: split(count, &self.weights(), count),
            candidates: rows
                .map(|((ranks, seats), now)| candidates(ranks, seats, now.leader.as_slice()))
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

    fn replica_shares(&self) -> Vec<Share> {
        let count = usize::from(self.partitions.get());
        split(count * self.replicas, &self.weights(), count)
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
        for (_, _, node) in claims.into_iter().take(left) {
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
    let surviving = |seats: &Seats| {
        let mut replicas: Vec<usize> = seats.replicas.iter().filter_map(index).collect();
        replicas.sort_unstable();
        replicas.dedup();
        Surviving { replicas, leader: index(&seats.leader) }
    };
    previous.partitions.iter().map(surviving).collect()
}

/// Builds one row of a [`Problem`]. The nodes in `allowed` may have a seat in the partition, and those in `held` have
/// one now.
fn candidates(ranks: &[usize], allowed: &[usize], held: &[usize]) -> Vec<Option<Candidate>> {
    let mut row = vec![None; ranks.len()];
    for node in allowed {
        row[*node] = Some(Candidate { held: held.contains(node), rank: ranks[*node] });
    }
    row
}

/// Splits `total` seats by weight. No node gets more than `cap`; the excess is divided among the others by weight.
///
/// Requires `total <= cap x weights.len()` and that no weight is zero.
fn split(total: usize, weights: &[u32], cap: usize) -> Vec<Share> {
    let mut full = vec![false; weights.len()];
    // Capping a node raises the shares of the others, so repeat until no further node reaches the cap.
    let (seats, sum) = loop {
        let open = || (0..weights.len()).filter(|node| !full[*node]);
        let sum: usize = open().map(|node| weights[node] as usize).sum();
        let seats = total - cap * (weights.len() - open().count());
        let above: Vec<usize> = open().filter(|node| seats * weights[*node] as usize >= cap * sum).collect();
        if above.is_empty() {
            break (seats, sum);
        }
        for node in above {
            full[node] = true;
        }
    };
    let mut shares = vec![Share { floor: cap, extra: None }; weights.len()];
    let mut remainders = Vec::new();
    for (node, share) in shares.iter_mut().enumerate().filter(|(node, _)| !full[*node]) {
        let exact = seats * weights[node] as usize;
        share.floor = exact / sum;
        if !exact.is_multiple_of(sum) {
            remainders.push((std::cmp::Reverse(exact % sum), node));
        }
    }
    remainders.sort_unstable();
    for (order, (_, node)) in remainders.into_iter().enumerate() {
        shares[node].extra = Some(order);
    }
    shares
}
