//! Scripts and transactions that meet a limit of ours change nothing.

use super::super::super::Turns;
use super::*;
use ringfort_resp::{Rules, level};
use ringfort_session::random::Random;
use ringfort_wire::entry::{EntryBuilder, Op};
use ringfort_wire::frame::put_bytes;
use ringfort_wire::request::Status;

const UNCHANGED: &str = "Nothing was changed; the limit is";

/// Commands on a few keys of every type. `N` is replaced by a number.
const COMMANDS: &[&str] = &[
    "set {k}a N",
    "set {k}new N px 5000",
    "incr {k}a",
    "append {k}text N",
    "del {k}a {k}h {k}gone",
    "get {k}due",
    "pexpire {k}s 900N",
    "persist {k}text",
    "rename {k}l {k}m",
    "copy {k}s {k}t replace",
    "sadd {k}s mN x",
    "spop {k}s 2",
    "sunionstore {k}u {k}s {k}t",
    "zunionstore {k}z 2 {k}s {k}z",
    "sort {k}s alpha store {k}l",
    "lrem {k}l 0 mN",
    "hset {k}h fN 1",
    "hpexpire {k}h 900N fields 1 f",
    "xadd {k}x * n N",
    "incr {k}s",
    "sort {k}s",
];

fn plain(line: &str) -> Vec<u8> {
    let words: Vec<_> = line.split(' ').collect();
    command(ringfort_resp::commands::lookup(words[0].as_bytes()).unwrap().command, &words[1..])
}

/// Draws a script, or a transaction of commands and scripts.
fn draw_run(random: &mut Random, is_transaction: bool) -> Vec<u8> {
    let mut below = |end: usize| random.next() as usize % end;
    let lines: Vec<_> =
        (0..6).map(|_| COMMANDS[below(COMMANDS.len())].replace('N', &below(30).to_string())).collect();
    let script = |lines: &[String]| {
        let calls = lines.iter().map(|line| format!("redis.pcall('{}')", line.replace(' ', "','")));
        eval(&format!("redis.call('publish', 'c', redis.call('time')[2]) {}", calls.collect::<String>()))
    };
    match is_transaction {
        true => exec(&[plain(&lines[0]), script(&lines[1..3]), plain(&lines[3]), plain(&lines[4])]),
        false => script(&lines),
    }
}

/// A partition with keys of every type, of which some are watched and one is due.
fn filled(steps: usize) -> Partition {
    let mut partition = Partition::new(steps);
    let mut limit = MemoryLimit::default();
    limit.thresholds.set_entries = 4;
    partition.log(OpKind::Limit, &limit.encode());
    partition.check(
        "for i = 1, 12 do redis.call('sadd', '{k}s', 'm' .. i) redis.call('rpush', '{k}l', 'm' .. i) end return 1 -> :1
         redis.call('set', '{k}text', 'v', 'px', 9999) redis.call('set', '{k}due', 'v', 'px', 1) return 1 -> :1
         redis.call('set', '{k}a', 1) return redis.call('hset', '{k}h', 'f', 1) -> :1",
    );
    let watch = command(Command::Watch, &["{k}a", "{k}s", "{k}l", "{k}new", "{k}h", "{k}u"]);
    partition.log(OpKind::Track, &PartitionMachine::track_body(&watch));
    partition.now_ms += 10;
    partition.machine.record_changes(u16::MAX);
    partition
}

impl Partition {
    /// The digest of keys and expiries, the size, and the watch versions.
    fn observed(&self) -> (u64, u64, Vec<u8>) {
        let (store, mut versions) = (self.machine.store(), Vec::new());
        store.encode_watch_versions(&mut versions);
        (store.digest(), store.logical_bytes(), versions)
    }

