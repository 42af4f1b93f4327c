//! Tests of collections in the store, on their own and as replicated state.

use std::sync::LazyLock;

use proptest::prelude::*;
use ringfort_resp::{Protocol, ReplyWriter, Rules};

use crate::{
    ApplyContext, Name, Store, Thresholds,
    commands::testing::{CONTEXT, Session},
    error::CommandError,
    record::Record,
    tree::Boundary,
    types::{
        HashMut, ListMut, SetMut,
        element::{Digits, Element},
    },
};

fn text(element: Element<'_>) -> String {
    String::from_utf8(element.text(&mut Digits::default()).to_vec()).unwrap()
}

fn hset(session: &mut Session, key: &[u8], field: &str, value: &str) -> Result<bool, CommandError> {
    let place = session.store.place(key)?;
    let (field, value) = (Element::new(field.as_bytes()), Element::new(value.as_bytes()));
    let is_new = session.store.edit(place, key, |hash: &mut HashMut| Ok(hash.insert(field, value)));
    session.store.check_invariants();
    is_new
}

#[test]
fn a_hash_is_created_changed_and_deleted() {
    let mut session = Session::new();
    assert_eq!(hset(&mut session, b"h", "name", "Ada"), Ok(true));
    assert_eq!(hset(&mut session, b"h", "year", "1815"), Ok(true));
    session.script("TYPE h -> +hash\nOBJECT ENCODING h -> $8|listpack\nEXPIRE h 100 -> :1");
    assert_eq!(hset(&mut session, b"h", "name", "Ada Lovelace"), Ok(false));
    session
        .script("TTL h -> :100\nGET h -> -WRONGTYPE Operation against a key holding the wrong kind of value");
    let place = session.store.place(b"h").unwrap();
    let hash = session.store.find(place, b"h").unwrap().hash().unwrap();
    assert_eq!(hash.get(Element::new(b"year")).map(text).as_deref(), Some("1815"));
    let pairs: Vec<_> = hash.iter().map(|(field, value)| (text(field), text(value))).collect();
    assert_eq!(pairs, [("name".into(), "Ada Lovelace".into()), ("year".into(), "1815".into())]);
    for (field, len) in [("name", 1), ("name", 1), ("year", 0)] {
        let remove = |hash: &mut HashMut| Ok(hash.remove(Element::new(field.as_bytes())));
        session.store.edit(place, b"h", remove).unwrap();
        session.store.check_invariants();
        let hash = session.store.find(place, b"h").map(Record::hash);
        assert_eq!(hash.map_or(0, |hash| hash.unwrap().len()), len);
    }
    session.script("EXISTS h -> :0\nSET h v -> +OK");
    assert_eq!(hset(&mut session, b"h", "name", "Ada"), Err(CommandError::WrongType));
    session.script("GET h -> $1|v");
}

#[test]
fn a_set_is_sorted_while_it_has_only_integers() {
    let mut session = Session::new();
    let place = session.store.place(b"s").unwrap();
    let add = |session: &mut Session, member: &str| {
        let member = Element::new(member.as_bytes());
        let is_new = session.store.edit(place, b"s", |set: &mut SetMut| Ok(set.insert(member)));
        session.store.check_invariants();
        let set = session.store.find(place, b"s").unwrap().set().unwrap();
        assert!(set.contains(member));
        (is_new.unwrap(), set.iter().map(text).collect::<Vec<_>>().join(" "))
    };
    assert_eq!(add(&mut session, "10"), (true, "10".into()));
    assert_eq!(add(&mut session, "7"), (true, "7 10".into()));
    assert_eq!(add(&mut session, "-300"), (true, "-300 7 10".into()));
    assert_eq!(add(&mut session, "10"), (false, "-300 7 10".into()));
    session.script("OBJECT ENCODING s -> $6|intset");
    assert_eq!(add(&mut session, "07"), (true, "-300 7 10 07".into()));
    assert_eq!(add(&mut session, "1"), (true, "-300 7 10 07 1".into()));
    session.script("OBJECT ENCODING s -> $8|listpack\nTYPE s -> +set");
}

/// The n-th test value: an integer, a short text, a text that makes a collection large, or one that fills a leaf alone.
fn word(n: usize) -> Vec<u8> {
    match n % 16 {
        0..9 => (n * n * 7).to_string().into_bytes(),
        9..15 => format!("word {n}").into_bytes(),
        _ => vec![b'a' + (n / 16 % 26) as u8; [65, 65, 300, 9000][n / 16 % 4]],
    }
}

