//! One run of a script, slice by slice.

use super::super::undo::{Abort, Limit};
use super::bodies::Body;
use super::calls::{Calls, Keyspace, Wait};
use super::cross_slot::{self, UNUSED_COUNT};
use super::{Ended, GrantKind, Invocation, Scripts, hiding_expired, next_seed};
use ringfort_lua::{Engine, Pool, Step};
use ringfort_resp::{Command, Protocol, ReplyWriter};
use ringfort_store::{ReadContext, Store};
use ringfort_wire::carried;
use ringfort_wire::script::{ELSEWHERE, elsewhere};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};

/// Number of slices that a script runs before it is first suspended.
const SLICES_AT_ONCE: usize = 16;

/// A run that holds more bytes is suspended after its present slice. The worker can bound only the memory of suspended runs, and
/// the first slices of a script in each of its partitions would otherwise add up to hundreds of megabytes.
const BYTES_AT_ONCE: usize = 512 << 10;

/// Steps charged to the turn for each run, in addition to its units, which count as one step each.
const RUN_STEPS: usize = 16;

/// Appended to the error of a script that has exhausted a reduced budget.
const REDUCED: &str = " It has 1/64 of script-units for a minute after it has used them all; a change of the setting ends that.";

/// What an aborted run adds to the trace. Its units and bytes depend on where the replica has stopped it.
const ABORTED_TRACE: u64 = u64::MAX;

/// Most words of a command that FUNCTION STATS shows, and most bytes per word. The same limits as in the slow log.
const SHOWN_WORDS: usize = 32;
const SHOWN_BYTES: usize = 128;

/// The status of a suspended script.
#[derive(Debug)]
pub(crate) struct Running {
    /// The script's SHA1, or the function's name.
    pub(crate) name: String,
    pub(crate) is_function: bool,
    /// The first words of the command, truncated.
    pub(crate) command: Vec<Vec<u8>>,
    /// Whether other replicas run the script too. If so it cannot be killed, since each would stop at a different
    /// instruction. A script in a dry run counts as logged, because its transaction must not keep half of its writes.
    pub(crate) is_logged: bool,
    pub(crate) is_killed: AtomicBool,
    /// How long the script has run, counted in the replica's ticks.
    pub(crate) age_ms: AtomicU64,
    /// Memory that the run and its undo log held at the end of its last slice.
    pub(crate) bytes: AtomicUsize,
}

pub(super) struct ScriptRun {
    engine: Box<Engine>,
    calls: Calls,
    /// Why the run is aborted. Once the run has ended, this has the engine's whole error.
    abort: Option<Box<Abort>>,
}

/// A run that needs more turns.
pub(in crate::shard::machine) struct Suspended {
    /// `None` once the run has ended.
    run: Option<ScriptRun>,
    scripts: Scripts,
    /// `None` for a logged script.
    read: Option<ReadContext>,
    running: Arc<Running>,
}

impl ScriptRun {
    pub(super) fn new(engine: Box<Engine>, calls: Calls) -> Self {
        Self { engine, calls, abort: None }
    }

    /// Runs the first slices. Returns whether the script has ended. It has then written its reply, unless it was aborted.
    #[inline]
    pub(super) fn run_first_slices(&mut self, keyspace: &mut Keyspace<'_>, out: &mut Vec<u8>) -> bool {
        self.resume(keyspace, self.calls.steps().saturating_mul(SLICES_AT_ONCE), out)
    }

