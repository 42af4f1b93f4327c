//! Payloads recorded from several server versions, for encodings that the server of the other tests does not write.

use ringfort_rdb::{
    Hash, PayloadError, ReadError, SortedSet, Stream, StreamConsumer, StreamEntries, StreamGroup, StreamId,
    StreamPending, Texts, Value, restore,
};

const BYTES_MAX: usize = 1 << 20;
const EXPIRY: u64 = 4_102_444_800_000;

fn hash(fields: &[(&str, &str, Option<u64>)]) -> Value {
    let mut hash = Hash::default();
    fields.iter().for_each(|(field, value, expiry)| hash.push(field.as_bytes(), value.as_bytes(), *expiry));
    Value::Hash(hash)
}

#[test]
fn ziplists_of_redis_6() {
    let list = restore(
        b"\x0e\x01\xc3@A@\x80\x04\x80\0\0\x006 \x03\x1f\x0b\0\0\xf1\x02\xfd\x02\xfe\x0d\x03\xfe\xff\x03\xfe\x7f\x03\xc0\x7f\
          \xff\x04\xf0\0\x80\0\x05\xd0\xff\xff\x7f\xff\x06\xe0 \"\0\x80 \x03\x0a\0\x0a\x04text\x06@Fx\xe0;\0\x01x\xff\x09\0\
          \xaa\xe8\xbe\xca\x89\xf9\xc0\x11",
        BYTES_MAX,
    );
    let long = "x".repeat(70);
    let numbers = ["0", "12", "13", "-1", "127", "-129", "32768", "-8388609", "2147483648"];
    assert_eq!(list, Ok(Value::List(Texts::from_iter(numbers.iter().copied().chain(["text", &long])))));

    let small = restore(
        b"\x0d\x18\x18\0\0\0\x13\0\0\0\x04\0\0\x01f\x03\x01v\x03\x01n\x03\xc0,\x01\xff\x09\0h\x09*\xd1\xe5\xc5\x87\x0b",
        BYTES_MAX,
    );
    assert_eq!(small, Ok(hash(&[("f", "v", None), ("n", "300", None)])));

    let mut scores = SortedSet::default();
    [("b", f64::NEG_INFINITY), ("a", 1.5), ("7", 3.0)].iter().for_each(|(member, score)| {
        scores.push(member.as_bytes(), *score);
    });
    let sorted_set = restore(
        b"\x0c  \0\0\0\x1d\0\0\0\x06\0\0\x01b\x03\x04-inf\x06\x01a\x03\x031.5\x05\xf8\x02\xf4\xff\x09\0\xd8\x0f\0\x03\x1a\
          \xb8\xf6\xc2",
        BYTES_MAX,
    );
    assert_eq!(sorted_set, Ok(Value::SortedSet(scores)));
}

/// The expected stream. Entry `5-2` was deleted, and two of the other three were delivered.
fn stream(at_ms: u64) -> Stream {
    let id = |ms, seq| StreamId { ms, seq };
    let mut entries = StreamEntries::default();
    entries.push(id(5, 1), ["a", "1", "b", "2"]);
    entries.push(id(7, 0), ["other", "y"]);
    entries.push(id(8, 0), ["a", "z", "b", "z"]);
    let pending = |id| StreamPending { id, consumer: 0, delivered_ms: at_ms, deliveries: 1 };
    let group = StreamGroup {
        name: b"g".to_vec(),
        last_delivered_id: id(7, 0),
        entries_read: None,
        pending: vec![pending(id(5, 1)), pending(id(7, 0))],
        consumers: vec![StreamConsumer { name: b"c".to_vec(), seen_ms: at_ms, active_ms: Some(at_ms) }],
    };
    Stream {
        entries,
        last_id: id(8, 0),
        max_deleted_id: StreamId::default(),
        entries_added: 3,
        groups: vec![group],
    }
}

#[test]
fn streams_of_redis_6() {
    let read = restore(
        b"\x0f\x01\x10\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x01\xc3@K@R\x12R\0\0\0\x1f\0\x03\x01\x01\x01\x02\x01\x81a\x02\x81b\
          \x02\0 \x09\0\0 \x01@\x11\x02\x05\x01\x03`\x09\x03\x81x\x02\x80 \x0c@\x1a\x0f\xdf\xff\x02\x01\x01\x85other\x06\
          \x81y\x02\x06 -\0\x03@\x14\x01\x81z@\x02\x02\x05\x01\xff\x03\x08\0\x01\x01g\x07\0\x02\0\0\0\0\0\0\0\x05\0\0\0\0\
          \0\0\0\x01\xd5pJ\xa4\xa2\x01\0\0\x01\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\0\xd5pJ\xa4\xa2\x01\0\0\x01\x01\x01c\xd5pJ\
          \xa4\xa2\x01\0\0\x02\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\0\x09\0\xb1Y5\x88\xcd\
          \x91H\x94",
        BYTES_MAX,
    );
    assert_eq!(read, Ok(Value::Stream(Box::new(stream(0x01a2_a44a_70d5)))));
}

