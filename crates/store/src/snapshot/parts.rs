//! The snapshot format of a large collection: a sequence of parts, so that it can be written and read in bounded steps.
//!
//! | offset | size | field |
//! | --- | --- | --- |
//! | 0 | 4 | length p, little endian; 0 ends the collection |
//! | 4 | p | whole entries in canonical order (lists and sorted sets: their own order); one [`Element`] each, or two for hashes and sorted sets |
//!
//! The entries of a stream are the items of its image (`types/stream/image.rs`). A part has at most [`PART_BYTES_MAX`]
//! bytes, unless it is a single entry. The boundaries between parts depend only on the entries. [Hash fields with an
//! expiry](crate::types::large_hash) have their own entry format.

use core::fmt;

use crate::{
    VALUE_BYTES_MAX,
    keyspace::databases::NamedRecord,
    record::{Kind, Name, digest_seed},
    tree::{Appender, Builder},
    types::{
        element::{Element, Malformed, check},
        large::{Body, Digest, Large},
        large_hash::{HashBuilder, TIMED_HEAD_BYTES},
        large_sorted_set::SortedSetBuilder,
        stream::ImageReader,
    },
};

/// Maximum size of a part with more than one entry.
const PART_BYTES_MAX: usize = 64 << 10;
/// Maximum size of one entry: two elements with their lengths, and an expiry.
const ENTRY_BYTES_MAX: usize = 2 * (VALUE_BYTES_MAX + 5) + TIMED_HEAD_BYTES;
/// Size of a part's length field.
pub(crate) const PART_HEAD_BYTES: usize = 4;

/// Serialises a large collection as it was when the writer was created.
#[derive(Debug)]
pub(crate) struct PartsWriter {
    large: Large,
    digest_seed: u64,
    digest: Option<Box<Digest>>,
    /// Index of the next entry to write.
    next: u64,
}

impl PartsWriter {
    /// Shares the large collection of a record, so that later writes to the key do not affect the writer.
    pub(crate) fn new(named: NamedRecord<'_>, large: &Large) -> Self {
        let digest_seed = digest_seed(named.name(), named.record.kind(), named.record.expires_at_ms());
        let large = Large { value_version: large.value_version, body: large.body.share() };
        Self { large, digest_seed, digest: None, next: 0 }
    }

    /// Appends the next part. After the final, empty part, returns the record's contribution to the digest.
    pub(crate) fn write(&mut self, out: &mut Vec<u8>) -> Option<u64> {
        let digest = self
            .digest
            .get_or_insert_with(|| Box::new(Digest::new(self.digest_seed, self.large.value_version)));
        let start = out.len() + PART_HEAD_BYTES;
        out.extend_from_slice(&[0; PART_HEAD_BYTES]);
        let entries = self.large.body.write_entries(self.next, PART_BYTES_MAX, out);
        let len = (out.len() - start) as u32;
        out[start - PART_HEAD_BYTES..start].copy_from_slice(&len.to_le_bytes());
        digest.write(&out[start..]);
        self.next += entries;
        (entries == 0).then(|| digest.finish())
    }

    /// Releases the collection, for the caller to free incrementally.
    pub(crate) fn into_body(self) -> Body {
        self.large.body
    }
}

/// Builds a large collection out of its parts.
#[derive(Debug)]
pub(crate) struct PartsReader {
    key: Vec<u8>,
    database: u8,
    expires_at_ms: Option<u64>,
    value_version: u64,
    digest: Digest,
    entries: Entries,
}

enum Entries {
    Set(Builder<()>),
    Hash(HashBuilder),
    List(Appender),
    SortedSet(SortedSetBuilder),
    Stream(Box<ImageReader>),
}

impl fmt::Debug for Entries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Entries")
    }
}

fn take_element<'a>(rest: &mut &'a [u8]) -> Result<Element<'a>, Malformed> {
    let (element, len) = check(rest)?;
    *rest = &rest[len..];
    Ok(element)
}

impl PartsReader {
    /// Starts a collection, given the record's fields that precede the parts.
    ///
    /// # Errors
    /// `kind` has no large form.
    pub(crate) fn new(
        name: Name<'_>,
        kind: Kind,
        expires_at_ms: Option<u64>,
        value_version: u64,
    ) -> Result<Self, Malformed> {
        let entries = match kind {
            Kind::Set => Entries::Set(Builder::default()),
            Kind::Hash => Entries::Hash(HashBuilder::default()),
            Kind::List => Entries::List(Appender::default()),
            Kind::SortedSet => Entries::SortedSet(SortedSetBuilder::default()),
            Kind::Stream => Entries::Stream(Box::default()),
            Kind::String | Kind::Integers | Kind::Lock | Kind::Json | Kind::Bloom => return Err(Malformed),
        };
        let digest = Digest::new(digest_seed(name, kind, expires_at_ms), value_version);
        let Name { key, database } = name;
        Ok(Self { key: key.to_vec(), database, expires_at_ms, value_version, digest, entries })
    }

    /// Decodes the length field of a part.
    ///
    /// # Errors
    /// The length exceeds that of any valid part.
    pub(crate) fn part_len(head: [u8; PART_HEAD_BYTES]) -> Result<usize, Malformed> {
        let len = u32::from_le_bytes(head) as usize;
        if len <= ENTRY_BYTES_MAX { Ok(len) } else { Err(Malformed) }
    }

    /// Adds the entries of the next part, and returns their number.
    ///
    /// # Errors
    /// The entries are malformed or out of order.
    pub(crate) fn read(&mut self, part: &[u8]) -> Result<usize, Malformed> {
        let (mut rest, mut entries) = (part, 0);
        while !rest.is_empty() {
            let is_in_order = match &mut self.entries {
                Entries::Set(members) => members.push(take_element(&mut rest)?, ()),
                Entries::Hash(fields) => {
                    fields.push(&mut rest)?;
                    Ok(())
                }
                Entries::List(items) => {
                    items.push(take_element(&mut rest)?);
                    Ok(())
                }
                Entries::SortedSet(entries) => {
                    entries.push_checked(take_element(&mut rest)?, take_element(&mut rest)?)?;
                    Ok(())
                }
                Entries::Stream(items) => {
                    items.take(&mut rest)?;
                    Ok(())
                }
            };
            is_in_order.map_err(|_| Malformed)?;
            entries += 1;
        }
        if PART_BYTES_MAX < part.len() && entries != 1 {
            return Err(Malformed);
        }
        self.digest.write(part);
        Ok(entries)
    }

    /// The name of the collection's record.
    pub(crate) fn name(&self) -> Name<'_> {
        Name { key: &self.key, database: self.database }
    }

    /// The expiry of the collection's record.
    pub(crate) fn expires_at_ms(&self) -> Option<u64> {
        self.expires_at_ms
    }

    /// Returns the key, the collection, and the record's contribution to the digest.
    ///
    /// # Errors
    /// The collection has no entries, or is an invalid stream.
    pub(crate) fn finish(self) -> Result<(Vec<u8>, Large, u64), Malformed> {
        let body = match self.entries {
            Entries::Set(members) => Body::Set(members.finish()),
            Entries::Hash(fields) => Body::Hash(fields.finish()),
            Entries::List(items) => Body::List(items.finish()),
            Entries::SortedSet(entries) => Body::SortedSet(entries.finish()),
            Entries::Stream(items) => items.finish()?.into_body(),
        };
        if body.sum().len == 0 {
            return Err(Malformed);
        }
        Ok((self.key, Large { value_version: self.value_version, body }, self.digest.finish()))
    }
}
