//! The order of streams: by ID. A leaf begins with an [`Entry`] without values, which is the base of all entries behind it. So
//! they need not repeat its names, and each can be cut out without a change to the others.

use super::{Child, Inner, Leaf, Node, Order, Path, Sum, Tree, row::leaf_of};
use crate::types::stream::{Entry, StreamId};

/// Bytes up to which a leaf is appended to: with the counts in front of it, 2 KiB.
const LEAF_BYTES_MAX: usize = 2048 - 18;
/// A leaf with long names has room for so many times their bytes, up to a limit, so that sharing them still pays.
const BASES_PER_LEAF: usize = 8;
const WIDE_LEAF_BYTES_MAX: usize = 16384 - 18;

/// By ID.
pub(crate) enum ById {}

/// The entries of a leaf that are still to come.
#[derive(Clone, Default)]
struct InLeaf<'a> {
    base: Entry<'a>,
    rest: &'a [u8],
}

impl Order for ById {
    type Bound = StreamId;

    const JOINED_BYTES_MAX: u64 = LEAF_BYTES_MAX as u64 / 2;

    fn join(left: &Leaf, right: &Leaf) -> Leaf {
        let (base, mut bytes) = (InLeaf::new(left).base, Vec::new());
        InLeaf::new(right).for_each(|entry| entry.encode(&base).push(&mut bytes));
        leaf_of(&[left.content(), &bytes])
    }

    fn check(leaf: &Leaf, from: Option<&StreamId>, to: Option<&StreamId>) -> Sum {
        let entries = InLeaf::new(leaf);
        assert!(entries.clone().is_sorted_by(|a, b| a.id < b.id), "IDs rise");
        for entry in entries.clone() {
            assert!(entry.is_well_formed(), "an entry has a value for each name");
            assert!(from.is_none_or(|from| *from <= entry.id), "an entry stands below its leaf's bound");
            assert!(to.is_none_or(|to| entry.id < *to), "an entry stands above its leaf's bound");
        }
        sum_of(entries)
    }
}

impl Tree<ById> {
    /// Appends an entry whose ID is greater than all others.
    pub(crate) fn push(&mut self, entry: &Entry<'_>) {
        let (path, leaf) = self.seek(|inner| inner.children().len() - 1);
        let (end, entries) = (leaf.content().len(), InLeaf::new(leaf));
        let bytes_max = (BASES_PER_LEAF * entries.offset_in(leaf)).clamp(LEAF_BYTES_MAX, WIDE_LEAF_BYTES_MAX);
        let encoded = entry.encode(&entries.base);
        if end != 0 && end + encoded.len() <= bytes_max {
            let content = self.leaf_mut(&path, entry.sum(), Sum::default()).splice(end..end, encoded.len());
            return encoded.write(&mut content[end..]);
        }
        let (base, first) = (entry.without_values().encode(&Entry::default()), entry.encode(entry));
        let new = Leaf::new(base.len() + first.len(), |content| {
            base.write(&mut content[..base.len()]);
            first.write(&mut content[base.len()..]);
        });
        let new = Child { sum: entry.sum(), node: Node::Leaf(new) };
        if end == 0 {
            self.root = new;
        } else {
            self.edit(&path, |_, _| vec![(entry.id, new)]);
        }
    }

