//! Keeps the log of a single server without a disk short. Its files are in memory, and no start will ever read them.
//!
//! The worker drops applied entries without a snapshot. Only a backup or a feed needs a state's files. From its first request
//! until it has pinned all partitions, the worker takes snapshots and keeps its log, as one with a disk does.

use super::Storage;
use crate::log::{SnapshotPoint, stored_id};
use crate::shard::raft::TICK_MS;
use crate::worker::core::{Context, Replicas};

/// Ticks for which the log is kept after a backup's last request. A backup waits at most 2 s between attempts.
const KEEP_TICKS: u64 = 10_000 / TICK_MS;

/// Until when a worker without a disk keeps its files for a backup.
#[derive(Debug, Default)]
pub(super) struct Retention {
    until_ticks: u64,
}

impl Retention {
    fn extend(&mut self, ticks: u64) {
        self.until_ticks = ticks + KEEP_TICKS;
    }

    pub(super) fn end(&mut self) {
        self.until_ticks = 0;
    }
}

impl Storage {
    /// Whether entries stay in the log until a snapshot replaces them.
    pub(crate) fn keeps_log(&self, cx: &Context) -> bool {
        cx.shared.has_disk || cx.time.ticks() < self.backups.retention.until_ticks
    }

    /// Keeps the log for a backup. If the group has dropped entries, requests its snapshot and returns `true`.
    pub(super) fn prepare_for_backup(&mut self, cx: &Context, id: u16) -> bool {
        let Some(group) = cx.groups.get(id).filter(|_| !cx.shared.has_disk) else { return false };
        self.backups.retention.extend(cx.time.ticks());
        let lacks_snapshot = group.raft().mark_index() != self.snapshots.files().index_of(cx.stored_id(id));
        if lacks_snapshot && !group.is_writing_snapshot() {
            self.snapshots.request(id);
        }
        lacks_snapshot
    }

    /// Drops all applied entries and all snapshots, once that frees a file. Pins keep their own handles.
    #[cold]
    pub(crate) fn drop_applied_entries(
        &mut self,
        cx: &mut Context,
        replicas: &mut Replicas,
    ) -> anyhow::Result<()> {
        let has_snapshots = self.snapshots.files().current().next().is_some();
        if self.keeps_log(cx)
            || replicas.is_splitting(cx)
            || self.log.borrow().segments_len() == 1 && !has_snapshots
        {
            return Ok(());
        }
        for group in cx.groups.iter_mut().filter(|group| !group.is_writing_snapshot()) {
            let stored = stored_id(group.id().0, cx.splits);
            let index = group.raft().applied_index();
            let Some(term) = self.log.borrow().term(stored, index) else { continue };
            let conf = group.raft().membership().encode().into();
            self.log.borrow_mut().stage_mark(stored, &SnapshotPoint { index, term, conf }, true)?;
            self.snapshots.files_mut().remove(stored)?;
            group.drop_entries(index, term);
        }
        self.write_log(cx, replicas)?;
        // Only a sync frees a segment.
        self.sync(cx);
        Ok(())
    }
}
