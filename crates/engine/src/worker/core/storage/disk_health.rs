//! Times the syncs and appends that other threads do for a worker.
//!
//! Time is counted in ticks, so that a pause of the whole process is not blamed on the disk. But a slow disk also stalls the
//! worker's own writes, again and again, and a stalled worker drops ticks. So a part of each stall counts too.

use super::Storage;
use crate::clock::Now;
use crate::shard::fitness::Fitness;
use crate::shard::raft::TICK_MS;
use ringfort_cluster::node_report::UNSYNCED_MS_MAX;

/// Longest that a sync may take. A healthy disk needs a tenth of this even when busy, and in twice this time another
/// leader could have served the clients.
const SLOW_MS: u64 = 500;
const SLOW_TICKS: u64 = SLOW_MS / TICK_MS;
/// How long the disk counts as slow after a slow sync (10 s). A disk that has stalled is likely to stall again.
const COOLDOWN_TICKS: u64 = 10_000 / TICK_MS;
/// Clients may wait so long for a sync or an append before the time counts as lost (20 ms).
const USUAL_TICKS: u64 = 20 / TICK_MS;
/// Most dropped ticks that count for one stall. The worker learns of a quick sync's end within three turns, however long
/// those are, so three stalls must stay well below the limit.
const STALL_TICKS_MAX: u64 = SLOW_TICKS / 5;

/// Times the work on one log.
#[derive(Debug, Default)]
pub(super) struct DiskHealth {
    sync: Option<Wait>,
    append: Option<Wait>,
    /// Ticks for which the disk still counts as slow because of a sync, and of an append.
    slow_ticks: u64,
    slow_append_ticks: u64,
    /// The time of the oldest write that the sync in flight covers, and of the oldest one after those.
    syncing_since_us: Option<u64>,
    written_since_us: Option<u64>,
    has_reported_unsynced: bool,
}

/// The age of a job in flight.
#[derive(Debug, Clone, Copy, Default)]
struct Wait {
    ticks: u64,
    /// The ticks that were on time. After a late one, the job's result may just not have been read yet.
    punctual_ticks: u64,
}

impl DiskHealth {
    #[inline]
    pub(super) fn written(&mut self, now_us: u64) {
        // The writes before the first turn have no time, and none of them is a client's.
        if self.written_since_us.is_none() && now_us != 0 {
            self.written_since_us = Some(now_us);
        }
    }

    pub(super) fn sync_started(&mut self) {
        self.sync = Some(Wait::default());
        self.syncing_since_us = self.written_since_us.take();
    }

    pub(super) fn sync_finished(&mut self) {
        self.sync = None;
        self.syncing_since_us = None;
    }

    /// Records whether an append waits on another thread. Every tick calls this, so a repeated `true` continues the same wait.
    fn set_append_pending(&mut self, is_pending: bool) {
        self.append = is_pending.then(|| self.append.unwrap_or_default());
    }

    /// Lets `ticks` pass, which came `late_us` late. A sync makes the disk slow only if acknowledgements wait for it.
    pub(super) fn tick(&mut self, ticks: u64, late_us: u64, is_fsync: bool) {
        let (was_slow, dropped) = (self.is_slow(), late_us / 1000 / TICK_MS);
        for wait in self.sync.iter_mut().chain(&mut self.append) {
            wait.ticks += ticks + dropped.min(STALL_TICKS_MAX);
            wait.punctual_ticks += if dropped == 0 { ticks } else { 0 };
        }
        let limit = || crate::failpoint::limit("slow_sync_ticks", SLOW_TICKS);
        let cool = |left: u64, wait: Option<Wait>| match wait {
            Some(wait) if wait.ticks > limit() => COOLDOWN_TICKS,
            // Disks that are all near the limit would otherwise recover one by one, and each time the leaders would move.
            Some(wait) if left > 0 && wait.ticks > limit() / 2 => COOLDOWN_TICKS,
            _ => left.saturating_sub(ticks),
        };
        self.slow_append_ticks = cool(self.slow_append_ticks, self.append);
        self.slow_ticks = if is_fsync { cool(self.slow_ticks, self.sync) } else { 0 };
        match (was_slow, self.is_slow()) {
            (false, true) => ringfort_net::cluster_event!(
                WARN,
                Unfit,
                "the disk is slow, a sync takes too long: other nodes lead until it recovers",
                longest_ms = SLOW_MS
            ),
            (true, false) => ringfort_net::cluster_event!(INFO, Unfit, "the disk is no longer slow"),
            _ => {}
        }
    }

    /// How much of the last `ticks` counts as lost.
    fn lost_us(&self, ticks: u64, is_sync_awaited: bool) -> u64 {
        let beyond =
            |wait: Option<Wait>, usual| wait.map_or(0, |wait| wait.punctual_ticks.saturating_sub(usual));
        let of_sync = beyond(self.sync, if is_sync_awaited { USUAL_TICKS } else { SLOW_TICKS });
        of_sync.max(beyond(self.append, USUAL_TICKS)).min(ticks) * TICK_MS * 1000
    }

