//! Snapshots: written for compaction, sent to followers, received from leaders, installed.

use super::start::machine_index;
use super::{Job, WorkerCore, ignore_disk_full};
use crate::failpoint::{self, Point};
use crate::log::{
    Disk, IncomingSnapshot, LogError, SnapshotFiles, SnapshotHeader, SnapshotJob, SnapshotPoint,
    SnapshotReader, SnapshotWriter,
};
use crate::meta::MetaMachine;
use crate::shard::machine::MachineRestorer;
use crate::shard::membership::Membership;
use crate::shard::raft::Message;
use crate::shard::{Group, Machine};
use ringfort_ring::NodeId;
use ringfort_wire::GroupId;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// From so many groups on that wait for a snapshot, each is made as fast as it can: the log grows meanwhile.
const PRESSING_GROUPS: usize = 4;

/// A snapshot to be sent to a node: the shell opens a connection and copies the bytes.
#[derive(Debug)]
pub struct SnapshotSend<D: Disk> {
    /// The node.
    pub to: NodeId,
    /// The group.
    pub group: GroupId,
    /// Its incarnation.
    pub incarnation: u32,
    /// The Raft message that goes with it.
    pub message: Message,
    /// The bytes.
    pub reader: SnapshotReader<D>,
}

/// A snapshot that is being received: it is written to a file and, if not too many are, read into a fresh state as it comes.
#[derive(Debug)]
pub struct SnapshotReceive<D: Disk> {
    group: u16,
    incarnation: u32,
    message: Message,
    file: IncomingSnapshot<D>,
    restore: Option<(Restore, RestorePermit)>,
}

/// One of the [`restores_at_once`](crate::shard::Limits::restores_at_once); it is free again when this is gone.
pub(super) type RestorePermit = Arc<()>;

impl<D: Disk> SnapshotReceive<D> {
    /// Takes the next bytes.
    ///
    /// # Errors
    /// They are damaged, or no such state, or the disk does not take them: give the transfer up.
    pub fn write(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        let mut restored = Ok(());
        self.file.write(bytes, |content| {
            if let (Some((restore, _)), Ok(())) = (&mut self.restore, &restored) {
                restored = restore.push(content);
            }
        })?;
        restored
    }
}

/// A snapshot that was received: what it is of, and its state.
#[derive(Debug)]
pub(super) struct Received {
    header: SnapshotHeader,
    machine: Machine,
}

/// A snapshot of an own group that is being made: turns read the state in small steps, and the snapshot thread writes what
/// was read, since a file's write may wait for memory or for the disk.
#[derive(Debug)]
struct Building<D: Disk> {
    group: u16,
    /// `None` while the thread writes.
    writer: Option<SnapshotWriter<D>>,
    /// What the next step reads into; empty between two steps.
    piece: Vec<u8>,
    /// Whether all was read.
    is_read: bool,
    /// Whether it ends with the write that is under way.
    is_given_up: bool,
}

/// The snapshots of one worker: the files on disk, the one that is being built, and those that have been received.
pub(super) struct Snapshots<D: Disk> {
    files: SnapshotFiles<D>,
    /// Groups that wait for a snapshot, oldest request first. Snapshots are built one at a time.
    wanted: VecDeque<u16>,
    building: Option<Building<D>>,
    /// The buffer for the next snapshot. Touching fresh memory would cost a turn more than reading the state into it.
    spare_piece: Vec<u8>,
    /// Its clones are the permits of the incoming snapshots that are restored as their bytes arrive.
    restoring: RestorePermit,
    /// By group, a received snapshot that Raft has neither installed nor rejected. `None` while it is being synced.
    received: BTreeMap<u16, Option<Received>>,
}

impl<D: Disk> Snapshots<D> {
    pub(super) fn new(files: SnapshotFiles<D>) -> Self {
        Self {
            files,
            wanted: VecDeque::new(),
            building: None,
            spare_piece: Vec::new(),
            restoring: Arc::default(),
            received: BTreeMap::new(),
        }
    }

    /// The snapshots on disk.
    pub(super) fn files(&self) -> &SnapshotFiles<D> {
        &self.files
    }

