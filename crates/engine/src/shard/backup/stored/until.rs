//! Finds the place in a stored log at which a backup of an earlier time ends.

use super::StoredReplica;
use super::returns::Corrections;
use crate::shard::backup::ReplayError;
use crate::shard::backup::replay::{RECLAIM_STEPS, apply};
use crate::shard::machine::{Turns, parse};
use ringfort_resp::Command;
use ringfort_ring::PartitionId;
use ringfort_wire::carried::{self, reports};
use ringfort_wire::distributed::{Step, WriteSource, step_of};
use ringfort_wire::entry::{Entry, EntryBuilder, Op, OpKind};
use ringfort_wire::request::{CommandBody, Status};
use ringfort_wire::transaction::Commands;
use ringfort_wire::{ClusterMap, FlushTime};

/// An operation in a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPlace {
    /// The index of the entry.
    pub index: u64,
    /// The position of the operation within its entry.
    pub position: usize,
}

/// A flush, or the transaction that has it.
#[derive(Debug, Clone, Copy)]
pub struct LoggedFlush {
    /// Where the flush is in the log.
    pub place: LogPlace,
    /// The time that the flush carries.
    pub time: FlushTime,
    /// The log time of its entry.
    pub log_time_ms: u64,
}

impl StoredReplica<'_> {
    /// The flushes in the log that carry a time.
    pub fn flushes(&self) -> Result<Vec<LoggedFlush>, ReplayError> {
        let mut flushes = Vec::new();
        self.for_each_op(|place, log_time_ms, op| {
            if op.kind == OpKind::Command {
                find_times(op.body, &mut |time| flushes.push(LoggedFlush { place, time, log_time_ms }));
            }
        })?;
        Ok(flushes)
    }

    /// The first operation after a log time. Within that millisecond, it is the first that could flush: the flush of a
    /// logged script carries no time, and is known by that of its entry.
    pub fn first_after(&self, time_ms: u64) -> Result<Option<LogPlace>, ReplayError> {
        let mut first = None;
        self.for_each_op(|place, log_time_ms, op| {
            if log_time_ms > time_ms || log_time_ms == time_ms && could_flush(op) {
                first.get_or_insert(place);
            }
        })?;
        Ok(first)
    }

    /// Like [`Self::first_after`], but if a script has flushed in that millisecond, returns the place of that script.
    /// This replays the log if several operations of the millisecond could flush.
    pub fn end_at(
        &self,
        time_ms: u64,
        map: &ClusterMap,
        partition: PartitionId,
    ) -> Result<Option<LogPlace>, ReplayError> {
        let (mut candidates, mut flush) = (Vec::new(), None);
        self.for_each_op(|place, log_time_ms, op| {
            candidates.extend((log_time_ms == time_ms && could_flush(op)).then_some(place));
        })?;
        if let [_, .., last] = candidates[..] {
            let mut machine = self.restore(map.implied_tags(), map.partitions, partition)?;
            let mut turns = Turns::new(usize::MAX);
            self.for_each_entry(self.snapshot_index + 1..=last.index, |index, data| {
                machine.reclaim(RECLAIM_STEPS);
                apply(&mut machine, &mut turns, index, data, |position, status| {
                    let place = LogPlace { index, position };
                    if reports_flush(status) && candidates.binary_search(&place).is_ok() {
                        flush.get_or_insert(place);
                    }
                })
            })?;
        }
        if flush.is_some() { Ok(flush) } else { self.first_after(time_ms) }
    }

    /// The first log time that is certainly after the snapshot. This restores the snapshot.
    pub fn earliest_ms(&self, map: &ClusterMap, partition: PartitionId) -> Result<u64, ReplayError> {
        let machine = self.restore(map.implied_tags(), map.partitions, partition)?;
        let latest_ms = machine.log_time_ms().max(machine.returned_from_ms());
        let mut corrections = Corrections::default();
        corrections.push(0, latest_ms);
        corrections.push(self.snapshot_index, machine.log_time_ms());
        Ok(self.corrections_after(corrections)?.apply(0, latest_ms) + 1)
    }

    /// The log time of the partition's very first operation, if the log still has it.
    pub fn began_ms(&self) -> Option<u64> {
        let mut first = None;
        if self.snapshot_index == 0 {
            self.for_each_op(|_, log_time_ms, _| first = first.or(Some(log_time_ms))).ok()?;
        }
        first
    }

    /// Leaves out the operation at `place`, which follows the snapshot, and all later ones.
    pub fn stop_before(&mut self, place: LogPlace) {
        let is_committed = place.index <= self.commit_index;
        self.stop = Some(if is_committed { place } else { LogPlace { position: 0, ..place } });
        self.commit_index = self.commit_index.min(place.index - 1);
    }

    /// If the replica stops within the entry after `index`, returns an entry with the operations before that place. They
    /// end at the first step of a transaction, because the cut knows only whole entries.
    pub(super) fn partial_entry(&self, index: u64) -> Result<Option<Vec<u8>>, ReplayError> {
        let Some(stop) = self.stop.filter(|stop| stop.index == index + 1 && stop.position != 0) else {
            return Ok(None);
        };
        let mut partial = None;
        self.for_each_entry(stop.index..=stop.index, |_, data| {
            let entry = Entry::decode(data)?;
            let mut builder = EntryBuilder::default();
            let ops = entry.ops().map_while(Result::ok).take(stop.position);
            ops.take_while(|op| op.kind != OpKind::Command || step_of(op.body).is_none())
                .for_each(|op| builder.push(&op));
            partial = Some(builder.finish(entry.feature_level, entry.log_time_ms, entry.seed));
            Ok(())
        })?;
        Ok(partial)
    }

    /// Completes the corrections of the time up to the snapshot with those of the log.
    fn corrections_after(&self, mut corrections: Corrections) -> Result<Corrections, ReplayError> {
        self.for_each_entry(self.snapshot_index + 1..=self.last_index, |index, data| {
            if let Ok(entry) = Entry::decode(data) {
                corrections.push(index, entry.log_time_ms);
            }
            Ok(())
        })?;
        Ok(corrections.finish(self.now_ms))
    }

    /// Passes the place and the log time of each operation after the snapshot to `take`.
    fn for_each_op(&self, mut take: impl FnMut(LogPlace, u64, &Op<'_>)) -> Result<(), ReplayError> {
        let corrections = self.corrections_after(Corrections::default())?;
        self.for_each_entry(self.snapshot_index + 1..=self.last_index, |index, data| {
            if let Ok(entry) = Entry::decode(data) {
                for (position, op) in entry.ops().map_while(Result::ok).enumerate() {
                    take(LogPlace { index, position }, corrections.apply(index, entry.log_time_ms), &op);
                }
            }
            Ok(())
        })
    }
}

