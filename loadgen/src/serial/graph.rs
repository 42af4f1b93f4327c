//! The graph of what must precede what, and the search for a short cycle in it.
//!
//! Real time and each key order whole groups of operations, which would take a quadratic number of direct edges. So
//! each order is a chain of *barriers*: an operation has an edge to the first barrier after it, and one from the last
//! barrier before it. A path from one operation through barriers to another is one edge of the reported cycle.

use std::collections::VecDeque;

use super::Operation;
use super::key::Order;

/// How many operations of a cycle are tried as the start of a shorter one. Each try visits the whole graph.
const SHORTENINGS_MAX: usize = 8;

/// Why one operation precedes another.
#[derive(Clone, Copy)]
pub(super) enum Reason<'a> {
    RealTime,
    /// One connection sent both, and both use this key.
    Connection(&'a str),
    /// Both are in one pipeline.
    Pipeline,
    Key(&'a Order<'a>),
}

/// The operations of a cycle, each with the reason why it precedes the next.
pub(super) type Cycle<'a> = Vec<(usize, Reason<'a>)>;

/// The first nodes are the operations, by their index in the history. The barriers follow.
pub(super) struct Graph<'a> {
    successors: Vec<Vec<usize>>,
    /// The order that each barrier belongs to; `None` for an operation.
    reasons: Vec<Option<Reason<'a>>>,
}

impl<'a> Graph<'a> {
    pub(super) fn new(operations: usize) -> Self {
        Self { successors: vec![Vec::new(); operations], reasons: vec![None; operations] }
    }

    /// Orders each answered operation before all that were invoked later.
    pub(super) fn add_real_time(&mut self, history: &[Operation]) {
        let completions = history.iter().enumerate().filter_map(|(index, op)| Some((op.completed()?, index)));
        let mut completions: Vec<_> = completions.collect();
        completions.sort_unstable();
        let mut barriers = Vec::with_capacity(completions.len());
        for &(_, index) in &completions {
            let earlier = barriers.last().copied().into_iter().chain([index]);
            barriers.push(self.add_barrier(earlier, Reason::RealTime));
        }
        for (index, operation) in history.iter().enumerate() {
            let completed = completions.partition_point(|&(at, _)| at < operation.invoked);
            if let Some(&barrier) = barriers[..completed].last() {
                self.successors[barrier].push(index);
            }
        }
    }

    /// Adds the write-write, write-read and read-write dependencies of one key.
    pub(super) fn add_key(&mut self, order: &'a Order<'a>) {
        let (mut last, mut last_known) = (None::<usize>, None);
        for group in order.placed.chunk_by(|a, b| (a.before, a.after) == (b.before, b.after)) {
            let operations = group.iter().map(|access| access.operation);
            if let Some(last) = last {
                self.successors[last].extend(operations.clone());
            }
            last = Some(self.add_barrier(last.into_iter().chain(operations), Reason::Key(order)));
            if group[0].after <= order.known_length {
                last_known = last;
            }
        }
        if let Some(last_known) = last_known {
            self.successors[last_known].extend(&order.unplaced);
        }
    }

    pub(super) fn add_edge(&mut self, from: usize, to: usize, reason: Reason<'a>) {
        let barrier = self.add_barrier([from].into_iter(), reason);
        self.successors[barrier].push(to);
    }

    /// Finds a cycle, if there is one. It is short, but not always the shortest.
    pub(super) fn find_cycle(&self) -> Option<Cycle<'a>> {
        let first = self.shortest_cycle_through(self.operation_on_cycle()?)?;
        let starts = first.iter().take(SHORTENINGS_MAX);
        starts.filter_map(|&(operation, _)| self.shortest_cycle_through(operation)).min_by_key(Vec::len)
    }

    fn add_barrier(&mut self, predecessors: impl Iterator<Item = usize>, reason: Reason<'a>) -> usize {
        let barrier = self.successors.len();
        self.successors.push(Vec::new());
        self.reasons.push(Some(reason));
        predecessors.for_each(|node| self.successors[node].push(barrier));
        barrier
    }

    /// Searches depth first, with an explicit stack, until an edge leads back into the current path.
    fn operation_on_cycle(&self) -> Option<usize> {
        let mut edges_followed = vec![0; self.successors.len()];
        let mut is_on_path = vec![false; self.successors.len()];
        let mut path = Vec::new();
        for root in 0..self.successors.len() {
            path.push(root);
            while let Some(&node) = path.last() {
                let next = self.successors[node].get(edges_followed[node]);
                edges_followed[node] += 1;
                is_on_path[node] = next.is_some();
                match next {
                    // Barriers alone form no cycle, so the last operation on the path lies on this one.
                    Some(&next) if is_on_path[next] => {
                        return path.into_iter().rfind(|&node| self.reasons[node].is_none());
                    }
                    Some(&next) => path.push(next),
                    None => drop(path.pop()),
                }
            }
        }
        None
    }

    /// Searches breadth first for the cycle through `start` that has the fewest operations.
    fn shortest_cycle_through(&self, start: usize) -> Option<Cycle<'a>> {
        let mut parents = vec![None; self.successors.len()];
        let mut queue = VecDeque::from([start]);
        while parents[start].is_none() {
            let node = queue.pop_front()?;
            for &next in &self.successors[node] {
                if parents[next].is_none() {
                    parents[next] = Some(node);
                    // A barrier adds nothing to the length of a cycle.
                    if self.reasons[next].is_some() { queue.push_front(next) } else { queue.push_back(next) }
                }
            }
        }
        let (mut cycle, mut node) = (Vec::new(), start);
        while cycle.is_empty() || node != start {
            let parent = parents[node]?;
            if self.reasons[parent].is_none() {
                cycle.push((parent, self.reasons[node]?));
            }
            node = parent;
        }
        cycle.reverse();
        let earliest = (0..cycle.len()).min_by_key(|&n| cycle[n].0)?;
        cycle.rotate_left(earliest);
        Some(cycle)
    }
}
