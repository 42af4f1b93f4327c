//! Why a replica cannot apply its log or restore a snapshot.

use ringfort_resp::level::{self, OtherDraft};
use ringfort_store::RestoreError;
use ringfort_wire::{GroupId, WireError};

/// A committed entry cannot be applied, and the replica must stop.
#[derive(Debug, thiserror::Error)]
#[error("group {group}: entry {index} cannot be applied: {cause}")]
pub(crate) struct ApplyError {
    group: GroupId,
    index: u64,
    /// Boxed, because every entry returns a `Result` with this error.
    cause: Box<ApplyCause>,
}

impl ApplyError {
    #[cold]
    pub(super) fn new(group: GroupId, index: u64, cause: ApplyCause) -> Self {
        Self { group, index, cause: Box::new(cause) }
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ApplyCause {
    #[error("{}", level::too_old("this process", *.known, *.needed))]
    NewerLevel { known: u16, needed: u16 },
    #[error("{}", .0.data_message())]
    OtherDraft(OtherDraft),
    #[error("entries of kind {0} are unknown")]
    UnknownKind(u8),
    #[error(transparent)]
    Malformed(#[from] WireError),
    #[error(transparent)]
    Membership(#[from] ::raft::Error),
    /// A partition's entry has an [`EntryError`]. The text says how an operator skips it.
    #[error("{0}")]
    Skippable(String),
}

/// Why a partition's state machine cannot apply an entry.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    /// All replicas hold the same bytes, so all of them stop. Nothing is executed, because the whole entry is checked
    /// before its first operation.
    #[error(transparent)]
    Malformed(#[from] WireError),
    /// The entry has computed a power of level 10, and other replicas may have another result. The state must not be used.
    #[error(
        "it computes a power at feature level 10, which this machine's C library rounds differently than version 0.6.0: \
         run 0.6.0 here again, or move the data folder to Linux with glibc and a processor with FMA (see \"Powers at level \
         10\" in docs/operate/upgrade.md)"
    )]
    OtherCLibrary,
}

/// Bytes are not a snapshot that this version can restore.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The snapshot has this feature level, which only a later version knows.
    #[error("{}", level::too_old("this process", level::NEWEST, *.0))]
    NewerLevel(u16),
    /// The part before the keys is malformed.
    #[error(transparent)]
    Head(#[from] WireError),
    /// The bytes end before the keys begin.
    #[error("the snapshot ends before its sessions do")]
    Truncated,
    /// The versions for WATCH are malformed.
    #[error("the snapshot's versions of watched keys are malformed")]
    WatchVersions,
    /// The keys are malformed or incomplete.
    #[error(transparent)]
    Keys(#[from] RestoreError),
}

/// Why a replica cannot start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    #[error("committed index {commit} lies after the log's last index {last}")]
    CommitAfterLog { commit: u64, last: u64 },
    #[error(transparent)]
    Raft(#[from] ::raft::Error),
}
