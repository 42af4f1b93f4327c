//! Writes replies in RESP2 or RESP3, and commands as a client sends them.

use core::fmt::{self, Write as _};

use crate::{ProtocolError, decimal::parse_i64};

/// Protocol version of a connection (`HELLO 2` or `HELLO 3`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, PartialOrd, Ord)]
pub enum Protocol {
    /// RESP2, the default of every new connection.
    #[default]
    Resp2,
    /// RESP3.
    Resp3,
}

/// Appends replies to a buffer, in one protocol version.
///
/// After a header method (`array`, `map`, `set`, `push`), the caller writes the announced number of elements. Types
/// that RESP2 lacks are written as Redis 7 writes them to a RESP2 client.
#[derive(Debug)]
pub struct ReplyWriter<'a> {
    out: &'a mut Vec<u8>,
    protocol: Protocol,
}

impl<'a> ReplyWriter<'a> {
    /// Creates a writer that appends to `out`.
    pub fn new(out: &'a mut Vec<u8>, protocol: Protocol) -> Self {
        Self { out, protocol }
    }

    /// Returns the underlying buffer, for callers that encode RESP themselves.
    #[inline]
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        self.out
    }

    /// Returns a shorter-lived writer to the same buffer, for callers that take a writer by value.
    #[inline]
    pub fn reborrow(&mut self) -> ReplyWriter<'_> {
        ReplyWriter { out: self.out, protocol: self.protocol }
    }

    /// Returns the protocol version that this writer uses.
    pub fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// Returns the number of bytes in the buffer, including those from before this writer was created.
    pub fn len(&self) -> usize {
        self.out.len()
    }

    /// Whether the buffer is empty.
    pub fn is_empty(&self) -> bool {
        self.out.is_empty()
    }

    /// Reserves capacity for `bytes` more bytes.
    pub fn reserve(&mut self, bytes: usize) {
        self.out.reserve(bytes);
    }

    /// Discards everything after the first `len` bytes of the buffer.
    pub fn truncate(&mut self, len: usize) {
        self.out.truncate(len);
    }

    /// Removes everything after the first `len` bytes of the buffer, and returns it.
    pub fn split_off(&mut self, len: usize) -> Vec<u8> {
        self.out.split_off(len)
    }

    /// Moves the bytes from offset `tail` to the end of the buffer in front of the bytes at offset `start`.
    ///
    /// This lets a caller write a header after its elements, when their number is not known in advance. The cost is
    /// linear in the bytes after `start`.
    pub fn put_before(&mut self, start: usize, tail: usize) {
        let len = self.out.len() - tail;
        self.out[start..].rotate_right(len);
    }

    /// Appends bytes that are already encoded as RESP.
    #[inline]
    pub fn raw(&mut self, bytes: &[u8]) {
        self.out.extend_from_slice(bytes);
    }

    /// Writes `+OK`.
    #[inline]
    pub fn ok(&mut self) {
        self.raw(b"+OK\r\n");
    }

    /// Writes a simple string. CR and LF become spaces.
    pub fn simple(&mut self, text: &str) {
        self.one_line(b'+', text.as_bytes());
    }

    /// Writes an error. `text` includes the error code, as in `ERR syntax error`. CR and LF become spaces.
    pub fn error(&mut self, text: &str) {
        self.one_line(b'-', text.as_bytes());
    }

    /// Writes a simple string that need not be UTF-8. CR and LF become spaces.
    pub fn simple_bytes(&mut self, text: &[u8]) {
        self.one_line(b'+', text);
    }

    /// Writes an error, including its code, that need not be UTF-8. CR and LF become spaces.
    pub fn error_bytes(&mut self, text: &[u8]) {
        self.one_line(b'-', text);
    }

    /// Writes Redis's reply to a malformed command. The caller must close the connection after sending it.
    pub fn protocol_error(&mut self, error: &ProtocolError) {
        match error {
            // Echo the raw byte, as Redis does. Formatting it as a `char` could produce two bytes of UTF-8.
            ProtocolError::ExpectedBulk(got) => {
                let got = u8::try_from(u32::from(*got)).unwrap_or(b'?');
                self.one_line(b'-', &[b"ERR Protocol error: expected '$', got '", &[got][..], b"'"].concat());
            }
            ProtocolError::MultibulkLength
            | ProtocolError::BulkLength
            | ProtocolError::InlineTooBig
            | ProtocolError::MultibulkTooBig
            | ProtocolError::BulkTooBig
            | ProtocolError::UnbalancedQuotes => self.error(&format!("ERR Protocol error: {error}")),
        }
    }

    /// Writes an integer.
    #[inline]
    pub fn integer(&mut self, n: i64) {
        if n < 0 {
            self.raw(b":-");
            self.decimal(n.unsigned_abs());
        } else {
            self.header(b':', n.unsigned_abs());
        }
    }

    /// Writes a bulk string.
    #[inline]
    pub fn bulk(&mut self, bytes: &[u8]) {
        // Reserve once for everything. The 5 bytes are the `$` and two line endings.
        self.out.reserve(bytes.len() + DECIMAL_BYTES_MAX + 5);
        self.header(b'$', bytes.len() as u64);
        self.raw(bytes);
        self.raw(b"\r\n");
    }

    /// Writes only the header of a bulk string of `len` bytes. The caller must send the bytes and a CR LF after it.
    pub fn bulk_head(&mut self, len: usize) {
        self.header(b'$', len as u64);
    }

    /// Writes the null that stands for a missing value: `$-1` (RESP2) or `_` (RESP3).
    #[inline]
    pub fn null(&mut self) {
        match self.protocol {
            Protocol::Resp2 => self.raw(b"$-1\r\n"),
            Protocol::Resp3 => self.raw(b"_\r\n"),
        }
    }

    /// Writes the null that stands for a missing array: `*-1` (RESP2) or `_` (RESP3).
    pub fn null_array(&mut self) {
        match self.protocol {
            Protocol::Resp2 => self.raw(b"*-1\r\n"),
            Protocol::Resp3 => self.raw(b"_\r\n"),
        }
    }

    /// Writes the header of an array of `len` elements, which the caller writes next.
    #[inline]
    pub fn array(&mut self, len: usize) {
        self.header(b'*', len as u64);
    }

    /// Writes an empty array.
    pub fn empty_array(&mut self) {
        self.raw(b"*0\r\n");
    }

    /// Writes the header of a map of `pairs` keys and values (RESP2: an array of twice as many elements).
    pub fn map(&mut self, pairs: usize) {
        match self.protocol {
            Protocol::Resp2 => self.array(pairs * 2),
            Protocol::Resp3 => self.header(b'%', pairs as u64),
        }
    }

    /// Writes the header of a set of `len` elements (RESP2: an array).
    pub fn set(&mut self, len: usize) {
        match self.protocol {
            Protocol::Resp2 => self.array(len),
            Protocol::Resp3 => self.header(b'~', len as u64),
        }
    }

    /// Writes the header of a push message of `len` elements, of which the first names its kind (RESP2: an array).
    pub fn push(&mut self, len: usize) {
        match self.protocol {
            Protocol::Resp2 => self.array(len),
            Protocol::Resp3 => self.header(b'>', len as u64),
        }
    }

    /// Writes a floating-point number, formatted by [`DoubleText`] (RESP2: a bulk string).
    pub fn double(&mut self, n: f64) {
        let text = DoubleText::new(n);
        match self.protocol {
            Protocol::Resp2 => self.bulk(text.as_bytes()),
            Protocol::Resp3 => self.line(b',', text.as_bytes()),
        }
    }

    /// Writes a boolean (RESP2: the integer 1 or 0).
    pub fn boolean(&mut self, is_true: bool) {
        self.raw(match (self.protocol, is_true) {
            (Protocol::Resp2, true) => b":1\r\n",
            (Protocol::Resp2, false) => b":0\r\n",
            (Protocol::Resp3, true) => b"#t\r\n",
            (Protocol::Resp3, false) => b"#f\r\n",
        });
    }

    /// Writes a verbatim string with its format, such as `txt` or `mkd` (RESP2: a bulk string of the text alone).
    pub fn verbatim(&mut self, format: &[u8; 3], text: &[u8]) {
        match self.protocol {
            Protocol::Resp2 => self.bulk(text),
            Protocol::Resp3 => {
                self.header(b'=', (format.len() + 1 + text.len()) as u64);
                self.raw(format);
                self.out.push(b':');
                self.raw(text);
                self.raw(b"\r\n");
            }
        }
    }

    /// Writes an integer of any size, given as decimal digits with an optional sign (RESP2: a bulk string).
    pub fn big_number(&mut self, digits: &str) {
        match self.protocol {
            Protocol::Resp2 => self.bulk(digits.as_bytes()),
            Protocol::Resp3 => self.line(b'(', digits.as_bytes()),
        }
    }

    /// Writes a type byte and a line of untrusted text. CR and LF become spaces, so the text cannot end the reply
    /// early.
    fn one_line(&mut self, kind: u8, text: &[u8]) {
        self.out.push(kind);
        self.out.extend(text.iter().map(|&b| if b == b'\r' || b == b'\n' { b' ' } else { b }));
        self.raw(b"\r\n");
    }

    fn line(&mut self, kind: u8, text: &[u8]) {
        self.out.push(kind);
        self.raw(text);
        self.raw(b"\r\n");
    }

    #[inline]
    fn header(&mut self, kind: u8, n: u64) {
        // Most lengths and counters have one or two digits, and are written with one copy of constant size.
        if n < 10 {
            self.raw(&[kind, b'0' + n as u8, b'\r', b'\n']);
        } else if n < 100 {
            self.raw(&[kind, b'0' + n as u8 / 10, b'0' + n as u8 % 10, b'\r', b'\n']);
        } else {
            self.out.push(kind);
            self.decimal(n);
        }
    }

    /// Writes `n` in decimal and a CR LF with one copy. It avoids `core::fmt`, because it is on the hot path of
    /// replies.
    #[inline]
    fn decimal(&mut self, mut n: u64) {
        let mut text = [0; DECIMAL_BYTES_MAX + 2];
        text[DECIMAL_BYTES_MAX..].copy_from_slice(b"\r\n");
        let mut start = DECIMAL_BYTES_MAX;
        loop {
            start -= 1;
            text[start] = b'0' + (n % 10) as u8;
            n /= 10;
            if n == 0 {
                break;
            }
        }
        self.raw(&text[start..]);
    }
}

