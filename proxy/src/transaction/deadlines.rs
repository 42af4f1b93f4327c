//! Decides whether a transaction starts an attempt, waits without holds, or is refused.
//!
//! Waiting alone never refuses a transaction, however slow the cluster is. It is refused only if a partition does not
//! answer at all, if its attempts keep failing, or if the proxy stops.

use super::plan::Plan;
use super::{Coordinator, TOO_SLOW, Transaction};
use ringfort_resp::error_reply;
use ringfort_ring::{PartitionId, Slot};
use ringfort_session::link::Failure;
use ringfort_session::script_client;
use ringfort_wire::ClusterMap;
use ringfort_wire::distributed::SCRIPT_TIME_LIMIT;

/// Attempts after which a transaction counts as failing. Slow partitions cost fewer, because their timeouts double.
pub(super) const ATTEMPTS_MAX: u32 = 32;
/// A failing transaction starts again for this many deadlines of a command.
pub(super) const FAILING_DEADLINES: u64 = 6;
/// How often a transaction waits for a long hold without a place in any queue. Then it keeps its place, or a series of long
/// scripts could starve it.
const YIELDS_MAX: u8 = 3;
const DOUBLINGS_MAX: u8 = 5;
/// How long a missed deadline refuses the transactions of its partition, µs. All that wait for it come by in that time.
const REFUSAL_US: u64 = 100_000;

/// How long a transaction may execute.
pub(super) fn time_limit_ms(map: &ClusterMap) -> u64 {
    map.setting_integer(SCRIPT_TIME_LIMIT).cast_unsigned()
}

/// The reply to a transaction that has used up its time. `why` follows the limit.
pub(super) fn took_too_long(limit_ms: u64, why: &str) -> Vec<u8> {
    let error = b"ERR a script or transaction over several slots took too long; do less at once, give its keys one hash \
                  tag, use database 16, or raise script-time-limit";
    error_reply(script_client::nothing_changed(error, Some(&format!("{limit_ms} ms{why}"))))
}

/// How a transaction's attempts have fared.
#[derive(Debug, Default)]
pub(super) struct Deadlines {
    attempts: u32,
    /// The attempts that a timer has ended.
    stalls: u8,
    /// How often the transaction has waited for a long hold.
    yields: u8,
    failing_since_us: Option<u64>,
    /// Since when it has waited for suspect partitions.
    suspended_since_us: Option<u64>,
    /// Since when the `Commit` or `Run` of the present attempt has been refused.
    pub(super) refused_since_us: Option<u64>,
    /// How long the earlier attempts have executed.
    pub(super) executed_us: u64,
}

impl Deadlines {
    /// Doubles a timeout for each attempt that a timer has ended, so that a slow partition is waited for in the end.
    pub(super) fn stretched(&self, timeout_us: u64) -> u64 {
        timeout_us.saturating_mul(1 << self.stalls)
    }

    pub(super) fn note_stall(&mut self) {
        self.stalls = DOUBLINGS_MAX.min(self.stalls + 1);
    }

    pub(super) fn note_failure(&mut self, now_us: u64) {
        self.failing_since_us.get_or_insert(now_us);
    }

    /// Forgets the failures so far, because the time that passes now is another transaction's doing.
    pub(super) fn note_waiting(&mut self) {
        self.failing_since_us = None;
        self.suspended_since_us = None;
    }

    /// Whether the transaction has had no attempt yet.
    pub(super) fn is_new(&self) -> bool {
        self.attempts == 0
    }

    pub(super) fn may_yield(&self) -> bool {
        self.yields < YIELDS_MAX
    }
}

impl Coordinator {
    /// Starts the shutdown: after one more deadline, the transactions that have not asked to commit are refused.
    pub(crate) fn begin_stop(&mut self, now_us: u64) {
        self.stop_us = self.stop_us.min(now_us + self.deadline_us);
    }

    /// Records that a request to a partition has missed its deadline. One whose disks hang still answers signs of life, so its
    /// transactions would otherwise start again and again, until their clients resend them.
    pub(crate) fn note_timeout(&mut self, p: u16, now_us: u64) {
        if let Some(partition) = self.partitions.get_mut(usize::from(p)) {
            partition.refused_until_us = now_us + REFUSAL_US;
        }
    }

