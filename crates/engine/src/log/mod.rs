//! The write-ahead log of one worker: the Raft entries and states of all its groups, in one sequence of segment files.
//!
//! A worker hosts many Raft groups, and a file for each would cost a write and a sync for each. Instead, everything
//! that a turn stages for all groups becomes **one** write, and syncing is a job that runs on another thread
//! ([`SyncJob`]). An index in memory locates each group's live records.
//!
//! The module knows nothing of Raft's rules: entries, hard states, snapshot points and identities are just data to it.
//! [`Log`] starts no thread and uses no randomness. A worker lends it a clock and a thread against stalls (`append.rs`).
//!
//! # Files
//! Segments are named `log-<sequence>.seg`. The sequence has ten decimal digits and counts from 1 without gaps. Only
//! the newest segment is appended to, and only the oldest is ever deleted. Integers are little-endian, and checksums
//! are CRC32C (Castagnoli).
//!
//! A segment starts with a header, which is written together with its first write. The exception is the very first
//! segment, whose header is written alone and synced before the log is used. So the oldest remaining segment always
//! starts with a durable header:
//!
//! | offset | size | field |
//! | --- | --- | --- |
//! | 0 | 8 | `RFLOGSEG` |
//! | 8 | 2 | version of this format, 1 |
//! | 10 | 2 | feature level of the writer |
//! | 12 | 4 | sequence, as in the name |
//! | 16 | 8 | number of the first write in this segment |
//! | 24 | 20 | zero |
//! | 44 | 4 | CRC of bytes 0..44 |
//!
//! Writes follow back to back. Each comes from one [`Log::write`] and is atomic: recovery keeps all of it or none. A
//! write starts with a header:
//!
//! | offset | size | field |
//! | --- | --- | --- |
//! | 0 | 4 | `RFwr` |
//! | 4 | 4 | bytes of the records that follow |
//! | 8 | 4 | number of records |
//! | 12 | 8 | number of this write, from 1 over all segments, without gaps |
//! | 20 | 8 | `synced`: all writes up to this number were durable when this one was made |
//! | 28 | 4 | CRC of: sequence of the segment (4), offset of this header in the file (8), bytes 0..28 |
//!
//! The write's records follow, back to back:
//!
//! | offset | size | field |
//! | --- | --- | --- |
//! | 0 | 4 | CRC of all that follows in this record |
//! | 4 | 4 | bytes of the body |
//! | 8 | 2 | group |
//! | 10 | 1 | kind of record |
//! | 11 | 1 | kind of entry (opaque; 0 for other records) |
//! | 12 | - | body |
//!
//! | kind | body | meaning |
//! | --- | --- | --- |
//! | 1 entry | index 8, term 8, data | appends an entry, replacing the group's entries from this index on |
//! | 2 moved entry | index 8, term 8, data | a copy of an entry from an old segment; later entries stay |
//! | 3 hard state | term 8, vote 8, commit 8 | the latest one wins |
//! | 4 identity | replica 8, incarnation 4, then no byte (active), 1 (suspect) or 2 (withdrawn) | the latest one wins |
//! | 5 compact | index 8, term 8, membership | sets the snapshot point and drops the entries up to its index |
//! | 6 install | index 8, term 8, membership | sets the snapshot point and drops all entries |
//! | 7 remove | - | drops all earlier records of the group |
//!
//! From feature level 10 on, zeros may follow the last write of a segment. This *padding* is written ahead while the log has
//! many small syncs, each of which would otherwise have to store the file's new length and blocks too.
//!
//! # Recovery
//! Writes are replayed in order as long as they are intact and numbered without a gap. Everything from the first bad
//! write on is one of two things:
//!
//! - A **torn tail**, left by a crash. It is truncated, including whole later segments, whose blocks may have reached
//!   the disk earlier.
//! - **Damage** to data that was durable. It is reported, and the node must not start.
//!
//! It is damage if the `synced` field of a later write proves that the bad write was durable. If only the process
//! stopped ([`LastStop::Process`]), any later write is proof, because a process crash loses nothing in the middle of a
//! file. After a machine crash a later intact write proves nothing by itself, since unsynced blocks reach the disk in
//! any order.
//!
//! Before [`Log::open`] returns, it rewrites in place the writes that no later write reports as durable, and syncs
//! everything. After a failed sync the kernel may consider those pages clean although they are not on disk (see
//! [`SyncJob::run`]).
//!
//! # What is not here
//! There are no per-group files, no compression, no cache of recent entries (the caller has one), and no retry after a
//! failed sync.

