//! The packed encodings in which servers store small collections. A server dumps each one unchanged, as a single
//! string.
//!
//! Each is decoded into [`Texts`], where fields alternate with values, and members with scores. Lengths that are out of
//! bounds or inconsistent are rejected, as by Redis with `sanitize-dump-payload yes`.

mod intset;
mod listpack;
mod ziplist;
mod zipmap;

pub(crate) use intset::resume_intset;
pub use listpack::Backlen;
pub(crate) use listpack::{read_listpack, resume_listpack, write_listpack};
pub(crate) use ziplist::{read_ziplist, resume_ziplist};
pub(crate) use zipmap::read_zipmap;

use crate::{ReadError, Texts, texts::Text};

/// A decoder for one packed encoding. It appends the elements to the given list.
pub(crate) type Unpack = fn(&[u8], &mut Texts) -> Result<(), ReadError>;

/// A decoder that appends at most the given number of elements, from a position on. It returns whether the collection
/// has ended, and has then checked the header against all elements.
pub(crate) type Resume = fn(&[u8], &mut Position, usize, &mut Texts) -> Result<bool, ReadError>;

/// How far a packed collection has been decoded.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Position {
    /// Bytes of the elements that have been decoded, without the header.
    pub(crate) bytes: usize,
    /// Number of these elements.
    len: usize,
    /// Bytes of the last of them.
    last_bytes: usize,
}

impl Position {
    fn advance(&mut self, element_bytes: usize) {
        *self = Self { bytes: self.bytes + element_bytes, len: self.len + 1, last_bytes: element_bytes };
    }
}

/// Decodes a signed little-endian integer of one to eight bytes.
fn int(bytes: &[u8]) -> Text<'static> {
    let mut wide = [0; 8];
    wide[8 - bytes.len()..].copy_from_slice(bytes);
    Text::Int(i64::from_le_bytes(wide) >> (64 - 8 * bytes.len()))
}

/// Decodes a length of a ziplist or a zipmap. Also returns the bytes after it.
fn length(bytes: &[u8]) -> Option<(usize, &[u8])> {
    match bytes.split_first()? {
        (254, rest) => rest.split_first_chunk().map(|(len, rest)| (u32::from_le_bytes(*len) as usize, rest)),
        (255, _) => None,
        (len, rest) => Some((usize::from(*len), rest)),
    }
}

/// Checks the element count in a header against the actual count. A stated 0xffff means unknown.
fn check_len(stated: u16, len: usize, error: ReadError) -> Result<(), ReadError> {
    if stated == u16::MAX || usize::from(stated) == len { Ok(()) } else { Err(error) }
}
