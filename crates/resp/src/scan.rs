//! The arguments of SCAN, HSCAN, SSCAN and ZSCAN, and the format of SCAN's cursor.
//!
//! A cursor identifies the next key to visit by its slot and by its *position* in the slot, which is the leading bits
//! of its hash. Both depend only on the key, so a cursor stays valid across table growth, restarts, snapshots and
//! leader changes. A key that exists from the first call to the last is returned at least once.
//!
//! Such a cursor has 53 bits, but Lua prints only 14 digits of a number. So clients get it in a shorter
//! [`CursorFormat`].

use crate::Rules;
use crate::decimal::parse_i64;
use core::ops::Range;

/// Maximum number of keys or elements that one call examines, whatever its COUNT.
pub const COUNT_MAX: u64 = 16_384;

/// Total bytes of keys or elements at which a call ends early.
pub const BATCH_BYTES_MAX: usize = 1 << 20;

/// Maximum length of a pattern, in bytes. It bounds the time needed to match one key.
const PATTERN_BYTES_MAX: usize = 1024;

/// Number of keys that a call visits if COUNT is not given.
const COUNT_DEFAULT: u64 = 10;

/// Bits of a cursor that hold the position. With the slot's 14 bits that makes 53, which JavaScript's numbers hold
/// exactly.
const POSITION_BITS: u32 = 39;

/// Number of hash slots in a cluster.
const SLOTS: u64 = 16384;

/// The numbers that stand for shortened cursors.
const SHORTENED: Range<u64> = 1 << 38..1 << 39;

/// Low bits of a cursor that its shortened form leaves out.
const DROPPED_BITS: u32 = 15;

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

    /// Returns the cursor's full number. The number 0 both starts and ends a scan.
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

/// How clients see the cursors of collections and of sharded databases.
///
/// Below level 7 a client gets a [`Cursor`]'s own number. From that level on, a batch ends only at a multiple
/// of 2^15, and the client gets a number of at most 12 digits:
///
/// | number | meaning |
/// | --- | --- |
/// | below 2^38 | the cursor itself |
/// | 2^38 + n, below 2^39 | the cursor 2^38 + n × 2^15 |
/// | 2^39 and above | the cursor itself, from a scan that started at a lower level |
///
/// This layout lets a scan span the rise of the level. No number is greater than its cursor, so a process that does not
/// know of the level yet can only repeat elements. An older number keeps its meaning, unless it is the one in 32,768
/// that lies in the middle row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CursorFormat {
    /// The low bits that are 0 in a cursor at which a batch may end.
    dropped: u64,
}

impl CursorFormat {
    /// The format in which every cursor is its own number.
    pub const FULL: Self = Self { dropped: 0 };

    /// The format of at most 12 digits.
    pub const SHORT: Self = Self { dropped: (1 << DROPPED_BITS) - 1 };

    /// Returns the format that a logged command uses.
    pub fn of(rules: Rules) -> Self {
        if rules.bounds_scans() { Self::SHORT } else { Self::FULL }
    }

    /// Returns the positions that this format cannot tell from `position`. A batch must not end inside that range.
    pub fn shared_with(self, position: u64) -> Range<u64> {
        position & !self.dropped..(position | self.dropped) + 1
    }

    /// Returns the cursor that a client means by the number in [`ScanArgs::cursor`], or `None` if it lies beyond the end.
    pub fn decode(self, sent: Cursor) -> Option<Cursor> {
        if self == Self::FULL || !SHORTENED.contains(&sent.0) {
            return Some(sent);
        }
        Cursor::from_number(SHORTENED.start + ((sent.0 - SHORTENED.start) << DROPPED_BITS))
    }

    /// Returns the number that a client gets for the cursor with the number `cursor`.
    pub fn encode(self, cursor: u64) -> u64 {
        // A partition that is still at a lower level ends a batch anywhere. Its cursor is passed on whole if it cannot
        // be mistaken for a shortened one, and is otherwise rounded down.
        let is_whole = SHORTENED.end <= cursor && cursor & self.dropped != 0;
        if self == Self::FULL || cursor < SHORTENED.start || is_whole {
            return cursor;
        }
        SHORTENED.start + ((cursor - SHORTENED.start) >> DROPPED_BITS)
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

/// Refuses the cursors that [`ScanArgs`] and Redis 7.0 accept, but Redis 7.4 does not. `args` starts with the cursor.
///
/// A logged command makes this check only from level 7 on.
///
/// # Errors
/// The cursor is empty, or a negative 64-bit integer.
pub fn check_cursor(args: &[&[u8]]) -> Result<(), ScanError> {
    match args.first().map(|cursor| c_str(cursor)) {
        Some(text) if text.is_empty() || parse_i64(text).is_some_and(i64::is_negative) => {
            Err(ScanError::Cursor)
        }
        _ => Ok(()),
    }
}

/// Parses a cursor as Redis 7.0 does with C's `strtoul`. The text ends at its first NUL, an empty text is 0, and a negative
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

    /// Cursors of every magnitude, with those next to each power of two.
    fn samples() -> impl Iterator<Item = u64> {
        (1..=53).flat_map(|bits| [(1 << bits) - 1, 1 << (bits - 1), 0x9e37_79b9_7f4a_7c15 >> (64 - bits)])
    }

    #[test]
    fn a_short_cursor_has_twelve_digits_and_never_leads_a_lower_level_ahead() {
        let format = CursorFormat::SHORT;
        for cursor in samples().map(|position| format.shared_with(position).start) {
            let sent = format.encode(cursor);
            assert!(sent < 10_u64.pow(12) && sent <= cursor && (sent == 0) == (cursor == 0), "{cursor}");
            assert_eq!(format.decode(Cursor(sent)), Some(Cursor(cursor)));
        }
        assert_eq!(format.decode(Cursor(SHORTENED.end - 1)), None);
    }

    #[test]
    fn cursors_of_a_lower_level_keep_their_meaning() {
        let [old, new] = [6, 7].map(Rules::at).map(CursorFormat::of);
        for cursor in samples() {
            assert_eq!((old.encode(cursor), old.decode(Cursor(cursor))), (cursor, Some(Cursor(cursor))));
            assert_eq!(old.shared_with(cursor), cursor..cursor + 1);
            assert!(SHORTENED.contains(&cursor) || new.decode(Cursor(cursor)) == Some(Cursor(cursor)));
            let resumed = new.decode(Cursor(new.encode(cursor))).unwrap().0;
            assert!((new.shared_with(cursor).start..=cursor).contains(&resumed), "{cursor}");
        }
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
