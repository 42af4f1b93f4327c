//! What DUMP replies and RESTORE takes.
//!
//! | size | field, little-endian |
//! | --- | --- |
//! | 1 | type |
//! | | value |
//! | 2 | version of the server that wrote it |
//! | 8 | CRC-64/REDIS of all before |

mod stream;

pub use stream::StreamPieces;

use crate::{
    Dialect, PayloadError, ReadError, Value,
    crc::crc64,
    input::Input,
    read::{Counted, read_value},
    write,
};

/// Longest collection in a packed form that [`Parts`] reads; with their usual settings servers write 70 KiB at most.
pub const PACKED_BYTES_MAX: usize = 2 << 20;

/// The payload of a value. An empty collection has none that a server would take.
///
/// `dialect` says who is to read it; that matters only for a hash whose fields expire.
pub fn dump(value: &Value, dialect: Dialect) -> Vec<u8> {
    let (code, version) = write::type_of(value, dialect);
    let mut out = vec![code];
    write::value(value, dialect, &mut out);
    write::seal(version, &mut out);
    out
}

/// Reads a payload.
///
/// Texts may be compressed, to a hundredth of their length: together they may take `expanded_bytes_max`. Reading takes at most
/// about six times that and thirty times the payload's own bytes: so much do groups of a stream take that hold nothing, short
/// elements of collections a third of it.
///
/// # Errors
/// What RESTORE replies; the payload is to blame.
pub fn restore(payload: &[u8], expanded_bytes_max: usize) -> Result<Value, PayloadError> {
    let parts = Parts::new(payload, expanded_bytes_max)?;
    parts.verify(Checksum(crc64(0, parts.summed())))?;
    let mut input = Input::new(parts.rest, expanded_bytes_max);
    let code = input.u8()?;
    Ok(read_value(code, parts.dialect, &mut input)?)
}

/// The checksum of a payload, made piece by piece.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Checksum(u64);

impl Checksum {
    /// Takes the next bytes.
    pub fn write(&mut self, bytes: &[u8]) {
        self.0 = crc64(self.0, bytes);
    }

    /// As it stands at the end of a payload.
    pub fn to_bytes(self) -> [u8; 8] {
        self.0.to_le_bytes()
    }
}

/// A payload that is read little by little, by one who must not be held up: each item is a value of the same type, with the next
/// entry of a large collection or the next node of a list. Other values are one item. Nothing follows an error.
///
/// It is up to the caller to [verify](Parts::verify) the checksum, and to refuse an element that is in two parts, and a payload
/// without any.
#[derive(Debug)]
pub struct Parts<'a> {
    summed: &'a [u8],
    checksum: Checksum,
    dialect: Dialect,
    /// What is not read yet of type and value.
    rest: &'a [u8],
    expanded_bytes_max: usize,
    next: Next,
}

#[derive(Debug, Clone, Copy)]
enum Next {
    Type,
    Entries(Counted, u64),
    End,
}

impl<'a> Parts<'a> {
    /// Begins to read a payload. The compressed texts of each part may take `expanded_bytes_max`.
    ///
    /// # Errors
    /// It is too short, or of a version that is not read here.
    pub fn new(payload: &'a [u8], expanded_bytes_max: usize) -> Result<Self, PayloadError> {
        let open = || {
            let (summed, checksum) = payload.split_last_chunk()?;
            let (rest, version) = summed.split_last_chunk()?;
            let (checksum, dialect) =
                (Checksum(u64::from_le_bytes(*checksum)), Dialect::of_version(u16::from_le_bytes(*version))?);
            Some(Self { summed, checksum, dialect, rest, expanded_bytes_max, next: Next::Type })
        };
        open().ok_or(PayloadError::VersionOrChecksum)
    }

    /// The bytes that the checksum is of.
    pub fn summed(&self) -> &'a [u8] {
        self.summed
    }

    /// Compares the checksum of [`Parts::summed`] with that which the payload states.
    ///
    /// # Errors
    /// They differ.
    pub fn verify(&self, checksum: Checksum) -> Result<(), PayloadError> {
        if checksum == self.checksum { Ok(()) } else { Err(PayloadError::VersionOrChecksum) }
    }

    /// What it holds, if that is one part however large it is.
    pub fn indivisible(&self) -> Option<&'static str> {
        match self.summed.first()? {
            15 | 19 | 21 | 26 | 27 => Some("streams"),
            _ => None,
        }
    }

    /// Whether its type is that of a large hash with fields that expire.
    pub fn is_expiring_table(&self) -> bool {
        matches!(self.summed.first(), Some(22 | 24))
    }

    /// How many bytes of the value are not read yet.
    pub fn bytes_left(&self) -> usize {
        self.rest.len()
    }

    fn read(&mut self, input: &mut Input<'_>) -> Result<Option<Value>, ReadError> {
        loop {
            match core::mem::replace(&mut self.next, Next::End) {
                Next::Type => {
                    let code = input.u8()?;
                    let Some(form) = Counted::begin(code, self.dialect, input)? else {
                        return read_value(code, self.dialect, input).map(Some);
                    };
                    self.next = Next::Entries(form, input.collection_len()?);
                }
                Next::Entries(_, 0) | Next::End => return Ok(None),
                Next::Entries(form, left) => {
                    let part = match form.read(input, 1) {
                        // Servers pass over a node of a list that has no element.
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
}

impl Iterator for Parts<'_> {
    type Item = Result<Value, PayloadError>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut input = Input::new(self.rest, self.expanded_bytes_max);
        input.packed_bytes_max = PACKED_BYTES_MAX;
        let part = self.read(&mut input);
        self.rest = &self.rest[self.rest.len() - input.left()..];
        part.map_err(PayloadError::Value).transpose()
    }
}