    /// Whether a sync for which acknowledgements wait has lately taken over [`SLOW_MS`].
    pub(super) fn is_slow(&self) -> bool {
        self.slow_ticks > 0
    }

    /// The fitness that single syncs and appends allow, whether or not lost time is counted.
    fn fitness(&self) -> Fitness {
        if self.is_slow() || self.slow_append_ticks > 0 { Fitness::DiskStalls } else { Fitness::Fit }
    }

    /// When the oldest write that is not synced was made.
    pub(super) fn unsynced_since_us(&self) -> Option<u64> {
        self.syncing_since_us.or(self.written_since_us)
    }

    /// Logs when that write becomes too old, and when that has ended.
    fn report_unsynced(&mut self, late_us: u64, now_us: u64) {
        let age_ms = self.unsynced_since_us().map_or(0, |us| now_us.saturating_sub(us) / 1000);
        // After a pause of the process, the disk has not had its chance yet.
        let is_due = self.sync.map_or(late_us < SLOW_MS * 1000, |wait| wait.ticks > SLOW_TICKS);
        let is_old = age_ms >= UNSYNCED_MS_MAX && (is_due || self.has_reported_unsynced);
        match (std::mem::replace(&mut self.has_reported_unsynced, is_old), is_old) {
            (false, true) => {
                ringfort_net::cluster_event!(
                    WARN,
                    Unfit,
                    "writes are not synced to the disk: a power cut would lose them here",
                    age_ms
                );
            }
            (true, false) => ringfort_net::cluster_event!(INFO, Unfit, "writes are synced again"),
            _ => {}
        }
    }
}

/// How the disk has behaved up to a tick.
pub(crate) struct DiskReport {
    /// The part of the time since the last report that counts as lost.
    pub(crate) lost_us: u64,
    /// When the oldest write that is not synced was made.
    pub(crate) unsynced_since_us: Option<u64>,
    /// The fitness that single syncs and appends allow.
    pub(crate) fitness: Fitness,
}

impl Storage {
    /// Ages the sync and the append in flight by `ticks`, which came `late_us` late.
    pub(crate) fn tick_disk_health(&mut self, ticks: u64, late_us: u64, now: Now) -> DiskReport {
        let is_fsync = self.durability.is_fsync();
        self.disk_health.set_append_pending(self.is_append_late());
        self.disk_health.tick(ticks, late_us, is_fsync);
        self.disk_health.report_unsynced(late_us, now.boot_us);
        DiskReport {
            lost_us: self.disk_health.lost_us(ticks, is_fsync && self.awaits_sync()),
            unsynced_since_us: self.disk_health.unsynced_since_us(),
            fitness: self.disk_health.fitness(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_slow_after(disk: &mut DiskHealth, ticks: u64, is_fsync: bool) -> bool {
        disk.tick(ticks, 0, is_fsync);
        disk.is_slow()
    }

    #[test]
    fn a_sync_that_takes_long_makes_the_disk_slow_until_none_has_for_a_while() {
        let mut disk = DiskHealth::default();
        disk.sync_started();
        assert!(!is_slow_after(&mut disk, SLOW_TICKS, true));
        assert!(is_slow_after(&mut disk, 1, true));
        disk.sync_finished();
        assert!(is_slow_after(&mut disk, COOLDOWN_TICKS - 1, true));
        disk.sync_started();
        assert!(!is_slow_after(&mut disk, 1, true));
    }

    #[test]
    fn a_pause_of_the_process_is_not_reported_as_a_disk_that_hangs() {
        let (mut disk, pause_us) = (DiskHealth::default(), 2000 * UNSYNCED_MS_MAX);
        disk.written(1);
        disk.sync_started();
        for (ticks, late_us, is_reported) in [(1, pause_us, false), (1, 0, false), (SLOW_TICKS, 0, true)] {
            disk.tick(ticks, late_us, true);
            disk.report_unsynced(late_us, pause_us);
            assert_eq!(disk.has_reported_unsynced, is_reported);
        }
    }

    #[test]
    fn a_slow_disk_stays_slow_while_its_syncs_are_near_the_limit() {
        let mut disk = DiskHealth::default();
        let mut is_slow_with_syncs_of = |ticks| {
            for _ in 0..2 * COOLDOWN_TICKS / ticks {
                disk.sync_started();
                disk.tick(ticks, 0, true);
            }
            disk.is_slow()
        };
        assert_eq!([40, 60, 40, 20].map(&mut is_slow_with_syncs_of), [false, true, true, false]);
    }

    #[test]
    fn a_sync_that_nobody_waits_for_may_take_long() {
        let mut disk = DiskHealth::default();
        disk.sync_started();
        assert!(!is_slow_after(&mut disk, 2 * SLOW_TICKS, false));
        assert!(is_slow_after(&mut disk, 0, true));
    }
}
