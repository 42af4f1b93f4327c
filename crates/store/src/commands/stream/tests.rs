//! Stream tests for what the comparison with Redis cannot cover: times, limits, events, and streams with many leaves.

use std::collections::BTreeSet;

use ringfort_rdb::{self as rdb, Dialect, StreamConsumer, StreamGroup, StreamPending};
use ringfort_resp::{Command, Protocol, ReplyWriter, Rules, level};

use crate::{
    ApplyContext, GroupState, StreamId,
    commands::testing::{START_MS, Session, apply},
    record::hash_key,
    task::SEARCH,
    types::stream::{Entry, ImageReader, Stream},
};

fn id(ms: u64) -> StreamId {
    StreamId { ms, seq: 0 }
}

/// Creates a session with a stream `t` that has the IDs 1 to `len`, and a group `g`.
fn filled(len: u64, value: &[u8]) -> Session {
    let mut session = Session::of_tag();
    session.run("XGROUP CREATE t g 0 MKSTREAM");
    for ms in 1..=len {
        apply(&mut session.store, Command::XAdd, &[b"t", ms.to_string().as_bytes(), b"f", value]);
    }
    session
}

/// Encodes a stream's image in parts of `part_bytes`, and decodes it again. Returns the decoded stream and the image.
fn through_image(stream: &Stream, part_bytes: usize) -> (Stream, Vec<u8>) {
    let (mut image, mut next) = (Vec::new(), 0);
    while let written @ 1.. = stream.write_items(next, part_bytes, &mut image) {
        next += written;
    }
    (read_image(&image).unwrap(), image)
}

fn read_image(mut image: &[u8]) -> Option<Stream> {
    let mut reader = ImageReader::default();
    while !image.is_empty() {
        reader.take(&mut image).ok()?;
    }
    reader.finish().ok()
}

#[test]
fn ids_come_from_the_log_time_and_never_again() {
    let mut session = Session::of_tag();
    session.script("XADD t * f v -> $15|1700000000000-0\nXADD t MAXLEN 0 * f v -> $15|1700000000000-1");
    session.now_ms += 5;
    session.script(
        "XADD t * f v -> $15|1700000000005-0
        XADD t 1700000000009-18446744073709551615 f v -> $34|1700000000009-18446744073709551615
        XTRIM t MAXLEN 0 -> :2
        XADD t * f v -> $15|1700000000010-0",
    );
}

#[test]
fn idle_times_go_by_the_log_time() {
    let mut session = filled(1, b"v");
    session.run("XREADGROUP GROUP g a STREAMS t >");
    session.now_ms += 70;
    session.script("XREADGROUP GROUP g a BLOCK 0 STREAMS t > -> *-1\nXREAD BLOCK 0 STREAMS t $ -> *-1");
    session.now_ms += 30;
    session.script(
        "XINFO CONSUMERS t g -> *1|*8|$4|name|$1|a|$7|pending|:1|$4|idle|:30|$8|inactive|:100
        XPENDING t g IDLE 100 - + 9 -> *1|*4|$3|1-0|$1|a|:100|:1
        XCLAIM t g b 101 1 -> *0
        XAUTOCLAIM t g b 100 - JUSTID -> *3|$3|0-0|*1|$3|1-0|*0
        XPENDING t g - + 9 -> *1|*4|$3|1-0|$1|b|:0|:1",
    );
}

#[test]
fn an_acknowledged_entry_is_never_delivered_again() {
    filled(1, b"v").script(
        "XREADGROUP GROUP g a STREAMS t > -> *1|*2|$1|t|*1|*2|$3|1-0|*2|$1|f|$1|v
        XACK t g 1 1 -> :1
        XREADGROUP GROUP g b STREAMS t > -> *-1
        XREADGROUP GROUP g a STREAMS t 0 -> *1|*2|$1|t|*0
        XAUTOCLAIM t g b 0 - -> *3|$3|0-0|*0|*0",
    );
}

