//! The order of streams: by ID. A leaf starts with an [`Entry`] without values, which is the base against which all its
//! entries are encoded. They thus need not repeat the field names, and each can be removed without re-encoding the
//! others.

use super::{Child, Inner, Leaf, Node, Order, Path, Sum, Tree, row::leaf_of};
use crate::types::stream::{Entry, StreamId};

/// Entries are appended to a leaf up to this size. With the allocation's header, that is 2 KiB.
const LEAF_BYTES_MAX: usize = 2048 - 18;
/// A leaf with long field names may grow to this multiple of its base's size, so that sharing the names still pays.
const BASES_PER_LEAF: usize = 8;
/// Upper limit for the size of such a leaf.
const WIDE_LEAF_BYTES_MAX: usize = 16384 - 18;

/// Orders stream entries by ID.
pub(crate) enum ById {}

/// An iterator over the entries of one leaf.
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
        // Start a new leaf, with this entry as its base.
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

    /// The entry with this ID, if it exists.
    pub(crate) fn entry(&self, id: StreamId) -> Option<Entry<'_>> {
        let mut entries = InLeaf::new(self.seek(|inner| child_of(inner, id)).1);
        entries.find(|entry| id <= entry.id).filter(|entry| entry.id == id)
    }

    /// Number of entries with a smaller ID.
    pub(crate) fn rank(&self, id: StreamId) -> u64 {
        let mut before = 0;
        let (_, leaf) = self.seek(|inner| {
            let at = child_of(inner, id);
            before += inner.children()[..at].iter().map(|child| child.sum.len).sum::<u64>();
            at
        });
        before + InLeaf::new(leaf).take_while(|entry| entry.id < id).count() as u64
    }

    /// Iterates in ascending order over the entries with an ID of at least `from`.
    pub(crate) fn rising(&self, from: StreamId) -> impl Iterator<Item = Entry<'_>> {
        self.leaves(|inner| child_of(inner, from))
            .flat_map(InLeaf::new)
            .skip_while(move |entry| entry.id < from)
    }

    /// Iterates in descending order over the entries with an ID of at most `from`.
    pub(crate) fn falling(&self, from: StreamId) -> impl Iterator<Item = Entry<'_>> {
        self.leaves(|inner| child_of(inner, from)).reversed().flat_map(move |leaf| {
            let entries: Vec<_> = InLeaf::new(leaf).take_while(|entry| entry.id <= from).collect();
            entries.into_iter().rev()
        })
    }

    /// Iterates from the n-th entry on, counting from 0.
    pub(crate) fn entries_at(&self, mut n: u64) -> impl Iterator<Item = Entry<'_>> {
        let leaves = self.leaves(|inner| inner.child_of_nth(&mut n));
        leaves.flat_map(InLeaf::new).skip(n as usize)
    }

    /// Removes the entry with this ID, and returns whether it existed.
    pub(crate) fn remove_id(&mut self, id: StreamId) -> bool {
        let (path, leaf) = self.seek(|inner| child_of(inner, id));
        let found = InLeaf::new(leaf).take_while(|entry| entry.id <= id).position(|entry| entry.id == id);
        found.is_some_and(|passed| self.cut(&path, passed, 1))
    }

    /// Removes the first n entries, which must exist, in O(log n). Returns the detached tree, if any, for the caller to
    /// free incrementally.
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

    /// Skips `passed` entries of the leaf at the end of a path, and removes the next `len`. Returns `false`, and
    /// changes nothing, if the leaf has too few.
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

    /// Offset of the next entry in the leaf's content.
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
