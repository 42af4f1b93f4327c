//! Holds of single keys. A partition does not care whether a key has a tag, so tags put these keys into one slot.

use super::*;
use ringfort_testing::slot_of;
use ringfort_wire::transaction::{WatchedKey, WatchedVersion};

#[test]
fn holds_writes_and_reads_of_other_keys_do_not_wait() {
    let mut p = Partition::new();
    assert_eq!([p.send(&hold_keys(1, "b {b}x")), p.send(&hold_keys(2, "{b}y"))], ["Granted"; 2]);
    assert_eq!(p.send(&hold_names(3, &[key_name("b")], false)), "Busy(Slot(3300))");
    let (_, writes) = p.try_commands(1, &["INCR b"]);
    assert_eq!([p.write("INCR {b}z"), p.send(&exec(&[], &["INCR {b}z"]))], [":1", "*1|:2"]);
    let reads = ["MGET {b}z {b}w", "GET b", "GET {b}x", "GET {b}y"];
    let turns = reads.map(|text| p.turn_of(&p.leader.queue_read(&command(text))));
    assert_eq!(turns, [ReadTurn::Now, ReadTurn::Wait, ReadTurn::Wait, ReadTurn::Wait]);
    p.send(&run(1, &writes));
    assert_eq!([p.write("INCR b"), p.write("INCR {b}y")], [":2", WAITS]);
}

#[test]
fn whatever_may_touch_a_held_key_waits() {
    let mut watched = Vec::new();
    WatchedKey { seen: WatchedVersion::from_number(0), database: 2, key: b"b" }.encode(&mut watched);
    for write in [
        command("EVAL return~redis.call('incr','b') 1 {b}x"),
        command("SORT {b}x BY {b}* STORE {b}y"),
        command("RENAME {b}x b"),
        command("FLUSHDB"),
        in_database(1, "MOVE b 0"),
        exec(&[], &["INCR {b}x", "EVAL return~redis.call('incr','b') 0"]),
        exec(&watched, &["INCR {b}x"]),
        hold(2, "{b}x"),
    ] {
        let mut p = Partition::new();
        p.send(&hold_keys(1, "b"));
        assert_eq!(p.send(&write), WAITS, "{}", write.escape_ascii());
        p.send(&run(1, &[]));
        assert_eq!(p.late().len(), 1);
    }
}

#[test]
fn no_write_passes_a_waiting_write_in_any_of_its_slots() {
    let mut p = Partition::new();
    p.send(&hold_keys(1, "b"));
    assert_eq!(["MSET b 1 f 1", "INCR {b}x", "INCR {f}x"].map(|text| p.write(text)), [WAITS; 3]);
    p.send(&run(1, &[]));
    assert_eq!(p.late(), ["+OK", ":1", ":1"]);
}

#[test]
fn a_hold_takes_the_whole_slot_of_a_key_for_which_it_waits() {
    for [first, second] in [[1, 2], [2, 1]] {
        let mut p = Partition::new();
        p.send(&hold_keys(1, "b {b}x"));
        p.send(&hold_keys(2, "{b}y"));
        let read = p.leader.queue_read(&command("MGET b {b}w"));
        assert_eq!(p.send(&hold_keys(3, "b {b}z f")), WAITS);
        assert_eq!(["INCR {f}x", "INCR f", "INCR {b}w"].map(|text| p.write(text)), [":1", WAITS, WAITS]);
        p.send(&run(first, &[]));
        assert_eq!(p.late(), NONE);
        p.send(&run(second, &[]));
        assert_eq!(p.late(), ["Granted"]);
        assert_eq!(p.turn_of(&read), ReadTurn::At(p.now_ms));
    }
}

#[test]
fn a_read_passes_a_later_hold_only_if_that_has_all_its_keys_in_the_slot() {
    let mut p = Partition::new();
    let passing = ["GET b", "MGET b b f"].map(|text| p.leader.queue_read(&command(text)));
    let others =
        ["MGET b {b}x", "EVAL_RO return 1 b", "SORT_RO {b}x"].map(|text| p.leader.queue_read(&command(text)));
    let turns = |p: &Partition| others.each_ref().map(|read| p.turn_of(read));
    p.send(&hold_keys(1, "b"));
    assert_eq!(passing.map(|read| p.turn_of(&read)), [ReadTurn::At(p.now_ms); 2]);
    assert_eq!(turns(&p), [ReadTurn::Overtaken(slot_of(b"b")); 3]);
    assert_eq!(p.send(&slot_barrier(slot_of(b"b"))), WAITS);
    assert_eq!(turns(&p), [ReadTurn::Wait; 3]);
    p.send(&run(1, &[]));
    assert!(p.late()[0].starts_with("-NOSCRIPT"));
    assert_eq!(turns(&p), [ReadTurn::Now; 3]);
}

#[test]
fn each_key_has_the_time_of_its_own_hold() {
    let mut p = Partition::new();
    for text in ["SET b 1 PX 50", "SET {b}x 1 PX 50", "SET {b}y 1 PX 50"] {
        p.write(text);
    }
    p.send(&hold_keys(1, "b"));
    let oldest_ms = p.now_ms;
    p.now_ms += 100;
    let reads = ["GET {b}x", "GET {b}y"].map(|text| p.leader.queue_read(&command(text)));
    p.send(&hold_keys(2, "{b}x"));
    assert_eq!(reads.map(|read| p.turn_of(&read)), [ReadTurn::At(p.now_ms), ReadTurn::Now]);
    assert_eq!(p.leader.queues().oldest_grant_ms(slot_of(b"b").0), Some(oldest_ms));
    p.expire();
    assert_eq!(p.leader.store().len(), 1);
    assert_eq!(p.try_commands(1, &["EXISTS b"]).0, "*1|:1");
}

#[test]
fn a_stuck_key_leaves_the_other_keys_of_its_slot_free() {
    let mut p = Partition::new();
    p.send(&hold_keys(1, "b"));
    assert_eq!(p.write("INCR b"), WAITS);
    p.now_ms += PATIENCE_MS;
    assert_eq!([p.write("INCR {b}x"), p.send(&hold_keys(2, "{b}y"))], [":1", "Granted"]);
    assert_eq!(p.late(), [shown(SLOT_STUCK)]);
    assert_eq!(p.write("INCR b"), shown(SLOT_STUCK));
}

#[test]
fn a_hold_of_level_7_takes_whole_slots_and_keeps_them() {
    let mut p = Partition::new().without_follower();
    p.leader = PartitionMachine::new(SLOTS.0, SLOTS.1);
    let mut builder = EntryBuilder::default();
    builder.push(&op(OpKind::Command, &hold_keys(1, "b {b}x")));
    assert_eq!(p.apply(&builder.finish(7, p.now_ms, 0)), ["Granted"]);
    assert_eq!(p.write("INCR {b}y"), WAITS);
}

#[test]
fn malformed_names_are_refused() {
    let [b, f] = ["b", "f"].map(key_name);
    let mut many = (0..=HELD_KEYS_MAX).map(|n| key_name(&format!("{{b}}{n}"))).collect();
    HoldName::normalize(&mut many);
    let mut p = Partition::new();
    for names in [vec![], vec![b, b], vec![b, f], vec![b, b.whole_slot()], vec![key_name("a")], many] {
        assert_eq!(p.send(&hold_names(1, &names, true)), format!("-{MALFORMED}"));
    }
}