#[test]
fn lag_is_told_where_the_counters_allow() {
    let mut session = filled(9, b"v");
    for (line, read, lag) in [
        ("XLEN t", "$-1", ":9"),
        ("XREADGROUP GROUP g a COUNT 2 STREAMS t >", ":2", ":7"),
        ("XTRIM t MINID 5", ":2", ":5"),
        ("XREADGROUP GROUP g a COUNT 1 STREAMS t >", ":5", ":4"),
        ("XDEL t 6", ":5", "$-1"),
        ("XREADGROUP GROUP g a COUNT 1 STREAMS t >", "$-1", "$-1"),
        ("XREADGROUP GROUP g a STREAMS t >", ":9", ":0"),
        ("XADD t MAXLEN 0 10 f v", ":9", ":0"),
    ] {
        session.run(line);
        assert!(
            session.run("XINFO GROUPS t").ends_with(&format!("entries-read|{read}|$3|lag|{lag}")),
            "{line}"
        );
    }
    session
        .script("XSETID t 5 -> -ERR The ID specified in XSETID is smaller than current max_deleted_entry_id");
}

#[test]
fn approximate_trimming_goes_by_blocks() {
    filled(349, b"v").script(
        "XTRIM t MAXLEN ~ 0 LIMIT 199 -> :100
        XTRIM t MINID ~ 200 -> :0
        XTRIM t MAXLEN ~ 120 -> :100
        XTRIM t MAXLEN ~ 0 -> :149",
    );
    filled(10, &[b'v'; 1000]).script("XTRIM t MAXLEN ~ 1 -> :8");
}

#[test]
fn an_empty_stream_is_a_key_like_any_other() {
    let mut session = filled(1, b"v");
    session.script(
        "PEXPIRE t 9 -> :1
        XDEL t 1 -> :1
        OBJECT ENCODING t -> $6|stream
        MEMORY USAGE t -> :330
        MOVE t 1 -> :1
        SELECT 1 -> +OK
        PTTL t -> :9",
    );
    let cursor = ringfort_resp::Cursor::slot_start(session.store.first_slot()).number();
    assert!(session.run(&format!("SCAN {cursor} TYPE stream")).ends_with("*1|$1|t"));
    session.now_ms += 9;
    session.script("XADD t NOMKSTREAM * f v -> $-1");
}

#[test]
fn events_have_the_names_of_redis() {
    let mut session = Session::of_tag();
    session.store.record_changes(crate::EventClass::Stream as u16);
    for (line, expected) in [
        ("XADD t MAXLEN 0 1 f v", "xadd xtrim"),
        ("XADD t 2 f v", "xadd"),
        ("XTRIM t MAXLEN 1", ""),
        ("XGROUP CREATE t g 0", "xgroup-create"),
        ("XREADGROUP GROUP g a STREAMS t >", "xgroup-createconsumer"),
        ("XCLAIM t g a 0 2", ""),
        ("XACK t g 2", ""),
        ("XGROUP SETID t g 0", "xgroup-setid"),
        ("XGROUP DELCONSUMER t g a", "xgroup-delconsumer"),
        ("XGROUP DESTROY t g", "xgroup-destroy"),
        ("XDEL t 2", "xdel"),
        ("XSETID t 9", "xsetid"),
        ("XADD t 10 f v", "xadd"),
        ("XGROUP CREATE t g 0", "xgroup-create"),
        ("XADD t DELREF MAXLEN 1 11 f v", "xadd xtrim"),
        ("XADD t ACKED MAXLEN 1 12 f v", "xadd"),
        ("XNACK t g FAIL IDS 2 11 12 FORCE", ""),
        ("XACKDEL t g ACKED IDS 1 11", ""),
        ("XACKDEL t g IDS 1 12", "xdel"),
        ("XDELEX t IDS 1 11", "xdel"),
    ] {
        session.run(line);
        let names: Vec<_> = session.store.take_changes().iter().map(|change| change.event.name()).collect();
        assert_eq!(names.join(" "), expected, "{line}");
    }
}