const KEYS_LEN: usize = 8;
/// The slot range of the replicas. It is small, because all slots are checked after every operation.
const SLOTS: [u16; 2] = [12_000, 12_100];

/// Keys in [`SLOTS`]. Two of them share a slot.
static KEYS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let own = |key: &String| (SLOTS[0]..=SLOTS[1]).contains(&ringfort_testing::slot_of(key.as_bytes()).0);
    let keys: Vec<String> = (0..).map(|n| n.to_string()).filter(own).take(KEYS_LEN - 1).collect();
    let neighbour = format!("{{{}}}", keys[0]);
    keys.into_iter().chain([neighbour]).collect()
});
const WORDS_LEN: usize = 128;

#[derive(Debug, Clone)]
enum Op {
    SetFields {
        key: usize,
        first: usize,
        n: usize,
        value: usize,
    },
    RemoveFields {
        key: usize,
        first: usize,
        n: usize,
    },
    AddMembers {
        key: usize,
        first: usize,
        n: usize,
    },
    RemoveMembers {
        key: usize,
        first: usize,
        n: usize,
    },
    InsertItems {
        key: usize,
        at: usize,
        first: usize,
        n: usize,
    },
    /// Removes `n` elements of a list, or with `is_kept` all the others.
    RemoveItems {
        key: usize,
        at: usize,
        n: usize,
        is_kept: bool,
    },
    /// One command, as a line of text.
    Line(String),
    /// Several commands.
    Lines(Vec<String>),
    Pass {
        ms: u64,
    },
    ExpireDue,
    Evict {
        key: usize,
    },
    Snapshot {
        bytes: usize,
    },
    Reclaim {
        max: usize,
    },
}

fn ops() -> impl Strategy<Value = Vec<Op>> {
    let (key, word) = (0..KEYS_LEN, 0..WORDS_LEN);
    let n = || prop_oneof![4 => 1_usize..4, 1 => Just(40_usize), 1 => Just(WORDS_LEN)];
    let op = prop_oneof![
        8 => (key.clone(), word.clone(), n(), word.clone())
            .prop_map(|(key, first, n, value)| Op::SetFields { key, first, n, value }),
        5 => (key.clone(), word.clone(), n()).prop_map(|(key, first, n)| Op::RemoveFields { key, first, n }),
        8 => (key.clone(), word.clone(), n()).prop_map(|(key, first, n)| Op::AddMembers { key, first, n }),
        5 => (key.clone(), word.clone(), n()).prop_map(|(key, first, n)| Op::RemoveMembers { key, first, n }),
        8 => (key.clone(), any::<usize>(), word, n())
            .prop_map(|(key, at, first, n)| Op::InsertItems { key, at, first, n }),
        5 => (key.clone(), any::<usize>(), n(), any::<bool>())
            .prop_map(|(key, at, n, is_kept)| Op::RemoveItems { key, at, n, is_kept }),
        3 => (key.clone(), key.clone()).prop_map(|(a, b)| Op::Line(format!("COPY {a} {b} REPLACE", a = KEYS[a], b = KEYS[b]))),
        2 => (key.clone(), key.clone()).prop_map(|(a, b)| Op::Line(format!("RENAME {a} {b}", a = KEYS[a], b = KEYS[b]))),
        2 => key.clone().prop_map(|key| Op::Line(format!("DEL {key}", key = KEYS[key]))),
        2 => key.clone().prop_map(|key| Op::Line(format!("SET {key} string", key = KEYS[key]))),
        2 => (key.clone(), 1..60).prop_map(|(key, ms)| Op::Line(format!("PEXPIRE {} {ms}", KEYS[key]))),
        16 => lines(),
        14 => sorted_lines(),
        5 => value_lines(),
        10 => stream_lines(),
        1 => Just(Op::Line("FLUSHALL".into())),
        2 => (1_u64..20).prop_map(|ms| Op::Pass { ms }),
        1 => Just(Op::ExpireDue),
        2 => key.prop_map(|key| Op::Evict { key }),
        9 => prop_oneof![Just(1_usize), 1_usize..20_000].prop_map(|bytes| Op::Snapshot { bytes }),
        2 => (0_usize..20).prop_map(|max| Op::Reclaim { max }),
    ];
    prop::collection::vec(op, 1..60)
}

