//! The errors of the log and of snapshot files, and how to react to each.

use crate::files::PathError;
use std::io;

/// The values of `action` in [`LogError::Io`] for a sync of the log and for a sync of its folder.
const SYNCS: [&str; 2] = ["sync", "sync the folder of"];

/// Why an operation on the log or on a snapshot file failed.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The disk is full. Nothing of this write is in the log and its records are still staged, so it can be retried.
    #[error("no space left to write {file}")]
    Full {
        /// The file that was written.
        file: String,
    },
    /// The operating system reported an error.
    #[error("cannot {action} {file}")]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The file that it failed on.
        file: String,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
    /// A file does not contain what was written to it. The node must stop.
    #[error(
        "{file} is damaged at byte {offset}: {what}; the data of this node cannot be trusted, so it must not run; the \
         other nodes continue without it - `ringfort node --rebuild` sets the folder aside and copies the data from them"
    )]
    Damaged {
        /// The damaged file.
        file: String,
        /// The byte offset at which the damage starts.
        offset: u64,
        /// What is wrong.
        what: &'static str,
    },
    /// A later release wrote this file. Run that release instead.
    #[error("{file} was written by a later release of ringfort (byte {offset} is unknown to this one)")]
    Version {
        /// The file that cannot be read.
        file: String,
        /// The byte offset at which the unknown part starts.
        offset: u64,
    },
    /// An earlier sync failed, or a failed write could not be undone. The content of the disk is unknown, and the log
    /// accepts nothing more.
    #[error("the log has failed earlier and accepts nothing more; the node must be restarted")]
    Failed,
    /// The entry is at or before the snapshot point, so only the snapshot covers it.
    #[error("entry {index} of group {group} is compacted, the log starts after {mark}")]
    Compacted {
        /// The group.
        group: u16,
        /// The requested index.
        index: u64,
        /// The index of the snapshot point.
        mark: u64,
    },
    /// An entry is unreadable or damaged, so it cannot be copied out of an old segment. A snapshot that covers it
    /// resolves this.
    #[error("entry {index} of group {group} cannot be read back from the log")]
    Unreadable {
        /// The group.
        group: u16,
        /// The index of the entry.
        index: u64,
        /// The error of the read.
        #[source]
        source: Box<Self>,
    },
    /// The entry does not exist yet, or appending it would leave a gap.
    #[error("entry {index} of group {group} is beyond the last one, {last}")]
    Beyond {
        /// The group.
        group: u16,
        /// The requested index.
        index: u64,
        /// The index of the last entry.
        last: u64,
    },
    /// A snapshot received from another node is damaged or incomplete. Drop it and request it again.
    #[error("the received snapshot is damaged at or after byte {offset}: {what}")]
    Received {
        /// Number of bytes accepted before the error.
        offset: u64,
        /// What is wrong.
        what: &'static str,
    },
    /// A record, write or chunk exceeds its size limit.
    #[error("{bytes} bytes are more than the allowed {max}")]
    TooLarge {
        /// The actual size.
        bytes: usize,
        /// The limit, in bytes.
        max: usize,
    },
}

impl LogError {
    /// Whether a sync of the log or its folder failed. Data that still reads back may then not be on disk.
    #[must_use]
    pub fn is_failed_sync(&self) -> bool {
        matches!(self, Self::Io { action, .. } if SYNCS.contains(action))
    }

    /// Classifies an I/O error. Lack of space during a write becomes [`Self::Full`], which can be retried. During a
    /// sync it is a failed sync like any other, because the kernel may have dropped the pages that it could not store.
    pub(super) fn io(action: &'static str, file: impl Into<String>, source: io::Error) -> Self {
        let file = file.into();
        // The log knows only file names. A real disk reports the full path, which then replaces the name.
        let (file, source) = match source.downcast::<PathError>() {
            Ok(error) if error.path.ends_with(&file) => (error.path.display().to_string(), error.cause),
            Ok(error) => (file, io::Error::new(error.cause.kind(), error)),
            Err(source) => (file, source),
        };
        let is_full = matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
        match is_full && !SYNCS.contains(&action) {
            true => Self::Full { file },
            false => Self::Io { action, file, source },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_of_a_real_disk_names_the_whole_path() {
        use crate::files::PathContext as _;
        let message = |file, kind: io::ErrorKind| {
            let source = Err::<(), _>(io::Error::from(kind)).at("open", "/data/log-1".as_ref()).unwrap_err();
            format!("{:#}", anyhow::Error::from(LogError::io("read", file, source)))
        };
        assert_eq!(
            message("log-1", io::ErrorKind::PermissionDenied),
            "cannot read /data/log-1: permission denied"
        );
        assert_eq!(message("log-1", io::ErrorKind::StorageFull), "no space left to write /data/log-1");
        assert!(message("the log", io::ErrorKind::TimedOut).ends_with("cannot open /data/log-1: timed out"));
    }

    #[test]
    fn a_full_disk_can_be_waited_out_when_writing_but_not_when_syncing() {
        for kind in [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded] {
            let error = |action| LogError::io(action, "log-1", kind.into());
            assert!(matches!(error("write"), LogError::Full { .. }));
            assert!(!error("write").is_failed_sync());
            for sync in SYNCS {
                assert!(error(sync).is_failed_sync(), "{sync}: {kind}");
            }
        }
    }
}
