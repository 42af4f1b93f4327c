//! Appends the staged records to a segment, without letting a stalled disk stop the worker.
//!
//! An append normally only copies into the page cache, so the worker makes it itself. But on a stalled volume it can block for
//! seconds. The disk is therefore *suspect* while a sync is overdue, and for some time after an append has blocked. An
//! [`AppendThread`] then makes the appends, and the worker waits a few milliseconds for each. One that takes longer is *late*: the
//! worker goes on, and finds the result in a later [`Log::write`].
//!
//! # Invariants
//! - At most one append is in flight, so the files are written in order.
//! - Records stay staged until their append has succeeded. A late append thus looks like one that found the disk full.

use super::record::{SEGMENT_HEADER_BYTES, WRITE_HEADER_BYTES};
use super::{Log, LogError, Segment, segment_name};
use crate::failpoint::{self, Point};
use parking_lot::Mutex;
use ringfort_disk::{Disk, DiskFile};
use std::sync::Arc;

/// Time after which a sync is overdue, or an append has blocked, µs. A shorter wait costs clients less than a hand-over.
const STALL_US: u64 = 100_000;
/// A large append may take longer by its size at this speed, which is 100 MB/s.
const BYTES_PER_US: u64 = 100;
/// After an append has blocked, the disk is suspect for this many times as long: five minutes for a second.
const SUSPECT_FACTOR: u64 = 300;
/// Longest that the disk is suspect after one append, µs.
const SUSPECT_US_MAX: u64 = 600_000_000;
/// How long the worker waits for the thread, µs. It covers the thread's wake-up on a busy machine.
const WAIT_US: u64 = 10_000;
/// The wait doubles with each late append in a row, up to 160 ms. Otherwise a disk that is slow but works would always have
/// records staged, and old segments are freed only while it has none.
const WAIT_DOUBLINGS_MAX: u32 = 4;
/// Staged bytes from which the worker waits for the disk, however long that takes. Followers drop entries much earlier.
const STAGED_BYTES_MAX: usize = 128 << 20;
/// The offset of the first record in the staging buffer.
pub(super) const RECORDS_START: usize = SEGMENT_HEADER_BYTES + WRITE_HEADER_BYTES;

/// The thread that appends to a log while its disk is suspect, and the clock by which the log judges that.
pub trait AppendThread: std::fmt::Debug + Send + Sync {
    /// The time since boot, µs.
    fn now_us(&self) -> u64;

    /// Starts to run `append`. [`Self::wait`] has reported the end of the previous one.
    fn start(&mut self, append: Box<dyn FnOnce() + Send>);

    /// Waits for the append, for at most `timeout_us` if that is given. Returns whether it has ended.
    fn wait(&mut self, timeout_us: Option<u64>) -> bool;
}

/// The place and size of one write.
#[derive(Clone, Copy, Debug)]
pub(super) struct Append {
    pub(super) sequence: u32,
    /// The length of the segment before the write; 0 for a new segment.
    pub(super) offset: u64,
    /// The part of the staging buffer that is written. Only a new segment includes the segment header.
    pub(super) start: usize,
    pub(super) end: usize,
    pub(super) records: u32,
    /// The number of zeros that the write adds behind itself.
    pub(super) padding: u64,
}

/// The result of an append, with the file of the segment if that is new.
type Outcome = Result<Option<Arc<dyn DiskFile>>, Failure>;

#[derive(Debug)]
struct Failure {
    error: LogError,
    /// Whether the files are as before. If not, partial bytes could outlast a shorter retry or be recovered as a valid write.
    is_undone: bool,
}

/// Decides which thread appends, and holds the append in flight.
#[derive(Debug)]
pub(super) struct Appender {
    thread: Box<dyn AppendThread>,
    /// The last write that the newest sync covers, and when that sync was handed out, µs.
    sync: (u64, u64),
    suspect_until_us: u64,
    late_in_a_row: u32,
    in_flight: Option<InFlight>,
}

#[derive(Debug)]
struct InFlight {
    append: Append,
    started_us: u64,
    /// Whether the records are dropped if the disk is full.
    is_optional: bool,
    outcome: Arc<Mutex<Option<Outcome>>>,
}

impl Log {
    /// Lets appends be late. [`Self::write`] may then leave records staged, and must be called again.
    pub(crate) fn set_append_thread(&mut self, thread: Box<dyn AppendThread>) {
        self.appender =
            Some(Appender { thread, sync: (0, 0), suspect_until_us: 0, late_in_a_row: 0, in_flight: None });
    }

    #[inline]
    pub(crate) fn is_append_late(&self) -> bool {
        self.in_flight().is_some()
    }

