//! Bulk loading: builds a tree from left to right by appending leaves.

use super::{Child, Order, Siblings, Tree, node::CHILDREN_MAX};

/// Children per inner node in a built tree. It is slightly below the maximum, so that a few inserts do not split the
/// node.
const CHILDREN_BUILT: usize = CHILDREN_MAX / 10 * 9;

/// A tree under construction, whose right edge is still open.
#[derive(Debug)]
pub(super) struct Edge<O: Order> {
    /// The nodes that have no parent yet, by level, starting with the leaves. The nodes of each level are to the right
    /// of those of the level above.
    levels: Vec<Siblings<O>>,
}

impl<O: Order> Default for Edge<O> {
    fn default() -> Self {
        Self { levels: Vec::new() }
    }
}

impl<O: Order> Edge<O> {
    /// Appends a leaf, given with its lower bound.
    pub(super) fn push(&mut self, leaf: (O::Bound, Child<O>)) {
        let mut node = leaf;
        for level in &mut self.levels {
            if level.len() < CHILDREN_BUILT {
                level.push(node);
                return;
            }
            node = Child::above(core::mem::replace(level, vec![node]));
        }
        self.levels.push(vec![node]);
    }

    /// Closes the right edge, and returns the tree.
    pub(super) fn finish(self) -> Tree<O> {
        let mut last = None;
        for mut level in self.levels {
            level.extend(last);
            last = Some(Child::above(level));
        }
        let mut tree = Tree { root: last.map(|(_, root)| root).unwrap_or_default() };
        tree.collapse_root();
        tree
    }
}
