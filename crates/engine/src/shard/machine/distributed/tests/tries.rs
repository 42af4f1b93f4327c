//! A `Try` leaves nothing behind, and its `Run` does the same again.

use super::*;
use ringfort_lua::Sha;
use ringfort_store::{Name, Policy, Store, Thresholds};
use ringfort_wire::distributed::{Write, WriteSource};
use ringfort_wire::script::LOADED;
use ringfort_wire::transaction::{WatchedKey, WatchedVersion};

const INCR: &str = "return redis.call('incr', KEYS[1])";

fn evalsha(script: &str, key: &str) -> String {
    format!("EVALSHA {} 1 {key}", Sha::of(script.as_bytes()))
}

#[test]
fn a_try_can_be_repeated_and_reports_only_the_writes_that_succeed() {
    let mut p = Partition::new();
    p.send(&hold(1, "f b"));
    let texts = ["INCR b", "GET b", "LPUSH b x", "SADD f 1"];
    let (replies, writes) = p.try_commands(1, &texts);
    assert!(replies.starts_with("*4|:1|$1|1|-WRONGTYPE") && replies.ends_with("|:1"), "{replies}");
    let expected = [command(texts[0]), command(texts[3])];
    assert!(
        Writes::new(&writes).map(|write| write.source).eq(expected.iter().map(|c| WriteSource::Command(c)))
    );
    assert_eq!(p.try_commands(1, &texts), (replies, writes));
}

#[test]
fn a_malformed_try_gets_an_error() {
    let mut p = Partition::new();
    p.send(&hold(1, "b"));
    let whole = exec(&[], &["INCR b"]);
    let others =
        [command("INCR b"), command("EXEC"), exec(b"x", &["INCR b"]), encode(Command::Exec, &["", "x"])];
    for exec in (0..whole.len()).map(|len| whole[..len].to_vec()).chain(others) {
        assert!(p.try_exec(1, 0, &exec).starts_with(b"-"), "{exec:?}");
    }
}

#[test]
fn events_come_from_the_run_and_not_from_the_try() {
    let mut p = Partition::new();
    p.leader.record_changes(u16::MAX);
    let writes = p.prepare(1, "b", &["SET b 1", "DEL b"]);
    assert!(p.leader.take_changes().is_empty());
    p.write("INCR b");
    p.send(&run(1, &writes));
    let changes = p.leader.take_changes();
    assert!(changes.iter().map(|change| change.event.name()).eq(["set", "del", "incrby"]));
    assert!(changes.iter().map(|change| change.number).eq(0..3));
    assert_ne!(changes[2].position, 0, "the waiting write counts as a change by the sender of the Run");
}

#[test]
fn a_watched_key_is_changed_by_a_run_and_not_by_a_try() {
    let mut p = Partition::new();
    p.write("SET b 1");
    p.log(&[op(OpKind::Track, &Store::encode_tracked_names([Name { key: b"b", database: 0 }]))]);
    let (mut watched_key, seen) = (Vec::new(), WatchedVersion { index: p.index, exists: true });
    WatchedKey { seen, database: 0, key: b"b" }.encode(&mut watched_key);
    let watching = exec(&watched_key, &["INCR b"]);
    let writes = p.prepare(1, "b", &["INCR b"]);
    assert_eq!(shown(&p.try_exec(1, 0, &watching)), "*1|:2");
    p.send(&run(1, &writes));
    p.send(&hold(2, "b"));
    assert_eq!(shown(&p.try_exec(2, 0, &watching)), "WatchedKeyChanged");
}

#[test]
fn try_and_run_have_the_time_of_the_grant() {
    let mut p = Partition::new();
    for text in ["SET b 5 PX 100", "HSET {b}h x 5 y 5", "HPEXPIRE {b}h 100 FIELDS 1 x"] {
        p.write(text);
    }
    p.send(&hold(1, "b"));
    p.now_ms += 200;
    p.log(&[]);
    let texts =
        ["INCR b", "PEXPIRE b 1000", "HINCRBY {b}h x 1", "HPERSIST {b}h FIELDS 1 x", "XADD {b}s * a 1"];
    let (replies, writes) = p.try_commands(1, &texts);
    assert_eq!(replies, "*5|:6|:1|:6|*1|:1|$9|1000000-0");
    p.now_ms += 200;
    p.write("PTTL b");
    p.send(&run(1, &writes));
    assert_eq!(p.late(), [":600"]);
    assert_eq!((p.peek("HGET {b}h x"), p.leader.differing_writes()), ("$1|6".to_owned(), 0));
}

#[test]
fn a_run_has_the_thresholds_of_the_grant_and_ignores_full_memory() {
    let mut p = Partition::new();
    p.write("SET n 1");
    let writes = p.prepare(1, "b", &["HSET b x 1 y 1"]);
    let thresholds = Thresholds { hash_entries: 1, ..Thresholds::default() };
    let limit =
        MemoryLimit { quota_bytes: 1, policy: Policy::NoEviction, thresholds, ..MemoryLimit::default() };
    p.set_limit(limit);
    assert!(p.write("SET n 2").starts_with("-OOM"));
    p.send(&run(1, &writes));
    assert_eq!(p.peek("OBJECT ENCODING b"), "$8|listpack");
    assert_eq!(*p.leader.store().limit(), limit);
}

