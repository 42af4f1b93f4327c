//! Frees disk space by deleting dead segments and copying the remaining live records out of old ones.
//!
//! All groups share the segments, so a few live records of one quiet group can pin the oldest segment and with it all
//! later ones. Those records were written long ago and are probably not cached, so another thread reads them in small
//! batches ([`RewriteJob`]). The log then appends the ones that are still live.

#[cfg(test)]
mod tests;

use super::index::Location;
use super::{Log, LogEntry, LogError, read_run, record};
use crate::failpoint::{self, Point};
use ringfort_disk::DiskFile;
use std::sync::Arc;

/// Maximum bytes of live entries that one [`Log::maintain`] copies out of an old segment. The last record may exceed
/// it.
pub(crate) const REWRITE_BYTES_MAX: usize = 64 << 10;

/// Maximum number of entries that one [`Log::maintain`] examines while searching for entries to copy.
pub(crate) const REWRITE_SCAN_MAX: usize = 1 << 12;

/// The progress of copying live records out of the oldest segment.
#[derive(Debug, Default)]
pub(super) struct Rewrite {
    /// Where the search resumes, or `None` if no segment is being copied.
    cursor: Option<Cursor>,
    step: Step,
    /// The segments up to this sequence take no more writes.
    sealed: u32,
    /// Whether sealed segments are copied however much of them is live.
    is_freeing_sealed: bool,
}

impl Rewrite {
    #[inline]
    pub(super) fn is_sealed(&self, sequence: u32) -> bool {
        sequence <= self.sealed
    }
}

/// The position at which the search for live records resumes.
#[derive(Clone, Copy, Debug)]
struct Cursor {
    segment: u32,
    group: u16,
    index: u64,
}

/// The stage of the current batch.
#[derive(Debug, Default)]
enum Step {
    #[default]
    Idle,
    /// The batch is waiting to be handed out as a job.
    Wanted(Batch),
    /// The batch's job has been handed out.
    Reading,
    /// The batch has been read and is waiting to be written.
    Read(RewriteRead),
}

/// The records to copy next.
#[derive(Debug)]
struct Batch {
    segment: u32,
    /// Groups whose identity, hard state or snapshot point may be in the segment. These values are in memory and need
    /// no read.
    state_groups: Vec<u16>,
    /// The entries that were live during the search, each as its group, index and location.
    entries: Vec<(u16, u64, Location)>,
    /// Where the search resumes after this batch, or `None` if it is complete.
    next: Option<Cursor>,
}

/// Reads the entries that a [`Log`] is about to copy out of an old segment. It can run on any thread, and blocks on the
/// disk. Pass its result to [`Log::rewrite_read`]; until then the log copies nothing more.
#[must_use = "the log waits for it"]
#[derive(Debug)]
pub struct RewriteJob {
    file: Arc<dyn DiskFile>,
    batch: Batch,
}

/// The entries that a [`RewriteJob`] has read.
#[derive(Debug)]
pub struct RewriteRead {
    batch: Batch,
    /// One entry for each of `batch.entries`, in the same order.
    entries: Vec<LogEntry>,
}

impl RewriteJob {
    /// Reads and verifies the entries.
    ///
    /// # Errors
    /// [`LogError::Unreadable`] for the first entry that cannot be read or is damaged.
    pub fn run(self) -> Result<RewriteRead, LogError> {
        let mut entries = Vec::with_capacity(self.batch.entries.len());
        for &(group, index, place) in &self.batch.entries {
            read_run(&*self.file, group, index, place, 1, &mut entries)
                .map_err(|source| LogError::Unreadable { group, index, source: Box::new(source) })?;
        }
        Ok(RewriteRead { batch: self.batch, entries })
    }
}

