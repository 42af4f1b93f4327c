//! Reads whole RDB files that a real server saved.

use std::{collections::BTreeMap, path::Path};

use ringfort_rdb::{FileError, FileLimits, FileReader, KeyRecord, Record, Value};

use super::{BYTES_MAX, client::Client, generate, sorted, write};
use crate::values;

const LIMITS: FileLimits = FileLimits { record_bytes_max: BYTES_MAX, expanded_bytes_max: BYTES_MAX };
const EXPIRY: u64 = 4_102_444_800_123;
const KEYS_LEN: usize = 150;

fn saved(client: &mut Client) -> Vec<u8> {
    client.call(&["SAVE"]);
    let mut setting =
        |name| String::from_utf8(client.texts(&["CONFIG", "GET", name]).remove(1)).expect("a path is text");
    let path = Path::new(&setting("dir")).join(setting("dbfilename"));
    std::fs::read(path).expect("the file was saved")
}

/// Reads all records of a file, feeding it in pieces of `len` bytes.
fn records(file: &[u8], len: usize) -> Result<Vec<Record>, FileError> {
    let mut reader = FileReader::new(LIMITS);
    let mut records = Vec::new();
    for piece in file.chunks(len) {
        reader.push(piece);
        while let Some(record) = reader.next_record()? {
            records.push(record);
        }
    }
    Ok(records)
}

fn keys(records: &[Record]) -> BTreeMap<(u64, &[u8]), &KeyRecord> {
    let keys = records.iter().filter_map(|record| match record {
        Record::Key(key) => Some(&**key),
        _ => None,
    });
    keys.map(|key| ((key.database, &key.key[..]), key)).collect()
}

#[test]
fn what_a_server_saves_is_read() {
    let Some(mut client) = Client::start() else { return };
    let values = generate(&values::value(client.has_field_expiry()), KEYS_LEN);
    for (n, value) in values.iter().enumerate() {
        write(&mut client, value);
        if n % 3 == 0 {
            client.call(&["PEXPIREAT", "k", &EXPIRY.to_string()]);
        }
        client.call(&["RENAME", "k", &format!("key:{n}")]);
        if n % 5 == 0 {
            client.call(&["MOVE", &format!("key:{n}"), "3"]);
        }
    }
    client.call(&["XADD", "stream", "7-1", "a", "b"]);
    client.call(&["XGROUP", "CREATE", "stream", "readers", "0"]);
    let library = "#!lua name=mine\nredis.register_function('one', function() return 1 end)";
    let has_functions = client.try_call(&["FUNCTION", "LOAD", library]).is_ok();
    for (policy, compression) in [("noeviction", "yes"), ("allkeys-lru", "no"), ("allkeys-lfu", "yes")] {
        client.call(&["CONFIG", "SET", "maxmemory-policy", policy]);
        client.call(&["CONFIG", "SET", "rdbcompression", compression]);
        let file = saved(&mut client);
        let read = records(&file, file.len()).expect("it is whole");
        assert_eq!(read.last(), Some(&Record::End));
        assert!(read.iter().any(|record| matches!(record, Record::Aux(name, _) if name == b"redis-bits")));
        assert_eq!(read.contains(&Record::Function(library.into())), has_functions);
        let keys = keys(&read);
        assert_eq!(keys.len(), KEYS_LEN + 1);
        for (n, value) in values.iter().enumerate() {
            let key = keys[&(if n % 5 == 0 { 3 } else { 0 }, format!("key:{n}").as_bytes())];
            assert!(sorted(&key.value) == sorted(value), "key:{n} is {:?}", key.value);
            assert_eq!(key.expires_ms, (n % 3 == 0).then_some(EXPIRY));
            assert_eq!(
                (key.idle_s.is_some(), key.frequency.is_some()),
                (policy == "allkeys-lru", policy == "allkeys-lfu")
            );
        }
        assert!(
            matches!(&keys[&(0, &b"stream"[..])].value, Value::Stream(stream) if stream.groups.len() == 1)
        );
        for len in [1, 7, 4096] {
            assert!(records(&file, len).as_ref() == Ok(&read), "in pieces of {len} bytes");
        }
    }
}

#[test]
fn a_damaged_file_is_refused() {
    let Some(mut client) = Client::start() else { return };
    client.call(&["SET", "k", "some text"]);
    client.call(&["RPUSH", "l", "a", "b"]);
    let file = saved(&mut client);
    for at in 0..file.len() - 8 {
        let mut damaged = file.clone();
        damaged[at] ^= 0x10;
        let read = records(&damaged, file.len());
        let is_whole = read.as_ref().is_ok_and(|records| records.last() == Some(&Record::End));
        assert!(!is_whole, "byte {at} was changed: {read:?}");
        assert_ne!(records(&file[..at], 5).expect("it only ends early").last(), Some(&Record::End));
    }
}
