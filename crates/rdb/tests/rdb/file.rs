//! Tests of the file reader on constructed files: records that servers rarely write, and limits.

use ringfort_rdb::{FileError, FileLimits, FileReader, KeyRecord, ReadError, Record, Value};

const LIMITS: FileLimits = FileLimits { record_bytes_max: 100, expanded_bytes_max: 1000 };

/// Feeds a file to a reader in pieces of `len` bytes, and returns all records and errors.
fn read(file: &[u8], len: usize) -> Vec<Result<Record, FileError>> {
    let mut reader = FileReader::new(LIMITS);
    let mut found = Vec::new();
    for piece in file.chunks(len) {
        reader.push(piece);
        while let Some(record) = reader.next_record().transpose() {
            found.push(record);
        }
    }
    found
}

/// Reads a file whole and in small pieces, and checks that the results are the same.
fn read_all(file: &[u8]) -> Vec<Result<Record, FileError>> {
    let whole = read(file, file.len());
    for len in 1..10 {
        assert_eq!(read(file, len), whole, "in pieces of {len} bytes");
    }
    whole
}

fn key(database: u64, key: &str, value: &str, expires_ms: Option<u64>) -> Result<Record, FileError> {
    Ok(Record::Key(Box::new(KeyRecord {
        database,
        key: key.into(),
        value: Value::String(value.into()),
        expires_ms,
        idle_s: None,
        frequency: None,
    })))
}

#[test]
fn records_without_keys_are_skipped() {
    let file = [
        &b"REDIS0012"[..],
        b"\xfb\x05\x01",
        b"\xf4\x07\x01\x01",
        // A module's auxiliary data: a signed and an unsigned integer, a float, a double and a string.
        b"\xf7\x81\0\0\0\0\0\0\0\x07\x02\x01\x01\x07\x02\x40\x80\x03abcd\x04abcdefgh\x05\x03xyz\0",
        b"\0\x01a\x01b",
        b"\xfe\x02\xfd\x01\0\0\0\0\x01c\x01d",
        b"\0\x01e\x01f",
        b"\xff\0\0\0\0\0\0\0\0",
    ]
    .concat();
    let found =
        [key(0, "a", "b", None), key(2, "c", "d", Some(1000)), key(2, "e", "f", None), Ok(Record::End)];
    assert_eq!(read_all(&file), found);
}

#[test]
fn reading_continues_after_a_refused_key() {
    let file = [
        &b"REDIS0009"[..],
        // A module's value, a set with a duplicate member, and an empty set.
        b"\xfc\x01\0\0\0\0\0\0\0\x07\x01m\x05\x05\x02ab\0",
        b"\x02\x01s\x02\x01a\x01a",
        b"\x02\x01t\0",
        b"\0\x01a\x01b",
    ]
    .concat();
    let refused = |key: &str, error| Err(FileError::Key { key: key.into(), error });
    let found = [
        refused("m", ReadError::Unsupported(7)),
        refused("s", ReadError::Duplicate),
        refused("t", ReadError::Empty),
        key(0, "a", "b", None),
    ];
    assert_eq!(read_all(&file), found);
}

#[test]
fn an_unreadable_record_ends_the_file() {
    let ended = |at, error| [Err(FileError::Record { at, error })];
    for (file, found) in [
        (&b"REDIS0015\0\x01a\x01b"[..], [Err(FileError::Version(15))]),
        (b"REDIS0000\0\x01a\x01b", [Err(FileError::Version(0))]),
        (b"VALKEY081\0\x01a\x01b", [Err(FileError::Version(81))]),
        (b"RUBIS0009\0\x01a\x01b", [Err(FileError::NoRdbFile)]),
        (b"REDIS\x30\x30\x30x\0\x01a\x01b", [Err(FileError::NoRdbFile)]),
        (b"REDIS0009\x1d\x01a\x01b", ended(9, ReadError::Unsupported(29))),
        (b"REDIS0014\x1c\x01a\x01\0\0\x04", ended(9, ReadError::Damaged("an element of an array"))),
        (b"REDIS0009\0\x01a\x82b", ended(9, ReadError::Damaged("a length"))),
        (b"REDIS0009\xff\x01\x02\x03\x04\x05\x06\x07\x08", [Err(FileError::Checksum)]),
    ] {
        assert_eq!(read_all(file), found, "{}", file.escape_ascii());
    }
}

