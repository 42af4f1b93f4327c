//! Strings that are changed where they stand: a bit of a long one costs no more than a bit of a short one.

use super::{KeyPlace, Store};
use crate::{
    error::CommandError,
    keyspace::slots::RecordPosition,
    record::{Content, packed::lengthen},
};

/// A string that is about to be written, or the place for one. Holds until the store changes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FoundString<'a> {
    place: KeyPlace,
    key: &'a [u8],
    at: Option<RecordPosition>,
}

impl Store {
    /// Finds a string for a write, which is a use of it; removes it when it is past its expiry.
    ///
    /// # Errors
    /// The key cannot be written, or holds another type.
    #[inline]
    pub(crate) fn touch_string<'k>(
        &mut self,
        key: &'k [u8],
    ) -> Result<(FoundString<'k>, Option<&[u8]>), CommandError> {
        let place = self.place_for_write(key)?;
        let at = self.touch_at(place, key, self.usage.log_time_ms);
        let record = at.map(|at| self.record(place, at)).inspect(|record| self.count_use(*record));
        Ok((FoundString { place, key, at }, record.map(|record| record.string()).transpose()?))
    }

    /// Has `change` change a string, and say whether it did. Zero bytes first make it `len_min` long, which the caller has checked.
    #[inline]
    pub(crate) fn edit_string(
        &mut self,
        found: FoundString<'_>,
        len_min: usize,
        change: impl FnOnce(&mut [u8]) -> bool,
    ) {
        let FoundString { place, key, at } = found;
        let Some(mut at) = at else {
            self.count_bytes(len_min);
            let mut value = vec![0; len_min];
            change(&mut value);
            return self.put_at(place, None, Content::new(place.name(key), &value, None));
        };
        let len = self.record(place, at).stored().len();
        if len < len_min {
            self.update(place, key, |tables, at, mark| {
                tables.change(at, mark, |body| lengthen(body, len_min - len))
            });
            at = self.find_at(place, key).expect("its key is the same");
        }
        self.before_write(place);
        let body = self.databases.open(place.database).tables.body_mut(at);
        let start = body.len() - len.max(len_min);
        if change(&mut body[start..]) || len < len_min {
            self.changes.push_written(place.name(key));
        }
    }

    /// Has a key, which is not past its expiry, hold another string. The expiry stays.
    pub(crate) fn replace_string(&mut self, place: KeyPlace, key: &[u8], value: &[u8]) {
        let at = self.find_at(place, key);
        let expires_at_ms = at.and_then(|at| self.record(place, at).expires_at_ms());
        self.put_at(place, at, Content::new(place.name(key), value, expires_at_ms));
    }
}
