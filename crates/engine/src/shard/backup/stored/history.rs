//! Replays the logs of a stopped node, and notes where each transaction over several slots has held slots and has run.
//!
//! The entries above the commit index are replayed too. Their state is never written, but they may have the only copy of
//! a decided transaction's writes. The notes take about as much memory as the shortest steps take in the logs.

use super::StoredReplica;
use crate::shard::backup::ReplayError;
use crate::shard::backup::replay::{RECLAIM_STEPS, apply};
use crate::shard::machine::{PartitionMachine, Turns};
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::PartitionId;
use ringfort_wire::distributed::{AttemptId, OrderedBatch, Step, StepAnswer, Writes, step_of};
use ringfort_wire::entry::{Entry, OpKind};
use ringfort_wire::request::Status;

/// What the replayed logs show.
#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) logs: OrderedMap<PartitionId, LogSummary>,
    pub(super) attempts: OrderedMap<AttemptId, Attempt>,
    /// The number of batches whose place is known.
    ordered: u64,
}

/// The range of one partition's log. Times are log times.
#[derive(Debug)]
pub(super) struct LogSummary {
    pub(super) snapshot_index: u64,
    pub(super) snapshot_ms: u64,
    pub(super) commit_index: u64,
    /// The entries above this index may be those of a deposed leader, even if they are applied.
    pub(super) known_commit_index: u64,
    pub(super) at_commit: StateSummary,
    pub(super) end_ms: u64,
    /// Whether `commit_index` is lowered to an earlier time.
    pub(super) is_stopped_early: bool,
}

#[derive(Debug)]
pub(super) struct StateSummary {
    pub(super) time_ms: u64,
    pub(super) keys: u64,
    pub(super) has_expiring_fields: bool,
    pub(super) has_holds: bool,
}

#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) home: PartitionId,
    /// The partitions that are known to take part, ascending. The home is among them.
    pub(super) parts: Vec<Part>,
    /// `Some` if the holds are shared.
    pub(super) sharing: Option<Sharing>,
}

/// What is known of a batch with shared holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Sharing {
    /// Ascends with the order of the home's log. It is the highest number while the decision is unknown.
    place: u64,
    pub(super) moment_ms: u64,
}

/// An attempt in one partition.
#[derive(Debug)]
pub(super) struct Part {
    pub(super) partition: PartitionId,
    /// The last set of granted holds that the log shows.
    pub(super) holds: Option<Holds>,
    pub(super) run: Option<LoggedRun>,
    pub(super) writes: Option<KnownWrites>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Holds {
    pub(super) first_number: u8,
    pub(super) last_number: u8,
    /// The log time of the last grant.
    pub(super) granted_ms: u64,
    /// The first and the last entry after which exactly these holds were granted.
    pub(super) first_index: u64,
    pub(super) last_index: u64,
}

/// The entry that has run the writes, or the snapshot that has their decision.
#[derive(Debug, Clone, Copy)]
pub(super) struct LoggedRun {
    pub(super) index: u64,
    pub(super) time_ms: u64,
}

#[derive(Debug)]
pub(super) struct KnownWrites {
    /// The highest number of a hold that a write names; `None` if there is no write.
    pub(super) last_hold: Option<u8>,
    source: Source,
}

/// Where the writes of a [`Part`] are.
#[derive(Debug)]
pub(super) enum Source {
    /// In a step of the entry at this index of this partition.
    Entry(PartitionId, u64),
    /// In a decision of the home's snapshot, from which they were copied.
    Snapshot(Box<[u8]>),
    /// In the shared hold.
    Hold,
}

impl History {
    /// Applies the log of `replica` to `machine`, which is the state of its snapshot.
    pub(super) fn replay(
        &mut self,
        partition: PartitionId,
        mut machine: PartitionMachine,
        replica: &StoredReplica<'_>,
    ) -> Result<(), ReplayError> {
        let StoredReplica { snapshot_index, commit_index, last_index, .. } = *replica;
        let snapshot_ms = machine.log_time_ms();
        let mut at_commit = StateSummary::of(&machine);
        let mut turns = Turns::new(usize::MAX);
        self.note_decisions(partition, snapshot_index, &machine);
        machine.orders().for_each(|(batch, _)| self.note_order(batch, partition));
        self.note_holds(partition, snapshot_index, &machine);
        let replayed = replica.for_each_entry(snapshot_index + 1..=last_index, |index, data| {
            self.apply(partition, &mut machine, &mut turns, index, data)?;
            if index == commit_index {
                at_commit = StateSummary::of(&machine);
            }
            Ok(())
        });
        replayed.inspect_err(|_| self.forget_writes_in(partition))?;
        // No transaction of a child can be hidden in the state that it has inherited.
        let snapshot_index = if replica.parent.is_some() { 0 } else { snapshot_index };
        let end_ms = machine.log_time_ms();
        self.logs.insert(
            partition,
            LogSummary {
                snapshot_index,
                snapshot_ms,
                commit_index,
                known_commit_index: replica.known_commit_index.unwrap_or(commit_index),
                at_commit,
                end_ms,
                is_stopped_early: replica.stop.is_some(),
            },
        );
        Ok(())
    }

