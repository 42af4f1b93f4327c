//! Why a partition cannot be rebuilt for a backup. The messages are for the operator.

use crate::log::LogError;
use crate::shard::{EntryError, SnapshotError};
use ringfort_resp::level::{self, OtherDraft};
use ringfort_wire::WireError;
use ringfort_wire::distributed::AttemptId;
use std::sync::Arc;

/// A replica's snapshot and log do not give the state that a backup wants.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// A file of the replica cannot be read.
    #[error(transparent)]
    File(#[from] FileError),
    /// The log of the replica's worker could not be opened.
    #[error("worker {0}: {1}")]
    Worker(usize, FileError),
    /// The log starts after this index, and no snapshot has the entries before.
    #[error("the snapshot at entry {0} is missing")]
    NoSnapshot(u64),
    /// The snapshot of a partition cannot be restored.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The snapshot of the meta group cannot be restored. The text says why.
    #[error("{0}")]
    MetaSnapshot(String),
    /// The entry at this index cannot be applied.
    #[error("entry {0} cannot be applied: {1}")]
    Entry(u64, Box<Self>),
    /// An entry has this feature level, which only a later version knows.
    #[error("{}", level::too_old("this program", level::NEWEST, *.0))]
    NewerLevel(u16),
    /// An entry has another draft of its level.
    #[error("{}", .0.data_message())]
    OtherDraft(OtherDraft),
    /// An entry cannot be decoded.
    #[error(transparent)]
    Malformed(#[from] WireError),
    /// The state machine cannot apply an entry.
    #[error(transparent)]
    Machine(#[from] EntryError),
    /// A child has no snapshot, and its parent cannot be rebuilt.
    #[error("the partition from which it has split: {0}")]
    Parent(Box<Self>),
    /// A parent's log lacks the entry that stopped it for the split.
    #[error("its log ends before the seal")]
    NoSeal,
    /// A decided transaction cannot be completed.
    #[error("the writes of transaction {0} are no longer in the log")]
    NoWrites(AttemptId),
    /// The bytes that a node has sent are damaged. The text says where.
    #[error("{0}")]
    Damaged(String),
    /// The bytes that a node has sent end too early.
    #[error("its end is missing")]
    NoEnd,
    /// The replay has ended in another state than the leader has reported.
    #[error("it has {keys} keys at entry {index}, instead of {wanted_keys} at entry {wanted_index}")]
    OtherState {
        /// The last entry that was applied.
        index: u64,
        /// The number of keys after that entry.
        keys: u64,
        /// The index of the cut.
        wanted_index: u64,
        /// The leader's number of keys at the cut.
        wanted_keys: u64,
    },
}

/// A file of a stopped node cannot be read. All replicas of a worker share one log, and so its error.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{}", describe(.0))]
pub struct FileError(Arc<LogError>);

impl From<LogError> for FileError {
    fn from(error: LogError) -> Self {
        Self(Arc::new(error))
    }
}

impl From<LogError> for ReplayError {
    fn from(error: LogError) -> Self {
        Self::File(error.into())
    }
}

/// An error's message with its cause.
fn describe(error: &LogError) -> String {
    // This error's own message advises `--rebuild`, which is wrong for a cluster's last folder.
    if let LogError::Damaged { file, offset, what } = error {
        return format!("{file} is damaged at byte {offset}: {what}");
    }
    match std::error::Error::source(error) {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}
