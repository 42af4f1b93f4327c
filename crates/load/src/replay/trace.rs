//! Parses a cache trace, which has one request on each line.
//!
//! | form | columns |
//! | --- | --- |
//! | plain | key, bytes of the value |
//! | Twitter's (Yang et al., OSDI 2020) | time, key, bytes of the key, bytes of the value, client, operation, TTL |
//! | named | those of the header, in any order |
//!
//! The header or the first request fixes the form and the separator, so that a damaged line cannot pass for one of another form.

use std::io;

use csv_core::{Reader, ReaderBuilder};
use ringfort_ordered::OrderedMap;

use super::columns::Columns;
use super::lines::{Input, Lines};
use super::totals::{self, Totals};

/// The largest value that Redis accepts.
const VALUE_BYTES_MAX: u32 = 512 * 1024 * 1024;
/// The separators, in the order in which they are tried. A space stands for any run of spaces or tabs.
const SEPARATORS: [u8; 4] = *b";|, ";
/// How much of a bad line or field an error shows.
const SHOWN_BYTES_MAX: usize = 100;
const PLAIN_COLUMNS: &str = "KEY BYTES";
const TWITTER_COLUMNS: &str = "TIME,KEY,KEY_BYTES,VALUE_BYTES,CLIENT,OPERATION,TTL";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Request {
    pub(super) operation: Operation,
    pub(super) key: Vec<u8>,
    pub(super) value_bytes: u32,
    /// The time to live of what is written; 0 means none.
    pub(super) ttl_s: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    /// A read that is followed by a write if it misses.
    GetOrSet,
    /// A read that found nothing when it was recorded, so that there is no value to write.
    Get,
    Set,
    Add,
    Replace,
    Append,
    Increment,
    Delete,
}

/// A reader of the requests in a trace file.
pub struct Trace {
    lines: Lines,
    line_number: u64,
    layout: Option<Layout>,
    readers: CsvReaders,
    totals: Totals,
}

/// A reader for each separator. Building one takes far longer than reading a line.
type CsvReaders = OrderedMap<u8, Reader>;

#[derive(Debug, Clone, Copy)]
struct Layout {
    form: Form,
    separator: u8,
}

#[derive(Debug, Clone, Copy)]
enum Form {
    Plain,
    Twitter,
    Named(Columns),
}

