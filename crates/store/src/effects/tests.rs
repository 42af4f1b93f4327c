//! Applies the effects of random commands to a second store at the time 0, which must then have the same keys.

use std::collections::{BTreeMap, BTreeSet};

use ringfort_rdb::payload::restore_extended;
use ringfort_rdb::{ModuleType, Value};
use ringfort_resp::{Command, EffectRule, Effects, Protocol, ReplyWriter, commands};
use ringfort_testing::Rng;

use super::EffectLog;
use crate::commands::testing::{START_MS, Session};
use crate::commands::{Encoding, payload_of};
use crate::task::{Pace, at_once};
use crate::{ApplyContext, Name, Store, Thresholds};

const DATABASES: u8 = 2;
const KEYS_PER_TYPE: u64 = 2;

/// `S`, `P`, `H`, `E`, `L`, `Z`, `G` and `X` are the keys of a string, a HyperLogLog, a hash, a set, a list, a sorted set,
/// a geo set and a stream, and `K` is any of them. `N` is a small number, `T` a time to live, `A` a time in ms, `B` one in
/// seconds, `D` a database, and `M` 140 numbers.
const STRINGS: &str = "SET S N; SET S N PX T; SET K N KEEPTTL GET; SET S N NX; SET S N IFNE N PXAT A; SETNX S N; \
    SETEX S 1 N; PSETEX S T N; GETSET S N; GETDEL S; GETEX S PX T; GETEX S PERSIST; DELIFEQ S 1; SET S 1; DELEX K; INCR S; \
    INCRBY S N; DECR S; DECRBY S N; INCRBYFLOAT S 0.1; INCREX S UBOUND N PXAT A; APPEND S N; SETRANGE S 1 N; MSET S N K N; \
    MSETNX S N S N; MSETEX 2 S N S N PXAT A; SETBIT S N 1; BITFIELD S INCRBY u4 N N; BITOP XOR K S S; PFADD P N; \
    PFADD P M; PFMERGE P P; GET S; LOCK.ACQUIRE S me T";
const HASHES: &str = "HSET H N N N N; HMSET H M; HSETNX H N N; HDEL H N N; HINCRBY H N N; HINCRBYFLOAT H N 0.1; \
    HEXPIRE H 1 FIELDS 2 N N; HPEXPIRE H T NX FIELDS 2 N N; HEXPIREAT H B FIELDS 2 N N; HPEXPIREAT H A FIELDS 140 M; \
    HPERSIST H FIELDS 3 N N N; HGETEX H PXAT A FIELDS 2 N N; HGETEX H PERSIST FIELDS 1 N; HGETDEL H FIELDS 2 N N; \
    HSETEX H PXAT A FIELDS 2 N N N N; HSETEX H PX T FIELDS 70 M; HSETEX H FXX KEEPTTL FIELDS 1 N N; HLEN H";
const COLLECTIONS: &str = "SADD E N N N N; SADD E N N N N; SREM E N N; SPOP E; SPOP E N; SMOVE E E N; SUNIONSTORE K E E; \
    SINTERSTORE E E E; SDIFFSTORE E E E; SORT E STORE L; LPUSH L N N N N N; RPUSH L N N N N N; LPUSHX L N; RPUSHX L N; \
    LPOP L; RPOP L N; LSET L 0 N; LINSERT L BEFORE N N; LREM L 0 N; LTRIM L 1 N; LMOVE L L LEFT RIGHT; RPOPLPUSH L L; \
    BLMOVE L L LEFT LEFT 0; BRPOPLPUSH L L 0; BLPOP L L 0; BRPOP L L 0; LMPOP 2 L L RIGHT COUNT N; BLMPOP 0 1 L LEFT";
const SORTED_SETS: &str = "ZADD Z N N N N N N N N; ZADD Z GT CH N N N N N N; ZADD Z 1e-7 N inf N 0x1 N; ZINCRBY Z 0.1 N; \
    ZREM Z N N; ZPOPMIN Z; ZPOPMAX Z 2; BZPOPMIN Z Z 0; BZPOPMAX Z Z 0; ZMPOP 1 Z MAX; BZMPOP 0 2 Z Z MIN COUNT 2; \
    ZREMRANGEBYRANK Z 1 -2; ZREMRANGEBYSCORE Z N 5; ZREMRANGEBYLEX Z [2 (5; ZRANGESTORE K Z 0 N; ZUNIONSTORE Z 2 Z Z; \
    ZINTERSTORE Z 2 Z Z; ZDIFFSTORE Z 2 Z G; GEOADD G CH N N N N N N; GEOADD G 1 1 1; GEORADIUS G N N 500 km STOREDIST Z; \
    GEORADIUSBYMEMBER G 1 500 km STORE G; GEOSEARCHSTORE Z G FROMLONLAT N N BYRADIUS 500 km";
