//! The usual case of decoding: a command that is all there, of moderate size, and written as client libraries write it.

use core::ops::Range;

/// Most arguments, so that to try again with each byte that comes is cheap.
const ARGS_MAX: usize = 64;

/// Longest line of a header that [`split_whole`] takes, without its end.
pub(super) const HEADER_BYTES_MAX: usize = 6;

/// Appends where in `buf` the arguments of the command at `start` stand, and returns its end.
///
/// `None`: nothing is appended, and only a [`CommandDecoder`](super::CommandDecoder) can tell what stands there. What this takes
/// is within the default limits, has a name, and means the same to that.
#[inline]
pub fn split_whole(buf: &[u8], start: usize, args: &mut Vec<Range<usize>>) -> Option<usize> {
    let (count @ 1..=ARGS_MAX, mut rest) = header(b'*', buf.get(start..)?)? else { return None };
    let before = args.len();
    for _ in 0..count {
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

/// The number in a line of that kind, and what follows the line.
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
