//! One attempt of a transaction: hold, try, commit, run.
//!
//! **Taking holds.** An attempt asks all its partitions at once, without waiting. If some are busy, it keeps the holds below
//! the lowest busy partition, releases those above, and waits there. Then it asks the rest at once again. After
//! [`BUSY_ROUNDS_MAX`] such rounds it goes on in ascending order, and waits at each.
//!
//! **Shared holds** are taken in the same way. Their other steps are in [`shared`].
//!
//! **Very large writes** are left in their partitions before the commit; see [`staged`].
//!
//! **Further holds.** An [interactive](super::interactive) transaction may meet more slots while it executes. It waits for
//! those only if they are in one partition above all others. Otherwise a busy slot makes it start again.
//!
//! # Invariants
//! - An attempt waits only in a partition above all in which it keeps a hold, so no two attempts wait for each other.
//! - Once `Commit` is sent, only the answer "aborted" allows a release, a new attempt or an error that says "not executed".

mod execution;
mod moment;
mod sequence_numbers;
mod shared;
mod staged;

pub(super) use sequence_numbers::{Publisher, Publishers};

use super::interactive::Execution;
use super::plan::Plan;
use super::{Environment, Output};
use moment::AttemptMoment;
use ringfort_ordered::OrderedMap;
use ringfort_resp::{ErrorClass, discard_cause, error_reply};
use ringfort_ring::{PartitionId, Slot};
use ringfort_wire::Sequence;
use ringfort_wire::distributed::{
    ALL_HOLDS, AttemptId, Decision, HoldName, Step, StepAnswer, TryOptions, UNSHARDED_SLOT, Writes,
};

/// Most bytes of the replies of one transaction.
pub(super) const REPLIES_BYTES_MAX: usize = 256 << 20;
/// Most bytes of the writes of one transaction.
pub(super) const ALL_WRITES_BYTES_MAX: usize = 256 << 20;
/// Bytes of replies or writes that an execution copies before its worker serves others.
pub(super) const COPY_SLICE_BYTES: usize = 8 << 20;

/// How often an attempt finds partitions busy before it takes its holds one by one. A few chance collisions must not cost a
/// wide transaction one round trip for each of its partitions.
pub(super) const BUSY_ROUNDS_MAX: u8 = 9;

/// Bytes of writes from which a commit may keep slow nodes silent for seconds.
const LARGE_COMMIT_BYTES: usize = 1 << 20;
/// How long the steps of such a commit are sent again after the first has timed out, in µs.
const LARGE_COMMIT_US: u64 = 30_000_000;

const REPLIES_TOO_LARGE: &str = "EXECABORT Transaction discarded because of: ERR the replies of the transaction are too large; \
    ask for less at once. Nothing was changed; the limit is 256 MiB of replies.";
const NO_MEMORY_FOR_REPLIES: &str = "EXECABORT Transaction discarded because of: ERR the replies of the transaction are too \
    large; ask for less at once. Nothing was changed; the limit is the memory of this server.";
const MALFORMED: &str =
    "EXECABORT Transaction discarded because of: ERR the partitions' replies do not fit together";

fn writes_too_large(bytes_max: usize) -> End {
    End::NotExecuted(error_reply(format!(
        "EXECABORT Transaction discarded because of: ERR the transaction writes too much; split it into several, give its \
         keys one hash tag, or use database 16. Nothing was changed; the limit is {} MiB of writes.",
        bytes_max >> 20
    )))
}

/// Whether a `Try` was refused because its replies do not fit one answer.
pub(super) fn exceeds_one_answer(error: &[u8]) -> bool {
    discard_cause(error).is_some_and(|cause| cause.starts_with(ringfort_wire::distributed::REPLIES_TOO_LARGE))
}

/// How an attempt ends.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum End {
    /// Every partition has run its writes.
    Committed { reply: Vec<u8>, decision_bytes: usize },
    /// The transaction has changed nothing, and this is its reply.
    NotExecuted(Vec<u8>),
    /// The attempt has changed nothing, and another one may succeed.
    Again,
    /// The attempt has changed nothing, because a node or this worker has no memory for it now. Holds that refusal.
    NoRoom(Vec<u8>),
    /// The attempt has changed nothing, and the next one must wait until this proxy has [memory](super::memory) for it.
    AwaitsMemory,
    /// The attempt may be committed, but this partition has not confirmed that.
    Unknown(PartitionId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Sends the pieces of a very large write.
    Staging,
    /// Takes the holds of the plan.
    Holding,
    /// Tries a batch.
    Trying,
    /// Takes further holds for an execution.
    HoldingFurther,
    /// Waits for any other request of an execution.
    Executing,
    /// Reads the next [sequence numbers] of its slots.
    Sequencing,
    /// Sends tried writes that are too large for a `Commit`.
    StagingWrites,
    Committing,
    Running,
    /// Asks whether the home still has the decision. A home that has restarted empty tells finishers "aborted", and a late
    /// `Run` then finds no hold, and succeeds without writing.
    Confirming,
}

