//! One run of a transaction, command by command.

use super::super::out_of_memory::GrowthLimit;
use super::super::script::{Begun, Ended, InTransaction, Keyspace, OtherSlots, Suspended, hiding_expired};
use super::super::undo::{self, Abort, Limit};
use super::super::{PartitionMachine, SLICES_PER_TURN, costs, next_seed};
use super::batch_guard::BatchGuard;
use super::tried_writes::TriedWrites;
use super::{DISCARDED, apply_one, read_one};
use crate::shard::machine::legacy;
use crate::shard::machine::prefetch::PrefetchedCommands;
use ringfort_lua::{Exceeded, Limits};
use ringfort_resp::cost::{Cost, Label};
use ringfort_resp::{Command, ReplyWriter, Rules};
use ringfort_store::{ApplyContext, KeyLocation, REPLY_BYTES_MAX, ReadContext, Store, Task};
use ringfort_wire::Sequence;
use ringfort_wire::carried::{self, reports};
use ringfort_wire::distributed::REPLIES_TOO_LARGE;
use ringfort_wire::transaction::Commands;

/// Steps charged to the turn for each command, in addition to those that the command counts itself.
pub(in crate::shard::machine) const COMMAND_STEPS: usize = 16;
/// Reply bytes that are charged as one more step.
const REPLY_BYTES_PER_STEP: usize = 64;
/// Bytes of the answer to a `Try` that are neither replies nor writes.
const TRIED_FRAMING_BYTES: usize = 13;

const OVER_BUDGET: &[u8] = b"ERR the transaction exceeded its budget";

/// The progress of a transaction through its commands.
pub(super) struct ExecRun {
    /// The seed is that of the last started command.
    context: ApplyContext,
    prefetched: PrefetchedCommands,
    /// Set if the transaction is a batch.
    pub(super) batch_guard: Option<BatchGuard>,
    scripts: Option<InTransaction>,
    growth: GrowthLimit,
    /// The budget, which the transaction's scripts share. `None` below level 7, where no limit aborts it.
    limits: Option<Limits>,
    /// The work that counts towards the budget so far, in steps.
    pub(super) work: u64,
    /// Offset of the transaction's reply in the output buffer.
    start: usize,
    /// Encoded size of the commands that have been started.
    start_bytes: usize,
    /// The last started command, if it is unfinished.
    running: Option<Unfinished>,
    /// Steps per slice.
    steps: usize,
    /// Steps spent in the current slice.
    spent: usize,
    is_too_large: bool,
    /// Whether a command of an import has answered with an error.
    has_import_failed: bool,
    /// Messages published by the transaction's scripts.
    published: Vec<u8>,
    /// The slots in which the run is numbered if it publishes, in any order.
    pub(super) slots: Vec<u16>,
    /// The number of commands that have begun, if the session must know to which of them each message belongs.
    begun: Option<usize>,
    /// The writes so far, if this is a [dry run](super::dry_run).
    tried: Option<Box<TriedWrites>>,
}

/// A command of a transaction that needs more turns.
enum Unfinished {
    Command(Task),
    Script(Box<Suspended>, Option<Label>),
}

impl ExecRun {
    /// Prepares a run whose reply begins at `start`.
    #[inline]
    pub(super) fn new(
        machine: &PartitionMachine,
        commands: &[u8],
        context: ApplyContext,
        rules: Rules,
        growth: GrowthLimit,
        start: usize,
        steps: usize,
    ) -> Self {
        Self {
            context,
            prefetched: PrefetchedCommands::default(),
            batch_guard: None,
            scripts: machine.scripts_among(commands, context.log_time_ms, rules, growth, steps),
            growth,
            limits: rules.undoes_runs().then(|| machine.script_budget().limits(rules)),
            work: 0,
            start,
            start_bytes: 0,
            running: None,
            steps,
            spent: 0,
            is_too_large: false,
            has_import_failed: false,
            published: Vec::new(),
            slots: Vec::new(),
            begun: None,
            tried: None,
        }
    }

    /// Makes this a dry run: it collects its writes, and its scripts change nothing but keys.
    pub(super) fn make_dry(&mut self) {
        self.tried = Some(Box::default());
        self.scripts.iter_mut().for_each(InTransaction::make_dry);
    }

