//! A `Try` judges the keys that it looks at by its transaction's moment, which is ahead of this partition's clock here.

use super::overlays::{joined, scan_all};
use super::*;
use ringfort_store::{Event, Name, Store};
use ringfort_wire::distributed::{grant_time, split_first_expiry, with_moment};
use ringfort_wire::transaction::{WatchedKey, WatchedVersion};

/// How far the moment is after the grant.
const AHEAD_MS: u64 = 100;

struct Tried {
    replies: String,
    writes: Vec<u8>,
    /// The time from the grant to the earliest expiry that was found alive.
    life_ms: Option<u64>,
}

impl Partition {
    /// A partition in which attempt 1 holds the slots of `f` and `b` after some writes.
    fn held_after(texts: &[&str]) -> Self {
        let mut p = Self::in_slices(16);
        texts.iter().for_each(|text| assert!(!p.write(text).starts_with('-'), "{text}"));
        assert_eq!(p.send(&hold(1, "f b")), "Granted");
        p
    }

    fn try_ahead(&mut self, options: TryOptions, watched_keys: &[u8], commands: &[u8]) -> Tried {
        let options = with_moment(options, Some(self.now_ms + AHEAD_MS));
        let exec = &encode(Command::Exec, &[watched_keys, commands]);
        let answer = self.try_checked(TryRequest { id: attempt(1), seed: 1, options, exec });
        let life_ms = split_first_expiry(&answer).0.map(|expiry_ms| expiry_ms - self.now_ms);
        Tried { replies: shown(&answer), writes: writes_of(&answer, commands), life_ms }
    }

    /// Tries commands, and runs their writes.
    fn commit_ahead(&mut self, texts: &[&str]) -> Tried {
        let tried = self.try_ahead(TryOptions::default(), &[], &queued(texts));
        self.send(&run(1, &tried.writes));
        assert_eq!(self.leader.differing_writes(), 0);
        tried
    }
}

#[test]
fn a_due_key_is_removed_for_good_and_no_other_key_is_affected() {
    let mut p =
        Partition::held_after(&["SET f 5 PX 100", "SET b 5 PX 101", "SET {f}n 5 PX 50", "SET {f}x 5 PX 1"]);
    p.leader.record_changes(u16::MAX);
    let tried = p.commit_ahead(&["EXISTS f", "EXISTS b", "INCR {f}n"]);
    assert_eq!((&*tried.replies, tried.life_ms), ("*3|:0|:1|:1", Some(101)));
    assert_eq!(
        ["f", "b", "{f}n", "{f}x"].map(|key| p.peek(&format!("PTTL {key}"))),
        [":-2", ":101", ":-1", ":1"]
    );
    let expired = p.leader.take_changes().into_iter().filter(|change| change.event == Event::Expired);
    assert_eq!(expired.map(|change| change.key.clone()).collect::<Vec<_>>(), [&b"f"[..], b"{f}n"]);
}

#[test]
fn a_ttl_that_the_transaction_sets_does_not_run_within_it() {
    let mut p = Partition::held_after(&["SET f old PX 50"]);
    p.try_ahead(TryOptions::new(1, 0, 0).keeping_writes(true), &[], &queued(&["SET f new PX 1"]));
    let tried = p.try_ahead(TryOptions::new(2, 0, 1), &[], &queued(&["PTTL f", "KEYS *"]));
    assert_eq!((&*tried.replies, tried.life_ms, tried.writes.len()), ("*2|:1|*1|$1|f", None, 0));
}

#[test]
fn due_fields_are_removed_in_slices() {
    let fields: Vec<_> = (0..300).map(|n| format!("{n} v")).collect();
    let due = format!("HSETEX f PX 100 FIELDS 300 {}", fields.join(" "));
    let mut p = Partition::held_after(&[
        &due,
        "HSETEX f PX 170 FIELDS 1 x v",
        "HSET f y v",
        "HSETEX b PX 9 FIELDS 1 x v",
    ]);
    let pauses = p.pauses;
    let tried = p.commit_ahead(&["HLEN f", "HSETNX f 299 w", "EXISTS b"]);
    assert_eq!((&*tried.replies, tried.life_ms), ("*3|:2|:1|:0", Some(170)));
    assert_eq!([p.peek("HLEN f"), p.peek("EXISTS b")], [":3", ":0"]);
    assert!(p.pauses > pauses + 3);
}

#[test]
fn a_search_removes_only_the_due_keys_that_it_would_return() {
    for search in ["KEYS {f}a*", &format!("{} MATCH {{f}}a*", scan_all())] {
        let mut p = Partition::held_after(&["SET {f}a1 v PX 50", "SET {f}a2 v PX 150", "SET {f}b v PX 50"]);
        let tried = p.commit_ahead(&[search]);
        assert!(tried.replies.ends_with("|*1|$5|{f}a2"), "{}", tried.replies);
        assert_eq!(tried.life_ms, Some(150));
        assert_eq!([p.peek("EXISTS {f}a1"), p.peek("EXISTS {f}b")], [":0", ":1"]);
    }
    let mut p = Partition::held_after(&["SET f v PX 50"]);
    assert_eq!(p.commit_ahead(&["RANDOMKEY 12345678"]).replies, "*1|*2|:0|$-1");
}

