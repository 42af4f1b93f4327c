use ringfort_resp::{Command, Protocol, ReplyWriter, commands, reply};

use crate::commands::testing::{CONTEXT, START_MS, Session};
use crate::{Evictor, LockTokens, MemoryLimit, Name, Policy, Store};

/// The first token of a session.
const T: u64 = START_MS * 1000;
const FENCED: &str = "-FENCED The token does not hold the lock";
const WRONGTYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";

/// A session in which `ann` holds the lock `{t}l` for 5 s, with the token [`T`].
fn held() -> Session {
    let mut session = Session::of_tag();
    assert_eq!(session.run("LOCK.ACQUIRE {t}l ann 5000"), format!(":{T}"));
    session
}

fn acquire(session: &mut Session, owner: &str) -> u64 {
    session.run(&format!("LOCK.ACQUIRE {{t}}l {owner} 5000"))[1..].parse().unwrap()
}

fn holds(session: &mut Session, token: u64) -> bool {
    let reply = session.run(&format!("LOCK.FENCE {{t}}l {token}"));
    assert!(reply == "+OK" || reply == FENCED, "{reply}");
    reply == "+OK"
}

#[test]
fn only_the_token_renews_and_releases() {
    let next = T + 1;
    held().script(&format!(
        "LOCK.ACQUIRE {{t}}l bob 5000 -> $-1
         LOCK.ACQUIRE {{t}}l bob 5000 WAIT 10 -> $-1
         LOCK.INFO {{t}}l -> *6|$5|owner|$3|ann|$5|token|:{T}|$4|pttl|:5000
         LOCK.ACQUIRE {{t}}l ann 6000 -> :{T}
         LOCK.RENEW {{t}}l {next} 9000 -> :0
         PTTL {{t}}l -> :6000
         LOCK.RENEW {{t}}l {T} 9000 -> :1
         PTTL {{t}}l -> :9000
         LOCK.FENCE {{t}}l {T} -> +OK
         LOCK.FENCE {{t}}l {next} -> {FENCED}
         LOCK.RELEASE {{t}}l {next} -> :0
         LOCK.RELEASE {{t}}l {T} -> :1
         LOCK.RELEASE {{t}}l {T} -> :0
         LOCK.RENEW {{t}}l {T} 9000 -> :0
         LOCK.FENCE {{t}}l {T} -> {FENCED}
         LOCK.INFO {{t}}l -> $-1
         LOCK.ACQUIRE {{t}}l ann 5000 -> :{next}"
    ));
}

#[test]
fn wrong_arguments_and_types_change_nothing() {
    let (mut session, long) = (held(), "x".repeat(1025));
    session.run("SET {t}s v");
    let before = (session.store.digest(), *session.store.lock_tokens());
    session.script(&format!(
        "LOCK.ACQUIRE {{t}}k ann 0 -> -ERR invalid expire time for a lock
         LOCK.ACQUIRE {{t}}k ann 9223372036854775807 -> -ERR invalid expire time for a lock
         LOCK.ACQUIRE {{t}}k ann 1.5 -> -ERR value is not an integer or out of range
         LOCK.ACQUIRE {{t}}k ann 5 WAIT -> -ERR syntax error
         LOCK.ACQUIRE {{t}}k ann 5 WAIT -1 -> -ERR timeout is negative
         LOCK.ACQUIRE {{t}}k  5 -> -ERR the owner of a lock must have 1 to 1024 bytes
         LOCK.ACQUIRE {{t}}k {long} 5 -> -ERR the owner of a lock must have 1 to 1024 bytes
         LOCK.RENEW {{t}}l {T} -1 -> -ERR invalid expire time for a lock
         LOCK.FENCE {{t}}l None -> -ERR value is not an integer or out of range
         LOCK.ACQUIRE {{t}}s ann 5 -> {WRONGTYPE}
         LOCK.RENEW {{t}}s 1 5 -> {WRONGTYPE}
         LOCK.RELEASE {{t}}s 1 -> {WRONGTYPE}
         LOCK.INFO {{t}}s -> {WRONGTYPE}
         LOCK.FENCE {{t}}s 1 -> {FENCED}"
    ));
    assert_eq!((session.store.digest(), *session.store.lock_tokens()), before);
}

#[test]
fn a_lease_ends_and_its_lock_is_deleted_before_a_read_says_so() {
    let mut session = held();
    session.now_ms += 4999;
    assert!(holds(&mut session, T));
    session.now_ms += 1;
    for line in [format!("LOCK.FENCE {{t}}l {T}"), "LOCK.INFO {t}l".to_owned()] {
        let (reply, expired) = session.read(&line);
        assert_eq!((reply.as_str(), expired.len()), ("", 1), "{line}");
    }
    assert_eq!(session.run(&format!("LOCK.RENEW {{t}}l {T} 5000")), ":0");
    assert_eq!(acquire(&mut session, "ann"), T + 5_000_000);
    assert!(!holds(&mut session, T));
}

