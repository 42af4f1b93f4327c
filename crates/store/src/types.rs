//! The collection types. Each has a read-only view ([`Set`], [`Hash`], [`List`], [`SortedSet`]) and a mutable form
//! ([`SetMut`], [`HashMut`], [`ListMut`], [`SortedSetMut`]).
//!
//! Both hide the two representations. A collection is *compact*, stored inside its record, as long as Redis would
//! encode it as a `listpack` or `intset`. Beyond that it is *large*, and stored in a tree.
//!
//! ```text
//! let hash = reader.get(key)?.map(Record::hash).transpose()?;             // or store.touch(place, key, now_ms)
//! let value = hash.and_then(|hash| hash.get(Element::new(field)));
//!
//! let is_new = store.edit(place, key, |hash: &mut HashMut| Ok(hash.insert(Element::new(field), Element::new(value))))?;
//! ```

pub(crate) mod bloom;
pub(crate) mod compact;
pub(crate) mod element;
pub(crate) mod geo;
mod hash;
pub(crate) mod hyperloglog;
pub(crate) mod large;
pub(crate) mod large_hash;
pub(crate) mod large_sorted_set;
mod list;
pub(crate) mod lock;
pub(crate) mod score;
mod set;
mod sorted_set;
pub(crate) mod stream;
pub(crate) mod value;

use crate::{
    number::parse_i64,
    record::{Kind, WrongType},
    tree::{Builder, ByHash, Tree, Value},
    types::{
        compact::{CompactRun, ENTRIES_MAX, RunBuf},
        element::{Digits, Element},
        large::Body,
    },
};

pub(crate) use hash::{Hash, HashIter, HashMut};
pub(crate) use list::{List, ListMut};
pub(crate) use set::{Set, SetMut, integer};
pub(crate) use sorted_set::{Entry, SortedSet, SortedSetMut};

/// Maximum size of a compact collection in bytes, whatever the thresholds say, because a change may copy it.
pub(crate) const COMPACT_BYTES_MAX: usize = 1 << 20;

/// Maximum length of an integer in decimal.
const INTEGER_TEXT_MAX: usize = 20;

/// The sizes up to which collections are compact. They are replicated, because OBJECT ENCODING and the order of
/// elements depend on them. The defaults are Redis's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Thresholds {
    /// `hash-max-listpack-entries`: maximum number of fields.
    pub hash_entries: u32,
    /// `hash-max-listpack-value`: maximum length of a field or value, in bytes.
    pub hash_value_bytes: u32,
    /// `set-max-intset-entries`: maximum number of members, if all are integers.
    pub set_integers: u32,
    /// `set-max-listpack-entries`: maximum number of members, if not all are integers.
    pub set_entries: u32,
    /// `set-max-listpack-value`: maximum length of a member, in bytes.
    pub set_value_bytes: u32,
    /// `zset-max-listpack-entries`: maximum number of members of a sorted set.
    pub sorted_set_entries: u32,
    /// `zset-max-listpack-value`: maximum length of a member of a sorted set, in bytes.
    pub sorted_set_value_bytes: u32,
}

impl Thresholds {
    /// Reads the thresholds from the settings, which `number` looks up by their names.
    pub fn of_settings(number: impl Fn(&str) -> i64) -> Self {
        let word = |name| u32::try_from(number(name)).unwrap_or(u32::MAX);
        Self {
            hash_entries: word("hash-max-listpack-entries"),
            hash_value_bytes: word("hash-max-listpack-value"),
            set_integers: word("set-max-intset-entries"),
            set_entries: word("set-max-listpack-entries"),
            set_value_bytes: word("set-max-listpack-value"),
            sorted_set_entries: word("zset-max-listpack-entries"),
            sorted_set_value_bytes: word("zset-max-listpack-value"),
        }
    }
}

impl Default for Thresholds {
    fn default() -> Self {
        Self {
            hash_entries: 512,
            hash_value_bytes: 64,
            set_integers: 512,
            set_entries: 128,
            set_value_bytes: 64,
            sorted_set_entries: 128,
            sorted_set_value_bytes: 64,
        }
    }
}

impl Thresholds {
    /// The thresholds as numbers for encoding: first for hashes and sets, then for sorted sets.
    pub(crate) fn to_words(self) -> ([u32; 5], [u32; 2]) {
        let Self { hash_entries, hash_value_bytes, set_integers, set_entries, set_value_bytes, .. } = self;
        let words = [hash_entries, hash_value_bytes, set_integers, set_entries, set_value_bytes];
        (words, [self.sorted_set_entries, self.sorted_set_value_bytes])
    }

    /// The inverse of [`Thresholds::to_words`].
    pub(crate) fn from_words(words: [u32; 5], sorted_sets: [u32; 2]) -> Self {
        let [hash_entries, hash_value_bytes, set_integers, set_entries, set_value_bytes] = words;
        let [sorted_set_entries, sorted_set_value_bytes] = sorted_sets;
        Self {
            hash_entries,
            hash_value_bytes,
            set_integers,
            set_entries,
            set_value_bytes,
            sorted_set_entries,
            sorted_set_value_bytes,
        }
    }

