//! Listpack: the packed encoding since Redis 7.0, and of streams since 5.0.
//!
//! | offset | size | field, little-endian |
//! | --- | --- | --- |
//! | 0 | 4 | total size in bytes |
//! | 4 | 2 | number of elements, or 0xffff if it does not fit |
//! | 6 | | elements, then 0xff |
//!
//! ```text
//! 0nnnnnnn                       integer n of up to 127
//! 10LLLLLL                       string of L bytes, which follow
//! 110nnnnn nnnnnnnn              integer of 13 bits with its sign
//! 1110LLLL LLLLLLLL              string of up to 4095 bytes
//! 11110000 and 4 bytes           string of that length
//! 11110001 to 11110100           integer of 2, 3, 4 or 8 bytes
//! ```
//!
//! Each element is followed by its own length (Redis's *backlen*), for traversing backwards. It has 7 bits per byte,
//! the most significant first, and every byte but the first has its top bit set. For three lengths, servers
//! differ in its [width](Backlen).

use super::{Position, check_len, int};
use crate::{ReadError, Texts, number::parse_i64, texts::Text};

const DAMAGED: ReadError = ReadError::Damaged("a listpack");
const HEAD_BYTES: usize = 6;

/// The width of the backlen after an element of exactly 2^14 - 1, 2^21 - 1 or 2^28 - 1 bytes.
///
/// A server reads only its own width, and the RDB version does not say which one a file has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backlen {
    /// With a leading zero byte, as Redis before 8.8 and Valkey before 9.1 write it.
    Padded,
    /// Without that byte, as later versions write it.
    Short,
}

impl Backlen {
    /// Whether the two widths differ for a string of `len` bytes.
    pub fn matters_for(len: usize) -> bool {
        // Strings of the sizes in question have a header of 5 bytes.
        has_two_backlens(len.saturating_add(5))
    }
}

/// Decodes a listpack. Without `TAKES_SHORT`, a [`Backlen::Short`] counts as damage.
pub(crate) fn read_listpack<const TAKES_SHORT: bool>(bytes: &[u8], out: &mut Texts) -> Result<(), ReadError> {
    resume_listpack::<TAKES_SHORT>(bytes, &mut Position::default(), usize::MAX, out).map(drop)
}

pub(crate) fn resume_listpack<const TAKES_SHORT: bool>(
    bytes: &[u8],
    at: &mut Position,
    len_max: usize,
    out: &mut Texts,
) -> Result<bool, ReadError> {
    let (head, elements) = bytes.split_first_chunk::<HEAD_BYTES>().ok_or(DAMAGED)?;
    let [a, b, c, d, stated @ ..] = *head;
    if u32::from_le_bytes([a, b, c, d]) as usize != bytes.len() {
        return Err(DAMAGED);
    }
    let (mut rest, end) = (&elements[at.bytes..], at.len.saturating_add(len_max));
    while rest != [0xff] {
        if at.len == end {
            return Ok(false);
        }
        let (text, element_len) = element(rest).ok_or(DAMAGED)?;
        let is_short = TAKES_SHORT && rest.get(element_len) != Some(&0);
        let (len_bytes, len_len) =
            backlen(element_len, if is_short { Backlen::Short } else { Backlen::Padded });
        rest = rest[element_len..].strip_prefix(&len_bytes[..len_len]).ok_or(DAMAGED)?;
        out.push_text(&text);
        at.advance(element_len + len_len);
    }
    check_len(u16::from_le_bytes(stated), at.len, DAMAGED).map(|()| true)
}

/// Decodes the first element of `bytes`. Also returns its encoded size, without the backlen.
fn element(bytes: &[u8]) -> Option<(Text<'_>, usize)> {
    let (first, rest) = bytes.split_first()?;
    let wide = |len: usize| rest.get(..len).map(|bytes| (int(bytes), 1 + len));
    let text = |from: usize, len: usize| Some((Text::Bytes(rest.get(from..)?.get(..len)?), 1 + from + len));
    match first {
        0..0x80 => Some((Text::Int(i64::from(*first)), 1)),
        0x80..0xc0 => text(0, usize::from(first & 0x3f)),
        0xc0..0xe0 => {
            // Shift left and back to sign-extend the 13 bits.
            let bits = i16::from_be_bytes([*first, *rest.first()?]) << 3;
            Some((Text::Int((bits >> 3).into()), 2))
        }
        0xe0..0xf0 => text(1, usize::from(first & 0x0f) << 8 | usize::from(*rest.first()?)),
        0xf0 => text(4, u32::from_le_bytes(*rest.first_chunk()?) as usize),
        0xf1 => wide(2),
        0xf2 => wide(3),
        0xf3 => wide(4),
        0xf4 => wide(8),
        _ => None,
    }
}

