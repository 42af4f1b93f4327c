//! Sends random commands to a store and to a real `redis-server`, and requires the replies to be equal byte for byte.
//!
//! `SEED=n cargo test -p ringfort-store --test store differential` replays one run, and `COMMANDS=n` makes it longer.
//! Without `redis-server` in the path, the test passes with a note.
//!
//! [`crossing`] complements it with a systematic run through all options and encodings.
//!
//! The two sides have different clocks: the log time of a batch here, and the moment of execution in Redis. So no
//! expiry is close to the present or to another expiry, and TTLs may differ by a second.
//!
//! Deliberate differences:
//! - OBJECT ENCODING and REFCOUNT are compared right after a SET, because in Redis they also depend on a value's
//!   history.
//! - MEMORY USAGE reports a different size.
//! - EXPIRETIME overflows in Redis for the last half second that a 64-bit integer can express.
//! - OBJECT FREQ, IDLETIME and HELP are not sent, nor is DELIFEQ, which only Valkey has.
//! - Redis 7.0.15 has no `listpack` for sets and lists, and reports `hashtable` and `quicklist` instead.
//! - The order of a `hashtable`, and of the replies to SINTER, SUNION and SDIFF, is not compared.
//! - Random elements are checked only for their number and for membership.
//! - Scores are formatted as in Redis 7.2, and compared as numbers.

mod crossing;
mod modules;
mod watch;

use std::collections::BTreeMap;

use ringfort_resp::{Command, Protocol, ReplyWriter, Rules, Value, reply};
use ringfort_ring::SLOTS;
use ringfort_store::{ApplyContext, ReadContext, Store};
use ringfort_testing::client::Client;
use ringfort_testing::generator::{self, Comparison, Generator, UNSHARDED, Words, shown, wall_clock_ms};
use ringfort_testing::redis::Redis;

const COMMANDS_LEN: usize = 50_000;
const FLOATS_LEN: u64 = 20_000;
const BATCH_LEN: usize = 100;
/// Number of recent commands that are kept for a failure report.
const HISTORY_LEN: usize = 4000;
/// Number of earlier commands on the same keys that a failure report shows.
const CONTEXT_LEN: usize = 8;
/// Tolerance for TTLs, in seconds.
const TTL_SLACK_S: i64 = 1;

/// A connection to a `redis-server`.
struct Reference {
    client: Client,
    _server: Redis,
}

impl Reference {
    /// Starts a server and connects to it. Returns `None` if `redis-server` is not installed.
    fn start(protocol: Protocol) -> Option<Self> {
        let server = Redis::start(&[])?;
        let mut reference = Self { client: Client::connect(server.address), _server: server };
        if protocol == Protocol::Resp3 {
            reference.send(&[vec![b"HELLO".to_vec(), b"3".to_vec()]]);
            reference.reply();
        }
        Some(reference)
    }

    fn send(&mut self, commands: &[Words]) {
        let mut out = Vec::new();
        for words in commands {
            ringfort_resp::write_command(words, &mut out);
        }
        self.client.send(&out).expect("redis-server reads");
    }

    fn call(&mut self, words: &Words) -> Vec<u8> {
        self.client.call_words(words)
    }

    fn reply(&mut self) -> Vec<u8> {
        self.client.try_reply().expect("redis-server answers")
    }
}

/// The store under test, with the checks of command name and arity that a session would make.
struct Ours {
    store: Store,
    /// A second store that applies the same log in the smallest slices, and is sometimes restored from a snapshot. It
    /// must always equal `store`.
    replica: Store,
    now_ms: u64,
    protocol: Protocol,
    database: u8,
    /// Number of operations applied so far.
    applied: u64,
}

impl Ours {
    fn new(protocol: Protocol) -> Self {
        let store = || Store::new(0, SLOTS - 1);
        Self { store: store(), replica: store(), now_ms: wall_clock_ms(), protocol, database: 0, applied: 0 }
    }