#[test]
fn the_patterns_of_sort_find_nothing_due() {
    let mut p = Partition::held_after(&[
        "RPUSH f 1",
        "SET {f}s1 v PX 50",
        "HSET {f}h1 x v y v",
        "HPEXPIRE {f}h1 50 FIELDS 1 x",
    ]);
    let tried =
        p.commit_ahead(&["SORT f GET {f}s* GET {f}h*->x GET {f}h*->y STORE {f}l", "LRANGE {f}l 0 -1"]);
    assert_eq!(tried.replies, "*2|:3|*3|$0||$0||$1|v");
    assert_eq!(p.peek("LRANGE {f}l 0 -1"), "*3|$0||$0||$1|v");
}

#[test]
fn the_target_in_another_database_is_judged() {
    for text in ["MOVE f 1", "COPY f f DB 1"] {
        let mut p = Partition::held_after(&["SET f old PX 50", "MOVE f 1", "SET f new"]);
        assert_eq!(p.commit_ahead(&[text]).replies, "*1|:1", "{text}");
    }
}

#[test]
fn a_script_crosses_slots_only_for_a_due_key_that_it_has_not_declared() {
    for (keys, replies) in [("1 f f", "*1|:0"), ("1 f {f}late", "*1|:1"), ("1 {f}late f", "Elsewhere")] {
        let mut p = Partition::held_after(&["SET f v PX 50", "SET {f}late v PX 150"]);
        assert_eq!(
            p.commit_ahead(&[&format!("EVAL return~redis.call('exists',ARGV[1]) {keys}")]).replies,
            replies
        );
    }
}

#[test]
fn a_watched_key_that_is_due_has_changed() {
    for (life_ms, expected) in [(100, ("WatchedKeyChanged", None)), (101, ("*0", Some(101)))] {
        let mut p = Partition::held_after(&[&format!("SET b v PX {life_ms}")]);
        p.log(&[op(OpKind::Track, &Store::encode_tracked_names([Name { key: b"b", database: 0 }]))]);
        let (mut watched_key, seen) = (Vec::new(), WatchedVersion { index: p.index, exists: true });
        WatchedKey { seen, database: 0, key: b"b" }.encode(&mut watched_key);
        let tried = p.try_ahead(TryOptions::default(), &watched_key, &[]);
        assert_eq!((&*tried.replies, tried.life_ms), expected);
    }
}

#[test]
fn another_clock_ends_no_lock() {
    let mut p = Partition::held_after(&["LOCK.ACQUIRE f ann 100"]);
    let tried = p.commit_ahead(&["EXISTS f", "KEYS *"]);
    assert_eq!((&*tried.replies, tried.life_ms), ("*2|:1|*1|$1|f", None));
    assert_eq!(p.write("LOCK.ACQUIRE f bob 100"), "$-1");
}

#[test]
fn a_copied_key_is_left_to_its_own_hold() {
    let mut p = Partition::held_after(&["SET n v PX 50", "SET b v PX 50"]);
    let with_copied_key = encode(Command::WithCopiedKeys, &[&command("SUNION n b")[..], &[0], b"n", b""]);
    let tried = p.try_ahead(TryOptions::default(), &[], &joined([with_copied_key]));
    p.send(&run(1, &tried.writes));
    assert_eq!([p.peek("EXISTS n"), p.peek("EXISTS b")], [":1", ":0"]);
}

#[test]
fn an_exported_hash_has_no_field_that_an_earlier_hold_would_show() {
    let mut p = Partition::new();
    p.write("HSET f brief v lasting v");
    p.write("HPEXPIRE f 5 FIELDS 1 brief");
    p.now_ms += 5;
    p.send(&hold(1, "f"));
    let record = p.try_ahead(TryOptions::default(), &[], &joined([encode(Command::Export, &["f"])])).replies;
    assert!(record.contains("lasting") && !record.contains("brief"), "{record}");
}

#[test]
fn a_hold_of_an_older_level_has_no_moment() {
    for (level, replies) in [(level::BOUNDS, "*1|:1"), (8, "*1|:0")] {
        let mut p = Partition { leader: PartitionMachine::new(SLOTS.0, SLOTS.1), ..Partition::new() }
            .without_follower();
        let (mut builder, mut granted) = (EntryBuilder::default(), Vec::new());
        builder.push(&op(OpKind::Command, &command("SET f v PX 50")));
        builder.push(&op(OpKind::Command, &hold(1, "f")));
        p.apply(&builder.finish(level, p.now_ms, p.index));
        p.leader.answer_grant(&mut granted);
        assert_eq!(grant_time(&granted), (level > level::BOUNDS).then_some(p.now_ms));
        assert_eq!(p.try_ahead(TryOptions::default(), &[], &queued(&["EXISTS f"])).replies, replies);
    }
}
