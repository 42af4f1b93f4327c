//! Checks what the partitions' logs do to transactions.
//!
//! A replica may apply several entries in one turn. So each entry, when it is first seen committed, is also applied to a
//! further copy of its partition, which is observed after every entry. These copies execute no `Try`, and are never behind
//! anything that a client or finisher has been told.

pub(crate) mod splits;

use crate::laws;
use crate::pipelines::observer::Observer;
use ringfort_engine::shard::backup::StoredCut;
use ringfort_engine::shard::machine::{HoldView, PartitionMachine, Turns};
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_resp::{Command, Effects};
use ringfort_ring::{ImpliedTags, PartitionCount, PartitionId, unsharded_slot};
use ringfort_store::EffectLog;
use ringfort_wire::distributed::{ALL_HOLDS, AttemptId, Step, StepAnswer, Writes, step_of};
use ringfort_wire::entry::{Entry, Op, OpKind};
use ringfort_wire::hello::Channel;
use ringfort_wire::map::split::{splits_of, without_splits};
use ringfort_wire::request::{Request, Status};
use ringfort_wire::{FrameKind, frame};

/// How often the paths of the protocol were taken.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Counts {
    pub(crate) commits: u64,
    /// The committed transactions that had shared holds. `commits` counts them too.
    pub(crate) batches: u64,
    /// Entries after which two batches held a key that one of them writes.
    pub(crate) shared_keys: u64,
    /// Attempts that a home has refused, so that their transactions started again.
    pub(crate) restarts: u64,
    pub(crate) waiting_writes: u64,
    /// Entries after which two holds had keys of one slot.
    pub(crate) shared_slots: u64,
    /// Undecided attempts that a finisher has aborted.
    pub(crate) finisher_aborts: u64,
    /// `Run` steps of finishers that reached a partition which had yet to run.
    pub(crate) deliveries: u64,
    /// Snapshots with holds that were sent to other replicas.
    pub(crate) snapshots: u64,
    /// Logged scripts that were undone because they needed more than their slot.
    pub(crate) crosses_slots: u64,
    /// Holds that were busy after their attempt had sent a `Try`.
    pub(crate) busy_holds: u64,
    /// `Try` steps that a leader has refused for want of their overlay, although their hold was granted.
    pub(crate) lost_overlays: u64,
    /// `Announce` steps, which only long transactions send.
    pub(crate) announcements: u64,
    /// Elements that have moved between slots.
    pub(crate) moves: u64,
    /// Keys that KEYS has found within a transaction or script.
    pub(crate) searches: u64,
}

/// Names a proxy's request: its connection, the connection's life, and its id.
pub(crate) type RequestId = (usize, u64, u64);

#[derive(Debug)]
struct Partition {
    machine: PartitionMachine,
    index: u64,
    holds: Vec<HoldView>,
    /// The growth that the present holds have announced, by attempt and number. A hold that found no room claims nothing.
    claims: OrderedMap<(AttemptId, u8), u64>,
    /// The indexes after which the partition had holds.
    held_at: OrderedSet<u64>,
    /// The index of the first entry about the key of a blocked client.
    first_await: Option<u64>,
    /// Every entry so far, with its index.
    entries: Vec<(u64, Vec<u8>)>,
    /// A snapshot of the state before those entries.
    first_state: Vec<u8>,
    /// The index of the entry that last changed the seal.
    seal_index: u64,
    /// The [place](Attempt::place) of the last batch of each home that has run.
    last_places: OrderedMap<PartitionId, u64>,
}

#[derive(Debug, Default)]
struct Attempt {
    is_tried: bool,
    is_committed: bool,
    /// Whether the home has answered "aborted" while a partition had yet to run.
    is_aborted: bool,
    /// How often each partition has run the writes. Once committed, it lists all partitions of the attempt.
    runs: OrderedMap<PartitionId, u32>,
    /// The index at which each partition has run the writes.
    run_at: OrderedMap<PartitionId, u64>,
    /// The partitions for which the decision has writes.
    writers: OrderedSet<PartitionId>,
    /// The partition that has logged the decision.
    home: Option<PartitionId>,
    /// The index at which the home has granted its hold.
    home_index: u64,
    /// For a committed batch with shared holds, a number that ascends with the commits.
    place: Option<u64>,
    /// For each hold, by partition and number, the lowest partition in which another hold of the attempt has waited
    /// meanwhile.
    waited: OrderedMap<(PartitionId, u8), PartitionId>,
}

