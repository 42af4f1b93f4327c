//! The crate's entry point: compiles scripts, runs them in slices, and turns their results into RESP replies.

mod functions;
mod load;
pub(crate) mod other_servers;
mod standalone;
mod step;

use std::sync::Arc;

use ringfort_resp::{Protocol, ReplyWriter, Rules, rounding::Rounding};

use crate::{
    code::Proto,
    error::{Exceeded, Failure},
    heap::{Baseline, truncate_and_shrink},
    library,
    machine::Machine,
    panic_guard,
    reply::{self, Reader, Writer},
    shebang::Flags,
    value::{Function, TableId, Value},
};

/// Upper bound on the budget of any run, so that the counters cannot overflow.
const UNITS_MAX: u64 = 1 << 56;

/// Follows the name of the variable in the error for [`Exceeded::LibraryWrite`].
const LIBRARY_WRITE_ADVICE: &[u8] =
    b", which no later call would see; use a key, or a variable inside the function";

/// A compiled script. Any engine can run it.
#[derive(Debug, Clone)]
pub struct Script {
    protos: Arc<Vec<Arc<Proto>>>,
    /// `None` if the code has no constant that depends on the rounding.
    older_protos: Option<Arc<OlderProtos>>,
    may_need_c_library: bool,
    strings: Arc<[u8]>,
    /// The name that error messages use: the script's SHA1. Empty for a library.
    name: Arc<str>,
    flags: Option<Flags>,
}

/// A script's code for the roundings before [`Rounding::Correct`].
#[derive(Debug)]
struct OlderProtos {
    libm: Arc<Vec<Arc<Proto>>>,
    glibc: Arc<Vec<Arc<Proto>>>,
}

impl Script {
    /// Whether the source shows that a run at level 10 may call the C library. A script that computes the names of its
    /// functions or commands, or loads code, can call it without that.
    pub fn may_need_c_library(&self) -> bool {
        self.may_need_c_library
    }

    /// Returns the flags of its shebang; `None` if it has no shebang.
    pub fn flags(&self) -> Option<Flags> {
        self.flags
    }

    /// Returns the chunk's top-level function.
    fn main(&self) -> Function {
        Function { proto: self.protos.len() as u32 - 1, upvalues: 0 }
    }

    /// Returns the approximate memory use of the compiled script, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let copies = if self.older_protos.is_some() { 3 } else { 1 };
        self.strings.len() + copies * self.protos.iter().map(|proto| proto.bytes()).sum::<usize>()
    }
}

/// The resource limits of one run.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The budget of work. A function call or a loop iteration costs about one unit.
    pub units: u64,
    /// The limit on the bytes that the run keeps. With its garbage, it may briefly use half as much again. Under rules
    /// without a collector, the limit includes all garbage. Values above 2 GiB act as 2 GiB.
    pub bytes: usize,
}

/// The input of one run.
#[derive(Debug, Clone, Copy)]
pub struct Input<'a> {
    /// `KEYS`.
    pub keys: &'a [&'a [u8]],
    /// `ARGV`.
    pub arguments: &'a [&'a [u8]],
    /// Seeds `math.random`.
    pub seed: u64,
    /// Whether the client gets the script's reply in RESP3.
    pub is_resp3: bool,
}

/// The state of a run after a call of [`Engine::step`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// The run has finished and its reply has been written.
    Done,
    /// The slice is used up: call [`Engine::step`] again.
    Paused,
    /// The run waits for a command's reply: call [`Engine::answer`], then [`Engine::step`].
    Waiting,
}

/// The three tables of globals: for scripts, for functions, and for a function library while it loads.
#[derive(Debug, Clone, Copy)]
struct Globals {
    scripts: TableId,
    functions: TableId,
    loading: TableId,
}

/// The state of an engine's current run.
///
/// ```text
/// Idle -start-> Running -> Writing -> Ending -> Ended -reset-> Idle      an error leads to Ending from anywhere
///                |   ^
///          Waiting -> Reading
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Idle,
    Running,
    /// Waiting for the host to reply to a command.
    Waiting,
    /// Converting the command's reply to a Lua value.
    Reading,
    /// Converting the script's result to a reply.
    Writing,
    /// The script's reply is complete, and the run's tables are being freed.
    Ending,
    Ended,
}

/// A Lua interpreter that runs one script at a time. No run can observe anything of an earlier one.
#[derive(Debug)]
pub struct Engine {
    machine: Machine,
    /// The heap's size with only the standard libraries in it. Each run starts from there.
    baseline: Baseline,
    globals: Globals,
    /// An empty list of prototypes, so that an idle engine does not keep its last script alive.
    no_code: Arc<Vec<Arc<Proto>>>,
    phase: Phase,
    /// The name that error messages use: the script's SHA1, or the function's name.
    name: Option<Arc<str>>,
    budget: u64,
    /// Units of the budget that have not yet been granted to the machine as a slice.
    reserve: i64,
    /// The limit that has ended the run.
    exceeded: Option<Exceeded>,
    /// The RESP version of the client that gets the script's reply.
    protocol: Protocol,
    /// Buffers the reply to the current command, and finally the script's own reply.
    reply: Vec<u8>,
    reader: Reader,
    writer: Writer,
    /// Whether this is a test engine for standalone Lua, with writable globals and `print`.
    is_standalone: bool,
}

