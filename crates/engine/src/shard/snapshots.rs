//! Writes a replica's snapshot in pieces, and shortens its log once the snapshot is durable.

use super::membership::Membership;
use super::snapshot_size::NextSnapshot;
use super::{Group, Machine};

impl Group {
    /// Starts a snapshot of the applied state, and returns its index and term.
    ///
    /// Returns `None` if a snapshot is being written, an entry is partly applied, or the snapshot on disk is up to
    /// date.
    pub fn snapshot_begin(&mut self) -> Option<(u64, u64)> {
        let index = self.cx.raft.applied_index();
        if self.is_writing_snapshot() || self.cx.long.is_busy() || !self.needs_snapshot(index) {
            return None;
        }
        let term = self.cx.raft.term_at(index)?;
        self.cx.machine.snapshot_begin();
        self.cx.long.logged_steps = 0;
        self.snapshots.begin(index, &self.cx.machine);
        Some((index, term))
    }

    /// Whether a snapshot at `index` would be newer than the one on disk, or replace one that was lost.
    pub(crate) fn needs_snapshot(&self, index: u64) -> bool {
        let mark = self.cx.raft.mark_index();
        mark < index || (mark == index && index > 0 && !self.cx.raft.has_snapshot())
    }

    /// Appends roughly `bytes` bytes of the current snapshot to `out`. Returns `true` when the snapshot is complete.
    pub fn snapshot_next(&mut self, bytes: usize, out: &mut Vec<u8>) -> bool {
        let before = out.len();
        let is_complete = self.cx.machine.snapshot_next(bytes, out);
        self.snapshots.add_encoded(out.len() - before);
        is_complete
    }

    /// Aborts the current snapshot.
    pub(crate) fn snapshot_abort(&mut self) {
        self.snapshots.abort();
        match &mut self.cx.machine {
            Machine::Partition(m) => m.snapshot_abort(),
            Machine::Meta(m) => m.snapshot_abort(),
        }
    }

    /// Reports that the snapshot at `index` is durable, so the log before it can be dropped.
    ///
    /// Returns the dropped entries, which may be large and should be freed on another thread.
    pub(crate) fn compacted(
        &mut self,
        index: u64,
        term: u64,
        members: Membership,
    ) -> impl std::fmt::Debug + Send + use<> {
        self.snapshots.complete();
        self.cx.raft.compacted(index, term, members)
    }

    /// Drops the applied entries up to `index` without a snapshot. The replica can then neither restart nor seed another.
    pub(crate) fn drop_entries(&mut self, index: u64, term: u64) {
        let members = self.cx.raft.membership().clone();
        drop(self.cx.raft.compacted(index, term, members));
        self.cx.raft.snapshot_lost();
        self.cx.long.logged_steps = 0;
    }

    /// Whether a follower needs a snapshot and none is on disk or being written. Clears the request.
    ///
    /// A second snapshot would truncate the entries that must follow the first. If the first is not enough, the
    /// follower asks again.
    pub(crate) fn take_snapshot_wanted(&self) -> bool {
        self.cx.raft.take_snapshot_wanted() && !self.is_writing_snapshot()
    }

    /// Whether a snapshot is being written or synced.
    pub(crate) fn is_writing_snapshot(&self) -> bool {
        self.snapshots.index_in_progress().is_some()
    }

    /// The index of the snapshot that is being written or synced.
    pub fn snapshot_in_progress(&self) -> Option<u64> {
        self.snapshots.index_in_progress()
    }

    pub(crate) fn next_snapshot(&self) -> NextSnapshot {
        self.snapshots.next(&self.cx.machine)
    }
}
