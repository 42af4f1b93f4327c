//! Decodes one complete record of a file.

use core::ops::RangeInclusive;

use super::{Record, layout::opcode};
use crate::{
    Dialect, ReadError, Value,
    input::Input,
    module::FieldReader,
    payload::foreign::{Foreign, module_name, skip_metadata},
    read::read_value,
    write,
};

/// A decoded record, including the kinds that the caller never sees.
pub(super) enum Decoded {
    Record(Record),
    Key(Vec<u8>, Value),
    /// A key of a known module type, and its value as a payload.
    Module(Vec<u8>, Vec<u8>),
    /// A key whose value was rejected, with what it holds if it is not damaged.
    Rejected(Vec<u8>, ReadError, Option<Foreign>),
    Database(u64),
    Expiry(u64),
    Idle(u64),
    Frequency(u8),
    /// Metadata of the next key, with the name of a class that must not be dropped.
    Metadata(Option<String>),
    /// Data that the named module keeps outside of keys.
    ModuleData(String),
    ImportedSlots(Vec<RangeInclusive<u64>>),
    /// A record that is ignored, such as the sizes of tables.
    Nothing,
    /// The end of the file, with the stored checksum, or 0 if there is none.
    End(u64),
}

/// Decodes `record`, whose end has been found by its layout. `input` is a cursor at its start.
pub(super) fn read(record: &[u8], dialect: Dialect, mut input: Input<'_>) -> Result<Decoded, ReadError> {
    Ok(match input.u8()? {
        opcode::AUX => Decoded::Record(Record::Aux(input.text()?.into_vec(), input.text()?.into_vec())),
        opcode::FUNCTION => Decoded::Record(Record::Function(input.text()?.into_vec())),
        opcode::DATABASE => Decoded::Database(input.len()?),
        opcode::EXPIRY_MS => Decoded::Expiry(input.u64()?),
        opcode::EXPIRY_S => Decoded::Expiry(u64::from(u32::from_le_bytes(input.array()?)) * 1000),
        opcode::IDLE => Decoded::Idle(input.len()?),
        opcode::FREQUENCY => Decoded::Frequency(input.u8()?),
        opcode::KEY_METADATA if dialect == Dialect::Redis => {
            Decoded::Metadata(skip_metadata(record, dialect)?.0)
        }
        opcode::SLOT_IMPORT => {
            let (_name, len) = (input.text()?, input.len()?);
            let ranges = (0..len).map(|_| Ok(input.len()?..=input.len()?));
            Decoded::ImportedSlots(ranges.collect::<Result<_, ReadError>>()?)
        }
        opcode::MODULE_AUX => Decoded::ModuleData(module_name(input.len()?)),
        opcode::SIZES | opcode::SLOT_INFO | opcode::RAM_IDLE => Decoded::Nothing,
        opcode::END if input.left() == 0 => Decoded::End(0),
        opcode::END => Decoded::End(input.u64()?),
        code => {
            let key = input.text()?.into_vec();
            if FieldReader::new(code, input.clone()).is_some() {
                let mut payload = [&[code], input.take(input.left())?].concat();
                write::seal(write::VERSION, &mut payload);
                return Ok(Decoded::Module(key, payload));
            }
            let at_value = input.clone();
            match read_value(code, dialect, &mut input) {
                Ok(value) => {
                    debug_assert!(input.left() == 0, "type {code} is read up to the end that was found");
                    Decoded::Key(key, value)
                }
                Err(error) => Decoded::Rejected(key, error, Foreign::of_value(code, dialect, at_value)),
            }
        }
    })
}
