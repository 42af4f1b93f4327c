//! Parses integers and scores from strings.

/// Parses an integer in Redis's canonical form: no `+`, no leading zeros, no `-0` and no whitespace.
pub(crate) fn parse_i64(text: &[u8]) -> Option<i64> {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    let is_canonical = match digits {
        [b'0'] => digits.len() == text.len(),
        [b'1'..=b'9', rest @ ..] => rest.iter().all(u8::is_ascii_digit),
        _ => false,
    };
    if is_canonical { str::from_utf8(text).ok()?.parse().ok() } else { None }
}

/// Parses a sorted set score. Returns `None` for NaN and for anything that is not a number.
pub(crate) fn parse_score(text: &[u8]) -> Option<f64> {
    str::from_utf8(text).ok()?.parse().ok().filter(|score: &f64| !score.is_nan())
}

#[cfg(test)]
mod tests {
    use super::{parse_i64, parse_score};

    #[test]
    fn an_integer_has_one_form() {
        for n in [0, 1, -1, 10, i64::MAX, i64::MIN] {
            assert_eq!(parse_i64(n.to_string().as_bytes()), Some(n));
        }
        for text in ["", "-", "-0", "00", "01", "-01", "+1", " 1", "1 ", "1a", "9223372036854775808"] {
            assert_eq!(parse_i64(text.as_bytes()), None, "{text:?}");
        }
    }

    #[test]
    fn scores_are_what_servers_write() {
        for (text, score) in [
            ("3", Some(3.0)),
            ("0.10000000000000001", Some(0.1)),
            ("1e+20", Some(1e20)),
            ("inf", Some(f64::INFINITY)),
            ("-inf", Some(f64::NEG_INFINITY)),
            ("nan", None),
            ("", None),
            ("1 ", None),
        ] {
            assert_eq!(parse_score(text.as_bytes()), score, "{text:?}");
        }
    }
}
