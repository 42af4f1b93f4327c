//! Code shared by the orders whose leaves are plain sequences of entries: lists, sorted sets and the map of consumer
//! groups.

mod build;
mod iter;

use core::ops::Range;

pub(crate) use build::Appender;
pub(crate) use iter::{Forward, Reversed};

use super::{Child, Leaf, Node, Order, Path, Siblings, Sum, Tree};
use crate::types::element::{self, Element};

/// An order whose leaves are sequences of entries with a fixed number of elements each, as in a compact collection.
pub(crate) trait PackedOrder: Order {
    /// Number of elements per entry.
    const WIDTH: usize;

    /// Maximum content of a leaf with more than one entry.
    const LEAF_BYTES_MAX: usize;

    /// The separator between two adjacent leaves, given their contents.
    fn bound(left: &[u8], right: &[u8]) -> Self::Bound;
}

/// The [`Order::JOINED_BYTES_MAX`] of a [`PackedOrder`].
pub(super) const fn joined_bytes_max<O: PackedOrder>() -> u64 {
    O::LEAF_BYTES_MAX as u64 / 2
}

/// Merges two adjacent leaves into one.
pub(super) fn join(left: &Leaf, right: &Leaf) -> Leaf {
    leaf_of(&[left.content(), right.content()])
}

/// Checks that a leaf is well formed, and returns the number and bytes of its entries.
pub(super) fn check<O: PackedOrder>(leaf: &Leaf) -> Sum {
    let sum = sum_of::<O>(leaf.content());
    assert!(
        sum.len <= 1 || leaf.content().len() <= O::LEAF_BYTES_MAX,
        "a leaf has several entries, but not too many"
    );
    sum
}

