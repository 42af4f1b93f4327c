//! When keys last changed, for WATCH: a table of log indexes that knows no key and no watcher.
//!
//! A change writes the index of its entry at two places, which follow from the name's hash. The lower of a name's two marks is
//! not before its last change: no change is missed, and one is told without need only when others have hit both places.
//!
//! The marks are replicated state, since EXEC depends on them. As bytes, all little endian:
//!
//! | offset | size | field |
//! | --- | --- | --- |
//! | 0 | 8 | index at which the table began |
//! | 8 | 16 × 24 | of each database its [`Turnover`] |
//! | 392 | n × 10 | place (2) and index (8) of each mark that was set, by place |

use crate::{DATABASES, Name, Store};

/// Marks of a partition. With 100 other keys changed between WATCH and EXEC, one EXEC in 400 fails without need.
const MARKS_LEN: usize = 4096;

/// The table.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct WatchVersions {
    /// Changes up to this index are unknown.
    began: u64,
    turnovers: [Turnover; DATABASES as usize],
    indexes: Vec<u64>,
}

/// When all keys of a database last changed at once, by a flush or a swap, which mark no single key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Turnover {
    /// Its keys went.
    went: u64,
    /// Keys of another database came.
    came: u64,
    /// Keys came that went by a later turnover: nobody can tell any more which they were.
    came_and_went: u64,
}

impl Store {
    /// Tells the log index of the entry that is applied from now on.
    #[inline]
    pub fn set_index(&mut self, index: u64) {
        self.changes.index = index;
    }

    /// Has changes marked from the present index on, unless they are already.
    pub fn track(&mut self) {
        if !self.is_tracking() {
            self.changes.set_marks(Some(WatchVersions::new(self.changes.index)));
        }
    }

    /// Forgets the marks, and sets no more.
    pub fn untrack(&mut self) {
        self.changes.set_marks(None);
    }

    /// Whether changes are marked.
    #[inline]
    pub fn is_tracking(&self) -> bool {
        self.changes.marks().is_some()
    }

    /// Whether a key is there and not past its expiry. It does not count as used.
    pub fn exists_at<'a>(&self, name: impl Into<Name<'a>>, now_ms: u64) -> bool {
        self.record_of(name.into()).is_some_and(|record| !record.is_expired(now_ms))
    }

    /// Whether a key may have changed after the entry `index`, when it `existed` or not. Without marks from then on it may.
    pub fn has_changed<'a>(&self, name: impl Into<Name<'a>>, index: u64, existed: bool, now_ms: u64) -> bool {
        let name = name.into();
        let Some(marks) = self.changes.marks() else { return true };
        let Some(turnover) = marks.turnovers.get(usize::from(name.database)) else { return true };
        let record = self.record_of(name);
        let turned = match (existed, record) {
            (true, _) => turnover.went,
            (false, Some(_)) => turnover.came,
            (false, None) => turnover.came_and_went,
        };
        index < marks.last_change(name).max(turned)
            || existed != self.exists_at(name, now_ms)
            || record.is_some_and(|record| record.has_due_fields(now_ms))
    }

    /// Appends the marks, 41 KiB at most; nothing when there are none.
    pub fn encode_watch_versions(&self, out: &mut Vec<u8>) {
        let Some(marks) = self.changes.marks() else { return };
        out.extend_from_slice(&marks.began.to_le_bytes());
        for Turnover { went, came, came_and_went } in marks.turnovers {
            out.extend_from_slice([went, came, came_and_went].map(u64::to_le_bytes).as_flattened());
        }
        for (place, index) in (0_u16..).zip(&marks.indexes).filter(|(_, index)| **index != 0) {
            out.extend_from_slice(&place.to_le_bytes());
            out.extend_from_slice(&index.to_le_bytes());
        }
    }

    /// Takes what [`Store::encode_watch_versions`] wrote in place of its own marks; returns whether the bytes were that.
    #[must_use]
    pub fn decode_watch_versions(&mut self, bytes: &[u8]) -> bool {
        self.changes.set_marks(WatchVersions::decode(bytes));
        bytes.is_empty() || self.is_tracking()
    }
}