    /// The snapshots on disk, for creating and deleting them.
    pub(super) fn files_mut(&mut self) -> &mut SnapshotFiles<D> {
        &mut self.files
    }

    /// Queues a snapshot of a group, unless one is queued already.
    pub(super) fn request(&mut self, group: u16) {
        if !self.wanted.contains(&group) {
            self.wanted.push_back(group);
        }
    }

    /// Whether a turn could start a snapshot or read its next piece.
    #[inline]
    fn has_work(&self) -> bool {
        match &self.building {
            Some(building) => building.writer.is_some(),
            None => !self.wanted.is_empty(),
        }
    }

    /// Whether a received snapshot waits for its sync or for Raft.
    pub(super) fn has_received(&self) -> bool {
        !self.received.is_empty()
    }

    /// Takes the received snapshot of a group if it has been offered to Raft. One that is still being synced stays.
    #[inline]
    pub(super) fn take_offered(&mut self, group: u16) -> Option<Received> {
        self.received.get(&group)?.as_ref()?;
        self.received.remove(&group).flatten()
    }

    /// Drops the work for a replica that has ended. Returns its received snapshot, which the caller frees on another thread.
    pub(super) fn forget_group(&mut self, group: u16) -> Option<Received> {
        self.wanted.retain(|&wanted| wanted != group);
        self.give_up_building(group);
        self.take_offered(group)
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
}

impl<D: Disk> WorkerCore<D> {
    /// Takes the snapshots to be sent. Each ends with [`WorkerCore::snapshot_sent`].
    pub fn take_snapshot_sends(&mut self) -> Vec<SnapshotSend<D>> {
        let mut out = Vec::new();
        for (to, group, message) in std::mem::take(&mut self.ports.snapshots) {
            let incarnation = self.groups.get(group.0).map_or(0, Group::incarnation);
            match self.snapshots.files.open(group.0) {
                Ok(Some(reader)) if Some(reader.header().index) == message.snapshot_index() => {
                    out.push(SnapshotSend { to, group, incarnation, message, reader });
                }
                Err(error) => {
                    self.snapshot_unreadable(group, message.snapshot_index().unwrap_or(0), &error);
                    self.snapshot_sent(group, message.to(), false);
                }
                // Another one has replaced it meanwhile: Raft will ask again, for what is there then.
                _ => {
                    self.snapshot_sent(group, message.to(), false);
                    self.snapshots.request(group.0);
                }
            }
        }
        out
    }

    /// A snapshot was delivered, or could not be.
    pub fn snapshot_sent(&mut self, group: GroupId, replica: u64, is_delivered: bool) {
        self.status.snapshots_sent += u64::from(is_delivered);
        if let Some(state) = self.groups.get_mut(group.0) {
            state.snapshot_sent(replica, is_delivered);
            self.schedule(group.0);
        }
    }

    /// The snapshot of a group at `index` cannot be read from the disk, or is not what was written: makes another one.
    pub fn snapshot_unreadable(&mut self, group: GroupId, index: u64, error: &LogError) {
        let Some(state) = self.groups.get_mut(group.0) else { return };
        if machine_index(&self.snapshots.files, group.0) != index {
            return; // another one has replaced it meanwhile
        }
        let error = cause(error);
        tracing::error!(%group, index, error, "a snapshot on disk is unusable: it will be rebuilt");
        state.snapshot_lost();
        self.snapshots.request(group.0);
    }

    /// Old segments of the log were not freed. An entry that cannot be read back is not moved: once it is applied a snapshot of
    /// the state takes its place.
    pub(super) fn handle_maintenance_error(&mut self, error: LogError) -> Result<(), LogError> {
        let LogError::Unreadable { group, index, source } = error else { return ignore_disk_full(error) };

        let is_applied = self.groups.get(group).is_some_and(|state| index <= state.raft().applied_index());
        if is_applied {
            self.snapshots.request(group);
        }
        if self.log_writer.pause_maintenance(group, index, self.ticks) {
            let error = cause(&source);
            tracing::error!(
                group = %GroupId(group), index, error,
                "an entry cannot be read back from the log: its segment is kept until a snapshot has taken its place"
            );
        }
        Ok(())
    }

