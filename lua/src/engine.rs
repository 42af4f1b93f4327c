//! The engine: scripts go in, replies come out.

mod functions;
mod load;
mod plain;
mod step;

use std::sync::Arc;

use ringfort_resp::{Protocol, ReplyWriter};

use crate::{
    border,
    code::Proto,
    error::Failure,
    heap::{Mark, cut},
    library,
    machine::Machine,
    reply::{self, Reader, Writer},
    shebang::Flags,
    value::{Function, TableId, Value},
};

/// Most units of any run, so that no count overflows.
const UNITS_MAX: u64 = 1 << 56;

/// A compiled script. Any engine can run it.
#[derive(Debug, Clone)]
pub struct Script {
    protos: Arc<Vec<Arc<Proto>>>,
    texts: Arc<[u8]>,
    /// How errors call it: its SHA1, or the function's name.
    name: Arc<str>,
    flags: Option<Flags>,
}

impl Script {
    /// Returns the flags of its shebang; `None` if it has no shebang.
    pub fn flags(&self) -> Option<Flags> {
        self.flags
    }

    /// The function that is the whole text.
    fn main(&self) -> Function {
        Function { proto: self.protos.len() as u32 - 1, captured: 0 }
    }

    /// What it takes to keep it, roughly.
    pub(crate) fn bytes(&self) -> usize {
        self.texts.len() + self.protos.iter().map(|proto| proto.bytes()).sum::<usize>()
    }
}

/// What a run may take.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Calls, turns of loops and the like.
    pub units: u64,
    /// Bytes of all that it makes, the garbage too. More than 2 GiB count as that.
    pub bytes: usize,
}

/// What a run gets.
#[derive(Debug, Clone, Copy)]
pub struct Input<'a> {
    /// `KEYS`.
    pub keys: &'a [&'a [u8]],
    /// `ARGV`.
    pub arguments: &'a [&'a [u8]],
    /// Seeds `math.random`.
    pub seed: u64,
    /// The reply is of RESP version 3.
    pub is_resp3: bool,
}

/// Where a run stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// The reply was written.
    Done,
    /// The slice is used up: call [`Engine::step`] again.
    Paused,
    /// A command's reply is missing: call [`Engine::answer`], then [`Engine::step`].
    Waiting,
}

/// What is global: for scripts, for functions, and while a library of functions is loaded.
#[derive(Debug, Clone, Copy)]
struct Globals {
    scripts: TableId,
    functions: TableId,
    loading: TableId,
}

/// What an engine does next.
///
/// ```text
/// Idle -start-> Running -> Writing -> Ending -> Ended -forget-> Idle      an error leads to Ending from anywhere
///                |   ^
///          Waiting -> Reading
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Idle,
    Running,
    /// The host has a command.
    Waiting,
    /// Its reply becomes a value.
    Reading,
    /// The result becomes a reply.
    Writing,
    /// That reply is whole, and the run's tables are being freed.
    Ending,
    Ended,
}

/// Runs one script after the other; none sees anything of those before it.
#[derive(Debug)]
pub struct Engine {
    machine: Machine,
    /// Where the libraries end and a run begins.
    mark: Mark,
    globals: Globals,
    /// The code of an idle engine.
    no_code: Arc<Vec<Arc<Proto>>>,
    phase: Phase,
    /// How errors call the script.
    name: Option<Arc<str>>,
    budget: u64,
    /// Units of the run beyond those that the machine has for its slice.
    reserve: i64,
    has_exhausted_budget: bool,
    /// The client's.
    protocol: Protocol,
    /// The reply of a command, and at the end that of the script.
    reply: Vec<u8>,
    reader: Reader,
    writer: Writer,
    is_open: bool,
}

impl Engine {
    /// Begins a run; one that was under way is forgotten.
    pub fn start(&mut self, script: &Script, input: &Input<'_>, limits: Limits) {
        self.guarded(|engine| {
            engine.begin(script, engine.globals.scripts, limits);
            // The first two tables of a run are those that `KEYS` and `ARGV` stand for.
            if let Err(failure) = engine.take_input(input) {
                engine.fail(&failure);
            }
        });
    }

    /// Sets what each further turn of a loop costs this run; at its start that is one unit. The charge also covers up to 16 simple
    /// operations, so a turn can take several times as long as anything else that costs one unit.
    pub fn set_turn_units(&mut self, units: u8) {
        self.machine.core.heap.texts.set_turn_units(units.max(1).into());
    }

    /// Gives the run the reply that it waits for.
    pub fn answer(&mut self, reply: &[u8]) {
        if self.phase == Phase::Waiting {
            reply.clone_into(&mut self.reply);
            self.phase = Phase::Reading;
        }
    }

    /// Takes units for a command that is answered later, in addition to those of [`Host::take_units`](crate::Host::take_units).
    /// The run behaves as if the host had reported them there.
    pub fn charge(&mut self, units: u32) {
        self.machine.core.heap.texts.spend(i64::from(units));
    }

    /// Ends the run with an error, to which the script's name and line are added.
    pub fn kill(&mut self, error: &str, out: &mut Vec<u8>) {
        self.guarded(|engine| engine.end_here(error.as_bytes()));
        out.extend_from_slice(&self.reply);
        self.phase = Phase::Ended;
    }