    /// Lets a dry run without scripts do any amount of work.
    pub(super) fn lift_budget(&mut self) {
        if let Some(limits) = &mut self.limits {
            (limits.units, limits.bytes) = (u64::MAX, usize::MAX);
        }
    }

    /// Whether the run may need sequence numbers.
    pub(super) fn may_publish(&self) -> bool {
        self.scripts.is_some() || !self.published.is_empty()
    }

    /// Lets the reply get a sequence number even if no script publishes. `sequence` is `None` if no command names a key.
    pub(super) fn ask_for_sequence_number(&mut self, sequence: Option<Sequence>, rules: Rules) {
        let Some(sequence) = sequence else {
            // If a script uses a key after all, the proxy must number the run.
            return self.scripts.iter_mut().for_each(|scripts| scripts.other_slots = OtherSlots::None);
        };
        reports::put_sequence(&mut self.published, sequence, rules.keeps_unconfirmed_runs());
        self.begun = rules.shares_holds().then_some(0);
    }

    /// Replaces the limit on growth, before the first command starts.
    pub(super) fn limit_growth(&mut self, growth: GrowthLimit) {
        self.growth = growth;
        self.scripts.iter_mut().for_each(|scripts| scripts.limit_growth(growth));
    }

    /// Ends a dry run, and returns its encoded writes.
    pub(super) fn end_dry(&mut self) -> Vec<u8> {
        // An unfinished command may share values with the store, and must be gone before they are restored.
        self.running = None;
        self.tried.take().map_or_else(Vec::new, |tried| tried.bytes)
    }

    /// Copies the commands that have not started. From now on the run must be given that copy.
    fn take_rest(&mut self, commands: &[u8]) -> Vec<u8> {
        commands[std::mem::take(&mut self.start_bytes)..].to_vec()
    }

    /// Runs the first slices. Returns whether the transaction has finished and written its reply.
    #[inline]
    pub(super) fn run_first_slices(
        &mut self,
        keyspace: &mut Keyspace<'_>,
        commands: &[u8],
        reply: &mut ReplyWriter<'_>,
    ) -> Result<bool, Box<Abort>> {
        self.resume(keyspace, commands, self.steps.saturating_mul(SLICES_PER_TURN), reply)
    }

    /// Turns the rest of the transaction into a task, which takes over the reply written so far. `read` is `None` for a
    /// logged transaction.
    #[cold]
    pub(super) fn into_task(
        mut self,
        commands: &[u8],
        read: Option<ReadContext>,
        reply: &mut ReplyWriter<'_>,
    ) -> Task {
        let commands = self.take_rest(commands);
        let (mut out, protocol) = (reply.split_off(std::mem::take(&mut self.start)), reply.protocol());
        undo::task(self.steps, move |store| {
            match self.resume_task(store, read, &commands, &mut ReplyWriter::new(&mut out, protocol)) {
                Ok(is_done) => is_done.then(|| Ok(std::mem::take(&mut out))),
                Err(abort) => {
                    // An unfinished command may share values with the store, and must be gone before they are restored.
                    self.running = None;
                    Some(Err(abort.reply(DISCARDED)))
                }
            }
        })
    }

    /// Runs one slice of the unfinished command, and then one of further commands. Returns whether all are done.
    pub(super) fn resume_task(
        &mut self,
        store: &mut Store,
        read: Option<ReadContext>,
        commands: &[u8],
        reply: &mut ReplyWriter<'_>,
    ) -> Result<bool, Box<Abort>> {
        let before = reply.len();
        match &mut self.running {
            Some(Unfinished::Command(task)) => {
                // Reads use the store between two slices, so each slice is measured by itself.
                let work_before = store.work();
                let answer = task.resume(store);
                self.work += store.work().wrapping_sub(work_before) as u64;
                let Some(answer) = answer else {
                    let unfinished_work = task.unfinished_work() as u64;
                    return self.check_budget(unfinished_work).map(|()| false);
                };
                self.end_command(store, &answer)?;
                reply.raw(&answer);
            }
            Some(Unfinished::Script(script, label)) => {
                if let Some(label) = *label {
                    store.note_cost(Cost::of_slice(label, self.steps));
                }
                let Some((answer, ended)) = script.resume(store) else { return Ok(false) };
                reply.raw(&answer);
                self.end_script(ended, reply.buffer(), before)?;
            }
            None => {}
        }
        self.running = None;
        store.take_spent();
        let mut none = Vec::new();
        let keyspace = &mut match read {
            Some(context) => hiding_expired(store, context, &mut none),
            None => Keyspace::Logged(store),
        };
        self.resume(keyspace, commands, self.steps, reply)
    }