/// `I` is the ID of a recent entry, and `J` a new one.
const STREAMS: &str = "XADD X J f N; XADD X J f N; XADD X J f N; XADD X J f N; XADD X MAXLEN ~ N 1-* f N; \
    XADD X DELREF MAXLEN N J f N; XADD X ACKED MAXLEN N J f N; XTRIM X MINID I; XTRIM X MAXLEN 0 ACKED; XDEL X I I; \
    XSETID X J; XGROUP CREATE X g 0 MKSTREAM; XGROUP CREATE X g 0; XGROUP CREATE X h $; XGROUP DESTROY X h; \
    XGROUP SETID X g I ENTRIESREAD T; XGROUP CREATECONSUMER X g N; XGROUP DELCONSUMER X g N; \
    XREADGROUP GROUP g N COUNT N STREAMS X >; XREADGROUP GROUP g N STREAMS X X > 0; XREADGROUP GROUP h N STREAMS X >; \
    XREADGROUP GROUP g N NOACK COUNT 1 STREAMS X >; XREADGROUP GROUP g N CLAIM N STREAMS X >; XACK X g I I I; \
    XCLAIM X g N N I I IDLE N FORCE LASTID I; XAUTOCLAIM X g N N -; XNACK X g SILENT IDS 2 I I FORCE; \
    XACKDEL X g ACKED IDS 3 I I I; XDELEX X DELREF IDS 2 I I";
/// `O` and `F` are the keys of a document and a filter, and `W` is a document of over 4 KiB.
const DOCUMENTS: &str = "JSON.SET O $ W; JSON.SET O $ W; JSON.SET O $ W NX; JSON.SET O $ [[1]]; JSON.SET O $.*.new N; \
    JSON.MSET O $.a.n N O $.a.m N; JSON.MERGE O $.a {\"n\":null,\"m\":1.5}; JSON.DEL O $..[0]; JSON.FORGET O $.*.n; \
    JSON.CLEAR O $..l; JSON.NUMINCRBY O $..n N; JSON.NUMMULTBY O $..l[-1] 0.1; JSON.NUMPOWBY O $..l[*] 2; \
    JSON.TOGGLE O $..t; JSON.STRAPPEND O $..s \"x\"; JSON.ARRAPPEND O $..l N; JSON.ARRINSERT O $..l 0 N; \
    JSON.ARRPOP O $..l; JSON.ARRTRIM O $..l 1 N";
const FILTERS: &str = "BF.RESERVE F 0.1 2; BF.RESERVE F 0.1 3 NONSCALING; BF.ADD F T; BF.MADD F T T T; DEL F; PEXPIRE F N; \
    BF.INSERT F CAPACITY 2 EXPANSION N ITEMS T T; BF.LOADCHUNK F 9 12345678";
const KEYS: &str = "DEL K K; UNLINK K; RENAME K K; RENAMENX K K; COPY K K DB D REPLACE; MOVE K D; EXPIRE K 1; PEXPIRE K T; \
    PEXPIRE K T; EXPIREAT K B; PEXPIREAT K A LT; PERSIST K; PERSIST K; EXISTS K K; RESTORE K T payload REPLACE";
const WHOLE_DATABASES: &str = "FLUSHDB ASYNC; FLUSHALL; SWAPDB D D";

struct History {
    rng: Rng,
    /// The types of the keys in use.
    types: Vec<char>,
    now_ms: u64,
    last_id: u64,
    /// The first records nothing, the second runs at once, and the third in the smallest slices.
    stores: [Store; 3],
    replica: Store,
    /// The commands that have had an effect.
    effective: BTreeSet<Command>,
}

