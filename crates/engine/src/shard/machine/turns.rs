//! Applying an entry over several turns of the worker: the budget of a turn, where an entry has paused, and how it resumes.
//!
//! Where applying pauses affects only when the rest is applied, never its result, so replicas may pause at different places.

use super::deferred::DeferredRuns;
use super::distributed::{OpId, WaitingWrite};
use super::prefetch::PrefetchedKeys;
use super::sessions::KeptReply;
use super::{PartitionMachine, may_run_script};
use crate::shard::backpressure::may_return_data;
use crate::shard::skip;
use ringfort_store::{KeyLocation, Store, Task};
use ringfort_wire::distributed::AttemptId;
use ringfort_wire::entry::{Entry, OpKind};
use ringfort_wire::frame::WireError;
use ringfort_wire::request::Status;
use std::cell::RefCell;

/// Work budget of ordinary commands per turn, in slices of a long command. The rest of the entry waits for the next
/// turn.
pub(super) const SLICES_PER_TURN: usize = 64;

/// Progress and budget of applying entries across turns. Not part of the replicated state.
#[derive(Debug)]
pub struct Turns {
    /// Steps per slice.
    pub(super) steps: usize,
    /// Steps spent in this turn so far.
    pub(in crate::shard) spent: usize,
    pub(super) stopped: Option<Stopped>,
    pub(super) prefetched: RefCell<PrefetchedKeys>,
    /// Whether the worker has memory for another run of a script.
    pub(in crate::shard) may_start_script: bool,
    /// Whether applying last paused because there was no memory for a script.
    pub(in crate::shard) waits_to_start_script: bool,
    /// Positions in the current entry, ascending, of the operations whose link has no room for a large reply.
    pub(in crate::shard) congested: Vec<usize>,
    /// Position of the operation at which applying has paused for that reason.
    pub(in crate::shard) waits_for_link: Option<usize>,
    /// The write that has waited for a slot, if applying has paused because its link has no room for a large reply.
    pub(in crate::shard) waits_to_answer: Option<OpId>,
    pub(in crate::shard) deferred: DeferredRuns,
    /// The task that writes the long effects of the last operation.
    pub(super) deferred_effects: Option<Task>,
}

/// The point at which a partly applied entry resumes.
#[derive(Debug)]
pub(super) struct Stopped {
    /// Position of the first operation that has not started.
    pub(super) position: usize,
    /// The seed from which that operation's seed is derived.
    pub(super) seed: u64,
    /// The command that is unfinished, if one is.
    pub(super) running: Option<(Task, Runner)>,
}

/// The write that an unfinished task executes.
#[derive(Debug)]
pub(super) enum Runner {
    /// The previous operation of the entry.
    Op { session: u64, seq: u64 },
    /// A write for which the previous operation has freed the way.
    Waiting(Box<WaitingWrite>),
    /// A batch that the previous operation has named, with the place of its hold.
    Batch(AttemptId, OpId),
}

/// Receives the outcomes of an entry's operations.
pub(in crate::shard) trait Answers {
    /// The operation at `position` has this outcome.
    fn answer(&mut self, position: usize, status: Status<'_>);
    /// The operation at `position` is about to be answered, and `store` has noted costs.
    fn report_costs(&mut self, _position: usize, _store: &Store) {}
    /// The operation at `position` waits for a slot as the member `id`, or is a copy of that member.
    fn postpone(&mut self, _position: usize, _id: OpId) {}
    /// The member `id`, which may come from an earlier entry, has this reply.
    fn answer_late(&mut self, _id: OpId, _reply: &[u8]) {}
    /// Whether the recipient of the reply to member `id` can take a large one.
    fn has_room(&self, _id: OpId) -> bool {
        true
    }
}

impl<F: FnMut(usize, Status<'_>)> Answers for F {
    fn answer(&mut self, position: usize, status: Status<'_>) {
        self(position, status);
    }
}

impl Turns {
    /// Whether the operation at `position` lacks memory for a script or room for its reply. Records which of the two.
    #[cold]
    pub(super) fn must_wait(&mut self, position: usize, kind: OpKind, body: &[u8]) -> bool {
        let is_congested = self.congested.binary_search(&position).is_ok();
        let lacks_room = is_congested && kind == OpKind::Command && may_return_data(body);
        self.waits_to_start_script = !self.may_start_script && may_run_script(body);
        self.waits_for_link = lacks_room.then_some(position);
        self.waits_to_start_script || lacks_room
    }

