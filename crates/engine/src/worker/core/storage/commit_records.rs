//! Writes the replicas' commit indexes to the log, every 100 ms and at a planned stop.
//!
//! Raft writes a commit index only together with later entries. The last write of a quiet partition would therefore never
//! show as committed in the data folder, which is all that `ringfort backup --data-dir` can see.

use super::Storage;
use crate::log::{HardState, LogError};
use crate::worker::core::Context;

impl Storage {
    /// Records each applied index that is above the commit index in the log. Nothing waits for this write's sync.
    pub(crate) fn record_commits(&mut self, cx: &Context) -> Result<(), LogError> {
        let mut log = self.log.borrow_mut();
        // A staged record may hold a newer vote, which a copy of the written hard state would take back.
        if log.has_staged() {
            return Ok(());
        }
        for group in cx.groups.awake() {
            let (id, commit) = (cx.stored_id(group.id().0), group.raft().applied_index());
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