impl History {
    fn new(seed: u64, types: &str) -> Self {
        let [mut replica, stores @ ..] = [(); 4].map(|()| {
            let mut store = Session::of_tag().store;
            store.set_thresholds(Thresholds {
                set_integers: 3,
                set_entries: 3,
                sorted_set_entries: 3,
                ..Thresholds::default()
            });
            store
        });
        replica.set_following(u32::MAX);
        replica.set_importing(true);
        let (rng, types) = (Rng::new(seed), types.chars().collect());
        Self { rng, types, now_ms: START_MS, last_id: 9, stores, replica, effective: BTreeSet::new() }
    }

    fn line(&mut self, templates: &str) -> String {
        let templates: Vec<_> = match self.rng.below(100) {
            0 => WHOLE_DATABASES,
            1..12 => KEYS,
            _ => templates,
        }
        .split("; ")
        .collect();
        let rng = &mut self.rng;
        let words = templates[rng.index(templates.len())].split(' ').map(|word| match word {
            "S" | "P" | "H" | "E" | "L" | "Z" | "G" | "X" | "O" | "F" => {
                format!("{{t}}{word}{}", rng.below(KEYS_PER_TYPE))
            }
            "K" => format!("{{t}}{}{}", self.types[rng.index(self.types.len())], rng.below(KEYS_PER_TYPE)),
            "W" => large_document(),
            "N" => rng.below(8).to_string(),
            "T" => rng.range(1, 30).to_string(),
            "A" => (self.now_ms - 5 + rng.below(30)).to_string(),
            "B" => (self.now_ms / 1000 + rng.below(2)).to_string(),
            "D" => rng.below(DATABASES.into()).to_string(),
            "M" => (0..140).map(|n| n.to_string()).collect::<Vec<_>>().join(" "),
            "I" => format!("1-{}", self.last_id - rng.below(8)),
            "J" => {
                self.last_id += 1;
                format!("1-{}", self.last_id)
            }
            _ => word.to_owned(),
        });
        words.collect::<Vec<_>>().join(" ")
    }

    /// Runs one operation of a few commands, which may be undone, and compares all stores.
    fn step(&mut self, templates: &str) {
        self.now_ms += self.rng.below(4);
        self.stores[1..].iter_mut().for_each(|store| begin(store, usize::MAX));
        if self.rng.one_in(8) {
            for due in self.stores[0].due(self.now_ms, 2) {
                self.stores.iter_mut().for_each(|store| _ = store.expire(due.name(), due.expires_at_ms));
            }
        }
        let victim = format!("{{t}}{}0", self.types[0]);
        let victim = Name { key: victim.as_bytes(), database: 0 };
        if self.rng.one_in(50)
            && let Some(version) = self.stores[0].record_of(victim).map(|record| record.version(0))
        {
            self.stores.iter_mut().for_each(|store| _ = store.evict(victim, version));
        }
        let lines: Vec<_> = (0..self.rng.range(1, 5)).map(|_| self.line(templates)).collect();
        let is_undone = self.rng.one_in(8) && !lines.iter().any(|line| line.starts_with("LOCK"));
        self.stores.iter_mut().filter(|_| is_undone).for_each(Store::undo_begin);
        lines.iter().for_each(|line| self.execute(line));
        assert!(self.stores.iter_mut().all(|store| !is_undone || store.undo_roll_back(usize::MAX)));
        let [at_once, sliced] = [1, 2].map(|n| finish(&mut self.stores[n]));
        assert_eq!(shown(&at_once), shown(&sliced), "{lines:?}");
        for effect in Effects::decode(&at_once).unwrap() {
            let (args, mut reply): (Vec<_>, _) = (effect.args().collect(), Vec::new());
            let context = ApplyContext { log_time_ms: self.now_ms + 1000, seed: self.rng.next_u64() };
            self.replica.select(effect.database);
            self.replica.apply(
                &context,
                effect.command,
                &args,
                &mut ReplyWriter::new(&mut reply, Protocol::Resp2),
            );
            assert!(reply[0] != b'-', "{lines:?}: {}: {}", shown(&at_once), reply.escape_ascii());
        }
        assert_eq!(self.stores[0].digest(), self.stores[2].digest(), "{lines:?}");
        assert_eq!(self.keys(&self.replica), self.keys(&self.stores[0]), "{lines:?}: {}", shown(&at_once));
    }