#[test]
fn streams_of_redis_8() {
    let read = restore(
        b"\x1b\x01\x10\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x01\xc3@K@R\x12R\0\0\0\x1f\0\x03\x01\x01\x01\x02\x01\x81a\x02\x81b\
          \x02\0 \x09\0\0 \x01@\x11\x02\x05\x01\x03`\x09\x03\x81x\x02\x80 \x0c@\x1a\x0f\xdf\xff\x02\x01\x01\x85other\x06\
          \x81y\x02\x06 -\0\x03@\x14\x01\x81z@\x02\x02\x05\x01\xff\x03\x08\0\x05\x01\x05\x02\x04\x01\x01g\x07\0\x81\xff\
          \xff\xff\xff\xff\xff\xff\xff\x02\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x01\xb5qJ\xa4\xa2\x01\0\0\x01\0\0\0\0\0\0\0\x07\
          \0\0\0\0\0\0\0\0\xb5qJ\xa4\xa2\x01\0\0\x01\x01\x01c\xb5qJ\xa4\xa2\x01\0\0\xb5qJ\xa4\xa2\x01\0\0\x02\0\0\0\0\0\0\
          \0\x05\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\0\0@d@d\0\0\0\x0e\0\x80\xe2\x9a\xdb\xbe0\x15\xd0",
        BYTES_MAX,
    );
    let at = StreamId { ms: 5, seq: 2 };
    let expected = Stream { max_deleted_id: at, entries_added: 4, ..stream(0x01a2_a44a_71b5) };
    assert_eq!(read, Ok(Value::Stream(Box::new(expected))));

    // This stream carries the state of idempotent producers, which is skipped.
    let idempotent = restore(
        b"\x1b\x01\x10\0\0\x01\xa2\xa4Jq\xb6\0\0\0\0\0\0\0\0\x1c\x1c\0\0\0\x0a\0\x01\x01\0\x01\x01\x01\x81a\x02\0\x01\x02\
          \x01\0\x01\0\x01\x01\x01\x04\x01\xff\x01\x81\0\0\x01\xa2\xa4Jq\xb6\0\x81\0\0\x01\xa2\xa4Jq\xb6\0\0\0\x01\0@d@d\
          \x01\x08producer\x01\x03two\x81\0\0\x01\xa2\xa4Jq\xb6\0\x01\0\x0e\0\x19d~k\xd6\xb6\xa7\xa9",
        BYTES_MAX,
    );
    assert!(matches!(idempotent, Ok(Value::Stream(stream)) if stream.entries.len() == 1));

    // This stream has a pending entry without an owner, which no other format can represent.
    let unowned = restore(
        b"\x1b\x01\x10\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x01\xc3 &\x10&\0\0\0\x0f\0\x02\x01\0\x01\x01\x01\x81a\x02\0\x01@\
          \x0a@\x0c\0\x04`\x09@\0\x02\x04\x01\xff\x02\x05\x02\x05\x01\0\0\x02\x01\x01g\x05\x02\x02\x02\0\0\0\0\0\0\0\x05\0\
          \0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x02\xb6qJ\xa4\xa2\x01\0\0\x01\x01\x01c\xb6\
          qJ\xa4\xa2\x01\0\0\xb6qJ\xa4\xa2\x01\0\0\x01\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x02\x01\0\0\0\0\0\0\0\x05\0\0\0\0\0\
          \0\0\x01@d@d\0\0\0\x0e\0+\xee_`B!\xcb\xfd",
        BYTES_MAX,
    );
    assert_eq!(unowned, Err(PayloadError::Value(ReadError::Unsupported(27))));
}

#[test]
fn fields_that_expire() {
    let small = [("f", "v", Some(EXPIRY)), ("g", "w", None)];
    let by_time = [("f", "v", Some(EXPIRY)), ("h", "x", Some(EXPIRY + 7)), ("g", "w", None)];
    let as_set = [("f", "v", Some(EXPIRY)), ("g", "w", None), ("h", "x", Some(EXPIRY + 7))];
    for (payload, fields) in [
        // Redis 7.4.
        (
            &b"\x19\0\xd8\xc3,\xbb\x03\0\0\x1f\x1f\0\0\0\x06\0\x81f\x02\x81v\x02\xf4\0\xd8\xc3,\xbb\x03\0\0\x09\x81g\x02\
               \x81w\x02\0\x01\xff\x0c\0\x846\xd9\x88\x88\x06\xec\x99"[..],
            &small[..],
        ),
        (
            b"\x18\0\xd8\xc3,\xbb\x03\0\0\x03\x01\x01f\x01v\x08\x01h\x01x\0\x01g\x01w\x0c\0o\x89\x85\xeaG x\x19",
            &by_time,
        ),
        // Valkey 9.1.
        (
            b"\x16\x03\x01f\x01v\0\xd8\xc3,\xbb\x03\0\0\x01g\x01w\xff\xff\xff\xff\xff\xff\xff\xff\x01h\x01x\x07\xd8\xc3,\xbb\
              \x03\0\0P\0\x96\xa05\x84\xb3*\x88\x8a",
            &as_set,
        ),
    ] {
        assert_eq!(restore(payload, BYTES_MAX), Ok(hash(fields)));
    }
}

#[test]
fn arrays_of_redis_8_are_refused() {
    let array = restore(b"\x1c\x01\0\0\x03\x05hello\x0e\0n\x804c2Vwj", BYTES_MAX);
    assert_eq!(array, Err(PayloadError::Value(ReadError::Unsupported(28))));
}
