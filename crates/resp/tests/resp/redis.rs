//! Compares COMMAND INFO and COMMAND DOCS of every row of the command table with a real `redis-server`, byte for byte.
//!
//! Without `redis-server` in the path the test is skipped, unless `RINGFORT_REQUIRE_TOOLS` is set.

use ringfort_resp::commands::{self, write_command_docs, write_command_info, write_key_flags_among};
use ringfort_resp::{CommandSpec, Keys, Protocol, ReplyWriter, Value, reply};
use ringfort_testing::client::Client;
use ringfort_testing::redis::Redis;

/// Commands and subcommands that redis-server 7.0.15 does not have, besides RINGFORT, HOTKEYS and those of modules.
const OWN: &[&str] = &[
    "client|acknowledge",
    "client|capa",
    "client|no-touch",
    "client|order",
    "client|setinfo",
    "cluster|myshardid",
    "delex",
    "delifeq",
    "digest",
    "hexpire",
    "hexpireat",
    "hexpiretime",
    "hgetdel",
    "hgetex",
    "hpersist",
    "hpexpire",
    "hpexpireat",
    "hpexpiretime",
    "hpttl",
    "hsetex",
    "httl",
    "increx",
    "lock.acquire",
    "lock.fence",
    "lock.info",
    "lock.release",
    "lock.renew",
    "msetex",
    "waitaof",
    "xackdel",
    "xdelex",
    "xnack",
];

/// Rows whose COMMAND DOCS differ, because they list options of later versions.
const OTHER_ARGUMENTS: &[&str] = &[
    "client|kill",
    "hscan",
    "set",
    "xadd",
    "xreadgroup",
    "xtrim",
    "zinter",
    "zinterstore",
    "zunion",
    "zunionstore",
];

/// Rows with the tips of Redis 7.2, which corrected how cluster clients route them.
const NEWER_TIPS: &[&str] =
    &["client|setname", "config|resetstat", "config|rewrite", "latency|reset", "msetnx", "randomkey", "scan"];

/// The row with key flags that Redis 7.2 corrected: its destination is overwritten, not read.
const NEWER_KEY_FLAGS: &str = "sinterstore";

/// Positions of two fields in a row of COMMAND INFO.
const TIPS: usize = 7;
const KEY_SPECS: usize = 8;

/// Rows that include additions of later versions, and so are not compared.
const NEWER: &[&str] = &["wait", "zrank", "zrevrank"];

fn every_row() -> impl Iterator<Item = &'static CommandSpec> {
    commands::all().iter().flat_map(|spec| core::iter::once(spec).chain(spec.subcommands))
}

