//! The encoding of one element of a collection: a field, a value or a member.
//!
//! | first byte | then |
//! | --- | --- |
//! | 0 to [`SHORT_MAX`] | a text of that length |
//! | 240 to 243 | the length of a text in 1 to 4 bytes, little endian, then the text |
//! | 244 to 251 | an integer of 1 to 8 bytes, little endian, in two's complement |
//!
//! Each element has exactly one *canonical* encoding: the shortest, and the text form if both are equally long. Equal
//! elements thus have equal bytes, and [`check`] refuses any other encoding.

use core::{cmp::Ordering, fmt};

use thiserror::Error;
use twox_hash::XxHash3_64;

use crate::number::parse_i64;

/// Maximum length of a text whose length is stored in the first byte.
const SHORT_MAX: u8 = 239;
/// First byte of a text with a one-byte length field. The next three values stand for two, three and four bytes.
const LONG: u8 = SHORT_MAX + 1;
/// First byte of a one-byte integer. The next seven values stand for two to eight bytes.
const INTEGER: u8 = LONG + 4;
/// The highest valid first byte.
const LAST: u8 = INTEGER + 7;

/// Maximum length of an `i64` in decimal, including its sign.
const DIGITS_LEN: usize = 20;

/// Seeds for hashing texts and integers. They are fixed, because cursors, random members and snapshots depend on the
/// order of hashes, which must match on every replica.
pub(crate) const TEXT_SEED: u64 = 0x656c_656d_656e_7431;
const INTEGER_SEED: u64 = 0x656c_656d_656e_7432;

/// A decoded element.
///
/// Convert texts only with [`Element::new`], so that equal texts become equal elements.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Element<'a> {
    /// A text that is not an integer in canonical decimal form, or that is a single digit.
    Text(&'a [u8]),
    /// Any other text, as the integer that it denotes.
    Integer(i64),
}

/// The bytes are not a canonical encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("malformed element of a collection")]
pub(crate) struct Malformed;

/// A buffer for formatting an integer.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Digits([u8; DIGITS_LEN]);

impl Digits {
    /// Formats an integer in decimal.
    #[inline]
    fn write(&mut self, integer: i64) -> &[u8] {
        let mut start = DIGITS_LEN;
        let mut rest = integer.unsigned_abs();
        while rest != 0 || start == DIGITS_LEN {
            start -= 1;
            self.0[start] = b'0' + (rest % 10) as u8;
            rest /= 10;
        }
        if integer < 0 {
            start -= 1;
            self.0[start] = b'-';
        }
        &self.0[start..]
    }
}

impl<'a> Element<'a> {
    /// Converts a text to an element, recognising integers.
    #[inline]
    pub(crate) fn new(text: &'a [u8]) -> Self {
        match text {
            // One digit is no shorter as an integer.
            [] | [_] => Self::Text(text),
            // The last byte rules out most texts without parsing them.
            [.., b'0'..=b'9'] => parse_i64(text).map_or(Self::Text(text), Self::Integer),
            _ => Self::Text(text),
        }
    }

    /// Decodes the element at the start of `bytes`, and returns it with its encoded length.
    ///
    /// # Panics
    /// If `bytes` does not start with a valid element. Validate bytes from outside with [`check`] first.
    #[inline]
    pub(crate) fn read(bytes: &'a [u8]) -> (Self, usize) {
        Self::read_inline(bytes)
    }

    /// Like [`Element::read`], for the innermost loop of a search.
    #[inline(always)]
    pub(crate) fn read_inline(bytes: &'a [u8]) -> (Self, usize) {
        let first = bytes[0];
        if first <= SHORT_MAX {
            let end = 1 + usize::from(first);
            return (Self::Text(&bytes[1..end]), end);
        }
        if (INTEGER..=LAST).contains(&first) {
            let len = 1 + usize::from(first - INTEGER);
            return (Self::Integer(read_integer(&bytes[1..], len)), 1 + len);
        }
        let (start, end) = extent(bytes);
        (Self::Text(&bytes[start..end]), end)
    }

