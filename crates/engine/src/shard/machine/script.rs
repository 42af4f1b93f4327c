//! Runs Lua scripts in a partition. [`ringfort_wire::script`] defines the encoding of their commands.
//!
//! A script that may write is a single command in the log, and every replica runs it. A long script continues as a
//! [`Task`].
//!
//! # Invariants
//! - Where a run pauses affects neither its reply nor its charged units, so replicas may pause at different points.
//! - A read changes nothing that is replicated.

mod bodies;
mod calls;
mod cross_slot;
mod effects;
mod exhausted;
pub(crate) mod libraries;
mod other_slots;
mod run;

pub(super) use calls::Keyspace;
pub(super) use other_slots::OtherSlots;
pub(crate) use run::Running;
pub(super) use run::Suspended;

use super::out_of_memory::GrowthLimit;
use super::undo::{self, Abort, Limit};
use super::{MALFORMED, OUT_OF_MEMORY, PartitionMachine, ReadOutcome, next_seed, parse};
use bodies::{Bodies, Body};
use calls::Calls;
use effects::Effects;
use exhausted::{BUDGET_DIVISOR, Exhausted, ScriptId};
use libraries::Libraries;
use parking_lot::Mutex;
use ringfort_lua::{Engine, Flags, Input, Limits, Pool, Script};
use ringfort_ordered::OrderedSet;
use ringfort_resp::{Command, Protocol, ReplyWriter, Rules};
use ringfort_ring::unsharded_slot;
use ringfort_session::script_client::{self, NOT_READ_ONLY, STEPS_PER_UNIT, ScriptClient, ScriptPermissions};
use ringfort_store::{ExpiredKey, ReadContext, Store, Task};
use ringfort_wire::frame::clock::AHEAD_MS_MAX;
use ringfort_wire::frame::{Reader, WireError};
use ringfort_wire::functions::Functions;
use ringfort_wire::monitored::{LIST_BYTES_MAX, ListBuilder};
use ringfort_wire::request::CommandBody;
use ringfort_wire::script::{LOADED, NO_SCRIPT, count_keys, named_slot};
use ringfort_wire::transaction::Commands;
use run::ScriptRun;
use std::sync::{Arc, Weak};

/// Stands for the slot of a transaction without keys. It is outside the range of real slots.
const NO_SLOT: u16 = u16::MAX;

/// Steps of starting a script that its transaction is not charged. Only scripts far larger than usual take more.
const FREE_START_STEPS: usize = 1024;

pub(super) const OUTDATED: &str = "TRYAGAIN The functions have just changed; the command was not executed";
const MISPLACED: &str = "ERR key belongs to another partition";

/// The work and memory that one run may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Budget {
    pub(crate) units: u64,
    pub(crate) bytes: u64,
}

impl Default for Budget {
    /// The budget of a partition whose log has not set one.
    fn default() -> Self {
        Self { units: 50_000_000, bytes: 256 << 20 }
    }
}

impl Budget {
    /// The limits of a run at a feature level, in the units of the engine.
    pub(super) fn limits(self, rules: Rules) -> Limits {
        script_client::limits(rules, self.units, self.bytes)
    }
}

/// A partition's script state. It is shared with its tasks, which cannot borrow it. The lock is never contended.
#[derive(Debug, Clone, Default)]
pub(super) struct Scripts(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    bodies: Bodies,
    libraries: Libraries,
    budget: Budget,
    /// Running hash of the units and bytes of all logged runs. It exposes replicas that executed differently even if
    /// their keys agree.
    trace: u64,
    /// Logged scripts that have a reduced budget; empty below level 7.
    exhausted: Exhausted,
    /// The last answer of TIME to a logged script, in microseconds since 1970; 0 below level 7.
    time_us: u64,
    /// Not replicated: read-only scripts that have a reduced budget on this replica.
    exhausted_reads: Exhausted,
    /// Not replicated: the scripts that EVAL has brought in the present dry run, for a later EVALSHA in it.
    tried_bodies: Bodies,
    /// Not replicated: see [`PartitionMachine::script_work`].
    work: u64,
    /// Not replicated: the seed of the last read-only run.
    read_seed: u64,
    /// Not replicated: the run that is suspended, if any.
    running: Weak<Running>,
}

