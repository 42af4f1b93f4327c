//! Reads RESP2 and RESP3 replies.
//!
//! [`frame_len`], [`FrameScanner`] and [`array_elements`] find only the boundaries of replies and elements, so that
//! replies can be split and joined without decoding their values. [`parse`] builds an owned [`Value`]. All of them read
//! through [`item`], and so agree on what is valid.

use memchr::memchr;

use crate::ReplyWriter;
use crate::decimal::parse_i64;

/// Maximum nesting depth of arrays, maps, sets and push messages.
pub const DEPTH_MAX: usize = 32;

/// Maximum length of a bulk string in a reply, in bytes. This is Redis's own limit.
const BULK_BYTES_MAX: usize = 512 << 20;

/// Maximum length of a line (a simple string, error or number), in bytes without its type byte and line ending.
pub const LINE_BYTES_MAX: usize = 64 << 10;

/// Maximum number of elements in an array, set or push message, and of pairs in a map. An announced count alone never
/// causes an allocation.
const ELEMENTS_MAX: usize = 1 << 28;

/// Why some bytes are not a valid reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReplyError {
    /// The first byte of a reply or element is not a known type byte.
    #[error("unknown reply type '{}'", .0.escape_ascii())]
    UnknownType(u8),
    /// A line longer than [`LINE_BYTES_MAX`].
    #[error("reply line too long")]
    LineTooLong,
    /// A line or bulk string does not end with CR LF.
    #[error("reply line does not end with CR LF")]
    LineEnd,
    /// A malformed integer, double, boolean, null or big number.
    #[error("malformed number in reply")]
    Number,
    /// A length or count that is not a number or is out of range.
    #[error("invalid length in reply")]
    Length,
    /// A verbatim string that does not start with a three-byte format and a colon.
    #[error("malformed verbatim string in reply")]
    Verbatim,
    /// The reply is nested more than [`DEPTH_MAX`] levels deep.
    #[error("reply nested too deep")]
    TooDeep,
}

/// Returns the length in bytes of the first reply in `buf`, including nested elements, or `None` if it is incomplete.
///
/// Each call scans all elements again. For large replies that arrive in pieces, keep a [`FrameScanner`] instead.
///
/// # Errors
/// The bytes are not a valid reply.
pub fn frame_len(buf: &[u8]) -> Result<Option<usize>, ReplyError> {
    match item(buf, 0)? {
        // Most replies are scalars. Avoid initialising a scanner for them, which takes half a kilobyte.
        Some((Item::Scalar(_) | Item::Integer(_), end)) => Ok(Some(end)),
        Some(_) => FrameScanner::default().scan(buf),
        None => Ok(None),
    }
}

/// Splits an array reply into one slice per element. Returns `None` unless `buf` is exactly one complete array.
pub fn array_elements(buf: &[u8]) -> Option<Vec<&[u8]>> {
    let (Item::Array(count), mut at) = item(buf, 0).ok()?? else {
        return None;
    };
    // The count is not trusted, so reserve no more elements than `buf` could hold.
    let mut elements = Vec::with_capacity(count.min(buf.len() / ELEMENT_BYTES_MIN));
    for _ in 0..count {
        let rest = &buf[at..];
        let len = frame_len(rest).ok()??;
        elements.push(&rest[..len]);
        at += len;
    }
    (at == buf.len()).then_some(elements)
}

/// Returns the value of an integer reply, or `None` unless `buf` is exactly one such reply.
pub fn integer(buf: &[u8]) -> Option<i64> {
    match item(buf, 0).ok()?? {
        (Item::Integer(n), end) if end == buf.len() => Some(n),
        _ => None,
    }
}

/// Returns the content of a whole reply that is a bulk string, or `None` for any other.
pub fn bulk_content(reply: &[u8]) -> Option<&[u8]> {
    reply.strip_prefix(b"$")?.splitn(2, |byte| *byte == b'\n').nth(1)?.strip_suffix(b"\r\n")
}

