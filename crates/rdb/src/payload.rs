//! The payload that DUMP returns and RESTORE accepts.
//!
//! | size | field, little-endian |
//! | --- | --- |
//! | | metadata that modules have attached to the key, if any (since Redis 8.6) |
//! | 1 | type |
//! | | value |
//! | 2 | RDB version |
//! | 8 | CRC-64/REDIS of all preceding bytes |

pub(crate) mod foreign;
mod stream;

pub use foreign::Foreign;
pub use stream::StreamPieces;

use crate::crc::crc64;
use crate::input::Input;
use crate::read::packed::{Packed, PackedParts};
use crate::read::{Counted, read_value};
use crate::write::file::Format;
use crate::{Backlen, Dialect, PayloadError, ReadError, Stream, Value, write};

/// Maximum size of a packed collection that [`Parts::new`] reads. With their usual settings, servers write at most 70 KiB.
const PACKED_BYTES_MAX: usize = 2 << 20;

/// Encodes a value as a DUMP payload. No server accepts the payload of an empty collection.
///
/// `dialect` is that of the server that will read it. It matters only for a hash with expiring fields.
pub fn dump(value: &Value, dialect: Dialect) -> Vec<u8> {
    let (code, version) = write::type_of(value, dialect);
    let mut out = vec![code];
    write::value(value, dialect, &mut out);
    write::seal(version, &mut out);
    out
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

/// Decodes a DUMP payload.
///
/// Strings may be compressed to about a hundredth of their size, so `expanded_bytes_max` limits their total size after
/// decompression. Decoding allocates at most about six times that limit plus thirty times the payload's size. The worst
/// case is a stream with many empty groups; collections of short elements need a third as much.
///
/// # Errors
/// The payload is invalid, unsupported or over the limit. The message is RESTORE's error reply.
pub fn restore(payload: &[u8], expanded_bytes_max: usize) -> Result<Value, PayloadError> {
    read_whole(&Parts::new(payload, expanded_bytes_max)?)
}

/// Decodes a DUMP payload like [`restore`], but accepts what [`Parts::extended`] accepts.
///
/// # Errors
/// The payload is invalid, unsupported or over the limit.
pub fn restore_extended(payload: &[u8], expanded_bytes_max: usize) -> Result<Value, PayloadError> {
    read_whole(&Parts::extended(payload, expanded_bytes_max)?)
}

fn read_whole(parts: &Parts<'_>) -> Result<Value, PayloadError> {
    parts.verify(Checksum(crc64(0, parts.summed())))?;
    let mut input = parts.value_input();
    input.takes_released = parts.is_extended;
    let code = input.u8()?;
    Ok(read_value(code, parts.dialect, &mut input)?)
}

/// The checksum of a payload, computed incrementally.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Checksum(u64);

impl Checksum {
    /// Adds the next bytes to the checksum.
    pub fn write(&mut self, bytes: &[u8]) {
        self.0 = crc64(self.0, bytes);
    }

    /// Returns the checksum as it is stored at the end of a payload.
    pub fn to_bytes(self) -> [u8; 8] {
        self.0.to_le_bytes()
    }
}

/// Decodes a payload incrementally, for callers that must not block for long.
///
/// For a large collection, each item is a value of the collection's type that holds its next entry, or the next node of
/// a list. Any other value is a single item. The iterator ends after an error.
///
/// The caller must [verify](Parts::verify) the checksum, and must reject an element that occurs in two parts, as well
/// as a payload that yields no element.
#[derive(Debug)]
pub struct Parts<'a> {
    summed: &'a [u8],
    checksum: Checksum,
    dialect: Dialect,
    /// The type and the value.
    value: &'a [u8],
    /// The unread end of `value`.
    rest: &'a [u8],
    expanded_bytes_max: usize,
    /// Whether the payload was opened by [`Parts::extended`].
    is_extended: bool,
    pub(crate) takes_short_backlens: bool,
    next: Next<'a>,
}

#[derive(Debug)]
enum Next<'a> {
    Type,
    Packed(PackedParts<'a>),
    Entries(Counted, u64),
    End,
}

impl<'a> Parts<'a> {
    /// Starts reading a payload. The compressed strings of each part may expand to `expanded_bytes_max`.
    ///
    /// # Errors
    /// The payload is too short, or its version is not supported.
    pub fn new(payload: &'a [u8], expanded_bytes_max: usize) -> Result<Self, PayloadError> {
        let open = || {
            let (summed, checksum) = payload.split_last_chunk()?;
            let (rest, version) = summed.split_last_chunk()?;
            let (checksum, dialect) =
                (Checksum(u64::from_le_bytes(*checksum)), Dialect::of_version(u16::from_le_bytes(*version))?);
            Some(Self {
                summed,
                checksum,
                dialect,
                value: rest,
                rest,
                expanded_bytes_max,
                is_extended: false,
                takes_short_backlens: true,
                next: Next::Type,
            })
        };
        open().ok_or(PayloadError::VersionOrChecksum)
    }