pub(crate) mod append;
#[cfg(test)]
mod crash_tests;
mod disk;
mod error;
mod index;
pub mod names;
mod offline;
mod pinned;
mod read_only;
mod record;
mod recover;
mod rewrite;
mod snapshot;
mod sync;
mod table;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;

use ringfort_ordered::OrderedMap;

use crate::failpoint::{self, Point};
use bytes::{Bytes, BytesMut};
use ringfort_disk::{Disk, DiskFile};

pub use append::AppendThread;
pub use disk::FsDisk;
pub use error::LogError;
pub use names::{parse_stored_id, stored_id};
pub(crate) use pinned::{Pinned, PinnedDecoder, PinnedError, PinnedPart};
pub use read_only::ReadOnlyDisk;
pub(crate) use read_only::unpadded_bytes;
pub use rewrite::{RewriteJob, RewriteRead};
pub(crate) use snapshot::CHUNK_BYTES_MAX;
pub(crate) use snapshot::WRITE_OUT;
pub use snapshot::{
    IncomingSnapshot, SnapshotFiles, SnapshotHeader, SnapshotJob, SnapshotReader, SnapshotWriter,
};
pub use sync::SyncJob;

use append::{Append, Appender, RECORDS_START};
use index::{Group, Index, Location};
use names::{segment_name, segment_sequence};
use record::{
    ENTRY_HEADER_BYTES, RECORD_HEADER_BYTES, Record, SEGMENT_HEADER_BYTES, SegmentHeader, WRITE_HEADER_BYTES,
    WriteHeader,
};
use rewrite::Rewrite;
use sync::Shared;
use table::ByGroup;

/// Default of [`LogOptions::segment_bytes`]. It is large enough that new segments are rare, and small enough that dead
/// ones free their space soon.
pub const SEGMENT_BYTES_DEFAULT: u64 = 64 << 20;

/// Maximum of [`LogOptions::segment_bytes`], because offsets are stored in 32 bits.
const SEGMENT_BYTES_MAX: u64 = 1 << 30;

/// Maximum number of bytes that can be staged for one write.
const WRITE_BYTES_MAX: usize = 1 << 30;

/// Capacity that the staging buffer keeps between writes. A turn stages about 1 MiB.
const STAGING_KEPT_BYTES_MAX: usize = 4 << 20;

/// Bytes of padding that are added at once.
const PADDING_BYTES: u64 = 256 << 10;
/// Most bytes of a write that adds padding. With larger ones, writing each block twice costs more than it saves.
const PADDED_WRITE_BYTES_MAX: u64 = 16 << 10;

/// One entry in a group's Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// Position in the group's log, starting at 1.
    pub index: u64,
    /// Raft term.
    pub term: u64,
    /// Kind of entry (normal, membership change, ...); opaque to the log.
    pub kind: u8,
    /// Content; opaque to the log.
    pub data: Bytes,
}

/// The Raft state that is persisted in addition to the entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// Current term.
    pub term: u64,
    /// Replica voted for in that term; 0 for none.
    pub vote: u64,
    /// Commit index.
    pub commit: u64,
}

/// The point after which a group's log starts: the last entry that its snapshot includes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotPoint {
    /// Index of the last entry that the snapshot includes, or 0 if there is none.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
    /// Membership at that entry; opaque to the log.
    pub conf: Bytes,
}

/// Identifies this node's replica of a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// Replica id.
    pub replica: u64,
    /// Incarnation of the group.
    pub incarnation: u32,
    /// Whether the replica is active or quarantined.
    pub standing: Standing,
}

