//! Redis's serialisation of values: what DUMP replies, RESTORE takes, and RDB files hold.
//!
//! No I/O happens here, and nothing here knows the store: bytes come in as slices and go out into a `Vec<u8>`.
//!
//! - [`value`]: the values.
//! - [`payload`]: the payloads of DUMP and RESTORE.
//! - [`functions`]: those of FUNCTION DUMP and FUNCTION RESTORE.
//! - [`mod@file`]: RDB files, from bytes that come in pieces.
//! - [`mod@write`]: the parts of values, for those who have none in one piece.
//!
//! Read is what Redis 2.6 to 8.8 and Valkey up to 9.1 write, in all their encodings. Modules' values and the arrays of Redis
//! 8.8 are refused.

mod crc;
mod dialect;
mod error;
pub mod file;
pub mod functions;
mod input;
mod lzf;
mod number;
mod packed;
pub mod payload;
mod read;
pub mod stream;
pub mod texts;
pub mod value;
pub mod write;

pub use dialect::Dialect;
pub use error::{PayloadError, ReadError};
pub use file::{FileError, FileLimits, FileReader, KeyRecord, Record};
pub use payload::{dump, restore};
pub use stream::{Stream, StreamConsumer, StreamEntries, StreamGroup, StreamId, StreamPending};
pub use texts::Texts;
pub use value::{Hash, SortedSet, Value};
