//! Building a set or a hash from entries in canonical order.

use thiserror::Error;

use super::{
    ByHash, Item, LEAF_BYTES_MAX, Value,
    groups::HEAD_BYTES,
    pack::{Pack, Span},
};
use crate::{
    tree::{Tree, build::Edge},
    types::element::Element,
};

/// The range of sizes of built leaves, unless a single entry is larger. Sizes vary from half full to full, so that the
/// leaves do not all split at the same time later.
const BUILT_BYTES: core::ops::Range<usize> = {
    let most = LEAF_BYTES_MAX - HEAD_BYTES;
    most / 2..most
};

/// An entry was appended out of order, or twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("elements of a collection out of order")]
pub(crate) struct OutOfOrder;

/// Builds the tree of a set or hash from entries in canonical order.
pub(crate) struct Builder<V: Value> {
    edge: Edge<ByHash<V>>,
    /// Target size of the next leaf, in bytes.
    leaf_bytes: usize,
    /// Encoded entries that are not in a leaf yet.
    bytes: Vec<u8>,
    spans: Vec<Span>,
}

impl<V: Value> Default for Builder<V> {
    fn default() -> Self {
        Self { edge: Edge::default(), leaf_bytes: 0, bytes: Vec::new(), spans: Vec::new() }
    }
}

impl<V: Value> Builder<V> {
    /// Appends an entry.
    ///
    /// # Errors
    /// The entry does not sort after the previous one. The builder is then unchanged.
    pub(crate) fn push<'a>(&mut self, element: Element<'a>, value: V::Of<'a>) -> Result<(), OutOfOrder> {
        let item = Item::<V> { hash: element.hash(), element, value };
        if let Some(last) = self.spans.last() {
            if item.order(&Item::<V>::read(last.hash, &self.bytes[last.start..])).is_le() {
                return Err(OutOfOrder);
            }
            if self.leaf_bytes < self.bytes.len() + item.len() {
                self.flush();
            }
        }
        // Vary the leaf size pseudo-randomly, by the hash of the leaf's first entry.
        if self.spans.is_empty() {
            self.leaf_bytes = BUILT_BYTES.start + item.hash as usize % BUILT_BYTES.len();
        }
        let start = self.bytes.len();
        self.bytes.resize(start + item.len(), 0);
        item.write(&mut self.bytes[start..]);
        self.spans.push(Span { hash: item.hash, start, len: item.len() });
        Ok(())
    }

    /// Returns the finished tree.
    pub(crate) fn finish(mut self) -> Tree<ByHash<V>> {
        self.flush();
        self.edge.finish()
    }

    fn flush(&mut self) {
        let mut leaves = Vec::new();
        if !self.spans.is_empty() {
            Pack::<V> { bytes: &self.bytes, new: None }.divide(&self.spans, &mut leaves);
        }
        leaves.into_iter().for_each(|leaf| self.edge.push(leaf));
        self.bytes.clear();
        self.spans.clear();
    }
}
