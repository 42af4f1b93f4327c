//! Ends the transactions of a proxy that has died or stands still.
//!
//! - A leader that hears nothing of a hold for a second asks the attempt's home. If the answer is "aborted", it releases the
//!   hold.
//! - A home whose decision is a second old sends the writes to the other partitions itself, and later drops the decision.
//!
//! All of this is safe beside a living proxy, so the timers affect only how long slots stay held. They start again with
//! each leader.

use super::Transactions;
use crate::clock::Now;
use crate::shard::handover::Leadership;
use crate::shard::{Context, Machine};
use ringfort_ordered::OrderedMap;
use ringfort_ring::PartitionId;
use ringfort_wire::distributed::{ALL_HOLDS, AttemptId, Decision, Step, StepAnswer};
use ringfort_wire::entry::OpKind;

/// Time without a sign of life after which a finisher acts, ms. A proxy sends one four times as often.
const SILENCE_MS: u64 = 1000;
/// Age at which a finisher drops a decision, ms. A proxy that asks later cannot learn the outcome, so this is twice its
/// default deadline.
const FORGET_MS: u64 = 10_000;

/// A step that a finisher sends to a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FinisherRequest {
    pub(crate) to: PartitionId,
    id: AttemptId,
    kind: RequestKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RequestKind {
    Resolve,
    Run,
}

/// What a leader remembers of its partition's transactions.
#[derive(Debug, Default)]
pub(super) struct Finisher {
    /// The term to which the rest belongs.
    term: u64,
    /// Time that this replica has counted, ms. It stands still while the process does, when no sign of life could arrive.
    now_ms: u64,
    /// The attempts that have holds here.
    holders: OrderedMap<AttemptId, Retry>,
    decisions: OrderedMap<AttemptId, Delivery>,
}

/// When a step is sent next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Retry {
    At(u64),
    /// The step has been sent, and the finisher awaits the answer.
    Sent,
}

impl Retry {
    fn after_silence(now_ms: u64) -> Self {
        Self::At(now_ms + SILENCE_MS)
    }

    /// Whether the step must be sent now. If so, it counts as sent.
    fn take_due(&mut self, now_ms: u64) -> bool {
        let is_due = matches!(*self, Self::At(at_ms) if at_ms <= now_ms);
        *self = if is_due { Self::Sent } else { *self };
        is_due
    }
}

#[derive(Debug)]
struct Delivery {
    since_ms: u64,
    /// The partitions that are not known to have run their writes; `None` until the decision is old enough to deliver.
    missing: Option<OrderedMap<PartitionId, Retry>>,
}

impl Transactions {
    /// Records a sign of life of the proxy of some attempts.
    pub(super) fn hear_of(&mut self, ids: &[AttemptId]) {
        let Finisher { holders, now_ms, .. } = &mut self.finisher;
        for id in ids {
            if let Some(retry @ Retry::At(_)) = holders.get_mut(id) {
                *retry = Retry::after_silence(*now_ms);
            }
        }
    }