    /// For how long a late append has been in flight, µs. `None` if there is none.
    pub(crate) fn late_append_us(&self) -> Option<u64> {
        Some(self.appender.as_ref()?.since_us(self.in_flight()?.started_us))
    }

    /// Whether a file operation would probably block now: an append is late, or a sync is overdue.
    pub(crate) fn is_stalled(&self) -> bool {
        let is_overdue =
            |appender: &Appender| appender.is_sync_overdue(self.synced(), appender.thread.now_us());
        self.is_append_late() || self.appender.as_ref().is_some_and(is_overdue)
    }

    /// Whether the disk is stalled, or has been so recently that it may stall again.
    pub(crate) fn is_suspect(&self) -> bool {
        let has_blocked = |appender: &Appender| appender.thread.now_us() < appender.suspect_until_us;
        self.is_stalled() || self.appender.as_ref().is_some_and(has_blocked)
    }

    /// Whether a late append carries all staged records.
    pub(crate) fn is_all_in_flight(&self) -> bool {
        self.in_flight().is_some_and(|late| late.append.records == self.staged_records)
    }

    /// The number of a write after which records that are staged now are certainly in the file.
    pub(crate) fn next_write(&self) -> u64 {
        self.written + 1 + u64::from(self.is_append_late())
    }

    /// Like [`Self::write`], for records that are dropped if it fails. Nothing else may be staged.
    pub(crate) fn write_or_drop(&mut self) -> Result<(), LogError> {
        self.write().inspect_err(|_| self.drop_staged())?;
        if let Some(late) = self.appender.as_mut().and_then(|appender| appender.in_flight.as_mut()) {
            late.is_optional = true;
        }
        Ok(())
    }

    /// Waits for a late append, and makes all further ones on the calling thread.
    pub(crate) fn end_append_thread(&mut self) -> Result<(), LogError> {
        let result = self.await_append(None);
        self.appender = None;
        result.map(drop)
    }

    /// Takes the result of a late append, if there is one. Returns whether the next append may start.
    #[inline]
    pub(super) fn poll_append(&mut self) -> Result<bool, LogError> {
        if !self.is_append_late() {
            return Ok(true);
        }
        self.await_append((self.staging.len() < STAGED_BYTES_MAX).then_some(0))
    }

    /// Makes an append, which may be late. `synced` is the number of the last durable write.
    #[inline]
    pub(super) fn append(&mut self, append: Append, synced: u64) -> Result<(), LogError> {
        let mut started_us = 0;
        if let Some(appender) = &self.appender {
            started_us = appender.thread.now_us();
            let is_suspect =
                started_us < appender.suspect_until_us || appender.is_sync_overdue(synced, started_us);
            if is_suspect && append.end < STAGED_BYTES_MAX {
                return self.append_on_thread(append, started_us);
            }
        }
        let file = self.segments.get(&append.sequence).map(|segment| &*segment.file);
        let outcome = append.run(&*self.disk, file, &self.staging[append.start..]);
        self.finish_append(append, started_us, outcome)
    }

    #[cold]
    fn append_on_thread(&mut self, append: Append, started_us: u64) -> Result<(), LogError> {
        let appender = self.appender.as_mut().ok_or(LogError::Failed)?;
        let disk = self.disk.clone();
        let file = self.segments.get(&append.sequence).map(|segment| segment.file.clone());
        let bytes = self.staging[append.start..].to_vec();
        let outcome = Arc::new(Mutex::new(None));
        appender.in_flight =
            Some(InFlight { append, started_us, is_optional: false, outcome: Arc::clone(&outcome) });
        appender
            .thread
            .start(Box::new(move || *outcome.lock() = Some(append.run(&*disk, file.as_deref(), &bytes))));

        let doublings = appender.late_in_a_row.min(WAIT_DOUBLINGS_MAX);
        let is_in_time = self.await_append(Some(WAIT_US << doublings))?;
        if let Some(appender) = &mut self.appender {
            appender.late_in_a_row = if is_in_time { 0 } else { doublings + 1 };
        }
        Ok(())
    }

    /// Waits for the append in flight, and takes its result. Returns `false` if it is still in flight.
    #[cold]
    fn await_append(&mut self, timeout_us: Option<u64>) -> Result<bool, LogError> {
        let Some(Appender { thread, in_flight, .. }) = &mut self.appender else { return Ok(true) };
        let Some(ended) = in_flight.take_if(|_| thread.wait(timeout_us)) else {
            return Ok(in_flight.is_none());
        };
        let outcome =
            ended.outcome.lock().take().unwrap_or(Err(Failure { error: LogError::Failed, is_undone: false }));
        match self.finish_append(ended.append, ended.started_us, outcome) {
            Err(LogError::Full { .. }) if ended.is_optional && !self.is_broken => self.unstage(ended.append),
            result => result?,
        }
        Ok(true)
    }

