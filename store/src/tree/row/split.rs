//! Cutting a tree in two, whatever its length, at the cost of one way down.

use std::sync::Arc;

use super::{InRow, behind, leaf_of, sum_of};
use crate::tree::{Child, Node, Order, Tree};

impl<O: InRow> Tree<O> {
    /// Keeps the first n entries, and returns the others.
    pub(crate) fn split_off(&mut self, n: u64) -> Self {
        if n == 0 {
            return core::mem::take(self);
        }
        if self.sum().len <= n {
            return Self::default();
        }
        let mut rest = Self { root: self.root.split_off(n) };
        self.lower_root();
        rest.lower_root();
        rest
    }
}

impl<O: InRow> Child<O> {
    /// The same for a node, in which both have something.
    fn split_off(&mut self, mut n: u64) -> Self {
        let rest = match &mut self.node {
            Node::Leaf(leaf) => {
                let content = leaf.content();
                let (at, end) = (behind::<O>(content, n), content.len());
                let rest = &content[at..];
                let rest = Self { sum: sum_of::<O>(rest), node: Node::Leaf(leaf_of(&[rest])) };
                leaf.splice(at..end, 0);
                rest
            }
            Node::Inner(inner) => {
                let inner = Arc::make_mut(inner);
                let at = inner.child_of_nth(&mut n);
                let mut first = inner.take();
                let mut rest = first.split_off(at + usize::from(n != 0));
                if n != 0 {
                    // The bound of a first child says nothing.
                    rest.insert(0, (<O as Order>::Bound::default(), first[at].1.split_off(n)));
                }
                inner.fill(first);
                Self::above(rest).1
            }
        };
        self.sum -= rest.sum;
        rest
    }
}
