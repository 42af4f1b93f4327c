//! A partition's side of transactions over several slots (`docs/internals/distributed-transactions.md`).
//!
//! This file applies the logged [steps](ringfort_wire::distributed). [`queues`] holds the slots, [`decisions`] the outcomes,
//! and [`waiting`] lets other commands wait for a held slot or a [reserved] key. `Try` is not logged, and is in `transaction/dry_run.rs`.
//! What it keeps between two steps is in [`overlays`].
//!
//! The steps of shared holds are in [`batches`], and those of very large writes in [`pieces`].
//!
//! An attempt may have several granted holds in one partition, each with its own conditions. Its `Run` frees them all.
//!
//! # Invariants
//! - While an exclusive hold is granted, only its own `Run` changes what its keys and slots contain at the time of the grant.
//! - The home commits an attempt only while that attempt has a granted hold there. Once the home has answered "aborted",
//!   it never grants that attempt a hold again.

mod batches;
mod claim;
mod conditions;
mod decisions;
mod foresight;
mod name_index;
mod overlays;
mod pieces;
mod queues;
mod reserved;
mod run;
mod slots;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod waiting;

pub(in crate::shard) use claim::GROWTH_BYTES_MAX;
pub(super) use claim::LongClaim;
pub(super) use conditions::Conditions;
pub(super) use decisions::Decisions;
pub(in crate::shard) use foresight::Foresight;
pub(in crate::shard) use overlays::OverlayAccount;
pub(super) use overlays::{Charge, HoldOverlay, OVERLAY_BYTES_MAX, WORKER_OVERLAY_BYTES_MAX};
pub(super) use pieces::Staged;
pub use queues::HoldView;
pub(super) use queues::Sender;
pub(crate) use queues::{OpId, PATIENCE_MS, Queues};
pub(super) use reserved::leaves_fills;
pub(in crate::shard) use slots::slots_of;
pub(super) use waiting::WaitingWrite;
pub(in crate::shard) use waiting::{QueuedRead, ReadTurn, SLOT_STUCK, slot_barrier};

use super::out_of_memory::EXEC_OUT_OF_MEMORY;
use super::{MALFORMED, OpContext, Outcome, PartitionMachine};
use queues::{FIRST_HOLD, Hold, Member, Operation, Priority};
use ringfort_resp::{Protocol, ReplyWriter};
use ringfort_ring::{PartitionId, Slot};
use ringfort_wire::distributed::{
    ALL_HOLDS, AttemptId, Decision, HELD_KEYS_MAX, HoldName, Orders, Step, StepAnswer, UNSHARDED_SLOT, Writes,
};
use ringfort_wire::entry::Op;
use ringfort_wire::request::CommandBody;
use run::Grants;

/// Steps charged to the turn for each name of a hold.
const NAME_STEPS: usize = 8;

impl PartitionMachine {
    /// Applies a step of a transaction.
    #[inline(never)]
    pub(super) fn apply_step(&mut self, op: &Op<'_>, op_context: OpContext, reply: &mut Vec<u8>) -> Outcome {
        let answer = match Step::decode(op.body) {
            Ok(
                ref step @ (Step::Hold { id, number, home, may_wait, known_fence, growth, .. }
                | Step::HoldKeys { id, number, home, may_wait, known_fence, growth, .. }),
            ) if let Some(names) = self.names_of_hold(step) => {
                // The hold may belong to an attempt that `Resolve` has aborted while the hold was on its way. Only the home
                // is asked with a fence; other partitions get the highest one.
                if known_fence < self.decisions.fence() {
                    StepAnswer::Fenced(self.decisions.fence())
                } else if let Some(error) = self.refusal_of_import_hold(op.body) {
                    ReplyWriter::new(reply, Protocol::Resp2).error(error);
                    return Outcome::Replied;
                } else if growth != 0 && self.is_eviction_stalled() {
                    ReplyWriter::new(reply, Protocol::Resp2).error(EXEC_OUT_OF_MEMORY);
                    return Outcome::Replied;
                } else {
                    let is_import = CommandBody::decode(op.body).is_ok_and(|body| body.is_import());
                    let hold =
                        Hold { attempt: id, number, home, growth, is_import, grant: None, batch: None };
                    return self.hold(op, op_context, hold, names, may_wait, reply);
                }
            }
            Ok(step @ (Step::Share { .. } | Step::Order { .. } | Step::RunShared { .. })) => {
                return self.apply_shared_step(op, op_context, step, reply);
            }
            Ok(Step::Commit { id, index, writes, decision }) => match self.commit(id, index, decision) {
                StepAnswer::Committed if writes == Writes::PIECES => {
                    return self.schedule_pieces((op, op_context), id, true, reply);
                }
                // The home knows the decision first, so its own writes need no further entry.
                StepAnswer::Committed => {
                    return self.run(id, writes, Some(decision), op_context, reply);
                }
                other => other,
            },
            Ok(ref step @ Step::Stage { .. }) => {
                self.stage(step, reply);
                return Outcome::Replied;
            }
            Ok(Step::Run { id, writes: Writes::PIECES }) => {
                return self.schedule_pieces((op, op_context), id, false, reply);
            }
            Ok(Step::Run { id, writes }) => return self.run(id, writes, None, op_context, reply),
            Ok(Step::Release { id, number }) => {
                self.release(id, number);
                StepAnswer::Done
            }
            Ok(Step::Renew { ids }) if self.rules.has_long_holds() => {
                self.store.count_spent(NAME_STEPS * ids.len());
                ids.into_iter().for_each(|id| self.queues.renew(id, self.log_time_ms));
                StepAnswer::Done
            }
            Ok(Step::Resolve { id }) if self.decisions.contains(id) => StepAnswer::Committed,
            Ok(Step::Resolve { id }) => self.abort(id),
            Ok(Step::Forget { ids, is_from_finisher }) => {
                self.decisions.forget(&ids, is_from_finisher.then_some(self.index));
                StepAnswer::Done
            }
            _ => {
                ReplyWriter::new(reply, Protocol::Resp2).error(MALFORMED);
                return Outcome::Replied;
            }
        };
        answer.encode(reply);
        Outcome::Replied
    }

