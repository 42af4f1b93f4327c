//! The compact forms in which servers keep small collections, and dump them as they are: a single text each.
//!
//! Each is read into [`Texts`]: fields and values, members and scores take turns. What is neither within the bytes nor marked
//! by its own length is refused, as Redis refuses it with `sanitize-dump-payload yes`.

mod intset;
mod listpack;
mod ziplist;
mod zipmap;

pub(crate) use intset::read_intset;
pub(crate) use listpack::{read_listpack, write_listpack};
pub(crate) use ziplist::read_ziplist;
pub(crate) use zipmap::read_zipmap;

use crate::{ReadError, Texts, texts::Text};

/// Adds the texts of one packed form to those that are there.
pub(crate) type Unpack = fn(&[u8], &mut Texts) -> Result<(), ReadError>;

/// The integer of up to eight bytes, little-endian, with its sign.
fn int(bytes: &[u8]) -> Text<'static> {
    let mut wide = [0; 8];
    wide[8 - bytes.len()..].copy_from_slice(bytes);
    Text::Int(i64::from_le_bytes(wide) >> (64 - 8 * bytes.len()))
}

/// Checks the number of elements in the head, which says 0xffff when it does not know.
fn check_len(stated: u16, len: usize, error: ReadError) -> Result<(), ReadError> {
    if stated == u16::MAX || usize::from(stated) == len { Ok(()) } else { Err(error) }
}
