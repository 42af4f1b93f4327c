//! Divides an append-only file into whole commands, which are those of a replication stream.
//!
//! The file differs from a stream in three ways. Lines that start with `#`, such as timestamps, may stand between the commands.
//! Any other line there is damage, not an inline command. And a crash may have cut off the last command.

use ringfort_resp::{CommandDecoder, Status};

use super::reader::LIMITS;
use super::{Checkpoint, StreamCommand, StreamError, StreamReader};

/// Most bytes of a line that starts with `#`.
const ANNOTATION_BYTES_MAX: usize = 1024;

/// Why a file cannot be read any further.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AppendOnlyError {
    /// The bytes at this offset are no command.
    #[error("it is damaged at byte {0}; `redis-check-aof --fix` cuts it off there")]
    Damaged(u64),
    /// A transaction is too large to be held in memory.
    #[error("it has a transaction of over 1 GiB")]
    TooLarge,
    /// A command cannot be imported.
    #[error(transparent)]
    Stream(#[from] StreamError),
}

/// The incremental reader of one file.
pub(crate) struct AppendOnlyReader {
    decoder: CommandDecoder,
    stream: StreamReader,
    /// The start of an incomplete command or line.
    buffer: Vec<u8>,
    /// The position of `buffer` in the file.
    offset: u64,
    /// The bytes that `stream` has been given.
    stream_bytes: u64,
}

impl AppendOnlyReader {
    /// Creates the reader of the commands that begin at byte `offset` of their file.
    pub(crate) fn new(offset: u64) -> Self {
        Self {
            decoder: CommandDecoder::new(LIMITS),
            stream: StreamReader::new(Checkpoint::default()),
            buffer: Vec::new(),
            offset,
            stream_bytes: 0,
        }
    }

    /// Like [`StreamReader::read`], but adds to `commands`, so that the caller also gets those before any damage.
    pub(crate) fn read(
        &mut self,
        bytes: &[u8],
        now_ms: u64,
        commands: &mut Vec<StreamCommand>,
    ) -> Result<(), AppendOnlyError> {
        self.buffer.extend_from_slice(bytes);
        let mut rest = &self.buffer[..];
        while let Some(first) = rest.first() {
            let damaged = AppendOnlyError::Damaged(self.offset);
            let len = match first {
                b'*' => match self.decoder.decode(rest).or(Err(damaged))? {
                    Status::Complete { consumed } => {
                        commands.extend(self.stream.read(&rest[..consumed], now_ms)?);
                        self.stream_bytes += consumed as u64;
                        consumed
                    }
                    _ => break,
                },
                b'#' => match rest.iter().take(ANNOTATION_BYTES_MAX).position(|byte| *byte == b'\n') {
                    Some(end) => end + 1,
                    None if rest.len() < ANNOTATION_BYTES_MAX => break,
                    None => return Err(damaged),
                },
                _ => return Err(damaged),
            };
            rest = &rest[len..];
            self.offset += len as u64;
        }
        let taken = self.buffer.len() - rest.len();
        self.buffer.drain(..taken);
        if self.stream.is_full() { Err(AppendOnlyError::TooLarge) } else { Ok(()) }
    }

    /// The bytes of the command or transaction that is not complete yet.
    pub(crate) fn incomplete_bytes(&self) -> u64 {
        self.buffer.len() as u64 + self.stream_bytes - self.stream.checkpoint().offset
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INCR: &str = "*2\r\n$4\r\nINCR\r\n$2\r\n#a\r\n";

    #[test]
    fn a_file_that_is_cut_off_anywhere_gives_its_whole_transactions() {
        let transaction = format!("*1\r\n$5\r\nMULTI\r\n{INCR}#TS:2\r\n{INCR}*1\r\n$4\r\nEXEC\r\n");
        let mut reader = AppendOnlyReader::new(0);
        for (unit, writes) in [("#TS:1\r\n", 0), (INCR, 1), (transaction.as_str(), 2)] {
            for (len, byte) in (1..).zip(unit.bytes()) {
                let mut commands = Vec::new();
                reader.read(&[byte], 0, &mut commands).unwrap();
                let actions = commands.iter().flat_map(|command| &command.actions).count();
                let expected = if len == unit.len() { (writes, true) } else { (0, false) };
                assert_eq!((actions, reader.incomplete_bytes() == 0), expected, "{:?}", &unit[..len]);
            }
        }
    }

    #[test]
    fn damage_is_reported_with_its_position() {
        for damage in ["\0\0", "FLUSHALL\r\n", "*1\r\nx\r\n", &"#".repeat(2000)] {
            let mut commands = Vec::new();
            let read =
                AppendOnlyReader::new(100).read(format!("{INCR}{damage}{INCR}").as_bytes(), 0, &mut commands);
            assert_eq!(commands.len(), 1);
            assert!(matches!(read, Err(AppendOnlyError::Damaged(122))), "{damage:?}: {read:?}");
        }
    }
}
