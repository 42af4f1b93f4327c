//! Making engines and scripts.

use std::sync::Arc;

use super::{Engine, Globals, Script, inputs};
use crate::{
    compiler::{self, Base, Chunk, Known},
    error::Failure,
    heap::{Heap, Mark},
    library::{self, Answer, Functions},
    machine::{Machine, Stop},
    table,
    value::{Function, Short, TableId, Value},
};

/// Scripts cannot change the libraries, so the compiler looks into them.
struct Sealed<'a> {
    heap: &'a Heap,
    /// What a chunk itself sees, and what functions in it see.
    outermost: TableId,
    inner: TableId,
}

impl Known for Sealed<'_> {
    fn global(&self, name: &[u8], is_outermost: bool) -> Option<Value> {
        self.field(if is_outermost { self.outermost } else { self.inner }, name)
    }

    fn field(&self, table: TableId, name: &[u8]) -> Option<Value> {
        let table = self.heap.tables.get(table.0 as usize).filter(|table| table.is_readonly)?;
        let value = table.get_short(&Short::new(name)?, table::hash_text(name));
        // Longer texts are no constants of a chunk.
        (!matches!(value, Value::Nil | Value::Long(_))).then_some(value)
    }
}

/// Globals can change, so nothing is known.
struct Open;

impl Known for Open {
    fn global(&self, _: &[u8], _: bool) -> Option<Value> {
        None
    }

    fn field(&self, _: TableId, _: &[u8]) -> Option<Value> {
        None
    }
}

/// What only plain Lua has.
const OPEN_FUNCTIONS: Functions = &[("\0write", |core, arguments| {
    let text = arguments.text(core, 1)?;
    core.printed.extend_from_slice(core.heap.texts.bytes(&text));
    Answer::none(core)
})];

impl Default for Engine {
    fn default() -> Self {
        Self::new()
    }
}

impl Engine {
    /// An engine for Redis scripts.
    pub fn new() -> Self {
        Self::build(false)
    }

    /// An engine for plain Lua: globals can be written. For tests of the language.
    #[doc(hidden)]
    pub fn open() -> Self {
        Self::build(true)
    }

    fn build(is_open: bool) -> Self {
        let mut engine = Self {
            machine: Machine::new(1 << 30),
            mark: Mark::default(),
            globals: Globals { scripts: TableId(0), functions: TableId(0), loading: TableId(0) },
            script: None,
            units: 0,
            units_max: 0,
            failure: None,
            is_resp3: false,
            reply: Vec::new(),
            is_open,
        };
        let installed = engine.install();
        debug_assert!(installed.is_ok(), "the libraries fit");
        engine
    }

