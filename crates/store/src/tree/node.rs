//! The nodes of the tree, with the splitting and merging that keeps it balanced.

use core::ops::{AddAssign, SubAssign};
use std::sync::Arc;

use super::{Leaf, Order};
use crate::record::arena::prefetch_bytes;

/// Maximum number of children of an inner node. That many fill a size class of the allocator.
pub(super) const CHILDREN_MAX: usize = 32;
/// Adjacent inner nodes are merged if they have at most this many children together.
const JOINED_CHILDREN_MAX: usize = CHILDREN_MAX / 2;
/// Maximum number of inner nodes above a leaf. Two neighbours have more than [`JOINED_CHILDREN_MAX`] children together,
/// so each level has at least eight times as many nodes as the one above, and 2^32 entries need far fewer levels.
pub(super) const DEPTH_MAX: usize = 16;

/// The number and size of the entries in a subtree.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Sum {
    /// Number of entries.
    pub(crate) len: u64,
    /// Encoded bytes of the entries, without the overhead of leaves and nodes.
    pub(crate) bytes: u64,
}

/// A node, with the sum of its subtree.
#[derive(Debug)]
pub(super) struct Child<O: Order> {
    pub(super) sum: Sum,
    pub(super) node: Node<O>,
}

/// A reference to a node, which trees may share. A shared node is copied before it is changed.
#[derive(Debug)]
pub(super) enum Node<O: Order> {
    Leaf(Leaf),
    Inner(Arc<Inner<O>>),
}

/// An inner node.
///
/// # Invariants
/// - It has 1 to [`CHILDREN_MAX`] children, none of them empty and all of the same height.
/// - `bounds[i]` is a lower bound for child i, and an upper bound for the children before it. `bounds[0]` has no
///   meaning.
#[derive(Debug)]
pub(super) struct Inner<O: Order> {
    bounds: [O::Bound; CHILDREN_MAX],
    children: Vec<Child<O>>,
}

/// Nodes with their lower bounds, such as those split off a node and to be inserted after it.
pub(super) type Siblings<O> = Vec<(<O as Order>::Bound, Child<O>)>;

/// The index of the child to take at each inner node, from the root to a leaf.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Path {
    at: [u8; DEPTH_MAX],
    len: u8,
}

impl Path {
    #[inline]
    pub(super) fn push(&mut self, at: usize) {
        self.at[usize::from(self.len)] = at as u8;
        self.len += 1;
    }

    #[inline]
    pub(super) fn steps(&self) -> &[u8] {
        &self.at[..usize::from(self.len)]
    }
}

impl AddAssign for Sum {
    #[inline]
    fn add_assign(&mut self, other: Self) {
        self.len += other.len;
        self.bytes += other.bytes;
    }
}

impl SubAssign for Sum {
    #[inline]
    fn sub_assign(&mut self, other: Self) {
        self.len -= other.len;
        self.bytes -= other.bytes;
    }
}

impl<O: Order> Clone for Child<O> {
    fn clone(&self) -> Self {
        Self { sum: self.sum, node: self.node.clone() }
    }
}

impl<O: Order> Default for Child<O> {
    fn default() -> Self {
        Self { sum: Sum::default(), node: Node::Leaf(Leaf::default()) }
    }
}

impl<O: Order> Node<O> {
    /// Whether another tree has this node too.
    pub(super) fn is_shared(&self) -> bool {
        match self {
            Self::Leaf(leaf) => leaf.is_shared(),
            Self::Inner(inner) => Arc::strong_count(inner) > 1,
        }
    }
}

impl<O: Order> Clone for Node<O> {
    fn clone(&self) -> Self {
        match self {
            Self::Leaf(leaf) => Self::Leaf(leaf.clone()),
            Self::Inner(inner) => Self::Inner(Arc::clone(inner)),
        }
    }
}

impl<O: Order> Clone for Inner<O> {
    fn clone(&self) -> Self {
        let mut children = Vec::with_capacity(CHILDREN_MAX);
        children.extend_from_slice(&self.children);
        Self { bounds: self.bounds.clone(), children }
    }
}

