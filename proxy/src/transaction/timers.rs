//! What the coordinator does as time passes: it gives up stalled attempts, sends signs of life, and lets homes drop decisions.

use super::attempt::{Attempt, End};
use super::{Coordinator, Transaction};
use ringfort_ordered::OrderedMap;
use ringfort_resp::error_reply;
use ringfort_ring::PartitionId;
use ringfort_session::link::Failure;
use ringfort_wire::distributed::Step;

/// Age from which an attempt gives up if one of its partitions cannot be reached, in µs. A redirection takes less.
pub(super) const UNREACHABLE_US: u64 = 50_000;
/// How long at least an attempt keeps a hold above one that is unanswered, in µs. Even a `Hold` that may not wait in its partition
/// can wait in its lane, behind writes that wait for other attempts. Those attempts may in turn wait for the higher hold.
pub(super) const OUT_OF_ORDER_US: u64 = 100_000;
const OUT_OF_ORDER_DOUBLINGS_MAX: u8 = 4;
/// Holds that would take longer than this one by one are asked for together again, until the doublings are used up, in µs.
const IN_TURN_US_MAX: u64 = 1_000_000;
/// Interval of an attempt's signs of life, in µs. A partition that does not answer one in this time is not serving.
pub(super) const KEEP_ALIVE_US: u64 = 250_000;
/// Interval at which holds are renewed, in µs. They are stuck after 3 s, so a slow partition may delay several renewals.
pub(super) const RENEW_US: u64 = 500_000;
/// Interval at which the homes are told to drop decisions, in µs. It is well below the second after which a home delivers a
/// decision itself.
pub(super) const FORGET_US: u64 = 200_000;

impl Coordinator {
    /// Does what depends on time. `is_reachable` tells whether the lane of a partition is getting through to its leader,
    /// and `is_backed_up` whether writes wait in it.
    pub(crate) fn sweep(
        &mut self,
        now_us: u64,
        is_reachable: impl Fn(PartitionId) -> bool,
        is_backed_up: impl Fn(PartitionId) -> bool,
    ) {
        self.environment.now_us = now_us;
        self.pass_slow_groups();
        self.give_up_stalled(&is_reachable, is_backed_up);
        self.give_up_lost();
        self.end_waits();
        self.announce();
        while let Some((_, transaction, reply)) =
            self.delayed_errors.pop_front_if(|(due_us, ..)| self.stop_us.min(*due_us) <= now_us)
        {
            self.answer_all(&transaction, &reply);
        }
        let resumed = self.paused.extract_if(.., |(until_us, _)| *until_us <= now_us);
        self.queued.extend(resumed.map(|(_, transaction)| transaction));
        self.start_queued();
        if self.next_keep_alive_us <= now_us {
            self.next_keep_alive_us = now_us + KEEP_ALIVE_US;
            self.send_signs_of_life();
        }
        if self.next_renew_us <= now_us {
            self.next_renew_us = now_us + RENEW_US;
            self.renew_holds(is_reachable);
        }
        if self.next_forget_us <= now_us {
            (self.next_forget_us, self.has_finished) = (now_us + FORGET_US, false);
            (0..self.partitions.len() as u16).for_each(|p| self.forget(PartitionId(p)));
        }
    }

    /// The attempts that are old enough for timers to concern them. Most attempts end sooner, and cost a sweep nothing.
    fn old_attempts(&self) -> impl Iterator<Item = &(Transaction, Attempt)> {
        let all = self.attempts.values().map(|entry| &**entry);
        all.take_while(|(_, attempt)| attempt.started_us() + UNREACHABLE_US <= self.environment.now_us)
    }

