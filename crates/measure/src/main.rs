//! Runs the hot paths one after the other, so that `scripts/instructions` can count the instructions per step. Prints
//! the name of each path and its number of steps.
//!
//! `ringfort-measure [WORD [--clients N] [--pipeline N]]` counts only the paths whose name contains WORD. `--clients`
//! (default 1) is the number of pipelines per turn, and `--pipeline` (default 16) the number of commands in each.
//!
//! `ringfort-measure --work [WORD]` compares the work charged for commands with their CPU time, and exits with 1 if one
//! is out of bounds. `ringfort-measure --charges` prints `crates/measure/work/charges.txt`. See [`ringfort_measure::work`].
#![expect(clippy::print_stdout, reason = "what is printed is read by the script")]

use ringfort_measure::requests::{KEYS, PIPELINE, Pipelines, Spread, VALUE, key};
use ringfort_measure::{Direct, Proxied, scripts, work};
use ringfort_resp::{Command, CommandDecoder, Limits, Protocol, ReplyWriter, Status, commands};
use ringfort_ring::{PartitionCount, slot_of};
use ringfort_store::{ApplyContext, ReadContext, Store};
use std::hint::black_box;
use std::process::ExitCode;

/// The allocator that the node uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const CONTEXT: ApplyContext = ApplyContext { log_time_ms: 1_700_000_000_000, seed: 0 };
const READ: ReadContext =
    ReadContext { now_ms: CONTEXT.log_time_ms, is_use: true, is_replica: false, steps: usize::MAX };

fn main() -> std::io::Result<ExitCode> {
    match std::env::args().nth(1).as_deref() {
        Some("--charges") => print!("{}", work::charges()),
        Some("--work") => {
            let filter = std::env::args().nth(2).unwrap_or_default();
            let misses = work::timing::check(&filter, &mut std::io::stdout())?;
            println!("{misses} misses");
            return Ok(ExitCode::from(u8::from(misses != 0)));
        }
        _ => paths(),
    }
    Ok(ExitCode::SUCCESS)
}

fn paths() {
    resp();
    look_up();
    store();
    collections();
    let (clients, pipeline) = (flag("--clients", 1), flag("--pipeline", PIPELINE));
    node(clients, pipeline);
    proxy(clients, pipeline);
    hot_keys();
    scripts();
    users(clients, pipeline);
    proxy_port(clients, pipeline);
    recording(clients, pipeline);
    in_order(pipeline);
}

/// Parses the number that follows the flag `name`, or returns `default` if the flag is absent.
fn flag(name: &str, default: usize) -> usize {
    let Some(value) = std::env::args().skip_while(|arg| arg != name).nth(1) else { return default };
    let number = value.parse().ok().filter(|number| (1..=KEYS).contains(number));
    number.unwrap_or_else(|| panic!("{name} takes a number from 1 to {KEYS}"))
}

/// Measures `work`, which performs `KEYS` steps. It runs once unmeasured first, to allocate memory and tables.
fn path(name: &str, mut work: impl FnMut()) {
    work();
    if std::env::args().nth(1).is_none_or(|wanted| name.contains(&wanted)) {
        println!("{name}\t{KEYS}");
        counted(&mut work);
    }
}

/// Runs `work` with counting on. `scripts/instructions` finds this function by its name.
#[inline(never)]
fn counted(work: &mut dyn FnMut()) {
    work();
    black_box(());
}

/// Runs `work` with counting off. `scripts/instructions` finds this function by its name.
#[inline(never)]
fn uncounted(work: &mut dyn FnMut()) {
    work();
    // The body must differ from that of `counted`, or the compiler merges the two functions.
    black_box(1_u8);
}

fn resp() {
    let mut decoder = CommandDecoder::new(Limits::default());
    let mut decode = |pipelines: &Pipelines| {
        for pipeline in &pipelines.requests {
            let mut start = 0;
            while let Ok(Status::Complete { consumed }) = decoder.decode(black_box(&pipeline[start..])) {
                start += consumed;
            }
            assert_eq!(start, pipeline.len(), "all of it is commands");
        }
    };
    let (gets, sets) = (Pipelines::get(Spread::Many), Pipelines::set(Spread::Many));
    path("RESP, decode GET", || decode(&gets));
    path("RESP, decode SET", || decode(&sets));

    let mut out = Vec::new();
    path("RESP, encode a value", || {
        for _ in 0..KEYS / PIPELINE {
            out.clear();
            let mut writer = ReplyWriter::new(&mut out, Protocol::Resp2);
            (0..PIPELINE).for_each(|_| writer.bulk(black_box(&VALUE)));
        }
    });
}