    /// Lets `passed_ms` pass for the finisher. `send` gets each step that is due, whose answer must be passed to
    /// [`Self::finisher_answered`].
    pub(super) fn finish_transactions(
        &mut self,
        cx: &mut Context,
        passed_ms: u64,
        now: Now,
        mut send: impl FnMut(FinisherRequest, Vec<u8>),
    ) {
        let (is_leading, finisher) = (cx.is_lease_usable(), &mut self.finisher);
        let Machine::Partition(machine) = &cx.machine else { return };
        if !is_leading || finisher.term != cx.raft.term() {
            *finisher = Finisher { term: cx.raft.term(), ..Finisher::default() };
        }
        if !is_leading {
            return;
        }
        finisher.now_ms += passed_ms;
        let now_ms = finisher.now_ms;

        // Both maps are built again from the partition's state, which drops the attempts that have ended.
        let known = std::mem::take(&mut finisher.holders);
        for (id, home) in machine.queues().attempts() {
            let retry = known.get(&id).copied().unwrap_or_else(|| Retry::after_silence(now_ms));
            if finisher.holders.entry(id).or_insert(retry).take_due(now_ms) {
                send(
                    FinisherRequest { to: home, id, kind: RequestKind::Resolve },
                    Step::Resolve { id }.encode(),
                );
            }
        }
        let (mut known, mut ids) = (std::mem::take(&mut finisher.decisions), Vec::new());
        // Replies are dropped like a decision that has no partitions.
        let replied = machine.replied_batches().map(|id| (id, Decision::new(&[])));
        for (id, decision) in machine.decisions().chain(replied) {
            let mut delivery = known.remove(&id).unwrap_or(Delivery { since_ms: now_ms, missing: None });
            if now_ms >= delivery.since_ms + SILENCE_MS {
                let missing = delivery
                    .missing
                    .get_or_insert_with(|| decision.map(|(to, _)| (to, Retry::At(0))).collect());
                for (to, writes) in decision {
                    if missing.get_mut(&to).is_some_and(|retry| retry.take_due(now_ms)) {
                        send(
                            FinisherRequest { to, id, kind: RequestKind::Run },
                            machine.run_step(id, to, writes).encode(),
                        );
                    }
                }
                // A partition that has not run yet would be told "aborted" once the decision is gone.
                if missing.is_empty() && now_ms >= delivery.since_ms + FORGET_MS {
                    ids.push(id);
                    // Wait a while for the step to be applied before logging it again.
                    delivery.since_ms += SILENCE_MS;
                }
            }
            finisher.decisions.insert(id, delivery);
        }

        // Only an entry tells the replicas that a hold has become stuck, and an idle partition has none.
        let now_ms = cx.time_ms(now);
        if machine.queues().gets_stuck_by(now_ms)
            && cx.writes.queue.is_empty()
            && cx.writes.inflight.is_empty()
        {
            cx.writes.queue.start_batch();
        }
        if !ids.is_empty() {
            cx.push_own(OpKind::Command, &Step::Forget { ids, is_from_finisher: true }.encode());
        }
    }

    /// Handles the answer to a finisher's step; `None` if there was none in time.
    pub(super) fn finisher_answered(
        &mut self,
        cx: &mut Context,
        leadership: &mut Leadership,
        request: FinisherRequest,
        answer: Option<StepAnswer<'_>>,
    ) {
        // The other partition may have a leader that only this node cannot reach, so let another replica try.
        if answer.is_none() && self.has_any(cx) {
            leadership.transfer_to_healthy(cx);
        }
        let (FinisherRequest { to, id, kind }, finisher) = (request, &mut self.finisher);
        let retry = Retry::after_silence(finisher.now_ms);
        match kind {
            RequestKind::Resolve => {
                finisher.holders.entry(id).and_modify(|next| *next = retry);
                // After "committed" the home delivers the writes.
                if answer == Some(StepAnswer::Aborted) && cx.raft.is_leader() {
                    cx.counters.finisher_aborts += 1;
                    cx.push_own(OpKind::Command, &Step::Release { id, number: ALL_HOLDS }.encode());
                    // The queued writes may be waiting for the end of this hold.
                    cx.writes.note_overtaking_step();
                }
            }
            RequestKind::Run => {
                let Some(missing) =
                    finisher.decisions.get_mut(&id).and_then(|delivery| delivery.missing.as_mut())
                else {
                    return;
                };
                if matches!(answer, Some(StepAnswer::Done | StepAnswer::Tried { .. })) {
                    cx.counters.finisher_deliveries += u64::from(missing.remove(&to).is_some());
                } else {
                    missing.entry(to).and_modify(|next| *next = retry);
                }
            }
        }
    }

    /// Whether [`Self::finish_transactions`] has anything to do or to forget.
    #[inline]
    pub(super) fn needs_finisher(&self, cx: &Context) -> bool {
        let finisher = &self.finisher;
        self.has_any(cx) || !finisher.holders.is_empty() || !finisher.decisions.is_empty()
    }
}
