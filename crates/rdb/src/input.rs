//! Decodes the primitives that all values are built from: lengths, strings and numbers.
//!
//! ```text
//! 00LLLLLL                       length L of up to 63
//! 01LLLLLL LLLLLLLL              up to 16383
//! 10000000 and 4 bytes           32 bits, big-endian
//! 10000001 and 8 bytes           64 bits, big-endian
//! 110000TT                       a special string: TT 0 to 2 an integer of 1, 2 or 4 bytes, 3 LZF data
//! ```

use crate::{
    ReadError, lzf,
    packed::{Resume, Unpack, read_listpack, resume_listpack},
    texts::Text,
};

/// A cursor over the unread input, with the limits for decoding it.
#[derive(Debug, Clone)]
pub(crate) struct Input<'a> {
    rest: &'a [u8],
    /// How many more bytes decompression, and repeating a stream's shared field names, may produce. All other output is
    /// bounded by the size of the input.
    expanded_bytes_left: usize,
    /// Maximum size of a collection in a packed encoding, such as a listpack.
    pub(crate) packed_bytes_max: usize,
    /// Whether a whole stream may have [released](crate::StreamPending::is_released) entries.
    pub(crate) takes_released: bool,
    /// Whether a listpack may have [short](crate::packed::Backlen::Short) backlens.
    pub(crate) takes_short_backlens: bool,
}

enum Len {
    Plain(u64),
    Special(u8),
}

impl<'a> Input<'a> {
    pub(crate) fn new(bytes: &'a [u8], expanded_bytes_max: usize) -> Self {
        Self {
            rest: bytes,
            expanded_bytes_left: expanded_bytes_max,
            packed_bytes_max: usize::MAX,
            takes_released: false,
            takes_short_backlens: true,
        }
    }

    /// The decoder for a whole listpack of this input.
    pub(crate) fn listpack_decoder(&self) -> Unpack {
        if self.takes_short_backlens { read_listpack::<true> } else { read_listpack::<false> }
    }

    /// The decoder for a part of a listpack of this input.
    pub(crate) fn listpack_part_decoder(&self) -> Resume {
        if self.takes_short_backlens { resume_listpack::<true> } else { resume_listpack::<false> }
    }

    /// Returns the number of unread bytes.
    pub(crate) fn left(&self) -> usize {
        self.rest.len()
    }