#[expect(clippy::disallowed_methods, reason = "there are no implied tags here")]
fn look_up() {
    let names = [&b"get"[..], b"SET", b"MGET", b"expire"];
    path("command of a name", || {
        for name in names.iter().cycle().take(KEYS) {
            black_box(commands::lookup(black_box(name)));
        }
    });
    let partitions = PartitionCount::new(64).expect("it is a power of two");
    let keys = keys();
    path("partition of a key", || {
        for key in &keys {
            black_box(partitions.of(slot_of(black_box(key.as_bytes()))));
        }
    });
}

fn keys() -> Vec<String> {
    (0..KEYS).map(|number| key(Spread::Many, number)).collect()
}

fn store() {
    let keys = keys();
    let mut store = Store::new(0, 16_383);
    let mut reply = Vec::new();
    path("store, SET of a present key", || {
        for key in &keys {
            reply.clear();
            let writer = &mut ReplyWriter::new(&mut reply, Protocol::Resp2);
            store.apply(&CONTEXT, Command::Set, black_box(&[key.as_bytes(), &VALUE]), writer);
        }
    });
    let mut expired = Vec::new();
    path("store, GET of a present key", || {
        for key in &keys {
            reply.clear();
            let writer = &mut ReplyWriter::new(&mut reply, Protocol::Resp2);
            store.read_begin(0, &READ, Command::Get, black_box(&[key.as_bytes()]), writer, &mut expired);
        }
    });
}

/// Measures commands on the sixth element of hashes and sets with ten elements.
fn collections() {
    let keys = keys();
    let mut store = Store::new(0, 16_383);
    let mut reply = Vec::new();
    let mut apply = |command, args: &[&[u8]]| {
        reply.clear();
        store.apply(&CONTEXT, command, black_box(args), &mut ReplyWriter::new(&mut reply, Protocol::Resp2));
    };
    for key in &keys {
        for element in 0..10 {
            let element = format!("element:{element}");
            apply(Command::HSet, &[key.as_bytes(), element.as_bytes(), &VALUE]);
            apply(Command::SAdd, &[format!("set:{key}").as_bytes(), element.as_bytes()]);
        }
    }
    let sets: Vec<String> = keys.iter().map(|key| format!("set:{key}")).collect();
    for (name, command, keys, args) in [
        ("store, HSET of a present field", Command::HSet, &keys, &[&b"element:5"[..], &VALUE][..]),
        ("store, HGET of a present field", Command::HGet, &keys, &[b"element:5"]),
        ("store, SADD of a present member", Command::SAdd, &sets, &[b"element:5"]),
        ("store, SISMEMBER of a present member", Command::SIsMember, &sets, &[b"element:5"]),
    ] {
        path(name, || {
            for key in keys {
                match args {
                    [element, value] => apply(command, &[key.as_bytes(), element, value]),
                    _ => apply(command, &[key.as_bytes(), args[0]]),
                }
            }
        });
    }
}

/// The number of clients whose pipelines arrive together in the paths of the default order.
const ORDERED_CLIENTS: usize = 25;

const SPREADS: [(Spread, &str); 2] = [(Spread::Many, "many partitions"), (Spread::One, "one partition")];

/// The path of a transaction in one slot; `None` if the keys are spread over several.
fn transactions(spread: Spread, len: usize) -> Option<(&'static str, Pipelines)> {
    matches!(spread, Spread::One).then(|| ("a SET in EXEC", Pipelines::transactions_of(len)))
}

fn node(clients: usize, len: usize) {
    for (nodes, replicas) in [("node", 1), ("three nodes", 3)] {
        for (spread, partitions) in SPREADS {
            let mut direct = Direct::with_clients(replicas, clients);
            let commands =
                [("SET", Pipelines::sets_of(spread, len)), ("GET", Pipelines::gets_of(spread, len))];
            for (command, pipelines) in commands.into_iter().chain(transactions(spread, len)) {
                path(&format!("{nodes}, {command}, {len} keys of {partitions}"), || {
                    for turn in pipelines.requests.chunks(clients) {
                        direct.ask_together(turn, pipelines.reply_bytes);
                    }
                });
            }
        }
    }
}

/// Measures SET while every replica records for a feed.
fn recording(clients: usize, len: usize) {
    for (spread, partitions) in SPREADS {
        let (mut direct, sets) = (Direct::with_clients(3, clients), Pipelines::sets_of(spread, len));
        direct.start_recording();
        path(&format!("three nodes, SET with a feed, {len} keys of {partitions}"), || {
            sets.requests.chunks(clients).for_each(|turn| direct.ask_together(turn, sets.reply_bytes));
        });
    }
}

fn proxy(clients: usize, len: usize) {
    for (spread, partitions) in SPREADS {
        let mut proxied = Proxied::with_clients(1, clients).unordered();
        let commands = [
            ("SET", Pipelines::sets_of(spread, len)),
            ("GET", Pipelines::gets_of(spread, len)),
            ("a key of MGET", Pipelines::mgets_of(spread, len)),
            ("a key of MSET", Pipelines::msets_of(spread, len)),
        ];
        for (command, pipelines) in commands.into_iter().chain(transactions(spread, len)) {
            path(&format!("proxy, {command}, {len} keys of {partitions}"), || {
                for turn in pipelines.requests.chunks(clients) {
                    proxied.ask_together(turn, pipelines.reply_bytes, |node| uncounted(node));
                }
            });
        }
    }
}

