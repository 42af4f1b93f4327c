//! Encoded values decode to the same values, and corruption is detected.

use proptest::prelude::*;
use ringfort_rdb::{Dialect, PayloadError, ReadError, dump, restore};

use crate::values;

/// A limit on expansion that no value in these tests reaches.
const BYTES_MAX: usize = 32 << 20;

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn values_round_trip(value in prop_oneof![4 => values::value(true), 1 => values::stream()]) {
        for dialect in [Dialect::Redis, Dialect::Valkey] {
            let payload = dump(&value, dialect);
            let again = restore(&payload, BYTES_MAX);
            prop_assert!(again.as_ref() == Ok(&value), "{again:?} of {value:?}");
        }
    }

    #[test]
    fn a_changed_byte_is_noticed(value in values::value(true), at: prop::sample::Index, by in 1_u8..) {
        let mut payload = dump(&value, Dialect::Redis);
        let at = at.index(payload.len());
        payload[at] ^= by;
        prop_assert_eq!(restore(&payload, BYTES_MAX), Err(PayloadError::VersionOrChecksum));
    }
}

/// Builds a payload with an arbitrary body and a correct checksum.
fn sealed(version: u16, body: &[u8]) -> Vec<u8> {
    let mut payload = body.to_vec();
    ringfort_rdb::write::seal(version, &mut payload);
    payload
}

#[test]
fn versions_of_servers_that_are_not_known_are_refused() {
    for (version, is_read) in [(0, true), (14, true), (15, false), (79, false), (80, true), (81, false)] {
        let read = restore(&sealed(version, b"\0\x01a"), 0);
        assert_eq!(read.is_ok(), is_read, "version {version}: {read:?}");
    }
    assert_eq!(restore(b"", 0), Err(PayloadError::VersionOrChecksum));
}

#[test]
fn empty_collections_and_duplicates_are_refused() {
    for code in [1, 2, 3, 4, 5, 14, 18, 22] {
        assert_eq!(
            restore(&sealed(9, &[code, 0]), 0),
            Err(PayloadError::Value(ReadError::Empty)),
            "type {code}"
        );
    }
    let score = [0; 8];
    for body in [
        &b"\x02\x02\x01a\x01a"[..],
        b"\x02\x02\x011\xc0\x01",
        b"\x04\x02\x01a\x01b\x01a\x01c",
        &[b"\x05\x02\x01a", &score[..], b"\x01a", &score].concat(),
    ] {
        assert_eq!(restore(&sealed(9, body), 0), Err(PayloadError::Value(ReadError::Duplicate)), "{body:?}");
    }
    let twice = restore(&sealed(9, b"\x01\x02\x01a\x01a"), 0);
    assert!(twice.is_ok(), "a list may have an element twice: {twice:?}");
}

#[test]
fn decompression_is_bounded_by_the_caller() {
    // 7 compressed bytes that expand to 268.
    let payload = sealed(9, b"\0\xc3\x07\x41\x0c\x00a\xe0\xff\x00\x20\x00");
    let len = match restore(&payload, 268) {
        Ok(ringfort_rdb::Value::String(text)) => text.len(),
        other => panic!("{other:?}"),
    };
    assert_eq!(len, 268);
    assert_eq!(restore(&payload, 267), Err(PayloadError::Value(ReadError::TooLarge)));
}