/// A declared length above the limit is rejected at once, so the reader never buffers such a record.
#[test]
fn an_oversized_record_is_refused_before_it_arrives() {
    let mut reader = FileReader::new(LIMITS);
    reader.push(b"REDIS0009\0\x01a\x81\0\0\0\xff\0\0\0\0");
    let error = ReadError::TooLarge;
    assert_eq!(reader.next_record(), Err(FileError::Record { at: 9, error }));
    assert_eq!(reader.next_record(), Ok(None));
}

#[test]
fn an_oversized_record_is_refused_whatever_follows() {
    let text = [&[50][..], &[b'x'; 50]].concat();
    // A list whose fourth element is corrupt, far past the size limit.
    let file = [&b"REDIS0009\x01\x01k\x04"[..], &text, &text, &text, &[0xff]].concat();
    assert_eq!(read_all(&file), [Err(FileError::Record { at: 9, error: ReadError::TooLarge })]);
}

#[test]
fn a_file_of_redis_2_ends_without_a_checksum() {
    assert_eq!(read_all(b"REDIS0001\xfe\0\0\x01a\x01b\xff"), [key(0, "a", "b", None), Ok(Record::End)]);
    assert_eq!(read_all(b"REDIS0005\0\x01a\x01b\xff"), [key(0, "a", "b", None)]);
}

#[test]
fn foreign_values_are_named_and_skipped() {
    let file = [
        &b"REDIS0014\xfe\x05"[..],
        // An array with the cursor of ARINSERT, and an element of each kind.
        b"\x1c\x01r\x04\x01\x09\x01\0\x02ab\x02\x01abcdefgh\x03\x02abcdefgh\x40\x80\x03\x01x",
        // Metadata that must not be dropped, metadata that may, and the idle time of Redis Enterprise.
        b"\xf3\x01\0\0\0\0\x02\x07\0\0\x01m\x01v",
        b"\xf3\x01\x01\0\0\0\x02\x07\0\x6b\x40\x43\0\x01a\x01b",
        b"\xf7\0\x02\x01\0\xff\0\0\0\0\0\0\0\0",
    ]
    .concat();
    let refused =
        |key: &str, code| Err(FileError::Key { key: key.into(), error: ReadError::Unsupported(code) });
    assert_eq!(
        read_all(&file),
        [refused("r", 28), refused("m", 243), key(5, "a", "b", None), Ok(Record::End)]
    );
    let mut reader = FileReader::new(LIMITS);
    reader.push(&file);
    for expected in ["an array", "key metadata of the module class 'AAAA'"] {
        assert!(reader.next_record().is_err());
        assert_eq!((reader.database(), reader.foreign().unwrap().to_string()), (5, expected.to_owned()));
    }
    while reader.next_record() != Ok(Some(Record::End)) {}
    assert_eq!(reader.skipped_modules(), ["AAAAAAAAA"]);
    assert_eq!((reader.position(), reader.has_checksum()), (file.len() as u64, false));
}

#[test]
fn the_slots_that_valkey_imports_are_reported() {
    let mut reader = FileReader::new(LIMITS);
    reader.push(b"VALKEY080\xf3\x03job\x02\x01\x02\x07\x7f\xff\0\x01a\x01b");
    assert_eq!(reader.next_record().transpose(), Some(key(0, "a", "b", None)));
    assert_eq!(reader.imported_slots(), [1..=2, 7..=16_383]);
}
