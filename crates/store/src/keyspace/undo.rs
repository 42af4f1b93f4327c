//! The undo log, with which a transaction or a script is taken back as a whole (`docs/internals/undo.md`).
//!
//! While the log is open, commands change the store as usual, and each primitive of the keyspace first saves what it is
//! about to destroy:
//!
//! | what changes | what is saved | where |
//! | --- | --- | --- |
//! | a key | its old record or its absence, once | [`save`], [`log`] |
//! | a flat value from 64 KiB, in place | its length, its expiry and the overwritten bytes, each time | [`save`], [`log`] |
//! | a database, by a flush or a swap | its old tables and its old number | [`databases`] |
//! | a watch version | its old log index | [`Changes`](super::changes::Changes), which also holds back the events |
//!
//! # Invariants
//! - A rollback leads to the replicated state of [`Store::undo_begin`], wherever the commands stopped.
//! - An open log changes no reply and no count of [work](Store::work).
//! - [`Store::undo_bytes`] depends only on the finished commands and the replicated state.

mod databases;
mod log;
mod marks;
mod overlay;
mod save;
#[cfg(test)]
mod tests;

use super::{Store, change_count::ChangeCount, lookups::ExpiryCounts};
use crate::{
    Name,
    record::{Content, overwrite, set_expiry},
    task::LOOKUP,
};
use databases::MovedDatabases;
pub(crate) use log::DiscardedLog;
use log::{Entry, Log, Old};
pub(crate) use overlay::DiscardedOverlay;
pub use overlay::{Overlay, OverlayCursor};

/// The undo log of a store. It keeps its small buffers while it is closed.
#[derive(Debug, Default)]
pub(crate) struct Undo {
    phase: Phase,
    log: Log,
    /// `None` until a database is flushed or swapped.
    moved: Option<Box<MovedDatabases>>,
    /// The flushes and swaps that an [overlay](Store::overlay_install_marks) has made before the first entry.
    marked: Option<Box<MovedDatabases>>,
    /// What [`Store::undo_bytes`] returns.
    bytes: usize,
    /// What [`Store::undo_held_bytes`] returns.
    held_bytes: usize,
    expiry_counts: ExpiryCounts,
    change_count: ChangeCount,
    /// The database that was selected when the log was opened.
    database: u8,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Closed,
    Recording,
    RollingBack,
}

impl Store {
    /// Opens the undo log. Until it is closed, commands can be taken back, and their keyspace events are held back.
    ///
    /// Meanwhile the caller must not start a snapshot, nor change which names are tracked for WATCH. A running snapshot
    /// may continue, end or be aborted.
    ///
    /// # Panics
    /// If the log is open already.
    #[inline]
    pub fn undo_begin(&mut self) {
        assert!(!self.is_undo_open(), "undo logs do not nest");
        self.undo.phase = Phase::Recording;
        self.undo.expiry_counts = self.counters.expiries;
        self.undo.change_count = self.changes.count.clone();
        self.undo.database = self.database;
        self.refusal.set(None);
        self.changes.hold();
        self.mark_effects();
    }

    /// Whether the undo log is open, which it also is during a rollback.
    #[inline]
    pub fn is_undo_open(&self) -> bool {
        self.undo.phase != Phase::Closed
    }

    /// Whether a key was changed or installed since [`Store::undo_begin`].
    pub(super) fn is_in_undo_log(&self, name: Name<'_>) -> bool {
        self.locate(name).is_ok_and(|place| self.undo.log.last_of(place, name.key).is_some())
    }

    /// The bytes that the undo log holds beyond what the partition had: the names of new keys, the patches of long
    /// strings, and the growth of a patched string that was then saved as a whole. After each finished command the number
    /// is the same on all replicas.
    #[inline]
    pub fn undo_bytes(&self) -> usize {
        self.undo.bytes
    }

    /// An estimate of all memory that the undo log keeps alive, including the old values. It is local to the replica, so
    /// it may decide when a script runs, but never what it does.
    #[inline]
    pub fn undo_held_bytes(&self) -> usize {
        self.undo.held_bytes
    }

    /// Keeps all changes since [`Store::undo_begin`], releases their keyspace events, and closes the log. A long log is
    /// freed incrementally.
    ///
    /// # Panics
    /// If the log is closed, or a rollback has started.
    #[inline]
    pub fn undo_commit(&mut self) {
        assert!(self.undo.is_recording(), "only a log that records can be committed");
        debug_assert!(self.undo.marked.is_none(), "a run on an overlay is rolled back");
        self.changes.release();
        self.close_undo();
    }