impl Engine {
    /// Starts a run of `script`, discarding any unfinished run. Call [`Engine::step`] to execute it.
    pub fn start(&mut self, script: &Script, input: &Input<'_>, limits: Limits) {
        self.guarded(|engine| {
            engine.prepare_run(script, engine.globals.scripts, limits);
            // Without a collector, `KEYS` and `ARGV` are the run's first two tables, so create no other table before this.
            if let Err(failure) = engine.take_input(input) {
                engine.fail(&failure);
            }
        });
    }

    /// Sets the units that each further loop iteration costs in this run. Every run starts with one unit. The charge
    /// also covers up to 16 simple operations, so an iteration can take several times as long as other work that costs
    /// one unit.
    pub fn set_turn_units(&mut self, units: u8) {
        self.machine.core.heap.strings.set_iteration_units(units.max(1).into());
    }

    /// Supplies the reply to the command that the run waits for. Does nothing if the run is not waiting.
    pub fn answer(&mut self, reply: &[u8]) {
        if self.phase == Phase::Waiting {
            reply.clone_into(&mut self.reply);
            self.phase = Phase::Reading;
        }
    }

    /// Whether the script can see the reply to the command that it waits for after [`Step::Waiting`]. If not, any reply
    /// that is no error has the same effect. The result does not depend on where the run has paused.
    pub fn is_reply_used(&self) -> bool {
        self.machine.is_reply_used()
    }

    /// Charges units for a command that is answered later, in addition to those of
    /// [`Host::take_units`](crate::Host::take_units). The run behaves as if the host had reported them there.
    pub fn charge(&mut self, units: u32) {
        self.machine.core.heap.strings.spend(i64::from(units));
    }

    /// Ends the run and writes `error` to `out` as its reply, followed by the script's name and current line.
    pub fn kill(&mut self, error: &str, out: &mut Vec<u8>) {
        self.guarded(|engine| engine.end_with_location(error.as_bytes()));
        out.extend_from_slice(&self.reply);
        self.phase = Phase::Ended;
    }

    /// Ends a run that waits for a command's reply, whatever `pcall` is active. [`Engine::step`] then writes `error` as
    /// the reply, followed by the script's name and current line. A run that is over its budget ends for that reason
    /// instead.
    pub fn abort(&mut self, error: &[u8]) {
        self.guarded(|engine| {
            if engine.balance() < 0 {
                engine.fail(&Failure::Limit(Exceeded::Units));
            } else {
                engine.end_with_location(error);
            }
        });
    }

    /// Returns the limit that ended the run. `None` if the run succeeded, failed with an error of its own, or was ended by
    /// the host.
    pub fn exceeded(&self) -> Option<Exceeded> {
        self.exceeded
    }

    /// Returns the rules that the engine follows.
    pub(crate) fn rules(&self) -> Rules {
        self.machine.core.heap.rules
    }

    /// Returns the units that remain of the run's budget.
    pub fn units_left(&self) -> u64 {
        u64::try_from(self.balance()).unwrap_or(0)
    }

    /// Returns the units that the run has used, at most its budget.
    pub fn units_used(&self) -> u64 {
        self.budget - self.units_left()
    }

    /// Returns whether the run was ended because it had no units left.
    pub fn has_exhausted_budget(&self) -> bool {
        self.exceeded == Some(Exceeded::Units)
    }

    /// Returns the bytes that the run holds, including garbage that has not been collected yet.
    pub fn bytes_used(&self) -> usize {
        self.machine.core.heap.strings.used() + self.machine.core.collector.vacant_bytes
    }

    /// Frees the state of the last run. Its counts of units and bytes stay readable.
    pub(crate) fn reset(&mut self) {
        if self.phase != Phase::Idle {
            self.machine.core.reset(self.baseline);
            self.machine.protos.clone_from(&self.no_code);
            truncate_and_shrink(&mut self.reply, 0);
            (self.phase, self.name) = (Phase::Idle, None);
        }
    }

    /// Runs `work` and catches a panic. After a panic it returns `None`, and `self` is a rebuilt engine whose run has
    /// failed, having used all its units and no bytes.
    #[inline]
    fn guarded<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> Option<T> {
        let done = panic_guard::guard(|| work(self));
        if done.is_none() {
            self.replace();
        }
        done
    }

    #[cold]
    fn replace(&mut self) {
        *self = Self {
            budget: self.budget,
            exceeded: Some(Exceeded::Panic),
            ..Self::build(self.is_standalone, self.rules())
        };
        self.end(panic_guard::INTERNAL_ERROR.as_bytes());
    }

