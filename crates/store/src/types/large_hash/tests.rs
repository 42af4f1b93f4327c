use std::collections::BTreeMap;

use ringfort_rdb::{self as rdb, Dialect};
use ringfort_resp::commands::lookup;
use ringfort_resp::{Command, Protocol, ReplyWriter, Rules, level};

use super::{HashBuilder, sweep::SWEPT_MAX};
use crate::{
    ApplyContext, Store,
    commands::testing::{START_MS, Session},
    eviction::memory::next_random,
};

/// The value and expiry of each field.
type Model = BTreeMap<String, (u64, Option<u64>)>;

fn restored(store: &mut Store) -> Store {
    let (mut bytes, mut restorer) =
        (Vec::new(), Store::restorer(store.first_slot(), store.last_slot(), Rules::NEWEST));
    store.snapshot_begin(Rules::NEWEST);
    store.snapshot_next(usize::MAX, &mut bytes);
    restorer.push(&bytes).unwrap();
    restorer.finish().unwrap()
}

fn texts(reply: &str) -> Vec<&str> {
    let mut texts: Vec<_> = reply.split('|').filter(|part| !part.starts_with(['*', '$'])).collect();
    texts.sort_unstable();
    texts
}

fn events(session: &mut Session) -> String {
    session.store.take_changes().iter().map(|change| change.event.name()).collect::<Vec<_>>().join(" ")
}

fn fill(key: &str, len: u64, ms: u64) -> String {
    format!("HSETEX {key} PX {ms} FIELDS {len}{}", (0..len).map(|n| format!(" f{n} 1")).collect::<String>())
}

/// Applies a command to the session's store at once, and to a replica in the shortest possible turns. Returns the
/// reply, which must be equal.
fn run_both(session: &mut Session, replica: &mut Store, line: &str) -> String {
    let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
    let (command, args) = (lookup(words[0]).unwrap().command, &words[1..]);
    let bytes_max = session.store.logical_bytes() + session.store.growth_max(0, command, args);
    let (reply, mut out) = (session.run_args(command, args), Vec::new());
    assert!(session.store.logical_bytes() <= bytes_max, "{line}");
    let ctx = ApplyContext { log_time_ms: session.now_ms, seed: session.seed };
    if let Some(mut task) =
        replica.apply_begin(&ctx, command, args, 1, &mut ReplyWriter::new(&mut out, Protocol::Resp2))
    {
        out = core::iter::repeat(()).find_map(|()| task.resume(replica)).unwrap();
    }
    assert_eq!(reply, out, "{line}");
    String::from_utf8(reply).unwrap().trim_end().replace("\r\n", "|")
}

/// Draws a random command, applies it to the model, and returns it with the expected reply.
fn step(model: &mut Model, now_ms: u64, random: &mut impl FnMut(u64) -> u64) -> (String, String) {
    let (field, ms) = (format!("f{}", random(6)), random(20));
    let (old, at) = (model.get(&field).copied(), Some(now_ms + ms));
    let (value, expiry) = old.unwrap_or_default();
    let bulk = old.map_or_else(|| "*1|$-1".into(), |_| format!("*1|${}|{value}", value.to_string().len()));
    let (flag, code) =
        (|is: bool| format!(":{}", u8::from(is)), |n: i64| format!("*1|:{}", old.map_or(-2, |_| n)));
    let (line, reply, new) = match random(24) {
        0 => ("HSET {t} # 7", flag(old.is_none()), Some((7, None))),
        1 => ("HSETNX {t} # 8", flag(old.is_none()), old.or(Some((8, None)))),
        2 => ("HINCRBY {t} # 1", format!(":{}", value + 1), Some((value + 1, expiry))),
        3 => ("HSETEX {t} KEEPTTL FIELDS 1 # 3", flag(true), Some((3, expiry))),
        4 => ("HPERSIST {t} FIELDS 1 #", code(expiry.map_or(-1, |_| 1)), old.map(|_| (value, None))),
        5..8 => ("HSETEX {t} FNX PX % FIELDS 1 # 4", flag(old.is_none()), old.or(Some((4, at)))),
        8..11 => ("HPEXPIRE {t} % FIELDS 1 #", code(1 + i64::from(ms == 0)), old.map(|_| (value, at))),
        11..14 => ("HGETEX {t} PX % FIELDS 1 #", bulk, old.map(|_| (value, at))),
        14 | 15 => ("HGETDEL {t} FIELDS 1 #", bulk, None),
        16 | 17 => ("HDEL {t} #", flag(old.is_some()), None),
        18 => {
            model.extend((0..150).map(|n| (format!("f{n}"), (1, at))));
            return (fill("{t}", 150, ms), flag(true));
        }
        19 => ("HLEN {t}", format!(":{}", model.len()), old),
        20 => ("EXISTS {t}", flag(!model.is_empty()), old),
        21 => ("HMGET {t} #", bulk, old),
        _ => ("HPTTL {t} FIELDS 1 #", code(expiry.map_or(-1, |at| (at - now_ms) as i64)), old),
    };
    let line = line.replace('#', &field).replace('%', &ms.to_string());
    model.remove(&field);
    model.extend(new.map(|new| (field, new)));
    (line, reply)
}

