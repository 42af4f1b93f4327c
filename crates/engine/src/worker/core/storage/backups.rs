//! Answers `RINGFORT BACKUP`, the commands with which `ringfort backup` cuts and reads this worker's partitions
//! (`docs/internals/backup.md`).
//!
//! # Invariants
//! - A pin that its backup does not renew is dropped, and so is one that keeps space on a full disk.
//! - The worker's thread reads no pinned bytes, and does not close a pinned file: either may block.

use super::Storage;
use super::diskless::Retention;
use super::snapshots::cause;
use crate::log::{LogError, Pinned, parse_stored_id, stored_id};
use crate::shard::backup::Probe;
use crate::shard::raft::TICK_MS;
use crate::shard::{Machine, Origin, Ports as _, Submission, machine};
use crate::worker::core::{Context, Job, Replicas};
use ringfort_ordered::OrderedMap;
use ringfort_resp::{Protocol, ReplyWriter};
use ringfort_ring::{PartitionCount, PartitionId};
use ringfort_wire::GroupId;
use ringfort_wire::backup::{PIECE_BYTES_MAX, Request};
use ringfort_wire::map::split::{splits_of, without_splits};
use std::sync::Arc;

/// Time after which a pin that was not renewed is dropped.
const PIN_MS: u64 = 30_000;
/// Most backups that may have pinned one replica.
const BACKUPS_MAX: usize = 4;
/// Most reads of pinned bytes in flight for one worker.
const READS_MAX: usize = 64;
/// A backup need not wait for a compaction while the log, with the weight of its slow entries, is below this size or
/// below twice the partition's data. Replaying that much takes about as long as a compaction.
const SHORT_LOG_BYTES: u64 = 1 << 20;

const OK: &[u8] = b"+OK\r\n";

/// Why a backup's request is refused. The text is the error reply.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("ERR syntax error")]
    Syntax,
    #[error("ERR this node has no running replica of the partition")]
    NoReplica,
    #[error("TRYAGAIN this replica has not reached the cut yet")]
    Behind,
    #[error("TRYAGAIN this replica is busy with a snapshot or a long command")]
    Writing,
    #[error("MISCONF the disk has no room for a snapshot")]
    NoRoom,
    #[error("ERR the number of partitions has changed")]
    OtherCount,
    #[error("ERR this replica is still writing its first snapshot after a split")]
    Unsaved,
    #[error("ERR this replica no longer has the partition as it was at the cut")]
    Gone,
    #[error("ERR this backup has not pinned the partition here")]
    NotPinned,
    #[error("TRYAGAIN too many reads of backups are in flight")]
    TooManyReads,
    #[error("BUSY {} backups are running already; one that has died counts for 30 s", BACKUPS_MAX)]
    TooManyBackups,
    #[error("ERR this node is short of file descriptors: raise `ulimit -n`")]
    ShortOfFiles,
    #[error("ERR {}", cause(.0))]
    Unreadable(LogError),
}

/// The pins of a worker's replicas, and the reads of them.
#[derive(Default)]
pub(super) struct Backups {
    /// By the group's id on disk, which tells a parent from its children, and by backup.
    pins: OrderedMap<(u16, u64), Pin>,
    /// The reads that the shell has not taken yet.
    new_reads: Vec<BackupRead>,
    reads_in_flight: usize,
    pub(super) retention: Retention,
}

struct Pin {
    files: Arc<Pinned>,
    /// The worker's tick count when the pin was last made, renewed or read.
    used_ticks: u64,
}

/// A read of pinned bytes. The shell runs it on another thread, and passes the result to
/// [`Core::backup_read_done`](crate::worker::Core::backup_read_done).
#[derive(Debug)]
pub struct BackupRead {
    origin: Origin,
    files: Arc<Pinned>,
    offset: u64,
    bytes: usize,
}

/// The outcome of a [`BackupRead`].
#[derive(Debug)]
pub struct BackupPiece {
    origin: Origin,
    reply: Vec<u8>,
}

impl BackupRead {
    /// Reads the bytes, blocking for as long as the disk takes.
    pub fn run(self) -> BackupPiece {
        let (mut piece, mut reply) = (vec![0; self.bytes], Vec::with_capacity(self.bytes + 16));
        let out = &mut ReplyWriter::new(&mut reply, Protocol::Resp2);
        match self.files.read(self.offset, &mut piece) {
            Ok(len) => out.bulk(&piece[..len]),
            Err(error) => out.error(&Refusal::Unreadable(error).to_string()),
        }
        BackupPiece { origin: self.origin, reply }
    }
}

impl Backups {
    fn unpin(&mut self, id: u16, backup: u64, jobs: &mut Vec<Job>) {
        // Closing the last handle of a removed file waits until its blocks are free.
        jobs.extend(self.pins.remove(&(id, backup)).map(|pin| Job::Free(Box::new(pin.files))));
    }

