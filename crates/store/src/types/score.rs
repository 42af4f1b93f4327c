//! Scores of sorted sets: parsing them as Redis does, and encoding them as an [`Element`].
//!
//! | score | element |
//! | --- | --- |
//! | a whole number of magnitude up to 2^53, except -0 | that number |
//! | any other | the bytes of the double, big endian, without trailing zeroes |
//!
//! If those bytes would look like a decimal integer, one zero is kept. Each score thus has exactly one encoding,
//! usually a short one.

use core::cmp::Ordering;

use crate::{
    number::extended::parse_hexadecimal_double,
    types::element::{Element, Malformed},
};

/// A double can represent every whole number up to this magnitude.
const WHOLE_MAX: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;

/// Maximum length of a score's bytes as a text element.
const TEXT_BYTES_MAX: usize = 9;

/// Maximum encoded length of a score.
pub(crate) const ENCODED_BYTES_MAX: usize = 1 + TEXT_BYTES_MAX;

/// A buffer for encoding a score.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ScoreBuf([u8; TEXT_BYTES_MAX]);

/// The result of parsing a text as C's `strtod` does.
enum Read {
    Number(f64),
    /// The number overflows or underflows; this is the nearest double.
    OutOfRange(f64),
}

/// Parses a score, an increment or a weight. Returns `None` for leading blanks, trailing bytes, NaN and numbers out of
/// range.
pub(crate) fn parse(text: &[u8]) -> Option<f64> {
    match read(text)? {
        Read::Number(number) => Some(number),
        Read::OutOfRange(_) => None,
    }
}

/// Parses a bound of a score range. Redis reads it as a C string, so it ends at a zero byte, and leading blanks, an
/// empty text and numbers out of range are allowed.
pub(crate) fn parse_bound(text: &[u8]) -> Option<f64> {
    let (Read::Number(number) | Read::OutOfRange(number)) = read_c_str(text)?;
    Some(number)
}

/// Parses a sort key of SORT. Like [`parse_bound`], but refuses numbers out of range, which in C includes subnormal
/// ones.
pub(crate) fn parse_weight(text: &[u8]) -> Option<f64> {
    match read_c_str(text)? {
        Read::Number(number) if !number.is_subnormal() => Some(number),
        Read::Number(_) | Read::OutOfRange(_) => None,
    }
}

fn read_c_str(text: &[u8]) -> Option<Read> {
    let text = text.split(|byte| *byte == 0).next().unwrap_or_default();
    if text.is_empty() {
        return Some(Read::Number(0.0));
    }
    let blanks = text.iter().take_while(|byte| matches!(byte, b' ' | b'\t'..=b'\r')).count();
    read(&text[blanks..])
}

fn read(text: &[u8]) -> Option<Read> {
    let (is_negative, magnitude) = match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        rest => (false, rest),
    };
    // Most scores are whole numbers, and a double holds each of up to 15 digits exactly.
    if (1..=15).contains(&magnitude.len()) && magnitude.iter().all(u8::is_ascii_digit) {
        let number = magnitude.iter().fold(0, |number, digit| number * 10 + i64::from(digit - b'0')) as f64;
        return Some(Read::Number(if is_negative { -number } else { number }));
    }
    let is_word = magnitude.first().is_some_and(u8::is_ascii_alphabetic);
    let (number, is_zero) = match magnitude {
        [b'0', b'x' | b'X', digits @ ..] => parse_hexadecimal_double(digits)?,
        [b'-' | b'+', ..] => return None,
        _ => {
            let number: f64 = core::str::from_utf8(magnitude).ok()?.parse().ok()?;
            let is_digit = |byte: &&u8| !matches!(byte, b'e' | b'E');
            (number, !magnitude.iter().take_while(is_digit).any(|byte| matches!(byte, b'1'..=b'9')))
        }
    };
    let is_in_range = is_word || (number.is_finite() && (number != 0.0 || is_zero));
    let number = if is_negative { -number } else { number };
    match () {
        () if number.is_nan() => None,
        () if is_in_range => Some(Read::Number(number)),
        () => Some(Read::OutOfRange(number)),
    }
}

/// Encodes a score as an element.
pub(crate) fn element(score: f64, buf: &mut ScoreBuf) -> Element<'_> {
    let whole = score as i64;
    if score.abs() <= WHOLE_MAX && (whole as f64).to_bits() == score.to_bits() {
        if !(0..=9).contains(&whole) {
            return Element::Integer(whole);
        }
        buf.0[0] = b'0' + whole as u8;
        return Element::Text(&buf.0[..1]);
    }
    buf.0[..8].copy_from_slice(&score.to_be_bytes());
    buf.0[8] = 0;
    let len = buf.0.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let looks_like_number =
        matches!(buf.0[..len], [b'0'..=b'9']) || matches!(Element::new(&buf.0[..len]), Element::Integer(_));
    Element::Text(&buf.0[..len + usize::from(looks_like_number)])
}

