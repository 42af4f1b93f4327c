//! A worker's snapshots: built to compact the log, sent to followers, and received from leaders.
//!
//! A snapshot is built one piece per turn, and the snapshot thread writes and syncs it, so commands continue meanwhile.
//! A received snapshot is restored and synced first, and only then offered to Raft, which installs or rejects it.
//! If the node has no memory for that second copy of a partition, the snapshot is only synced, and replaces the old state at its
//! installation. The worker then does nothing else until it is restored.
//!
//! # Invariants
//! - The log drops entries only after the snapshot that covers them is durable.
//! - A worker builds one snapshot at a time, and each group has at most one received snapshot that waits for Raft.

mod restore;

pub use restore::Restore;

use super::{Storage, ignore_disk_full};
use crate::failpoint::{self, Point};
use crate::log::{
    IncomingSnapshot, LogError, SnapshotFiles, SnapshotHeader, SnapshotJob, SnapshotPoint, SnapshotReader,
    SnapshotWriter, WRITE_OUT, parse_stored_id, stored_id,
};
use crate::shard::membership::Membership;
use crate::shard::raft::Message;
use crate::shard::{Group, Machine};
use crate::worker::core::{Context, Feeds, Job, ReceiveError};
use anyhow::Context as _;
use ringfort_ordered::OrderedMap;
use ringfort_ring::NodeId;
use ringfort_store::Store;
use ringfort_wire::ClusterMap;
use ringfort_wire::GroupId;
use std::collections::VecDeque;
use std::sync::Arc;

/// Number of waiting groups from which snapshots are built without pauses, because the log grows meanwhile.
const PRESSING_GROUPS: usize = 4;
/// Bytes that a snapshot may hold in memory because of writes, before it is built without pauses.
const PRESSING_AHEAD_BYTES: usize = 16 << 20;
/// A piece of a snapshot has one [step](crate::shard::Limits::snapshot_step_bytes) for each such time since the last piece,
/// in µs. So a snapshot keeps its speed when turns are long, or when threads wait for a CPU.
const STEP_US: u64 = 1000;
/// Most steps in one piece. Commands wait while it is encoded.
const PIECE_STEPS_MAX: usize = 8;

/// A snapshot to send to another node. The shell opens a connection and copies the bytes.
#[derive(Debug)]
pub struct SnapshotSend {
    /// The receiving node.
    pub to: NodeId,
    /// The group whose state the snapshot holds.
    pub group: GroupId,
    /// The group's incarnation.
    pub incarnation: u32,
    /// The Raft message that announces the snapshot.
    pub message: Message,
    /// Reads the snapshot's file.
    pub reader: SnapshotReader,
}

/// A snapshot that is being received. It is written to a file and, if a permit was free, also restored into fresh state
/// as it arrives.
#[derive(Debug)]
pub struct SnapshotReceive {
    group: u16,
    incarnation: u32,
    message: Message,
    file: IncomingSnapshot,
    restore: Option<(Restore, RestorePermit)>,
    /// Why the bytes so far are no valid state.
    invalid: Option<anyhow::Error>,
}

/// One of the [`restores_at_once`](crate::shard::Limits::restores_at_once) permits. Dropping it frees the permit.
pub(crate) type RestorePermit = Arc<()>;

impl SnapshotReceive {
    /// Consumes the next bytes of the snapshot.
    ///
    /// # Errors
    /// The bytes are damaged, or the file cannot be written. The caller aborts the transfer.
    pub fn write(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        // An invalid state does not end the transfer. If the sender's file is damaged, the sender learns that only at
        // the end of the chunk, and it would otherwise send the same file again and again.
        self.file.write(bytes, |content| {
            if let (Some((restore, _)), None) = (&mut self.restore, &self.invalid) {
                self.invalid = restore.push(content).err();
            }
        })?;
        Ok(())
    }
}

/// A received snapshot's header, and the state restored from it.
#[derive(Debug)]
pub(crate) struct Received {
    header: SnapshotHeader,
    /// `None` if the state is to be restored at the installation.
    machine: Option<Machine>,
}

/// A snapshot of a local replica that is being built. Turns encode the state in small pieces, and the snapshot thread
/// writes them, because a file write may block on memory or the disk.
#[derive(Debug)]
struct Building {
    group: u16,
    /// `None` while the snapshot thread is writing a piece.
    writer: Option<SnapshotWriter>,
    /// The buffer for the next piece. Empty between steps.
    piece: Vec<u8>,
    /// When the turn started that encoded the last piece, in µs since boot.
    encoded_us: u64,
    /// Whether the whole state has been encoded.
    is_read: bool,
    /// Whether the snapshot is dropped once the write in flight finishes.
    is_given_up: bool,
}