#[derive(Debug, thiserror::Error)]
enum BadLine {
    #[error("expected {PLAIN_COLUMNS} or {TWITTER_COLUMNS}; a comment starts with #")]
    UnknownForm,
    #[error("expected {0}, with the separator of the first request")]
    Columns(&'static str),
    #[error("expected the {0} columns of the header, with its separator")]
    NamedColumns(usize),
    #[error("the key is empty")]
    EmptyKey,
    #[error("the {name} {text:?} is not a whole number from 0 to {max}, in plain digits")]
    Number { name: &'static str, text: String, max: u32 },
    #[error("{0:?} is not get, gets, set, add, replace, cas, append, prepend, incr, decr or delete")]
    Operation(String),
}

impl Trace {
    /// Starts reading a trace, which may be compressed.
    ///
    /// # Errors
    /// The first bytes of `input`, which tell its compression, cannot be read.
    pub fn new(input: Input) -> io::Result<Self> {
        let lines = Lines::new(input)?;
        Ok(Self {
            lines,
            line_number: 0,
            layout: None,
            readers: CsvReaders::new(),
            totals: Totals::default(),
        })
    }

    /// Returns the next request, or `None` after the last one. An error names its line.
    pub(super) fn read(&mut self) -> io::Result<Option<Request>> {
        self.read_request().map_err(|error| io::Error::other(format!("line {}: {error}", self.line_number)))
    }

    fn read_request(&mut self) -> io::Result<Option<Request>> {
        loop {
            if let Some(request) = self.totals.pop() {
                return Ok(Some(request));
            }
            self.line_number += 1;
            let Some(line) = self.lines.read()? else { return Ok(None) };
            // Files that were joined have byte-order marks and headers in the middle.
            let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&line).trim_ascii();
            if line.starts_with(b"# ") || line.iter().all(|byte| b";|, \t\"\x1a".contains(byte)) {
                continue;
            }
            let parsed = match self.layout {
                Some(layout) => layout.parse(line, &mut self.readers),
                None => self.parse_first(line),
            };
            match parsed {
                Ok(request) => self.totals.push(request),
                // A key may start with #, so such a line is a comment only if it is no request.
                Err(_) if line.starts_with(b"#") || totals::is_label(line) || self.take_header(line) => {}
                Err(error) => return Err(io::Error::other(format!("{:?}: {error}", shown(line)))),
            }
        }
    }

    /// Follows `line` if it names the columns. Returns whether it does, or is Excel's hint at the separator.
    fn take_header(&mut self, line: &[u8]) -> bool {
        if line.iter().any(u8::is_ascii_digit) {
            return false;
        }
        for separator in SEPARATORS {
            let names = split(line, separator, &mut self.readers);
            match Columns::of(&names) {
                Some(columns) if !columns.is_usual() => {
                    self.layout = Some(Layout { form: Form::Named(columns), separator });
                }
                Some(_) => self.layout = self.layout.filter(|layout| !matches!(layout.form, Form::Named(_))),
                None if names == [b"sep="] => {}
                None => continue,
            }
            return true;
        }
        false
    }

    fn parse_first(&mut self, line: &[u8]) -> Result<Request, BadLine> {
        let mut problem = None;
        for layout in Layout::all() {
            match layout.parse(line, &mut self.readers) {
                Ok(request) if !line.starts_with(b"\"") && layout.may_have_split_a_number(&request.key) => {}
                Ok(request) => {
                    self.layout = Some(layout);
                    return Ok(request);
                }
                Err(BadLine::Columns(_)) => {}
                // Any two words look like the plain form, so the line may as well be a title.
                Err(_) if matches!(layout.form, Form::Plain) && !line.iter().any(u8::is_ascii_digit) => {}
                Err(error) => problem = problem.or(Some(error)),
            }
        }
        Err(problem.unwrap_or(BadLine::UnknownForm))
    }
}

impl Layout {
    fn all() -> impl Iterator<Item = Self> {
        [Form::Twitter, Form::Plain]
            .into_iter()
            .flat_map(|form| SEPARATORS.map(|separator| Self { form, separator }))
    }

    fn parse(self, line: &[u8], readers: &mut CsvReaders) -> Result<Request, BadLine> {
        let request = match (self.form, &split(line, self.separator, readers)[..]) {
            (Form::Plain, [key, size]) => Request {
                operation: Operation::GetOrSet,
                key: key.clone(),
                value_bytes: number("size", size, VALUE_BYTES_MAX)?,
                ttl_s: 0,
            },
            // Twitter's form has no quotes, so a key with commas spans several fields.
            (Form::Twitter, [_time, parts @ .., key_size, size, _client, name, ttl]) if !parts.is_empty() => {
                let key = parts.join(&self.separator);
                let has_stated_size = key.len() == number("key size", key_size, u32::MAX)? as usize;
                // An added column of row numbers would make the time a part of each key.
                if parts.len() > 1 && !has_stated_size && parts[0].iter().all(u8::is_ascii_digit) {
                    return Err(BadLine::Columns(TWITTER_COLUMNS));
                }
                let value_bytes = number("value size", size, VALUE_BYTES_MAX)?;
                let operation = operation(name, value_bytes)?;
                Request { operation, key, value_bytes, ttl_s: number("TTL", ttl, u32::MAX)? }
            }
            (Form::Plain, _) => return Err(BadLine::Columns(PLAIN_COLUMNS)),
            (Form::Twitter, _) => return Err(BadLine::Columns(TWITTER_COLUMNS)),
            (Form::Named(columns), fields) => self.parse_named(columns, fields)?,
        };
        if request.key.is_empty() { Err(BadLine::EmptyKey) } else { Ok(request) }
    }