    /// Starts to receive a snapshot; `None` when it is not for a replica that is here, or another one of the group waits for Raft.
    ///
    /// # Errors
    /// The message is malformed, or the disk takes no file.
    pub fn receive_snapshot(
        &mut self,
        group: u16,
        incarnation: u32,
        message: &[u8],
    ) -> anyhow::Result<Option<SnapshotReceive<D>>> {
        let message = Message::decode(message)?;
        let Some(state) = self.receiver_of(group, incarnation, &message) else { return Ok(None) };
        if message.snapshot_index().is_none() {
            return Ok(None);
        }
        failpoint::hit(Point::SnapshotReceive)?;
        // One count is the worker's own.
        let has_permit = Arc::strong_count(&self.snapshots.restoring) <= self.options.limits.restores_at_once;
        let restore =
            has_permit.then(|| (Restore::of(state.machine()), Arc::clone(&self.snapshots.restoring)));
        let file = self.snapshots.files.create_incoming(group)?;
        Ok(Some(SnapshotReceive { group, incarnation, message, file, restore }))
    }

    /// The group that a snapshot is for, if its replica is here and no other snapshot of it waits for Raft.
    fn receiver_of(&self, group: u16, incarnation: u32, message: &Message) -> Option<&Group> {
        let is_ours = |g: &&Group| g.incarnation() == incarnation && g.raft().replica() == message.to();
        self.groups.get(group).filter(is_ours).filter(|_| !self.snapshots.received.contains_key(&group))
    }

    /// All bytes of a snapshot have come. Returns its group and index; `None` when another one of the group came just before
    /// and Raft has not judged it yet: what becomes of that one must not touch the file of this one, which may have its name.
    ///
    /// # Errors
    /// They are incomplete or damaged.
    pub fn snapshot_received(&mut self, receive: SnapshotReceive<D>) -> anyhow::Result<Option<(u16, u64)>> {
        let SnapshotReceive { group, incarnation, message, file, restore } = receive;
        let whole = self.whole_snapshot(group, &message, file);
        let state = self.receiver_of(group, incarnation, &message);
        let (Ok(job), Some(state)) = (&whole, state) else {
            self.jobs.extend(restore.map(|restore| Job::Free(Box::new(restore))));
            return whole.map(|_| None);
        };
        let id = (group, job.header().index);
        let (restore, permit) = match restore {
            Some((restore, permit)) => (restore, Some(permit)),
            None => (Restore::of(state.machine()), None),
        };
        self.snapshots.received.insert(group, None);
        self.jobs.extend(whole.map(|job| Job::Received { job, message, group, restore, permit }));
        Ok(Some(id))
    }

    fn whole_snapshot(
        &mut self,
        group: u16,
        message: &Message,
        file: IncomingSnapshot<D>,
    ) -> anyhow::Result<SnapshotJob<D>> {
        failpoint::hit(Point::SnapshotReceived)?;
        let job = self.snapshots.files.finish_incoming(file)?;
        let header = job.header();
        anyhow::ensure!(
            Some(header.index) == message.snapshot_index()
                && header.group == group
                && (header.conf.is_empty() || header.conf == message.snapshot_members()),
            "the snapshot is not the one that was announced"
        );
        Ok(job)
    }

    /// Begins a snapshot of every group that wants one, one after the other, and reads the next bytes of its state.
    pub(super) fn build_snapshot(&mut self) -> Result<(), LogError> {
        if self.snapshots.building.is_none() && !self.begin_snapshot()? {
            return Ok(());
        }
        // Room on the disk comes by snapshots.
        let is_pressing = PRESSING_GROUPS <= self.snapshots.wanted.len() || self.log_writer.is_disk_full();
        let Some(building) = &mut self.snapshots.building else { return Ok(()) };
        let (Some(_), Some(group)) = (&building.writer, self.groups.get_mut(building.group)) else {
            return Ok(());
        };
        let step_bytes = self.options.limits.snapshot_step_bytes;
        building.is_read = group.snapshot_next(step_bytes, &mut building.piece);
        // Until it is in the file this worker waits, so that others have the processor between two steps.
        let bytes = std::mem::take(&mut building.piece);
        self.jobs.extend(building.writer.take().map(|writer| Job::Write { writer, bytes, is_pressing }));
        Ok(())
    }

