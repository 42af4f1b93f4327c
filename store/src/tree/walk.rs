//! From leaf to leaf.

use super::{Inner, Leaf, Node, Order, Tree};

/// The leaves from one on, in order or against it.
pub(super) struct Leaves<'a, O: Order> {
    /// The inner nodes above the last leaf, and the child of each that led there.
    above: Vec<(&'a Inner<O>, usize)>,
    first: Option<&'a Leaf>,
    is_reversed: bool,
}

impl<O: Order> Default for Leaves<'_, O> {
    /// None.
    fn default() -> Self {
        Self { above: Vec::new(), first: None, is_reversed: false }
    }
}

impl<O: Order> Tree<O> {
    /// The leaves from that on to which `choose` leads, which is asked for a child at each inner node.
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
    /// The child with the n-th entry; n becomes its number there. The last child if there are not so many.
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
    /// The same first one, and those before it, the last one of them first.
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