    /// What a hold asks for; `None` unless those are normalized names of this partition.
    fn names_of_hold(&self, step: &Step<'_>) -> Option<Vec<HoldName>> {
        let names: Vec<HoldName> = match step {
            Step::Hold { slots, .. } => slots.iter().map(|slot| HoldName::of_slot(slot.0)).collect(),
            Step::HoldKeys { names, .. } if names.len() <= HELD_KEYS_MAX => {
                names.iter().copied().map(HoldName::from_bytes).collect()
            }
            _ => return None,
        };
        // Only a hold of all slots may have the unsharded databases too.
        let has_unsharded = self.rules.flushes_in_transactions()
            && matches!(step, Step::Hold { slots, .. } if slots.last() == Some(&UNSHARDED_SLOT))
            && names.len() > (self.slots.0..=self.slots.1).len();
        let sharded = &names[..names.len() - usize::from(has_unsharded)];
        let is_own = sharded.first()?.slot() >= self.slots.0 && sharded.last()?.slot() <= self.slots.1;
        // A proxy may learn of a new level before this partition, whose snapshots cannot store keys until then.
        let has_key_holds = self.rules.holds_keys();
        (is_own && HoldName::are_normalized(&names))
            .then(|| if has_key_holds { names } else { slots::whole_slots(&names) })
    }

    fn hold(
        &mut self,
        op: &Op<'_>,
        op_context: OpContext,
        mut hold: Hold,
        mut names: Vec<HoldName>,
        may_wait: bool,
        reply: &mut Vec<u8>,
    ) -> Outcome {
        self.store.count_spent(NAME_STEPS * names.len());
        let id = self.op_id(op_context);
        // The holds of claims could starve the others if they always came first.
        let priority = match self.awaited.has_reservations() && CommandBody::is_claim(op.body) {
            true => Priority::Claim,
            false => Priority::Normal,
        };
        // A claim can go ahead only in the queue of a whole slot. A hold that waits for claims must not be in their way.
        if priority == Priority::Claim || self.meets_reservation(&names) {
            names = slots::whole_slots(&names);
        }
        let is_taken = |name: &HoldName| match priority {
            Priority::Claim => self.queues.has_conflict_for_claim(*name),
            Priority::Normal => self.queues.has_conflict(*name) || self.meets_reservation(&[*name]),
        };
        match names.iter().copied().find(is_taken) {
            None => {
                hold.grant(self.conditions());
                self.record_grant(hold.attempt);
                self.join(op, id, names, Operation::Hold(hold), priority);
                self.answer_grant(reply);
            }
            // A stuck slot is refused at once, so that the transaction does not wait elsewhere first.
            Some(name) if !may_wait && !self.queues.is_stuck(&names, self.log_time_ms) => {
                StepAnswer::Busy(Slot(name.slot())).encode(reply);
            }
            Some(_) => {
                // A read of several keys can come just ahead of a hold of their whole slot. So a key that is never free
                // does not starve such reads.
                for name in names.iter_mut().filter(|name| self.queues.has_conflict(**name)) {
                    *name = name.whole_slot();
                }
                HoldName::normalize(&mut names);
                return self.join_queues(op, id, names, || Operation::Hold(hold), priority, reply);
            }
        }
        Outcome::Replied
    }

