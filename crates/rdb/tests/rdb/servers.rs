//! Exchanges payloads with a real `redis-server`: we decode what it dumps, and it restores what we encode.
//!
//! The tests use the first `redis-server` in `PATH`, which may be Valkey's. Without one they pass with a note.

mod client;
mod files;
mod streams;

use std::collections::BTreeSet;

use client::Client;
use proptest::{
    strategy::{Strategy, ValueTree as _},
    test_runner::TestRunner,
};
use ringfort_rdb::{Dialect, Hash, SortedSet, Texts, Value, dump, restore};

use crate::values::value;

/// A limit on expansion that no value in these tests reaches.
const BYTES_MAX: usize = 32 << 20;
/// Number of values for each test and configuration.
const VALUES_LEN: usize = 60;

/// Generates `len` values, the same ones in every run.
fn generate(strategy: &impl Strategy<Value = Value>, len: usize) -> Vec<Value> {
    let mut runner = TestRunner::deterministic();
    (0..len).map(|_| strategy.new_tree(&mut runner).expect("a value is drawn").current()).collect()
}

/// Returns the value with its unordered elements sorted, for comparing.
fn sorted(value: &Value) -> Value {
    match value {
        Value::Set(members) => {
            let mut members: Vec<&[u8]> = members.iter().collect();
            members.sort_unstable();
            Value::Set(Texts::from_iter(members))
        }
        Value::Hash(hash) => {
            let mut fields: Vec<_> = hash.iter().collect();
            fields.sort_unstable();
            let mut sorted = Hash::default();
            fields.into_iter().for_each(|(field, value, expiry)| sorted.push(field, value, expiry));
            Value::Hash(sorted)
        }
        Value::SortedSet(set) => {
            let mut members: Vec<_> = set.iter().collect();
            members.sort_unstable_by_key(|(member, _)| *member);
            let mut sorted = SortedSet::default();
            members.into_iter().for_each(|(member, score)| sorted.push(member, score));
            Value::SortedSet(sorted)
        }
        other => other.clone(),
    }
}

/// Sets of settings that move the thresholds between encodings. Each lists the names used by all server versions.
const SETTINGS: &[&[(&str, &str)]] = &[
    &[],
    &[
        ("hash-max-listpack-entries", "1"),
        ("hash-max-ziplist-entries", "1"),
        ("zset-max-listpack-entries", "0"),
        ("zset-max-ziplist-entries", "0"),
        ("set-max-listpack-entries", "0"),
        ("set-max-intset-entries", "0"),
        ("list-max-listpack-size", "3"),
        ("list-max-ziplist-size", "3"),
    ],
    &[
        ("hash-max-listpack-entries", "100000"),
        ("hash-max-ziplist-entries", "100000"),
        ("hash-max-listpack-value", "100000"),
        ("hash-max-ziplist-value", "100000"),
        ("zset-max-listpack-entries", "100000"),
        ("zset-max-ziplist-entries", "100000"),
        ("zset-max-listpack-value", "100000"),
        ("zset-max-ziplist-value", "100000"),
        ("set-max-listpack-entries", "100000"),
        ("set-max-listpack-value", "100000"),
        ("set-max-intset-entries", "100000"),
        ("list-max-listpack-size", "-5"),
        ("list-max-ziplist-size", "-5"),
        ("list-compress-depth", "1"),
    ],
];

/// Stores `value` under the key `k` with ordinary commands.
fn write(client: &mut Client, value: &Value) {
    client.call(&["DEL", "k"]);
    let mut command: Vec<Vec<u8>> = vec![Vec::new(), b"k".to_vec()];
    let name = match value {
        Value::String(text) => {
            command.push(text.clone());
            "SET"
        }
        Value::List(elements) => {
            command.extend(elements.iter().map(<[u8]>::to_vec));
            "RPUSH"
        }
        Value::Set(members) => {
            command.extend(members.iter().map(<[u8]>::to_vec));
            "SADD"
        }
        Value::Hash(hash) => {
            command.extend(hash.iter().flat_map(|(field, value, _)| [field.to_vec(), value.to_vec()]));
            "HSET"
        }
        Value::SortedSet(set) => {
            command
                .extend(set.iter().flat_map(|(member, score)| [score.to_string().into(), member.to_vec()]));
            "ZADD"
        }
        Value::Stream(_) => unreachable!("streams have tests of their own"),
    };
    command[0] = name.into();
    client.call(&command);
    if let Value::Hash(hash) = value {
        for (field, _, expiry) in hash.iter().filter(|(.., expiry)| expiry.is_some()) {
            let at = expiry.expect("it has one").to_string();
            client.call(&[&b"HPEXPIREAT"[..], b"k", at.as_bytes(), b"FIELDS", b"1", field]);
        }
    }
}

