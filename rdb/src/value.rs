//! The values that are read and written.

use crate::{Stream, Texts, texts::TextsIter};

/// A value of any type, without its key and expiry.
///
/// Elements stand in the order of the bytes they were read from; only that of a list and of a stream means something.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// A text.
    String(Vec<u8>),
    /// A list, first element first.
    List(Texts),
    /// A set; no member is there twice.
    Set(Texts),
    /// A hash.
    Hash(Hash),
    /// A sorted set.
    SortedSet(SortedSet),
    /// A stream.
    Stream(Box<Stream>),
}

/// Fields with their values; no field is there twice in what was read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Hash {
    /// Fields and values in turns.
    texts: Texts,
    /// When each field expires, 0 for never. Empty as long as none does.
    expiries: Vec<u64>,
}

impl Hash {
    /// How many fields there are.
    pub fn len(&self) -> usize {
        self.texts.len() / 2
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.texts.is_empty()
    }

    /// Whether any field expires.
    pub fn has_expiries(&self) -> bool {
        !self.expiries.is_empty()
    }

    /// Adds a field that is not there yet, with the Unix time in milliseconds at which it expires.
    pub fn push(&mut self, field: &[u8], value: &[u8], expires_ms: Option<u64>) {
        if let Some(at) = expires_ms {
            self.expiries.resize(self.len(), 0);
            // A time of 0 is as long ago as one of 1.
            self.expiries.push(at.max(1));
        } else if self.has_expiries() {
            self.expiries.push(0);
        }
        self.texts.push(field);
        self.texts.push(value);
    }

    /// Fields, values, and when they expire.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8], Option<u64>)> {
        let mut texts = self.texts.iter();
        let mut expiries = self.expiries.iter();
        core::iter::from_fn(move || {
            let expiry = expiries.next().copied().filter(|at| *at != 0);
            Some((texts.next()?, texts.next()?, expiry))
        })
    }

    /// Fields and values in turns, none of which expires. Their number is even.
    pub(crate) fn from_pairs(texts: Texts) -> Self {
        Self { texts, expiries: Vec::new() }
    }

    pub(crate) fn fields(&self) -> impl Iterator<Item = &[u8]> + Clone {
        self.texts.iter().step_by(2)
    }
}

/// Members with their scores; no member is there twice in what was read, and no score is NaN.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct SortedSet {
    members: Texts,
    scores: Vec<f64>,
}

impl SortedSet {
    /// How many members there are.
    pub fn len(&self) -> usize {
        self.scores.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.scores.is_empty()
    }

    /// Adds a member that is not there yet.
    pub fn push(&mut self, member: &[u8], score: f64) {
        self.members.push(member);
        self.scores.push(score);
    }

    /// Members and scores.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], f64)> {
        self.members.iter().zip(self.scores.iter().copied())
    }

    pub(crate) fn members(&self) -> TextsIter<'_> {
        self.members.iter()
    }
}