#[test]
fn who_waits_is_told_of_entries_that_are_there() {
    let mut session = filled(3, b"v");
    session.script("XDEL t 3 -> :1\nPEXPIRE t 1 -> :1");
    assert_eq!(session.store.stream_last_id("t", START_MS), Some(id(3)));
    assert_eq!([1, 2].map(|ms| session.store.stream_len_after("t", id(ms), START_MS)), [1, 0]);
    assert_eq!(session.store.group_state("t", b"g", START_MS), GroupState::Behind(2));
    session.run("XREADGROUP GROUP g a STREAMS t >");
    assert_eq!(session.store.group_state("t", b"g", START_MS), GroupState::CaughtUp);
    assert_eq!(session.store.group_state("t", b"h", START_MS), GroupState::Gone);
    assert_eq!(session.store.group_state("t", b"g", START_MS + 1), GroupState::Gone);
}

#[test]
fn what_fits_no_reply_is_left_for_the_next_one() {
    let value = vec![b'v'; 25 << 20];
    let mut session = filled(2, &value);
    let mut starts = |command, line: &str, expected: &str| {
        let args: Vec<_> =
            line.split(' ').map(|word| if word == "?" { &value } else { word.as_bytes() }).collect();
        assert!(
            session.run_args(command, &args).starts_with(expected.replace('|', "\r\n").as_bytes()),
            "{line}"
        );
    };
    starts(Command::XAdd, "t * ? ?", "-ERR Elements are too large");
    starts(Command::XRange, "t - +", "-ERR the reply is too large");
    starts(Command::XRead, "STREAMS t t 0 0", "*1|*2|$1|t|*1|*2|$3|1-0");
    starts(Command::XReadGroup, "GROUP g a STREAMS t t > 0", "*1|*2|$1|t|*1|*2|$3|1-0");
    starts(Command::XReadGroup, "GROUP g a STREAMS t >", "*1|*2|$1|t|*1|*2|$3|2-0");
    starts(Command::XAutoClaim, "t g b 0 -", "*3|$3|2-0|*1|*2|$3|1-0");
}

#[test]
fn xclaim_claims_all_that_it_is_asked_for_or_nothing() {
    let mut session = filled(2, &vec![b'v'; 25 << 20]);
    session.run("XCLAIM t g a 0 1 2 FORCE JUSTID");
    let digest = session.store.digest();
    let claim: [&[u8]; 6] = [b"t", b"g", b"c", b"0", b"1", b"2"];
    assert!(session.run_args(Command::XClaim, &claim).starts_with(b"-ERR the reply is too large"));
    assert_eq!((session.store.digest(), session.store.take_refusal()), (digest, Some(crate::Limit::Reply)));
    // Entries that are not claimed take no room.
    session.script("XCLAIM t g b 1000 1 2 -> *0\nXCLAIM t g b 0 1 2 JUSTID -> *2|$3|1-0|$3|2-0");
    session.store.set_rules(Rules::at(level::SCRIPTS));
    assert!(session.run_args(Command::XClaim, &claim).starts_with(b"*1\r\n"));
}

#[test]
fn xclaim_measures_its_reply_in_turns() {
    const STEPS: usize = 100;
    let value = vec![b'v'; 1 << 20];
    // The entry 1 is too large to be sent that often, and there is no entry 2.
    for (last, expected, limit) in [("2", "*0", None), ("1", "-ERR the reply", Some(crate::Limit::Reply))] {
        let line = format!("t g c 0 {}{}FORCE", "2 ".repeat(1000), format!("{last} ").repeat(50));
        let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
        let [in_turns, at_once] = [STEPS, usize::MAX].map(|steps| {
            let (mut store, mut out) = (filled(1, &value).store, Vec::new());
            let (ctx, before) = (ApplyContext { log_time_ms: START_MS, seed: 1 }, store.work());
            let reply = &mut ReplyWriter::new(&mut out, Protocol::Resp2);
            let task = store.apply_begin(&ctx, Command::XClaim, &args, steps, reply);
            assert_eq!(task.is_some(), steps == STEPS);
            if let Some(mut task) = task {
                assert!(store.work() - before < args.len() * SEARCH, "the IDs were looked up at once");
                assert!(task.resume(&mut store).is_none() && task.unfinished_work() < 2 * STEPS);
                out = core::iter::repeat_with(|| task.resume(&mut store)).flatten().next().unwrap();
            }
            assert!(out.starts_with(expected.as_bytes()));
            assert_eq!(store.take_refusal(), limit);
            (out, store.work() - before, store.digest())
        });
        assert_eq!(in_turns, at_once);
    }
}

