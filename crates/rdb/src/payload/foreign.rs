//! Names what a payload holds if this crate cannot decode it, and skips the metadata of its key.
//!
//! Since Redis 8.6, modules can attach metadata to a key of any type. It precedes the type code:
//!
//! | size | field |
//! | --- | --- |
//! | 1 | 243 |
//! | a length | number of classes, at most 7; the next two fields follow for each |
//! | 4 | little-endian, from the top: 24 bits of name, 5 of version, 3 of flags |
//! | | the module's fields, each after its opcode, then opcode 0 |
//!
//! A module's value starts with an ID in the encoding of a length: 54 bits of name, then 10 of version.

use crate::{Dialect, ReadError, input::Input};

const METADATA: u8 = 243;
const METADATA_CLASSES_MAX: u64 = 7;
/// The flag with which a module allows servers that lack the module to drop its metadata.
const MAY_IGNORE: u32 = 1;
const DAMAGED: ReadError = ReadError::Damaged("the metadata of a key");
/// The characters of a name, which take 6 bits each.
const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// What a payload holds that cannot be decoded, though it need not be damaged. The text completes the sentence "The
/// payload holds".
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Foreign {
    /// A version of the format that is newer than those of Redis 8.8 and Valkey 9.1.
    #[error(
        "RDB version {0}, but only those up to {redis} (Redis 8.8) and {valkey} (Valkey 9.1) can be read",
        redis = Dialect::REDIS_VERSION_MAX,
        valkey = Dialect::VALKEY_VERSION
    )]
    Version(u16),
    /// An array of Redis 8.8.
    #[error("an array")]
    Array,
    /// A vector set of Redis 8.
    #[error("a vector set (module type 'vectorset')")]
    VectorSet,
    /// A value of another module, with the name that TYPE shows.
    #[error("a value of the module type '{0}'")]
    Module(String),
    /// Metadata of the key that its module does not allow to be dropped, with the name of its class.
    #[error("key metadata of the module class '{0}'")]
    Metadata(String),
    /// The result of FUNCTION DUMP.
    #[error("function libraries")]
    Functions,
    /// A type code that no known server writes in this version.
    #[error("a value of the unknown RDB type {0}")]
    Type(u8),
}

impl Foreign {
    /// Returns what is foreign in a payload, or `None` if it has a known type or is damaged. The caller must verify the
    /// checksum, because damage can look like any of these.
    pub fn of(payload: &[u8]) -> Option<Self> {
        let (value, version) = payload.split_last_chunk::<8>()?.0.split_last_chunk()?;
        let version = u16::from_le_bytes(*version);
        let Some(dialect) = Dialect::of_version(version) else { return Some(Self::Version(version)) };
        let (required, value) = skip_metadata(value, dialect).ok()?;
        if let Some(class) = required {
            return Some(Self::Metadata(class));
        }
        let mut input = Input::new(value, 0);
        Self::of_value(input.u8().ok()?, dialect, input)
    }

    /// Returns what is foreign in the value of type `code` that `input` starts with.
    pub(crate) fn of_value(code: u8, dialect: Dialect, mut input: Input<'_>) -> Option<Self> {
        match (code, dialect) {
            (0..=5 | 9..=22, _) | (23..=27, Dialect::Redis) => None,
            (6 | 7, _) => {
                let name = module_name(input.len().ok()?);
                Some(if name == "vectorset" { Self::VectorSet } else { Self::Module(name) })
            }
            (28, Dialect::Redis) => Some(Self::Array),
            (245 | 246, _) => Some(Self::Functions),
            (code, _) => Some(Self::Type(code)),
        }
    }
}

/// Skips the metadata at the front of `bytes`, if there is any. Returns the name of the first class that must not be
/// dropped, and the bytes from the type code on.
pub(crate) fn skip_metadata(bytes: &[u8], dialect: Dialect) -> Result<(Option<String>, &[u8]), ReadError> {
    let ([METADATA, rest @ ..], Dialect::Redis) = (bytes, dialect) else { return Ok((None, bytes)) };
    let (mut input, mut required) = (Input::new(rest, 0), None);
    let classes = Some(input.len()?).filter(|len| *len <= METADATA_CLASSES_MAX).ok_or(DAMAGED)?;
    for _ in 0..classes {
        let class = u32::from_le_bytes(input.array()?);
        if class & MAY_IGNORE == 0 {
            // Redis's names of classes have the last two characters of the alphabet in the other order.
            let swap = |c| match c {
                '-' => '_',
                '_' => '-',
                other => other,
            };
            required.get_or_insert_with(|| name(u64::from(class >> 8), 4).chars().map(swap).collect());
        }
        skip_module_fields(&mut input)?;
    }
    Ok((required, input.take(input.left())?))
}

/// Skips integers, floats, doubles and strings up to the opcode that ends them.
fn skip_module_fields(input: &mut Input<'_>) -> Result<(), ReadError> {
    loop {
        let bytes = match input.len()? {
            0 => return Ok(()),
            1 | 2 => input.len().map(|_| 0)?,
            3 => 4,
            4 => 8,
            5 => input.text_bytes()?,
            _ => return Err(DAMAGED),
        };
        input.take(usize::try_from(bytes).unwrap_or(usize::MAX))?;
    }
}

/// Returns the name in the ID of a module's type.
pub(crate) fn module_name(id: u64) -> String {
    name(id >> 10, 9)
}

/// Decodes a name of `len` characters from the low bits of a number.
fn name(bits: u64, len: u32) -> String {
    (0..len).rev().map(|at| char::from(ALPHABET[(bits >> (6 * at)) as usize % ALPHABET.len()])).collect()
}
