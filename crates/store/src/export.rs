//! Writes all keys of a store as the records of an RDB file, for a backup.
//!
//! This runs in one go, so it is for a copy of a partition that serves nobody.

use std::io::{self, Write};

use ringfort_rdb::write::{self, code, file};
use ringfort_rdb::{Backlen, Features, ModuleType};

use crate::{
    Store,
    commands::{Encoding, serialize},
    record::Kind,
    task::{Pace, at_once},
    types::{element::Digits, large::Body, value::Value},
};

/// Bytes of records that are collected for one write.
const BUFFER_BYTES: usize = 256 << 10;
const NO_EXPIRING_FIELDS: &str = "the format of the file cannot hold hash fields that expire";

/// What [`Store::export`] has met.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Exported {
    /// The keys that were written.
    pub keys: u64,
    /// The locks, which were left out: a restored lock would bring back a token that may have been superseded.
    pub locks: u64,
    /// The highest database of which a key was written.
    pub last_database: u8,
}

impl Store {
    /// Whether any hash has a field that expires, which [`file::Format::Common`] cannot hold.
    pub fn has_expiring_fields(&self) -> bool {
        self.databases().iter().any(|(_, database)| database.timed_len() != 0)
    }

    /// Writes every key that has not expired at `now_ms`, and adds what it has met to `totals`. A value may have any size.
    ///
    /// # Errors
    /// Writing to `out` has failed, or `format` cannot hold a value.
    pub fn export(
        &self,
        format: file::Format,
        now_ms: u64,
        totals: &mut Exported,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        if format == file::Format::Common && self.has_expiring_fields() {
            return Err(io::Error::other(NO_EXPIRING_FIELDS));
        }
        let mut export =
            Export { format, backlen: Backlen::Padded, on_key: &mut |database, _, _| Ok(database) };
        export.write(self, now_ms, totals, out)
    }
}

/// How keys are written to a file.
pub struct Export<'a> {
    /// The version of the file.
    pub format: file::Format,
    /// The width of the backlens in its streams.
    pub backlen: Backlen,
    /// Receives the database, the name and the features of each key. Returns the database's number in the file, or an
    /// error that ends the export.
    pub on_key: &'a mut OnKey<'a>,
}

type OnKey<'a> = dyn FnMut(u8, &[u8], Features) -> io::Result<u8> + 'a;

impl Export<'_> {
    /// Writes the keys of `store`, as [`Store::export`] describes.
    ///
    /// # Errors
    /// Writing to `out` has failed, or the format cannot hold a value.
    pub fn write(
        &mut self,
        store: &Store,
        now_ms: u64,
        totals: &mut Exported,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let encoding = Encoding::File(self.format, self.backlen);
        let mut buffer = Vec::with_capacity(2 * BUFFER_BYTES);
        for (number, database) in store.databases().iter() {
            // A server refuses a file that selects a database above its `databases`, even an empty one.
            let mut selected = None;
            let tables = (0..).map_while(|slot| database.table(slot));
            let records = tables.flat_map(|(tables, table)| tables.records_of(table));
            for record in records.filter(|record| !record.is_expired(now_ms)) {
                let (key, expires_ms) = (record.key(), record.expires_at_ms());
                if matches!(record.value(), Value::Stored(Kind::Lock, _)) {
                    totals.locks += 1;
                    continue;
                }
                let features = features_of(record.value());
                let number_in_file = (self.on_key)(number, key, features)?;
                if features.has_expiring_fields && self.format == file::Format::Common {
                    return Err(io::Error::other(NO_EXPIRING_FIELDS));
                }
                if selected.replace(number_in_file) != Some(number_in_file) {
                    file::database(number_in_file, &mut buffer);
                }
                // Strings are most keys, and need no buffer of their own.
                if let Value::Stored(Kind::String, string) = record.value() {
                    file::key(expires_ms, code::STRING, key, &mut buffer);
                    write::text(string, &mut buffer);
                } else {
                    let encoded =
                        at_once(serialize(record.value(), now_ms, encoding, &mut { Pace::UNLIMITED }));
                    let encoded = encoded.ok().flatten().unwrap_or_default();
                    let (&code, value) =
                        encoded.split_first().ok_or_else(|| io::Error::other("a value cannot be encoded"))?;
                    file::key(expires_ms, code, key, &mut buffer);
                    if value.len() < BUFFER_BYTES {
                        buffer.extend_from_slice(value);
                    } else {
                        flush(&mut buffer, out)?;
                        out.write_all(value)?;
                    }
                }
                (totals.keys, totals.last_database) = (totals.keys + 1, totals.last_database.max(number));
                if buffer.len() >= BUFFER_BYTES {
                    flush(&mut buffer, out)?;
                }
            }
        }
        flush(&mut buffer, out)
    }
}

fn features_of(value: Value<'_>) -> Features {
    Features {
        has_expiring_fields: matches!(value, Value::Large(Body::Hash(hash)) if hash.first_expiry().is_some()),
        has_released: matches!(value, Value::Large(Body::Stream(stream)) if stream.groups.has_released()),
        depends_on_backlen: depends_on_backlen(value),
        module: match value {
            Value::Stored(Kind::Json, _) => Some(ModuleType::Json),
            Value::Stored(Kind::Bloom, _) => Some(ModuleType::Bloom),
            _ => None,
        },
    }
}

/// Whether a value's encoding differs between the widths of backlens. Only streams are written as listpacks.
fn depends_on_backlen(value: Value<'_>) -> bool {
    let Value::Large(Body::Stream(stream)) = value else { return false };
    stream.entries.entries_at(0).any(|entry| {
        let mut elements = entry.fields().1.flat_map(<[_; 2]>::from);
        elements.any(|element| Backlen::matters_for(element.text(&mut Digits::default()).len()))
    })
}

fn flush(buffer: &mut Vec<u8>, out: &mut dyn Write) -> io::Result<()> {
    out.write_all(buffer)?;
    buffer.clear();
    Ok(())
}
