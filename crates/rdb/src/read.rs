//! Decodes one value of any type.

mod collections;
pub(crate) mod packed;
pub(crate) mod pieces;
mod stream;

use crate::{
    Dialect, ReadError, Value,
    input::Input,
    packed::{read_ziplist, read_zipmap},
};
use packed::Packed;

/// A decoder for the given number of a collection's entries, or of a list's nodes.
type ReadCounted = fn(&mut Input<'_>, u64) -> Result<Value, ReadError>;

/// The decoder for a type that is stored as a count followed by that many entries, as large collections are.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Counted {
    Plain(ReadCounted),
    /// A hash with expiring fields, whose expiries are relative to this Unix time in milliseconds.
    Since(u64),
}

impl Counted {
    /// Selects the decoder for a type code, and reads any header before the count. Returns `None` for other types.
    pub(crate) fn begin(
        code: u8,
        dialect: Dialect,
        input: &mut Input<'_>,
    ) -> Result<Option<Self>, ReadError> {
        Ok(match (code, dialect) {
            (22, Dialect::Valkey) => {
                Some(Self::Plain(|input, len| collections::valkey_hash(input, len).map(Value::Hash)))
            }
            // Release candidates of Redis 7.4 stored absolute expiries, with no earliest expiry in front.
            (22, Dialect::Redis) => Some(Self::Since(1)),
            (24, Dialect::Redis) => Some(Self::Since(input.u64()?)),
            _ => counted(code).map(Self::Plain),
        })
    }

    /// Decodes the next `len` entries.
    pub(crate) fn read(self, input: &mut Input<'_>, len: u64) -> Result<Value, ReadError> {
        match self {
            Self::Plain(read) => read(input, len),
            Self::Since(earliest) => collections::expiring_hash(input, len, earliest).map(Value::Hash),
        }
    }
}

fn counted(code: u8) -> Option<ReadCounted> {
    use collections::{hash, list, quicklist, set, sorted_set, text_score};
    Some(match code {
        1 => |input, len| list(input, len).map(Value::List),
        2 => |input, len| set(input, len).map(Value::Set),
        3 => |input, len| sorted_set(input, len, text_score).map(Value::SortedSet),
        4 => |input, len| hash(input, len).map(Value::Hash),
        5 => {
            |input, len| sorted_set(input, len, |input| input.u64().map(f64::from_bits)).map(Value::SortedSet)
        }
        14 => |input, len| quicklist(input, len, read_ziplist, false).map(Value::List),
        18 => |input, len| quicklist(input, len, input.listpack_decoder(), true).map(Value::List),
        _ => return None,
    })
}

/// Decodes a value whose RDB type code is `code`.
pub(crate) fn read_value(code: u8, dialect: Dialect, input: &mut Input<'_>) -> Result<Value, ReadError> {
    if let Some(form) = Counted::begin(code, dialect, input)? {
        let len = input.collection_len()?;
        return form.read(input, len);
    }
    if let Some(form) = Packed::begin(code, dialect, input)? {
        return form.read(input);
    }
    Ok(match (code, dialect) {
        (0, _) => Value::String(input.text()?.into_vec()),
        (9, _) => Value::Hash(collections::packed_hash(collections::unpacked(input, read_zipmap)?)?),
        (15, _) => Value::Stream(stream::read(input, 1)?),
        (19, _) => Value::Stream(stream::read(input, 2)?),
        (21, _) => Value::Stream(stream::read(input, 3)?),
        (26, Dialect::Redis) => Value::Stream(stream::read(input, 4)?),
        (27, Dialect::Redis) => Value::Stream(stream::read(input, 5)?),
        _ => return Err(ReadError::Unsupported(code)),
    })
}