    fn resume(&mut self, keyspace: &mut Keyspace<'_>, steps: usize, out: &mut Vec<u8>) -> bool {
        let (units_before, spent_before) = (self.engine.units_used(), keyspace.store().take_spent());
        let (slice_steps, mut steps_left) = (self.calls.steps().max(1), steps);
        let (mut slice, start) = (self.calls.slice(keyspace, steps), out.len());
        let step = loop {
            match self.engine.step(&mut slice, u32::try_from(slice_steps).unwrap_or(u32::MAX), out) {
                Step::Paused if steps == usize::MAX => {}
                Step::Paused if steps_left > slice_steps && self.engine.bytes_used() <= BYTES_AT_ONCE => {
                    steps_left -= slice_steps;
                }
                Step::Waiting if let Some(Wait::Abort(abort)) = &slice.calls.wait => {
                    self.engine.abort(&abort.error);
                    self.abort = Some(Abort::new(abort.limit, b""));
                    slice.calls.wait = None;
                }
                Step::Waiting if let Some(Wait::Count) = slice.calls.wait => {
                    // Each step gets a fresh slice, so a loop of PUBLISH must be paused here.
                    let spent = slice.spent + self.engine.units_used().saturating_sub(units_before) as usize;
                    if self.engine.is_reply_used() {
                        slice.calls.wait =
                            Some(cross_slot::for_count(slice.calls.script_context().may_cross_slots));
                    } else if spent > steps || self.engine.bytes_used() > BYTES_AT_ONCE && spent > slice_steps
                    {
                        slice.calls.wait = Some(Wait::Turn(UNUSED_COUNT.to_vec()));
                    } else {
                        self.engine.answer(UNUSED_COUNT);
                        slice.calls.wait = None;
                    }
                }
                step => break step,
            }
        };
        let spent =
            spent_before + slice.spent + self.engine.units_used().saturating_sub(units_before) as usize;
        keyspace.store().count_spent(RUN_STEPS + spent);
        // The script's first key belongs to another partition, or may be held. Nothing is written yet, so it can be sent again.
        if let Some(Wait::Elsewhere(slot)) = self.calls.wait {
            ReplyWriter::new(out, Protocol::Resp2).error(&format!("{ELSEWHERE}{slot}"));
            return true;
        }
        if step == Step::Done && self.is_aborted() {
            self.take_error(out, start);
        } else if step == Step::Done {
            // Alter a script's own error if it looks like that redirection, or the script would be run again.
            if elsewhere(&out[start..]).is_some() {
                out.insert(out.len() - "\r\n".len(), b'.');
            }
            if let Some(list) = &self.calls.monitored {
                list.append_to(out);
            }
            if !self.calls.client.published.is_empty() {
                self.calls.ask_for_sequence_number();
                carried::wrap(&self.calls.client.published, out, start);
            }
        }
        step == Step::Done
    }

    #[inline]
    fn is_aborted(&self) -> bool {
        self.calls.script_context().rules.undoes_runs()
            && (self.abort.is_some() || self.engine.exceeded().is_some())
    }

    /// Moves the error of an aborted run, which begins at `start`, from `out` to `abort`.
    #[cold]
    fn take_error(&mut self, out: &mut Vec<u8>, start: usize) {
        // The engine's limit comes first, because another replica may have stopped inside the last command.
        let limit = self
            .engine
            .exceeded()
            .map(Limit::Engine)
            .or_else(|| self.abort.as_ref().map(|abort| abort.limit));
        self.abort = limit.map(|limit| Abort::new(limit, &out[start..]));
        out.truncate(start);
        if let Some(abort) = &mut self.abort
            && self.calls.grant.kind == GrantKind::Reduced
            && self.engine.has_exhausted_budget()
        {
            abort.error.extend_from_slice(REDUCED.as_bytes());
        }
    }

    /// Accounts for a run that has ended, and returns its engine to the pool.
    #[inline]
    pub(super) fn end(mut self, scripts: &Scripts, is_logged: bool) -> Ended {
        let mut effects = self.calls.effects.take();
        if let Some(effects) = effects.as_mut().filter(|_| self.calls.client.has_read_time) {
            effects.add_time(self.calls.client.time_us);
        }
        // Only the leader has a dry run, which must therefore leave the replicated state alone.
        let is_logged = is_logged && effects.is_none();
        let (state, script_context) = (&mut *scripts.0.lock(), self.calls.script_context());
        let (units, grant) = (self.engine.units_used(), self.calls.grant);
        if is_logged {
            state.trace = match self.abort {
                None => next_seed(next_seed(state.trace ^ units) ^ self.engine.bytes_used() as u64),
                Some(_) => next_seed(state.trace ^ ABORTED_TRACE),
            };
            state.work = state.work.wrapping_add(units);
            // An aborted run uses up its time too. All replicas stop it in the same command, so they agree on that.
            if self.calls.client.has_read_time && script_context.rules.has_distinct_script_times() {
                state.time_us = self.calls.client.time_us;
            }
        }
        if self.engine.has_exhausted_budget()
            && script_context.rules.charges_work()
            && grant.kind == GrantKind::Full
        {
            let exhausted = if is_logged { &mut state.exhausted } else { &mut state.exhausted_reads };
            exhausted.insert(grant.script, script_context.now_ms);
        }
        Pool::local(|pool| pool.give_back(self.engine));
        Ended {
            units: units + grant.start_steps as u64,
            abort: self.abort,
            effects,
            slots: self.calls.used_slots,
        }
    }

