//! Compares charges with CPU time. The results depend on the machine and are meaningful only in a release build, so
//! `scripts/checks/work` runs this instead of a test.

use super::SLICE_STEPS;
use super::cases::Case;
use super::data::{Data, Scale, Shape, TAG};
use super::replica::{Outcome, Replica, encode};
use ringfort_resp::{Command, level};
use std::io::{self, Write};
use std::time::Duration;

/// The reference case, run on [`Shape::Many`]. Every other case is compared with its time per step.
const REFERENCE: &str = "lpos @list none";

/// How much CPU time a step may take, as a multiple of the reference's.
const RATIO_MAX: f64 = 4.0;

/// Below this multiple, a case is labelled `over`. That is no miss: a charge that is too high endangers no node, and how
/// fast bytes are copied beside the reference differs widely between processors.
const RATIO_MIN: f64 = 1.0 / 8.0;

/// The minimum ratio on [`Shape::Huge`]. Bytes are charged as if they were written to new pages, which is several times
/// slower than a copy within the CPU cache.
const HUGE_RATIO_MIN: f64 = 1.0 / 32.0;

/// Extra time that a repeated case may take beyond its charge, for the script around it. The first run on new keys gets
/// more, because caches are cold and pages are touched for the first time.
const ALLOWANCE: Duration = Duration::from_micros(20);
const FIRST_RUN_ALLOWANCE: Duration = Duration::from_micros(300);

/// A slice must be far shorter than an election timeout.
const SLICE_MAX: Duration = Duration::from_millis(50);

/// Number of runs of each case. The fastest one counts.
const RUNS: usize = 5;

/// The default of `script-units`, and the CPU time within which it must end a loop.
const DEFAULT_UNITS: u64 = 50_000_000;
const LOOP_MAX: Duration = Duration::from_secs(5);

/// The loops run with the default budget divided by this number, and their time is scaled up again.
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

/// Measures the cases and loops whose text contains `filter`, and writes a line for each. Returns how many were out of
/// bounds.
///
/// # Errors
/// The report cannot be written to `out`.
pub fn check(filter: &str, out: &mut impl Write) -> io::Result<usize> {
    let mut many = Data::new(Shape::Many, Scale::FULL);
    let reference_ns = step_ns(&measure(&Case::parse(REFERENCE), &mut many).repeated);
    writeln!(out, "a step of LPOS takes {reference_ns:.1} ns")?;
    let mut misses = check_loops(filter, &mut many, out)?;
    writeln!(out, "{:>5} {:>10} {:>10} {:>7} {:>9}", "", "steps", "µs", "x LPOS", "slice, µs")?;
    for shape in Shape::ALL {
        let mut data = Data::new(shape, Scale::FULL);
        for case in Case::all().filter(|case| case.line.contains(filter)) {
            let Measured { first, repeated } = measure(&case, &mut data);
            let Outcome { charge, time, longest_slice, .. } = first;
            let ratio = step_ns(&first) / reference_ns;
            let ratio_min = if shape == Shape::Huge { HUGE_RATIO_MIN } else { RATIO_MIN };
            let is_undercharged = |outcome: &Outcome, allowance| {
                outcome.time.saturating_sub(allowance).as_nanos() as f64
                    > outcome.charge as f64 * reference_ns * RATIO_MAX
            };
            let is_miss = is_undercharged(&first, FIRST_RUN_ALLOWANCE)
                || is_undercharged(&repeated, ALLOWANCE)
                || longest_slice > SLICE_MAX;
            misses += usize::from(is_miss);
            let is_overcharged = time > ALLOWANCE && ratio < ratio_min;
            let label = if is_overcharged && !is_miss { "over" } else { label(is_miss) };
            let (us, slice_us) = (time.as_micros(), longest_slice.as_micros());
            writeln!(
                out,
                "{label:<5} {charge:>10} {us:>10} {ratio:>7.2} {slice_us:>9}  {shape:?}: {}",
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
            // Use a different budget for each run, because changing the setting resets what the script has used.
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
            label(time > LOOP_MAX),
            time.as_secs_f64()
        )?;
    }
    Ok(misses)
}

/// The fastest runs of a case.
struct Measured {
    /// The run on freshly created keys.
    first: Outcome,
    /// A repeated run, as in a loop. A write may have nothing left to do by then.
    repeated: Outcome,
}

fn measure(case: &Case, data: &mut Data) -> Measured {
    let prepared = case.prepare(data);
    let new = || Replica::with(prepared.level_max, &prepared.setup);
    let mut replica = new();
    let mut first = replica.run(&prepared, SLICE_STEPS);
    for _ in 1..RUNS {
        if case.spec.is_write {
            replica = new();
        }
        let outcome = replica.run(&prepared, SLICE_STEPS);
        first.time = first.time.min(outcome.time);
        first.longest_slice = first.longest_slice.min(outcome.longest_slice);
    }
    let repeated = (0..RUNS).map(|_| replica.run(&prepared, SLICE_STEPS)).min_by_key(|outcome| outcome.time);
    Measured { first, repeated: repeated.unwrap_or_default() }
}

fn step_ns(outcome: &Outcome) -> f64 {
    outcome.time.as_nanos() as f64 / outcome.charge as f64
}

fn label(is_miss: bool) -> &'static str {
    if is_miss { "MISS" } else { "ok" }
}
