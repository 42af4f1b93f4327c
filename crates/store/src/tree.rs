//! The data structure behind every large collection: a counted, copy-on-write B+tree with packed leaves.
//!
//! ```text
//!            inner            up to 32 children: a lower bound, the number and bytes of entries, the node
//!          /   |   \
//!      inner inner inner
//!      / | \  ...
//!  leaf leaf leaf             a run of bytes of up to 2 or 4 KiB, or a single entry
//! ```
//!
//! - [`Tree::share`] copies a tree in O(1). A later change copies only the nodes on its path. Snapshots and long
//!   commands rely on this.
//! - An [`Order`] defines the format of the entries and how they are sorted. There are five: [`ByHash`] for sets and
//!   hashes, [`ByIndex`] for lists, [`ByScore`] for sorted sets, and [`ById`] and [`ByKey`] for streams and their
//!   groups.
//! - Inner nodes store the number and bytes of the entries below each child, so finding the n-th entry takes O(log n).
//! - Nothing observable depends on where leaves are split. That depends on a tree's history, and differs between
//!   replicas.
//! - A discarded tree is freed one leaf at a time by [`TreeGarbage`]. Dropping a large tree at once would stall the
//!   thread.

mod build;
mod by_hash;
mod by_id;
mod by_index;
mod by_key;
mod by_score;
mod free;
mod leaf;
mod node;
mod row;
mod split;
#[cfg(test)]
mod tests;
mod walk;

use core::fmt;

pub(crate) use by_hash::{Builder, ByHash, Iter, OutOfOrder, Text, UpcomingLookups, Value};
pub(crate) use by_id::ById;
pub(crate) use by_index::ByIndex;
pub(crate) use by_key::{ByKey, Row};
pub(crate) use by_score::{Boundary, ByScore, place_of};
pub(crate) use free::TreeGarbage;
pub(crate) use leaf::Leaf;
pub(crate) use node::Sum;
use node::{Child, Inner, Node, Path, Siblings};
pub(crate) use row::{Appender, Forward, PackedOrder, Reversed};

/// An ordering of entries, together with their format within a leaf.
///
/// The tree itself never interprets a leaf. Each order adds its own methods to `Tree<Self>`, which find a leaf with
/// [`Tree::seek`] and change it with [`Tree::edit`].
pub(crate) trait Order: Sized {
    /// The separator between two adjacent nodes: greater than all keys to its left, and at most the first key to its
    /// right. An order by position needs none.
    type Bound: Clone + Default + fmt::Debug;

    /// After a leaf has shrunk, it is merged with a neighbour if their entries have at most this many bytes together.
    const JOINED_BYTES_MAX: u64;

    /// Merges two adjacent leaves into one.
    fn join(left: &Leaf, right: &Leaf) -> Leaf;

    /// Checks that a leaf is well formed and within two bounds, and returns the number and bytes of its entries.
    ///
    /// # Panics
    /// If the check fails.
    fn check(leaf: &Leaf, from: Option<&Self::Bound>, to: Option<&Self::Bound>) -> Sum;
}

/// The entries of a large collection.
///
/// # Invariants
/// All leaves are at the same depth, and only the root may be empty. An inner node's sums are those of its children,
/// and its bounds are in ascending order. A root that is an inner node has more than one child.
pub(crate) struct Tree<O: Order> {
    root: Child<O>,
}

impl<O: Order> Default for Tree<O> {
    fn default() -> Self {
        Self { root: Child::default() }
    }
}

impl<O: Order> fmt::Debug for Tree<O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tree({:?})", self.root.sum)
    }
}

impl<O: Order> Tree<O> {
    /// Copies the tree in O(1). Both trees share their nodes, and copy a node before changing it.
    pub(crate) fn share(&self) -> Self {
        Self { root: self.root.clone() }
    }

    /// The number of entries and their total bytes.
    pub(crate) fn sum(&self) -> Sum {
        self.root.sum
    }

    /// Does one step of a [pass](crate::keyspace::relocation) from entry `index` on, and returns the entries that it has
    /// passed and the bytes that it has copied. If the tree has no such entry, it makes `index` one of the next tree.
    pub(crate) fn relocate(&mut self, index: &mut u64) -> Option<Sum> {
        let Some(rest) = index.checked_sub(self.root.sum.len) else {
            return Some(self.root.relocate(*index));
        };
        *index = rest;
        None
    }

    /// Checks all invariants.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub(crate) fn check_invariants(&self) {
        self.root.check(None, None);
        if let Node::Inner(inner) = &self.root.node {
            assert!(1 < inner.children().len(), "a root has more than one child");
        }
    }

    /// Descends to a leaf, and returns it with its path. `choose` picks the child at each inner node.
    #[inline]
    fn seek<'a>(&'a self, mut choose: impl FnMut(&'a Inner<O>) -> usize) -> (Path, &'a Leaf) {
        let mut path = Path::default();
        let mut node = &self.root.node;
        loop {
            match node {
                Node::Leaf(leaf) => return (path, leaf),
                Node::Inner(inner) => {
                    let at = choose(inner);
                    path.push(at);
                    node = &inner.children()[at].node;
                }
            }
        }
    }

    /// The leaf at the end of a path.
    fn leaf(&self, path: &Path) -> &Leaf {
        let mut steps = path.steps().iter();
        self.seek(|_| steps.next().map_or(0, |at| usize::from(*at))).1
    }

    /// The leaf at the end of a path, for a change that adds `new` and removes `old`. The sums on the path are updated.
    /// The change must leave the leaf neither small enough to merge nor large enough to split.
    fn leaf_mut(&mut self, path: &Path, new: Sum, old: Sum) -> &mut Leaf {
        self.root.leaf_mut(path.steps(), new, old)
    }

    /// Calls `edit` to change the leaf at the end of a path and its sum, then splits or merges nodes as needed. `edit`
    /// returns new leaves to insert after this one. A leaf that it leaves without entries must have no content.
    fn edit(&mut self, path: &Path, edit: impl FnOnce(&mut Leaf, &mut Sum) -> Siblings<O>) {
        let siblings = self.root.edit(path.steps(), edit);
        // The root was split, so the tree grows by one level.
        if !siblings.is_empty() {
            let mut all = vec![(O::Bound::default(), core::mem::take(&mut self.root))];
            all.extend(siblings);
            self.root = Child::above(all).1;
        }
        self.collapse_root();
    }

    /// Removes an entry of `bytes` bytes from the leaf at the end of a path. `cut` removes it from the leaf's content.
    fn remove_entry(&mut self, path: &Path, bytes: usize, cut: impl FnOnce(&mut Leaf)) {
        let old = Sum { len: 1, bytes: bytes as u64 };
        let left = self.leaf(path).content().len() - bytes;
        // Fast path: the leaf stays too large to be merged, so the tree's shape does not change.
        if O::JOINED_BYTES_MAX < left as u64 {
            return cut(self.leaf_mut(path, Sum::default(), old));
        }
        self.edit(path, |leaf, sum| {
            *sum -= old;
            if sum.len == 0 {
                *leaf = Leaf::default();
            } else {
                cut(leaf);
            }
            Vec::new()
        });
    }

    /// Removes root nodes that have at most one child.
    fn collapse_root(&mut self) {
        while let Node::Inner(inner) = &self.root.node
            && let [] | [_] = inner.children()
        {
            self.root = inner.children().first().cloned().unwrap_or_default();
        }
    }
}