/// Whether a replica takes part in its group. A quarantined replica never takes part again under the same replica id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Standing {
    /// The replica takes part in its group.
    #[default]
    Active,
    /// Quarantined because the end of its log may be missing: the machine stopped before the log was synced.
    Suspect,
    /// Quarantined with a complete log, so that its group can restart with a new incarnation.
    Withdrawn,
}

/// The recovered state of one group. Values that were never written have their defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The group's number.
    pub group: u16,
    /// The identity of this node's replica.
    pub identity: Identity,
    /// Raft's hard state.
    pub hard_state: HardState,
    /// The snapshot point after which the log starts.
    pub mark: SnapshotPoint,
    /// Index of the last entry, or of the snapshot point if there are no entries.
    pub last_index: u64,
    /// The entries' terms, as runs: the index of each run's first entry, and its term.
    pub terms: Vec<(u64, u64)>,
}

/// How the previous process that wrote the log ended. See *Recovery* in the [module](self).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LastStop {
    /// Only the process stopped, so a gap before any later write is damage. This is valid only if [`Log::open`] has
    /// succeeded since the machine booted, so record the boot id after that call.
    Process,
    /// The machine crashed, or may have. Any of the unsynced writes may be missing.
    #[default]
    Machine,
}

/// Settings of a [`Log`].
#[derive(Clone, Copy, Debug)]
pub struct LogOptions {
    /// Target size of a segment. A write that would exceed it starts a new segment. At most [`SEGMENT_BYTES_MAX`].
    pub segment_bytes: u64,
    /// Feature level to record in the headers of new segments.
    pub feature_level: u16,
    /// How the previous process ended.
    pub last_stop: LastStop,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self { segment_bytes: SEGMENT_BYTES_DEFAULT, feature_level: 1, last_stop: LastStop::default() }
    }
}

/// The write-ahead log of one worker. The [module](self) describes its files.
///
/// # Invariants
/// - `staging` holds space for a segment header, space for a write header, and then the staged records.
/// - The in-memory index always equals what recovery would rebuild from the files as written.
#[derive(Debug)]
pub struct Log {
    disk: Arc<dyn Disk>,
    options: LogOptions,
    segments: OrderedMap<u32, Segment>,
    index: Index,
    staging: Vec<u8>,
    staged_records: u32,
    /// For each group with staged entries, snapshot points or removals: the value of `stagings` at that time, the index
    /// of its snapshot point, and its last index.
    staged_ranges: ByGroup<(u64, u64, u64)>,
    /// Number of times that `staging` has been emptied. Incrementing it invalidates all `staged_ranges` at once.
    stagings: u64,
    /// Number of the last write.
    written: u64,
    /// Set if a failed write could not be undone. The log then accepts nothing more.
    is_broken: bool,
    pads: bool,
    /// The length of the last segment's file, if that has padding.
    padded_bytes: u64,
    shared: Arc<Shared>,
    rewrite: Rewrite,
    /// `None` if every append runs on the calling thread.
    appender: Option<Appender>,
}

/// An open segment file that is still part of the log.
#[derive(Debug)]
struct Segment {
    file: Arc<dyn DiskFile>,
    bytes: u64,
    first_write: u64,
    last_write: u64,
}

impl Log {
    /// Opens the log on `disk`, and returns it with the recovered state of each group. An empty disk gives an empty
    /// log.
    ///
    /// A torn tail is truncated. Everything recovered is synced before this returns, so the call blocks on the disk.
    ///
    /// # Errors
    /// After [`LogError::Damaged`] or [`LogError::Version`] the node must not start with this data. [`LogError::Io`] if
    /// a file operation fails.
    pub fn open(disk: Arc<dyn Disk>, options: LogOptions) -> Result<(Self, Vec<Recovered>), LogError> {
        let options = LogOptions { segment_bytes: options.segment_bytes.min(SEGMENT_BYTES_MAX), ..options };
        let recovery = recover::recover(&*disk, options.last_stop, options.feature_level)?;
        let recovered = recovery.index.groups.iter_from(0).map(|(id, group)| group.recovered(id)).collect();
        let log = Self {
            disk,
            options,
            segments: recovery.segments,
            index: recovery.index,
            staging: vec![0; SEGMENT_HEADER_BYTES + WRITE_HEADER_BYTES],
            staged_records: 0,
            staged_ranges: ByGroup::default(),
            stagings: 0,
            written: recovery.written,
            is_broken: false,
            pads: false,
            padded_bytes: 0,
            shared: Arc::new(Shared::new(recovery.written)),
            rewrite: Rewrite::default(),
            appender: None,
        };
        Ok((log, recovered))
    }