impl Log {
    /// Does a bounded amount of work to free disk space.
    ///
    /// It hands dead segments to the next [`SyncJob`](super::SyncJob) for deletion. It also copies live records out of
    /// the oldest segment if that segment is mostly dead, or more than half of the log is. It never reads from disk:
    /// the job from [`Self::rewrite_job`] does that between two calls.
    ///
    /// Call it between turns, with nothing staged; otherwise it only retires dead segments. The copies are a write of
    /// their own, and the old segment is deleted only after a job has synced that write. The log stays within about
    /// twice its live bytes plus two segments, plus what is written while a job waits for its thread.
    ///
    /// # Errors
    /// The errors of [`Self::write`]. The copies do not stay staged.
    pub fn maintain(&mut self) -> Result<(), LogError> {
        self.check_usable()?;
        self.retire_dead_segments();
        // Do not mix copies with the caller's staged records: those may replace or drop the entries being copied, and
        // the index does not show that yet.
        if self.staged_records != 0 {
            return Ok(());
        }
        if self.must_free_oldest() && self.segments.len() == 1 && self.oldest_live_bytes() == 0 {
            // The newest segment is never deleted, and there is nothing to copy into a newer one. The log has no group, so
            // this record changes nothing.
            self.stage_remove_group(0)?;
            self.write_or_drop()?;
            if self.has_staged() {
                return Ok(());
            }
        }
        match std::mem::take(&mut self.rewrite.step) {
            Step::Read(read) => {
                // If the write fails, the cursor does not advance, so the batch is searched and read again.
                self.copy(&read)?;
                self.rewrite.cursor = read.batch.next;
            }
            step => self.rewrite.step = step,
        }
        if matches!(self.rewrite.step, Step::Idle)
            && let Some(cursor) = self.choose_rewrite()
        {
            let batch = self.find_live(cursor);
            // A batch without entries needs no read, since the other records are copied from memory.
            self.rewrite.step = if batch.entries.is_empty() {
                Step::Read(RewriteRead { batch, entries: Vec::new() })
            } else {
                Step::Wanted(batch)
            };
        }
        Ok(())
    }

    /// Whether a copy is in progress, so that [`Self::maintain`] should be called again soon.
    #[must_use]
    pub(crate) fn is_rewriting(&self) -> bool {
        !matches!(self.rewrite.step, Step::Idle)
    }

    /// Returns the job that reads the next batch to copy. Returns `None` if no batch is waiting or its job is already
    /// handed out.
    #[must_use]
    pub fn rewrite_job(&mut self) -> Option<RewriteJob> {
        match std::mem::take(&mut self.rewrite.step) {
            Step::Wanted(batch) => {
                // If the segment was retired in the meantime, there is nothing to copy.
                let file = self.segments.get(&batch.segment)?.file.clone();
                self.rewrite.step = Step::Reading;
                Some(RewriteJob { file, batch })
            }
            step => {
                self.rewrite.step = step;
                None
            }
        }
    }

