//! In-place changes of [flat](Kind::is_flat) values, so that setting a bit in a long one costs no more than in a short one.

use core::ops::Range;

use super::{KeyPlace, Store};
use crate::{
    error::CommandError,
    keyspace::slots::RecordPosition,
    record::{Content, Kind},
};

/// Bytes that move within one value in a step. That is faster than a copy, which must fault in its new pages.
const MOVED_BYTES_PER_STEP: usize = 256;

/// The result of looking up a flat value for a write; the key need not exist. Valid until the store changes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FoundFlat<'a> {
    place: KeyPlace,
    key: &'a [u8],
    kind: Kind,
    at: Option<RecordPosition>,
}

impl Store {
    /// Looks up a flat value for a write, and counts that as a use. An expired key is removed.
    ///
    /// # Errors
    /// The key cannot be written, or holds another type.
    #[inline]
    pub(crate) fn touch_flat<'k>(
        &mut self,
        key: &'k [u8],
        kind: Kind,
    ) -> Result<(FoundFlat<'k>, Option<&[u8]>), CommandError> {
        let place = self.place_for_write(key)?;
        let at = self.touch_at(place, key, self.expiry_time_ms());
        let record = at.map(|at| self.record(place, at)).inspect(|record| self.count_use(*record));
        Ok((FoundFlat { place, key, kind, at }, record.map(|record| record.flat(kind)).transpose()?))
    }

    /// Pads a value with zero bytes to `len_min`, creating it if necessary, and calls `change` on it. `change` returns
    /// whether it changed anything. The caller has checked `len_min` against the size limit.
    #[inline]
    pub(crate) fn edit_flat(
        &mut self,
        found: FoundFlat<'_>,
        len_min: usize,
        change: impl FnOnce(&mut [u8]) -> bool,
    ) {
        self.edit_flat_parts(found, len_min, core::iter::once(0..usize::MAX), change);
    }

    /// Like [`Store::edit_flat`], for a `change` that writes only to the bytes in `parts`. The undo log then need not
    /// copy a long value.
    #[inline]
    pub(crate) fn edit_flat_parts(
        &mut self,
        found: FoundFlat<'_>,
        len_min: usize,
        parts: impl Iterator<Item = Range<usize>>,
        change: impl FnOnce(&mut [u8]) -> bool,
    ) {
        let FoundFlat { place, key, kind, at } = found;
        let Some(mut at) = at else {
            self.count_bytes(len_min);
            let mut value = vec![0; len_min];
            change(&mut value);
            return self.put_at(place, None, Content { kind, ..Content::new(place.name(key), &value, None) });
        };
        let len = self.record(place, at).stored().len();
        if len < len_min {
            self.update(place, key, 0..0, |tables, at, mark| tables.overwrite(at, mark, len_min, &[]));
            // Growing may have moved the record.
            at = self.find_at(place, key).expect("its key is the same");
        }
        self.before_write(place);
        if self.undo.is_recording() {
            parts.for_each(|part| self.save_part(place, at, part));
        }
        self.count_copy_on_write(place, at);
        let body = self.databases.open(place).tables.body_mut(at);
        // The value is the tail of the record's body.
        let start = body.len() - len.max(len_min);
        if change(&mut body[start..]) || len < len_min {
            self.changes.push_written(place.name(key));
        }
    }

    /// Replaces `range` of an existing flat value by `bytes`, and overwrites the `headers` before it at their offsets.
    pub(crate) fn splice_flat(
        &mut self,
        place: KeyPlace,
        key: &[u8],
        range: Range<usize>,
        bytes: &[u8],
        headers: &[(usize, [u8; 4])],
    ) {
        let Some(len) = self.find(place, key).map(|record| record.stored().len()) else { return };
        let moved = range.end..if bytes.len() == range.len() { range.end } else { len };
        self.count_work(moved.len() / MOVED_BYTES_PER_STEP);
        let parts = headers.iter().map(|(at, header)| *at..at + header.len());
        let parts = parts.chain(core::iter::once(range.start..moved.end));
        self.resize_and_edit(place, key, len - range.len() + bytes.len(), parts, |value| {
            value.copy_within(moved.clone(), range.start + bytes.len());
            value[range.start..][..bytes.len()].copy_from_slice(bytes);
            headers.iter().for_each(|(at, header)| value[*at..][..header.len()].copy_from_slice(header));
        });
    }

    /// Gives an existing flat value the length `len`. `change` sees it with the greater of both lengths, and writes only to
    /// the bytes in `parts` and to those that are added.
    pub(super) fn resize_and_edit(
        &mut self,
        place: KeyPlace,
        key: &[u8],
        len: usize,
        parts: impl Iterator<Item = Range<usize>>,
        change: impl FnOnce(&mut [u8]),
    ) {
        let Some(at) = self.find_at(place, key) else { return };
        let (kind, old_len) = (self.record(place, at).kind(), self.record(place, at).stored().len());
        self.edit_flat_parts(FoundFlat { place, key, kind, at: Some(at) }, len, parts, |value| {
            change(value);
            true
        });
        if len < old_len {
            self.update(place, key, len..old_len, |tables, at, mark| {
                tables.change(at, mark, |body| body.truncate(body.len() - (old_len - len)));
            });
        }
    }

    /// Replaces a key's value by a flat one, and keeps its expiry. The key must not have expired.
    pub(crate) fn replace_flat(&mut self, place: KeyPlace, key: &[u8], kind: Kind, value: &[u8]) {
        let at = self.find_at(place, key);
        let expires_at_ms = at.and_then(|at| self.record(place, at).expires_at_ms());
        self.put_at(place, at, Content { kind, ..Content::new(place.name(key), value, expires_at_ms) });
    }
}