/// A copy of every partition, and what has become of each attempt.
#[derive(Debug)]
pub(crate) struct Logs {
    partitions: Vec<Partition>,
    attempts: OrderedMap<AttemptId, Attempt>,
    /// The unanswered `Try` steps that need an overlay.
    tries: OrderedMap<RequestId, (PartitionId, AttemptId)>,
    pub(crate) counts: Counts,
    /// Set in a run with pipelines. A split hands it on to the children.
    pub(crate) pipelines: Option<Observer>,
    /// Whether an entry has found no room, or has evicted a key, since this was last cleared.
    pub(crate) has_run_out: bool,
    /// The number of splits from which these partitions have come.
    splits: u8,
    /// The partitions before the last of those splits.
    parents: Option<Box<Self>>,
    /// The attempt that has divided these partitions in turn.
    divided_by: Option<u64>,
}

impl Logs {
    pub(crate) fn new(count: PartitionCount, tags: &ImpliedTags, pipelines: Option<Observer>) -> Self {
        let slots = count.iter().map(|p| count.slots(p));
        let machines =
            slots.map(|(first, last)| PartitionMachine::new(first.0, last.0).with_implied_tags(tags));
        Self { pipelines, ..Self::of_machines(machines, 0) }
    }

    fn of_machines(machines: impl Iterator<Item = PartitionMachine>, index: u64) -> Self {
        let partitions = machines.map(|mut machine| Partition {
            first_state: splits::snapshot(&mut machine),
            machine,
            index,
            holds: Vec::new(),
            claims: OrderedMap::new(),
            held_at: OrderedSet::new(),
            first_await: None,
            entries: Vec::new(),
            seal_index: 0,
            last_places: OrderedMap::new(),
        });
        Self {
            partitions: partitions.collect(),
            splits: 0,
            parents: None,
            divided_by: None,
            attempts: OrderedMap::new(),
            tries: OrderedMap::new(),
            counts: Counts::default(),
            pipelines: None,
            has_run_out: false,
        }
    }

    /// The copy of a partition.
    pub(crate) fn machine(&self, p: PartitionId) -> &PartitionMachine {
        &self.partitions[usize::from(p.0)].machine
    }

    /// The index of a partition's last committed entry.
    pub(crate) fn index(&self, p: PartitionId) -> u64 {
        self.partitions[usize::from(p.0)].index
    }

    /// The bytes for which a partition's leader has admitted its present holds.
    pub(crate) fn claimed_bytes(&self, p: PartitionId) -> u64 {
        self.partitions.get(usize::from(p.0)).map_or(0, |partition| partition.claims.values().sum())
    }

    /// Whether a partition had holds after the entry at `index`.
    pub(crate) fn had_holds_at(&self, p: PartitionId, index: u64) -> bool {
        self.partitions[usize::from(p.0)].held_at.contains(&index)
    }

    /// Whether a partition, or any before its split, had marked a blocked client's key by `index`.
    pub(crate) fn had_marks_by(&self, p: PartitionId, index: u64) -> bool {
        let ancestors = std::iter::successors(self.parents.as_deref(), |logs| logs.parents.as_deref());
        self.partitions[usize::from(p.0)].first_await.is_some_and(|first| first <= index)
            || ancestors.flat_map(|logs| &logs.partitions).any(|parent| parent.first_await.is_some())
    }