/// Encodes an element's backlen. Returns a buffer and the number of its bytes that are used.
fn backlen(element_len: usize, width: Backlen) -> ([u8; 5], usize) {
    let needed = match element_len {
        0..0x80 => 1,
        0x80..0x4000 => 2,
        0x4000..0x20_0000 => 3,
        0x20_0000..0x1000_0000 => 4,
        _ => 5,
    };
    let groups = needed + usize::from(width == Backlen::Padded && has_two_backlens(element_len));
    let mut bytes = [0; 5];
    for (at, byte) in bytes[..groups].iter_mut().enumerate() {
        let group = (element_len >> (7 * (groups - 1 - at))) as u8 & 0x7f;
        *byte = if at == 0 { group } else { group | 0x80 };
    }
    (bytes, groups)
}

fn has_two_backlens(element_len: usize) -> bool {
    matches!(element_len, 0x3fff | 0x1f_ffff | 0xfff_ffff)
}

/// Encodes strings as a listpack. A string that is a canonical integer is stored as an integer.
pub(crate) fn write_listpack(texts: &Texts, width: Backlen) -> Vec<u8> {
    let mut out = vec![0; HEAD_BYTES];
    for text in texts {
        let start = out.len();
        match parse_i64(text) {
            Some(n) => write_int(n, &mut out),
            None => {
                match text.len() {
                    len @ 0..0x40 => out.push(0x80 | len as u8),
                    len @ 0x40..0x1000 => out.extend_from_slice(&(0xe000 | len as u16).to_be_bytes()),
                    len => {
                        out.push(0xf0);
                        out.extend_from_slice(&(len as u32).to_le_bytes());
                    }
                }
                out.extend_from_slice(text);
            }
        }
        let (bytes, len) = backlen(out.len() - start, width);
        out.extend_from_slice(&bytes[..len]);
    }
    out.push(0xff);
    let bytes = out.len() as u32;
    out[..4].copy_from_slice(&bytes.to_le_bytes());
    let len = u16::try_from(texts.len()).unwrap_or(u16::MAX);
    out[4..HEAD_BYTES].copy_from_slice(&len.to_le_bytes());
    out
}

fn write_int(n: i64, out: &mut Vec<u8>) {
    if (0..0x80).contains(&n) {
        return out.push(n as u8);
    }
    if (-0x1000..0x1000).contains(&n) {
        return out.extend_from_slice(&(0xc000 | (n as u16 & 0x1fff)).to_be_bytes());
    }
    let fits = |width: usize| n << (64 - 8 * width) >> (64 - 8 * width) == n;
    let (code, width) =
        [(0xf1, 2), (0xf2, 3), (0xf3, 4)].into_iter().find(|(_, width)| fits(*width)).unwrap_or((0xf4, 8));
    out.push(code);
    out.extend_from_slice(&n.to_le_bytes()[..width]);
}

#[cfg(test)]
mod tests {
    use super::{Backlen, backlen, read_listpack, write_listpack};
    use crate::Texts;

    #[test]
    fn round_trips() {
        let ints =
            [0_i64, 127, 128, -1, 4095, 4096, -4096, -4097, 32_767, 32_768, 8_388_607, 8_388_608, -8_388_609];
        let wide = [i64::from(i32::MAX), i64::from(i32::MIN) - 1, i64::MAX, i64::MIN];
        let mut texts: Texts = ints.iter().chain(&wide).map(i64::to_string).collect();
        // Lengths on both sides of each change in the encoding and in the size of the backlen.
        for len in
            [0, 1, 63, 64, 125, 126, 127, 4095, 4096, 16_377, 16_378, 16_379, 2_097_145, 2_097_146, 2_097_147]
        {
            texts.push(&vec![b'x'; len]);
        }
        for width in [Backlen::Padded, Backlen::Short] {
            let bytes = write_listpack(&texts, width);
            let mut again = Texts::default();
            assert_eq!(read_listpack::<true>(&bytes, &mut again), Ok(()));
            assert!(again == texts);
            assert_eq!(read_listpack::<false>(&bytes, &mut again).is_ok(), width == Backlen::Padded);
            for cut in 0..100 {
                assert!(read_listpack::<true>(&bytes[..cut], &mut Texts::default()).is_err(), "cut at {cut}");
            }
        }
    }

    #[test]
    fn the_widths_differ_by_a_leading_zero_at_three_lengths() {
        for groups in 2..=4 {
            let len = (1 << (7 * groups)) - 1;
            for (width, first, bytes_len) in
                [(Backlen::Short, 0x7f, groups), (Backlen::Padded, 0, groups + 1)]
            {
                let (bytes, used) = backlen(len, width);
                assert_eq!(bytes[..used], [first, 0xff, 0xff, 0xff, 0xff][..bytes_len]);
            }
            assert_eq!([6, 5, 4].map(|less| Backlen::matters_for(len - less)), [false, true, false]);
        }
    }
}
