//! What holds every large collection: a counted B+tree with packed leaves that is copied where it changes.
//!
//! ```text
//!            inner            up to 32 children: a lower bound, the number and bytes of entries, the node
//!          /   |   \
//!      inner inner inner
//!      / | \  ...
//!  leaf leaf leaf             a run of bytes of up to 2 or 4 KiB, or a single entry
//! ```
//!
//! - [`Tree::share`] takes the whole content in no time; afterwards a change copies the nodes on its way, and no others.
//! - What an entry is and where it stands is up to an [`Order`]. There are five: [`ByHash`], for sets and hashes,
//!   [`ByIndex`], for lists, [`ByScore`], for sorted sets, and [`ById`] and [`ByKey`], for streams and their groups.
//! - Number and bytes of the entries are kept in the inner nodes, so the n-th entry is found as fast as any.
//! - Nothing that can be observed depends on where leaves begin, hence not on the history either.
//! - A tree that is no longer needed is taken apart by [`TreeGarbage`], a leaf at a time. Dropped in place, a large one would
//!   hold its thread up for as long as all its leaves take.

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

pub(crate) use by_hash::{Builder, ByHash, Iter, OutOfOrder, Text, Value};
pub(crate) use by_id::ById;
pub(crate) use by_index::ByIndex;
pub(crate) use by_key::{ByKey, Row};
pub(crate) use by_score::{Boundary, ByScore, place_of};
pub(crate) use free::TreeGarbage;
pub(crate) use leaf::Leaf;
pub(crate) use node::Sum;
use node::{Child, Inner, Node, Path, Siblings};
pub(crate) use row::{Appender, Forward, InRow, Reversed};

/// An order of entries, and their form within a leaf.
///
/// The tree itself never looks into a leaf. An order has methods of its own on `Tree<Self>`: they find a leaf with
/// [`Tree::seek`], and change it with [`Tree::edit`].
pub(crate) trait Order: Sized {
    /// What stands between two neighbours: at most the key of the first entry behind it, above all keys before it.
    /// Orders that go by place alone need none.
    type Bound: Clone + Default + fmt::Debug;

    /// Most bytes of entries of two neighbouring leaves that are joined when one of them has shrunk.
    const JOINED_BYTES_MAX: u64;

    /// One leaf with the entries of two neighbours.
    fn join(left: &Leaf, right: &Leaf) -> Leaf;

    /// Checks that a leaf is well formed and between two bounds, and returns what is in it.
    ///
    /// # Panics
    /// When it is not.
    fn check(leaf: &Leaf, from: Option<&Self::Bound>, to: Option<&Self::Bound>) -> Sum;
}

/// The entries of a large collection.
///
/// # Invariants
/// All leaves are equally deep; no node but the root is empty; an inner node's sums are those of its children, and its
/// bounds rise. A root has more than one child.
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
    /// The same content once more. Costs as much for ten million entries as for one; what either of the two changes
    /// later is copied first.
    pub(crate) fn share(&self) -> Self {
        Self { root: self.root.clone() }
    }

    /// How many entries it has, and how many bytes they take.
    pub(crate) fn sum(&self) -> Sum {
        self.root.sum
    }

    /// Checks all invariants.
    ///
    /// # Panics
    /// When one is broken.
    pub(crate) fn check_invariants(&self) {
        self.root.check(None, None);
        if let Node::Inner(inner) = &self.root.node {
            assert!(1 < inner.children().len(), "a root has more than one child");
        }
    }

    /// The leaf to which `choose` leads, which is asked for a child at each inner node.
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

    /// The leaf at the end of a path, to be changed so that `new` comes and `old` goes. It keeps its place: there is more in
    /// it afterwards than makes it worth joining with a neighbour, and not too much.
    fn leaf_mut(&mut self, path: &Path, new: Sum, old: Sum) -> &mut Leaf {
        self.root.leaf_mut(path.steps(), new, old)
    }

    /// Lets `edit` change the leaf at the end of a path, and the sum of its entries with it. A leaf without entries has
    /// no content either. What `edit` returns becomes the leaf's next neighbours.
    fn edit(&mut self, path: &Path, edit: impl FnOnce(&mut Leaf, &mut Sum) -> Siblings<O>) {
        let siblings = self.root.edit(path.steps(), edit);
        if !siblings.is_empty() {
            let mut all = vec![(O::Bound::default(), core::mem::take(&mut self.root))];
            all.extend(siblings);
            self.root = Child::above(all).1;
        }
        self.lower_root();
    }

    /// Has `cut` take an entry of so many bytes out of the leaf at the end of a path.
    fn remove_entry(&mut self, path: &Path, bytes: usize, cut: impl FnOnce(&mut Leaf)) {
        let old = Sum { len: 1, bytes: bytes as u64 };
        let left = self.leaf(path).content().len() - bytes;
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

    /// Does without a root of one child or none.
    fn lower_root(&mut self) {
        while let Node::Inner(inner) = &self.root.node
            && let [] | [_] = inner.children()
        {
            self.root = inner.children().first().cloned().unwrap_or_default();
        }
    }
}