    /// Executes commands until one needs more turns or `steps` are spent. Returns whether all are done.
    fn resume(
        &mut self,
        keyspace: &mut Keyspace<'_>,
        commands: &[u8],
        steps: usize,
        reply: &mut ReplyWriter<'_>,
    ) -> Result<bool, Box<Abort>> {
        self.spent = 0;
        let is_done = self.execute_commands(keyspace, commands, steps, reply);
        keyspace.store().count_spent(self.spent);
        is_done
    }

    #[inline]
    fn execute_commands(
        &mut self,
        keyspace: &mut Keyspace<'_>,
        commands: &[u8],
        steps: usize,
        reply: &mut ReplyWriter<'_>,
    ) -> Result<bool, Box<Abort>> {
        let mut left = Commands(&commands[self.start_bytes..]);
        while self.running.is_none() {
            // The writes of a dry run travel with its replies.
            let tried_bytes = self.tried.as_ref().map_or(0, |tried| TRIED_FRAMING_BYTES + tried.bytes.len());
            let (reply_bytes, bytes_max) =
                (reply.len() - self.start, keyspace.store().limit().reply_bytes_max());
            self.is_too_large |= reply_bytes + self.published.len() + tried_bytes > bytes_max;
            if reply_bytes > bytes_max / 4 && !self.is_too_large {
                // A buffer that grows is in memory twice while it is copied. Reserved pages cost nothing until they are written.
                reply.buffer().reserve_exact(2 * bytes_max - reply_bytes);
            }
            if self.is_too_large {
                if self.limits.is_some() {
                    return Err(Abort::new(
                        Limit::Replies.or_spare_memory(keyspace.store()),
                        REPLIES_TOO_LARGE,
                    ));
                }
                // Without an undo log a transaction must not stop halfway, so it goes on and discards its output.
                reply.truncate(self.start);
            }
            if let (Some(guard), Keyspace::Logged(store)) = (&mut self.batch_guard, &mut *keyspace)
                && store.has_awaited_changes()
            {
                guard.check(store, left.clone().next())?;
            }
            let from_here = left.clone();
            let Some(command) = left.next() else {
                if self.is_too_large {
                    reply.error(legacy::REPLIES_LOST);
                }
                reports::put_further_sequences(&mut self.published, self.slots.drain(..));
                carried::wrap(&self.published, reply.buffer(), self.start);
                return Ok(true);
            };
            if steps < self.spent {
                break;
            }
            let before = reply.len();
            let location = self.prefetched.take(keyspace.store(), from_here);
            self.execute(keyspace, (command, location), reply)?;
            let (store, spent) = (keyspace.store(), keyspace.store().take_spent());
            match &mut self.running {
                None => costs::note_if_costly(store, command, spent, None),
                Some(Unfinished::Command(task)) => costs::note_if_costly(store, command, spent, Some(task)),
                Some(Unfinished::Script(_, label)) => *label = costs::note_start(store, command, spent),
            }
            self.spent += COMMAND_STEPS + spent + (reply.len() - before) / REPLY_BYTES_PER_STEP;
            self.start_bytes = commands.len() - left.0.len();
        }
        Ok(false)
    }

