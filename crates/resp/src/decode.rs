//! Splits the bytes that a client sends into commands.
//!
//! A command may arrive in any number of pieces, and the client is not trusted. [`CommandDecoder`] therefore keeps its
//! position between calls and enforces [`Limits`]. It returns arguments as ranges of the caller's buffer, so only
//! inline commands with quotes are copied. Most commands arrive whole, and take the fast path in [`split_whole`].

mod whole;

pub use whole::split_whole;

use core::ops::Range;

use memchr::{memchr, memchr2};

use crate::decimal::parse_i64;

/// Limits on what a client may send. A client that exceeds one gets Redis's error text and is disconnected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum length of a bulk string, in bytes (Redis: `proto-max-bulk-len`).
    pub bulk_bytes_max: usize,
    /// Maximum number of arguments of one command, including its name.
    pub args_max: usize,
    /// Maximum length of an inline command or a header line, in bytes without the line ending. Values below 3 act as 3.
    pub inline_bytes_max: usize,
    /// Maximum length of a whole command, in bytes. The argument that would exceed it fails with "invalid bulk length".
    pub command_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            bulk_bytes_max: 32 << 20,
            args_max: 1 << 20,
            inline_bytes_max: 64 << 10,
            command_bytes_max: 48 << 20,
        }
    }
}

/// Why a client's bytes are not a valid command. The message is what Redis sends after `-ERR Protocol error: `.
///
/// [`ReplyWriter::protocol_error`](crate::ReplyWriter::protocol_error) writes the whole reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// The N of `*N` is out of range or not a number, or an inline command has too many arguments.
    #[error("invalid multibulk length")]
    MultibulkLength,
    /// The N of `$N` is out of range or not a number, or the whole command is too long.
    #[error("invalid bulk length")]
    BulkLength,
    /// A bulk string does not start with `$`. Holds the byte that was found, as a Latin-1 character.
    #[error("expected '$', got '{0}'")]
    ExpectedBulk(char),
    /// An inline command longer than the limit.
    #[error("too big inline request")]
    InlineTooBig,
    /// A header line `*N` longer than the limit.
    #[error("too big mbulk count string")]
    MultibulkTooBig,
    /// A header line `$N` longer than the limit.
    #[error("too big bulk count string")]
    BulkTooBig,
    /// Unbalanced quotes in an inline command.
    #[error("unbalanced quotes in request")]
    UnbalancedQuotes,
}

/// Outcome of one [`CommandDecoder::decode`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// A whole command was decoded, and [`CommandDecoder::args`] has its arguments. After using them, drop `consumed`
    /// bytes from the buffer. A command without arguments (an empty line or `*0`) must be skipped without a reply.
    Complete {
        /// Length of the command in the buffer, in bytes.
        consumed: usize,
    },
    /// More bytes are needed. Call again after appending to the same buffer, and decoding resumes where it stopped.
    Incomplete,
}

/// The incremental command decoder of one connection. The caller owns the buffer, and the decoder keeps offsets into
/// it.
///
/// ```text
///         "*N"           "$L"
///  Start ------> Header -----> Body --+
///    |             ^   arguments left |
///    | other byte  +------------------+
///    v                                | the last argument
///  an inline command: one line        v
///    +----------------------------> Complete, then Start again
/// ```
///
/// The decoder accepts what Redis 7 accepts (checked against 7.0.15), and is equally lenient: any two bytes may end a
/// bulk string, and any byte may follow the CR of a header line. There are two differences. A NUL in a line is an
/// ordinary byte, whereas Redis waits forever. The limit on a line's length applies even if its end arrives in the same
/// read.
///
/// # Invariants
/// - Memory use is bounded by the bytes received, and never depends on a count or length that the client announced.
/// - `offset <= scanned`, and no line ending lies between them.
#[derive(Debug, Default)]
pub struct CommandDecoder {
    limits: Limits,
    args: Vec<Range<usize>>,
    /// The unescaped arguments of an inline command that contains quotes.
    scratch: Vec<u8>,
    /// Whether `args` are ranges of `scratch` instead of the buffer.
    is_in_scratch: bool,
    state: State,
    /// Start of the line or bulk string that is being read.
    offset: usize,
    /// Offset at which the search for the end of the current line resumes.
    scanned: usize,
}