    /// Starts reading a payload like [`Parts::new`], but accepts three things more:
    ///
    /// - a packed collection above [`PACKED_BYTES_MAX`], which is read in parts too;
    /// - a stream with [released entries](StreamPieces::is_at_released);
    /// - metadata of the key that its module allows a reader to ignore, which is skipped.
    ///
    /// # Errors
    /// The payload is too short, or its version is not supported.
    pub fn extended(payload: &'a [u8], expanded_bytes_max: usize) -> Result<Self, PayloadError> {
        let parts = Self::new(payload, expanded_bytes_max)?;
        // Metadata that cannot be skipped stays in front, where it is rejected as an unsupported type.
        let value = match foreign::skip_metadata(parts.value, parts.dialect) {
            Ok((None, value)) => value,
            Ok((Some(_), _)) | Err(_) => parts.value,
        };
        Ok(Self { value, rest: value, is_extended: true, ..parts })
    }

    /// Returns the bytes that the checksum covers.
    pub fn summed(&self) -> &'a [u8] {
        self.summed
    }

    /// Compares `checksum`, computed over [`Parts::summed`], with the one stored in the payload.
    ///
    /// # Errors
    /// The checksums differ.
    pub fn verify(&self, checksum: Checksum) -> Result<(), PayloadError> {
        if checksum == self.checksum { Ok(()) } else { Err(PayloadError::VersionOrChecksum) }
    }

    /// Returns the plural name of the value's type if the iterator yields it as one part however large it is, and
    /// otherwise `None`.
    pub fn indivisible(&self) -> Option<&'static str> {
        match self.value.first()? {
            15 | 19 | 21 | 26 | 27 => Some("streams"),
            _ => None,
        }
    }

    /// Whether the value is a hash with expiring fields in the large (hash table) encoding.
    pub fn is_expiring_table(&self) -> bool {
        matches!(self.value.first(), Some(22 | 24))
    }

    /// Returns the number of bytes of the value that have not been read.
    pub fn bytes_left(&self) -> usize {
        self.rest.len() + if let Next::Packed(parts) = &self.next { parts.bytes_left() } else { 0 }
    }

    /// Returns a cursor at the type code.
    pub(crate) fn value_input(&self) -> Input<'a> {
        Input::new(self.value, self.expanded_bytes_max)
    }

    fn read(&mut self, input: &mut Input<'a>) -> Result<Option<Value>, ReadError> {
        loop {
            match core::mem::replace(&mut self.next, Next::End) {
                Next::Type => {
                    let code = input.u8()?;
                    self.next = if let Some(form) = Counted::begin(code, self.dialect, input)? {
                        Next::Entries(form, input.collection_len()?)
                    } else if self.is_extended
                        && let Some(form) = Packed::begin(code, self.dialect, input)?
                    {
                        Next::Packed(form.open(input)?)
                    } else {
                        return read_value(code, self.dialect, input).map(Some);
                    };
                }
                Next::Packed(mut parts) => {
                    let (part, is_last) = parts.read()?;
                    if !is_last {
                        self.next = Next::Packed(parts);
                    }
                    return Ok(Some(part));
                }
                Next::Entries(_, 0) | Next::End => return Ok(None),
                Next::Entries(form, left) => {
                    let part = match form.read(input, 1) {
                        // Skip an empty list node, as servers do.
                        Err(ReadError::Empty) => None,
                        part => Some(part?),
                    };
                    self.next = Next::Entries(form, left - 1);
                    if part.is_some() {
                        return Ok(part);
                    }
                }
            }
        }
    }

    /// Sets whether a payload may have [short](crate::Backlen::Short) backlens, as it may by default.
    pub fn take_short_backlens(&mut self, takes: bool) {
        self.takes_short_backlens = takes;
    }
}

impl Iterator for Parts<'_> {
    type Item = Result<Value, PayloadError>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut input = Input::new(self.rest, self.expanded_bytes_max);
        input.packed_bytes_max = PACKED_BYTES_MAX;
        input.takes_short_backlens = self.takes_short_backlens;
        let part = self.read(&mut input);
        self.rest = &self.rest[self.rest.len() - input.left()..];
        part.map_err(PayloadError::Value).transpose()
    }
}
