mod budget;
mod cross_slot;
mod eviction;
mod monitored;
mod replicas;
mod undo;
mod unsharded;

use super::*;
use ringfort_lua::Sha;
use ringfort_store::{MemoryLimit, Policy};
use ringfort_wire::SequenceNumber;
use ringfort_wire::carried::{self, reports};
use ringfort_wire::entry::OpKind;
use ringfort_wire::request::CommandBody;
use ringfort_wire::script::elsewhere;
use ringfort_wire::transaction::put_command;

/// A partition that owns `{k}` and `c`, but not `a`, and runs with a given slice size.
struct Partition {
    machine: PartitionMachine,
    index: u64,
    now_ms: u64,
    steps: usize,
    turns: usize,
}

fn command<A: AsRef<[u8]>>(command: Command, args: &[A]) -> Vec<u8> {
    let mut body = Vec::new();
    CommandBody::encode(&mut body, command as u16, Protocol::Resp2, args.iter());
    body
}

fn eval(script: &str) -> Vec<u8> {
    command(Command::Eval, &[script, "1", "k"])
}

fn evalsha(script: &str) -> Vec<u8> {
    command(Command::EvalSha, &[&Sha::of(script.as_bytes()).to_string().to_uppercase(), "1", "k"])
}

fn load(script: &str) -> Vec<u8> {
    command(Command::ScriptKeep, &[LOADED, script.as_bytes()])
}

fn budget(units: u64, bytes: u64) -> Vec<u8> {
    command(Command::ScriptBudget, &[units.to_le_bytes(), bytes.to_le_bytes()])
}

fn exec(all: &[Vec<u8>]) -> Vec<u8> {
    let mut commands = Vec::new();
    all.iter().for_each(|command| put_command(&mut commands, |out| out.extend(command)));
    command(Command::Exec, &[Vec::new(), commands])
}

fn shown(reply: &[u8]) -> String {
    String::from_utf8_lossy(reply).trim_end().replace("\r\n", "|")
}

impl Partition {
    fn new(steps: usize) -> Self {
        Self { machine: PartitionMachine::new(7360, 7679), index: 0, now_ms: 1_000_250, steps, turns: 0 }
    }

    fn log(&mut self, kind: OpKind, body: &[u8]) -> String {
        shown(&self.log_raw(kind, body))
    }

    fn log_raw(&mut self, kind: OpKind, body: &[u8]) -> Vec<u8> {
        self.index += 1;
        let (reply, stops) = self.machine.apply_whole(self.index, self.now_ms, self.steps, kind, body);
        self.turns += stops;
        reply
    }

    fn write(&mut self, body: &[u8]) -> String {
        self.log(OpKind::Command, body)
    }

    fn read(&mut self, body: &[u8]) -> String {
        let mut out = Vec::new();
        match self.machine.read_begin(self.now_ms, false, self.steps, body, &mut out) {
            (ReadOutcome::Expired(keys), _) => format!("{} expired{}", keys.len(), shown(&out)),
            (_, Some(mut task)) => {
                shown(&std::iter::repeat(()).find_map(|()| self.machine.resume(&mut task)).unwrap())
            }
            (_, None) => shown(&out),
        }
    }

    /// Checks each line of the form `script -> reply`. For an error, the line gives only its prefix.
    #[track_caller]
    fn check(&mut self, lines: &str) {
        for (script, expected) in lines.lines().map(|line| line.trim().split_once(" -> ").unwrap()) {
            let reply = self.write(&eval(&script.replace("\\n", "\n")));
            assert!(
                reply == expected || expected.starts_with('-') && reply.starts_with(expected),
                "{script}: {reply}"
            );
        }
    }
}

#[test]
fn what_surprises_or_ends_other_servers() {
    Partition::new(2048).check(
        "error({}) -> -ERR unknown error
         error({code=1}) -> -ERR unknown error
         pcall(string.find, ('a'):rep(30000), ('a?'):rep(30000)) return 1 -> :1
         redis.call('rpush', '{k}l', 2^53, 1e20, -0.0) return table.concat(redis.call('lrange', '{k}l', 0, -1), ' ') -> $24|9007199254740992 1e+20 0
         return {3.99, -3.99, 1e30} -> *3|:3|:-3|:-9223372036854775808
         return {{1, 2, nil, 4}, {a=1}}, 'b' -> *2|*2|:1|:2|*0
         local t = {} t[1] = t return t -> -ERR
         redis.call('set', 'k', 'stays') error('no') -> -ERR user_script:1: no script:
         return redis.call('get', 'k') -> $5|stays
         return select('#', unpack({}, 1, 7990)) -> :7990
         return unpack({}, 1, 8000) -> -ERR user_script:1: too many results to unpack
         foo = 1 -> -ERR user_script:1: Attempt to modify a readonly table
         return foo -> -ERR user_script:1: Script attempted to access nonexistent global variable 'foo'",
    );
}

