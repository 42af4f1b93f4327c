//! The packed encodings in which servers store small collections. A server dumps each one unchanged, as a single
//! string.
//!
//! Each is decoded into [`Texts`], where fields alternate with values, and members with scores. Lengths that are out of
//! bounds or inconsistent are rejected, as by Redis with `sanitize-dump-payload yes`.

mod intset;
mod listpack;
mod ziplist;
mod zipmap;

pub(crate) use intset::read_intset;
pub(crate) use listpack::{read_listpack, write_listpack};
pub(crate) use ziplist::read_ziplist;
pub(crate) use zipmap::read_zipmap;

use crate::{ReadError, Texts, texts::Text};

/// A decoder for one packed encoding. It appends the elements to the given list.
pub(crate) type Unpack = fn(&[u8], &mut Texts) -> Result<(), ReadError>;

/// Decodes a signed little-endian integer of one to eight bytes.
fn int(bytes: &[u8]) -> Text<'static> {
    let mut wide = [0; 8];
    wide[8 - bytes.len()..].copy_from_slice(bytes);
    Text::Int(i64::from_le_bytes(wide) >> (64 - 8 * bytes.len()))
}

/// Checks the element count in a header against the actual count. A stated 0xffff means unknown.
fn check_len(stated: u16, len: usize, error: ReadError) -> Result<(), ReadError> {
    if stated == u16::MAX || usize::from(stated) == len { Ok(()) } else { Err(error) }
}
