//! Transfers leaderships: all of them before a planned stop or on a failing disk, and otherwise to the preferred leaders.

use super::Replicas;
use crate::shard::Group;
use crate::shard::raft::{HEARTBEAT_TICKS, TICK_MS};
use crate::worker::core::{Context, PUBLISH_TICKS, Storage};

/// Ticks between two attempts to transfer leaderships (50 ms).
const HAND_OVER_TICKS: u64 = 50 / TICK_MS;
/// Longest that a stopping worker waits for its leaders' commit indexes, which come with the next heartbeats.
const STOP_WAIT_TICKS: u64 = 2 * HEARTBEAT_TICKS as u64;

impl Replicas {
    /// Starts transferring every leadership, for a planned stop.
    pub(crate) fn start_leaving(&mut self, cx: &mut Context) {
        self.leaving_until = Some(cx.time.ticks() + STOP_WAIT_TICKS);
        self.hand_over(cx);
    }

    /// Whether the worker leads no group that another replica could lead. A worker that is leaving also waits briefly to
    /// learn whether its last entries are committed.
    pub(crate) fn has_handed_over(&self, cx: &Context) -> bool {
        let is_applied = |group: &Group| group.raft().applied_index() >= group.raft().last_index();
        let has_waited = self.leaving_until.is_none_or(|until| cx.time.ticks() >= until);
        // The other nodes should also hear that the stop is planned.
        (has_waited || cx.groups.iter().all(is_applied) && !cx.shared.pulse.has_undelivered_notes())
            && !cx.groups.iter().any(|g| g.raft().is_leader() && !g.raft().is_singleton())
    }

    /// Transfers the leaderships of a worker that is stopping, or cannot write its log.
    pub(crate) fn hand_over(&self, cx: &mut Context) {
        let transfer =
            if self.leaving_until.is_some() { Group::hand_over } else { Group::hand_over_from_full_disk };
        for group in cx.groups.iter_mut() {
            if transfer(group) {
                cx.run_queue.push(group.id().0);
            }
        }
    }

    /// Repeats [`Self::hand_over`] for as long as its reason lasts; called at every tick.
    pub(crate) fn retry_hand_over(&self, cx: &mut Context, storage: &Storage) {
        if (self.leaving_until.is_some() || storage.cannot_write()) && cx.time.is_every(HAND_OVER_TICKS) {
            self.hand_over(cx);
        }
    }

    /// Lets one leader hand over to the replica that the map prefers; called at every tick.
    pub(crate) fn transfer_to_preferred(&self, cx: &mut Context, lacks_space: bool) {
        // Without space, a leader has handed over already unless the other disks are full too. It then stays, if it may.
        let stays = lacks_space && !is_drained(cx);
        if self.leaving_until.is_none() && !stays && cx.time.is_every(PUBLISH_TICKS) {
            // Transfer one leadership at a time: each stalls its partition for a few milliseconds.
            let handed = cx.groups.awake_mut().find_map(|g| g.transfer_to_preferred().then(|| g.id().0));
            if let Some(group) = handed {
                cx.run_queue.push(group);
            }
        }
    }
}

fn is_drained(cx: &Context) -> bool {
    cx.ports.map.as_ref().and_then(|map| map.node(&cx.options.node)).is_some_and(|node| node.is_drained)
}
