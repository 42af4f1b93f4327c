//! Schedules the `Try` steps of distributed transactions.
//!
//! A `Try` writes to the leader's store and undoes that (`machine/transaction/dry_run.rs`). Most do so at once. A long one
//! runs in slices, and makes its group [busy](crate::shard::Group::is_busy) like a long write. Others wait meanwhile,
//! in the order of their arrival.

use super::Transactions;
use crate::shard::long::RunningTry;
use crate::shard::machine::{TryRequest, parse};
use crate::shard::memory::Memory;
use crate::shard::raft::TICK_MS;
use crate::shard::reads::{BYTES_PER_STEP, ExecutedReads};
use crate::shard::{Context, Machine, Origin, Ports};
use ringfort_resp::Command;
use ringfort_wire::distributed::{AttemptId, KnownBlocks, Step, StepAnswer, TryOptions, split_removals};
use ringfort_wire::request::Status;
use ringfort_wire::transaction::Commands;
use std::collections::VecDeque;

/// Ticks for which a `Try` waits for a long write or for a new leader's first entry. Its transaction then starts again, so
/// that it frees its slots in other partitions.
const DELAY_TICKS_MAX: u64 = 250 / TICK_MS;
/// Ticks between the reports that a `Try` waits for room on its link.
const REPORT_TICKS: u64 = 100 / TICK_MS;
/// Steps charged to the turn for each `Try`, besides the work of its commands.
const TRY_STEPS: usize = 64;

/// The `Try` steps of one group.
#[derive(Debug, Default)]
pub(super) struct Tries {
    waiting: VecDeque<WaitingTry>,
    waiting_bytes: usize,
}

