//! Owns a worker's files: the log that its replicas share, their snapshots, and what is known about the disk.
//!
//! [`writes`] appends and syncs the records of the Raft rounds. [`snapshots`] and [`compaction`] keep the log short, and
//! [`backups`] pins files for readers. [`disk_space`], [`disk_health`] and [`stalls`] decide what a bad disk still allows.

mod backups;
mod commit_records;
mod compaction;
mod disk_health;
pub(super) mod disk_space;
mod diskless;
mod durability;
mod flushes;
mod log_writer;
pub(super) mod snapshots;
mod stalls;
mod writes;

pub use backups::{BackupPiece, BackupRead};
pub use disk_space::RESERVE_END_DIVISOR;
pub(super) use disk_space::may_use_reserve;
pub use flushes::FlushKeeper;
pub(super) use log_writer::WRITE_RETRY_TICKS;

use super::Context;
use crate::log::{Log, LogEntry, LogError, SnapshotFiles, parse_stored_id};
use crate::shard::raft::EntryReader;
use crate::worker::WorkerOptions;
use backups::Backups;
use compaction::Compaction;
use disk_health::DiskHealth;
use disk_space::DiskSpace;
use durability::Durability;
use log_writer::LogWriter;
use ringfort_disk::Disk;
use ringfort_wire::ClusterMap;
use snapshots::Snapshots;
use std::cell::{Ref, RefCell, RefMut};
use std::rc::Rc;
use std::sync::Arc;

/// The files of one worker.
pub(super) struct Storage {
    /// Each replica has a handle too, through which it reads its entries.
    log: Rc<RefCell<Log>>,
    log_writer: LogWriter,
    durability: Durability,
    snapshots: Snapshots,
    compaction: Compaction,
    backups: Backups,
    disk_space: DiskSpace,
    disk_health: DiskHealth,
}

impl Storage {
    /// Opens the log and the snapshots. Fails if they are unreadable, damaged, or newer than `map`.
    pub(super) fn open(
        disk: &Arc<dyn Disk>,
        options: &WorkerOptions,
        map: &ClusterMap,
    ) -> anyhow::Result<Self> {
        let (log, recovered) = Log::open(disk.clone(), options.log)?;
        anyhow::ensure!(
            recovered.iter().all(|found| parse_stored_id(found.group).1 <= map.splits()),
            "the log is from after a split that the data folder's map does not know: copy the file cluster.json from another \
             node's folder"
        );
        let snapshots = SnapshotFiles::load(disk.clone())?;
        Ok(Self {
            log: Rc::new(RefCell::new(log)),
            log_writer: LogWriter::default(),
            durability: Durability::new(map),
            snapshots: Snapshots::new(snapshots),
            compaction: Compaction::default(),
            backups: Backups::default(),
            disk_space: DiskSpace::new(options.disk_free_min),
            disk_health: DiskHealth::default(),
        })
    }

    #[inline]
    pub(super) fn log(&self) -> Ref<'_, Log> {
        self.log.borrow()
    }

    pub(super) fn log_mut(&self) -> RefMut<'_, Log> {
        self.log.borrow_mut()
    }

    /// Creates the reader through which the replica with this id on disk gets its entries.
    pub(super) fn entry_reader(&self, stored_id: u16) -> Rc<dyn EntryReader> {
        Rc::new(LogReader { log: Rc::clone(&self.log), stored_id })
    }

    pub(super) fn snapshots(&self) -> &Snapshots {
        &self.snapshots
    }

    #[inline]
    pub(super) fn snapshots_mut(&mut self) -> &mut Snapshots {
        &mut self.snapshots
    }

    pub(super) fn disk_space(&self) -> &DiskSpace {
        &self.disk_space
    }

    /// Drops the rounds and snapshots in progress of a replica that has ended.
    pub(super) fn forget_group(&mut self, cx: &mut Context, id: u16) {
        self.log_writer.forget_group(id);
        self.snapshots.forget_group(id, &mut cx.jobs);
    }

    /// Whether the disk or the files need attention at every tick.
    pub(super) fn is_busy(&self) -> bool {
        self.lacks_space()
            || self.is_append_late()
            || self.is_disk_slow()
            || self.compaction.is_running()
            || self.log().is_rewriting()
            || self.snapshots.has_received()
    }

    /// Whether a sync for which acknowledgements wait has lately taken long.
    pub(super) fn is_disk_slow(&self) -> bool {
        self.disk_health.is_slow()
    }
}

/// Reads the entries of one replica.
struct LogReader {
    log: Rc<RefCell<Log>>,
    stored_id: u16,
}

impl EntryReader for LogReader {
    fn read(&self, _: u16, lo: u64, hi: u64, bytes_max: usize) -> std::io::Result<Vec<LogEntry>> {
        let read = self.log.borrow().read(self.stored_id, lo, hi, bytes_max);
        read.map_err(|error| std::io::Error::other(snapshots::cause(&error)))
    }

    fn bytes(&self, _: u16) -> u64 {
        self.log.borrow().group_bytes(self.stored_id)
    }
}

/// Logs and ignores a full disk, which only abandons a snapshot. Returns any other error, which stops the process.
pub(super) fn ignore_disk_full(error: LogError) -> Result<(), LogError> {
    match error {
        LogError::Full { file } => {
            ringfort_net::event!(WARN, file, "no room for a snapshot");
            Ok(())
        }
        other => Err(other),
    }
}