    /// Stages the identity of this node's replica of `group`.
    ///
    /// # Errors
    /// [`LogError::Failed`], [`LogError::TooLarge`].
    pub fn stage_identity(&mut self, group: u16, identity: &Identity) -> Result<(), LogError> {
        self.check_room(0)?;
        record::put_identity(&mut self.staging, group, identity);
        self.staged_records += 1;
        Ok(())
    }

    /// Stages `entries`, which must be consecutive. If the first index already exists, they replace the log from there
    /// on.
    ///
    /// # Errors
    /// [`LogError::Compacted`] or [`LogError::Beyond`] if they do not fit the log, including what is already staged.
    /// [`LogError::TooLarge`] if more than [`WRITE_BYTES_MAX`] would be staged. [`LogError::Failed`] if the log has
    /// failed. Nothing is staged after an error.
    pub fn stage_entries(&mut self, group: u16, entries: &[LogEntry]) -> Result<(), LogError> {
        let Some(first) = entries.first() else { return Ok(()) };
        // Check against the staged state, not the index: one turn may stage several changes for a group.
        let (mark, last) = self.staged_range(group);
        if first.index <= mark {
            return Err(LogError::Compacted { group, index: first.index, mark });
        }
        if last < u64::MAX && last + 1 < first.index {
            return Err(LogError::Beyond { group, index: first.index, last });
        }
        // Validate every entry before encoding any, so that an error leaves nothing half staged.
        let mut bytes = 0_usize;
        let mut next = first.index;
        for entry in entries {
            if entry.index != next || next == u64::MAX {
                return Err(LogError::Beyond { group, index: entry.index, last: next - 1 });
            }
            next += 1;
            bytes = bytes
                .saturating_add(RECORD_HEADER_BYTES + ENTRY_HEADER_BYTES)
                .saturating_add(entry.data.len());
        }
        self.check_room(bytes)?;
        self.index.groups.get(group).into_iter().for_each(Group::prefetch_end);
        for entry in entries {
            record::put_entry(&mut self.staging, group, entry, false);
            self.staged_records += 1;
        }
        self.set_staged_range(group, mark, next - 1);
        Ok(())
    }

    /// Prefetches what staging an entry of `group` reads.
    #[inline]
    pub(crate) fn prefetch(&self, group: u16) {
        if let Some((live, staged)) = self.index.groups.get(group).zip(self.staged_ranges.get(group)) {
            ringfort_store::prefetch(std::ptr::from_ref(live), 1);
            ringfort_store::prefetch(std::ptr::from_ref(staged), 1);
        }
    }

    /// Stages the hard state of `group`.
    ///
    /// # Errors
    /// [`LogError::Failed`], [`LogError::TooLarge`].
    pub fn stage_hard_state(&mut self, group: u16, state: &HardState) -> Result<(), LogError> {
        self.check_room(0)?;
        record::put_hard_state(&mut self.staging, group, state);
        self.staged_records += 1;
        Ok(())
    }

    /// Stages the point after which the log of `group` starts.
    ///
    /// With `keep_log` (compaction), the entries up to `mark.index` are dropped. Without it (an installed snapshot),
    /// all entries are dropped. The snapshot must already be durable, or a crash would lose the dropped entries.
    ///
    /// # Errors
    /// [`LogError::Compacted`] if a compaction would move the snapshot point back, [`LogError::Failed`],
    /// [`LogError::TooLarge`].
    pub fn stage_mark(&mut self, group: u16, mark: &SnapshotPoint, keep_log: bool) -> Result<(), LogError> {
        let (old, last) = self.staged_range(group);
        if keep_log && mark.index < old {
            return Err(LogError::Compacted { group, index: mark.index, mark: old });
        }
        // The log starts at the next index, which must not overflow.
        if mark.index == u64::MAX {
            return Err(LogError::Beyond { group, index: mark.index, last });
        }
        self.check_room(mark.conf.len())?;
        record::put_mark(&mut self.staging, group, mark, keep_log);
        self.staged_records += 1;
        self.set_staged_range(group, mark.index, if keep_log { last.max(mark.index) } else { mark.index });
        Ok(())
    }