/// Parses the first reply in `buf`, and returns it with its length in bytes, or `None` if it is incomplete.
///
/// Attributes (RESP3 `|`) are skipped.
///
/// # Errors
/// The bytes are not a valid reply.
pub fn parse(buf: &[u8]) -> Result<Option<(Value, usize)>, ReplyError> {
    // Find the end first. That bounds the depth before `build` recurses, and avoids allocating for an incomplete reply.
    match frame_len(buf)? {
        Some(len) => build(&buf[..len], 0),
        None => Ok(None),
    }
}

/// Finds the end of each reply in a growing buffer, without scanning complete elements again.
#[derive(Debug, Clone)]
pub struct FrameScanner {
    /// Offset at which the next element starts.
    at: usize,
    /// Number of entries of `levels` that are in use, one for each aggregate that is still open.
    depth: usize,
    levels: [Level; DEPTH_MAX],
}

/// An aggregate (array, map, set, push message or attribute) whose elements are still being scanned.
#[derive(Debug, Clone, Copy)]
struct Level {
    /// Number of elements that remain. It is at least 1 while the aggregate is open.
    left: usize,
    /// Whether the aggregate is an attribute, which precedes an element and does not count as one.
    is_attribute: bool,
}

impl Default for FrameScanner {
    fn default() -> Self {
        Self { at: 0, depth: 0, levels: [Level { left: 0, is_attribute: false }; DEPTH_MAX] }
    }
}

impl FrameScanner {
    /// Returns the length in bytes of the first reply in `buf`, or `None` if it is incomplete.
    ///
    /// After a length, the next call must pass the bytes that follow that reply. After `None`, it must pass the same
    /// bytes with more appended.
    ///
    /// # Errors
    /// The bytes are not a valid reply. Close the connection.
    pub fn scan(&mut self, buf: &[u8]) -> Result<Option<usize>, ReplyError> {
        while let Some((item, end)) = item(buf, self.at)? {
            let (count, is_attribute) = match item {
                Item::Array(n) | Item::Set(n) | Item::Push(n) => (n, false),
                Item::Map(n) => (n * 2, false),
                Item::Attribute(n) => (n * 2, true),
                Item::Scalar(_) | Item::Integer(_) => (0, false),
            };
            if count > 0 {
                let level = self.levels.get_mut(self.depth).ok_or(ReplyError::TooDeep)?;
                *level = Level { left: count, is_attribute };
                self.depth += 1;
            }
            self.at = end;
            // A scalar or an empty aggregate completes an element. An empty attribute does not, because its element
            // still follows.
            if count == 0 && !is_attribute && self.is_last() {
                let len = self.at;
                self.at = 0;
                return Ok(Some(len));
            }
        }
        Ok(None)
    }

    /// Counts one completed element, and closes each aggregate that this completes. Returns whether the whole reply has
    /// ended.
    fn is_last(&mut self) -> bool {
        while let Some(open) = self.depth.checked_sub(1) {
            let level = &mut self.levels[open];
            level.left -= 1;
            if level.left > 0 {
                return false;
            }
            self.depth = open;
            // An attribute is not an element of its parent, so the parent's count stays the same.
            if level.is_attribute {
                return false;
            }
        }
        true
    }
}

/// A parsed reply that owns its data.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// A missing value: `_`, `$-1` or `*-1`.
    Null,
    /// A simple string. Invalid UTF-8 is replaced with U+FFFD.
    Simple(String),
    /// An error including its code, such as `ERR syntax error`. Invalid UTF-8 is replaced with U+FFFD.
    Error(String),
    /// An integer.
    Integer(i64),
    /// A bulk string.
    Bulk(Vec<u8>),
    /// An array.
    Array(Vec<Self>),
    /// A map, with its pairs in the order received.
    Map(Vec<(Self, Self)>),
    /// A set, with its members in the order received.
    Set(Vec<Self>),
    /// A push message. The first element names its kind.
    Push(Vec<Self>),
    /// A floating point number.
    Double(f64),
    /// A boolean.
    Boolean(bool),
    /// An integer of any size, as decimal digits with an optional sign.
    BigNumber(String),
    /// A verbatim string: its format, such as `txt`, and its text.
    Verbatim([u8; 3], Vec<u8>),
}