    /// The state that a partition had at `index`. Applies its whole log again.
    pub(crate) fn state_at(&self, p: PartitionId, index: u64) -> PartitionMachine {
        let partition = &self.partitions[usize::from(p.0)];
        let mut machine = splits::restore(&partition.machine, &partition.first_state);
        let mut turns = Turns::new(usize::MAX);
        for (at, data) in partition.entries.iter().take_while(|(at, _)| *at <= index) {
            machine.apply_in_turns(&mut turns, *at, data, |_, _| {}).unwrap();
            while turns.is_stopped() {
                machine.apply_in_turns(&mut turns, *at, data, |_, _| {}).unwrap();
            }
        }
        machine
    }

    /// Checks that a backup's `indexes`, one for each partition, divide no attempt.
    pub(crate) fn check_cut(&self, indexes: &[u64]) -> laws::CheckResult {
        self.attempts.iter().try_for_each(|(id, attempt)| {
            let included = attempt.run_at.iter().filter(|(p, at)| **at <= indexes[usize::from(p.0)]);
            laws::undivided_transactions(included.count(), attempt.runs.len()).map_err(|violation| {
                laws::Violation { what: format!("{}: {id}", violation.what), ..violation }
            })
        })
    }

    /// Checks that the backup of a folder completes only committed attempts, and divides none without saying so.
    /// `snapshots` has the index of each snapshot in the folder. An attempt is exempt once its home has compacted it,
    /// or if another partition has while the home lacks even its hold: the folder may then have no trace of it.
    pub(crate) fn check_stored_cut(
        &self,
        cut: &StoredCut,
        snapshots: &OrderedMap<PartitionId, u64>,
    ) -> laws::CheckResult {
        self.attempts.iter().try_for_each(|(id, attempt)| {
            let has_run_by =
                |p: &PartitionId, index: &u64| attempt.run_at.get(p).is_some_and(|at| at <= index);
            let is_compacted =
                attempt.home.is_some_and(|p| snapshots.get(&p).is_none_or(|index| has_run_by(&p, index)));
            let lacks_hold = attempt
                .home
                .and_then(|p| cut.indexes.get(&p))
                .is_some_and(|index| *index < attempt.home_index);
            let is_without_trace = lacks_hold && snapshots.iter().any(|(p, index)| has_run_by(p, index));
            if is_compacted || is_without_trace || cut.divided.contains(id) || cut.unverified.contains(id) {
                return Ok(());
            }
            let writers = cut.indexes.iter().filter(|(p, _)| attempt.writers.contains(p));
            let ran = writers.clone().filter(|(p, index)| has_run_by(p, index)).count();
            let completed = cut.completed.iter().filter(|(of, _)| of == id).count();
            laws::undivided_transactions(ran + completed, writers.count()).map_err(|violation| {
                laws::Violation { what: format!("{}: {id}", violation.what), ..violation }
            })
        })
    }

