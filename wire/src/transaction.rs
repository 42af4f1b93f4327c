//! WATCH and EXEC as a partition gets them: each is one [command](crate::request::CommandBody), so that a transaction is
//! retried, logged and executed exactly once like any other.
//!
//! - WATCH is a read. It answers an array with one [`WatchedVersion`] for each key.
//! - EXEC has two arguments. The first holds its [`WatchedKey`]s: seen (8), database (1), length (4), key. The second holds its
//!   commands: length (4), command.

use crate::frame::{Reader, WireError, put_bytes};

/// What WATCH saw of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatchedVersion {
    /// The last entry that its partition had applied.
    pub index: u64,
    /// Whether the key was there.
    pub exists: bool,
}

impl WatchedVersion {
    /// Reads what [`WatchedVersion::number`] gave.
    pub fn from_number(number: u64) -> Self {
        Self { index: number >> 1, exists: number & 1 == 1 }
    }

    /// Both in one number.
    pub fn number(self) -> u64 {
        self.index << 1 | u64::from(self.exists)
    }
}

/// A key that must not have changed since it was seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatchedKey<'a> {
    /// What WATCH answered.
    pub seen: WatchedVersion,
    /// Below 16.
    pub database: u8,
    /// The key.
    pub key: &'a [u8],
}

impl<'a> WatchedKey<'a> {
    /// Appends it.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.seen.number().to_le_bytes());
        out.push(self.database);
        put_bytes(out, self.key);
    }

    /// Reads the next one.
    ///
    /// # Errors
    /// It is malformed.
    pub fn decode(r: &mut Reader<'a>) -> Result<Self, WireError> {
        let watched_key =
            Self { seen: WatchedVersion::from_number(r.u64()?), database: r.u8()?, key: r.bytes()? };
        if watched_key.database < crate::request::DATABASES { Ok(watched_key) } else { Err(r.malformed()) }
    }
}

/// Appends the command that `encode` writes to those of a transaction.
pub fn put_command(out: &mut Vec<u8>, encode: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    encode(out);
    let len = (out.len() - start - 4) as u32;
    out[start..start + 4].copy_from_slice(&len.to_le_bytes());
}

/// The encoded commands of a transaction. It holds the bytes that are left; if any are at its end, they are malformed.
#[derive(Debug, Clone)]
pub struct Commands<'a>(pub &'a [u8]);

impl<'a> Iterator for Commands<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        let mut r = Reader::new(self.0, "transaction");
        let command = r.bytes().ok()?;
        self.0 = r.rest();
        Some(command)
    }
}

pub use crate::compat::transaction::*;