    fn restore_replica(&mut self) {
        let (mut bytes, mut restorer) = (Vec::new(), Store::restorer(0, SLOTS - 1, Rules::NEWEST));
        self.store.snapshot_begin(Rules::NEWEST);
        self.store.snapshot_next(usize::MAX, &mut bytes);
        restorer.push(&bytes).expect("what was written can be read");
        self.replica = restorer.finish().expect("the snapshot is whole");
        self.replica.select(self.database);
    }

    /// Executes a command and returns its reply. A read goes through `apply` if `is_applied`, otherwise through `read`.
    fn run(&mut self, words: &Words, is_applied: bool) -> Vec<u8> {
        let spec = ringfort_resp::commands::lookup(&words[0]).expect("a command of the table");
        let args: Vec<&[u8]> = words[1..].iter().map(|word| &word[..]).collect();
        let mut out = Vec::new();
        let mut reply = ReplyWriter::new(&mut out, self.protocol);
        let judged = spec.validate(args.iter().copied());
        let is_write = spec.is_write || spec.subcommands.iter().any(|spec| spec.is_write);
        if let (true, Err(error)) = (spec.subcommands.is_empty(), judged) {
            reply.error(&error);
        } else if spec.command == Command::Select {
            self.database = String::from_utf8_lossy(args[0]).parse().expect("a database");
            self.store.select(self.database);
            self.replica.select(self.database);
            reply.ok();
        } else if is_write || is_applied {
            self.applied += 1;
            let ctx = ApplyContext { log_time_ms: self.now_ms, seed: self.applied };
            // A command that is undone, whole or in part, must leave no trace in the replica.
            if self.applied.is_multiple_of(3) {
                let (slices, mut undone) = (self.applied % 40, Vec::new());
                self.replica.undo_begin();
                let mut reply = ReplyWriter::new(&mut undone, self.protocol);
                if let Some(mut task) = self.replica.apply_begin(&ctx, spec.command, &args, 1, &mut reply) {
                    (0..slices).find_map(|_| task.resume(&mut self.replica));
                }
                while !self.replica.undo_roll_back(1) {}
            }
            let before = [self.store.work(), self.replica.work()];
            self.store.apply(&ctx, spec.command, &args, &mut reply);
            let mut other = Vec::new();
            let mut reply = ReplyWriter::new(&mut other, self.protocol);
            if let Some(mut task) = self.replica.apply_begin(&ctx, spec.command, &args, 1, &mut reply) {
                other = core::iter::repeat_with(|| task.resume(&mut self.replica))
                    .find_map(|reply| reply)
                    .unwrap_or_default();
            }
            assert_eq!(out, other, "a replica replies the same to {}", shown(words));
            let work = [self.store.work() - before[0], self.replica.work() - before[1]];
            assert_eq!(work[0], work[1], "a replica counts the same work for {}", shown(words));
        } else {
            let mut expired = Vec::new();
            let ctx = ReadContext { now_ms: self.now_ms, is_use: true, is_replica: false, steps: usize::MAX };
            let (large, _) =
                self.store.read_begin(self.database, &ctx, spec.command, &args, &mut reply, &mut expired);
            if let Some(large) = large {
                out.extend([large.as_ref(), b"\r\n"].concat());
            }
            assert_eq!(expired, [], "no expiry passes while the test runs");
        }
        out
    }
}

#[test]
fn random_commands_are_answered_as_redis_answers_them() {
    compare(Protocol::Resp2, 0, COMMANDS_LEN);
}

#[test]
fn so_they_are_under_resp3() {
    compare(Protocol::Resp3, 0, COMMANDS_LEN);
}

#[test]
fn so_they_are_in_an_unsharded_database() {
    compare(Protocol::Resp2, UNSHARDED, COMMANDS_LEN / 5);
}

fn number<T: std::str::FromStr>(name: &str) -> Option<T> {
    std::env::var(name).ok()?.parse().ok()
}

/// Generates a batch of commands to send together.
fn batch(generator: &mut Generator) -> Vec<Words> {
    let step = |_| match generator.random(25) {
        0 if generator.is_unsharded() && generator.random(4) == 0 => generator.keyspace_step(),
        0 => vec![generator.database_command()],
        _ => generator.step(),
    };
    (0..BATCH_LEN).flat_map(step).collect()
}

