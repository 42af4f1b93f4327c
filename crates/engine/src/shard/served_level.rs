//! Keeps a partition from being served below [`OLDEST_SERVED`].
//!
//! Old entries are applied by their own rules, but everything outside `apply` may rely on two facts:
//!
//! - A replica leads a partition only once its node's map has that level. Until then it votes and follows.
//! - A leader reads only from a state that has that level, or that no entry has ever changed.

use super::Context;
use ringfort_resp::level::OLDEST_SERVED;
use ringfort_wire::GroupId;

impl Context {
    /// Whether the cluster's level lets this replica lead. The meta group needs a leader to raise that level.
    pub(super) fn has_level_to_lead(&self) -> bool {
        self.id == GroupId::META || self.replicas.level >= OLDEST_SERVED
    }

    /// Whether this replica leads a partition whose last entry is of a level that is no longer served.
    #[inline]
    pub(super) fn lags_in_level(&self) -> bool {
        self.machine.level() < OLDEST_SERVED
            && self.replicas.level >= OLDEST_SERVED
            && self.log_time_ms() != 0
            && self.raft.is_leader()
    }

    /// Makes a leader that lags in level log an empty entry, because only an entry raises the level of a state.
    /// Level-triggered: call it periodically.
    pub(super) fn follow_level(&mut self) {
        if self.lags_in_level()
            && self.writes.queue.is_empty()
            && self.writes.inflight.is_empty()
            && !self.is_sealed()
        {
            self.writes.queue.start_batch();
        }
    }
}
