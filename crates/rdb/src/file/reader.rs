//! Buffers the input until a record is complete, then decodes that record.

use core::ops::RangeInclusive;

use super::{
    FileError, FileLimits, KeyRecord, Record,
    extent::Extent,
    layout::{layout, opcode},
    record::{Decoded, read},
};
use crate::{
    Dialect, ReadError,
    crc::crc64,
    input::Input,
    module::{self, ModuleKey},
    payload::Foreign,
};

const HEADER_BYTES: usize = 9;
/// The first RDB version whose files end with a checksum.
const CHECKSUM_VERSION: u16 = 5;
/// Size of a record after which the buffer is freed, so that a large value is not held twice while the caller uses it.
const LARGE_RECORD_BYTES: usize = 16 << 20;
/// Most names of modules that are remembered.
const MODULES_MAX: usize = 64;
/// Most ranges of imported slots: one for each slot.
const IMPORTED_RANGES_MAX: usize = 1 << 14;

/// An incremental reader of an RDB file.
///
/// Feed it with [`push`](Self::push), and take the records with [`next_record`](Self::next_record). The file is
/// complete only once [`Record::End`] has been returned. Any bytes after that are ignored.
#[derive(Debug)]
pub struct FileReader {
    limits: FileLimits,
    /// The buffered input. The current record starts at `start`; the bytes before it have been consumed.
    bytes: Vec<u8>,
    start: usize,
    /// The offset of `bytes[0]` in the file.
    offset: u64,
    /// The checksum of all consumed bytes.
    crc: u64,
    /// The file's dialect, or `None` until the header has been read.
    dialect: Option<Dialect>,
    /// The walk through the current, incomplete record, and the offset in `bytes` that it has reached.
    record: Option<(Extent, usize)>,
    has_ended: bool,
    database: u64,
    next_key: KeyMetadata,
    version: u16,
    is_extended: bool,
    has_checksum: bool,
    foreign: Option<Foreign>,
    pub(crate) module_key: Option<ModuleKey>,
    modules: Vec<String>,
    imported_slots: Vec<RangeInclusive<u64>>,
}

/// Metadata from the records that precede a key and apply to it.
#[derive(Debug, Default)]
struct KeyMetadata {
    expires_ms: Option<u64>,
    idle_s: Option<u64>,
    frequency: Option<u8>,
    /// The class of a module's metadata without which the key must not be loaded.
    required_class: Option<String>,
}

impl FileReader {
    /// Creates a reader that expects the start of a file.
    pub fn new(limits: FileLimits) -> Self {
        Self {
            limits,
            bytes: Vec::new(),
            start: 0,
            offset: 0,
            crc: 0,
            dialect: None,
            record: None,
            has_ended: false,
            database: 0,
            next_key: KeyMetadata::default(),
            version: 0,
            is_extended: false,
            has_checksum: false,
            foreign: None,
            module_key: None,
            modules: Vec::new(),
            imported_slots: Vec::new(),
        }
    }

    /// Creates a reader that also accepts streams with [released](crate::StreamPending::is_released) entries, and files of
    /// unknown versions up to their first unknown record. New versions add kinds of records, and keep the old ones.
    pub fn extended(limits: FileLimits) -> Self {
        Self { is_extended: true, ..Self::new(limits) }
    }

    /// The file's RDB version, or 0 until the header has been read.
    pub fn version(&self) -> u16 {
        self.version
    }

    /// The number of the file's bytes that have been consumed. After [`Record::End`] that is the file's length.
    pub fn position(&self) -> u64 {
        self.offset + self.start as u64
    }

    /// The database of the latest key, also if that key was rejected.
    pub fn database(&self) -> u64 {
        self.database
    }

    /// What the key of the latest [`FileError::Key`] holds, or `None` if its value is damaged or too large.
    pub fn foreign(&self) -> Option<&Foreign> {
        self.foreign.as_ref()
    }