/// Commands whose result depends on the order of elements, on chance, or on several keys.
fn lines() -> impl Strategy<Value = Op> {
    let keys = || prop::array::uniform3((0..KEYS_LEN).prop_map(|key| KEYS[key].as_str()));
    let n = || prop_oneof![4 => 1_usize..4, 1 => 1_usize..2 * WORDS_LEN];
    let ends = || prop::sample::select(vec!["LEFT LEFT", "LEFT RIGHT", "RIGHT LEFT", "RIGHT RIGHT"]);
    let small = || (1..6_usize).prop_map(|n| n * n * 7);
    prop_oneof![
        3 => (keys(), n()).prop_map(|([key, ..], n)| format!("SPOP {key} {n}")),
        1 => keys().prop_map(|[key, ..]| format!("SPOP {key}")),
        1 => (keys(), n()).prop_map(|([key, ..], n)| format!("SRANDMEMBER {key} -{n}")),
        1 => (keys(), n()).prop_map(|([key, ..], n)| format!("HRANDFIELD {key} {n} WITHVALUES")),
        2 => (keys(), small()).prop_map(|([from, to, _], member)| format!("SMOVE {from} {to} {member}")),
        2 => keys().prop_map(|[to, a, b]| format!("SUNIONSTORE {to} {a} {b}")),
        2 => keys().prop_map(|[to, a, b]| format!("SINTERSTORE {to} {a} {b}")),
        2 => keys().prop_map(|[to, a, b]| format!("SDIFFSTORE {to} {a} {b}")),
        2 => (keys(), small(), n()).prop_map(|([key, ..], field, by)| format!("HINCRBY {key} {field} {by}")),
        2 => (keys(), small(), n()).prop_map(|([key, ..], field, by)| format!("HINCRBYFLOAT {key} {field} {by}.1")),
        1 => keys().prop_map(|[key, ..]| format!("HINCRBYFLOAT {key} exponent 1e40")),
        1 => (keys(), n()).prop_map(|([key, ..], n)| format!("SSCAN {key} 0 COUNT {n}")),
        2 => (keys(), n()).prop_map(|([key, ..], n)| format!("LPOP {key} {n}")),
        1 => keys().prop_map(|[key, ..]| format!("RPOP {key}")),
        2 => (keys(), ends()).prop_map(|([from, to, _], ends)| format!("LMOVE {from} {to} {ends}")),
        1 => keys().prop_map(|[from, to, _]| format!("RPOPLPUSH {from} {to}")),
        1 => (keys(), n()).prop_map(|([a, b, c], n)| format!("LMPOP 3 {a} {b} {c} LEFT COUNT {n}")),
        2 => (keys(), -3..4, small()).prop_map(|([key, ..], n, item)| format!("LREM {key} {n} {item}")),
        1 => (keys(), small()).prop_map(|([key, ..], pivot)| format!("LINSERT {key} BEFORE {pivot} {pivot}")),
        1 => (keys(), small()).prop_map(|([key, ..], item)| format!("LPOS {key} {item} RANK -1 COUNT 0")),
        2 => (keys(), -9..9, 0..9000_usize)
            .prop_map(|([key, ..], n, len)| format!("LSET {key} {n} {}", "x".repeat(len))),
        1 => (keys(), n(), n()).prop_map(|([key, ..], start, stop)| format!("LTRIM {key} {start} -{stop}")),
        2 => (keys(), 1..900_usize).prop_map(|([key, ..], n)| format!("RPUSH {key}{}", " item-of-20-bytes-xx".repeat(n))),
        2 => (keys(), n()).prop_map(|([from, to, _], n)| format!("SORT {from} ALPHA LIMIT 1 {n} STORE {to}")),
        1 => keys().prop_map(|[from, to, _]| format!("SORT {from} BY nosort DESC GET # GET none STORE {to}")),
        1 => keys().prop_map(|[key, ..]| format!("DUMP {key}")),
        1 => (keys(), n()).prop_map(|([key, ..], n)| format!("LPUSHX {key} {n}")),
        2 => (keys(), small(), n()).prop_map(|([key, ..], first, n)| {
            let members = (first..first + n).fold(String::new(), |members, member| format!("{members} {member}"));
            format!("SADD {key}{members}")
        }),
    ]
    .prop_map(Op::Line)
}

