//! Buffers the input until a record is complete, then decodes that record.

use super::{
    FileError, FileLimits, KeyRecord, Record,
    extent::Extent,
    layout::{layout, opcode},
};
use crate::{Dialect, ReadError, Value, crc::crc64, input::Input, read::read_value};

const HEADER_BYTES: usize = 9;
/// The oldest supported RDB version, that of Redis 2.6. Older files have no checksum.
const VERSION_MIN: u16 = 5;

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
}

/// Metadata from the records that precede a key and apply to it.
#[derive(Debug, Default)]
struct KeyMetadata {
    expires_ms: Option<u64>,
    idle_s: Option<u64>,
    frequency: Option<u8>,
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
        }
    }

    /// Appends the next bytes of the file. Does nothing once the reader has ended.
    pub fn push(&mut self, bytes: &[u8]) {
        if self.has_ended {
            return;
        }
        self.bytes.drain(..self.start);
        self.offset += self.start as u64;
        if let Some((_, at)) = &mut self.record {
            *at -= self.start;
        }
        self.start = 0;
        self.bytes.extend_from_slice(bytes);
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
            let decoded = read(&self.bytes[self.start..end], dialect, self.limits.expanded_bytes_max);
            let decoded = decoded.map_err(|error| self.end_with(error))?;
            if let Decoded::End(stated) = decoded {
                self.has_ended = true;
                // The checksum covers the end opcode but not itself. A stored 0 means that the file has no checksum.
                let is_right = stated == 0 || stated == crc64(self.crc, &[opcode::END]);
                return if is_right { Ok(Some(Record::End)) } else { Err(FileError::Checksum) };
            }
            // Consume the record before reporting a bad value, so that the caller can continue with the next key.
            self.crc = crc64(self.crc, &self.bytes[self.start..end]);
            self.start = end;
            if let Some(record) = self.handle_record(decoded)? {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }

    /// Returns a record for the caller, or stores state that applies to later keys and returns `None`.
    fn handle_record(&mut self, decoded: Decoded) -> Result<Option<Record>, FileError> {
        match decoded {
            Decoded::Record(record) => return Ok(Some(record)),
            Decoded::Key(key, value) => {
                // Take the metadata even if the value is rejected, or it would apply to the next key.
                let metadata = core::mem::take(&mut self.next_key);
                let value = match value {
                    Ok(value) => value,
                    Err(error) => return Err(FileError::Key { key, error }),
                };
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
            Decoded::Nothing | Decoded::End(_) => {}
        }
        Ok(None)
    }

    fn end_with(&mut self, error: ReadError) -> FileError {
        self.has_ended = true;
        FileError::Record { at: self.offset + self.start as u64, error }
    }

    /// Parses the header. Returns `false` if it has not fully arrived.
    fn header(&mut self) -> Result<bool, FileError> {
        let Some(header) = self.bytes.first_chunk::<HEADER_BYTES>() else { return Ok(false) };
        let digits = header.strip_prefix(b"REDIS").or_else(|| header.strip_prefix(b"VALKEY"));
        let version = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
        // End the reader in case one of the checks below fails.
        self.has_ended = true;
        let version: u16 = version.ok_or(FileError::NoRdbFile)?;
        let dialect = Dialect::of_version(version).filter(|_| VERSION_MIN <= version);
        self.dialect = Some(dialect.ok_or(FileError::Version(version))?);
        self.has_ended = false;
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
                let parts = layout(*code, dialect).ok_or(ReadError::Unsupported(*code))?;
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
}

/// A decoded record, including the kinds that the caller never sees.
enum Decoded {
    Record(Record),
    Key(Vec<u8>, Result<Value, ReadError>),
    Database(u64),
    Expiry(u64),
    Idle(u64),
    Frequency(u8),
    /// A record that is ignored: table sizes, slot information or a module's auxiliary data.
    Nothing,
    /// The end of the file, with the stored checksum.
    End(u64),
}

fn read(record: &[u8], dialect: Dialect, expanded_bytes_max: usize) -> Result<Decoded, ReadError> {
    let mut input = Input::new(record, expanded_bytes_max);
    Ok(match input.u8()? {
        opcode::AUX => Decoded::Record(Record::Aux(input.text()?.into_vec(), input.text()?.into_vec())),
        opcode::FUNCTION => Decoded::Record(Record::Function(input.text()?.into_vec())),
        opcode::DATABASE => Decoded::Database(input.len()?),
        opcode::EXPIRY_MS => Decoded::Expiry(input.u64()?),
        opcode::EXPIRY_S => Decoded::Expiry(u64::from(u32::from_le_bytes(input.array()?)) * 1000),
        opcode::IDLE => Decoded::Idle(input.len()?),
        opcode::FREQUENCY => Decoded::Frequency(input.u8()?),
        opcode::SIZES | opcode::SLOT_INFO | opcode::MODULE_AUX => Decoded::Nothing,
        opcode::END => Decoded::End(input.u64()?),
        code => {
            let key = input.text()?.into_vec();
            let value = read_value(code, dialect, &mut input);
            debug_assert!(
                value.is_err() || input.left() == 0,
                "type {code} is read up to the end that was found"
            );
            Decoded::Key(key, value)
        }
    })
}
