//! Cutting a tree in two, whatever its length, at the cost of one way down.

use std::sync::Arc;

use super::{Child, Leaf, Node, Order, Tree};

impl<O: Order> Tree<O> {
    /// Keeps the first n entries, and returns the others. `cut` does that to a leaf.
    pub(super) fn split_off_by(&mut self, n: u64, cut: fn(&mut Leaf, u64) -> Child<O>) -> Self {
        if n == 0 {
            return core::mem::take(self);
        }
        if self.sum().len <= n {
            return Self::default();
        }
        let mut rest = Self { root: self.root.split_off(n, cut) };
        self.lower_root();
        rest.lower_root();
        rest
    }
}

impl<O: Order> Child<O> {
    /// The same for a node, in which both have something.
    fn split_off(&mut self, mut n: u64, cut: fn(&mut Leaf, u64) -> Self) -> Self {
        let rest = match &mut self.node {
            Node::Leaf(leaf) => cut(leaf, n),
            Node::Inner(inner) => {
                let inner = Arc::make_mut(inner);
                let at = inner.child_of_nth(&mut n);
                let mut first = inner.take();
                let mut rest = first.split_off(at + usize::from(n != 0));
                if n != 0 {
                    // The bound of a first child says nothing.
                    rest.insert(0, (<O as Order>::Bound::default(), first[at].1.split_off(n, cut)));
                }
                inner.fill(first);
                Self::above(rest).1
            }
        };
        self.sum -= rest.sum;
        rest
    }
}