/// Commands of sorted sets.
fn sorted_lines() -> impl Strategy<Value = Op> {
    let keys = || prop::array::uniform3((0..KEYS_LEN).prop_map(|key| KEYS[key].as_str()));
    let n = || prop_oneof![4 => 1_usize..4, 1 => 1_usize..2 * WORDS_LEN];
    let score = || prop::sample::select(vec!["0", "1", "-1", "0.1", "inf", "-inf", "1e20", "12345"]);
    let scored = |first: usize, n: usize, step: usize| {
        let entry = |n: usize| format!(" {}.{} member-{n}", n * step % 10, n % 3);
        (first..first + n).map(entry).collect::<String>()
    };
    let options = || prop::sample::select(vec!["", "", "", " NX", " XX", " GT CH", " LT"]);
    prop_oneof![
        9 => (keys(), options(), (0..90_usize), n(), (0..4_usize))
            .prop_map(move |([key, ..], options, first, n, step)| format!("ZADD {key}{options}{}", scored(first, n, step))),
        2 => (keys(), score(), 0..400_usize)
            .prop_map(|([key, ..], score, len)| format!("ZADD {key} {score} {}", "x".repeat(len))),
        3 => (keys(), score(), 0..90_usize)
            .prop_map(|([key, ..], score, member)| format!("ZINCRBY {key} {score} member-{member}")),
        2 => (keys(), 0..90_usize).prop_map(|([key, ..], n)| format!("ZREM {key} member-{n} member-{}", n + 1)),
        2 => (keys(), n()).prop_map(|([key, ..], n)| format!("ZPOPMIN {key} {n}")),
        1 => (keys(), n()).prop_map(|([a, b, c], n)| format!("ZMPOP 3 {a} {b} {c} MAX COUNT {n}")),
        1 => (keys(), 0..9_usize, n()).prop_map(|([key, ..], start, n)| format!("ZREMRANGEBYRANK {key} {start} {}", start + n)),
        1 => (keys(), 0..9_usize).prop_map(|([key, ..], min)| format!("ZREMRANGEBYSCORE {key} ({min} {}", min + 1)),
        // Scores differ: the answer must be the same on every replica even so.
        2 => (keys(), 0..90_usize).prop_map(|([key, ..], n)| format!("ZREMRANGEBYLEX {key} [member-{n} [member-{}", n + 9)),
        1 => (keys(), 0..90_usize).prop_map(|([key, ..], n)| format!("ZRANGE {key} [member-{n} + BYLEX")),
        2 => (keys(), score()).prop_map(|([to, a, b], weight)| format!("ZUNIONSTORE {to} 2 {a} {b} WEIGHTS 1 {weight}")),
        2 => keys().prop_map(|[to, a, b]| format!("ZUNIONSTORE {to} 3 {a} {b} {a} AGGREGATE MAX")),
        1 => keys().prop_map(|[to, a, b]| format!("ZINTERSTORE {to} 2 {a} {b}")),
        1 => keys().prop_map(|[to, a, b]| format!("ZDIFFSTORE {to} 2 {a} {b}")),
        2 => (keys(), n()).prop_map(|([to, from, _], n)| format!("ZRANGESTORE {to} {from} 1 {n}")),
        1 => (keys(), n()).prop_map(|([key, ..], n)| format!("ZRANDMEMBER {key} {n} WITHSCORES")),
        1 => (keys(), n()).prop_map(|([key, ..], n)| format!("ZSCAN {key} 0 COUNT {n}")),
    ]
    .prop_map(Op::Line)
}

/// Bitmap, HyperLogLog and geo commands.
fn value_lines() -> impl Strategy<Value = Op> {
    let keys = || prop::array::uniform2((0..KEYS_LEN).prop_map(|key| KEYS[key].as_str()));
    let offset = || prop_oneof![9 => 0..99, 3 => 0..20_000, 1 => 524_000..530_000];
    let places = |n: usize| (0..n).map(|n| format!(" {} {} member-{n}", n % 3, n % 5)).collect::<String>();
    prop_oneof![
        (keys(), offset()).prop_map(|([key, _], offset)| format!("SETBIT {key} {offset} 1")),
        (keys(), offset()).prop_map(|([key, _], offset)| format!("BITFIELD {key} INCRBY i9 {offset} 99")),
        keys().prop_map(|[to, from]| format!("BITOP XOR {to} {to} {from}")),
        (keys(), 0..99_usize).prop_map(move |([key, _], n)| format!("PFADD {key}{}", places(n))),
        keys().prop_map(|[to, from]| format!("PFMERGE {to} {from}")),
        (keys(), 1..99_usize).prop_map(move |([key, _], n)| format!("GEOADD {key}{}", places(n))),
        (keys(), 1..20)
            .prop_map(|([to, from], n)| format!("GEORADIUS {from} 1 1 inf m COUNT {n} STOREDIST {to}")),
        keys().prop_map(|[a, b]| format!("BZPOPMAX {a} {b} 0")),
    ]
    .prop_map(Op::Line)
}