/// The environment of one script run.
#[derive(Debug, Clone, Copy)]
struct ScriptContext {
    now_ms: u64,
    /// The partition's log time. A transaction executes at that of its grant instead.
    log_time_ms: u64,
    seed: u64,
    /// Steps per slice.
    steps: usize,
    rules: Rules,
    /// The script's first slot, at first that of its transaction. `None` while it is not known.
    slot: Option<u16>,
    /// Whether memory was full when the script, or its transaction, started.
    is_full: bool,
    growth: GrowthLimit,
    /// What is left of the budget of the script's transaction, in the units of the engine.
    units_max: u64,
    /// Most bytes of the commands that MONITOR gets to see of this run.
    monitored_bytes_max: usize,
    /// Where a script without a slot may find its first key.
    first_slot: FirstSlot,
    /// In a dry run, the last answer of TIME to an earlier script of the transaction, or 0. Otherwise `None`.
    dry_time_us: Option<u64>,
    /// Whether the script [crosses slots](cross_slot) if it needs more than its partition can give it.
    may_cross_slots: bool,
    /// Whether the script may write, but runs as a read for as long as it changes nothing.
    is_tried: bool,
}

/// The slots that a script without KEYS may adopt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FirstSlot {
    /// Any slot of the partition.
    Any,
    /// Transactions hold slots, so only the slot for which the script has waited, if its command [names](named_slot) one.
    Named(Option<u16>),
}

impl ScriptContext {
    /// Whether every replica runs the script, so that it may change the partition's scripts.
    #[inline]
    fn is_logged(&self, keyspace: &Keyspace<'_>) -> bool {
        keyspace.read_context().is_none() && self.dry_time_us.is_none()
    }

    /// Sets the slot of a script that starts in `database` and declares `keys`. Fails if the database is unsharded and
    /// lives in another partition.
    #[inline]
    fn confine(&mut self, database: u8, keys: Words<'_>, store: &Store) -> Result<(), &'static str> {
        let Some(slot) = store.implied_tags().only_slot(database) else {
            self.slot = keys.first().map(|key| store.implied_tags().slot_of(key).0).or(self.slot);
            return Ok(());
        };
        self.slot = Some(slot.0);
        (store.first_slot()..=store.last_slot()).contains(&slot.0).then_some(()).ok_or(MISPLACED)
    }
}

/// Identifies the script of a run, and describes its budget.
#[derive(Debug, Clone, Copy)]
struct Grant {
    script: ScriptId,
    kind: GrantKind,
    /// The most bytes of the undo log.
    undo_bytes_max: usize,
    /// What starting the script costs its transaction, in steps.
    start_steps: usize,
}

/// Which part of the budget a run has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum GrantKind {
    /// At least half of it.
    Full,
    /// The part for a script that has exhausted it lately.
    Reduced,
    /// The lesser part that earlier commands of the transaction have left. A script is not blamed for exhausting that.
    Rest,
}

/// The state of a script after its first slices.
pub(super) enum Begun {
    /// The script has written its reply, unless it was aborted.
    Ended(Ended),
    Suspended(Box<Suspended>),
}

/// How a run has ended.
pub(super) struct Ended {
    /// What the run costs its transaction, in the units of the engine.
    pub(super) units: u64,
    /// Set if a limit has ended the run, whose writes must then be undone. Never set below level 7.
    pub(super) abort: Option<Box<Abort>>,
    /// What the script has done, if it has started in a dry run.
    pub(super) effects: Option<Box<Effects>>,
    /// The slots that the script has used, unless it had only the one that it started with.
    pub(super) slots: OrderedSet<u16>,
}

impl Ended {
    fn unstarted(units: u64, abort: Option<Box<Abort>>) -> Self {
        Self { units, abort, effects: None, slots: OrderedSet::new() }
    }
}

/// Why a script has not started.
struct StartError {
    error: Vec<u8>,
    /// The limit that a library's top-level code has met, if it has.
    limit: Option<Limit>,
    /// What the attempt costs its transaction, in the units of the engine.
    units: u64,
}

impl<T: Into<Vec<u8>>> From<T> for StartError {
    fn from(error: T) -> Self {
        Self { error: error.into(), limit: None, units: 0 }
    }
}

/// An engine that is ready to run a script.
struct Started {
    engine: Box<Engine>,
    /// The flags that the script declares.
    flags: Option<Flags>,
    grant: Grant,
}

