//! Writes that meet the queue of a slot.

use super::*;
use crate::shard::machine::distributed::queues::{WAITING_BYTES_MAX, WAITING_MAX};
use crate::shard::machine::sessions::LATE_REPLY_BYTES_MAX;
use crate::shard::skip::{self, LogPosition, Skip};
use ringfort_store::{Evictor, Policy};
use ringfort_testing::slot_of;
use ringfort_wire::script::{elsewhere, name_slot};
use ringfort_wire::transaction::{WatchedKey, WatchedVersion};

#[test]
fn writes_wait_for_a_held_slot_and_follow_its_run_in_their_order() {
    let mut p = Partition::new();
    let writes = p.prepare(1, "b", &["APPEND b 1"]);
    assert_eq!([p.write("APPEND b 2"), p.write("SET {b}other 1"), p.write("APPEND b 3")], [WAITS; 3]);
    assert_eq!(p.send(&in_database(15, "SET b 1")), WAITS);
    assert_eq!(p.write("SET f 1"), "+OK");
    assert_eq!(p.leader.store().len(), 1);
    let (step, next) = (run(1, &writes), command("APPEND b 4"));
    assert_eq!(p.log(&[op(OpKind::Command, &step), op(OpKind::Command, &next)]), ["Done", ":4"]);
    assert_eq!(p.late(), [":2", "+OK", ":3", "+OK"]);
    assert_eq!(p.peek("GET b"), "$4|1234");
}

#[test]
fn a_write_of_several_slots_waits_for_all_and_holds_up_each() {
    let mut p = Partition::new();
    p.send(&hold(1, "f"));
    p.send(&hold(2, "b"));
    assert_eq!([p.write("MSET f 1 b 1 n 1"), p.write("INCR n")], [WAITS; 2]);
    p.send(&release(1, ALL_HOLDS));
    assert_eq!(p.late(), NONE);
    p.send(&release(2, ALL_HOLDS));
    assert_eq!(p.late(), ["+OK", ":2"]);
}

#[test]
fn a_command_waits_for_each_key_that_it_can_touch() {
    let mut p = Partition::new().without_follower();
    p.send(&hold(1, "b"));
    let texts = "DEL f b; MSETNX f 1 b 1; MSETEX 2 f 1 b 1 EX 9; RENAME f b; COPY f b DB 1; MOVE b 1; SMOVE f b 1; \
        LMOVE f b LEFT LEFT; BLMOVE f b LEFT LEFT 0; BLPOP f b 0; LMPOP 2 f b LEFT; BZMPOP 0 2 f b MIN; SUNIONSTORE f n b; \
        ZUNIONSTORE b 1 f; ZINTERSTORE f 2 n b; ZRANGESTORE f b 0 1; BITOP OR f n b; PFMERGE f b; SORT f STORE b; \
        SORT b BY {b}* STORE f; GEORADIUS f 0 0 1 km STORE b; GEOSEARCHSTORE f b FROMMEMBER m BYRADIUS 1 km; \
        XGROUP CREATE b g $ MKSTREAM; XREADGROUP GROUP g c STREAMS f b > >; EVAL return 1 b; FLUSHDB; SWAPDB 0 1; FLUSHALL";
    let (mut watched_key, seen) = (Vec::new(), WatchedVersion { index: 1, exists: false });
    WatchedKey { seen, database: 0, key: b"b" }.encode(&mut watched_key);
    let bodies = texts.split("; ").flat_map(|text| [command(text), exec(&[], &["GET j", text])]).chain([
        exec(&watched_key, &["SET f 1"]),
        exec(&[], &["SET f 1", "OBJECT ENCODING b"]),
        encode(Command::PutBack, &["lpush", "b", "1"]),
    ]);
    for (body, seq) in bodies.zip(1..) {
        assert_eq!(p.send_in_session(OpKind::Command, seq, &body), WAITS, "{}", body.escape_ascii());
        // The next command must not wait merely because it is behind this one.
        p.send_in_session(OpKind::Skip, seq, &[]);
    }
}

