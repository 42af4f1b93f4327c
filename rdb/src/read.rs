//! Reading one value of any type.

mod collections;
mod stream;

use crate::{
    Dialect, ReadError, Value,
    input::Input,
    packed::{read_intset, read_listpack, read_ziplist, read_zipmap},
};

/// Reads so many entries of a collection, or nodes of a list.
pub(crate) type ReadCounted = fn(&mut Input<'_>, u64) -> Result<Value, ReadError>;

/// How a type is read that is a number and so many entries: the forms of large collections.
pub(crate) fn counted(code: u8) -> Option<ReadCounted> {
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
        18 => |input, len| quicklist(input, len, read_listpack, true).map(Value::List),
        _ => return None,
    })
}

/// Reads the value of a type as servers number them.
pub(crate) fn read_value(code: u8, dialect: Dialect, input: &mut Input<'_>) -> Result<Value, ReadError> {
    use collections::{
        expiring_hash, expiring_listpack, packed_hash, packed_list, packed_set, packed_sorted_set,
        valkey_hash,
    };
    if let Some(read) = counted(code) {
        let len = input.collection_len()?;
        return read(input, len);
    }
    Ok(match (code, dialect) {
        (0, _) => Value::String(input.text()?.into_vec()),
        (9, _) => Value::Hash(packed_hash(input, read_zipmap)?),
        (10, _) => Value::List(packed_list(input, read_ziplist)?),
        (11, _) => Value::Set(packed_set(input, read_intset)?),
        (12, _) => Value::SortedSet(packed_sorted_set(input, read_ziplist)?),
        (13, _) => Value::Hash(packed_hash(input, read_ziplist)?),
        (15, _) => Value::Stream(stream::read(input, 1)?),
        (16, _) => Value::Hash(packed_hash(input, read_listpack)?),
        (17, _) => Value::SortedSet(packed_sorted_set(input, read_listpack)?),
        (19, _) => Value::Stream(stream::read(input, 2)?),
        (20, _) => Value::Set(packed_set(input, read_listpack)?),
        (21, _) => Value::Stream(stream::read(input, 3)?),
        (22, Dialect::Valkey) => Value::Hash(valkey_hash(input)?),
        // Release candidates of Redis 7.4 had no earliest expiry in front.
        (22, Dialect::Redis) => Value::Hash(expiring_hash(input, 1)?),
        (23, Dialect::Redis) => Value::Hash(expiring_listpack(input)?),
        (24, Dialect::Redis) => {
            let earliest = input.u64()?;
            Value::Hash(expiring_hash(input, earliest)?)
        }
        (25, Dialect::Redis) => {
            let _earliest = input.u64()?;
            Value::Hash(expiring_listpack(input)?)
        }
        (26, Dialect::Redis) => Value::Stream(stream::read(input, 4)?),
        (27, Dialect::Redis) => Value::Stream(stream::read(input, 5)?),
        _ => return Err(ReadError::Unsupported(code)),
    })
}