    /// Prepares the run for further turns. `read` is `None` for a logged script.
    #[cold]
    pub(super) fn suspend(
        self,
        scripts: Scripts,
        invocation: Invocation<'_>,
        read: Option<ReadContext>,
    ) -> Box<Suspended> {
        let running = Arc::new(Running::new(invocation, read.is_none()));
        running.bytes.store(self.bytes(), Relaxed);
        Box::new(Suspended { run: Some(self), scripts, read, running })
    }

    /// Memory that the run holds between two slices, without its undo log.
    fn bytes(&self) -> usize {
        self.engine.bytes_used() + self.calls.held_bytes()
    }

    fn resume_task(
        &mut self,
        store: &mut Store,
        read: Option<ReadContext>,
        running: &Running,
    ) -> Option<Vec<u8>> {
        let (mut out, mut none) = (Vec::new(), Vec::new());
        if running.is_killed.load(Relaxed) {
            self.engine.kill("ERR Script killed by user with SCRIPT KILL...", &mut out);
            self.abort = None;
            return Some(out);
        }
        if let Some(Wait::Task(_)) = self.calls.wait {
            let charge = self.calls.resume_task(store, self.engine.units_left())?;
            self.engine.charge(charge);
        }
        // Give the script the reply to the command on which it was suspended.
        if let Some(Wait::Turn(reply)) = &self.calls.wait {
            self.engine.answer(reply);
            self.calls.wait = None;
        }
        let mut keyspace = match read {
            Some(context) => hiding_expired(store, context, &mut none),
            None => Keyspace::Logged(store),
        };
        self.resume(&mut keyspace, self.calls.steps(), &mut out).then_some(out)
    }
}

impl Suspended {
    /// Runs one slice. When the run has ended, returns its reply, which is empty if it was aborted.
    pub(in crate::shard::machine) fn resume(&mut self, store: &mut Store) -> Option<(Vec<u8>, Ended)> {
        // Register only once the task runs: a read that gets no permit is dropped, and must not displace the running
        // script.
        self.scripts.0.lock().running = Arc::downgrade(&self.running);
        let run = self.run.as_mut()?;
        let reply = run.resume_task(store, self.read, &self.running);
        self.running.bytes.store(run.bytes() + store.undo_held_bytes(), Relaxed);
        Some((reply?, self.run.take()?.end(&self.scripts, self.running.is_logged)))
    }
}

impl Running {
    fn new(invocation: Invocation<'_>, is_logged: bool) -> Self {
        let script = invocation.args.first().copied().unwrap_or_default();
        let name = match invocation.command {
            Command::Eval | Command::EvalRo if let Ok(body) = Body::of(script) => {
                body.name.escape_ascii().to_string()
            }
            _ => script.escape_ascii().to_string(),
        };
        let is_function = invocation.command.is_function_call();
        let words = [invocation.command.spec().name.as_bytes()]
            .into_iter()
            .chain(invocation.as_sent().iter().copied());
        let command =
            words.take(SHOWN_WORDS).map(|word| word[..word.len().min(SHOWN_BYTES)].to_vec()).collect();
        Self {
            name,
            is_function,
            command,
            is_logged,
            is_killed: AtomicBool::new(false),
            age_ms: AtomicU64::new(0),
            bytes: AtomicUsize::new(0),
        }
    }
}
