//! Detects a disk so slow that another node should lead: a sync that writes wait for has been in flight too long.
//!
//! A stalled disk reports no error. Heartbeats continue, so nobody would elect another leader, and every write to the
//! partitions led here would wait. Time is counted in ticks, so that a pause of the whole process is not blamed on the
//! disk. But a slow disk also stalls the worker's own writes, again and again, and a stalled worker drops ticks. So a part
//! of each stall counts too.

use crate::shard::raft::TICK_MS;

/// Longest that a sync may take. A healthy disk needs a tenth of this even when busy, and in twice this time another
/// leader could have served the clients.
pub(super) const SLOW_MS: u64 = 500;
/// How long the disk counts as slow after a slow sync. A disk that has stalled is likely to stall again.
const COOLDOWN_MS: u64 = 10_000;

const SLOW_TICKS: u64 = SLOW_MS / TICK_MS;
const COOLDOWN_TICKS: u64 = COOLDOWN_MS / TICK_MS;
/// Most dropped ticks that count for one stall. The worker learns of a quick sync's end within three turns, however long
/// those are, so three stalls must stay well below the limit.
const STALL_TICKS_MAX: u64 = SLOW_TICKS / 5;

/// Times the syncs of one log.
#[derive(Debug, Default)]
pub(super) struct DiskHealth {
    /// Tick at which the sync in flight started.
    since: Option<u64>,
    /// The dropped ticks that count towards that sync.
    dropped: u64,
    /// Tick until which the disk counts as slow.
    slow_until: u64,
    is_slow: bool,
    is_append_pending: bool,
}

impl DiskHealth {
    /// Records whether an append waits on another thread. Every tick calls this, so a repeated `true` continues the same wait.
    pub(super) fn set_append_pending(&mut self, is_pending: bool) {
        self.is_append_pending = is_pending;
    }

    /// Updates [`Self::is_slow`]; called at every tick. A slow sync counts only if acknowledgements wait for the disk.
    pub(super) fn check_sync_time(&mut self, ticks: u64, is_fsync: bool) {
        match self.update(ticks, is_fsync || self.is_append_pending) {
            Some(true) => ringfort_net::event!(
                WARN,
                longest_ms = SLOW_MS,
                "the disk is slow, a sync takes too long: other nodes lead until it recovers"
            ),
            Some(false) => ringfort_net::event!(INFO, "the disk is no longer slow"),
            None => {}
        }
    }

    /// Records the start of a sync.
    pub(super) fn sync_started(&mut self, ticks: u64) {
        self.since = Some(ticks);
        self.dropped = 0;
    }

    /// Records a stall after which the worker has dropped so many ticks.
    pub(super) fn count_stall(&mut self, dropped: u64) {
        self.dropped += dropped.min(STALL_TICKS_MAX);
    }

    /// Records the end of the sync.
    pub(super) fn sync_finished(&mut self) {
        self.since = None;
    }

    /// Updates whether the disk is slow, and returns the new value if it has changed. Call it at every tick. Unless
    /// `is_waited_for`, no sync counts as slow.
    pub(super) fn update(&mut self, ticks: u64, is_waited_for: bool) -> Option<bool> {
        let limit = || crate::failpoint::limit("slow_sync_ticks", SLOW_TICKS);
        if self.since.is_some_and(|since| ticks + self.dropped > since + limit()) {
            self.slow_until = ticks + COOLDOWN_TICKS;
        }
        let is_slow = is_waited_for && ticks < self.slow_until;
        let was_slow = core::mem::replace(&mut self.is_slow, is_slow);
        (is_slow != was_slow).then_some(is_slow)
    }

    /// Whether the disk was slow at the last update.
    pub(super) fn is_slow(&self) -> bool {
        self.is_slow
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_that_takes_long_makes_the_disk_slow_until_none_has_for_a_while() {
        let mut disk = DiskHealth::default();
        disk.sync_started(7);
        assert_eq!(disk.update(7 + SLOW_TICKS, true), None);
        assert_eq!(disk.update(8 + SLOW_TICKS, true), Some(true));
        disk.sync_finished();
        let cooled = 8 + SLOW_TICKS + COOLDOWN_TICKS;
        assert_eq!((disk.update(cooled - 1, true), disk.is_slow()), (None, true));
        disk.sync_started(cooled - 1);
        assert_eq!((disk.update(cooled, true), disk.is_slow()), (Some(false), false));
    }

    #[test]
    fn a_sync_that_nobody_waits_for_may_take_long() {
        let mut disk = DiskHealth::default();
        disk.sync_started(0);
        assert_eq!((disk.update(2 * SLOW_TICKS, false), disk.is_slow()), (None, false));
        assert_eq!(disk.update(2 * SLOW_TICKS, true), Some(true));
    }
}
