//! RDB files, as SAVE writes them, from bytes that come in pieces.
//!
//! ```text
//! "REDIS" and 4 digits, or "VALKEY" and 3: the version
//! records: a byte that says what it is, then its parts
//!     250 name, value                 about the file
//!     254 number                      the database of what follows
//!     252 or 253, 248, 249            expiry, idle time, frequency of the next key
//!     0 to 27 key, value              a key
//!     255                             the end, then CRC-64/REDIS of all before, or 0
//! ```

mod extent;
mod layout;
mod reader;

pub use reader::FileReader;

use crate::{ReadError, Value};

/// Bounds of what a file may ask for.
#[derive(Debug, Clone, Copy)]
pub struct FileLimits {
    /// Longest record, bytes: a key with its value as it is in the file. So much is kept until it is there whole.
    pub record_bytes_max: usize,
    /// What the compressed texts of a value may take in all, bytes.
    pub expanded_bytes_max: usize,
}

/// Why a file is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    /// It begins as no RDB file does.
    #[error("this is no RDB file")]
    NoRdbFile,
    /// A newer server wrote it.
    #[error("RDB version {0} is not supported")]
    Version(u16),
    /// A key whose value is refused. The reader stands behind it and can go on; after any other error it has ended.
    #[error("key '{}': {error}", .key.escape_ascii())]
    Key {
        /// The key.
        key: Vec<u8>,
        /// Why.
        error: ReadError,
    },
    /// A record whose end cannot be found, or a damaged one.
    #[error("at byte {at}: {error}")]
    Record {
        /// Where it begins in the file.
        at: u64,
        /// Why.
        error: ReadError,
    },
    /// The file was damaged.
    #[error("the checksum is wrong")]
    Checksum,
}

/// What is in a file.
#[derive(Debug, Clone, PartialEq)]
pub enum Record {
    /// Something about the file: who wrote it, and when.
    Aux(Vec<u8>, Vec<u8>),
    /// The source of a library of functions.
    Function(Vec<u8>),
    /// A key.
    Key(Box<KeyRecord>),
    /// The end; the checksum is right, or there is none.
    End,
}

/// A key with its value and what goes with it.
#[derive(Debug, Clone, PartialEq)]
pub struct KeyRecord {
    /// The number of its database.
    pub database: u64,
    /// The key.
    pub key: Vec<u8>,
    /// The value.
    pub value: Value,
    /// When it expires, Unix time in milliseconds. That may have passed.
    pub expires_ms: Option<u64>,
    /// For how many seconds it had not been used, when the server went by that.
    pub idle_s: Option<u64>,
    /// How often it was used, on Redis's logarithmic scale, when the server went by that.
    pub frequency: Option<u8>,
}
