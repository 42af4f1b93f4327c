//! Measures the memory of each collection type, and the slowest slice of operations on a whole large collection.
//!
//! ```text
//! cargo run --release -p ringfort-store -F bench --example collections -- hashes 1000000     so many small hashes of 5 fields
//! cargo run --release -p ringfort-store -F bench --example collections -- set 10000000       one set of so many members
//! cargo run --release -p ringfort-store -F bench --example collections -- list 1000000       one list of so many elements
//! cargo run --release -p ringfort-store -F bench --example collections -- zset 1000000       one sorted set of so many members
//! cargo run --release -p ringfort-store -F bench --example collections -- stream 1000000     one stream of so many entries
//! ```
//!
//! The `set` run snapshots, copies, deletes and expires the set in the slices that a node's worker uses, while members
//! are added and removed. Slices are timed by the thread's CPU time. A worker does at most one slice per turn.
#![expect(clippy::print_stdout, reason = "the figures are this program's output")]
#![expect(clippy::expect_used, reason = "a measurement that fails has no caller to tell")]

use ringfort_resp::{Command, Protocol, ReplyWriter, Rules};
use ringfort_store::{ApplyContext, Store};
use rustix::time::{ClockId, clock_gettime};

const CONTEXT: ApplyContext = ApplyContext { log_time_ms: 1_700_000_000_000, seed: 1 };
/// The size of a worker's slice: snapshot bytes, and steps of freeing.
const SLICE: (usize, usize) = (64 << 10, 8);
/// Number of members that each command adds while the set is filled.
const BATCH: usize = 1000;

/// Returns the process's resident memory, in bytes.
fn rss() -> u64 {
    let statm = std::fs::read_to_string("/proc/self/statm").expect("Linux has it");
    let pages = statm.split(' ').nth(1).expect("the second field is the resident set");
    pages.parse::<u64>().expect("it is a number") * page_size::get() as u64
}

/// Returns this thread's CPU time, in microseconds.
fn thread_us() -> f64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as f64 * 1e6 + time.tv_nsec as f64 / 1e3
}

fn apply(store: &mut Store, command: Command, args: &[&[u8]]) {
    let mut reply = Vec::new();
    store.apply(&CONTEXT, command, args, &mut ReplyWriter::new(&mut reply, Protocol::Resp2));
    assert!(!reply.starts_with(b"-"), "{}", reply.escape_ascii());
}

fn member(n: usize) -> String {
    format!("member:{n:09}")
}

fn hashes(count: usize) {
    let mut store = Store::new(0, 16383);
    let empty = rss();
    for n in 0..count {
        let key = format!("key:{n:012}");
        let fields: Vec<String> = (0..5).flat_map(|i| [format!("field{i}"), format!("{n:09}{i}")]).collect();
        let args: Vec<&[u8]> = [&key].into_iter().chain(&fields).map(String::as_bytes).collect();
        apply(&mut store, Command::HSet, &args);
    }
    println!("{count} hashes of 5 fields: {:.1} bytes each", (rss() - empty) as f64 / count as f64);
}

/// Calls `step` until it is done, adding or removing a member between calls. Prints the number of slices and the
/// slowest.
fn slices(store: &mut Store, what: &str, mut step: impl FnMut(&mut Store) -> bool) {
    let (mut count, mut sum, mut longest) = (0, 0.0, 0.0_f64);
    loop {
        let before = thread_us();
        let is_last = step(store);
        let us = thread_us() - before;
        (count, sum, longest) = (count + 1, sum + us, longest.max(us));
        if is_last {
            break;
        }
        let command = if count % 2 == 0 { Command::SAdd } else { Command::SRem };
        apply(store, command, &[b"{s}other", member(count * 7919 % 100_000).as_bytes()]);
    }
    println!("{what}: {count} slices, {:.1} ms, the longest {longest:.0} us", sum / 1e3);
}

