use proptest::prelude::*;
use ringfort_resp::{Command, Protocol, ReplyWriter, commands::lookup, reply};

use super::{Pace, Task, at_once};
use crate::{
    ReadContext, Store,
    commands::testing::{CONTEXT, START_MS, Session, apply},
};

/// Number of elements in each collection.
const LEN: usize = 2000;
/// Work budget per turn.
const STEPS: usize = 20;

/// Long reads that need only the values of their own keys.
const READS: &str = "SMEMBERS s; SRANDMEMBER s 1500; SRANDMEMBER s -3000; SINTER s t; SUNION s t; SDIFF s t; SINTERCARD 2 s t; \
    HGETALL h; HKEYS h; HVALS h; HRANDFIELD h 900 WITHVALUES; LRANGE l 0 -1; LPOS l none; LPOS l 3 COUNT 0 RANK -1; \
    ZRANGE z 0 -1 REV WITHSCORES; ZRANDMEMBER z -900; ZUNION 2 z s; ZINTER 2 z y WITHSCORES; ZDIFF 2 z y; ZINTERCARD 2 z s; \
    SORT_RO l; SORT_RO s ALPHA LIMIT 0 1; SORT_RO z BY nosort; DUMP l; DUMP s; DUMP h; DUMP z; \
    XRANGE x - +; XREVRANGE x + -; XREAD STREAMS x x 0 9; XPENDING x g - + 900; XINFO STREAM x FULL COUNT 0; DUMP x; \
    GEOSEARCH z FROMMEMBER 1 BYRADIUS 1 km DESC WITHDIST";
/// Long reads that look up keys as they run.
const KEYSPACE_READS: &str = "KEYS *7*; SORT_RO s BY {s}*; SORT_RO s BY {s}* ALPHA; SORT_RO s BY nosort GET {s}*; \
    BITCOUNT bits; BITPOS bits 1; PFCOUNT a b c d e f g a b c d e f g a b";
/// Long writes; `...` stands for many numbers.
const WRITES: &str = "SADD s ...; SADD new ...; SREM s ...; SPOP s 900; SPOP s 9000; SINTERSTORE s s t; SUNIONSTORE to s t; \
    SDIFFSTORE l s t; HSET h ...; HDEL h ...; LPUSH l ...; RPOP l 1990; LMPOP 2 none l LEFT COUNT 9000; LREM l 0 3; LREM l -1 none; \
    LINSERT l AFTER none x; ZADD z CH ...; ZREM z ...; ZPOPMAX z 900; ZMPOP 1 z MIN COUNT 9000; ZREMRANGEBYRANK z 5 -5; \
    ZRANGESTORE to z 1 -1; ZUNIONSTORE z 4 z y s z WEIGHTS 1 0.1 -3 2; ZINTERSTORE to 2 z y; ZDIFFSTORE to 2 z y; \
    SORT l DESC STORE l; SORT s BY {s}* GET # GET {s}* STORE to; SORT z; BITOP XOR s bits {s}1; PFADD a ...; PFMERGE ...; \
    GEOSEARCHSTORE s z FROMMEMBER 1 BYBOX 1 1 km STOREDIST; XDEL x ...; XACK x g ...; \
    XREADGROUP GROUP g b STREAMS x x > 0; XCLAIM x g b 0 ... FORCE; XAUTOCLAIM x g b 0 -; XGROUP DESTROY x g; \
    XREADGROUP GROUP g b CLAIM 0 STREAMS x x > >; XTRIM x MAXLEN 5 DELREF; XTRIM x MINID 9000 ACKED; \
    XADD x DELREF MAXLEN 5 * f v; XDELEX x DELREF IDS 2000 ...; XACKDEL x g ACKED IDS 2000 ...; \
    XNACK x g FAIL IDS 2000 ... FORCE; BITOP ONE s bits {s}1 bits; \
    XGROUP DELCONSUMER x g a";

fn numbers(each: impl Fn(usize) -> String) -> String {
    (0..LEN).map(each).collect::<Vec<_>>().join(" ")
}

fn split(line: &str) -> (Command, Vec<&[u8]>) {
    let mut words = line.split(' ').map(str::as_bytes);
    (lookup(words.next().unwrap()).unwrap().command, words.collect())
}

/// Returns a store with large keys of every type. A short run builds only those that `args` name.
fn filled(args: &[&[u8]]) -> Store {
    let mut store = Session::new().store;
    let has_pattern = args.iter().any(|arg| arg.starts_with(b"{s}") || arg.starts_with(b"*"));
    let is_named = |key: &str| args.contains(&key.as_bytes()) || (key == "{s}*" && has_pattern);
    let stream = || {
        let entries: String =
            (0..LEN / 10).map(|n| format!("XADD x {} field value; ", LEN / 2 - 20 + n)).collect();
        entries + "XGROUP CREATE x g 0; XREADGROUP GROUP g a COUNT 60 STREAMS x >"
    };
    let keys: [(&str, &dyn Fn() -> String); 9] = [
        ("s", &|| format!("SADD s {}; EXPIRE s 100", numbers(|n| n.to_string()))),
        ("t", &|| format!("SADD t {}", numbers(|n| (2 * n).to_string()))),
        ("h", &|| format!("HSET h {}", numbers(|n| format!("{n} value")))),
        ("l", &|| format!("RPUSH l {} {0}", numbers(|n| (n * 7 % 10).to_string()))),
        ("z", &|| format!("ZADD z {}", numbers(|n| format!("{} {n}", n % 17)))),
        ("y", &|| format!("ZADD y {}", numbers(|n| format!("{n}.5 {}", 3 * n)))),
        ("{s}*", &|| format!("MSET {}", numbers(|n| format!("{{s}}{n} {}", n * 31 % 100)))),
        ("bits", &|| "SETBIT bits 2000000 1".to_owned()),
        ("x", &stream),
    ];
    for (_, lines) in keys.iter().filter(|(key, _)| ringfort_testing::is_long_run() || is_named(key)) {
        for line in lines().split("; ") {
            let (command, args) = split(line);
            apply(&mut store, command, &args);
        }
    }
    store
}

