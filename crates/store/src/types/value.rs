//! A key's value of any type, either borrowed from the store or owned by a task.

use crate::{
    LargeValue, Thresholds,
    record::{Kind, WrongType},
    types::{
        Collection, Form, Hash, List, Set, SortedSet,
        compact::{CompactRun, RunBuf},
        large::Body,
        stream::Stream,
    },
};

/// A borrowed value of any type. A missing value acts as an empty collection of every type.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) enum Value<'a> {
    #[default]
    Missing,
    /// A flat value, a lock, or a compact collection.
    Stored(Kind, &'a [u8]),
    Large(&'a Body),
}

/// An owned copy of a value, which later writes to its key do not affect.
#[derive(Debug)]
pub(crate) enum OwnedValue {
    Missing,
    Stored(Kind, Vec<u8>),
    Shared(Kind, LargeValue),
    Large(Body),
}

impl<'a> Value<'a> {
    /// The value of a [flat](Kind::is_flat) kind; `None` for a missing key.
    #[inline]
    pub(crate) fn flat(self, kind: Kind) -> Result<Option<&'a [u8]>, WrongType> {
        match self {
            Self::Missing => Ok(None),
            Self::Stored(stored, bytes) if stored == kind => Ok(Some(bytes)),
            _ => Err(WrongType),
        }
    }

    /// The value as a hash.
    #[inline]
    pub(crate) fn hash(self) -> Result<Hash<'a>, WrongType> {
        match self {
            Self::Missing => Ok(Hash::default()),
            Self::Stored(Kind::Hash, bytes) => Ok(Hash::compact(CompactRun::new(bytes))),
            Self::Large(Body::Hash(fields)) => Ok(Hash::large(fields)),
            _ => Err(WrongType),
        }
    }

    /// The value as a set.
    #[inline]
    pub(crate) fn set(self) -> Result<Set<'a>, WrongType> {
        match self {
            Self::Missing => Ok(Set::default()),
            Self::Stored(Kind::Set | Kind::Integers, bytes) => Ok(Set::compact(CompactRun::new(bytes))),
            Self::Large(Body::Set(members)) => Ok(Set::large(members)),
            _ => Err(WrongType),
        }
    }

    /// The value as a list.
    #[inline]
    pub(crate) fn list(self) -> Result<List<'a>, WrongType> {
        match self {
            Self::Missing => Ok(List::default()),
            Self::Stored(Kind::List, bytes) => Ok(List::compact(CompactRun::new(bytes))),
            Self::Large(Body::List(items)) => Ok(List::large(items)),
            _ => Err(WrongType),
        }
    }

    /// The value as a sorted set.
    #[inline]
    pub(crate) fn sorted_set(self) -> Result<SortedSet<'a>, WrongType> {
        match self {
            Self::Missing => Ok(SortedSet::default()),
            Self::Stored(Kind::SortedSet, bytes) => Ok(SortedSet::compact(CompactRun::new(bytes))),
            Self::Large(Body::SortedSet(scored)) => Ok(SortedSet::large(scored)),
            _ => Err(WrongType),
        }
    }

    /// The value as a stream. A missing key gives `None`, because it differs from an empty stream.
    #[inline]
    pub(crate) fn stream(self) -> Result<Option<&'a Stream>, WrongType> {
        match self {
            Self::Missing => Ok(None),
            Self::Large(Body::Stream(stream)) => Ok(Some(stream)),
            _ => Err(WrongType),
        }
    }

    /// The number of entries and their encoded bytes. A flat value or a lock counts as one entry.
    pub(crate) fn size(self) -> (usize, usize) {
        match self {
            Self::Missing => (0, 0),
            Self::Stored(kind, bytes) if kind.is_flat() || kind == Kind::Lock => (1, bytes.len()),
            Self::Stored(_, bytes) => (CompactRun::new(bytes).len(), bytes.len()),
            Self::Large(body) => (body.sum().len as usize, body.sum().bytes as usize),
        }
    }

    /// A mutable copy. The type must have been checked. O(1) for a large collection.
    pub(crate) fn open<C: Collection>(self, thresholds: Thresholds) -> C {
        match self {
            Self::Missing => C::new(thresholds, Vec::new()),
            Self::Stored(kind, bytes) => {
                C::open(kind, Form::Compact(RunBuf::of(CompactRun::new(bytes), Vec::new())), thresholds)
            }
            Self::Large(body) => C::open(body.kind(), Form::Large(body.share()), thresholds),
        }
    }

    /// An owned copy. O(1) for a large collection.
    pub(crate) fn keep(self) -> OwnedValue {
        match self {
            Self::Missing => OwnedValue::Missing,
            Self::Stored(kind, bytes) => OwnedValue::Stored(kind, bytes.to_vec()),
            Self::Large(body) => OwnedValue::Large(body.share()),
        }
    }

    /// Identifies a value by its address and whether it is large. Equal for two lookups of the same key.
    pub(crate) fn address(self) -> (usize, bool) {
        match self {
            Self::Missing => (0, false),
            Self::Stored(_, bytes) => (bytes.as_ptr().addr(), false),
            Self::Large(body) => (core::ptr::from_ref(body).addr(), true),
        }
    }
}

impl OwnedValue {
    /// A borrowed view.
    pub(crate) fn value(&self) -> Value<'_> {
        match self {
            Self::Missing => Value::Missing,
            Self::Stored(kind, bytes) => Value::Stored(*kind, bytes),
            Self::Shared(kind, bytes) => Value::Stored(*kind, bytes.as_ref()),
            Self::Large(body) => Value::Large(body),
        }
    }

    /// The trees of a large collection, for the caller to free incrementally.
    pub(crate) fn into_large(self) -> Option<Body> {
        if let Self::Large(body) = self { Some(body) } else { None }
    }
}