    /// Position in its entry of the operation that has started and needs further slices.
    pub(in crate::shard) fn running_position(&self) -> Option<usize> {
        let Stopped { position, running: Some((_, Runner::Op { .. })), .. } = self.stopped.as_ref()? else {
            return None;
        };
        Some(position - 1)
    }

    /// Whether the turn's budget is spent.
    #[inline]
    pub(super) fn is_spent(&self) -> bool {
        self.steps < self.spent / SLICES_PER_TURN
    }

    /// The whole slices that this turn has spent, up to its budget.
    pub(in crate::shard) fn spent_slices(&self) -> usize {
        (self.spent / self.steps.max(1)).min(SLICES_PER_TURN)
    }

    /// Creates the state for slices of `steps` steps; see [`Store::apply_begin`].
    pub fn new(steps: usize) -> Self {
        Self {
            steps,
            spent: 0,
            stopped: None,
            prefetched: RefCell::default(),
            may_start_script: true,
            waits_to_start_script: false,
            congested: Vec::new(),
            waits_for_link: None,
            waits_to_answer: None,
            deferred: DeferredRuns::default(),
            deferred_effects: None,
        }
    }

    /// Starts a new turn with a fresh budget.
    pub fn begin(&mut self) {
        self.spent = 0;
    }

    /// Visits the key locations of roughly `max` operations of the next committed `entries`, each given with its index, and
    /// prefetches the first step of each lookup. The locations are kept for when those entries are applied.
    pub(crate) fn look_ahead<'a, 'e>(
        &self,
        store: &'a Store,
        entries: impl Iterator<Item = (u64, &'e [u8])>,
        mut max: usize,
        visit: &mut impl FnMut(&'a Store, KeyLocation),
    ) {
        let mut prefetched = self.prefetched.borrow_mut();
        prefetched.clear();
        for (index, entry) in entries.take(max) {
            let (1.., Ok(entry)) = (max, Entry::decode(entry)) else { continue };
            prefetched.add(store, (index, 0), entry.ops().map_while(Result::ok), |location| {
                max = max.saturating_sub(1);
                visit(store, location);
            });
        }
    }

    /// Whether an entry is partly applied.
    pub fn is_stopped(&self) -> bool {
        self.stopped.is_some()
    }
}

impl PartitionMachine {
    /// Runs one slice of the command at which `entry` has paused, and answers it if that was the last. Returns whether the
    /// entry may go on.
    #[inline(never)]
    pub(super) fn resume_running(
        &mut self,
        turns: &mut Turns,
        entry: &[u8],
        answers: &mut dyn Answers,
    ) -> Result<bool, WireError> {
        turns.waits_to_answer = None;
        // If recording has stopped meanwhile, this task must not write into a later entry.
        turns.deferred_effects.take_if(|_| self.recorder.is_none());
        let Some(Stopped { position, running, .. }) = &mut turns.stopped else { return Ok(true) };
        let Some((task, runner)) = running else { return Ok(true) };
        let position = position.saturating_sub(1);
        match runner {
            Runner::Waiting(write) => write.reach(),
            Runner::Batch(_, place) => skip::reach_in(place.index, place.position.into()),
            Runner::Op { .. } => {
                // Any slice may be the last one and produce the reply, so a started write waits for the link too.
                turns.waits_for_link = Some(position).filter(|running| turns.congested.contains(running));
                if turns.waits_for_link.is_some() {
                    return Ok(false);
                }
                skip::reach(position);
            }
        }
        let Some(mut reply) = self.resume(task) else { return Ok(false) };
        answers.report_costs(position, &self.store);
        self.sequence_number(&mut reply);
        self.name_full_node(&mut reply);
        match running.take() {
            Some((_, Runner::Op { .. })) if reply.is_empty() => {
                let op =
                    Entry::decode(entry)?.ops().nth(position).ok_or(WireError::Malformed("log entry"))??;
                answers.answer(position, self.defer(&op, turns));
            }
            Some((_, Runner::Op { session, seq })) => {
                let kept = KeptReply::of_buffer(reply, |reply| answers.answer(position, Status::Done(reply)));
                self.sessions.keep(session, seq, kept, self.rules);
            }
            Some((_, Runner::Waiting(write))) => self.finish_waiting(*write, &reply, turns, answers),
            Some((_, Runner::Batch(id, _))) => self.finish_batch(id, reply),
            None => {}
        }
        Ok(true)
    }
}