    /// Ends the undecided attempts that wait for a long transaction, that need a partition which is not serving, or that
    /// may be part of a deadlock.
    fn give_up_stalled(
        &mut self,
        is_reachable: impl Fn(PartitionId) -> bool,
        is_backed_up: impl Fn(PartitionId) -> bool,
    ) {
        let mut stalled = Vec::new();
        for (transaction, attempt) in self.old_attempts().filter(|(_, attempt)| !attempt.has_sent_commit()) {
            let (deadlines, now_us) = (&transaction.deadlines, self.environment.now_us);
            // A partition is also silent during the attempt's own long `Try`, so silence counts only before that.
            let is_silent = |p: PartitionId| {
                let asked_us = self.partitions[usize::from(p.0)].asked_us;
                attempt.is_taking_holds()
                    && asked_us.is_some_and(|us| {
                        us + deadlines.stretched(self.patience.for_commits(KEEP_ALIVE_US)) <= now_us
                    })
            };
            let suspect =
                attempt.partitions().find(|p| !is_reachable(*p) || is_silent(*p) || self.has_timed_out(*p));
            let is_behind_long = self.held_slots.first_of(attempt.awaited_slots(&transaction.plan)).is_some();
            // The attempt's other holds would delay their clients as long, and an execution would use up its time.
            let yields = is_behind_long && deadlines.may_yield()
                || self.held_slots.first_of(attempt.awaited_further_slots()).is_some();
            // Full lanes can close a cycle of waits, and renewed holds would never end it by getting stuck.
            let is_late = attempt.is_taking_holds()
                && !is_behind_long
                && attempt.answered_us() + deadlines.stretched(self.deadline_us) <= now_us;
            // A further hold cannot be taken in order. Its limit doubles, or a slow disk could end every attempt.
            let limit_us =
                OUT_OF_ORDER_US << transaction.plan.out_of_order_attempts.min(OUT_OF_ORDER_DOUBLINGS_MAX);
            // Holds that are on their way are answered within a commit. Those in a lane may be part of a deadlock, whose
            // length must not count as that of a commit.
            let limit_us = match attempt.partitions().any(&is_backed_up) {
                true => self.patience.for_commits(limit_us),
                false => self.patience.for_holds(limit_us),
            };
            // The holds that were answered could not wait, so a slow answer shows a slow commit. A lane may need two more:
            // one for its session, and one for a copy.
            let is_slow = attempt.answer_us() > OUT_OF_ORDER_US;
            let limit_us = if is_slow { limit_us.max(3 * attempt.answer_us()) } else { limit_us };
            let is_out_of_order = attempt
                .holds_out_of_order_since_us()
                .is_some_and(|us| us + limit_us <= self.environment.now_us);
            if suspect.is_some() || is_late || is_out_of_order || yields || self.stop_us <= now_us {
                stalled.push((attempt.id().number(), suspect, is_late, is_out_of_order));
            }
        }
        for (number, suspect, is_late, is_out_of_order) in stalled {
            if (suspect.is_some() || is_late)
                && let Some(entry) = self.attempts.get_mut(&number)
            {
                entry.0.deadlines.note_stall();
            }
            if is_out_of_order && let Some(entry) = self.attempts.get_mut(&number) {
                let (Transaction { plan, .. }, attempt) = &mut **entry;
                plan.holds_in_turn |= attempt.answer_us() * plan.parts.len() as u64 <= IN_TURN_US_MAX
                    || plan.out_of_order_attempts >= OUT_OF_ORDER_DOUBLINGS_MAX;
                plan.out_of_order_attempts = plan.out_of_order_attempts.saturating_add(1);
            }
            suspect.into_iter().for_each(|p| self.partitions[usize::from(p.0)].is_suspect = true);
            self.end(number, End::Again);
        }
    }

    /// Ends the attempts of pipelines that need a lost partition. Finishers complete those that are committed.
    fn give_up_lost(&mut self) {
        let lost = self.old_attempts().filter_map(|(transaction, attempt)| {
            let p = self.lost_partition_of(&transaction.plan)?;
            let refusal = || End::NotExecuted(error_reply(Failure::NotExecuted.text(p.0)));
            Some((attempt.id().number(), if attempt.has_sent_commit() { End::Unknown(p) } else { refusal() }))
        });
        for (number, end) in lost.collect::<Vec<_>>() {
            self.end(number, end);
        }
    }

    /// Keeps the holds of slow attempts from getting stuck, unless they wait for a home that cannot decide.
    fn renew_holds(&mut self, is_reachable: impl Fn(PartitionId) -> bool) {
        let mut renewed = OrderedMap::<_, Vec<_>>::new();
        for (_, attempt) in self.old_attempts() {
            let is_slow = attempt.started_us() + KEEP_ALIVE_US <= self.environment.now_us;
            let may_finish = attempt.has_sent_large_commit() || attempt.home().is_some_and(&is_reachable);
            if is_slow && may_finish && !attempt.is_refused() {
                attempt
                    .partitions_with_holds()
                    .for_each(|p| renewed.entry(p).or_default().push(attempt.id()));
            }
        }
        renewed.into_iter().for_each(|(p, ids)| self.output.send(0, p, &Step::Renew { ids }));
    }

    fn send_signs_of_life(&mut self) {
        let (mut alive, mut refused) = (OrderedMap::<_, Vec<_>>::new(), Vec::new());
        for (_, attempt) in self.old_attempts() {
            attempt.partitions_with_holds().for_each(|p| alive.entry(p).or_default().push(attempt.id()));
            refused.extend(attempt.is_refused().then(|| attempt.id().number()));
        }
        alive.into_iter().for_each(|(p, ids)| self.keep_alive(p, ids));
        // A `Commit` or `Run` that a full disk has refused is sent again, until the deadline.
        for number in refused {
            let Some((transaction, attempt)) = self.attempts.get_mut(&number).map(|entry| &mut **entry)
            else {
                continue;
            };
            let refused_us = *transaction.deadlines.refused_since_us.get_or_insert(self.environment.now_us);
            let deadline_us = self.stop_us.min(refused_us + self.deadline_us);
            if let Some(end) = attempt.send_refused(
                deadline_us <= self.environment.now_us,
                &transaction.plan,
                &mut self.output,
            ) {
                self.end(number, end);
            }
        }
        self.start_queued();
    }
}
