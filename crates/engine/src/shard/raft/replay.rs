//! The engine while its replica replays the log after a restart.
//!
//! During a replay, rounds return no committed entries: the worker fetches them a batch at a time. The replica votes
//! and appends, but does not campaign. It could not serve as leader, and at each attempt the crate would scan the rest
//! of the log for membership changes.

use super::{Committed, Raft};
use crate::log::LogEntry;

impl Raft {
    /// Starts the replay, if the log has committed entries that are not applied.
    pub(crate) fn begin_replay(&mut self) {
        self.is_replaying = self.applied_index() < self.commit_index();
    }

    /// Whether the replica has not yet applied all committed entries since its start.
    #[inline]
    pub(crate) fn is_replaying(&self) -> bool {
        self.is_replaying
    }

    /// Takes the next committed entries, about `bytes_max` of them; all that were taken before must be applied. If there are none,
    /// the replay ends. It also ends if they cannot be read, and the replica then asks its leader for a snapshot.
    pub(crate) fn take_replay_batch(&mut self, bytes_max: u64) -> Vec<LogEntry> {
        let mut entries = Committed::new();
        // An accepted snapshot replaces the entries that are left.
        if !self.has_accepted_snapshot() {
            self.take_applicable_up_to(bytes_max, &mut entries);
        }
        self.is_replaying = !entries.is_empty();
        entries.into_vec()
    }

    /// Ends the replay if every entry that is committed, and durable here, is applied.
    pub(crate) fn end_replay_if_done(&mut self) {
        self.is_replaying &= self.applied_index() < self.applicable_index();
    }

    /// Counts ticks without ever campaigning. The count still matters, because a voter refuses votes while its leader
    /// is recent.
    pub(super) fn tick_without_campaign(&mut self, ticks: u64) {
        let engine = &mut self.engine;
        engine.election_elapsed += ticks as usize;
        if engine.pass_election_timeout() {
            // A campaign would forget the silent leader too. Clients must not be redirected to it any longer.
            engine.leader_id = raft::INVALID_ID;
        }
    }
}
