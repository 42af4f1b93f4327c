//! Decompresses LZF, with which servers compress strings of more than 20 bytes.
//!
//! ```text
//! 000LLLLL                     a literal run: the next L + 1 bytes
//! LLLooooo oooooooo            a copy of L + 2 bytes (L < 7) from o + 1 bytes before the end of the output
//! 111ooooo LLLLLLLL oooooooo   a copy of L + 9 bytes from o + 1 bytes before the end of the output
//! ```

use crate::ReadError;

/// Maximum expansion per compressed byte: three bytes encode a copy of up to 255 + 9.
const GROWTH_MAX: usize = 88;

/// Decompresses data whose original length was `len`.
///
/// `len` is untrusted. It is rejected before any allocation if the compressed bytes could not expand that far.
pub(crate) fn inflate(compressed: &[u8], len: usize) -> Result<Vec<u8>, ReadError> {
    const DAMAGED: ReadError = ReadError::Damaged("a compressed text");
    if compressed.len().saturating_mul(GROWTH_MAX) < len {
        return Err(DAMAGED);
    }
    let mut out: Vec<u8> = Vec::with_capacity(len);
    let mut rest = compressed.iter();
    while let Some(&control) = rest.next() {
        let mut byte = || rest.next().copied().map(usize::from).ok_or(DAMAGED);
        let control = usize::from(control);
        if control < 0x20 {
            let run = rest.as_slice().get(..=control).ok_or(DAMAGED)?;
            out.extend_from_slice(run);
            rest = rest.as_slice()[run.len()..].iter();
        } else {
            let run_len = match control >> 5 {
                7 => byte()? + 9,
                short => short + 2,
            };
            let back = ((control & 0x1f) << 8) + byte()? + 1;
            let from = out.len().checked_sub(back).ok_or(DAMAGED)?;
            if len < out.len() + run_len {
                return Err(DAMAGED);
            }
            // The copy may overlap its own output, which repeats the bytes in between. So copy in several parts.
            let end = out.len() + run_len;
            while out.len() < end {
                let part_len = (end - out.len()).min(out.len() - from);
                out.extend_from_within(from..from + part_len);
            }
        }
        if len < out.len() {
            return Err(DAMAGED);
        }
    }
    if out.len() == len { Ok(out) } else { Err(DAMAGED) }
}

#[cfg(test)]
mod tests {
    use super::inflate;

    #[test]
    fn copies_earlier_output() {
        // "ab", then 9 + 4 bytes from two bytes back.
        assert_eq!(inflate(&[1, b'a', b'b', 0xe0, 4, 1], 15).unwrap(), b"abababababababa");
        assert_eq!(inflate(&[2, b'a', b'b', b'c', 0x20, 2], 6).unwrap(), b"abcabc");
    }

    #[test]
    fn refuses_truncation_bad_offsets_and_wrong_lengths() {
        for (bytes, len) in [
            (&[1, b'a'][..], 2),
            (&[0, b'a', 0x20], 4),
            (&[0, b'a', 0xe0, 0], 10),
            (&[0, b'a', 0x20, 1], 4),
            (&[0, b'a'], 2),
            (&[1, b'a', b'b'], 1),
            (&[0, b'a', 0x20, 0], 3),
            (&[0, b'a'], usize::MAX),
        ] {
            assert!(inflate(bytes, len).is_err(), "{bytes:?} as {len} bytes");
        }
    }
}
