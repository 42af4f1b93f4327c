//! The encoding of WATCH and EXEC. Each is a single [command](crate::request::CommandBody), so a transaction is
//! retried, logged and executed exactly once like any other write.
//!
//! - WATCH is a read. It answers an array with one [`WatchedVersion`] for each key.
//! - EXEC has two arguments. The first holds its [`WatchedKey`]s: seen (8), database (1), length (4), key. The second holds its
//!   commands: length (4), command.

use crate::frame::{Reader, WireError, put_bytes};

/// The state of a key at the time of WATCH.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatchedVersion {
    /// The applied index of the key's partition.
    pub index: u64,
    /// Whether the key existed.
    pub exists: bool,
}

impl WatchedVersion {
    /// The inverse of [`WatchedVersion::number`].
    pub fn from_number(number: u64) -> Self {
        Self { index: number >> 1, exists: number & 1 == 1 }
    }

    /// Packs the index and the flag into one number.
    pub fn number(self) -> u64 {
        self.index << 1 | u64::from(self.exists)
    }
}

/// A key that must not have changed since WATCH, or EXEC fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatchedKey<'a> {
    /// What WATCH answered.
    pub seen: WatchedVersion,
    /// The key's database, below [`crate::request::DATABASES`].
    pub database: u8,
    /// The key.
    pub key: &'a [u8],
}

impl<'a> WatchedKey<'a> {
    /// Appends the encoded key.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.seen.number().to_le_bytes());
        out.push(self.database);
        put_bytes(out, self.key);
    }

    /// Reads the next watched key.
    ///
    /// # Errors
    /// The bytes are malformed.
    pub fn decode(r: &mut Reader<'a>) -> Result<Self, WireError> {
        let watched_key =
            Self { seen: WatchedVersion::from_number(r.u64()?), database: r.u8()?, key: r.bytes()? };
        if watched_key.database < crate::request::DATABASES { Ok(watched_key) } else { Err(r.malformed()) }
    }
}

/// Appends the command that `encode` writes to a transaction's commands, with a length prefix.
pub fn put_command(out: &mut Vec<u8>, encode: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    encode(out);
    let len = (out.len() - start - 4) as u32;
    out[start..start + 4].copy_from_slice(&len.to_le_bytes());
}

/// Iterates over a transaction's encoded commands. The field holds the unread bytes; any that remain at the end are
/// malformed.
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