/// What an attempt knows of one partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    /// The attempt has no hold there.
    #[default]
    Free,
    /// The answer to the step of the present phase is awaited.
    Asked,
    /// The last `Hold` found a queue, and has left nothing there.
    Busy,
    Held,
    /// The partition has refused `Commit` or `Run` for now.
    Refused,
}

#[derive(Debug)]
struct PartProgress {
    partition: PartitionId,
    state: State,
    /// The number of the last `Hold`.
    number: u8,
    /// The array that the `Try` of a batch has answered, the whole answer to the last `Try` of an execution, or the
    /// partition's next sequence numbers.
    replies: Vec<u8>,
    /// The encoded writes for the `Run`.
    writes: Vec<u8>,
    /// The slot for which the last `Hold` that could not wait was busy.
    busy_slot: Option<Slot>,
    /// The number of pieces that were sent there.
    pieces: u32,
    /// The bytes of `writes` that those pieces have carried.
    staged_bytes: usize,
    /// Whether the replies of a shared hold or of pieces are still to come.
    lacks_replies: bool,
    /// Whether they have come, and the partition still has them.
    keeps_replies: bool,
}

impl PartProgress {
    fn new(partition: PartitionId) -> Self {
        Self {
            partition,
            state: State::Free,
            number: 0,
            replies: Vec::new(),
            writes: Vec::new(),
            busy_slot: None,
            pieces: 0,
            staged_bytes: 0,
            lacks_replies: false,
            keeps_replies: false,
        }
    }
}

#[derive(Debug)]
pub(super) struct Attempt {
    id: AttemptId,
    seed: u64,
    /// The home's fence when the attempt began. A later one could let a hold in after the attempt was aborted.
    known_fence: u64,
    started_us: u64,
    /// When the attempt started, or a step of it was last answered.
    answered_us: u64,
    /// When the attempt last sent steps, after all earlier ones were answered.
    round_us: u64,
    phase: Phase,
    is_shared: bool,
    /// The elements of a very large write that were sent; 0 for any other transaction.
    staged_elements: usize,
    /// What the home has answered to `Order`.
    orders: Vec<u8>,
    /// Whether the reply of a batch with shared holds has been taken.
    has_replied: bool,
    /// One for each part of the plan, and then one for each partition that only a further hold is in. The first is the
    /// *home*, whose hold an attempt never releases to wait elsewhere.
    parts: Vec<PartProgress>,
    /// The number of parts that the plan had at the start.
    planned: usize,
    /// The indexes of the other parts.
    further: OrderedMap<PartitionId, usize>,
    execution: Option<Execution>,
    /// When the execution began.
    executing_since_us: Option<u64>,
    /// When a step of a large commit first got no answer.
    timed_out_us: Option<u64>,
    /// How often the execution has sent `Try` steps.
    try_rounds: u32,
    /// The slots of the last further hold, if it may wait.
    further_slots: Vec<Slot>,
    /// The indexes of the parts that the execution's last request has gone to.
    requested: Vec<usize>,
    /// Whether the present further holds may not wait.
    is_out_of_order: bool,
    /// The number of parts that are [`State::Asked`] or [`State::Refused`].
    unanswered: usize,
    /// How often the attempt has found partitions busy.
    busy_rounds: u8,
    /// Whether a `Try` has added more than its hold has announced.
    needs_room: bool,
    /// The log index at which the home has granted its hold.
    home_index: u64,
    moment: AttemptMoment,
    /// The members that wait for sequence numbers, each with its sequences.
    publishers: Vec<(usize, Vec<Sequence>)>,
    replies_bytes: usize,
    /// Most bytes of the answers to one request of an execution.
    replies_bytes_max: usize,
    writes_bytes: usize,
    /// The transaction's reply, once it is known.
    reply: Vec<u8>,
}

