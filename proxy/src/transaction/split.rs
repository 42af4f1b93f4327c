//! What becomes of transactions when the partitions split.
//!
//! No partition had a hold when it was sealed. So an attempt has either run in all its partitions or in none:
//!
//! | the attempt | its transaction |
//! | --- | --- |
//! | has sent no `Commit` | is planned again |
//! | awaits the answer to its `Commit` | ends by that answer, which the first child of its home gives |
//! | is committed | is answered, with the replies that the first children have kept if its holds were shared |

use super::attempt::Attempt;
use super::held_slots::HeldSlots;
use super::{Coordinator, Transaction};
use ringfort_ring::PartitionId;
use ringfort_wire::ClusterMap;
use ringfort_wire::distributed::{Orders, StepAnswer};

impl Coordinator {
    pub(crate) fn has_attempts(&self) -> bool {
        !self.attempts.is_empty()
    }

    /// Starts the transactions that have waited for a split or for its cancellation.
    pub(crate) fn end_quiescing(&mut self, now_us: u64) {
        self.is_quiescing = false;
        self.environment.now_us = now_us;
        self.start_queued();
    }

    /// Sends each `Commit` and `Run` again that was refused.
    pub(crate) fn resend_refused(&mut self) {
        for (transaction, attempt) in self.attempts.values_mut().map(|entry| &mut **entry) {
            attempt.send_refused(false, &transaction.plan, &mut self.output);
        }
    }

    /// Ends all attempts, because `map` has more partitions. Of their steps, only `Commit` must still be answered.
    pub(crate) fn follow_split(&mut self, map: &ClusterMap) {
        self.partitions.clear();
        self.follow_map(map);
        self.held_slots = HeldSlots::default();
        self.queued.extend(self.suspended.drain(..));
        let collecting: Vec<_> =
            self.late_commits.extract_if(.., |_, (_, attempt)| attempt.is_committed()).collect();
        collecting
            .into_iter()
            .for_each(|(_, (transaction, attempt))| self.answer_after_split(transaction, attempt));
        for (number, entry) in core::mem::take(&mut self.attempts) {
            let (transaction, attempt) = *entry;
            if attempt.has_sent_commit() && self.environment.may_lose_home() {
                self.answer_unknown(&transaction, &attempt, attempt.home());
            } else if attempt.is_committed() {
                self.answer_after_split(transaction, attempt);
            } else if attempt.has_sent_commit() {
                self.late_commits.insert(number, (transaction, attempt));
            } else {
                self.queue_again(transaction);
            }
        }
    }

    /// Ends an attempt whose `Commit` was unanswered at a split.
    #[cold]
    pub(super) fn end_late_commit(
        &mut self,
        transaction: Transaction,
        mut attempt: Attempt,
        answer: Option<&[u8]>,
    ) {
        match answer.and_then(StepAnswer::decode) {
            Some(StepAnswer::Committed) => {
                attempt.learn_after_split(None);
                self.answer_after_split(transaction, attempt);
            }
            Some(StepAnswer::Tried { reply, .. }) => {
                attempt.learn_after_split(Some(reply));
                self.answer_after_split(transaction, attempt);
            }
            Some(StepAnswer::Aborted) => self.queue_again(transaction),
            _ => self.answer_unknown(&transaction, &attempt, attempt.home()),
        }
        self.start_queued();
    }

    /// Answers a committed attempt of the old partitions, or asks for the next replies that it lacks.
    fn answer_after_split(&mut self, transaction: Transaction, attempt: Attempt) {
        let Some(PartitionId(parent)) = attempt.part_without_replies() else {
            return self.answer_committed(&transaction, attempt.into_reply(&transaction.plan));
        };
        let first_child =
            PartitionId(parent * (self.partitions.len() as u16 / transaction.plan.partition_count.get()));
        // A new number keeps the answer apart from those to the attempt's earlier steps.
        self.last_attempt += 1;
        self.output.send(self.last_attempt, first_child, &Orders(&[]).run_step(attempt.id(), first_child));
        self.late_commits.insert(self.last_attempt, (transaction, attempt));
    }

    fn queue_again(&mut self, mut transaction: Transaction) {
        self.observer.restarted();
        transaction.memory.count_attempt(&self.clients, 0);
        self.queued.push_back(transaction);
    }
}

impl Transaction {
    /// Plans the transaction again if the partitions have split since its last attempt.
    #[inline]
    pub(super) fn follow_splits(&mut self, map: &ClusterMap) {
        if self.plan.partition_count != map.partitions {
            self.plan = self.plan.after_split(map);
            self.announced = None;
            self.deadlines.note_waiting();
        }
    }
}