/// Number of digits in the largest `u64`.
const DECIMAL_BYTES_MAX: usize = 20;

/// A floating-point number formatted as Redis 7.2 formats it, without allocating.
///
/// Integers up to 2^62 are written with all their digits. Other numbers get the fewest digits that parse back to the
/// same value, with an exponent in place of a long run of zeros.
#[derive(Debug, Clone, Copy, Default)]
pub struct DoubleText {
    bytes: [u8; DOUBLE_BYTES_MAX],
    len: usize,
}

/// Buffer size for a formatted number. The longest forms are 17 digits with 7 zeros, and a sign, 17 digits, a point and
/// an exponent.
const DOUBLE_BYTES_MAX: usize = 32;

/// Largest magnitude at which an integer is still written with all its digits.
const WHOLE_MAX: f64 = (1_u64 << 62) as f64;

impl DoubleText {
    /// Formats `n`.
    pub fn new(n: f64) -> Self {
        let mut text = Self::default();
        text.write(n).expect("there is room for every number");
        text
    }

    /// Returns the formatted number as ASCII.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }

    fn write(&mut self, n: f64) -> fmt::Result {
        if n.is_nan() {
            return self.write_str("nan");
        }
        if n.is_infinite() {
            return self.write_str(if n > 0.0 { "inf" } else { "-inf" });
        }
        let whole = n as i64;
        // Compare the bits, so that -0.0 does not count as the integer 0 and keeps its sign.
        if n.abs() <= WHOLE_MAX && (whole as f64).to_bits() == n.to_bits() {
            return write!(self, "{whole}");
        }
        // The number of the shortest digits and their exponent select the notation. From 0.001 up to where all numbers are
        // integers, it is always the plain one.
        if (1e-3..1e15).contains(&n.abs()) {
            return write!(self, "{n}");
        }
        write!(self, "{n:e}")?;
        let mark = self.as_bytes().iter().rposition(|byte| *byte == b'e').unwrap_or(self.len);
        let (digits, exponent) = self.as_bytes().split_at(mark);
        let len = digits.iter().filter(|byte| byte.is_ascii_digit()).count() as i64;
        let exponent = parse_i64(exponent.get(1..).unwrap_or_default()).unwrap_or(0);
        // The number of zeros after the digits. If negative, it is minus the number of digits after the decimal point.
        let zeroes = exponent + 1 - len;
        let is_plain = if zeroes < 0 { -7 < zeroes || exponent.abs() < 4 } else { exponent < len + 7 };
        if is_plain {
            self.len = 0;
            return write!(self, "{n}");
        }
        // Redis writes a positive exponent with a plus sign, and Rust does not.
        if 0 < exponent {
            self.len = mark;
            return write!(self, "e+{exponent}");
        }
        Ok(())
    }
}

