//! Intset: a sorted array of integers of equal width.
//!
//! | offset | size | field, little-endian |
//! | --- | --- | --- |
//! | 0 | 4 | width of an integer: 2, 4 or 8 |
//! | 4 | 4 | number of integers |
//! | 8 | | the integers |

use super::{Position, int};
use crate::{ReadError, Texts};

const DAMAGED: ReadError = ReadError::Damaged("an intset");

pub(crate) fn resume_intset(
    bytes: &[u8],
    at: &mut Position,
    len_max: usize,
    out: &mut Texts,
) -> Result<bool, ReadError> {
    let (head, ints) = bytes.split_first_chunk::<8>().ok_or(DAMAGED)?;
    let [a, b, c, d, stated @ ..] = *head;
    let width = u32::from_le_bytes([a, b, c, d]) as usize;
    if !matches!(width, 2 | 4 | 8)
        || Some(ints.len()) != width.checked_mul(u32::from_le_bytes(stated) as usize)
    {
        return Err(DAMAGED);
    }
    for bytes in ints[at.bytes..].chunks_exact(width).take(len_max) {
        out.push_text(&int(bytes));
        at.advance(width);
    }
    Ok(at.bytes == ints.len())
}

#[cfg(test)]
mod tests {
    use super::{Position, resume_intset};
    use crate::Texts;

    #[test]
    fn reads_every_width_and_refuses_others() {
        let read = |width: u8, len: u8, ints: &[u8]| {
            let mut out = Texts::default();
            let bytes = [&[width, 0, 0, 0, len, 0, 0, 0], ints].concat();
            resume_intset(&bytes, &mut Position::default(), usize::MAX, &mut out).map(|_| out)
        };
        assert_eq!(read(2, 2, &[0xff, 0xff, 1, 0]), Ok(Texts::from_iter(["-1", "1"])));
        assert_eq!(read(4, 1, &[0, 0, 0, 0x80]), Ok(Texts::from_iter([i32::MIN.to_string()])));
        assert_eq!(read(8, 1, &[0, 0, 0, 0, 0, 0, 0, 0x80]), Ok(Texts::from_iter([i64::MIN.to_string()])));
        for (width, len, bytes) in [(2, 1, 4), (2, 3, 4), (3, 1, 3), (0, 0, 0)] {
            assert!(read(width, len, &vec![0; bytes]).is_err(), "{len} of {width} bytes in {bytes}");
        }
    }
}
