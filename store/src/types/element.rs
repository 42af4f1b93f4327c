//! The bytes of one element of a collection: a field, a value, a member.
//!
//! | first byte | then |
//! | --- | --- |
//! | 0 to [`SHORT_MAX`] | a text of that length |
//! | 240 to 243 | the length of a text in 1 to 4 bytes, least first, then the text |
//! | 244 to 251 | an integer of 1 to 8 bytes, least first, in two's complement |
//!
//! Each element has exactly one form: the shortest, and of two forms of one length the text. So equal elements have equal
//! bytes, and [`check`] refuses any other form.

use core::{cmp::Ordering, fmt};

use thiserror::Error;
use twox_hash::XxHash3_64;

use crate::number::parse_i64;

/// Longest text whose length stands in the first byte.
const SHORT_MAX: u8 = 239;
/// First byte of a text whose length takes one more byte; the next ones: two, three and four.
const LONG: u8 = SHORT_MAX + 1;
/// First byte of an integer of one byte; the next ones: two to eight.
const INTEGER: u8 = LONG + 4;
/// Last of the first bytes that have a meaning.
const LAST: u8 = INTEGER + 7;

/// Longest decimal form of an `i64`, its sign included.
const DIGITS_LEN: usize = 20;

/// Seeds of the hashes of texts and integers. Fixed: cursors, random members and snapshots go by the order of hashes, on
/// every replica alike.
pub(crate) const TEXT_SEED: u64 = 0x656c_656d_656e_7431;
const INTEGER_SEED: u64 = 0x656c_656d_656e_7432;

/// An element, as it was encoded or is to be.
///
/// Made of a text by [`Element::new`] alone, so that equal texts are equal elements.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Element<'a> {
    /// A text that is no integer in its canonical form, or one digit.
    Text(&'a [u8]),
    /// What the other texts say.
    Integer(i64),
}

/// Bytes that are no element in its only form.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("malformed element of a collection")]
pub(crate) struct Malformed;

/// Room for the digits of an integer.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Digits([u8; DIGITS_LEN]);

impl Digits {
    /// Writes an integer down.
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
    /// The element of a text.
    #[inline]
    pub(crate) fn new(text: &'a [u8]) -> Self {
        match text {
            // One digit is no shorter as an integer.
            [] | [_] => Self::Text(text),
            // Most texts are told by their last byte alone.
            [.., b'0'..=b'9'] => parse_i64(text).map_or(Self::Text(text), Self::Integer),
            _ => Self::Text(text),
        }
    }

    /// The element whose bytes begin here, and how many they are. The bytes behind it do not matter.
    ///
    /// # Panics
    /// When no element was encoded here; what comes from elsewhere goes through [`check`] first.
    #[inline]
    pub(crate) fn read(bytes: &'a [u8]) -> (Self, usize) {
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

    /// The text. An integer's is written to `digits`.
    pub(crate) fn text<'t>(&self, digits: &'t mut Digits) -> &'t [u8]
    where
        'a: 't,
    {
        match self {
            Self::Text(text) => text,
            Self::Integer(integer) => digits.write(*integer),
        }
    }

    /// The order of the texts.
    pub(crate) fn cmp_text(self, other: Element<'_>) -> Ordering {
        self.text(&mut Digits::default()).cmp(other.text(&mut Digits::default()))
    }

    /// Number of its bytes when it is encoded.
    #[inline]
    pub(crate) fn encoded_len(&self) -> usize {
        match self {
            Self::Text(text) if text.len() <= usize::from(SHORT_MAX) => 1 + text.len(),
            Self::Text(text) => 1 + length_bytes(text.len()) + text.len(),
            Self::Integer(integer) => 1 + integer_bytes(*integer),
        }
    }

    /// Writes its bytes to the beginning of `out`, and returns how many they are.
    ///
    /// # Panics
    /// When they do not fit, and when a text has more than `u32::MAX` bytes.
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

    /// Appends its bytes.
    pub(crate) fn push(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.resize(start + self.encoded_len(), 0);
        self.write(&mut out[start..]);
    }

    /// Whether its bytes stand at the beginning of these.
    #[inline(always)]
    pub(crate) fn is_at(&self, bytes: &[u8]) -> bool {
        match self {
            Self::Text(text) if text.len() <= usize::from(SHORT_MAX) => {
                // Texts of one collection tend to begin alike: the last byte spares most comparisons.
                usize::from(bytes[0]) == text.len()
                    && text.last().is_none_or(|last| *last == bytes[text.len()])
                    && bytes[1..=text.len()] == **text
            }
            _ => Element::read(bytes).0 == *self,
        }
    }

    /// Its place in the canonical order of a large set or hash.
    ///
    /// It is that of its content, not of all its bytes: so an argument is hashed where it stands, without being encoded.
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

/// Number of bytes of the element that begins here.
///
/// # Panics
/// As [`Element::read`].
#[inline]
pub(crate) fn skip(bytes: &[u8]) -> usize {
    match bytes[0] {
        short @ 0..=SHORT_MAX => 1 + usize::from(short),
        first @ INTEGER..=LAST => 2 + usize::from(first - INTEGER),
        _ => extent(bytes).1,
    }
}

/// The element whose bytes begin here, and how many they are: for bytes that somebody else wrote.
///
/// # Errors
/// When the bytes end too early, or are not the only form of what they say.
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

/// Where the content of a long text begins, and where it ends.
#[inline(never)]
fn extent(bytes: &[u8]) -> (usize, usize) {
    let first = bytes[0];
    assert!(first < INTEGER, "no element begins here");
    let start = 2 + usize::from(first - LONG);
    let mut len = [0; 4];
    len[..start - 1].copy_from_slice(&bytes[1..start]);
    (start, start + u32::from_le_bytes(len) as usize)
}

/// Bytes that the length of a long text takes.
fn length_bytes(len: usize) -> usize {
    (usize::BITS - len.leading_zeros()).div_ceil(8) as usize
}

/// Bytes that an integer takes, its sign included.
fn integer_bytes(integer: i64) -> usize {
    let magnitude = integer ^ (integer >> 63);
    (i64::BITS - magnitude.leading_zeros()) as usize / 8 + 1
}

/// The integer in the first `len` of these bytes. Eight are taken where there are so many: a copy of any length is a call.
#[inline]
fn read_integer(bytes: &[u8], len: usize) -> i64 {
    let wide = match bytes.first_chunk() {
        Some(wide) => i64::from_le_bytes(*wide),
        None => bytes[..len].iter().rev().fold(0, |wide, byte| wide << 8 | i64::from(*byte)),
    };
    // The sign comes down from the highest bit.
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

    /// What was encoded reads back, also with other bytes behind it.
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
    fn what_is_no_canonical_integer_stays_a_text() {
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
            b"\xf5\xff\xff",                         // The same below zero.
            b"\xf0\x01x",                            // A short text with a length of its own.
            b"\xf1\xf0\x00x",                        // A length that is too wide.
            b"\xf3\xff\xff\xff\xffx",                // A text that is not there.
            b"\xfc",                                 // No meaning.
            b"\xff\xff\xff\xff\xff\xff\xff\xff\xff", // No meaning.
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
        fn what_is_accepted_is_the_only_form(bytes in prop::collection::vec(any::<u8>(), 0..12)) {
            if let Ok((element, len)) = check(&bytes) {
                assert_eq!(encoded(element.text(&mut Digits::default())), &bytes[..len]);
            }
        }
    }
}