    /// After [`Record::End`], whether the file has a checksum. Without one, most damage inside strings goes unnoticed.
    pub fn has_checksum(&self) -> bool {
        self.has_checksum
    }

    /// The names of the modules whose data outside of keys has been skipped so far.
    pub fn skipped_modules(&self) -> &[String] {
        &self.modules
    }

    /// The slots that Valkey was receiving from other servers. Their keys in this file are an incomplete copy.
    pub fn imported_slots(&self) -> &[RangeInclusive<u64>] {
        &self.imported_slots
    }

    /// Appends the next bytes of the file. Does nothing once the reader has ended.
    pub fn push(&mut self, bytes: &[u8]) {
        if self.has_ended {
            return;
        }
        self.drop_consumed();
        self.bytes.extend_from_slice(bytes);
    }

    fn drop_consumed(&mut self) {
        self.bytes.drain(..self.start);
        self.offset += self.start as u64;
        if let Some((_, at)) = &mut self.record {
            *at -= self.start;
        }
        self.start = 0;
    }

    /// Returns the next record. `None` means that more bytes are needed, or that the reader has ended.
    ///
    /// # Errors
    /// The file is invalid, unsupported or over a limit. After [`FileError::Key`] reading can continue; after any other
    /// error the reader has ended.
    pub fn next_record(&mut self) -> Result<Option<Record>, FileError> {
        while !self.has_ended {
            let Some(dialect) = self.dialect else {
                if self.header()? {
                    continue;
                }
                return Ok(None);
            };
            let Some(end) = self.find_end(dialect).map_err(|error| self.end_with(error))? else {
                return Ok(None);
            };
            let record = &self.bytes[self.start..end];
            let mut input = Input::new(record, self.limits.expanded_bytes_max);
            input.takes_released = self.is_extended;
            let decoded = read(record, dialect, input).map_err(|error| self.end_with(error))?;
            if let Decoded::End(stated) = decoded {
                (self.has_ended, self.has_checksum, self.start) = (true, stated != 0, end);
                // The checksum covers the end opcode but not itself. A stored 0 means that the file has no checksum.
                let is_right = stated == 0 || stated == crc64(self.crc, &[opcode::END]);
                return if is_right { Ok(Some(Record::End)) } else { Err(FileError::Checksum) };
            }
            // Consume the record before reporting a bad value, so that the caller can continue with the next key.
            self.crc = crc64(self.crc, &self.bytes[self.start..end]);
            if end - core::mem::replace(&mut self.start, end) >= LARGE_RECORD_BYTES {
                self.drop_consumed();
                self.bytes.shrink_to_fit();
            }
            if let Some(record) = self.handle_record(decoded)? {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }

    /// Returns a record for the caller, or stores state that applies to later keys and returns `None`.
    fn handle_record(&mut self, decoded: Decoded) -> Result<Option<Record>, FileError> {
        self.module_key = None;
        match decoded {
            Decoded::Record(record) => return Ok(Some(record)),
            Decoded::Rejected(key, error, foreign) => {
                // Drop the metadata, or it would apply to the next key.
                (self.next_key, self.foreign) = (KeyMetadata::default(), foreign);
                return Err(FileError::Key { key, error });
            }
            Decoded::Module(key, payload) => {
                let KeyMetadata { expires_ms, required_class, .. } = core::mem::take(&mut self.next_key);
                self.foreign = Foreign::of(&payload);
                self.module_key = required_class.is_none().then_some(ModuleKey { payload, expires_ms });
                return Err(FileError::Key { key, error: ReadError::Unsupported(module::CODE) });
            }
            Decoded::Key(key, value) => {
                let metadata = core::mem::take(&mut self.next_key);
                if let Some(class) = metadata.required_class {
                    self.foreign = Some(Foreign::Metadata(class));
                    return Err(FileError::Key { key, error: ReadError::Unsupported(opcode::KEY_METADATA) });
                }
                return Ok(Some(Record::Key(Box::new(KeyRecord {
                    database: self.database,
                    key,
                    value,
                    expires_ms: metadata.expires_ms,
                    idle_s: metadata.idle_s,
                    frequency: metadata.frequency,
                }))));
            }
            Decoded::Database(database) => self.database = database,
            Decoded::Expiry(at) => self.next_key.expires_ms = Some(at),
            Decoded::Idle(seconds) => self.next_key.idle_s = Some(seconds),
            Decoded::Frequency(frequency) => self.next_key.frequency = Some(frequency),
            Decoded::Metadata(class) => self.next_key.required_class = class,
            Decoded::ModuleData(name)
                if self.modules.len() < MODULES_MAX && !self.modules.contains(&name) =>
            {
                self.modules.push(name);
            }
            Decoded::ImportedSlots(ranges)
                if self.imported_slots.len() + ranges.len() > IMPORTED_RANGES_MAX =>
            {
                return Err(self.end_with(ReadError::Damaged("the imported slots")));
            }
            Decoded::ImportedSlots(ranges) => self.imported_slots.extend(ranges),
            Decoded::ModuleData(_) | Decoded::Nothing | Decoded::End(_) => {}
        }
        Ok(None)
    }

    fn end_with(&mut self, error: ReadError) -> FileError {
        self.has_ended = true;
        FileError::Record { at: self.position(), error }
    }

    /// Parses the header. Returns `false` if it has not fully arrived.
    fn header(&mut self) -> Result<bool, FileError> {
        let Some(header) = self.bytes.first_chunk::<HEADER_BYTES>() else { return Ok(false) };
        let digits = header.strip_prefix(b"REDIS").or_else(|| header.strip_prefix(b"VALKEY"));
        let version = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
        // End the reader in case one of the checks below fails.
        self.has_ended = true;
        let version: u16 = version.ok_or(FileError::NoRdbFile)?;
        let named = if header.starts_with(b"VALKEY") { Dialect::Valkey } else { Dialect::Redis };
        let dialect = Dialect::of_version(version)
            .or_else(|| self.is_extended.then_some(named))
            .filter(|_| version != 0);
        self.dialect = Some(dialect.ok_or(FileError::Version(version))?);
        (self.has_ended, self.version) = (false, version);
        self.crc = crc64(0, header);
        self.start = HEADER_BYTES;
        Ok(true)
    }

    /// Returns the offset in `bytes` at which the current record ends, or `None` if it is incomplete.
    fn find_end(&mut self, dialect: Dialect) -> Result<Option<usize>, ReadError> {
        let Some(code) = self.bytes.get(self.start) else { return Ok(None) };
        let (extent, at) = match &mut self.record {
            Some((extent, at)) => (extent, at),
            none => {
                let parts = match *code {
                    opcode::END if self.version < CHECKSUM_VERSION => &[],
                    code => layout(code, dialect).ok_or(ReadError::Unsupported(code))?,
                };
                let (extent, at) = none.insert((Extent::new(parts), self.start + 1));
                (extent, at)
            }
        };
        // Walk at most one byte past the limit, so that the error does not depend on how the input was split into
        // pieces.
        let bytes_max = self.limits.record_bytes_max;
        let seen = self.bytes.len().min(self.start.saturating_add(bytes_max).saturating_add(1));
        let is_whole = extent.advance(&self.bytes[..seen], at)?;
        let end = *at;
        let bytes_min = ((end - self.start) as u64).saturating_add(extent.missing_bytes());
        if (bytes_max as u64) < bytes_min || (!is_whole && seen < self.bytes.len()) {
            return Err(ReadError::TooLarge);
        }
        if !is_whole {
            return Ok(None);
        }
        self.record = None;
        Ok(Some(end))
    }

    /// Takes the key of the latest [`FileError::Key`], if it was rejected only for its [`ModuleType`](crate::ModuleType).
    pub fn take_module_key(&mut self) -> Option<ModuleKey> {
        self.module_key.take()
    }
}
