//! Ziplist: the packed encoding before Redis 7.0.
//!
//! | offset | size | field, little-endian |
//! | --- | --- | --- |
//! | 0 | 4 | total size in bytes |
//! | 4 | 4 | offset of the last element |
//! | 8 | 2 | number of elements, or 0xffff if it does not fit |
//! | 10 | | elements, then 0xff |
//!
//! Each element starts with the size of the previous one: one byte, or from 254 on, 0xfe and 4 bytes. Then follows:
//!
//! ```text
//! 00LLLLLL                       string of L bytes, which follow
//! 01LLLLLL LLLLLLLL              string of up to 16383 bytes
//! 10000000 and 4 bytes           string of that length, big-endian
//! 11000000 11010000 11100000     integer of 2, 4 or 8 bytes
//! 11110000 11111110              integer of 3 bytes or 1
//! 1111nnnn                       integer n - 1, of 0 to 12
//! ```

use super::{Position, check_len, int, length};
use crate::{ReadError, Texts, texts::Text};

const DAMAGED: ReadError = ReadError::Damaged("a ziplist");
const HEAD_BYTES: usize = 10;

pub(crate) fn read_ziplist(bytes: &[u8], out: &mut Texts) -> Result<(), ReadError> {
    resume_ziplist(bytes, &mut Position::default(), usize::MAX, out).map(drop)
}

pub(crate) fn resume_ziplist(
    bytes: &[u8],
    at: &mut Position,
    len_max: usize,
    out: &mut Texts,
) -> Result<bool, ReadError> {
    let (head, elements) = bytes.split_first_chunk::<HEAD_BYTES>().ok_or(DAMAGED)?;
    let [a, b, c, d, e, f, g, h, stated @ ..] = *head;
    let (stated_bytes, tail) = (u32::from_le_bytes([a, b, c, d]), u32::from_le_bytes([e, f, g, h]));
    if stated_bytes as usize != bytes.len() {
        return Err(DAMAGED);
    }
    let (mut rest, end) = (&elements[at.bytes..], at.len.saturating_add(len_max));
    while rest != [0xff] {
        if at.len == end {
            return Ok(false);
        }
        let (previous_len, body) = length(rest).ok_or(DAMAGED)?;
        if previous_len != at.last_bytes {
            return Err(DAMAGED);
        }
        let (text, after) = element(body).ok_or(DAMAGED)?;
        out.push_text(&text);
        at.advance(rest.len() - after.len());
        rest = after;
    }
    if tail as usize != HEAD_BYTES + at.bytes - at.last_bytes {
        return Err(DAMAGED);
    }
    check_len(u16::from_le_bytes(stated), at.len, DAMAGED).map(|()| true)
}

/// Decodes an element whose previous-size prefix has been removed. Also returns the bytes after it.
fn element(bytes: &[u8]) -> Option<(Text<'_>, &[u8])> {
    fn text(rest: &[u8], len: usize) -> Option<(Text<'_>, &[u8])> {
        rest.split_at_checked(len).map(|(text, rest)| (Text::Bytes(text), rest))
    }
    let (first, rest) = bytes.split_first()?;
    let wide = |len: usize| rest.split_at_checked(len).map(|(bytes, rest)| (int(bytes), rest));
    match first {
        0..0x40 => text(rest, usize::from(*first)),
        0x40..0x80 => {
            let (low, rest) = rest.split_first()?;
            text(rest, usize::from(first & 0x3f) << 8 | usize::from(*low))
        }
        0x80 => {
            let (len, rest) = rest.split_first_chunk()?;
            text(rest, u32::from_be_bytes(*len) as usize)
        }
        0xc0 => wide(2),
        0xd0 => wide(4),
        0xe0 => wide(8),
        0xf0 => wide(3),
        0xfe => wide(1),
        0xf1..=0xfd => Some((Text::Int(i64::from(first & 0x0f) - 1), rest)),
        _ => None,
    }
}