/// Stream commands, several at a time so that there are entries and a group. `@` stands for the key, `#` for a number
/// and `?` for a value.
fn stream_lines() -> impl Strategy<Value = Op> {
    const LINES: &str = "XADD @ MAXLEN ~ # * other ?,XADD @ * f ? g #,XTRIM @ MAXLEN ~ #,XTRIM @ MINID 1-#,XDEL @ 1-# 1-1# 1-2,\
        XSETID @ 2-# ENTRIESADDED 9#,XREADGROUP GROUP g c# COUNT # STREAMS @ >,XREADGROUP GROUP g c STREAMS @ @ > 0,\
        XACK @ g 1-# 1-1,XCLAIM @ g c# 3 1-# 1-3 FORCE,XAUTOCLAIM @ g ? 0 1-# COUNT 9,XGROUP SETID @ g 1-#,\
        XREADGROUP GROUP g c# COUNT # CLAIM # STREAMS @ >,XNACK @ g SILENT IDS 2 1-# 1-1 FORCE,XTRIM @ MAXLEN # ACKED,\
        XACKDEL @ g ACKED IDS 2 1-# 1-2,XDELEX @ DELREF IDS 1 1-#,XADD @ DELREF MAXLEN ~ # * f ?,\
        XGROUP CREATE @ ? $ MKSTREAM,XGROUP DELCONSUMER @ g c,XGROUP DESTROY @ g,XPENDING @ g - + #,XINFO STREAM @ FULL";
    let line = (prop::sample::select(LINES.split(',').collect::<Vec<_>>()), 0..20_usize);
    let (added, bytes) = (prop::sample::select(vec![0, 0, 3, 30]), prop::sample::select(vec![1, 300, 3000]));
    (0..2_usize, added, bytes, prop::collection::vec(line, 1..5)).prop_map(|(key, added, bytes, lines)| {
        let anew = ["DEL @", "XGROUP CREATE @ g 0 MKSTREAM"].into_iter().filter(|_| added == 30);
        let all = anew.chain(vec!["XADD @ 1-* f ?"; added]).map(|line| (line, 0)).chain(lines);
        let fill = |(line, n): (&str, usize)| {
            line.replace('@', &KEYS[key]).replace('#', &n.to_string()).replace('?', &"v".repeat(bytes))
        };
        Op::Lines(all.map(fill).collect())
    })
}

/// A replica, with a name for failure messages.
struct Replica {
    name: &'static str,
    store: Store,
    /// The bytes of the running snapshot so far, and the digest that it must restore to.
    snapshot: Option<(Vec<u8>, u64)>,
    /// Whether the snapshot was completed between the turns of a command.
    is_written: bool,
    /// Work budget per turn, in steps.
    steps: usize,
}

impl Replica {
    fn new(name: &'static str) -> Self {
        let mut store = Store::new(SLOTS[0], SLOTS[1]);
        store.set_thresholds(Thresholds {
            hash_entries: 9,
            set_integers: 12,
            set_entries: 6,
            sorted_set_entries: 7,
            ..Default::default()
        });
        Self { name, store, snapshot: None, is_written: false, steps: usize::MAX }
    }

