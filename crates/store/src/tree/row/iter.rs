//! Iteration over a list or a sorted set, in both directions.

use super::{PackedOrder, entry_len, offset_of_entry};
use crate::{
    tree::{ByIndex, Leaf, Tree, walk::Leaves},
    types::{compact::Elements, element::Element},
};

/// A forward iterator over the elements of the entries.
pub(crate) struct Forward<'a, O: PackedOrder = ByIndex> {
    here: Elements<'a>,
    leaves: Leaves<'a, O>,
}

/// A backward iterator over the elements of the entries. The elements within an entry come in reverse too.
pub(crate) struct Reversed<'a, O: PackedOrder = ByIndex> {
    /// The remaining elements of the current leaf. The next one is at the end.
    ready: Vec<Element<'a>>,
    leaves: Leaves<'a, O>,
}

impl<O: PackedOrder> Tree<O> {
    /// Iterates from the n-th entry on, counting from 0.
    pub(crate) fn iter_at(&self, mut n: u64) -> Forward<'_, O> {
        if self.sum().len <= n {
            return Elements::new(&[]).into();
        }
        let mut leaves = self.leaves(|inner| inner.child_of_nth(&mut n));
        let content = leaves.next().map_or(&[][..], Leaf::content);
        Forward { here: Elements::new(&content[offset_of_entry::<O>(content, n)..]), leaves }
    }

    /// Iterates backwards over the first n entries.
    pub(crate) fn iter_back(&self, n: u64) -> Reversed<'_, O> {
        let Some(mut last) = n.min(self.sum().len).checked_sub(1) else { return Elements::new(&[]).into() };
        let mut leaves = self.leaves(|inner| inner.child_of_nth(&mut last)).reversed();
        let content = leaves.next().map_or(&[][..], Leaf::content);
        let start = offset_of_entry::<O>(content, last);
        let end = start + entry_len::<O>(&content[start..]);
        Reversed { leaves, ..Elements::new(&content[..end]).into() }
    }
}

/// Iterates over a compact collection.
impl<'a, O: PackedOrder> From<Elements<'a>> for Forward<'a, O> {
    fn from(here: Elements<'a>) -> Self {
        Self { here, leaves: Leaves::default() }
    }
}

/// Iterates backwards over a compact collection.
impl<'a, O: PackedOrder> From<Elements<'a>> for Reversed<'a, O> {
    fn from(elements: Elements<'a>) -> Self {
        Self { ready: elements.collect(), leaves: Leaves::default() }
    }
}

impl<'a, O: PackedOrder> Iterator for Forward<'a, O> {
    type Item = Element<'a>;

    #[inline]
    fn next(&mut self) -> Option<Element<'a>> {
        loop {
            if let Some(element) = self.here.next() {
                return Some(element);
            }
            self.here = Elements::new(self.leaves.next()?.content());
        }
    }
}

impl<'a, O: PackedOrder> Iterator for Reversed<'a, O> {
    type Item = Element<'a>;

    fn next(&mut self) -> Option<Element<'a>> {
        loop {
            if let Some(element) = self.ready.pop() {
                return Some(element);
            }
            self.ready.extend(Elements::new(self.leaves.next()?.content()));
        }
    }
}
