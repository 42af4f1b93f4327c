//! Builds engines with their standard libraries, and compiles scripts.

use std::sync::Arc;

use ringfort_resp::rounding::Rounding;
use ringfort_resp::{Protocol, Rules};

use super::{Engine, Globals, OlderProtos, Phase, Script, inputs, standalone};
use crate::{
    code::Proto,
    compiler::{self, Chunk, Known},
    error::{Exceeded, Failure, SyntaxError},
    heap::Baseline,
    library,
    machine::Machine,
    panic_guard, parser,
    reply::{self, Reader, Writer},
    shebang::{self, Flags},
    table::Owner,
    value::{TableId, Value},
};

impl Engine {
    /// Creates an engine that follows the rules of a feature level. It can run the scripts that an engine of any level has
    /// compiled.
    pub fn new(rules: Rules) -> Self {
        Self::build(false, rules)
    }

    pub(super) fn build(is_standalone: bool, rules: Rules) -> Self {
        let mut engine = Self {
            machine: Machine::new(1 << 30, rules),
            baseline: Baseline::default(),
            globals: Globals { scripts: TableId(0), functions: TableId(0), loading: TableId(0) },
            no_code: Arc::default(),
            phase: Phase::Idle,
            name: None,
            budget: 0,
            reserve: 0,
            exceeded: None,
            protocol: Protocol::Resp2,
            reader: Reader::default(),
            writer: Writer::default(),
            reply: Vec::new(),
            is_standalone,
        };
        let installed = engine.install();
        debug_assert!(installed.is_ok(), "the libraries fit");
        let core = &mut engine.machine.core;
        core.heap.strings.reset_limit(0);
        if rules.collects_garbage() {
            core.heap.strings.enable_collector();
            core.collector.permanent_tables = engine.baseline.tables();
        }
        engine
    }

