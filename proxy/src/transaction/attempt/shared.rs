//! The steps of an attempt with shared holds: `Share` in place of `Hold`, no `Try`, and then `Order` and `RunShared`.
//!
//! The batch takes effect when its home has logged `Order`. Each partition then runs it behind the earlier batches of that home,
//! whichever proxy's `RunShared` arrives first.

use super::{Attempt, End, MALFORMED, Phase, State};
use crate::transaction::Output;
use crate::transaction::plan::{Part, Plan};
use ringfort_resp::{ErrorClass, Protocol, ReplyWriter, error_reply};
use ringfort_ring::PartitionId;
use ringfort_wire::distributed::{Decision, Orders, SharedGrant, Step, StepAnswer, Writes};
use ringfort_wire::frame::put_bytes;
use ringfort_wire::transaction::Commands;

/// Exclusive holds would make the other readers of those values wait, and a session can send the reads by themselves.
const READS_TOO_LARGE: &str = "EXECABORT Transaction discarded because of: ERR the batch reads large values";

impl Attempt {
    pub(super) fn share(&mut self, i: usize, may_wait: bool, plan: &Plan, out: &mut Output) {
        let (number, home, known_fence) = self.begin_hold(i);
        let (seed, (growth, commands)) = (self.seed.wrapping_add(i as u64), plan.parts[i].batch());
        let announced = plan.strategy.stamper.as_ref().filter(|_| plan.parts[i].has_writes).map(|stamper| {
            let (count, mut all) =
                (|parts: &[Part]| parts.iter().filter(|part| part.has_writes).count(), commands.to_vec());
            put_bytes(&mut all, &stamper.announcement(count(&plan.parts), count(&plan.parts[..i]) == 0));
            all
        });
        let commands = announced.as_deref().unwrap_or(commands);
        let step = Step::Share { id: self.id, number, home, may_wait, known_fence, growth, seed, commands };
        out.send(self.id.number(), self.parts[i].partition, &step);
    }

    pub(super) fn share_answered(
        &mut self,
        i: usize,
        bytes: Option<&[u8]>,
        plan: &mut Plan,
    ) -> Result<State, End> {
        let answer = bytes.and_then(StepAnswer::decode);
        match answer {
            Some(StepAnswer::NeedsRoom(_)) if plan.strategy.is_of_pipelines => {
                return Err(End::NotExecuted(error_reply(READS_TOO_LARGE)));
            }
            // If it waited, all batches behind it would take turns with it.
            Some(StepAnswer::Busy(_)) if plan.may_change_home => return Err(End::Again),
            Some(StepAnswer::Unshared(_) | StepAnswer::NeedsRoom(_)) => {}
            // A `Try` tells whether a full disk refuses these very commands.
            Some(StepAnswer::Error(error)) if ErrorClass::of(error) == Some(ErrorClass::Misconf) => {}
            _ => {
                self.parts[i].lacks_replies =
                    bytes.and_then(SharedGrant::of).is_some_and(|grant| grant.keeps_replies);
                return self.hold_answered(i, answer);
            }
        }
        plan.is_shared = false;
        Err(End::Again)
    }

    /// Asks the home to commit, once all holds are granted.
    pub(super) fn order(&mut self, plan: &mut Plan, out: &mut Output) {
        plan.is_announced = plan.parts.iter().any(|part| part.has_writes);
        for (part, planned) in self.parts.iter_mut().zip(&plan.parts).filter(|(part, _)| !part.lacks_replies)
        {
            let (count, mut writer) =
                (Commands(planned.batch().1).count(), ReplyWriter::new(&mut part.replies, Protocol::Resp2));
            writer.array(count);
            (0..count).for_each(|_| writer.ok());
        }
        self.begin_phase(Phase::Committing, 0..1, plan, out);
    }

    /// Sends the `Order` or `RunShared` of the present phase to one part.
    pub(super) fn send_shared_step(&self, i: usize, out: &mut Output) {
        let (id, partition) = (self.id, self.parts[i].partition);
        if self.phase == Phase::Running {
            return out.send(id.number(), partition, &Orders(&self.orders).run_step(id, partition));
        }
        let mut others = Vec::with_capacity(8 * self.parts.len());
        self.partitions().skip(1).for_each(|other| Decision::put(&mut others, other, Writes::new(&[])));
        let (index, moment_ms, decision) = (self.home_index, self.moment.at_ms(), Decision::new(&others));
        out.send(id.number(), partition, &Step::Order { id, index, moment_ms, decision });
    }

    /// Takes the replies that a partition has kept.
    pub(super) fn keep_replies(&mut self, i: usize, replies: &[u8]) {
        let part = &mut self.parts[i];
        (part.replies, part.lacks_replies, part.keeps_replies) = (replies.to_vec(), false, true);
        self.replies_bytes += replies.len();
    }

    /// Goes on once the home has committed the batch, or all other partitions have run it.
    pub(super) fn advance_shared(&mut self, plan: &Plan, out: &mut Output) -> Option<End> {
        // The home has run its own commands with the decision.
        let first = usize::from(!self.parts[0].lacks_replies);
        if self.phase == Phase::Committing && first < self.parts.len() {
            self.begin_phase(Phase::Running, first..self.parts.len(), plan, out);
            return None;
        }
        Some(self.end_with_kept_replies(plan))
    }

    /// Ends a committed attempt whose replies have come from its runs.
    pub(super) fn end_with_kept_replies(&mut self, plan: &Plan) -> End {
        match self.part_without_replies() {
            Some(partition) => End::Unknown(partition),
            None => End::Committed { reply: self.joined_replies(plan), decision_bytes: 0 },
        }
    }

    /// The partition of the first part whose replies are unknown.
    pub(in crate::transaction) fn part_without_replies(&self) -> Option<PartitionId> {
        self.parts.iter().find(|part| part.lacks_replies).map(|part| part.partition)
    }

    /// Takes the home's word that the batch is committed, or else the replies of [that part](Self::part_without_replies).
    pub(in crate::transaction) fn learn_after_split(&mut self, replies: Option<&[u8]>) {
        self.phase = Phase::Running;
        if let Some((i, replies)) = self.parts.iter().position(|part| part.lacks_replies).zip(replies) {
            self.keep_replies(i, replies);
        }
    }

    /// The reply of a committed batch, which no part lacks any more. It is empty if it was taken before.
    pub(in crate::transaction) fn joined_replies(&mut self, plan: &Plan) -> Vec<u8> {
        if core::mem::replace(&mut self.has_replied, true) {
            return Vec::new();
        }
        if let Some(pieces) = plan.pieces() {
            return self.join_pieces(plan.command().command().spec.command, pieces);
        }
        plan.join(self.parts.iter().map(|part| &part.replies[..])).unwrap_or_else(|| error_reply(MALFORMED))
    }

    /// The partitions that keep replies until they are told to forget them, each with the bytes.
    pub(in crate::transaction) fn kept_replies(&self) -> impl Iterator<Item = (PartitionId, usize)> {
        self.parts.iter().filter(|part| part.keeps_replies).map(|part| (part.partition, part.replies.len()))
    }
}