    fn read(
        &mut self,
        origin: Origin,
        key: (u16, u64),
        offset: u64,
        bytes: u64,
        ticks: u64,
    ) -> Result<(), Refusal> {
        let pin = self.pins.get_mut(&key).ok_or(Refusal::NotPinned)?;
        if self.reads_in_flight >= READS_MAX {
            return Err(Refusal::TooManyReads);
        }
        pin.used_ticks = ticks;
        let bytes = bytes.min(PIECE_BYTES_MAX as u64) as usize;
        self.new_reads.push(BackupRead { origin, files: Arc::clone(&pin.files), offset, bytes });
        self.reads_in_flight += 1;
        Ok(())
    }
}

impl Storage {
    /// Answers a read of pinned bytes.
    pub(crate) fn backup_read_done(&mut self, cx: &mut Context, piece: BackupPiece) {
        self.backups.reads_in_flight -= 1;
        cx.ports.reply_owned(piece.origin, piece.reply);
    }

    /// Executes a `RINGFORT BACKUP` command for one of this worker's groups. Returns a probe, which the caller queues as a read.
    #[cold]
    pub(crate) fn serve_backup<'a>(
        &mut self,
        cx: &mut Context,
        replicas: &Replicas,
        id: GroupId,
        command: Submission<'a>,
    ) -> Option<Submission<'a>> {
        let origin = command.origin;
        let request = machine::parse(command.body).and_then(|(.., args)| Request::parse(args.get(1..)?));
        let integer = |number: u64| format!(":{number}\r\n").into_bytes();
        let number = request.map_or(0, |(partition, _)| partition.0);
        let stored = stored_id(GroupId::of(PartitionId(without_splits(number))).0, splits_of(number));
        let reply = match request.map(|(_, request)| request) {
            Some(
                Request::Probe | Request::Pause | Request::Snapshot | Request::Resume | Request::Compact,
            ) if stored != cx.stored_id(id.0) => Err(Refusal::OtherCount),
            // A write that its leader alone has acknowledged may still be queued, or wait for a slot.
            Some(Request::Probe) => {
                return Some(Submission { is_after_queued: true, ..command });
            }
            // This probe must not wait for queued writes, which may be waiting for a paused transaction.
            Some(Request::Pause) => {
                cx.groups.get_mut(id.0).into_iter().for_each(|group| group.pause_commits());
                return Some(Submission { is_after_queued: false, ..command });
            }
            Some(Request::Resume) => {
                if let Some(group) = cx.groups.get_mut(id.0) {
                    group.resume_commits(&mut cx.ports);
                    cx.run_queue.push(id.0);
                }
                Ok(OK.to_vec())
            }
            Some(Request::Snapshot) => self.snapshot_now(cx, id.0),
            Some(Request::Compact) => Ok(integer(
                (self.prepare_for_backup(cx, id.0) || self.shorten_log(cx, replicas, id.0)).into(),
            )),
            Some(Request::Pin { backup, incarnation, index }) => {
                self.pin(cx, replicas, stored, backup, incarnation, index).map(integer)
            }
            Some(Request::Unpin { backup }) => {
                self.backups.unpin(stored, backup, &mut cx.jobs);
                Ok(OK.to_vec())
            }
            Some(Request::Read { backup, offset, bytes }) => {
                match self.backups.read(origin, (stored, backup), offset, bytes, cx.time.ticks()) {
                    // The reply follows when the shell has done the read.
                    Ok(()) => return None,
                    Err(refusal) => Err(refusal),
                }
            }
            _ => Err(Refusal::Syntax),
        };
        cx.ports.reply_bytes(origin, &reply.unwrap_or_else(|error| format!("-{error}\r\n").into_bytes()));
        None
    }

    /// Begins a snapshot of a group's present state, unless there is one. Returns the probe of that state.
    fn snapshot_now(&mut self, cx: &mut Context, id: u16) -> Result<Vec<u8>, Refusal> {
        self.prepare_for_backup(cx, id);
        let group = cx.groups.get(id).ok_or(Refusal::NoReplica)?;
        let index = group.raft().applied_index();
        if group.needs_snapshot(index) && !group.is_writing_snapshot() {
            if !self.disk_space.can_compact(group.next_snapshot().bytes) {
                return Err(Refusal::NoRoom);
            }
            self.begin_snapshot_of(cx, id).map_err(Refusal::Unreadable)?;
        }
        let group = cx.groups.get(id).ok_or(Refusal::NoReplica)?;
        let is_begun =
            group.snapshot_in_progress().map_or_else(|| !group.needs_snapshot(index), |begun| begun == index);
        let (Machine::Partition(machine), true) = (group.machine(), is_begun && !group.is_busy()) else {
            return Err(Refusal::Writing);
        };
        let mut probe = Vec::new();
        Probe::write(machine, group.incarnation(), index, &mut probe);
        Ok(probe)
    }

    /// Requests a snapshot if the group's log would take much longer to replay than its data to load. Returns whether it
    /// would, or the replica has no snapshot since a split.
    fn shorten_log(&mut self, cx: &Context, replicas: &Replicas, id: u16) -> bool {
        let Some(group) = cx.groups.get(id) else { return false };
        let log_bytes = self.log.borrow().group_bytes(cx.stored_id(id));
        let bytes_min = SHORT_LOG_BYTES + 2 * group.store().map_or(0, |store| store.logical_bytes());
        if group.is_compaction_due(log_bytes, bytes_min) {
            self.snapshots.request(id);
            return true;
        }
        log_bytes > bytes_min || replicas.is_unsaved_child(cx, self, id)
    }

    /// Pins the state at `index` of the group with this id on disk, or renews the pin. Returns the size of its snapshot.
    fn pin(
        &mut self,
        cx: &Context,
        replicas: &Replicas,
        id: u16,
        backup: u64,
        incarnation: u32,
        index: u64,
    ) -> Result<u64, Refusal> {
        if let Some(pin) = self.backups.pins.get_mut(&(id, backup)) {
            pin.used_ticks = cx.time.ticks();
            return Ok(pin.files.snapshot_bytes());
        }
        if self.backups.pins.range((id, 0)..=(id, u64::MAX)).count() >= BACKUPS_MAX {
            return Err(Refusal::TooManyBackups);
        }
        let (group, splits) = parse_stored_id(id);
        if splits != cx.splits {
            return Err(Refusal::OtherCount);
        }
        if replicas.is_unsaved_child(cx, self, group) {
            return Err(Refusal::Unsaved);
        }
        let lacks_snapshot = self.prepare_for_backup(cx, group);
        let group = cx.groups.get(group).ok_or(Refusal::NoReplica)?;
        // The snapshot spares the backup a copy of all data in its memory.
        let is_only = cx.ports.map.as_ref().is_some_and(|map| map.partitions == PartitionCount::ONE);
        if is_only && group.snapshot_in_progress() == Some(index) {
            return Err(Refusal::Writing);
        }
        if lacks_snapshot || group.incarnation() != incarnation || self.snapshots.files().index_of(id) > index
        {
            return Err(Refusal::Gone);
        }
        // Raft may know an entry that the file lacks, or where the file still has one of a deposed leader. Equal terms at
        // the index mean equal entries up to it (Raft §5.3).
        let log = self.log.borrow();
        let term = log.term(id, index);
        if group.raft().commit_index() < index || term.is_none() || term != group.raft().term_at(index) {
            return Err(Refusal::Behind);
        }
        let snapshot = self.snapshots.files().open(id).map_err(Refusal::Unreadable)?;
        let files = Arc::new(log.pin(id, snapshot, index).ok_or(Refusal::Gone)?);
        // A node that cannot open its next log segment must stop.
        if files.is_reserved() {
            return Err(Refusal::ShortOfFiles);
        }
        let snapshot_bytes = files.snapshot_bytes();
        self.backups.pins.insert((id, backup), Pin { files, used_ticks: cx.time.ticks() });
        let is_pinned = |id: GroupId| {
            id == GroupId::META || self.backups.pins.contains_key(&(cx.stored_id(id.0), backup))
        };
        if !cx.shared.has_disk && cx.groups.iter().all(|group| is_pinned(group.id())) {
            self.backups.retention.end();
        }
        Ok(snapshot_bytes)
    }

    /// Drops the pins of backups that have died, and on a full disk those that keep removed files.
    pub(crate) fn expire_pins(&mut self, cx: &mut Context) {
        let is_over = |&(&(id, _), pin): &(&(u16, u64), &Pin)| {
            cx.time.ticks() > pin.used_ticks + PIN_MS / TICK_MS
                || self.is_disk_full()
                    && pin.files.keeps_removed_files(&self.log.borrow(), self.snapshots.files().index_of(id))
        };
        let over: Vec<_> = self.backups.pins.iter().filter(is_over).map(|(key, _)| *key).collect();
        if !over.is_empty() {
            ringfort_net::event!(
                WARN,
                replicas = over.len(),
                "freeing the files of a backup: it has died, or the disk is full"
            );
        }
        over.into_iter().for_each(|(id, backup)| self.backups.unpin(id, backup, &mut cx.jobs));
    }

    /// Takes the reads of pinned bytes that have been requested since the last call.
    #[inline]
    pub(crate) fn take_backup_reads(&mut self) -> Vec<BackupRead> {
        std::mem::take(&mut self.backups.new_reads)
    }

    /// The number of pins that backups have on this worker's replicas.
    #[inline]
    pub(crate) fn pins_len(&self) -> usize {
        self.backups.pins.len()
    }
}