#[derive(Debug, Clone, Copy, Default)]
enum State {
    /// At the first byte of a command, or in its first line.
    #[default]
    Start,
    /// In the header line `$L` of an argument. `left` arguments remain, including this one.
    Header { left: usize },
    /// In the `len` bytes of an argument. `left` arguments remain, including this one.
    Body { left: usize, len: usize },
}

/// Maximum capacity of `args` that is kept between commands, so that one huge command does not hold memory forever.
const ARGS_KEPT_MAX: usize = 1024;

/// Maximum capacity of `scratch` that is kept between commands, in bytes.
const SCRATCH_BYTES_KEPT_MAX: usize = 4096;

/// Longest header line whose end is found without a search, in bytes: the type byte and two digits.
const SHORT_HEADER_BYTES: usize = 3;

/// Length of the CR LF after a header line or a bulk string.
const LINE_END_BYTES: usize = 2;

impl CommandDecoder {
    /// Creates a decoder that enforces `limits`.
    pub fn new(mut limits: Limits) -> Self {
        limits.inline_bytes_max = limits.inline_bytes_max.max(SHORT_HEADER_BYTES);
        Self { limits, ..Self::default() }
    }

    /// Decodes the next command at the start of `buf`.
    ///
    /// After `Incomplete`, the next call must pass the same bytes with more appended.
    ///
    /// # Errors
    /// The bytes can never become a valid command. Send the error to the client and close the connection.
    #[inline]
    pub fn decode(&mut self, buf: &[u8]) -> Result<Status, ProtocolError> {
        if matches!(self.state, State::Start) {
            self.forget_last();
            // Try the fast path. It does not know this decoder's limits, so use its result only if none can be
            // exceeded. Otherwise the state machine decodes the command again and reports the exact error.
            let Limits { bulk_bytes_max, args_max, inline_bytes_max, command_bytes_max } = self.limits;
            if let Some(consumed) = split_whole(buf, 0, &mut self.args)
                && consumed <= bulk_bytes_max.min(command_bytes_max)
                && self.args.len() <= args_max
                && whole::HEADER_BYTES_MAX <= inline_bytes_max
            {
                self.reset();
                return Ok(Status::Complete { consumed });
            }
        }
        self.decode_in_steps(buf)
    }

    /// Discards the progress on an incomplete command, so that the next call decodes from the start of its buffer.
    #[inline]
    pub fn reset(&mut self) {
        self.go_to(0);
        self.state = State::Start;
    }

    /// The general path: runs the state machine until the command is complete or the buffer is exhausted.
    fn decode_in_steps(&mut self, buf: &[u8]) -> Result<Status, ProtocolError> {
        loop {
            match self.state {
                State::Start => {
                    // The fast path may have added arguments before its result was rejected.
                    self.args.clear();
                    match buf.first() {
                        None => return Ok(Status::Incomplete),
                        Some(b'*') => {}
                        Some(_) => return self.decode_inline(buf),
                    }
                    let Some(line) = self.header_line(buf, ProtocolError::MultibulkTooBig)? else {
                        return Ok(Status::Incomplete);
                    };
                    let count = parse_i64(&buf[1..line.end]).ok_or(ProtocolError::MultibulkLength)?;
                    // As in Redis, a negative count is an empty command and not an error.
                    let left = usize::try_from(count).unwrap_or(0);
                    if left > self.limits.args_max {
                        return Err(ProtocolError::MultibulkLength);
                    }
                    self.go_to(line.end + LINE_END_BYTES);
                    if left == 0 {
                        return Ok(self.complete());
                    }
                    self.state = State::Header { left };
                }
                State::Header { left } => {
                    let Some(line) = self.header_line(buf, ProtocolError::BulkTooBig)? else {
                        return Ok(Status::Incomplete);
                    };
                    let first = buf[line.start];
                    if first != b'$' {
                        return Err(ProtocolError::ExpectedBulk(char::from(first)));
                    }
                    let len = parse_i64(&buf[line.start + 1..line.end])
                        .and_then(|len| usize::try_from(len).ok())
                        .filter(|len| *len <= self.limits.bulk_bytes_max)
                        .ok_or(ProtocolError::BulkLength)?;
                    // Check the total length now, so that an oversized command fails before its body has been buffered.
                    let body = line.end + LINE_END_BYTES;
                    if body.saturating_add(len) > self.limits.command_bytes_max.saturating_sub(LINE_END_BYTES)
                    {
                        return Err(ProtocolError::BulkLength);
                    }
                    self.go_to(body);
                    self.state = State::Body { left, len };
                }
                State::Body { left, len } => {
                    let end = self.offset + len;
                    if buf.len() < end + LINE_END_BYTES {
                        return Ok(Status::Incomplete);
                    }
                    self.args.push(self.offset..end);
                    self.go_to(end + LINE_END_BYTES);
                    if left == 1 {
                        return Ok(self.complete());
                    }
                    self.state = State::Header { left: left - 1 };
                }
            }
        }
    }

