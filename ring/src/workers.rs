//! Spreads each node's roles over its workers.
//!
//! A node gives partition `p` to its worker `p % workers`. The number of workers can change with any restart, so the roles are
//! spread for all usual numbers at once: two partitions exchange a node each whenever that evens them out, and costs nothing
//! under the earlier [rules](crate::placement).

use crate::flow::Problem;

/// The numbers of workers for which roles are spread. Their divisors gain too.
const WORKERS: [usize; 9] = [2, 3, 4, 6, 8, 12, 16, 24, 32];
/// Fewer partitions keep the order of the ring. Their cluster has so few workers that each has several.
const PARTITIONS_MIN: usize = 32;
/// How many of the following partitions each one looks at, and how often at most. That bounds the work.
const NEIGHBOURS: usize = 63;
const PASSES_MAX: usize = 3;

/// For one node, the number of its roles on each worker, for each entry of [`WORKERS`].
#[derive(Clone)]
struct Loads([[i32; 32]; WORKERS.len()]);

impl Loads {
    fn add(&mut self, partition: usize, roles: i32) {
        self.0.iter_mut().zip(WORKERS).for_each(|(loads, workers)| loads[partition % workers] += roles);
    }

    /// By how much the number of pairs of roles that share a worker grows if the role in `from` moves to `to`.
    fn cost_of_move(&self, from: usize, to: usize) -> i32 {
        let changed = self.0.iter().zip(WORKERS).filter(|(_, workers)| from % workers != to % workers);
        changed.map(|(loads, workers)| loads[to % workers] - loads[from % workers] + 1).sum()
    }
}

/// Solves a problem, and spreads its roles. The nodes of each partition are in ascending order.
pub(crate) fn solve_and_spread(problem: &Problem) -> Vec<Vec<usize>> {
    let mut roles = problem.solve();
    let mut loads = vec![Loads(Default::default()); problem.zones.len()];
    for (partition, nodes) in roles.iter().enumerate() {
        nodes.iter().for_each(|node| loads[*node].add(partition, 1));
    }
    let count = roles.len();
    for _ in 0..if count < PARTITIONS_MIN { 0 } else { PASSES_MAX } {
        let pairs = (0..count).flat_map(|p| (p + 1..count).take(NEIGHBOURS).map(move |q| (p, q)));
        if pairs.filter(|(p, q)| exchange(problem, &mut roles, &mut loads, *p, *q)).count() == 0 {
            break;
        }
    }
    roles.iter_mut().for_each(|nodes| nodes.sort_unstable());
    roles
}

/// Lets the partitions `p` and `q` exchange two nodes, if there are two for which that pays. Returns whether they have.
fn exchange(problem: &Problem, roles: &mut [Vec<usize>], loads: &mut [Loads], p: usize, q: usize) -> bool {
    for (i, j) in (0..problem.roles_each).flat_map(|i| (0..problem.roles_each).map(move |j| (i, j))) {
        let (a, b) = (roles[p][i], roles[q][j]);
        if let Some(moves) = further_moves(problem, p, &roles[p], a, b)
            && further_moves(problem, q, &roles[q], b, a).is_some_and(|others| moves + others <= 0)
            && loads[a].cost_of_move(p, q) + loads[b].cost_of_move(q, p) < 0
        {
            (roles[p][i], roles[q][j]) = (b, a);
            for (node, from, to) in [(a, p, q), (b, q, p)] {
                loads[node].add(from, -1);
                loads[node].add(to, 1);
            }
            return true;
        }
    }
    false
}

/// How many more roles move if `new` takes the place of `old` among the `nodes` of a partition; `None` if it cannot, or if that
/// would change how many of them share a zone.
fn further_moves(
    problem: &Problem,
    partition: usize,
    nodes: &[usize],
    old: usize,
    new: usize,
) -> Option<i32> {
    let row = &problem.candidates[partition];
    let moves = i32::from(row[old]?.held) - i32::from(row[new]?.held);
    let in_zone_of = |node: usize| {
        nodes.iter().filter(|other| **other != old && problem.zones[**other] == problem.zones[node]).count()
    };
    (!nodes.contains(&new) && in_zone_of(old) == in_zone_of(new)).then_some(moves)
}
