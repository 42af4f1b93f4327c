//! Commands with placeholders. A template is encoded once, and each use copies it and fills in a few digits.

use std::ops::Range;

use ringfort_resp::commands::is_option;
use ringfort_resp::{Protocol, ReplyWriter};

use super::keys::Chooser;
use super::lookup::{Lookup, key_indexes};
use super::words::{self, Words};
use super::workload::{Span, Workload};
use crate::rng::{Rng, mix};

/// Decimal digits of a key's number.
const KEY_DIGITS: usize = 12;
/// Decimal digits of a score, and of the number of an element of a collection.
const ELEMENT_DIGITS: usize = 5;
/// Commands that change the state of their connection or end it, and so concern the operations after them.
const REFUSED: &[&str] = &[
    "asking",
    "auth",
    "client caching",
    "client capa",
    "client import-source",
    "client no-evict",
    "client no-touch",
    "client reply",
    "client setinfo",
    "client setname",
    "client tracking",
    "hello",
    "monitor",
    "psubscribe",
    "psync",
    "punsubscribe",
    "quit",
    "readonly",
    "readwrite",
    "replconf",
    "reset",
    "script debug",
    "select",
    "ssubscribe",
    "subscribe",
    "sunsubscribe",
    "sync",
    "unsubscribe",
];

/// Why a text is no template.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// The quotes are unbalanced.
    #[error("a quote must be closed at the end of its word, and \\x needs two hexadecimal digits")]
    Quote,
    /// The text has no word.
    #[error("a command is empty")]
    Empty,
    /// The command changes the state of its connection.
    #[error("{0} cannot be measured, because it changes its connection")]
    Refused(&'static str),
    /// A transaction would span operations.
    #[error("write a transaction as one command, with any WATCH: 'MULTI; ...; EXEC'")]
    OpenTransaction,
    /// A word looks like a placeholder, but is none.
    #[error("unknown placeholder {0}: --help lists the known ones")]
    Placeholder(String),
    /// The workload has no expiry to fill in.
    #[error("__ttl__ and __ttl_ms__ need --ttl")]
    NoTtl,
}

/// One or more encoded commands, with gaps for their placeholders.
#[derive(Debug, Default)]
pub(super) struct Template {
    parts: Vec<Part>,
    /// One for each command.
    pub(super) lookups: Vec<Lookup>,
    /// Whether a placeholder stands for the expiry.
    pub(super) has_ttl: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Text(Vec<u8>),
    /// The number of the operation's key.
    Key,
    /// The number of a further key.
    OtherKey,
    Element,
    Score,
    /// A value whose size varies.
    Value(Span),
    /// What follows the element's number in a member whose size varies. The number decides the size, so that a member
    /// can be found again.
    MemberRest(Span),
    /// An expiry, in units of `unit_ms`.
    Ttl {
        span_ms: Span,
        unit_ms: u64,
    },
    /// An argument whose length varies, with its header and line end.
    Argument(Vec<Self>),
}

/// Chooses what fills the placeholders of one client.
#[derive(Debug)]
pub(super) struct Draws {
    pub(super) rng: Rng,
    pub(super) chooser: Chooser,
    /// Whether the elements of an operation are taken in order, as for a fill, and not at random.
    pub(super) is_in_order: bool,
    /// Number of distinct elements per collection.
    pub(super) elements: u64,
}

/// The state of one use of a template.
struct Writer<'a> {
    draws: &'a mut Draws,
    noise: &'a [u8],
    key: u64,
    /// The element that was written last.
    element: Option<u64>,
}

/// The state of one compilation.
struct Compiler<'a> {
    workload: &'a Workload,
    noise: &'a [u8],
    /// Whether a placeholder stands for the operation's key already, so that others need keys of their own.
    has_key: bool,
    has_ttl: bool,
}

impl Template {
    /// Compiles `text`. Values are cut from `noise`.
    pub(super) fn new(text: &str, workload: &Workload, noise: &[u8]) -> Result<Self, TemplateError> {
        let commands = words::split(text).ok_or(TemplateError::Quote)?;
        check(&commands)?;
        let mut compiler = Compiler { workload, noise, has_key: false, has_ttl: false };
        let mut parts = Vec::new();
        for words in &commands {
            push(&mut parts, header('*', words.len()));
            let mut keys = key_indexes(words.len(), |index| &words[index]).peekable();
            for (index, word) in words.iter().enumerate() {
                let content = compiler.compile(word, keys.next_if_eq(&index).is_some())?;
                push_argument(&mut parts, content);
            }
        }
        let lookups = commands.iter().map(|words| Lookup::of(words)).collect();
        Ok(Self { parts, lookups, has_ttl: compiler.has_ttl })
    }

