//! A compact list of byte strings in a single allocation.

use core::fmt;
use std::io::Write as _;

/// Longest decimal form of an `i64`, its sign included.
const INT_BYTES_MAX: usize = 20;

/// A list of byte strings.
///
/// Each string is stored after its length as a varint, which is one byte for lengths up to 127. So even very short
/// strings take about as much memory as in the input, where a vector for each would take thirty times as much.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Texts {
    bytes: Vec<u8>,
    len: usize,
    /// The sum of the strings' lengths.
    text_bytes: usize,
}

/// A decoded RDB string: borrowed from the input, decompressed, or an integer that stands for its decimal digits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Text<'a> {
    Bytes(&'a [u8]),
    Inflated(Vec<u8>),
    Int(i64),
}

impl Text<'_> {
    /// Calls `take` with the string's bytes.
    pub(crate) fn with<T>(&self, take: impl FnOnce(&[u8]) -> T) -> T {
        match self {
            Text::Bytes(bytes) => take(bytes),
            Text::Inflated(bytes) => take(bytes),
            Text::Int(n) => {
                let mut digits = [0; INT_BYTES_MAX];
                let mut rest = &mut digits[..];
                // This cannot fail: the buffer fits any `i64`.
                let _ = write!(rest, "{n}");
                let unused = rest.len();
                take(&digits[..INT_BYTES_MAX - unused])
            }
        }
    }

    pub(crate) fn into_vec(self) -> Vec<u8> {
        match self {
            Text::Inflated(bytes) => bytes,
            other => other.with(<[u8]>::to_vec),
        }
    }
}

impl Texts {
    /// Returns the number of strings.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no strings.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Appends a string.
    pub fn push(&mut self, text: &[u8]) {
        let mut len = text.len();
        while 0x80 <= len {
            self.bytes.push(len as u8 | 0x80);
            len >>= 7;
        }
        self.bytes.push(len as u8);
        self.bytes.extend_from_slice(text);
        self.len += 1;
        self.text_bytes += text.len();
    }

    pub(crate) fn text_bytes(&self) -> usize {
        self.text_bytes
    }

    pub(crate) fn push_text(&mut self, text: &Text<'_>) {
        text.with(|text| self.push(text));
    }

    /// Iterates over the strings in order.
    pub fn iter(&self) -> TextsIter<'_> {
        TextsIter { rest: &self.bytes, len: self.len }
    }

    /// Returns the current end as counts of strings and of bytes, for [`Self::between`].
    pub(crate) fn end(&self) -> (usize, usize) {
        (self.len, self.bytes.len())
    }

    /// Iterates over the strings between two positions that [`Self::end`] returned.
    pub(crate) fn between(&self, start: (usize, usize), end: (usize, usize)) -> TextsIter<'_> {
        TextsIter { rest: &self.bytes[start.1..end.1], len: end.0 - start.0 }
    }
}

impl<T: AsRef<[u8]>> Extend<T> for Texts {
    fn extend<I: IntoIterator<Item = T>>(&mut self, texts: I) {
        texts.into_iter().for_each(|text| self.push(text.as_ref()));
    }
}

impl<T: AsRef<[u8]>> FromIterator<T> for Texts {
    fn from_iter<I: IntoIterator<Item = T>>(from: I) -> Self {
        let mut texts = Self::default();
        texts.extend(from);
        texts
    }
}

impl fmt::Debug for Texts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter().map(|text| text.escape_ascii().to_string())).finish()
    }
}

impl<'a> IntoIterator for &'a Texts {
    type Item = &'a [u8];
    type IntoIter = TextsIter<'a>;

    fn into_iter(self) -> TextsIter<'a> {
        self.iter()
    }
}

/// An iterator over the strings of a [`Texts`].
#[derive(Debug, Clone)]
pub struct TextsIter<'a> {
    rest: &'a [u8],
    len: usize,
}

impl<'a> Iterator for TextsIter<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let (mut text_len, mut shift) = (0, 0);
        loop {
            let (byte, rest) = self.rest.split_first()?;
            self.rest = rest;
            text_len |= usize::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                break;
            }
            shift += 7;
        }
        let (text, rest) = self.rest.split_at(text_len);
        self.rest = rest;
        self.len -= 1;
        Some(text)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.len, Some(self.len))
    }
}

impl ExactSizeIterator for TextsIter<'_> {}

#[cfg(test)]
mod tests {
    use super::Texts;

    #[test]
    fn strings_of_every_length_round_trip() {
        let texts: Vec<Vec<u8>> =
            [0, 1, 127, 128, 16_383, 16_384, 70_000].iter().map(|len| vec![b'x'; *len]).collect();
        let packed: Texts = texts.iter().collect();
        assert_eq!((packed.len(), packed.iter().len()), (7, 7));
        assert!(packed.iter().eq(texts.iter()));
        assert_eq!(packed.text_bytes(), texts.concat().len());
    }
}