    /// Stages the removal of all records of `group`.
    ///
    /// # Errors
    /// [`LogError::Failed`], [`LogError::TooLarge`].
    pub fn stage_remove_group(&mut self, group: u16) -> Result<(), LogError> {
        self.check_room(0)?;
        record::put_remove(&mut self.staging, group);
        self.staged_records += 1;
        self.set_staged_range(group, 0, 0);
        Ok(())
    }

    /// Discards everything that is staged. Use it after a failed [`Self::write`] that will not be retried.
    fn drop_staged(&mut self) {
        self.staging.truncate(SEGMENT_HEADER_BYTES + WRITE_HEADER_BYTES);
        self.staging.shrink_to(STAGING_KEPT_BYTES_MAX);
        self.staged_records = 0;
        self.stagings += 1;
    }

    /// Writes everything staged for all groups in one write, and returns its number. With nothing staged, returns the
    /// number of the last write.
    ///
    /// The write survives a process crash as soon as this returns. It survives a machine crash once a [`SyncJob`] that
    /// covers its number has finished.
    ///
    /// # Errors
    /// After [`LogError::Full`] or [`LogError::Io`] the file is unchanged and the records are still staged. Stop
    /// acknowledging, and either retry when there is space or call [`Self::drop_staged`]. After [`LogError::Failed`]
    /// the node must stop.
    pub fn write(&mut self) -> Result<u64, LogError> {
        self.check_usable()?;
        if !self.poll_append()? || self.staged_records == 0 {
            return Ok(self.written);
        }
        let added = (self.staging.len() - SEGMENT_HEADER_BYTES) as u64;
        // A write never spans segments.
        let current = self.segments.last_key_value().map(|(&sequence, segment)| (sequence, segment.bytes));
        let (sequence, offset, start) = match current {
            Some((sequence, bytes))
                if bytes + added <= self.options.segment_bytes && !self.rewrite.is_sealed(sequence) =>
            {
                (sequence, bytes, SEGMENT_HEADER_BYTES)
            }
            current => {
                let last = current.map_or(0, |(sequence, _)| sequence);
                (last.checked_add(1).ok_or(LogError::Failed)?, 0, 0)
            }
        };
        let adds_padding =
            self.pads && offset != 0 && added <= PADDED_WRITE_BYTES_MAX && self.padded_bytes < offset + added;
        let padding =
            if adds_padding { PADDING_BYTES.min(self.options.segment_bytes - offset - added) } else { 0 };
        let append = Append {
            sequence,
            offset,
            start,
            end: self.staging.len(),
            records: self.staged_records,
            padding,
        };
        let synced = self.shared.synced();
        self.fill_headers(append, synced);
        self.append(append, synced)?;
        Ok(self.written)
    }

    /// Sets whether small writes add padding, which no version before feature level 10 can read.
    pub(crate) fn set_padding(&mut self, pads: bool) {
        self.pads = pads;
    }

    /// Returns a job that makes all writes so far durable and deletes retired segments. Returns `None` if earlier jobs
    /// already cover all of that, or if a sync has failed.
    ///
    /// # Errors
    /// The job reports errors when it runs. After a failed job the log accepts nothing more.
    #[must_use]
    pub fn sync_job(&mut self) -> Option<SyncJob> {
        let synced = self.shared.take_request(self.written)?;
        if let Some(appender) = &mut self.appender {
            appender.sync_started(self.written);
        }
        Some(self.job_from(synced))
    }

