//! What a key holds, apart from its record: as it stands in the store, or kept for a later turn.

use crate::{
    Thresholds,
    record::{Kind, WrongType},
    types::{
        Collection, Form, Hash, List, Set, SortedSet,
        compact::{Run, RunBuf},
        large::Body,
        stream::Stream,
    },
};

/// A value of any type. One that is missing is an empty collection of every type.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) enum Value<'a> {
    #[default]
    Missing,
    /// A string, or a compact collection.
    Stored(Kind, &'a [u8]),
    Large(&'a Body),
}

/// A value as it was, whatever becomes of its key.
#[derive(Debug)]
pub(crate) enum OwnedValue {
    Missing,
    Stored(Kind, Vec<u8>),
    Large(Body),
}

impl<'a> Value<'a> {
    /// A hash, if it is one.
    #[inline]
    pub(crate) fn hash(self) -> Result<Hash<'a>, WrongType> {
        match self {
            Self::Missing => Ok(Hash::default()),
            Self::Stored(Kind::Hash, bytes) => Ok(Hash::compact(Run::new(bytes))),
            Self::Large(Body::Hash(fields)) => Ok(Hash::large(fields)),
            _ => Err(WrongType),
        }
    }

    /// A set, if it is one.
    #[inline]
    pub(crate) fn set(self) -> Result<Set<'a>, WrongType> {
        match self {
            Self::Missing => Ok(Set::default()),
            Self::Stored(Kind::Set | Kind::Integers, bytes) => Ok(Set::compact(Run::new(bytes))),
            Self::Large(Body::Set(members)) => Ok(Set::large(members)),
            _ => Err(WrongType),
        }
    }

    /// A list, if it is one.
    #[inline]
    pub(crate) fn list(self) -> Result<List<'a>, WrongType> {
        match self {
            Self::Missing => Ok(List::default()),
            Self::Stored(Kind::List, bytes) => Ok(List::compact(Run::new(bytes))),
            Self::Large(Body::List(items)) => Ok(List::large(items)),
            _ => Err(WrongType),
        }
    }

    /// A sorted set, if it is one.
    #[inline]
    pub(crate) fn sorted_set(self) -> Result<SortedSet<'a>, WrongType> {
        match self {
            Self::Missing => Ok(SortedSet::default()),
            Self::Stored(Kind::SortedSet, bytes) => Ok(SortedSet::compact(Run::new(bytes))),
            Self::Large(Body::SortedSet(scored)) => Ok(SortedSet::large(scored)),
            _ => Err(WrongType),
        }
    }

    /// A stream, if it is one. One that is missing is not the same as an empty one.
    #[inline]
    pub(crate) fn stream(self) -> Result<Option<&'a Stream>, WrongType> {
        match self {
            Self::Missing => Ok(None),
            Self::Large(Body::Stream(stream)) => Ok(Some(stream)),
            _ => Err(WrongType),
        }
    }

    /// Number of its entries, and of their bytes as they are encoded. A string is one entry.
    pub(crate) fn size(self) -> (usize, usize) {
        match self {
            Self::Missing => (0, 0),
            Self::Stored(Kind::String, bytes) => (1, bytes.len()),
            Self::Stored(_, bytes) => (Run::new(bytes).len(), bytes.len()),
            Self::Large(body) => (body.sum().len as usize, body.sum().bytes as usize),
        }
    }

    /// A copy to be changed, of a value whose type was checked. That of a large one costs nothing.
    pub(crate) fn open<C: Collection>(self, thresholds: Thresholds) -> C {
        match self {
            Self::Missing => C::new(thresholds, Vec::new()),
            Self::Stored(kind, bytes) => {
                C::open(kind, Form::Compact(RunBuf::of(Run::new(bytes), Vec::new())), thresholds)
            }
            Self::Large(body) => C::open(body.kind(), Form::Large(body.share()), thresholds),
        }
    }

    /// A copy to be read. That of a large one costs nothing.
    pub(crate) fn keep(self) -> OwnedValue {
        match self {
            Self::Missing => OwnedValue::Missing,
            Self::Stored(kind, bytes) => OwnedValue::Stored(kind, bytes.to_vec()),
            Self::Large(body) => OwnedValue::Large(body.share()),
        }
    }

    /// Where it stands in memory, and whether it is large: the same for the values of one key.
    pub(crate) fn address(self) -> (usize, bool) {
        match self {
            Self::Missing => (0, false),
            Self::Stored(_, bytes) => (bytes.as_ptr().addr(), false),
            Self::Large(body) => (core::ptr::from_ref(body).addr(), true),
        }
    }
}

impl OwnedValue {
    /// To be read.
    pub(crate) fn value(&self) -> Value<'_> {
        match self {
            Self::Missing => Value::Missing,
            Self::Stored(kind, bytes) => Value::Stored(*kind, bytes),
            Self::Large(body) => Value::Large(body),
        }
    }

    /// What of it is to be freed little by little.
    pub(crate) fn into_large(self) -> Option<Body> {
        if let Self::Large(body) = self { Some(body) } else { None }
    }
}
