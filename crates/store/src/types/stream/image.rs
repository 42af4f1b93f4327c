//! The *image* of a stream, which is its format in snapshots and digests: a sequence of items whose bytes do not depend
//! on the leaves. Numbers are [varints](crate::record::varint).
//!
//! | items | each |
//! | --- | --- |
//! | 1 | last ID, greatest deleted ID (two numbers each), entries added, number n of entries, last number given in the groups |
//! | n | an [entry](super::entry), whose base is the one before it |
//! | the rest | a [row](super::groups), by key: length of the key, length of the value, key, value |

use ringfort_ordered::OrderedMap;

use super::{Entry, Group, Stream, StreamId};
use crate::{
    record::varint::{self, Varints},
    types::element::Malformed,
};

/// Highest `last_number` that a snapshot may state. No real stream gets this far, and beyond it the numbers could
/// overflow.
const NUMBER_MAX: u64 = u64::MAX / 2;

impl Stream {
    /// Serialises the items of the image, with the contract of
    /// [`Body::write_entries`](crate::types::large::Body::write_entries).
    pub(crate) fn write_items(&self, from: u64, bytes_max: usize, out: &mut Vec<u8>) -> u64 {
        let (end, mut next) = (out.len() + bytes_max, from);
        if next == 0 {
            let (last, deleted) = (self.last_id, self.max_deleted_id);
            out.extend_from_slice(Varints::new(&[last.ms, last.seq, deleted.ms, deleted.seq]).as_bytes());
            out.extend_from_slice(
                Varints::new(&[self.entries_added, self.len(), self.groups.last_number]).as_bytes(),
            );
            next = 1;
        }
        // Item `next` is entry `next - 1`. Start one entry earlier, because that entry is its base.
        let mut entries = self.entries.entries_at(next.saturating_sub(2));
        let mut base = if next == 1 { Entry::default() } else { entries.next().unwrap_or_default() };
        for entry in entries {
            let encoded = entry.encode(&base);
            if next != from && end < out.len() + encoded.len() {
                return next - from;
            }
            encoded.push(out);
            (base, next) = (entry, next + 1);
        }
        for (key, value) in self.groups.stored_at(next - 1 - self.len()) {
            let head = Varints::new(&[key.len() as u64, value.len() as u64]);
            let parts = [head.as_bytes(), key, value];
            if next != from && end < out.len() + parts.map(<[u8]>::len).iter().sum::<usize>() {
                break;
            }
            parts.iter().for_each(|part| out.extend_from_slice(part));
            next += 1;
        }
        next - from
    }
}

/// Builds a stream from the items of its image.
#[derive(Default)]
pub(crate) struct ImageReader {
    stream: Stream,
    /// The expected number of entries, once the first item has arrived.
    len: Option<u64>,
    /// The ID of the previous entry. With `names`, it is the base of the next one.
    id: StreamId,
    names: Vec<u8>,
    /// The key of the previous row, for checking the order.
    key: Vec<u8>,
    groups: OrderedMap<u64, Group>,
}

impl ImageReader {
    /// Consumes the next item from the front of `bytes`.
    ///
    /// # Errors
    /// The item is not what [`Stream::write_items`] would write at this point.
    pub(crate) fn take(&mut self, bytes: &mut &[u8]) -> Result<(), Malformed> {
        let taken = match self.len {
            None => self.take_head(bytes),
            Some(len) if self.stream.len() < len => self.take_entry(bytes),
            Some(_) => self.take_row(bytes),
        };
        taken.ok_or(Malformed)
    }

    /// Returns the finished stream.
    ///
    /// # Errors
    /// Entries are missing, or are inconsistent with the counters.
    pub(crate) fn finish(self) -> Result<Stream, Malformed> {
        let is_whole = self.len == Some(self.stream.len()) && self.stream.is_consistent();
        if is_whole { Ok(self.stream) } else { Err(Malformed) }
    }

    fn take_head(&mut self, bytes: &mut &[u8]) -> Option<()> {
        let [ms, seq, deleted_ms, deleted_seq, added, len, last_number] = varint::take_many(bytes)?;
        self.stream.last_id = StreamId { ms, seq };
        self.stream.max_deleted_id = StreamId { ms: deleted_ms, seq: deleted_seq };
        (self.stream.entries_added, self.stream.groups.last_number, self.len) =
            (added, last_number, Some(len));
        (last_number <= NUMBER_MAX).then_some(())
    }

    fn take_entry(&mut self, bytes: &mut &[u8]) -> Option<()> {
        let (base, before) = (Entry { id: self.id, names: &self.names, values: &[] }, bytes.len());
        let entry = Entry::take(bytes, &base).filter(|entry| base.id < entry.id && entry.is_well_formed())?;
        // Accept only the canonical encoding, since the digest is computed over these bytes.
        if entry.encode(&base).len() != before - bytes.len() {
            return None;
        }
        self.stream.entries.push(&entry);
        self.id = entry.id;
        if entry.names != self.names {
            self.names = entry.names.to_vec();
        }
        Some(())
    }

    fn take_row(&mut self, bytes: &mut &[u8]) -> Option<()> {
        let [key_len, value_len] = varint::take_many(bytes)?;
        let key = bytes.split_off(..key_len as usize).filter(|key| *self.key < **key)?;
        key.clone_into(&mut self.key);
        self.stream.groups.restore((key, bytes.split_off(..value_len as usize)?), &mut self.groups)
    }
}
