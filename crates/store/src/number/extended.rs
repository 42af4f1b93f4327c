//! Software arithmetic in the x87's 80-bit format, which is C's `long double` on the x86 machines that Redis usually
//! runs on.
//!
//! INCRBYFLOAT parses, adds and formats such numbers. All three steps use integer arithmetic here, and round to nearest
//! with ties to even as the x87 does. Every replica on every CPU thus produces the same bytes as Redis.

use core::cmp::Ordering;

/// Bits of the significand.
const BITS: u32 = 64;
/// Exponent of the lowest bit of the smallest number, 2^-16445.
const EXPONENT_MIN: i32 = -16445;
/// Exponent of the lowest bit of the largest numbers, which are below 2^16384.
const EXPONENT_MAX: i32 = 16384 - BITS as i32;
/// Maximum length of a text that is parsed, in bytes: Redis's `MAX_LONG_DOUBLE_CHARS` minus the terminating zero.
const TEXT_BYTES_MAX: usize = 5 * 1024 - 1;
/// Decimals that are written (Redis: `%.17Lf`).
const DECIMALS: usize = 17;
/// Exponents are clamped to this magnitude. For a text of at most `TEXT_BYTES_MAX`, it is as good as infinite.
const EXPONENT_CLAMP: i64 = 1 << 20;

/// A parsed number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Number {
    /// A number that the format can hold, rounded.
    Finite(Extended),
    /// `inf` or `infinity`, with an optional sign.
    Infinite,
}

/// A finite number: `significand * 2^exponent`.
///
/// # Invariants
/// The exponent lies within its bounds; the significand's highest bit is set unless the exponent is the lowest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Extended {
    is_negative: bool,
    significand: u64,
    exponent: i32,
}

impl Number {
    /// Parses a text as C's `strtold` does, with the restrictions of Redis's `string2ld`. The whole text must be a
    /// decimal or hexadecimal number without leading blanks. Returns `None` for NaN, on overflow, and on underflow to
    /// zero.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        if TEXT_BYTES_MAX < text.len() {
            return None;
        }
        let (is_negative, rest) = match text {
            [b'-', rest @ ..] => (true, rest),
            [b'+', rest @ ..] => (false, rest),
            rest => (false, rest),
        };
        if rest.eq_ignore_ascii_case(b"inf") || rest.eq_ignore_ascii_case(b"infinity") {
            return Some(Self::Infinite);
        }
        let magnitude = match rest {
            [b'0', b'x' | b'X', digits @ ..] => parse_hexadecimal(digits),
            digits => parse_decimal(digits),
        }?;
        Some(Self::Finite(Extended { is_negative, ..magnitude }))
    }
}

/// Steps of work to parse a number from this text, or to format one as this text. Both take time quadratic in the
/// number of decimal places, including those that an exponent stands for.
pub(crate) fn conversion_steps(text: &[u8]) -> usize {
    const SHORT_STEPS: usize = 24;
    if text.len() > TEXT_BYTES_MAX {
        return 0;
    }
    let mark = text.iter().position(|byte| byte.eq_ignore_ascii_case(&b'e'));
    let scale = mark.and_then(|at| exponent(&text[at..], b'e')).unwrap_or(0).unsigned_abs() as usize;
    let limbs = (text.len() + scale.min(2 * TEXT_BYTES_MAX)) / 9;
    SHORT_STEPS + 8 * limbs + limbs * limbs / 24
}

impl Extended {
    pub(crate) const MAX: Self = Self { is_negative: false, significand: u64::MAX, exponent: EXPONENT_MAX };

    pub(crate) fn negated(self) -> Self {
        Self { is_negative: !self.is_negative, ..self }
    }

    /// An integer that has the number's sign, and that orders numbers by their values.
    pub(crate) fn rank(self) -> i128 {
        let magnitude = i128::from(self.exponent - EXPONENT_MIN) << BITS | i128::from(self.significand);
        if self.is_negative { -magnitude } else { magnitude }
    }