    /// Applies the next committed entry of a partition. `data` is empty for an entry that only concerns Raft.
    pub(crate) fn apply(&mut self, p: PartitionId, index: u64, data: &[u8]) -> laws::CheckResult {
        let partition = &mut self.partitions[usize::from(p.0)];
        assert!(
            partition.index == 0 || partition.index + 1 == index,
            "entry {index} of {p:?} is out of order"
        );
        let ops: Vec<Op<'_>> = Entry::decode(data).iter().flat_map(Entry::ops).map(Result::unwrap).collect();
        partition.entries.push((index, data.to_vec()));
        let before = partition.holds.clone();
        let seal = partition.seal();
        if self.pipelines.is_some() {
            let mut log = Box::<EffectLog>::default();
            log.bytes_max = usize::MAX;
            partition.machine.store_mut().begin_effects(log);
        }
        let answers = partition.apply(index, data, &ops)?;
        if let Some((observer, log)) =
            self.pipelines.as_mut().zip(partition.machine.store_mut().end_effects())
        {
            observer.follow_entry(&partition.machine, &ops, Effects::new(&log.bytes));
        }
        let has_room = partition.has_room(&ops);
        partition.follow_claims(if has_room { &ops } else { &[] }, &before);
        self.has_run_out |= !has_room || ops.iter().any(|op| op.kind == OpKind::Evict);
        if seal != partition.seal() {
            partition.seal_index = index;
        }
        if let Some(attempt) = self.divided_by {
            laws::one_owner(attempt, partition.seal())?;
        }
        let mut granted: Vec<_> = before.iter().filter(|hold| hold.granted_ms.is_some()).collect();
        self.counts.shared_slots += u64::from(partition.has_shared_slot());
        self.counts.shared_keys += u64::from(laws::sharing_needs_one_home(&partition.holds)?);
        let mut ids: OrderedSet<_> = before.iter().chain(&partition.holds).map(|hold| hold.attempt).collect();
        for (op, answer) in ops.iter().zip(&answers).filter(|(op, _)| op.kind == OpKind::Command) {
            match (step_of(op.body), answer) {
                (None, None) => self.counts.waiting_writes += 1,
                (None, Some(answer)) => self.counts.crosses_slots += u64::from(has_crossed_slots(answer)),
                (Some(Command::RunShared), _) => {
                    let Ok(Step::RunShared { batches }) = Step::decode(op.body) else { unreachable!() };
                    for batch in batches {
                        let run = Step::Run { id: batch.id, writes: Writes::new(&[]) };
                        ids.extend(self.follow_step(p, &run, None, &mut granted)?);
                    }
                }
                // The answer to a `Run` of pieces comes once they have run.
                (Some(Command::Run), None) => {
                    ids.extend(self.follow_step(p, &Step::decode(op.body).unwrap(), None, &mut granted)?)
                }
                (Some(_), Some(answer)) => {
                    let step = Step::decode(op.body).unwrap();
                    if let Step::Renew { ids } = &step {
                        ids.iter().try_for_each(|id| laws::renewed_holds_live(self.machine(p), *id))?;
                    }
                    ids.extend(self.follow_step(p, &step, StepAnswer::decode(answer), &mut granted)?);
                }
                (Some(_), None) => {}
            }
        }
        ids.into_iter().try_for_each(|id| self.check_attempt(id))
    }

    /// Records what a step has done to its attempt, and returns that attempt. `granted` has the holds that were granted
    /// before the step.
    fn follow_step(
        &mut self,
        p: PartitionId,
        step: &Step<'_>,
        answer: Option<StepAnswer<'_>>,
        granted: &mut Vec<&HoldView>,
    ) -> Result<Option<AttemptId>, laws::Violation> {
        let (Step::Hold { id, .. }
        | Step::HoldKeys { id, .. }
        | Step::Share { id, .. }
        | Step::Order { id, .. }
        | Step::Commit { id, .. }
        | Step::Run { id, .. }
        | Step::Release { id, .. }
        | Step::Resolve { id }) = *step
        else {
            return Ok(None);
        };
        let attempt = self.attempts.entry(id).or_default();
        let mut end_holds = |last| -> Vec<_> {
            granted.extract_if(.., |hold| hold.attempt == id && hold.number <= last).collect()
        };
        let ran = match (step, answer) {
            (Step::Commit { decision, writes, index, .. }, Some(StepAnswer::Committed)) => {
                attempt.home = Some(p);
                attempt.home_index = *index;
                let with_writes =
                    decision.chain([(p, *writes)]).filter(|(_, writes)| !writes.as_bytes().is_empty());
                attempt.writers.extend(with_writes.map(|(writer, _)| writer));
                self.counts.commits += u64::from(!std::mem::replace(&mut attempt.is_committed, true));
                for partition in decision.map(|(other, _)| other).chain([p]) {
                    attempt.runs.entry(partition).or_default();
                }
                end_holds(ALL_HOLDS)
            }
            (Step::Order { decision, index, .. }, Some(StepAnswer::Committed)) => {
                if !std::mem::replace(&mut attempt.is_committed, true) {
                    self.counts.commits += 1;
                    self.counts.batches += 1;
                    (attempt.home, attempt.home_index, attempt.place) =
                        (Some(p), *index, Some(self.counts.batches));
                    for partition in decision.map(|(other, _)| other).chain([p]) {
                        attempt.runs.entry(partition).or_default();
                        let holds = &self.partitions[usize::from(partition.0)].holds;
                        let writes =
                            |hold: &HoldView| hold.written.as_ref().is_some_and(|names| !names.is_empty());
                        if partition == p || holds.iter().any(|hold| hold.attempt == id && writes(hold)) {
                            attempt.writers.insert(partition);
                        }
                    }
                }
                end_holds(ALL_HOLDS)
            }
            (Step::Share { number, .. }, answer) if !matches!(answer, Some(StepAnswer::Fenced(_))) => {
                end_holds(number - 1);
                Vec::new()
            }
            (Step::Run { .. }, _) => end_holds(ALL_HOLDS),
            (Step::Release { number, .. }, _) => {
                end_holds(*number);
                Vec::new()
            }
            (_, Some(StepAnswer::Busy(_))) => {
                self.counts.busy_holds += u64::from(attempt.is_tried);
                Vec::new()
            }
            (_, Some(StepAnswer::Aborted | StepAnswer::Fenced(_))) => {
                let is_open = !attempt.is_committed || attempt.runs.values().any(|runs| *runs == 0);
                let is_finishers = matches!(step, Step::Resolve { .. });
                self.counts.finisher_aborts += u64::from(is_finishers && is_open && !attempt.is_aborted);
                self.counts.restarts += u64::from(!is_finishers && is_open);
                attempt.is_aborted |= is_open;
                end_holds(ALL_HOLDS);
                Vec::new()
            }
            _ => Vec::new(),
        };
        if !ran.is_empty() {
            *attempt.runs.entry(p).or_default() += 1;
            let partition = &mut self.partitions[usize::from(p.0)];
            attempt.run_at.insert(p, partition.index);
            if let Some((home, place)) = attempt.home.zip(attempt.place) {
                laws::order_of_home(partition.last_places.insert(home, place), place)?;
            }
        }
        for hold in ran {
            laws::ascending_waits(p, attempt.waited.get(&(p, hold.number)).copied())?;
        }
        Ok(Some(id))
    }