    /// Returns the byte ranges of the last complete command's arguments, with its name first.
    ///
    /// They are ranges of the decoded buffer, except for an inline command with quotes, whose unescaped text the
    /// decoder holds. [`CommandDecoder::arg`] handles both cases.
    pub fn args(&self) -> &[Range<usize>] {
        &self.args
    }

    /// Like [`CommandDecoder::args`], without a copy.
    pub fn into_args(self) -> Vec<Range<usize>> {
        self.args
    }

    /// Returns argument `i` of the last complete command. `buf` must be the buffer that was decoded.
    ///
    /// # Panics
    /// If there is no argument `i`. It may also panic if `buf` is a different buffer.
    pub fn arg<'a>(&'a self, buf: &'a [u8], i: usize) -> &'a [u8] {
        &self.source(buf)[self.args[i].clone()]
    }

    /// Iterates over the arguments of the last complete command, with its name first. `buf` must be the buffer that was
    /// decoded.
    ///
    /// # Panics
    /// The iterator may panic if `buf` is a different buffer.
    pub fn iter<'a>(&'a self, buf: &'a [u8]) -> impl ExactSizeIterator<Item = &'a [u8]> {
        let source = self.source(buf);
        self.args.iter().map(move |range| &source[range.clone()])
    }

    /// Returns the bytes that the ranges of [`CommandDecoder::args`] refer to: the decoded buffer `buf`, or the
    /// unescaped text of an inline command with quotes.
    #[inline]
    pub fn source<'a>(&'a self, buf: &'a [u8]) -> &'a [u8] {
        if self.is_in_scratch { &self.scratch } else { buf }
    }

    /// Clears the previous command's arguments, and frees excess capacity.
    #[inline]
    fn forget_last(&mut self) {
        self.args.clear();
        self.args.shrink_to(ARGS_KEPT_MAX);
        self.scratch.clear();
        self.scratch.shrink_to(SCRATCH_BYTES_KEPT_MAX);
        self.is_in_scratch = false;
    }

    fn go_to(&mut self, offset: usize) {
        self.offset = offset;
        self.scanned = offset;
    }

    fn complete(&mut self) -> Status {
        let consumed = self.offset;
        self.reset();
        Status::Complete { consumed }
    }

    /// Returns the range of the header line at `offset`, without its line ending. Returns `None` until the line's CR
    /// and the byte after it have arrived.
    fn header_line(
        &mut self,
        buf: &[u8],
        too_big: ProtocolError,
    ) -> Result<Option<Range<usize>>, ProtocolError> {
        // Most headers have one or two digits, and checking those positions costs less than a search.
        let end = match buf.get(self.offset..self.offset + SHORT_HEADER_BYTES + 1) {
            Some([kind, digit, b'\r', _]) if ![kind, digit].contains(&&b'\r') => self.offset + 2,
            Some([kind, digit, second, b'\r']) if ![kind, digit, second].contains(&&b'\r') => {
                self.offset + SHORT_HEADER_BYTES
            }
            _ => match self.line_end(buf, b'\r', too_big)? {
                Some(end) => end,
                None => return Ok(None),
            },
        };
        // Resume at the CR and not after it, because the byte that follows may not have arrived yet.
        self.scanned = end;
        Ok((end + 1 < buf.len()).then_some(self.offset..end))
    }

