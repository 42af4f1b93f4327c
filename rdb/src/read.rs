//! Reading one value of any type.

mod collections;
mod stream;

use crate::{
    Dialect, ReadError, Value,
    input::Input,
    packed::{read_intset, read_listpack, read_ziplist, read_zipmap},
};

/// Reads the value of a type as servers number them.
pub(crate) fn read_value(code: u8, dialect: Dialect, input: &mut Input<'_>) -> Result<Value, ReadError> {
    use collections::{
        expiring_hash, expiring_listpack, hash, list, packed_hash, packed_list, packed_set,
        packed_sorted_set, quicklist, set, sorted_set, valkey_hash,
    };
    Ok(match (code, dialect) {
        (0, _) => Value::String(input.text()?.into_vec()),
        (1, _) => Value::List(list(input)?),
        (2, _) => Value::Set(set(input)?),
        (3, _) => Value::SortedSet(sorted_set(input, collections::text_score)?),
        (4, _) => Value::Hash(hash(input)?),
        (5, _) => Value::SortedSet(sorted_set(input, |input| input.u64().map(f64::from_bits))?),
        (9, _) => Value::Hash(packed_hash(input, read_zipmap)?),
        (10, _) => Value::List(packed_list(input, read_ziplist)?),
        (11, _) => Value::Set(packed_set(input, read_intset)?),
        (12, _) => Value::SortedSet(packed_sorted_set(input, read_ziplist)?),
        (13, _) => Value::Hash(packed_hash(input, read_ziplist)?),
        (14, _) => Value::List(quicklist(input, read_ziplist, false)?),
        (15, _) => Value::Stream(stream::read(input, 1)?),
        (16, _) => Value::Hash(packed_hash(input, read_listpack)?),
        (17, _) => Value::SortedSet(packed_sorted_set(input, read_listpack)?),
        (18, _) => Value::List(quicklist(input, read_listpack, true)?),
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