    /// The number nearest to `significand * 2^exponent`; `None` on overflow.
    ///
    /// If the exact number has further bits, the caller sets the last bit when any of them is set (a sticky bit). That
    /// bit must not be among the first 66.
    fn round(is_negative: bool, significand: u128, exponent: i32) -> Option<Self> {
        let len = u128::BITS - significand.leading_zeros();
        // The low bits to drop: those beyond the format's width, and those below the smallest number.
        let excess = len.cast_signed() - BITS.cast_signed();
        let dropped = excess.max(EXPONENT_MIN.saturating_sub(exponent));
        let (mut kept, mut exponent) = if dropped <= 0 {
            (significand << dropped.unsigned_abs().min(127), exponent + dropped)
        } else if dropped < u128::BITS.cast_signed() {
            let dropped_bits = significand & ((1 << dropped) - 1);
            let half = 1_u128 << (dropped - 1);
            let kept = significand >> dropped;
            let is_up = match dropped_bits.cmp(&half) {
                Ordering::Less => false,
                Ordering::Equal => kept & 1 == 1,
                Ordering::Greater => true,
            };
            (kept + u128::from(is_up), exponent + dropped)
        } else {
            (0, EXPONENT_MIN)
        };
        // Rounding up may carry into a 65th bit.
        if kept == 1 << BITS {
            kept >>= 1;
            exponent += 1;
        }
        if kept == 0 {
            exponent = EXPONENT_MIN;
        }
        (exponent <= EXPONENT_MAX).then_some(Self { is_negative, significand: kept as u64, exponent })
    }

    /// The rounded sum; `None` on overflow.
    pub(crate) fn checked_add(self, other: Self) -> Option<Self> {
        // The operand with the larger exponent has its highest bit set, so it has the larger magnitude.
        let is_ordered = (other.exponent, other.significand) <= (self.exponent, self.significand);
        let (large, small) = if is_ordered { (self, other) } else { (other, self) };
        // Keep 62 guard bits below the larger operand's last bit, and one bit above its first for the carry.
        const ROOM: u32 = 62;
        let distance = large.exponent.abs_diff(small.exponent);
        let large_bits = u128::from(large.significand) << ROOM;
        let small_bits = u128::from(small.significand) << ROOM;
        let shifted = small_bits.checked_shr(distance).unwrap_or(0);
        let has_rest = shifted.checked_shl(distance) != Some(small_bits) && small.significand != 0;
        let sum = if large.is_negative == small.is_negative {
            large_bits + shifted
        } else {
            // The bits that were shifted out are subtracted too: borrow one, which again leaves a remainder.
            large_bits - shifted - u128::from(has_rest)
        };
        // Append a sticky bit. So far below the last kept bit, it matters only whether there is a remainder.
        let sum = sum << 1 | u128::from(has_rest);
        Self::round(large.is_negative, sum, large.exponent - ROOM.cast_signed() - 1)
    }
}

/// Formats the number as Redis's human-readable mode does: 17 decimals without trailing zeros or point, and never `-0`.
impl core::fmt::Display for Extended {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let mut text = if self.exponent < 0 {
            // Below 2^121, since 10^17 is below 2^57.
            let scaled = u128::from(self.significand) * 10_u128.pow(DECIMALS as u32);
            let digits = rounded_shr(scaled, self.exponent.unsigned_abs()).to_string();
            let digits = format!("{digits:0>width$}", width = DECIMALS + 1);
            let (whole, decimals) = digits.split_at(digits.len() - DECIMALS);
            format!("{whole}.{decimals}").trim_end_matches('0').trim_end_matches('.').to_owned()
        } else {
            let mut whole = Natural::from(self.significand);
            whole.shift_left(self.exponent.unsigned_abs());
            whole.into_decimal()
        };
        if self.is_negative && text != "0" {
            text.insert(0, '-');
        }
        f.write_str(&text)
    }
}

/// `n / 2^shift`, rounded to the nearest, ties to even. `n` is below 2^127.
fn rounded_shr(n: u128, shift: u32) -> u128 {
    if shift > 127 {
        return 0;
    }
    if shift == 0 {
        return n;
    }
    let (kept, dropped, half) = (n >> shift, n & ((1 << shift) - 1), 1 << (shift - 1));
    kept + u128::from(half < dropped || (half == dropped && kept & 1 == 1))
}

/// A parsed run of digits with at most one point, and the text that follows it.
struct Digits<'a> {
    /// Values of the digits without leading zeros.
    values: Vec<u8>,
    /// Number of digits after the point.
    behind_point: i64,
    rest: &'a [u8],
}

