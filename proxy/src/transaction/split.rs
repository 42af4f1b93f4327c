//! What becomes of transactions when the partitions split.
//!
//! No partition had a hold when it was sealed. So an attempt has either run in all its partitions or in none:
//!
//! | the attempt | its transaction |
//! | --- | --- |
//! | has sent no `Commit` | is planned again |
//! | awaits the answer to its `Commit` | ends by that answer, which the first child of its home gives |
//! | is committed | is answered |

use super::attempt::Attempt;
use super::held_slots::HeldSlots;
use super::{Coordinator, Transaction};
use ringfort_wire::ClusterMap;
use ringfort_wire::distributed::StepAnswer;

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
        for (number, entry) in core::mem::take(&mut self.attempts) {
            let (transaction, attempt) = *entry;
            if attempt.has_sent_commit() && self.environment.may_lose_home() {
                self.answer_unknown(&transaction, &attempt, attempt.home());
            } else if attempt.is_committed() {
                self.answer_committed(&transaction, attempt.into_reply());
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
        attempt: Attempt,
        answer: Option<&[u8]>,
    ) {
        match answer.and_then(StepAnswer::decode) {
            Some(StepAnswer::Committed) => self.answer_committed(&transaction, attempt.into_reply()),
            Some(StepAnswer::Aborted) => self.queue_again(transaction),
            _ => self.answer_unknown(&transaction, &attempt, attempt.home()),
        }
        self.start_queued();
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
