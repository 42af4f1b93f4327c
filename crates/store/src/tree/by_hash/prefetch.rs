//! Prefetches for several lookups together.
//!
//! A lookup in a large tree waits for memory four times in a row: for the bounds of the lowest inner node, the reference
//! to the leaf, the leaf's head, and the group. Here all lookups take each of these steps before any takes the next, so
//! that their cache misses overlap.

use super::{ByHash, Value, group_of, groups};
use crate::{
    record::arena::{prefetch, prefetch_bytes},
    tree::{Node, Tree},
    types::element::Element,
};

/// Maximum number of lookups that are prefetched together.
const LOOKUPS_MAX: usize = 16;
/// Maximum number of bytes that are prefetched of a group. A lone leaf's only group may have megabytes.
const GROUP_BYTES_MAX: usize = 512;

/// The node that a lookup has reached, and the hash that it searches for.
type Lookup<'a, V> = (&'a Node<ByHash<V>>, u64);

/// Lookups that are about to be made, in any trees.
pub(crate) struct UpcomingLookups<'a, V: Value> {
    /// The first `len` are set.
    lookups: [Option<Lookup<'a, V>>; LOOKUPS_MAX],
    len: usize,
}

impl<V: Value> Default for UpcomingLookups<'_, V> {
    fn default() -> Self {
        Self { lookups: [None; LOOKUPS_MAX], len: 0 }
    }
}

impl<'a, V: Value> UpcomingLookups<'a, V> {
    /// Adds the lookup of an element, unless there are [`LOOKUPS_MAX`] already.
    #[inline]
    pub(crate) fn add(&mut self, tree: &'a Tree<ByHash<V>>, element: Element<'_>) {
        if let Some(lookup) = self.lookups.get_mut(self.len) {
            *lookup = Some((&tree.root.node, element.hash()));
            self.len += 1;
        }
    }

    /// Prefetches the nodes and the entries that the lookups will read.
    pub(crate) fn prefetch(&mut self) {
        // A single lookup has nothing to overlap with.
        if self.len < 2 {
            return;
        }
        let lookups = &mut self.lookups[..self.len];
        loop {
            let mut has_inner = false;
            for (node, _) in lookups.iter().flatten() {
                match node {
                    Node::Inner(inner) => {
                        inner.prefetch();
                        has_inner = true;
                    }
                    Node::Leaf(leaf) => leaf.prefetch(groups::HEAD_BYTES),
                }
            }
            if !has_inner {
                break;
            }
            for (node, hash) in lookups.iter_mut().flatten() {
                if let Node::Inner(inner) = *node {
                    *node = &inner.children()[inner.bounds().partition_point(|bound| bound <= hash)].node;
                    prefetch(core::ptr::from_ref(*node));
                }
            }
        }
        for (node, hash) in lookups.iter().flatten() {
            if let Node::Leaf(leaf) = node {
                let group = &leaf.content()[group_of(leaf.content(), *hash)];
                prefetch_bytes(group.as_ptr(), group.len().min(GROUP_BYTES_MAX));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::find, *};

    #[test]
    fn each_lookup_reaches_the_leaf_of_its_element_in_trees_of_any_height() {
        let element = |n: i64| Element::Integer(1 << 60 | n);
        let trees = [(1, 0), (1000, 999), (20_000, 77), (20_000, 15_000)].map(|(len, wanted)| {
            let mut tree = Tree::<ByHash<()>>::default();
            (0..len).for_each(|n| assert!(tree.insert(element(n), ())));
            (tree, element(wanted))
        });
        let mut upcoming = UpcomingLookups::default();
        trees.iter().for_each(|(tree, wanted)| upcoming.add(tree, *wanted));
        upcoming.prefetch();
        for ((_, wanted), lookup) in trees.iter().zip(upcoming.lookups) {
            let Some((Node::Leaf(leaf), hash)) = lookup else { panic!("{wanted:?} has not reached a leaf") };
            assert!(find::<()>(leaf.content(), hash, *wanted).is_some(), "{wanted:?}");
        }
    }
}
