//! Fuzzes BF.LOADCHUNK, by which a client chooses every field of a Bloom filter.
//!
//! - A refused header creates no key, and an accepted one is dumped unchanged.
//! - No later chunk changes the header.
//! - A loaded filter finds each item that it has accepted, and its header can still be loaded afterwards.

use ringfort_resp::{Command, Protocol, ReplyWriter, Value, reply};
use ringfort_ring::SLOTS;
use ringfort_store::{ApplyContext, Store};

use super::input::Input;

/// Runs the target. Layout: the header's length (2) and bytes, then for each chunk a cursor, a length (2) and bytes.
pub fn run(data: &[u8]) {
    let mut input = Input(data);
    let store = &mut Store::new(0, SLOTS - 1);
    let header = input.bytes();
    if apply(store, Command::BfLoadChunk, &[b"f", b"1", header]).as_error().is_some() {
        assert_eq!(apply(store, Command::Exists, &[b"f"]).as_integer(), Some(0));
        return;
    }
    while !input.is_empty() {
        let cursor = input.number().cast_signed().to_string();
        apply(store, Command::BfLoadChunk, &[b"f", cursor.as_bytes(), input.bytes()]);
    }
    assert_eq!(dumped_header(store), header);
    for item in [b"x", b"y", b"z"] {
        let is_accepted = apply(store, Command::BfAdd, &[b"f", item]).as_error().is_none();
        assert_eq!(apply(store, Command::BfExists, &[b"f", item]).as_integer(), Some(is_accepted.into()));
    }
    apply(store, Command::BfMAdd, &[b"f", b"u", b"v", b"w"]);
    assert_eq!(apply(store, Command::BfInfo, &[b"f"]).as_error(), None);
    let header = dumped_header(store);
    assert_eq!(apply(store, Command::BfLoadChunk, &[b"copy", b"1", &header]).as_error(), None);
}

/// Executes a command, and returns its reply.
pub fn apply(store: &mut Store, command: Command, args: &[&[u8]]) -> Value {
    let mut out = Vec::new();
    store.apply(
        &ApplyContext { log_time_ms: 1, seed: 0 },
        command,
        args,
        &mut ReplyWriter::new(&mut out, Protocol::Resp2),
    );
    let (value, len) = reply::parse(&out).ok().flatten().expect("a command has a reply");
    assert_eq!(len, out.len(), "a command has one reply");
    value
}

/// The first chunk of the filter `f`.
pub fn dumped_header(store: &mut Store) -> Vec<u8> {
    let pair = apply(store, Command::BfScanDump, &[b"f", b"0"]);
    pair.elements().and_then(|pair| pair.last()?.as_bytes()).expect("the filter exists").to_vec()
}