    fn execute(&mut self, line: &str) {
        let payload = ringfort_rdb::dump(&Value::List(["a", "b"].iter().collect()), Default::default());
        let words: Vec<_> =
            line.split(' ').map(|it| if it == "payload" { &payload[..] } else { it.as_bytes() }).collect();
        let (command, args) = (commands::lookup(words[0]).unwrap().command, &words[1..]);
        let context = ApplyContext { log_time_ms: self.now_ms, seed: self.rng.next_u64() };
        let protocol = [Protocol::Resp2, Protocol::Resp3][self.rng.index(2)];
        let (database, bytes_before) =
            (self.rng.one_in(10).into(), self.stores[1].effect_log().unwrap().bytes.len());
        let outcomes = [(0, usize::MAX), (1, usize::MAX), (2, 1)].map(|(n, steps)| {
            let store = &mut self.stores[n];
            let (mut reply, work_before) = (Vec::new(), store.work());
            let writer = &mut ReplyWriter::new(&mut reply, protocol);
            store.select(database);
            if command == Command::LockAcquire {
                store.acquire_lock(&context, args, writer);
            } else if let Some(mut task) = store.apply_begin(&context, command, args, steps, writer) {
                reply = core::iter::repeat(()).find_map(|()| task.resume(store)).unwrap();
            }
            (reply, store.work() - work_before)
        });
        assert!(outcomes.iter().all(|outcome| *outcome == outcomes[0]), "{line}: {outcomes:?}");
        if self.stores[1].effect_log().unwrap().bytes.len() > bytes_before {
            self.effective.insert(command);
        }
    }

    /// All keys but locks, whether they have expired or not.
    fn keys(&self, store: &Store) -> BTreeMap<(u8, String), (Option<u64>, Value)> {
        let keys =
            self.types.iter().flat_map(|kind| (0..KEYS_PER_TYPE).map(move |n| format!("{{t}}{kind}{n}")));
        let read = |(database, key): (u8, String)| {
            let record = store.record_of(Name { key: key.as_bytes(), database })?;
            let payload = at_once(payload_of(record.value(), 0, Encoding::Effect, &mut { Pace::UNLIMITED }))
                .unwrap()?;
            let value = match ModuleType::of(&payload) {
                Some(_) => Value::String(payload),
                None => comparable(restore_extended(&payload, 1 << 30).unwrap()),
            };
            Some(((database, key), (record.expires_at_ms(), value)))
        };
        keys.flat_map(|key| (0..DATABASES).map(move |database| (database, key.clone())))
            .filter_map(read)
            .collect()
    }
}

fn large_document() -> String {
    format!(
        r#"{{"a":{{"n":1,"\"\\":{{"l":[2,3,4]}},"\n":{{"t":true}},"é":{{"s":""}}}},"b":"{}"}}"#,
        "x".repeat(4096)
    )
}

/// Leaves out the order of sets and hashes, and what no command can give a stream.
fn comparable(value: Value) -> Value {
    match value {
        Value::Set(members) => Value::Set(BTreeSet::from_iter(&members).into_iter().collect()),
        Value::Hash(hash) => {
            let texts = BTreeSet::from_iter(hash.iter()).into_iter().map(|(field, value, expiry)| {
                [field, b"=", value, &expiry.unwrap_or(0).to_le_bytes()].concat()
            });
            Value::Set(texts.collect())
        }
        Value::Stream(mut stream) => {
            for group in &mut stream.groups {
                group.consumers.iter_mut().for_each(|it| (it.seen_ms, it.active_ms) = (0, None));
            }
            Value::Stream(stream)
        }
        other => other,
    }
}

fn begin(store: &mut Store, bytes_max: usize) {
    store.begin_effects(Box::new(EffectLog { bytes_max, ..EffectLog::default() }));
}

fn finish(store: &mut Store) -> Vec<u8> {
    let (mut task, work) = (store.complete_effects(1), store.work());
    while task.resume(store).is_none() {}
    assert_eq!(store.work(), work);
    store.end_effects().unwrap().bytes
}

fn shown(effects: &[u8]) -> String {
    let lines = Effects::new(effects).map(|effect| {
        effect
            .args()
            .fold(effect.command.spec().name.to_owned(), |line, arg| format!("{line} {}", arg.escape_ascii()))
    });
    lines.collect::<Vec<_>>().join(", ")
}

