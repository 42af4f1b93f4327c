//! What a worker does while its disk stalls (`docs/internals/stalled-disks.md`).
//!
//! The log lets an append be [late](crate::log::append), so turns go on. The replicas then acknowledge and apply nothing new.

use super::Storage;
use crate::log::LogError;
use crate::log::append::AppendThread;
use crate::shard::raft::{ELECTION_TICKS_MIN, TICK_MS};
use crate::worker::core::Context;

/// Staged bytes beyond which followers drop entries while an append is late. Their leaders send them again.
const LATE_BYTES_MAX: usize = 16 << 20;
/// Time after which a late append hangs, µs. A worker that had blocked for so long would be losing its leaderships too.
const HANGING_US: u64 = ELECTION_TICKS_MIN as u64 * TICK_MS * 1000;

impl Storage {
    /// Lets `thread` append to the log while the disk is suspect. Without one, a stalled disk blocks the turns.
    pub(crate) fn set_append_thread(&mut self, thread: Box<dyn AppendThread>) {
        self.log.borrow_mut().set_append_thread(thread);
    }

    /// Whether a file operation would probably block now.
    pub(crate) fn is_disk_stalled(&self) -> bool {
        self.log.borrow().is_stalled()
    }

    /// Whether the disk is stalled, or may stall again soon.
    pub(crate) fn is_disk_suspect(&self) -> bool {
        self.log.borrow().is_suspect()
    }

    #[inline]
    pub(crate) fn is_append_late(&self) -> bool {
        self.log.borrow().is_append_late()
    }

    /// Whether the last write has failed or hangs, so that this worker must not lead, whatever its grade of fitness.
    pub(crate) fn cannot_write(&self) -> bool {
        self.log_writer.is_failing() || self.log.borrow().late_append_us().is_some_and(|us| us >= HANGING_US)
    }

    /// Whether followers may stage `bytes` more.
    #[inline]
    pub(super) fn can_stage(&self, bytes: usize) -> bool {
        !self.is_append_late() || self.log.borrow().staged_bytes() + bytes <= LATE_BYTES_MAX
    }

    /// Writes what a planned stop leaves in the log. No append may be in flight during the last sync.
    pub(super) fn write_last_records(&mut self, cx: &Context) -> Result<(), LogError> {
        let was_late = self.is_append_late();
        self.log.borrow_mut().end_append_thread()?;
        if was_late {
            self.log.borrow_mut().write()?;
        }
        self.record_commits(cx)
    }
}