    /// Where the writes are that an attempt has for a partition.
    pub(super) fn source(&self, id: AttemptId, partition: PartitionId) -> Option<&Source> {
        let part = self.attempts.get(&id)?.parts.iter().find(|part| part.partition == partition)?;
        Some(&part.writes.as_ref()?.source)
    }

    fn apply(
        &mut self,
        partition: PartitionId,
        machine: &mut PartitionMachine,
        turns: &mut Turns,
        index: u64,
        data: &[u8],
    ) -> Result<(), ReplayError> {
        let mut steps: OrderedMap<_, _> = steps_of(data).collect();
        machine.reclaim(RECLAIM_STEPS);
        apply(machine, turns, index, data, |position, status| {
            // A `Commit` may be answered "aborted".
            if steps.contains_key(&position) && !is_executed(&status) {
                steps.remove(&position);
            }
        })?;
        let run = LoggedRun { index, time_ms: machine.log_time_ms() };
        for (id, to, writes) in steps.values().flat_map(|step| writes_in(step, partition)) {
            let Some(part) = self.attempts.get_mut(&id).map(|attempt| attempt.part(to)) else { continue };
            // Keep the first copy of the writes, unless the partition has its own, in which they may be skipped.
            if part.writes.is_none() || to == partition && part.run.is_none() {
                part.writes = Some(KnownWrites::new(writes, Source::Entry(partition, index)));
            }
            // A repeated step finds no hold, and runs nothing.
            if to == partition && part.holds.is_some_and(|holds| holds.last_index + 1 == index) {
                part.run = Some(run);
            }
        }
        for step in steps.values() {
            let batches = match *step {
                Step::Order { id, moment_ms, decision, .. } => {
                    self.note_order(OrderedBatch { id, moment_ms }, partition);
                    decision.for_each(|(other, _)| _ = self.attempt(id, partition).part(other));
                    &[OrderedBatch { id, moment_ms }][..]
                }
                Step::RunShared { ref batches } => batches,
                _ => continue,
            };
            for batch in batches {
                if let Some(part) = self.attempts.get_mut(&batch.id).map(|attempt| attempt.part(partition))
                    && part.holds.is_some_and(|holds| holds.last_index + 1 == index)
                {
                    part.run = Some(run);
                }
            }
        }
        self.note_holds(partition, index, machine);
        Ok(())
    }

    /// Notes the place of a batch that its home has committed, unless this is a copy of that step.
    fn note_order(&mut self, OrderedBatch { id, moment_ms }: OrderedBatch, home: PartitionId) {
        self.ordered += 1;
        let new = Sharing { place: self.ordered, moment_ms };
        let sharing = &mut self.attempt(id, home).sharing;
        *sharing = Some(sharing.map_or(new, |known| known.min(new)));
    }

    fn note_decisions(&mut self, home: PartitionId, index: u64, machine: &PartitionMachine) {
        let shared: OrderedSet<_> = machine.orders().map(|(batch, _)| batch.id).collect();
        for (id, decision) in machine.decisions() {
            let attempt = self.attempt(id, home);
            attempt.part(home).run = Some(LoggedRun { index, time_ms: machine.log_time_ms() });
            for (partition, writes) in decision {
                let known = || KnownWrites::new(writes, Source::Snapshot(writes.as_bytes().into()));
                let part = attempt.part(partition);
                if !shared.contains(&id) {
                    part.writes.get_or_insert_with(known);
                }
            }
        }
    }