#[test]
fn a_delivery_count_stops_at_the_highest_integer() {
    for (level, expected) in [(level::BOUNDS, i64::MAX), (level::SCRIPTS, i64::MIN)] {
        for line in ["XCLAIM t g c 0 1", "XAUTOCLAIM t g c 0 -", "XREADGROUP GROUP g c STREAMS t 0"] {
            let mut session = filled(1, b"v");
            session.store.set_rules(Rules::at(level));
            session.run(&format!("XCLAIM t g c 0 1 FORCE RETRYCOUNT {}", i64::MAX));
            session.run(line);
            let pending = session.run("XPENDING t g - + 1");
            assert!(pending.ends_with(&format!("|:{expected}")), "{line} at level {level}: {pending}");
        }
    }
}

#[test]
fn a_group_has_read_no_more_entries_than_were_added() {
    for (level, expected) in [(level::BOUNDS, "entries-read|:2|"), (level::SCRIPTS, "entries-read|:9|")] {
        for line in ["XGROUP SETID t g 1 ENTRIESREAD 9", "XGROUP CREATE t h 1 ENTRIESREAD 9"] {
            let mut session = filled(2, b"v");
            session.store.set_rules(Rules::at(level));
            session.run(line);
            assert!(session.run("XINFO GROUPS t").contains(expected), "{line} at level {level}");
        }
    }
}

#[test]
fn a_long_stream_is_freed_in_steps() {
    for line in ["XTRIM t MAXLEN 1", "DEL t"] {
        let mut session = filled(500, &[b'v'; 1500]);
        session.run(line);
        assert!((0..400).all(|_| session.store.garbage.step(1)), "{line}");
    }
}

#[test]
fn restore_takes_consistent_streams_from_their_level_on() {
    let restore = |level, spoil: fn(&mut rdb::Stream)| {
        let group = StreamGroup {
            pending: vec![StreamPending { id: id(1), consumer: 0, delivered_ms: 7, deliveries: 2 }],
            consumers: vec![StreamConsumer { name: b"a".into(), seen_ms: 9, active_ms: Some(8) }],
            ..StreamGroup::default()
        };
        let mut stream =
            rdb::Stream { last_id: id(2), entries_added: 1, groups: vec![group], ..Default::default() };
        stream.entries.push(id(2), ["f", "v"]);
        spoil(&mut stream);
        let (mut session, payload) =
            (Session::of_tag(), rdb::dump(&rdb::Value::Stream(stream.into()), Dialect::Redis));
        session.store.set_rules(Rules::at(level));
        let growth = session.store.growth_max(0, Command::Restore, &[b"t", b"0", &payload]);
        let reply = String::from_utf8(session.run_args(Command::Restore, &[b"t", b"0", &payload])).unwrap();
        assert!(session.store.logical_bytes() <= growth);
        let is_same = session.run_args(Command::Dump, &[b"t"]).ends_with(&[&payload[..], b"\r\n"].concat());
        assert_eq!(is_same, reply == "+OK\r\n");
        reply
    };
    assert_eq!(restore(level::SCRIPTS, |_| {}), "+OK\r\n");
    assert_eq!(restore(level::SCRIPTS - 1, |_| {}), "-ERR Bad data format: Ringfort has no streams yet\r\n");
    let spoils: [fn(&mut rdb::Stream); 6] = [
        |stream| stream.last_id = id(1),
        |stream| stream.max_deleted_id = id(3),
        |stream| stream.entries_added = 0,
        |stream| stream.groups.extend_from_within(..),
        |stream| stream.groups[0].pending.extend_from_within(..),
        |stream| stream.groups[0].consumers.extend_from_within(..),
    ];
    for spoil in spoils {
        assert_eq!(restore(level::SCRIPTS, spoil), "-ERR Bad data format\r\n");
    }
}