    /// Executes one command, or starts it if it is long.
    #[inline]
    fn execute(
        &mut self,
        keyspace: &mut Keyspace<'_>,
        (command, location): (&[u8], Option<KeyLocation>),
        reply: &mut ReplyWriter<'_>,
    ) -> Result<(), Box<Abort>> {
        self.context.seed = next_seed(self.context.seed);
        self.begun = self.begun.map(|begun| begun + 1);
        let before = reply.len();
        if let Some(tried) = &mut self.tried {
            tried.begin(command);
        }
        if let Some(scripts) = &self.scripts {
            let units_left = self.limits.map_or(u64::MAX, |limits| limits.units.saturating_sub(self.work));
            match scripts.begin(keyspace, self.context.seed, units_left, command, reply) {
                Some(Begun::Ended(ended)) => return self.end_script(ended, reply.buffer(), before),
                Some(Begun::Suspended(script)) => {
                    self.running = Some(Unfinished::Script(script, None));
                    return Ok(());
                }
                None => {}
            }
        }
        let work_before = keyspace.store().work();
        let task = match keyspace {
            // The replies of a dry run are not replicated, so OBJECT may show this replica's access statistics.
            Keyspace::Logged(store)
                if self.tried.is_some() && command.starts_with(&(Command::Object as u16).to_le_bytes()) =>
            {
                let context = ReadContext {
                    now_ms: self.context.log_time_ms,
                    is_use: false,
                    is_replica: true,
                    steps: self.steps,
                };
                read_one(store, &context, command, reply)
            }
            Keyspace::Logged(store) => {
                apply_one(store, &self.context, self.growth.bytes_max, (command, location), self.steps, reply)
            }
            Keyspace::Read(store, context, _) => read_one(store, context, command, reply),
        };
        self.work += keyspace.store().work().wrapping_sub(work_before) as u64;
        match task {
            Some(task) => self.running = Some(Unfinished::Command(task)),
            None => self.end_command(keyspace.store(), &reply.buffer()[before..])?,
        }
        Ok(())
    }

    /// Checks the limits after a command that has finished with `reply`.
    #[inline(always)]
    fn end_command(&mut self, store: &Store, reply: &[u8]) -> Result<(), Box<Abort>> {
        if let Some(tried) = &mut self.tried {
            tried.end(self.context.seed, reply);
        }
        let Some(limits) = self.limits else { return Ok(()) };
        // The budget comes first, because another replica may have stopped inside this command.
        self.check_budget(0)?;
        if store.is_importing() {
            self.check_import(reply)?;
        }
        undo::check_command(store, self.growth, limits.bytes, reply)
    }

    /// Aborts a transaction whose place would make a restarted import skip a command that has failed.
    #[cold]
    fn check_import(&mut self, reply: &[u8]) -> Result<(), Box<Abort>> {
        self.has_import_failed |= reply.starts_with(b"-");
        match self.has_import_failed && reply == Store::PLACED {
            true => Err(Abort::new(Limit::FailedImport, b"ERR a command of the import has failed")),
            false => Ok(()),
        }
    }

    /// Charges a script that has ended, and takes the messages out of its reply, which begins at `start`.
    fn end_script(&mut self, ended: Ended, out: &mut Vec<u8>, start: usize) -> Result<(), Box<Abort>> {
        if let Some(abort) = ended.abort {
            return Err(abort);
        }
        self.batch_guard.iter().try_for_each(|guard| guard.check_script(&out[start..]))?;
        self.work += ended.units;
        self.slots.extend(ended.slots);
        match (&mut self.tried, &mut self.scripts, ended.effects) {
            // The messages stay with the script's reply, so that the proxy can order them among those of other partitions.
            (Some(tried), Some(scripts), Some(effects)) => scripts.keep_effects(*effects, &mut tried.bytes),
            _ => self.take_published(out, start),
        }
        self.check_budget(0)
    }

    #[inline]
    fn check_budget(&self, unfinished_work: u64) -> Result<(), Box<Abort>> {
        match self.limits.is_some_and(|limits| self.work + unfinished_work > limits.units) {
            true => Err(Abort::new(Limit::Engine(Exceeded::Units), OVER_BUDGET)),
            false => Ok(()),
        }
    }

    /// Moves the messages that the reply at `start` [carries](carried) to `published`. They go in front of the
    /// transaction's whole reply.
    #[inline]
    fn take_published(&mut self, out: &mut Vec<u8>, start: usize) {
        if let Some((list, reply)) = carried::split(&out[start..]) {
            // The messages must leave room for a reply.
            match self.published.len() + list.len() <= REPLY_BYTES_MAX / 2 {
                true if let Some(begun) = self.begun => {
                    reports::put_script(&mut self.published, begun - 1, list)
                }
                true => self.published.extend_from_slice(list),
                false => self.is_too_large = true,
            }
            let end = out.len() - reply.len();
            out.drain(start..end);
        }
    }
}