/// `SEEDS=n` runs n histories of each kind.
#[test]
fn the_effects_of_every_write_give_a_replica_equal_keys() {
    let mut effective = BTreeSet::new();
    for seed in 1..=std::env::var("SEEDS").map_or(1, |seeds| seeds.parse().unwrap()) {
        for (templates, types) in [
            (STRINGS, "SP"),
            (HASHES, "H"),
            (COLLECTIONS, "EL"),
            (SORTED_SETS, "ZG"),
            (STREAMS, "X"),
            (DOCUMENTS, "O"),
            (FILTERS, "F"),
        ] {
            let mut history = History::new(seed, types);
            (0..300).for_each(|_| history.step(templates));
            effective.append(&mut history.effective);
        }
    }
    let has_effects = |command| !matches!(EffectRule::of(command), EffectRule::NoWrite | EffectRule::Nothing);
    let untested =
        commands::all().iter().filter(|spec| has_effects(spec.command) && !effective.contains(&spec.command));
    assert_eq!(untested.map(|spec| spec.name).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn effects_have_no_clock_no_lock_and_nothing_that_changes_nothing() {
    let mut session = Session::new();
    for (line, expected) in [
        ("SET k 1 PX 2", "set k 1 PXAT 1700000000002"),
        ("SET k 2 NX", ""),
        ("INCR k", "del k, incr k"),
        ("XADD x MAXLEN 0 * f v", "xadd x 1700000000003-0 f v, xtrim x MAXLEN 0"),
        ("LPUSH k v", ""),
        ("LOCK.ACQUIRE lock me 1", ""),
        ("EXISTS lock", ""),
        ("XGROUP CREATE x g 0", "xgroup CREATE x g 0 MKSTREAM, xgroup SETID x g 0-0 ENTRIESREAD -1"),
        ("XREADGROUP GROUP g c STREAMS x >", "xgroup CREATECONSUMER x g c"),
        ("XREADGROUP GROUP g c STREAMS x >", ""),
        ("FLUSHALL ASYNC", "flushall"),
        ("FLUSHDB", "flushdb"),
        ("HSETEX h PX 9 FIELDS 1 f v", "hset h f v, hpexpireat h 1700000000021 FIELDS 1 f"),
        ("HPERSIST h FIELDS 1 f", "hset h f v"),
    ] {
        begin(&mut session.store, usize::MAX);
        session.run(line);
        assert_eq!(shown(&finish(&mut session.store)), expected, "{line}");
        session.now_ms += 1;
    }
}

#[test]
fn documents_and_filters_are_sent_whole_unless_little_has_changed() {
    let mut session = Session::of_tag();
    session.run_args(Command::JsonSet, &[b"{t}large", b"$", large_document().as_bytes()]);
    for (line, expected) in [
        ("JSON.NUMINCRBY {t}large ..n 1", r#"json.set {t}large $[\"a\"][\"n\"] 2"#),
        ("JSON.SET {t}large $.c 1", r#"json.set {t}large $[\"c\"] 1"#),
        ("JSON.DEL {t}large $.c", "restore {t}large"),
        ("JSON.SET {t}small $ [1]", "restore {t}small"),
        ("JSON.SET {t}small $[0] 2", "restore {t}small"),
        ("JSON.DEL {t}small $[0]", "del {t}small"),
        ("BF.RESERVE {t}f 0.001 2 NONSCALING", "restore {t}f"),
        ("BF.MADD {t}f a a b c", "bf.madd {t}f a b"),
        ("BF.MADD {t}f a c", ""),
        ("COPY {t}f {t}copy DB 1", "restore {t}copy"),
        ("BF.INSERT {t}g CAPACITY 1 ITEMS a", "restore {t}g"),
        ("BF.ADD {t}g b", "restore {t}g"),
        ("BF.ADD {t}g c", "bf.madd {t}g c"),
    ] {
        begin(&mut session.store, usize::MAX);
        session.run(line);
        assert_eq!(shown(&finish(&mut session.store)).split(" 0 \\x07").next(), Some(expected), "{line}");
    }
}

#[test]
fn a_full_log_stops_growing_until_a_rollback() {
    let mut session = Session::of_tag();
    begin(&mut session.store, 100);
    session.store.undo_begin();
    (0..100).for_each(|_| drop(session.run("INCR {t}")));
    assert!(session.store.effect_log().is_some_and(|log| log.has_overflowed() && log.held_bytes() < 200));
    assert!(session.store.undo_roll_back(usize::MAX));
    session.run("DECR {t}");
    assert_eq!(shown(&finish(&mut session.store)), "decr {t}");
}