    /// Checks an attempt's outcome in all its partitions, and notes where it waits.
    fn check_attempt(&mut self, id: AttemptId) -> laws::CheckResult {
        let partitions = (0..).map(PartitionId).zip(&self.partitions);
        let holds = partitions.flat_map(|(p, partition)| partition.holds.iter().map(move |hold| (p, hold)));
        let holds: Vec<_> = holds.filter(|(_, hold)| hold.attempt == id).collect();
        let attempt = self.attempts.entry(id).or_default();
        for waiting in holds.iter().filter(|(_, hold)| hold.granted_ms.is_none()) {
            for (p, hold) in holds.iter().filter(|other| *other != waiting) {
                let waited = attempt.waited.entry((*p, hold.number)).or_insert(waiting.0);
                *waited = waiting.0.min(*waited);
            }
        }
        attempt.runs.iter().try_for_each(|(p, runs)| {
            let is_held = holds.iter().any(|(other, hold)| other == p && hold.granted_ms.is_some());
            laws::one_outcome(attempt.is_committed, attempt.is_aborted, *runs, is_held).map_err(|violation| {
                laws::Violation { what: format!("{}: {id} in {p:?}", violation.what), ..violation }
            })
        })
    }

    /// Records a proxy's read if it is an `Announce` or a `Try`.
    pub(crate) fn follow_read(&mut self, name: RequestId, request: &Request<'_>) {
        self.counts.announcements += u64::from(step_of(request.command) == Some(Command::Announce));
        let Ok(Step::Try { id, options, .. }) = Step::decode(request.command) else { return };
        self.attempts.entry(id).or_default().is_tried = true;
        self.tries.extend((options.overlay != 0).then_some((name, (request.partition, id))));
    }

