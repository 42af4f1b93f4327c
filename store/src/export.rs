//! Writes all keys of a store as the records of an RDB file, for a backup.
//!
//! This runs in one go, so it is for a copy of a partition that serves nobody.

use std::io::{self, Write};

use ringfort_rdb::internal::Backlen;
use ringfort_rdb::write::{self, code, file};

use crate::{
    Store,
    commands::{Encoding, serialize},
    record::Kind,
    task::{Pace, at_once},
    types::{element::Digits, large::Body, value::Value},
};

/// Bytes of records that are collected for one write.
const BUFFER_BYTES: usize = 256 << 10;

/// What [`Store::export`] has met.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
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
        self.databases().iter().any(|(_, database)| database.tables.timed_len() != 0)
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
        let mut export = Export { format, backlen: Backlen::Padded, on_backlen_dependent: &mut |_, _| {} };
        export.write(self, now_ms, totals, out)
    }
}

/// How keys are written to a file.
pub struct Export<'a> {
    /// The version of the file.
    pub format: file::Format,
    /// The width of the backlens in its streams.
    pub backlen: Backlen,
    /// Receives the database and the name of each key that only servers with that width can read.
    pub on_backlen_dependent: &'a mut dyn FnMut(u8, &[u8]),
}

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
        if self.format == file::Format::Common && store.has_expiring_fields() {
            return Err(io::Error::other("the format of the file cannot hold hash fields that expire"));
        }
        let mut buffer = Vec::with_capacity(2 * BUFFER_BYTES);
        for (number, database) in store.databases().iter() {
            // A server refuses a file that selects a database above its `databases`, even an empty one.
            let mut unselected = Some(number);
            let mut select =
                |out: &mut Vec<u8>| unselected.take().into_iter().for_each(|it| file::database(it, out));
            let tables = &database.tables;
            let records = (0..tables.slots_len()).flat_map(|slot| tables.records_of(slot));
            for record in records.filter(|record| !record.is_expired(now_ms)) {
                let (key, expires_ms) = (record.key(), record.expires_at_ms());
                // Strings are most keys, and need no buffer of their own.
                if let Value::Stored(Kind::String, string) = record.value() {
                    select(&mut buffer);
                    file::key(expires_ms, code::STRING, key, &mut buffer);
                    write::text(string, &mut buffer);
                } else {
                    if depends_on_backlen(record.value()) {
                        (self.on_backlen_dependent)(number, key);
                    }
                    let encoded =
                        at_once(serialize(record.value(), now_ms, encoding, &mut { Pace::UNLIMITED }))
                            .map_err(|_| io::Error::other("a value cannot be encoded"))?;
                    let Some((&code, value)) = encoded.as_deref().and_then(<[u8]>::split_first) else {
                        totals.locks += 1;
                        continue;
                    };
                    select(&mut buffer);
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