#[test]
fn commands_that_a_script_may_send() {
    Partition::new(1).check(
        "return {redis.call('ping'), redis.call('echo', 'e'), redis.call('time')} -> *3|+PONG|$1|e|*2|$4|1000|$6|250000
         redis.call('select', 3) return redis.call('incr', 'k') -> :1
         return redis.call('incr', 'k') -> :1
         return redis.call('select', 32) -> -ERR DB index is out of range
         return redis.call('keys', '*') -> -CROSSSLOT On a cluster port
         return redis.call('scan', 0) -> -CROSSSLOT On a cluster port
         return redis.call('keys', '{c}*') -> -CROSSSLOT On a cluster port
         return {redis.call('keys', '{k}*'), redis.call('scan', 0, 'match', '{k}*')} -> *2|*0|*2|$1|0|*0
         return redis.call('blpop', '{k}l', 0) -> $-1
         return redis.call('nosuch') -> -ERR Unknown Redis command called from script
         return redis.call('object') -> -ERR Wrong number of args
         return redis.call('object', 'idletime', 'k') -> -ERR OBJECT FREQ and IDLETIME are not known
         return redis.call('eval', 'return 1', 0) -> -ERR This Redis command is not allowed from script
         return redis.call('flushall') -> -ERR This Redis command is not allowed from script
         return redis.call('randomkey') -> -ERR This Redis command is not allowed from script
         return redis.call('info') -> -ERR This Redis command is not allowed from script
         return redis.call('xread', 'count', 1, 'block', 0, 'streams', '{k}x', 0) -> $-1
         redis.call('xgroup', 'create', '{k}x', 'g', 0, 'mkstream') return redis.call('xreadgroup', 'group', 'g', 'c', 'block', 0, 'streams', '{k}x', '>') -> $-1
         return {redis.call('del', '{k}x'), redis.call('wait', 1, 0), redis.call('waitaof', 0, 1, 0)} -> *3|:1|:0|*2|:0|:0
         return redis.call('wait', 1, -1) -> -ERR timeout is negative
         return type(os.clock()) -> $6|number
         #!lua flags=no-writes\\nreturn redis.call('del', 'k') -> -ERR Write commands are not allowed from read-only scripts.
         return redis.call('mset', '{k}2', 1, 'c', 1) -> -CROSSSLOT Script attempted
         return redis.call('dbsize') -> -CROSSSLOT On a cluster port
         return redis.call('exists', '{k}2') -> :0",
    );
}

#[test]
fn no_command_with_any_number_of_arguments_ends_a_replica() {
    let mut partition = Partition::new(2048);
    for spec in ringfort_resp::commands::rows() {
        let script = format!(
            "local t = {{'{}'}} for i = 1, 6 do redis.pcall(unpack(t)) t[#t + 1] = 'k' end return 1",
            spec.name.replace('|', "','")
        );
        let replies = [partition.write(&eval(&script)), partition.read(&eval(&script))];
        assert!(replies.iter().all(|reply| reply.ends_with(":1")), "{script}: {replies:?}");
    }
}

#[test]
fn the_first_key_decides_for_a_script_without_keys() {
    let mut partition = Partition::new(1);
    let incr = |first, second| {
        let script = "pcall(redis.call, 'incr', ARGV[1]) return redis.call('incr', ARGV[2])";
        command(Command::Eval, &[script, "0", first, second])
    };
    assert_eq!(
        elsewhere(format!("{}\r\n", partition.write(&incr("a", "k"))).as_bytes()),
        Some(ringfort_testing::slot_of(b"a"))
    );
    assert!(partition.write(&incr("c", "k")).starts_with("-CROSSSLOT Script"));
    assert_eq!(partition.write(&incr("k", "k")), ":2");
    assert_eq!(partition.write(&exec(&[incr("c", "k"), command(Command::Incr, &["k"])])), "*2|:3|:4");
    assert!(partition.write(&exec(&[incr("k", "k")])).starts_with("*1|-CROSSSLOT Script"));
}

