//! The arguments of SCAN, HSCAN, SSCAN and ZSCAN, and the format of SCAN's cursor.
//!
//! A cursor identifies the next key to visit by its slot and by its *position* in the slot, which is the leading bits
//! of its hash. Both depend only on the key, so a cursor stays valid across table growth, restarts, snapshots and
//! leader changes. A key that exists from the first call to the last is returned at least once.

use crate::decimal::parse_i64;

/// Maximum length of a pattern, in bytes. It bounds the time needed to match one key.
pub const PATTERN_BYTES_MAX: usize = 1024;

/// Number of keys that a call visits if COUNT is not given.
const COUNT_DEFAULT: u64 = 10;

/// Bits of a cursor that hold the position. With the slot's 14 bits that makes 53, which JavaScript's numbers hold
/// exactly.
const POSITION_BITS: u32 = 39;

/// Number of hash slots in a cluster.
const SLOTS: u64 = 16384;

/// The point at which a scan resumes: a slot in the high bits, and a position within it in the low 39 bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cursor(u64);

impl Cursor {
    /// Returns the cursor at the start of `slot`. For slot 16384 and above it returns cursor 0, which ends the scan.
    pub fn slot_start(slot: u16) -> Self {
        Self::new(slot, 0)
    }

    /// Returns the cursor at `position` in `slot`. A position is below 2^39, or exactly 2^39 for the end of the slot.
    /// The end of the last slot becomes cursor 0.
    pub fn new(slot: u16, position: u64) -> Self {
        let at = (u64::from(slot) << POSITION_BITS) + position;
        Self(if at < SLOTS << POSITION_BITS { at } else { 0 })
    }

    /// Converts a number from a client into a cursor. Returns `None` if the number lies beyond the last slot.
    pub fn from_number(number: u64) -> Option<Self> {
        (number < SLOTS << POSITION_BITS).then_some(Self(number))
    }

    /// Returns the number that is sent to the client. The number 0 both starts and ends a scan.
    pub fn number(self) -> u64 {
        self.0
    }

    /// Returns the slot in which the scan resumes.
    pub fn slot(self) -> u16 {
        (self.0 >> POSITION_BITS) as u16
    }

    /// Returns the position within the slot at which the scan resumes.
    pub fn position(self) -> u64 {
        self.0 & ((1 << POSITION_BITS) - 1)
    }

    /// Returns the smallest hash that has `position`, or `u64::MAX` if `position` is beyond the last one.
    pub fn hash_min(position: u64) -> u64 {
        if position >> POSITION_BITS == 0 { position << (u64::BITS - POSITION_BITS) } else { u64::MAX }
    }

    /// Returns the position of a key with this hash: the hash's leading 39 bits.
    pub fn position_of(hash: u64) -> u64 {
        hash >> (u64::BITS - POSITION_BITS)
    }
}

/// The arguments of SCAN, or those after the key in the scan of a collection. For a collection, only the cursor's
/// number has a meaning, not its slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScanArgs<'a> {
    /// Where to resume. `None` means that the cursor lies beyond the last slot, where nothing is left to scan.
    pub cursor: Option<Cursor>,
    /// Roughly how many keys to visit. It is at least 1.
    pub count: u64,
    /// The MATCH pattern. `None` matches every key.
    pub pattern: Option<&'a [u8]>,
    /// The TYPE filter, which is compared ignoring case. `None` matches every type.
    pub type_name: Option<&'a [u8]>,
}

/// Why the arguments of SCAN are invalid. The messages are Redis's error replies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ScanError {
    /// The cursor is not an unsigned 64-bit integer.
    #[error("ERR invalid cursor")]
    Cursor,
    /// COUNT is not an integer.
    #[error("ERR value is not an integer or out of range")]
    Count,
    /// An option is unknown or lacks its value, or COUNT is below 1.
    #[error("ERR syntax error")]
    Syntax,
    /// The pattern is longer than [`PATTERN_BYTES_MAX`]. Redis has no such limit.
    #[error("ERR pattern exceeds maximum allowed size ({PATTERN_BYTES_MAX} bytes)")]
    PatternTooLong,
}

