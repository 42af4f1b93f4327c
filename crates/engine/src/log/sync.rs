//! Makes writes durable on another thread, so that the worker does not block on the disk.

use std::collections::VecDeque;
use std::io;

use parking_lot::Mutex;

use super::{LogError, segment_name};
use crate::failpoint::{self, Point};
use ringfort_disk::{Disk, DiskFile};
use std::sync::Arc;

/// A job preallocates one part in this many of a segment, for the writes until the next job. Otherwise those writes
/// would wait for block allocation, which on ext4 stalls while a sync is allocating too.
const RESERVED_PART: u64 = 4;
/// Nothing is preallocated if fewer bytes than this are free, or the disk would count as full too early.
const RESERVED_FREE_MIN: u64 = 2 << 30;

/// The state shared between a [`Log`](super::Log) and its sync jobs.
#[derive(Debug)]
pub(super) struct Shared {
    state: Mutex<State>,
    /// Held while a job runs, so that the jobs of one log run one at a time.
    running: Mutex<()>,
}

#[derive(Debug)]
struct State {
    /// All writes up to this number are durable.
    synced: u64,
    /// Jobs have been handed out for all writes up to this number.
    requested: u64,
    /// The sequence of the segment with preallocated space, and the length up to which it is preallocated.
    reserved: (u32, u64),
    /// Set once a job has failed. From then on it is unknown what is durable.
    has_failed: bool,
    /// Sequences of the dead segments that are waiting for deletion, oldest first.
    retired: VecDeque<u32>,
    /// Jobs have been handed out for all retired segments up to this sequence.
    retired_requested: u32,
}

impl Shared {
    pub(super) fn new(synced: u64) -> Self {
        let state = State {
            synced,
            requested: synced,
            reserved: (0, 0),
            has_failed: false,
            retired: VecDeque::new(),
            retired_requested: 0,
        };
        Self { state: Mutex::new(state), running: Mutex::new(()) }
    }

    pub(super) fn synced(&self) -> u64 {
        self.state.lock().synced
    }

    pub(super) fn has_failed(&self) -> bool {
        self.state.lock().has_failed
    }

    pub(super) fn retire(&self, sequence: u32) {
        self.state.lock().retired.push_back(sequence);
    }

    /// Records that a job is handed out for the writes up to `written`, and returns the number of the last durable
    /// write. Returns `None` if there is nothing new to do or a job has failed.
    pub(super) fn take_request(&self, written: u64) -> Option<u64> {
        let mut state = self.state.lock();
        let retired = state.retired.back().copied().unwrap_or(0);
        if state.has_failed || (written <= state.requested && retired <= state.retired_requested) {
            return None;
        }
        state.requested = written;
        state.retired_requested = state.retired_requested.max(retired);
        Some(state.synced)
    }
}

/// Makes all writes up to [`Self::through`] durable, then deletes the segments that were retired before the job was
/// made.
///
/// It can run on any thread, and blocks on the disk. The jobs of one log run one at a time. If a job is dropped without
/// running, the next one covers its work.
#[must_use = "nothing is durable until the job has run"]
#[derive(Debug)]
pub struct SyncJob {
    disk: Arc<dyn Disk>,
    shared: Arc<Shared>,
    files: Vec<(u32, Arc<dyn DiskFile>)>,
    /// The length to which the last of `files` may grow, in bytes.
    segment_bytes: u64,
    /// Whether any of `files` is new, so that the folder must be synced too.
    has_new_names: bool,
    through: u64,
    /// Retired segments up to this sequence may be deleted. Every later segment that existed when the job was made is
    /// in `files` or already durable.
    delete_up_to: u32,
    has_run: bool,
}

