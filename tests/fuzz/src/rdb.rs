//! Fuzzes the decoding of DUMP payloads and RDB files.
//!
//! - Any bytes yield a value or an error, never a panic or an allocation sized by a length field alone.
//! - A decoded value is at most a small multiple of its input plus the limit for decompressed strings.
//! - A decoded value survives a round trip.
//! - The records of a file do not depend on how its bytes are split.
//! - A value decodes the same from a file as from a payload, and reading it in parts loses no data.

use ringfort_rdb::{
    Dialect, FileError, FileLimits, FileReader, ReadError, Record, Value, dump,
    payload::{Foreign, Parts, restore_extended},
    restore, write,
};

use super::input::{Input, pieces};

/// The limit for decompressed strings. It is small, so that fuzzed inputs can exceed it.
const EXPANDED_BYTES_MAX: usize = 50_000;
const LIMITS: FileLimits = FileLimits { record_bytes_max: 2000, expanded_bytes_max: EXPANDED_BYTES_MAX };

/// Runs the target. Layout: mode (1), split seed (1), then a file, or the type and value of a payload.
pub fn run(data: &[u8]) {
    let mut input = Input(data);
    let (kind, seed) = (input.u8(), input.u8());
    let bytes = input.rest();
    match kind % 3 {
        0 => payload(bytes, 14, Dialect::Redis, b"REDIS0014"),
        1 => payload(bytes, 80, Dialect::Valkey, b"VALKEY080"),
        _ => {
            let whole = records(&[bytes], LIMITS);
            assert_eq!(records(&pieces(bytes, seed), LIMITS), whole, "cut into pieces");
            for record in whole.into_iter().flatten() {
                if let Record::Key(key) = record {
                    again(&key.value, Dialect::Redis);
                }
            }
        }
    }
}

/// Decodes `body` as a payload with a valid checksum, and as the first value of a file.
fn payload(body: &[u8], version: u16, dialect: Dialect, header: &[u8]) {
    let mut payload = body.to_vec();
    write::seal(version, &mut payload);
    let in_parts = Parts::new(&payload, EXPANDED_BYTES_MAX)
        .and_then(|parts| parts.map(|part| Ok(text_bytes(&part?))).sum());
    let extended = Parts::extended(&payload, EXPANDED_BYTES_MAX).and_then(|parts| {
        parts.stream().into_iter().flatten().for_each(drop);
        parts.map(|part| Ok(text_bytes(&part?))).sum()
    });
    let foreign = Foreign::of(&payload);
    if let Ok(value) = restore_extended(&payload, EXPANDED_BYTES_MAX) {
        again(&value, dialect);
    }
    if let Ok(value) = restore(&payload, EXPANDED_BYTES_MAX) {
        assert_eq!((extended, foreign), (in_parts, None), "read in smaller parts");
        assert_eq!(in_parts, Ok(text_bytes(&value)), "read in parts");
        // An encoded integer expands to up to five times its size as decimal digits.
        assert!(text_bytes(&value) <= 5 * (body.len() + EXPANDED_BYTES_MAX), "{} bytes", text_bytes(&value));
        let limits = FileLimits { record_bytes_max: usize::MAX, ..LIMITS };
        let found = records(&[header, &body[..1], b"\x01k", &body[1..]], limits);
        let is_same = matches!(&found[..], [Ok(Record::Key(key)), ..] if key.value == value);
        assert!(is_same, "{value:?} is in a file {found:?}");
    }
}

fn text_bytes(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len(),
        Value::List(texts) | Value::Set(texts) => texts.iter().map(<[u8]>::len).sum(),
        Value::Hash(hash) => hash.iter().map(|(field, value, _)| field.len() + value.len()).sum(),
        Value::SortedSet(set) => set.iter().map(|(member, _)| member.len()).sum(),
        Value::Stream(stream) => stream.entries.iter().flat_map(|(_, texts)| texts).map(<[u8]>::len).sum(),
    }
}

fn again(value: &Value, dialect: Dialect) {
    let again = restore_extended(&dump(value, dialect), usize::MAX);
    assert_eq!(again.as_ref(), Ok(value), "written and read again");
}

fn records(pieces: &[&[u8]], limits: FileLimits) -> Vec<Result<Record, FileError>> {
    let mut reader = FileReader::extended(limits);
    let mut records = Vec::new();
    for piece in pieces {
        reader.push(piece);
        while let Some(record) = reader.next_record().transpose() {
            // Whatever a reader calls unsupported, it must be able to name.
            let is_foreign = matches!(record, Err(FileError::Key { error: ReadError::Unsupported(_), .. }));
            assert!(!is_foreign || reader.foreign().is_some(), "{record:?}");
            records.push(record);
        }
    }
    assert!(reader.position() <= pieces.iter().map(|piece| piece.len() as u64).sum());
    records
}