fn could_flush(op: &Op<'_>) -> bool {
    op.kind == OpKind::Command
        && parse(op.body).is_none_or(|(body, command, _)| {
            command.is_script() || command == Command::Exec || FlushTime::is_carried_by(body.command)
        })
}

/// Whether the reply of an operation says that one of its scripts has flushed or swapped a database.
fn reports_flush(status: Status<'_>) -> bool {
    let Status::Done(reply) = status else { return false };
    carried::split(reply).is_some_and(|(list, _)| reports::flushes(list).next().is_some())
}

/// Passes on the time of a flush, or those of the flushes in an EXEC or among the writes of a step.
fn find_times(command: &[u8], take: &mut impl FnMut(FlushTime)) {
    let time_of = |command| FlushTime::of(&CommandBody::decode(command).ok()?);
    if step_of(command).is_some() {
        let Ok(Step::Commit { writes, .. } | Step::Run { writes, .. }) = Step::decode(command) else {
            return;
        };
        for write in writes {
            if let WriteSource::Command(command) = write.source {
                time_of(command).into_iter().for_each(&mut *take);
            }
        }
    } else if let Some(exec) =
        CommandBody::decode(command).ok().filter(|it| it.command == Command::Exec as u16)
    {
        Commands(exec.each_arg().nth(1).unwrap_or_default()).filter_map(time_of).for_each(take);
    } else {
        time_of(command).into_iter().for_each(take);
    }
}