    /// Returns the final job for a planned shutdown. It succeeds only if every write is durable, including those
    /// covered by earlier jobs whose results the caller has not seen.
    pub(crate) fn last_sync_job(&mut self) -> SyncJob {
        // Make a job even if earlier ones cover every write: one of them may still be running and fail.
        let synced = self.shared.take_request(self.written).unwrap_or_else(|| self.shared.synced());
        self.job_from(synced)
    }

    /// Builds a job that syncs the writes after number `synced`.
    fn job_from(&self, synced: u64) -> SyncJob {
        let dirty = || self.segments.iter().filter(|(_, segment)| synced < segment.last_write);
        let files = dirty().map(|(&sequence, segment)| (sequence, segment.file.clone())).collect();
        // A new segment needs a sync of the folder too, or a crash could lose its name and all its writes.
        let has_new_names = dirty().any(|(_, segment)| synced < segment.first_write);
        let shared = Arc::clone(&self.shared);
        let bytes = self.options.segment_bytes;
        SyncJob::new(self.disk.clone(), shared, files, bytes, has_new_names, self.written)
    }

    /// Whether any records are staged but not yet written.
    #[must_use]
    pub(crate) fn has_staged(&self) -> bool {
        self.staged_records > 0
    }

    /// The size of the staged records.
    pub(crate) fn staged_bytes(&self) -> usize {
        self.staging.len() - RECORDS_START
    }

    /// Returns the number of the last write.
    #[must_use]
    pub fn written(&self) -> u64 {
        self.written
    }

    /// Returns the number of the last write that is durable.
    #[must_use]
    pub fn synced(&self) -> u64 {
        self.shared.synced()
    }

    /// Reads the entries of `group` from index `lo` up to, but not including, `hi`. Returns as many as fit into
    /// `bytes_max` bytes of records, but at least one if `lo < hi`. Staged entries are not visible until they are
    /// written.
    ///
    /// # Errors
    /// [`LogError::Compacted`] or [`LogError::Beyond`] if the range is not in the log. [`LogError::Io`] if the read
    /// fails. After [`LogError::Damaged`] the node must stop.
    pub fn read(&self, group: u16, lo: u64, hi: u64, bytes_max: usize) -> Result<Vec<LogEntry>, LogError> {
        let mut entries = Vec::new();
        if hi <= lo {
            return Ok(entries);
        }
        let Some(live) = self.index.groups.get(group) else {
            return Err(LogError::Beyond { group, index: lo, last: 0 });
        };
        if lo < live.first {
            return Err(LogError::Compacted { group, index: lo, mark: live.first - 1 });
        }
        if live.last() < hi - 1 {
            return Err(LogError::Beyond { group, index: hi - 1, last: live.last() });
        }
        let mut bytes_left = bytes_max;
        let mut at = lo;
        // The groups' records are interleaved in the files, so read each run of adjacent records with one call.
        while at < hi {
            let Some((run, count)) = longest_run(live, at, hi, bytes_left, entries.is_empty()) else { break };
            let segment = self.segments.get(&run.segment).ok_or(LogError::Failed)?;
            read_run(&*segment.file, group, at, run, count, &mut entries)?;
            bytes_left = bytes_left.saturating_sub(run.bytes as usize);
            at += count;
        }
        Ok(entries)
    }

    /// Returns the index of the first readable entry: one past the snapshot point, or 1 for an unknown group.
    #[must_use]
    pub fn first_index(&self, group: u16) -> u64 {
        self.index.groups.get(group).map_or(1, |live| live.first)
    }

    /// Returns the index of the last written entry, or of the snapshot point if there are no entries. 0 for an unknown
    /// group.
    #[must_use]
    pub fn last_index(&self, group: u16) -> u64 {
        self.index.groups.get(group).map_or(0, Group::last)
    }

    /// Returns the term of the entry or snapshot point at `index`, or `None` if the log has neither.
    #[must_use]
    pub fn term(&self, group: u16, index: u64) -> Option<u64> {
        self.index.groups.get(group)?.term(index)
    }

    /// Returns the written hard state of `group`, or `None` for an unknown group.
    pub(crate) fn hard_state(&self, group: u16) -> Option<HardState> {
        self.index.groups.get(group).map(|live| live.hard_state.value)
    }