#[test]
fn no_command_reaches_a_slot_or_database_that_it_does_not_wait_for() {
    let mut p = Partition::new();
    p.write("RPUSH f 1");
    p.send(&in_database(UNSHARDED_DATABASE, "SET b 1"));
    p.send(&hold(1, "b"));
    let digest = p.leader.store().digest();
    for body in [
        command("SORT f GET {b}* STORE f"),
        command("EVAL return~redis.call('set','b',1) 1 f"),
        in_database(UNSHARDED_DATABASE, "MOVE b 0"),
        in_database(UNSHARDED_DATABASE, "COPY b b DB 0"),
        in_database(UNSHARDED_DATABASE, "EVAL redis.call('select',0)~redis.call('set','b',1) 0"),
    ] {
        assert!(p.send(&body).starts_with('-'), "{}", body.escape_ascii());
    }
    assert_eq!(p.leader.store().digest(), digest);
}

#[test]
fn a_waiting_write_has_used_its_seq_and_its_copies_get_its_reply() {
    let mut p = Partition::new();
    p.send(&hold(1, "b"));
    let (first, second) = (command("INCR b"), command("INCRBY f 5"));
    assert_eq!(p.send_in_session(OpKind::Command, 1, &first), WAITS);
    assert_eq!(p.send_in_session(OpKind::Command, 2, &second), ":5");
    assert_eq!(p.send_in_session(OpKind::Command, 1, &first), WAITS);
    p.send(&run(1, &[]));
    assert_eq!(p.late(), [":1"]);
    assert_eq!(p.send_in_session(OpKind::Command, 1, &first), ":1");
    assert_eq!(
        p.send_in_session(OpKind::Command, 2, &second),
        ":5",
        "the late reply has set the session back"
    );
    assert_eq!(p.peek("MGET b f"), "*2|$1|1|$1|5");
}

#[test]
fn a_skip_removes_a_waiting_write_but_no_granted_hold() {
    let mut p = Partition::new();
    p.send_in_session(OpKind::Command, 1, &hold(1, "b"));
    p.send_in_session(OpKind::Command, 2, &command("MSET b 5 f 5"));
    assert_eq!([p.write("INCR f"), p.write("INCR b")], [WAITS; 2]);
    p.send_in_session(OpKind::Skip, 1, &[]);
    assert_eq!(p.late(), NONE);
    let gone = p.send_in_session(OpKind::Skip, 2, &[]);
    assert!(gone.starts_with("-ERR outcome unknown") && p.late().contains(&":1".to_owned()));
    assert_eq!(p.send_in_session(OpKind::Command, 2, &command("MSET b 5 f 5")), gone);
    p.send(&run(1, &[]));
    assert_eq!(p.late(), [":1"]);
}

#[test]
fn a_waiting_write_runs_at_the_time_of_the_operation_that_frees_it() {
    let mut p = Partition::new();
    p.send(&hold(1, "b"));
    p.write("SET b 1 PX 5000");
    p.now_ms += 2000;
    p.send(&run(1, &[]));
    assert_eq!(p.peek("PTTL b"), ":5000");
}

#[test]
fn long_runs_and_long_waiting_writes_give_one_result_in_slices_of_any_size() {
    let fill = format!("SADD b {}", (0..700).map(|n| format!("m{n}")).collect::<Vec<_>>().join(" "));
    for steps in [1, 7, 100] {
        let mut p = Partition::in_slices(steps);
        p.write(&fill);
        let writes = p.prepare(1, "b", &["SUNIONSTORE {b}1 b", "SPOP {b}1 300", "INCR {b}n"]);
        for text in
            ["SDIFFSTORE {b}2 b {b}1", "SPOP b 5", "EVAL for~i=1,999~do~end~return~math.random(99) 1 b"]
        {
            assert_eq!(p.write(text), WAITS);
        }
        p.send(&hold(2, "b"));
        p.write("SPOP b");
        let (step, next) = (run(1, &writes), command("EVAL return~math.random(999999) 1 f"));
        p.pauses = 0;
        p.log(&[op(OpKind::Command, &step), op(OpKind::Command, &next)]);
        let late = p.late();
        assert!(p.pauses > 0 && late.len() == 4 && late[0] == ":300" && late[3] == "Granted", "{late:?}");
        assert_eq!(p.leader.differing_writes(), 0);
    }
}