/// Checks that each side restores the other's DUMP of a key, and that the copy then dumps like its own key.
fn exchange(ours: &mut Ours, redis: &mut Reference, keys: &[Vec<u8>], round: usize) {
    const OPTIONS: [&str; 13] = [
        "0",
        "9000000 REPLACE",
        "0 IDLETIME 5",
        "0 freq 255 replace",
        "4000000000000 ABSTTL",
        "5 ABSTTL",
        "-1",
        "x",
        "0 FREQ 256",
        "0 IDLETIME -1",
        "0 IDLETIME 1 FREQ 1",
        "0 FREQ",
        "0 FREQ x",
    ];
    let mut both = |line: &str, payloads: [&[u8]; 2]| {
        let [a, b] = payloads.map(|it| {
            line.split(' ').map(|word| if word == "?" { it.to_vec() } else { word.into() }).collect()
        });
        redis.send(&[b]);
        [ours.run(&a, false), redis.reply()]
            .map(|reply| reply::parse(&reply).ok().flatten().expect("a whole reply").0)
    };
    let key = &keys[round % keys.len()][..];
    let dumped = both("DUMP ?", [key; 2]);
    let [Some(of_ours), Some(of_redis)] = dumped.each_ref().map(Value::as_bytes) else {
        return assert_eq!(dumped[0], dumped[1]);
    };
    // We serialise consumers in the format of Redis 7.2.
    let is_too_new =
        *generator::streams::IS_BEFORE_7_2 && of_ours[0] == ringfort_rdb::write::stream::code(true);
    let of_ours = if is_too_new { of_redis } else { of_ours };
    let options = OPTIONS[round % OPTIONS.len()];
    let (ttl, options) = options.split_at(options.find(' ').unwrap_or(options.len()));
    for line in [
        &format!("RESTORE copy {ttl} ?{options}"),
        "RESTORE copy 0 ?",
        "PERSIST copy",
        "RESTORE copy 0 x REPLACE",
    ] {
        let [a, b] = both(line, [of_redis, of_ours]);
        assert_eq!(a, b, "{line} of {}", key.escape_ascii());
    }
    let bytes = |value: &Value| {
        let mut out = Vec::new();
        value.write(&mut ReplyWriter::new(&mut out, Protocol::Resp2));
        out
    };
    for copy in both("DUMP copy", [b""; 2]) {
        let is_equal =
            Comparison::default().is_equal(&vec![b"DUMP".into()], &bytes(&copy), &bytes(&dumped[1]), 0);
        assert!(is_equal, "the copy of {}", key.escape_ascii());
    }
    both("DEL copy", [b""; 2]);
}

/// Formats the latest earlier commands that share a key with the last command, for a failure report.
fn context(history: &[Words]) -> String {
    let [before @ .., last] = history else { return String::new() };
    let keys: Vec<_> = last.iter().filter(|word| word.windows(4).any(|part| part == b"key:")).collect();
    let is_related = |words: &&Words| {
        words.len() < 1000
            && !words[0].eq_ignore_ascii_case(b"exists")
            && words.iter().any(|word| keys.contains(&word))
    };
    let related: Vec<_> = before.iter().filter(is_related).collect();
    related.iter().rev().take(CONTEXT_LEN).rev().map(|words| format!("  {}\n", shown(words))).collect()
}