#[test]
fn a_script_cannot_have_itself_sent_elsewhere() {
    let error = format!("{}7629", ringfort_wire::script::ELSEWHERE);
    let script = "redis.call('incr', 'k') for i = 1, 99 do end return {err = ARGV[1]}";
    for steps in [1, 2048] {
        let reply = Partition::new(steps).write(&command(Command::Eval, &[script, "0", &error]));
        assert_eq!(reply, format!("-{error}."));
        assert_eq!(elsewhere(format!("{reply}\r\n").as_bytes()), None);
    }
}

#[test]
fn full_memory_stops_no_script_half_way() {
    let mut partition = Partition::new(2048);
    let limit = MemoryLimit { quota_bytes: 100, policy: Policy::NoEviction, ..MemoryLimit::default() };
    partition.log(OpKind::Limit, &limit.encode());
    partition.check(
        "redis.call('setrange', 'k', 1000, 'v') return redis.call('incr', '{k}n') -> :1
         return redis.call('incr', '{k}n') -> -OOM
         redis.call('del', '{k}n') return redis.call('incr', '{k}n') -> :1
         #!lua\\nreturn 1 -> -OOM
         #!lua flags=no-writes\\nreturn 1 -> :1
         #!lua flags=allow-oom\\nreturn redis.call('incr', '{k}n') -> :2",
    );
}

#[test]
fn short_commands_cannot_grow_without_end_between_two_evictions() {
    let mut partition = Partition::new(usize::MAX);
    let limit = MemoryLimit { quota_bytes: 1 << 20, policy: Policy::AllKeysLru, ..MemoryLimit::default() };
    partition.log(OpKind::Limit, &limit.encode());
    let pad = |n| command(Command::SetRange, &[&format!("{{k}}{n}"), "16777215", "v"]);
    assert_eq!((0..20).position(|n| partition.write(&pad(n)).starts_with("-OOM")), Some(17));
    assert_eq!(partition.write(&command(Command::Set, &["k", "1"])), "+OK");
    partition.check(
        "return redis.call('incr', 'k') -> -OOM
         return redis.call('del', '{k}0') -> :1
         return redis.call('incr', 'k') -> :2",
    );
}

#[test]
fn what_scripts_publish_stands_in_front_of_the_whole_reply() {
    let publish =
        eval("local n = redis.call('incr', 'k') for i = 1, 99 do end redis.call('publish', 'c', n) return n");
    for steps in [1, 2048] {
        let mut partition = Partition::new(steps);
        let whole = partition.log_raw(
            OpKind::Command,
            &exec(&[publish.clone(), command(Command::Incr, &["k"]), publish.clone()]),
        );
        let (list, reply) = carried::split(&whole).unwrap();
        assert_eq!(shown(reply), "*3|:1|:2|:3");
        assert!(carried::publications(list).eq([(false, &b"c"[..], &b"1"[..]), (false, b"c", b"3")]));
        assert!(partition.read(&eval("redis.call('spublish', 'c', 1)")).starts_with("-ERR Write commands"));
    }
    Partition::new(2048)
        .check("redis.call('publish', 'c', ('x'):rep(1024):rep(8192)) -> -ERR a script publishes at most");
}

#[test]
fn each_run_that_publishes_names_the_one_before_it() {
    let sequence_number_of = |partition: &mut Partition, body: &[u8]| {
        let reply = partition.log_raw(OpKind::Command, body);
        SequenceNumber::decode_all(reports::sequence_numbers(carried::split(&reply)?.0)?).next()
    };
    let publish = eval("for i = 1, 99 do end redis.call('publish', 'c', 1)");
    let mut marked = exec(&[command(Command::Incr, &["k"])]);
    CommandBody::mark_for_report(&mut marked);
    for steps in [1, 2048] {
        let partition = &mut Partition::new(steps);
        let first = sequence_number_of(partition, &publish).unwrap();
        partition.write(&budget(10_000, 1 << 20));
        assert_eq!(
            sequence_number_of(partition, &eval("redis.call('publish', 'c', 1) while true do end")),
            None
        );
        let mut shard_only = marked.clone();
        CommandBody::mark_unordered(&mut shard_only);
        for unordered in [eval("redis.call('spublish', 'c', 1)"), shard_only] {
            assert_eq!(
                sequence_number_of(partition, &unordered).unwrap().sequence,
                first.sequence.unordered()
            );
        }
        partition.machine.pass_through_snapshot();
        assert_eq!(sequence_number_of(partition, &marked), Some(first.following()));
        partition.now_ms += 60_000;
        let later = sequence_number_of(partition, &publish).unwrap();
        assert!(later.previous == 0 && later.number > first.following().number);
    }
}

