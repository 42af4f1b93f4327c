//! Reads the snapshot and the log entries of a replica that does not run.

use crate::log::{Identity, LastStop, Log, LogOptions, SnapshotFiles, stored_id};
use crate::shard::backup::replay::{RECLAIM_STEPS, check_level};
use crate::shard::backup::{FileError, ReplayError};
use crate::shard::machine::{PartitionMachine, SealStep};
use crate::shard::raft::ENTRY_NORMAL;
use crate::shard::skip::{self, Skip};
use crate::shard::split::Division;
use ringfort_cluster::meta::MetaMachine;
use ringfort_cluster::meta::recover::first_index;
use ringfort_disk::Disk;
use ringfort_resp::Command;
use ringfort_ring::{ImpliedTags, NodeId, PartitionCount, PartitionId};
use ringfort_wire::distributed::step_of;
use ringfort_wire::entry::{Entry, Op, OpKind};
use ringfort_wire::{ClusterMap, GroupId};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// Bytes of log entries that are read at a time.
const READ_BYTES: usize = 1 << 20;

/// The log and the snapshots of one worker.
#[derive(Debug)]
pub struct StoredLog {
    log: Log,
    snapshots: SnapshotFiles,
}

/// One group's part of a [`StoredLog`].
#[derive(Debug, Clone)]
pub struct StoredReplica<'a> {
    files: &'a StoredLog,
    group: u16,
    /// Which replica the log belongs to.
    pub identity: Identity,
    /// The operations that `ringfort recover --skip` has excluded.
    pub skips: &'a [Skip],
    /// `Some` for a child that has no snapshot yet.
    pub(super) parent: Option<Box<StoredParent<'a>>>,
    /// The index of the snapshot, or of the state that a child inherits; otherwise 0.
    pub snapshot_index: u64,
    /// The last entry that counts as committed, from `snapshot_index` to `last_index`.
    pub commit_index: u64,
    /// The last entry that the node knew to be committed, if [the whole log](Self::with_whole_log) counts.
    pub(super) known_commit_index: Option<u64>,
    /// The last entry in the log.
    pub last_index: u64,
    /// The first operation that a backup of an earlier time leaves out.
    pub(super) stop: Option<super::LogPlace>,
    /// The present, in ms since 1970, by which the [returns](super::returns) of the log's time are judged.
    pub now_ms: u64,
}

/// The replica from which a child inherits its first state.
#[derive(Debug, Clone)]
pub(super) struct StoredParent<'a> {
    replica: StoredReplica<'a>,
    count: PartitionCount,
    division: Division,
}

impl StoredLog {
    /// Opens a worker's files as a starting node does, so `disk` must be a copy or ignore the repairs.
    ///
    /// # Errors
    /// The log is damaged, unreadable or of a later version.
    pub fn open(disk: Arc<dyn Disk>, last_stop: LastStop) -> Result<Self, FileError> {
        let (log, _) = Log::open(disk.clone(), LogOptions { last_stop, ..LogOptions::default() })?;
        Ok(Self { log, snapshots: SnapshotFiles::load(disk)? })
    }

    /// The size of the segments without a torn tail.
    pub fn intact_bytes(&self) -> u64 {
        self.log.disk_bytes()
    }

    /// The number of the last intact write.
    pub fn last_write(&self) -> u64 {
        self.log.written()
    }

    /// Finds a replica by its id on disk. `None` if there is none, or it has not received anything yet.
    ///
    /// # Errors
    /// The replica's snapshot is missing or damaged.
    pub fn replica(&self, GroupId(group): GroupId) -> Result<Option<StoredReplica<'_>>, ReplayError> {
        let Some(found) = self.log.group(group) else { return Ok(None) };
        let snapshot = self.snapshots.open(group)?;
        let (index, term) = snapshot.map_or((0, 0), |reader| (reader.header().index, reader.header().term));
        if index < found.mark.index {
            return Err(ReplayError::NoSnapshot(found.mark.index));
        }
        // A crash can leave a received snapshot beside the log that it replaces. The later entries are valid only if the
        // log agrees with the snapshot at its index (Raft §7).
        let is_continued = index == found.mark.index || self.log.term(group, index) == Some(term);
        let last_index = if is_continued { found.last_index } else { index };
        Ok((last_index != 0).then_some(StoredReplica {
            files: self,
            group,
            identity: found.identity,
            skips: &[],
            parent: None,
            snapshot_index: index,
            commit_index: found.hard_state.commit.min(last_index).max(index),
            known_commit_index: None,
            last_index,
            stop: None,
            now_ms: u64::MAX,
        }))
    }
}

