//! The order of lists: by position alone. A leaf is a sequence of encoded elements, as in a compact list.

#[cfg(test)]
mod tests;

use super::{
    Appender, Leaf, Order, PackedOrder, Sum, Tree,
    row::{self, joined_bytes_max},
};
use crate::types::element::Element;

/// Maximum content of a leaf with more than one element. With the allocation's header, that is 4 KiB.
const LEAF_BYTES_MAX: usize = 4096 - 18;

/// Orders elements by their position.
pub(crate) enum ByIndex {}

impl Order for ByIndex {
    type Bound = ();

    const JOINED_BYTES_MAX: u64 = joined_bytes_max::<Self>();

    fn join(left: &Leaf, right: &Leaf) -> Leaf {
        row::join(left, right)
    }

    fn check(leaf: &Leaf, _: Option<&()>, _: Option<&()>) -> Sum {
        row::check::<Self>(leaf)
    }
}

impl PackedOrder for ByIndex {
    const WIDTH: usize = 1;
    const LEAF_BYTES_MAX: usize = LEAF_BYTES_MAX;

    fn bound(_: &[u8], _: &[u8]) {}
}

impl Tree<ByIndex> {
    /// The n-th element, counted from 0.
    pub(crate) fn nth(&self, n: u64) -> Option<Element<'_>> {
        self.iter_at(n).next()
    }

    /// Inserts an element at index `n`, which is at most the length of the list.
    pub(crate) fn insert(&mut self, n: u64, element: Element<'_>) {
        let (path, at, is_edge) = self.gap(n);
        self.put(&path, at..at, &[element], is_edge);
    }

    /// Replaces the element at index `n`, which must exist.
    pub(crate) fn replace(&mut self, n: u64, element: Element<'_>) {
        let (path, place) = self.find(n);
        self.put(&path, place, &[element], false);
    }
}

impl Appender<ByIndex> {
    /// Appends an element.
    pub(crate) fn push(&mut self, element: Element<'_>) {
        self.push_entry(&[element]);
    }
}