impl<'a> ScanArgs<'a> {
    /// Parses the arguments of SCAN that follow the command's name.
    ///
    /// # Errors
    /// The arguments are malformed. The error's message is the reply to send.
    pub fn parse(args: &[&'a [u8]]) -> Result<Self, ScanError> {
        Self::parse_all(args, true)
    }

    /// Parses the arguments that follow the key in the scan of a collection, such as HSCAN. TYPE is not allowed there.
    ///
    /// # Errors
    /// The arguments are malformed. Note that Redis checks the cursor before it looks up the key, and the options
    /// afterwards.
    pub fn parse_of_elements(args: &[&'a [u8]]) -> Result<Self, ScanError> {
        Self::parse_all(args, false)
    }

    fn parse_all(args: &[&'a [u8]], has_type: bool) -> Result<Self, ScanError> {
        let [cursor, options @ ..] = args else { return Err(ScanError::Syntax) };
        let number = parse_cursor(cursor).ok_or(ScanError::Cursor)?;
        let mut parsed = Self {
            cursor: Cursor::from_number(number),
            count: COUNT_DEFAULT,
            pattern: None,
            type_name: None,
        };
        for option in options.chunks(2) {
            let [name, value] = option else { return Err(ScanError::Syntax) };
            match c_str(name) {
                name if name.eq_ignore_ascii_case(b"count") => {
                    let count = parse_i64(value).ok_or(ScanError::Count)?;
                    parsed.count = u64::try_from(count).ok().filter(|n| 0 < *n).ok_or(ScanError::Syntax)?;
                }
                name if name.eq_ignore_ascii_case(b"match") => parsed.pattern = parse_pattern(value)?,
                name if has_type && name.eq_ignore_ascii_case(b"type") => {
                    parsed.type_name = Some(c_str(value))
                }
                _ => return Err(ScanError::Syntax),
            }
        }
        Ok(parsed)
    }
}

/// Checks the length of a KEYS or SCAN pattern. Returns `None` for `*`, which here matches every key, even the empty
/// one.
///
/// # Errors
/// The pattern is longer than [`PATTERN_BYTES_MAX`].
pub fn parse_pattern(pattern: &[u8]) -> Result<Option<&[u8]>, ScanError> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(ScanError::PatternTooLong);
    }
    Ok((pattern != b"*").then_some(pattern))
}

/// Parses a cursor as Redis does with C's `strtoul`. The text ends at its first NUL, an empty text is 0, and a negative
/// number wraps modulo 2^64. Whitespace is not allowed.
fn parse_cursor(text: &[u8]) -> Option<u64> {
    let text = c_str(text);
    let (is_negative, digits) = match text {
        [] => return Some(0),
        [b'-', digits @ ..] => (true, digits),
        [b'+', digits @ ..] => (false, digits),
        digits => (false, digits),
    };
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let number: u64 = core::str::from_utf8(digits).ok()?.parse().ok()?;
    Some(if is_negative { number.wrapping_neg() } else { number })
}

/// Returns the text before the first NUL, as C would see it.
fn c_str(text: &[u8]) -> &[u8] {
    text.split(|byte| *byte == 0).next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse<'a>(line: &'a str) -> Result<ScanArgs<'a>, ScanError> {
        ScanArgs::parse(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>())
    }

    #[test]
    fn arguments_are_read_as_redis_reads_them() {
        let all = ScanArgs { cursor: Cursor::from_number(0), count: 10, pattern: None, type_name: None };
        for zero in ["", "0", "00", "-0", "+0", "0\0x", "0 match *"] {
            assert_eq!(parse(zero), Ok(all), "{zero}");
        }
        assert_eq!(parse("-1"), Ok(ScanArgs { cursor: None, ..all }));
        assert_eq!(parse("-18446744073709551615"), Ok(ScanArgs { cursor: Cursor::from_number(1), ..all }));
        for cursor in ["x", "-", "+", " 5", "\t5", "5x", "0x10", "--5", "18446744073709551616"] {
            assert_eq!(ScanArgs::parse(&[cursor.as_bytes()]), Err(ScanError::Cursor), "{cursor}");
        }
        let some = ScanArgs { count: 7, pattern: Some(b"a*"), type_name: Some(b"STRING"), ..all };
        assert_eq!(parse("0 COUNT 3 MATCH b type STRING match a* count 7"), Ok(some));
        for (line, error) in [
            ("0 COUNT", ScanError::Syntax),
            ("0 COUNT 0", ScanError::Syntax),
            ("0 COUNT -1", ScanError::Syntax),
            ("0 FOO 1", ScanError::Syntax),
            ("0 COUNT x", ScanError::Count),
            ("0 COUNT 1 COUNT x", ScanError::Count),
            ("x COUNT x", ScanError::Cursor),
        ] {
            assert_eq!(parse(line), Err(error), "{line}");
        }
        assert_eq!(ScanArgs::parse_of_elements(&[b"0", b"TYPE", b"set"]), Err(ScanError::Syntax));
        let long = vec![b'?'; PATTERN_BYTES_MAX + 1];
        assert_eq!(ScanArgs::parse(&[b"0", b"MATCH", &long]), Err(ScanError::PatternTooLong));
        assert!(ScanArgs::parse(&[b"0", b"MATCH", &long[1..]]).is_ok());
    }

    #[test]
    fn cursors_are_ordered_and_exact_in_javascript() {
        let last = Cursor::position_of(u64::MAX);
        assert_eq!(Cursor::new(0, 0).number(), 0);
        assert_eq!(Cursor::new(5, 0), Cursor::slot_start(5));
        assert_eq!(Cursor::new(5, last + 1), Cursor::slot_start(6));
        assert_eq!(Cursor::new(16383, last + 1).number(), 0);
        assert_eq!(Cursor::slot_start(16384).number(), 0);
        assert_eq!(Cursor::new(16383, last).number(), (1 << 53) - 1);
        let cursor = Cursor::new(77, 12345);
        assert_eq!((cursor.slot(), cursor.position()), (77, 12345));
        assert_eq!(Cursor::from_number(cursor.number()), Some(cursor));
        assert_eq!(Cursor::from_number(1 << 53), None);
    }
}