impl<O: PackedOrder> Tree<O> {
    /// Removes the n-th entry, which must exist. `see` is called with its first element beforehand.
    pub(crate) fn remove(&mut self, n: u64, see: impl FnOnce(Element<'_>)) {
        let (path, place) = self.find(n);
        see(Element::read(&self.leaf(&path).content()[place.start..]).0);
        self.remove_at(&path, place);
    }

    /// Keeps the first n entries, and returns the others.
    pub(crate) fn split_off(&mut self, n: u64) -> Self {
        self.split_off_by(n, |leaf, n| {
            let content = leaf.content();
            let (at, end) = (offset_of_entry::<O>(content, n), content.len());
            let rest =
                Child { sum: sum_of::<O>(&content[at..]), node: Node::Leaf(leaf_of(&[&content[at..]])) };
            leaf.splice(at..end, 0);
            rest
        })
    }

    /// Removes the entry at the byte range `place` of the leaf at the end of a path.
    pub(super) fn remove_at(&mut self, path: &Path, place: Range<usize>) {
        self.remove_entry(path, place.len(), |leaf| {
            leaf.splice(place, 0);
        });
    }

    /// The path to the leaf of the n-th entry, and the entry's byte range in it.
    pub(super) fn find(&self, mut n: u64) -> (Path, Range<usize>) {
        let (path, leaf) = self.seek(|inner| inner.child_of_nth(&mut n));
        let content = leaf.content();
        let start = offset_of_entry::<O>(content, n);
        (path, start..start + entry_len::<O>(&content[start..]))
    }

    /// Where to insert an entry at index `n`: the path to a leaf, the byte offset, and whether that is at either end of
    /// the tree.
    pub(super) fn gap(&self, n: u64) -> (Path, usize, bool) {
        if n == 0 {
            return (self.seek(|_| 0).0, 0, true);
        }
        if n == self.sum().len {
            let (path, leaf) = self.seek(|inner| inner.children().len() - 1);
            return (path, leaf.content().len(), true);
        }
        // Insert after the preceding entry, so that repeated inserts before one entry fill one leaf. If the preceding
        // entry is oversized, use the next leaf instead.
        let (path, before) = self.find(n - 1);
        if before.end <= O::LEAF_BYTES_MAX { (path, before.end, false) } else { (self.find(n).0, 0, false) }
    }

    /// Replaces the byte range `place` of a leaf by an entry, and splits the leaf if it becomes too long. `is_edge`:
    /// the place is at an end of the tree, where more inserts are likely.
    pub(super) fn put(&mut self, path: &Path, place: Range<usize>, entry: &[Element<'_>], is_edge: bool) {
        let len = entry.iter().map(Element::encoded_len).sum();
        let new_len = self.leaf(path).content().len() - place.len() + len;
        let new = Sum { len: 1, bytes: len as u64 };
        let old = Sum { len: u64::from(!place.is_empty()), bytes: place.len() as u64 };
        let is_shorter = len < place.len() && new_len as u64 <= Self::SPARSE_BYTES_MAX;
        // Fast path: the leaf needs neither splitting nor merging.
        if new_len <= O::LEAF_BYTES_MAX && !is_shorter {
            let content = self.leaf_mut(path, new, old).splice(place.clone(), len);
            entry.iter().fold(place.start, |at, element| at + element.write(&mut content[at..]));
            return;
        }
        self.edit(path, |leaf, sum| {
            let content = leaf.content();
            let is_beside = !content.is_empty()
                && place.is_empty()
                && (place.start == 0 || place.start == content.len())
                && (is_edge || O::LEAF_BYTES_MAX < content.len());
            let mut bytes = Vec::with_capacity(if is_beside { len } else { new_len });
            let mut leaves = Vec::new();
            if is_beside {
                // Give the entry its own leaf, and leave the old one alone: it stays full at the growing end, or is too
                // large to copy.
                entry.iter().for_each(|element| element.push(&mut bytes));
                leaves.push((new, leaf_of(&[&bytes])));
                leaves.insert(usize::from(place.start == 0), (*sum, core::mem::take(leaf)));
            } else {
                bytes.extend_from_slice(&content[..place.start]);
                entry.iter().for_each(|element| element.push(&mut bytes));
                bytes.extend_from_slice(&content[place.end..]);
                divide::<O>(&bytes, &mut leaves);
            }
            (*sum, *leaf) = leaves.remove(0);
            siblings(leaf, leaves)
        });
    }

    /// A leaf of at most this many bytes may be worth merging with a neighbour.
    const SPARSE_BYTES_MAX: u64 = O::JOINED_BYTES_MAX / 2;
}

/// Turns `leaves` into nodes that follow the leaf `before`, and computes their separators.
fn siblings<O: PackedOrder>(before: &Leaf, leaves: Vec<(Sum, Leaf)>) -> Siblings<O> {
    let mut before = before.clone();
    let sibling = |(sum, leaf): (Sum, Leaf)| {
        let bound = O::bound(before.content(), leaf.content());
        before = leaf.clone();
        (bound, Child { sum, node: Node::Leaf(leaf) })
    };
    leaves.into_iter().map(sibling).collect()
}

/// Creates a leaf whose content is the concatenation of `parts`.
pub(super) fn leaf_of(parts: &[&[u8]]) -> Leaf {
    Leaf::new(parts.iter().map(|part| part.len()).sum(), |mut content| {
        for part in parts {
            let (here, rest) = content.split_at_mut(part.len());
            here.copy_from_slice(part);
            content = rest;
        }
    })
}

/// Splits encoded entries, at least one, into leaves that fit.
fn divide<O: PackedOrder>(bytes: &[u8], leaves: &mut Vec<(Sum, Leaf)>) {
    let first_len = entry_len::<O>(bytes);
    if bytes.len() <= O::LEAF_BYTES_MAX || first_len == bytes.len() {
        return leaves.push((sum_of::<O>(bytes), leaf_of(&[bytes])));
    }
    // Find the entry boundaries just before and after the middle, and split at the nearer one.
    let (mut before, mut at) = (0, first_len);
    while at < bytes.len() / 2 {
        before = at;
        at += entry_len::<O>(&bytes[at..]);
    }
    let is_before_nearer = before != 0 && bytes.len() / 2 - before < at - bytes.len() / 2;
    let (left, right) = bytes.split_at(if is_before_nearer || at == bytes.len() { before } else { at });
    divide::<O>(left, leaves);
    divide::<O>(right, leaves);
}

/// Length of the entry at the start of `bytes`.
#[inline]
pub(super) fn entry_len<O: PackedOrder>(bytes: &[u8]) -> usize {
    (0..O::WIDTH).fold(0, |at, _| at + element::skip(&bytes[at..]))
}

/// Byte offset of entry `n` in a leaf's content.
#[inline]
fn offset_of_entry<O: PackedOrder>(content: &[u8], n: u64) -> usize {
    (0..n).fold(0, |at, _| at + entry_len::<O>(&content[at..]))
}

/// Number and bytes of these encoded entries.
fn sum_of<O: PackedOrder>(bytes: &[u8]) -> Sum {
    let (mut at, mut len) = (0, 0);
    while at < bytes.len() {
        at += entry_len::<O>(&bytes[at..]);
        len += 1;
    }
    Sum { len, bytes: bytes.len() as u64 }
}