    /// Applies a command while a snapshot is written, and checks that the snapshot has the state before the command.
    /// Appends the events of each turn to `events`, and checks that no turn of a suspended run has more than its share.
    fn write_during_snapshot(&mut self, body: &[u8], events: &mut Vec<ringfort_store::Change>) -> String {
        let mut builder = EntryBuilder::default();
        builder.push(&Op { kind: OpKind::Command, database: 0, session: 0, seq: 0, acked: 0, body });
        self.index += 1;
        let (entry, mut turns) =
            (builder.finish(level::NEWEST, self.now_ms, self.index), Turns::new(self.steps));
        let (digest, mut snapshot, mut is_written, mut out) =
            (self.machine.digest(), Vec::new(), false, None);
        self.machine.snapshot_begin();
        while out.is_none() {
            let was_suspended = turns.is_stopped();
            turns.begin();
            let answer = |_, status: Status<'_>| {
                let Status::Done(reply) = status else { panic!("{status:?}") };
                out = Some(shown(reply));
            };
            self.machine.apply_in_turns(&mut turns, self.index, &entry, answer).unwrap();
            let changes = self.machine.take_changes();
            assert!(!was_suspended || changes.len() <= self.steps, "{changes:?}");
            events.extend(changes);
            is_written = is_written || self.machine.snapshot_next(1, &mut snapshot);
        }
        while !is_written {
            is_written = self.machine.snapshot_next(1000, &mut snapshot);
        }
        let mut restorer = self.machine.restorer();
        restorer.push(&snapshot).unwrap();
        assert_eq!(restorer.finish().unwrap().digest(), digest);
        out.unwrap()
    }

    /// Checks that a command is aborted with an error that has all `parts`, and changes nothing.
    #[track_caller]
    fn check_abort(&mut self, body: &[u8], parts: &[&str]) {
        let (before, reply) = (self.observed(), self.write(body));
        assert!(reply.starts_with(parts[0]) && reply.contains(UNCHANGED), "{:.300}", reply);
        assert!(parts.iter().all(|part| reply.contains(part)), "{reply}");
        assert_eq!(self.observed(), before);
    }
}