    /// Returns the written state of `group`, as recovery would, or `None` for an unknown group.
    #[must_use]
    pub fn group(&self, group: u16) -> Option<Recovered> {
        self.index.groups.get(group).map(|live| live.recovered(group))
    }

    /// Returns the groups that have written records.
    pub(crate) fn group_ids(&self) -> impl Iterator<Item = u16> {
        self.index.groups.iter_from(0).map(|(id, _)| id)
    }

    /// Returns the size of the entry records of `group` after its snapshot point, in bytes.
    #[must_use]
    pub(crate) fn group_bytes(&self, group: u16) -> u64 {
        self.index.groups.get(group).map_or(0, |live| live.entries_bytes)
    }

    /// Returns the total size of the segment files, in bytes.
    #[must_use]
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.segments.values().map(|segment| segment.bytes).sum()
    }

    /// Returns the number of segment files.
    #[must_use]
    pub(crate) fn segments_len(&self) -> usize {
        self.segments.len()
    }

    /// Returns the free space on the file system, in bytes.
    ///
    /// # Errors
    /// The file system cannot be queried.
    pub(crate) fn disk_free(&self) -> io::Result<u64> {
        self.disk.free_bytes()
    }

    /// Asserts the log's invariants, for tests. Costs `O(all live entries)`.
    ///
    /// # Panics
    /// If an invariant is violated.
    pub fn check_invariants(&self) {
        let mut live: OrderedMap<u32, u64> = OrderedMap::new();
        for (id, group) in self.index.groups.iter_from(0) {
            let state = [group.identity.place, group.hard_state.place, group.mark.place];
            assert_eq!(
                group.first,
                group.mark.value.index + 1,
                "group {id}: the log must start after the snapshot point"
            );
            let entries: u64 = group.places.iter().map(|place| u64::from(place.bytes)).sum();
            assert_eq!(group.entries_bytes, entries, "group {id}: bytes of entries");
            assert_eq!(group.terms.is_empty(), group.places.is_empty(), "group {id}: terms without entries");
            for place in state.into_iter().flatten().chain(group.places.iter().copied()) {
                let segment =
                    self.segments.get(&place.segment).expect("a live record lies in a segment that exists");
                let end = u64::from(place.offset) + u64::from(place.bytes);
                assert!(end <= segment.bytes, "group {id}: a live record lies beyond its segment");
                *live.entry(place.segment).or_default() += u64::from(place.bytes);
            }
        }
        for &sequence in self.segments.keys() {
            let counted = live.get(&sequence).copied().unwrap_or(0);
            assert_eq!(self.index.ledger.live_bytes(sequence), counted, "live bytes of segment {sequence}");
        }
        let sequences: Vec<u32> = self.segments.keys().copied().collect();
        assert!(sequences.windows(2).all(|pair| pair[0] + 1 == pair[1]), "segments without a gap");
        assert!(self.shared.synced() <= self.written, "only what is written can be durable");
    }

    fn check_usable(&self) -> Result<(), LogError> {
        if self.is_broken || self.shared.has_failed() { Err(LogError::Failed) } else { Ok(()) }
    }

    /// Checks that the log is usable and that a record with `bytes` more can be staged.
    fn check_room(&self, bytes: usize) -> Result<(), LogError> {
        self.check_usable()?;
        // 64 bytes cover the header and the fixed fields of any record.
        let bytes = self.staging.len().saturating_add(bytes).saturating_add(64);
        if WRITE_BYTES_MAX < bytes {
            return Err(LogError::TooLarge { bytes, max: WRITE_BYTES_MAX });
        }
        Ok(())
    }

    /// Returns the index of the snapshot point and the last index of `group`, including staged changes.
    fn staged_range(&self, group: u16) -> (u64, u64) {
        if let Some(&(staging, mark, last)) = self.staged_ranges.get(group)
            && staging == self.stagings
        {
            return (mark, last);
        }
        self.index.groups.get(group).map_or((0, 0), |live| (live.first - 1, live.last()))
    }

    fn set_staged_range(&mut self, group: u16, mark: u64, last: u64) {
        *self.staged_ranges.get_or_default(group) = (self.stagings, mark, last);
    }

    fn fill_headers(&mut self, append: Append, synced: u64) {
        let (sequence, write) = (append.sequence, self.written + 1);
        if append.start == 0 {
            let header =
                SegmentHeader { feature_level: self.options.feature_level, sequence, first_write: write };
            self.staging[..SEGMENT_HEADER_BYTES].copy_from_slice(&header.encode());
        }
        let header = WriteHeader {
            records_bytes: u32::try_from(append.end - RECORDS_START).expect("bounded by WRITE_BYTES_MAX"),
            records: append.records,
            write,
            // Recovery uses this number to tell damage to a durable write from a torn tail.
            synced,
        };
        let header = header.encode(sequence, append.offset_of(SEGMENT_HEADER_BYTES));
        self.staging[SEGMENT_HEADER_BYTES..RECORDS_START].copy_from_slice(&header);
    }

    /// Adds the staged records that `append` has just written to the index.
    fn index_staged(&mut self, append: Append) {
        let segment = append.sequence;
        let mut rest = &self.staging[RECORDS_START..append.end];
        let mut offset =
            u32::try_from(append.offset_of(RECORDS_START)).expect("bounded by SEGMENT_BYTES_MAX");
        while !rest.is_empty() {
            // Skip the checksum: these bytes were just encoded and never left memory.
            let framed = record::parse(rest).expect("the log encoded this record itself");
            let bytes = u32::try_from(framed.bytes).expect("bounded by WRITE_BYTES_MAX");
            self.index.apply(&framed, Location { segment, offset, bytes });
            rest = &rest[framed.bytes..];
            offset += bytes;
        }
    }
}

