//! One run of a script, slice by slice.

use super::bodies::Body;
use super::calls::{Calls, Keyspace, Wait};
use super::{Grant, Invocation, Scripts, hiding_expired, next_seed};
use ringfort_resp::{Command, Protocol, ReplyWriter};
use ringfort_script::{Engine, Pool, Step};
use ringfort_store::{ReadContext, Store, Task};
use ringfort_wire::script::{ELSEWHERE, elsewhere};
use ringfort_wire::{carried, level};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};

/// Number of slices that a script runs before it is first suspended.
const SLICES_AT_ONCE: usize = 16;

/// A run that holds more bytes is suspended after its present slice. The worker can bound only the memory of suspended runs, and
/// the first slices of a script in each of its partitions would otherwise add up to hundreds of megabytes.
const BYTES_AT_ONCE: usize = 512 << 10;

/// Steps charged to the turn for each run, in addition to its units, which count as one step each.
const RUN_STEPS: usize = 16;

/// Appended to the error of a script that has exhausted a reduced budget.
const REDUCED: &str = " It has 1/64 of script-units for a minute after it has used them all; a change of the setting ends that.";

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
    /// instruction.
    pub(crate) is_logged: bool,
    pub(crate) is_killed: AtomicBool,
    /// How long the script has run, counted in the replica's ticks.
    pub(crate) age_ms: AtomicU64,
    /// Memory that the run held at the end of its last slice.
    pub(crate) bytes: AtomicUsize,
}

pub(super) struct Run {
    engine: Box<Engine>,
    grant: Grant,
    calls: Calls,
}

impl Run {
    pub(super) fn new(engine: Box<Engine>, grant: Grant, calls: Calls) -> Self {
        Self { engine, grant, calls }
    }

    /// Runs the first slices. Returns whether the script has finished and written its reply.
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
                step => break step,
            }
        };
        let spent =
            spent_before + slice.spent + self.engine.units_used().saturating_sub(units_before) as usize;
        keyspace.store().count_spent(RUN_STEPS + spent);
        // The script's first key belongs to another partition. Nothing is written yet, so it can run again there.
        if let Some(Wait::Elsewhere(slot)) = self.calls.wait {
            ReplyWriter::new(out, Protocol::Resp2).error(&format!("{ELSEWHERE}{slot}"));
            return true;
        }
        if step == Step::Done {
            // Alter a script's own error if it looks like that redirection, or the script would be run again.
            if elsewhere(&out[start..]).is_some() {
                out.insert(out.len() - "\r\n".len(), b'.');
            }
            if self.grant.is_reduced && self.engine.has_exhausted_budget() {
                let end = out.len() - "\r\n".len();
                out.splice(end..end, REDUCED.bytes());
            }
            carried::wrap(&self.calls.published, out, start);
        }
        step == Step::Done
    }

    /// Accounts for a finished run, and returns its engine to the pool.
    #[inline]
    pub(super) fn end(self, scripts: &Scripts, is_logged: bool) {
        let (state, script_context) = (&mut *scripts.0.lock(), self.calls.script_context());
        if is_logged {
            let units = self.engine.units_used();
            state.trace = next_seed(next_seed(state.trace ^ units) ^ self.engine.bytes_used() as u64);
            state.work = state.work.wrapping_add(units);
        }
        if self.engine.has_exhausted_budget() && script_context.level >= level::BOUNDS {
            let exhausted = if is_logged { &mut state.exhausted } else { &mut state.exhausted_reads };
            exhausted.insert(self.grant.script, script_context.now_ms);
        }
        Pool::local(|pool| pool.give_back(self.engine));
    }

    /// Turns the rest of the run into a task. `read` is `None` for a logged script.
    #[cold]
    pub(super) fn into_task(
        self,
        scripts: Scripts,
        invocation: Invocation<'_>,
        read: Option<ReadContext>,
    ) -> Task {
        let running = Arc::new(Running::new(invocation, read.is_none()));
        running.bytes.store(self.bytes(), Relaxed);
        let (steps, mut run) = (self.calls.steps(), Some(self));
        Task::from_slices(steps, move |store| {
            // Register only once the task runs: a read that gets no permit is dropped, and must not displace the
            // running script.
            scripts.0.lock().running = Arc::downgrade(&running);
            let suspended = run.as_mut()?;
            let reply = suspended.resume_task(store, read, &running);
            running.bytes.store(suspended.bytes(), Relaxed);
            let reply = reply?;
            run.take()?.end(&scripts, running.is_logged);
            Some(reply)
        })
    }

    /// Memory that the run holds between two slices.
    fn bytes(&self) -> usize {
        self.engine.bytes_used() + self.calls.waiting_bytes()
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
            return Some(out);
        }
        // Give the script the reply to the command on which it was suspended.
        match &self.calls.wait {
            Some(Wait::Task(_)) => {
                let (reply, charge) = self.calls.resume_task(store)?;
                self.engine.charge(charge);
                self.engine.answer(&reply);
            }
            Some(Wait::Turn(reply)) => self.engine.answer(reply),
            Some(Wait::Elsewhere(_)) | None => {}
        }
        self.calls.wait = None;
        let mut keyspace = match read {
            Some(context) => hiding_expired(store, context, &mut none),
            None => Keyspace::Logged(store),
        };
        self.resume(&mut keyspace, self.calls.steps(), &mut out).then_some(out)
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