    /// Returns the offset of the first `end_byte` in the line at `offset`, or `None` if it has not arrived yet. Fails
    /// with `too_big` if the line is longer than `inline_bytes_max`.
    fn line_end(
        &mut self,
        buf: &[u8],
        end_byte: u8,
        too_big: ProtocolError,
    ) -> Result<Option<usize>, ProtocolError> {
        // Search only up to the limit, so that the result does not depend on how the input was split into reads.
        let window_end =
            buf.len().min(self.offset.saturating_add(self.limits.inline_bytes_max).saturating_add(1));
        let unseen = buf.get(self.scanned..window_end).unwrap_or_default();
        if let Some(found) = memchr(end_byte, unseen) {
            return Ok(Some(self.scanned + found));
        }
        if window_end.saturating_sub(self.offset) > self.limits.inline_bytes_max {
            return Err(too_big);
        }
        self.scanned = self.scanned.max(window_end);
        Ok(None)
    }

    /// Decodes an inline command: one line of arguments separated by whitespace, as typed into telnet.
    fn decode_inline(&mut self, buf: &[u8]) -> Result<Status, ProtocolError> {
        let Some(end) = self.line_end(buf, b'\n', ProtocolError::InlineTooBig)? else {
            return Ok(Status::Incomplete);
        };
        let line = &buf[..end];
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        if memchr2(b'"', b'\'', line).is_some() {
            self.is_in_scratch = true;
            self.split_quoted(line).ok_or(ProtocolError::UnbalancedQuotes)?;
        } else {
            self.split_bare(line);
        }
        if self.args.len() > self.limits.args_max {
            return Err(ProtocolError::MultibulkLength);
        }
        self.go_to(end + 1);
        Ok(self.complete())
    }

    /// Splits a line without quotes into arguments, without copying them.
    fn split_bare(&mut self, line: &[u8]) {
        let mut i = skip_blanks(line, 0);
        while i < line.len() {
            let len = line[i..].iter().position(|b| ends_bare_word(*b)).unwrap_or(line.len() - i);
            self.args.push(i..i + len);
            i = skip_blanks(line, i + len);
        }
    }

    /// Splits a line and unescapes it into `scratch`, like Redis's `sdssplitargs`. Returns `None` if the quotes are
    /// unbalanced.
    fn split_quoted(&mut self, line: &[u8]) -> Option<()> {
        let mut i = skip_blanks(line, 0);
        while i < line.len() {
            let start = self.scratch.len();
            while let Some(&byte) = line.get(i) {
                if ends_bare_word(byte) {
                    break;
                }
                if byte != b'"' && byte != b'\'' {
                    self.scratch.push(byte);
                    i += 1;
                    continue;
                }
                i = match byte {
                    b'"' => self.unescape_double_quoted(line, i + 1)?,
                    _ => self.unescape_single_quoted(line, i + 1)?,
                };
                // A closing quote ends the argument, so only whitespace may follow it.
                if line.get(i).is_some_and(|b| !is_blank(*b)) {
                    return None;
                }
                break;
            }
            self.args.push(start..self.scratch.len());
            i = skip_blanks(line, i);
        }
        Some(())
    }

    /// Unescapes a double-quoted string that starts at `i`, after its opening quote, into `scratch`. Returns the index
    /// after the closing quote, or `None` if there is no closing quote.
    fn unescape_double_quoted(&mut self, line: &[u8], mut i: usize) -> Option<usize> {
        loop {
            match *line.get(i..)? {
                [b'\\', b'x', high, low, ..] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() => {
                    self.scratch.push(hex_value(high) << 4 | hex_value(low));
                    i += 4;
                }
                [b'\\', escaped, ..] => {
                    self.scratch.push(match escaped {
                        b'n' => b'\n',
                        b'r' => b'\r',
                        b't' => b'\t',
                        b'b' => 0x08,
                        b'a' => 0x07,
                        other => other,
                    });
                    i += 2;
                }
                [b'"', ..] => return Some(i + 1),
                [byte, ..] => {
                    self.scratch.push(byte);
                    i += 1;
                }
                [] => return None,
            }
        }
    }