impl Attempt {
    /// Starts an attempt, and asks for its first holds. An attempt that asks for none must be [resumed](Self::resume).
    pub(super) fn start(
        id: AttemptId,
        seed: u64,
        known_fence: u64,
        now_us: u64,
        plan: &Plan,
        out: &mut Output,
    ) -> Self {
        let mut attempt = Self {
            id,
            seed,
            known_fence,
            started_us: now_us,
            answered_us: now_us,
            round_us: now_us,
            phase: if plan.is_staged() { Phase::Staging } else { Phase::Holding },
            staged_elements: 0,
            is_shared: plan.is_shared,
            orders: Vec::new(),
            has_replied: false,
            parts: plan.partitions().map(PartProgress::new).collect(),
            planned: plan.parts.len(),
            further: OrderedMap::new(),
            execution: None,
            executing_since_us: None,
            timed_out_us: None,
            try_rounds: 0,
            further_slots: Vec::new(),
            requested: Vec::new(),
            is_out_of_order: false,
            unanswered: 0,
            busy_rounds: 0,
            needs_room: false,
            home_index: 0,
            moment: AttemptMoment::default(),
            publishers: Vec::new(),
            replies_bytes: 0,
            replies_bytes_max: plan
                .pieces()
                .map_or(REPLIES_BYTES_MAX, |_| ringfort_session::COMMAND_BYTES_MAX),
            writes_bytes: 0,
            reply: Vec::new(),
        };
        if attempt.phase == Phase::Holding {
            attempt.take_holds(plan, out);
        }
        attempt
    }

    pub(super) fn id(&self) -> AttemptId {
        self.id
    }

    pub(super) fn started_us(&self) -> u64 {
        self.started_us
    }

    /// The memory of the attempt's replies and writes, in bytes. A running execution counts its own.
    pub(super) fn held_bytes(&self) -> usize {
        self.replies_bytes.max(self.reply.len()) + self.writes_bytes
    }

    /// The partition that logs the decision; `None` if the attempt holds nothing.
    pub(super) fn home(&self) -> Option<PartitionId> {
        self.partitions().next()
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.parts.iter().map(|part| part.partition)
    }

    fn position(&self, partition: PartitionId) -> Option<usize> {
        let planned = self.parts[..self.planned].binary_search_by_key(&partition, |part| part.partition);
        planned.ok().or_else(|| self.further.get(&partition).copied())
    }

    pub(super) fn is_taking_holds(&self) -> bool {
        matches!(self.phase, Phase::Holding | Phase::HoldingFurther)
    }

    /// When the attempt started, or a step of it was last answered.
    pub(super) fn answered_us(&self) -> u64 {
        self.answered_us
    }

    /// The time since the execution began; 0 for a batch.
    pub(super) fn executed_us(&self, now_us: u64) -> u64 {
        self.executing_since_us.map_or(0, |since_us| now_us.saturating_sub(since_us))
    }

    /// The slots of the planned holds that are unanswered.
    pub(super) fn awaited_slots(&self, plan: &Plan) -> impl Iterator<Item = Slot> {
        let parts = self.parts.iter().zip(&plan.parts).take_while(|_| self.phase == Phase::Holding);
        parts.filter(|(part, _)| part.state == State::Asked).flat_map(|(_, part)| part.slots.iter().copied())
    }

    /// Whether an unanswered step may be waiting for `slot`, which lies in `partition`.
    pub(super) fn may_await(&self, slot: Slot, partition: PartitionId) -> bool {
        let part = self.position(partition).map(|i| &self.parts[i]).filter(|part| part.state == State::Asked);
        part.is_some_and(|part| {
            self.phase != Phase::Holding || part.busy_slot.is_none_or(|busy| busy == slot)
        })
    }

    /// Whether a step is unanswered.
    pub(super) fn is_waiting(&self) -> bool {
        self.unanswered != 0
    }

    /// The age of the present round of steps, and whether it has several and no answer yet.
    pub(super) fn round(&self, now_us: u64) -> (u64, bool) {
        (now_us.saturating_sub(self.round_us), self.unanswered > 1 && self.answered_us == self.round_us)
    }

    /// How long the latest answer of the present round has taken; 0 before the first.
    pub(super) fn answer_us(&self) -> u64 {
        self.answered_us.saturating_sub(self.round_us)
    }