#[test]
fn tokens_grow_whatever_ends_a_lock_and_whatever_the_clock_does() {
    let (mut session, mut last) = (held(), T);
    for now_ms in [START_MS, 0, 1 << 60, START_MS] {
        for end in ["DEL {t}l", "FLUSHALL", "FLUSHDB", "SWAPDB 0 1"] {
            session.run(end);
            session.now_ms = now_ms;
            let token = acquire(&mut session, "ann");
            assert!(token > last && token < 1 << 53, "{token} after {last} and {end}");
            assert!(!holds(&mut session, last), "{end}");
            last = token;
        }
    }
}

#[test]
fn a_swap_ends_the_locks_of_both_databases_for_good() {
    let mut session = held();
    session.run("SWAPDB 0 0");
    session.run("SWAPDB 1 2");
    assert!(holds(&mut session, T));
    session.run("SWAPDB 0 1");
    let second = acquire(&mut session, "bob");
    session.run("SWAPDB 1 0");
    for database in [1, 0] {
        session.store.select(database);
        assert!(!holds(&mut session, T) && !holds(&mut session, second));
        assert_eq!(session.run("LOCK.INFO {t}l"), "$-1");
    }
    assert_eq!(acquire(&mut session, "ann"), second + 1);
}

#[test]
fn a_rollback_brings_back_what_a_release_or_a_swap_has_ended() {
    let mut session = held();
    for line in [format!("LOCK.RELEASE {{t}}l {T}"), "SWAPDB 0 1".to_owned()] {
        session.store.undo_begin();
        session.run(&line);
        assert!(!holds(&mut session, T));
        assert!(session.store.undo_roll_back(usize::MAX));
        assert!(holds(&mut session, T), "{line}");
    }
}

#[test]
fn an_undelivered_token_frees_the_lock_only_if_nobody_else_has_got_it() {
    let mut session = held();
    assert_eq!(acquire(&mut session, "ann"), T);
    let take_back = format!("LOCK.RELEASE {{t}}l {T} undelivered");
    session.script(&format!("{take_back} -> :1\nPTTL {{t}}l -> :5000"));
    assert!(holds(&mut session, T));
    session.script(&format!("{take_back} -> :1\nEXISTS {{t}}l -> :0"));
}

#[test]
fn generic_commands_show_a_lock_and_neither_copy_nor_prolong_it() {
    let mut unsharded = Session { store: Store::new(0, 255), ..Session::new() };
    unsharded.store.select(16);
    acquire(&mut unsharded, "ann");
    unsharded.script("SCAN 0 TYPE lock -> *2|$1|0|*1|$4|{t}l\nSCAN 0 TYPE string -> *2|$1|0|*0");

    let mut session = held();
    session.script(
        "TYPE {t}l -> +lock
         OBJECT ENCODING {t}l -> $4|lock
         DUMP {t}l -> $-1
         MGET {t}l -> *1|$-1
         SET {t}l v NX -> $-1",
    );
    let copies =
        ["RENAME {t}l {t}m", "RENAMENX {t}l {t}m", "COPY {t}l {t}m", "COPY {t}l {t}l DB 1", "MOVE {t}l 1"];
    for line in copies.into_iter().chain(["EXPIRE {t}l 9", "PEXPIREAT {t}l 1", "PERSIST {t}l"]) {
        assert!(session.run(line).starts_with("-WRONGTYPE A lock"), "{line}");
    }
    assert!(holds(&mut session, T));
    assert_eq!(session.run("SET {t}l v"), "+OK");
    assert!(!holds(&mut session, T));
}

#[test]
fn no_other_command_does_more_to_a_lock_than_remove_it() {
    let lines = [
        "L", "L 1", "L 1 1", "L 1 1 1", "L K", "K L", "L K 1", "L 1 K", "K 1 L", "1 L", "1 L LEFT", "OR K L",
    ];
    for spec in commands::rows().filter(|spec| spec.has_keys() && !spec.name.starts_with("lock.")) {
        for line in lines {
            let mut session = held();
            let digest = session.store.digest();
            let words = spec.name.split('|').skip(1).chain(line.split(' '));
            let key = |word| match word {
                "L" => "{t}l",
                "K" => "{t}k",
                word => word,
            };
            let args: Vec<_> = words.map(key).map(str::as_bytes).collect();
            session.store.growth_max(0, spec.command, &args);
            session.run_args(spec.command, &args);
            let is_lock = |name| session.store.record_of(name).is_some_and(|record| record.is_lock());
            let copies = [Name::from("{t}k"), Name { key: b"{t}l", database: 1 }];
            assert!(!copies.into_iter().any(is_lock), "{} {line}", spec.name);
            if is_lock(Name::from("{t}l")) {
                session.run("DEL {t}k");
                assert_eq!(session.store.digest(), digest, "{} {line}", spec.name);
            }
        }
    }
}