/// The snapshots of one worker: the files on disk, the one that is being built, and those that have been received.
pub(crate) struct Snapshots {
    files: SnapshotFiles,
    /// Groups that wait for a snapshot, oldest request first. Snapshots are built one at a time.
    wanted: VecDeque<u16>,
    building: Option<Building>,
    /// The buffer for the next snapshot. Touching fresh memory would cost a turn more than reading the state into it.
    spare_piece: Vec<u8>,
    /// The source of restore permits: each incoming snapshot that is restored as its bytes arrive holds a clone.
    restoring: RestorePermit,
    /// By group, a received snapshot that Raft has neither installed nor rejected. `None` while it is being synced.
    received: OrderedMap<u16, Option<Received>>,
}

impl Snapshots {
    pub(crate) fn new(files: SnapshotFiles) -> Self {
        Self {
            files,
            wanted: VecDeque::new(),
            building: None,
            spare_piece: Vec::new(),
            restoring: Arc::default(),
            received: OrderedMap::new(),
        }
    }

    /// The snapshots on disk.
    pub(crate) fn files(&self) -> &SnapshotFiles {
        &self.files
    }

    /// The snapshots on disk, for creating and deleting them.
    pub(crate) fn files_mut(&mut self) -> &mut SnapshotFiles {
        &mut self.files
    }

    /// Queues a snapshot of a group, unless one is queued already.
    pub(crate) fn request(&mut self, group: u16) {
        if !self.wanted.contains(&group) {
            self.wanted.push_back(group);
        }
    }

    /// Whether a snapshot of a group is queued.
    pub(crate) fn is_requested(&self, group: u16) -> bool {
        self.wanted.contains(&group)
    }

    /// Whether a received snapshot waits for its sync or for Raft.
    pub(super) fn has_received(&self) -> bool {
        !self.received.is_empty()
    }

    /// Discards the received snapshot of a group if it has been offered to Raft. One that is still being synced stays.
    #[inline]
    pub(crate) fn discard_offered(&mut self, group: u16, jobs: &mut Vec<Job>) {
        if matches!(self.received.get(&group), Some(Some(_)))
            && let Some(Some(received)) = self.received.remove(&group)
        {
            self.discard_received(received, jobs);
        }
    }

    /// Drops the work for a replica that has ended.
    pub(crate) fn forget_group(&mut self, group: u16, jobs: &mut Vec<Job>) {
        self.wanted.retain(|&wanted| wanted != group);
        self.give_up_building(group);
        self.discard_offered(group, jobs);
    }

    /// Abandons the snapshot that is being built, if it is this group's.
    fn give_up_building(&mut self, group: u16) {
        if let Some(building) = self.building.as_mut().filter(|building| building.group == group) {
            building.is_given_up = true;
            // While a piece is being written, keep the state: the next snapshot must not receive the result of that write.
            if building.writer.is_some() {
                self.building = None;
            }
        }
    }

    fn whole_snapshot(
        &mut self,
        group: u16,
        message: &Message,
        file: IncomingSnapshot,
    ) -> anyhow::Result<SnapshotJob> {
        failpoint::hit(Point::SnapshotReceived)?;
        let job = self.files.finish_incoming(file)?;
        let header = job.header();
        anyhow::ensure!(
            Some(header.index) == message.snapshot_index()
                && parse_stored_id(header.group).0 == group
                && (header.conf.is_empty() || header.conf == message.snapshot_members()),
            "the snapshot is not the one that was announced"
        );
        Ok(job)
    }

