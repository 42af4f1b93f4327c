//! Rebuilds partitions from the files of one stopped node (`docs/internals/backup.md`).
//!
//! The node's replicas have stopped at slightly different moments, and no finisher will end their transactions. So each
//! [`replica`] is replayed twice. The first replay notes the [`history`] of every transaction, from which the [`cut`]
//! follows. The second one stops at the cut, and then does what the finishers would have done.

mod cut;
mod history;
mod order;
mod replica;
mod returns;
#[cfg(test)]
mod tests;
mod until;

pub use cut::StoredCut;
pub use replica::{StoredLog, StoredReplica};
pub use until::{LogPlace, LoggedFlush};

use super::ReplayError;
use super::replay::apply;
use crate::shard::machine::awaited::AwaitStep;
use crate::shard::machine::{PartitionMachine, Turns};
use history::{History, Sharing, Source, steps_of, writes_in};
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::{ImpliedTags, PartitionCount, PartitionId};
use ringfort_wire::distributed::{ALL_HOLDS, AttemptId, OrderedBatch, Step, Writes};
use ringfort_wire::entry::{EntryBuilder, Op, OpKind};

/// The partitions of a stopped node that can be read.
#[derive(Debug)]
pub struct StoredPartitions<'a> {
    count: PartitionCount,
    tags: ImpliedTags,
    replicas: OrderedMap<PartitionId, StoredReplica<'a>>,
    history: History,
}

impl<'a> StoredPartitions<'a> {
    /// Starts without any of a cluster's `count` partitions.
    pub fn new(count: PartitionCount, tags: ImpliedTags) -> Self {
        Self { count, tags, replicas: OrderedMap::new(), history: History::default() }
    }

    /// Replays the whole log of a partition's replica, and adds the partition.
    ///
    /// # Errors
    /// The replica is damaged, or of a later version. It is not added.
    pub fn add(&mut self, partition: PartitionId, replica: StoredReplica<'a>) -> Result<(), ReplayError> {
        self.history.replay(partition, replica.restore(&self.tags, self.count, partition)?, &replica)?;
        self.replicas.insert(partition, replica);
        Ok(())
    }

    /// Finds the latest indexes at which each transaction can be completed, or has not begun to write. The clocks of
    /// the leaders must have differed by at most `skew_ms`.
    pub fn cut(&self, skew_ms: u64) -> StoredCut {
        StoredCut::of(&self.history, skew_ms)
    }

    /// The log time of the newest entry, in ms since 1970.
    pub fn end_ms(&self) -> u64 {
        self.history.logs.values().map(|log| log.end_ms).max().unwrap_or(0)
    }

    /// The number of keys at the commit indexes.
    pub fn keys(&self) -> u64 {
        self.history.logs.values().map(|log| log.at_commit.keys).sum()
    }

    /// The logged writes that `cut` leaves out before the places at which the replicas stop.
    pub fn writes_left_out(&self, cut: &StoredCut) -> Result<u64, ReplayError> {
        self.replicas.iter().map(|(partition, replica)| replica.writes_above(cut.indexes[partition])).sum()
    }

    /// Whether any hash has a field that expires at `cut`.
    pub fn has_expiring_fields(&self, cut: &StoredCut) -> Result<bool, ReplayError> {
        for (partition, log) in &self.history.logs {
            let is_known = cut.indexes[partition] == log.commit_index
                && !log.at_commit.has_holds
                && self.replicas[partition].stop.is_none_or(|stop| stop.position == 0);
            let has_expiring_fields = match is_known {
                true => log.at_commit.has_expiring_fields,
                false => self.rebuild(*partition, cut)?.store().has_expiring_fields(),
            };
            if has_expiring_fields {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns a partition of `cut`, with its decided transactions completed.
    ///
    /// # Errors
    /// A file can no longer be read.
    pub fn rebuild(&self, partition: PartitionId, cut: &StoredCut) -> Result<PartitionMachine, ReplayError> {
        let (replica, mut index) = (&self.replicas[&partition], cut.indexes[&partition]);
        let (mut machine, mut turns) =
            (replica.restore(&self.tags, self.count, partition)?, Turns::new(usize::MAX));
        replica.for_each_entry(replica.snapshot_index + 1..=index, |index, data| {
            machine.reclaim(super::replay::RECLAIM_STEPS);
            apply(&mut machine, &mut turns, index, data, |_, _| {})
        })?;
        if let Some(entry) = replica.partial_entry(index)? {
            index += 1;
            apply(&mut machine, &mut turns, index, &entry, |_, _| {})?;
        }
        // No blocked client will come for its key, so the committed writes behind it go on.
        if !machine.awaited().is_empty() {
            let (mut entry, mut body) = (EntryBuilder::default(), Vec::new());
            machine.awaited().marked().for_each(|id| AwaitStep::Unmark(id).encode(&mut body));
            entry.push(&Op { kind: OpKind::Await, database: 0, session: 0, seq: 0, acked: 0, body: &body });
            index += 1;
            let entry = entry.finish(machine.level(), machine.log_time_ms(), index);
            apply(&mut machine, &mut turns, index, &entry, |_, _| {})?;
        }
        // Ending an attempt also executes the committed writes that wait for its slots.
        let attempts: OrderedSet<_> = machine.queues().attempts().map(|(id, _)| id).collect();
        let sharing = |id: &AttemptId| self.history.attempts.get(id).and_then(|attempt| attempt.sharing);
        let mut attempts: Vec<_> = attempts.into_iter().collect();
        attempts.sort_by_key(sharing);
        for id in attempts {
            let step = match cut.completed.contains(&(id, partition)) {
                true if let Some(Sharing { moment_ms, .. }) = sharing(&id) => {
                    Step::RunShared { batches: vec![OrderedBatch { id, moment_ms }] }.encode()
                }
                true => Step::Run { id, writes: Writes::new(&self.writes(id, partition)?) }.encode(),
                // The waiting writes came after this attempt, which may be the very flush that is left out.
                false if replica.stop.is_some() => continue,
                false => Step::Release { id, number: ALL_HOLDS }.encode(),
            };
            let mut entry = EntryBuilder::default();
            entry.push(&Op { kind: OpKind::Command, database: 0, session: 0, seq: 0, acked: 0, body: &step });
            index += 1;
            let entry = entry.finish(machine.level(), machine.log_time_ms(), index);
            apply(&mut machine, &mut turns, index, &entry, |_, _| {})?;
        }
        Ok(machine)
    }

    /// Reads the writes that an attempt has for a partition.
    fn writes(&self, id: AttemptId, partition: PartitionId) -> Result<Vec<u8>, ReplayError> {
        let mut found = None;
        match self.history.source(id, partition) {
            Some(Source::Snapshot(writes)) => found = Some(writes.to_vec()),
            Some(&Source::Entry(logged_in, index)) => {
                self.replicas[&logged_in].for_each_entry(index..=index, |_, data| {
                    let mut all = steps_of(data).flat_map(|(_, step)| writes_in(&step, logged_in));
                    found = all
                        .find(|(of, to, _)| (*of, *to) == (id, partition))
                        .map(|(.., writes)| writes.as_bytes().to_vec());
                    Ok(())
                })?
            }
            Some(Source::Hold) | None => {}
        }
        found.ok_or(ReplayError::NoWrites(id))
    }
}
