//! Parses the timeout of BLPOP and similar commands: a number of seconds in any form that C's `strtold` accepts.

/// Length of the longest number that Redis parses, in bytes.
const TEXT_BYTES_MAX: usize = 5 * 1024 - 1;

/// Why a timeout is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeoutError {
    /// The timeout is not a number, or does not fit in a `long double`.
    NotAFloat,
    /// The timeout is negative.
    Negative,
    /// The deadline, as Unix time in milliseconds, does not fit in an `i64`.
    OutOfRange,
}

impl TimeoutError {
    /// Returns Redis's error reply, including its error code.
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            Self::NotAFloat => "ERR timeout is not a float or out of range",
            Self::Negative => "ERR timeout is negative",
            Self::OutOfRange => "ERR timeout is out of range",
        }
    }
}

/// Parses a timeout in seconds, and returns it in milliseconds, rounded up. `None` means to wait forever. `now_ms` is
/// the current Unix time in milliseconds.
///
/// # Errors
/// Redis 7.2 would refuse the timeout.
pub fn parse_seconds(text: &[u8], now_ms: u64) -> Result<Option<u64>, TimeoutError> {
    let (is_negative, magnitude) = match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        rest => (false, rest),
    };
    let magnitude = core::str::from_utf8(magnitude).ok().filter(|_| text.len() <= TEXT_BYTES_MAX);
    let seconds = magnitude.and_then(read).ok_or(TimeoutError::NotAFloat)?;
    if is_negative {
        // Redis rounds up to whole milliseconds before it checks the sign, so a tiny negative timeout counts as 0.
        return if seconds > 0.001 { Err(TimeoutError::Negative) } else { Ok(None) };
    }
    let wait_ms = (seconds * 1000.0).ceil() as u64;
    match i64::try_from(wait_ms.saturating_add(now_ms)) {
        Ok(_) => Ok((wait_ms > 0).then_some(wait_ms)),
        Err(_) => Err(TimeoutError::OutOfRange),
    }
}

/// Parses an unsigned decimal or hexadecimal number. Returns `None` if it is malformed or does not fit in a `long
/// double`. A value that fits in a `long double` but not in an `f64` becomes huge or tiny.
fn read(text: &str) -> Option<f64> {
    if text.eq_ignore_ascii_case("inf") || text.eq_ignore_ascii_case("infinity") {
        return Some(f64::INFINITY);
    }
    let hexadecimal = text.strip_prefix("0x").or_else(|| text.strip_prefix("0X"));
    let (body, radix, marks) = hexadecimal.map_or((text, 10, ['e', 'E']), |body| (body, 16, ['p', 'P']));
    let (mantissa, exponent) = body.split_once(marks).unwrap_or((body, "0"));
    let exponent = i64::from(exponent.parse::<i32>().ok()?);
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = whole.chars().chain(fraction.chars()).map(|digit| digit.to_digit(radix));
    if digits.clone().next().is_none() || digits.clone().any(|digit| digit.is_none()) {
        return None;
    }
    let Some(zeroes) = digits.clone().position(|digit| digit != Some(0)) else { return Some(0.0) };
    // The power of the radix that the first significant digit stands for.
    let place = i64::try_from(whole.len()).ok()? - i64::try_from(zeroes).ok()? - 1;
    let (number, is_in_range) = if hexadecimal.is_some() {
        // Rust cannot parse hexadecimal floats. Take 13 digits, whose 52 bits an `f64` holds exactly, and scale them by
        // a power of two.
        let digits = digits.flatten().skip(zeroes).chain(core::iter::repeat(0)).take(13);
        let leading = digits.fold(0.0, |sum, digit| sum * 16.0 + f64::from(digit));
        let power = 4 * place + exponent;
        let scale = f64::from_bits(((power - 48).clamp(-900, 900) + 1023).unsigned_abs() << 52);
        (leading * scale, (-16_445..16_384).contains(&power))
    } else {
        (text.parse::<f64>().ok()?, (-4950..=4932).contains(&(place + exponent)))
    };
    // A non-zero timeout must not underflow to 0, which would mean to wait forever.
    is_in_range.then_some(number.max(f64::MIN_POSITIVE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn takes_and_refuses_what_redis_does() {
        let cases: [(&[&str], _); 7] = [
            (&["0", "-0", "0.0e9", "-0.001", "0x0"], Ok(None)),
            (&["1e-9", "1e-400", ".001"], Ok(Some(1))),
            (&["1", "+1.", "0x.8p1", "10E-1"], Ok(Some(1000))),
            (&["16", "0x10"], Ok(Some(16_000))),
            (&["-1", "-inf"], Err(TimeoutError::Negative)),
            (&["inf", "1e400", "9223372036854775"], Err(TimeoutError::OutOfRange)),
            (&["", ".", " 1", "nan", "1e", "--1", "0x", "1e5000", "1e-5000"], Err(TimeoutError::NotAFloat)),
        ];
        for (texts, expected) in cases {
            for text in texts {
                assert_eq!(parse_seconds(text.as_bytes(), 1_800_000_000_000), expected, "{text}");
            }
        }
    }
}
