//! The structure of each kind of record, in just enough detail to find its end.

use crate::Dialect;

/// A part of a record.
#[derive(Debug)]
pub(super) enum Part {
    /// A fixed number of bytes.
    Bytes(u64),
    /// This many integers in RDB's length encoding.
    Lens(u64),
    /// A string in any encoding.
    Text,
    /// A score in decimal digits.
    Score,
    /// A count, followed by that many repetitions of these parts.
    Many(&'static [Self]),
    /// A module's data: fields that each start with a module opcode, terminated by opcode 0.
    Module,
    /// A number that selects which of these lists of parts follows.
    Choice(&'static [&'static [Self]]),
    /// The start of an array: the number of elements, a flag, and the cursor of ARINSERT if the flag is set. The elements
    /// follow.
    Array,
}

use Part::{Array, Bytes, Choice, Lens, Many, Module, Score, Text};

/// An element of an array: its index, then a string, an integer, a double or a short string.
pub(super) const ARRAY_ELEMENT: &[Part] = &[Lens(1), Choice(&[&[Text], &[Bytes(8)], &[Bytes(8)], &[Text]])];

/// The first bytes of records that do not hold a key.
pub(super) mod opcode {
    /// Redis Enterprise with flash: how long ago the next key was used in RAM.
    pub(in crate::file) const RAM_IDLE: u8 = 107;
    /// In Redis, the metadata that modules have attached to the next key.
    pub(in crate::file) const KEY_METADATA: u8 = 243;
    /// In Valkey, a running migration of slots to this server.
    pub(in crate::file) const SLOT_IMPORT: u8 = 243;
    pub(in crate::file) const SLOT_INFO: u8 = 244;
    pub(in crate::file) const FUNCTION: u8 = 245;
    pub(in crate::file) const MODULE_AUX: u8 = 247;
    pub(in crate::file) const IDLE: u8 = 248;
    pub(in crate::file) const FREQUENCY: u8 = 249;
    pub(in crate::file) const AUX: u8 = 250;
    pub(in crate::file) const SIZES: u8 = 251;
    pub(in crate::file) const EXPIRY_MS: u8 = 252;
    pub(in crate::file) const EXPIRY_S: u8 = 253;
    pub(in crate::file) const DATABASE: u8 = 254;
    pub(in crate::file) const END: u8 = 255;
}

/// Returns the parts that follow a record's first byte, which is an opcode or a value type. `None` if that byte is
/// unknown. For a value type, the first part is the key.
pub(super) fn layout(code: u8, dialect: Dialect) -> Option<&'static [Part]> {
    Some(match (code, dialect) {
        (opcode::RAM_IDLE, Dialect::Redis) => &[Lens(1)],
        (opcode::KEY_METADATA, Dialect::Redis) => &[Many(&[Bytes(4), Module])],
        // The migration's name, and the first and last slot of each range.
        (opcode::SLOT_IMPORT, Dialect::Valkey) => &[Text, Many(&[Lens(2)])],
        (opcode::SLOT_INFO, _) => &[Lens(3)],
        (opcode::FUNCTION, _) => &[Text],
        // The module's id, the opcode and value that say when it was saved, and its data.
        (opcode::MODULE_AUX, _) => &[Lens(3), Module],
        (opcode::IDLE | opcode::DATABASE, _) => &[Lens(1)],
        (opcode::FREQUENCY, _) => &[Bytes(1)],
        (opcode::AUX, _) => &[Text, Text],
        (opcode::SIZES, _) => &[Lens(2)],
        (opcode::EXPIRY_S, _) => &[Bytes(4)],
        (opcode::EXPIRY_MS | opcode::END, _) => &[Bytes(8)],
        (0 | 9..=13 | 16 | 17 | 20, _) | (23, Dialect::Redis) => &[Text, Text],
        (1 | 2 | 14, _) => &[Text, Many(&[Text])],
        (3, _) => &[Text, Many(&[Text, Score])],
        (4, _) => &[Text, Many(&[Text, Text])],
        (5, _) => &[Text, Many(&[Text, Bytes(8)])],
        (7, _) => &[Text, Lens(1), Module],
        (18, _) => &[Text, Many(&[Lens(1), Text])],
        (22, Dialect::Valkey) => &[Text, Many(&[Text, Text, Bytes(8)])],
        (22, Dialect::Redis) => &[Text, Many(&[Lens(1), Text, Text])],
        (24, Dialect::Redis) => &[Text, Bytes(8), Many(&[Lens(1), Text, Text])],
        (25, Dialect::Redis) => &[Text, Bytes(8), Text],
        (15, _) => &[Text, BLOCKS, Lens(3), Many(&[Text, Lens(2), PENDING, Many(&[Text, Bytes(8), IDS])])],
        (19, _) => &[Text, BLOCKS, Lens(8), Many(&[Text, Lens(3), PENDING, Many(&[Text, Bytes(8), IDS])])],
        (21, _) => &[Text, BLOCKS, Lens(8), Many(&[Text, Lens(3), PENDING, CONSUMERS])],
        (26, Dialect::Redis) => {
            &[Text, BLOCKS, Lens(8), Many(&[Text, Lens(3), PENDING, CONSUMERS]), Lens(2), PRODUCERS, Lens(2)]
        }
        (27, Dialect::Redis) => &[
            Text,
            BLOCKS,
            Lens(8),
            Many(&[Text, Lens(3), PENDING, CONSUMERS, IDS]),
            Lens(2),
            PRODUCERS,
            Lens(2),
        ],
        (28, Dialect::Redis) => &[Text, Array],
        _ => return None,
    })
}

const BLOCKS: Part = Many(&[Text, Text]);
const IDS: Part = Many(&[Bytes(16)]);
const PENDING: Part = Many(&[Bytes(16 + 8), Lens(1)]);
const CONSUMERS: Part = Many(&[Text, Bytes(8 + 8), IDS]);
const PRODUCERS: Part = Many(&[Text, Many(&[Text, Lens(2)])]);

/// Returns the layout of the field that follows a module opcode: a signed or unsigned integer, a float, a double or a
/// string.
pub(super) fn module_layout(code: u64) -> Option<&'static [Part]> {
    Some(match code {
        1 | 2 => &[Lens(1)],
        3 => &[Bytes(4)],
        4 => &[Bytes(8)],
        5 => &[Text],
        _ => return None,
    })
}
