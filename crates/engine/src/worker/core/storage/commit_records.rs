//! Writes the replicas' commit indexes to the log, every 100 ms and at a planned stop.
//!
//! Raft writes a commit index only together with later entries. The last write of a quiet partition would therefore never
//! show as committed in the data folder, which is all that `ringfort backup --data-dir` can see.

use crate::log::{HardState, LogError};
use crate::shard::raft::HEARTBEAT_TICKS;
use crate::worker::core::Core;
use crate::worker::core::context::groups::Groups;

/// Longest that a stopping worker waits for its leaders' commit indexes, which come with the next heartbeats.
const STOP_WAIT_TICKS: u64 = 2 * HEARTBEAT_TICKS as u64;

/// The wait of a stopping worker for the news that its last entries are committed.
pub(crate) struct CommitWait {
    until_ticks: u64,
}

impl CommitWait {
    pub(crate) fn start(ticks: u64) -> Self {
        Self { until_ticks: ticks + STOP_WAIT_TICKS }
    }

    pub(crate) fn is_over(&self, groups: &Groups, ticks: u64) -> bool {
        ticks >= self.until_ticks
            || groups.iter().all(|group| group.raft().applied_index() >= group.raft().last_index())
    }
}

impl Core {
    /// Records each applied index that is above the commit index in the log. Nothing waits for this write's sync.
    pub(crate) fn record_commits(&mut self) -> Result<(), LogError> {
        let mut log = self.log.borrow_mut();
        // A staged record may hold a newer vote, which a copy of the written hard state would take back.
        if log.has_staged() {
            return Ok(());
        }
        for group in self.groups.iter() {
            let (id, commit) = (self.stored_id(group.id().0), group.raft().applied_index());
            // The log may not have reached a snapshot that was just installed.
            if let Some(written) = log.hard_state(id).filter(|written| written.commit < commit)
                && log.term(id, commit).is_some_and(|term| Some(term) == group.raft().term_at(commit))
            {
                log.stage_hard_state(id, &HardState { commit, ..written })?;
            }
        }
        if !log.has_staged() {
            return Ok(());
        }
        match log.write_or_drop() {
            // No round waits for these records, so they must not make the log count as failing.
            Err(LogError::Full { .. }) => Ok(()),
            written => written,
        }
    }
}