impl<O: Order> Child<O> {
    /// Descends along a path, copying shared nodes, and returns the leaf. Adds `new` to every sum on the way, and
    /// subtracts `old`.
    pub(super) fn leaf_mut(&mut self, steps: &[u8], new: Sum, old: Sum) -> &mut Leaf {
        let mut child = self;
        let mut steps = steps.iter();
        loop {
            child.sum += new;
            child.sum -= old;
            match &mut child.node {
                Node::Leaf(leaf) => return leaf,
                Node::Inner(inner) => {
                    let at = steps.next().expect("a path leads to a leaf");
                    child = &mut Arc::make_mut(inner).children[usize::from(*at)];
                }
            }
        }
    }

    /// Moves the leaf that has entry `index` to a new allocation, and the inner nodes that start with that entry. Returns the
    /// number of entries that need no further visit, and the bytes that it has copied.
    pub(super) fn relocate(&mut self, mut index: u64) -> Sum {
        let len = self.sum.len - index;
        match &mut self.node {
            Node::Leaf(leaf) => Sum { len, bytes: leaf.relocate() as u64 },
            Node::Inner(inner) if Arc::strong_count(inner) > 1 => Sum { len, bytes: 0 },
            Node::Inner(inner) => {
                if index == 0 {
                    *inner = Arc::new(Inner::clone(inner));
                }
                for child in &mut Arc::make_mut(inner).children {
                    match index.checked_sub(child.sum.len) {
                        Some(rest) => index = rest,
                        None => return child.relocate(index),
                    }
                }
                unreachable!("a node has the entries of its children")
            }
        }
    }

    /// Calls `edit` to change the leaf at the end of a path and its sum, and inserts the leaves that it returns after
    /// that leaf. Returns the nodes that were split off this node, for the parent to insert.
    pub(super) fn edit(
        &mut self,
        steps: &[u8],
        edit: impl FnOnce(&mut Leaf, &mut Sum) -> Siblings<O>,
    ) -> Siblings<O> {
        let inner = match &mut self.node {
            Node::Leaf(leaf) => return edit(leaf, &mut self.sum),
            Node::Inner(inner) => Arc::make_mut(inner),
        };
        let at = usize::from(steps[0]);
        let child = &mut inner.children[at];
        let before = child.sum;
        let siblings = child.edit(&steps[1..], edit);
        self.sum -= before;
        self.sum += child.sum;
        if !siblings.is_empty() {
            siblings.iter().for_each(|(_, sibling)| self.sum += sibling.sum);
            return self.insert_after(at, siblings);
        }
        if child.sum.bytes < before.bytes && child.is_sparse() {
            inner.rebalance_child(at);
        }
        Vec::new()
    }

    /// Inserts siblings after child `at`. If the node overflows, splits it and returns the second half.
    fn insert_after(&mut self, at: usize, siblings: Siblings<O>) -> Siblings<O> {
        let Node::Inner(inner) = &mut self.node else { unreachable!("a leaf has no children") };
        let inner = Arc::make_mut(inner);
        let mut all = inner.take();
        all.splice(at + 1..at + 1, siblings);
        if all.len() <= CHILDREN_MAX {
            inner.fill(all);
            return Vec::new();
        }
        let second = all.split_off(all.len() / 2);
        inner.fill(all);
        let (bound, second) = Self::above(second);
        self.sum -= second.sum;
        vec![(bound, second)]
    }

    /// Creates an inner node over `children`, which must not be empty. Returns it with its lower bound.
    pub(super) fn above(children: Siblings<O>) -> (O::Bound, Self) {
        let bound = children[0].0.clone();
        let mut sum = Sum::default();
        children.iter().for_each(|(_, child)| sum += child.sum);
        let mut inner = Inner { bounds: Default::default(), children: Vec::with_capacity(CHILDREN_MAX) };
        inner.fill(children);
        (bound, Self { sum, node: Node::Inner(Arc::new(inner)) })
    }

    /// Whether the node is small enough to try merging it with a neighbour.
    fn is_sparse(&self) -> bool {
        match &self.node {
            Node::Leaf(_) => self.sum.bytes <= O::JOINED_BYTES_MAX / 2,
            Node::Inner(inner) => inner.children.len() <= JOINED_CHILDREN_MAX / 2,
        }
    }