fn set(count: usize) {
    const KEY: &[u8] = b"{s}set";
    const COPY: &[u8] = b"{s}copy";
    let mut store = Store::new(0, 16383);
    let empty = rss();
    for first in (0..count).step_by(BATCH) {
        let members: Vec<String> = (first..count.min(first + BATCH)).map(member).collect();
        let args: Vec<&[u8]> = [KEY].into_iter().chain(members.iter().map(String::as_bytes)).collect();
        apply(&mut store, Command::SAdd, &args);
    }
    println!("a set of {count}: {:.1} bytes a member", (rss() - empty) as f64 / count as f64);
    let snapshot = |store: &mut Store| {
        let mut bytes = Vec::with_capacity(2 * SLICE.0);
        store.snapshot_begin(Rules::NEWEST);
        slices(store, "snapshot", |store| {
            bytes.clear();
            store.snapshot_next(SLICE.0, &mut bytes)
        });
    };
    let once = |store: &mut Store, what: &str, command, args: &[&[u8]]| {
        slices(store, what, |store| {
            apply(store, command, args);
            true
        });
    };
    let free = |store: &mut Store| slices(store, "  its memory", |store| !store.reclaim(SLICE.1));
    snapshot(&mut store);
    once(&mut store, "COPY", Command::Copy, &[KEY, COPY]);
    once(&mut store, "SADD to what is shared", Command::SAdd, &[KEY, b"new"]);
    once(&mut store, "DEL", Command::Del, &[COPY]);
    free(&mut store);
    once(&mut store, "COPY", Command::Copy, &[KEY, COPY]);
    once(&mut store, "UNLINK", Command::Unlink, &[KEY]);
    free(&mut store);
    once(&mut store, "PEXPIRE", Command::PExpire, &[COPY, b"1"]);
    slices(&mut store, "expiry", |store| {
        for due in store.due(CONTEXT.log_time_ms + 1, 256) {
            assert!(store.expire(due.name(), due.expires_at_ms), "it is due");
        }
        true
    });
    free(&mut store);
}

/// Runs a command `count` times, with the arguments that `words` builds from the iteration number. Prints the mean
/// time.
fn time(store: &mut Store, command: Command, count: usize, words: impl Fn(usize) -> Vec<String>) {
    let lines: Vec<Vec<String>> = (0..count).map(words).collect();
    let before = thread_us();
    for words in &lines {
        let args: Vec<&[u8]> = words.iter().map(String::as_bytes).collect();
        apply(store, command, &args);
    }
    let us = (thread_us() - before) / count as f64;
    println!("{} {}: {us:.2} us", command.spec().name, lines[0].join(" "));
}

fn list(count: usize) {
    let line = |words: &str| words.split(' ').map(str::to_owned).collect::<Vec<_>>();
    let item = |n: usize| line(&format!("list element:{n:08}"));
    let mut store = Store::new(0, 16383);
    let empty = rss();
    for first in (0..count).step_by(BATCH) {
        let items = (first..count.min(first + BATCH)).flat_map(|n| item(n).pop());
        let words: Vec<String> = ["list".to_owned()].into_iter().chain(items).collect();
        let args: Vec<&[u8]> = words.iter().map(String::as_bytes).collect();
        apply(&mut store, Command::RPush, &args);
    }
    println!("a list of {count}: {:.1} bytes an element", (rss() - empty) as f64 / count as f64);
    let few = 100_000.min(count / 4);
    let somewhere = |n: usize| n * 7919 % (count / 2);
    time(&mut store, Command::RPush, few, item);
    time(&mut store, Command::LPush, few, item);
    time(&mut store, Command::LPop, few, |_| line("list"));
    time(&mut store, Command::RPop, few, |_| line("list"));
    time(&mut store, Command::LIndex, few, |n| line(&format!("list {}", somewhere(n))));
    time(&mut store, Command::LRange, few, |n| line(&format!("list {} {}", somewhere(n), somewhere(n) + 99)));
    time(&mut store, Command::LSet, few, |n| line(&format!("list {} new-element", somewhere(n))));
    time(&mut store, Command::RPopLPush, few, |_| line("list list"));
    time(&mut store, Command::LPos, 10, |_| line("list none"));
    time(&mut store, Command::LRem, 1, |_| line("list 0 new-element"));
    time(&mut store, Command::LTrim, 1, |_| line("list 1 1000"));
    slices(&mut store, "  its memory", |store| !store.reclaim(SLICE.1));
    time(&mut store, Command::RPush, few, |_| line("short element:00000000 element:00000001"));
    time(&mut store, Command::LTrim, 1, |_| line("short 0 9"));
    time(&mut store, Command::RPopLPush, few, |_| line("short short"));
}