    /// The slots for which the execution waits.
    pub(super) fn awaited_further_slots(&self) -> impl Iterator<Item = Slot> {
        self.further_slots.iter().copied().take_while(|_| self.phase == Phase::HoldingFurther)
    }

    /// Since when the attempt has kept a hold above one that is unanswered; `None` if it keeps none.
    pub(super) fn holds_out_of_order_since_us(&self) -> Option<u64> {
        let mut above = self.parts.iter().skip_while(|part| part.state != State::Asked);
        let is_out_of_order = match self.phase {
            Phase::Holding => above.any(|part| part.state == State::Held),
            Phase::HoldingFurther => self.is_out_of_order,
            _ => false,
        };
        is_out_of_order.then_some(self.answered_us)
    }

    /// Whether the attempt keeps a hold, while one that it has asked of `partition` is unanswered.
    pub(super) fn keeps_holds_while_asking(&self, partition: PartitionId) -> bool {
        self.is_taking_holds()
            && self.position(partition).is_some_and(|i| self.parts[i].state == State::Asked)
            && (self.phase == Phase::HoldingFurther
                || self.parts.iter().any(|part| part.state == State::Held))
    }

    /// The number of the present round of `Try` steps, which other attempts of the transaction mostly give it too.
    pub(super) fn try_round(&self) -> Option<u32> {
        matches!(self.phase, Phase::Trying | Phase::Executing).then_some(self.try_rounds)
    }

    pub(super) fn has_sent_commit(&self) -> bool {
        self.phase == Phase::Committing || self.is_committed()
    }

    pub(super) fn is_committed(&self) -> bool {
        matches!(self.phase, Phase::Running | Phase::Confirming)
    }

    /// The reply of an attempt that has sent its `Commit`.
    pub(super) fn into_reply(mut self, plan: &Plan) -> Vec<u8> {
        if self.is_shared || self.is_staged() { self.joined_replies(plan) } else { self.reply }
    }

    fn is_staged(&self) -> bool {
        self.staged_elements != 0
    }

    fn has_pieces(&self) -> bool {
        self.parts.iter().any(|part| part.pieces != 0)
    }

    pub(super) fn has_sent_large_commit(&self) -> bool {
        self.has_sent_commit() && (self.writes_bytes >= LARGE_COMMIT_BYTES || self.has_pieces())
    }

    /// Whether a `Commit` or `Run` must be [sent again](Self::send_refused).
    pub(super) fn is_refused(&self) -> bool {
        self.parts.iter().any(|part| part.state == State::Refused)
    }

    /// The partitions in which the attempt may have a hold, granted or waiting, or pieces.
    pub(super) fn partitions_with_holds(&self) -> impl Iterator<Item = PartitionId> {
        self.parts
            .iter()
            .filter(|part| part.pieces != 0 || !matches!(part.state, State::Free | State::Busy))
            .map(|part| part.partition)
    }

    /// Releases all holds of an attempt that is certainly not committed.
    pub(super) fn release(&self, out: &mut Output) {
        for partition in self.partitions_with_holds() {
            out.send(0, partition, &Step::Release { id: self.id, number: ALL_HOLDS });
        }
    }

