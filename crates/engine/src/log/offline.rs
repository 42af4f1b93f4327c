//! Copies a group from one log to another, while no worker runs on them.

use super::{Log, LogError, Recovered};

/// Bytes of log entries to copy at a time when the logs are redistributed among workers.
const COPY_BYTES: usize = 8 << 20;

impl Log {
    /// Writes all that `source` has of `group` to this log.
    pub fn copy_group(&mut self, source: &Self, group: &Recovered) -> Result<(), LogError> {
        self.stage_identity(group.group, &group.identity)?;
        self.stage_mark(group.group, &group.mark, false)?;
        let mut index = group.mark.index + 1;
        while index <= group.last_index {
            let entries = source.read(group.group, index, group.last_index + 1, COPY_BYTES)?;
            index += entries.len() as u64;
            self.stage_entries(group.group, &entries)?;
            self.write()?;
        }
        self.stage_hard_state(group.group, &group.hard_state)?;
        self.write().map(drop)
    }
}
