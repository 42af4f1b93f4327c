//! Large collections. Each is stored outside its record, in one or more [`Tree`]s, and the record holds its number.

use core::{fmt, hash::Hasher as _};

use twox_hash::XxHash3_64;

use crate::{
    keyspace::slots::Slab,
    record::{Kind, Name, digest_seed},
    tree::{ByHash, ById, ByIndex, ByKey, ByScore, Sum, Text, Tree, TreeGarbage},
    types::{
        element::Element,
        large_hash::{LargeHash, TimedValue},
        large_sorted_set::LargeSortedSet,
        stream::{LOGICAL_ENTRY_BYTES, Stream},
    },
};

/// Logical overhead of a large collection beyond its record and elements, in bytes. With the number in the record, it
/// is 128.
const LOGICAL_BYTES: u64 = 124;
/// Logical overhead of a set member beyond its bytes: its share of the leaves and inner nodes.
const LOGICAL_MEMBER_BYTES: u64 = 7;
/// Logical overhead of a list element.
const LOGICAL_ITEM_BYTES: u64 = 2;
/// Logical overhead of a hash field.
pub(crate) const LOGICAL_FIELD_BYTES: u64 = 11;
/// Logical overhead of a sorted set member. Its bytes also count twice, because two trees store them.
const LOGICAL_SCORED_BYTES: u64 = 14;

/// Bytes of elements that are serialised at a time to compute a digest.
const DIGEST_STEP_BYTES: usize = 4096;

/// The members of a large set, in the order of their hashes.
pub(crate) type Members = Tree<ByHash<()>>;
/// The fields of a large hash, in the order of their hashes.
pub(crate) type Fields = Tree<ByHash<Text>>;
/// The elements of a large list.
pub(crate) type Items = Tree<ByIndex>;
/// The large collections of a database, by number. They are boxed, so that growing the slab moves little memory.
pub(crate) type LargeSlab = Slab<Box<Large>>;

/// A large collection.
#[derive(Debug, Default)]
pub(crate) struct Large {
    /// The seed of the last operation that changed the collection. It serves as a version, because no two operations
    /// have the same seed.
    pub(crate) value_version: u64,
    pub(crate) body: Body,
}

/// The content of a large collection, by type.
#[derive(Debug)]
pub(crate) enum Body {
    Set(Members),
    Hash(LargeHash),
    List(Items),
    SortedSet(LargeSortedSet),
    Stream(Box<Stream>),
}

impl Default for Body {
    fn default() -> Self {
        Self::Set(Members::default())
    }
}

impl Large {
    /// Copies the collection with its version, in O(1); see [`Body::share`].
    pub(crate) fn share(&self) -> Self {
        Self { value_version: self.value_version, body: self.body.share() }
    }

    /// The logical size in bytes, not counting the record.
    pub(crate) fn logical_bytes(&self) -> u64 {
        if let Body::Stream(stream) = &self.body {
            return LOGICAL_BYTES + stream.logical_bytes();
        }
        let Sum { len, bytes } = self.body.sum();
        let bytes = if matches!(self.body, Body::SortedSet(_)) { 2 * bytes } else { bytes };
        let bytes = bytes + self.timed_hash().map_or(0, LargeHash::order_bytes);
        LOGICAL_BYTES + bytes + len * self.body.logical_entry_bytes()
    }

    /// The number of elements, or of a stream's entries.
    pub(crate) fn elements(&self) -> u64 {
        self.body.sum().len
    }

    /// The collection, if it is a hash that has fields with an expiry.
    #[inline]
    pub(crate) fn timed_hash(&self) -> Option<&LargeHash> {
        let Body::Hash(hash) = &self.body else { return None };
        hash.first_expiry().map(|_| hash)
    }

    /// Number of fields with an expiry; 0 unless the collection is a hash.
    #[inline]
    pub(crate) fn timed_fields_len(&self) -> u64 {
        self.timed_hash().map_or(0, LargeHash::timed_len)
    }

    /// The contribution of the collection's record to the store's digest. O(bytes).
    pub(crate) fn digest(&self, name: Name<'_>, expires_at_ms: Option<u64>) -> u64 {
        let mut digest = Digest::new(digest_seed(name, self.body.kind(), expires_at_ms), self.value_version);
        let (mut written, mut elements) = (0, Vec::new());
        loop {
            elements.clear();
            match self.body.write_entries(written, DIGEST_STEP_BYTES, &mut elements) {
                0 => return digest.finish(),
                entries => written += entries,
            }
            digest.write(&elements);
        }
    }
}

impl Body {
    pub(crate) fn kind(&self) -> Kind {
        match self {
            Self::Set(_) => Kind::Set,
            Self::Hash(_) => Kind::Hash,
            Self::List(_) => Kind::List,
            Self::SortedSet(_) => Kind::SortedSet,
            Self::Stream(_) => Kind::Stream,
        }
    }

    /// Number and bytes of the entries.
    pub(crate) fn sum(&self) -> Sum {
        match self {
            Self::Set(members) => members.sum(),
            Self::Hash(fields) => fields.sum(),
            Self::List(items) => items.sum(),
            Self::SortedSet(scored) => scored.sum(),
            Self::Stream(stream) => stream.sum(),
        }
    }

    /// Copies the collection in O(1). Both copies share their nodes, and copy a node before changing it.
    pub(crate) fn share(&self) -> Self {
        match self {
            Self::Set(members) => Self::Set(members.share()),
            Self::Hash(fields) => Self::Hash(fields.share()),
            Self::List(items) => Self::List(items.share()),
            Self::SortedSet(scored) => Self::SortedSet(scored.share()),
            Self::Stream(stream) => stream.share().into_body(),
        }
    }