    /// Handles a partition's answer to a step; `None` if there was none in time. Returns the end of the attempt, if this
    /// is it.
    pub(super) fn answer(
        &mut self,
        partition: PartitionId,
        bytes: Option<&[u8]>,
        environment: &Environment,
        plan: &mut Plan,
        out: &mut Output,
    ) -> Option<End> {
        let (i, answer) = (self.position(partition)?, bytes.and_then(StepAnswer::decode));
        debug_assert_eq!(self.parts[i].state, State::Asked, "a step is answered once");
        self.answered_us = environment.now_us;
        self.moment.observe(bytes.unwrap_or_default());
        if bytes.is_none()
            && self.has_sent_large_commit()
            && environment.now_us < *self.timed_out_us.get_or_insert(environment.now_us) + LARGE_COMMIT_US
        {
            self.send_step(i, plan, out);
            return None;
        }
        let answered = match self.phase {
            Phase::Staging if answer == Some(StepAnswer::Done) => Ok(State::Free),
            Phase::Holding if self.is_shared => self.share_answered(i, bytes, plan),
            Phase::StagingWrites if answer == Some(StepAnswer::Done) => Ok(State::Held),
            Phase::Staging | Phase::StagingWrites | Phase::Holding => self.hold_answered(i, answer),
            // A busy part stays `Asked`, so that an earlier hold in its partition is released.
            Phase::HoldingFurther if matches!(answer, Some(StepAnswer::Busy(_))) => Err(End::Again),
            Phase::HoldingFurther => self.hold_answered(i, answer),
            Phase::Trying if self.is_staged() => self.piece_tried(i, answer),
            Phase::Trying => self.try_answered(i, answer, plan),
            Phase::Executing => self.keep_answer(i, bytes),
            Phase::Sequencing => self.sequence_numbers_answered(i, bytes),
            Phase::Committing | Phase::Running | Phase::Confirming => match answer {
                Some(StepAnswer::Done) if self.phase == Phase::Running => Ok(State::Free),
                Some(StepAnswer::Tried { reply, .. })
                    if self.phase == Phase::Running && (self.is_shared || self.has_pieces()) =>
                {
                    self.keep_replies(i, reply);
                    Ok(State::Free)
                }
                Some(StepAnswer::Committed) => {
                    self.orders = bytes.unwrap_or_default()[1..].to_vec();
                    Ok(State::Free)
                }
                Some(StepAnswer::Aborted) if self.phase == Phase::Committing => {
                    // Joining large replies may have kept this worker silent. An execution joins them in slices.
                    if self.reply.len() > COPY_SLICE_BYTES && plan.interactive_command().is_none() {
                        plan.make_interactive();
                    }
                    Err(End::Again)
                }
                // A refusal is about this copy only. An earlier one may have been executed.
                Some(StepAnswer::Error(_)) => {
                    self.parts[i].state = State::Refused;
                    return None;
                }
                _ => Err(End::Unknown(partition)),
            },
        };
        let is_collecting = matches!(self.phase, Phase::Trying | Phase::Executing);
        match answered {
            Ok(_) if is_collecting && self.replies_bytes > environment.shared.spare_bytes() => {
                return Some(End::NotExecuted(error_reply(NO_MEMORY_FOR_REPLIES)));
            }
            Ok(state) => self.parts[i].state = state,
            Err(end) => return Some(end),
        }
        self.unanswered -= 1;
        if self.unanswered != 0 {
            return None;
        }
        self.round_us = environment.now_us;
        self.advance(environment, plan, out)
    }

    fn hold_answered(&mut self, i: usize, answer: Option<StepAnswer<'_>>) -> Result<State, End> {
        match answer {
            Some(StepAnswer::Granted(index)) => {
                if i == 0 && self.phase == Phase::Holding {
                    self.home_index = index;
                }
                Ok(State::Held)
            }
            Some(StepAnswer::Busy(slot)) => {
                self.parts[i].busy_slot = Some(slot);
                Ok(State::Busy)
            }
            // Nothing could be evicted for the hold.
            Some(StepAnswer::Error(error))
                if matches!(
                    discard_cause(error).map(ErrorClass::of_text),
                    Some(ErrorClass::OutOfMemory { .. })
                ) =>
            {
                Err(End::NoRoom(error.to_vec()))
            }
            // Whatever became of the hold, the transaction has not been executed.
            Some(StepAnswer::Error(error)) if ErrorClass::of(error) != Some(ErrorClass::OutcomeUnknown) => {
                Err(End::NotExecuted(error.to_vec()))
            }
            _ => Err(End::Again),
        }
    }

    fn try_answered(
        &mut self,
        i: usize,
        answer: Option<StepAnswer<'_>>,
        plan: &mut Plan,
    ) -> Result<State, End> {
        let refuse = |text| End::NotExecuted(error_reply(text));
        match answer {
            Some(StepAnswer::Tried { reply, writes, .. }) => {
                let writes = plan.parts[i].writes(writes).ok_or_else(|| refuse(MALFORMED))?;
                (self.replies_bytes, self.writes_bytes) =
                    (self.replies_bytes + reply.len(), self.writes_bytes + writes.len());
                if self.replies_bytes > REPLIES_BYTES_MAX {
                    return Err(refuse(REPLIES_TOO_LARGE));
                }
                if self.writes_bytes > ALL_WRITES_BYTES_MAX {
                    return Err(writes_too_large(ALL_WRITES_BYTES_MAX));
                }
                (self.parts[i].replies, self.parts[i].writes) = (reply.to_vec(), writes);
                Ok(State::Held)
            }
            Some(StepAnswer::WatchedKeyChanged) => Err(End::NotExecuted(plan.nil())),
            // An execution can divide a partition's commands among several `Try` steps.
            Some(StepAnswer::Error(error)) if exceeds_one_answer(error) && plan.make_interactive() => {
                Err(End::Again)
            }
            Some(StepAnswer::Error(error)) => Err(End::NotExecuted(error.to_vec())),
            Some(StepAnswer::Elsewhere) if !plan.make_interactive() => Err(refuse(MALFORMED)),
            // Wait for the other partitions, or each that needs room would cost an attempt of its own.
            Some(StepAnswer::NeedsRoom(bytes)) => {
                plan.parts[i].needs_room(bytes);
                self.needs_room = true;
                Ok(State::Held)
            }
            _ => Err(End::Again),
        }
    }