    /// Handles the result of writing one piece of the snapshot being built.
    pub(crate) fn piece_written(
        &mut self,
        cx: &mut Context,
        result: Result<(SnapshotWriter, Vec<u8>), LogError>,
    ) -> Result<(), LogError> {
        let Some(mut building) = self.building.take() else { return Ok(()) };
        if building.is_given_up {
            return Ok(());
        }
        let finished = result.and_then(|(writer, piece)| {
            if building.is_read {
                // Keep the buffer for the next snapshot, unless a large value has inflated it.
                if piece.capacity() <= 2 * PIECE_STEPS_MAX * cx.options.limits.snapshot_step_bytes {
                    self.spare_piece = piece;
                }
                return writer.finish().map(Some);
            }
            (building.writer, building.piece) = (Some(writer), piece);
            Ok(None)
        });
        match finished {
            Ok(Some(job)) => cx.jobs.push(Job::Snapshot { job, group: building.group }),
            Ok(None) => self.building = Some(building),
            Err(error) => {
                if let Some(group) = cx.groups.get_mut(building.group) {
                    group.snapshot_abort();
                }
                // As after a failure of the file's last sync, the log is still complete.
                if matches!(error, LogError::Io { action: WRITE_OUT, .. }) {
                    let (group, error) = (building.group, cause(&error));
                    ringfort_net::event!(WARN, group, error, "a snapshot could not be made durable");
                    return Ok(());
                }
                return ignore_disk_full(error);
            }
        }
        Ok(())
    }

    /// Frees a received snapshot that Raft has not installed, and deletes its file.
    fn discard_received(&mut self, Received { header, machine }: Received, jobs: &mut Vec<Job>) {
        jobs.push(Job::Free(Box::new(machine)));
        self.discard(&header);
    }

    /// Deletes a snapshot that is not needed. Its file may be missing, because its sync has failed or its replica's files
    /// have been removed. One that stays does no more harm than after a crash at this point.
    fn discard(&mut self, header: &SnapshotHeader) {
        if let Err(error) = self.files.discard(header.group, header.index) {
            ringfort_net::event!(
                WARN,
                error = cause(&error),
                "a snapshot that is not needed was not removed"
            );
        }
    }
}

impl Storage {
    /// Takes the snapshots to send. The caller reports the outcome of each with [`snapshot_sent`].
    pub(crate) fn take_snapshot_sends(&mut self, cx: &mut Context) -> Vec<SnapshotSend> {
        let mut out = Vec::new();
        for (to, group, message) in std::mem::take(&mut cx.ports.snapshots) {
            // Opening the file could block the worker. Raft asks again after the next heartbeat.
            if self.is_disk_stalled() {
                snapshot_sent(cx, group, message.to(), false);
                continue;
            }
            let incarnation = cx.groups.get(group.0).map_or(0, Group::incarnation);
            match self.snapshots.files.open(cx.stored_id(group.0)) {
                Ok(Some(reader)) if Some(reader.header().index) == message.snapshot_index() => {
                    out.push(SnapshotSend { to, group, incarnation, message, reader });
                }
                Err(error) => {
                    self.snapshot_unreadable(cx, group, message.snapshot_index().unwrap_or(0), &error);
                    snapshot_sent(cx, group, message.to(), false);
                }
                // The snapshot is missing or has been replaced. Raft will ask again, for whichever is current then.
                _ => {
                    snapshot_sent(cx, group, message.to(), false);
                    self.snapshots.request(group.0);
                }
            }
        }
        out
    }

    /// Handles a snapshot file at `index` that is unreadable or damaged, by building a new snapshot of the group.
    pub(crate) fn snapshot_unreadable(
        &mut self,
        cx: &mut Context,
        group: GroupId,
        index: u64,
        error: &LogError,
    ) {
        let Some(state) = cx.groups.get_mut(group.0) else { return };
        if self.snapshots.files.index_of(stored_id(group.0, cx.splits)) != index {
            return; // a newer snapshot has replaced it already
        }
        let error = cause(error);
        ringfort_net::event!(ERROR, %group, index, error, "a snapshot on disk is unusable: it will be rebuilt");
        state.raft_mut().snapshot_lost();
        self.snapshots.request(group.0);
    }

    /// Starts receiving a snapshot. `None` if it is not for a replica on this worker, or another snapshot of the group
    /// still waits for Raft.
    pub(crate) fn receive_snapshot(
        &mut self,
        cx: &Context,
        group: u16,
        incarnation: u32,
        message: &[u8],
    ) -> anyhow::Result<Option<SnapshotReceive>> {
        let message = Message::decode(message)?;
        let Some(state) = self.receiver_of(cx, group, incarnation, &message) else { return Ok(None) };
        if message.snapshot_index().is_none() {
            return Ok(None);
        }
        failpoint::hit(Point::SnapshotReceive)?;
        // One reference is the worker's own, hence `<=`. Without a permit the snapshot is restored from its file
        // afterwards.
        let copies = Arc::strong_count(&self.snapshots.restoring);
        let has_permit = copies <= cx.options.limits.restores_at_once && has_memory_for(cx, state, copies);
        let restore =
            has_permit.then(|| (Restore::of(state.machine()), Arc::clone(&self.snapshots.restoring)));
        let file = self.snapshots.files.create_incoming(stored_id(group, cx.splits))?;
        Ok(Some(SnapshotReceive { group, incarnation, message, file, restore, invalid: None }))
    }