/// The error that takes the place of a `Try`'s answer, if its writes are refused. Its proxy then releases the holds.
/// A transaction that only reads is not refused for the expired keys that it removes.
/// Neither is one that only deletes, which is the way out if the data itself fills the disk.
fn refusal_of(refusal: Option<&'static [u8]>, answer: &[u8], only_deletes: bool) -> Option<&'static [u8]> {
    let refusal = refusal.filter(|_| !only_deletes)?;
    let StepAnswer::Tried { writes, .. } = StepAnswer::decode(answer)? else { return None };
    (!split_removals(writes).1.is_empty()).then_some(refusal)
}

/// Whether an encoded EXEC does nothing but delete and flush.
fn only_deletes(exec: &[u8]) -> bool {
    use Command::{Del, FlushAll, FlushDb, Unlink};
    let deletes = |command: &[u8]| matches!(parse(command), Some((_, Del | Unlink | FlushDb | FlushAll, _)));
    parse(exec).is_some_and(|(.., args)| args.last().is_some_and(|commands| Commands(commands).all(deletes)))
}

#[derive(Debug)]
struct WaitingTry {
    origin: Origin,
    id: AttemptId,
    seed: u64,
    options: TryOptions,
    exec: Vec<u8>,
    known: KnownBlocks,
    /// The batch that must be applied first, because it has the functions that the commands call.
    after_batch: u64,
    /// Ticks for which it has waited for something other than another `Try`.
    delay_ticks: u64,
    /// Ticks until its proxy is told again that it waits for the link.
    report_ticks: u64,
}

impl WaitingTry {
    fn bytes(&self) -> usize {
        self.exec.len() + self.known.bytes()
    }

    fn waits_for_link(&self, ports: &impl Ports) -> bool {
        ports.delays_try(self.origin, self.known.bytes() != 0)
    }
}

impl Transactions {
    /// Queues a `Try`. `is_after_queued` says that it must see the writes that are queued now.
    pub(super) fn queue_try(
        &mut self,
        cx: &mut Context,
        origin: Origin,
        step: &Step<'_>,
        is_after_queued: bool,
        ports: &mut impl Ports,
    ) {
        let &Step::Try { id, seed, options, exec } = step else { return };
        if !cx.raft.is_leader() {
            return ports.reply(origin, Status::NotLeader(cx.leader_hint()));
        }
        self.hear_of(&[id]);
        let is_sealed = cx.is_sealed();
        let tries = &mut self.tries;
        // A lane resends its requests after any failure, and a long `Try` must not start again each time.
        let running =
            cx.long.running_try.iter_mut().map(|running| ((running.id, running.number), &mut running.origin));
        let mut known = running.chain(
            tries
                .waiting
                .iter_mut()
                .map(|waiting| ((waiting.id, waiting.options.number), &mut waiting.origin)),
        );
        if let Some((_, earlier)) = known.find(|(other, _)| *other == (id, options.number)) {
            ports.reply(std::mem::replace(earlier, origin), Status::Retry);
        } else if tries.waiting_bytes > cx.limits.queue_bytes || is_sealed {
            ports.reply(origin, Status::Busy);
        } else {
            let after_batch = if is_after_queued { cx.writes.queue.last_batch() } else { 0 };
            let (known, exec) = KnownBlocks::split(seed, options, exec);
            tries.waiting_bytes += exec.len() + known.bytes();
            tries.waiting.push_back(WaitingTry {
                origin,
                id,
                seed,
                options,
                exec: exec.to_vec(),
                after_batch,
                known,
                delay_ticks: 0,
                report_ticks: 0,
            });
        }
    }

    #[inline]
    pub(in crate::shard) fn has_waiting_tries(&self) -> bool {
        !self.tries.waiting.is_empty()
    }

    /// Executes the waiting `Try` steps that can run now, and charges their work to `executed`.
    #[inline(never)]
    pub(super) fn serve_tries(
        &mut self,
        cx: &mut Context,
        memory: &mut Memory,
        ports: &mut impl Ports,
        executed: &mut ExecutedReads,
    ) {
        let mut answer = Vec::new();
        while executed.has_room() && can_try(cx) {
            let is_ready = |waiting: &WaitingTry| {
                cx.writes.is_batch_done(waiting.after_batch) && !waiting.waits_for_link(ports)
            };
            let Some(position) = self.tries.waiting.iter().position(is_ready) else { return };
            if self.tries.waiting[position].options.moves_between_nodes && memory.is_past_overdraft(cx) {
                self.tries.waiting[position].options.moves_between_nodes = false;
            }
            let (tries, Machine::Partition(machine)) = (&mut self.tries, &mut cx.machine) else {
                return;
            };
            let Some(waiting) = tries.waiting.remove(position) else { return };
            tries.waiting_bytes -= waiting.bytes();
            let WaitingTry { origin, id, seed, options, exec, known, .. } = waiting;
            answer.clear();
            let only_deletes = cx.writes.refusal.is_some() && only_deletes(&exec);
            let (request, overlays) =
                (TryRequest { id, seed, options, exec: &exec }, executed.overlays.get_or_insert_default());
            match machine.dry_run(request, overlays, cx.limits.turn_steps, &mut answer) {
                Some(long) => {
                    cx.long.running_try =
                        Some(RunningTry { origin, id, number: options.number, long, only_deletes, known })
                }
                None => {
                    let answer = refusal_of(cx.writes.refusal, &answer, only_deletes).unwrap_or(&answer);
                    ports.reply(origin, Status::Done(known.shorten(answer).as_deref().unwrap_or(answer)));
                }
            }
            executed.count(TRY_STEPS + machine.store().take_spent() + answer.len() / BYTES_PER_STEP);
            // The hold now counts with the growth that its `Try` has found.
            memory.update_account(cx);
        }
    }

    /// Answers the waiting `Try` steps that this replica will not execute soon.
    pub(super) fn age_tries(&mut self, cx: &Context, ticks: u64, ports: &mut impl Ports) {
        if !cx.raft.is_leader() {
            return self.redirect_tries(cx, ports);
        }
        // Two large transactions would otherwise make each other start again for ever.
        let delay_ticks = if cx.long.is_trying() { 0 } else { ticks };
        let Tries { waiting, waiting_bytes, .. } = &mut self.tries;
        waiting.retain_mut(|waiting| {
            waiting.report_ticks = waiting.report_ticks.saturating_sub(ticks);
            if !waiting.waits_for_link(ports) {
                waiting.delay_ticks += delay_ticks;
            } else if waiting.report_ticks == 0 {
                waiting.report_ticks = REPORT_TICKS;
                ports.report_delayed(waiting.origin);
            }
            let is_late = waiting.delay_ticks > DELAY_TICKS_MAX;
            if is_late {
                *waiting_bytes -= waiting.bytes();
                ports.reply(waiting.origin, Status::Done(&StepAnswer::Delayed.to_vec()));
            }
            !is_late
        });
    }

    fn redirect_tries(&mut self, cx: &Context, ports: &mut impl Ports) {
        self.tries.waiting_bytes = 0;
        for waiting in std::mem::take(&mut self.tries.waiting) {
            ports.reply(waiting.origin, Status::NotLeader(cx.leader_hint()));
        }
    }

    pub(super) fn give_up_tries(
        &mut self,
        cx: &mut Context,
        running: Option<RunningTry>,
        ports: &mut impl Ports,
    ) {
        self.redirect_tries(cx, ports);
        if let Some(RunningTry { origin, long, .. }) = running
            && let Machine::Partition(machine) = &mut cx.machine
        {
            machine.abandon_dry_run(long);
            ports.reply(origin, Status::NotLeader(cx.leader_hint()));
        }
    }
}

/// Whether a `Try` may start. A new leader may not have applied the hold yet, and a long read may depend on the layout
/// of the keys, which a rollback does not restore.
fn can_try(cx: &mut Context) -> bool {
    cx.is_lease_usable() && !cx.long.delays_entries() && cx.long.turns.may_start_script && !cx.is_sealed()
}

/// Runs one slice of the long `Try`. Returns whether it has ended.
pub(in crate::shard) fn resume_try(cx: &mut Context, memory: &mut Memory, ports: &mut impl Ports) -> bool {
    let (Some(running), Machine::Partition(machine)) = (&mut cx.long.running_try, &mut cx.machine) else {
        return false;
    };
    let Some(answer) = machine.resume_dry_run(&mut running.long) else { return false };
    let answer = refusal_of(cx.writes.refusal, &answer, running.only_deletes).map_or(answer, <[u8]>::to_vec);
    ports.reply_owned(running.origin, running.known.shorten(&answer).unwrap_or(answer));
    cx.long.running_try = None;
    memory.update_account(cx);
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::machine::distributed::testing::exec;

    #[test]
    fn only_deletions_may_use_the_reserve_of_a_full_disk() {
        let commands: [&[&str]; 4] =
            [&["FLUSHDB"], &["DEL a", "FLUSHALL ASYNC"], &["SWAPDB 0 1"], &["FLUSHDB", "INCR a"]];
        assert_eq!(commands.map(|texts| only_deletes(&exec(&[], texts))), [true, true, false, false]);
    }
}