    /// The element as text. An integer is formatted into `digits`.
    #[inline]
    pub(crate) fn text<'t>(&self, digits: &'t mut Digits) -> &'t [u8]
    where
        'a: 't,
    {
        match self {
            Self::Text(text) => text,
            Self::Integer(integer) => digits.write(*integer),
        }
    }

    /// Compares two elements by their texts.
    pub(crate) fn cmp_text(self, other: Element<'_>) -> Ordering {
        self.text(&mut Digits::default()).cmp(other.text(&mut Digits::default()))
    }

    /// The encoded length, in bytes.
    #[inline]
    pub(crate) fn encoded_len(&self) -> usize {
        match self {
            Self::Text(text) if text.len() <= usize::from(SHORT_MAX) => 1 + text.len(),
            Self::Text(text) => 1 + length_bytes(text.len()) + text.len(),
            Self::Integer(integer) => 1 + integer_bytes(*integer),
        }
    }

    /// Encodes the element at the start of `out`, and returns its length.
    ///
    /// # Panics
    /// If `out` is too short, or a text has more than `u32::MAX` bytes.
    #[inline]
    pub(crate) fn write(&self, out: &mut [u8]) -> usize {
        let (text, start) = match self {
            Self::Text(text) if text.len() <= usize::from(SHORT_MAX) => {
                out[0] = text.len() as u8;
                (*text, 1)
            }
            Self::Text(text) => {
                let len = u32::try_from(text.len()).expect("a text is far shorter than 4 GiB");
                let width = length_bytes(text.len());
                out[0] = LONG + width as u8 - 1;
                out[1..=width].copy_from_slice(&len.to_le_bytes()[..width]);
                (*text, 1 + width)
            }
            Self::Integer(integer) => {
                let width = integer_bytes(*integer);
                out[0] = INTEGER + width as u8 - 1;
                out[1..=width].copy_from_slice(&integer.to_le_bytes()[..width]);
                return 1 + width;
            }
        };
        out[start..start + text.len()].copy_from_slice(text);
        start + text.len()
    }

    /// Appends the encoded element to `out`.
    pub(crate) fn push(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.resize(start + self.encoded_len(), 0);
        self.write(&mut out[start..]);
    }

    /// Whether `bytes` starts with the encoding of this element.
    #[inline(always)]
    pub(crate) fn is_at(&self, bytes: &[u8]) -> bool {
        match self {
            Self::Text(text) if text.len() <= usize::from(SHORT_MAX) => {
                // Texts in one collection often share a prefix, so checking the last byte first avoids most
                // comparisons.
                usize::from(bytes[0]) == text.len()
                    && text.last().is_none_or(|last| *last == bytes[text.len()])
                    && bytes[1..=text.len()] == **text
            }
            _ => Element::read(bytes).0 == *self,
        }
    }

    /// The hash that determines the element's position in a large set or hash.
    ///
    /// It covers the content and not the encoding, so an argument can be hashed without being encoded first.
    #[inline]
    pub(crate) fn hash(&self) -> u64 {
        match self {
            Self::Text(text) => XxHash3_64::oneshot_with_seed(TEXT_SEED, text),
            Self::Integer(integer) => XxHash3_64::oneshot_with_seed(INTEGER_SEED, &integer.to_le_bytes()),
        }
    }
}

impl fmt::Debug for Element<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.text(&mut Digits::default()).escape_ascii())
    }
}

/// Encoded length of the element at the start of `bytes`.
///
/// # Panics
/// If `bytes` does not start with a valid element.
#[inline]
pub(crate) fn skip(bytes: &[u8]) -> usize {
    match bytes[0] {
        short @ 0..=SHORT_MAX => 1 + usize::from(short),
        first @ INTEGER..=LAST => 2 + usize::from(first - INTEGER),
        _ => extent(bytes).1,
    }
}

/// Like [`Element::read`], but validates bytes that come from outside.
///
/// # Errors
/// The element is truncated, or its encoding is not canonical.
pub(crate) fn check(bytes: &[u8]) -> Result<(Element<'_>, usize), Malformed> {
    let first = *bytes.first().ok_or(Malformed)?;
    let head_len = match first {
        0..=SHORT_MAX => 1,
        LONG..INTEGER => 2 + usize::from(first - LONG),
        INTEGER..=LAST => 2 + usize::from(first - INTEGER),
        _ => return Err(Malformed),
    };
    if bytes.len() < head_len || bytes.len() < skip(bytes) {
        return Err(Malformed);
    }
    let (element, len) = Element::read(bytes);
    let is_canonical = element.encoded_len() == len
        && match element {
            Element::Text(text) => Element::new(text) == element,
            Element::Integer(integer) => !(0..=9).contains(&integer),
        };
    if is_canonical { Ok((element, len)) } else { Err(Malformed) }
}

/// The start and end offsets of a long text's content.
#[inline(never)]
fn extent(bytes: &[u8]) -> (usize, usize) {
    let first = bytes[0];
    assert!(first < INTEGER, "no element begins here");
    let start = 2 + usize::from(first - LONG);
    let mut len = [0; 4];
    len[..start - 1].copy_from_slice(&bytes[1..start]);
    (start, start + u32::from_le_bytes(len) as usize)
}

/// Size of the length field of a long text.
fn length_bytes(len: usize) -> usize {
    (usize::BITS - len.leading_zeros()).div_ceil(8) as usize
}