    /// Updates the state in memory. That happens only now, so that a failed write can be retried and the index never points at
    /// bytes that are not in the file.
    #[inline]
    fn finish_append(&mut self, append: Append, started_us: u64, outcome: Outcome) -> Result<(), LogError> {
        if let Some(appender) = &mut self.appender {
            appender.append_ended(started_us, append.end);
        }
        let write = self.written + 1;
        let segment = match outcome {
            Ok(None) => self.segments.get_mut(&append.sequence).ok_or(LogError::Failed)?,
            Ok(Some(file)) => {
                let segment = Segment { file, bytes: 0, first_write: write, last_write: write };
                self.segments.entry(append.sequence).or_insert(segment)
            }
            Err(Failure { error, is_undone }) => {
                self.is_broken |= !is_undone;
                self.padded_bytes = 0;
                return Err(error);
            }
        };
        segment.bytes = append.offset_of(append.end);
        segment.last_write = write;
        if append.offset == 0 || append.padding != 0 {
            self.padded_bytes = segment.bytes + append.padding;
        }
        self.written = write;
        self.index_staged(append);
        self.unstage(append);
        Ok(())
    }

    /// Drops the records of `append` from the staging buffer, and keeps those that were staged after it had started.
    #[inline]
    fn unstage(&mut self, append: Append) {
        if append.records == self.staged_records {
            return self.drop_staged();
        }
        self.staging.drain(RECORDS_START..append.end);
        self.staged_records -= append.records;
    }

    #[inline]
    fn in_flight(&self) -> Option<&InFlight> {
        self.appender.as_ref()?.in_flight.as_ref()
    }
}

impl Appender {
    /// Records that a sync of the writes up to number `through` is handed out.
    pub(super) fn sync_started(&mut self, through: u64) {
        self.sync = (through, self.thread.now_us());
    }

    fn is_sync_overdue(&self, synced: u64, now_us: u64) -> bool {
        let (through, started_us) = self.sync;
        synced < through && now_us >= started_us + STALL_US
    }

    fn append_ended(&mut self, started_us: u64, bytes: usize) {
        let took_us = self.since_us(started_us);
        if took_us >= STALL_US + bytes as u64 / BYTES_PER_US {
            let until_us = started_us + took_us + SUSPECT_US_MAX.min(took_us * SUSPECT_FACTOR);
            self.suspect_until_us = self.suspect_until_us.max(until_us);
        }
    }

    fn since_us(&self, started_us: u64) -> u64 {
        self.thread.now_us().saturating_sub(started_us)
    }
}

impl Append {
    /// The offset in the segment of the staged byte at `position`.
    pub(super) fn offset_of(self, position: usize) -> u64 {
        self.offset + (position - self.start) as u64
    }

    /// Writes `bytes` to `file`, or else to a new segment. Blocks on the disk.
    #[inline]
    fn run(self, disk: &dyn Disk, file: Option<&dyn DiskFile>, bytes: &[u8]) -> Outcome {
        let Some(file) = file else { return self.create_segment(disk, bytes) };
        failpoint::hit(Point::LogAppend)
            .and_then(|()| {
                failpoint::torn(Point::LogAppendTorn, bytes, |bytes| file.write_at(self.offset, bytes))
            })
            .and_then(|()| failpoint::hit(Point::LogAppended))
            .map_err(|error| self.failure("write", error, file.truncate(self.offset).is_ok()))?;
        if self.padding != 0 {
            let end = self.offset_of(self.end);
            file.pad(end..end + self.padding);
        }
        Ok(None)
    }

    #[cold]
    fn create_segment(self, disk: &dyn Disk, bytes: &[u8]) -> Outcome {
        let name = segment_name(self.sequence);
        let created = failpoint::hit(Point::LogSegmentCreate).and_then(|()| disk.create(&name));
        let file = created.map_err(|error| self.failure("create", error, true))?;
        failpoint::torn(Point::LogSegmentTorn, bytes, |bytes| file.write_at(0, bytes))
            .and_then(|()| failpoint::hit(Point::LogSegmentWritten))
            .map_err(|error| self.failure("write", error, disk.remove(&name).is_ok()))?;
        Ok(Some(file))
    }

    fn failure(self, action: &'static str, error: std::io::Error, is_undone: bool) -> Failure {
        Failure { error: LogError::io(action, segment_name(self.sequence), error), is_undone }
    }
}

#[cfg(test)]
pub(crate) mod tests;