    /// Goes on once every step that was sent is answered.
    fn advance(&mut self, environment: &Environment, plan: &mut Plan, out: &mut Output) -> Option<End> {
        match self.phase {
            Phase::Staging => return self.stage(environment, plan, out),
            Phase::Holding if self.parts.iter().any(|part| part.state != State::Held) => {
                self.take_holds(plan, out)
            }
            Phase::Holding if self.is_shared => self.order(plan, out),
            Phase::Committing | Phase::Running if self.is_shared => return self.advance_shared(plan, out),
            Phase::Holding if plan.interactive_command().is_none() => {
                self.begin_phase(Phase::Trying, 0..self.parts.len(), plan, out)
            }
            Phase::HoldingFurther if self.moment.has_passed_an_expiry() => {
                moment::count_expired_attempt(plan);
                return Some(End::Again);
            }
            Phase::Holding | Phase::HoldingFurther | Phase::Executing => {
                let answers = self.take_answers();
                return self.resume(answers, environment, plan, out);
            }
            Phase::Trying if self.is_staged() => self.begin_phase(Phase::Committing, 0..1, plan, out),
            Phase::StagingWrites => self.stage_writes(environment, plan, out),
            Phase::Committing if self.has_pieces() => {
                self.begin_phase(Phase::Running, 0..self.parts.len(), plan, out)
            }
            Phase::Trying if self.needs_room => return Some(End::Again),
            Phase::Trying => {
                let Some(reply) = plan.join(self.parts.iter().map(|part| &part.replies[..])) else {
                    return Some(End::NotExecuted(error_reply(MALFORMED)));
                };
                if let Some(error) = plan.refusal_of_import(&reply) {
                    return Some(End::NotExecuted(error));
                }
                self.reply = reply;
                self.parts.iter_mut().for_each(|part| part.replies = Vec::new());
                // Commit even without writes: only that shows that no finisher has taken a hold away meanwhile.
                return self.number_and_commit(plan.strategy.publishers.clone(), environment, plan, out);
            }
            Phase::Sequencing => {
                self.use_sequence_numbers(plan);
                return self.commit_writes(environment, plan, out);
            }
            // The home has run its own writes with the decision.
            Phase::Committing if self.parts.len() > 1 => {
                self.begin_phase(Phase::Running, 1..self.parts.len(), plan, out)
            }
            Phase::Running if environment.may_lose_home() => {
                self.begin_phase(Phase::Confirming, 0..1, plan, out)
            }
            Phase::Running | Phase::Confirming if self.is_staged() => {
                return Some(self.end_with_kept_replies(plan));
            }
            Phase::Committing | Phase::Running | Phase::Confirming => {
                let decision_bytes = self.writes_bytes - self.parts[0].writes.len();
                return Some(End::Committed { reply: core::mem::take(&mut self.reply), decision_bytes });
            }
        }
        None
    }

    /// Asks for the next holds. The parts below the first one that is not held are all held.
    fn take_holds(&mut self, plan: &Plan, out: &mut Output) {
        let Some(first) = self.parts.iter().position(|part| part.state != State::Held) else { return };
        if self.parts[first].state == State::Busy {
            self.busy_rounds += 1;
            for (part, partition) in self.parts.iter_mut().zip(plan.partitions()).skip(first) {
                if core::mem::take(&mut part.state) == State::Held {
                    out.send(0, partition, &Step::Release { id: self.id, number: part.number });
                }
            }
            self.hold(first, true, plan, out);
        } else if self.busy_rounds >= BUSY_ROUNDS_MAX || plan.holds_in_turn || first + 1 == self.parts.len() {
            self.hold(first, true, plan, out);
        } else {
            (first..self.parts.len()).for_each(|i| self.hold(i, false, plan, out));
        }
    }

