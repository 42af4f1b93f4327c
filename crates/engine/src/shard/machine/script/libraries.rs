//! A partition's copy of one version of the cluster's function libraries. Only this copy is run, because replicas may
//! have different maps.
//!
//! The encoding, in snapshots and in `FunctionKeep`, is the version (8 bytes) and a count of libraries (4). Each
//! library has its name, its code and a count of functions (4), and each function its name and flags (1). Strings are
//! prefixed with their length (4). Empty code means that the library's code is unchanged.

use super::bodies::Body;
use super::exhausted::ScriptId;
use super::{Limit, StartError};
use ringfort_lua::{Engine, Flags, Input, Limits, Pool};
use ringfort_ordered::OrderedMap;
use ringfort_resp::Rules;
use ringfort_store::Store;
use ringfort_wire::frame::{Reader, WireError, put_bytes};
use ringfort_wire::functions::{Function, Functions, NOT_FOUND, Text};
use std::sync::Arc;

#[derive(Debug, Clone, Default)]
pub(super) struct Libraries {
    pub(super) version: u64,
    by_name: OrderedMap<Text, (Arc<Body>, Vec<Function>)>,
}

/// The argument of `FunctionKeep` for a partition that has the version `kept` or a later one.
pub(crate) fn encode_after(functions: &Functions, kept: u64) -> Vec<u8> {
    let mut out = Vec::new();
    let libraries = functions.libraries.iter().map(|library| {
        (&library.name, if kept < library.version { &*library.code } else { &[] }, &library.functions)
    });
    encode(functions.version, libraries, &mut out);
    out
}

fn encode<'a>(
    version: u64,
    libraries: impl ExactSizeIterator<Item = (&'a Text, &'a [u8], &'a Vec<Function>)>,
    out: &mut Vec<u8>,
) {
    out.extend_from_slice(&version.to_le_bytes());
    out.extend_from_slice(&(libraries.len() as u32).to_le_bytes());
    for (name, code, functions) in libraries {
        put_bytes(out, name);
        put_bytes(out, code);
        out.extend_from_slice(&(functions.len() as u32).to_le_bytes());
        for function in functions {
            put_bytes(out, &function.name);
            out.push(function.flags);
        }
    }
}

impl Libraries {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        encode(
            self.version,
            self.by_name.iter().map(|(name, (body, functions))| (name, &*body.text, functions)),
            out,
        );
    }

    /// Decodes a later version, taking unchanged code from `self`.
    pub(super) fn decode_next(&self, r: &mut Reader<'_>) -> Result<Self, WireError> {
        let mut next = Self { version: r.u64()?, ..Self::default() };
        for _ in 0..r.u32()? {
            let name = Text::from(r.bytes()?);
            let body = match r.bytes()? {
                [] => self.by_name.get(&name).map(|(body, _)| Arc::clone(body)),
                code => Body::of(code).ok(),
            };
            let mut functions = Vec::new();
            for _ in 0..r.u32()? {
                functions.push(Function { name: r.bytes()?.into(), flags: r.u8()?, description: None });
            }
            next.by_name.insert(name, (body.ok_or_else(|| r.malformed())?, functions));
        }
        Ok(next)
    }

    /// Applies `FunctionKeep`. An older version is ignored, since a new leader may have an older map than its
    /// predecessor.
    pub(super) fn keep(&mut self, bytes: &[u8]) {
        if let Ok(next) = self.decode_next(&mut Reader::new(bytes, "libraries"))
            && self.version < next.version
        {
            *self = next;
        }
    }

    /// Finds a function by name, ignoring case.
    pub(super) fn find(&self, name: &[u8]) -> Result<FoundFunction<'_>, &'static str> {
        let found = self.by_name.values().find_map(|(body, functions)| {
            let function = functions.iter().find(|function| function.name.eq_ignore_ascii_case(name))?;
            Some(FoundFunction { body, function })
        });
        found.ok_or(NOT_FOUND)
    }
}

/// A function and the code of its library.
pub(super) struct FoundFunction<'a> {
    pub(super) body: &'a Body,
    function: &'a Function,
}

impl FoundFunction<'_> {
    pub(super) fn id(&self) -> ScriptId {
        ScriptId(twox_hash::XxHash3_64::oneshot_with_seed(self.body.hash, &self.function.name))
    }

    /// Returns an engine that is ready to run the function, and the function's flags. `name` is spelled as the client
    /// sent it.
    pub(super) fn start(
        self,
        name: &[u8],
        input: &Input<'_>,
        limits: Limits,
        rules: Rules,
        store: &Store,
    ) -> Result<(Box<Engine>, Flags), StartError> {
        let Self { body, function } = self;
        let (library, mut engine) = (body.compiled_library()?, Pool::local(|pool| pool.take(rules)));
        let started = engine.start_function(&library, name, input, limits);
        // Charge for the library's top-level code, which has just run without pausing.
        store.count_spent(body.start_steps() + engine.units_used() as usize);
        match started {
            Ok(()) => Ok((engine, Flags::from_bits(function.flags))),
            Err(error) => {
                let limit = engine.exceeded().map(Limit::Engine);
                let units = engine.units_used() + body.start_steps() as u64;
                Pool::local(|pool| pool.give_back(engine));
                Err(StartError { error, limit, units })
            }
        }
    }

    /// The work of starting the function that the engine does not count, in steps.
    pub(super) fn start_steps(&self) -> usize {
        self.body.start_steps()
    }
}
