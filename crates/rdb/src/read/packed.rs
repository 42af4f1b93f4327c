//! Decodes a collection that is stored as one [packed](crate::packed) string, whole or in parts.

use super::collections::{expiring_listpack, packed_hash, packed_set, packed_sorted_set, unpacked};
use crate::{
    Dialect, ReadError, Texts, Value,
    input::Input,
    packed::{Position, Resume, resume_intset, resume_ziplist},
    texts::Text,
};

/// Number of elements in a part. It divides into pairs, and into the triples of a hash with expiring fields.
const PART_LEN: usize = 6 * 100;

/// Makes a value from the elements of whole entries.
type Build = fn(Texts) -> Result<Value, ReadError>;

/// The decoder for a packed type.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Packed {
    resume: Resume,
    build: Build,
}

impl Packed {
    /// Selects the decoder for a type code, and reads any header before the string. Returns `None` for other types.
    pub(crate) fn begin(
        code: u8,
        dialect: Dialect,
        input: &mut Input<'_>,
    ) -> Result<Option<Self>, ReadError> {
        let resume: Resume = match (code, dialect) {
            (10 | 12 | 13, _) => resume_ziplist,
            (11, _) => resume_intset,
            (16 | 17 | 20, _) | (23, Dialect::Redis) => input.listpack_part_decoder(),
            (25, Dialect::Redis) => {
                let _earliest_expiry = input.u64()?;
                input.listpack_part_decoder()
            }
            _ => return Ok(None),
        };
        let build: Build = match code {
            10 => |texts| Ok(Value::List(texts)),
            11 | 20 => |texts| packed_set(texts).map(Value::Set),
            12 | 17 => |texts| packed_sorted_set(&texts).map(Value::SortedSet),
            13 | 16 => |texts| packed_hash(texts).map(Value::Hash),
            _ => |texts| expiring_listpack(&texts).map(Value::Hash),
        };
        Ok(Some(Self { resume, build }))
    }

    /// Decodes the whole collection.
    pub(crate) fn read(self, input: &mut Input<'_>) -> Result<Value, ReadError> {
        let unpack = |bytes: &[u8], out: &mut Texts| {
            (self.resume)(bytes, &mut Position::default(), usize::MAX, out).map(drop)
        };
        (self.build)(unpacked(input, unpack)?)
    }

    /// Reads and decompresses the string, to decode it in parts.
    pub(crate) fn open<'a>(self, input: &mut Input<'a>) -> Result<PackedParts<'a>, ReadError> {
        let before = input.left();
        let text = input.text()?;
        Ok(PackedParts { form: self, text, input_bytes: before - input.left(), at: Position::default() })
    }
}

/// A packed collection that is partly decoded.
#[derive(Debug)]
pub(crate) struct PackedParts<'a> {
    form: Packed,
    text: Text<'a>,
    /// The size of `text` in the input, where it may be compressed.
    input_bytes: usize,
    at: Position,
}

impl PackedParts<'_> {
    /// Decodes the next entries. Also returns whether they are the last.
    pub(crate) fn read(&mut self) -> Result<(Value, bool), ReadError> {
        let mut texts = Texts::default();
        let is_last =
            self.text.with(|bytes| (self.form.resume)(bytes, &mut self.at, PART_LEN, &mut texts))?;
        if texts.is_empty() { Err(ReadError::Empty) } else { Ok(((self.form.build)(texts)?, is_last)) }
    }

    /// The share of the input that belongs to the entries that have not been decoded.
    pub(crate) fn bytes_left(&self) -> usize {
        let all = self.text.with(<[u8]>::len) as u128;
        (self.input_bytes as u128 * (all - self.at.bytes as u128) / all.max(1)) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::PART_LEN;
    use crate::{
        Texts, Value,
        packed::{Backlen, write_listpack},
        payload::Parts,
        write,
    };

    #[test]
    fn every_encoding_is_read_in_parts() {
        for len in [1, PART_LEN as u16, 2 * PART_LEN as u16 + 1] {
            let texts: Texts = (0..len).map(|n| n.to_string()).collect();
            let mut intset = [2, u32::from(len)].map(u32::to_le_bytes).concat();
            intset.extend((0..len).flat_map(u16::to_le_bytes));
            // Each element takes 4 bytes: the size of the previous one, a tag, and an integer of 16 bits.
            let mut ziplist = [11, 6].map(|head| (head + 4 * u32::from(len)).to_le_bytes()).concat();
            ziplist.extend(len.to_le_bytes());
            ziplist
                .extend((0..len).flat_map(|n| [if n == 0 { 0 } else { 4 }, 0xc0, n as u8, (n >> 8) as u8]));
            ziplist.push(0xff);
            for (code, packed) in [(10, ziplist), (11, intset), (20, write_listpack(&texts, Backlen::Padded))]
            {
                let mut payload = vec![code];
                write::text(&packed, &mut payload);
                write::seal(11, &mut payload);
                let (mut parts, mut read) = (Parts::extended(&payload, 0).unwrap(), Texts::default());
                let mut left = parts.bytes_left();
                while let Some(part) = parts.next() {
                    let Ok(Value::List(part) | Value::Set(part)) = part else {
                        panic!("type {code}: {part:?}")
                    };
                    assert!(part.len() <= PART_LEN && parts.bytes_left() < left, "type {code}");
                    read.extend(&part);
                    left = parts.bytes_left();
                }
                assert_eq!((&read, left), (&texts, 0), "type {code}");
            }
        }
    }
}
