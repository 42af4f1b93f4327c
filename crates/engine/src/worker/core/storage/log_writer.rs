//! What a worker tracks about writing its log: which Raft rounds wait for the disk, and whether the disk is full.
//!
//! A group may send votes and acknowledgements only once the records behind them are as durable as the cluster's mode requires.
//! All groups share one write, so the [`LogWriter`] remembers which write carries each round. It also decides when a full disk
//! is tried again. The log itself is not kept here, because every group reads from it.
//!
//! # Invariants
//! - The rounds of one group are released in the order in which they were staged.

use crate::log::{Log, SyncJob};
use crate::shard::raft::TICK_MS;
use crate::worker::core::HOUSEKEEPING_TICKS;
use ringfort_wire::GroupId;
use std::collections::VecDeque;

/// Ticks between two attempts to write while the disk is full (500 ms): each may cost as much as all that is staged.
pub(crate) const WRITE_RETRY_TICKS: u64 = 500 / TICK_MS;

/// The state of the writes, syncs and maintenance of one worker's log.
#[derive(Debug, Default)]
pub(super) struct LogWriter {
    /// Rounds that wait for the disk, oldest first.
    pending: VecDeque<PendingRound>,
    is_syncing: bool,
    /// Whether the last write failed because the disk is full.
    is_failing: bool,
    /// Tick from which a failed write is retried.
    write_again_at: u64,
    /// Tick from which old segments are freed again.
    maintain_at: u64,
    /// Group and index of the unreadable entry that last kept a segment from being freed.
    unreadable: Option<(u16, u64)>,
}

/// A Raft round of a group whose records are not durable yet.
#[derive(Debug, Clone, Copy)]
struct PendingRound {
    group: u16,
    number: u64,
    /// Number of the write that must be durable. `None` until the append of the records has started.
    write: Option<u64>,
}

impl LogWriter {
    /// Records that round `number` of a group has staged records for the next write.
    #[inline]
    pub(super) fn add_round(&mut self, group: u16, number: u64) {
        self.pending.push_back(PendingRound { group, number, write: None });
    }

    /// Queues a round without records behind the group's last pending round. Returns `false` if the group has none.
    #[inline]
    pub(super) fn add_round_behind_last(&mut self, group: u16, number: u64) -> bool {
        let Some(&ahead) = self.pending.iter().rfind(|pending| pending.group == group) else { return false };
        self.pending.push_back(PendingRound { number, ..ahead });
        true
    }

    /// Drops the pending rounds of a replica that has ended.
    pub(super) fn forget_group(&mut self, group: u16) {
        self.pending.retain(|pending| pending.group != group);
    }

    /// Whether the last write failed and it is too early to retry it.
    #[inline]
    pub(super) fn is_backing_off(&self, ticks: u64) -> bool {
        self.is_failing && ticks < self.write_again_at
    }

    /// Records that a write has reached the file.
    #[inline]
    pub(super) fn write_succeeded(&mut self) {
        self.is_failing = false;
    }

    /// Records that write number `write` carries all staged records.
    #[inline]
    pub(super) fn assign_write(&mut self, write: u64) {
        for pending in &mut self.pending {
            pending.write.get_or_insert(write);
        }
    }

    /// Records that a write found the disk full. Returns whether the write before it had succeeded.
    pub(super) fn write_failed(&mut self, ticks: u64) -> bool {
        self.write_again_at = ticks + WRITE_RETRY_TICKS;
        !std::mem::replace(&mut self.is_failing, true)
    }

    /// Passes the group and number of each round that is durable enough to `persisted`, and forgets the round.
    ///
    /// `written` and `synced` are the numbers of the last write in the file and of the last synced one.
    /// Without `is_fsync`, only the meta group waits for a sync.
    #[inline]
    pub(super) fn release(
        &mut self,
        written: u64,
        synced: u64,
        is_fsync: bool,
        mut persisted: impl FnMut(u16, u64),
    ) {
        let mut blocked: Vec<u16> = Vec::new();
        for _ in 0..self.pending.len() {
            let Some(pending) = self.pending.pop_front() else { break };
            let needs_sync = is_fsync || pending.group == GroupId::META.0;
            let is_durable = pending.write.is_some_and(|w| w <= if needs_sync { synced } else { written });
            // Releasing a round releases the group's earlier rounds too, so it must not overtake one that still waits.
            if !is_durable || blocked.contains(&pending.group) {
                blocked.push(pending.group);
                self.pending.push_back(pending);
                continue;
            }
            persisted(pending.group, pending.number);
        }
    }

    /// Whether a round has reached the file, whose last write is number `written`, and waits for a sync.
    #[inline]
    pub(super) fn awaits_sync(&self, written: u64) -> bool {
        self.pending.iter().any(|pending| pending.write.is_some_and(|write| write <= written))
    }

    /// Starts a sync. Returns `None` if one is in flight or nothing needs syncing.
    pub(super) fn start_sync(&mut self, log: &mut Log) -> Option<SyncJob> {
        if self.is_syncing {
            return None;
        }
        let job = log.sync_job()?;
        self.is_syncing = true;
        Some(job)
    }

    /// Records that the sync in flight has succeeded.
    pub(super) fn sync_finished(&mut self) {
        self.is_syncing = false;
    }

    /// Whether the last write failed because the disk is full.
    #[inline]
    pub(super) fn is_failing(&self) -> bool {
        self.is_failing
    }

    /// Whether freeing old segments is paused because of an unreadable entry.
    pub(super) fn is_maintenance_paused(&self, ticks: u64) -> bool {
        ticks < self.maintain_at
    }

    /// Pauses freeing old segments for a second because of an unreadable entry. Returns `false` if the same entry caused the last
    /// pause.
    pub(super) fn pause_maintenance(&mut self, group: u16, index: u64, ticks: u64) -> bool {
        self.maintain_at = ticks + HOUSEKEEPING_TICKS;
        self.unreadable.replace((group, index)) != Some((group, index))
    }

    /// The group of each pending round, oldest first.
    #[cfg(test)]
    pub(super) fn pending_groups(&self) -> Vec<u16> {
        self.pending.iter().map(|pending| pending.group).collect()
    }
}