    /// Shows the observer of pipelines the parts of a proxy's read, each with the partition that it names.
    pub(crate) fn follow_parts<'a>(
        &mut self,
        name: RequestId,
        parts: impl Iterator<Item = (PartitionId, &'a [u8])>,
    ) {
        let Some(mut observer) = self.pipelines.take() else { return };
        let read = |(named, command)| {
            let partition = self.named(named);
            Observer::read(command, &partition.machine, partition.index)
        };
        observer.follow_reads(name, parts.map(read).collect());
        self.pipelines = Some(observer);
    }

    /// Counts a lost overlay if the reply to a proxy's request shows one.
    pub(crate) fn follow_reply(&mut self, name: RequestId, status: Status<'_>) {
        if let (Some((p, id)), Status::Done(answer)) = (self.tries.remove(&name), status)
            && StepAnswer::decode(answer) == Some(StepAnswer::Lost)
        {
            self.counts.lost_overlays += u64::from(self.has_hold(p, id));
        }
    }

    /// Counts the deliveries among the requests that one node has sent to another.
    pub(crate) fn count_deliveries(&mut self, mut bytes: &[u8]) {
        while let Ok(Some(f)) = frame::next(bytes, Channel::Requests) {
            bytes = &bytes[f.consumed..];
            if f.kind == FrameKind::Request
                && let Ok(request) = Request::decode(f.body)
                && let Some(id) = match Step::decode(request.command) {
                    Ok(Step::Run { id, .. }) => Some(id),
                    Ok(Step::RunShared { batches }) => batches.last().map(|batch| batch.id),
                    _ => None,
                }
            {
                self.counts.deliveries += u64::from(self.has_hold(request.partition, id));
            }
        }
    }

    /// Whether an attempt has a hold in the partition that a request names.
    fn has_hold(&self, named: PartitionId, id: AttemptId) -> bool {
        self.named(named).holds.iter().any(|hold| hold.attempt == id)
    }

    fn named(&self, named: PartitionId) -> &Partition {
        &self.after(splits_of(named.0)).partitions[usize::from(without_splits(named.0))]
    }

    /// Counts a snapshot that is sent, if it has holds.
    pub(crate) fn count_snapshot(&mut self, p: PartitionId, index: u64) {
        self.counts.snapshots += u64::from(self.partitions[usize::from(p.0)].held_at.contains(&index));
    }
}

impl Partition {
    fn seal(&self) -> Option<u64> {
        self.machine.seal().map(|seal| seal.number)
    }

    /// Applies an entry, and checks the slots that stay held and the scripts that cross slots. Returns the reply to each operation, or
    /// `None` if it waits.
    fn apply(
        &mut self,
        index: u64,
        data: &[u8],
        ops: &[Op<'_>],
    ) -> Result<Vec<Option<Vec<u8>>>, laws::Violation> {
        let unsharded = [16, 31].map(|database| unsharded_slot(database).unwrap().0);
        let mut resting = Vec::new();
        for hold in std::mem::take(&mut self.holds) {
            let Some(granted_ms) = hold.granted_ms.filter(|_| hold.written.is_none()) else { continue };
            // A hold does not cover the unsharded databases, but the digest of their slots does.
            let may_change = |slot| unsharded.contains(&slot) || self.may_expire(slot, granted_ms, ops);
            let slots: Vec<_> =
                laws::held_slots(&hold).into_iter().filter(|slot| !may_change(*slot)).collect();
            let digest = self.digest_of(&hold, &slots);
            resting.push((hold, digest, slots));
        }
        let before = has_only_scripts(ops)
            .then(|| (self.machine.store().digest(), laws::waiting_writes(&self.machine)));
        let (mut answers, mut turns) = (vec![None; ops.len()], Turns::new(usize::MAX));
        loop {
            let answer = |position: usize, status: Status<'_>| {
                answers[position] =
                    Some(if let Status::Done(reply) = status { reply.to_vec() } else { Vec::new() });
            };
            self.machine.apply_in_turns(&mut turns, index, data, answer).unwrap();
            if !turns.is_stopped() {
                break;
            }
        }
        (self.index, self.holds) = (index, self.machine.holds());
        self.held_at.extend((!self.holds.is_empty()).then_some(index));
        if ops.iter().any(|op| op.kind == OpKind::Await) {
            self.first_await.get_or_insert(index);
        }
        for (hold, before, slots) in resting.iter().filter(|(hold, ..)| self.holds.contains(hold)) {
            laws::held_slots_rest(hold, *before, self.digest_of(hold, slots))?;
        }
        let mut commands = ops.iter().zip(&answers).filter(|(op, _)| op.kind == OpKind::Command);
        // An entry's time alone can dismiss a member behind a stuck hold. The writes that waited only for that member then
        // run in the entry too.
        if let Some((before, waiting_writes)) = before
            && waiting_writes == laws::waiting_writes(&self.machine)
            && commands.all(|(_, answer)| answer.as_deref().is_some_and(has_crossed_slots))
        {
            laws::unchanged_elsewhere(before, self.machine.store().digest())?;
        }
        laws::run_as_tried(self.machine.differing_writes())?;
        Ok(answers)
    }