    /// Merges this node with the next one if they are small enough. `bound` is the separator between them.
    fn joined(&self, bound: &O::Bound, next: &Self) -> Option<Self> {
        let mut sum = self.sum;
        sum += next.sum;
        let node = match (&self.node, &next.node) {
            (Node::Leaf(left), Node::Leaf(right)) if sum.bytes <= O::JOINED_BYTES_MAX => {
                Node::Leaf(O::join(left, right))
            }
            (Node::Inner(left), Node::Inner(right))
                if left.children.len() + right.children.len() <= JOINED_CHILDREN_MAX =>
            {
                let mut all = Inner::clone(left).take();
                let middle = all.len();
                all.extend(Inner::clone(right).take());
                // The right node's first bound had no meaning. Inside the merged node it must be the real separator.
                all[middle].0 = bound.clone();
                return Some(Self::above(all).1);
            }
            _ => return None,
        };
        Some(Self { sum, node })
    }
}

impl<O: Order> Inner<O> {
    /// The lower bounds of all children but the first.
    #[inline]
    pub(super) fn bounds(&self) -> &[O::Bound] {
        &self.bounds[1..self.children.len()]
    }

    /// Prefetches the bounds, so that the steps of a binary search do not wait for memory one after the other.
    #[inline]
    pub(super) fn prefetch(&self) {
        prefetch_bytes(core::ptr::from_ref(self).cast(), size_of::<Self>());
    }

    #[inline]
    pub(super) fn children(&self) -> &[Child<O>] {
        &self.children
    }

    /// Consumes the node and returns its children, for freeing them.
    pub(super) fn into_children(self) -> Vec<Child<O>> {
        self.children
    }

    /// Takes all children out, with their bounds. [`Inner::fill`] puts children back.
    pub(super) fn take(&mut self) -> Siblings<O> {
        self.bounds.iter_mut().map(core::mem::take).zip(self.children.drain(..)).collect()
    }

    /// Sets the children of a node that has none.
    pub(super) fn fill(&mut self, all: Siblings<O>) {
        for (at, (bound, child)) in all.into_iter().enumerate() {
            self.bounds[at] = bound;
            self.children.push(child);
        }
    }

    /// Removes a child that has become empty, or merges one that has become sparse with a neighbour.
    fn rebalance_child(&mut self, at: usize) {
        if self.children[at].sum.len == 0 {
            self.remove(at);
            return;
        }
        for left in [at, at.wrapping_sub(1)] {
            if let [first, second, ..] = &self.children[left.min(self.children.len())..]
                && let Some(joined) = first.joined(&self.bounds[left + 1], second)
            {
                self.children[left] = joined;
                self.remove(left + 1);
                return;
            }
        }
    }

    /// Removes a child. Its key range passes to the previous child, or to the next one if it was the first.
    fn remove(&mut self, at: usize) {
        self.children.remove(at);
        self.bounds[at..].rotate_left(1);
    }
}

impl<O: Order> Child<O> {
    /// Checks the invariants of the subtree, and returns its height.
    pub(super) fn check(&self, from: Option<&O::Bound>, to: Option<&O::Bound>) -> usize {
        let inner = match &self.node {
            Node::Leaf(leaf) => {
                assert_eq!(O::check(leaf, from, to), self.sum, "a leaf's sum is that of its entries");
                return 0;
            }
            Node::Inner(inner) => inner,
        };
        let len = inner.children.len();
        assert!((1..=CHILDREN_MAX).contains(&len), "an inner node has children, but not too many");
        let mut sum = Sum::default();
        let mut depth = None;
        for (at, child) in inner.children.iter().enumerate() {
            assert_ne!(child.sum.len, 0, "no child is empty");
            sum += child.sum;
            let from = if at == 0 { from } else { Some(&inner.bounds[at]) };
            let to = if at + 1 == len { to } else { Some(&inner.bounds[at + 1]) };
            let below = child.check(from, to);
            assert_eq!(*depth.get_or_insert(below), below, "all leaves are equally deep");
        }
        assert_eq!(sum, self.sum, "a node's sum is that of its children");
        depth.map_or(0, |depth| depth + 1)
    }
}