fn written(protocol: Protocol, write: impl FnOnce(&mut ReplyWriter<'_>)) -> Vec<u8> {
    let mut out = Vec::new();
    write(&mut ReplyWriter::new(&mut out, protocol));
    out
}

/// Returns Ringfort's replies to COMMAND INFO and COMMAND DOCS for one row.
fn ours(protocol: Protocol, row: &CommandSpec) -> [Vec<u8>; 2] {
    let info = written(protocol, |w| {
        w.array(1);
        write_command_info(row, w);
    });
    let docs = written(protocol, |w| {
        w.map(1);
        write_command_docs(row, w);
    });
    [info, docs]
}

/// Parses a RESP3 reply and removes the container's subcommands, which are compared as rows of their own.
fn without_subcommands(reply: &[u8]) -> Value {
    let mut value = reply::parse(reply).expect("a reply").expect("a whole reply").0;
    match &mut value {
        Value::Array(rows) => {
            let Some(Value::Array(fields)) = rows.first_mut() else { panic!("{rows:?} is no COMMAND INFO") };
            fields.pop().expect("the subcommands are the last field");
        }
        Value::Map(rows) => {
            let Some((_, Value::Map(fields))) = rows.first_mut() else {
                panic!("{rows:?} is no COMMAND DOCS")
            };
            fields.retain(|(key, _)| key.as_bytes() != Some(b"subcommands"));
        }
        other => panic!("{other:?} is neither"),
    }
    value
}

/// Parses a reply to COMMAND INFO, and removes one field of its row.
fn without_field(reply: &[u8], field: usize) -> Vec<Value> {
    let Some((Value::Array(mut rows), _)) = reply::parse(reply).expect("a reply") else { panic!("no array") };
    let Some(Value::Array(mut fields)) = rows.pop() else { panic!("no row") };
    fields.remove(field);
    fields
}

#[test]
fn rows_are_those_of_redis() {
    let Some(server) = Redis::start(&[]) else { return };
    let mut redis = Client::connect(server.address);
    for (protocol, hello) in [(Protocol::Resp2, "2"), (Protocol::Resp3, "3")] {
        redis.call_words(&["HELLO", hello]);
        for row in every_row() {
            let theirs = ["INFO", "DOCS"].map(|what| redis.call_words(&["COMMAND", what, row.name]));
            if OWN.contains(&row.name)
                || ["ringfort", "hotkeys", "json.", "bf."].iter().any(|own| row.name.starts_with(own))
            {
                assert_eq!(theirs[1][1..], *b"0\r\n", "this redis-server knows {}", row.name);
                continue;
            }
            if NEWER.contains(&row.name) {
                continue;
            }
            let compared = if OTHER_ARGUMENTS.contains(&row.name) { 1 } else { 2 };
            let newer_field = match row.name {
                NEWER_KEY_FLAGS => Some(KEY_SPECS),
                name => NEWER_TIPS.contains(&name).then_some(TIPS),
            };
            for (nth, (ours, theirs)) in ours(protocol, row).iter().zip(&theirs).take(compared).enumerate() {
                if let Some(field) = newer_field.filter(|_| nth == 0) {
                    assert_eq!(without_field(ours, field), without_field(theirs, field));
                } else if row.subcommands.is_empty() {
                    assert_eq!(ours.escape_ascii().to_string(), theirs.escape_ascii().to_string());
                } else if protocol == Protocol::Resp3 {
                    assert_eq!(without_subcommands(ours), without_subcommands(theirs));
                }
            }
        }
    }
}

/// Commands whose options decide which keys they have, or how they use them.
const WITH_OPTIONS: &[&str] = &[
    "set k v",
    "set k v nx ex 1",
    "set k v xx GET",
    "bitfield k",
    "bitfield k overflow sat get u8 0",
    "bitfield k get u8",
    "bitfield k get u8 0 incrby u8 0 1",
    "sort k by store store to",
    "georadius k 0 0 1 km store to",
    "georadiusbymember k m 1 km storedist to",
    "xread count 1 streams a b 0 0",
    "xreadgroup group g c streams a b > >",
];

#[test]
fn keys_have_the_flags_of_redis() {
    let Some(server) = Redis::start(&[]) else { return };
    let mut redis = Client::connect(server.address);
    let is_comparable = |row: &&CommandSpec| {
        let is_newer = OWN.contains(&row.name) || row.command.is_of_module() || row.name == NEWER_KEY_FLAGS;
        row.keys != Keys::NONE && !row.flags.contains(&"pubsub") && !is_newer
    };
    // Every argument is 2, which serves as a key and as the number of keys.
    let plain = every_row().filter(is_comparable).map(|row| {
        let len = usize::from(row.arity.unsigned_abs()) + if row.arity < 0 { 4 } else { 0 };
        let len = if NEWER.contains(&row.name) { 3 } else { len };
        row.name.split('|').chain(core::iter::repeat("2")).take(len).collect::<Vec<_>>()
    });
    for words in plain.chain(WITH_OPTIONS.iter().map(|line| line.split(' ').collect())) {
        let arg = |i: usize| words[i].as_bytes();
        let row = commands::lookup(arg(0)).expect("the command is in the table");
        let row = row.subcommand(arg(1)).unwrap_or(row);
        let ours = written(Protocol::Resp2, |out| {
            out.array(row.keys_among(words.len(), arg).count());
            for (nth, key) in row.keys_among(words.len(), arg).enumerate() {
                out.array(2);
                out.bulk(arg(key));
                write_key_flags_among(row, nth, words.len(), arg, out);
            }
        });
        let theirs = redis.call_words(&[&["COMMAND", "GETKEYSANDFLAGS"], &words[..]].concat());
        assert_eq!(ours.escape_ascii().to_string(), theirs.escape_ascii().to_string(), "{words:?}");
    }
}
