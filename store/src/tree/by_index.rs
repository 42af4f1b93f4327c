//! The order of lists: by place alone. A leaf is its elements one behind the other, as in a compact list.

#[cfg(test)]
mod tests;

use super::{
    Appender, InRow, Leaf, Order, Sum, Tree,
    row::{self, joined_bytes_max},
};
use crate::types::element::Element;

/// Most bytes of a leaf's content, if it has more than one element: with the counts in front of it, 4 KiB.
const LEAF_BYTES_MAX: usize = 4096 - 18;

/// By place.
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

impl InRow for ByIndex {
    const WIDTH: usize = 1;
    const LEAF_BYTES_MAX: usize = LEAF_BYTES_MAX;

    fn bound(_: &[u8], _: &[u8]) {}
}

impl Tree<ByIndex> {
    /// The n-th element, counted from 0.
    pub(crate) fn nth(&self, n: u64) -> Option<Element<'_>> {
        self.iter_at(n).next()
    }

    /// Inserts an element, which becomes the n-th; `n`: the length of the list at most.
    pub(crate) fn insert(&mut self, n: u64, element: Element<'_>) {
        let (path, at, is_edge) = self.gap(n);
        self.put(&path, at..at, &[element], is_edge);
    }

    /// Puts an element in the place of the n-th one, which there is.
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
