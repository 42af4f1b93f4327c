//! Scripts that need more than their slot.

use super::*;
use ringfort_wire::script::CROSSES_SLOTS;

/// Slice sizes at which a script ends at once, and at which it becomes a task.
const SLICES: [usize; 2] = [2048, 1];

/// Calls that a script in the slot of `k` cannot answer from its partition. `c` is another slot of that partition.
const CROSS_SLOT_CALLS: [&str; 15] = [
    "'GET', 'a'",
    "'GET', 'c'",
    "'MGET', 'k', 'c'",
    "'KEYS', '*'",
    "'KEYS', '{c}*'",
    "'KEYS', '*{k}*'",
    "'KEYS', '{k?}*'",
    "'SCAN', 0",
    "'SCAN', 0, 'MATCH', 'k*'",
    "'SCAN', 0, 'MATCH', '{k}*', 'MATCH', '*'",
    "'DBSIZE'",
    "'RANDOMKEY'",
    "'INFO'",
    "'PUBSUB', 'NUMSUB', 'news'",
    "'PUBSUB', 'CHANNELS'",
];

fn marked(mut body: Vec<u8>) -> Vec<u8> {
    CommandBody::mark_cross_slot(&mut body);
    body
}

fn crosses_slots() -> String {
    shown(CROSSES_SLOTS)
}

#[test]
fn a_script_that_leaves_its_slot_ends_inside_pcall_and_changes_nothing() {
    let counted = ["'PUBLISH', 'news', 1", "'SPUBLISH', 'news', 1"];
    for steps in SLICES {
        let mut partition = Partition::new(steps);
        partition.write(&command(Command::Set, &["k", "old"]));
        let digest = partition.machine.store().digest();
        for call in CROSS_SLOT_CALLS.iter().chain(&counted) {
            let script = format!(
                "redis.call('SET', 'k', 'new') redis.call('PUBLISH', 'news', 0) for i = 1, 50 do \
                 redis.call('RPUSH', '{{k}}list', i) end local ok, reply = pcall(redis.call, {call}) return 1"
            );
            let script = marked(eval(&script));
            assert_eq!(partition.write(&script), crosses_slots(), "{call}");
            assert_eq!(
                partition.write(&exec(&[command(Command::Del, &["k"]), script])),
                crosses_slots(),
                "{call}"
            );
            assert_eq!(partition.machine.store().digest(), digest, "{call}");
        }
        assert_eq!(partition.turns != 0, steps == 1);
    }
}

#[test]
fn a_read_only_script_crosses_slots_too() {
    for (steps, call) in SLICES.into_iter().flat_map(|steps| CROSS_SLOT_CALLS.map(|call| (steps, call))) {
        let mut partition = Partition::new(steps);
        partition.write(&command(Command::Set, &["k", "old"]));
        let script = format!("for i = 1, 50 do redis.call('GET', 'k') end redis.pcall({call})");
        let script = marked(command(Command::EvalRo, &[&script[..], "1", "k"]));
        assert_eq!(partition.read(&script), crosses_slots(), "{call}");
        assert_eq!(partition.read(&exec(&[script])), crosses_slots(), "{call}");
    }
}

#[test]
fn a_pattern_with_the_own_hash_tag_stays() {
    let mut partition = Partition::new(2048);
    for key in ["{k}1", "queue:{k}:2", "c"] {
        partition.write(&command(Command::Set, &[key, "1"]));
    }
    for (call, reply) in [
        ("'KEYS', '{k}*'", "*1|$4|{k}1"),
        ("'KEYS', 'queue:{k}:?'", "*1|$11|queue:{k}:2"),
        ("'SCAN', 0, 'COUNT', 1000, 'MATCH', '{k}*'", "*2|$1|0|*1|$4|{k}1"),
    ] {
        assert_eq!(partition.write(&marked(eval(&format!("return redis.call({call})")))), reply);
    }
}

#[test]
fn a_script_that_discards_the_count_stays_wherever_it_pauses() {
    let script = "local function call(...) return redis.call(...) end
                  for i = 1, 3000 do call('PUBLISH', 'news', i) end pcall(redis.call, 'SPUBLISH', 'news', 0) return 7";
    let outcomes = [usize::MAX, 2048, 1].map(|steps| {
        let mut partition = Partition::new(steps);
        let (reply, turns) =
            partition.machine.apply_whole(1, 1000, steps, OpKind::Command, &marked(eval(script)));
        let (messages, reply) = carried::split(&reply).unwrap();
        assert_eq!((carried::publications(messages).count(), reply), (3001, &b":7\r\n"[..]));
        assert_eq!(turns != 0, steps != usize::MAX, "a loop of PUBLISH must not hold up its worker");
        partition.machine.digest()
    });
    assert_eq!(outcomes, [outcomes[0]; 3]);
}

#[test]
fn a_script_without_keys_adopts_its_first_slot_and_crosses_slots_at_the_second() {
    let mut partition = Partition::new(2048);
    let mut run = |script: &str| partition.write(&marked(command(Command::Eval, &[script, "0"])));
    assert_eq!(run("return redis.call('INCR', 'c')"), ":1");
    assert_eq!(run("redis.call('INCR', 'c') redis.call('INCR', 'k')"), crosses_slots());
    assert_eq!(run("return redis.call('KEYS', '*')"), crosses_slots());
    assert_eq!(
        elsewhere(format!("{}\r\n", run("redis.call('INCR', 'a')")).as_bytes()),
        Some(ringfort_testing::slot_of(b"a"))
    );
    assert_eq!(run("return redis.call('GET', 'c')"), "$1|1");
}

#[test]
fn no_reply_of_a_script_looks_like_cross_slot() {
    let mut partition = Partition::new(2048);
    for script in ["return ARGV[1]", "return {ok = ARGV[1]}", "return {err = ARGV[1]}", "error(ARGV[1], 0)"] {
        let body = marked(command(Command::Eval, &[script.as_bytes(), b"0", CROSSES_SLOTS]));
        assert_ne!(partition.write(&body), crosses_slots(), "{script}");
    }
}
