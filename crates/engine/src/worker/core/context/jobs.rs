//! Blocking work that the core hands to the shell's background threads.

use crate::log::{
    CHUNK_BYTES_MAX, LogError, RewriteJob, RewriteRead, SnapshotHeader, SnapshotJob, SnapshotWriter, SyncJob,
};
use crate::shard::Machine;
use crate::shard::raft::Message;
use crate::worker::core::replicas::{InheritJob, Inherited};
use crate::worker::core::storage::snapshots::{Restore, RestorePermit};

/// Work that may block. The shell runs it on another thread, and passes the result to
/// [`Core::job_done`](crate::worker::core::Core::job_done).
#[derive(Debug)]
pub enum Job {
    /// Make the log durable.
    Sync(SyncJob),
    /// Read the live records that the log copies out of an old segment.
    Rewrite(RewriteJob),
    /// Write the next piece of a local replica's snapshot.
    Write {
        /// The snapshot's file.
        writer: SnapshotWriter,
        /// The piece to write.
        bytes: Vec<u8>,
        /// Whether the snapshot is urgent, so that the thread must not pause after this piece.
        is_pressing: bool,
    },
    /// Make a local replica's snapshot durable.
    Snapshot {
        /// The job that syncs the file.
        job: SnapshotJob,
        /// The group's id.
        group: u16,
    },
    /// Restore a received snapshot, or finish restoring it, and make it durable.
    Received {
        /// The job that syncs the file.
        job: SnapshotJob,
        /// The Raft message that announced the snapshot.
        message: Message,
        /// The group's id.
        group: u16,
        /// The state being restored; `None` if there is no memory for it beside the old one.
        restore: Option<Restore>,
        /// `Some` if the state was restored as the bytes arrived. `None` if it must still be read from the file.
        place: Option<RestorePermit>,
    },
    /// Rebuild the first states of a split partition's children from its files.
    Inherit(Box<InheritJob>),
    /// Drop a value off the worker's thread, because its destructor takes long: it frees many keys, or closes files.
    Free(Box<dyn std::fmt::Debug + Send>),
}

/// Outcome of a [`Job`].
#[derive(Debug)]
pub enum JobDone {
    /// The log is durable up to the write with this number.
    Synced(Result<u64, LogError>),
    /// The records read from an old segment, ready to be copied.
    Rewrite(Result<RewriteRead, LogError>),
    /// A snapshot piece is in its file. Returns the writer and the emptied buffer.
    Written(Result<(SnapshotWriter, Vec<u8>), LogError>),
    /// A local replica's snapshot is durable.
    Snapshot(u16, SnapshotHeader, Result<(), LogError>),
    /// A received snapshot is durable, and this is its restored state, if the job had one.
    Received(u16, SnapshotHeader, Message, Result<Option<Machine>, ReceiveError>),
    /// The states of a split partition's children; `None` if nobody waited for them any more.
    Inherited(Option<Inherited>),
    /// A value was dropped.
    Freed,
}

/// Why a received snapshot cannot be offered to Raft.
#[derive(Debug, thiserror::Error)]
pub enum ReceiveError {
    /// The file is unreadable, or holds no valid state.
    #[error(transparent)]
    Restore(anyhow::Error),
    /// The file could not be made durable.
    #[error(transparent)]
    Store(#[from] LogError),
}

impl JobDone {
    /// Passes the outcome on, unless a sync has failed.
    ///
    /// Such a sync must never be retried: the kernel may have dropped the dirty pages, and a second sync would succeed
    /// without them. That of a snapshot is fatal too, because the log's files are in the same folder.
    pub(crate) fn unless_sync_failed(self) -> Result<Self, LogError> {
        match self {
            Self::Synced(Err(error)) => Err(error),
            Self::Snapshot(.., Err(error)) | Self::Received(.., Err(ReceiveError::Store(error)))
                if error.is_failed_sync() =>
            {
                Err(error)
            }
            done => Ok(done),
        }
    }
}

impl Job {
    /// Runs the job, blocking for as long as the disk takes.
    pub fn run(self) -> JobDone {
        match self {
            Self::Sync(job) => {
                let through = job.through();
                JobDone::Synced(job.run().map(|()| through))
            }
            Self::Rewrite(job) => JobDone::Rewrite(job.run()),
            Self::Write { mut writer, mut bytes, .. } => {
                let written = bytes.chunks(CHUNK_BYTES_MAX).try_for_each(|chunk| writer.chunk(chunk));
                bytes.clear();
                JobDone::Written(written.map(|()| (writer, bytes)))
            }
            Self::Snapshot { job, group } => {
                let header = job.header().clone();
                JobDone::Snapshot(group, header, job.run())
            }
            Self::Received { job, message, group, restore, place: permit } => {
                let header = job.header().clone();
                let from_file = |restore: Restore| restore.run(job.open()?);
                let finish =
                    |restore: Restore| if permit.is_some() { restore.finish() } else { from_file(restore) };
                let restored = restore.map(finish).transpose();
                // Run the job only after a successful restore, so that an invalid snapshot never gets its final file
                // name.
                let machine = restored
                    .map_err(ReceiveError::Restore)
                    .and_then(|machine| Ok(job.run().map(|()| machine)?));
                JobDone::Received(group, header, message, machine)
            }
            Self::Inherit(job) => JobDone::Inherited(job.run()),
            Self::Free(garbage) => {
                drop(garbage);
                JobDone::Freed
            }
        }
    }
}
