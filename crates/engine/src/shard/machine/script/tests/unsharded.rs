//! Commands, transactions and scripts in an unsharded database.

use super::*;
use ringfort_resp::{Rules, level};
use ringfort_ring::ImpliedTags;
use ringfort_wire::entry::{EntryBuilder, Op};
use ringfort_wire::request::Status;

/// The first of 64 partitions, which has database 16.
fn first_partition(steps: usize) -> Partition {
    Partition { machine: PartitionMachine::new(0, 255), ..Partition::new(steps) }
}

fn in_database(database: u8, mut body: Vec<u8>) -> Vec<u8> {
    CommandBody::mark_database(&mut body, database);
    body
}

fn line(database: u8, text: &str) -> Vec<u8> {
    let words: Vec<_> = text.split(' ').collect();
    let spec = ringfort_resp::commands::lookup(words[0].as_bytes()).unwrap();
    in_database(database, command(spec.command, &words[1..]))
}

fn script(database: u8, text: &str) -> Vec<u8> {
    in_database(database, command(Command::Eval, &[text, "0"]))
}

const FILL: &str = "for i = 1, 300 do redis.call('SET', 'k' .. i, i) end return redis.call('DBSIZE')";

/// Counts the keys of a whole scan, whose cursor passes through a Lua number.
const SCAN: &str = "local cursor, n = 0, 0
    repeat local r = redis.call('SCAN', cursor .. '') cursor, n = tonumber(r[1]), n + #r[2] until cursor == 0
    return n";

#[test]
fn a_script_without_keys_sees_the_whole_database() {
    let mut partition = first_partition(usize::MAX);
    for (text, reply) in [
        (FILL, ":300"),
        (SCAN, ":300"),
        ("return #redis.call('KEYS', 'k1*')", ":111"),
        ("return redis.call('MGET', 'k1', '{other}')", "*2|$1|1|$-1"),
        ("return redis.call('EXISTS', redis.call('RANDOMKEY'))", ":1"),
        ("return redis.call('SELECT', 16)", "+OK"),
    ] {
        assert_eq!(partition.write(&script(16, text)), reply, "{text}");
        if text != FILL {
            assert_eq!(
                partition.read(&in_database(16, command(Command::EvalRo, &[text, "0"]))),
                reply,
                "{text}"
            );
        }
    }
    let flush_all = partition.write(&script(16, "redis.call('FLUSHALL')"));
    assert_eq!(flush_all.as_bytes(), ringfort_wire::script::CROSSES_SLOTS.trim_ascii_end());
    let with_report = partition.write(&script(16, "redis.call('FLUSHDB') return redis.call('DBSIZE')"));
    assert_eq!(carried::split(with_report.as_bytes()).unwrap().1, b":0");
    assert!(partition.write(&script(0, "redis.call('FLUSHDB')")).contains("not allowed"));
}

#[test]
fn a_script_stays_on_its_side_of_the_border() {
    let mut partition = first_partition(usize::MAX);
    for (from, to) in [(16, 0), (0, 16), (16, 17)] {
        let reply = partition.write(&script(from, &format!("redis.call('SELECT', {to})")));
        assert!(reply.contains("can neither leave nor enter"), "{reply}");
    }
    let two_slots = command(Command::Eval, &["redis.call('GET', 'a')", "1", "b"]);
    assert!(partition.write(&two_slots).contains("use database 16"));
    assert_eq!(partition.write(&script(17, "return 1")), "-ERR key belongs to another partition");
}

#[test]
fn replicas_agree_on_commands_over_the_whole_database() {
    let replies = [1, usize::MAX].map(|steps| {
        let mut partition = first_partition(steps);
        partition.write(&script(16, FILL));
        if steps == 1 {
            partition.machine.pass_through_snapshot();
        }
        let lines = ["SET a 1", "RANDOMKEY", "KEYS *", "SCAN 0", "DBSIZE"].map(|text| line(16, text));
        let all = "return {redis.call('RANDOMKEY'), redis.call('KEYS', '*'), redis.call('FLUSHDB')}";
        let reply = partition.write(&exec(&[&lines[..], &[script(16, all), line(16, "DBSIZE")]].concat()));
        assert!(reply.contains("|:301|*3|") && reply.ends_with("|+OK|:0"), "{reply}");
        assert_eq!(partition.turns > 0, steps == 1, "KEYS pauses");
        (reply, partition.machine.digest())
    });
    assert_eq!(replies[0], replies[1]);
}