/// A command that [runs Lua](Command::is_script).
#[derive(Debug, Clone, Copy)]
pub(super) struct Invocation<'a> {
    command: Command,
    database: u8,
    args: &'a [&'a [u8]],
    /// Whether the script's commands [follow its reply](ringfort_wire::monitored).
    is_monitored: bool,
    /// Whether the sender can run the script as a distributed transaction.
    may_cross_slots: bool,
    /// Whether the script reports the undeclared keys that it reads.
    wants_report: bool,
    /// The encoded rights of a restricted user. They come with the command, because the replicas' maps differ in age.
    rights: Option<&'a [u8]>,
}

/// The state shared by the scripts of one EXEC.
#[derive(Debug)]
pub(super) struct InTransaction {
    scripts: Scripts,
    script_context: ScriptContext,
    pub(super) other_slots: OtherSlots,
}

impl PartitionMachine {
    /// Applies a logged script. Returns a task if it needs more turns.
    #[inline(never)]
    pub(super) fn apply_script(
        &mut self,
        invocation: Invocation<'_>,
        seed: u64,
        growth: GrowthLimit,
        steps: usize,
        reply: &mut ReplyWriter<'_>,
    ) -> Option<Task> {
        let script_context =
            ScriptContext { seed, ..self.script_context(self.log_time_ms, self.rules, growth, steps) };
        let other_slots = self.other_slots(self.rules, &self.awaited_slots);
        self.begin_run();
        let keyspace = &mut Keyspace::Logged(&mut self.store);
        match self.scripts.begin(keyspace, script_context, other_slots, invocation, reply) {
            Begun::Ended(Ended { abort: None, .. }) => {
                self.commit_run();
                None
            }
            Begun::Ended(Ended { abort: Some(abort), .. }) => self.undo_run(abort.reply(""), steps, reply),
            Begun::Suspended(script) => Some(task_of(script, steps)),
        }
    }

    /// Executes a read-only script. If it needs more turns, its task blocks the partition's writes.
    #[inline(never)]
    pub(super) fn read_script(
        &self,
        invocation: Invocation<'_>,
        context: ReadContext,
        reply: &mut ReplyWriter<'_>,
    ) -> (ReadOutcome, Option<Task>) {
        let (start, mut expired) = (reply.len(), Vec::new());
        let keyspace = &mut Keyspace::Read(&self.store, context, &mut expired);
        let script_context =
            self.script_context(context.now_ms, self.read_rules(), GrowthLimit::NONE, context.steps);
        let other_slots = self.other_slots(script_context.rules, &[]);
        let task = match self.scripts.begin(keyspace, script_context, other_slots, invocation, reply) {
            Begun::Ended(ended) => {
                if let Some(abort) = ended.abort {
                    reply.raw(&abort.reply(""));
                }
                None
            }
            Begun::Suspended(script) => Some(task_of(script, context.steps)),
        };
        // A task cannot wait for expired keys to be deleted, so check the declared keys now.
        if task.is_some()
            && !context.is_replica
            && let Ok((_, keys, _)) = invocation.split()
        {
            self.find_expired(context.now_ms, invocation.database, keys, &mut expired);
        }
        if expired.is_empty() {
            return (ReadOutcome::Done, task);
        }
        // Discard the result. The script runs again once the log has deleted these keys.
        reply.truncate(start);
        expired.sort_unstable();
        expired.dedup();
        (ReadOutcome::Expired(expired), None)
    }

    /// Prepares the context for the scripts among an EXEC's commands; `None` if there are none.
    pub(super) fn scripts_among(
        &self,
        commands: &[u8],
        now_ms: u64,
        rules: Rules,
        growth: GrowthLimit,
        steps: usize,
    ) -> Option<InTransaction> {
        Commands(commands)
            .find(|command| command.first_chunk().is_some_and(|n| is_script(u16::from_le_bytes(*n))))?;
        let is_monitored =
            |command: &&[u8]| CommandBody::decode(command).is_ok_and(|body| body.is_monitored());
        let script_context = ScriptContext {
            slot: Some(self.first_slot_among(commands).map_or(NO_SLOT, |slot| slot.0)),
            monitored_bytes_max: LIST_BYTES_MAX / Commands(commands).filter(is_monitored).count().max(1),
            ..self.script_context(now_ms, rules, growth, steps)
        };
        let other_slots = self.other_slots(rules, &self.awaited_slots);
        Some(InTransaction { scripts: self.scripts.clone(), script_context, other_slots })
    }