#[test]
fn a_damaged_image_is_refused_or_is_that_of_another_stream() {
    let mut session = filled(3, b"77");
    for line in
        ["XADD t * a b c d", "XGROUP CREATE t h $", "XREADGROUP GROUP g a STREAMS t >", "XCLAIM t g b 0 2"]
    {
        session.run(line);
    }
    let (_, image) = through_image(session.store.stream_at("t".into(), 0).unwrap(), 1);
    for bit in 0..8 * image.len() {
        let mut damaged = image.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        if let Some(stream) = read_image(&damaged) {
            stream.check_invariants();
            assert_eq!(through_image(&stream, 50).1, damaged);
        }
    }
}

#[test]
fn entries_in_many_leaves_are_those_of_a_model() {
    let (mut stream, mut model, mut memory) = (Stream::default(), BTreeSet::new(), Vec::new());
    let mut draws = (0_u64..).map(|n| hash_key(&n.to_le_bytes()));
    let mut below = |end: u64| draws.next().unwrap() % end;
    let nth = |n: u64| StreamId { ms: 1 + n / 3, seq: n % 3 * 100 };
    let texts = |id: StreamId| [vec![b'n'; id.ms as usize / 7 % 2], vec![b'v'; id.ms as usize % 5 * 90]];
    for end in (1..16).map(|round| round * 400) {
        let (before, image) = (stream.share(), through_image(&stream, 5000).1);
        for id in (end - 400..end).map(nth) {
            stream.push(&Entry::new(id, texts(id).iter().map(Vec::as_slice), &mut memory).unwrap());
            model.insert(id);
        }
        for id in (0..below(900)).map(|_| nth(end - below(end.min(700)))) {
            assert_eq!(stream.entries.remove_id(id), model.remove(&id));
        }
        let trimmed = 1 + below(stream.len() / 3);
        stream.remove_first(trimmed);
        model = model.into_iter().skip(trimmed as usize).collect();
        stream.check_invariants();
        assert!(through_image(&before, 700).1 == image, "what is shared does not change");
        for Stream { entries, .. } in [&stream, &through_image(&stream, 5000).0] {
            let at = nth(end - below(400));
            assert!(entries.rising(at).map(|entry| entry.id).eq(model.range(at..).copied()));
            assert!(entries.falling(at).map(|entry| entry.id).eq(model.range(..=at).rev().copied()));
            assert_eq!(entries.rank(at), model.range(..at).count() as u64);
            for entry in entries.entries_at(0) {
                let fields = entry.fields().1.flat_map(<[_; 2]>::from).map(crate::commands::list::copy);
                assert!(fields.eq(texts(entry.id)));
            }
        }
    }
}

#[test]
fn a_key_that_is_named_many_times_makes_no_long_step() {
    let mut session = filled(100, b"v");
    let line = |name: &str| format!("GROUP g {name} STREAMS{} >{}", " t".repeat(100), " 0".repeat(99));
    assert!(
        session.run(&format!("XREADGROUP {}", line(&"a".repeat(1 << 20)))).ends_with("read fewer at a time")
    );
    let (line, ctx, mut out) = (line("a"), ApplyContext { log_time_ms: START_MS, seed: 1 }, Vec::new());
    let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
    let reply = &mut ReplyWriter::new(&mut out, Protocol::Resp2);
    assert!(session.store.apply_begin(&ctx, Command::XReadGroup, &args, 1000, reply).is_some());
}

#[test]
fn deleted_entries_of_a_payload_count_as_work() {
    let (mut entries, mut block) = (rdb::StreamEntries::default(), Vec::new());
    entries.push(id(1), ["f", "v".repeat(10_000).as_str()]);
    rdb::write::stream::blocks(&entries, rdb::Backlen::Padded, &mut block);
    // The counts of live and deleted entries precede the field name, and the first entry's flags follow it.
    let name = block.iter().position(|byte| *byte == b'f').unwrap();
    (block[name - 7], block[name - 5], block[name + 4]) = (0, 1, 3);
    // The payload is truncated after its blocks.
    let mut payload = [vec![rdb::write::stream::code(false), 30], block.repeat(30)].concat();
    rdb::write::seal(10, &mut payload);
    let (mut session, args) = (Session::of_tag(), [&b"t"[..], b"0", &payload]);
    assert_ne!(
        session.store.growth_max(0, Command::Restore, &args),
        0,
        "the estimate does not get to the end"
    );
    assert_eq!(session.run_args(Command::Restore, &args), b"-ERR Bad data format\r\n");
    assert!(payload.len() / 10 < session.store.take_spent());
}