impl SyncJob {
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        shared: Arc<Shared>,
        files: Vec<(u32, Arc<dyn DiskFile>)>,
        segment_bytes: u64,
        has_new_names: bool,
        through: u64,
    ) -> Self {
        let delete_up_to = shared.state.lock().retired_requested;
        Self { disk, shared, files, segment_bytes, has_new_names, through, delete_up_to, has_run: false }
    }

    /// Returns the number of the last write that this job makes durable.
    #[must_use]
    pub fn through(&self) -> u64 {
        self.through
    }

    /// Syncs the log, then deletes retired segments.
    ///
    /// # Errors
    /// [`LogError::Io`] if a sync fails. It is then unknown what is durable, and no later sync can tell, because the
    /// kernel may have marked the lost pages as clean. The log accepts nothing more, every later job fails with
    /// [`LogError::Failed`], and the node must stop. Treat its replicas as after a machine crash: recovery rewrites
    /// what it still finds, but some writes may be gone.
    pub fn run(mut self) -> Result<(), LogError> {
        let shared = Arc::clone(&self.shared);
        let _running = shared.running.lock();
        self.has_run = true;
        // Never sync again after a failure: the retry could report success without writing the lost pages.
        if shared.has_failed() {
            return Err(LogError::Failed);
        }
        // Delete only after the sync: until the records that replace a segment are durable, a crash would lose both.
        let result = self.sync().and_then(|()| self.delete_retired());
        if result.is_err() {
            shared.state.lock().has_failed = true;
        }
        result
    }

    fn sync(&self) -> Result<(), LogError> {
        self.reserve();
        for (sequence, file) in &self.files {
            let synced = failpoint::hit(Point::LogSync).and_then(|()| file.sync());
            synced.map_err(|error| LogError::io("sync", segment_name(*sequence), error))?;
        }
        // Syncing a file does not make its name durable. A crash could still lose a whole new segment.
        if self.has_new_names {
            let passed = failpoint::hit(Point::LogSyncFolder);
            passed.map_err(|error| LogError::io("sync the folder of", "the log", error))?;
            self.sync_folder()?;
        }
        failpoint::pass(Point::LogSynced);
        // Publish the number only now that both data and names are durable, since acknowledgements and recovery rely on
        // it. Jobs may run out of order, so never move it back.
        let mut state = self.shared.state.lock();
        state.synced = state.synced.max(self.through);
        Ok(())
    }

    /// Preallocates space for future writes, once half of the previous preallocation is used.
    fn reserve(&self) {
        let Some((sequence, file)) = self.files.last() else { return };
        let Ok(written) = file.bytes() else { return };
        let (last, reserved) = self.shared.state.lock().reserved;
        let from = if last == *sequence { written.max(reserved) } else { written };
        let part = self.segment_bytes / RESERVED_PART;
        let to = self.segment_bytes.min(written + part);
        let is_enough = to <= from || written + part / 2 < from;
        if is_enough || !self.disk.free_bytes().is_ok_and(|free| RESERVED_FREE_MIN <= free) {
            return;
        }
        file.reserve(from, to - from);
        self.shared.state.lock().reserved = (*sequence, to);
    }

    /// Deletes the retired segments, oldest first. Each deletion is synced before the next, so that a crash cannot
    /// leave a gap in the sequence.
    fn delete_retired(&self) -> Result<(), LogError> {
        loop {
            let first = self.shared.state.lock().retired.front().copied();
            let Some(sequence) = first.filter(|&sequence| sequence <= self.delete_up_to) else {
                return Ok(());
            };
            let name = segment_name(sequence);
            match failpoint::hit(Point::LogSegmentRemove).and_then(|()| self.disk.remove(&name)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(LogError::io("remove", name, error));
                }
                _ => {
                    failpoint::pass(Point::LogSegmentRemoved);
                    self.sync_folder()?;
                }
            }
            self.shared.state.lock().retired.pop_front();
        }
    }

    fn sync_folder(&self) -> Result<(), LogError> {
        self.disk.sync_folder().map_err(|error| LogError::io("sync the folder of", "the log", error))
    }
}

impl Drop for SyncJob {
    fn drop(&mut self) {
        if !self.has_run {
            // Withdraw this job's request. Otherwise no later job would be made for its writes and deletions.
            let mut state = self.shared.state.lock();
            state.requested = state.requested.min(state.synced);
            state.retired_requested = 0;
        }
    }
}