impl Value {
    /// Returns the text of a simple, bulk or verbatim string, or `None` for any other type.
    pub fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Simple(text) => Some(text.as_bytes()),
            Self::Bulk(text) | Self::Verbatim(_, text) => Some(text),
            _ => None,
        }
    }

    /// Returns the value of an integer, or `None` for any other type.
    pub fn as_integer(&self) -> Option<i64> {
        match self {
            Self::Integer(n) => Some(*n),
            _ => None,
        }
    }

    /// Returns the text of an error, or `None` for any other type.
    pub fn as_error(&self) -> Option<&str> {
        match self {
            Self::Error(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the elements of an array, set or push message, or `None` for any other type.
    pub fn elements(&self) -> Option<&[Self]> {
        match self {
            Self::Array(elements) | Self::Set(elements) | Self::Push(elements) => Some(elements),
            _ => None,
        }
    }

    /// Encodes the value. In RESP3, [`parse`] reads the same value back, except that CR and LF in [`Value::Simple`] and
    /// [`Value::Error`] become spaces.
    pub fn write(&self, out: &mut ReplyWriter<'_>) {
        match self {
            Self::Null => out.null(),
            Self::Simple(text) => out.simple(text),
            Self::Error(text) => out.error(text),
            Self::Integer(n) => out.integer(*n),
            Self::Bulk(bytes) => out.bulk(bytes),
            Self::Array(elements) => {
                out.array(elements.len());
                elements.iter().for_each(|element| element.write(out));
            }
            Self::Map(pairs) => {
                out.map(pairs.len());
                for (key, value) in pairs {
                    key.write(out);
                    value.write(out);
                }
            }
            Self::Set(elements) => {
                out.set(elements.len());
                elements.iter().for_each(|element| element.write(out));
            }
            Self::Push(elements) => {
                out.push(elements.len());
                elements.iter().for_each(|element| element.write(out));
            }
            Self::Double(n) => out.double(*n),
            Self::Boolean(is_true) => out.boolean(*is_true),
            Self::BigNumber(digits) => out.big_number(digits),
            Self::Verbatim(format, text) => out.verbatim(format, text),
        }
    }
}

/// Length of the shortest possible element, `_` and CR LF, in bytes.
const ELEMENT_BYTES_MIN: usize = 3;

/// One scalar, or the header of an aggregate with its count of elements or pairs.
#[derive(Debug, Clone, Copy)]
pub enum Item<'a> {
    /// A complete scalar other than an integer.
    Scalar(Scalar<'a>),
    /// An integer.
    Integer(i64),
    /// The header of an array, with its number of elements.
    Array(usize),
    /// The header of a map, with its number of pairs.
    Map(usize),
    /// The header of a set, with its number of members.
    Set(usize),
    /// The header of a push message, with its number of elements.
    Push(usize),
    /// The header of an attribute, with its number of pairs. The element that it describes follows those pairs.
    Attribute(usize),
}

/// A value without nested elements, borrowed from the bytes of a reply.
#[derive(Debug, Clone, Copy)]
pub enum Scalar<'a> {
    /// A missing value: `_`, `$-1` or `*-1`.
    Null,
    /// A simple string.
    Simple(&'a [u8]),
    /// An error, including its code.
    Error(&'a [u8]),
    /// A bulk string.
    Bulk(&'a [u8]),
    /// A verbatim string: its format, such as `txt`, and its text.
    Verbatim([u8; 3], &'a [u8]),
    /// A floating point number.
    Double(f64),
    /// A boolean.
    Boolean(bool),
    /// An integer of any size, as decimal digits with an optional sign.
    BigNumber(&'a [u8]),
}

/// Reads the item at offset `at`, and returns it with the offset of the next item, or `None` if it is incomplete.
///
/// Every reader in this module calls this function, so they all agree on what a valid reply is.
///
/// # Errors
/// The bytes are not a valid reply.
pub fn item(buf: &[u8], at: usize) -> Result<Option<(Item<'_>, usize)>, ReplyError> {
    let Some((&kind, rest)) = buf.get(at..).and_then(<[u8]>::split_first) else {
        return Ok(None);
    };
    // Most items are short bulk strings, whose length needs neither a search for the line's end nor a general parser.
    if kind == b'$'
        && let Some((len, line_bytes)) = short_length(rest)
    {
        return bulk(kind, buf, at + 1 + line_bytes, len);
    }
    // Check the type first, so that garbage fails at once instead of waiting for a line ending.
    if !b"+-:$*_#,(=!%~>|".contains(&kind) {
        return Err(ReplyError::UnknownType(kind));
    }
    let Some(line) = line(rest)? else {
        return Ok(None);
    };
    let next = at + 1 + line.len() + 2;
    let item = match kind {
        b'+' => Item::Scalar(Scalar::Simple(line)),
        b'-' => Item::Scalar(Scalar::Error(line)),
        b':' => Item::Integer(parse_i64(line.strip_prefix(b"+").unwrap_or(line)).ok_or(ReplyError::Number)?),
        b'_' if line.is_empty() => Item::Scalar(Scalar::Null),
        b'#' if line == b"t" => Item::Scalar(Scalar::Boolean(true)),
        b'#' if line == b"f" => Item::Scalar(Scalar::Boolean(false)),
        b',' => Item::Scalar(Scalar::Double(double(line).ok_or(ReplyError::Number)?)),
        b'(' if is_whole_number(line) => Item::Scalar(Scalar::BigNumber(line)),
        b'_' | b'#' | b'(' => return Err(ReplyError::Number),
        b'$' | b'*' if line == b"-1" => Item::Scalar(Scalar::Null),
        b'*' => Item::Array(count(line)?),
        b'%' => Item::Map(count(line)?),
        b'~' => Item::Set(count(line)?),
        b'>' => Item::Push(count(line)?),
        b'|' => Item::Attribute(count(line)?),
        _ => return bulk(kind, buf, next, length(line, BULK_BYTES_MAX)?),
    };
    Ok(Some((item, next)))
}

/// Reads a line with a number below 1000. Returns the number and the bytes of the line with its CR LF.
#[inline(always)]
fn short_length(buf: &[u8]) -> Option<(usize, usize)> {
    let value = |digit: &u8| usize::from(digit - b'0');
    match buf {
        [a @ b'0'..=b'9', b'\r', b'\n', ..] => Some((value(a), 3)),
        [a @ b'1'..=b'9', b @ b'0'..=b'9', b'\r', b'\n', ..] => Some((10 * value(a) + value(b), 4)),
        [a @ b'1'..=b'9', b @ b'0'..=b'9', c @ b'0'..=b'9', b'\r', b'\n', ..] => {
            Some((100 * value(a) + 10 * value(b) + value(c), 5))
        }
        _ => None,
    }
}

/// Reads the body of `len` bytes at `start` of a bulk string (`$`), bulk error (`!`) or verbatim string (`=`).
#[inline(always)]
fn bulk(kind: u8, buf: &[u8], start: usize, len: usize) -> Result<Option<(Item<'_>, usize)>, ReplyError> {
    let end = start + len;
    let Some(line_end) = buf.get(end..end + 2) else {
        return Ok(None);
    };
    if line_end != b"\r\n" {
        return Err(ReplyError::LineEnd);
    }
    let text = &buf[start..end];
    let scalar = match (kind, text) {
        (b'$', _) => Scalar::Bulk(text),
        (b'!', _) => Scalar::Error(text),
        (_, [a, b, c, b':', text @ ..]) => Scalar::Verbatim([*a, *b, *c], text),
        _ => return Err(ReplyError::Verbatim),
    };
    Ok(Some((Item::Scalar(scalar), end + 2)))
}

/// Returns the bytes before the first CR LF, or `None` if the line is incomplete.
fn line(buf: &[u8]) -> Result<Option<&[u8]>, ReplyError> {
    let window = &buf[..buf.len().min(LINE_BYTES_MAX + 1)];
    match memchr(b'\r', window) {
        None if window.len() > LINE_BYTES_MAX => Err(ReplyError::LineTooLong),
        None => Ok(None),
        Some(end) => match buf.get(end + 1) {
            None => Ok(None),
            Some(b'\n') => Ok(Some(&buf[..end])),
            Some(_) => Err(ReplyError::LineEnd),
        },
    }
}

fn count(line: &[u8]) -> Result<usize, ReplyError> {
    length(line, ELEMENTS_MAX)
}

fn length(line: &[u8], max: usize) -> Result<usize, ReplyError> {
    parse_i64(line).and_then(|n| usize::try_from(n).ok()).filter(|n| *n <= max).ok_or(ReplyError::Length)
}

fn double(line: &[u8]) -> Option<f64> {
    core::str::from_utf8(line).ok()?.parse().ok()
}

fn is_whole_number(line: &[u8]) -> bool {
    let digits = line.strip_prefix(b"-").or_else(|| line.strip_prefix(b"+")).unwrap_or(line);
    !digits.is_empty() && digits.iter().all(u8::is_ascii_digit)
}

/// Builds the value at offset `at` of a complete reply. It recurses once per nesting level, which [`frame_len`] has
/// bounded.
fn build(buf: &[u8], mut at: usize) -> Result<Option<(Value, usize)>, ReplyError> {
    loop {
        let Some((item, next)) = item(buf, at)? else {
            return Ok(None);
        };
        at = next;
        let value = match item {
            Item::Integer(n) => Value::Integer(n),
            Item::Scalar(scalar) => owned(scalar),
            Item::Array(n) => Value::Array(build_all(buf, &mut at, n)?),
            Item::Set(n) => Value::Set(build_all(buf, &mut at, n)?),
            Item::Push(n) => Value::Push(build_all(buf, &mut at, n)?),
            Item::Map(n) => {
                let mut elements = build_all(buf, &mut at, n * 2)?.into_iter();
                let mut pairs = Vec::with_capacity(elements.len() / 2);
                while let (Some(key), Some(value)) = (elements.next(), elements.next()) {
                    pairs.push((key, value));
                }
                Value::Map(pairs)
            }
            Item::Attribute(n) => {
                // Discard the attribute, and continue with the element that it describes.
                build_all(buf, &mut at, n * 2)?;
                continue;
            }
        };
        return Ok(Some((value, at)));
    }
}

/// Builds `count` values starting at offset `at`, and advances `at` past them.
fn build_all(buf: &[u8], at: &mut usize, count: usize) -> Result<Vec<Value>, ReplyError> {
    let mut values = Vec::with_capacity(count.min((buf.len() - *at) / ELEMENT_BYTES_MIN));
    for _ in 0..count {
        let Some((value, next)) = build(buf, *at)? else {
            break;
        };
        values.push(value);
        *at = next;
    }
    Ok(values)
}

fn owned(scalar: Scalar<'_>) -> Value {
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    match scalar {
        Scalar::Null => Value::Null,
        Scalar::Simple(line) => Value::Simple(text(line)),
        Scalar::Error(line) => Value::Error(text(line)),
        Scalar::Bulk(bytes) => Value::Bulk(bytes.to_vec()),
        Scalar::Verbatim(format, bytes) => Value::Verbatim(format, bytes.to_vec()),
        Scalar::Double(n) => Value::Double(n),
        Scalar::Boolean(is_true) => Value::Boolean(is_true),
        Scalar::BigNumber(digits) => Value::BigNumber(text(digits)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `bytes`, and asserts that `parse` and `frame_len` agree on its length and treat every prefix as
    /// incomplete.
    fn value(bytes: &[u8]) -> Value {
        for len in 0..bytes.len() {
            assert_eq!(parse(&bytes[..len]), Ok(None), "{}", bytes[..len].escape_ascii());
            assert_eq!(frame_len(&bytes[..len]), Ok(None));
        }
        let longer = [bytes, b"+next"].concat();
        assert_eq!(frame_len(&longer), Ok(Some(bytes.len())), "{}", bytes.escape_ascii());
        let (value, len) = parse(&longer).unwrap().unwrap();
        assert_eq!(len, bytes.len());
        value
    }

    fn bulk(text: &str) -> Value {
        Value::Bulk(text.as_bytes().to_vec())
    }

    #[test]
    fn reads_every_type() {
        for (bytes, expected) in [
            (&b"+OK\r\n"[..], Value::Simple("OK".into())),
            (b"-ERR no\r\n", Value::Error("ERR no".into())),
            (b"!6\r\nERR\r\nx\r\n", Value::Error("ERR\r\nx".into())),
            (b":-42\r\n", Value::Integer(-42)),
            (b":+42\r\n", Value::Integer(42)),
            (b"$2\r\n\r\n\r\n", bulk("\r\n")),
            (b"$0\r\n\r\n", bulk("")),
            (b"$-1\r\n", Value::Null),
            (b"*-1\r\n", Value::Null),
            (b"_\r\n", Value::Null),
            (b"*0\r\n", Value::Array(vec![])),
            (
                b"*2\r\n:1\r\n*1\r\n$1\r\na\r\n",
                Value::Array(vec![Value::Integer(1), Value::Array(vec![bulk("a")])]),
            ),
            (b"%1\r\n+a\r\n:1\r\n", Value::Map(vec![(Value::Simple("a".into()), Value::Integer(1))])),
            (b"~1\r\n:1\r\n", Value::Set(vec![Value::Integer(1)])),
            (b">2\r\n+a\r\n*0\r\n", Value::Push(vec![Value::Simple("a".into()), Value::Array(vec![])])),
            (b",-1.5e+3\r\n", Value::Double(-1500.0)),
            (b",inf\r\n", Value::Double(f64::INFINITY)),
            (b"#t\r\n", Value::Boolean(true)),
            (b"#f\r\n", Value::Boolean(false)),
            (b"(-12345678901234567890123\r\n", Value::BigNumber("-12345678901234567890123".into())),
            (b"=6\r\ntxt:hi\r\n", Value::Verbatim(*b"txt", b"hi".to_vec())),
        ] {
            assert_eq!(value(bytes), expected, "{}", bytes.escape_ascii());
        }
    }

    #[test]
    fn skips_attributes_wherever_they_stand() {
        assert_eq!(value(b"|1\r\n+ttl\r\n:9\r\n+OK\r\n"), Value::Simple("OK".into()));
        assert_eq!(value(b"|0\r\n|0\r\n:1\r\n"), Value::Integer(1));
        assert_eq!(
            value(b"*2\r\n|1\r\n+a\r\n*1\r\n+b\r\n:1\r\n:2\r\n"),
            Value::Array(vec![Value::Integer(1), Value::Integer(2)])
        );
    }

    #[test]
    fn refuses_what_is_no_reply() {
        for (bytes, expected) in [
            (&b"hello\r\n"[..], ReplyError::UnknownType(b'h')),
            (b"*1\r\n\r\n", ReplyError::UnknownType(b'\r')),
            (b"+a\rb\r\n", ReplyError::LineEnd),
            (b"$1\r\nabc", ReplyError::LineEnd),
            (b":\r\n", ReplyError::Number),
            (b":1x\r\n", ReplyError::Number),
            (b"#x\r\n", ReplyError::Number),
            (b"_1\r\n", ReplyError::Number),
            (b",x\r\n", ReplyError::Number),
            (b"(1.5\r\n", ReplyError::Number),
            (b"$-2\r\n", ReplyError::Length),
            (b"%-1\r\n", ReplyError::Length),
            (b"$?\r\n", ReplyError::Length),
            (b"$536870913\r\n", ReplyError::Length),
            (b"*268435457\r\n", ReplyError::Length),
            (b"=3\r\ntxt\r\n", ReplyError::Verbatim),
        ] {
            assert_eq!(frame_len(bytes), Err(expected), "{}", bytes.escape_ascii());
            assert_eq!(parse(bytes), Err(expected), "{}", bytes.escape_ascii());
        }
    }

    #[test]
    fn bounds_depth_and_lines() {
        let nested = |depth: usize| [b"*1\r\n".repeat(depth), b":1\r\n".to_vec()].concat();
        assert!(frame_len(&nested(DEPTH_MAX)).unwrap().is_some());
        assert!(parse(&nested(DEPTH_MAX)).unwrap().is_some());
        assert_eq!(frame_len(&nested(DEPTH_MAX + 1)), Err(ReplyError::TooDeep));
        assert_eq!(parse(&nested(100_000)), Err(ReplyError::TooDeep));

        let mut line = [&b"+"[..], &b"a".repeat(LINE_BYTES_MAX)].concat();
        assert_eq!(frame_len(&line), Ok(None));
        line.extend_from_slice(b"\r\n");
        assert_eq!(frame_len(&line), Ok(Some(line.len())));
        assert_eq!(
            frame_len(&[&b"+"[..], &b"a".repeat(LINE_BYTES_MAX + 1)].concat()),
            Err(ReplyError::LineTooLong)
        );
    }

    #[test]
    fn reserves_nothing_for_announced_elements() {
        assert_eq!(parse(b"*268435456\r\n"), Ok(None));
        assert_eq!(array_elements(b"*268435456\r\n:1\r\n"), None);
    }

    #[test]
    fn splits_arrays_into_their_elements() {
        assert_eq!(
            array_elements(b"*3\r\n$1\r\na\r\n$-1\r\n*1\r\n:1\r\n"),
            Some(vec![&b"$1\r\na\r\n"[..], b"$-1\r\n", b"*1\r\n:1\r\n"])
        );
        assert_eq!(array_elements(b"*0\r\n"), Some(vec![]));
        for bytes in [&b"*1\r\n"[..], b"*1\r\n:1\r\n:2\r\n", b"*-1\r\n", b"~1\r\n:1\r\n", b":1\r\n", b""] {
            assert_eq!(array_elements(bytes), None, "{}", bytes.escape_ascii());
        }
    }

    #[test]
    fn reads_integers() {
        assert_eq!(integer(b":-7\r\n"), Some(-7));
        for bytes in [&b":7"[..], b":7\r\n:8\r\n", b"$1\r\n7\r\n", b":x\r\n", b""] {
            assert_eq!(integer(bytes), None, "{}", bytes.escape_ascii());
        }
    }

    #[test]
    fn a_scanner_goes_on_where_it_stopped() {
        let bytes = b"*3\r\n:1\r\n*1\r\n$3\r\nabc\r\n:2\r\n+OK\r\n";
        let first = bytes.len() - b"+OK\r\n".len();
        let mut scanner = FrameScanner::default();
        for len in 0..first {
            assert_eq!(scanner.scan(&bytes[..len]), Ok(None), "{len}");
        }
        assert_eq!(scanner.at, first - b":2\r\n".len());
        assert_eq!(scanner.scan(bytes), Ok(Some(first)));
        assert_eq!(scanner.scan(&bytes[first..]), Ok(Some(5)));
    }
}
