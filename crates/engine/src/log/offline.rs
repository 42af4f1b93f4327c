//! A log that no worker runs on. Other crates use it in place of [`Log`], which each of them would compile again.

use super::{Disk, DynDisk, Log, LogError, LogOptions, Recovered, SyncJob};

/// Bytes of log entries to copy at a time when the logs are redistributed among workers.
const COPY_BYTES: usize = 8 << 20;

/// An open log whose groups can be copied. The methods block on the disk, and fail as those of [`Log`] do.
#[derive(Debug)]
pub struct OfflineLog(Log<DynDisk>);

impl OfflineLog {
    /// See [`Log::open`].
    pub fn open(disk: impl Disk, options: LogOptions) -> Result<(Self, Vec<Recovered>), LogError> {
        Self::open_dyn(DynDisk::new(disk), options)
    }

    fn open_dyn(disk: DynDisk, options: LogOptions) -> Result<(Self, Vec<Recovered>), LogError> {
        Log::open(disk, options).map(|(log, groups)| (Self(log), groups))
    }

    /// Writes all that `source` has of `group` to this log.
    pub fn copy_group(&mut self, source: &Self, group: &Recovered) -> Result<(), LogError> {
        self.0.stage_identity(group.group, &group.identity)?;
        self.0.stage_mark(group.group, &group.mark, false)?;
        let mut index = group.mark.index + 1;
        while index <= group.last_index {
            let entries = source.0.read(group.group, index, group.last_index + 1, COPY_BYTES)?;
            index += entries.len() as u64;
            self.0.stage_entries(group.group, &entries)?;
            self.0.write()?;
        }
        self.0.stage_hard_state(group.group, &group.hard_state)?;
        self.0.write().map(drop)
    }

    /// Makes all writes durable.
    pub fn sync(&mut self) -> Result<(), LogError> {
        self.0.sync_job().map_or(Ok(()), SyncJob::run)
    }
}