    /// Notes the holds that are granted after the entry at `index`.
    fn note_holds(&mut self, partition: PartitionId, index: u64, machine: &PartitionMachine) {
        let queues = machine.queues();
        for ((id, home), hold) in queues.attempts().zip(queues.hold_views()) {
            let (number, Some(granted_ms)) = (hold.number, hold.granted_ms) else { continue };
            let new = Holds {
                first_number: number,
                last_number: number,
                granted_ms,
                first_index: index,
                last_index: index,
            };
            let attempt = self.attempt(id, home);
            if let Some(written) = &hold.written {
                attempt.sharing.get_or_insert(Sharing { place: u64::MAX, moment_ms: 0 });
                // The home's part counts even without writes, because only its log tells the batch's place.
                let last_hold = (partition == home || !written.is_empty()).then_some(0);
                attempt.part(partition).writes = Some(KnownWrites { last_hold, source: Source::Hold });
            }
            let holds = attempt.part(partition).holds.get_or_insert(new);
            // An attempt's holds are listed in ascending order. So a new one is a further hold if the earlier ones were
            // just seen, and replaces them otherwise.
            *holds = match number > holds.last_number {
                false => Holds { last_index: index, ..*holds },
                true if holds.last_index == index => Holds { first_number: holds.first_number, ..new },
                true => new,
            };
        }
    }

    fn attempt(&mut self, id: AttemptId, home: PartitionId) -> &mut Attempt {
        self.attempts.entry(id).or_insert_with(|| Attempt {
            home,
            parts: vec![Part::new(home)],
            sharing: None,
        })
    }

    /// Forgets the writes in a log that has turned out to be damaged, so that nobody tries to read them.
    fn forget_writes_in(&mut self, damaged: PartitionId) {
        for part in self.attempts.values_mut().flat_map(|attempt| &mut attempt.parts) {
            part.writes.take_if(
                |writes| matches!(writes.source, Source::Entry(partition, _) if partition == damaged),
            );
        }
    }
}

impl StateSummary {
    fn of(machine: &PartitionMachine) -> Self {
        let store = machine.store();
        let has_holds = !machine.queues().is_empty();
        Self {
            time_ms: machine.log_time_ms(),
            keys: store.len() as u64,
            has_expiring_fields: store.has_expiring_fields(),
            has_holds,
        }
    }
}

impl Attempt {
    fn part(&mut self, partition: PartitionId) -> &mut Part {
        let at = self.parts.binary_search_by_key(&partition, |part| part.partition).unwrap_or_else(|at| {
            self.parts.reserve_exact(1);
            self.parts.insert(at, Part::new(partition));
            at
        });
        &mut self.parts[at]
    }
}

impl Part {
    fn new(partition: PartitionId) -> Self {
        Self { partition, holds: None, run: None, writes: None }
    }
}

impl KnownWrites {
    fn new(writes: Writes<'_>, source: Source) -> Self {
        Self { last_hold: writes.map(|write| write.hold).max(), source }
    }
}

/// The steps of transactions in an entry, with their positions.
pub(super) fn steps_of(entry: &[u8]) -> impl Iterator<Item = (usize, Step<'_>)> {
    let ops =
        Entry::decode(entry).into_iter().flat_map(|entry| entry.ops()).map_while(Result::ok).enumerate();
    let steps = ops.filter(|(_, op)| op.kind == OpKind::Command && step_of(op.body).is_some());
    steps.filter_map(|(position, op)| Some((position, Step::decode(op.body).ok()?)))
}

/// The writes that a step in the log of `logged_in` carries, each with its attempt and its partition.
pub(super) fn writes_in<'a>(
    step: &Step<'a>,
    logged_in: PartitionId,
) -> Vec<(AttemptId, PartitionId, Writes<'a>)> {
    match *step {
        Step::Commit { id, writes, decision, .. } => {
            decision.chain([(logged_in, writes)]).map(|(partition, writes)| (id, partition, writes)).collect()
        }
        Step::Run { id, writes } => vec![(id, logged_in, writes)],
        _ => Vec::new(),
    }
}

fn is_executed(status: &Status<'_>) -> bool {
    let Status::Done(reply) = status else { return false };
    matches!(
        StepAnswer::decode(reply),
        Some(StepAnswer::Committed | StepAnswer::Done | StepAnswer::Tried { .. })
    )
}
