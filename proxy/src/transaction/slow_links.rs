//! Keeps a transaction from holding its keys while it waits for large replies on a slow link.
//!
//! A node reports the requests whose replies will be [late](ringfort_wire::working::Working::Late). An attempt that waits
//! for one of them *yields*: it releases its holds, and its transaction pauses until the reports end.
//!
//! - A pipeline is refused instead, and its session sends it in shorter parts. Single writes hold nothing.
//! - Any other transaction keeps the answers that still arrive. Its next attempt executes everything again, but gets only
//!   the [blocks](KnownBlocks) of those answers that have changed meanwhile.
//!
//! A transaction keeps its holds after all if yielding does not help, because its values are rewritten all the time or there
//! is no memory for them.

use super::attempt::{End, REPLIES_BYTES_MAX};
use super::timers::OUT_OF_ORDER_US;
use super::{Coordinator, StepOrigin, Transaction};
use ringfort_ordered::OrderedMap;
use ringfort_resp::{error_reply, level};
use ringfort_ring::PartitionId;
use ringfort_session::clients::{ClientMemory, HeldBytes, SMALL_REPLY_BYTES};
use ringfort_wire::distributed::KnownBlocks;

/// How long a transaction pauses after a report, in µs. Reports come every 100 ms.
pub(super) const PAUSE_US: u64 = 250_000;
/// Most times that a transaction yields for its answers.
const YIELDS_MAX: u8 = 64;
/// How many of those may be for an answer that it has received before.
pub(super) const REPEATS_MAX: u8 = 4;
/// Bytes of one answer from which a pipeline is refused even on a fast link. Its holds would last as long as all its
/// replies take, and a partition shares no hold that reads as much.
const PIPELINE_ANSWER_BYTES: usize = 1 << 20;

/// No client gets this: a group dissolves, and a session sends its batch again.
const TOO_LATE: &str = "TRYAGAIN The batch would wait for large replies: it was not executed";

/// What a transaction has from the attempts that have yielded.
#[derive(Debug, Default)]
pub(super) struct Yielded {
    /// The large answers, by their partition and their round of `Try` steps.
    answers: OrderedMap<(PartitionId, u32), Vec<u8>>,
    held: HeldBytes,
    awaited: Option<Awaited>,
    yields: u8,
    repeats: u8,
}

/// What the last attempt was waiting for when it yielded.
#[derive(Debug, Clone, Copy)]
enum Awaited {
    /// The answers to a round of `Try` steps.
    Answers { attempt: u64, round: u32 },
    /// A lane in which its `Hold` stood behind the replies to other writes.
    Lane { partition: PartitionId, since_us: u64 },
}

impl Transaction {
    /// The round of `Try` steps of this attempt, if the transaction still takes their answers.
    fn awaited_round(&self, number: u64) -> Option<u32> {
        match self.yielded.as_ref()?.awaited? {
            Awaited::Answers { attempt, round } if attempt == number => Some(round),
            _ => None,
        }
    }

    /// Whether shorter transactions or single commands can take its place.
    fn can_be_divided(&self) -> bool {
        self.plan.is_group() || self.plan.strategy.is_of_pipelines
    }
}

impl Coordinator {
    /// Handles a report that the answer to a `Try` is on its way, or waits for room on its link.
    pub(crate) fn note_awaited_answer(&mut self, origin: StepOrigin, is_late: bool, now_us: u64) {
        self.environment.now_us = now_us;
        let StepOrigin { attempt: number, partition, .. } = origin;
        if let Some((until_us, _)) =
            self.paused.iter_mut().find(|(_, paused)| paused.awaited_round(number).is_some())
        {
            *until_us = self.stop_us.min(now_us + PAUSE_US);
        }
        let Some((transaction, attempt)) = self.attempts.get_mut(&number).map(|entry| &mut **entry) else {
            return;
        };
        let Some(round) = attempt.try_round().filter(|_| is_late) else { return };
        if transaction.can_be_divided() {
            return self.follow(number, Some(End::NotExecuted(error_reply(TOO_LATE))));
        }
        let yielded = transaction.yielded.get_or_insert_default();
        let is_repeat = yielded.answers.contains_key(&(partition, round));
        if self.environment.map.as_ref().is_some_and(|map| map.feature_level >= level::KNOWN_BLOCKS)
            && yielded.yields < YIELDS_MAX
            && (!is_repeat || yielded.repeats < REPEATS_MAX)
            && yielded.held.get() < REPLIES_BYTES_MAX
            && !ClientMemory(self.clients.all()).is_short()
        {
            yielded.yields += 1;
            yielded.repeats += u8::from(is_repeat);
            transaction.deadlines.note_waiting();
            self.yield_holds(number, Awaited::Answers { attempt: number, round });
        }
    }

