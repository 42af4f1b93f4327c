//! The types of collections. Each has a side that reads ([`Set`], [`Hash`], [`List`], [`SortedSet`]) and one that writes
//! ([`SetMut`], [`HashMut`], [`ListMut`], [`SortedSetMut`]), over both forms: *compact* as long as Redis would say `listpack` or `intset`, *large* beyond.
//!
//! ```text
//! let hash = reader.get(key)?.map(Record::hash).transpose()?;             // or store.touch(place, key, now_ms)
//! let value = hash.and_then(|hash| hash.get(Element::new(field)));
//!
//! let is_new = store.edit(place, key, |hash: &mut HashMut| Ok(hash.insert(Element::new(field), Element::new(value))))?;
//! ```

pub(crate) mod compact;
pub(crate) mod element;
pub(crate) mod geo;
mod hash;
pub(crate) mod hyperloglog;
pub(crate) mod large;
pub(crate) mod large_hash;
pub(crate) mod large_sorted_set;
mod list;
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
        compact::{ENTRIES_MAX, Run, RunBuf},
        element::{Digits, Element},
        large::Body,
    },
};

pub(crate) use hash::{Hash, HashIter, HashMut};
pub(crate) use list::{List, ListMut};
pub(crate) use set::{Set, SetMut, integer};
pub(crate) use sorted_set::{Entry, SortedSet, SortedSetMut};

/// Longest compact collection, bytes, whatever the thresholds say: each change copies it.
pub(crate) const COMPACT_BYTES_MAX: usize = 1 << 20;

/// Longest text of an integer, bytes.
const INTEGER_TEXT_MAX: usize = 20;

/// Up to where collections are compact: replicated state, for OBJECT ENCODING and the order of elements follow from it. The
/// defaults are Redis's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Thresholds {
    /// `hash-max-listpack-entries`: most fields.
    pub hash_entries: u32,
    /// `hash-max-listpack-value`: longest field or value, bytes.
    pub hash_value_bytes: u32,
    /// `set-max-intset-entries`: most members, when all are integers.
    pub set_integers: u32,
    /// `set-max-listpack-entries`: most members, when not.
    pub set_entries: u32,
    /// `set-max-listpack-value`: longest member, bytes.
    pub set_value_bytes: u32,
    /// `zset-max-listpack-entries`: most members of a sorted set.
    pub sorted_set_entries: u32,
    /// `zset-max-listpack-value`: longest member, bytes.
    pub sorted_set_value_bytes: u32,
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
    /// Its numbers: those of hashes and sets, then those of sorted sets.
    pub(crate) fn to_words(self) -> ([u32; 5], [u32; 2]) {
        let Self { hash_entries, hash_value_bytes, set_integers, set_entries, set_value_bytes, .. } = self;
        let words = [hash_entries, hash_value_bytes, set_integers, set_entries, set_value_bytes];
        (words, [self.sorted_set_entries, self.sorted_set_value_bytes])
    }

    /// The thresholds of these numbers.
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

    /// Whether a compact collection of so many entries may become large by these elements.
    pub(crate) fn may_pass(&self, kind: Kind, entries: usize, elements: &[&[u8]]) -> bool {
        let (entries_max, added, bytes_max) = match kind {
            Kind::Hash => (self.hash_entries, elements.len() / 2, self.hash_value_bytes),
            Kind::Integers if elements.iter().all(|text| parse_i64(text).is_some()) => {
                (self.set_integers, elements.len(), u32::MAX)
            }
            Kind::SortedSet => (self.sorted_set_entries, elements.len() / 2, self.sorted_set_value_bytes),
            Kind::Set | Kind::Integers | Kind::String | Kind::List | Kind::Stream => {
                (self.set_entries, elements.len(), self.set_value_bytes)
            }
        };
        (entries_max as usize).min(ENTRIES_MAX) < entries + added
            || elements.iter().any(|text| (bytes_max as usize) < text.len())
    }
}

/// A collection that was taken out of its record to be changed, or is being built.
pub(crate) trait Collection: Sized {
    /// An empty one, in a piece of memory.
    fn new(thresholds: Thresholds, memory: Vec<u8>) -> Self;

    /// Checks that a record of this kind holds one.
    ///
    /// # Errors
    /// It holds another type.
    fn check(kind: Kind) -> Result<(), WrongType>;

    /// The one of a record of such a kind.
    fn open(kind: Kind, form: Form, thresholds: Thresholds) -> Self;

    /// Tells one that was opened the log time, for elements that expire.
    fn set_time(&mut self, _now_ms: u64) {}

    /// Steps of work to pass over all its entries if it is compact, as most changes do; 0 if it is large.
    fn scan_steps(&self) -> usize;

    /// Whether it is another one than it was.
    fn is_changed(&self) -> bool;

    /// Whether it has no element.
    fn is_empty(&self) -> bool;

    /// What goes into the record.
    fn close(self) -> (Kind, Form);

    /// What of it is to be freed little by little.
    fn into_large(self) -> Option<Body> {
        self.close().1.into_large()
    }
}

/// Where the elements are.
#[derive(Debug)]
pub(crate) enum Form<T = Body> {
    /// In the record.
    Compact(RunBuf),
    /// In a tree.
    Large(T),
}

impl Form {
    /// Its trees, if it has any.
    pub(crate) fn into_large(self) -> Option<Body> {
        if let Self::Large(body) = self { Some(body) } else { None }
    }

    /// Whether there is no element.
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

/// Whether a compact collection of at most `entries_max` has room for one more entry.
fn has_room(run: Run<'_>, entry: &[Element<'_>], entries_max: u32) -> bool {
    run.len() < (entries_max as usize).min(ENTRIES_MAX) && has_bytes(run, entry)
}

/// Whether the bytes of an entry fit a compact collection.
fn has_bytes(run: Run<'_>, entry: &[Element<'_>]) -> bool {
    run.bytes_len() + entry.iter().map(Element::encoded_len).sum::<usize>() <= COMPACT_BYTES_MAX
}

/// The tree of entries that are in any order, each once.
fn tree_of<'a, V: Value>(entries: impl Iterator<Item = (Element<'a>, V::Of<'a>)>) -> Tree<ByHash<V>> {
    let mut entries: Vec<_> = entries.map(|(element, value)| (element.hash(), element, value)).collect();
    entries.sort_unstable_by_key(|(hash, element, _)| (*hash, *element));
    let mut builder = Builder::default();
    for (_, element, value) in entries {
        builder.push(element, value).expect("they are in order now");
    }
    builder.finish()
}

/// Whether the text of an element is longer than so many bytes.
fn is_longer(element: Element<'_>, bytes_max: u32) -> bool {
    let bytes_max = bytes_max as usize;
    match element {
        Element::Text(text) => bytes_max < text.len(),
        Element::Integer(_) => {
            bytes_max < INTEGER_TEXT_MAX && bytes_max < element.text(&mut Digits::default()).len()
        }
    }
}
