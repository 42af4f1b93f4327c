//! An incremental reader for RDB files, as SAVE writes them.
//!
//! ```text
//! "REDIS" and 4 digits, or "VALKEY" and 3: the version
//! records: an opcode or value type of one byte, then the record's parts
//!     250 name, value                 an auxiliary field
//!     254 number                      the database of the following keys
//!     252 or 253, 248, 249            expiry, idle time, frequency of the next key
//!     243                             in Redis, metadata of the next key; in Valkey, slots that are being imported
//!     0 to 28 key, value              a key
//!     255                             the end; since version 5, then CRC-64/REDIS of all preceding bytes, or 0
//! ```

mod extent;
mod layout;
mod reader;
mod record;

pub use reader::FileReader;

use crate::{ReadError, Value};

/// Limits on the memory that reading a file may take.
#[derive(Debug, Clone, Copy)]
pub struct FileLimits {
    /// Maximum size in bytes of one encoded record, such as a key with its value. A record is buffered until it is
    /// complete.
    pub record_bytes_max: usize,
    /// Maximum total size in bytes of one value's compressed strings after decompression.
    pub expanded_bytes_max: usize,
}

/// Why a file, or one key in it, was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    /// The file does not start with an RDB header.
    #[error("this is no RDB file")]
    NoRdbFile,
    /// The file's RDB version is unknown.
    #[error("RDB version {0} is not supported")]
    Version(u16),
    /// The value of one key was rejected. The reader can continue with the next record, unlike after any other error.
    #[error("key '{}': {error}", .key.escape_ascii())]
    Key {
        /// The key.
        key: Vec<u8>,
        /// What is wrong with the value.
        error: ReadError,
    },
    /// A record is corrupt or too large, or its end cannot be determined.
    #[error("at byte {at}: {error}")]
    Record {
        /// The record's offset in the file.
        at: u64,
        /// What is wrong with the record.
        error: ReadError,
    },
    /// The checksum at the end does not match the file's contents.
    #[error("the checksum is wrong")]
    Checksum,
}

/// A record of an RDB file.
#[derive(Debug, Clone, PartialEq)]
pub enum Record {
    /// An auxiliary field as a name and a value, such as the server's version or the time of saving.
    Aux(Vec<u8>, Vec<u8>),
    /// The source code of a function library.
    Function(Vec<u8>),
    /// A key with its value.
    Key(Box<KeyRecord>),
    /// The end of the file. Its checksum was correct or absent.
    End,
}

/// A key with its value and metadata.
#[derive(Debug, Clone, PartialEq)]
pub struct KeyRecord {
    /// The number of the key's database.
    pub database: u64,
    /// The key.
    pub key: Vec<u8>,
    /// The value.
    pub value: Value,
    /// The expiry as Unix time in milliseconds, which may be in the past. `None` if the key does not expire.
    pub expires_ms: Option<u64>,
    /// The key's idle time in seconds. Present only if the server had an LRU eviction policy.
    pub idle_s: Option<u64>,
    /// The key's logarithmic access counter. Present only if the server had an LFU eviction policy.
    pub frequency: Option<u8>,
}