#[expect(clippy::print_stdout, reason = "a failing run is replayed by what it prints")]
fn compare(protocol: Protocol, database: u8, commands_len: usize) {
    let Some(mut redis) = Reference::start(protocol) else { return };
    let seed = number("SEED").unwrap_or(20_260_711);
    println!("SEED={seed} {protocol:?}");
    let mut generator = Generator::alone(seed);
    let mut ours = Ours::new(protocol);
    if database == UNSHARDED {
        let select = vec![b"SELECT".to_vec(), database.to_string().into_bytes()];
        redis.send(std::slice::from_ref(&select));
        assert_eq!(ours.run(&select, false), redis.reply());
        generator = generator.unsharded();
    }
    let mut comparison = Comparison::default();
    let (mut errors, mut history, mut differences) = (0, Vec::new(), BTreeMap::new());
    let commands_len =
        number("COMMANDS").unwrap_or_else(|| ringfort_testing::repetitions(commands_len as u64) as usize);
    for batch in 0..commands_len / BATCH_LEN {
        let commands = self::batch(&mut generator);
        redis.send(&commands);
        ours.now_ms = wall_clock_ms();
        history.drain(..history.len().saturating_sub(HISTORY_LEN));
        let mut is_apart = false;
        for words in &commands {
            let (a, b) = (ours.run(words, batch % 2 == 0), redis.reply());
            history.push(words.clone());
            if !comparison.is_equal(words, &a, &b, TTL_SLACK_S) && !is_apart {
                is_apart = true;
                let (context, [a, b]) = (context(&history), [&a, &b].map(|reply| reply.escape_ascii()));
                let text =
                    format!("batch {batch}, after\n{context}{}\n ours: {a}\nredis: {b}\n", shown(words));
                differences.entry(words[0].to_ascii_lowercase()).or_insert(text);
            }
            errors += usize::from(b[0] == b'-');
        }
        // Start afresh after a difference, so that one run shows the first difference of every command.
        if is_apart {
            let flush = vec![b"FLUSHALL".to_vec()];
            assert_eq!(ours.run(&flush, true), redis.call(&flush));
        }
        exchange(&mut ours, &mut redis, &generator.touch("")[1..], batch);
        ours.store.check_invariants();
        assert_eq!(ours.store.digest(), ours.replica.digest(), "replicas are equal");
        if batch % 10 == 9 {
            ours.restore_replica();
        }
    }
    assert!(differences.is_empty(), "SEED={seed}\n{}", differences.into_values().collect::<String>());
    println!("{errors} of the replies were errors");
    assert!((commands_len / 100..commands_len / 2).contains(&errors), "{errors} errors: a poor mix");
}

#[test]
fn floats_are_read_added_and_written_as_redis_does() {
    let Some(mut redis) = Reference::start(Protocol::Resp2) else { return };
    let seed = number("SEED").unwrap_or(20_260_712);
    println!("SEED={seed}");
    let mut generator = Generator::alone(seed);
    let mut ours = Ours::new(Protocol::Resp2);
    let mut sums = 0;
    let floats_len = ringfort_testing::repetitions(FLOATS_LEN) as usize;
    for batch in 0..floats_len / BATCH_LEN {
        let mut commands = Vec::new();
        for _ in 0..BATCH_LEN {
            // Add to earlier sums as well as to values that a client has set.
            if generator.random(2) == 0 {
                commands.push(vec![b"SET".to_vec(), b"k".to_vec(), generator.float()]);
            }
            commands.push(vec![b"INCRBYFLOAT".to_vec(), b"k".to_vec(), generator.float()]);
        }
        redis.send(&commands);
        for (i, words) in commands.iter().enumerate() {
            let (a, b) = (ours.run(words, false), redis.reply());
            let before = i.checked_sub(1).map_or(String::new(), |before| shown(&commands[before]));
            assert_eq!(
                a.escape_ascii().to_string(),
                b.escape_ascii().to_string(),
                "SEED={seed}, batch {batch}: {} after {before}",
                shown(words)
            );
            sums += usize::from(b[0] == b'$');
        }
    }
    println!("{sums} sums");
    assert!(floats_len / 3 < sums, "{sums} sums: a poor mix");
}

#[test]
fn values_end_at_the_same_length() {
    let Some(mut redis) = Reference::start(Protocol::Resp2) else { return };
    let mut ours = Ours::new(Protocol::Resp2);
    let half = vec![b'x'; ringfort_store::VALUE_BYTES_MAX / 2];
    let append = |suffix: &[u8]| vec![b"APPEND".to_vec(), b"k".to_vec(), suffix.to_vec()];
    for words in [append(&half), append(&half), append(b"x"), append(b""), append(&half)] {
        redis.send(std::slice::from_ref(&words));
        let (a, b) = (ours.run(&words, false), redis.reply());
        assert_eq!(a.escape_ascii().to_string(), b.escape_ascii().to_string());
    }
}
