//! Computes the place of a key, and looks up its record.

use super::{KeyLocation, KeyPlace, Store, slots::RecordPosition};
use crate::{
    KEY_BYTES_MAX, SHORT_KEY_BYTES_MAX,
    error::CommandError,
    record::{Name, Record, hash_key},
};

impl Store {
    /// The slot of the key at `location`, which must be a location in this store.
    #[inline]
    pub fn slot_at(&self, KeyLocation(place): KeyLocation) -> u16 {
        self.first + place.table
    }

    /// Computes the location of a key; `None` if its slot belongs to another partition.
    #[inline]
    pub fn key_location<'a>(&self, name: impl Into<Name<'a>>) -> Option<KeyLocation> {
        let name = name.into();
        self.key_location_in(self.tags.slot_in(name.database, name.key).0, name)
    }

    /// Like [`Store::key_location`], for a key whose slot is already known.
    #[inline]
    pub fn key_location_in(&self, slot: u16, name: Name<'_>) -> Option<KeyLocation> {
        let table = slot.checked_sub(self.first).filter(|i| usize::from(*i) < self.databases.slots_len())?;
        Some(KeyLocation(KeyPlace { table, database: name.database, hash: hash_key(name.key) }))
    }

    /// Computes the place of a key, or reuses the one that the caller passed in with the command.
    ///
    /// # Errors
    /// The key's slot belongs to another partition.
    #[inline]
    pub(crate) fn locate(&self, name: Name<'_>) -> Result<KeyPlace, CommandError> {
        match self.located.get().and_then(|located| located.place_of(name)) {
            Some(place) => Ok(place),
            None => match self.key_location(name) {
                Some(KeyLocation(place)) => Ok(place),
                None => self.place_in_scratch(name).ok_or(CommandError::Misplaced),
            },
        }
    }

    /// Computes the place of `key` in the database of the command that is being applied.
    ///
    /// # Errors
    /// The key's slot belongs to another partition.
    #[inline]
    pub(crate) fn place(&self, key: &[u8]) -> Result<KeyPlace, CommandError> {
        self.locate(Name { key, database: self.database })
    }

    /// Like [`Store::place`], for a key that the command may create.
    ///
    /// # Errors
    /// The key is too long, or its slot belongs to another partition.
    #[inline]
    pub(crate) fn place_for_write(&self, key: &[u8]) -> Result<KeyPlace, CommandError> {
        if key.len() > SHORT_KEY_BYTES_MAX && key.len() > self.key_bytes_max() {
            return Err(CommandError::KeyTooLong(self.key_bytes_max()));
        }
        self.place(key)
    }

    /// The length of the longest key that a write may create at the store's feature level.
    pub(crate) fn key_bytes_max(&self) -> usize {
        if self.rules.has_long_keys() { KEY_BYTES_MAX } else { SHORT_KEY_BYTES_MAX }
    }

    /// Looks up the record of a key, even if it has expired.
    #[inline]
    pub(crate) fn find(&self, place: KeyPlace, key: &[u8]) -> Option<Record<'_>> {
        Some(self.tables(place)?.find_record(self.databases.table_of(place), place.hash, key)?.1)
    }

    #[inline]
    pub(crate) fn find_at(&self, place: KeyPlace, key: &[u8]) -> Option<RecordPosition> {
        self.tables(place)?.find(self.databases.table_of(place), place.hash, key)
    }

    /// Looks up a record by name, even if it has expired. `None` also for a key of another partition.
    pub(crate) fn record_of(&self, name: Name<'_>) -> Option<Record<'_>> {
        self.find(self.locate(name).ok()?, name.key)
    }

    /// Looks up the record of a key that is about to be written. An expired key is removed, and `None` is returned.
    pub(crate) fn touch(&mut self, place: KeyPlace, key: &[u8], now_ms: u64) -> Option<Record<'_>> {
        self.touch_at(place, key, now_ms).map(|at| self.record(place, at))
    }

    /// Like [`Store::touch`], for a write that returns the value and therefore counts as a hit or a miss.
    pub(crate) fn touch_to_read(&mut self, place: KeyPlace, key: &[u8], now_ms: u64) -> Option<Record<'_>> {
        let at = self.touch_at(place, key, now_ms);
        self.count_lookup(place, at.is_some());
        at.map(|at| self.record(place, at))
    }

    /// Like [`Store::touch`], but returns the record's position.
    #[inline]
    pub(crate) fn touch_at(&mut self, place: KeyPlace, key: &[u8], now_ms: u64) -> Option<RecordPosition> {
        self.count_key(key);
        let (at, record) =
            self.tables(place)?.find_record(self.databases.table_of(place), place.hash, key)?;
        if record.is_expired(now_ms) {
            self.remove_expired(place, key, at, now_ms);
            return None;
        }
        Some(at)
    }

    /// Counts a use of a record by a write command, even if the command leaves the record unchanged.
    pub(crate) fn count_use(&self, record: Record<'_>) {
        record.set_mark(self.usage.used_mark(record.mark(), self.usage.log_time_ms));
    }

    /// The record at a position that a lookup has just returned.
    #[inline(always)]
    pub(crate) fn record(&self, place: KeyPlace, at: RecordPosition) -> Record<'_> {
        self.tables(place).expect("a record was found there").record(at)
    }
}