    /// Executes a logged operation, and returns its reply followed by the key's content.
    fn apply(&mut self, ctx: &ApplyContext, op: &Op) -> String {
        let store = &mut self.store;
        (store.usage.log_time_ms, store.value_version) = (ctx.log_time_ms, ctx.seed);
        let words = |first: usize, n: usize| (first..first + n).map(|n| word(n % WORDS_LEN));
        let (key, reply) = match op {
            Op::SetFields { key, first, n, value } => {
                let (key, value) = (KEYS[*key].clone().into_bytes(), word(*value));
                let set = |hash: &mut HashMut| {
                    hash.expect(*n);
                    let value = Element::new(&value);
                    Ok(words(*first, *n).filter(|field| hash.insert(Element::new(field), value)).count())
                };
                let reply = store.place(&key).and_then(|place| store.edit(place, &key, set));
                (key, reply)
            }
            Op::RemoveFields { key, first, n } => {
                let key = KEYS[*key].clone().into_bytes();
                let remove = |hash: &mut HashMut| {
                    Ok(words(*first, *n).filter(|field| hash.remove(Element::new(field))).count())
                };
                let reply = store.place(&key).and_then(|place| store.edit(place, &key, remove));
                (key, reply)
            }
            Op::AddMembers { key, first, n } => {
                let key = KEYS[*key].clone().into_bytes();
                let add = |set: &mut SetMut| {
                    set.expect(Element::new(&word(*first)), *n);
                    Ok(words(*first, *n).filter(|member| set.insert(Element::new(member))).count())
                };
                let reply = store.place(&key).and_then(|place| store.edit(place, &key, add));
                (key, reply)
            }
            Op::RemoveMembers { key, first, n } => {
                let key = KEYS[*key].clone().into_bytes();
                let remove = |set: &mut SetMut| {
                    Ok(words(*first, *n).filter(|member| set.remove(Element::new(member))).count())
                };
                let reply = store.place(&key).and_then(|place| store.edit(place, &key, remove));
                (key, reply)
            }
            Op::InsertItems { key, at, first, n } => {
                let key = KEYS[*key].clone().into_bytes();
                let insert = |list: &mut ListMut| {
                    let at = at % (list.as_list().len() + 1);
                    list.expect(words(*first, *n).map(|item| item.len()).sum());
                    words(*first, *n).for_each(|item| list.insert(at, Element::new(&item)));
                    list.replace(at, Element::new(&word(*first + 1)));
                    Ok(list.as_list().len())
                };
                let reply = store.place(&key).and_then(|place| store.edit(place, &key, insert));
                (key, reply)
            }
            Op::RemoveItems { key, at, n, is_kept } => {
                let key = KEYS[*key].clone().into_bytes();
                let mut rest = Vec::new();
                let remove = |list: &mut ListMut| {
                    let len = list.as_list().len();
                    let numbers = at % (len + 1)..len.min(at % (len + 1) + n);
                    match is_kept {
                        true => rest = list.keep(numbers),
                        false => list.remove(&numbers.collect::<Vec<_>>()),
                    }
                    Ok(list.as_list().len())
                };
                let reply = store.place(&key).and_then(|place| store.edit(place, &key, remove));
                rest.into_iter().for_each(|part| store.garbage.push_large(part));
                (key, reply)
            }
            Op::Lines(lines) => {
                return lines.iter().map(|line| self.apply(ctx, &Op::Line(line.clone()))).collect();
            }
            Op::Line(line) => {
                let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
                let command = ringfort_resp::commands::lookup(words[0]).unwrap().command;
                let mut out = Vec::new();
                let (before, growth) = (store.logical_bytes(), store.growth_max(0, command, &words[1..]));
                let reply = &mut ReplyWriter::new(&mut out, Protocol::Resp2);
                let mut task = store.apply_begin(ctx, command, &words[1..], self.steps, reply);
                while let Some(rest) = &mut task {
                    // A running snapshot continues between the turns.
                    if let Some((written, _)) = &mut self.snapshot
                        && !self.is_written
                    {
                        self.is_written = store.snapshot_next(100, written);
                    }
                    if let Some(reply) = rest.resume(store) {
                        (out, task) = (reply, None);
                    }
                }
                let grown = store.logical_bytes().saturating_sub(before);
                assert!(grown <= growth, "{line}: grown by {grown}, {growth} at most");
                let key = words.iter().find(|word| KEYS.iter().any(|key| key.as_bytes() == **word));
                let content = key.map_or(String::new(), |key| self.content(key));
                return out.escape_ascii().to_string() + &content;
            }
            Op::Pass { .. } | Op::ExpireDue | Op::Evict { .. } | Op::Snapshot { .. } | Op::Reclaim { .. } => {
                return String::new();
            }
        };
        format!("{reply:?}, then {}", self.content(&key))
    }