    /// Begins a snapshot of the next group that wants one; whether there was one.
    fn begin_snapshot(&mut self) -> Result<bool, LogError> {
        let Some(id) = self.snapshots.wanted.pop_front() else { return Ok(false) };
        let Some(group) = self.groups.get_mut(id) else { return Ok(false) };
        if group.is_busy() {
            self.snapshots.wanted.push_back(id);
        }
        let incarnation = group.incarnation();
        let Some((index, term)) = group.snapshot_begin() else { return Ok(false) };
        let conf = group.raft().membership().encode().into();
        let feature_level = group.machine().level();
        let header = SnapshotHeader { group: id, feature_level, incarnation, index, term, conf };
        match self.snapshots.files.create(header) {
            Ok(writer) => {
                self.status.snapshots_written += 1;
                self.snapshots.building = Some(Building {
                    group: id,
                    writer: Some(writer),
                    piece: std::mem::take(&mut self.snapshots.spare_piece),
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

    /// A piece of the snapshot that is being built is in its file, or did not fit.
    pub(super) fn piece_written(
        &mut self,
        result: Result<(SnapshotWriter<D>, Vec<u8>), LogError>,
    ) -> Result<(), LogError> {
        let Some(mut building) = self.snapshots.building.take() else { return Ok(()) };
        if building.is_given_up {
            return Ok(());
        }
        let finished = result.and_then(|(writer, piece)| {
            if building.is_read {
                // One that a large value has made grow is not kept.
                if piece.capacity() <= 4 * self.options.limits.snapshot_step_bytes {
                    self.snapshots.spare_piece = piece;
                }
                return writer.finish().map(Some);
            }
            (building.writer, building.piece) = (Some(writer), piece);
            Ok(None)
        });
        match finished {
            Ok(Some(job)) => self.jobs.push(Job::Snapshot { job, group: building.group }),
            Ok(None) => self.snapshots.building = Some(building),
            Err(error) => {
                if let Some(group) = self.groups.get_mut(building.group) {
                    group.snapshot_abort();
                }
                return ignore_disk_full(error);
            }
        }
        Ok(())
    }

    /// Handles the sync of a snapshot that this worker has built: makes it the group's current one, and truncates the log.
    pub(super) fn snapshot_synced(
        &mut self,
        id: u16,
        header: SnapshotHeader,
        result: Result<(), LogError>,
    ) -> anyhow::Result<()> {
        let Some(group) = self.groups.get_mut(id) else {
            self.snapshots.files.discard(id, header.index)?;
            return Ok(());
        };
        if let Err(error) = result {
            group.snapshot_abort();
            let error = format!("{:#}", anyhow::Error::from(error));
            tracing::warn!(group = id, error, "a snapshot could not be made durable");
            return Ok(());
        }
        if !group.needs_snapshot(header.index) {
            // A received one overtook it.
            self.snapshots.files.discard(id, header.index)?;
            return Ok(());
        }
        self.snapshots.files.complete(id, header.index)?;
        failpoint::hit(Point::SnapshotMark)?;
        // Only now may the log before it go.
        let members = Membership::decode(&header.conf)?;
        let mark = SnapshotPoint { index: header.index, term: header.term, conf: header.conf };
        self.log.borrow_mut().stage_mark(id, &mark, true)?;
        let garbage = group.compacted(header.index, header.term, members.unwrap_or_default());
        self.jobs.push(Job::Free(Box::new(garbage)));
        self.schedule(id);
        Ok(())
    }

    /// Handles the sync of a received snapshot: passes its message to Raft, which decides whether to install it.
    pub(super) fn received_synced(
        &mut self,
        id: u16,
        header: SnapshotHeader,
        message: Message,
        result: anyhow::Result<Machine>,
    ) -> anyhow::Result<()> {
        self.snapshots.received.remove(&id);
        let machine = match result {
            Ok(machine) => machine,
            Err(error) => {
                let error = format!("{error:#}");
                tracing::warn!(group = id, error, "a received snapshot could not be read or made durable");
                return Ok(());
            }
        };
        // It becomes the current one when Raft accepts it; until then the older one stays.
        if let Some(group) = self.groups.get_mut(id) {
            group.step(message, &mut self.ports);
            self.snapshots.received.insert(id, Some(Received { header, machine }));
            self.schedule(id);
        } else {
            self.jobs.push(Job::Free(Box::new(machine)));
            self.snapshots.files.discard(id, header.index)?;
        }
        Ok(())
    }

    /// Frees a received snapshot that Raft has not installed, and deletes its file.
    pub(super) fn discard_received(
        &mut self,
        id: u16,
        Received { header, machine }: Received,
    ) -> Result<(), LogError> {
        self.jobs.push(Job::Free(Box::new(machine)));
        self.snapshots.files.discard(id, header.index)
    }

    /// Whether there is work that no input asks for, so that turns must go on.
    pub fn has_background_work(&self) -> bool {
        self.snapshots.has_work() || self.can_recover()
    }

    pub(super) fn install(&mut self, id: u16, index: u64, term: u64) -> anyhow::Result<()> {
        self.status.snapshots_installed += 1;
        failpoint::hit(Point::SnapshotInstall)?;
        self.snapshots.files.complete(id, index)?;
        let received = self.snapshots.received.remove(&id).flatten();
        let Received { header, machine } =
            received.filter(|r| r.header.index == index && r.header.term == term).ok_or_else(|| {
                anyhow::anyhow!("group {id}: the snapshot at {index} that Raft accepted is not here")
            })?;
        let conf = header.conf;
        self.snapshots.give_up_building(id);
        let Some(group) = self.groups.get_mut(id) else { return Ok(()) };
        group.snapshot_abort();
        self.jobs.push(Job::Free(Box::new(group.install(machine))));
        self.log.borrow_mut().stage_mark(id, &SnapshotPoint { index, term, conf }, false)?;
        failpoint::pass(Point::SnapshotInstalled);
        Ok(())
    }
}

/// What is wrong with a file. That a damaged one ends a node is for its start, when it has nothing else.
pub(super) fn cause(error: &LogError) -> String {
    match error {
        LogError::Damaged { file, offset, what } => format!("{file} is damaged at byte {offset}: {what}"),
        LogError::Io { action, file, source } => format!("cannot {action} {file}: {source}"),
        other => other.to_string(),
    }
}

/// Reads a snapshot into a fresh state; on any thread.
#[derive(Debug)]
pub enum Restore {
    /// Of a partition.
    Partition(Box<MachineRestorer>),
    /// Of the meta group: its bytes, read at the end.
    Meta(Vec<u8>),
}

impl Restore {
    /// For a state of the same kind.
    pub(super) fn of(kind: &Machine) -> Self {
        match kind {
            Machine::Partition(machine) => Self::Partition(Box::new(machine.restorer())),
            Machine::Meta(_) => Self::Meta(Vec::new()),
        }
    }

    /// Reads it all.
    ///
    /// # Errors
    /// It is damaged, or no such state.
    pub(super) fn run<D: Disk>(mut self, mut reader: SnapshotReader<D>) -> anyhow::Result<Machine> {
        while let Some(chunk) = reader.next_chunk()? {
            self.push(&chunk)?;
            // Whoever serves commands has the processor now, and not only when this thread's slice is over.
            std::thread::yield_now();
        }
        self.finish()
    }

    /// Reads the next bytes, of any number.
    ///
    /// # Errors
    /// They are of no such state.
    fn push(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        match self {
            Self::Partition(restorer) => restorer.push(bytes).map_err(anyhow::Error::msg),
            Self::Meta(whole) => {
                whole.extend_from_slice(bytes);
                Ok(())
            }
        }
    }

    /// Ends the snapshot.
    ///
    /// # Errors
    /// It is incomplete, or no such state.
    pub(super) fn finish(self) -> anyhow::Result<Machine> {
        match self {
            Self::Partition(restorer) => {
                Ok(Machine::Partition(Box::new(restorer.finish().map_err(anyhow::Error::msg)?)))
            }
            Self::Meta(whole) => {
                Ok(Machine::Meta(Box::new(MetaMachine::restore(&whole).map_err(anyhow::Error::msg)?)))
            }
        }
    }
}

#[cfg(test)]
mod tests;