#[test]
fn runs_that_are_cut_by_any_budget_change_nothing() {
    let seed = std::env::var("SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut random = Random::new(seed);
    for number in 0..8 {
        let run = draw_run(&mut random, number % 2 == 0);
        let context = format!("SEED={seed}: {}", run.escape_ascii());
        let [mut uncut, mut whole, mut sliced, mut tiny] = [usize::MAX, usize::MAX, 5, 1].map(filled);
        let (before, mut tiny_events) = (whole.observed(), Vec::new());
        for units in 1.. {
            for partition in [&mut whole, &mut sliced, &mut tiny] {
                partition.write(&budget(units, 1 << 20));
            }
            let reply = whole.write(&run);
            let tiny_reply = tiny.write_during_snapshot(&run, &mut tiny_events);
            assert_eq!([&sliced.write(&run), &tiny_reply], [&reply; 2], "{context}");
            let digest = whole.machine.digest();
            assert_eq!([sliced.machine.digest(), tiny.machine.digest()], [digest; 2], "{units}, {context}");
            if !reply.contains("exceeded its budget") {
                break;
            }
            // An error that starts the reply carries no messages.
            assert!(reply.starts_with('-') && reply.contains("the setting script-units"), "{reply}");
            assert_eq!(whole.observed(), before, "{units}, {context}");
            assert_eq!(tiny_events, [], "{units}, {context}");
            for partition in [&mut whole, &mut sliced] {
                assert_eq!(partition.machine.take_changes(), [], "{units}, {context}");
            }
        }
        uncut.index = whole.index - 1;
        uncut.write(&run);
        assert_eq!(whole.observed(), uncut.observed(), "{context}");
        assert_eq!(tiny_events, uncut.machine.take_changes(), "{context}");
    }
}

#[test]
fn every_limit_ends_a_run_past_pcall_and_is_named() {
    let mut partition = filled(2048);
    partition.write(&budget(50_000_000, 20 << 20));
    for (statement, error, limit) in [
        ("redis.call('setrange', '{k}a', 4e7, 'v')", "-ERR string exceeds maximum", "32 MiB"),
        ("redis.call('set', '{k}' .. ('x'):rep(2^20), 1)", "-ERR key exceeds maximum", "key"),
        ("redis.call('publish', 'c', ('x'):rep(1024):rep(8192))", "-ERR a script publishes", "8 MiB"),
        ("return ('x'):rep(1024):rep(3e4)", "-ERR script exceeded its memory", "script-bytes"),
    ] {
        let script = eval(&format!("redis.call('del', '{{k}}s') pcall(function() {statement} end) return 1"));
        partition.check_abort(&script, &[error, limit]);
        let transaction = exec(&[plain("incr {k}a"), script, plain("del {k}l")]);
        partition.check_abort(&transaction, &["-EXECABORT", &error[1..], limit]);
    }
    partition.check_abort(&eval("redis.call('del', '{k}s') local t = {} t[1] = t return t"), &["-ERR reply"]);
    partition.check_abort(&exec(&[plain("del {k}s"), plain("setrange k 40000000 v")]), &["-EXECABORT"]);

    partition.write(&budget(50_000_000, 64 << 10));
    let creations: Vec<_> = (0..300).map(|n| plain(&format!("set {{k}}{n:0300} v"))).collect();
    partition.check_abort(&exec(&creations), &["-EXECABORT", "undo log", "script-bytes"]);
}

#[test]
fn errors_that_redis_has_too_keep_earlier_writes() {
    let mut partition = filled(2048);
    let reply = partition.write(&exec(&[
        plain("incr k"),
        plain("incr {k}s"),
        eval("redis.call('incr', 'k') redis.call('incr', '{k}s')"),
        eval("redis.call('incr', 'k') error('ERR script exceeded its budget')"),
        plain("incr k"),
    ]));
    assert!(reply.starts_with("*5|:1|-WRONGTYPE") && reply.ends_with("|:4"), "{reply}");
}

#[test]
fn a_transaction_deletes_nothing_that_it_cannot_return() {
    let mut partition = Partition::new(2048);
    let item = "x".repeat(1 << 20);
    partition.write(&command(Command::RPush, &[&["k"][..], &[item.as_str(); 49]].concat()));
    let reply = partition.write(&exec(&[plain("lrange k 0 -1"), plain("del k")]));
    assert!(reply.starts_with("-EXECABORT") && reply.contains("too large") && reply.contains(UNCHANGED));
    assert_eq!(partition.write(&plain("llen k")), ":49");
}

#[test]
fn the_commands_and_scripts_of_a_transaction_share_one_budget() {
    let mut partition = filled(2048);
    partition.write(&budget(1000, 1 << 20));
    let script = eval("for i = 1, 400 do end return 1");
    assert_eq!(partition.write(&exec(&vec![script.clone(); 2])), "*2|:1|:1");
    let (scripts, reads) = (exec(&vec![script.clone(); 3]), exec(&vec![plain("smembers {k}s"); 1000]));
    for run in [scripts, reads] {
        partition.check_abort(&run, &["-EXECABORT", "exceeded its budget", "script-units"]);
        assert!(partition.read(&run).starts_with("-EXECABORT"));
    }
    assert_eq!(partition.write(&script), ":1", "the script that got the rest is not to blame");
}

#[test]
fn a_long_command_stops_when_it_passes_the_budget() {
    let mut partition = Partition::new(64);
    partition.write(&command(Command::MSet, &["{k}a", &"ab".repeat(1000), "{k}b", &"ba".repeat(1000)]));
    partition.write(&budget(1000, 1 << 20));
    for run in [eval("redis.call('lcs', '{k}a', '{k}b')"), exec(&[plain("lcs {k}a {k}b")])] {
        partition.turns = 0;
        partition.check_abort(&run, &["-E", "exceeded its budget"]);
        assert!(partition.turns < 60, "{}", partition.turns);
    }
}

#[test]
fn a_run_that_passes_the_overdraft_is_undone() {
    let mut partition = filled(2048);
    let limit = MemoryLimit { quota_bytes: 1 << 20, policy: Policy::AllKeysLru, ..MemoryLimit::default() };
    partition.log(OpKind::Limit, &limit.encode());
    let script = eval("for i = 1, 5 do redis.pcall('setrange', '{k}' .. i, 8e6, 'v') end");
    partition.check_abort(&script, &["-OOM", "maxmemory"]);
    partition.check("for i = 1, 4 do redis.call('setrange', '{k}' .. i, 8e6, 'v') end return 1 -> :1");
}

/// Version 1 of the functions: `f` writes, and the top-level code of its library takes about 400 steps.
fn functions() -> Vec<u8> {
    let code = b"#!lua name=l\nfor i = 1, 400 do end redis.register_function('f', function() return 1 end)";
    let mut encoded = [&1u64.to_le_bytes()[..], &1u32.to_le_bytes()].concat();
    put_bytes(&mut encoded, b"l");
    put_bytes(&mut encoded, code);
    encoded.extend_from_slice(&1u32.to_le_bytes());
    put_bytes(&mut encoded, b"f");
    encoded.push(0);
    command(Command::FunctionKeep, &[encoded])
}

/// A call of `f` from a sender that knows `version` of the functions.
fn call(kind: Command, version: u64) -> Vec<u8> {
    command(kind, &[&b"f"[..], b"1", b"k", &version.to_le_bytes()])
}

#[test]
fn a_transaction_pays_for_scripts_that_are_refused_at_their_start() {
    let mut partition = filled(2048);
    let large = format!("#!lua\nreturn 1 --{}", "x".repeat(32 << 10));
    for setup in [budget(1000, 1 << 20), functions(), load(&large)] {
        assert_eq!(partition.write(&setup), "+OK");
    }
    let sha = Sha::of(large.as_bytes()).to_string();
    for refused in [call(Command::FCallRo, 1), command(Command::EvalShaRo, &[&sha, "1", "k"])] {
        assert_eq!(partition.write(&exec(std::slice::from_ref(&refused))), format!("*1|-{NOT_READ_ONLY}"));
        let run = exec(&[vec![plain("incr {k}a")], vec![refused; 20]].concat());
        partition.check_abort(&run, &["-EXECABORT", "script-units"]);
    }
}

#[test]
fn a_transaction_does_not_run_without_its_functions() {
    let mut partition = Partition::new(2048);
    partition.write(&functions());
    let [current, newer] = [1, 2].map(|version| exec(&[plain("incr k"), call(Command::FCall, version)]));
    let reply = partition.write(&newer);
    assert!(reply.starts_with("-EXECABORT") && reply.ends_with(OUTDATED), "{reply}");
    assert_eq!(partition.write(&current), "*2|:1|:1");
}

#[test]
fn a_script_may_copy_after_its_transaction_has_passed_the_quota() {
    let mut partition = Partition::new(2048);
    let limit = MemoryLimit { quota_bytes: 1000, policy: Policy::AllKeysLru, ..MemoryLimit::default() };
    partition.log(OpKind::Limit, &limit.encode());
    let copy = eval("return redis.call('copy', 'k', '{k}copy')");
    assert_eq!(
        partition.write(&exec(&[plain("setrange k 9999 v"), copy, plain("del k")])),
        "*3|:10000|:1|:1"
    );
}

#[test]
fn scripts_of_one_millisecond_see_distinct_times() {
    let mut partition = Partition::new(2048);
    let time = eval("local t = redis.call('time') return t[2] == redis.call('time')[2] and t[2] + 0");
    assert_eq!([partition.write(&time), partition.write(&time)], [":250000", ":250001"]);
    partition.machine.pass_through_snapshot();
    assert_eq!([partition.read(&time), partition.read(&time)], [":250002"; 2]);
    assert_eq!(
        partition.write(&exec(&[time.clone(), eval("return 1"), time.clone()])),
        "*3|:250002|:1|:250003"
    );
    partition.now_ms += 1;
    assert_eq!(partition.write(&time), ":251000");
}

#[test]
fn entries_of_level_6_keep_their_rules() {
    let mut machine = PartitionMachine::new(7360, 7679);
    let mut builder = EntryBuilder::default();
    for script in [
        "redis.call('incr', 'k') redis.pcall('setrange', 'k', 4e7, 'v') return redis.call('time')[2]",
        "redis.call('incr', 'k') return redis.call('time')[2]",
        "redis.call('incr', 'k') local t = {} t[1] = t return t",
        "return redis.call('get', 'k')",
        "return redis.pcall('xread', 'block', 0, 'streams', '{k}x', 0).err:sub(1, 9)",
        "return redis.pcall('wait', 0, 0).err:sub(1, 8)",
        "return pcall(function() return os.clock() end) or 0",
    ] {
        builder.push(&Op {
            kind: OpKind::Command,
            database: 0,
            session: 0,
            seq: 0,
            acked: 0,
            body: &eval(script),
        });
    }
    let mut replies = Vec::new();
    let answer = |_, status: Status<'_>| {
        let Status::Done(reply) = status else { panic!("{status:?}") };
        replies.push(shown(reply));
    };
    machine.apply(1, &builder.finish(level::SCRIPTS, 1000, 1), answer).unwrap();
    assert_eq!(
        replies,
        ["$1|0", "$1|0", "-ERR reply nested too deep", "$1|3", "$9|ERR xread", "$8|ERR This", ":0"]
    );
}

