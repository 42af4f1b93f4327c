//! In-place changes of [flat](Kind::is_flat) values, so that setting a bit in a long one costs no more than in a short one.

use core::ops::Range;

use super::{KeyPlace, Store};
use crate::{
    error::CommandError,
    keyspace::slots::RecordPosition,
    record::{Content, Kind},
};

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

    /// Replaces a key's value by a flat one, and keeps its expiry. The key must not have expired.
    pub(crate) fn replace_flat(&mut self, place: KeyPlace, key: &[u8], kind: Kind, value: &[u8]) {
        let at = self.find_at(place, key);
        let expires_at_ms = at.and_then(|at| self.record(place, at).expires_at_ms());
        self.put_at(place, at, Content { kind, ..Content::new(place.name(key), value, expires_at_ms) });
    }
}