/// Parses digits in `base`; `None` if there is no digit.
fn digits(text: &[u8], base: u32) -> Option<Digits<'_>> {
    let mut digits = Digits { values: Vec::new(), behind_point: 0, rest: &[] };
    let (mut has_point, mut has_digit) = (false, false);
    let mut at = 0;
    while let Some(byte) = text.get(at) {
        if let Some(value) = char::from(*byte).to_digit(base) {
            has_digit = true;
            digits.behind_point += i64::from(has_point);
            if value != 0 || !digits.values.is_empty() {
                digits.values.push(value as u8);
            }
        } else if *byte == b'.' && !has_point {
            has_point = true;
        } else {
            break;
        }
        at += 1;
    }
    digits.rest = &text[at..];
    has_digit.then_some(digits)
}

/// Parses the exponent that follows the digits and starts with `mark`. An empty text gives 0, and an invalid one
/// `None`.
fn exponent(text: &[u8], mark: u8) -> Option<i64> {
    let [first, rest @ ..] = text else { return Some(0) };
    if first.to_ascii_lowercase() != mark {
        return None;
    }
    let (is_negative, digits) = match rest {
        [b'-', digits @ ..] => (true, digits),
        [b'+', digits @ ..] => (false, digits),
        digits => (false, digits),
    };
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let n = digits.iter().fold(0, |n: i64, digit| (n * 10 + i64::from(digit - b'0')).min(EXPONENT_CLAMP));
    Some(if is_negative { -n } else { n })
}

fn parse_decimal(text: &[u8]) -> Option<Extended> {
    let digits = digits(text, 10)?;
    let scale = exponent(digits.rest, b'e')? - digits.behind_point;
    if digits.values.is_empty() {
        return Extended::round(false, 0, 0);
    }
    // The value is below 10^top and at least 10^(top - 1).
    let top = scale + digits.values.len() as i64;
    if !(-5000..=5000).contains(&top) {
        return None;
    }
    let mut numerator = Natural::default();
    for chunk in digits.values.chunks(9) {
        let value = chunk.iter().fold(0, |n, digit| n * 10 + u32::from(*digit));
        numerator.multiply_add(10_u32.pow(chunk.len() as u32), value);
    }
    let mut denominator = Natural::from(1);
    let scaled = if 0 <= scale { &mut numerator } else { &mut denominator };
    let powers = scale.unsigned_abs();
    (0..powers / 9).for_each(|_| scaled.multiply_add(1_000_000_000, 0));
    scaled.multiply_add(10_u32.pow((powers % 9) as u32), 0);
    nearest(numerator, denominator)
}

fn parse_hexadecimal(text: &[u8]) -> Option<Extended> {
    let digits = digits(text, 16)?;
    let scale = exponent(digits.rest, b'p')? - 4 * digits.behind_point;
    if digits.values.is_empty() {
        return Extended::round(false, 0, 0);
    }
    // 27 digits have 105 to 108 bits, which is enough to round. The other digits only set the sticky bit.
    let (head, tail) = digits.values.split_at(digits.values.len().min(27));
    let significand = head.iter().fold(0, |n: u128, digit| n << 4 | u128::from(*digit));
    let has_rest = tail.iter().any(|digit| *digit != 0);
    let scale = scale + 4 * tail.len() as i64 - 1;
    let scale = scale.clamp(-EXPONENT_CLAMP, EXPONENT_CLAMP) as i32;
    nonzero(Extended::round(false, significand << 1 | u128::from(has_rest), scale)?)
}

/// Parses a hexadecimal double after its `0x`. Returns the nearest double, infinite on overflow, and whether the text
/// denotes exactly zero.
pub(crate) fn parse_hexadecimal_double(text: &[u8]) -> Option<(f64, bool)> {
    /// Exponent of the lowest bit of the smallest double.
    const DOUBLE_EXPONENT_MIN: i32 = -1074;
    let digits = digits(text, 16)?;
    let scale = exponent(digits.rest, b'p')? - 4 * digits.behind_point;
    // 15 digits have at least 57 bits, which is enough to round. The other digits only set the sticky bit.
    let (head, tail) = digits.values.split_at(digits.values.len().min(15));
    let significand = head.iter().fold(0, |n: u64, digit| n << 4 | u64::from(*digit));
    if significand == 0 {
        return Some((0.0, true));
    }
    let has_rest = tail.iter().any(|digit| *digit != 0);
    let scale = (scale + 4 * tail.len() as i64 - 1).clamp(-EXPONENT_CLAMP, EXPONENT_CLAMP) as i32;
    let significand = u128::from(significand << 1 | u64::from(has_rest));
    let len = (u128::BITS - significand.leading_zeros()).cast_signed();
    let dropped =
        (len - f64::MANTISSA_DIGITS.cast_signed()).max(DOUBLE_EXPONENT_MIN.saturating_sub(scale)).max(0);
    let kept = rounded_shr(significand, dropped.unsigned_abs()) as f64;
    // The conversion and the multiplication are exact: `kept` has at most 53 bits, and none below the smallest double.
    let power = |exponent: i32| match exponent {
        ..-1022 => f64::from_bits(1 << (exponent - DOUBLE_EXPONENT_MIN)),
        -1022..=1023 => f64::from_bits(((exponent + 1023) as u64) << (f64::MANTISSA_DIGITS - 1)),
        _ => f64::INFINITY,
    };
    let exponent = scale.saturating_add(dropped);
    Some((if kept == 0.0 { 0.0 } else { kept * power(exponent) }, false))
}

