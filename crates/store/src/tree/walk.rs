//! Iteration over the leaves of a tree.

use super::{Inner, Leaf, Node, Order, Tree};

/// An iterator over leaves, forwards or backwards.
pub(super) struct Leaves<'a, O: Order> {
    /// The inner nodes above the current leaf, each with the index of the child that leads to it.
    above: Vec<(&'a Inner<O>, usize)>,
    first: Option<&'a Leaf>,
    is_reversed: bool,
}

impl<O: Order> Default for Leaves<'_, O> {
    /// An empty iterator.
    fn default() -> Self {
        Self { above: Vec::new(), first: None, is_reversed: false }
    }
}

impl<O: Order> Tree<O> {
    /// Iterates over the leaves, starting at the one that `choose` leads to. `choose` picks the child at each inner
    /// node.
    pub(super) fn leaves<'a>(&'a self, mut choose: impl FnMut(&'a Inner<O>) -> usize) -> Leaves<'a, O> {
        let mut above = Vec::new();
        let (_, leaf) = self.seek(|inner| {
            let at = choose(inner);
            above.push((inner, at));
            at
        });
        Leaves { above, first: Some(leaf), is_reversed: false }
    }
}

impl<O: Order> Inner<O> {
    /// Index of the child that holds entry `n`, or of the last child if there are fewer entries. Makes `n` relative to
    /// that child.
    #[inline]
    pub(super) fn child_of_nth(&self, n: &mut u64) -> usize {
        let (_, but_last) = self.children().split_last().expect("an inner node has children");
        for (at, child) in but_last.iter().enumerate() {
            if *n < child.sum.len {
                return at;
            }
            *n -= child.sum.len;
        }
        but_last.len()
    }
}

impl<O: Order> Leaves<'_, O> {
    /// Iterates backwards instead, from the same first leaf.
    pub(super) fn reversed(self) -> Self {
        Self { is_reversed: true, ..self }
    }
}

impl<'a, O: Order> Iterator for Leaves<'a, O> {
    type Item = &'a Leaf;

    fn next(&mut self) -> Option<&'a Leaf> {
        if let Some(first) = self.first.take() {
            return Some(first);
        }
        // Climb until a node has another child in this direction, then descend to that child's nearest leaf.
        let mut node = loop {
            let (inner, at) = self.above.last_mut()?;
            *at = if self.is_reversed { at.wrapping_sub(1) } else { *at + 1 };
            if let Some(child) = inner.children().get(*at) {
                break &child.node;
            }
            self.above.pop();
        };
        loop {
            match node {
                Node::Leaf(leaf) => return Some(leaf),
                Node::Inner(inner) => {
                    let at = if self.is_reversed { inner.children().len() - 1 } else { 0 };
                    self.above.push((inner, at));
                    node = &inner.children()[at].node;
                }
            }
        }
    }
}