    /// Whether an EXEC's commands name a script that may have been evicted.
    pub(super) fn may_have_evicted_script(&self, commands: &[u8]) -> bool {
        self.scripts.0.lock().bodies.may_have_evicted(commands)
    }

    /// Whether a function call needs a newer version of the libraries than the partition has.
    pub(super) fn lacks_functions(&self, call: &CommandBody<'_>) -> bool {
        let needed = call.args().ok().and_then(|args| needed_version(&args));
        needed.is_some_and(|needed| self.functions_version() < needed)
    }

    fn script_context(&self, now_ms: u64, rules: Rules, growth: GrowthLimit, steps: usize) -> ScriptContext {
        ScriptContext {
            now_ms,
            log_time_ms: self.log_time_ms,
            seed: 0,
            steps,
            rules,
            slot: None,
            is_full: self.store.is_full() || self.is_overdrawn(),
            growth,
            units_max: u64::MAX,
            monitored_bytes_max: LIST_BYTES_MAX,
            first_slot: if self.may_delay_commands() { FirstSlot::Named(None) } else { FirstSlot::Any },
            dry_time_us: None,
            may_cross_slots: false,
            is_tried: false,
        }
    }

    /// The work and memory that one run may use.
    pub(crate) fn script_budget(&self) -> Budget {
        self.scripts.0.lock().budget
    }

    /// Total charge of all logged scripts since this replica started or was restored. It is in steps, three to a unit
    /// of `script-units`, or in units below feature level 7.
    pub fn script_work(&self) -> u64 {
        self.scripts.0.lock().work
    }

    /// Version of the partition's function libraries.
    pub(crate) fn functions_version(&self) -> u64 {
        self.scripts.0.lock().libraries.version
    }

    /// The number of stored scripts, and their size in bytes.
    pub(crate) fn scripts_kept(&self) -> [u64; 2] {
        self.scripts.0.lock().bodies.size()
    }

    /// The suspended script, if any.
    pub(crate) fn running_script(&self) -> Option<Arc<Running>> {
        self.scripts.0.lock().running.upgrade()
    }
}

/// [`Command::is_script`] for a command number.
#[inline]
pub(super) fn is_script(command: u16) -> bool {
    (Command::Eval as u16..=Command::FCallRo as u16).contains(&command)
}

/// The version of the libraries that the sender of a function call knows, which is the call's last argument.
fn needed_version(args: Words<'_>) -> Option<u64> {
    args.last()?.first_chunk().map(|version| u64::from_le_bytes(*version))
}

/// Creates the task of a suspended script that is no part of a transaction.
#[cold]
fn task_of(mut script: Box<Suspended>, steps: usize) -> Task {
    undo::task(steps, move |store| {
        let (reply, ended) = script.resume(store)?;
        Some(ended.abort.map_or(Ok(reply), |abort| Err(abort.reply(""))))
    })
}

impl InTransaction {
    /// Lets the scripts collect their [effects](effects), and change nothing but keys.
    pub(super) fn make_dry(&mut self) {
        self.script_context.dry_time_us = Some(0);
        self.other_slots = OtherSlots::None;
        self.scripts.0.lock().tried_bodies = Bodies::default();
    }

    /// Replaces the limit on growth, before the first script starts.
    pub(super) fn limit_growth(&mut self, growth: GrowthLimit) {
        self.script_context.growth = growth;
    }

    /// Appends the effects of a script to the encoded `writes` of its dry run.
    pub(super) fn keep_effects(&mut self, effects: Effects, writes: &mut Vec<u8>) {
        writes.extend_from_slice(&effects.writes);
        self.script_context.dry_time_us = self.script_context.dry_time_us.max(Some(effects.time_us));
    }

