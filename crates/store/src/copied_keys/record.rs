//! The form in which a key travels between stores: a record of a [snapshot](crate::snapshot), with an empty key in
//! database 0.
//!
//! Unlike the payload of DUMP, it keeps the encoding, the expiry and the version, and does not depend on the thresholds
//! of the store that reads it.

use ringfort_json::{Budget, check_paced};

use super::too_large;
use crate::{
    Name, Store,
    error::CommandError,
    keyspace::KeyPlace,
    record::{Content, Kind, Record},
    snapshot::{PART_HEAD_BYTES, ParsedRecord, PartsReader, write_record_head},
    task::{BYTES_PER_STEP, CHANGE, PARSED_BYTES_PER_STEP, Pace, SEARCH},
    types::{element::Malformed, large::Large, value::Value},
};

/// Size of a part with several entries. Reading one takes about a slice, so it is smaller than in a snapshot.
const PART_BYTES: usize = 2 << 10;

const NO_NAME: Name<'static> = Name { key: b"", database: 0 };

/// Appends a record, except for the parts of a large collection.
///
/// # Errors
/// It is clear already that the whole record would make `out` longer than `bytes_max`.
pub(super) fn write_start(
    record: Record<'_>,
    out: &mut Vec<u8>,
    bytes_max: usize,
) -> Result<(), CommandError> {
    write_record_head(NO_NAME, record, out);
    let (_, bytes) = record.value().size();
    if out.len() + bytes > bytes_max {
        return Err(too_large(record.key(), bytes));
    }
    match record.large() {
        Some(large) => out.extend_from_slice(&large.value_version.to_le_bytes()),
        None => out.extend_from_slice(record.stored()),
    }
    Ok(())
}

/// Appends the parts of `value` from the entry `next` on, if it is a large collection. Stops once `out` has more than `bytes`,
/// and then returns the first entry that is left.
pub(super) async fn write_parts(
    value: Value<'_>,
    mut next: u64,
    out: &mut Vec<u8>,
    bytes: usize,
    pace: &mut Pace,
) -> Option<u64> {
    let Value::Large(body) = value else { return None };
    let (len, value_bytes) = value.size();
    pace.expect(len + value_bytes / BYTES_PER_STEP).await;
    // Growing the buffer later would copy megabytes within one slice.
    out.reserve(value_bytes.min(bytes) / 64 * 65 + 2 * PART_BYTES);
    loop {
        out.extend_from_slice(&[0; PART_HEAD_BYTES]);
        let start = out.len();
        let entries = body.write_entries(next, PART_BYTES, out);
        let part_len = out.len() - start;
        out[start - PART_HEAD_BYTES..start].copy_from_slice(&(part_len as u32).to_le_bytes());
        if entries == 0 {
            return None;
        }
        next += entries;
        if out.len() > bytes {
            return Some(next);
        }
        pace.spend(SEARCH + entries as usize + part_len / BYTES_PER_STEP).await;
    }
}

/// Appends all parts of the value of `key`, if it is a large collection.
///
/// # Errors
/// `out` has become longer than `bytes_max`.
pub(super) async fn write_all_parts(
    key: &[u8],
    value: Value<'_>,
    out: &mut Vec<u8>,
    bytes_max: usize,
    pace: &mut Pace,
) -> Result<(), CommandError> {
    let first = out.len();
    write_parts(value, 0, out, bytes_max, pace)
        .await
        .map_or(Ok(()), |_| Err(too_large(key, out.len() - first)))
}

/// A valid record that is not in a store yet.
pub(super) struct DecodedRecord {
    value: DecodedValue,
    expires_at_ms: Option<u64>,
}

enum DecodedValue {
    Stored(Kind, Vec<u8>),
    Large(Large),
}

impl DecodedRecord {
    /// Decodes a record from its pieces. No bytes stand for a key that does not exist, and give `None`.
    ///
    /// # Errors
    /// The bytes are not exactly one record.
    pub(super) async fn decode(pieces: &[&[u8]], pace: &mut Pace) -> Result<Option<Self>, Malformed> {
        let (bytes, later) = match *pieces {
            [] | [[]] => return Ok(None),
            [first, ref later @ ..] => (first, later),
        };
        pace.expect(bytes.len() / BYTES_PER_STEP).await;
        let ParsedRecord { kind, expires_at_ms, value, value_version, len, .. } =
            ParsedRecord::parse(bytes)?.filter(|parsed| parsed.name == NO_NAME).ok_or(Malformed)?;
        let value = match value_version {
            Some(value_version) => {
                DecodedValue::Large(read_parts(kind, value_version, &bytes[len..], later, pace).await?)
            }
            None if len == bytes.len() && later.is_empty() => {
                match kind {
                    // A document may have millions of nodes, too many for one slice.
                    Kind::Json => check_paced(value, &mut Budget::new(pace)).await.map_err(|_| Malformed)?,
                    _ => kind.check(value)?,
                }
                let value = value.to_vec();
                pace.spend(len / if kind.is_flat() { BYTES_PER_STEP } else { PARSED_BYTES_PER_STEP }).await;
                DecodedValue::Stored(kind, value)
            }
            None => return Err(Malformed),
        };
        Ok(Some(Self { value, expires_at_ms }))
    }

    /// Moves an expiry that is due at `now_ms` to the next millisecond.
    pub(super) fn alive_at(self, now_ms: u64) -> Self {
        Self { expires_at_ms: self.expires_at_ms.map(|at_ms| at_ms.max(now_ms + 1)), ..self }
    }

    pub(super) fn is_lock(&self) -> bool {
        matches!(self.value, DecodedValue::Stored(Kind::Lock, _))
    }

    /// Stores the record under `key`, in place of the key's old one.
    pub(super) fn put(self, store: &mut Store, place: KeyPlace, key: &[u8]) {
        let (name, expires_at_ms) = (place.name(key), self.expires_at_ms);
        match self.value {
            DecodedValue::Stored(kind, value) => {
                store.put(place, Content { name, kind, is_large: false, value: &value, expires_at_ms });
            }
            DecodedValue::Large(large) => {
                store.put_large(place, store.find_at(place, key), key, large, expires_at_ms)
            }
        }
    }
}

/// Builds a large collection from all of `bytes` and of the `later` pieces.
async fn read_parts<'a>(
    kind: Kind,
    value_version: u64,
    mut bytes: &'a [u8],
    mut later: &[&'a [u8]],
    pace: &mut Pace,
) -> Result<Large, Malformed> {
    // The entries arrive in order and are appended, but a sorted set also inserts each into its second tree.
    let entry_steps = match kind {
        Kind::List => 2,
        Kind::SortedSet => CHANGE,
        _ => SEARCH / 2,
    };
    let mut reader = PartsReader::new(NO_NAME, kind, None, value_version)?;
    loop {
        if bytes.is_empty() {
            bytes = later.split_off_first().ok_or(Malformed)?;
        }
        let (head, rest) = bytes.split_first_chunk().ok_or(Malformed)?;
        let (part, rest) = rest.split_at_checked(PartsReader::part_len(*head)?).ok_or(Malformed)?;
        bytes = rest;
        if part.is_empty() {
            let is_all = rest.is_empty() && later.is_empty();
            return if is_all { reader.finish().map(|(_, large, _)| large) } else { Err(Malformed) };
        }
        let entries = reader.read(part)?;
        pace.spend(entries * entry_steps + part.len() / BYTES_PER_STEP).await;
    }
}
