//! Points in time, as the tools print them and as people type them. All are ms since 1970.

use jiff::{Span, SpanRelativeTo, Timestamp};

const FORMS: &str = "write a time as 2027-01-31T03:15:00Z, with Z or an offset such as +01:00, as a Unix time, or as 10m \
                     for ten minutes ago";
/// A Unix time from this on is in milliseconds. As seconds it would be after the year 5000.
const UNIX_MS_MIN: u64 = 100_000_000_000;

/// Formats a time as one word, as in `2027-01-31T03:15:00.123Z`.
pub fn format(ms: u64) -> String {
    let time = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    format!("{:.3}", time.unwrap_or(Timestamp::MAX))
}

/// Parses a time of RFC 3339, a Unix time in seconds or ms, or a span before `now_ms` such as `10m`.
///
/// # Errors
/// The text has none of these forms. A date without a zone is refused, because a guess could be wrong by hours.
pub fn parse(text: &str, now_ms: u64) -> Result<u64, String> {
    let text = text.trim();
    let ms = if let Ok(unix) = text.parse::<u64>() {
        Some(if unix < UNIX_MS_MIN { unix * 1000 } else { unix })
    } else if let Ok(span) = text.parse::<Span>() {
        // `10m ago` is a negative span, and means the same as `10m`.
        let ago = span.abs().to_duration(SpanRelativeTo::days_are_24_hours()).ok();
        ago.and_then(|ago| ago.as_millis().try_into().ok()).map(|ago| now_ms.saturating_sub(ago))
    } else {
        // Some tools print a time with ` UTC`, and it must be possible to paste that.
        let time = text.replace(" UTC", "Z").parse::<Timestamp>().ok();
        time.and_then(|time| time.as_millisecond().try_into().ok())
    };
    ms.ok_or_else(|| FORMS.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_time_is_read_back() {
        for ms in (0..5_000_000_000_000).step_by(987_654_321) {
            assert_eq!(parse(&format(ms), 0), Ok(ms));
        }
    }

    #[test]
    fn the_usual_forms_are_understood_and_doubtful_ones_are_refused() {
        let ms = 1_709_251_140_000;
        let same = "2024-02-29T23:59:00Z|2024-02-29 23:59 UTC|2024-03-01T00:59:00.000999+01:00|\
                    2024-02-29 20:29:00-0330|1709251140|1709251140000|2m|1m60s|2 minutes ago";
        same.split('|').for_each(|text| assert_eq!(parse(text, ms + 120_000), Ok(ms), "{text}"));
        for text in ["", "2024-02-29T23:59:00", "2023-02-29T23:59Z", "2024-02-29T24:00Z", "23:59", "é é é"]
        {
            assert!(parse(text, ms).is_err(), "{text}");
        }
    }
}