    /// Discards the last run, sets the limits, and sets up the call of the script's top-level function.
    fn prepare_run(&mut self, script: &Script, globals: TableId, limits: Limits) {
        self.budget = limits.units.min(UNITS_MAX);
        self.reserve = self.budget as i64;
        self.exceeded = None;
        self.reset();
        let heap = &mut self.machine.core.heap;
        heap.globals = globals;
        heap.strings.reset_limit(limits.bytes);
        heap.strings.set_iteration_units(1);
        heap.strings.load(&script.strings);
        self.machine.core.start_collector();
        let protos = match (&script.older_protos, Rounding::of(self.rules())) {
            (None, _) | (_, Rounding::Correct) => &script.protos,
            (Some(older), Rounding::Libm) => &older.libm,
            (Some(older), Rounding::Glibc) => {
                // The script may come from the cache, so only its run can tell that an entry needs the constants.
                Rounding::Glibc.note_use();
                &older.glibc
            }
        };
        self.machine.protos.clone_from(protos);
        self.machine.start(script.main(), &[]);
        (self.phase, self.name) = (Phase::Running, Some(script.name.clone()));
    }

    /// Applies the seed and the protocol of `input`. Returns new tables of its keys and its arguments.
    fn take_input(&mut self, input: &Input<'_>) -> Result<[Value; 2], Failure> {
        self.machine.core.random = library::math::seeded(input.seed as i64);
        self.protocol = if input.is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
        let [keys, arguments] = self.baseline.inputs();
        Ok([self.string_list(input.keys, keys)?, self.string_list(input.arguments, arguments)?])
    }

    /// Creates a Lua list of strings. With a collector, it gets the id `reserved`.
    fn string_list(&mut self, strings: &[&[u8]], reserved: TableId) -> Result<Value, Failure> {
        let heap = &mut self.machine.core.heap;
        let table = if heap.rules.collects_garbage() {
            heap.reserve_input(reserved, strings.len())?;
            reserved
        } else {
            heap.new_table(strings.len(), 0)?
        };
        for (i, text) in strings.iter().enumerate() {
            let text = heap.strings.add(text)?;
            if let Some(item) = heap.table_mut(table).item_mut(i + 1) {
                *item = text;
            }
        }
        Ok(Value::Table(table))
    }

    /// Returns the units left in the whole budget. Negative if the budget is exceeded.
    fn balance(&self) -> i64 {
        self.reserve + self.machine.core.heap.strings.units()
    }

    /// Grants the machine a slice of up to `units`. A slice never extends past the budget, so the machine stops at the
    /// first pause point past the budget, no matter how the run was sliced before.
    fn grant_slice(&mut self, units: u32) {
        let balance = self.balance();
        let slice = balance.min(i64::from(units));
        self.machine.core.heap.strings.set_units(slice);
        self.reserve = balance - slice;
        self.machine.core.units_granted = self.budget as i64 - self.reserve;
    }
}

/// Error replies.
impl Engine {
    /// Records the limit that the run has exceeded, if any. Returns the message of the error reply, including its error
    /// code.
    fn record_failure(&mut self, failure: &Failure) -> Vec<u8> {
        let core = &self.machine.core;
        self.exceeded = match failure {
            _ if core.heap.strings.is_overrun() => Some(Exceeded::Operation),
            Failure::Limit(Exceeded::String) if !core.heap.rules.ends_runs_at_length_limits() => {
                Some(Exceeded::Memory)
            }
            Failure::Limit(limit) => Some(*limit),
            Failure::LibraryWrite(written) => {
                self.exceeded = Some(Exceeded::LibraryWrite);
                let name = self.machine.name_of(*written);
                return [Exceeded::LibraryWrite.text().as_bytes(), b" '", &name, b"'", LIBRARY_WRITE_ADVICE]
                    .concat();
            }
            _ => None,
        };
        if let Some(limit) = self.exceeded {
            return limit.text().into();
        }
        let text = match failure {
            Failure::Thrown(Value::Table(table)) => core.string_bytes(&core.heap.field(*table, "err")),
            Failure::Thrown(Value::Nil) => Some("ERR nil".into()),
            Failure::Thrown(Value::Bool(value)) => Some(format!("ERR {value}").into()),
            Failure::Thrown(error) => {
                core.string_bytes(error).map(|text| [b"ERR ", reply::line(&text)].concat())
            }
            _ => None,
        };
        text.unwrap_or_else(|| "ERR unknown error".into())
    }

    fn fail(&mut self, failure: &Failure) {
        let text = self.record_failure(failure);
        self.end_with_location(&text);
    }

    /// Ends the run with an error, followed by the script's name and current line.
    fn end_with_location(&mut self, error: &[u8]) {
        let name = self.name.as_deref().unwrap_or_default().as_bytes();
        let error = reply::error_line(error, self.rules());
        self.end(&[&error[..], b" script: ", name, &self.machine.source_location()].concat());
    }

    fn end(&mut self, error: &[u8]) {
        self.reply.clear();
        ReplyWriter::new(&mut self.reply, self.protocol).error_bytes(reply::line(error));
        self.phase = Phase::Ending;
    }
}

/// Returns the names and ids of `KEYS` and `ARGV`, the tables of a run's input.
fn inputs(baseline: Baseline) -> [(&'static str, TableId); 2] {
    let [keys, arguments] = baseline.inputs();
    [("KEYS", keys), ("ARGV", arguments)]
}