    /// Like [`Tree::relocate`], with `index` counting through all trees of the collection.
    pub(crate) fn relocate(&mut self, mut index: u64) -> Option<Sum> {
        let index = &mut index;
        match self {
            Self::Set(members) => members.relocate(index),
            Self::Hash(hash) => hash.relocate(index),
            Self::List(items) => items.relocate(index),
            Self::SortedSet(scored) => scored.relocate(index),
            Self::Stream(stream) => stream.entries.relocate(index).or_else(|| stream.groups.relocate(index)),
        }
    }

    /// Serialises entries from index `from` on, in canonical order (for lists and sorted sets, their own order). Stops
    /// before exceeding `bytes_max`, but writes at least one entry. Returns the number written, which is 0 at the end.
    pub(crate) fn write_entries(&self, from: u64, bytes_max: usize, out: &mut Vec<u8>) -> u64 {
        match self {
            Self::Set(members) => {
                write(members.iter_at(from).map(|item| [Some(item.element), None]), bytes_max, out)
            }
            Self::Hash(hash) if hash.lasting().sum().len <= from => hash.write_timed(from, bytes_max, out),
            Self::Hash(hash) => {
                let fields = hash.lasting();
                write(fields.iter_at(from).map(|item| [Some(item.element), Some(item.value)]), bytes_max, out)
            }
            Self::List(items) => write(items.iter_at(from).map(|item| [Some(item), None]), bytes_max, out),
            Self::SortedSet(scored) => {
                let mut elements = scored.iter_at(from);
                let next = || elements.next().map(|member| [Some(member), elements.next()]);
                write(core::iter::from_fn(next), bytes_max, out)
            }
            Self::Stream(stream) => stream.write_items(from, bytes_max, out),
        }
    }

    /// Checks the invariants of the collection's trees.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub(crate) fn check_invariants(&self) {
        assert!(self.sum().len != 0, "a collection without elements is no key");
        match self {
            Self::Set(members) => members.check_invariants(),
            Self::Hash(fields) => fields.check_invariants(),
            Self::List(items) => items.check_invariants(),
            Self::SortedSet(scored) => scored.check_invariants(),
            Self::Stream(stream) => stream.check_invariants(),
        }
    }

    fn logical_entry_bytes(&self) -> u64 {
        match self {
            Self::Set(_) => LOGICAL_MEMBER_BYTES,
            Self::Hash(_) => LOGICAL_FIELD_BYTES,
            Self::List(_) => LOGICAL_ITEM_BYTES,
            Self::SortedSet(_) => LOGICAL_SCORED_BYTES,
            Self::Stream(_) => LOGICAL_ENTRY_BYTES,
        }
    }
}

fn write<'a>(
    entries: impl Iterator<Item = [Option<Element<'a>>; 2]>,
    bytes_max: usize,
    out: &mut Vec<u8>,
) -> u64 {
    let start = out.len();
    let mut written = 0;
    for entry in entries {
        let elements = || entry.iter().flatten();
        let bytes: usize = elements().map(Element::encoded_len).sum();
        if written != 0 && bytes_max < out.len() - start + bytes {
            break;
        }
        elements().for_each(|element| element.push(out));
        written += 1;
    }
    written
}

/// Computes the digest of a large record incrementally, from its serialised entries.
pub(crate) struct Digest(XxHash3_64);

impl Digest {
    /// Starts a digest with everything but the entries; see [`digest_seed`].
    pub(crate) fn new(seed: u64, value_version: u64) -> Self {
        let mut hasher = XxHash3_64::with_seed(seed);
        hasher.write(&value_version.to_le_bytes());
        Self(hasher)
    }

    /// Adds the next serialised entries.
    pub(crate) fn write(&mut self, elements: &[u8]) {
        self.0.write(elements);
    }

    /// The digest of everything added so far.
    pub(crate) fn finish(&self) -> u64 {
        self.0.finish()
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Digest")
    }
}

/// Discarded large collections, which are freed leaf by leaf.
#[derive(Default)]
pub(crate) struct LargeGarbage {
    sets: TreeGarbage<ByHash<()>>,
    hashes: TreeGarbage<ByHash<Text>>,
    timed: TreeGarbage<ByHash<TimedValue>>,
    lists: TreeGarbage<ByIndex>,
    sorted_sets: TreeGarbage<ByScore>,
    streams: TreeGarbage<ById>,
    groups: TreeGarbage<ByKey>,
    is_empty: bool,
}

impl LargeGarbage {
    /// Whether nothing is left.
    pub(crate) fn is_empty(&self) -> bool {
        self.is_empty
    }

    /// Adds a collection to be freed.
    pub(crate) fn push(&mut self, body: Body) {
        self.is_empty = false;
        match body {
            Body::Set(members) => self.sets.push(members),
            Body::Hash(hash) => hash.free(&mut self.hashes, &mut self.timed, &mut self.sorted_sets),
            Body::List(items) => self.lists.push(items),
            Body::SortedSet(scored) => {
                let (order, scores) = scored.into_trees();
                self.sorted_sets.push(order);
                self.hashes.push(scores);
            }
            Body::Stream(stream) => {
                self.streams.push(stream.entries);
                self.groups.push(stream.groups.into_tree());
            }
        }
    }

    /// Frees about one leaf, and returns whether any are left.
    pub(crate) fn step(&mut self) -> bool {
        self.is_empty = !self.sets.step()
            && !self.hashes.step()
            && !self.timed.step()
            && !self.lists.step()
            && !self.sorted_sets.step()
            && !self.streams.step()
            && !self.groups.step();
        !self.is_empty
    }
}

impl fmt::Debug for LargeGarbage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LargeGarbage")
    }
}
