//! Copies the set of [following](ringfort_wire::following) databases from the cluster map into a partition's log.
//!
//! An import does the same through its proxy, because it must know when all partitions have the set. The leaders do it for
//! a promotion without an import, and for a partition that has lost the end of its log.

use super::{Group, Machine};
use ringfort_wire::ClusterMap;
use ringfort_wire::entry::OpKind;

impl Group {
    /// Proposes the map's following databases if they are newer than the partition's. Level-triggered: call it periodically.
    pub(crate) fn follow_imports(&mut self, map: &ClusterMap) {
        let following = map.following();
        let Machine::Partition(machine) = &self.cx.machine else { return };
        // A proposal that is applied may still wait for a held slot.
        let is_proposed =
            || !self.cx.writes.is_batch_done(self.following_batch) || machine.queues().has_waiting_follow();
        if following.version() > machine.following_version() && self.cx.raft.is_leader() && !is_proposed() {
            // The state's own level is that of its last entry, so it lags in a partition that is new or idle.
            let body = following.encode_command();
            self.cx.push_own(OpKind::Command, &body);
            self.following_batch = self.cx.writes.queue.last_batch();
        }
    }
}
