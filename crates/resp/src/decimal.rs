//! Parses and formats integers in the only form that Redis accepts in requests.

/// Maximum length of an `i64` in decimal, including its sign.
pub const I64_DIGITS_MAX: usize = 20;

/// Writes an integer in decimal to the end of `buffer`, and returns its text. Unlike `to_string` it allocates nothing.
#[inline]
pub fn format_i64(number: i64, buffer: &mut [u8; I64_DIGITS_MAX]) -> &[u8] {
    let (mut rest, mut start) = (number.unsigned_abs(), I64_DIGITS_MAX);
    loop {
        start -= 1;
        buffer[start] = b'0' + (rest % 10) as u8;
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    if number < 0 {
        start -= 1;
        buffer[start] = b'-';
    }
    &buffer[start..]
}

/// Formats a number with its noun: `1 key` or `2 keys`.
pub fn counted(count: impl ToString, noun: &str) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

/// Parses a decimal integer as Redis's `string2ll` does. Returns `None` on overflow, and for a `+` sign, leading zeros,
/// `-0` or whitespace.
#[inline]
pub fn parse_i64(text: &[u8]) -> Option<i64> {
    let (digits, is_negative) = match text {
        [b'-', digits @ ..] => (digits, true),
        digits => (digits, false),
    };
    match digits {
        [] => return None,
        [b'0'] => return (!is_negative).then_some(0),
        [b'0', ..] => return None,
        _ => {}
    }
    // Accumulate a negative number, because `i64::MIN` has no positive counterpart.
    let mut n: i64 = 0;
    for digit in digits {
        let digit = digit.wrapping_sub(b'0');
        if digit > 9 {
            return None;
        }
        n = n.checked_mul(10)?.checked_sub(i64::from(digit))?;
    }
    if is_negative { Some(n) } else { n.checked_neg() }
}

#[cfg(test)]
mod tests {
    use super::{I64_DIGITS_MAX, format_i64, parse_i64};

    #[test]
    fn takes_what_redis_takes_and_nothing_else() {
        for n in [0, 1, -1, 10, -10, 42, 1024, i64::MAX, i64::MIN, i64::MAX - 1, i64::MIN + 1] {
            assert_eq!(parse_i64(n.to_string().as_bytes()), Some(n));
            assert_eq!(format_i64(n, &mut [0; I64_DIGITS_MAX]), n.to_string().as_bytes());
        }
        for bad in [
            "",
            "-",
            "-0",
            "00",
            "01",
            "-01",
            "+1",
            " 1",
            "1 ",
            "1a",
            "9223372036854775808",
            "-9223372036854775809",
        ] {
            assert_eq!(parse_i64(bad.as_bytes()), None, "{bad:?}");
        }
    }
}