    /// Appends the commands for the key with the number `key`.
    pub(super) fn write(&self, key: u64, draws: &mut Draws, noise: &[u8], out: &mut Vec<u8>) {
        Writer { draws, noise, key, element: None }.write(&self.parts, out);
    }
}

/// Refuses commands that would disturb the other operations of their connection.
fn check(commands: &[Words]) -> Result<(), TemplateError> {
    let (mut is_in_transaction, mut is_watching) = (false, false);
    for words in commands {
        let is = |name| is_option(&words[0], name);
        if let Some(name) = REFUSED.iter().copied().find(|name| starts_with(words, name)) {
            return Err(TemplateError::Refused(name));
        }
        let ends_transaction = is_in_transaction && (is("exec") || is("discard"));
        is_in_transaction = (is_in_transaction || is("multi")) && !ends_transaction;
        is_watching = (is_watching || is("watch")) && !ends_transaction && !is("unwatch");
    }
    match commands {
        [] => Err(TemplateError::Empty),
        _ if is_in_transaction || is_watching => Err(TemplateError::OpenTransaction),
        _ => Ok(()),
    }
}

/// Whether `words` begin with `name`, which may include a subcommand.
fn starts_with(words: &Words, name: &str) -> bool {
    name.split(' ').enumerate().all(|(at, part)| words.get(at).is_some_and(|word| is_option(word, part)))
}

impl Compiler<'_> {
    /// Returns the parts of one argument, without its header.
    fn compile(&mut self, word: &[u8], is_key: bool) -> Result<Vec<Part>, TemplateError> {
        let Workload { key_prefix, value_bytes, .. } = self.workload;
        let text = |bytes: &[u8]| Part::Text(bytes.to_vec());
        let prefix_if = |is_wanted| text(if is_wanted { key_prefix.as_bytes() } else { b"" });
        let fixed_value = value_bytes.only().map(|len| &self.noise[..len as usize]);
        let mut parts = vec![prefix_if(is_key)];
        let mut rest = word;
        while let Some(place) = find_placeholder(rest) {
            parts.push(text(&rest[..place.start]));
            let before = &word[..word.len() - rest.len() + place.start];
            // All hash tags of an operation get the same number, so that its keys share a slot.
            let is_in_tag = is_key && before.contains(&b'{') && !before.contains(&b'}');
            match &rest[place.clone()].to_ascii_lowercase()[..] {
                b"__key__" => parts.extend([prefix_if(!is_key), text(b"key:"), self.key(is_in_tag)]),
                b"__prefix__" => parts.push(prefix_if(!is_key)),
                b"__rand_int__" => parts.push(self.key(is_in_tag)),
                b"__rand_1st__" => parts.push(self.key(true)),
                b"__data__" | b"__value__" => parts.push(fixed_value.map_or(Part::Value(*value_bytes), text)),
                b"__element__" => parts.push(Part::Element),
                b"__member__" => {
                    let fixed = fixed_value.map(|value| text(member_rest(value)));
                    parts.extend([Part::Element, fixed.unwrap_or(Part::MemberRest(*value_bytes))]);
                }
                b"__score__" => parts.extend([text(b"1"), Part::Score]),
                b"__ttl__" => parts.push(self.ttl(1000)?),
                b"__ttl_ms__" => parts.push(self.ttl(1)?),
                _ => return Err(TemplateError::Placeholder(rest[place].escape_ascii().to_string())),
            }
            rest = &rest[place.end..];
        }
        parts.push(text(rest));
        if has_mistyped_number(word) {
            return Err(TemplateError::Placeholder(word.escape_ascii().to_string()));
        }
        Ok(parts)
    }

    /// The first placeholder for a key stands for the operation's key, and so does each that is repeating it.
    fn key(&mut self, is_repetition: bool) -> Part {
        let is_first = !std::mem::replace(&mut self.has_key, true);
        if is_first || is_repetition { Part::Key } else { Part::OtherKey }
    }

    fn ttl(&mut self, unit_ms: u64) -> Result<Part, TemplateError> {
        self.has_ttl = true;
        Ok(Part::Ttl { span_ms: self.workload.ttl_ms.ok_or(TemplateError::NoTtl)?, unit_ms })
    }
}

