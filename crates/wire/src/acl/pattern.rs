//! Patterns of keys and channels, compiled so that the usual kind, a prefix and `*`, takes a few instructions.

use crate::frame::{Reader, WireError, put_bytes};
use ringfort_resp::{Glob, GlobProgress};

/// The right to read a key's value.
pub(super) const READ: u8 = 1;
/// The right to create, change or delete a key.
pub(super) const WRITE: u8 = 2;

/// Bytes of a name that one comparison of integers covers.
const HEAD_BYTES: usize = 8;

/// The patterns of one selector, either for keys or for channels.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Patterns {
    has_all: bool,
    patterns: Vec<Pattern>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Pattern {
    /// The first bytes of every matching name, up to [`HEAD_BYTES`]; see [`head_of`]. `mask` has their bits set.
    head: u64,
    mask: u64,
    /// A set of [`READ`] and [`WRITE`]. Empty for a channel.
    access: u8,
    /// Whether every name with that head matches.
    is_head_enough: bool,
    text: Box<[u8]>,
    /// `None` if the pattern is a prefix and a star.
    glob: Option<Glob>,
}

impl Patterns {
    pub(super) fn new<'a>(has_all: bool, patterns: impl Iterator<Item = (&'a [u8], u8)>) -> Self {
        Self { has_all, patterns: patterns.map(|(text, access)| Pattern::new(text, access)).collect() }
    }

    /// Whether one pattern matches `name` and grants all of `access`. The comparisons are taken from `work_left`, and a
    /// name for which they do not suffice is refused.
    #[inline]
    pub(super) fn allow(&self, name: &[u8], access: u8, work_left: &mut usize) -> bool {
        if self.has_all {
            return true;
        }
        let Some(left) = work_left.checked_sub(self.patterns.len()) else { return false };
        *work_left = left;
        let head = head_of(name);
        self.patterns.iter().any(|pattern| {
            head & pattern.mask == pattern.head
                && pattern.access & access == access
                && (pattern.is_head_enough || pattern.is_match(name, work_left))
        })
    }

    /// Like [`Patterns::allow`], for all names that start with `prefix`.
    pub(super) fn allow_prefix(&self, prefix: &[u8], access: u8, work_left: &mut usize) -> bool {
        if self.has_all {
            return true;
        }
        let Some(left) = work_left.checked_sub(self.patterns.len()) else { return false };
        *work_left = left;
        self.patterns.iter().any(|pattern| {
            let takes_any_rest = pattern.text.ends_with(b"*") && !pattern.text.ends_with(b"\\*");
            takes_any_rest && pattern.access & access == access && pattern.is_match(prefix, work_left)
        })
    }

    /// Whether `text` is literally one of the patterns, or everything is allowed.
    pub(super) fn include(&self, text: &[u8], access: u8, work_left: &mut usize) -> bool {
        let Some(left) = work_left.checked_sub(self.patterns.len()) else { return false };
        *work_left = left;
        self.has_all
            || self.patterns.iter().any(|pattern| *pattern.text == *text && pattern.access & access == access)
    }

    /// Appends whether everything is allowed (1), the number of patterns (2), and each one's access (1) and text (4 + n).
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.has_all.into());
        out.extend_from_slice(&(self.patterns.len() as u16).to_le_bytes());
        for pattern in &self.patterns {
            out.push(pattern.access);
            put_bytes(out, &pattern.text);
        }
    }

    pub(super) fn decode(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let mut all = Self { has_all: r.u8()? != 0, patterns: Vec::new() };
        for _ in 0..r.u16()? {
            let access = r.u8()?;
            all.patterns.push(Pattern::new(r.bytes()?, access));
        }
        Ok(all)
    }
}

impl Pattern {
    fn new(text: &[u8], access: u8) -> Self {
        // The zero byte counts as special, because it is what `head_of` pads a short name with.
        let literal_len = text.iter().position(|byte| b"*?[\\\0".contains(byte)).unwrap_or(text.len());
        // A lone star is no prefix: as in Redis, it does not match the empty name.
        let is_prefix = literal_len > 0 && text[literal_len..] == *b"*";
        let head_len = literal_len.min(HEAD_BYTES);
        Self {
            head: head_of(&text[..head_len]),
            mask: head_of(&[0xff; HEAD_BYTES][..head_len]),
            access,
            is_head_enough: is_prefix && literal_len <= HEAD_BYTES,
            text: text.into(),
            glob: (!is_prefix).then(|| Glob::new(text)),
        }
    }

    #[inline(never)]
    fn is_match(&self, name: &[u8], work_left: &mut usize) -> bool {
        let Some(glob) = &self.glob else {
            *work_left = work_left.saturating_sub(self.text.len() / HEAD_BYTES);
            return name.starts_with(&self.text[..self.text.len() - 1]);
        };
        let mut progress = GlobProgress::default();
        let outcome = glob.resume(name, &mut progress, *work_left);
        *work_left -= progress.comparisons();
        outcome == Some(true)
    }
}

/// The first [`HEAD_BYTES`] of a name as a little-endian integer. A shorter name is padded with zeros.
#[inline]
fn head_of(name: &[u8]) -> u64 {
    match name.first_chunk() {
        Some(head) => u64::from_le_bytes(*head),
        None => name.iter().rev().fold(0, |head, byte| head << 8 | u64::from(*byte)),
    }
}
