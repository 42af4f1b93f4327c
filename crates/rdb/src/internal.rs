//! What Ringfort's other crates need, and other programs are not offered.

pub use crate::module::{FieldReader, FieldWriter, ModuleKey, ModuleType};
pub use crate::packed::Backlen;
use crate::write::{self, file::Format};
use crate::{
    Dialect, FileReader, Stream, StreamEntries, Value,
    payload::{Parts, StreamPieces},
};

/// What a value has that not every server can read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Features {
    /// It is a hash with a field that expires.
    pub has_expiring_fields: bool,
    /// It is a stream with a pending entry that no consumer owns.
    pub has_released: bool,
    /// It is a stream whose encoding differs between the widths of backlens.
    pub depends_on_backlen: bool,
    /// It is a JSON document or a Bloom filter.
    pub module: Option<ModuleType>,
}

impl Features {
    /// Examines a value.
    pub fn of(value: &Value) -> Self {
        match value {
            Value::Hash(hash) => Self { has_expiring_fields: hash.has_expiries(), ..Self::default() },
            Value::Stream(stream) => {
                let mut texts = stream.entries.iter().flat_map(|(_, texts)| texts);
                let depends_on_backlen = texts.any(|text| Backlen::matters_for(text.len()));
                Self { has_released: stream.has_released(), depends_on_backlen, ..Self::default() }
            }
            _ => Self::default(),
        }
    }
}

/// Encodes a stream as a DUMP payload for a server that reads files of `format`. Released entries need Redis 8.8.
pub fn dump_stream(stream: &Stream, format: Format, width: Backlen) -> Vec<u8> {
    let code = match stream.has_released() {
        true => write::stream::CODE_WITH_RELEASED,
        false => write::stream::code(format != Format::Common),
    };
    let mut out = vec![code];
    write::stream::write_for(stream, format, width, &mut out);
    write::seal(write::version_of(code), &mut out);
    out
}

/// Takes the key of the latest [`FileError::Key`](crate::FileError::Key), if it was rejected only for its [`ModuleType`].
pub fn take_module_key(reader: &mut FileReader) -> Option<ModuleKey> {
    reader.module_key.take()
}

/// Whether all records of this RDB version are known.
pub fn is_known_version(version: u16) -> bool {
    Dialect::of_version(version).is_some()
}

/// Sets whether a payload may have [short](Backlen::Short) backlens, as it may by default.
pub fn take_short_backlens(parts: &mut Parts<'_>, takes: bool) {
    parts.takes_short_backlens = takes;
}

/// Sets whether the groups of a stream from before Redis 7.0 get a count of read entries, as they do by default.
pub fn derive_entries_read(pieces: &mut StreamPieces<'_>, derives: bool) {
    pieces.cursor.derives_entries_read = derives;
}

/// Writes a stream's entries as blocks with backlens of this width, and returns the number of blocks.
pub fn stream_blocks(entries: &StreamEntries, width: Backlen, out: &mut Vec<u8>) -> u64 {
    write::stream::blocks_of_width(entries, width, out)
}

/// The total length of a value's strings. Of a stream it counts only the entries.
pub fn text_bytes(value: &Value) -> usize {
    match value {
        Value::String(string) => string.len(),
        Value::List(texts) | Value::Set(texts) => texts.text_bytes(),
        Value::Hash(hash) => hash.texts.text_bytes(),
        Value::SortedSet(set) => set.members.text_bytes(),
        Value::Stream(stream) => stream.entries.iter().flat_map(|(_, texts)| texts).map(<[u8]>::len).sum(),
    }
}
