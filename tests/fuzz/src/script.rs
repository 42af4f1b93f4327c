//! Fuzzes the Lua engine: source text, function libraries, patterns, format strings, `struct`, `cmsgpack`, `cjson`, and
//! the conversion of command replies.
//!
//! The first byte selects one of these, and the second sets the budget, the memory and the feature level. The rest is Lua source, or up to three lines
//! for `ARGV`.
//!
//! - The engine never panics, not even where it would catch the panic and report an internal error.
//! - Every run ends with exactly one valid reply.
//! - Execution is deterministic. A fresh engine that never pauses gives the same reply, units and bytes as a reused one
//!   that pauses wherever it can and receives each command's reply asynchronously.

use ringfort_lua::{Answered, Engine, Host, Input, Limits, Pool, Step};
use ringfort_resp::reply::frame_len;
use ringfort_resp::{Rules, level};

const DRIVERS: [&str; 6] = [
    "local p, s, r = unpack(ARGV) for _ in s:gmatch(p) do end return {{s:find(p)}, {s:gsub(p, r)}, {s:gsub(p, type)}}",
    "return ARGV[1]:format(ARGV[2], ARGV[3], -1.5, 2^63, 0/0)",
    "local f = ARGV[1] return {{pcall(struct.size, f)}, struct.pack(f, struct.unpack(f, ARGV[2]))}",
    "local s = table.concat(ARGV, '\\n') return {{cmsgpack.unpack_one(s)}, cmsgpack.pack(cmsgpack.unpack(s))}",
    "local t = cjson.decode(table.concat(ARGV, '\\n')) return {t, cjson.encode(t)}",
    "return redis.pcall(table.concat(ARGV, '\\n'))",
];

/// The reply of a run, and the units and bytes that it used.
type Outcome = (Vec<u8>, u64, usize);

/// A host that replies with the command's name, so that the fuzzer controls the reply bytes.
#[derive(Default)]
struct EchoHost;

impl Host for EchoHost {
    fn call(&mut self, command: &[&[u8]], _: bool, reply: &mut Vec<u8>) -> Answered {
        reply.extend_from_slice(command[0]);
        Answered::Now
    }
}

/// Wraps a host, and holds back its reply until the engine waits for it.
#[derive(Default)]
struct DeferredHost<H>(H, Vec<u8>);

impl<H: Host> Host for DeferredHost<H> {
    fn call(&mut self, command: &[&[u8]], is_resp3: bool, _: &mut Vec<u8>) -> Answered {
        self.1.clear();
        self.0.call(command, is_resp3, &mut self.1);
        Answered::Later
    }

    fn may_call(&mut self, command: &[&[u8]]) -> Option<bool> {
        self.0.may_call(command)
    }
}

pub(crate) fn run(data: &[u8]) {
    let [kind, budget, text @ ..] = data else { return };
    let arguments: Vec<_> = text.splitn(3, |byte| *byte == b'\n').collect();
    let input = Input { keys: &[b"key"], arguments: &arguments, seed: 1, is_resp3: budget % 2 == 0 };
    let source = DRIVERS.get(usize::from(kind % 8)).map_or(text, |driver| driver.as_bytes());
    // With little memory, even a short run collects its garbage.
    let limits =
        Limits { units: u64::from(*budget).pow(2), bytes: if budget % 3 == 0 { 2 << 10 } else { 1 << 20 } };
    agreed::<EchoHost>(source, &input, limits, if budget % 5 == 0 { level::SCRIPTS } else { level::NEWEST });
}

/// Checks the properties for a script, or for the function `f` of a library. Returns `None` if it fails to start.
pub(crate) fn agreed<H: Host + Default>(
    source: &[u8],
    input: &Input<'_>,
    limits: Limits,
    level: u16,
) -> Option<Outcome> {
    let shown = || format!("{} with {input:?}, {limits:?} at level {level}", source.escape_ascii());
    let check = |error: &[u8]| assert!(!error.starts_with(b"ERR internal error"), "{}", shown());
    let start = |engine: &mut Engine| {
        if source.starts_with(b"#!lua name=") {
            engine.start_function(&engine.compile_library(source)?, b"f", input, limits)
        } else {
            engine.compile(source, "SHA").map(|script| engine.start(&script, input, limits))
        }
    };
    let (mut reused, mut late, mut reply) =
        (Pool::local(|pool| pool.take(Rules::at(level))), DeferredHost::<H>::default(), Vec::new());
    let begun = start(&mut reused).inspect_err(|error| check(error));
    while begun.is_ok() && reply.is_empty() {
        if reused.step(&mut late, 0, &mut reply) == Step::Waiting {
            reused.answer(&late.1);
        }
    }
    let outcome = (reply, reused.units_used(), reused.bytes_used());
    Pool::local(|pool| pool.give_back(reused));
    begun.ok()?;

    let (mut fresh, mut host, mut reply) = (Engine::new(Rules::at(level)), H::default(), Vec::new());
    assert_eq!(start(&mut fresh), Ok(()));
    while fresh.step(&mut host, u32::MAX, &mut reply) != Step::Done {}
    check(&reply[1..]);
    assert_eq!(frame_len(&reply), Ok(Some(reply.len())), "{}", shown());
    assert_eq!((reply, fresh.units_used(), fresh.bytes_used()), outcome, "{}", shown());
    Some(outcome)
}
