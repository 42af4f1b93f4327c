//! Tells whether a key has changed since a log index, for WATCH. Only hashes and log indexes are stored.
//!
//! There are two kinds of watch versions, and both are replicated state, because the outcome of EXEC depends on them:
//!
//! - From feature level 7 on, each name that a client has watched has an [`exact`] version of its own.
//! - Below that level, all keys use a fixed table of [shared versions](SharedVersions). After the level has risen, the table stays
//!   until the WATCH commands that relied on it are too old.
//!
//! Either kind may report a change that did not happen, but neither misses one. So a key is unchanged if either kind
//! says so.
//!
//! The encoding is that of the exact versions, if there are any, and then that of the shared ones, if there are any.

pub(crate) mod deletion;
mod exact;
pub(crate) mod expiry;

use crate::legacy::shared_versions::SharedVersions;
use crate::types::large_hash::SWEPT_MAX;
use crate::{ExpiredKey, Name, Store};
use exact::ExactVersions;
use std::collections::BTreeSet;

/// The log indexes at which keys last changed. A store drops this when both kinds are gone, so that writes skip it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct WatchVersions {
    exact: Option<ExactVersions>,
    shared: Option<SharedVersions>,
}

/// The log indexes at which a flush or swap last replaced all keys of a database. These operations update no key's
/// version.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct DatabaseReset {
    /// When the database's keys were last removed.
    removed: u64,
    /// When a swap last brought in keys of another database.
    swapped_in: u64,
    /// When a swap last brought in keys that a later flush or swap removed again. Which keys they were is no longer
    /// known.
    swapped_in_and_removed: u64,
}

/// The old value of something that a change has overwritten in the watch versions, for a rollback.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Overwritten(OldVersion);

#[derive(Debug, Clone, Copy)]
pub(crate) enum OldVersion {
    Exact { hash: u64, index: u64 },
    Shared { cell: usize, index: u64 },
    ExactReset(u8, DatabaseReset),
    SharedReset(u8, DatabaseReset),
}

/// Most names of one generation of exact versions. At 5,000 new names a second a WATCH stays valid for 13 s, and two full
/// generations take about 4 MiB.
const TRACKED_NAMES_MAX: usize = 1 << 16;
/// Most names of one generation of exact versions in a partition that has all slots. Two full ones take about 64 MiB.
const ALL_TRACKED_NAMES_MAX: usize = 16 * TRACKED_NAMES_MAX;

/// Whether a watched key existed at WATCH, and whether it has a record now.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Presence {
    existed: bool,
    has_record: bool,
}

impl Store {
    /// Most names that one call of [`Store::track_names`] takes, and that one generation of exact versions holds. An only
    /// partition has as many as 16 have together.
    pub fn tracked_names_max(&self) -> usize {
        let has_all_slots = self.databases.slots_len() == usize::from(ringfort_ring::SLOTS);
        if has_all_slots && self.rules.spans_slots() { ALL_TRACKED_NAMES_MAX } else { TRACKED_NAMES_MAX }
    }

    /// The watch versions for a child of this partition. It gets none if they are more than it may have itself, and the
    /// transactions that watch its keys then start again.
    pub(super) fn watch_versions_of_child(&self) -> Option<Box<WatchVersions>> {
        let fits = self.exact_versions().is_none_or(|exact| exact.largest_generation() <= TRACKED_NAMES_MAX);
        self.changes.watch_versions().filter(|_| fits).cloned().map(Box::new)
    }

    /// Sets the log index of the entry that is applied from now on.
    #[inline]
    pub fn set_index(&mut self, index: u64) {
        self.changes.index = index;
    }

    /// Starts tracking the changes of all keys in shared versions at the current log index, unless they are tracked
    /// already. Databases from 16 on have no shared versions.
    pub fn track(&mut self) {
        let index = self.changes.index;
        self.edit_watch_versions(|versions| {
            versions.shared.get_or_insert_with(|| SharedVersions::new(index));
        });
    }

    /// Drops the shared versions that [`Store::track`] created.
    pub fn untrack(&mut self) {
        self.edit_watch_versions(|versions| versions.shared = None);
    }