/// The number nearest to a positive fraction; `None` on overflow, or on underflow to zero.
fn nearest(mut numerator: Natural, mut denominator: Natural) -> Option<Extended> {
    // Scale so that the quotient has 67 or 68 bits, then divide bit by bit.
    let shift = denominator.bits() as i32 - numerator.bits() as i32 + 67;
    let scaled = if 0 <= shift { &mut numerator } else { &mut denominator };
    scaled.shift_left(shift.unsigned_abs());
    let mut quotient = 0_u128;
    denominator.shift_left(67);
    for _ in 0..68 {
        quotient <<= 1;
        if denominator.compare(&numerator) != Ordering::Greater {
            numerator.subtract(&denominator);
            quotient |= 1;
        }
        denominator.halve();
    }
    let has_rest = numerator.bits() != 0;
    nonzero(Extended::round(false, quotient << 1 | u128::from(has_rest), -shift - 1)?)
}

fn nonzero(number: Extended) -> Option<Extended> {
    (number.significand != 0).then_some(number)
}

/// An unsigned big integer in limbs of 32 bits, least significant first. The last limb is never zero.
#[derive(Debug, Clone, Default)]
struct Natural(Vec<u32>);

impl From<u64> for Natural {
    fn from(n: u64) -> Self {
        let mut natural = Self(vec![n as u32, (n >> 32) as u32]);
        natural.trim();
        natural
    }
}

impl Natural {
    fn trim(&mut self) {
        while self.0.last() == Some(&0) {
            self.0.pop();
        }
    }

    /// Number of bits; 0 for zero.
    fn bits(&self) -> usize {
        self.0.last().map_or(0, |last| self.0.len() * 32 - last.leading_zeros() as usize)
    }

    fn multiply_add(&mut self, factor: u32, summand: u32) {
        let mut carry = u64::from(summand);
        for limb in &mut self.0 {
            carry += u64::from(*limb) * u64::from(factor);
            *limb = carry as u32;
            carry >>= 32;
        }
        if carry != 0 {
            self.0.push(carry as u32);
        }
    }

    fn shift_left(&mut self, by: u32) {
        self.multiply_add(1 << (by % 32), 0);
        if !self.0.is_empty() {
            self.0.splice(0..0, core::iter::repeat_n(0, (by / 32) as usize));
        }
    }

    fn halve(&mut self) {
        let mut carry = 0;
        for limb in self.0.iter_mut().rev() {
            (*limb, carry) = (*limb >> 1 | carry << 31, *limb & 1);
        }
        self.trim();
    }

    fn compare(&self, other: &Self) -> Ordering {
        let by_len = self.0.len().cmp(&other.0.len());
        by_len.then_with(|| self.0.iter().rev().cmp(other.0.iter().rev()))
    }

    /// Subtracts `other`, which must not be larger.
    fn subtract(&mut self, other: &Self) {
        let mut has_borrow = false;
        for (i, limb) in self.0.iter_mut().enumerate() {
            let (less, is_below) = limb.overflowing_sub(other.0.get(i).copied().unwrap_or(0));
            let (less, is_below_borrow) = less.overflowing_sub(u32::from(has_borrow));
            *limb = less;
            has_borrow = is_below || is_below_borrow;
        }
        self.trim();
    }