    /// Accepts the result of a [`RewriteJob`]. The next [`Self::maintain`] copies the entries that are still live then.
    ///
    /// # Errors
    /// The job's [`LogError::Unreadable`], if the entry is still live. No segment is freed until that entry is dropped.
    pub fn rewrite_read(&mut self, read: Result<RewriteRead, LogError>) -> Result<(), LogError> {
        self.rewrite.step = Step::Idle;
        match read {
            Ok(read) => self.rewrite.step = Step::Read(read),
            // The unreadable entry was compacted or replaced while the job ran, so it is no longer needed.
            Err(LogError::Unreadable { group, index, .. }) if !self.is_in_first(group, index) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Seals all segments, so that the next write starts a new one. The newest is left out if it is smaller than `bytes_min`,
    /// or repeated calls could leave any number of open files.
    pub(crate) fn seal(&mut self, bytes_min: u64) {
        if let Some((&sequence, newest)) = self.segments.last_key_value() {
            self.rewrite.sealed = sequence - u32::from(newest.bytes < bytes_min);
            self.rewrite.is_freeing_sealed = false;
        }
    }

    /// Sets whether [`Self::maintain`] frees the sealed segments, however much of them is live.
    pub(crate) fn set_freeing_sealed(&mut self, is_freeing: bool) {
        self.rewrite.is_freeing_sealed = is_freeing;
    }

    /// Whether a sealed segment is still part of the log.
    pub(crate) fn has_sealed(&self) -> bool {
        self.segments.keys().next().is_some_and(|&oldest| self.rewrite.is_sealed(oldest))
    }

    /// The bytes of the segments that no live record needs.
    pub(crate) fn dead_bytes(&self) -> u64 {
        self.disk_bytes() - self.live_bytes()
    }

    /// The bytes that must be copied before the oldest segment can be deleted.
    pub(crate) fn oldest_live_bytes(&self) -> u64 {
        self.segments.keys().next().map_or(0, |&oldest| self.index.ledger.live_bytes(oldest))
    }

    fn live_bytes(&self) -> u64 {
        self.segments.keys().map(|&segment| self.index.ledger.live_bytes(segment)).sum()
    }

    fn must_free_oldest(&self) -> bool {
        self.rewrite.is_freeing_sealed && self.has_sealed()
    }

    /// Whether the entry is live and stored in the oldest segment.
    fn is_in_first(&self, group: u16, index: u64) -> bool {
        let place = self.index.groups.get(group).and_then(|group| group.place(index));
        place.map(|place| place.segment) == self.segments.keys().next().copied()
    }

    /// Removes the leading dead segments from the log, and queues them for deletion by the next sync job.
    fn retire_dead_segments(&mut self) {
        let synced = self.shared.synced();
        // Keep the newest segment even if it is dead: recovery takes the numbering of writes from it.
        while 1 < self.segments.len() {
            let Some(first) = self.segments.first_entry() else { return };
            let sequence = *first.key();
            // The job that deletes the segment first syncs the records that replaced it. But that job does not sync the
            // segment itself, so it must already be durable. Otherwise a crash before the deletion could leave it torn,
            // and recovery would drop all later writes as a torn tail.
            if self.index.ledger.live_bytes(sequence) != 0 || synced < first.get().last_write {
                return;
            }
            first.remove();
            self.index.ledger.forget(sequence);
            self.shared.retire(sequence);
        }
    }

    /// Decides whether to copy out of the oldest segment, and returns where to search for its live records.
    fn choose_rewrite(&self) -> Option<Cursor> {
        let (&segment, first) = self.segments.first_key_value()?;
        let live = self.index.ledger.live_bytes(segment);
        if self.segments.len() < 2 && !self.must_free_oldest() || live == 0 {
            return None;
        }
        // Finish a segment whose copying has started, without checking the thresholds again.
        if let Some(cursor) = self.rewrite.cursor.filter(|cursor| cursor.segment == segment) {
            return Some(cursor);
        }
        let total = self.disk_bytes();
        let is_first_mostly_dead = live <= first.bytes / 4;
        // A mostly live oldest segment is worth copying too, if it blocks the deletion of many dead ones.
        let is_log_mostly_dead = 2 * self.live_bytes() + 2 * self.options.segment_bytes < total;
        (is_first_mostly_dead || is_log_mostly_dead || self.must_free_oldest()).then_some(Cursor {
            segment,
            group: 0,
            index: 0,
        })
    }

    /// Collects the next batch of the segment's live records, starting at `cursor`.
    fn find_live(&self, mut cursor: Cursor) -> Batch {
        let segment = cursor.segment;
        let mut batch = Batch { segment, state_groups: Vec::new(), entries: Vec::new(), next: None };
        let (mut bytes, mut scanned) = (0, 0);
        for (id, group) in self.index.groups.iter_from(cursor.group) {
            if cursor.group != id {
                cursor = Cursor { segment, group: id, index: 0 };
            }
            // Add a group's state records only on its first visit, not when resuming among its entries.
            if cursor.index == 0 {
                batch.state_groups.push(id);
            }
            for index in group.first.max(cursor.index)..=group.last() {
                if REWRITE_BYTES_MAX <= bytes || REWRITE_SCAN_MAX <= scanned {
                    batch.next = Some(Cursor { segment, group: id, index });
                    return batch;
                }
                scanned += 1;
                if let Some(place) = group.place(index).filter(|place| place.segment == segment) {
                    bytes += place.bytes as usize;
                    batch.entries.push((id, index, place));
                }
            }
        }
        batch
    }

    /// Appends copies of the batch's records that are still live.
    fn copy(&mut self, read: &RewriteRead) -> Result<(), LogError> {
        for &id in &read.batch.state_groups {
            self.stage_state_copies(id, read.batch.segment);
        }
        for (&(id, index, place), entry) in read.batch.entries.iter().zip(&read.entries) {
            // The entry may have been replaced or dropped while it was being read. Copying it then would bring back the
            // old version at the next recovery.
            let now = self.index.groups.get(id).and_then(|group| group.place(index));
            if now == Some(place) {
                record::put_entry(&mut self.staging, id, entry, true);
                self.staged_records += 1;
            }
        }
        // Leave no copies staged after a failure: they could be stale by the time of the caller's next write.
        if let Err(error) = failpoint::hit(Point::LogRewrite) {
            self.drop_staged();
            return Err(LogError::io("write", "the log", error));
        }
        self.write_or_drop()?;
        failpoint::pass(Point::LogRewritten);
        Ok(())
    }

    /// Stages copies of a group's identity, hard state and snapshot point, for those that are stored in `segment`.
    fn stage_state_copies(&mut self, id: u16, segment: u32) {
        let Some(group) = self.index.groups.get(id) else { return };
        let is_here = |place: Option<Location>| place.is_some_and(|place| place.segment == segment);
        let (identity, hard_state, mark) = (&group.identity, &group.hard_state, &group.mark);
        if is_here(identity.place) {
            record::put_identity(&mut self.staging, id, &identity.value);
            self.staged_records += 1;
        }
        if is_here(hard_state.place) {
            record::put_hard_state(&mut self.staging, id, &hard_state.value);
            self.staged_records += 1;
        }
        if is_here(mark.place) {
            // Always copy it as a compaction. An install record would drop the entries that were appended since.
            record::put_mark(&mut self.staging, id, &mark.value, true);
            self.staged_records += 1;
        }
    }
}