    /// The replica that a snapshot is addressed to, if it runs here and no other snapshot of its group waits for Raft.
    fn receiver_of<'a>(
        &self,
        cx: &'a Context,
        group: u16,
        incarnation: u32,
        message: &Message,
    ) -> Option<&'a Group> {
        let is_ours = |g: &&Group| g.incarnation() == incarnation && g.raft().replica() == message.to();
        cx.groups.get(group).filter(is_ours).filter(|_| !self.snapshots.received.contains_key(&group))
    }

    /// Finishes receiving a snapshot, and queues the job that restores and syncs it. Returns its group and index.
    ///
    /// Returns `None` if the replica is gone, or if another snapshot of the group arrived just before and Raft has not
    /// decided on it yet. The two may share a file name, so discarding that one could delete this one's file.
    pub(crate) fn snapshot_received(
        &mut self,
        cx: &mut Context,
        receive: SnapshotReceive,
    ) -> anyhow::Result<Option<(u16, u64)>> {
        let SnapshotReceive { group, incarnation, message, file, restore, invalid } = receive;
        let whole = invalid.map_or_else(|| self.snapshots.whole_snapshot(group, &message, file), Err);
        // Check again: during the transfer the replica may have been removed, or another snapshot may have arrived.
        let state = self.receiver_of(cx, group, incarnation, &message);
        let (Ok(job), Some(state)) = (&whole, state) else {
            // Free the restored state on the snapshot thread, because dropping many keys takes long.
            cx.jobs.extend(restore.map(|restore| Job::Free(Box::new(restore))));
            return whole.map(|_| None);
        };
        let id = (group, job.header().index);
        let (restore, permit) = match restore {
            Some((restore, permit)) => (Some(restore), Some(permit)),
            None => (has_memory_for(cx, state, 1).then(|| Restore::of(state.machine())), None),
        };
        // Reserve the group, so that no other snapshot is accepted while this one is synced.
        self.snapshots.received.insert(group, None);
        cx.jobs.extend(whole.map(|job| Job::Received { job, message, group, restore, place: permit }));
        Ok(Some(id))
    }

    /// Encodes the next piece of the snapshot being built, first starting one for the next waiting group if necessary.
    pub(crate) fn build_snapshot(&mut self, cx: &mut Context) -> Result<(), LogError> {
        if self.snapshots.building.is_none() && !self.begin_snapshot(cx)? {
            return Ok(());
        }
        // A lack of disk space makes the snapshot urgent, because only a snapshot lets the log shrink.
        let is_pressing = PRESSING_GROUPS <= self.snapshots.wanted.len()
            || self.is_disk_full()
            || !cx.shared.has_disk
            || self.compaction.is_running();
        let Some(building) = &mut self.snapshots.building else { return Ok(()) };
        let (Some(_), Some(group)) = (&building.writer, cx.groups.get_mut(building.group)) else {
            return Ok(());
        };
        let waited_us = cx.ports.now_us.saturating_sub(building.encoded_us);
        building.encoded_us = cx.ports.now_us;
        let steps = (waited_us / STEP_US).clamp(1, PIECE_STEPS_MAX as u64) as usize;
        let piece_bytes = cx.options.limits.snapshot_step_bytes.saturating_mul(steps);
        building.is_read = group.snapshot_next(piece_bytes, &mut building.piece);
        // A repair waits for the snapshot of a group that is seeding a learner. A move at the usual rate gains little from haste,
        // and the clients would notice it.
        let usual_bytes_per_s = cx.options.limits.snapshot_step_bytes as u64 * (1_000_000 / STEP_US);
        let has_time = |map: &ClusterMap| {
            map.change.as_ref().is_some_and(|change| !change.is_repair)
                && map.moving.bytes_per_s <= 2 * usual_bytes_per_s
        };
        let is_pressing = is_pressing
            || group.is_seeding() && !cx.ports.map.as_deref().is_some_and(has_time)
            || matches!(group.machine(), Machine::Partition(machine)
                if machine.store().snapshot_ahead_bytes() > PRESSING_AHEAD_BYTES);
        // The writer leaves with the job, so the next piece waits until this one is written. That frees the CPU between
        // steps.
        let bytes = std::mem::take(&mut building.piece);
        cx.jobs.extend(building.writer.take().map(|writer| Job::Write { writer, bytes, is_pressing }));
        Ok(())
    }

    /// Starts a snapshot of a group ahead of all waiting ones, unless another one is being built.
    pub(super) fn begin_snapshot_of(&mut self, cx: &mut Context, id: u16) -> Result<(), LogError> {
        if self.snapshots.building.is_none() {
            self.snapshots.wanted.retain(|&wanted| wanted != id);
            self.snapshots.wanted.push_front(id);
            self.begin_snapshot(cx)?;
            self.snapshots.wanted.retain(|&wanted| wanted != id);
        }
        Ok(())
    }

    /// Starts a snapshot of the next waiting group. Returns whether one was started.
    fn begin_snapshot(&mut self, cx: &mut Context) -> Result<bool, LogError> {
        // Creating the file would block the worker on a stalled disk.
        if self.snapshots.wanted.is_empty() || self.is_disk_stalled() {
            return Ok(false);
        }
        let Some(id) = self.snapshots.wanted.pop_front() else { return Ok(false) };
        if !self.keep_flushed_files(cx, id) {
            self.snapshots.wanted.push_back(id);
            return Ok(false);
        }
        let stored = cx.stored_id(id);
        let Some(group) = cx.groups.get_mut(id) else { return Ok(false) };
        // A partly applied entry must not be captured, so the group goes to the back of the queue.
        if group.is_busy() {
            self.snapshots.wanted.push_back(id);
        }
        let incarnation = group.incarnation();
        let Some((index, term)) = group.snapshot_begin() else { return Ok(false) };
        let conf = group.raft().membership().encode().into();
        let feature_level = group.machine().level();
        let header = SnapshotHeader { group: stored, feature_level, incarnation, index, term, conf };
        match self.snapshots.files.create(header) {
            Ok(writer) => {
                cx.counters.snapshots_written += 1;
                self.snapshots.building = Some(Building {
                    group: id,
                    writer: Some(writer),
                    piece: std::mem::take(&mut self.snapshots.spare_piece),
                    encoded_us: cx.ports.now_us,
                    is_read: false,
                    is_given_up: false,
                });
                Ok(true)
            }
            Err(error) => {
                group.snapshot_abort();
                ignore_disk_full(error).map(|()| false)
            }
        }
    }

    /// Handles the sync of a snapshot that this worker has built: makes it the group's current one, and truncates the log.
    pub(crate) fn snapshot_synced(
        &mut self,
        cx: &mut Context,
        id: u16,
        header: SnapshotHeader,
        result: Result<(), LogError>,
    ) -> anyhow::Result<()> {
        // The replica may have been removed during the sync, or have split.
        let stored = cx.stored_id(id);
        let Some(group) = cx.groups.get_mut(id).filter(|_| header.group == stored) else {
            self.snapshots.discard(&header);
            return Ok(());
        };
        // The log is still complete, so the group loses nothing by this failure.
        if let Err(error) = result {
            group.snapshot_abort();
            let error = format!("{:#}", anyhow::Error::from(error));
            ringfort_net::event!(WARN, group = id, error, "a snapshot could not be made durable");
            return Ok(());
        }
        if !group.needs_snapshot(header.index) {
            // A newer snapshot was received and installed meanwhile.
            self.snapshots.discard(&header);
            return Ok(());
        }
        self.snapshots.files.complete(stored, header.index)?;
        failpoint::hit(Point::SnapshotMark)?;
        // Truncate the log only now: a crash before the snapshot is durable would lose these entries.
        let members = Membership::decode(&header.conf)?;
        let mark = SnapshotPoint { index: header.index, term: header.term, conf: header.conf };
        self.log.borrow_mut().stage_mark(stored, &mark, true)?;
        let garbage = group.compacted(header.index, header.term, members.unwrap_or_default());
        cx.jobs.push(Job::Free(Box::new(garbage)));
        cx.run_queue.push(id);
        Ok(())
    }

    /// Handles the sync of a received snapshot: passes its message to Raft, which decides whether to install it.
    pub(crate) fn received_synced(
        &mut self,
        cx: &mut Context,
        id: u16,
        header: SnapshotHeader,
        message: Message,
        result: Result<Option<Machine>, ReceiveError>,
    ) -> anyhow::Result<()> {
        self.snapshots.received.remove(&id);
        let machine = match result {
            Ok(machine) => machine,
            Err(error) => {
                let error = format!("{:#}", anyhow::Error::from(error));
                ringfort_net::event!(
                    WARN,
                    group = id,
                    error,
                    "a received snapshot could not be read or made durable"
                );
                return Ok(());
            }
        };
        // The snapshot becomes current only if Raft accepts it. The group's next round installs or discards it.
        if let Some(group) = cx.groups.get_mut(id).filter(|_| header.group == stored_id(id, cx.splits)) {
            group.step(message, &mut cx.ports);
            self.snapshots.received.insert(id, Some(Received { header, machine }));
            cx.run_queue.push(id);
        } else {
            self.snapshots.discard_received(Received { header, machine }, &mut cx.jobs);
        }
        Ok(())
    }

    /// Whether a turn could start a snapshot or read its next piece. A group that waits for a link or the disk cannot start
    /// one, and turns that ask it again and again would only burn CPU time.
    #[inline]
    pub(crate) fn has_snapshot_work(&self, cx: &Context) -> bool {
        let is_paused = |id| {
            self.is_disk_stalled() || cx.groups.get(id).is_some_and(|group| group.waits_for_link(&cx.ports))
        };
        match &self.snapshots.building {
            Some(building) => building.writer.is_some(),
            None => self.snapshots.wanted.iter().any(|&id| !is_paused(id)),
        }
    }

    /// Replaces a replica's state with the received snapshot that Raft has accepted, and drops its log entries.
    pub(crate) fn install(
        &mut self,
        cx: &mut Context,
        feeds: &mut Feeds,
        id: u16,
        index: u64,
        term: u64,
    ) -> anyhow::Result<()> {
        cx.counters.snapshots_installed += 1;
        failpoint::hit(Point::SnapshotInstall)?;
        let stored = cx.stored_id(id);
        self.snapshots.files.complete(stored, index)?;
        let received = self.snapshots.received.remove(&id).flatten();
        let Received { header, machine } =
            received.filter(|r| r.header.index == index && r.header.term == term).ok_or_else(|| {
                anyhow::anyhow!("group {id}: the snapshot at {index} that Raft accepted is not here")
            })?;
        let conf = header.conf;
        // A snapshot that is being built reads the state that is about to be replaced.
        self.snapshots.give_up_building(id);
        let splits = cx.splits;
        let Some(group) = cx.groups.get_mut(id) else { return Ok(()) };
        group.snapshot_abort();
        feeds.recordings().end(group, splits);
        let machine = match machine {
            Some(machine) => machine,
            None => {
                let reader =
                    self.snapshots.files.open(stored)?.context("the received snapshot is missing")?;
                let restore = Restore::of(group.machine());
                group.drop_state();
                restore.run(reader)?
            }
        };
        cx.jobs.push(Job::Free(Box::new(group.install(machine))));
        feeds.recordings().begin(group, index);
        // The snapshot was synced before Raft saw it, so the log may drop its entries.
        self.log.borrow_mut().stage_mark(stored, &SnapshotPoint { index, term, conf }, false)?;
        failpoint::pass(Point::SnapshotInstalled);
        Ok(())
    }
}