#[test]
fn a_waiting_script_starts_only_when_the_worker_has_memory_for_it() {
    let mut p = Partition::new().without_follower();
    p.send(&hold(1, "b"));
    p.write("EVAL return~7 1 b");
    let entry = p.next_entry(&[op(OpKind::Command, &run(1, &[]))]);
    let (mut turns, mut answered) = (Turns::new(2048), Answered::default());
    for may_start_script in [false, false, true] {
        turns.may_start_script = may_start_script;
        p.leader.apply_entry(&mut turns, p.index, &entry, &mut answered).unwrap();
        assert_eq!([turns.is_stopped(), turns.waits_to_start_script], [!may_start_script; 2]);
    }
    assert!(answered.at_once == ["Done"] && answered.late == [":7"]);
}

#[test]
fn an_unsharded_database_waits_only_behind_a_waiting_flushall() {
    let mut p = Partition::new();
    let writes = p.prepare(1, "b", &["SET b 1"]);
    for (text, reply) in [("INCR b", ":1"), ("FLUSHDB", "+OK"), ("INCR b", ":1")] {
        assert_eq!(p.send(&in_database(UNSHARDED_DATABASE, text)), reply);
    }
    assert_eq!([p.write("FLUSHALL"), p.write("INCR f")], [WAITS; 2]);
    assert_eq!(p.send(&in_database(UNSHARDED_DATABASE, "INCR b")), WAITS);
    p.send(&run(1, &writes));
    assert_eq!(p.late(), ["+OK", ":1", ":1"]);
    assert_eq!(p.peek("EXISTS b"), ":0");
}

#[test]
fn a_script_without_keys_names_its_slot_and_then_waits_for_it() {
    let mut p = Partition::new();
    let script = |numkeys: &str| format!("EVAL return~redis.pcall('incr',ARGV[1]) {numkeys} b");
    assert_eq!(p.write(&script("0")), ":1");
    p.send(&hold(1, "b"));
    for numkeys in ["0", &name_slot(slot_of(b"f"))] {
        assert_eq!(elsewhere(format!("{}\r\n", p.write(&script(numkeys))).as_bytes()), Some(slot_of(b"b")));
    }
    assert_eq!(p.write(&script(&name_slot(slot_of(b"b")))), WAITS);
    p.send(&hold(2, "b"));
    p.send(&run(1, &[]));
    assert_eq!(p.late(), [":2", "Granted"]);
}

#[test]
fn all_that_waits_for_a_stuck_hold_or_comes_later_is_refused() {
    let mut p = Partition::new();
    let writes = p.prepare(1, "b", &["INCR b"]);
    assert_eq!([p.write("MSET b 5 f 5"), p.send(&hold(2, "b")), p.write("INCR f")], [WAITS; 3]);
    p.now_ms += PATIENCE_MS - 1;
    p.log(&[]);
    assert_eq!(p.late(), NONE);
    p.now_ms += 1;
    p.log(&[]);
    let (mut late, stuck) = (p.late(), shown(SLOT_STUCK));
    late.sort();
    assert_eq!(late, [&stuck, &stuck, ":1"]);
    let at_once = hold_with(3, "b", HoldOptions { is_at_once: true, ..HoldOptions::default() });
    assert_eq!([p.write("INCR b"), p.send(&at_once)], [&*stuck; 2]);
    // The hold itself stays, because its attempt may be committed.
    p.send(&run(1, &writes));
    assert_eq!(p.write("INCR b"), ":2");
}