/// Measures a sorted set whose members have scattered, full-precision scores.
fn sorted_set(count: usize) {
    let line = |words: &str| words.split(' ').map(str::to_owned).collect::<Vec<_>>();
    let score = |n: usize| (n as f64 * 0.618_033_988_749_894_9).fract();
    let somewhere = |n: usize| n * 7919 % count;
    let mut store = Store::new(0, 16383);
    let empty = rss();
    for first in (0..count).step_by(BATCH) {
        let entries = (first..count.min(first + BATCH)).flat_map(|n| [score(n).to_string(), member(n)]);
        let words: Vec<String> = ["zset".to_owned()].into_iter().chain(entries).collect();
        let args: Vec<&[u8]> = words.iter().map(String::as_bytes).collect();
        apply(&mut store, Command::ZAdd, &args);
    }
    println!("a sorted set of {count}: {:.1} bytes a member", (rss() - empty) as f64 / count as f64);
    let few = 100_000.min(count / 4);
    time(&mut store, Command::ZAdd, few, |n| line(&format!("zset {} {}", score(n + 7), member(count + n))));
    time(&mut store, Command::ZAdd, few, |n| {
        line(&format!("zset {} {}", score(n + 9), member(somewhere(n))))
    });
    time(&mut store, Command::ZIncrBy, few, |n| line(&format!("zset 0.000001 {}", member(somewhere(n)))));
    time(&mut store, Command::ZScore, few, |n| line(&format!("zset {}", member(somewhere(n)))));
    time(&mut store, Command::ZRank, few, |n| line(&format!("zset {}", member(somewhere(n)))));
    time(&mut store, Command::ZRange, few, |n| line(&format!("zset {} {}", somewhere(n), somewhere(n) + 99)));
    time(&mut store, Command::ZPopMin, few, |_| line("zset"));
    time(&mut store, Command::ZUnionStore, 1, |_| line("copy 2 zset none"));
    time(&mut store, Command::ZUnionStore, 1, |_| line("both 2 zset copy"));
    println!("after that: {:.1} bytes a member", (rss() - empty) as f64 / count as f64);
}

/// Measures a stream with two fields per entry and ten entries per millisecond.
fn stream(count: usize) {
    let line = |words: &str| words.split(' ').map(str::to_owned).collect::<Vec<_>>();
    let id = |n: usize| format!("{}-{}", CONTEXT.log_time_ms + n as u64 / 10, n % 10);
    let fields = |n: usize| format!("sensor {} temperature {}.{}", n % 5000, 10 + n % 30, n % 10);
    let mut store = Store::new(0, 16383);
    let empty = rss();
    for words in (0..count).map(|n| format!("stream {} {}", id(n), fields(n))) {
        apply(&mut store, Command::XAdd, &words.split(' ').map(str::as_bytes).collect::<Vec<_>>());
    }
    println!("a stream of {count}: {:.1} bytes an entry", (rss() - empty) as f64 / count as f64);
    let few = 100_000.min(count / 4);
    time(&mut store, Command::XAdd, few, |n| line(&format!("stream * {}", fields(n))));
    time(&mut store, Command::XRange, few, |n| line(&format!("stream {} + COUNT 100", id(n * 7919 % count))));
    time(&mut store, Command::XGroup, 1, |_| line("CREATE stream group 0"));
    time(&mut store, Command::XReadGroup, few, |_| line("GROUP group consumer COUNT 1 STREAMS stream >"));
    time(&mut store, Command::XAck, few, |n| line(&format!("stream group {}", id(n))));
    time(&mut store, Command::XTrim, 1, |_| line("stream MAXLEN 1000"));
    slices(&mut store, "  its memory", |store| !store.reclaim(SLICE.1));
    time(&mut store, Command::XAdd, few, |n| line(&format!("stream MAXLEN ~ 1000 * {}", fields(n))));
}

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match &args[..] {
        [what, count] if what == "hashes" => hashes(count.parse().expect("a number")),
        [what, count] if what == "set" => set(count.parse().expect("a number")),
        [what, count] if what == "list" => list(count.parse().expect("a number")),
        [what, count] if what == "zset" => sorted_set(count.parse().expect("a number")),
        [what, count] if what == "stream" => stream(count.parse().expect("a number")),
        _ => panic!("hashes COUNT, set COUNT, list COUNT, zset COUNT or stream COUNT"),
    }
}
