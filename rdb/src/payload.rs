//! What DUMP replies and RESTORE takes.
//!
//! | size | field, little-endian |
//! | --- | --- |
//! | 1 | type |
//! | | value |
//! | 2 | version of the server that wrote it |
//! | 8 | CRC-64/REDIS of all before |

use crate::{Dialect, PayloadError, Value, crc::crc64, input::Input, read::read_value, write};

const FOOTER_BYTES: usize = 2 + 8;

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
    let footer_at = payload.len().checked_sub(FOOTER_BYTES).ok_or(PayloadError::VersionOrChecksum)?;
    let (body, footer) = payload.split_at(footer_at);
    let mut footer = Input::new(footer, 0);
    let version = u16::from_le_bytes(footer.array()?);
    let dialect = Dialect::of_version(version).ok_or(PayloadError::VersionOrChecksum)?;
    if footer.u64()? != crc64(0, &payload[..payload.len() - 8]) {
        return Err(PayloadError::VersionOrChecksum);
    }
    let mut input = Input::new(body, expanded_bytes_max);
    let code = input.u8()?;
    Ok(read_value(code, dialect, &mut input)?)
}
