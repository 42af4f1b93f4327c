//! After a restart, a replica applies its log as [long work](super::long), a batch at a time, while its worker serves other groups.
//!
//! Entries that are committed meanwhile join the replay, so they wait on disk and not in memory. Until it has caught
//! up, the replica votes and appends, but does not lead or answer reads, and reports to its leader that it lags.

use super::Group;

/// A batch is this many times smaller than what a round applies: 256 KiB, a few milliseconds of ordinary writes.
const BATCHES_PER_ROUND: u64 = 16;

impl Group {
    /// Whether the replica still applies the log that it found at its start.
    #[inline]
    pub fn is_replaying(&self) -> bool {
        self.cx.raft.is_replaying()
    }

    /// Leaves the committed entries of the log to [`Group::read_replay_batch`], if there are any. Call it before the first round.
    pub(crate) fn begin_replay(&mut self) {
        self.cx.raft.begin_replay();
        self.set_disk_degraded(false);
    }

    /// Moves the next batch of the log into the backlog, which must be empty; or ends the replay if nothing is left.
    pub(crate) fn read_replay_batch(&mut self) {
        debug_assert!(!self.cx.long.has_work(), "the last batch is applied");
        for entry in self.cx.raft.take_replay_batch(self.cx.limits.committed_bytes / BATCHES_PER_ROUND) {
            self.cx.long.hold(entry);
        }
    }
}
