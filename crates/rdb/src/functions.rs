//! The payload of FUNCTION DUMP and FUNCTION RESTORE. Each library is the byte 245 followed by its source as a string.
//! The version and checksum follow, as in any [payload](crate::payload).

use crate::payload::{Checksum, Parts};
use crate::{PayloadError, ReadError, input::Input, write};

const LIBRARY: u8 = 245;

/// The RDB version of Redis 7.0, the first release with functions.
const VERSION: u16 = 10;

/// Encodes the sources of function libraries as a FUNCTION DUMP payload.
pub fn dump<'a>(codes: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut out = Vec::new();
    for code in codes {
        out.push(LIBRARY);
        write::text(code, &mut out);
    }
    write::seal(VERSION, &mut out);
    out
}

/// Decodes the sources of up to `len_max` libraries. The compressed ones may expand to `expanded_bytes_max` in total.
///
/// # Errors
/// The payload is invalid or exceeds one of the limits.
pub fn restore(
    payload: &[u8],
    len_max: usize,
    expanded_bytes_max: usize,
) -> Result<Vec<Vec<u8>>, PayloadError> {
    let (parts, mut checksum) = (Parts::new(payload, 0)?, Checksum::default());
    checksum.write(parts.summed());
    parts.verify(checksum)?;
    let (mut input, mut codes) = (Input::new(&payload[..parts.bytes_left()], expanded_bytes_max), Vec::new());
    while input.left() != 0 {
        match input.u8()? {
            _ if codes.len() == len_max => return Err(ReadError::TooLarge.into()),
            LIBRARY => codes.push(input.text()?.into_vec()),
            other => return Err(ReadError::Unsupported(other).into()),
        }
    }
    Ok(codes)
}