    /// Like [`Self::unescape_double_quoted`], for a single-quoted string, in which `\'` is the only escape.
    fn unescape_single_quoted(&mut self, line: &[u8], mut i: usize) -> Option<usize> {
        loop {
            match *line.get(i..)? {
                [b'\\', b'\'', ..] => {
                    self.scratch.push(b'\'');
                    i += 2;
                }
                [b'\'', ..] => return Some(i + 1),
                [byte, ..] => {
                    self.scratch.push(byte);
                    i += 1;
                }
                [] => return None,
            }
        }
    }
}

/// Whether `byte` is whitespace according to C's `isspace`.
fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t'..=b'\r')
}

/// Whether `byte` ends an unquoted word. As in Redis, a vertical tab or form feed does not, although [`is_blank`]
/// accepts it.
fn ends_bare_word(byte: u8) -> bool {
    matches!(byte, b' ' | b'\n' | b'\r' | b'\t')
}

fn skip_blanks(line: &[u8], from: usize) -> usize {
    line[from..].iter().position(|b| !is_blank(*b)).map_or(line.len(), |blanks| from + blanks)
}

/// Returns the value of an ASCII hexadecimal digit.
fn hex_value(digit: u8) -> u8 {
    match digit {
        b'0'..=b'9' => digit - b'0',
        b'a'..=b'f' => digit - b'a' + 10,
        _ => digit.wrapping_sub(b'A').wrapping_add(10),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The commands that were decoded from some bytes, and the error that stopped decoding, if any.
    type Outcome = (Vec<Vec<Vec<u8>>>, Option<ProtocolError>);

    /// Feeds `bytes` in pieces of `piece` bytes, as a connection would.
    fn feed(limits: Limits, bytes: &[u8], piece: usize) -> Outcome {
        let mut decoder = CommandDecoder::new(limits);
        let (mut buf, mut commands) = (Vec::new(), Vec::new());
        for part in bytes.chunks(piece) {
            buf.extend_from_slice(part);
            loop {
                match decoder.decode(&buf) {
                    Ok(Status::Complete { consumed }) => {
                        if !decoder.args().is_empty() {
                            commands.push(decoder.iter(&buf).map(<[u8]>::to_vec).collect());
                        }
                        buf.drain(..consumed);
                    }
                    Ok(Status::Incomplete) => break,
                    Err(error) => return (commands, Some(error)),
                }
            }
        }
        (commands, None)
    }

    /// Decodes `bytes`, and asserts that the outcome is the same for several piece sizes.
    fn outcome(limits: Limits, bytes: &[u8]) -> Outcome {
        let whole = feed(limits, bytes, bytes.len().max(1));
        for piece in [1, 2, 3, 7] {
            assert_eq!(feed(limits, bytes, piece), whole, "in pieces of {piece}");
        }
        whole
    }

    fn args(bytes: &[u8]) -> Vec<Vec<u8>> {
        let (mut commands, error) = outcome(Limits::default(), bytes);
        assert_eq!((commands.len(), error), (1, None), "{}", bytes.escape_ascii());
        commands.remove(0)
    }

    fn error(bytes: &[u8]) -> String {
        match outcome(Limits::default(), bytes) {
            (commands, Some(error)) if commands.is_empty() => error.to_string(),
            other => panic!("{}: {other:?}", bytes.escape_ascii()),
        }
    }

    #[test]
    fn takes_arrays_as_redis_does() {
        let ping: &[&[u8]] = &[b"PING"];
        for bytes in [
            &b"*1\r\n$4\r\nPING\r\n"[..],
            b"*0\r\n*1\r\n$4\r\nPING\r\n",
            b"*-1\r\n*-5\r\n*1\r\n$4\r\nPING\r\n",
            b"*1\rx$4\rxPINGxx",
        ] {
            assert_eq!(args(bytes), ping, "{}", bytes.escape_ascii());
        }
        assert_eq!(args(b"*2\r\n$0\r\n\r\n$3\r\n\r\n\0\r\n"), [&b""[..], b"\r\n\0"]);
    }

    #[test]
    fn leaves_the_arguments_where_they_are() {
        let buf = b"*2\r\n$4\r\nECHO\r\n$2\r\nhi\r\n+";
        let mut decoder = CommandDecoder::default();
        assert_eq!(decoder.decode(buf), Ok(Status::Complete { consumed: buf.len() - 1 }));
        assert_eq!(decoder.args(), [8..12, 18..20]);
        assert_eq!(decoder.arg(buf, 1), b"hi");
    }

    /// The expected errors are the replies of redis-server 7.0.15.
    #[test]
    fn refuses_arrays_with_the_words_of_redis() {
        for (bytes, text) in [
            (&b"*a\r\n"[..], "invalid multibulk length"),
            (b"*\r\n", "invalid multibulk length"),
            (b"*+1\r\n", "invalid multibulk length"),
            (b"* 1\r\n", "invalid multibulk length"),
            (b"*01\r\n", "invalid multibulk length"),
            (b"*-0\r\n", "invalid multibulk length"),
            (b"*1\n$4\r\nPING\r\n", "invalid multibulk length"),
            (b"*2147483648\r\n", "invalid multibulk length"),
            (b"*99999999999999999999\r\n", "invalid multibulk length"),
            (b"*1\r\n+PING\r\n", "expected '$', got '+'"),
            (b"*1\r\nx\r\n", "expected '$', got 'x'"),
            (b"*1\r\n$-1\r\n", "invalid bulk length"),
            (b"*1\r\n$-0\r\n", "invalid bulk length"),
            (b"*1\r\n$04\r\nPING\r\n", "invalid bulk length"),
            (b"*1\r\n$a\r\n", "invalid bulk length"),
            (b"*1\r\n$\r\n", "invalid bulk length"),
            (b"*1\r\n$536870913\r\n", "invalid bulk length"),
        ] {
            assert_eq!(error(bytes), text, "{}", bytes.escape_ascii());
        }
        // Like Redis, the decoder checks a header line only once the line is complete.
        assert_eq!(outcome(Limits::default(), b"*1\r\nxxxx"), (vec![], None));
    }

    #[test]
    fn an_empty_header_line_is_refused_as_soon_as_it_is_there() {
        let error = ProtocolError::ExpectedBulk('\r');
        for line in ["\r\n", "\r:\n\r", "\r:\r\n", "\r12\r"] {
            let bytes = format!("*1\r\n{line}");
            assert_eq!(
                outcome(Limits::default(), bytes.as_bytes()),
                (vec![], Some(error.clone())),
                "{line:?}"
            );
        }
    }

    /// The expected arguments are those that redis-server 7.0.15 parsed from these lines.
    #[test]
    fn splits_inline_commands_as_redis_does() {
        for (line, expected) in [
            (&b"PING\n"[..], &[&b"PING"[..]][..]),
            (b"PING\r\n", &[b"PING"]),
            (b"\r\n\n  \r\nPING\r\n", &[b"PING"]),
            (b"\x0bPING a\r\r\n", &[b"PING", b"a"]),
            (b"PING\ta\x0bb\r\n", &[b"PING", b"a\x0bb"]),
            (b"PING\x0ca\r\n", &[b"PING\x0ca"]),
            (b"PING a\rb\r\n", &[b"PING", b"a", b"b"]),
            (b"PING a\0b\r\n", &[b"PING", b"a\0b"]),
            (b"PING \"a b\" c\r\n", &[b"PING", b"a b", b"c"]),
            (b"PING a\"b c\"\r\n", &[b"PING", b"ab c"]),
            (b"PING \"\" ''\r\n", &[b"PING", b"", b""]),
            (b"PING \"a\"\x0bb\r\n", &[b"PING", b"a", b"b"]),
            (b"PING \"\\x41\\n\\r\\t\\b\\a\\\\\\\"\\q\"\r\n", &[b"PING", b"A\n\r\t\x08\x07\\\"q"]),
            (b"PING \"\\xfF\\x4\\xZZ\"\r\n", &[b"PING", b"\xffx4xZZ"]),
            (b"PING 'it\\'s \\n'\r\n", &[b"PING", b"it's \\n"]),
            (b"\"\" a\r\n", &[b"", b"a"]),
        ] {
            assert_eq!(args(line), expected, "{}", line.escape_ascii());
        }
        for line in [
            &b"PING \"a\r\n"[..],
            b"PING 'a\r\n",
            b"PING \"a\"b\r\n",
            b"PING 'a'b\r\n",
            b"PING \"\"a\r\n",
            b"PING \"a\\\"\r\n",
            b"PING 'a\\\r\n",
            b"PING \"a\nb\"\r\n",
        ] {
            assert_eq!(error(line), "unbalanced quotes in request", "{}", line.escape_ascii());
        }
    }

    #[test]
    fn bounds_lines_at_the_byte_where_redis_does() {
        let limits = Limits::default();
        let at_limit = |start: &str, fill: &str| {
            [start.as_bytes(), &fill.as_bytes().repeat(limits.inline_bytes_max - 1)].concat()
        };
        for (before, start, fill, expected) in [
            ("", "a", "a", ProtocolError::InlineTooBig),
            ("", "*", "1", ProtocolError::MultibulkTooBig),
            ("*1\r\n", "$", "1", ProtocolError::BulkTooBig),
            ("*1\r\n", "x", "x", ProtocolError::BulkTooBig),
        ] {
            let mut bytes = [before.as_bytes(), &at_limit(start, fill)].concat();
            assert_eq!(feed(limits, &bytes, 1000), (vec![], None));
            bytes.push(b'1');
            assert_eq!(feed(limits, &bytes, 1000), (vec![], Some(expected.clone())));
            // The error is the same if the line ending arrives in the same read.
            bytes.extend_from_slice(b"\r\n");
            assert_eq!(feed(limits, &bytes, bytes.len()), (vec![], Some(expected)));
        }
        let mut longest = at_limit("a", "a");
        longest.push(b'\n');
        assert_eq!(feed(limits, &longest, 1000).0.len(), 1);
    }

    #[test]
    fn bounds_counts_and_bytes() {
        let limits = Limits { bulk_bytes_max: 8, args_max: 3, inline_bytes_max: 32, command_bytes_max: 40 };
        let fits = b"*3\r\n$8\r\n12345678\r\n$8\r\n12345678\r\n$0\r\n\r\n";
        assert_eq!(fits.len(), 38);
        assert_eq!(outcome(limits, fits).1, None);
        assert_eq!(outcome(limits, b"*3\r\n$8\r\n12345678\r\n$8\r\n12345678\r\n$2\r\nab\r\n").1, None);
        for (bytes, expected) in [
            (&b"*4\r\n"[..], ProtocolError::MultibulkLength),
            (b"a b c d\r\n", ProtocolError::MultibulkLength),
            (b"*1\r\n$9\r\n", ProtocolError::BulkLength),
            (b"*3\r\n$8\r\n12345678\r\n$8\r\n12345678\r\n$3\r\n", ProtocolError::BulkLength),
        ] {
            assert_eq!(outcome(limits, bytes).1, Some(expected), "{}", bytes.escape_ascii());
        }
    }

    #[test]
    fn memory_follows_the_bytes_received_not_the_counts_announced() {
        let mut decoder = CommandDecoder::default();
        let announced = b"*1048576\r\n$33554432\r\n";
        assert_eq!(decoder.decode(announced), Ok(Status::Incomplete));
        assert_eq!((decoder.args.capacity(), decoder.scratch.capacity()), (0, 0));

        let many = [&b"*100000\r\n"[..], &b"$0\r\n\r\n".repeat(100_000)].concat();
        let mut decoder = CommandDecoder::default();
        assert_eq!(decoder.decode(&many), Ok(Status::Complete { consumed: many.len() }));
        assert!(decoder.args.capacity() >= 100_000);
        assert_eq!(decoder.decode(b""), Ok(Status::Incomplete));
        assert!(decoder.args.capacity() <= ARGS_KEPT_MAX);
    }

    #[test]
    fn looks_at_no_byte_of_a_line_twice() {
        let mut decoder = CommandDecoder::default();
        let line = b"*1\r\n$1111";
        assert_eq!(decoder.decode(line), Ok(Status::Incomplete));
        assert_eq!((decoder.offset, decoder.scanned), (4, line.len()));
    }
}
