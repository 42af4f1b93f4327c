//! `Try`: executes a partition's share of a [distributed transaction](super::super::distributed), and undoes it.
//!
//! The proxy needs the replies before it commits, and must know that no limit will stop the writes. Only the leader does
//! this, outside the log, on its own store: the undo log brings the store back to the state that all replicas share.
//!
//! Nothing changes a held slot, so a `Try` needs no lease and keeps no state. Any leader can repeat it.

use super::run::Run;
use super::{DISCARDED, fetch};
use crate::shard::machine::distributed::{Conditions, TryLimit};
use crate::shard::machine::out_of_memory::name_node;
use crate::shard::machine::script::Keyspace;
use crate::shard::machine::undo::{self, Abort, Limit};
use crate::shard::machine::{MALFORMED, PartitionMachine, SLICES_PER_TURN, parse};
use ringfort_resp::{Command, Protocol, ReplyWriter};
use ringfort_store::{ApplyContext, MemoryLimit, Store, Task};
use ringfort_wire::distributed::{AttemptId, StepAnswer, Write, WriteSource, Writes};

/// Collects the writes that the transaction's `Run` must repeat.
#[derive(Debug, Default)]
pub(super) struct TriedWrites {
    /// The encoded writes.
    pub(super) bytes: Vec<u8>,
    /// The offset of the next command among the transaction's commands.
    next_offset: usize,
    /// The offset of the last started command, if it may write.
    write_offset: Option<usize>,
}

impl TriedWrites {
    /// Notes that the next command starts.
    #[inline(never)]
    pub(super) fn begin(&mut self, command: &[u8]) {
        let known = command.first_chunk().and_then(|number| Command::from_u16(u16::from_le_bytes(*number)));
        self.write_offset = known.is_some_and(|command| !Store::is_read(command)).then_some(self.next_offset);
        self.next_offset += size_of::<u32>() + command.len();
    }

    /// Notes that the last started command, which is no script, has answered `reply`.
    #[inline(never)]
    pub(super) fn end(&mut self, seed: u64, reply: &[u8]) {
        // A command that fails changes nothing.
        if let Some(offset) = self.write_offset.filter(|_| !reply.starts_with(b"-")) {
            Write::new(seed, Some(reply), WriteSource::Offset(offset as u32)).encode(&mut self.bytes);
        }
    }
}

impl PartitionMachine {
    /// Tries the commands of the encoded `exec` for an attempt, and appends the answer.
    ///
    /// If that needs more turns, returns a task instead. Until the task has ended, the caller must neither read the state
    /// nor apply an entry nor start a snapshot.
    pub(in crate::shard) fn dry_run(
        &mut self,
        id: AttemptId,
        seed: u64,
        exec: &[u8],
        steps: usize,
        answer: &mut Vec<u8>,
    ) -> Option<Task> {
        let (Some((granted, announced)), Some(claim)) =
            (self.queues.grant_of(id), self.queues.claim_of(id).cloned())
        else {
            StepAnswer::Lost.encode(answer);
            return None;
        };
        let Some((body, Command::Exec, args)) = parse(exec) else {
            ReplyWriter::new(answer, Protocol::Resp2).error(MALFORMED);
            return None;
        };
        let (mut out, protocol) = (Vec::new(), body.protocol);
        let (context, limit) =
            (ApplyContext { log_time_ms: granted.time_ms, seed }, self.try_limit(&claim, announced));
        // Whether memory is full was decided with the hold. The present quota may be low because of this very transaction.
        let run = self.under_limit(claim.deciding_limit(&self.store), |machine| {
            machine.begin_exec(&args, granted.time_ms, true, &mut ReplyWriter::new(&mut out, protocol))?;
            Some(Run::new(machine, args[1], context, granted.level, limit.run, 0, steps))
        });
        let Some(mut run) = run else {
            name_node(&mut out, claim.full_node.as_deref().unwrap_or_default());
            if out.starts_with(b"-") { StepAnswer::Error(&out) } else { StepAnswer::WatchedKeyChanged }
                .encode(answer);
            return None;
        };
        let (commands, present, bytes_before) = (args[1], self.conditions(), self.store.logical_bytes());
        run.make_dry();
        run.locations = fetch(&self.store, commands).into_iter();
        self.begin_run();
        let progress = without_quota(&mut self.store, granted, present, |store| {
            run.run_first_slices(
                &mut Keyspace::Logged(store),
                commands,
                &mut ReplyWriter::new(&mut out, protocol),
            )
        });
        let growth = self.store.logical_bytes().saturating_sub(bytes_before);
        // From now on the hold counts with what it really adds, or as long as that is unknown with what it may add.
        match progress {
            Ok(true) if growth <= limit.growth_max => self.queues.set_growth(id, growth),
            Ok(false) if limit.run.is_reservation => self.queues.set_growth(id, limit.growth_max),
            Ok(false) => {}
            Ok(true) | Err(_) => self.queues.set_growth(id, 0),
        }
        if let Some(ended) = answer_of(progress, &mut run, &out, growth, limit) {
            if self.store.undo_roll_back(steps.saturating_mul(SLICES_PER_TURN)) {
                answer.extend_from_slice(&ended);
                return None;
            }
            return self.undo_run(ended, steps, &mut ReplyWriter::new(answer, protocol));
        }
        let commands = run.take_rest(commands);
        Some(undo::task(steps, move |store| {
            let progress = without_quota(store, granted, present, |store| {
                run.resume_task(store, None, &commands, &mut ReplyWriter::new(&mut out, protocol))
            });
            // `Err` makes the task undo the writes, whatever the outcome.
            answer_of(progress, &mut run, &out, store.logical_bytes().saturating_sub(bytes_before), limit)
                .map(Err)
        }))
    }

    /// Undoes a [dry run](Self::dry_run) whose task was dropped.
    pub(in crate::shard) fn abandon_dry_run(&mut self) {
        while self.store.is_undo_open() && !self.store.undo_roll_back(usize::MAX) {}
    }
}

/// Calls `execute` under the conditions of a grant, and without a quota. New keys then stay out of eviction's small queue,
/// which the `Run` would put them into a second time.
fn without_quota<T>(
    store: &mut Store,
    granted: Conditions,
    present: Conditions,
    execute: impl FnOnce(&mut Store) -> T,
) -> T {
    let limit = *store.limit();
    store.set_limit(MemoryLimit { quota_bytes: 0, ..limit });
    let result = granted.during(store, present, execute);
    store.set_limit(limit);
    result
}

/// The encoded answer of a run that has added `growth` logical bytes, and has ended with the replies in `out`; `None` while
/// it needs more turns.
fn answer_of(
    progress: Result<bool, Box<Abort>>,
    run: &mut Run,
    out: &[u8],
    growth: u64,
    limit: TryLimit,
) -> Option<Vec<u8>> {
    if matches!(progress, Ok(false)) {
        return None;
    }
    let writes = run.end_dry();
    Some(match progress {
        Ok(_) if growth > limit.growth_max => StepAnswer::NeedsRoom(growth).to_vec(),
        Ok(_) => StepAnswer::Tried { reply: out, writes: Writes::new(&writes), work: run.work }.to_vec(),
        Err(abort) if abort.limit == Limit::Reservation => StepAnswer::NeedsRoom(growth).to_vec(),
        Err(abort) => abort.reply(DISCARDED),
    })
}