/// Measures a proxy together with three nodes, under the default order. Batches need many clients to share their commits.
fn in_order(len: usize) {
    let mut proxied = Proxied::with_clients(3, ORDERED_CLIENTS);
    for (command, pipelines) in [
        ("SET", Pipelines::sets_of(Spread::Many, len)),
        ("GET", Pipelines::gets_of(Spread::Many, len)),
        ("a key of MGET", Pipelines::mgets_of(Spread::Many, len)),
        ("a key of MSET", Pipelines::msets_of(Spread::Many, len)),
    ] {
        path(&format!("in order, proxy and three nodes, {command}, {len} keys of many partitions"), || {
            for turn in pipelines.requests.chunks(ORDERED_CLIENTS) {
                proxied.ask_together(turn, pipelines.reply_bytes, |node| node());
            }
        });
    }
}

/// Measures a node together with its own proxy.
fn proxy_port(clients: usize, len: usize) {
    let mut proxied = Proxied::with_clients(1, clients).unordered();
    let mut measure = |name: String, pipelines: Pipelines| {
        path(&format!("proxy port, {name}"), || {
            for turn in pipelines.requests.chunks(clients) {
                proxied.ask_on_proxy_port(turn, pipelines.reply_bytes);
            }
        });
    };
    for (spread, partitions) in SPREADS {
        measure(format!("a key of MSET, {len} keys of {partitions}"), Pipelines::msets_of(spread, len));
        measure(format!("a key of MGET, {len} keys of {partitions}"), Pipelines::mgets_of(spread, len));
        measure(format!("GET, {len} keys of {partitions}"), Pipelines::gets_of(spread, len));
    }
    measure(format!("GET behind a SET, {len} slots of one partition"), Pipelines::gets_behind_a_set(len));
}

/// Measures GET on the same connections, first as `default` and then as a user with three key patterns.
fn users(clients: usize, len: usize) {
    let (sets, gets) = (Pipelines::sets_of(Spread::Many, len), Pipelines::gets_of(Spread::Many, len));
    let (mut direct, mut proxied) =
        (Direct::with_clients(1, clients), Proxied::with_clients(1, clients).unordered());
    for pipeline in &sets.requests {
        direct.ask(pipeline, sets.reply_bytes);
        proxied.ask(pipeline, sets.reply_bytes, |node| node());
    }
    for (who, login) in
        [("`default`", "AUTH default any\r\n"), ("a user with three key patterns", "AUTH app secret\r\n")]
    {
        let logins = vec![login; clients];
        direct.ask_together(&logins, "+OK\r\n".len());
        proxied.ask_together(&logins, "+OK\r\n".len(), |node| node());
        path(&format!("node, GET by {who}"), || {
            gets.requests.chunks(clients).for_each(|turn| direct.ask_together(turn, gets.reply_bytes));
        });
        path(&format!("proxy, GET by {who}"), || {
            for turn in gets.requests.chunks(clients) {
                proxied.ask_together(turn, gets.reply_bytes, |node| uncounted(node));
            }
        });
    }
}

/// Measures GET while a page is open. The keys all differ, which costs the table of hot keys the most.
fn hot_keys() {
    let (sets, gets) = (Pipelines::set(Spread::Many), Pipelines::get(Spread::Many));
    let mut direct = Direct::new(1);
    sets.requests.iter().for_each(|pipeline| direct.ask(pipeline, sets.reply_bytes));
    let mut proxied = Proxied::new(1).unordered();
    sets.requests.iter().for_each(|pipeline| proxied.ask(pipeline, sets.reply_bytes, |node| node()));
    for sampling in ["off", "on"] {
        path(&format!("node, GET, hot-key sampling {sampling}"), || {
            gets.requests.iter().for_each(|pipeline| direct.ask(pipeline, gets.reply_bytes));
        });
        path(&format!("proxy, GET, hot-key sampling {sampling}"), || {
            gets.requests
                .iter()
                .for_each(|pipeline| proxied.ask(pipeline, gets.reply_bytes, |node| uncounted(node)));
        });
        direct.watch_hot_keys();
        proxied.watch_hot_keys();
    }
}

fn scripts() {
    let sets = scripts::sets();
    for (name, text) in scripts::SCRIPTS {
        let (mut partition, runs) = (scripts::Partition::with(text), scripts::runs(text));
        path(&format!("script, {name}"), || {
            uncounted(&mut || partition.apply(&sets));
            partition.apply(&runs);
        });
    }
}