impl fmt::Write for DoubleText {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let end = self.len + text.len();
        self.bytes.get_mut(self.len..end).ok_or(fmt::Error)?.copy_from_slice(text.as_bytes());
        self.len = end;
        Ok(())
    }
}

/// Appends a command as clients send it: an array of bulk strings.
pub fn write_command(args: &[impl AsRef<[u8]>], out: &mut Vec<u8>) {
    let mut writer = ReplyWriter::new(out, Protocol::Resp2);
    writer.array(args.len());
    for arg in args {
        writer.bulk(arg.as_ref());
    }
}

/// Encodes an error reply, which is the same in both protocols. `text` includes its code, and CR and LF become spaces.
pub fn error_reply(text: impl AsRef<[u8]>) -> Vec<u8> {
    let mut reply = Vec::new();
    ReplyWriter::new(&mut reply, Protocol::Resp2).error_bytes(text.as_ref());
    reply
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(protocol: Protocol, write: impl FnOnce(&mut ReplyWriter<'_>)) -> String {
        let mut out = Vec::new();
        write(&mut ReplyWriter::new(&mut out, protocol));
        String::from_utf8(out).unwrap()
    }

    /// Returns what `write` produces in RESP2 and in RESP3.
    fn both(write: impl Fn(&mut ReplyWriter<'_>)) -> [String; 2] {
        [written(Protocol::Resp2, &write), written(Protocol::Resp3, &write)]
    }

    #[test]
    fn integers_of_every_length_are_written_as_the_formatter_would() {
        let mut samples = vec![0, 1, -1, i64::MAX, i64::MIN];
        samples.extend((0..19).flat_map(|e| [10_i64.pow(e), 10_i64.pow(e) - 1, -10_i64.pow(e)]));
        for n in samples {
            assert_eq!(written(Protocol::Resp2, |w| w.integer(n)), format!(":{n}\r\n"));
        }
    }

    #[test]
    fn each_type_has_its_form_in_both_protocols() {
        assert_eq!(both(|w| w.ok()), ["+OK\r\n", "+OK\r\n"]);
        assert_eq!(both(|w| w.null()), ["$-1\r\n", "_\r\n"]);
        assert_eq!(both(|w| w.null_array()), ["*-1\r\n", "_\r\n"]);
        assert_eq!(both(|w| w.empty_array()), ["*0\r\n", "*0\r\n"]);
        assert_eq!(both(|w| w.array(12)), ["*12\r\n", "*12\r\n"]);
        assert_eq!(both(|w| w.map(2)), ["*4\r\n", "%2\r\n"]);
        assert_eq!(both(|w| w.set(2)), ["*2\r\n", "~2\r\n"]);
        assert_eq!(both(|w| w.push(3)), ["*3\r\n", ">3\r\n"]);
        assert_eq!(both(|w| w.bulk(b"")), ["$0\r\n\r\n", "$0\r\n\r\n"]);
        assert_eq!(both(|w| w.bulk(b"a\r\nb")), ["$4\r\na\r\nb\r\n", "$4\r\na\r\nb\r\n"]);
        assert_eq!(both(|w| w.boolean(true)), [":1\r\n", "#t\r\n"]);
        assert_eq!(both(|w| w.boolean(false)), [":0\r\n", "#f\r\n"]);
        assert_eq!(both(|w| w.double(1.5)), ["$3\r\n1.5\r\n", ",1.5\r\n"]);
        assert_eq!(both(|w| w.verbatim(b"txt", b"hi")), ["$2\r\nhi\r\n", "=6\r\ntxt:hi\r\n"]);
        assert_eq!(both(|w| w.big_number("-12")), ["$3\r\n-12\r\n", "(-12\r\n"]);
    }

    #[test]
    fn a_header_may_come_last() {
        let text = written(Protocol::Resp3, |w| {
            w.ok();
            let start = w.len();
            (1..4).for_each(|n| w.integer(n));
            let tail = w.len();
            w.set(3);
            w.put_before(start, tail);
            let end = w.len();
            w.bulk(b"too much");
            w.truncate(end);
        });
        assert_eq!(text, "+OK\r\n~3\r\n:1\r\n:2\r\n:3\r\n");
    }

    #[test]
    fn simple_strings_and_errors_stay_one_line() {
        assert_eq!(both(|w| w.simple("a\r\nb")), ["+a  b\r\n", "+a  b\r\n"]);
        assert_eq!(both(|w| w.error("ERR a\r\nb")), ["-ERR a  b\r\n", "-ERR a  b\r\n"]);
    }

    #[test]
    fn an_unexpected_byte_is_shown_as_it_came() {
        let mut out = Vec::new();
        ReplyWriter::new(&mut out, Protocol::Resp2).protocol_error(&ProtocolError::ExpectedBulk('\u{ff}'));
        assert_eq!(out, b"-ERR Protocol error: expected '$', got '\xff'\r\n");
    }

    #[test]
    fn doubles_are_written_as_redis_7_2_does() {
        let double_text = |n: f64| String::from_utf8(DoubleText::new(n).as_bytes().to_vec()).unwrap();
        for (n, text) in [
            (0.0, "0"),
            (-0.0, "-0"),
            (-3.0, "-3"),
            (0.1, "0.1"),
            (-0.5, "-0.5"),
            (1e17, "100000000000000000"),
            (1_234_567_890_123_456_789.0, "1234567890123456768"),
            (4_611_686_018_427_387_904.0, "4611686018427387904"),
            (9_223_372_036_854_775_807.0, "9223372036854776000"),
            (1e19, "1e+19"),
            (1e20, "1e+20"),
            (123.456e20, "1.23456e+22"),
            (12_345_678_901_234_567_890.0, "12345678901234567000"),
            (1.2e-5, "0.000012"),
            (1e-6, "0.000001"),
            (1.2e-6, "1.2e-6"),
            (0.000_123_45, "1.2345e-4"),
            (1e-7, "1e-7"),
            (1.5e-7, "1.5e-7"),
            (123_456.000_001, "123456.000001"),
            (f64::MAX, "1.7976931348623157e+308"),
            (5e-324, "5e-324"),
            (f64::INFINITY, "inf"),
            (f64::NEG_INFINITY, "-inf"),
            (f64::NAN, "nan"),
        ] {
            assert_eq!(double_text(n), text);
        }
        for n in [f64::MAX, f64::MIN_POSITIVE, f64::EPSILON, 1.0 / 3.0, 123_456_789.125] {
            assert_eq!(double_text(n).parse::<f64>().unwrap(), n);
        }
    }
}