#[test]
fn replicas_of_any_history_follow_a_model_while_time_passes() {
    let (mut session, mut replica, mut model, mut state) =
        (Session::of_tag(), Session::of_tag().store, Model::new(), 1);
    let mut random = |below: u64| next_random(&mut state) % below;
    for _ in 0..3000 {
        let (line, reply) = step(&mut model, session.now_ms, &mut random);
        assert_eq!(run_both(&mut session, &mut replica, &line), reply, "{line}");
        session.now_ms += random(4);
        model.retain(|_, (_, expiry)| expiry.is_none_or(|at| session.now_ms < at));
        if let Some(line) = ["HKEYS {t}", "HRANDFIELD {t} 999", "HSCAN {t} 0"].get(random(12) as usize) {
            let reply = run_both(&mut session, &mut replica, line);
            assert!(
                texts(&reply).into_iter().filter(|text| text.starts_with('f')).eq(model.keys()),
                "{line}"
            );
        }
        if random(10) == 0 {
            replica = restored(&mut replica);
        }
        for due in replica.due(session.now_ms, usize::from(random(5) == 0)) {
            assert!(
                [&mut session.store, &mut replica].map(|store| store.expire(due.name(), due.expires_at_ms))
                    == [true; 2]
            );
        }
        let [one, other] = [&session.store, &replica].map(|store| (store.digest(), store.logical_bytes()));
        assert_eq!(one, other, "{line}");
    }
}

#[test]
fn many_fields_that_are_due_at_once_are_absent_and_go_in_steps() {
    let mut session = Session::of_tag();
    session.run(&fill("{t}", 6400, 10));
    session.script(
        "HSET {t} a 1 -> :1 \n HSETEX {t} PX 20 FIELDS 1 b 2 -> :1 \n OBJECT ENCODING {t} -> $9|hashtable",
    );
    session.store = restored(&mut session.store);
    session.now_ms += 10;
    assert_eq!(session.read("HGET {t} f1").1.len(), 1, "the log's time is not there yet");
    session.script("HLEN {t} -> :2 \n HKEYS {t} -> *2|$1|a|$1|b \n HRANDFIELD {t} 9 -> *2|$1|a|$1|b");
    assert_eq!(session.read("HGET {t} f1"), ("$-1".into(), vec![]));
    assert!(["$1|a", "$1|b"].contains(&session.read("HRANDFIELD {t}").0.as_str()));
    assert_eq!(texts(&session.read("HSCAN {t} 0 COUNT 9999").0), ["0", "1", "2", "a", "b"]);
    assert!(!session.read("HSCAN {t} 0").0.starts_with("*2|$1|0|"), "due fields count as work");
    for (sweeps, due) in (1..).zip(session.store.due(session.now_ms, 256)) {
        assert!(session.store.expire(due.name(), due.expires_at_ms));
        assert_eq!(session.store.expired_fields(), sweeps * SWEPT_MAX);
    }
    assert_eq!(session.store.due(session.now_ms, 256), []);
    session.script("HLEN {t} -> :2 \n OBJECT ENCODING {t} -> $10|listpackex");
}