    /// The first entry.
    pub(crate) fn first(&self) -> Option<Entry<'_>> {
        InLeaf::new(self.seek(|_| 0).1).next()
    }

    /// The last entry.
    pub(crate) fn last(&self) -> Option<Entry<'_>> {
        InLeaf::new(self.seek(|inner| inner.children().len() - 1).1).last()
    }

    /// The entry of an ID.
    pub(crate) fn entry(&self, id: StreamId) -> Option<Entry<'_>> {
        let mut entries = InLeaf::new(self.seek(|inner| child_of(inner, id)).1);
        entries.find(|entry| id <= entry.id).filter(|entry| entry.id == id)
    }

    /// How many entries have a smaller ID.
    pub(crate) fn rank(&self, id: StreamId) -> u64 {
        let mut before = 0;
        let (_, leaf) = self.seek(|inner| {
            let at = child_of(inner, id);
            before += inner.children()[..at].iter().map(|child| child.sum.len).sum::<u64>();
            at
        });
        before + InLeaf::new(leaf).take_while(|entry| entry.id < id).count() as u64
    }

    /// The entries from an ID on.
    pub(crate) fn rising(&self, from: StreamId) -> impl Iterator<Item = Entry<'_>> {
        self.leaves(|inner| child_of(inner, from))
            .flat_map(InLeaf::new)
            .skip_while(move |entry| entry.id < from)
    }

    /// The entries from an ID back to the first one.
    pub(crate) fn falling(&self, from: StreamId) -> impl Iterator<Item = Entry<'_>> {
        self.leaves(|inner| child_of(inner, from)).reversed().flat_map(move |leaf| {
            let entries: Vec<_> = InLeaf::new(leaf).take_while(|entry| entry.id <= from).collect();
            entries.into_iter().rev()
        })
    }

    /// The entries from the n-th on, counted from 0.
    pub(crate) fn entries_at(&self, mut n: u64) -> impl Iterator<Item = Entry<'_>> {
        let leaves = self.leaves(|inner| inner.child_of_nth(&mut n));
        leaves.flat_map(InLeaf::new).skip(n as usize)
    }

    /// Removes the entry of an ID; returns whether there was one.
    pub(crate) fn remove_id(&mut self, id: StreamId) -> bool {
        let (path, leaf) = self.seek(|inner| child_of(inner, id));
        let found = InLeaf::new(leaf).position(|entry| entry.id == id);
        found.is_some_and(|passed| self.cut(&path, passed, 1))
    }

    /// Removes the first n entries, which there are, at the cost of one way down. Returns what is to be freed little by little.
    pub(crate) fn remove_first(&mut self, n: u64) -> Option<Self> {
        if self.cut(&self.seek(|_| 0).0, 0, n) {
            return None;
        }
        let kept = self.split_off_by(n, |leaf, n| {
            let mut entries = InLeaf::new(leaf);
            let base = &leaf.content()[..entries.offset_in(leaf)];
            entries.by_ref().take(n as usize).for_each(drop);
            let place = entries.offset_in(leaf)..leaf.content().len();
            let rest = Child { node: Node::Leaf(leaf_of(&[base, entries.rest])), sum: sum_of(entries) };
            leaf.splice(place, 0);
            rest
        });
        Some(core::mem::replace(self, kept))
    }

    /// Removes `len` entries behind `passed` others from the leaf at the end of a path; returns whether it had so many.
    fn cut(&mut self, path: &Path, passed: usize, len: u64) -> bool {
        let leaf = self.leaf(path);
        let mut entries = InLeaf::new(leaf);
        entries.by_ref().take(passed).for_each(drop);
        let start = entries.offset_in(leaf);
        let gone = sum_of(entries.by_ref().take(len as usize));
        let place = start..entries.offset_in(leaf);
        if gone.len < len {
            return false;
        }
        self.edit(path, |leaf, sum| {
            *sum -= gone;
            if sum.len == 0 {
                *leaf = Leaf::default();
            } else {
                leaf.splice(place, 0);
            }
            Vec::new()
        });
        true
    }
}

fn child_of(inner: &Inner<ById>, id: StreamId) -> usize {
    inner.bounds().partition_point(|bound| *bound <= id)
}

fn sum_of<'a>(entries: impl Iterator<Item = Entry<'a>>) -> Sum {
    let mut sum = Sum::default();
    entries.for_each(|entry| sum += entry.sum());
    sum
}

impl<'a> InLeaf<'a> {
    #[inline]
    fn new(leaf: &'a Leaf) -> Self {
        let mut rest = leaf.content();
        Self { base: Entry::take(&mut rest, &Entry::default()).unwrap_or_default(), rest }
    }

    /// Where the next one begins.
    fn offset_in(&self, leaf: &Leaf) -> usize {
        leaf.content().len() - self.rest.len()
    }
}

impl<'a> Iterator for InLeaf<'a> {
    type Item = Entry<'a>;

    #[inline]
    fn next(&mut self) -> Option<Entry<'a>> {
        Entry::take(&mut self.rest, &self.base)
    }
}
