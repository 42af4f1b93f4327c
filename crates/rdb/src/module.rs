//! The values of the two module types that Ringfort has built in: JSON documents and Redis's Bloom filters.
//!
//! | size | field |
//! | --- | --- |
//! | 1 | type 7 |
//! | a length | ID: 54 bits of name, then 10 of version |
//! | | integers, doubles and strings, each after its opcode |
//! | 1 | opcode 0 |
//!
//! The store knows what the fields mean. [`Value`](crate::Value) has no variant for them, so they travel as payloads.

use std::borrow::Cow;

use crate::{ReadError, input::Input, payload::Parts, texts::Text, write};

/// The RDB type of a module's value.
pub(crate) const CODE: u8 = 7;

/// The IDs without a version.
const JSON_ID: u64 = 0x45e2_5238_df91_2c00;
const BLOOM_ID: u64 = 0x3016_e5a2_89be_f800;
const VERSION_MASK: u64 = 0x3ff;

/// The opcodes.
const END: u8 = 0;
const SIGNED: u8 = 1;
const UNSIGNED: u8 = 2;
const DOUBLE: u8 = 4;
const STRING: u8 = 5;

/// A module type that can be read and written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ModuleType {
    /// `ReJSON-RL`
    Json,
    /// `MBbloom--`
    Bloom,
}

/// The value and the expiry of a file's key that has a [`ModuleType`].
#[derive(Debug)]
pub struct ModuleKey {
    /// The argument for RESTORE.
    pub payload: Vec<u8>,
    /// Unix time in milliseconds.
    pub expires_ms: Option<u64>,
}

/// Reads the fields of a value. Each method fails if the next field is missing or has another opcode.
#[derive(Debug)]
pub struct FieldReader<'a> {
    /// The value's type.
    pub module: ModuleType,
    /// The version of the module's format.
    pub version: u64,
    input: Input<'a>,
}

/// Writes a value's type code and fields, in the version that all servers with the module read.
#[derive(Debug)]
pub struct FieldWriter(Vec<u8>);

impl ModuleType {
    /// The type of a payload. `None` also for an unknown version of the module's format.
    pub fn of(payload: &[u8]) -> Option<Self> {
        FieldReader::of(&Parts::extended(payload, 0).ok()?).map(|fields| fields.module)
    }
}

impl<'a> FieldReader<'a> {
    /// Opens a payload that has a [`ModuleType`]. The caller must verify its checksum.
    pub fn of(parts: &Parts<'a>) -> Option<Self> {
        let mut input = parts.value_input();
        Self::new(input.u8().ok()?, input)
    }

    pub(crate) fn new(code: u8, mut input: Input<'a>) -> Option<Self> {
        let id = input.len().ok()?;
        let version = id & VERSION_MASK;
        let module = match (code, id - version, version) {
            (CODE, JSON_ID, 0 | 2..=4) => ModuleType::Json,
            (CODE, BLOOM_ID, 4) => ModuleType::Bloom,
            _ => return None,
        };
        Some(Self { module, version, input })
    }

    /// Reads an integer. A negative one is in two's complement.
    pub fn integer(&mut self) -> Result<u64, ReadError> {
        self.opcode(&[SIGNED, UNSIGNED])?.len()
    }

    /// Reads a double.
    pub fn double(&mut self) -> Result<f64, ReadError> {
        self.opcode(&[DOUBLE])?.u64().map(f64::from_bits)
    }

    /// Reads a string.
    pub fn string(&mut self) -> Result<Cow<'a, [u8]>, ReadError> {
        Ok(match self.opcode(&[STRING])?.text()? {
            Text::Bytes(bytes) => Cow::Borrowed(bytes),
            text => Cow::Owned(text.into_vec()),
        })
    }

    /// Reads the end of the value.
    pub fn end(mut self) -> Result<(), ReadError> {
        self.opcode(&[END]).map(drop)
    }

    /// The size that the value would have if its first `fields_max` fields were not compressed. Decompresses nothing.
    pub fn expanded_bytes(mut self, fields_max: usize) -> Result<usize, ReadError> {
        let mut bytes = self.input.left();
        for _ in 0..fields_max {
            match self.input.u8()? {
                SIGNED | UNSIGNED => _ = self.input.len()?,
                DOUBLE => _ = self.input.u64()?,
                STRING => bytes = bytes.saturating_add(self.input.skip_text()?),
                _ => break,
            }
        }
        Ok(bytes)
    }

    fn opcode(&mut self, expected: &[u8]) -> Result<&mut Input<'a>, ReadError> {
        match expected.contains(&self.input.u8()?) {
            true => Ok(&mut self.input),
            false => Err(ReadError::Damaged("what a module wrote")),
        }
    }
}

impl FieldWriter {
    /// Starts a value in the empty buffer `out`.
    pub fn new(module: ModuleType, mut out: Vec<u8>) -> Self {
        let id = match module {
            ModuleType::Json => JSON_ID + 3,
            ModuleType::Bloom => BLOOM_ID + 4,
        };
        out.push(CODE);
        write::len(id, &mut out);
        Self(out)
    }

    /// Writes an integer.
    pub fn integer(&mut self, number: u64) -> &mut Self {
        self.0.push(UNSIGNED);
        write::len(number, &mut self.0);
        self
    }

    /// Writes a double.
    pub fn double(&mut self, number: f64) -> &mut Self {
        self.0.push(DOUBLE);
        write::score(number, &mut self.0);
        self
    }

    /// Writes a string.
    pub fn string(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.push(STRING);
        write::text(bytes, &mut self.0);
        self
    }

    /// Ends the value, and returns the buffer.
    pub fn end(mut self) -> Vec<u8> {
        self.0.push(END);
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::payload::Foreign;
    use crate::write::file::{self, Format};
    use crate::{FileLimits, FileReader};

    #[test]
    fn a_key_of_a_file_becomes_a_payload() {
        for (module, name) in [(ModuleType::Json, "ReJSON-RL"), (ModuleType::Bloom, "MBbloom--")] {
            let mut fields = FieldWriter::new(module, Vec::new());
            fields.integer(u64::MAX).double(0.5).string(b"12");
            let mut bytes = Vec::new();
            file::header(Format::Common, &mut bytes);
            file::key(Some(7), CODE, b"k", &mut bytes);
            bytes.extend(&fields.end()[1..]);

            let mut reader = FileReader::extended(FileLimits { record_bytes_max: 99, expanded_bytes_max: 0 });
            reader.push(&bytes);
            assert!(reader.next_record().is_err());
            assert_eq!(reader.foreign(), Some(&Foreign::Module(name.to_owned())));
            let key = reader.take_module_key().unwrap();
            assert_eq!((ModuleType::of(&key.payload), key.expires_ms), (Some(module), Some(7)));
            let mut fields = FieldReader::of(&Parts::extended(&key.payload, 0).unwrap()).unwrap();
            assert_eq!((fields.integer(), fields.double()), (Ok(u64::MAX), Ok(0.5)));
            assert_eq!(*fields.string().unwrap(), *b"12");
            assert!(fields.integer().is_err());
        }
    }

    #[test]
    fn a_compressed_string_counts_with_its_full_length() {
        let mut value = FieldWriter::new(ModuleType::Json, Vec::new()).0;
        value.extend([STRING, 0xc3, 4, 7, 0, b'a', 0x80, 0, END]);
        assert_eq!(FieldReader::new(CODE, Input::new(&value[1..], 0)).unwrap().expanded_bytes(9), Ok(12));
    }
}