#[test]
fn due_hashes_are_found_while_their_table_grows_and_shrinks() {
    let mut session = Session::of_tag();
    (0..300).for_each(|n| _ = session.run(&fill(&format!("{{t}}{n}"), 1, 1 + n)));
    assert!(
        session
            .run_args(Command::Keyspace, &[])
            .ends_with(format!(":300\r\n{}", ":0\r\n".repeat(15)).as_bytes())
    );
    for n in 0..300 {
        let [due] = &session.store.due(START_MS + 1 + n, 9)[..] else { panic!("one is due") };
        assert!(session.store.expire(due.name(), due.expires_at_ms));
    }
    assert!(session.store.is_empty() && !session.store.has_expiries());
}

#[test]
fn field_expiries_move_with_the_hash_and_can_end_it() {
    let mut session = Session::of_tag();
    session.script(
        "HSETEX {t}a PX 1001 FIELDS 1 f 1 -> :1
         HINCRBYFLOAT {t}a f 1 -> $1|2
         COPY {t}a {t}b -> :1
         RENAME {t}b {t}c -> +OK
         MOVE {t}c 1 -> :1
         HSET {t}a g 1 -> :1
         HTTL {t}a FIELDS 3 f g h -> *3|:2|:-1|:-2
         HEXPIRETIME {t}a FIELDS 1 f -> *1|:1700000002
         RPUSH {t}l a -> :1
         SORT_RO {t}l BY no GET {t}*->f -> *1|$1|2",
    );
    session.now_ms += 1001;
    session.script(
        "SORT_RO {t}l BY no GET {t}*->f -> *1|$-1
         SELECT 1 -> +OK
         DBSIZE -> :1
         KEYS * -> *0
         TYPE {t}c -> +none
         RENAME {t}c {t}d -> -ERR no such key
         DBSIZE -> :0",
    );
}

#[test]
fn conditions_and_errors_are_those_of_redis() {
    Session::of_tag().script(
        "HSET {t} a 1 b 2 -> :2
         HEXPIRE {t} 50 NX FIELDS 3 a a z -> *3|:1|:0|:-2
         HEXPIRE {t} 60 FIELDS 2 a b XX -> *2|:1|:0
         HEXPIRE {t} 70 GT FIELDS 3 a a b -> *3|:1|:0|:0
         HEXPIRE {t} 70 LT FIELDS 2 a b -> *2|:0|:1
         HSETEX {t} FXX FIELDS 2 a 5 z 5 -> :0
         HEXPIREAT {t} 1 FIELDS 2 b b -> *2|:2|:-2
         HPEXPIREAT {t} 70368744177663 FIELDS 1 a -> *1|:1
         HPEXPIRETIME {t} FIELDS 1 a -> *1|:70368744177663
         HPEXPIREAT {t} 70368744177664 FIELDS 1 a -> -ERR invalid expire time in 'hpexpireat' command
         HEXPIRE {t} -1 FIELDS 1 a -> -ERR invalid expire time, must be >= 0
         HEXPIRE {t} 1 XX GT FIELDS 1 a -> -ERR Multiple condition flags specified
         HGETEX {t} KEEPTTL FIELDS 1 a -> -ERR unknown argument: KEEPTTL
         HSETEX {t} FIELDS 2 a 1 b -> -ERR wrong number of arguments
         HTTL {t} FIELDS 2 a -> -ERR The `numfields` parameter must match the number of arguments",
    );
}

#[test]
fn a_reply_that_is_too_large_changes_nothing() {
    let mut session = Session::of_tag();
    session.run(&format!("HSET {{t}} a {}", "v".repeat(1 << 20)));
    assert!(session.run(&format!("HGETEX {{t}} EX 1 FIELDS 50{}", " a".repeat(50))).contains("too large"));
    session.script("HTTL {t} FIELDS 1 a -> *1|:-1");
}

