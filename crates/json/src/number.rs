//! Numbers: their grammar, their printed form and their arithmetic, as in Redis.

use core::cmp::Ordering;

use crate::error::Error;

/// Most bytes of a printed number, such as `-2.2250738585072014e-308`.
const TEXT_BYTES_MAX: usize = 24;
/// Steps to parse or print a double.
pub(crate) const DOUBLE_STEPS: usize = 4;

/// The value of a number.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Number {
    /// An integer that fits `i64`.
    Integer(i64),
    /// An integer above `i64::MAX`.
    Unsigned(u64),
    /// Always finite.
    Double(f64),
}

/// An operation on two numbers.
#[derive(Debug, Clone, Copy)]
pub enum Operation {
    /// `a + b`
    Add,
    /// `a * b`
    Multiply,
    /// `a` to the power of `b`
    Power,
}

/// The text of a number.
pub(crate) struct Scanned<'a> {
    pub(crate) text: &'a [u8],
    /// Whether the number is known to print as this very text, which saves parsing it.
    pub(crate) is_as_printed: bool,
}

/// Finds the JSON number at the start of `text`.
#[inline(always)]
pub(crate) fn scan(text: &[u8]) -> Option<Scanned<'_>> {
    let skip_digits = |start: usize| {
        let len = text[start..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        (len > 0).then_some(start + len)
    };
    let start = usize::from(text.starts_with(b"-"));
    let mut end = if text.get(start) == Some(&b'0') { start + 1 } else { skip_digits(start)? };
    let mut is_as_printed = end - start <= i64::MAX.ilog10() as usize && &text[..end] != b"-0";
    if text.get(end) == Some(&b'.') {
        end = skip_digits(end + 1)?;
        // No two decimals of up to 15 digits are the same double. Very small ones print with an exponent.
        let decimal = &text[start..end];
        is_as_printed = decimal.len() <= f64::DIGITS as usize + 1
            && (!decimal.ends_with(b"0") || decimal.ends_with(b".0"))
            && !decimal.starts_with(b"0.00000");
    }
    if matches!(text.get(end), Some(b'e' | b'E')) {
        end = skip_digits(end + 1 + usize::from(matches!(text.get(end + 1), Some(b'+' | b'-'))))?;
        is_as_printed = false;
    }
    Some(Scanned { text: &text[..end], is_as_printed })
}

/// Whether `text` is one finite number, and no longer than a printed one.
pub(crate) fn is_valid(text: &[u8]) -> bool {
    text.len() <= TEXT_BYTES_MAX
        && scan(text).is_some_and(|found| {
            found.text.len() == text.len() && (found.is_as_printed || Number::parse(text).is_some())
        })
}

impl Number {
    /// The value of a text that [`scan`] has found, or `None` if it is beyond the range of doubles.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let text = str::from_utf8(text).ok()?;
        match text.parse() {
            Ok(integer) if text != "-0" => Some(Self::from_integer(integer)),
            _ => Self::from_double(text.parse().ok()?).ok(),
        }
    }

    pub(crate) fn from_integer(value: i128) -> Self {
        match (i64::try_from(value), u64::try_from(value)) {
            (Ok(value), _) => Self::Integer(value),
            (_, Ok(value)) => Self::Unsigned(value),
            _ => Self::Double(value as f64),
        }
    }

    pub(crate) fn from_double(value: f64) -> Result<Self, Error> {
        if value.is_finite() { Ok(Self::Double(value)) } else { Err(Error::NotFinite) }
    }

    /// The nearest double.
    pub fn to_double(self) -> f64 {
        match self {
            Self::Integer(value) => value as f64,
            Self::Unsigned(value) => value as f64,
            Self::Double(value) => value,
        }
    }

    /// Calls `take` with the JSON text.
    pub fn with_text<T>(self, take: impl FnOnce(&[u8]) -> T) -> T {
        match self {
            Self::Integer(value) => take(value.to_string().as_bytes()),
            Self::Unsigned(value) => take(value.to_string().as_bytes()),
            Self::Double(value) => take(ryu::Buffer::new().format_finite(value).as_bytes()),
        }
    }

    /// Computes in `i64` if both operands fit it, and otherwise in doubles, whose powers `pow` rounds.
    pub fn apply(
        self,
        operation: Operation,
        operand: Self,
        pow: impl FnOnce(f64, f64) -> f64,
    ) -> Result<Self, Error> {
        if let (Self::Integer(_), Self::Integer(_)) = (self, operand) {
            return match self.apply_exactly(operation, operand) {
                Some(Ok(result @ Self::Integer(_))) => Ok(result),
                _ => Err(Error::Overflow),
            };
        }
        let (a, b) = (self.to_double(), operand.to_double());
        Self::from_double(match operation {
            Operation::Add => a + b,
            Operation::Multiply => a * b,
            Operation::Power => pow(a, b),
        })
    }

    /// Computes as valkey-json does: in doubles, except for a sum that fits `i64`. A whole result is printed as an integer.
    pub fn apply_as_valkey(self, operation: Operation, operand: Self) -> Result<Self, Error> {
        if let (Operation::Add, Self::Integer(a), Self::Integer(b)) = (operation, self, operand)
            && let Some(sum) = a.checked_add(b)
        {
            return Ok(Self::Integer(sum));
        }
        let (result, integers_end) = match operation {
            // A sum is printed with 17 digits.
            Operation::Add => (self.to_double() + operand.to_double(), 1e17),
            Operation::Multiply => (self.to_double() * operand.to_double(), i64::MAX as f64),
            Operation::Power => return Err(Error::OtherMeaning),
        };
        let is_integer = result.fract() == 0.0 && result.abs() < integers_end;
        if is_integer { Ok(Self::Integer(result as i64)) } else { Self::from_double(result) }
    }

    /// Computes with integers of `i64` and `u64`, as Redis does in an array of them. Returns `None` if an
    /// operand is a double.
    pub fn apply_exactly(self, operation: Operation, operand: Self) -> Option<Result<Self, Error>> {
        let (a, b) = (self.to_integer()?, operand.to_integer()?);
        let result = match operation {
            Operation::Add => a.checked_add(b),
            Operation::Multiply => a.checked_mul(b),
            Operation::Power => u32::try_from(b).ok().and_then(|b| a.checked_pow(b)),
        };
        Some(
            result
                .map(Self::from_integer)
                .filter(|result| result.to_integer().is_some())
                .ok_or(Error::Overflow),
        )
    }

    fn to_integer(self) -> Option<i128> {
        match self {
            Self::Integer(value) => Some(value.into()),
            Self::Unsigned(value) => Some(value.into()),
            Self::Double(_) => None,
        }
    }

    /// Compares exact values.
    pub(crate) fn compare(self, other: Self) -> Option<Ordering> {
        // Large integers can round to the same double.
        let whole = |number: Self| number.to_integer().unwrap_or_else(|| number.to_double() as i128);
        Some(self.to_double().partial_cmp(&other.to_double())?.then_with(|| whole(self).cmp(&whole(other))))
    }
}