    /// Returns the units that are left to the run.
    pub fn units_left(&self) -> u64 {
        u64::try_from(self.balance()).unwrap_or(0)
    }

    /// Returns the units that the run has taken, at most its budget.
    pub fn units_used(&self) -> u64 {
        self.budget - self.units_left()
    }

    /// Returns whether the run was ended because it had no units left.
    pub fn has_exhausted_budget(&self) -> bool {
        self.has_exhausted_budget
    }

    /// Returns the bytes that the run has taken.
    pub fn bytes_used(&self) -> usize {
        self.machine.core.heap.texts.used()
    }

    /// Drops all of the last run but its counts.
    pub(crate) fn forget(&mut self) {
        if self.phase != Phase::Idle {
            self.machine.core.reset(self.mark);
            self.machine.protos.clone_from(&self.no_code);
            cut(&mut self.reply, 0);
            (self.phase, self.name) = (Phase::Idle, None);
        }
    }

    /// Does something within the border. After a panic this is a new engine whose run ends with an error, and has taken
    /// all its units and no bytes.
    #[inline]
    fn guarded<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> Option<T> {
        let done = border::guard(|| work(self));
        if done.is_none() {
            self.replace();
        }
        done
    }

    #[cold]
    fn replace(&mut self) {
        *self = Self { budget: self.budget, ..Self::build(self.is_open) };
        self.end(border::FAULT.as_bytes());
    }

    /// Forgets the last run and calls a script's text.
    fn begin(&mut self, script: &Script, globals: TableId, limits: Limits) {
        self.budget = limits.units.min(UNITS_MAX);
        self.reserve = self.budget as i64;
        self.has_exhausted_budget = false;
        self.forget();
        let heap = &mut self.machine.core.heap;
        heap.globals = globals;
        heap.texts.limit(limits.bytes);
        heap.texts.set_turn_units(1);
        heap.texts.load(&script.texts);
        self.machine.protos.clone_from(&script.protos);
        self.machine.start(script.main(), &[]);
        (self.phase, self.name) = (Phase::Running, Some(script.name.clone()));
    }

    /// Returns the tables of keys and of arguments.
    fn take_input(&mut self, input: &Input<'_>) -> Result<[Value; 2], Failure> {
        self.machine.core.random = library::math::seeded(input.seed as i64);
        self.protocol = if input.is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
        Ok([self.give(input.keys)?, self.give(input.arguments)?])
    }

    /// A table of texts.
    fn give(&mut self, texts: &[&[u8]]) -> Result<Value, Failure> {
        let heap = &mut self.machine.core.heap;
        let table = heap.new_table(texts.len(), 0)?;
        for (i, text) in texts.iter().enumerate() {
            let text = heap.texts.add(text)?;
            if let Some(item) = heap.table_mut(table).item_mut(i + 1) {
                *item = text;
            }
        }
        Ok(Value::Table(table))
    }

    /// Units that are left; below 0 the budget is exceeded.
    fn balance(&self) -> i64 {
        self.reserve + self.machine.core.heap.texts.units()
    }

    /// Gives the machine a slice. It never reaches beyond the budget, so the machine pauses at the first point behind that,
    /// wherever it paused before.
    fn allow(&mut self, units: u32) {
        let balance = self.balance();
        let slice = balance.min(i64::from(units));
        self.machine.core.heap.texts.set_units(slice);
        self.reserve = balance - slice;
    }
}

/// Errors.
impl Engine {
    /// The text of an error, with its code.
    fn error_text(&self, failure: &Failure) -> Vec<u8> {
        let core = &self.machine.core;
        let text = match failure {
            _ if core.heap.texts.is_overdrawn() => {
                Some("ERR script exceeded its budget for one operation".into())
            }
            Failure::Thrown(Value::Table(table)) => core.text_of(&core.heap.field(*table, "err")),
            Failure::Thrown(Value::Nil) => Some("ERR nil".into()),
            Failure::Thrown(Value::Bool(value)) => Some(format!("ERR {value}").into()),
            Failure::Thrown(error) => core.text_of(error).map(|text| [b"ERR ", reply::line(&text)].concat()),
            _ => Some("ERR script exceeded its memory".into()),
        };
        text.unwrap_or_else(|| "ERR unknown error".into())
    }

    fn fail(&mut self, failure: &Failure) {
        self.end_here(&self.error_text(failure));
    }

    /// Ends the run with an error that tells what the script is called and where it stands.
    fn end_here(&mut self, error: &[u8]) {
        let name = self.name.as_deref().unwrap_or_default().as_bytes();
        self.end(&[reply::line(error), b" script: ", name, &self.machine.source_place()].concat());
    }

    fn end(&mut self, error: &[u8]) {
        self.reply.clear();
        ReplyWriter::new(&mut self.reply, self.protocol).error_bytes(reply::line(error));
        self.phase = Phase::Ending;
    }
}

/// `KEYS` and `ARGV`: the first tables of each run.
fn inputs(mark: Mark) -> [(&'static str, TableId); 2] {
    [("KEYS", mark.next_table(0)), ("ARGV", mark.next_table(1))]
}
