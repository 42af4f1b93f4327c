//! Executes the pieces of each type in a store, with failures and repetitions.

use ringfort_rdb::{Hash, SortedSet, StreamConsumer};
use ringfort_resp::reply::parse;
use ringfort_ring::SLOTS;
use ringfort_store::{ApplyContext, Store};

use super::*;

const YEAR_2100_MS: u64 = 4_102_444_800_000;

/// Returns a value of each type, with `len` elements that are padded with `bytes` bytes.
pub(in crate::load) fn values(len: u64, bytes: usize) -> [Value; 7] {
    let text = |n: u64| format!("{n}{}", "x".repeat(bytes)).into_bytes();
    let (mut hash, mut expiring, mut set) = (Hash::default(), Hash::default(), SortedSet::default());
    for n in 0..len {
        hash.push(&text(n), b"v", None);
        expiring.push(&text(n), b"v", (n % 3 == 0).then_some(YEAR_2100_MS + n));
        set.push(&text(n), [f64::INFINITY, f64::NEG_INFINITY, 1e-300, n as f64 / 7.0][n as usize % 4]);
    }
    let texts: Texts = (0..len).map(text).collect();
    [
        Value::String(text(len)),
        Value::List(texts.clone()),
        Value::Set(texts),
        Value::Hash(hash),
        Value::Hash(expiring),
        Value::SortedSet(set),
        Value::Stream(Box::new(stream(len, text))),
    ]
}

/// Returns a stream whose group has an owned, a deleted and a released pending entry.
fn stream(len: u64, text: impl Fn(u64) -> Vec<u8>) -> Stream {
    let id = |ms| StreamId { ms, seq: 1 };
    let mut stream =
        Stream { last_id: id(len + 9), max_deleted_id: id(1), entries_added: len + 2, ..Stream::default() };
    (0..len).for_each(|n| stream.entries.push(id(n + 3), [b"f".to_vec(), text(n)]));
    let pending = |ms, consumer| StreamPending { id: id(ms), consumer, delivered_ms: 77, deliveries: 2 };
    stream.groups.push(StreamGroup {
        name: b"group".to_vec(),
        last_delivered_id: id(3),
        entries_read: Some(2),
        pending: vec![pending(1, 0), pending(2, StreamPending::RELEASED), pending(3, 0)],
        consumers: vec![StreamConsumer { name: b"consumer".to_vec(), seen_ms: 78, active_ms: Some(77) }],
    });
    stream
}

pub(in crate::load) fn record(value: Value) -> KeyRecord {
    KeyRecord {
        database: 0,
        key: b"k".to_vec(),
        value: Content::Plain(value),
        expires_ms: Some(YEAR_2100_MS),
    }
}

/// A store that executes each piece three times: only its second half, then only its first half, then all of it.
struct Repeating {
    store: Store,
    piece: Vec<(Command, Texts)>,
    pieces: usize,
}

impl Repeating {
    fn new() -> Self {
        Self { store: Store::new(0, SLOTS - 1), piece: Vec::new(), pieces: 0 }
    }

    fn apply(&mut self, command: Command, args: &[&[u8]]) -> Vec<u8> {
        let (context, mut reply) = (ApplyContext { log_time_ms: 1000, seed: 0 }, Vec::new());
        self.store.apply(&context, command, args, &mut ReplyWriter::new(&mut reply, Protocol::Resp2));
        assert!(
            !reply.starts_with(b"-") || command == Command::XAdd,
            "{command:?}: {}",
            reply.escape_ascii()
        );
        reply
    }

    /// Returns the key's elements, sorted where their order means nothing.
    fn content(&mut self) -> Vec<String> {
        let reply = parse(&self.apply(Command::Dump, &[b"k"])).unwrap().unwrap().0;
        let mut content =
            match ringfort_rdb::payload::restore_extended(reply.as_bytes().unwrap(), usize::MAX).unwrap() {
                Value::String(string) => return vec![string.escape_ascii().to_string()],
                Value::Set(set) => set.iter().map(|member| member.escape_ascii().to_string()).collect(),
                Value::Hash(hash) => hash.iter().map(|field| format!("{field:?}")).collect(),
                other => vec![format!("{other:?}")],
            };
        content.sort();
        content
    }
}

impl Sink for Repeating {
    fn command(&mut self, command: Command, args: &[&[u8]]) -> anyhow::Result<()> {
        self.piece.push((command, args.iter().collect()));
        Ok(())
    }

    fn end_piece(&mut self) -> anyhow::Result<()> {
        let piece = std::mem::take(&mut self.piece);
        self.pieces += 1;
        let (first, second) = piece.split_at(piece.len() / 2);
        // An XADD that overtakes another leaves a gap, which the writer's check of the length finds.
        let second = second.iter().filter(|(command, _)| *command != Command::XAdd);
        for (command, args) in second.chain(first).chain(&piece).chain(&piece) {
            self.apply(*command, &args.iter().collect::<Vec<_>>());
        }
        Ok(())
    }
}

#[test]
fn repeated_pieces_store_what_restore_stores() {
    let string = Value::String((0..2 * PIECE_BYTES + 1).map(|n| (n % 251) as u8).collect());
    for value in values(4200, 0).into_iter().skip(1).chain([string]) {
        let (mut whole, mut in_pieces) = (Repeating::new(), Repeating::new());
        restore(b"k", &Content::Plain(value.clone()), "0", &mut whole)
            .and_then(|()| whole.end_piece())
            .unwrap();
        in_pieces.apply(Command::Set, &[b"k", b"replaced"]);
        write_pieces(b"k", &value, &mut in_pieces).unwrap();
        assert!(
            in_pieces.pieces > 3 && in_pieces.content() == whole.content(),
            "{:.60}",
            format!("{value:?}")
        );
    }
}

#[test]
fn pending_entries_beyond_the_skeleton_are_claimed() {
    let mut stream = stream(1, |_| b"v".to_vec());
    // This name leaves the skeleton no room for the one pending entry that can be claimed.
    let name = vec![b'n'; VALUE_BYTES_MAX - skeleton_bytes(&stream) - HEAD_BYTES];
    stream.groups.push(StreamGroup { name, ..StreamGroup::default() });
    let mut batch = Batch::default();
    write_pieces(b"k", &Value::Stream(Box::new(stream)), &mut batch).unwrap();
    let mut expected = Batch::default();
    let claim = "xclaim k group consumer 0 3-1 TIME 77 RETRYCOUNT 2 FORCE JUSTID";
    expected.push(&claim.split(' ').map(str::as_bytes).collect::<Vec<_>>());
    assert!(batch.len == 5 && batch.bytes.ends_with(&expected.bytes));
}

#[test]
fn a_string_that_is_evicted_between_its_pieces_stays_too_short() {
    struct Evicting(Repeating);
    impl Sink for Evicting {
        fn command(&mut self, command: Command, args: &[&[u8]]) -> anyhow::Result<()> {
            self.0.apply(Command::Unlink, &[b"k"]);
            self.0.apply(command, args);
            Ok(())
        }
    }
    let mut sink = Evicting(Repeating::new());
    write_pieces(b"k", &Value::String(vec![1; PIECE_BYTES + 1]), &mut sink).unwrap();
    assert_eq!(sink.0.apply(Command::StrLen, &[b"k"]), format!(":{PIECE_BYTES}\r\n").into_bytes());
}