/// Finds the first `__name__` whose name starts with a letter, and has only letters, digits and `_`.
fn find_placeholder(word: &[u8]) -> Option<Range<usize>> {
    (0..word.len()).find_map(|start| {
        let name = word[start..]
            .strip_prefix(b"__")
            .filter(|name| name.first().is_some_and(u8::is_ascii_alphabetic))?;
        let len = memchr::memmem::find(name, b"__")?;
        let is_name = name[..len].iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
        is_name.then_some(start..start + len + 4)
    })
}

/// Whether `word` has a damaged `__rand_int__`. Sent as it is, it would put the whole load on one key.
fn has_mistyped_number(word: &[u8]) -> bool {
    let text =
        String::from_utf8_lossy(word).to_ascii_lowercase().replace("__rand_int__", " ").replace('-', "_");
    ["__rand_int", "_rand_int_", "rand_int__"].iter().any(|typo| text.contains(typo))
}

fn push_argument(parts: &mut Vec<Part>, content: Vec<Part>) {
    let Some(len) = content.iter().map(Part::fixed_len).sum() else {
        return parts.push(Part::Argument(content));
    };
    push(parts, header('$', len));
    content.into_iter().for_each(|part| push(parts, part));
    push(parts, Part::Text(b"\r\n".to_vec()));
}

/// Joins adjacent texts, so that they take one copy.
fn push(parts: &mut Vec<Part>, part: Part) {
    match (parts.last_mut(), part) {
        (Some(Part::Text(last)), Part::Text(text)) => last.extend(text),
        (_, part) => parts.push(part),
    }
}

fn header(kind: char, len: usize) -> Part {
    Part::Text(format!("{kind}{len}\r\n").into_bytes())
}

impl Part {
    fn fixed_len(&self) -> Option<usize> {
        match self {
            Self::Text(text) => Some(text.len()),
            Self::Key | Self::OtherKey => Some(KEY_DIGITS),
            Self::Element | Self::Score => Some(ELEMENT_DIGITS),
            Self::Value(_) | Self::MemberRest(_) | Self::Ttl { .. } | Self::Argument(_) => None,
        }
    }
}

impl Writer<'_> {
    fn write(&mut self, parts: &[Part], out: &mut Vec<u8>) {
        for part in parts {
            let Draws { rng, chooser, is_in_order, elements } = self.draws;
            match part {
                Part::Text(text) => out.extend_from_slice(text),
                Part::Key => out.extend_from_slice(&key_digits(self.key)),
                Part::OtherKey => out.extend_from_slice(&key_digits(chooser.choose(rng))),
                Part::Element => {
                    let next = self.element.map_or(0, |last| last + 1);
                    let element = if *is_in_order { next % *elements } else { rng.below(*elements) };
                    self.element = Some(element);
                    out.extend_from_slice(&digits::<ELEMENT_DIGITS>(element));
                }
                Part::Score => out.extend_from_slice(&digits::<ELEMENT_DIGITS>(rng.next_u64())),
                Part::Value(bytes) => out.extend_from_slice(&self.noise[..bytes.at(rng.next_u64()) as usize]),
                Part::MemberRest(bytes) => {
                    let len = bytes.at(mix(self.element.unwrap_or(0)));
                    out.extend_from_slice(member_rest(&self.noise[..len as usize]));
                }
                Part::Ttl { span_ms, unit_ms } => {
                    let units =
                        Span { min: span_ms.min.div_ceil(*unit_ms), max: span_ms.max.div_ceil(*unit_ms) };
                    let mut text = [0; ringfort_resp::I64_DIGITS_MAX];
                    out.extend_from_slice(ringfort_resp::format_i64(
                        units.at(rng.next_u64()) as i64,
                        &mut text,
                    ));
                }
                Part::Argument(content) => {
                    let start = out.len();
                    self.write(content, out);
                    let end = out.len();
                    // The length is known only now, so the header is written last, and moved to the front.
                    ReplyWriter::new(out, Protocol::Resp2).bulk_head(end - start);
                    let header_len = out.len() - end;
                    out[start..].rotate_right(header_len);
                    out.extend_from_slice(b"\r\n");
                }
            }
        }
    }
}

/// A member is a value whose start is replaced by the element's number.
fn member_rest(value: &[u8]) -> &[u8] {
    value.get(ELEMENT_DIGITS..).unwrap_or_default()
}

pub(super) fn key_digits(number: u64) -> [u8; KEY_DIGITS] {
    digits(number)
}

/// The last `N` decimal digits of `n`.
fn digits<const N: usize>(mut n: u64) -> [u8; N] {
    let mut text = [b'0'; N];
    for digit in text.iter_mut().rev() {
        if n == 0 {
            break;
        }
        *digit = b'0' + (n % 10) as u8;
        n /= 10;
    }
    text
}
