//! Parses the value of a flag that takes a duration, so that all subcommands accept the same forms.

use std::time::Duration;

/// Parses a duration such as `30s`, `500ms`, `2m` or `1h30m`. A bare number means seconds.
///
/// # Errors
/// The text has none of these forms, or is negative.
pub fn parse(text: &str) -> Result<Duration, String> {
    let duration = match text.parse() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).ok(),
        Err(_) => text.parse::<jiff::SignedDuration>().and_then(Duration::try_from).ok(),
    };
    duration.ok_or_else(|| "expected a number with ms, s, m or h, such as 30s".to_owned())
}

/// Like [`parse`], for a flag that counts whole seconds. It rounds up, so that `500ms` does not mean no time at all.
///
/// # Errors
/// Also if the seconds do not fit into `T`.
pub fn seconds<T: TryFrom<u128>>(text: &str) -> Result<T, String> {
    parse(text)?.as_nanos().div_ceil(1_000_000_000).try_into().map_err(|_| "that is too long".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_units() {
        for (text, ms) in [("1.5s", 1500), ("20ms", 20), ("2m", 120_000), ("1h30m", 5_400_000), ("3", 3000)] {
            assert_eq!(parse(text), Ok(Duration::from_millis(ms)));
        }
        for bad in ["", "s", "1d", "1..2s", "-1s", "1e300h"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn seconds_are_rounded_up_and_bounded() {
        assert_eq!(["0", "500ms", "5m", "65535"].map(seconds::<u16>), [0, 1, 300, 65535].map(Ok));
        assert!(seconds::<u16>("19h").is_err());
    }
}