/// Whether the node has the memory for further `copies` of a replica's state. That of a received snapshot takes the place of
/// the present one, so only the time in which there are both needs more memory than the budget has granted.
fn has_memory_for(cx: &Context, group: &Group, copies: usize) -> bool {
    let bytes = group.store().map_or(0, Store::logical_bytes);
    let free_bytes = cx.shared.memory.resident.free_bytes().min(cx.options.limits.restored_bytes);
    (bytes + bytes / 2).saturating_mul(copies as u64) <= free_bytes
}

/// Reports to Raft whether a snapshot was delivered to `replica`.
pub(crate) fn snapshot_sent(cx: &mut Context, group: GroupId, replica: u64, is_delivered: bool) {
    cx.counters.snapshots_sent += u64::from(is_delivered);
    if let Some(state) = cx.groups.get_mut(group.0) {
        state.raft_mut().report_snapshot(replica, is_delivered);
        cx.run_queue.push(group.0);
    }
}

/// Describes a file error, omitting the advice that a damaged file stops the node. That holds only at startup, when
/// there is no other copy of the state.
pub(crate) fn cause(error: &LogError) -> String {
    match error {
        LogError::Damaged { file, offset, what } => format!("{file} is damaged at byte {offset}: {what}"),
        LogError::Io { action, file, source } => format!("cannot {action} {file}: {source}"),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests;
