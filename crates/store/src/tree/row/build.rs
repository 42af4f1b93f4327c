//! Building a list or a sorted set by appending.

use super::{PackedOrder, leaf_of, siblings};
use crate::{
    tree::{ByIndex, Leaf, Sum, Tree, build::Edge},
    types::element::Element,
};

/// Builds a tree from entries that are appended in order.
pub(crate) struct Appender<O: PackedOrder = ByIndex> {
    edge: Edge<O>,
    /// The most recently completed leaf, from which the next separator is computed.
    before: Leaf,
    /// Encoded entries that are not in a leaf yet. `len` is their number.
    bytes: Vec<u8>,
    len: u64,
    /// Bytes of the last entry.
    last_len: usize,
}

impl<O: PackedOrder> Default for Appender<O> {
    fn default() -> Self {
        Self { edge: Edge::default(), before: Leaf::default(), bytes: Vec::new(), len: 0, last_len: 0 }
    }
}

impl<O: PackedOrder> Appender<O> {
    /// Appends an entry.
    pub(in crate::tree) fn push_entry(&mut self, entry: &[Element<'_>]) {
        let len = entry.iter().map(Element::encoded_len).sum();
        if O::LEAF_BYTES_MAX < self.bytes.len() + len {
            self.flush();
        }
        entry.iter().for_each(|element| element.push(&mut self.bytes));
        self.len += 1;
        self.last_len = len;
    }

    /// The bytes of the last entry; empty before the first one.
    pub(in crate::tree) fn last(&self) -> &[u8] {
        &self.bytes[self.bytes.len() - self.last_len..]
    }

    /// Returns the finished tree.
    pub(crate) fn finish(mut self) -> Tree<O> {
        self.flush();
        self.edge.finish()
    }

    fn flush(&mut self) {
        if self.len != 0 {
            let sum = Sum { len: core::mem::take(&mut self.len), bytes: self.bytes.len() as u64 };
            let leaf = leaf_of(&[&self.bytes]);
            let siblings = siblings(&self.before, vec![(sum, leaf.clone())]);
            siblings.into_iter().for_each(|leaf| self.edge.push(leaf));
            self.before = leaf;
            self.bytes.clear();
        }
    }
}