/// Reads and verifies `count` adjacent entry records at `run` in `file`, and appends them to `entries`.
fn read_run(
    file: &dyn DiskFile,
    group: u16,
    first: u64,
    run: Location,
    count: u64,
    entries: &mut Vec<LogEntry>,
) -> Result<(), LogError> {
    let mut buffer = BytesMut::zeroed(run.bytes as usize);
    failpoint::hit(Point::LogRead)
        .and_then(|()| file.read_at(u64::from(run.offset), &mut buffer))
        .map_err(|error| LogError::io("read", segment_name(run.segment), error))?;
    let bytes = Bytes::from(buffer);
    let mut at = 0;
    for index in first..first + count {
        let damaged = |what| LogError::Damaged {
            file: segment_name(run.segment),
            offset: u64::from(run.offset) + at as u64,
            what,
        };
        // Verify the checksum on every read: the disk may have corrupted the record since it was written, and a bad
        // entry must not be applied or replicated.
        let framed =
            record::decode(&bytes[at..]).map_err(|_| damaged("the record of an entry is damaged"))?;
        let Record::Entry { index: found, term, kind, data, .. } = framed.record else {
            return Err(damaged("this is not the record of an entry"));
        };
        // A valid checksum does not prove that this is the right record, so check its group and index too.
        if framed.group != group || found != index {
            return Err(damaged("this is the record of another entry"));
        }
        entries.push(LogEntry { index, term, kind, data: bytes.slice_ref(data) });
        at += framed.bytes;
    }
    Ok(())
}

/// Returns the location and count of the longest run of entries from index `at` that are adjacent in one segment and
/// fit into `bytes_max`. Returns `None` if not even the first fits, unless `forced` is set.
fn longest_run(group: &Group, at: u64, hi: u64, bytes_max: usize, forced: bool) -> Option<(Location, u64)> {
    let mut run = group.place(at)?;
    if bytes_max < run.bytes as usize && !forced {
        return None;
    }
    let mut count = 1;
    while let Some(place) = group.place(at + count).filter(|_| at + count < hi) {
        let bytes = run.bytes as usize + place.bytes as usize;
        if (place.segment, place.offset) != (run.segment, run.offset + run.bytes) || bytes_max < bytes {
            break;
        }
        run.bytes += place.bytes;
        count += 1;
    }
    Some((run, count))
}
