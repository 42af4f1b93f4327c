//! Packs entries into new leaves, when a leaf is split, merged or rebuilt.

use core::{cmp::Ordering, ops::Range};

use super::{Item, LEAF_BYTES_MAX, Value, groups, places};
use crate::{
    tree::{ByHash, Child, Leaf, Node, Siblings, Sum},
    types::element::Element,
};

/// The hash and byte range of an entry that is to be packed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Span {
    pub(super) hash: u64,
    pub(super) start: usize,
    pub(super) len: usize,
}

/// The source of the entries that are to be packed.
pub(super) struct Pack<'b, 'n, V: Value> {
    pub(super) bytes: &'b [u8],
    /// An additional entry that has not been encoded yet. Its span starts at `bytes.len()`.
    pub(super) new: Option<Item<'n, V>>,
}

/// Rebuilds a leaf with `item` in place of the bytes at `place`, splitting it if it becomes too long. Returns the new
/// leaves that follow it.
pub(super) fn put<V: Value>(
    leaf: &mut Leaf,
    sum: &mut Sum,
    place: Range<usize>,
    item: Item<'_, V>,
) -> Siblings<ByHash<V>> {
    let old = core::mem::take(leaf);
    let bytes = old.content();
    let lone_hash = groups::lone_hash(bytes).filter(|_| place.is_empty());
    let pack = Pack { bytes, new: Some(item) };
    let new = Span { hash: item.hash, start: bytes.len(), len: item.len() };
    let mut nodes = Vec::new();
    if let Some(hash) = lone_hash {
        // Do not copy the large entry: the new entry gets its own leaf. That leaf's bound starts right after the large
        // entry's hash, so that later entries in the gap also go there.
        let bound = new.hash.min(hash.saturating_add(1));
        let large = Span { hash, start: groups::LONE_HEAD_BYTES, len: bytes.len() - groups::LONE_HEAD_BYTES };
        let is_behind = pack.order(&large, &new).is_lt();
        nodes.push((bound, pack.node(&[new])));
        nodes.insert(usize::from(!is_behind), (hash, Child { sum: *sum, node: Node::Leaf(old.clone()) }));
    } else {
        let mut spans = pack.spans(place);
        let at = spans.partition_point(|span| pack.order(span, &new).is_lt());
        spans.insert(at, new);
        pack.divide(&spans, &mut nodes);
    }
    let (_, first) = nodes.remove(0);
    *sum = first.sum;
    if let Node::Leaf(first) = first.node {
        *leaf = first;
    }
    nodes
}

/// Merges the contents of two adjacent leaves into one leaf.
pub(super) fn joined<V: Value>(left: &[u8], right: &[u8]) -> Leaf {
    let bytes = [left, right].concat();
    let mut spans = Pack::<V> { bytes: left, new: None }.spans(0..0);
    let behind = Pack::<V> { bytes: right, new: None }.spans(0..0);
    spans.extend(behind.into_iter().map(|span| Span { start: left.len() + span.start, ..span }));
    Pack::<V> { bytes: &bytes, new: None }.leaf(&spans)
}

impl<V: Value> Pack<'_, '_, V> {
    /// The entries of the leaf in `bytes`, in canonical order, except for the one at `without`.
    fn spans(&self, without: Range<usize>) -> Vec<Span> {
        let mut spans = Vec::with_capacity(LEAF_BYTES_MAX / 16);
        for number in 0..groups::count(self.bytes) {
            let first = spans.len();
            let entries = places::<V>(self.bytes, groups::group(self.bytes, number));
            let left = entries.filter(|(_, place)| *place != without);
            spans.extend(left.map(|(hash, place)| Span { hash, start: place.start, len: place.len() }));
            spans[first..].sort_unstable_by(|a, b| self.order(a, b));
        }
        spans
    }

    /// Compares two entries in canonical order.
    fn order(&self, a: &Span, b: &Span) -> Ordering {
        a.hash.cmp(&b.hash).then_with(|| self.element(a).cmp(&self.element(b)))
    }

    fn element(&self, span: &Span) -> Element<'_> {
        match &self.new {
            Some(new) if span.start == self.bytes.len() => new.element,
            _ => Element::read(&self.bytes[span.start..]).0,
        }
    }

    /// Packs entries in canonical order into leaves, splitting them recursively until each part fits.
    pub(super) fn divide(&self, spans: &[Span], nodes: &mut Siblings<ByHash<V>>) {
        if spans.len() == 1 || groups::HEAD_BYTES + len_of(spans) <= LEAF_BYTES_MAX {
            nodes.push((spans[0].hash, self.node(spans)));
            return;
        }
        let (left, right) = spans.split_at(middle(spans));
        self.divide(left, nodes);
        self.divide(right, nodes);
    }

    /// A leaf with these entries, together with its sum.
    fn node(&self, spans: &[Span]) -> Child<ByHash<V>> {
        let sum = Sum { len: spans.len() as u64, bytes: len_of(spans) as u64 };
        Child { sum, node: Node::Leaf(self.leaf(spans)) }
    }

    fn leaf(&self, spans: &[Span]) -> Leaf {
        let len = len_of(spans);
        let is_lone = LEAF_BYTES_MAX < groups::HEAD_BYTES + len;
        let head_len = if is_lone { groups::LONE_HEAD_BYTES } else { groups::HEAD_BYTES };
        Leaf::new(head_len + len, |content| {
            if is_lone {
                groups::write_lone_head(content, spans[0].hash);
            } else {
                groups::write_head(content, spans);
            }
            let mut at = head_len;
            for span in spans {
                match &self.new {
                    Some(new) if span.start == self.bytes.len() => new.write(&mut content[at..]),
                    _ => content[at..at + span.len]
                        .copy_from_slice(&self.bytes[span.start..span.start + span.len]),
                }
                at += span.len;
            }
        })
    }
}

fn len_of(spans: &[Span]) -> usize {
    spans.iter().map(|span| span.len).sum()
}

/// The index at which to split entries: at two fifths of their bytes.
///
/// Hashes are spread evenly, so leaves that were split in half would all fill up at the same time, again and again, and
/// their freed allocations would leave holes in the allocator's pages. An uneven split keeps leaves of all sizes in
/// use.
fn middle(spans: &[Span]) -> usize {
    let goal = len_of(spans) / 5 * 2;
    let mut before = 0;
    let distances = (1..spans.len()).map(|at| {
        before += spans[at - 1].len;
        (before.abs_diff(goal), at)
    });
    distances.min().map_or(0, |(_, at)| at)
}