#[test]
fn a_try_that_adds_more_than_was_announced_asks_for_room() {
    let mut p = Partition::new();
    p.set_limit(MemoryLimit { quota_bytes: 1 << 20, ..MemoryLimit::default() });
    p.send(&hold(1, "b"));
    let answer = p.try_exec(1, 0, &exec(&[], &["SETRANGE b 200000 x"]));
    assert!(matches!(StepAnswer::decode(&answer), Some(StepAnswer::NeedsRoom(200_000..))));
}

#[test]
fn a_write_that_replies_differently_in_its_run_is_counted() {
    let (mut p, mut writes) = (Partition::new().without_follower(), Vec::new());
    p.send(&hold(1, "b"));
    Write::new(0, Some(b":7\r\n"), WriteSource::Command(&command("INCR b"))).encode(&mut writes);
    p.send(&run(1, &writes));
    assert_eq!(p.leader.differing_writes(), 1);
}

#[test]
fn a_script_runs_by_its_effects_even_if_it_was_flushed() {
    let mut p = Partition::new();
    let script = "redis.call('select', 3) redis.call('incr', 'b') redis.call('select', 0) \
        redis.call('set', 'b', math.random(1e9)) redis.pcall('lpush', 'b', 1) error(redis.call('get', 'b'))";
    p.send(&encode(Command::ScriptKeep, &[LOADED, script.as_bytes()]));
    p.send(&hold(1, "b"));
    let (replies, writes) = p.try_commands(1, &[&evalsha(script, "b")]);
    p.send(&encode(Command::ScriptFlush, &NONE));
    p.send(&run(1, &writes));
    let value = p.peek("GET b");
    assert!(replies.contains(value.split_once('|').unwrap().1), "{replies} {value}");
    assert_eq!(p.send(&in_database(3, "INCR b")), ":2");
}

#[test]
fn eval_stores_its_script_in_the_run_and_not_in_the_try() {
    let mut p = Partition::new();
    let eval = format!("EVAL {} 1 b", INCR.replace(' ', "~"));
    p.send(&hold(1, "f b"));
    let (replies, writes) = p.try_commands(1, &[&eval, &evalsha(INCR, "f")]);
    assert_eq!(replies, "*2|:1|:1");
    assert!(p.try_commands(1, &[&evalsha(INCR, "f")]).0.contains("-NOSCRIPT"));
    assert!(p.write(&evalsha(INCR, "n")).starts_with("-NOSCRIPT"));
    p.send(&run(1, &writes));
    assert_eq!(p.write(&evalsha(INCR, "b")), ":2");
}

#[test]
fn a_try_knows_the_idle_time_of_a_key() {
    let mut p = Partition::new();
    p.write("SET b 1");
    p.now_ms += 5000;
    p.send(&hold(1, "b"));
    assert_eq!(p.try_commands(1, &["OBJECT IDLETIME b"]).0, "*1|:5");
}

#[test]
fn time_never_gives_two_scripts_of_a_slot_the_same_answer() {
    let mut p = Partition::new();
    let script = "EVAL return~tonumber(redis.call('time')[2]) 1 b";
    assert_eq!(p.write(script), ":0");
    p.send(&hold(1, "b"));
    let (replies, writes) = p.try_commands(1, &[script, script]);
    p.send(&run(1, &writes));
    assert_eq!([replies, p.write(script)], ["*2|:1|:2", ":3"]);
}

#[test]
fn a_try_that_meets_a_limit_is_discarded_whole_in_slices_of_any_size() {
    for steps in [1, 50, 2048] {
        let mut p = Partition::in_slices(steps);
        p.send(&encode(Command::ScriptBudget, &[5000_u64.to_le_bytes(), (1_u64 << 20).to_le_bytes()]));
        p.send(&hold(1, "b"));
        let endless = "EVAL for~i=1,1e9~do~redis.call('set','{b}'..i,i)~end 1 b";
        let (reply, writes) = p.try_commands(1, &["SET b 1", endless]);
        assert!(reply.starts_with("-EXECABORT") && writes.is_empty(), "{reply}");
    }
}

#[test]
fn a_running_snapshot_sees_nothing_of_a_try() {
    let mut p = Partition::in_slices(1);
    (0..20).for_each(|n| drop(p.write(&format!("MSET {{f}}{n} {n} {{j}}{n} {n}"))));
    p.send(&hold(1, "f j"));
    let (digest, mut bytes, mut restorer) = (p.leader.digest(), Vec::new(), p.leader.restorer());
    p.leader.snapshot_begin();
    let texts: Vec<_> = (0..40).map(|n| format!("MSET {{f}}{n} x {{j}}{n} x")).collect();
    let request =
        TryRequest { id: attempt(1), seed: 0, options: TryOptions::default(), exec: &exec(&[], &texts) };
    let mut long = p.leader.dry_run(request, &p.overlays, 1, &mut Vec::new()).unwrap();
    while !p.leader.snapshot_next(1, &mut bytes) {
        assert_eq!(p.leader.resume_dry_run(&mut long), None);
    }
    restorer.push(&bytes).unwrap();
    assert_eq!(restorer.finish().unwrap().digest(), digest);
    p.leader.abandon_dry_run(long);
    assert_eq!(p.leader.digest(), digest);
}