    fn hold(&mut self, i: usize, may_wait: bool, plan: &Plan, out: &mut Output) {
        if self.is_shared {
            return self.share(i, may_wait, plan, out);
        }
        let part = &plan.parts[i];
        let with_unsharded = plan.has_all_databases.then(|| [&part.slots[..], &[UNSHARDED_SLOT]].concat());
        let slots = with_unsharded.as_ref().unwrap_or(&part.slots);
        // Two attempts with different keys of one slot would read the same sequence number.
        let publishes = plan.exec_publishes().is_some() || !plan.strategy.publishers.is_empty();
        let names = if publishes { &[] } else { &part.names[..] };
        self.send_hold(i, may_wait, part.growth.max(plan.growth_min), slots, names, out);
    }

    /// Asks for `names`, or for the whole `slots` if there are none.
    fn send_hold(
        &mut self,
        i: usize,
        may_wait: bool,
        growth: u64,
        slots: &[Slot],
        names: &[HoldName],
        out: &mut Output,
    ) {
        let (id, (number, home, known_fence)) = (self.id, self.begin_hold(i));
        let names: Vec<_> = names.iter().map(|name| name.to_bytes()).collect();
        let step = match &names[..] {
            [] => Step::Hold { id, number, home, may_wait, known_fence, growth, slots: slots.to_vec() },
            names => Step::HoldKeys { id, number, home, may_wait, known_fence, growth, names },
        };
        out.send(self.id.number(), self.parts[i].partition, &step);
    }

    /// Counts the next hold of a part as unanswered. Returns its number, the home, and the fence that it must name.
    fn begin_hold(&mut self, i: usize) -> (u8, PartitionId, u64) {
        self.unanswered += 1;
        self.parts[i].state = State::Asked;
        self.parts[i].number += 1;
        (self.parts[i].number, self.parts[0].partition, if i == 0 { self.known_fence } else { u64::MAX })
    }

    fn begin_phase(&mut self, phase: Phase, parts: core::ops::Range<usize>, plan: &Plan, out: &mut Output) {
        (self.phase, self.unanswered) = (phase, parts.len());
        parts.for_each(|i| self.send_step(i, plan, out));
    }

    /// Sends the `Try`, `Commit` or `Run` of the present phase to one part.
    fn send_step(&mut self, i: usize, plan: &Plan, out: &mut Output) {
        self.parts[i].state = State::Asked;
        if self.is_shared {
            return self.send_shared_step(i, out);
        }
        let (id, part, writes) = (self.id, &self.parts[i], Writes::new(&self.parts[i].writes));
        let mut send = |step: Step<'_>| out.send(id.number(), part.partition, &step);
        match self.phase {
            Phase::Staging
            | Phase::Holding
            | Phase::HoldingFurther
            | Phase::Trying
            | Phase::Executing
            | Phase::Sequencing
            | Phase::StagingWrites => {
                let (seed, exec) = (self.seed.wrapping_add(i as u64), &plan.exec_of(&plan.parts[i]));
                send(Step::Try {
                    id,
                    seed,
                    options: self.moment.sequence_number(TryOptions::default()),
                    exec,
                });
            }
            Phase::Committing => {
                let mut decision =
                    Vec::with_capacity(self.parts[1..].iter().map(|other| other.writes.len() + 8).sum());
                for other in &self.parts[1..] {
                    Decision::put(&mut decision, other.partition, Writes::new(&other.writes));
                }
                send(Step::Commit { id, index: self.home_index, writes, decision: Decision::new(&decision) });
            }
            Phase::Running => send(Step::Run { id, writes }),
            // The home has no hold any more, so this copy only returns the outcome.
            Phase::Confirming => {
                let (writes, decision) = (Writes::new(&[]), Decision::new(&[]));
                send(Step::Commit { id, index: self.home_index, writes, decision });
            }
        }
    }

    /// Sends the refused steps again, or ends the attempt if it `is_late`.
    pub(super) fn send_refused(&mut self, is_late: bool, plan: &Plan, out: &mut Output) -> Option<End> {
        while let Some(i) = self.parts.iter().position(|part| part.state == State::Refused) {
            if is_late {
                return Some(End::Unknown(self.parts[i].partition));
            }
            self.send_step(i, plan, out);
        }
        None
    }
}