    /// Starts `command` if it is a script, and otherwise returns `None`. The script may use at most `units_max`.
    pub(super) fn begin(
        &self,
        keyspace: &mut Keyspace<'_>,
        seed: u64,
        units_max: u64,
        command: &[u8],
        reply: &mut ReplyWriter<'_>,
    ) -> Option<Begun> {
        let (body, command, args) = parse(command).filter(|(_, command, _)| command.is_script())?;
        let invocation = Invocation::new(&body, command, &args);
        let script_context = ScriptContext { seed, units_max, ..self.script_context };
        Some(self.scripts.begin(keyspace, script_context, self.other_slots.clone(), invocation, reply))
    }
}

/// A keyspace that treats expired keys as absent, for a read that cannot wait for their deletion. `none` stays empty.
pub(super) fn hiding_expired<'a>(
    store: &'a Store,
    context: ReadContext,
    none: &'a mut Vec<ExpiredKey>,
) -> Keyspace<'a> {
    Keyspace::Read(store, ReadContext { is_replica: true, ..context }, none)
}

type Words<'a> = &'a [&'a [u8]];

impl<'a> Invocation<'a> {
    #[inline]
    pub(super) fn new(body: &CommandBody<'a>, command: Command, args: Words<'a>) -> Self {
        let (is_monitored, may_cross_slots) = (body.is_monitored(), body.may_cross_slots());
        Self {
            command,
            database: body.database(),
            args,
            is_monitored,
            may_cross_slots,
            wants_report: body.wants_report(),
            rights: body.rights(),
        }
    }

    /// The arguments as the client sent them, without the library version that is appended to an FCALL.
    fn as_sent(self) -> Words<'a> {
        &self.args[..self.args.len().saturating_sub(self.command.is_function_call().into())]
    }

    /// Splits the arguments into the script's body or name, KEYS and ARGV.
    fn split(self) -> Result<(&'a [u8], Words<'a>, Words<'a>), &'static str> {
        let [script, numkeys, rest @ ..] = self.as_sent() else { return Err(MALFORMED) };
        let count =
            count_keys(numkeys, rest.len()).or_else(|error| named_slot(numkeys).map(|_| 0).ok_or(error))?;
        let (keys, arguments) = rest.split_at(count);
        Ok((script, keys, arguments))
    }
}

impl Scripts {
    /// Whether the script that `command` names or brings in `script` [may need the C library](Script::may_need_c_library).
    pub(super) fn may_need_c_library(
        &self,
        command: Command,
        script: &[u8],
        newest: Option<&Functions>,
    ) -> bool {
        let state = self.0.lock();
        let compiled = match (command, newest) {
            (Command::Eval | Command::EvalRo, _) => Body::of(script).ok().map(|body| body.compiled()),
            (Command::EvalSha | Command::EvalShaRo, _) => {
                state.bodies.find(script).map(|(body, _)| body.compiled())
            }
            (_, Some(newest)) => newest
                .library_of(script)
                .and_then(|(library, _)| Some(Body::of(&library.code).ok()?.compiled_library())),
            (_, None) => state.libraries.find(script).ok().map(|function| function.body.compiled_library()),
        };
        compiled.and_then(Result::ok).is_some_and(|script| script.may_need_c_library())
    }

    /// Gives all scripts their whole budget back. After a return of the time, a reduced one would last for too long.
    pub(super) fn forget_exhausted(&self) {
        let mut state = self.0.lock();
        state.exhausted = Exhausted::default();
        state.exhausted_reads = Exhausted::default();
    }

    /// Executes a command [about scripts](Command::is_about_scripts). The ones that write are only ever applied from
    /// the log.
    #[cold]
    pub(super) fn execute_admin(
        &self,
        command: Command,
        args: &[&[u8]],
        store: &Store,
        rules: Rules,
        reply: &mut ReplyWriter<'_>,
    ) {
        let state = &mut *self.0.lock();
        match (command, args) {
            (Command::ScriptKeep, [origin, text]) => {
                let kept = compile(text, store).and_then(|(body, _)| match *origin == LOADED {
                    true => state.bodies.load(body, rules).map_err(Vec::from),
                    false => {
                        state.bodies.record_evaluated(body);
                        Ok(())
                    }
                });
                match kept {
                    Ok(()) => reply.ok(),
                    Err(error) => reply.error_bytes(&error),
                }
            }
            (Command::FunctionKeep, [libraries]) => {
                state.libraries.keep(libraries);
                reply.ok();
            }
            (Command::ScriptCount, names) => {
                store.count_spent(names.len() * state.bodies.search_steps());
                state.bodies.count(names, reply);
            }
            (Command::ScriptBody, [name]) => match state.bodies.find(name) {
                Some((body, _)) => reply.bulk(&body.text),
                None => reply.null(),
            },
            (Command::ScriptFlush, []) => {
                state.bodies = Bodies::default();
                reply.ok();
            }
            (Command::ScriptBudget, &[units, bytes])
                if let (Ok(units), Ok(bytes)) = (units.try_into(), bytes.try_into()) =>
            {
                state.set_budget(Budget {
                    units: u64::from_le_bytes(units),
                    bytes: u64::from_le_bytes(bytes),
                });
                reply.ok();
            }
            (Command::ScriptTime, &[time_us]) if let Ok(time_us) = time_us.try_into() => {
                state.time_us = state.time_us.max(u64::from_le_bytes(time_us));
                reply.ok();
            }
            _ => reply.error(MALFORMED),
        }
    }

    /// Runs the first slices of a script.
    fn begin(
        &self,
        keyspace: &mut Keyspace<'_>,
        script_context: ScriptContext,
        other_slots: OtherSlots,
        invocation: Invocation<'_>,
        reply: &mut ReplyWriter<'_>,
    ) -> Begun {
        let mut run = match self.start(keyspace, script_context, other_slots, invocation, reply.protocol()) {
            Ok(run) => run,
            Err(StartError { error, limit: Some(limit), units }) if script_context.rules.undoes_runs() => {
                return Begun::Ended(Ended::unstarted(units, Some(Abort::new(limit, &error))));
            }
            Err(StartError { error, units, .. }) => {
                reply.error_bytes(&error);
                return Begun::Ended(Ended::unstarted(units, None));
            }
        };
        if run.run_first_slices(keyspace, reply.buffer()) {
            return Begun::Ended(run.end(self, keyspace.read_context().is_none()));
        }
        Begun::Suspended(run.suspend(self.clone(), invocation, keyspace.read_context()))
    }

    #[inline]
    fn start(
        &self,
        keyspace: &Keyspace<'_>,
        mut script_context: ScriptContext,
        other_slots: OtherSlots,
        invocation: Invocation<'_>,
        protocol: Protocol,
    ) -> Result<ScriptRun, StartError> {
        let (script, keys, arguments) = invocation.split()?;
        script_context.confine(invocation.database, keys, keyspace.store())?;
        // Below this level a run cannot be undone. In an unsharded database only FLUSHALL and SWAPDB need more.
        script_context.may_cross_slots = invocation.may_cross_slots
            && script_context.rules.undoes_runs()
            && unsharded_slot(invocation.database).is_none();
        if let FirstSlot::Named(slot) = &mut script_context.first_slot {
            *slot = named_slot(invocation.args[1]).map(|slot| slot.0);
        }
        let (state, is_read) = (&mut *self.0.lock(), keyspace.read_context().is_some());
        script_context.is_tried =
            is_read && script_context.may_cross_slots && script_context.rules.spans_slots();
        // A read has no log entry to supply a seed, so it uses a local sequence.
        if is_read {
            state.read_seed = next_seed(state.read_seed ^ script_context.now_ms);
            script_context.seed = state.read_seed;
        }
        // Scramble the seed, or the script would draw the same sequence as the entry's next operations.
        script_context.seed = script_context.seed.rotate_left(29);
        let input =
            Input { keys, arguments, seed: script_context.seed, is_resp3: protocol == Protocol::Resp3 };
        let Started { mut engine, flags, grant } =
            state.start(invocation, script, &input, keyspace, &script_context)?;
        if script_context.rules.charges_work() {
            engine.set_turn_units(STEPS_PER_UNIT as u8);
        }
        let permissions = ScriptPermissions::new(invocation.command, flags);
        script_context.is_tried &= permissions.may_write();
        if script_context.is_tried
            && state.needs_log(invocation.command, script, keyspace.store(), &script_context)
        {
            Pool::local(|pool| pool.give_back(engine));
            return Err(StartError { limit: Some(Limit::NeedsLog), ..Vec::new().into() });
        }
        script_context.is_full &= !permissions.allows_oom();
        if permissions.is_refused() || (script_context.is_full && permissions.needs_free_memory()) {
            // The start has done work, such as a library's top-level code, which a transaction could repeat without bound.
            let units = engine.units_used() + grant.start_steps as u64;
            Pool::local(|pool| pool.give_back(engine));
            let error = if permissions.is_refused() { NOT_READ_ONLY } else { OUT_OF_MEMORY };
            return Err(StartError { units, ..error.into() });
        }
        let may_write = !is_read && permissions.may_write() || script_context.is_tried;
        // Scripts of one millisecond get distinct times, because rate limiters name their requests by them.
        let has_returned = script_context.rules.returns_time()
            && (state.time_us / 1000).saturating_sub(script_context.log_time_ms) > AHEAD_MS_MAX;
        let last_us =
            if has_returned { 0 } else { state.time_us }.max(script_context.dry_time_us.unwrap_or(0));
        let earliest_us =
            if script_context.rules.has_distinct_script_times() { last_us.saturating_add(1) } else { 0 };
        let time_us = script_context.now_ms.saturating_mul(1000).max(earliest_us);
        let mut client = ScriptClient::new(script_context.rules, invocation.database, time_us, may_write);
        if let Some(rights) = invocation.rights {
            client.restrict(rights).map_err(|_| MALFORMED)?;
        }
        if invocation.wants_report {
            client.report_reads(keys);
        }
        let mut calls = Calls::new(script_context, grant, client, keyspace.store());
        if script_context.may_cross_slots {
            calls.allow(other_slots, keys, keyspace.store());
        }
        if invocation.is_monitored {
            calls.monitored = Some(Box::new(ListBuilder::new(script_context.monitored_bytes_max)));
        }
        if script_context.dry_time_us.is_some() {
            let effects = calls.effects.insert(Box::default());
            if matches!(invocation.command, Command::Eval | Command::EvalRo) {
                effects.add_evaluated(script);
            }
        }
        Ok(ScriptRun::new(engine, calls))
    }

    /// Appends what is replicated: the budget's units and bytes and the trace (8 each), then the bodies and the libraries.
    /// From level 7 on, the scripts with a reduced budget and the last answer of TIME (8) follow.
    pub(super) fn encode(&self, rules: Rules, out: &mut Vec<u8>) {
        let state = self.0.lock();
        for number in [state.budget.units, state.budget.bytes, state.trace] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        state.bodies.encode(rules, out);
        state.libraries.encode(out);
        if rules.charges_work() {
            state.exhausted.encode(out);
        }
        if rules.has_distinct_script_times() {
            out.extend_from_slice(&state.time_us.to_le_bytes());
        }
    }

    /// A copy of the replicated state, for a child. The texts of the scripts are shared.
    pub(super) fn inherit(&self) -> Self {
        let state = self.0.lock();
        Self(Arc::new(Mutex::new(State {
            budget: state.budget,
            trace: state.trace,
            bodies: state.bodies.clone(),
            libraries: state.libraries.clone(),
            exhausted: state.exhausted.clone(),
            time_us: state.time_us,
            ..State::default()
        })))
    }

    pub(super) fn decode(rules: Rules, r: &mut Reader<'_>) -> Result<Self, WireError> {
        let budget = Budget { units: r.u64()?, bytes: r.u64()? };
        let state = State {
            budget,
            trace: r.u64()?,
            bodies: Bodies::decode(rules, r)?,
            libraries: Libraries::default().decode_next(r)?,
            exhausted: if rules.charges_work() { Exhausted::decode(r)? } else { Exhausted::default() },
            time_us: if rules.has_distinct_script_times() { r.u64()? } else { 0 },
            ..State::default()
        };
        Ok(Self(Arc::new(Mutex::new(state))))
    }
}

impl State {
    fn set_budget(&mut self, budget: Budget) {
        // An operator who raises the budget expects a penalised script to get all of it on its next call.
        if std::mem::replace(&mut self.budget, budget) != budget {
            (self.exhausted, self.exhausted_reads) = Default::default();
        }
    }

    /// Whether a script cannot be tried as a read. Only the log refuses writes, and stores the text of an EVAL.
    fn needs_log(&self, command: Command, script: &[u8], store: &Store, context: &ScriptContext) -> bool {
        let is_new = || Body::of(script).is_ok_and(|body| self.bodies.find(&body.name).is_none());
        context.is_full || store.following() != 0 || command == Command::Eval && is_new()
    }

    /// Decides how much of the budget a script gets.
    #[inline]
    fn grant(
        &self,
        script: ScriptId,
        start_steps: usize,
        keyspace: &Keyspace<'_>,
        script_context: &ScriptContext,
    ) -> (Grant, Limits) {
        let exhausted =
            if script_context.is_logged(keyspace) { &self.exhausted } else { &self.exhausted_reads };
        let full = self.budget.limits(script_context.rules);
        let is_reduced = exhausted.contains(script, script_context.now_ms);
        let (kind, units) = match script_context.units_max {
            rest if is_reduced && rest >= full.units / BUDGET_DIVISOR => {
                (GrantKind::Reduced, full.units / BUDGET_DIVISOR)
            }
            rest if rest < full.units / 2 => (GrantKind::Rest, rest),
            rest => (GrantKind::Full, rest.min(full.units)),
        };
        let start_steps = start_steps.saturating_sub(FREE_START_STEPS);
        (Grant { script, kind, undo_bytes_max: full.bytes, start_steps }, Limits { units, ..full })
    }

    /// Looks up or compiles the script that a command names, and sets up an engine for it.
    #[inline]
    fn start(
        &mut self,
        invocation: Invocation<'_>,
        script: &[u8],
        input: &Input<'_>,
        keyspace: &Keyspace<'_>,
        script_context: &ScriptContext,
    ) -> Result<Started, StartError> {
        let (hash, start_steps, script) = match invocation.command {
            Command::EvalSha | Command::EvalShaRo => {
                let body = match self.bodies.find_for_run(script, script_context.is_logged(keyspace)) {
                    None if script_context.dry_time_us.is_some() => {
                        self.tried_bodies.find_for_run(script, false)
                    }
                    found => found,
                };
                let body = body.ok_or(NO_SCRIPT)?;
                keyspace.store().count_spent(body.start_steps());
                (body.hash, body.start_steps(), body.compiled()?)
            }
            Command::Eval | Command::EvalRo => {
                let (body, script) = compile(script, keyspace.store())?;
                let hash = body.hash;
                // The stored scripts are replicated state, so only a logged EVAL may add to them.
                if script_context.is_logged(keyspace) {
                    self.bodies.record_evaluated(body);
                } else if script_context.dry_time_us.is_some() {
                    self.tried_bodies.record_evaluated(body);
                }
                // The size of the transaction bounds what its EVALs take to start.
                (hash, 0, script)
            }
            _ => return self.start_function(invocation, script, input, keyspace, script_context),
        };
        let mut engine = Pool::local(|pool| pool.take(script_context.rules));
        let (grant, limits) = self.grant(ScriptId(hash), start_steps, keyspace, script_context);
        engine.start(&script, input, limits);
        Ok(Started { engine, flags: script.flags(), grant })
    }

    #[inline(never)]
    fn start_function(
        &self,
        invocation: Invocation<'_>,
        name: &[u8],
        input: &Input<'_>,
        keyspace: &Keyspace<'_>,
        script_context: &ScriptContext,
    ) -> Result<Started, StartError> {
        // The update of the libraries that was queued ahead of this call was lost in a leader change.
        if self.libraries.version < needed_version(invocation.args).ok_or(MALFORMED)? {
            return Err(OUTDATED.into());
        }
        let function = self.libraries.find(name)?;
        let (grant, limits) = self.grant(function.id(), function.start_steps(), keyspace, script_context);
        let (engine, flags) = function.start(name, input, limits, script_context.rules, keyspace.store())?;
        // The call was routed as a read, but the function has since lost its `no-writes` flag.
        if invocation.command == Command::FCall
            && keyspace.read_context().is_some()
            && !script_context.is_tried
            && !flags.has(Flags::NO_WRITES)
        {
            return Err(OUTDATED.into());
        }
        Ok(Started { engine, flags: Some(flags), grant })
    }
}

/// Compiles a script unless this thread has it cached. Compiling is charged one step per byte.
fn compile(text: &[u8], store: &Store) -> Result<(Arc<Body>, Script), Vec<u8>> {
    let body = Body::of(text)?;
    if Arc::strong_count(&body) == 1 {
        store.count_spent(text.len());
    }
    body.compiled().map(|script| (body, script))
}

#[cfg(test)]
mod tests;