    /// A key's content in the order that a client sees. Also checks that all ways of accessing it agree.
    fn content(&self, key: &[u8]) -> String {
        let record = self.store.find(self.store.place(key).unwrap(), key);
        if let Some(Ok(hash)) = record.map(Record::hash) {
            let pairs: Vec<_> = hash.iter().collect();
            assert_eq!(hash.len(), pairs.len());
            for (n, (field, value)) in pairs.iter().enumerate() {
                assert_eq!((hash.get(*field), hash.nth(n)), (Some(*value), Some((*field, *value))));
            }
            return format!("{pairs:?}");
        }
        if let Some(Ok(set)) = record.map(Record::set) {
            let members: Vec<_> = set.iter().collect();
            assert_eq!(set.len(), members.len());
            assert!(members.iter().enumerate().all(|(n, m)| set.contains(*m) && set.nth(n) == Some(*m)));
            return format!("{members:?}");
        }
        if let Some(Ok(list)) = record.map(Record::list) {
            let items: Vec<_> = list.iter_at(0).collect();
            assert_eq!(list.len(), items.len());
            assert!(items.iter().enumerate().all(|(n, item)| list.nth(n) == Some(*item)));
            assert!(list.iter_back().eq(items.iter().rev().copied()));
            return format!("{items:?}, large: {}", list.is_large());
        }
        if let Some(Ok(set)) = record.map(Record::sorted_set) {
            let entries: Vec<_> = set.iter().collect();
            assert_eq!(set.len(), entries.len());
            assert!(set.range(0..set.len(), true).eq(entries.iter().rev().copied()));
            for (n, (member, score)) in entries.iter().enumerate() {
                assert_eq!((set.get(*member), set.nth(n)), (Some(*score), Some((*member, *score))));
                let member = text(*member).into_bytes();
                assert_eq!(set.rank(Boundary::of_member(*score, &member, false)), n);
            }
            return format!("{entries:?}, large: {}", set.is_large());
        }
        format!("{:?}", record.map(Record::string))
    }

    /// The replies of logged reads, as in a transaction, that could reveal a collection's internal layout.
    fn logged_reads(&mut self, ctx: &ApplyContext) -> Vec<String> {
        const READS: &str = "MEMORY USAGE @,OBJECT ENCODING @,OBJECT REFCOUNT @,DUMP @,HSCAN @ 0 COUNT 3,\
            SSCAN @ 0 COUNT 3,ZSCAN @ 0 COUNT 3,HRANDFIELD @ 3,SRANDMEMBER @ -3,ZRANDMEMBER @ 9,SUNION @ @,\
            SORT_RO @ BY nosort,XINFO STREAM @ FULL COUNT 0";
        let lines = KEYS.iter().flat_map(|key| READS.split(',').map(|line| line.replace('@', key)));
        let read = |line: String| {
            let (words, mut out) = (line.split(' ').map(str::as_bytes).collect::<Vec<_>>(), Vec::new());
            let command = ringfort_resp::commands::lookup(words[0]).unwrap().command;
            self.store.apply(ctx, command, &words[1..], &mut ReplyWriter::new(&mut out, Protocol::Resp2));
            format!("{line}: {:x}", crate::record::hash_key(&out))
        };
        lines.map(read).collect()
    }

    /// The versions of all keys, on which their eviction is conditional.
    fn versions(&self) -> Vec<Option<u64>> {
        let version = |key: &String| {
            let place = self.store.place(key.as_bytes()).unwrap();
            self.store.find(place, key.as_bytes()).map(|record| record.version(0))
        };
        KEYS.iter().map(version).collect()
    }