    fn parse_named(self, columns: Columns, fields: &[Vec<u8>]) -> Result<Request, BadLine> {
        // Between spaces, an empty field would shift the ones behind it.
        let count_min =
            if self.separator == b' ' { columns.count } else { columns.key.max(columns.size) + 1 };
        if !(count_min..=columns.count).contains(&fields.len()) {
            return Err(BadLine::NamedColumns(columns.count));
        }
        let field = |at: usize| fields.get(at).map_or(&[][..], Vec::as_slice);
        let value_bytes = number("size", field(columns.size), VALUE_BYTES_MAX)?;
        let ttl = columns.ttl.map(field).filter(|ttl| !ttl.is_empty());
        Ok(Request {
            operation: columns
                .operation
                .map_or(Ok(Operation::GetOrSet), |at| operation(field(at), value_bytes))?,
            key: field(columns.key).to_vec(),
            value_bytes,
            ttl_s: ttl.map_or(Ok(0), |ttl| number("TTL", ttl, u32::MAX))?,
        })
    }

    /// Whether `key` may come from a line such as `home 1,500`, whose comma is no separator.
    fn may_have_split_a_number(self, key: &[u8]) -> bool {
        let before_digits = key.iter().rfind(|byte| !byte.is_ascii_digit());
        matches!(self.form, Form::Plain)
            && self.separator == b','
            && before_digits.is_some_and(|byte| b" \t;".contains(byte))
    }
}

/// Splits a line into trimmed fields, with the quoting of CSV. Empty fields at the end are dropped.
fn split(line: &[u8], separator: u8, readers: &mut CsvReaders) -> Vec<Vec<u8>> {
    let separator = if separator == b' ' && line.contains(&b'\t') { b'\t' } else { separator };
    let reader =
        readers.entry(separator).or_insert_with(|| ReaderBuilder::new().delimiter(separator).build());
    reader.reset();
    let mut fields = Vec::new();
    let mut buffer = vec![0; line.len()];
    let mut rest = line;
    while !rest.is_empty() {
        let (_, read, written) = reader.read_field(rest, &mut buffer);
        let field = &buffer[..written];
        fields.push(if rest.starts_with(b"\"") { field } else { field.trim_ascii_end() }.to_vec());
        rest = rest[read..].trim_ascii_start();
    }
    while fields.pop_if(|field| field.is_empty()).is_some() {}
    fields
}

fn operation(name: &[u8], value_bytes: u32) -> Result<Operation, BadLine> {
    Ok(match &name.to_ascii_lowercase()[..] {
        b"get" | b"gets" if value_bytes == 0 => Operation::Get,
        b"get" | b"gets" => Operation::GetOrSet,
        b"set" => Operation::Set,
        b"add" => Operation::Add,
        b"replace" | b"cas" => Operation::Replace,
        b"append" | b"prepend" => Operation::Append,
        b"incr" | b"decr" => Operation::Increment,
        b"delete" => Operation::Delete,
        _ => return Err(BadLine::Operation(shown(name))),
    })
}

/// Parses a whole number. It accepts the `1.0` and `1.00` of spreadsheets, but not `1.000`, which may mean a thousand.
fn number(name: &'static str, field: &[u8], max: u32) -> Result<u32, BadLine> {
    let digits = field.strip_suffix(b".0").or_else(|| field.strip_suffix(b".00")).unwrap_or(field);
    let number = str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok());
    number.filter(|&number| number <= max).ok_or_else(|| BadLine::Number { name, text: shown(field), max })
}

fn shown(text: &[u8]) -> String {
    String::from_utf8_lossy(&text[..text.len().min(SHOWN_BYTES_MAX)]).into_owned()
}
