//! Parses JSON text (RFC 8259) into a document. The builder's open containers are the parser's stack.

use crate::{
    budget::{Budget, PARSED_BYTES_PER_STEP, PIECE_BYTES},
    builder::{Builder, Document},
    error::Error,
    number::{self, DOUBLE_STEPS, Number},
    string,
};

/// Parses one JSON text.
pub async fn parse(text: &[u8], budget: &mut Budget<'_>) -> Result<Document, Error> {
    let mut builder = Builder::for_about(text.len());
    parse_into(&mut builder, text, budget).await?;
    builder.finish()
}

/// Parses several JSON texts as the elements of one array.
pub async fn parse_elements(texts: &[&[u8]], budget: &mut Budget<'_>) -> Result<Document, Error> {
    let mut builder = Builder::default();
    builder.begin_array()?;
    for text in texts {
        parse_into(&mut builder, text, budget).await?;
    }
    builder.end_distinct()?;
    builder.finish()
}

/// An upper bound of the stored size of `text`, in one quick pass.
pub fn stored_len_max(text: &[u8]) -> usize {
    // A container gets a header, `1e15` is printed in full, and `-0` as `-0.0`. No branches, so that this is vectorised.
    let added = |(&byte, &next): (&u8, &u8)| {
        7 * u32::from(byte | 0x20 == b'{')
            + 16 * u32::from(byte.is_ascii_digit() & (next | 0x20 == b'e'))
            + 2 * u32::from(byte == b'-')
    };
    let added = text.iter().zip(text.get(1..).unwrap_or_default()).map(added).fold(0, u32::wrapping_add);
    // Long strings get a header too, and very long integers an exponent.
    text.len() + text.len() / 8 + added as usize + 1
}

pub(crate) fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r')
}

async fn parse_into(builder: &mut Builder, text: &[u8], budget: &mut Budget<'_>) -> Result<(), Error> {
    string::count_chars(text, budget).await?;
    let mut parser =
        Parser { text, offset: 0, state: State::Value, base_depth: builder.depth(), builder, steps: 0 };
    while parser.offset < text.len() {
        let start = parser.offset;
        let is_object_complete = parser.advance()?;
        budget
            .spend(core::mem::take(&mut parser.steps) + (parser.offset - start) / PARSED_BYTES_PER_STEP)
            .await?;
        if is_object_complete {
            parser.builder.end(budget).await?;
        }
    }
    match parser.state {
        State::Separator if parser.is_at_root() => Ok(()),
        _ => Err(parser.expected("more text")),
    }
}

struct Parser<'a> {
    text: &'a [u8],
    offset: usize,
    state: State,
    builder: &'a mut Builder,
    /// The builder's depth outside the text.
    base_depth: usize,
    /// Steps that are not counted yet.
    steps: usize,
}

/// What the parser expects next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// A value, or a name.
    Value,
    /// A value, a name, or the end of an empty container.
    FirstValue,
    /// A colon, a comma, or the end of a container or of the text.
    Separator,
    /// More of the string that begins at `start` in the builder.
    String { start: usize },
}

impl Parser<'_> {
    /// Parses a piece of the text. Returns `true` at a closing brace: ending an object may take long.
    fn advance(&mut self) -> Result<bool, Error> {
        let piece = &self.text[..self.text.len().min(self.offset + PIECE_BYTES)];
        while let Some(&byte) = piece.get(self.offset) {
            match self.state {
                State::String { start } => self.continue_string(start)?,
                _ if is_blank(byte) => self.offset += 1,
                State::Value | State::FirstValue if !matches!(byte, b']' | b'}') => self.value(byte)?,
                State::Value => return Err(self.expected("a value")),
                State::FirstValue | State::Separator => {
                    self.check_separator(byte)?;
                    self.offset += 1;
                    if matches!(byte, b']' | b'}') {
                        self.state = State::Separator;
                        if byte == b'}' {
                            return Ok(true);
                        }
                        self.builder.end_distinct()?;
                    } else {
                        self.state = State::Value;
                    }
                }
            }
        }
        Ok(false)
    }

    fn check_separator(&self, byte: u8) -> Result<(), Error> {
        let (is_valid, expected) = if self.is_at_root() {
            (false, "the end")
        } else if !self.builder.is_in_object() {
            (matches!(byte, b',' | b']'), "',' or ']'")
        } else if self.builder.expects_name() {
            (matches!(byte, b',' | b'}'), "',' or '}'")
        } else {
            (byte == b':', "':'")
        };
        if is_valid { Ok(()) } else { Err(self.expected(expected)) }
    }

    #[inline(always)]
    fn value(&mut self, first: u8) -> Result<(), Error> {
        let rest = &self.text[self.offset..];
        self.state = State::Separator;
        self.steps += 1;
        let len = match first {
            b'"' => {
                let end = 1 + string::plain_len(&rest[1..]);
                if rest.get(end) != Some(&b'"') {
                    self.state = State::String { start: self.builder.begin_string() };
                    self.offset += end;
                    return self.builder.extend(&rest[1..end]);
                }
                end + 1
            }
            _ if self.builder.expects_name() => return Err(self.expected("a name in double quotes")),
            b'[' | b'{' => {
                self.state = State::FirstValue;
                self.offset += 1;
                return if first == b'[' { self.builder.begin_array() } else { self.builder.begin_object() };
            }
            b'n' | b't' if rest.starts_with(b"null") || rest.starts_with(b"true") => 4,
            b'f' if rest.starts_with(b"false") => 5,
            _ => {
                let found = number::scan(rest).ok_or_else(|| self.expected("a value"))?;
                if !found.is_as_printed {
                    let number = Number::parse(found.text).ok_or_else(|| self.expected("a finite number"))?;
                    self.steps += DOUBLE_STEPS;
                    self.offset += found.text.len();
                    return self.builder.number(number);
                }
                found.text.len()
            }
        };
        self.offset += len;
        self.builder.text(&rest[..len])
    }

    /// Parses the next part of a string that is long or has escapes.
    fn continue_string(&mut self, start: usize) -> Result<(), Error> {
        let rest = &self.text[self.offset..];
        match string::plain_len(rest) {
            0 if rest.starts_with(b"\"") => {
                self.state = State::Separator;
                self.offset += 1;
                self.builder.end_string(start)
            }
            0 => {
                let (character, after) =
                    string::split_escape(rest).ok_or_else(|| self.expected("a valid escape"))?;
                self.steps += 1;
                self.offset += rest.len() - after.len();
                self.builder.extend_escaping(character.encode_utf8(&mut [0; 4]).as_bytes())
            }
            len => {
                self.offset += len;
                self.builder.extend(&rest[..len])
            }
        }
    }

    fn is_at_root(&self) -> bool {
        self.builder.depth() == self.base_depth
    }

    fn expected(&self, expected: &'static str) -> Error {
        Error::Syntax { expected, offset: self.offset }
    }
}