    /// Writes the next `bytes` of a snapshot, starting one if necessary. Once it is complete, returns the restored
    /// store.
    fn snapshot_next(&mut self, bytes: usize) -> Option<Store> {
        if self.snapshot.is_none() {
            self.snapshot = Some((Vec::new(), self.store.digest()));
            self.store.snapshot_begin(Rules::at(3));
        }
        let (written, _) = self.snapshot.as_mut().unwrap();
        if !core::mem::take(&mut self.is_written) && !self.store.snapshot_next(bytes, written) {
            return None;
        }
        let (written, digest) = self.snapshot.take().unwrap();
        let mut restorer = Store::restorer(SLOTS[0], SLOTS[1], Rules::at(3));
        written.chunks(bytes.clamp(100, 5000)).for_each(|piece| restorer.push(piece).unwrap());
        let mut restored = restorer.finish().unwrap();
        restored.set_thresholds(*self.store.thresholds());
        restored.check_invariants();
        assert_eq!(restored.digest(), digest, "{}: the state at the beginning", self.name);
        Some(restored)
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ringfort_testing::repetitions(200) as u32))]

    /// Applies one log to three replicas. The first takes no snapshots and runs each command in one turn. The second
    /// writes snapshots while commands run in several turns. The third is repeatedly restored from its own snapshot.
    #[test]
    fn replicas_are_equal_whatever_snapshots_they_took_or_came_from(ops in ops()) {
        let mut replicas = [Replica::new("plain"), Replica::new("writing"), Replica::new("restored")];
        (replicas[1].steps, replicas[2].steps) = (1, 40);
        let mut ctx = CONTEXT;
        for op in &ops {
            ctx.seed += 1;
            let replies: Vec<String> = replicas.iter_mut().map(|replica| replica.apply(&ctx, op)).collect();
            let [plain, writing, restored] = &mut replicas;
            match op {
                Op::Pass { ms } => ctx.log_time_ms += ms,
                Op::ExpireDue => {
                    for due in plain.store.due(ctx.log_time_ms, 3) {
                        for replica in [&mut *plain, writing, restored] {
                            assert!(replica.store.expire(due.name(), due.expires_at_ms));
                        }
                    }
                }
                Op::Evict { key } => {
                    if let Some(version) = plain.versions()[*key] {
                        let name = Name::of_first(KEYS[*key].as_bytes());
                        for replica in [&mut *plain, writing, restored] {
                            assert!(!replica.store.evict(name, version + 1));
                            assert!(replica.store.evict(name, version), "{}", replica.name);
                        }
                    }
                }
                Op::Snapshot { bytes } => {
                    writing.snapshot_next(*bytes);
                    restored.store = restored.snapshot_next(usize::MAX).unwrap();
                }
                Op::Reclaim { max } => {
                    writing.store.reclaim(*max);
                }
                _ => {}
            }
            for (replica, reply) in replicas.iter().zip(&replies) {
                let name = replica.name;
                replica.store.check_invariants();
                assert_eq!(reply, &replies[0], "{name}: equal replies");
                assert_eq!(replica.store.digest(), replicas[0].store.digest(), "{name}: equal content");
                assert_eq!(replica.versions(), replicas[0].versions(), "{name}: equal versions");
                let bytes = replica.store.logical_bytes();
                assert_eq!(bytes, replicas[0].store.logical_bytes(), "{name}: equal sizes");
            }
        }
        let [plain, writing, restored] = &mut replicas;
        restored.store = restored.snapshot_next(usize::MAX).unwrap();
        let reads = plain.logged_reads(&ctx);
        assert_eq!([&writing.logged_reads(&ctx), &restored.logged_reads(&ctx)], [&reads; 2]);
        while writing.snapshot.is_some() && writing.snapshot_next(1000).is_none() {}
        while writing.store.reclaim(10) {}
    }
}

#[test]
fn spop_picks_the_same_members_while_a_snapshot_is_written() {
    let members: String = (0..100).map(|n| format!(" m{n}")).collect();
    let [mut plain, mut writing] = [Session::new(), Session::new()];
    plain.run(&format!("SADD s{members}"));
    writing.run(&format!("SADD s{members}"));
    writing.store.snapshot_begin(Rules::at(3));
    for command in ["SPOP s", "SPOP s 10", "SPOP s"] {
        assert_eq!(writing.run(command), plain.run(command));
    }
    plain.script("SCARD s -> :88");
}

#[test]
fn a_large_collection_is_written_and_freed_in_bounded_steps() {
    let mut session = Session::new();
    let place = session.store.place(b"s").unwrap();
    let add = |set: &mut SetMut| Ok((0..100_000).filter(|n| set.insert(Element::Integer(*n + 10))).count());
    assert_eq!(session.store.edit(place, b"s", add), Ok(100_000));
    session.script("OBJECT ENCODING s -> $9|hashtable\nCOPY s t -> :1\nMSET a 1 {s}b 2 -> +OK");
    let digest = session.store.digest();
    session.store.snapshot_begin(Rules::at(3));
    // A write to the collection's slot must not serialise the collection.
    session.run("DEL {s}b");
    session.store.edit(place, b"s", |set: &mut SetMut| Ok(set.remove(Element::Integer(77)))).unwrap();
    assert!(session.store.snapshot_ahead_bytes() < 200);
    session.run("DEL s t");
    let (mut bytes, mut calls) = (Vec::new(), 0);
    loop {
        let before = bytes.len();
        let is_end = session.store.snapshot_next(1000, &mut bytes);
        assert!(bytes.len() - before < 70_000, "a slice is a part at most");
        calls += 1;
        if is_end {
            break;
        }
    }
    assert!(10 < calls, "{calls} slices");
    let mut restorer = Store::restorer(0, 16383, Rules::at(3));
    restorer.push(&bytes).unwrap();
    assert_eq!(restorer.finish().unwrap().digest(), digest);
    let mut steps = 0;
    while session.store.reclaim(1) {
        steps += 1;
    }
    assert!(1 < steps, "freed in {steps} steps");
}