impl WatchVersions {
    fn new(began: u64) -> Self {
        Self { began, turnovers: Default::default(), indexes: vec![0; MARKS_LEN] }
    }

    fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut next = || Some(u64::from_le_bytes(*bytes.split_off(..8)?.first_chunk()?));
        let mut marks = Self::new(next()?);
        for turnover in &mut marks.turnovers {
            *turnover = Turnover { went: next()?, came: next()?, came_and_went: next()? };
        }
        let (set, rest) = bytes.as_chunks::<10>();
        for &[low, high, ref index @ ..] in set {
            *marks.indexes.get_mut(usize::from(u16::from_le_bytes([low, high])))? =
                u64::from_le_bytes(*index);
        }
        rest.is_empty().then_some(marks)
    }

    /// A key has changed.
    pub(crate) fn mark(&mut self, name: Name<'_>, index: u64) {
        for place in places(name) {
            self.indexes[place] = index;
        }
    }

    /// All keys of a database went; `has_keys`: others came in their place.
    pub(crate) fn turn_over(&mut self, database: u8, has_keys: bool, index: u64) {
        let turnover = &mut self.turnovers[usize::from(database)];
        let came = if has_keys { index } else { turnover.came };
        *turnover = Turnover { went: index, came, came_and_went: turnover.came };
    }

    /// An index that is not before the last change of a key.
    fn last_change(&self, name: Name<'_>) -> u64 {
        let [one, other] = places(name).map(|place| self.indexes[place]);
        one.min(other).max(self.began)
    }
}

fn places(name: Name<'_>) -> [usize; 2] {
    let hash = name.hash();
    [hash, hash >> 32].map(|bits| (bits % MARKS_LEN as u64) as usize)
}

#[cfg(test)]
mod tests {
    use crate::{Name, commands::testing::Session};

    /// Whether the key `{t}` has changed by the commands and the milliseconds behind `|`.
    fn has_changed(case: &str) -> bool {
        let mut session = Session::of_tag();
        let mut look = (0, false);
        session.store.track();
        for (index, line) in (1..).zip(case.split(", ")) {
            session.store.set_index(index);
            match line.parse::<u64>() {
                Ok(ms) => session.now_ms += ms,
                _ if line == "|" => look = (index - 1, session.store.exists_at("{t}", session.now_ms)),
                _ => assert!(!session.run(line).starts_with('-'), "{line}"),
            }
        }
        session.store.has_changed("{t}", look.0, look.1, session.now_ms)
    }

    #[test]
    fn time_flushes_and_swaps_change_the_keys_that_they_meet() {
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
    fn what_was_before_the_table_counts_as_changed() {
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
    fn the_places_of_a_name_are_part_of_the_format() {
        assert_eq!(
            [0, 1].map(|database| super::places(Name { key: b"k", database })),
            [[1851, 1646], [848, 40]]
        );
    }

    #[test]
    fn reads_what_it_wrote_and_refuses_the_rest() {
        let (mut session, mut other, mut bytes) = (Session::of_tag(), Session::of_tag().store, Vec::new());
        session.store.set_index(3);
        session.store.track();
        session.script("SET {t} v -> +OK\nSWAPDB 0 1 -> +OK");
        session.store.encode_watch_versions(&mut bytes);
        assert!(other.decode_watch_versions(&bytes));
        assert_eq!(other.changes.marks(), session.store.changes.marks());
        assert!(other.decode_watch_versions(&[]) && !other.is_tracking());
        for bad in [&bytes[..9], &bytes[..bytes.len() - 1], &[&bytes[..], &[0xff; 10]].concat()] {
            assert!(!other.decode_watch_versions(bad));
        }
    }
}
