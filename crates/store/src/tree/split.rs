//! Splits a tree in two in O(log n).

use std::sync::Arc;

use super::{Child, Leaf, Node, Order, Tree};

impl<O: Order> Tree<O> {
    /// Keeps the first n entries, and returns the others. `cut` splits a single leaf in the same way.
    pub(super) fn split_off_by(&mut self, n: u64, cut: fn(&mut Leaf, u64) -> Child<O>) -> Self {
        if n == 0 {
            return core::mem::take(self);
        }
        if self.sum().len <= n {
            return Self::default();
        }
        let mut rest = Self { root: self.root.split_off(n, cut) };
        self.collapse_root();
        rest.collapse_root();
        rest
    }
}

impl<O: Order> Child<O> {
    /// Splits a subtree after its first n entries. Both parts must be non-empty.
    fn split_off(&mut self, mut n: u64, cut: fn(&mut Leaf, u64) -> Self) -> Self {
        let rest = match &mut self.node {
            Node::Leaf(leaf) => cut(leaf, n),
            Node::Inner(inner) => {
                let inner = Arc::make_mut(inner);
                let at = inner.child_of_nth(&mut n);
                let mut first = inner.take();
                let mut rest = first.split_off(at + usize::from(n != 0));
                if n != 0 {
                    // The split falls inside child `at`. Its right part becomes a first child, whose bound has no
                    // meaning.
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