    /// Decides an attempt of which this partition is the home. `index` is where it has granted the attempt's hold.
    fn commit(&mut self, id: AttemptId, index: u64, decision: Decision<'_>) -> StepAnswer<'static> {
        if self.decisions.contains(id) {
            StepAnswer::Committed
        } else if self.queues.grant_of(id, FIRST_HOLD).is_none() {
            self.decisions.outcome(id, index)
        } else if self.decisions.insert(id, decision) {
            self.new_commits += 1;
            StepAnswer::Committed
        } else {
            // There is no room for the decision. A mere refusal would let a later copy of this step commit.
            self.abort(id)
        }
    }

    /// Aborts an undecided attempt of which this partition is the home.
    fn abort(&mut self, id: AttemptId) -> StepAnswer<'static> {
        debug_assert!(!self.decisions.contains(id), "a committed attempt is never aborted");
        self.release(id, ALL_HOLDS);
        self.decisions.raise_fence(self.index);
        StepAnswer::Aborted
    }

    /// Frees the slots of a committed attempt and executes its writes. Without a hold they have run already. Only the
    /// home has the `decision`.
    fn run(
        &mut self,
        id: AttemptId,
        writes: Writes<'_>,
        decision: Option<Decision<'_>>,
        op_context: OpContext,
        reply: &mut Vec<u8>,
    ) -> Outcome {
        let answer = if decision.is_some() { StepAnswer::Committed } else { StepAnswer::Done };
        if let Some(granted) = Grants::of(self.queues.grants_of(id)) {
            self.run_index = self.index;
            self.record_part(id, decision, None);
            let claimed: u64 = self.queues.grants_of(id).map(|grant| grant.claim.growth).sum();
            let bytes = self.store.logical_bytes() + claimed;
            // The slots' waiting writes and holds go on only after this operation, even if it takes several turns.
            self.release(id, ALL_HOLDS);
            debug_assert!(self.queues.grant_of(id, FIRST_HOLD).is_none(), "no hold is left for a second run");
            if let Some(task) = self.execute_writes(granted, writes, answer, op_context.steps) {
                self.long_claim = Some(LongClaim { index: self.index, bytes });
                return Outcome::Pending(task);
            }
        }
        answer.encode(reply);
        Outcome::Replied
    }

    /// Adds an operation to the queues of `names`, with its claim on memory.
    fn join(
        &mut self,
        op: &Op<'_>,
        id: OpId,
        names: Vec<HoldName>,
        operation: Operation,
        priority: Priority,
    ) {
        let claim = self.claim(&operation);
        self.queues.join(id, Member::new(Sender::of(op), names, operation, priority, claim));
    }

    fn op_id(&self, op_context: OpContext) -> OpId {
        OpId { index: self.index, position: op_context.position as u16 }
    }

    /// The queues of the slots that are held or awaited.
    #[inline]
    pub(crate) fn queues(&self) -> &Queues {
        &self.queues
    }

    /// Whether a command may have to wait, for a transaction or for blocked clients.
    #[inline]
    pub fn may_delay_commands(&self) -> bool {
        !self.queues.is_empty() || self.awaited.has_reservations()
    }

    /// Every hold, in the order of the log.
    pub fn holds(&self) -> Vec<HoldView> {
        self.queues.hold_views().collect()
    }

    /// The number of waiting writes and holds.
    pub fn waiting_len(&self) -> usize {
        self.queues.waiting_len()
    }

    /// Whether a hold of `attempt` would be stuck before a `Renew` that follows the last entry is overdue.
    pub fn is_stuck_before_renewal(&self, attempt: AttemptId) -> bool {
        self.queues.is_attempt_stuck(attempt, self.log_time_ms() + PATIENCE_MS - 1)
    }

    /// The committed attempts that this partition keeps as their home, each with the writes of its other partitions.
    pub(crate) fn decisions(&self) -> impl Iterator<Item = (AttemptId, Decision<'_>)> {
        self.decisions.iter()
    }

    /// The batches with shared holds that this partition keeps as their home, in their order.
    pub(crate) fn orders(&self) -> Orders<'_> {
        self.decisions.orders()
    }

    /// The step that runs a committed attempt with these `writes` in another partition.
    pub(crate) fn run_step<'a>(&self, id: AttemptId, to: PartitionId, writes: Writes<'a>) -> Step<'a> {
        self.decisions.orders_through(id).map_or(Step::Run { id, writes }, |orders| orders.run_step(id, to))
    }

    /// The batches of other homes whose replies this partition keeps.
    pub(crate) fn replied_batches(&self) -> impl Iterator<Item = AttemptId> {
        self.decisions.only_replied()
    }

    /// An index above which no entry has run the writes of a transaction.
    pub(in crate::shard) fn run_index(&self) -> u64 {
        self.run_index
    }

    /// Takes the number of attempts that this partition has committed as their home since the last call.
    #[inline]
    pub(crate) fn take_new_commits(&mut self) -> u64 {
        std::mem::take(&mut self.new_commits)
    }

    /// Whether a finisher has anything to watch: a hold, or a decision.
    #[inline]
    pub(crate) fn has_transactions(&self) -> bool {
        !self.queues.is_empty() || !self.decisions.is_empty()
    }
}
