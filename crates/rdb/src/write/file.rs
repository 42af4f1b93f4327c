//! Encodes the parts of an [RDB file](crate::file) around its values.
//!
//! A file is a [`header`], any number of [`aux`] fields, [`library`] sources, [`database`] numbers and keys, and [`END`]
//! followed by the [checksum](crate::payload::Checksum) of everything before it. A database may be selected repeatedly.

use super::{len, text};

/// The last byte before the checksum.
pub const END: u8 = 255;

/// The version of a file. Each holds expiring hash fields in its own way, or not at all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// Version 10, for Redis since 7.0 and every Valkey. No hash field expires, and a consumer of a stream has no time of
    /// its last activity.
    Common,
    /// Version 12, for Redis since 7.4.
    Redis,
    /// Version 80, for Valkey since 9.0.
    Valkey,
    /// Version 14, for Redis since 8.8. A pending entry of a stream needs no consumer.
    RedisFrom8_8,
}

/// Writes the start of a file.
pub fn header(format: Format, out: &mut Vec<u8>) {
    out.extend_from_slice(match format {
        Format::Common => b"REDIS0010",
        Format::Redis => b"REDIS0012",
        Format::Valkey => b"VALKEY080",
        Format::RedisFrom8_8 => b"REDIS0014",
    });
}

/// Writes an auxiliary field. Servers ignore the names that they do not know.
pub fn aux(name: &str, value: &str, out: &mut Vec<u8>) {
    out.push(250);
    text(name.as_bytes(), out);
    text(value.as_bytes(), out);
}

/// Writes the source of a function library.
pub fn library(code: &[u8], out: &mut Vec<u8>) {
    out.push(245);
    text(code, out);
}

/// Selects the database of the keys that follow.
pub fn database(number: u8, out: &mut Vec<u8>) {
    out.push(254);
    len(number.into(), out);
}

/// Writes all that precedes the value of a key: its expiry in Unix milliseconds, the value's type code, and its name.
pub fn key(expires_ms: Option<u64>, code: u8, name: &[u8], out: &mut Vec<u8>) {
    if let Some(ms) = expires_ms {
        out.push(252);
        out.extend_from_slice(&ms.to_le_bytes());
    }
    out.push(code);
    text(name, out);
}