    /// Encodes names for [`Store::track_names`]: the hash of each (8 bytes, little endian), without repeats.
    pub fn encode_tracked_names<'a>(names: impl IntoIterator<Item = Name<'a>>) -> Vec<u8> {
        let mut seen = BTreeSet::new();
        let hashes = names.into_iter().map(|name| name.hash()).filter(|hash| seen.insert(*hash));
        hashes.flat_map(u64::to_le_bytes).collect()
    }

    /// Tracks the changes of the names from [`Store::encode_tracked_names`] exactly, from the current log index on. A
    /// name that is tracked already keeps its version. Returns the number of names that it took, which is at most
    /// [`Store::tracked_names_max`].
    pub fn track_names(&mut self, encoded: &[u8], log_time_ms: u64) -> usize {
        let (hashes, index) = (encoded.as_chunks().0, self.changes.index);
        let names_max = self.tracked_names_max();
        let hashes = &hashes[..hashes.len().min(names_max)];
        if !hashes.is_empty() {
            self.edit_watch_versions(|versions| {
                let exact = versions.exact.get_or_insert_with(|| ExactVersions::new(log_time_ms));
                exact.track(hashes.iter().copied().map(u64::from_le_bytes), names_max, index, log_time_ms);
            });
        }
        hashes.len()
    }

    /// Whether a name has an exact version that lasts for at least one more generation.
    pub fn is_name_tracked(&self, name: Name<'_>) -> bool {
        self.exact_versions().is_some_and(|exact| exact.is_young(name))
    }

    /// Starts a new generation of exact versions if the young one is at least `generation_ms` old. That forgets the
    /// names of the old generation.
    #[inline]
    pub fn age_tracked_names(&mut self, log_time_ms: u64, generation_ms: u64) {
        if self.exact_versions().is_some_and(|exact| exact.young_age_ms(log_time_ms) >= generation_ms) {
            self.edit_watch_versions(|versions| {
                versions.exact = versions.exact.take().and_then(|exact| exact.aged(log_time_ms));
            });
        }
    }

    /// Whether any changes are tracked for WATCH.
    #[inline]
    pub fn is_tracking(&self) -> bool {
        self.changes.watch_versions().is_some()
    }

    /// Whether a key exists and has not expired at `now_ms`. Does not count as a use of the key.
    pub fn exists_at<'a>(&self, name: impl Into<Name<'a>>, now_ms: u64) -> bool {
        self.record_of(name.into()).is_some_and(|record| !record.is_expired(now_ms))
    }

    /// The calls of [`Store::expire`] that remove all fields of a hash that have expired at `now_ms`. A field that
    /// stays would count as a later change.
    pub fn field_deletions(&self, name: Name<'_>, now_ms: u64) -> impl Iterator<Item = ExpiredKey> {
        let record = self.record_of(name).filter(|_| !self.is_following(name.database));
        let hash = record.and_then(|record| record.timed_hash());
        let sweeps = hash.map_or(0, |hash| hash.due_len(now_ms).div_ceil(SWEPT_MAX));
        (0..sweeps).map(move |_| ExpiredKey::new(name, now_ms))
    }

    /// Whether a key may have changed after the log entry `index`. `existed` says whether it existed at that entry.
    /// Returns `true` if its changes have not been tracked since then.
    pub fn has_changed<'a>(&self, name: impl Into<Name<'a>>, index: u64, existed: bool, now_ms: u64) -> bool {
        let name = name.into();
        let Some(WatchVersions { exact, shared }) = self.changes.watch_versions() else { return true };
        // An EXEC from before a split may watch a key that has gone to another child.
        if self.rules.has_splits() && self.locate(name).is_err() {
            return true;
        }
        let record = self.record_of(name);
        let presence = Presence { existed, has_record: record.is_some() };
        let last_changes = [
            exact.as_ref().and_then(|exact| exact.last_change(name.database, name.hash(), presence)),
            shared.as_ref().and_then(|shared| shared.last_change(name, presence)),
        ];
        // Expiry changes a key or its fields before the deletion is logged, so the versions alone would miss it.
        last_changes.into_iter().flatten().all(|last_change| last_change > index)
            || existed != self.exists_at(name, now_ms)
            || record.is_some_and(|record| record.has_due_fields(now_ms))
    }

    /// Appends the encoded watch versions: at most 41 KiB of shared ones, and 16 bytes for each exact one. Appends
    /// nothing if changes are not tracked.
    pub fn encode_watch_versions(&self, out: &mut Vec<u8>) {
        let Some(versions) = self.changes.watch_versions() else { return };
        if let Some(exact) = &versions.exact {
            exact.encode(out);
        }
        if let Some(shared) = &versions.shared {
            shared.encode(out);
        }
    }

    /// Replaces the watch versions by what [`Store::encode_watch_versions`] wrote. Returns `false` if the bytes are
    /// malformed.
    #[must_use]
    pub fn decode_watch_versions(&mut self, bytes: &[u8]) -> bool {
        self.edit_watch_versions(|versions| *versions = WatchVersions::decode(bytes).unwrap_or_default());
        bytes.is_empty() || self.is_tracking()
    }

    #[inline]
    fn exact_versions(&self) -> Option<&ExactVersions> {
        self.changes.watch_versions()?.exact.as_ref()
    }

    fn edit_watch_versions(&mut self, edit: impl FnOnce(&mut WatchVersions)) {
        debug_assert!(!self.is_undo_open(), "a rollback restores versions, but not which names are tracked");
        let mut versions = self.changes.take_watch_versions().unwrap_or_default();
        edit(&mut versions);
        let is_needed = versions.exact.is_some() || versions.shared.is_some();
        self.changes.set_watch_versions(is_needed.then_some(versions));
    }
}