#[test]
fn earlier_levels_know_no_unsharded_database() {
    let mut machine = PartitionMachine::new(0, 255);
    let mut index = 0;
    let mut write = |body: &[u8]| {
        let (mut builder, mut reply) = (EntryBuilder::default(), String::new());
        builder.push(&Op { kind: OpKind::Command, database: 0, session: 0, seq: 0, acked: 0, body });
        index += 1;
        let answer = |_, status: Status<'_>| match status {
            Status::Done(bytes) => reply = shown(bytes),
            other => panic!("{other:?}"),
        };
        machine.apply(index, &builder.finish(level::BOUNDS - 1, 1000, 1), answer).unwrap();
        reply
    };
    for body in [line(16, "SET k v"), line(16, "INCR k"), script(16, "return 1")] {
        assert_eq!(write(&body), "-ERR malformed command");
    }
    assert!(write(&script(0, "redis.call('SELECT', 16)")).starts_with("-ERR DB index is out of range"));
    assert!(!write(&command(Command::Eval, &["redis.call('GET', 'a')", "1", "b"])).contains("database 16"));
    assert!(machine.store().is_empty());
    // The cluster's level may have risen although this partition has applied no entry since.
    let mut partition = Partition { machine, ..Partition::new(usize::MAX) };
    assert_eq!(partition.read(&line(16, "DBSIZE")), ":0");
    let select = command(Command::EvalRo, &["return redis.call('SELECT', 16)", "0"]);
    assert_eq!(partition.read(&in_database(16, select)), "+OK");
}

#[test]
fn in_an_unsharded_cluster_only_server_commands_and_the_count_of_publish_cross_slots() {
    let marked = |text: &str| {
        let mut body = script(1, text);
        CommandBody::mark_cross_slot(&mut body);
        body
    };
    let mut partition = first_partition(64);
    partition.machine = partition.machine.with_implied_tags(&ImpliedTags::unsharded());
    let crosses_slots = &shown(ringfort_wire::script::CROSSES_SLOTS)[..];
    for (text, reply) in [
        (FILL, ":300"),
        ("redis.call('SWAPDB', 1, 2) redis.call('SET', 'a', 1) redis.call('INFO')", crosses_slots),
        ("redis.call('FLUSHDB') return redis.call('PUBLISH', 'c', 'm')", crosses_slots),
        ("redis.call('FLUSHALL')", crosses_slots),
        (SCAN, ":300"),
        ("return redis.call('EXISTS', redis.call('RANDOMKEY'))", ":1"),
        ("redis.call('RPUSH', '{a}', 7) return redis.call('SORT', '{a}', 'GET', 'k*')", "*1|$1|7"),
        ("redis.call('RENAME', '{a}', '{b}') return redis.call('KEYS', '{b}*')", "*1|$3|{b}"),
        ("redis.call('MOVE', 'k1', 2) redis.call('SWAPDB', 1, 2) return redis.call('DBSIZE')", ":1"),
        ("redis.call('SELECT', 2) redis.call('FLUSHDB') return redis.call('DBSIZE')", ":0"),
    ] {
        // The report of a flush travels in front of the reply.
        let whole = partition.log_raw(OpKind::Command, &marked(text));
        assert_eq!(shown(carried::split(&whole).map_or(&whole[..], |(_, rest)| rest)), reply, "{text}");
        partition.machine.pass_through_snapshot();
    }
    assert!(partition.write(&script(0, "redis.call('SWAPDB', 0, 1)")).contains("not allowed"));
}

#[test]
fn a_script_that_cannot_cross_slots_gets_no_false_count_of_subscribers() {
    let mut partition = first_partition(usize::MAX);
    for call in ["return redis.call('PUBLISH', 'c', 1)", "local _, n = pcall(redis.call, 'SPUBLISH', 'c', 1)"]
    {
        let reply = partition.write(&script(16, &format!("redis.call('SET', 'k', 1) {call}")));
        assert!(
            reply.contains("cannot use the reply of PUBLISH") && reply.contains("Nothing was changed"),
            "{reply}"
        );
    }
    assert!(partition.machine.store().is_empty());
}

#[test]
fn a_script_that_keeps_scanning_gets_larger_batches() {
    let mut partition = first_partition(usize::MAX);
    partition.write(&script(16, FILL));
    let last_batch = |calls| {
        script(16, &format!("local r for i = 1, {calls} do r = redis.call('SCAN', 0) end return #r[2]"))
    };
    assert_eq!([10, 40].map(|calls| partition.write(&last_batch(calls))), [":10", ":40"]);
    let counted = "local r for i = 1, 40 do r = redis.call('SCAN', 0, 'COUNT', 10) end return #r[2]";
    assert_eq!(partition.write(&script(16, counted)), ":10");
    let mut older = ScriptClient::new(Rules::at(8), 0, 0, true);
    assert!((0..40).all(|_| older.read_ahead(&[b"0"]).is_none()));
}