    fn install(&mut self) -> Result<(), Failure> {
        let core = &mut self.machine.core;
        let globals = core.heap.globals;
        // Store these names also under rules that lack them, because compiled scripts contain the offsets of their
        // own constants, which follow those of the libraries.
        let mark_arrays = core.heap.strings.add(library::json::MARK_ARRAYS.as_bytes())?;
        let array_field = core.heap.strings.add(library::json::ARRAY_FIELD.as_bytes())?;
        // The base library must come first: `NEXT` and `IPAIRS_STEP` are indexes into its list.
        core.install(globals, library::base::FUNCTIONS)?;
        core.heap.set(globals, Value::short("_G"), Value::Table(globals))?;
        core.heap.set(globals, Value::short("_VERSION"), Value::short("Lua 5.1"))?;
        let string = core.new_library("string", library::string::FUNCTIONS)?;
        let search = core.heap.get(string, &Value::short("gmatch"));
        core.heap.set(string, Value::short("gfind"), search)?;
        let meta = core.heap.new_table(0, 1)?;
        core.heap.set(meta, Value::short("__index"), Value::Table(string))?;
        core.heap.string_meta = Some(meta);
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
            let text = core.heap.strings.add(text.as_bytes())?;
            core.heap.set(msgpack, Value::short(name), text)?;
        }
        let json = core.new_library("cjson", library::json::FUNCTIONS)?;
        core.heap.set(json, Value::short("null"), Value::Null)?;
        core.heap.set(json, Value::short("_NAME"), Value::short("cjson"))?;
        core.heap.set(json, Value::short("_VERSION"), Value::short("2.1.0"))?;
        self.install_redis()?;
        if self.is_standalone {
            self.machine.core.install(globals, standalone::FUNCTIONS)?;
        }
        let heap = &mut self.machine.core.heap;
        // Reserve the keys `KEYS` and `ARGV` now. Their values are table ids that depend on the baseline, which can be
        // taken only after the last library table is created.
        for (name, _) in inputs(Baseline::default()) {
            heap.set(globals, Value::short(name), Value::Bool(true))?;
        }
        self.install_globals()?;
        let heap = &mut self.machine.core.heap;
        self.baseline = heap.baseline();
        for (name, table) in inputs(self.baseline) {
            heap.set(globals, Value::short(name), Value::Table(table))?;
        }
        if heap.rules.has_lua_additions() {
            self.install_additions(json, mark_arrays, array_field)?;
        }
        self.machine.core.unwraps_errors = !self.is_standalone;
        let heap = &mut self.machine.core.heap;
        // The libraries outlive each run, so no script may change them.
        if !self.is_standalone {
            heap.tables.iter_mut().for_each(|table| table.owner = Owner::Engine);
            for input in self.baseline.inputs() {
                heap.tables.get_mut(input.0 as usize).into_iter().for_each(|table| table.owner = Owner::Run);
            }
        }
        Ok(())
    }

    /// Installs what needs [`Rules::has_lua_additions`]. It comes last, so that all else has the same id under any rules.
    fn install_additions(
        &mut self,
        json: TableId,
        mark_arrays: Value,
        array_field: Value,
    ) -> Result<(), Failure> {
        let core = &mut self.machine.core;
        for _ in self.baseline.inputs() {
            core.heap.new_table(0, 0)?;
        }
        let os = core.heap.new_table(0, 1)?;
        core.install(os, library::os::FUNCTIONS)?;
        let Globals { scripts, functions, loading } = self.globals;
        let [os_name, server_name] = library::ADDED_GLOBALS;
        for globals in [scripts, functions] {
            core.heap.set_field(globals, os_name, Value::Table(os))?;
        }
        for globals in [scripts, functions, loading] {
            core.heap.set_field(globals, server_name, core.heap.field(globals, "redis"))?;
        }
        let function = core.register(library::json::mark_arrays);
        core.heap.set(json, mark_arrays, function)?;
        let array_meta = core.heap.new_table(0, 1)?;
        core.heap.set(array_meta, array_field, Value::Bool(true))?;
        core.json_array_meta = Some(array_meta);
        self.baseline = self.baseline.with_tables_of(&core.heap);
        Ok(())
    }

    fn install_redis(&mut self) -> Result<(), Failure> {
        let core = &mut self.machine.core;
        let redis = core.new_library("redis", library::redis::FUNCTIONS)?;
        self.install_constants(redis)?;
        let core = &mut self.machine.core;
        if !self.is_standalone {
            let meta = core.heap.new_table(0, 1)?;
            core.install(meta, &[("__index", library::base::unknown_global)])?;
            let globals = core.heap.globals;
            core.heap.table_mut(globals).meta = Some(meta);
        }
        Ok(())
    }

    /// Creates the globals of functions, which are those of scripts without `KEYS` and `ARGV`, and the reduced globals
    /// that a library sees while it loads.
    fn install_globals(&mut self) -> Result<(), Failure> {
        let core = &mut self.machine.core;
        let scripts = core.heap.globals;
        let (functions, loading) = (core.heap.new_table(0, 0)?, core.heap.new_table(0, 1)?);
        let names = inputs(Baseline::default()).map(|(name, _)| Value::short(name));
        let pairs: Vec<_> = core.heap.pairs(scripts).collect();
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
            let name = heap.strings.add(name.as_bytes())?;
            heap.set(redis, name, Value::Number(number))?;
        }
        heap.set(redis, Value::short("REDIS_VERSION"), Value::short(library::redis::VERSION))
    }

    /// Compiles a script, which may start with a shebang. `name` is its SHA1, for error messages.
    ///
    /// # Errors
    /// The shebang is invalid, or the source is not valid Lua or is longer than 1 MiB. The error is the message for the
    /// client.
    pub fn compile(&self, source: &[u8], name: &str) -> Result<Script, Vec<u8>> {
        const ERROR: &str = "ERR Error compiling script (new function): ";
        let flags = Flags::of(source)?;
        let script = self.compile_chunk(source, name, b"@user_script", Some(self.globals.scripts), ERROR)?;
        Ok(Script { flags, ..script })
    }

    /// Compiles a function library, which must start with a shebang.
    ///
    /// # Errors
    /// The shebang is invalid, or the source is not valid Lua or is longer than 1 MiB. The error is the message for the
    /// client.
    pub fn compile_library(&self, source: &[u8]) -> Result<Script, Vec<u8>> {
        shebang::library_name(source)?;
        // Resolve no global at compile time: the same code sees different globals during loading and during a call.
        self.compile_chunk(source, "", b"@user_function", None, "ERR Error compiling function: ")
    }

    pub(super) fn compile_chunk(
        &self,
        source: &[u8],
        name: &str,
        chunk_name: &[u8],
        globals: Option<TableId>,
        error_prefix: &str,
    ) -> Result<Script, Vec<u8>> {
        let heap = &self.machine.core.heap;
        let strings_start = self.baseline.strings() as u32;
        // Looking up globals charges units. Save and restore the counter, so that a suspended run does not pay for
        // them.
        let units = heap.strings.units();
        heap.strings.set_units(0);
        let compile = |rounding| {
            compiler::compile(
                shebang::body(source),
                chunk_name,
                strings_start,
                Known { heap, globals },
                rounding,
            )
        };
        let share = |protos: Vec<Proto>| Arc::new(protos.into_iter().map(Arc::new).collect());
        let compiled = panic_guard::guard(|| {
            let Chunk { protos, strings, powers } = compile(Rounding::Correct)?;
            let older_protos = if powers.has_rounded_constant {
                let (libm, glibc) = (compile(Rounding::Libm)?.protos, compile(Rounding::Glibc)?.protos);
                Some(Arc::new(OlderProtos { libm: share(libm), glibc: share(glibc) }))
            } else {
                None
            };
            let is_named = |name: &&str| memchr::memmem::find(source, name.as_bytes()).is_some();
            Ok(Script {
                protos: share(protos),
                older_protos,
                may_need_c_library: powers.has_rounded_constant
                    || powers.has_operator
                    || ["math.pow", "math.exp", "NUMPOWBY", "numpowby"].iter().any(is_named),
                strings: strings.into(),
                name: name.into(),
                flags: None,
            })
        });
        heap.strings.set_units(units);
        compiled.ok_or(panic_guard::INTERNAL_ERROR)?.map_err(|error: SyntaxError| {
            let error = error.text(&compiler::shown_name(chunk_name));
            reply::line(&[error_prefix.as_bytes(), &error].concat()).to_vec()
        })
    }
}

impl Machine {
    /// Compiles a chunk for `load` or `loadstring`. Leaves the function in `results`, or nil and the syntax error.
    pub(crate) fn load(&mut self, text: &[u8], name: &[u8]) -> Result<(), Failure> {
        let heap = &self.core.heap;
        if text.len() > parser::SOURCE_BYTES_MAX && heap.rules.ends_runs_at_length_limits() {
            return Err(Failure::Limit(Exceeded::Source));
        }
        heap.strings.charge_upfront(64 + 2 * text.len() + name.len() / 16)?;
        let known = Known { heap, globals: Some(heap.globals) };
        let rounding = Rounding::of(heap.rules);
        let compiled = compiler::compile(text, name, 0, known, rounding);
        self.core.results.clear();
        match compiled {
            Ok(chunk) => {
                if chunk.powers.has_rounded_constant {
                    rounding.note_use();
                }
                let function = self.add_chunk(chunk, 256 + text.len() * 16 + name.len())?;
                self.core.results.push(Value::Function(function));
            }
            Err(error) => {
                let text = self.core.heap.strings.adopt(error.text(&compiler::shown_name(name)))?;
                self.core.results.extend([Value::Nil, text]);
            }
        }
        Ok(())
    }
}
