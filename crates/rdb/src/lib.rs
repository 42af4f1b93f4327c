//! Redis's RDB serialisation of values, as used by DUMP, RESTORE and RDB files.
//!
//! This crate does no I/O and knows nothing of the store: it reads from slices and writes to a `Vec<u8>`.
//!
//! - [`value`]: the decoded values.
//! - [`payload`]: the payloads of DUMP and RESTORE.
//! - [`functions`]: the payloads of FUNCTION DUMP and FUNCTION RESTORE.
//! - [`mod@file`]: an incremental reader of RDB files.
//! - [`mod@write`]: primitives for callers that encode a value piece by piece.
//!
//! It reads what Redis 2 to 8.8 and Valkey up to 9.1 write, in all their encodings. Module values and the arrays of
//! Redis 8.8 are rejected, and [`payload::Foreign`] names them.

mod crc;
mod dialect;
mod error;
mod features;
pub mod file;
pub mod functions;
mod input;
mod lzf;
mod module;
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
pub use features::Features;
pub use file::{FileError, FileLimits, FileReader, KeyRecord, Record};
pub use module::{FieldReader, FieldWriter, ModuleKey, ModuleType};
pub use packed::Backlen;
pub use payload::{dump, dump_stream, restore};
pub use stream::{Stream, StreamConsumer, StreamEntries, StreamGroup, StreamId, StreamPending};
pub use texts::Texts;
pub use value::{Hash, SortedSet, Value};