    /// Whether there was room for the holds of the last entry, which had `ops`.
    fn has_room(&self, ops: &[Op<'_>]) -> bool {
        let store = self.machine.store();
        // In a `Limit`, `seq` is the length of a full node's name, and `acked` is what the leader has reserved.
        let refuses = |op: &Op<'_>| {
            op.kind == OpKind::Limit && op.seq != 0 && (op.acked == 0 || store.limit().policy.evicts())
        };
        !store.is_full() && !ops.iter().any(refuses)
    }

    /// Updates the claims after an entry. `before` has the holds from before that entry.
    fn follow_claims(&mut self, admitted: &[Op<'_>], before: &[HoldView]) {
        let has = |holds: &[HoldView], name| holds.iter().any(|hold| (hold.attempt, hold.number) == name);
        for op in admitted.iter().filter(|op| op.kind == OpKind::Command) {
            if let Ok(
                Step::Hold { id, number, growth, .. }
                | Step::HoldKeys { id, number, growth, .. }
                | Step::Share { id, number, growth, .. },
            ) = Step::decode(op.body)
                && !has(before, (id, number))
            {
                self.claims.insert((id, number), growth);
            }
        }
        self.claims.retain(|name, _| has(&self.holds, *name));
    }

    fn has_shared_slot(&self) -> bool {
        let granted = self.holds.iter().filter(|hold| hold.granted_ms.is_some());
        let mut slots = OrderedSet::new();
        granted.flat_map(laws::held_slots).any(|slot| !slots.insert(slot))
    }

    fn digest_of(&self, hold: &HoldView, slots: &[u16]) -> u64 {
        slots.iter().map(|slot| laws::held_digest(&self.machine, hold, *slot)).fold(0, u64::wrapping_add)
    }

    /// Whether one of `ops` deletes a key or field of `slot` that had expired at `granted_ms`.
    fn may_expire(&self, slot: u16, granted_ms: u64, ops: &[Op<'_>]) -> bool {
        let keys = ops
            .iter()
            .filter(|op| op.kind == OpKind::Expire)
            .filter_map(|op| op.body.get(size_of::<u64>()..));
        keys.filter(|key| self.machine.store().implied_tags().slot_of(key).0 == slot)
            .any(|key| self.machine.store().due(granted_ms, 1 << 10).iter().any(|due| due.name().key == key))
    }
}

/// Whether `ops` have a script or an EXEC, and nothing else that could change a key. Only then does the state after their entry
/// show what the scripts have left.
fn has_only_scripts(ops: &[Op<'_>]) -> bool {
    let is_script = |op: &Op<'_>| {
        let command = op.body.first_chunk().and_then(|number| Command::from_u16(u16::from_le_bytes(*number)));
        op.kind == OpKind::Command
            && command.is_some_and(|command| command.is_script() || command == Command::Exec)
    };
    ops.iter().any(is_script) && ops.iter().all(|op| is_script(op) || op.kind == OpKind::Limit)
}

fn has_crossed_slots(reply: &[u8]) -> bool {
    StepAnswer::decode(reply) == Some(StepAnswer::Elsewhere)
}