impl<'a> StoredReplica<'a> {
    /// Like [`StoredLog::replica`], among the logs of all workers of `node`, which has saved `map`. A child without a
    /// snapshot starts from its parent's files.
    ///
    /// # Errors
    /// A log or snapshot that the replica needs is missing or damaged.
    pub fn find(
        logs: &'a [Result<StoredLog, FileError>],
        map: &ClusterMap,
        node: &NodeId,
        id: GroupId,
    ) -> Result<Option<Self>, ReplayError> {
        let log_of = |id: GroupId| {
            let worker = id.partition().map_or(0, |partition| usize::from(partition.0) % logs.len());
            logs[worker].as_ref().map_err(|why| ReplayError::Worker(worker, why.clone()))
        };
        let (files, group) = (log_of(id)?, stored_id(id.0, map.splits()));
        let own = || files.replica(GroupId(group));
        let (Some(parents), Some(division), Some(child)) = (map.parents(), Division::of(map), id.partition())
        else {
            return own();
        };
        let (found, index) = (files.log.group(group), first_index(division.incarnation));
        if files.snapshots.index_of(group) != 0
            || found.as_ref().is_some_and(|found| found.mark.index > index)
        {
            return own();
        }
        let parent = GroupId::of(PartitionId(child.0 / division.factor));
        let Some(replica) = log_of(parent)?.replica(GroupId(stored_id(parent.0, division.splits)))? else {
            return own();
        };
        // A child that had not started has no log. If its place has gone to a later replica, it is no member.
        let found = found.filter(|found| found.mark.index == index);
        let founder = map
            .group(id)
            .filter(|group| group.incarnation == division.incarnation)
            .and_then(|group| group.replica_on(node).filter(|own| group.founders().contains(own)));
        let unstarted =
            Identity { replica: founder.unwrap_or(0), incarnation: division.incarnation, ..replica.identity };
        let last_index = found.as_ref().map_or(index, |found| found.last_index);
        Ok(Some(Self {
            files,
            group,
            identity: found.as_ref().map_or(unstarted, |found| found.identity),
            skips: &[],
            parent: Some(Box::new(StoredParent { replica, count: parents.partitions, division })),
            snapshot_index: index,
            commit_index: found.map_or(index, |found| found.hard_state.commit.min(last_index).max(index)),
            known_commit_index: None,
            last_index,
            stop: None,
            now_ms: u64::MAX,
        }))
    }

