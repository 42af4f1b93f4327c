//! The fast path of decoding, for a command that has arrived whole, is of moderate size, and is an array of bulk
//! strings as client libraries send it.

use core::ops::Range;

/// Maximum number of arguments. The fast path keeps no state, so this bounds the work that is wasted on an incomplete
/// command.
const ARGS_MAX: usize = 1 + 64;

/// Longest header line that [`split_whole`] accepts, in bytes without its line ending: the type byte and five digits.
pub(super) const HEADER_BYTES_MAX: usize = 6;

/// Appends the ranges in `buf` of the arguments of the command at `start`, and returns the offset of the command's end.
///
/// Returns `None` and appends nothing if the command is incomplete, malformed or unusual. The caller must then use a
/// [`CommandDecoder`](super::CommandDecoder). An accepted command is within the default limits, has at least its name,
/// and has the same arguments as that decoder would find.
#[inline]
pub fn split_whole(buf: &[u8], start: usize, args: &mut Vec<Range<usize>>) -> Option<usize> {
    let (count @ 1..=ARGS_MAX, mut rest) = header(b'*', buf.get(start..)?)? else { return None };
    let before = args.len();
    for _ in 0..count {
        // Skip the argument and the two bytes after it. Like Redis, do not check that they are CR LF.
        let Some((len, [_, _, next @ ..])) =
            header(b'$', rest).and_then(|(len, arg)| Some((len, arg.get(len..)?)))
        else {
            args.truncate(before);
            return None;
        };
        let end = buf.len() - next.len() - 2;
        args.push(end - len..end);
        rest = next;
    }
    Some(buf.len() - rest.len())
}

/// Parses a header line with the type byte `kind`. Returns its number and the bytes after the line.
#[inline(always)]
fn header(kind: u8, bytes: &[u8]) -> Option<(usize, &[u8])> {
    let value = |digit: &u8| usize::from(digit - b'0');
    match bytes {
        [first, ..] if *first != kind => None,
        [_, ones @ b'0'..=b'9', b'\r', _, rest @ ..] => Some((value(ones), rest)),
        [_, tens @ b'1'..=b'9', ones @ b'0'..=b'9', b'\r', _, rest @ ..] => {
            Some((value(tens) * 10 + value(ones), rest))
        }
        [_, b'1'..=b'9', ..] => long_header(bytes),
        _ => None,
    }
}

/// Parses a header line with three to five digits. The caller has checked the type byte and the first digit.
fn long_header(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let mut number = 0;
    for at in 1..=HEADER_BYTES_MAX {
        match *bytes.get(at)? {
            digit @ b'0'..=b'9' => number = number * 10 + usize::from(digit - b'0'),
            b'\r' => return Some((number, bytes.get(at + 2..)?)),
            _ => break,
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CommandDecoder, Limits, Status, write_command};

    #[test]
    fn what_it_takes_the_decoder_reads_alike_byte_by_byte() {
        let (mut command, mut taken) = (Vec::new(), 0);
        write_command(&["SET", "a key of 17 bytes", "", &"v".repeat(101)], &mut command);
        for (at, byte) in (0..command.len()).flat_map(|at| b"019*$-\r\n".map(|byte| (at, byte))) {
            let (mut bytes, mut args) = (command.clone(), Vec::new());
            bytes[at] = byte;
            let Some(end) = split_whole(&bytes, 0, &mut args) else {
                assert_eq!(args, []);
                continue;
            };
            let mut decoder = CommandDecoder::new(Limits::default());
            (0..end).for_each(|len| assert_eq!(decoder.decode(&bytes[..len]), Ok(Status::Incomplete)));
            assert_eq!(decoder.decode(&bytes), Ok(Status::Complete { consumed: end }));
            assert_eq!(decoder.args(), args);
            taken += 1;
        }
        assert!(taken > 900, "{taken}");
    }
}
