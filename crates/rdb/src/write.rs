//! Encodes values, whole or piece by piece.
//!
//! A caller that has no [`Value`] writes the type code, the [`len`], and each element with [`text`]: a field and its
//! value for a hash, a member and its [`score`] for a sorted set. It finishes a payload with [`seal`]. Every Redis
//! since 4.0 and every Valkey reads these plain encodings, and chooses its own encoding when it loads them.

use crate::{Dialect, Hash, Value, crc::crc64, number::parse_i64};

pub mod file;
pub mod stream;

/// The RDB type codes that this crate writes.
pub mod code {
    /// A string.
    pub const STRING: u8 = 0;
    /// A length, then the elements.
    pub const LIST: u8 = 1;
    /// A length, then the members.
    pub const SET: u8 = 2;
    /// A length, then alternating fields and values.
    pub const HASH: u8 = 4;
    /// A length, then alternating members and scores.
    pub const SORTED_SET: u8 = 5;
    pub(crate) const STREAM_OF_7_0: u8 = 19;
    pub(crate) const STREAM: u8 = 21;
    pub(crate) const STREAM_OF_8_8: u8 = 27;
    /// A length, then each field, its value and its expiry (8 bytes; all bits set for none).
    pub const EXPIRING_HASH_VALKEY: u8 = 22;
    /// The earliest expiry (8 bytes) and a length. Each field and value is then preceded by its expiry, encoded as a
    /// length: 0 for none, or 1 plus the milliseconds since the earliest.
    pub const EXPIRING_HASH_REDIS: u8 = 24;
}

/// The RDB version for the plain types, which is that of Redis 5.0 and 6.
pub const VERSION: u16 = 9;

/// Returns the RDB version to declare in a payload of type `code`.
pub fn version_of(code: u8) -> u16 {
    match code {
        code::STREAM_OF_7_0 => 10,
        code::STREAM => 11,
        code::EXPIRING_HASH_REDIS => 12,
        code::STREAM_OF_8_8 => 14,
        code::EXPIRING_HASH_VALKEY => 80,
        _ => VERSION,
    }
}

/// Writes a length.
pub fn len(len: u64, out: &mut Vec<u8>) {
    match len {
        0..0x40 => out.push(len as u8),
        0x40..0x4000 => out.extend_from_slice(&(0x4000 | len as u16).to_be_bytes()),
        0x4000..0x1_0000_0000 => {
            out.push(0x80);
            out.extend_from_slice(&(len as u32).to_be_bytes());
        }
        _ => {
            out.push(0x81);
            out.extend_from_slice(&len.to_be_bytes());
        }
    }
}

/// Writes a string. A canonical integer of up to 32 bits is written in the integer encoding.
pub fn text(text: &[u8], out: &mut Vec<u8>) {
    // The longest 32-bit integer, "-2147483648", has 11 bytes.
    let int = if text.len() <= 11 { parse_i64(text) } else { None };
    if let Some(n) = int.and_then(|n| i8::try_from(n).ok()) {
        out.extend_from_slice(&[0xc0, n as u8]);
    } else if let Some(n) = int.and_then(|n| i16::try_from(n).ok()) {
        out.push(0xc1);
        out.extend_from_slice(&n.to_le_bytes());
    } else if let Some(n) = int.and_then(|n| i32::try_from(n).ok()) {
        out.push(0xc2);
        out.extend_from_slice(&n.to_le_bytes());
    } else {
        len(text.len() as u64, out);
        out.extend_from_slice(text);
    }
}

/// Writes the score of a member.
pub fn score(score: f64, out: &mut Vec<u8>) {
    out.extend_from_slice(&score.to_le_bytes());
}

/// Finishes a payload by appending its version and checksum. `out` must hold this payload and nothing else.
pub fn seal(version: u16, out: &mut Vec<u8>) {
    out.extend_from_slice(&version.to_le_bytes());
    let crc = crc64(0, out);
    out.extend_from_slice(&crc.to_le_bytes());
}

/// Returns a value's type code and the RDB version to declare for it.
pub(crate) fn type_of(value: &Value, dialect: Dialect) -> (u8, u16) {
    match value {
        Value::String(_) => (code::STRING, VERSION),
        Value::List(_) => (code::LIST, VERSION),
        Value::Set(_) => (code::SET, VERSION),
        Value::Hash(hash) if hash.has_expiries() => match dialect {
            Dialect::Redis => (code::EXPIRING_HASH_REDIS, version_of(code::EXPIRING_HASH_REDIS)),
            Dialect::Valkey => (code::EXPIRING_HASH_VALKEY, 80),
        },
        Value::Hash(_) => (code::HASH, VERSION),
        Value::SortedSet(_) => (code::SORTED_SET, VERSION),
        Value::Stream(stream) if stream.has_released() => {
            (code::STREAM_OF_8_8, version_of(code::STREAM_OF_8_8))
        }
        Value::Stream(_) => (code::STREAM, 11),
    }
}

/// Writes a value without its type.
pub(crate) fn value(value: &Value, dialect: Dialect, out: &mut Vec<u8>) {
    match value {
        Value::String(string) => text(string, out),
        Value::List(elements) | Value::Set(elements) => {
            len(elements.len() as u64, out);
            elements.iter().for_each(|element| text(element, out));
        }
        Value::Hash(hash) if hash.has_expiries() => expiring_hash(hash, dialect, out),
        Value::Hash(hash) => {
            len(hash.len() as u64, out);
            for (field, value, _) in hash.iter() {
                text(field, out);
                text(value, out);
            }
        }
        Value::SortedSet(set) => {
            len(set.len() as u64, out);
            for (member, of) in set.iter() {
                text(member, out);
                score(of, out);
            }
        }
        Value::Stream(stream) => stream::write(stream, out),
    }
}

fn expiring_hash(hash: &Hash, dialect: Dialect, out: &mut Vec<u8>) {
    let earliest = hash.iter().filter_map(|(.., expiry)| expiry).min().unwrap_or(0);
    if dialect == Dialect::Redis {
        out.extend_from_slice(&earliest.to_le_bytes());
    }
    len(hash.len() as u64, out);
    for (field, value, expiry) in hash.iter() {
        if dialect == Dialect::Redis {
            len(expiry.map_or(0, |at| at - earliest + 1), out);
        }
        text(field, out);
        text(value, out);
        if dialect == Dialect::Valkey {
            out.extend_from_slice(&expiry.unwrap_or(u64::MAX).to_le_bytes());
        }
    }
}