    /// Whether adding `elements` could make a compact collection with `entries` entries large.
    pub(crate) fn may_exceed(&self, kind: Kind, entries: usize, elements: &[&[u8]]) -> bool {
        let (entries_max, added, bytes_max) = match kind {
            Kind::Hash => (self.hash_entries, elements.len() / 2, self.hash_value_bytes),
            Kind::Integers if elements.iter().all(|text| parse_i64(text).is_some()) => {
                (self.set_integers, elements.len(), u32::MAX)
            }
            Kind::SortedSet => (self.sorted_set_entries, elements.len() / 2, self.sorted_set_value_bytes),
            _ => (self.set_entries, elements.len(), self.set_value_bytes),
        };
        (entries_max as usize).min(ENTRIES_MAX) < entries + added
            || elements.iter().any(|text| (bytes_max as usize) < text.len())
    }
}

/// A collection that was taken out of its record to be changed, or is being built.
pub(crate) trait Collection: Sized {
    /// Creates an empty collection, with `memory` as its buffer.
    fn new(thresholds: Thresholds, memory: Vec<u8>) -> Self;

    /// Checks that a record of this kind holds this type of collection.
    ///
    /// # Errors
    /// The record holds another type.
    fn check(kind: Kind) -> Result<(), WrongType>;

    /// Opens the value of a record whose kind has passed [`Collection::check`].
    fn open(kind: Kind, form: Form, thresholds: Thresholds) -> Self;

    /// Sets the log time of an opened collection, which decides whether its elements have expired.
    fn set_time(&mut self, _now_ms: u64) {}

    /// Steps of work to scan all entries of a compact collection, as most changes do; 0 for a large one.
    fn scan_steps(&self) -> usize;

    /// Whether the collection has changed since it was opened.
    fn is_changed(&self) -> bool;

    /// The number of elements.
    fn len(&self) -> usize;

    /// Returns the kind and the value to store in the record.
    fn close(self) -> (Kind, Form);

    /// Discards the collection. Returns its trees, if it is large, for the caller to free incrementally.
    fn into_large(self) -> Option<Body> {
        self.close().1.into_large()
    }
}

/// The representation of a collection that is being changed.
#[derive(Debug)]
pub(crate) enum Form<T = Body> {
    /// A run of elements, which is stored in the record.
    Compact(RunBuf),
    /// A tree, which is stored outside the record.
    Large(T),
}

impl Form {
    /// The trees of a large collection; `None` for a compact one.
    pub(crate) fn into_large(self) -> Option<Body> {
        if let Self::Large(body) = self { Some(body) } else { None }
    }

    /// Whether the collection has no elements.
    pub(crate) fn is_empty(&self) -> bool {
        match self {
            Self::Compact(run) => run.as_run().len() == 0,
            Self::Large(body) => body.sum().len == 0,
        }
    }
}

impl<T> Form<T> {
    fn scan_steps(&self, width: usize) -> usize {
        if let Self::Compact(run) = self { run.as_run().scan_steps(width) } else { 0 }
    }

    fn map<U>(self, large: impl FnOnce(T) -> U) -> Form<U> {
        match self {
            Self::Compact(run) => Form::Compact(run),
            Self::Large(tree) => Form::Large(large(tree)),
        }
    }
}

/// Whether a compact collection with a limit of `entries_max` entries has room for one more.
fn has_room(run: CompactRun<'_>, entry: &[Element<'_>], entries_max: u32) -> bool {
    run.len() < (entries_max as usize).min(ENTRIES_MAX) && has_bytes(run, entry)
}

/// Whether a compact collection stays within [`COMPACT_BYTES_MAX`] with this entry added.
fn has_bytes(run: CompactRun<'_>, entry: &[Element<'_>]) -> bool {
    run.bytes_len() + entry.iter().map(Element::encoded_len).sum::<usize>() <= COMPACT_BYTES_MAX
}

/// Builds a tree from distinct entries in any order.
fn tree_of<'a, V: Value>(entries: impl Iterator<Item = (Element<'a>, V::Of<'a>)>) -> Tree<ByHash<V>> {
    let mut entries: Vec<_> = entries.map(|(element, value)| (element.hash(), element, value)).collect();
    entries.sort_unstable_by_key(|(hash, element, _)| (*hash, *element));
    let mut builder = Builder::default();
    for (_, element, value) in entries {
        builder.push(element, value).expect("they are in order now");
    }
    builder.finish()
}

/// Whether the text of an element is longer than `bytes_max`.
fn is_longer(element: Element<'_>, bytes_max: u32) -> bool {
    let bytes_max = bytes_max as usize;
    match element {
        Element::Text(text) => bytes_max < text.len(),
        Element::Integer(_) => {
            bytes_max < INTEGER_TEXT_MAX && bytes_max < element.text(&mut Digits::default()).len()
        }
    }
}
