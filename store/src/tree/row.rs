//! What lists and sorted sets share: leaves whose entries stand one behind the other, in the order of the tree.

mod build;
mod iter;

use core::ops::Range;

pub(crate) use build::Appender;
pub(crate) use iter::{Forward, Reversed};

use super::{Child, Leaf, Node, Order, Path, Siblings, Sum, Tree};
use crate::types::element::{self, Element};

/// An order whose leaves are entries of so many elements one behind the other, as in a compact collection.
pub(crate) trait InRow: Order {
    /// Elements of an entry.
    const WIDTH: usize;

    /// Most bytes of a leaf's content, if it has more than one entry.
    const LEAF_BYTES_MAX: usize;

    /// What stands between a leaf and the next one, given the entries of both.
    fn bound(left: &[u8], right: &[u8]) -> Self::Bound;
}

/// The [`Order::JOINED_BYTES_MAX`] of such an order.
pub(super) const fn joined_bytes_max<O: InRow>() -> u64 {
    O::LEAF_BYTES_MAX as u64 / 2
}

/// One leaf with the entries of two neighbours.
pub(super) fn join(left: &Leaf, right: &Leaf) -> Leaf {
    leaf_of(&[left.content(), right.content()])
}

/// Checks that a leaf is well formed, and returns what is in it.
pub(super) fn check<O: InRow>(leaf: &Leaf) -> Sum {
    let sum = sum_of::<O>(leaf.content());
    assert!(
        sum.len <= 1 || leaf.content().len() <= O::LEAF_BYTES_MAX,
        "a leaf has several entries, but not too many"
    );
    sum
}

impl<O: InRow> Tree<O> {
    /// Removes the n-th entry, which there is, after `see` saw its first element.
    pub(crate) fn remove(&mut self, n: u64, see: impl FnOnce(Element<'_>)) {
        let (path, place) = self.find(n);
        see(Element::read(&self.leaf(&path).content()[place.start..]).0);
        self.remove_at(&path, place);
    }

    /// Keeps the first n entries, and returns the others.
    pub(crate) fn split_off(&mut self, n: u64) -> Self {
        self.split_off_by(n, |leaf, n| {
            let content = leaf.content();
            let (at, end) = (behind::<O>(content, n), content.len());
            let rest =
                Child { sum: sum_of::<O>(&content[at..]), node: Node::Leaf(leaf_of(&[&content[at..]])) };
            leaf.splice(at..end, 0);
            rest
        })
    }

    /// Removes the entry in a place of the leaf at the end of a path.
    pub(super) fn remove_at(&mut self, path: &Path, place: Range<usize>) {
        self.remove_entry(path, place.len(), |leaf| {
            leaf.splice(place, 0);
        });
    }

    /// The leaf of the n-th entry, and where that stands in it.
    pub(super) fn find(&self, mut n: u64) -> (Path, Range<usize>) {
        let (path, leaf) = self.seek(|inner| inner.child_of_nth(&mut n));
        let content = leaf.content();
        let start = behind::<O>(content, n);
        (path, start..start + entry_len::<O>(&content[start..]))
    }

    /// Where an entry is to be put that becomes the n-th, and whether that is an end of the tree.
    pub(super) fn gap(&self, n: u64) -> (Path, usize, bool) {
        if n == 0 {
            return (self.seek(|_| 0).0, 0, true);
        }
        if n == self.sum().len {
            let (path, leaf) = self.seek(|inner| inner.children().len() - 1);
            return (path, leaf.content().len(), true);
        }
        // Behind the one before it: what is put before an entry again and again comes into one leaf.
        let (path, before) = self.find(n - 1);
        if before.end <= O::LEAF_BYTES_MAX { (path, before.end, false) } else { (self.find(n).0, 0, false) }
    }

    /// Puts an entry in a place of a leaf, and divides the leaf if it becomes too long. `is_edge`: more will come there.
    pub(super) fn put(&mut self, path: &Path, place: Range<usize>, entry: &[Element<'_>], is_edge: bool) {
        let len = entry.iter().map(Element::encoded_len).sum();
        let new_len = self.leaf(path).content().len() - place.len() + len;
        let new = Sum { len: 1, bytes: len as u64 };
        let old = Sum { len: u64::from(!place.is_empty()), bytes: place.len() as u64 };
        let is_shorter = len < place.len() && new_len as u64 <= Self::SPARSE_BYTES_MAX;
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
                // The old leaf stays as it is: full where a tree grows, or too large to be copied.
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

    /// A leaf of at most so many bytes may be worth joining with a neighbour.
    const SPARSE_BYTES_MAX: u64 = O::JOINED_BYTES_MAX / 2;
}

/// Leaves as neighbours of another one, which is before them.
fn siblings<O: InRow>(before: &Leaf, leaves: Vec<(Sum, Leaf)>) -> Siblings<O> {
    let mut before = before.clone();
    let sibling = |(sum, leaf): (Sum, Leaf)| {
        let bound = O::bound(before.content(), leaf.content());
        before = leaf.clone();
        (bound, Child { sum, node: Node::Leaf(leaf) })
    };
    leaves.into_iter().map(sibling).collect()
}

/// A leaf of these entries.
pub(super) fn leaf_of(parts: &[&[u8]]) -> Leaf {
    Leaf::new(parts.iter().map(|part| part.len()).sum(), |mut content| {
        for part in parts {
            let (here, rest) = content.split_at_mut(part.len());
            here.copy_from_slice(part);
            content = rest;
        }
    })
}

/// Makes leaves of these entries, of which there is at least one.
fn divide<O: InRow>(bytes: &[u8], leaves: &mut Vec<(Sum, Leaf)>) {
    let first_len = entry_len::<O>(bytes);
    if bytes.len() <= O::LEAF_BYTES_MAX || first_len == bytes.len() {
        return leaves.push((sum_of::<O>(bytes), leaf_of(&[bytes])));
    }
    // The last place in the first half, and the first place in the second one.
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

/// The length of the entry that begins here.
#[inline]
pub(super) fn entry_len<O: InRow>(bytes: &[u8]) -> usize {
    (0..O::WIDTH).fold(0, |at, _| at + element::skip(&bytes[at..]))
}

/// Where the entry stands that has n others before it.
#[inline]
fn behind<O: InRow>(content: &[u8], n: u64) -> usize {
    (0..n).fold(0, |at, _| at + entry_len::<O>(&content[at..]))
}

/// Number and bytes of these entries.
fn sum_of<O: InRow>(bytes: &[u8]) -> Sum {
    let (mut at, mut len) = (0, 0);
    while at < bytes.len() {
        at += entry_len::<O>(&bytes[at..]);
        len += 1;
    }
    Sum { len, bytes: bytes.len() as u64 }
}
