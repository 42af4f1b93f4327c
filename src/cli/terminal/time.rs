//! Points in time, as the tools print them and as people type them. All are ms since 1970.

const FORMS: &str = "write a time as 2027-01-31T03:15:00Z, with Z or an offset such as +01:00, as a Unix time, or as 10m \
                     for ten minutes ago";
/// A Unix time from this on is in milliseconds. As seconds it would be after the year 5000.
const UNIX_MS_MIN: u64 = 100_000_000_000;
/// Days from 1 March of the year 0 to 1970. Years are counted from March, so that the leap day is the last of its year.
const EPOCH_DAYS: u64 = 719_468;

/// Formats a time as one word, as in `2027-01-31T03:15:00.123Z`.
pub(in crate::cli) fn format(ms: u64) -> String {
    let (s, days) = (ms / 1000, ms / 86_400_000 + EPOCH_DAYS);
    // An era has 400 years.
    let (era, of_era) = (days / 146_097, days % 146_097);
    let year = (of_era - of_era / 1460 + of_era / 36_524 - of_era / 146_096) / 365;
    let of_year = of_era - (365 * year + year / 4 - year / 100);
    let month = (5 * of_year + 2) / 153;
    let day = of_year - (153 * month + 2) / 5 + 1;
    let (year, month) = (era * 400 + year + u64::from(month >= 10), (month + 2) % 12 + 1);
    format!(
        "{year}-{month:02}-{day:02}T{:02}:{:02}:{:02}.{:03}Z",
        s / 3600 % 24,
        s / 60 % 60,
        s % 60,
        ms % 1000
    )
}

/// Parses a time of RFC 3339, a Unix time in seconds or ms, or a span before `now_ms` such as `10m`.
///
/// # Errors
/// The text has none of these forms. A date without a zone is refused, because a guess could be wrong by hours.
pub(in crate::cli) fn parse(text: &str, now_ms: u64) -> Result<u64, String> {
    let text = text.trim();
    let unix = text.parse().ok().map(|time: u64| if time < UNIX_MS_MIN { time * 1000 } else { time });
    let ago = [('s', 1), ('m', 60), ('h', 3_600), ('d', 86_400)].into_iter().find_map(|(unit, seconds)| {
        let count: u32 = text.strip_suffix(unit)?.parse().ok()?;
        Some(now_ms.saturating_sub(u64::from(count) * seconds * 1000))
    });
    unix.or(ago).or_else(|| parse_date(text)).ok_or_else(|| FORMS.to_owned())
}

fn parse_date(text: &str) -> Option<u64> {
    let (date, rest) = text.split_once(['T', ' '])?;
    let (clock, zone) = rest.split_at(rest.find(['Z', 'U', '+', '-', ' '])?);
    let (clock, fraction) = clock.split_once(['.', ',']).unwrap_or((clock, ""));
    let number = |text: &str, at: usize, len: usize| text.get(at..at + len)?.parse::<u64>().ok();
    let (year, month, day) = (number(date, 0, 4)?, number(date, 5, 2)?, number(date, 8, 2)?);
    let year = year.checked_sub(u64::from(month < 3))?;
    let days = 365 * year + year / 4 - year / 100 + year / 400 + (153 * ((month + 9) % 12) + 2) / 5 + day;
    let minutes = (days.checked_sub(EPOCH_DAYS + 1)? * 24 + number(clock, 0, 2)?) * 60 + number(clock, 3, 2)?;
    let seconds = minutes * 60 + number(clock, 6, 2).unwrap_or(0);
    let ms = seconds * 1000 + number(&format!("{fraction}000"), 0, 3)?;
    // This refuses the 30th of February, the 25th hour and wrong separators.
    if !format(ms).starts_with(&format!("{date}T{clock}")) {
        return None;
    }
    let zone = zone.trim_start().replace(':', "");
    let offset_ms = || Some((number(&zone, 1, 2)? * 60 + number(&zone, 3, 2)?) * 60_000);
    match zone.as_bytes() {
        b"Z" | b"UTC" => Some(ms),
        [b'+', _, _, _, _] => ms.checked_sub(offset_ms()?),
        [b'-', _, _, _, _] => Some(ms + offset_ms()?),
        _ => None,
    }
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
                    2024-02-29 20:29:00 -0330|1709251140|1709251140000|2m";
        same.split('|').for_each(|text| assert_eq!(parse(text, ms + 120_000), Ok(ms), "{text}"));
        for text in ["", "2024-02-29T23:59:00", "2023-02-29T23:59Z", "2024-02-29T24:00Z", "23:59", "é é é"]
        {
            assert!(parse(text, ms).is_err(), "{text}");
        }
    }
}