#[test]
fn events_are_those_of_redis() {
    let mut session = Session::of_tag();
    session.store.record_changes(u16::MAX);
    for (line, expected) in [
        ("HSETEX {t} PX 0 FIELDS 1 a 1", "hset hdel del"),
        ("HSETEX {t} PX 99 FIELDS 3 a 1 b 2 c 3", "hset hexpire"),
        ("HGETEX {t} PERSIST FIELDS 1 a", "hpersist"),
        ("HPERSIST {t} FIELDS 1 a", ""),
        ("HSETEX {t} PX 0 FIELDS 1 a 1", "hset hdel"),
        ("HPEXPIRE {t} 1 FIELDS 1 b", "hexpire"),
        ("HGETDEL {t} FIELDS 1 c", "hexpired hdel del"),
        ("HSETEX {t} PX 1 FIELDS 1 a 1", "hset hexpire"),
        ("SET {t} v", "hexpired del set"),
    ] {
        session.now_ms += 1;
        session.run(line);
        assert_eq!(events(&mut session), expected, "{line}");
    }
}

#[test]
fn payloads_of_redis_and_valkey_are_restored_from_their_level_on() {
    let mut hash = rdb::Hash::default();
    for (field, expiry) in
        [(b"a", None), (b"b", Some(START_MS + 5)), (b"c", Some(START_MS)), (b"d", Some(1 << 60))]
    {
        hash.push(field, b"v", expiry);
    }
    for dialect in [Dialect::Redis, Dialect::Valkey] {
        let (mut session, payload) = (Session::of_tag(), rdb::dump(&rdb::Value::Hash(hash.clone()), dialect));
        let args: [&[u8]; 3] = [b"{t}", b"0", &payload];
        session.store.set_rules(Rules::at(level::SCRIPTS - 1));
        assert!(session.run_args(Command::Restore, &args).ends_with(b"no fields that expire yet\r\n"));
        session.store.set_rules(Rules::at(level::SCRIPTS));
        let bytes_max = session.store.growth_max(0, Command::Restore, &args);
        assert_eq!(session.run_args(Command::Restore, &args), b"+OK\r\n");
        assert!(session.store.logical_bytes() <= bytes_max);
        let dumped =
            ringfort_resp::reply::parse(&session.run_args(Command::Dump, &[b"{t}"])).unwrap().unwrap().0;
        session.run_args(Command::Restore, &[b"{t}2", b"0", dumped.as_bytes().unwrap()]);
        session.script("HPEXPIRETIME {t}2 FIELDS 4 a b c d -> *4|:-1|:1700000000005|:-2|:70368744177663");
    }
}

#[test]
fn malformed_entries_of_a_snapshot_are_refused() {
    let (lasting, timed): (&[u8], &[u8]) = (b"\x01a\x01v", b"\xff\x01\0\0\0\0\0\x01a\x01v");
    let never = b"\xff\0\0\0\0\0\0\x01b\x01v";
    for [mut first, mut second] in
        [[lasting, timed], [timed, lasting], [timed, timed], [lasting, never], [lasting, &timed[..4]]]
    {
        let mut builder = HashBuilder::default();
        assert!(builder.push(&mut first).is_ok() && builder.push(&mut second).is_err());
    }
}

#[test]
fn a_script_pays_for_the_values_whose_expiry_it_changes() {
    let mut session = Session::of_tag();
    session.run(&format!("HSET t short v long {}", "v".repeat(6400)));
    for (line, units) in [
        ("HEXPIRE t 9 FIELDS 1 long", 100),
        ("HPERSIST t FIELDS 1 long", 100),
        ("HEXPIRE t 9 FIELDS 1 short", 0),
    ] {
        let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
        assert_eq!(
            session.store.estimated_work(0, lookup(words[0]).unwrap().command, &words),
            units,
            "{line}"
        );
    }
}
