//! What FUNCTION DUMP replies and FUNCTION RESTORE takes: for each library a byte 245 and its code as a text, then version and
//! checksum as in any [payload](crate::payload).

use crate::payload::{Checksum, Parts};
use crate::{PayloadError, ReadError, input::Input, write};

const LIBRARY: u8 = 245;

/// That of Redis 7.0, the first with functions.
const VERSION: u16 = 10;

/// The payload of libraries.
pub fn dump<'a>(codes: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut out = Vec::new();
    for code in codes {
        out.push(LIBRARY);
        write::text(code, &mut out);
    }
    write::seal(VERSION, &mut out);
    out
}

/// Reads the codes of up to `len_max` libraries. The compressed ones may take `expanded_bytes_max` together.
///
/// # Errors
/// The payload is to blame.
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