    pub(crate) fn take(&mut self, len: usize) -> Result<&'a [u8], ReadError> {
        let (head, rest) = self.rest.split_at_checked(len).ok_or(ReadError::Truncated)?;
        self.rest = rest;
        Ok(head)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], ReadError> {
        let (head, rest) = self.rest.split_first_chunk().ok_or(ReadError::Truncated)?;
        self.rest = rest;
        Ok(*head)
    }

    pub(crate) fn u8(&mut self) -> Result<u8, ReadError> {
        self.array().map(|[byte]| byte)
    }

    /// Reads a little-endian 64-bit integer, as used for times and scores.
    pub(crate) fn u64(&mut self) -> Result<u64, ReadError> {
        self.array().map(u64::from_le_bytes)
    }

    /// Charges `bytes` against the limit on expansion, and fails if that is exceeded.
    pub(crate) fn expand(&mut self, bytes: usize) -> Result<(), ReadError> {
        self.expanded_bytes_left = self.expanded_bytes_left.checked_sub(bytes).ok_or(ReadError::TooLarge)?;
        Ok(())
    }

    fn any_len(&mut self) -> Result<Len, ReadError> {
        let first = self.u8()?;
        Ok(Len::Plain(match first {
            0..0x40 => u64::from(first),
            0x40..0x80 => u64::from(first & 0x3f) << 8 | u64::from(self.u8()?),
            0x80 => u64::from(u32::from_be_bytes(self.array()?)),
            0x81 => u64::from_be_bytes(self.array()?),
            0x82..0xc0 => return Err(ReadError::Damaged("a length")),
            0xc0.. => return Ok(Len::Special(first & 0x3f)),
        }))
    }

    /// Reads an integer in the length encoding.
    pub(crate) fn len(&mut self) -> Result<u64, ReadError> {
        match self.any_len()? {
            Len::Plain(len) => Ok(len),
            Len::Special(_) => Err(ReadError::Damaged("a text in place of a length")),
        }
    }

    /// Reads the length of a collection. Rejects 0, because no server stores an empty collection.
    pub(crate) fn collection_len(&mut self) -> Result<u64, ReadError> {
        match self.len()? {
            0 => Err(ReadError::Empty),
            len => Ok(len),
        }
    }

    fn usize(&mut self) -> Result<usize, ReadError> {
        self.len().map(|len| usize::try_from(len).unwrap_or(usize::MAX))
    }

    /// Reads only the header of a string, and returns the number of encoded bytes that follow it.
    pub(crate) fn text_bytes(&mut self) -> Result<u64, ReadError> {
        match self.any_len()? {
            Len::Plain(len) => Ok(len),
            Len::Special(form @ 0..3) => Ok(1 << form),
            Len::Special(3) => {
                let (compressed_len, _len) = (self.len()?, self.len()?);
                Ok(compressed_len)
            }
            Len::Special(_) => Err(ReadError::Damaged("a text of an unknown form")),
        }
    }

    /// Skips a string, and returns the number of bytes that its compression saves.
    pub(crate) fn skip_text(&mut self) -> Result<usize, ReadError> {
        let mut after = self.clone();
        let Len::Special(3) = after.any_len()? else { return self.text().map(|_| 0) };
        let (compressed_len, len) = (after.usize()?, after.usize()?);
        after.take(compressed_len)?;
        *self = after;
        Ok(len.saturating_sub(compressed_len))
    }

    /// Reads a string in any encoding.
    pub(crate) fn text(&mut self) -> Result<Text<'a>, ReadError> {
        Ok(match self.any_len()? {
            // A length that overflows `usize` exceeds any input, so saturating it yields `Truncated`.
            Len::Plain(len) => Text::Bytes(self.take(usize::try_from(len).unwrap_or(usize::MAX))?),
            Len::Special(0) => Text::Int(i8::from_le_bytes(self.array()?).into()),
            Len::Special(1) => Text::Int(i16::from_le_bytes(self.array()?).into()),
            Len::Special(2) => Text::Int(i32::from_le_bytes(self.array()?).into()),
            Len::Special(3) => {
                let (compressed_len, len) = (self.usize()?, self.usize()?);
                let compressed = self.take(compressed_len)?;
                // Check the limit before `inflate` allocates the declared length.
                self.expand(len)?;
                Text::Inflated(lzf::inflate(compressed, len)?)
            }
            Len::Special(_) => return Err(ReadError::Damaged("a text of an unknown form")),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Input, ReadError, Text};

    #[test]
    fn reads_lengths_of_every_form() {
        for (bytes, len) in [
            (&[0x3f][..], Ok(63)),
            (&[0x7f, 0xff], Ok(16_383)),
            (&[0x80, 0, 1, 0, 2], Ok(65_538)),
            (&[0x81, 0, 0, 0, 1, 0, 0, 0, 0], Ok(1 << 32)),
            (&[0x80, 0, 1, 0], Err(ReadError::Truncated)),
            (&[0x82, 0, 1, 0, 0], Err(ReadError::Damaged("a length"))),
            (&[0xc0, 1], Err(ReadError::Damaged("a text in place of a length"))),
        ] {
            assert_eq!(Input::new(bytes, 0).len(), len, "{bytes:?}");
        }
    }

    #[test]
    fn reads_strings_of_every_encoding() {
        for (bytes, text) in [
            (&[2, b'a', b'b', b'c'][..], Ok(Text::Bytes(b"ab"))),
            (&[0xc0, 0xff], Ok(Text::Int(-1))),
            (&[0xc1, 0, 1], Ok(Text::Int(256))),
            (&[0xc2, 0, 0, 0, 0x80], Ok(Text::Int(i32::MIN.into()))),
            (&[0xc3, 4, 7, 0, b'a', 0x80, 0], Ok(Text::Inflated(b"aaaaaaa".to_vec()))),
            (&[0xc3, 4, 8, 0, b'a', 0x80, 0], Err(ReadError::TooLarge)),
            (&[0xc4, 0], Err(ReadError::Damaged("a text of an unknown form"))),
            (&[0x81, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff], Err(ReadError::Truncated)),
        ] {
            assert_eq!(Input::new(bytes, 7).text(), text, "{bytes:?}");
        }
    }
}
