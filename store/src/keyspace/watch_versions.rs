//! Tells whether a key has changed since a log index, for WATCH, without storing any key or client.
//!
//! A fixed table holds log indexes. A change writes the index of its entry into two cells, which are chosen by the hash
//! of the key's name. The lower of a key's two cells is therefore never before its last change. No change is missed,
//! and a false positive needs changes of other keys in both cells.
//!
//! The table is replicated state, because the outcome of EXEC depends on it. Its encoding, all little endian:
//!
//! | offset | size | field |
//! | --- | --- | --- |
//! | 0 | 8 | log index at which tracking started |
//! | 8 | 16 × 24 | the [`DatabaseReset`] of each database |
//! | 392 | n × 10 | cell number (2) and log index (8) of each cell that is set, ordered by cell |

use crate::{Name, Store};

/// Databases in the table's encoding, which is older than databases 16 to 31.
const DATABASES: u8 = 16;

/// Cells per partition. With 100 other keys changed between WATCH and EXEC, one EXEC in 400 fails needlessly.
const CELLS_LEN: usize = 4096;

/// The table of log indexes at which keys last changed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct WatchVersions {
    /// Log index at which tracking started. Changes up to this index are unknown.
    started: u64,
    resets: [DatabaseReset; DATABASES as usize],
    indexes: Vec<u64>,
}

/// The log indexes at which a flush or swap last replaced all keys of a database. These operations update no cells.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct DatabaseReset {
    /// When the database's keys were last removed.
    removed: u64,
    /// When a swap last brought in keys of another database.
    swapped_in: u64,
    /// When a swap last brought in keys that a later flush or swap removed again. Which keys they were is no longer
    /// known.
    swapped_in_and_removed: u64,
}

impl Store {
    /// Sets the log index of the entry that is applied from now on.
    #[inline]
    pub fn set_index(&mut self, index: u64) {
        self.changes.index = index;
    }

    /// Starts tracking changes for WATCH at the current log index, unless they are tracked already.
    pub fn track(&mut self) {
        if !self.is_tracking() {
            self.changes.set_watch_versions(Some(WatchVersions::new(self.changes.index)));
        }
    }

    /// Stops tracking changes for WATCH, and drops the table.
    pub fn untrack(&mut self) {
        self.changes.set_watch_versions(None);
    }

    /// Whether changes are tracked for WATCH.
    #[inline]
    pub fn is_tracking(&self) -> bool {
        self.changes.watch_versions().is_some()
    }

    /// Whether a key exists and has not expired at `now_ms`. Does not count as a use of the key.
    pub fn exists_at<'a>(&self, name: impl Into<Name<'a>>, now_ms: u64) -> bool {
        self.record_of(name.into()).is_some_and(|record| !record.is_expired(now_ms))
    }

    /// Whether a key may have changed after the log entry `index`. `existed` says whether it existed at that entry.
    /// Returns `true` if changes have not been tracked since then.
    pub fn has_changed<'a>(&self, name: impl Into<Name<'a>>, index: u64, existed: bool, now_ms: u64) -> bool {
        let name = name.into();
        let Some(versions) = self.changes.watch_versions() else { return true };
        let Some(reset) = versions.resets.get(usize::from(name.database)) else { return true };
        let record = self.record_of(name);
        // A flush or swap counts only if it could have affected this key. As in Redis, flushing does not change a
        // missing key.
        let reset_index = match (existed, record) {
            (true, _) => reset.removed,
            (false, Some(_)) => reset.swapped_in,
            (false, None) => reset.swapped_in_and_removed,
        };
        // Expiry changes a key or its fields before the deletion is logged, so the table alone would miss it.
        index < versions.last_change(name).max(reset_index)
            || existed != self.exists_at(name, now_ms)
            || record.is_some_and(|record| record.has_due_fields(now_ms))
    }

    /// Appends the encoded table, at most 41 KiB. Appends nothing if changes are not tracked.
    pub fn encode_watch_versions(&self, out: &mut Vec<u8>) {
        let Some(versions) = self.changes.watch_versions() else { return };
        out.extend_from_slice(&versions.started.to_le_bytes());
        for DatabaseReset { removed, swapped_in, swapped_in_and_removed } in versions.resets {
            out.extend_from_slice(
                [removed, swapped_in, swapped_in_and_removed].map(u64::to_le_bytes).as_flattened(),
            );
        }
        for (cell, index) in (0_u16..).zip(&versions.indexes).filter(|(_, index)| **index != 0) {
            out.extend_from_slice(&cell.to_le_bytes());
            out.extend_from_slice(&index.to_le_bytes());
        }
    }

    /// Replaces the table by what [`Store::encode_watch_versions`] wrote. Returns `false` if the bytes are malformed.
    #[must_use]
    pub fn decode_watch_versions(&mut self, bytes: &[u8]) -> bool {
        self.changes.set_watch_versions(WatchVersions::decode(bytes));
        bytes.is_empty() || self.is_tracking()
    }
}

impl WatchVersions {
    fn new(started: u64) -> Self {
        Self { started, resets: Default::default(), indexes: vec![0; CELLS_LEN] }
    }

    fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut next = || Some(u64::from_le_bytes(*bytes.split_off(..8)?.first_chunk()?));
        let mut versions = Self::new(next()?);
        for reset in &mut versions.resets {
            *reset = DatabaseReset { removed: next()?, swapped_in: next()?, swapped_in_and_removed: next()? };
        }
        let (set, rest) = bytes.as_chunks::<10>();
        for &[low, high, ref index @ ..] in set {
            *versions.indexes.get_mut(usize::from(u16::from_le_bytes([low, high])))? =
                u64::from_le_bytes(*index);
        }
        rest.is_empty().then_some(versions)
    }

    /// Records that a key changed at log index `index`.
    pub(crate) fn record_change(&mut self, name: Name<'_>, index: u64) {
        for cell in cells(name) {
            self.indexes[cell] = index;
        }
    }

    /// Records that a flush or swap removed all keys of a database. `has_keys`: a swap brought in other keys.
    pub(crate) fn record_reset(&mut self, database: u8, has_keys: bool, index: u64) {
        let Some(reset) = self.resets.get_mut(usize::from(database)) else { return };
        let swapped_in = if has_keys { index } else { reset.swapped_in };
        *reset = DatabaseReset { removed: index, swapped_in, swapped_in_and_removed: reset.swapped_in };
    }

    /// An upper bound on the log index of a key's last change.
    fn last_change(&self, name: Name<'_>) -> u64 {
        let [one, other] = cells(name).map(|cell| self.indexes[cell]);
        one.min(other).max(self.started)
    }
}

/// The two cells of a key. This mapping is part of the stored format.
fn cells(name: Name<'_>) -> [usize; 2] {
    let hash = name.hash();
    [hash, hash >> 32].map(|bits| (bits % CELLS_LEN as u64) as usize)
}

#[cfg(test)]
mod tests {
    use crate::{Name, commands::testing::Session};

    /// Runs a case, and returns whether the key `{t}` changed after the WATCH, which `|` stands for. A number advances
    /// the clock by that many milliseconds.
    fn has_changed(case: &str) -> bool {
        let mut session = Session::of_tag();
        let mut watched = (0, false);
        session.store.track();
        for (index, line) in (1..).zip(case.split(", ")) {
            session.store.set_index(index);
            match line.parse::<u64>() {
                Ok(ms) => session.now_ms += ms,
                _ if line == "|" => watched = (index - 1, session.store.exists_at("{t}", session.now_ms)),
                _ => assert!(!session.run(line).starts_with('-'), "{line}"),
            }
        }
        session.store.has_changed("{t}", watched.0, watched.1, session.now_ms)
    }

    #[test]
    fn expiry_flushes_and_swaps_change_only_affected_keys() {
        for (case, expected) in [
            ("SET {t} v PX 5, |, 4", false),
            ("SET {t} v PX 5, |, 5", true),
            ("SET {t} v PX 5, 5, |, 5", false),
            ("|, SET {t} v PX 5, 5", true),
            ("SET {t} v, |, FLUSHALL", true),
            ("SET {t}x v, |, FLUSHALL", false),
            ("SET {t} v, |, SELECT 1, SET {t} v, FLUSHDB, SWAPDB 1 2, SWAPDB 0 0", false),
            ("SET {t} v, COPY {t} {t} DB 1, |, SWAPDB 0 1", true),
            ("SET {t}x v, MOVE {t}x 1, |, SWAPDB 0 1", false),
            ("SET {t} v, MOVE {t} 1, |, SWAPDB 0 1, SWAPDB 0 1", true),
            ("SET {t} v, MOVE {t} 1, |, SWAPDB 0 1, FLUSHDB", true),
            ("SET {t} v PX 5, MOVE {t} 1, |, SWAPDB 0 1, 5", true),
        ] {
            assert_eq!(has_changed(case), expected, "{case}");
        }
    }

    #[test]
    fn an_index_before_tracking_counts_as_changed() {
        let mut store = Session::of_tag().store;
        for index in [7, 9] {
            store.set_index(index);
            store.track();
        }
        assert_eq!([6, 7].map(|index| store.has_changed("{t}", index, false, 0)), [true, false]);
        store.untrack();
        assert!(store.has_changed("{t}", 9, false, 0));
    }

    #[test]
    fn the_cells_of_a_name_are_part_of_the_format() {
        assert_eq!(
            [0, 1].map(|database| super::cells(Name { key: b"k", database })),
            [[1851, 1646], [848, 40]]
        );
    }

    #[test]
    fn encoding_round_trips_and_refuses_malformed_bytes() {
        let (mut session, mut other, mut bytes) = (Session::of_tag(), Session::of_tag().store, Vec::new());
        session.store.set_index(3);
        session.store.track();
        session.script("SET {t} v -> +OK\nSWAPDB 0 1 -> +OK");
        session.store.encode_watch_versions(&mut bytes);
        assert!(other.decode_watch_versions(&bytes));
        assert_eq!(other.changes.watch_versions(), session.store.changes.watch_versions());
        assert!(other.decode_watch_versions(&[]) && !other.is_tracking());
        for bad in [&bytes[..9], &bytes[..bytes.len() - 1], &[&bytes[..], &[0xff; 10]].concat()] {
            assert!(!other.decode_watch_versions(bad));
        }
    }
}
