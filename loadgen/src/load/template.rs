//! Pre-encoded commands. Generating a command copies a template and fills in a few digits.

use crate::encode;
use crate::rng::Rng;

/// Decimal digits of a key's number.
const DIGITS: usize = 12;
/// Decimal digits of the number of an element of a collection.
pub(super) const ELEMENT_DIGITS: usize = 5;
/// Maximum number of elements in one collection.
pub const ELEMENTS_MAX: u32 = 100_000;
/// The lowest score; its last [`ELEMENT_DIGITS`] digits are replaced.
const SCORE: &[u8] = b"100000";

/// An encoded command with gaps for the digits of its keys.
#[derive(Debug)]
pub(super) struct Template {
    name: &'static str,
    head: Vec<u8>,
    before_digits: Vec<u8>,
    /// The end of the key's line, and the arguments after it.
    after_digits: Vec<u8>,
    keys: usize,
    element: Option<Element>,
}

/// The variable parts of a command on one element of a collection.
#[derive(Debug)]
struct Element {
    /// Offset of the element's digits in `after_digits`.
    at: usize,
    /// Offset of the score's digits in `after_digits`, for ZADD.
    score_at: Option<usize>,
    /// Number of arguments per element.
    args: usize,
    /// Number of distinct elements per key.
    count: u32,
}

impl Template {
    /// Creates a template for the command `name` on `keys` keys. Each key is `prefix` plus digits, followed by `args`.
    pub(super) fn new(name: &'static str, prefix: &str, keys: usize, args: &[&[u8]]) -> Self {
        let mut head = Vec::new();
        encode::header(&mut head, b'*', 1 + keys * (1 + args.len()));
        encode::bulk(&mut head, name.as_bytes());
        let mut before_digits = Vec::new();
        encode::header(&mut before_digits, b'$', prefix.len() + DIGITS);
        before_digits.extend_from_slice(prefix.as_bytes());
        let mut after_digits = b"\r\n".to_vec();
        for arg in args {
            encode::bulk(&mut after_digits, arg);
        }
        Self { name, head, before_digits, after_digits, keys, element: None }
    }

    /// Creates a template for the command `name` on one of a key's `count` elements. The element's name is `before`,
    /// its digits and `after`. It is followed by `value`, if there is one.
    pub(super) fn of_element(
        (name, prefix): (&'static str, &str),
        count: u32,
        (before, after): (&[u8], &[u8]),
        value: Option<&[u8]>,
    ) -> Self {
        let element = [before, &[b'0'; ELEMENT_DIGITS], after].concat();
        let args: Vec<&[u8]> = [element.as_slice()].into_iter().chain(value).collect();
        let mut line = b"\r\n".to_vec();
        encode::header(&mut line, b'$', element.len());
        let place = Element { at: line.len() + before.len(), score_at: None, args: args.len(), count };
        Self { element: Some(place), ..Self::new(name, prefix, 1, &args) }
    }

    /// Creates a template for the command `name` with a score and one of a key's `count` members. The member's name is
    /// its digits followed by `after`.
    pub(super) fn of_scored((name, prefix): (&'static str, &str), count: u32, after: &[u8]) -> Self {
        let member = [&[b'0'; ELEMENT_DIGITS], after].concat();
        let mut lines = b"\r\n".to_vec();
        encode::bulk(&mut lines, SCORE);
        let score_at = Some(lines.len() - 2 - ELEMENT_DIGITS);
        encode::header(&mut lines, b'$', member.len());
        let place = Element { at: lines.len(), score_at, args: 2, count };
        Self { element: Some(place), ..Self::new(name, prefix, 1, &[SCORE, &member]) }
    }

    /// Appends the command. It names element 0 of its key unless [`Self::choose_element`] is called next.
    pub(super) fn write(&self, out: &mut Vec<u8>, mut key: impl FnMut() -> u64) {
        out.extend_from_slice(&self.head);
        for _ in 0..self.keys {
            out.extend_from_slice(&self.before_digits);
            out.extend_from_slice(&digits(key()));
            out.extend_from_slice(&self.after_digits);
        }
    }

    /// Rewrites the command at the end of `out` to name a random element and score. Does nothing if it names no
    /// element.
    pub(super) fn choose_element(&self, out: &mut [u8], rng: &mut Rng) {
        if let Some(element) = &self.element {
            self.number(out, element.at, rng.below(u64::from(element.count)));
            if let Some(at) = element.score_at {
                self.number(out, at, rng.next_u64());
            }
        }
    }

    /// Appends the command that creates `key`. A collection gets all of its elements at once.
    pub(super) fn write_first(&self, out: &mut Vec<u8>, key: u64) {
        let Some(element) = &self.element else {
            return self.write(out, || key);
        };
        encode::header(out, b'*', 2 + element.count as usize * element.args);
        encode::bulk(out, self.name.as_bytes());
        out.extend_from_slice(&self.before_digits);
        out.extend_from_slice(&digits(key));
        for number in 0..element.count {
            // `after_digits` starts with the CRLF that ends the key, which only the first element needs.
            let end = if number == 0 { 0 } else { 2 };
            out.extend_from_slice(&self.after_digits[end..]);
            self.number(out, element.at, u64::from(number));
            if let Some(at) = element.score_at {
                self.number(out, at, crate::rng::mix(u64::from(number)));
            }
        }
    }

    /// Writes the last digits of `number` into the element at the end of `out`, at offset `at` of `after_digits`.
    fn number(&self, out: &mut [u8], at: usize, number: u64) {
        let at = out.len() - self.after_digits.len() + at;
        out[at..at + ELEMENT_DIGITS].copy_from_slice(&digits(number)[DIGITS - ELEMENT_DIGITS..]);
    }
}

/// The twelve decimal digits of `n`.
pub(super) fn digits(mut n: u64) -> [u8; DIGITS] {
    let mut text = [b'0'; DIGITS];
    for digit in text.iter_mut().rev() {
        if n == 0 {
            break;
        }
        *digit = b'0' + (n % 10) as u8;
        n /= 10;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::workload::KEYS_MAX;

    #[test]
    fn numbers_have_twelve_digits() {
        assert_eq!(digits(KEYS_MAX - 1), *b"999999999999");
        assert_eq!(digits(1203), *b"000000001203");
    }
}