    /// Like [`Store::undo_commit`], but releases at most `events` keyspace events, so that a long run does not hand all
    /// of them to one turn. Returns `true` once all are released and the log is closed. Until then the caller must call
    /// it again, and must neither apply nor roll back anything.
    ///
    /// # Panics
    /// If the log is closed, or a rollback has started.
    #[must_use]
    pub fn undo_commit_in_slices(&mut self, events: usize) -> bool {
        assert!(self.undo.is_recording(), "only a log that records can be committed");
        let is_done = self.changes.release_some(events.max(1));
        if is_done {
            self.undo_commit();
        }
        is_done
    }

    /// Takes back changes for about `steps` steps. Returns `true` once all are undone and the log is closed. Until then
    /// the caller must call it again, and must neither apply nor read anything. An unfinished [`Task`](crate::Task)
    /// must be dropped before the first call.
    ///
    /// # Panics
    /// If the log is closed.
    #[must_use]
    pub fn undo_roll_back(&mut self, steps: usize) -> bool {
        assert!(self.is_undo_open(), "only an open log can be rolled back");
        self.undo.phase = Phase::RollingBack;
        self.take_effects_back();
        // The entries name each database by its old number, so the databases must be back in their places first.
        self.restore_databases();
        let (work_before, mut log) = (self.work(), core::mem::take(&mut self.undo.log));
        self.changes.mute();
        let is_done = loop {
            self.count_work(LOOKUP);
            if log.pop(|entry, key, bytes| self.restore(entry, key, bytes)).is_none()
                && !self.changes.take_back_one()
            {
                break true;
            }
            if self.work().wrapping_sub(work_before) >= steps {
                break false;
            }
        };
        self.changes.unmute();
        self.undo.log = log;
        // Replicas stop a run at different points, so the steps of its rollback are not the same on all of them.
        self.discard_work_since(work_before);
        if is_done {
            self.undo.moved = self.undo.marked.take();
            self.restore_databases();
            self.counters.expiries = self.undo.expiry_counts;
            self.changes.count = self.undo.change_count.clone();
            self.import_places.roll_back();
            self.database = self.undo.database;
            self.changes.end_rollback();
            self.close_undo();
        }
        is_done
    }

    #[inline]
    fn close_undo(&mut self) {
        (self.undo.phase, self.undo.bytes, self.undo.held_bytes) = (Phase::Closed, 0, 0);
        self.undo.log.clear(&mut self.garbage);
        self.import_places.commit();
        if let Some(moved) = self.undo.moved.take() {
            moved.discard(&mut self.garbage);
        }
    }

    /// Undoes one entry of the log. It uses the ordinary primitives, which keep the totals, the bounds of the expiries and
    /// a running snapshot in step.
    fn restore(&mut self, entry: Entry, key: &[u8], bytes: &[u8]) {
        let (place, mark, expires_at_ms) = (entry.place, entry.mark, entry.expires_at_ms());
        let (name, at) = (place.name(key), self.find_at(place, key));
        self.count_key(key);
        match entry.old {
            Old::Absent => {
                self.remove_record(place, key);
            }
            Old::Copied(kind) => {
                self.put_at(place, at, Content { name, kind, is_large: false, value: bytes, expires_at_ms });
            }
            Old::Moved { kind, value_len, body } => {
                let value = &body[body.len() - value_len as usize..];
                self.put_at(place, at, Content { name, kind, is_large: false, value, expires_at_ms });
            }
            Old::Shared(kind, shared) => {
                let value = (*shared).as_ref();
                self.put_at(place, at, Content { name, kind, is_large: false, value, expires_at_ms });
            }
            Old::Large(large) => self.put_large(place, at, key, *large, expires_at_ms),
            Old::Patch { len, offset, .. } => {
                self.count_bytes(bytes.len());
                self.update(place, key, 0..0, |tables, at, mark| {
                    // The saved bytes bring back what was cut off.
                    let grown = tables.record(at).stored().len().saturating_sub(len as usize);
                    tables.change(at, mark, |body| {
                        body.truncate(body.len() - grown);
                        overwrite(body, offset as usize, bytes);
                        set_expiry(body, expires_at_ms);
                    });
                });
            }
        }
        // Eviction should not take a rollback for a use of the key.
        if let Some(record) = self.find(place, key) {
            record.set_mark(mark);
        }
    }
}

impl Undo {
    #[inline(always)]
    pub(super) fn is_recording(&self) -> bool {
        self.phase == Phase::Recording
    }
}