/// Everything is scaled down by the same factor: the default budget, the largest transaction, and the sets.
#[test]
fn the_largest_ordinary_transactions_fit_the_default_budget() {
    const SCALE: usize = 1000;
    let mut partition = Partition::new(2048);
    let members = 5_000_000 / SCALE / 2;
    partition.check(&format!(
        "for i = 1, {members} do redis.call('sadd', '{{k}}s', 'user:' .. i) redis.call('sadd', '{{k}}t', 'user:-' .. i) end return 1 -> :1"
    ));
    let Budget { units, bytes } = Budget::default();
    partition.write(&budget(units / SCALE as u64, bytes / SCALE as u64));
    assert_eq!(partition.write(&exec(&[plain("sunionstore {k}u {k}s {k}t")])), "*1|:5000");
    for line in [
        "incr k",
        "set {k}N v",
        "rpush {k}l N",
        "sadd {k}v N",
        "hset {k}h N v",
        "zadd {k}z N N",
        "del {k}N",
        "xadd {k}x * f N",
        "pfadd {k}p N",
        "setbit {k}b N 1",
        "lpop {k}l",
    ] {
        let (mut commands, mut bytes) = (Vec::new(), 0);
        while bytes < (48 << 20) / SCALE {
            commands.push(plain(&line.replace('N', &(1_000_000 + commands.len()).to_string())));
            // The session counts at least 32 bytes for each command besides its encoding.
            bytes += 32 + commands[commands.len() - 1].len();
        }
        let reply = partition.write(&exec(&commands));
        assert!(reply.starts_with('*'), "{line}: {reply}");
    }
}

#[test]
fn a_read_follows_the_level_of_the_cluster_before_any_entry_has_it() {
    let mut partition = Partition::new(2048);
    let script = eval("return math.log10(1.02) == 0.00860017176191757");
    assert_eq!(partition.read(&script), "$-1");
    partition.machine.set_cluster_rules(Rules::at(11));
    assert_eq!(partition.read(&script), ":1");
}

#[test]
fn replicas_name_the_same_limit_whether_or_not_they_finish_the_command() {
    // The union passes the budget, and its long name alone fills the undo log.
    let target = format!("{{k}}{}", "x".repeat(65_500));
    let union = format!("redis.call('sunionstore', '{target}', 'k')");
    for run in [eval(&union), exec(&[plain(&format!("sunionstore {target} k"))])] {
        let [finished, stopped] = [usize::MAX, 16].map(|steps| {
            let mut partition = Partition::new(steps);
            partition.check("for i = 1, 4000 do redis.call('sadd', 'k', 'm' .. i) end return 1 -> :1");
            partition.write(&budget(8000, 64 << 10));
            (partition.write(&run), partition.machine.digest())
        });
        assert!(finished.0.contains("script-units"), "{}", finished.0);
        assert_eq!(finished, stopped);
    }
}