    /// Handles a report that a partition's lane waits for the late reply to a write. A `Hold` cannot pass that.
    pub(crate) fn note_late_lane(&mut self, partition: PartitionId, now_us: u64) {
        self.environment.now_us = now_us;
        for (until_us, transaction) in &mut self.paused {
            // The lane may never be free. The transaction must start again now and then, to be refused in the end.
            if let Some(Yielded { awaited: Some(Awaited::Lane { partition: awaited, since_us }), .. }) =
                transaction.yielded.as_deref()
                && *awaited == partition
            {
                *until_us = self.stop_us.min(since_us + self.deadline_us).min(now_us + PAUSE_US);
            }
        }
        let limit_us = self.patience.for_commits(OUT_OF_ORDER_US);
        let behind = self.attempts.iter().filter(|(_, entry)| {
            entry.1.answered_us() + limit_us <= now_us && entry.1.keeps_holds_while_asking(partition)
        });
        for number in behind.map(|(number, _)| *number).collect::<Vec<_>>() {
            let Some((transaction, _)) = self.attempts.get_mut(&number).map(|entry| &mut **entry) else {
                continue;
            };
            if transaction.can_be_divided() {
                self.follow(number, Some(End::NotExecuted(error_reply(TOO_LATE))));
            } else {
                transaction.deadlines.note_failure(now_us);
                self.yield_holds(number, Awaited::Lane { partition, since_us: now_us });
            }
        }
    }

    /// Handles the start of a large answer to a `Try`, which has `bytes` in all.
    pub(crate) fn note_large_answer(&mut self, origin: StepOrigin, bytes: usize, now_us: u64) {
        let is_pipeline =
            |Transaction { plan, .. }: &Transaction| plan.strategy.is_of_pipelines && !plan.is_group();
        if bytes >= PIPELINE_ANSWER_BYTES
            && self.attempts.get(&origin.attempt).is_some_and(|entry| is_pipeline(&entry.0))
        {
            self.note_awaited_answer(origin, true, now_us);
        }
    }

    fn yield_holds(&mut self, number: u64, awaited: Awaited) {
        let Some((mut transaction, attempt)) = self.attempts.remove(&number).map(|entry| *entry) else {
            return;
        };
        let now_us = self.environment.now_us;
        self.observer.restarted();
        attempt.release(&mut self.output);
        transaction.memory.count_attempt(&self.clients, 0);
        transaction.deadlines.executed_us += attempt.executed_us(now_us);
        transaction.yielded.get_or_insert_default().awaited = Some(awaited);
        self.paused.push((self.stop_us.min(now_us + PAUSE_US), transaction));
        self.start_queued();
    }

    /// Whether the answers to the `Try` steps of an attempt are still needed.
    pub(crate) fn wants_answers_of(&self, number: u64) -> bool {
        self.attempts.contains_key(&number)
            || self.paused.iter().any(|(_, paused)| paused.awaited_round(number).is_some())
    }

    /// The answer that an earlier attempt has got in place of this `Try` of a running one.
    fn earlier_answer(&self, origin: StepOrigin) -> Option<&[u8]> {
        let (transaction, attempt) = &**self.attempts.get(&origin.attempt)?;
        Some(transaction.yielded.as_ref()?.answers.get(&(origin.partition, attempt.try_round()?))?)
    }

    /// Lets an encoded `Try` ask only for what has changed since an earlier attempt.
    pub(crate) fn add_known_blocks(&self, origin: StepOrigin, step: &mut Vec<u8>) {
        if let Some(shorter) =
            self.earlier_answer(origin).and_then(|earlier| KnownBlocks::add_to(step, earlier))
        {
            *step = shorter;
        }
    }

    /// Keeps the answer to a `Try` whose attempt has yielded. For a running attempt, returns the whole answer if this one is
    /// shortened.
    pub(crate) fn handle_try_answer(&mut self, origin: StepOrigin, answer: &[u8]) -> Option<Vec<u8>> {
        for (_, transaction) in &mut self.paused {
            if let Some(round) = transaction.awaited_round(origin.attempt)
                && let Some(Yielded { answers, held, .. }) = transaction.yielded.as_deref_mut()
            {
                let key = (origin.partition, round);
                let whole = answers.get(&key).and_then(|earlier| KnownBlocks::restore(answer, earlier));
                let whole = whole.unwrap_or_else(|| answer.to_vec());
                if whole.len() > SMALL_REPLY_BYTES
                    && held.get() < REPLIES_BYTES_MAX
                    && !ClientMemory(self.clients.all()).is_short()
                {
                    answers.insert(key, whole);
                    held.set(self.clients.all(), answers.values().map(Vec::len).sum());
                }
                return None;
            }
        }
        KnownBlocks::restore(answer, self.earlier_answer(origin)?)
    }
}