/// Reads the key `k` with ordinary commands, expecting the same type as `like`.
fn read(client: &mut Client, like: &Value) -> Value {
    let pairs =
        |texts: Vec<Vec<u8>>| texts.chunks_exact(2).map(|pair| [pair[0].clone(), pair[1].clone()]).collect();
    match like {
        Value::String(_) => Value::String(client.text(&["GET", "k"])),
        Value::List(_) => Value::List(Texts::from_iter(client.texts(&["LRANGE", "k", "0", "-1"]))),
        Value::Set(_) => Value::Set(Texts::from_iter(client.texts(&["SMEMBERS", "k"]))),
        Value::Hash(like) => {
            let fields: Vec<[Vec<u8>; 2]> = pairs(client.texts(&["HGETALL", "k"]));
            let mut hash = Hash::default();
            for [field, value] in &fields {
                let expiry = like.has_expiries().then(|| client.field_expiry(field)).flatten();
                hash.push(field, value, expiry);
            }
            Value::Hash(hash)
        }
        Value::SortedSet(_) => {
            let members: Vec<[Vec<u8>; 2]> = pairs(client.texts(&["ZRANGE", "k", "0", "-1", "WITHSCORES"]));
            let mut set = SortedSet::default();
            for [member, score] in &members {
                set.push(member, String::from_utf8_lossy(score).parse().expect("a score is a number"));
            }
            Value::SortedSet(set)
        }
        Value::Stream(_) => unreachable!("streams have tests of their own"),
    }
}

#[test]
fn what_a_server_dumps_is_what_was_written() {
    let Some(mut client) = Client::start() else { return };
    let values = generate(&value(client.has_field_expiry()), VALUES_LEN);
    let mut codes = BTreeSet::new();
    for compression in ["yes", "no"] {
        client.call(&["CONFIG", "SET", "rdbcompression", compression]);
        for settings in SETTINGS {
            for (name, setting) in *settings {
                // Ignore errors: a server rejects the setting names of other versions.
                let _ = client.try_call(&["CONFIG", "SET", name, setting]);
            }
            for value in &values {
                write(&mut client, value);
                let payload = client.text(&["DUMP", "k"]);
                let read = restore(&payload, BYTES_MAX).map(|read| sorted(&read));
                assert!(read.as_ref() == Ok(&sorted(value)), "{read:?}\nof {value:?}\nwith {settings:?}");
                codes.insert(payload[0]);
            }
        }
    }
    println!("types that {} dumps: {codes:?}", client.version);
    assert!(7 <= codes.len(), "only {codes:?} are dumped");
}

#[test]
fn a_server_restores_what_is_written_here() {
    let Some(mut client) = Client::start() else { return };
    let dialect = if client.is_valkey { Dialect::Valkey } else { Dialect::Redis };
    for value in generate(&value(client.has_field_expiry()), 3 * VALUES_LEN) {
        client.call(&[&b"RESTORE"[..], b"k", b"0", &dump(&value, dialect), b"REPLACE"]);
        let read = read(&mut client, &value);
        assert!(sorted(&read) == sorted(&value), "{read:?}\nof {value:?}");
    }
}

/// Sends invalid payloads with correct checksums. The truncated ones are far too short, because a server reads on into
/// the version and the checksum.
#[test]
fn a_server_refuses_what_is_refused_here() {
    let Some(mut client) = Client::start() else { return };
    // Redis 6.2 exits on some of these payloads.
    if !ringfort_testing::require("Redis 7.0", !client.version.starts_with("6.")) {
        return;
    }
    // Without this, the server accepts a small hash with a duplicate field.
    client.call(&["CONFIG", "SET", "sanitize-dump-payload", "yes"]);
    for body in [
        &b""[..],
        b"\0\x20abc",
        b"\0\xc4abc",
        b"\0\xc3\x02\x05\x01a",
        b"\x01\0",
        b"\x02\0",
        b"\x04\0",
        b"\x05\0",
        b"\x02\x02\x01a\x01a",
        b"\x04\x02\x01a\x01b\x01a\x01c",
        b"\x05\x01\x01a\x00\x00\x00\x00\x00\x00\xf8\x7f",
        b"\x0b\x08\x02\0\0\0\x01\0\0\0",
        b"\x09\x02\x01\xff",
        b"\xc8\x01",
        // Valid payloads, to show that the others are rejected for their content. Bytes after a value are ignored.
        b"\0\x01a",
        b"\0\x01abc",
        b"\x03\x02\x01a\xfe\x01b\x031.5",
        b"\x09\x0a\x01\x01a\x02\x01bc?\xff",
        b"\x0a\x13\x13\0\0\0\x10\0\0\0\x03\0\0\x01a\x03\x01b\x03\xf2\xff",
    ] {
        let mut payload = body.to_vec();
        ringfort_rdb::write::seal(9, &mut payload);
        let theirs = client.try_call(&[&b"RESTORE"[..], b"k", b"0", &payload, b"REPLACE"]);
        let ours = restore(&payload, BYTES_MAX);
        let ours = ours.map(|_| "OK".to_owned()).map_err(|error| format!("ERR {error}"));
        assert_eq!(ours, theirs.map(|_| "OK".to_owned()), "{}", body.escape_ascii());
    }
}