    /// Divides and returns the remainder.
    fn divide(&mut self, divisor: u32) -> u32 {
        let mut rest = 0;
        for limb in self.0.iter_mut().rev() {
            let n = rest << 32 | u64::from(*limb);
            *limb = (n / u64::from(divisor)) as u32;
            rest = n % u64::from(divisor);
        }
        self.trim();
        rest as u32
    }

    fn into_decimal(mut self) -> String {
        let mut groups = Vec::new();
        while !self.0.is_empty() {
            groups.push(self.divide(1_000_000_000));
        }
        let mut text = groups.pop().unwrap_or(0).to_string();
        text.extend(groups.iter().rev().map(|group| format!("{group:09}")));
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(a: &str, b: &str) -> Option<String> {
        let (Some(Number::Finite(a)), Some(Number::Finite(b))) =
            (Number::parse(a.as_bytes()), Number::parse(b.as_bytes()))
        else {
            return None;
        };
        a.checked_add(b).map(|sum| sum.to_string())
    }

    #[test]
    fn adds_as_the_x87_does() {
        for (a, b, sum) in [
            ("0", "0", "0"),
            ("-0", "-0", "0"),
            ("10.5", "0.1", "10.6"),
            ("5.0e3", "2.0e2", "5200"),
            ("0.1", "0.2", "0.3"),
            ("1", "-1", "0"),
            ("3", "-3.00000000000000001", "-0.00000000000000001"),
            ("1e19", "1", "10000000000000000001"),
            ("1e20", "1", "100000000000000000000"),
            ("18446744073709551615", "1", "18446744073709551616"),
            ("18446744073709551615", "2", "18446744073709551616"),
            ("18446744073709551616", "1", "18446744073709551616"),
            ("18446744073709551616", "3", "18446744073709551620"),
            ("1", "1e-30", "1"),
            ("1e-30", "0", "0"),
            ("-1e-30", "0", "0"),
            ("0x10", "0x.8p1", "17"),
            ("+1.", ".5", "1.5"),
            ("1e-4940", "1e-4940", "0"),
        ] {
            assert_eq!(add(a, b).as_deref(), Some(sum), "{a} + {b}");
            assert_eq!(add(b, a).as_deref(), Some(sum), "{b} + {a}");
        }
        assert_eq!(add("1.1e4932", "1.1e4932"), None);
    }

    #[test]
    fn refuses_what_strtold_or_redis_refuses() {
        for text in [
            "",
            "-",
            "+",
            ".",
            " 1",
            "1 ",
            "1e",
            "1e+",
            "e1",
            "nan",
            "-nan",
            "nan(1)",
            "0x",
            "0x.",
            "0x1p",
            "1p1",
            "--1",
            "1..",
            "1.2.3",
            "1e5000",
            "-1e4933",
            "1e-5000",
            "1e-99999999999999999999",
            "0x1p16384",
            "0x1p-16446",
            "infinit",
            "1\0",
            "1_0",
            "1,5",
        ] {
            assert_eq!(Number::parse(text.as_bytes()), None, "{text:?}");
        }
        for text in ["inf", "-INF", "+Infinity"] {
            assert_eq!(Number::parse(text.as_bytes()), Some(Number::Infinite));
        }
        for text in ["0e99999999999999999999", "0e-99999", "0x0p99999", "1e-4950", "0x1p-16445", "0x1p16383"]
        {
            assert!(matches!(Number::parse(text.as_bytes()), Some(Number::Finite(_))), "{text}");
        }
        assert_eq!(Number::parse(&[b'1'; TEXT_BYTES_MAX + 1]), None);
    }

    #[test]
    fn rounds_ties_to_even_and_anything_above_up() {
        // 2^64 + 1 lies half way between two numbers.
        let parse = |text: &str| Number::parse(text.as_bytes());
        assert_eq!(parse("18446744073709551617"), parse("18446744073709551616"));
        assert_eq!(parse("18446744073709551617.0000000000000000000001"), parse("18446744073709551618"));
        assert_eq!(parse("18446744073709551619"), parse("18446744073709551620"));
        assert_eq!(parse("0x10000000000000001"), parse("0x10000000000000000"));
        assert_eq!(
            parse("0x1000000000000000100000000000000000000000000000001"),
            parse("0x1000000000000000200000000000000000000000000000000")
        );
        // Half of the smallest number rounds to zero and is refused; slightly more rounds to the smallest number.
        assert_eq!(parse("0x1p-16446"), None);
        assert_eq!(parse("0x1.00001p-16446"), parse("0x1p-16445"));
    }
}
