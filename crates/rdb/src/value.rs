//! Decoded values, independent of their encoding.

use crate::{Stream, Texts, texts::TextsIter};

/// A value of any type, without its key and expiry.
///
/// Elements keep the order of the input. That order is meaningful only for lists and streams.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// A string.
    String(Vec<u8>),
    /// A list, first element first.
    List(Texts),
    /// A set, without duplicate members.
    Set(Texts),
    /// A hash.
    Hash(Hash),
    /// A sorted set.
    SortedSet(SortedSet),
    /// A stream.
    Stream(Box<Stream>),
}

impl Value {
    /// The total length of a value's strings. Of a stream it counts only the entries.
    pub fn text_bytes(&self) -> usize {
        match self {
            Self::String(string) => string.len(),
            Self::List(texts) | Self::Set(texts) => texts.text_bytes(),
            Self::Hash(hash) => hash.texts.text_bytes(),
            Self::SortedSet(set) => set.members.text_bytes(),
            Self::Stream(stream) => stream.entries.iter().flat_map(|(_, texts)| texts).map(<[u8]>::len).sum(),
        }
    }
}

/// A hash whose fields may expire. A decoded hash has no duplicate fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Hash {
    /// Fields and values, alternating.
    pub(crate) texts: Texts,
    /// Each field's expiry as Unix time in milliseconds, or 0 for none. Empty as long as no field expires.
    expiries: Vec<u64>,
}

impl Hash {
    /// Returns the number of fields.
    pub fn len(&self) -> usize {
        self.texts.len() / 2
    }

    /// Whether the hash has no fields.
    pub fn is_empty(&self) -> bool {
        self.texts.is_empty()
    }

    /// Whether any field expires.
    pub fn has_expiries(&self) -> bool {
        !self.expiries.is_empty()
    }

    /// Appends a field, which must not be present yet. `expires_ms` is its expiry as Unix time in milliseconds, if any.
    pub fn push(&mut self, field: &[u8], value: &[u8], expires_ms: Option<u64>) {
        if let Some(at) = expires_ms {
            self.expiries.resize(self.len(), 0);
            // 0 means no expiry here, so store an expiry of 0 as 1. Both are long past.
            self.expiries.push(at.max(1));
        } else if self.has_expiries() {
            self.expiries.push(0);
        }
        self.texts.push(field);
        self.texts.push(value);
    }

    /// Iterates over the fields, each with its value and its expiry.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8], Option<u64>)> {
        let mut texts = self.texts.iter();
        let mut expiries = self.expiries.iter();
        core::iter::from_fn(move || {
            let expiry = expiries.next().copied().filter(|at| *at != 0);
            Some((texts.next()?, texts.next()?, expiry))
        })
    }

    /// Creates a hash without expiries from alternating fields and values. The number of strings must be even.
    pub(crate) fn from_pairs(texts: Texts) -> Self {
        Self { texts, expiries: Vec::new() }
    }

    pub(crate) fn fields(&self) -> impl Iterator<Item = &[u8]> + Clone {
        self.texts.iter().step_by(2)
    }
}

/// A sorted set. A decoded one has no duplicate members and no NaN scores.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct SortedSet {
    pub(crate) members: Texts,
    scores: Vec<f64>,
}

impl SortedSet {
    /// Returns the number of members.
    pub fn len(&self) -> usize {
        self.scores.len()
    }

    /// Whether the set has no members.
    pub fn is_empty(&self) -> bool {
        self.scores.is_empty()
    }

    /// Appends a member, which must not be present yet.
    pub fn push(&mut self, member: &[u8], score: f64) {
        self.members.push(member);
        self.scores.push(score);
    }

    /// Iterates over the members and their scores.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], f64)> {
        self.members.iter().zip(self.scores.iter().copied())
    }

    pub(crate) fn members(&self) -> TextsIter<'_> {
        self.members.iter()
    }
}
