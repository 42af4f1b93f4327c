//! Compares charges with CPU time. The figures depend on the machine and mean something only in a release build, so this is a
//! step of the release check and no test.

use super::SLICE_STEPS;
use super::cases::Case;
use super::data::{Data, Scale, Shape, TAG};
use super::replica::{Outcome, Replica, encode};
use ringfort_resp::{Command, level};
use std::io::{self, Write};
use std::time::Duration;

/// The case whose time per step the others are compared with, on [`Shape::Many`].
const REFERENCE: &str = "lpos @list none";

/// How much CPU time a step may take, as a multiple of the reference's.
const RATIO_MAX: f64 = 4.0;
const RATIO_MIN: f64 = 1.0 / 8.0;

/// The least ratio on [`Shape::Huge`]. Bytes are charged as if they went to new pages, which is several times slower than a copy
/// within the processor's cache.
const HUGE_RATIO_MIN: f64 = 1.0 / 32.0;

/// Time that a case may take beyond its charge: for the script around it, and for cold caches.
const ALLOWANCE: Duration = Duration::from_micros(20);

/// A slice must be far shorter than an election timeout.
const SLICE_MAX: Duration = Duration::from_millis(50);

/// Runs of each case; the fastest counts.
const RUNS: usize = 5;

/// The default of `script-units`, and the CPU time within which it must end a loop.
const DEFAULT_UNITS: u64 = 50_000_000;
const LOOP_MAX: Duration = Duration::from_secs(5);

/// The loops run with so small a part of the default budget.
const LOOP_DIVISOR: u32 = 25;

/// Bodies of endless loops. `K` is the hash tag of the keys, `x` a number and `t` a table.
const LOOPS: [&str; 14] = [
    "",
    "x = (x * 31 + 7) % 1000003 x = (x * 17 + 1) % 999983 x = (x * 13 + 5) % 99991",
    "x = math.floor(math.sqrt(x) + math.sin(x) + 2) ^ 2",
    "x = x + 1 t[x % 1000] = t[(x + 7) % 1000] or x",
    "pcall(error, x)",
    "x = x + 1 tostring(x / 7):find('9')",
    "string.find(K, '%d+$')",
    "redis.call('exists', K)",
    "redis.call('set', K, x, 'px', 1000)",
    "redis.call('lpos', LIST, 'none')",
    "redis.call('expire', STRING, 99) redis.call('persist', STRING)",
    "redis.call('rpoplpush', LIST, LIST)",
    "x = x + 1 redis.call('zadd', ZSET, x, 'moving')",
    "redis.call('zrangebyscore', ZSET, -1, 0, 'limit', 0, 1)",
];

/// Measures the cases and loops whose text contains `filter`, and writes a line for each. Returns the number of misses.
///
/// # Errors
/// Those of `out`.
pub fn check(filter: &str, out: &mut impl Write) -> io::Result<usize> {
    let mut many = Data::new(Shape::Many, Scale::FULL);
    let reference_ns = step_ns(&fastest(&Case::parse(REFERENCE), &mut many));
    writeln!(out, "a step of LPOS takes {reference_ns:.1} ns")?;
    let mut misses = check_loops(filter, &mut many, out)?;
    writeln!(out, "{:>5} {:>10} {:>10} {:>7} {:>9}", "", "steps", "µs", "x LPOS", "slice, µs")?;
    for shape in Shape::ALL {
        let mut data = Data::new(shape, Scale::FULL);
        for case in Case::all().filter(|case| case.line.contains(filter)) {
            let outcome = fastest(&case, &mut data);
            let Outcome { charge, time, longest_slice, .. } = outcome;
            let ratio = step_ns(&outcome) / reference_ns;
            let ratio_min = if shape == Shape::Huge { HUGE_RATIO_MIN } else { RATIO_MIN };
            let time_max =
                ALLOWANCE + Duration::from_nanos((charge as f64 * reference_ns * RATIO_MAX) as u64);
            let is_overcharged = time > ALLOWANCE && ratio < ratio_min;
            let is_miss = time > time_max || is_overcharged || longest_slice > SLICE_MAX;
            misses += usize::from(is_miss);
            let (verdict, us, slice_us) = (verdict(is_miss), time.as_micros(), longest_slice.as_micros());
            writeln!(
                out,
                "{verdict:<5} {charge:>10} {us:>10} {ratio:>7.2} {slice_us:>9}  {shape:?}: {}",
                case.line
            )?;
        }
    }
    Ok(misses)
}

fn check_loops(filter: &str, data: &mut Data, out: &mut impl Write) -> io::Result<usize> {
    let mut replica = Replica::with(level::NEWEST, &["list", "string", "zset"].map(|name| data.setup(name)));
    let mut misses = 0;
    for body in LOOPS.into_iter().filter(|body| body.contains(filter)) {
        let script = format!(
            "local K, x, t = KEYS[1], 1, {{}} local LIST, STRING, ZSET = K .. 'list', K .. 'string', K .. 'zset' \
             while true do {body} end"
        );
        let run = |run: usize| {
            // A change of the setting gives the script its whole budget again.
            let budget =
                [DEFAULT_UNITS / u64::from(LOOP_DIVISOR) + run as u64, 256 << 20].map(u64::to_le_bytes);
            replica.apply(&encode(Command::ScriptBudget, budget), usize::MAX);
            let outcome = replica.apply(&encode(Command::Eval, [&script, "1", TAG]), SLICE_STEPS);
            assert!(
                outcome.reply.starts_with(b"-ERR script exceeded its budget"),
                "{}",
                outcome.reply.escape_ascii()
            );
            outcome.time * LOOP_DIVISOR
        };
        let time = (0..RUNS).map(run).min().unwrap_or_default();
        misses += usize::from(time > LOOP_MAX);
        writeln!(
            out,
            "{:<5} {:>5.1} s  while true do {body} end",
            verdict(time > LOOP_MAX),
            time.as_secs_f64()
        )?;
    }
    Ok(misses)
}

/// Runs a case several times, and returns the least of its times.
fn fastest(case: &Case, data: &mut Data) -> Outcome {
    let prepared = case.prepare(data);
    let new = || Replica::with(level::NEWEST, &prepared.setup);
    let warm_up = case.prepare(&mut Data::new(Shape::Many, Scale::QUICK));
    let mut replica = new();
    let mut best = replica.run(&prepared, SLICE_STEPS);
    for _ in 1..RUNS {
        if case.spec.is_write {
            replica = new();
            // Creating the keys has pushed the engine and the command's code out of the caches. In a loop they would be there.
            Replica::with(level::NEWEST, &warm_up.setup).run(&warm_up, SLICE_STEPS);
        }
        let outcome = replica.run(&prepared, SLICE_STEPS);
        best.time = best.time.min(outcome.time);
        best.longest_slice = best.longest_slice.min(outcome.longest_slice);
    }
    best
}

fn step_ns(outcome: &Outcome) -> f64 {
    outcome.time.as_nanos() as f64 / outcome.charge as f64
}

fn verdict(is_miss: bool) -> &'static str {
    if is_miss { "MISS" } else { "ok" }
}
