//! Tests of RESTORE: its options, the payloads of other servers, and what it refuses.

use ringfort_rdb::{
    self as rdb, Dialect, FileError, FileLimits, FileReader, Hash, Record, Value, dump, write,
};
use ringfort_resp::{Command, Rules, level};

use crate::{
    commands::testing::{START_MS, Session},
    types::stream::ImageReader,
};

/// Redis 8.8's dump of a stream whose only entry, 5-1, was delivered to `w1` of the group `senders` and then released.
const RELEASED: &str = "\
    1b01100000000000000005000000000000000121210000000a0001010001010182746f030001020100010001846465736b050401ff01050105\
    01000001010773656e6465727305010101000000000000000500000000000000010000000000000000010102773138b883aea201000038b883\
    aea2010000000100000000000000050000000000000001406440640000000e00aaea47e88860d0b2";

fn bytes_of(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

fn sealed(version: u16, value: &[u8]) -> Vec<u8> {
    let mut payload = value.to_vec();
    write::seal(version, &mut payload);
    payload
}

fn at_level(level: u16) -> Session {
    let slot = ringfort_testing::slot_of(b"k").0;
    let mut session = Session { store: crate::Store::new(slot, slot), ..Session::new() };
    session.store.set_rules(Rules::at(level));
    session
}

fn dumped(session: &mut Session) -> Vec<u8> {
    let reply = session.run_args(Command::Dump, &[b"k"]);
    ringfort_resp::reply::parse(&reply).unwrap().unwrap().0.as_bytes().unwrap().to_vec()
}

fn restore(session: &mut Session, ttl: &str, payload: &[u8], options: &str) -> String {
    let mut args = vec![&b"k"[..], ttl.as_bytes(), payload];
    args.extend(options.split_whitespace().map(str::as_bytes));
    String::from_utf8(session.run_args(Command::Restore, &args)).unwrap().trim_end().to_owned()
}

#[test]
fn options_say_what_is_replaced_and_when_it_expires() {
    let (mut session, payload) = (Session::new(), dump(&Value::String(b"v".into()), Dialect::Redis));
    assert_eq!(restore(&mut session, "5000", &payload, "IDLETIME 70"), "+OK");
    session.script("OBJECT IDLETIME k -> :70 \n PTTL k -> :5000 \n GET k -> $1|v \n DUMP none -> $-1");
    assert_eq!(restore(&mut session, "0", &payload, ""), "-BUSYKEY Target key name already exists.");
    assert_eq!(restore(&mut session, "0", &payload, "REPLACE"), "+OK");
    session.script("PTTL k -> :-1");
    assert_eq!(restore(&mut session, &START_MS.to_string(), &payload, "REPLACE ABSTTL"), "+OK");
    session.script("DBSIZE -> :0");
}

#[test]
fn a_payload_that_is_refused_replaces_nothing() {
    let mut session = Session::new();
    session.run("SET k old");
    let mut expiring = Hash::default();
    expiring.push(b"f", b"v", Some(START_MS + 1));
    expiring.push(b"f", b"v", None);
    let far_apart = (0..1000).chain([0]).map(|n| n.to_string()).collect();
    for (value, error) in [
        (Value::Set(far_apart), "-ERR Bad data format"),
        (Value::List(Default::default()), "-ERR Bad data format"),
        (Value::Hash(expiring), "-ERR Bad data format"),
    ] {
        let mut payload = dump(&value, Dialect::Redis);
        assert_eq!(restore(&mut session, "0", &payload, "REPLACE"), error);
        let version_at = payload.len() - 10;
        payload[version_at] = 77;
        assert_eq!(
            restore(&mut session, "0", &payload, "REPLACE"),
            "-ERR DUMP payload version or checksum are wrong"
        );
    }
    let mut damaged = dump(&Value::String(b"v".into()), Dialect::Redis);
    damaged[2] ^= 1;
    assert!(restore(&mut session, "0", &damaged, "REPLACE").ends_with("checksum are wrong"));
    // A set as a listpack of 3 MiB.
    let mut packed = vec![20];
    write::text(&vec![1; 3 << 20], &mut packed);
    write::seal(11, &mut packed);
    session.store.set_rules(Rules::at(level::SCRIPTS));
    assert!(restore(&mut session, "0", &packed, "REPLACE").contains("copy the value in parts"));
    session.script("GET k -> $3|old");
}

#[test]
fn a_released_entry_stays_pending_until_any_consumer_claims_it() {
    let payload = bytes_of(RELEASED);
    assert_eq!(restore(&mut at_level(level::SCRIPTS), "0", &payload, ""), "-ERR Bad data format");
    let mut session = at_level(level::BOUNDS);
    let growth = session.store.growth_max(0, Command::Restore, &[b"k", b"0", &payload]);
    assert_eq!(restore(&mut session, "0", &payload, ""), "+OK");
    assert!(session.store.logical_bytes() <= growth);
    assert_eq!(dumped(&mut session), payload);

    let (stream, mut image) = (session.store.stream_at("k".into(), 0).unwrap(), Vec::new());
    stream.write_items(0, 1 << 20, &mut image);
    let (mut reader, mut rest) = (ImageReader::default(), &image[..]);
    while !rest.is_empty() {
        reader.take(&mut rest).unwrap();
    }
    assert!(reader.finish().unwrap().groups.has_released(), "a snapshot keeps the entry");

    // These are the answers of Redis 8.8.
    session.script(
        "XPENDING k senders - + 9 -> *1|*4|$3|5-1|$0||:-1|:1
         XGROUP DELCONSUMER k senders w1 -> :0
         XPENDING k senders -> *4|:1|$3|5-1|$3|5-1|*0
         XAUTOCLAIM k senders w2 99999999999999 0 JUSTID -> *3|$3|0-0|*1|$3|5-1|*0
         XPENDING k senders - + 9 -> *1|*4|$3|5-1|$2|w2|:0|:1",
    );
    assert_eq!(dumped(&mut session)[0], write::stream::code(true));
    assert_eq!(restore(&mut session, "0", &payload, "REPLACE"), "+OK");
    session.script("XGROUP DESTROY k senders -> :1");
}

#[test]
fn a_file_gives_released_entries_to_a_consumer_of_their_own() {
    let mut session = at_level(level::BOUNDS);
    assert_eq!(restore(&mut session, "0", &bytes_of(RELEASED), ""), "+OK");
    session.script("XGROUP CREATECONSUMER k senders released -> :1");
    for format in [write::file::Format::Common, write::file::Format::Redis] {
        let mut file = Vec::new();
        write::file::header(format, &mut file);
        session.store.export(format, START_MS, &mut Default::default(), &mut file).unwrap();
        let mut reader =
            FileReader::new(FileLimits { record_bytes_max: 1 << 20, expanded_bytes_max: 1 << 20 });
        reader.push(&file);
        let Ok(Some(Record::Key(key))) = reader.next_record() else { panic!("no key") };
        let Value::Stream(stream) = key.value else { panic!("no stream") };
        let group = &stream.groups[0];
        assert_eq!(
            (group.consumers.len(), &group.consumers[group.pending[0].consumer].name[..]),
            (3, &b"released-2"[..])
        );
    }
}

#[test]
fn the_list_of_released_entries_must_match_the_pending_ones() {
    let payload = bytes_of(RELEASED);
    // The list, of one ID, is followed by 7 bytes about producers and by the trailer.
    let (head, list) = payload[..payload.len() - 17].split_at(payload.len() - 34);
    let id = &list[1..];
    for list in [vec![0], [&[2], id, id].concat(), [&[1][..], &[9; 16]].concat()] {
        let mut value = [head, &list].concat();
        write::stream::no_producers(&mut value);
        assert_eq!(
            restore(&mut at_level(level::BOUNDS), "0", &sealed(14, &value), ""),
            "-ERR Bad data format"
        );
    }
}

#[test]
fn what_is_foreign_is_named() {
    let holds = |what: &str| format!("-ERR the payload holds {what}, which Ringfort does not support");
    let wrong = "-ERR DUMP payload version or checksum are wrong";
    for (version, value, error) in [
        (14, &b"\x1c\x01\0\0\x03\x05hello"[..], holds("an array")),
        (14, b"\x07\x81\xbd\xe7-\xa2\xbb\x1e\xb4\0\0", holds("a vector set (module type 'vectorset')")),
        (80, b"\x07\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03\0", holds("a value of the module type 'ReJSON-RL'")),
        (14, b"\xf3\x01\0\xf5\xc4\x28\x02\x05\0\0\x01v", holds("key metadata of the module class 'KMT1'")),
        (80, b"\x1c\0", holds("a value of the unknown RDB type 28")),
        (10, b"\xf5\x01x", "-ERR the payload holds function libraries; use FUNCTION RESTORE".into()),
        (
            15,
            b"\0\x01v",
            format!(
                "{wrong}: the payload has RDB version 15, but only those up to 14 (Redis 8.8) and 80 (Valkey 9.1) can be read"
            ),
        ),
    ] {
        let (mut session, mut payload) = (at_level(level::BOUNDS), sealed(version, value));
        session.run("SET k old");
        assert_eq!(restore(&mut session, "0", &payload, "REPLACE"), error);
        let before = if version == 15 { wrong } else { "-ERR Bad data format" };
        assert_eq!(restore(&mut at_level(level::SCRIPTS), "0", &payload, ""), before);
        payload[1] ^= 1;
        assert_eq!(restore(&mut session, "0", &payload, "REPLACE"), wrong);
        session.script("GET k -> $3|old");
    }
}

#[test]
fn each_version_of_a_document_is_restored_and_dumped_as_text() {
    let payload = |fields: &[u8]| sealed(9, &[b"\x07\x81\x45\xe2\x52\x38\xdf\x91\x2c", fields].concat());
    let text = b"\x03\x05\x0e{\"a\":[7,true]}\0";
    for fields in [
        &text[..],
        b"\0\x02\x20\x02\x01\x02\x40\x80\x05\x01a\x02\x40\x40\x02\x02\x02\x08\x02\x07\x02\x10\x05\xc0\x01\0",
        b"\x02\x05\x0e{\"a\":[7,true]}\x02\x01\x05\x01x\x05\x01y\0",
        b"\x04\x05\x06\xa1\x61a\x82\x07\xf5\0",
    ] {
        let mut session = at_level(9);
        assert_eq!(restore(&mut session, "0", &payload(fields), ""), "+OK");
        for len in 1..fields.len() {
            assert_eq!(
                restore(&mut session, "0", &payload(&fields[..len]), "REPLACE"),
                "-ERR Bad data format"
            );
        }
        assert_eq!(dumped(&mut session), payload(text));
    }
}

#[test]
fn a_number_of_valkey_is_refused_instead_of_rounded() {
    let payload = sealed(9, b"\x07\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03\x05\x1418446744073709551617\0");
    let reply = restore(&mut at_level(10), "0", &payload, "");
    assert!(reply.starts_with("-ERR JSON number has more digits"), "{reply}");
    assert_eq!(super::modules::restored_len(&payload), Err(reply[1..].to_owned()));
    assert_eq!(restore(&mut at_level(9), "0", &payload, ""), "+OK");
}

#[test]
fn the_estimate_covers_a_short_document_that_grows_much() {
    use ringfort_rdb::FieldReader;
    use ringfort_rdb::payload::Parts;

    use super::modules::{estimated_len, restored_len};

    // Control characters, doubles with exponents, and booleans in CBOR.
    for fields in [
        [&b"\0\x02\x02\x05\x3c"[..], &[1; 60]].concat(),
        format!("\x03\x05\x3f[{}0]", "1e15,".repeat(12)).into_bytes(),
        [&b"\x04\x05\x3e\x98\x3c"[..], &[0xf4; 60]].concat(),
    ] {
        let payload = sealed(9, &[&b"\x07\x81\x45\xe2\x52\x38\xdf\x91\x2c"[..], &fields[..], b"\0"].concat());
        let reader = FieldReader::of(&Parts::extended(&payload, 0).unwrap()).unwrap();
        assert!(restored_len(&payload).unwrap() <= estimated_len(reader));
    }
}

#[test]
fn only_the_filters_of_redis_are_restored_and_only_at_their_level() {
    let mut session = at_level(9);
    session.run("BF.INSERT k CAPACITY 1 ITEMS a b c d");
    let payload = dumped(&mut session);
    assert_eq!(restore(&mut session, "0", &payload, "REPLACE"), "+OK");
    assert_eq!(dumped(&mut session), payload);
    assert!(restore(&mut at_level(8), "0", &payload, "").contains("'MBbloom--'"));
    let of_valkey = sealed(80, b"\x07\x81\x6e\x5a\x28\x99\xf9\x6d\xac\x01\0");
    assert!(restore(&mut session, "0", &of_valkey, "REPLACE").contains("'bloomfltr'"));
}

#[test]
fn metadata_is_dropped_if_its_module_allows_that() {
    // Two classes: one with an integer and a double, and one with a float and a string.
    let metadata = b"\xf3\x02\x01\xf5\xc4\x28\x02\x05\x0412345678\0\x09\xf6\xc4\x28\x031234\x05\x02ab\0";
    let stream = bytes_of(RELEASED);
    for (value, kind) in [(&b"\0\x01v"[..], "+string"), (&stream[..stream.len() - 10], "+stream")] {
        let (mut session, payload) = (at_level(level::BOUNDS), sealed(14, &[metadata, value].concat()));
        assert_eq!(restore(&mut session, "0", &payload, ""), "+OK");
        assert_eq!(session.run("TYPE k"), kind);
        assert_eq!(restore(&mut at_level(level::SCRIPTS), "0", &payload, ""), "-ERR Bad data format");
    }
    for len in 1..=metadata.len() {
        let payload = sealed(14, &metadata[..len]);
        assert_eq!(restore(&mut at_level(level::BOUNDS), "0", &payload, ""), "-ERR Bad data format");
    }
}

/// The payload of a listpack of `len` strings of 2,000 bytes, which repeat after `period` of them.
fn listpack(code: u8, len: usize, period: usize) -> Vec<u8> {
    let mut packed = [&(7 + 2004 * len as u32).to_le_bytes()[..], &(len as u16).to_le_bytes()].concat();
    for n in 0..len {
        packed.extend([&[0xe7, 0xd0], format!("{:02000}", n % period).as_bytes(), &[0x0f, 0xd2]].concat());
    }
    packed.push(0xff);
    let mut value = vec![code];
    write::text(&packed, &mut value);
    sealed(11, &value)
}

#[test]
fn a_large_listpack_is_restored_in_parts() {
    let (hash, set) = (16, 20);
    let (mut session, payload) = (at_level(level::BOUNDS), listpack(hash, 1200, 1200));
    let growth = session.store.growth_max(0, Command::Restore, &[b"k", b"0", &payload]);
    assert_eq!(restore(&mut session, "0", &payload, ""), "+OK");
    assert!(growth.abs_diff(session.store.logical_bytes()) < growth / 20, "{growth}");
    assert!(restore(&mut at_level(level::SCRIPTS), "0", &payload, "").ends_with("copy the value in parts"));
    for damaged in [listpack(set, 701, 700), listpack(hash, 601, 601), listpack(set, 0, 1)] {
        assert_eq!(restore(&mut session, "0", &damaged, "REPLACE"), "-ERR Bad data format");
    }
    session.script("HLEN k -> :600");
}

#[test]
fn a_payload_that_expands_too_far_is_refused_with_the_limits() {
    // A compressed string of one byte that claims to expand to 128 MiB.
    let payload = sealed(11, b"\0\xc3\x01\x80\x08\0\0\0x");
    let error = restore(&mut at_level(level::BOUNDS), "0", &payload, "");
    assert!(
        error.contains("an element may have 32 MiB, a listpack 64 MiB, and the whole value 512 MiB"),
        "{error}"
    );
}

/// Cuts an RDB file into its keys, each with the payload that DUMP would have given.
fn payloads_in(file: &[u8]) -> Vec<(Vec<u8>, Vec<u8>)> {
    let version = str::from_utf8(&file[6..9]).unwrap().parse().unwrap();
    let mut reader = FileReader::new(FileLimits { record_bytes_max: 1 << 20, expanded_bytes_max: 1 << 20 });
    let (mut payloads, mut start) = (Vec::new(), 0);
    // With one byte at a time, the reader returns each record exactly at its end.
    for end in 1..=file.len() {
        reader.push(&file[end - 1..end]);
        let key = match reader.next_record() {
            Ok(None) => continue,
            Ok(Some(Record::Key(record))) => Some(record.key),
            Err(FileError::Key { key, .. }) => Some(key),
            other => other.map(|_| None).unwrap(),
        };
        let record = &file[core::mem::replace(&mut start, end)..end];
        if let Some(key) = key {
            let mut name = Vec::new();
            write::text(&key, &mut name);
            let at = record.windows(name.len()).position(|bytes| bytes == name).unwrap();
            payloads
                .push((key, sealed(version, &[&record[at - 1..at], &record[at + name.len()..]].concat())));
        }
    }
    payloads
}

/// The entries of a payload as text, sorted where their order means nothing.
fn content(payload: &[u8]) -> Vec<String> {
    let mut entries: Vec<_> = match rdb::restore(payload, usize::MAX) {
        Ok(Value::Set(set)) => set.iter().map(|member| format!("{member:?}")).collect(),
        Ok(Value::Hash(hash)) => hash.iter().map(|field| format!("{field:?}")).collect(),
        Ok(Value::SortedSet(set)) => set.iter().map(|entry| format!("{entry:?}")).collect(),
        other => vec![format!("{:?}", other.unwrap())],
    };
    entries.sort();
    entries
}

/// The files are sample data outside the repository, in the folder `shared` beside it or in `RINGFORT_SHARED`.
#[test]
fn the_values_in_files_of_redis_and_valkey_are_restored() {
    let Some(folder) = ringfort_testing::sample_files() else { return };
    let folder = folder.join("written");
    for (name, len) in [
        ("redis-7.0-all", 26),
        ("redis-8.8-all", 28),
        ("redis-8.8-cluster-lfu", 27),
        ("redis-8.8-stream-extras", 4),
        ("redis-8.8-vector-set", 3),
        ("valkey-9.1-all", 28),
        ("valkey-9.1-cluster-lfu", 27),
    ] {
        let payloads = payloads_in(&std::fs::read(folder.join(format!("{name}.rdb"))).unwrap());
        assert_eq!(payloads.len(), len, "{name}");
        for (key, payload) in payloads {
            let (mut session, context) = (at_level(level::BOUNDS), format!("{name}: {}", key.escape_ascii()));
            let reply = restore(&mut session, "0", &payload, "");
            if payload[0] == 7 {
                assert!(reply.contains("a vector set"), "{context}: {reply}");
                continue;
            }
            assert_eq!(reply, "+OK", "{context}");
            if key == b"nacked" {
                assert!(session.store.stream_at("k".into(), 0).unwrap().groups.has_released(), "{context}");
            } else {
                assert_eq!(content(&dumped(&mut session)), content(&payload), "{context}");
            }
        }
    }
}

#[test]
fn short_backlens_are_restored_only_from_their_level_on() {
    let text = vec![b'x'; 16_378];
    // A listpack of the text and the integer 1.
    let listpack =
        [&16_394_u32.to_le_bytes()[..], &[2, 0, 0xf0, 0xfa, 0x3f, 0, 0], &text, &[0x7f, 0xff, 1, 1, 0xff]];
    let mut packed = Vec::new();
    write::text(&listpack.concat(), &mut packed);
    let [hash, sorted_set, set, list] =
        [&[16][..], &[17], &[20], &[18, 1, 2]].map(|head| [head, &packed].concat());

    let (mut entries, mut stream) = (rdb::StreamEntries::default(), vec![19, 1]);
    let id = rdb::StreamId { ms: 1, seq: 1 };
    entries.push(id, &[&b"f"[..], &text].into_iter().collect::<rdb::Texts>());
    write::stream::blocks(&entries, rdb::Backlen::Short, &mut stream);
    write::stream::counters(1, [id, id, rdb::StreamId::MIN], 1, &mut stream);
    write::len(0, &mut stream);

    for value in [hash, sorted_set, set, list, stream] {
        let payload = sealed(11, &value);
        for old in [level::SCRIPTS, level::BOUNDS] {
            assert_eq!(restore(&mut at_level(old), "0", &payload, ""), "-ERR Bad data format");
        }
        let mut session = at_level(8);
        assert_eq!(restore(&mut session, "0", &payload, ""), "+OK");
        // The tools decode a value and encode it again, so they can load it into an older cluster.
        let encoded = dump(&rdb::restore(&payload, usize::MAX).unwrap(), Dialect::Redis);
        for payload in [dumped(&mut session), encoded] {
            assert_eq!(restore(&mut at_level(level::BOUNDS), "0", &payload, ""), "+OK");
        }
    }
}

/// The expected numbers are those of Redis 8.8.
#[test]
fn a_stream_from_before_redis_7_gets_the_lag_that_redis_derives() {
    let mut entries = rdb::StreamEntries::default();
    [4, 6, 8].into_iter().for_each(|ms| entries.push(rdb::StreamId { ms, seq: 0 }, ["f", "v"]));
    for (delivered, read, lag) in
        [(2, ":0", ":4"), (4, ":1", ":3"), (8, "$-1", "$-1"), (10, ":3", ":1"), (12, "$-1", "$-1")]
    {
        let mut value = vec![15, 1];
        write::stream::blocks(&entries, rdb::Backlen::Padded, &mut value);
        // Three entries, the last ID 10-0, and one group without consumers.
        value.extend([3, 10, 0, 1, 1, b'g', delivered, 0, 0, 0]);
        let payload = sealed(9, &value);
        let groups = |level, payload: &[u8]| {
            let mut session = at_level(level);
            assert_eq!(restore(&mut session, "0", payload, ""), "+OK");
            session.run("XADD k 20 f v");
            session.run("XINFO GROUPS k")
        };
        let new = 9;
        assert!(groups(new, &payload).ends_with(&format!("entries-read|{read}|$3|lag|{lag}")), "{delivered}");
        assert!(groups(new - 1, &payload).contains("entries-read|$-1"));
        // The tools decode a value and encode it again, so their result does not depend on the level.
        let encoded = dump(&rdb::restore(&payload, usize::MAX).unwrap(), Dialect::Redis);
        assert_eq!(groups(new - 1, &encoded), groups(new, &payload));
    }
}
