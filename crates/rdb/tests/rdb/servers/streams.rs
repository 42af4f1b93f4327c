//! Exchanges streams with a real server: entries, groups, consumers and pending entries.

use ringfort_rdb::{Dialect, Stream, StreamId, Value, dump, restore};
use ringfort_resp::reply;

use super::{BYTES_MAX, client::Client, generate};
use crate::values;

fn dumped(client: &mut Client) -> Stream {
    match restore(&client.text(&["DUMP", "k"]), BYTES_MAX) {
        Ok(Value::Stream(stream)) => *stream,
        other => panic!("no stream: {other:?}"),
    }
}

fn id(text: &reply::Value) -> StreamId {
    let text = String::from_utf8_lossy(text.as_bytes().expect("an ID is a text")).into_owned();
    let (ms, seq) = text.split_once('-').expect("an ID has two parts");
    StreamId { ms: ms.parse().expect("a number"), seq: seq.parse().expect("a number") }
}

/// Adds about 400 entries with varying fields and large gaps between IDs, and deletes every seventh.
fn fill(client: &mut Client) {
    for n in 1..400_u64 {
        let at = format!("{}-{}", n / 3 * 1_000_003, (n % 3) * 70_000 + 1);
        let (a, b) = (format!("value {n}"), (n * n).to_string());
        let fields: &[&str] =
            if n % 10 == 0 { &["other", &a, "x", "", "a", &b] } else { &["a", &a, "b", &b] };
        client.call(&[&["XADD", "k", &at], fields].concat());
        if n % 7 == 0 {
            client.call(&["XDEL", "k", &at]);
        }
    }
}

#[test]
fn entries_are_read_as_they_are() {
    let Some(mut client) = Client::start() else { return };
    fill(&mut client);
    let stream = dumped(&mut client);
    let range = client.call(&["XRANGE", "k", "-", "+"]);
    let range = range.elements().expect("an array");
    assert_eq!(stream.entries.len(), range.len());
    for ((at, texts), entry) in stream.entries.iter().zip(range) {
        let entry = entry.elements().expect("an entry is an array");
        assert_eq!(at, id(&entry[0]));
        let same = entry[1].elements().expect("fields are an array").iter();
        assert!(texts.eq(same.map(|text| text.as_bytes().expect("a text"))), "the fields of {at:?}");
    }
    assert_eq!(stream.last_id, StreamId { ms: 133 * 1_000_003, seq: 1 });
}

#[test]
fn groups_are_read_as_they_are() {
    let Some(mut client) = Client::start() else { return };
    fill(&mut client);
    client.call(&["XGROUP", "CREATE", "k", "first", "0"]);
    client.call(&["XGROUP", "CREATE", "k", "idle", "$"]);
    for (consumer, count) in [("a", "10"), ("b", "150"), ("a", "20")] {
        client.call(&["XREADGROUP", "GROUP", "first", consumer, "COUNT", count, "STREAMS", "k", ">"]);
    }
    client.call(&["XACK", "k", "first", "1000003-1"]);
    let stream = dumped(&mut client);
    let names: Vec<_> = stream.groups.iter().map(|group| &group.name[..]).collect();
    assert_eq!(names, [&b"first"[..], b"idle"]);
    let group = &stream.groups[0];
    assert!(stream.groups[1].consumers.is_empty());
    assert_eq!(group.pending.len(), 179);
    for (at, consumer) in group.consumers.iter().enumerate() {
        let name = String::from_utf8_lossy(&consumer.name).into_owned();
        let pending = client.call(&["XPENDING", "k", "first", "-", "+", "1000", &name]);
        let pending = pending.elements().expect("an array");
        let ours: Vec<_> = group.pending.iter().filter(|pending| pending.consumer == at).collect();
        assert_eq!(ours.len(), pending.len());
        for (ours, theirs) in ours.iter().zip(pending) {
            let theirs = theirs.elements().expect("an array");
            assert_eq!((ours.id, Some(ours.deliveries as i64)), (id(&theirs[0]), theirs[3].as_integer()));
        }
    }
}

#[test]
fn a_server_restores_streams_that_are_written_here() {
    let Some(mut client) = Client::start() else { return };
    // Streams are written in the format of Redis 7.2.
    if !ringfort_testing::require("Redis 7.2", client.has_active_times()) {
        return;
    }
    for value in generate(&values::stream(), 100) {
        client.call(&[&b"RESTORE"[..], b"k", b"0", &dump(&value, Dialect::Redis), b"REPLACE"]);
        let Value::Stream(ours) = value else { unreachable!("only streams are drawn") };
        let mut theirs = dumped(&mut client);
        // Compare the groups in order of their names, which is how servers store them.
        theirs.groups.sort_by(|a, b| a.name.cmp(&b.name));
        assert_eq!(theirs, *ours);
    }
}
