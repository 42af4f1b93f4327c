//! Zipmap: the encoding of small hashes before Redis 2.6, which all later versions still read.
//!
//! It starts with the number of fields in one byte (254 and above mean unknown). Fields and values follow, then 0xff. A
//! length is one byte, or 254 followed by 4 little-endian bytes. Between a value's length and the value is a byte that
//! gives the number of unused bytes after the value.

use super::length;
use crate::{ReadError, Texts};

const DAMAGED: ReadError = ReadError::Damaged("a zipmap");

pub(crate) fn read_zipmap(bytes: &[u8], out: &mut Texts) -> Result<(), ReadError> {
    let (stated, mut rest) = bytes.split_first().ok_or(DAMAGED)?;
    let len_before = out.len();
    while rest != [0xff] {
        rest = pair(rest, out).ok_or(DAMAGED)?;
    }
    let len = (out.len() - len_before) / 2;
    if *stated < 254 && usize::from(*stated) != len { Err(DAMAGED) } else { Ok(()) }
}

fn pair<'a>(bytes: &'a [u8], out: &mut Texts) -> Option<&'a [u8]> {
    let (field_len, rest) = length(bytes)?;
    let (field, rest) = rest.split_at_checked(field_len)?;
    let (value_len, rest) = length(rest)?;
    let (unused_len, rest) = rest.split_first()?;
    let (value, rest) = rest.split_at_checked(value_len)?;
    let rest = rest.get(usize::from(*unused_len)..)?;
    out.push(field);
    out.push(value);
    Some(rest)
}

#[cfg(test)]
mod tests {
    use super::read_zipmap;
    use crate::Texts;

    #[test]
    fn reads_fields_and_values_and_skips_unused_bytes() {
        let mut out = Texts::default();
        let bytes = b"\x02\x01a\x02\x01bc?\xfe\x01\x00\x00\x00d\x00\x00\xff";
        assert_eq!(read_zipmap(bytes, &mut out), Ok(()));
        assert_eq!(out, Texts::from_iter(["a", "bc", "d", ""]));
        for cut in 0..bytes.len() {
            assert!(read_zipmap(&bytes[..cut], &mut out).is_err(), "cut at {cut}");
        }
    }
}
