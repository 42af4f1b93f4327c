//! The engine: scripts go in, replies come out.

mod functions;
mod load;

use std::sync::Arc;

use crate::{
    code::Proto,
    error::Failure,
    heap::Mark,
    host::{Answered, Host},
    library,
    machine::{Machine, Stop},
    reply::{self, Writer},
    shebang::Flags,
    value::{Function, TableId, Value},
};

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
    /// Bytes of all that it makes, the garbage too.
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

/// Runs one script after the other; none sees anything of those before it.
#[derive(Debug)]
pub struct Engine {
    machine: Machine,
    /// Where the libraries end and a run begins.
    mark: Mark,
    globals: Globals,
    script: Option<Script>,
    /// Units that are left to the run.
    units: u64,
    units_max: u64,
    /// What ended the run between two steps.
    failure: Option<Failure>,
    is_resp3: bool,
    /// The reply of a command.
    reply: Vec<u8>,
    is_open: bool,
}

impl Engine {
    /// Begins a run; one that was under way is forgotten.
    pub fn start(&mut self, script: &Script, input: &Input<'_>, limits: Limits) {
        self.begin(script, limits);
        self.machine.core.heap.globals = self.globals.scripts;
        self.machine.core.random = library::math::seeded(input.seed as i64);
        self.is_resp3 = input.is_resp3;
        self.machine.start(Function { proto: script.protos.len() as u32 - 1, captured: 0 }, &[]);
        // The first two tables of a run are those that `KEYS` and `ARGV` stand for.
        self.failure = self.give(input.keys).and_then(|_| self.give(input.arguments)).err();
    }

    /// Forgets the last run and takes a script's code.
    fn begin(&mut self, script: &Script, limits: Limits) {
        let core = &mut self.machine.core;
        core.reset(self.mark, limits.bytes);
        core.heap.texts.load(&script.texts);
        self.machine.protos.clone_from(&script.protos);
        self.units = limits.units;
        self.units_max = limits.units;
        self.script = Some(script.clone());
        self.failure = None;
    }

    /// A table of texts.
    fn give(&mut self, texts: &[&[u8]]) -> Result<TableId, Failure> {
        let heap = &mut self.machine.core.heap;
        let table = heap.new_table(texts.len(), 0)?;
        for (i, text) in texts.iter().enumerate() {
            let text = heap.texts.add(text)?;
            heap.set(table, Value::Number((i + 1) as f64), text)?;
        }
        Ok(table)
    }

    /// Goes on for so many units. At its end the run writes one reply to `out`.
    pub fn step(&mut self, host: &mut dyn Host, units: u32, out: &mut Vec<u8>) -> Step {
        let slice = i64::from(units).min(i64::try_from(self.units).unwrap_or(i64::MAX));
        self.machine.core.heap.texts.set_units(slice);
        let stop = loop {
            if let Some(failure) = self.failure.take() {
                break Stop::Failed(failure);
            }
            let stop = self.machine.run();
            let core = &mut self.machine.core;
            for (level, text) in core.logged.drain(..) {
                host.log(level, &text);
            }
            if !matches!(stop, Stop::Command) {
                break stop;
            }
            self.reply.clear();
            self.failure = match core.send(host, &mut self.reply) {
                Ok(Answered::Now) => self.take_reply().err(),
                Ok(Answered::Later) => {
                    self.count(slice);
                    return Step::Waiting;
                }
                Err(failure) => Some(failure),
            };
        };
        self.count(slice);
        match stop {
            Stop::Done => self.write_result(out),
            Stop::Failed(failure) => self.write_error(&failure, out),
            _ if self.units == 0 => self.write_budget_error(out),
            _ => return Step::Paused,
        }
        Step::Done
    }

    fn count(&mut self, slice: i64) {
        let used = u64::try_from(slice - self.machine.core.heap.texts.units()).unwrap_or(0);
        self.units = self.units.saturating_sub(used);
    }

    /// Gives the run the reply that it waits for.
    pub fn answer(&mut self, reply: &[u8]) {
        self.reply.clear();
        self.reply.extend_from_slice(reply);
        self.failure = self.take_reply().err();
    }

    /// Units that are left to the run.
    pub fn units_left(&self) -> u64 {
        self.units
    }

    /// Takes units from the run between two steps, for work of the host. Every replica must count the same.
    pub fn charge(&mut self, units: u64) {
        self.units = self.units.saturating_sub(units);
    }

    /// Units that the run has taken.
    pub fn units_used(&self) -> u64 {
        self.units_max - self.units
    }

    /// Ends the run with an error, to which the script's name and line are added.
    pub fn kill(&mut self, error: &str, out: &mut Vec<u8>) {
        self.write_error_text(error.as_bytes(), out);
    }

    pub(crate) fn forget(&mut self) {
        self.machine.core.reset(self.mark, 0);
    }

    /// Bytes that the run has taken.
    pub fn bytes_used(&self) -> usize {
        self.machine.core.heap.texts.used()
    }

    fn take_reply(&mut self) -> Result<(), Failure> {
        let core = &mut self.machine.core;
        let Some((back, is_protected)) = core.waiting.take() else { return Ok(()) };
        core.work(self.reply.len());
        let value = reply::read(&self.reply, &mut core.heap)?;
        core.results.clear();
        core.results.push(value);
        if self.reply.first() == Some(&b'-') && !is_protected {
            return self.machine.catch(Failure::Thrown(value));
        }
        core.deliver(back);
        Ok(())
    }

    fn writer<'a>(&'a self, out: &'a mut Vec<u8>) -> Writer<'a> {
        let core = &self.machine.core;
        Writer { heap: &core.heap, out, is_resp3: self.is_resp3, has_bools: core.is_resp3 }
    }

    fn write_result(&self, out: &mut Vec<u8>) {
        let start = out.len();
        let result = self.machine.core.results.first().copied().unwrap_or(Value::Nil);
        if !self.writer(out).value(&result, 0) {
            out.truncate(start);
            self.writer(out).line(b'-', b"ERR reply nested too deep");
        }
    }

    /// The text of an error, with its code.
    fn error_text(&self, failure: &Failure) -> Vec<u8> {
        let core = &self.machine.core;
        let text = match failure {
            Failure::Thrown(Value::Table(table)) => {
                core.text_of(&core.heap.get(*table, &Value::short("err")))
            }
            Failure::Thrown(Value::Bool(value)) => Some(format!("ERR {value}").into_bytes()),
            Failure::Thrown(error) => core.text_of(error).map(|text| [b"ERR ", &text[..]].concat()),
            _ => Some(b"ERR script exceeded its memory".to_vec()),
        };
        text.unwrap_or_else(|| b"ERR unknown error".to_vec())
    }

    fn write_error(&self, failure: &Failure, out: &mut Vec<u8>) {
        self.write_error_text(&self.error_text(failure), out);
    }

    fn write_budget_error(&self, out: &mut Vec<u8>) {
        self.write_error_text(b"ERR script exceeded its budget", out);
    }

    /// Adds what the script is called and where it stands.
    fn write_error_text(&self, text: &[u8], out: &mut Vec<u8>) {
        let name = self.script.as_ref().map_or("", |script| &script.name);
        let place = self.machine.source_place();
        let text = [text, b" script: ", name.as_bytes(), &place].concat();
        self.writer(out).line(b'-', &text);
    }
}

/// `KEYS` and `ARGV`: the first tables of each run.
fn inputs(mark: Mark) -> [(&'static str, TableId); 2] {
    [("KEYS", mark.next_table(0)), ("ARGV", mark.next_table(1))]
}