    fn install(&mut self) -> Result<(), Failure> {
        let core = &mut self.machine.core;
        let globals = core.heap.globals;
        core.install(globals, library::base::FUNCTIONS)?;
        core.heap.set(globals, Value::short("_G"), Value::Table(globals))?;
        core.heap.set(globals, Value::short("_VERSION"), Value::short("Lua 5.1"))?;
        let string = core.new_library("string", library::string::FUNCTIONS)?;
        let search = core.heap.get(string, &Value::short("gmatch"));
        core.heap.set(string, Value::short("gfind"), search)?;
        let meta = core.heap.new_table(0, 1)?;
        core.heap.set(meta, Value::short("__index"), Value::Table(string))?;
        core.heap.text_meta = Some(meta);
        core.new_library("table", library::table::FUNCTIONS)?;
        let math = core.new_library("math", library::math::FUNCTIONS)?;
        for (name, value) in library::math::constants() {
            core.heap.set(math, Value::short(name), value)?;
        }
        core.new_library("coroutine", library::coroutine::FUNCTIONS)?;
        core.new_library("bit", library::bit::FUNCTIONS)?;
        core.new_library("struct", library::structs::FUNCTIONS)?;
        let msgpack = core.new_library("cmsgpack", library::msgpack::FUNCTIONS)?;
        for (name, text) in library::msgpack::CONSTANTS {
            let text = core.heap.texts.add(text.as_bytes())?;
            core.heap.set(msgpack, Value::short(name), text)?;
        }
        let json = core.new_library("cjson", library::json::FUNCTIONS)?;
        core.heap.set(json, Value::short("null"), Value::Null)?;
        core.heap.set(json, Value::short("_NAME"), Value::short("cjson"))?;
        core.heap.set(json, Value::short("_VERSION"), Value::short("2.1.0"))?;
        self.install_redis()?;
        if self.is_open {
            self.machine.core.install(globals, OPEN_FUNCTIONS)?;
        }
        let heap = &mut self.machine.core.heap;
        // The names of inputs take places of their own; those are the same ones whatever the mark is.
        for (name, _) in inputs(Mark::default()) {
            heap.set(globals, Value::short(name), Value::Bool(true))?;
        }
        self.install_globals()?;
        let heap = &mut self.machine.core.heap;
        self.mark = heap.mark();
        for (name, table) in inputs(self.mark) {
            heap.set(globals, Value::short(name), Value::Table(table))?;
        }
        self.machine.core.unwraps_errors = !self.is_open;
        let heap = &mut self.machine.core.heap;
        if !self.is_open {
            heap.tables.iter_mut().for_each(|table| table.is_readonly = true);
        }
        Ok(())
    }

    fn install_redis(&mut self) -> Result<(), Failure> {
        let core = &mut self.machine.core;
        let redis = core.new_library("redis", library::redis::FUNCTIONS)?;
        self.install_constants(redis)?;
        let core = &mut self.machine.core;
        if !self.is_open {
            let meta = core.heap.new_table(0, 1)?;
            core.install(meta, &[("__index", library::base::unknown_global)])?;
            let globals = core.heap.globals;
            core.heap.table_mut(globals).meta = Some(meta);
        }
        Ok(())
    }

    /// Makes the globals of functions: those of scripts without `KEYS` and `ARGV`, and few while a library is loaded.
    fn install_globals(&mut self) -> Result<(), Failure> {
        let core = &mut self.machine.core;
        let scripts = core.heap.globals;
        let (functions, loading) = (core.heap.new_table(0, 0)?, core.heap.new_table(0, 1)?);
        let names = inputs(Mark::default()).map(|(name, _)| Value::short(name));
        let pairs: Vec<_> = core.heap.table(scripts).pairs().collect();
        for (key, value) in pairs.into_iter().filter(|(key, _)| !names.iter().any(|name| name.is_same(key))) {
            core.heap.set(functions, key, value)?;
        }
        core.heap.set(functions, Value::short("_G"), Value::Table(functions))?;
        let redis = core.heap.new_table(0, 0)?;
        core.install(redis, library::functions::FUNCTIONS)?;
        self.install_constants(redis)?;
        let heap = &mut self.machine.core.heap;
        heap.set(loading, Value::short("redis"), Value::Table(redis))?;
        let meta = heap.table(scripts).meta;
        for table in [functions, loading, redis] {
            heap.table_mut(table).meta = meta;
        }
        self.globals = Globals { scripts, functions, loading };
        Ok(())
    }

    fn install_constants(&mut self, redis: TableId) -> Result<(), Failure> {
        let heap = &mut self.machine.core.heap;
        for (name, number) in library::redis::CONSTANTS {
            let name = heap.texts.add(name.as_bytes())?;
            heap.set(redis, name, Value::Number(number))?;
        }
        heap.set(redis, Value::short("REDIS_VERSION"), Value::short(library::redis::VERSION))
    }