#[test]
fn waiting_writes_are_bounded_in_number_and_in_bytes() {
    let large = encode(Command::Set, &[&b"b"[..], &vec![0; WAITING_BYTES_MAX / 2]]);
    for (body, most) in [(command("SET b 1"), WAITING_MAX), (large, 2)] {
        let mut p = Partition::new().without_follower();
        p.send(&hold(1, "b"));
        let answers = p.log(&vec![op(OpKind::Command, &body); most + 1]);
        assert!(answers[most - 1] == WAITS && answers[most].starts_with("-TRYAGAIN Too many"));
        p.pauses = 0;
        p.send(&run(1, &[]));
        assert_eq!((p.late().len(), p.leader.queues().growth()), (most, 0));
        assert!(most < WAITING_MAX || p.pauses > 0, "one turn has executed all the writes");
    }
}

#[test]
fn the_late_replies_of_a_session_are_bounded() {
    let mut p = Partition::new().without_follower();
    let value = vec![b'x'; LATE_REPLY_BYTES_MAX / 8];
    p.send(&encode(Command::Set, &[&b"b"[..], &value]));
    p.send(&hold(1, "b"));
    for seq in 1..=10 {
        p.send_in_session(OpKind::Command, seq, &command("GETEX b"));
    }
    p.send_in_session(OpKind::Command, 11, &command("DEL b"));
    p.send(&run(1, &[]));
    let kinds: String = p.late().iter().map(|reply| &reply[..1]).collect();
    assert_eq!(kinds, "$$$$$$$$$-:");
}

#[test]
fn a_held_slot_loses_only_what_had_expired_at_the_grant() {
    let mut p = Partition::new();
    p.set_limit(MemoryLimit { quota_bytes: 1 << 20, policy: Policy::AllKeysLru, ..MemoryLimit::default() });
    for text in ["SET {b}1 1 PX 10", "SET {b}2 1 PX 30", "HSET b x 1 y 1", "HPEXPIRE b 30 FIELDS 1 x"] {
        p.write(text);
    }
    p.now_ms += 20;
    p.send(&hold(1, "b"));
    p.now_ms += 20;
    p.expire();
    let victims = p.leader.store().victims(&mut Evictor::new(1), u64::MAX, 9);
    assert!(!victims.is_empty());
    for victim in victims {
        p.log(&[op(OpKind::Evict, &[&victim.digest.to_le_bytes(), &victim.key[..]].concat())]);
    }
    assert_eq!(p.leader.store().len(), 2);
    assert_eq!(p.try_commands(1, &["GET {b}2", "HLEN b"]).0, "*2|$1|1|:2");
}

fn skip_of(index: u64, position: Option<usize>) -> [Skip; 1] {
    [Skip { replica: 1, place: LogPosition { index, position } }]
}

#[test]
fn a_skipped_run_frees_its_slots_and_a_skipped_commit_keeps_its_decision() {
    for is_home in [false, true] {
        let mut p = Partition::new();
        let writes = p.prepare(1, "b", &["SET b 5"]);
        let step = if is_home { commit(1, p.index, &writes, b"others") } else { run(1, &writes) };
        p.write("INCR b");
        let entry = p.next_entry(&[op(OpKind::Command, &step)]);
        p.apply(&skip::without(&skip_of(p.index, Some(0)), 1, p.index, &entry));
        p.send(&step);
        assert_eq!((p.peek("GET b"), p.leader.decisions().count()), ("$1|1".to_owned(), is_home.into()));
    }
}

#[test]
fn an_operator_can_skip_a_write_that_waits_in_a_snapshot() {
    for position in [Some(0), None] {
        let mut p = Partition::new().without_follower();
        p.send(&hold(1, "b"));
        p.send_in_session(OpKind::Command, 1, &command("SET b 5"));
        let skips = skip_of(p.index, position);
        p.write("INCR b");
        p.leader.pass_through_snapshot();
        skip::drop_waiting(&skips, 1, &mut p.leader);
        p.send(&run(1, &[]));
        assert!(
            p.send_in_session(OpKind::Command, 1, &command("SET b 5")).starts_with("-ERR outcome unknown")
        );
        assert_eq!(p.peek("GET b"), "$1|1");
    }
}
