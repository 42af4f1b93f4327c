//! Lets the ticks skip the groups that have rested for a while, so that a worker's idle time does not grow with its groups.
//!
//! A group *dozes* until something accesses it to change it, or until anything changes that its tick would read. It is also ticked
//! every five seconds, which bounds the delay of whatever this module overlooks. Raft's timers stand still meanwhile, as they do in any
//! rest, so no lease depends on this.

use super::{Core, HOUSEKEEPING_TICKS, PUBLISH_TICKS};
use crate::clock::Now;
use crate::shard::fitness::Fitness;
use crate::shard::raft::TICK_MS;
use ringfort_wire::map::MapGroup;

/// The longest doze (5 s).
pub(super) const DOZE_TICKS: u64 = 5 * HOUSEKEEPING_TICKS;

/// What the tick of a group reads of its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Surroundings {
    fitness: Fitness,
    is_recovering: bool,
    is_disk_full: bool,
    is_disk_failing: bool,
    sizes: u64,
    memory: [u64; 3],
}

impl Core {
    /// Wakes all groups if that is due. Returns whether the leaders that rest send their slow heartbeats now. All nodes do that at
    /// the same time, or each would keep some group of the others awake.
    pub(super) fn wake_regularly(&mut self, now: Now) -> bool {
        let beat = now.wall_ms / self.cx.options.limits.slow_beat_ticks.saturating_mul(TICK_MS);
        let is_slow_beat = std::mem::replace(&mut self.slow_beat, beat) != beat;
        if is_slow_beat || self.cx.time.is_every(DOZE_TICKS) {
            self.cx.groups.wake_all();
        }
        is_slow_beat
    }

    /// Wakes all groups if their surroundings have changed, and tells the main thread whether anything goes on.
    pub(super) fn wake_for_changes(&mut self, fitness: Fitness) {
        let surroundings = Surroundings {
            fitness,
            is_recovering: self.cx.shared.health.is_recovering(),
            is_disk_full: self.storage.is_disk_full(),
            is_disk_failing: self.storage.is_failing(),
            sizes: self.cx.shared.leaders.sizes_version(),
            memory: self.rounds.rough_memory(),
        };
        let has_changed = self.surroundings.replace(surroundings) != Some(surroundings);
        if has_changed {
            self.cx.groups.wake_all();
        }
        if has_changed || !self.cx.time.is_idle() {
            self.cx.shared.stirred.notify_one();
        }
        if !self.cx.time.is_idle()
            || self.cx.time.is_every(DOZE_TICKS)
            || self.cx.groups.has_awake_partition()
        {
            self.worked_at = self.cx.time.ticks();
        }
    }

    /// Whether anything may have changed in the replicas since the last housekeeping.
    pub(super) fn has_worked_lately(&self) -> bool {
        self.cx.time.ticks() < self.worked_at + HOUSEKEEPING_TICKS
    }

    /// Lets the groups doze that have nothing to do for a while. Call it at the end of a tick.
    pub(super) fn let_groups_doze(&mut self, now: Now) {
        // A group must first have had its part in the work that is done every 100 ms.
        let Some(map) = self.cx.ports.map.as_ref().filter(|_| self.cx.time.is_every(PUBLISH_TICKS)) else {
            return;
        };
        let renews_ahead = self.renews_leases_ahead();
        let is_settled = |spec: &MapGroup| !spec.is_changing() && spec.asides.is_empty();
        self.cx.groups.doze(|group| {
            group.can_doze(DOZE_TICKS * TICK_MS, renews_ahead, now)
                && map.group(group.id()).is_some_and(is_settled)
        });
    }
}