/// Decodes a score that [`element`] encoded.
#[inline]
pub(crate) fn of(element: Element<'_>) -> f64 {
    match element {
        Element::Integer(whole) => whole as f64,
        Element::Text(&[digit @ b'0'..=b'9']) => f64::from(digit - b'0'),
        Element::Text(text) => {
            let (mut bytes, len) = ([0; 8], text.len().min(8));
            bytes[..len].copy_from_slice(&text[..len]);
            f64::from_be_bytes(bytes)
        }
    }
}

/// Decodes the score at the start of `bytes`, and returns it with its encoded length.
#[inline(always)]
pub(crate) fn decode(bytes: &[u8]) -> (f64, usize) {
    let (element, len) = Element::read_inline(bytes);
    (of(element), len)
}

/// Like [`of`], but validates an element that comes from outside.
///
/// # Errors
/// The element is not the canonical encoding of a score.
pub(crate) fn check(checked: Element<'_>) -> Result<f64, Malformed> {
    let score = of(checked);
    let is_canonical = !score.is_nan() && element(score, &mut ScoreBuf::default()) == checked;
    if is_canonical { Ok(score) } else { Err(Malformed) }
}

/// Compares two scores, neither of which is NaN. -0 equals 0.
#[inline]
pub(crate) fn compare(a: f64, b: f64) -> Ordering {
    a.partial_cmp(&b).unwrap_or(Ordering::Equal)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn reads_what_strtod_reads() {
        for (text, number) in [
            ("0", 0.0),
            ("1.", 1.0),
            (".5", 0.5),
            ("+1e3", 1000.0),
            ("-12.5E-1", -1.25),
            ("0x10", 16.0),
            ("-0x.8p1", -1.0),
            ("0x1.fffffffffffff8p0", 2.0),
            ("0x1.fffffffffffff7p0", 1.999_999_999_999_999_8),
            ("0x1p-1074", 5e-324),
            ("0x0p-9999", 0.0),
            ("0x1p1023", 8.98846567431158e307),
            ("inf", f64::INFINITY),
            ("-Infinity", f64::NEG_INFINITY),
            ("5e-324", 5e-324),
            ("0e-9999", 0.0),
            ("9007199254740993", 9_007_199_254_740_992.0),
        ] {
            assert_eq!(parse(text.as_bytes()), Some(number), "{text}");
            assert_eq!(parse_bound(format!(" {text}\0x").as_bytes()), Some(number), "{text}");
        }
        for text in [
            "", " 1", "1 ", "nan", "-nan", "nan(1)", "1e", "--1", "+-1", "0x", "0xp1", "0x1p", "abc",
            "infinit", ".", "1,5", "1_0", "1\0",
        ] {
            assert_eq!(parse(text.as_bytes()), None, "{text}");
        }
        for (text, nearest) in [
            ("1e400", f64::INFINITY),
            ("-1e400", f64::NEG_INFINITY),
            ("1e-400", 0.0),
            ("0x1p1024", f64::INFINITY),
            ("0x1p-1076", 0.0),
        ] {
            assert_eq!(
                (parse(text.as_bytes()), parse_bound(text.as_bytes())),
                (None, Some(nearest)),
                "{text}"
            );
        }
        assert_eq!((parse_bound(b""), parse_bound(b" "), parse_bound(b"nan")), (Some(0.0), None, None));
    }

    fn assert_round_trip(score: f64) {
        let mut buf = ScoreBuf::default();
        let element = element(score, &mut buf);
        assert_eq!((of(element).to_bits(), check(element)), (score.to_bits(), Ok(score)));
        let mut bytes = Vec::new();
        element.push(&mut bytes);
        assert!(bytes.len() <= ENCODED_BYTES_MAX);
        assert_eq!(
            crate::types::element::check(&bytes),
            Ok((element, bytes.len())),
            "it is an element in its only form"
        );
    }

    #[test]
    fn short_scores_take_few_bytes() {
        for (score, len) in [
            (0.0, 2),
            (9.0, 2),
            (100.0, 2),
            (-1.0, 2),
            (1_700_000_000.0, 5),
            (0.5, 3),
            (-0.0, 2),
            (f64::INFINITY, 3),
            (0.1, 9),
        ] {
            assert_round_trip(score);
            assert_eq!(element(score, &mut ScoreBuf::default()).encoded_len(), len, "{score}");
        }
        // Scores whose bytes look like a decimal integer.
        for bytes in [*b"12345678", *b"-1234567", *b"7\0\0\0\0\0\0\0", *b"77\0\0\0\0\0\0"] {
            assert_round_trip(f64::from_be_bytes(bytes));
        }
        assert_eq!(check(Element::Text(b"\x7f\xf8")), Err(Malformed), "NaN");
        assert_eq!(check(Element::Text(b"\x40\x00")), Err(Malformed), "a whole number");
    }

    proptest! {
        #[test]
        fn every_score_reads_back(bits: u64, whole: i64, shift in 0..64_u32) {
            let any = f64::from_bits(bits);
            if !any.is_nan() {
                assert_round_trip(any);
            }
            assert_round_trip((whole >> shift) as f64);
        }

        #[test]
        fn whole_numbers_are_read_like_any_other(text in "[-+]?0{0,3}[0-9]{1,18}") {
            prop_assert_eq!(parse(text.as_bytes()).map(f64::to_bits), text.parse().ok().map(f64::to_bits));
        }
    }
}
