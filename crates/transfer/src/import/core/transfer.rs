//! Divides a primary's answer to PSYNC into its parts.
//!
//! ```text
//! +FULLRESYNC id offset     then the RDB file, as `$length` and its bytes, or between `$EOF:mark` and the mark
//! +CONTINUE [id]            no file
//! ```
//!
//! The stream of commands follows in both cases. While the primary prepares the file, it sends empty lines.

use ringfort_resp::parse_i64;

/// Length of the random mark that ends a file of unknown length.
const MARK_BYTES: usize = 40;
/// Longest line. An error may quote the arguments of PSYNC.
const LINE_BYTES_MAX: usize = 4096;

/// A part of the answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Piece<'a> {
    /// A whole copy begins.
    Full {
        /// The replication id, with which a broken connection can be continued.
        id: String,
        /// The offset in the stream that the file corresponds to.
        offset: u64,
    },
    /// The stream continues where the replica has asked. Holds the replication id, if the primary names it.
    Continued(Option<String>),
    /// The next bytes of the RDB file.
    File(&'a [u8]),
    /// The file is complete.
    FileEnd,
    /// The next bytes of the stream.
    Stream(&'a [u8]),
}

/// Why there is no transfer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// The server has answered PSYNC with this error.
    #[error("it refuses PSYNC: {}", .0.escape_ascii())]
    Refused(Vec<u8>),
    /// The bytes are no answer to PSYNC.
    #[error("its answer to PSYNC is malformed")]
    Malformed,
}

/// The incremental reader of one connection. It keeps at most one line, or the length of a mark, between two pushes.
#[derive(Debug, Default)]
pub struct Transfer {
    buffer: Vec<u8>,
    /// The bytes of `buffer` that have been returned.
    taken: usize,
    state: State,
}

#[derive(Debug, Clone, Copy, Default)]
enum State {
    #[default]
    Answer,
    FileHeader,
    /// In a file of which so many bytes are left.
    Counted(u64),
    Marked([u8; MARK_BYTES]),
    Stream,
}

impl Transfer {
    /// Appends received bytes. Take all pieces before the next call.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.drain(..std::mem::take(&mut self.taken));
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the next piece; `None` if more bytes are needed.
    ///
    /// # Errors
    /// The server has refused, or does not speak the protocol.
    pub fn next_piece(&mut self) -> Result<Option<Piece<'_>>, TransferError> {
        while let State::Answer | State::FileHeader = self.state {
            let Some(line) = self.take_line()? else { return Ok(None) };
            if let Some(piece) = self.handle_line(&line)? {
                return Ok(Some(piece));
            }
        }
        let rest = &self.buffer[self.taken..];
        let len = match &mut self.state {
            State::Counted(0) => return Ok(Some(self.end_file(0))),
            State::Counted(left) => {
                let len = rest.len().min(usize::try_from(*left).unwrap_or(usize::MAX));
                *left -= len as u64;
                len
            }
            State::Marked(mark) => {
                match rest.windows(MARK_BYTES).position(|at| at[0] == mark[0] && at == mark) {
                    Some(0) => return Ok(Some(self.end_file(MARK_BYTES))),
                    Some(len) => len,
                    // The last bytes may be the start of the mark.
                    None => rest.len().saturating_sub(MARK_BYTES - 1),
                }
            }
            _ => rest.len(),
        };
        self.taken += len;
        let bytes = &self.buffer[self.taken - len..self.taken];
        let piece =
            if matches!(self.state, State::Stream) { Piece::Stream(bytes) } else { Piece::File(bytes) };
        Ok((len != 0).then_some(piece))
    }

    fn end_file(&mut self, mark_bytes: usize) -> Piece<'static> {
        (self.taken, self.state) = (self.taken + mark_bytes, State::Stream);
        Piece::FileEnd
    }

    fn take_line(&mut self) -> Result<Option<Vec<u8>>, TransferError> {
        let rest = &self.buffer[self.taken..];
        match rest.iter().take(LINE_BYTES_MAX).position(|byte| *byte == b'\n') {
            Some(len) => {
                self.taken += len + 1;
                Ok(Some(rest[..len].strip_suffix(b"\r").unwrap_or(&rest[..len]).to_vec()))
            }
            None if rest.len() < LINE_BYTES_MAX => Ok(None),
            None => Err(TransferError::Malformed),
        }
    }

    fn handle_line(&mut self, line: &[u8]) -> Result<Option<Piece<'static>>, TransferError> {
        let number =
            |text| parse_i64(text).and_then(|n| u64::try_from(n).ok()).ok_or(TransferError::Malformed);
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        let words: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
        let (state, piece) = match (self.state, &words[..]) {
            (_, [b""]) => return Ok(None),
            (_, [[b'-', ..], ..]) => return Err(TransferError::Refused(line[1..].to_vec())),
            (State::Answer, [b"+FULLRESYNC", id, offset]) => {
                (State::FileHeader, Some(Piece::Full { id: text(id), offset: number(offset)? }))
            }
            (State::Answer, [b"+CONTINUE", id @ ..]) => {
                (State::Stream, Some(Piece::Continued(id.first().map(|id| text(id)))))
            }
            (State::FileHeader, _) if let Some(mark) = line.strip_prefix(b"$EOF:") => {
                (State::Marked(mark.try_into().map_err(|_| TransferError::Malformed)?), None)
            }
            (State::FileHeader, [[b'$', len @ ..]]) => (State::Counted(number(len)?), None),
            _ => return Err(TransferError::Malformed),
        };
        self.state = state;
        Ok(piece)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pushes `bytes` one by one. Returns the bytes of the pieces, with the other pieces in brackets.
    fn read(bytes: &[u8]) -> Result<String, TransferError> {
        let (mut transfer, mut shown) = (Transfer::default(), String::new());
        for byte in bytes {
            transfer.push(&[*byte]);
            while let Some(piece) = transfer.next_piece()? {
                shown += &match piece {
                    Piece::File(bytes) => String::from_utf8_lossy(bytes).to_uppercase(),
                    Piece::Stream(bytes) => String::from_utf8_lossy(bytes).into_owned(),
                    other => format!("[{other:?}]"),
                };
            }
        }
        Ok(shown)
    }

    #[test]
    fn a_file_ends_by_its_length_or_by_its_mark() {
        let (expected, mark) = (r#"[Full { id: "ab", offset: 7 }]FILE[FileEnd]stream"#, "e".repeat(39) + "f");
        for file in ["$4\r\nfile".to_owned(), format!("$EOF:{mark}\r\nfile{mark}")] {
            let answer = format!("\n\n+FULLRESYNC ab 7\r\n\n{file}stream");
            assert_eq!(read(answer.as_bytes()).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn a_continued_stream_has_no_file() {
        assert_eq!(read(b"+CONTINUE ab\r\n$4").as_deref(), Ok(r#"[Continued(Some("ab"))]$4"#));
    }

    #[test]
    fn other_answers_are_errors() {
        assert_eq!(read(b"-ERR no\x1b\r\n").unwrap_err().to_string(), r"it refuses PSYNC: ERR no\x1b");
        for answer in
            [&b"+OK\r\n"[..], b"+FULLRESYNC a -1\r\n", b"+FULLRESYNC a 1\r\n$EOF:a\r\n", &[b'+'; 5000]]
        {
            assert_eq!(read(answer), Err(TransferError::Malformed));
        }
    }
}