#[test]
fn a_lock_that_was_exported_cannot_be_put_anywhere() {
    let mut session = held();
    let exported = session.run_args(Command::Export, &[b"{t}l"]);
    let record = reply::parse(&exported).unwrap().unwrap().0.as_bytes().unwrap().to_vec();
    let change = [&[0; 8], &record[..]].concat();
    assert!(session.run_args(Command::Put, &[b"{t}k", &change]).starts_with(b"-ERR malformed record"));
    assert_eq!(session.store.len(), 1);

    let mut out = Vec::new();
    let reply = &mut ReplyWriter::new(&mut out, Protocol::Resp2);
    let (args, copied_key): ([&[u8]; 2], [&[u8]; 3]) =
        ([b"copied key", b"{t}k"], [&[0], b"copied key", &record]);
    let task = session.store.apply_with_copied_keys(
        &CONTEXT,
        Command::Rename,
        &args,
        &copied_key,
        usize::MAX,
        reply,
    );
    let text = String::from_utf8(out).unwrap();
    assert!(task.is_none() && text.starts_with("*1\r\n") && text.contains("-WRONGTYPE A lock"), "{text}");
}

#[test]
fn only_its_own_entry_point_grants_a_lock() {
    let (mut store, mut out) = (Store::new(0, 16383), Vec::new());
    let reply = &mut ReplyWriter::new(&mut out, Protocol::Resp2);
    store.apply(&CONTEXT, Command::LockAcquire, &[b"l", b"ann", b"5"], reply);
    assert!(out.starts_with(b"-ERR LOCK.ACQUIRE is not allowed") && store.is_empty());
}

#[test]
fn no_policy_evicts_a_lock_or_is_stopped_by_locks() {
    for (_, policy) in Policy::ALL.into_iter().filter(|(_, policy)| policy.evicts()) {
        let mut session = held();
        session.store.set_limit(MemoryLimit { quota_bytes: 1, policy, ..MemoryLimit::default() });
        (0..20).for_each(|n| drop(session.run(&format!("LOCK.ACQUIRE {{t}}{n} ann 5000"))));
        session.run("SET {t}free v EX 100");
        let mut evictor = Evictor::new(1);
        let victims = (0..20).flat_map(|_| session.store.victims(&mut evictor, u64::MAX, 2));
        assert_eq!(victims.map(|victim| victim.key).collect::<Vec<_>>(), [b"{t}free"], "{policy:?}");
        let version = session.store.record_of(Name::from("{t}l")).unwrap().version(0);
        assert!(!session.store.evict("{t}l", version));
    }
}

#[test]
fn locks_do_not_change_which_key_expires_soonest() {
    let mut session = held();
    session.store.set_limit(MemoryLimit {
        quota_bytes: 1,
        policy: Policy::VolatileTtl,
        ..MemoryLimit::default()
    });
    for n in 0..20 {
        session.run(&format!("LOCK.ACQUIRE {{t}}lock{n} ann 5000"));
        session.run(&format!("SET {{t}}{n} v EX {}", 1000 + n));
    }
    let mut evictor = Evictor::new(1);
    for n in 0..5 {
        assert_eq!(session.store.victims(&mut evictor, u64::MAX, 1)[0].key, format!("{{t}}{n}").as_bytes());
    }
}

#[test]
fn tokens_are_decoded_as_they_were_encoded() {
    let (mut session, mut bytes) = (held(), Vec::new());
    session.run("SWAPDB 0 15");
    session.store.lock_tokens().encode(&mut bytes);
    assert_eq!(bytes.len(), LockTokens::BYTES);
    assert_eq!(LockTokens::decode(&bytes).as_ref(), Some(session.store.lock_tokens()));
    assert_eq!(LockTokens::decode(&bytes[8..]), None);
    bytes[..8].fill(0);
    assert_eq!(LockTokens::decode(&bytes), None, "a token was revoked before it was issued");
}

#[test]
fn skipped_tokens_are_neither_issued_nor_taken_for_locks() {
    let mut tokens = LockTokens::default();
    tokens.skip_to(9);
    assert!(!tokens.is_in_use());
    assert_eq!(tokens.issue(1), 9001);
    tokens.skip_to(20);
    assert!(tokens.is_in_use() && !tokens.is_revoked(0, 9001));
}