#[test]
fn a_run_counts_as_lost_and_is_awaited_until_it_is_confirmed() {
    let partition = &mut Partition::new(2048);
    let publish = |partition: &mut Partition| {
        let reply = partition.log_raw(OpKind::Command, &eval("redis.call('publish', 'c', 1)"));
        reports::sequence_numbers(carried::split(&reply).unwrap().0).unwrap().to_vec()
    };
    let sequence_numbers = publish(partition);
    partition.machine.pass_through_snapshot();
    let ages_us = partition.machine.lost_runs(u64::MAX).ages_us(0);
    let lost = (0..).zip(ages_us).filter(|(_, age_us)| *age_us != u64::MAX.to_le_bytes());
    assert!(lost.map(|(class, _)| class).eq([ringfort_wire::hub::channel_class(b"c")]));
    assert_eq!(partition.write(&command(Command::ConfirmSequenceNumbers, &[&sequence_numbers])), "+OK");
    assert!(partition.machine.lost_runs(u64::MAX).is_empty());
    assert_eq!(SequenceNumber::decode_all(&publish(partition)).next().unwrap().previous, 0);
}

#[test]
fn each_command_has_its_own_seed() {
    Partition::new(2048).check(
        "for i = 1, 100 do redis.call('sadd', 'k', i) end return 1 -> :1
         for i = 1, 100 do redis.call('sadd', '{k}drawn', redis.call('srandmember', 'k')) end return 40 < redis.call('scard', '{k}drawn') -> :1",
    );
}

#[test]
fn work_that_no_reply_shows_is_charged() {
    let mut partition = Partition::new(2048);
    partition.write(&budget(50_000, 1 << 20));
    partition.check(
        "for i = 1, 1000 do redis.call('sadd', 'k', 'member' .. i) end return 1 -> :1
         for i = 1, 100 do redis.call('sintercard', 1, 'k') end -> -ERR script exceeded its budget
         for i = 1, 100 do redis.call('setrange', '{k}s', 1e6, 'v') redis.call('del', '{k}s') end -> -ERR script exceeded its budget",
    );
}

#[test]
fn many_starts_of_a_large_script_take_turns() {
    let (mut partition, script) = (Partition::new(2048), format!("return 1 --{}", "x".repeat(500_000)));
    partition.write(&load(&script));
    assert_eq!(partition.write(&exec(&vec![evalsha(&script); 20])), format!("*20{}", "|:1".repeat(20)));
    assert!(10 <= partition.turns, "{}", partition.turns);
}

#[test]
fn a_read_has_expired_keys_deleted_first_and_changes_nothing() {
    let mut partition = Partition::new(64);
    partition.check("for i = 1, 3 do redis.call('set', '{k}' .. i, i, 'px', 5) end return 1 -> :1");
    let digest = partition.machine.digest();
    let sum = eval(
        "local n = 0 for i = 1, 3 do n = n + (redis.call('get', '{k}' .. i) or 0) end for i = 1, 5000 do end return n",
    );
    assert_eq!(
        [partition.read(&sum), partition.read(&exec(&[sum.clone(), sum.clone()]))],
        [":6", "*2|:6|:6"]
    );
    assert!(partition.read(&eval("redis.call('del', 'k')")).starts_with("-ERR Write commands"));
    assert_eq!(partition.read(&command(Command::EvalRo, &["#!lua\n", "0"])), format!("-{NOT_READ_ONLY}"));
    partition.now_ms += 5;
    assert_eq!(partition.read(&sum), "3 expired");
    assert_eq!(partition.machine.digest(), digest);
}

#[test]
fn loaded_bodies_outlast_snapshots_and_any_number_of_evals() {
    let mut partition = Partition::new(2048);
    assert_eq!(partition.write(&load("return -1")), "+OK");
    assert!(partition.write(&load("return return")).starts_with("-ERR Error compiling script"));
    for n in 0..=500 {
        partition.write(&eval(&format!("return {n}")));
    }
    partition.machine.pass_through_snapshot();
    let unknown = format!("-{NO_SCRIPT}");
    assert_eq!(
        [-1, 0, 1].map(|n| partition.write(&evalsha(&format!("return {n}")))),
        [":-1", &unknown, ":1"]
    );
    partition.write(&command::<&str>(Command::ScriptFlush, &[]));
    assert_eq!(partition.machine.scripts_kept(), [0, 0]);
}

#[test]
fn replicas_that_took_different_ways_differ_though_their_keys_agree() {
    let [one, other] = ["1", "2"].map(|turns| {
        let mut partition = Partition::new(2048);
        partition.write(&command(Command::Eval, &["for i = 1, ARGV[1] + 0 do end", "0", turns]));
        partition.machine.digest()
    });
    assert_ne!(one, other);
}
