//! Standalone Lua, with writable globals and `print`, so that tests can compare the language with the reference
//! interpreter.

use super::{Engine, Input, Limits, Step};
use crate::host::{Answered, Host};
use crate::library::{Functions, LibraryResult};
use ringfort_resp::Rules;

/// The functions that only a standalone engine has.
pub(super) const FUNCTIONS: Functions = &[
    ("\0write", |core, arguments| {
        let text = arguments.string(core, 1)?;
        core.printed.extend_from_slice(core.heap.strings.bytes(&text));
        LibraryResult::none(core)
    }),
    ("\0panic", |_, _| panic!("the script asked for a panic")),
];

const PRELUDE: &str = "do local write, tostring, select, concat = _G['\\0write'], tostring, select, table.concat \
    print = function(...) local t = {} for i = 1, select('#', ...) do t[i] = tostring((select(i, ...))) end \
    write(concat(t, '\\t') .. '\\n') end end ";

struct NoStore;

impl Host for NoStore {
    fn call(&mut self, _: &[&[u8]], _: bool, reply: &mut Vec<u8>) -> Answered {
        reply.extend_from_slice(b"-ERR plain Lua has no commands\r\n");
        Answered::Now
    }
}

impl Engine {
    /// Creates a standalone engine for tests that follows the rules of a feature level. Writes to globals outlive the run, so
    /// use a new engine after a run that writes any.
    pub fn open(rules: Rules) -> Self {
        Self::build(true, rules)
    }

    /// Makes all further runs collect garbage at every chance and free of charge, to test the collector.
    pub fn collect_always(&mut self) {
        self.machine.core.collector.is_eager = true;
    }

    /// Runs a program to its end in slices of `slice` units. Returns what it printed, and its error if it failed.
    pub fn run_open(&mut self, source: &[u8], name: &str, slice: u32) -> (Vec<u8>, Result<(), Vec<u8>>) {
        let source = [PRELUDE.as_bytes(), source].concat();
        let done =
            self.compile_chunk(&source, name, format!("@{name}").as_bytes(), None, "").and_then(|script| {
                let input = Input { keys: &[], arguments: &[], seed: 0, is_resp3: false };
                self.start(&script, &input, Limits { units: 500_000_000, bytes: 1 << 30 });
                let mut reply = Vec::new();
                while self.step(&mut NoStore, slice, &mut reply) != Step::Done {}
                if reply.starts_with(b"-") { Err(reply) } else { Ok(()) }
            });
        (core::mem::take(&mut self.machine.core.printed), done)
    }
}
