//! Reads a stream in the units that the source has executed: single commands, and whole transactions.
//!
//! # Invariants
//! - No command of a MULTI is returned before its EXEC has arrived. A source that dies in between never sends the rest.

use ringfort_resp::Limits;
use serde::{Deserialize, Serialize};

use super::{Action, Rewriter, StreamError};

/// Most bytes of a transaction, which waits in memory for its EXEC.
const TRANSACTION_BYTES_MAX: u64 = 1 << 30;

/// What Redis accepts from its clients by default, which is more than Ringfort does.
pub(super) const LIMITS: Limits = Limits {
    bulk_bytes_max: 512 << 20,
    args_max: 1 << 27,
    inline_bytes_max: 64 << 10,
    command_bytes_max: 1 << 30,
};

/// One command of the source.
#[derive(Debug)]
pub(crate) struct StreamCommand {
    /// The source's selected database.
    pub database: u64,
    /// What the command amounts to.
    pub actions: Vec<Action>,
    /// The offset at which the command's transaction begins, or outside MULTI the command itself.
    pub transaction: u64,
    /// The replication offset after the command.
    pub offset: u64,
}

/// A position outside any transaction, from which a stream can be read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The replication offset.
    pub offset: u64,
    /// The source's selected database.
    pub database: u64,
    /// The stream so far has all that the source wrote before this Unix time. Only a feed tells that; otherwise it is 0.
    pub source_ms: u64,
}

/// The incremental reader of one stream.
#[derive(Debug)]
pub struct StreamReader {
    rewriter: Rewriter,
    start_offset: u64,
    checkpoint: Checkpoint,
    /// The commands since a MULTI whose EXEC is missing.
    queued: Vec<StreamCommand>,
}

impl StreamReader {
    /// Creates the reader of a stream that begins at `start`.
    pub(crate) fn new(start: Checkpoint) -> Self {
        let mut rewriter = Rewriter::new(LIMITS);
        rewriter.database = start.database;
        rewriter.source_ms = start.source_ms;
        Self { rewriter, start_offset: start.offset, checkpoint: start, queued: Vec::new() }
    }

    /// The position after the commands that have been returned.
    pub fn checkpoint(&self) -> Checkpoint {
        self.checkpoint
    }

    /// Takes the next bytes, and returns the commands that they complete. Relative expiries count from `now_ms`.
    ///
    /// # Errors
    /// The stream cannot be followed any further.
    pub(crate) fn read(&mut self, bytes: &[u8], now_ms: u64) -> Result<Vec<StreamCommand>, StreamError> {
        let mut complete = Vec::new();
        self.rewriter.push(bytes);
        while let Some(actions) = self.rewriter.next_command(now_ms)? {
            let offset = self.start_offset + self.rewriter.decoded_bytes();
            let transaction = self.checkpoint.offset;
            self.queued.push(StreamCommand {
                database: self.rewriter.database,
                actions,
                transaction,
                offset,
            });
            if !self.rewriter.is_in_multi {
                complete.append(&mut self.queued);
                let Rewriter { database, source_ms, .. } = self.rewriter;
                self.checkpoint = Checkpoint { offset, database, source_ms };
            }
        }
        Ok(complete)
    }

    /// Whether an open transaction has outgrown its limit, so that the reader must not be given more.
    pub fn is_full(&self) -> bool {
        matches!(&self.queued[..], [first, .., last] if last.offset - first.offset > TRANSACTION_BYTES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_waits_for_its_exec() {
        let mut reader = StreamReader::new(Checkpoint { offset: 100, ..Checkpoint::default() });
        let mut offsets = |text: &str| -> Vec<u64> {
            reader.read(text.as_bytes(), 0).unwrap().iter().map(|command| command.offset).collect()
        };
        assert_eq!(offsets("INCR a\nMULTI\nINCR b\n"), [107]);
        assert!(offsets("INCR c\nEXE").is_empty());
        assert_eq!(offsets("C\nINCR d\n"), [113, 120, 127, 132, 139]);
        assert_eq!(offsets("SELECT 2\nPING 7\nMULTI\nSELECT 3\n"), [148, 155]);
        assert_eq!(reader.checkpoint(), Checkpoint { offset: 155, database: 2, source_ms: 7 });
    }
}