    /// Compiles a script. `name` is how errors call it: its SHA1.
    ///
    /// # Errors
    /// The text is no Lua: where and why.
    pub fn compile(&self, source: &[u8], name: &str) -> Result<Script, Vec<u8>> {
        let globals = self.globals.scripts;
        let known = Sealed { heap: &self.machine.core.heap, outermost: globals, inner: globals };
        if self.is_open {
            self.compile_chunk(source, name, &[b"@", name.as_bytes()].concat(), &Open)
        } else {
            let flags = crate::Flags::of(source)?;
            self.compile_chunk(source, name, b"@user_script", &known)
                .map(|script| Script { flags, ..script })
                .map_err(|error| [b"ERR Error compiling script (new function): ", &error[..]].concat())
        }
    }

    /// Compiles a library of functions.
    ///
    /// # Errors
    /// The text is no Lua: where and why.
    pub fn compile_library(&self, source: &[u8]) -> Result<Script, Vec<u8>> {
        let Globals { functions, loading, .. } = self.globals;
        let known = Sealed { heap: &self.machine.core.heap, outermost: loading, inner: functions };
        crate::library_name(source)?;
        self.compile_chunk(source, "", b"@user_function", &known)
            .map_err(|error| [b"ERR Error compiling function: ", &error[..]].concat())
    }

    fn compile_chunk(
        &self,
        source: &[u8],
        name: &str,
        chunk_name: &[u8],
        known: &dyn Known,
    ) -> Result<Script, Vec<u8>> {
        let base = Base { protos: 0, texts: self.mark.texts() as u32 };
        match compiler::compile(source, chunk_name, base, known) {
            Ok(Chunk { protos, texts }) => {
                Ok(Script { protos: Arc::new(protos), texts: texts.into(), name: name.into(), flags: None })
            }
            Err(error) => Err(error.text(&compiler::shown_name(chunk_name))),
        }
    }

    /// Runs a script to its end, some units at a time: what it printed, and its error if it failed.
    #[doc(hidden)]
    pub fn run_open(&mut self, script: &Script, slice: i64) -> (Vec<u8>, Result<(), Vec<u8>>) {
        self.machine.core.heap.texts.load(&script.texts);
        self.machine.protos.clone_from(&script.protos);
        self.machine.start(Function { proto: script.protos.len() as u32 - 1, captured: 0 }, &[]);
        let stop = loop {
            self.machine.core.heap.texts.set_units(slice);
            match self.machine.run() {
                Stop::Paused => {}
                stop => break stop,
            }
        };
        let core = &mut self.machine.core;
        let done = match stop {
            Stop::Failed(Failure::Thrown(error)) => {
                let text = core.text_of(&error).unwrap_or_else(|| error.type_name().as_bytes().to_vec());
                Err(text)
            }
            Stop::Failed(_) => Err(b"not enough memory".to_vec()),
            _ => Ok(()),
        };
        (core::mem::take(&mut core.printed), done)
    }
}

impl Machine {
    /// Compiles a chunk while a script runs; leaves the function in `results`, or nil and what is wrong.
    pub(crate) fn load(&mut self, text: &[u8], name: &[u8]) -> Result<(), Failure> {
        let heap = &self.core.heap;
        let base = Base { protos: self.protos.len() as u32, texts: heap.texts.shared_len() as u32 };
        let sealed = Sealed { heap, outermost: heap.globals, inner: heap.globals };
        let known: &dyn Known = if heap.table(heap.globals).is_readonly { &sealed } else { &Open };
        let compiled = compiler::compile(text, name, base, known);
        self.core.results.clear();
        match compiled {
            Ok(chunk) => {
                self.core.heap.texts.take(text.len() * 16)?;
                self.core.heap.texts.load(&chunk.texts);
                Arc::make_mut(&mut self.protos).extend(chunk.protos);
                let function = self.core.heap.new_function(self.protos.len() as u32 - 1, 0)?;
                self.core.heap.captured.push(Value::Nil);
                self.core.results.push(Value::Function(function));
            }
            Err(error) => {
                let text = self.core.heap.texts.adopt(error.text(&compiler::shown_name(name)))?;
                self.core.results.extend([Value::Nil, text]);
            }
        }
        Ok(())
    }
}