    pub(super) fn has_timed_out(&self, p: PartitionId) -> bool {
        self.environment.now_us < self.partitions[usize::from(p.0)].refused_until_us
    }

    /// Returns the transaction if its next attempt may start now. Otherwise it waits, or is refused.
    pub(super) fn admit(&mut self, mut transaction: Transaction) -> Option<Transaction> {
        let now_us = self.environment.now_us;
        let suspect = transaction.plan.partitions().find(|p| self.partitions[usize::from(p.0)].is_suspect);
        if let Some(error) = self.refusal(&transaction) {
            self.refuse(transaction, error);
        } else if transaction.plan.is_group()
            && (suspect.is_some() || self.slot_to_yield(&transaction).is_some())
        {
            // Only the members that need the partition or the slot are to wait for it.
            self.groups.regroup(transaction.client);
        } else if let Some(p) = suspect {
            if self.partitions[usize::from(p.0)].asked_us.is_none() {
                self.keep_alive(p, Vec::new());
            }
            transaction.deadlines.suspended_since_us.get_or_insert(now_us);
            self.suspended.push(transaction);
        } else if let Some(slot) = self.slot_to_yield(&transaction) {
            transaction.deadlines.yields += 1;
            transaction.deadlines.note_waiting();
            self.yielding.push((slot, transaction));
        } else {
            let deadlines = &mut transaction.deadlines;
            deadlines.suspended_since_us = None;
            deadlines.refused_since_us = None;
            deadlines.attempts += 1;
            if deadlines.attempts >= ATTEMPTS_MAX {
                deadlines.note_failure(now_us);
            }
            return Some(transaction);
        }
        None
    }

    fn slot_to_yield(&self, transaction: &Transaction) -> Option<Slot> {
        let slots = transaction.plan.parts.iter().flat_map(|part| part.slots.iter().copied());
        self.held_slots.first_of(slots).filter(|_| transaction.deadlines.may_yield())
    }

    /// A lost partition that the commands of pipelines need.
    pub(super) fn lost_partition_of(&self, plan: &Plan) -> Option<PartitionId> {
        plan.partitions().take_while(|_| plan.strategy.is_of_pipelines).find(|p| self.lost.contains(&p.0))
    }

    /// The error for a transaction that may not start again.
    fn refusal(&self, Transaction { deadlines, plan, .. }: &Transaction) -> Option<Vec<u8>> {
        let now_us = self.environment.now_us;
        let has_lasted =
            |since_us: Option<u64>, us: u64| since_us.is_some_and(|since_us| since_us + us <= now_us);
        if has_lasted(deadlines.suspended_since_us, self.deadline_us)
            && let Some(p) = plan.partitions().find(|p| self.partitions[usize::from(p.0)].is_down)
        {
            return Some(error_reply(Failure::NotExecuted.text(p.0)));
        }
        if let Some(p) = plan.partitions().find(|p| self.has_timed_out(*p)) {
            return Some(error_reply(Failure::NotExecuted.text(p.0)));
        }
        // Only a transaction that has waited for a sweep can rely on the list of lost partitions.
        if let Some(p) = self.lost_partition_of(plan).filter(|_| deadlines.suspended_since_us.is_some()) {
            return Some(error_reply(Failure::NotExecuted.text(p.0)));
        }
        if self.stop_us <= now_us
            || has_lasted(deadlines.failing_since_us, FAILING_DEADLINES * self.deadline_us)
        {
            return Some(error_reply(TOO_SLOW));
        }
        // Starting again must not let a script hold its slots for ever.
        let map = self.environment.map.as_ref().filter(|_| deadlines.executed_us != 0)?;
        let limit_ms = time_limit_ms(map);
        (deadlines.executed_us / 1000 >= limit_ms).then(|| plan.refusal(took_too_long(limit_ms, "")))
    }

    /// Refuses the suspended transactions that are too late, and queues those whose slot is no longer held.
    pub(super) fn end_waits(&mut self) {
        for transaction in core::mem::take(&mut self.suspended) {
            match self.refusal(&transaction) {
                Some(error) => self.refuse(transaction, error),
                None => self.suspended.push(transaction),
            }
        }
        let is_stopped = self.stop_us <= self.environment.now_us;
        let free = self.yielding.extract_if(.., |(slot, _)| is_stopped || !self.held_slots.contains(*slot));
        self.queued.extend(free.map(|(_, transaction)| transaction));
    }
}