/// Runs a task to its end and returns its reply, checking that it takes several turns and leaves no partial result.
#[track_caller]
fn finish(task: Option<Task>, store: &mut Store) -> Vec<u8> {
    let (mut task, digest) = (task.expect("it is long"), store.digest());
    for _ in 0..5 {
        assert_eq!(task.resume(store), None, "it takes its turns");
    }
    assert_eq!(store.digest(), digest, "nothing is half done");
    core::iter::repeat_with(|| task.resume(store)).find_map(|reply| reply).unwrap()
}

/// Applies a command to one store at once and to another in turns, and checks that the results are equal.
fn compare(command: Command, args: &[&[u8]]) -> Store {
    let (mut whole, mut sliced, mut expected, mut early) =
        (filled(args), filled(args), Vec::new(), Vec::new());
    whole.record_changes(u16::MAX);
    sliced.record_changes(u16::MAX);
    whole.apply(&CONTEXT, command, args, &mut ReplyWriter::new(&mut expected, Protocol::Resp3));
    let task = sliced.apply_begin(
        &CONTEXT,
        command,
        args,
        STEPS,
        &mut ReplyWriter::new(&mut early, Protocol::Resp3),
    );
    assert!(early.is_empty() && expected[0] != b'-');
    assert!(finish(task, &mut sliced) == expected, "the replies are equal");
    assert_eq!((sliced.digest(), sliced.take_changes()), (whole.digest(), whole.take_changes()));
    sliced.check_invariants();
    sliced
}

#[test]
fn every_long_command_does_in_turns_what_it_does_at_once() {
    for line in [READS, KEYSPACE_READS, WRITES].into_iter().flat_map(|lines| lines.split("; ")) {
        println!("{line}");
        let line = line.replace("...", &numbers(|n| (n + LEN / 2).to_string()));
        let (command, args) = split(&line);
        compare(command, &args);
    }
}

fn read(store: &Store, line: &str, steps: usize) -> (Vec<u8>, Option<Task>) {
    let ((command, args), mut out) = (split(line), Vec::new());
    let context = ReadContext { now_ms: START_MS, is_use: true, is_replica: false, steps };
    let (_, task) = store.read_begin(
        0,
        &context,
        command,
        &args,
        &mut ReplyWriter::new(&mut out, Protocol::Resp2),
        &mut Vec::new(),
    );
    (out, task)
}

#[test]
fn dumped_values_are_restored_in_turns() {
    for key in ["l", "s", "h", "z", "x"] {
        let (dumped, _) = read(&filled(&[key.as_bytes()]), &format!("DUMP {key}"), usize::MAX);
        let (payload, _) = reply::parse(&dumped).unwrap().unwrap();
        let store = compare(Command::Restore, &[b"to", b"0", payload.as_bytes().unwrap()]);
        assert!(read(&store, "DUMP to", usize::MAX).0 == dumped, "{key}");
    }
}

#[test]
fn a_long_read_sees_the_moment_at_which_it_began() {
    for line in READS.split("; ") {
        let (_, args) = split(line);
        let (mut store, (expected, _)) = (filled(&args), read(&filled(&args), line, usize::MAX));
        let (_, task) = read(&store, line, STEPS);
        assert!(task.as_ref().is_some_and(|task| !task.needs_keyspace()), "{line}");
        for write in ["SPOP s 900", "LSET l 5 x", "ZADD z -1 7", "HDEL h 1", "XDEL x 1100", "FLUSHALL"] {
            let (command, args) = split(write);
            apply(&mut store, command, &args);
        }
        assert!(finish(task, &mut store) == expected, "{line}");
    }
    for line in KEYSPACE_READS.split("; ") {
        assert!(
            read(&filled(&split(line).1), line, STEPS).1.is_some_and(|task| task.needs_keyspace()),
            "{line}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ringfort_testing::repetitions(40) as u32))]

    #[test]
    fn sorting_in_turns_is_stable(keys in prop::collection::vec(0..50_u8, 0..3000), bytes in 0..100_000_000_usize) {
        let mut items: Vec<_> = keys.into_iter().zip(0..).collect();
        let mut expected = items.clone();
        expected.sort_unstable();
        at_once(Pace::of_turns(STEPS).sort(&mut items, bytes, |a, b| a.0.cmp(&b.0)));
        prop_assert_eq!(items, expected);
    }
}