impl WatchVersions {
    fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut versions = Self::default();
        if ExactVersions::is_at_start_of(bytes) {
            versions.exact = Some(ExactVersions::decode(&mut bytes)?);
        }
        if !bytes.is_empty() {
            versions.shared = Some(SharedVersions::decode(bytes)?);
        }
        Some(versions)
    }

    /// Records that a key changed at log index `index`. `save` gets each version that this alters.
    pub(crate) fn record_change(&mut self, name: Name<'_>, index: u64, mut save: impl FnMut(Overwritten)) {
        if let Some(exact) = &mut self.exact {
            exact.record_change(name.hash(), index, |old| save(Overwritten(old)));
        }
        if let Some(shared) = &mut self.shared {
            shared.record_change(name, index, |old| save(Overwritten(old)));
        }
    }

    /// Records that a flush or swap removed all keys of a database. `has_keys`: a swap brought in other keys.
    /// `save` gets each version that this alters.
    pub(crate) fn record_reset(
        &mut self,
        database: u8,
        has_keys: bool,
        index: u64,
        mut save: impl FnMut(Overwritten),
    ) {
        let exact = self.exact.as_mut().and_then(|exact| exact.reset_mut(database));
        let shared = self.shared.as_mut().and_then(|shared| shared.reset_mut(database));
        let exact = exact.map(|reset| (OldVersion::ExactReset(database, *reset), reset));
        let shared = shared.map(|reset| (OldVersion::SharedReset(database, *reset), reset));
        for (old, reset) in exact.into_iter().chain(shared) {
            let before = *reset;
            let swapped_in = if has_keys { index } else { reset.swapped_in };
            *reset = DatabaseReset { removed: index, swapped_in, swapped_in_and_removed: reset.swapped_in };
            if *reset != before {
                save(Overwritten(old));
            }
        }
    }

    /// Puts back a version that a change has overwritten.
    pub(crate) fn restore(&mut self, Overwritten(old): Overwritten) {
        match (old, &mut self.exact, &mut self.shared) {
            (OldVersion::Exact { hash, index }, Some(exact), _) => {
                exact.version_mut(hash).into_iter().for_each(|version| *version = index);
            }
            (OldVersion::ExactReset(database, old), Some(exact), _) => {
                exact.reset_mut(database).into_iter().for_each(|reset| *reset = old);
            }
            (OldVersion::Shared { cell, index }, _, Some(shared)) => shared.set_cell(cell, index),
            (OldVersion::SharedReset(database, old), _, Some(shared)) => {
                shared.reset_mut(database).into_iter().for_each(|reset| *reset = old);
            }
            _ => {}
        }
    }
}

impl DatabaseReset {
    /// The log index of the last flush or swap that could have affected a key. As in Redis, flushing does not change a
    /// missing key.
    pub(crate) fn last_change(self, presence: Presence) -> u64 {
        match presence {
            Presence { existed: true, .. } => self.removed,
            Presence { has_record: true, .. } => self.swapped_in,
            Presence { .. } => self.swapped_in_and_removed,
        }
    }

    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        let indexes = [self.removed, self.swapped_in, self.swapped_in_and_removed];
        out.extend_from_slice(indexes.map(u64::to_le_bytes).as_flattened());
    }

    pub(crate) fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let mut next = || take_u64(bytes);
        Some(Self { removed: next()?, swapped_in: next()?, swapped_in_and_removed: next()? })
    }
}

/// Takes a little-endian number from the front of `bytes`.
pub(crate) fn take_u64(bytes: &mut &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(*bytes.split_off(..8)?.first_chunk()?))
}

#[cfg(test)]
mod tests;