/// Bytes that an integer needs, including its sign bit.
fn integer_bytes(integer: i64) -> usize {
    let magnitude = integer ^ (integer >> 63);
    (i64::BITS - magnitude.leading_zeros()) as usize / 8 + 1
}

/// Decodes the integer in the first `len` bytes. It loads eight bytes if available, because a copy of variable length
/// is a function call.
#[inline]
fn read_integer(bytes: &[u8], len: usize) -> i64 {
    let wide = match bytes.first_chunk() {
        Some(wide) => i64::from_le_bytes(*wide),
        None => bytes[..len].iter().rev().fold(0, |wide, byte| wide << 8 | i64::from(*byte)),
    };
    // Shift out the extra bytes, and extend the sign.
    wide << (64 - 8 * len) >> (64 - 8 * len)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn encoded(text: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        Element::new(text).push(&mut bytes);
        bytes
    }

    /// Asserts that a text survives encoding and decoding, also with other bytes after it.
    fn assert_round_trip(text: &[u8]) {
        let mut bytes = encoded(text);
        let len = bytes.len();
        assert_eq!(Element::new(text).encoded_len(), len);
        assert_eq!(check(&bytes), Ok((Element::new(text), len)));
        bytes.extend(b"behind");
        let (element, read) = Element::read(&bytes);
        assert_eq!((element.text(&mut Digits::default()), read, skip(&bytes)), (text, len, len));
        assert!(Element::new(text).is_at(&bytes));
        assert_eq!(element.hash(), Element::new(text).hash());
        for end in 0..len.min(300) {
            assert_eq!(check(&bytes[..end]), Err(Malformed));
        }
    }

    #[test]
    fn every_length_reads_back() {
        for len in [0, 1, 2, 238, 239, 240, 255, 256, 65_535, 65_536, (1 << 24) - 1, 1 << 24] {
            assert_round_trip(&vec![b'x'; len]);
        }
        assert_eq!(encoded(&[b'x'; 239]).len(), 240);
        assert_eq!(encoded(&[b'x'; 240]).len(), 242);
        assert_eq!(encoded(&[b'x'; 256]).len(), 259);
    }

    #[test]
    fn an_integer_takes_the_fewest_bytes() {
        let lens = [(10, 1), (127, 1), (128, 2), (-1, 1), (-128, 1), (-129, 2), (i64::MAX, 8), (i64::MIN, 8)];
        for (integer, len) in lens {
            assert_eq!(encoded(integer.to_string().as_bytes()).len(), 1 + len, "{integer}");
        }
        for shift in 0..64 {
            for integer in [1_i64 << shift, (1_i64 << shift).wrapping_sub(1), (1_i64 << shift).wrapping_neg()]
            {
                assert_round_trip(integer.to_string().as_bytes());
            }
        }
    }

    #[test]
    fn non_canonical_integers_stay_texts() {
        let texts: [&[u8]; 9] = [
            b"7",
            b"-",
            b"",
            b"007",
            b"+10",
            b"-0",
            b"1.0",
            b"9223372036854775808",
            b"99999999999999999999999",
        ];
        for text in texts {
            assert_eq!(Element::new(text), Element::Text(text));
            assert_round_trip(text);
        }
    }

    #[test]
    fn other_forms_are_refused() {
        let refused: [&[u8]; 10] = [
            b"\x0210",                               // An integer as a text.
            b"\xf4\x07",                             // A digit as an integer.
            b"\xf5\x0a\x00",                         // An integer that is too wide.
            b"\xf5\xff\xff",                         // A negative integer that is too wide.
            b"\xf0\x01x",                            // A short text with a length field.
            b"\xf1\xf0\x00x",                        // A length that is too wide.
            b"\xf3\xff\xff\xff\xffx",                // A truncated text.
            b"\xfc",                                 // An invalid first byte.
            b"\xff\xff\xff\xff\xff\xff\xff\xff\xff", // An invalid first byte.
            b"",
        ];
        for bytes in refused {
            assert_eq!(check(bytes), Err(Malformed), "{}", bytes.escape_ascii());
        }
    }

    proptest! {
        #[test]
        fn any_text_reads_back(text in prop::collection::vec(any::<u8>(), 0..300)) {
            assert_round_trip(&text);
        }

        #[test]
        fn any_integer_reads_back(integer: i64, shift in 0..64_u32) {
            assert_round_trip((integer >> shift).to_string().as_bytes());
        }

        #[test]
        fn only_canonical_encodings_are_accepted(bytes in prop::collection::vec(any::<u8>(), 0..12)) {
            if let Ok((element, len)) = check(&bytes) {
                assert_eq!(encoded(element.text(&mut Digits::default())), &bytes[..len]);
            }
        }
    }
}