#[test]
fn deletions_respect_the_references_of_all_groups() {
    let mut session = filled(6, b"v");
    session.run("XGROUP CREATE t h 0");
    session.run("XREADGROUP GROUP g a STREAMS t >");
    session.run("XREADGROUP GROUP h a COUNT 4 STREAMS t >");
    session.script(
        "XACKDEL t g ACKED IDS 5 2 2 3 4 5 -> *5|:2|:-1|:2|:2|:2
         XACKDEL t h ACKED IDS 1 2 -> *1|:1
         XACK t h 3 4 -> :2
         XTRIM t MINID 4 ACKED -> :1
         XTRIM t MAXLEN ~ 0 ACKED -> :1
         XDELEX t ACKED IDS 3 1 2 5 -> *3|:2|:-1|:2
         XDELEX t IDS 1 6 -> *1|:1
         XTRIM t MAXLEN 1 DELREF -> :1
         XPENDING t h -> *4|:0|$-1|$-1|*-1
         XACK t g 1 6 -> :1",
    );
}

#[test]
fn claim_takes_released_then_idle_then_new_entries() {
    let mut session = filled(6, b"v");
    session.run("XREADGROUP GROUP g a COUNT 5 STREAMS t >");
    session.script("XNACK t g FAIL IDS 2 5 4 -> :2\nXNACK t g SILENT IDS 1 3 -> :1\nXDEL t 5 -> :1");
    let dumped = session.run_args(Command::Dump, &[b"t"]);
    let payload = ringfort_resp::reply::parse(&dumped).unwrap().unwrap().0;
    assert_eq!(
        session.run_args(Command::Restore, &[b"t", b"0", payload.as_bytes().unwrap(), b"REPLACE"]),
        b"+OK\r\n"
    );
    session.run("XCLAIM t g a 0 1");
    session.now_ms += 50;
    let entries = [(4, START_MS + 50, 1), (3, START_MS + 50, 0), (2, 50, 1), (1, 50, 2), (6, 0, 0)]
        .map(|(ms, idle_ms, deliveries)| format!("|*4|$3|{ms}-0|*2|$1|f|$1|v|:{idle_ms}|:{deliveries}"));
    assert_eq!(
        session.run("XREADGROUP GROUP g b CLAIM 50 STREAMS t >"),
        format!("*1|*2|$1|t|*5{}", entries.concat())
    );

    // The deleted entry stays pending, but wakes no blocked consumer.
    let claimable = |ms| crate::claimable_len(&session.store, "t".into(), b"g", 50, START_MS + ms);
    assert_eq!([99, 100].map(claimable), [0, 5]);
    assert!(session.run("XPENDING t g").starts_with("*4|:6|"));
}

#[test]
fn the_level_before_knows_no_option_of_redis_8() {
    let mut session = filled(1, b"v");
    session.store.set_rules(Rules::at(7));
    session.script(
        "XTRIM t MAXLEN 0 ACKED -> -ERR syntax error
         XADD t KEEPREF * f v -> -ERR Invalid stream ID specified as stream command argument
         XREADGROUP GROUP g a CLAIM 0 STREAMS t > -> -ERR syntax error
         XREAD CLAIM 0 STREAMS t 0 -> -ERR syntax error
         BITOP ONE {t}a {t}b -> -ERR syntax error
         ZUNION 1 {t}a AGGREGATE COUNT -> -ERR syntax error
         ZINTERSTORE {t}a 1 {t}a AGGREGATE COUNT -> -ERR syntax error",
    );
    session.run("XREADGROUP GROUP g a STREAMS t >");
    let groups = &session.store.stream_at("t".into(), 0).unwrap().groups;
    assert_eq!(groups.pending(&groups.group(b"g").unwrap(), id(1)).unwrap().serial, 0);
}