    /// Counts the logged writes between `index` and the stop. Seals and steps that only take or free slots are no writes.
    pub fn writes_above(&self, index: u64) -> Result<u64, ReplayError> {
        let is_write = |op: &Op<'_>| {
            op.kind == OpKind::Command
                && !SealStep::is_step(op.body)
                && matches!(
                    step_of(op.body),
                    None | Some(Command::Commit | Command::Run | Command::Order | Command::RunShared)
                )
        };
        let mut writes = 0;
        let last_index = self.stop.map_or(self.last_index, |stop| stop.index - 1);
        self.for_each_entry(index + 1..=last_index, |_, data| {
            writes += Entry::decode(data)
                .iter()
                .flat_map(Entry::ops)
                .map_while(Result::ok)
                .filter(is_write)
                .count();
            Ok(())
        })?;
        Ok(writes as u64)
    }

    /// Counts all entries as committed. A node learns of a commit only after the leader may have acknowledged the writes.
    #[must_use]
    pub fn with_whole_log(self) -> Self {
        Self { commit_index: self.last_index, known_commit_index: Some(self.commit_index), ..self }
    }

    /// The term of the last entry; 0 if the log does not have that entry.
    pub fn last_term(&self) -> u64 {
        self.files.log.term(self.group, self.last_index).unwrap_or(0)
    }

    /// Replays a replica of the meta group up to its commit index.
    pub fn map(&self) -> Result<Option<ClusterMap>, ReplayError> {
        let mut state = Vec::new();
        self.for_each_chunk(|chunk| {
            state.extend_from_slice(chunk);
            Ok(())
        })?;
        let mut machine = if self.snapshot_index == 0 {
            MetaMachine::default()
        } else {
            MetaMachine::restore(&state).map_err(ReplayError::MetaSnapshot)?
        };
        self.for_each_entry(self.snapshot_index + 1..=self.commit_index, |_, data| {
            check_level(data)?;
            Ok(machine.apply(data, |_, _| {})?)
        })?;
        Ok(machine.map().cloned())
    }

    /// Returns the state of a partition's replica at its snapshot.
    pub(super) fn restore(
        &self,
        tags: &ImpliedTags,
        count: PartitionCount,
        partition: PartitionId,
    ) -> Result<PartitionMachine, ReplayError> {
        if let Some(parent) = &self.parent {
            return parent
                .inherit(tags, self.skips, partition)
                .map_err(|why| ReplayError::Parent(Box::new(why)));
        }
        let (first, last) = count.slots(partition);
        let mut machine = PartitionMachine::new(first.0, last.0).with_implied_tags(tags);
        if self.snapshot_index != 0 {
            let mut restorer = machine.restorer();
            self.for_each_chunk(|chunk| Ok(restorer.push(chunk)?))?;
            machine = restorer.finish()?;
            skip::drop_waiting(self.skips, self.identity.replica, &mut machine);
        }
        Ok(machine)
    }

    fn for_each_chunk(
        &self,
        mut take: impl FnMut(&[u8]) -> Result<(), ReplayError>,
    ) -> Result<(), ReplayError> {
        let Some(mut reader) = self.files.snapshots.open(self.group)? else {
            return Ok(());
        };
        while let Some(chunk) = reader.next_chunk()? {
            take(&chunk)?;
        }
        Ok(())
    }

    /// Passes the index and the data of each entry to `take`. An entry that only concerns Raft has no data.
    pub(super) fn for_each_entry(
        &self,
        indexes: RangeInclusive<u64>,
        mut take: impl FnMut(u64, &[u8]) -> Result<(), ReplayError>,
    ) -> Result<(), ReplayError> {
        let (mut next, last) = indexes.into_inner();
        while next <= last {
            for entry in self.files.log.read(self.group, next, last + 1, READ_BYTES)? {
                let data = if entry.kind == ENTRY_NORMAL { &entry.data[..] } else { &[] };
                take(next, &skip::without(self.skips, self.identity.replica, next, data))
                    .map_err(|error| ReplayError::Entry(next, Box::new(error)))?;
                next += 1;
            }
        }
        Ok(())
    }
}

impl StoredParent<'_> {
    /// Replays the log up to the seal, which the node may not have recorded as committed, and returns a child's part.
    fn inherit(
        &self,
        tags: &ImpliedTags,
        skips: &[Skip],
        child: PartitionId,
    ) -> Result<PartitionMachine, ReplayError> {
        let (replica, division) = (StoredReplica { skips, parent: None, ..self.replica }, &self.division);
        let mut machine = replica.restore(tags, self.count, PartitionId(child.0 / division.factor))?;
        replica.for_each_entry(replica.snapshot_index + 1..=replica.last_index, |index, data| {
            if machine.can_divide(division) {
                return Ok(());
            }
            check_level(data)?;
            machine.reclaim(RECLAIM_STEPS);
            Ok(machine.apply(index, data, |_, _| {})?)
        })?;
        let own = machine.divide(division).into_iter().nth((child.0 % division.factor).into());
        own.ok_or(ReplayError::NoSeal)
    }
}
