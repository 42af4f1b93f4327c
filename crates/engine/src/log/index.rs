//! The in-memory index of the log: which records of each group are live, and where they are stored. Recovery rebuilds
//! it.

use std::collections::VecDeque;

use bytes::Bytes;
use ringfort_ordered::OrderedMap;

use super::record::{Framed, Record};
use super::table::ByGroup;
use super::{HardState, Identity, Recovered, SnapshotPoint};

/// The location of a record: its segment, its offset in that file, and its size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Location {
    pub(super) segment: u32,
    pub(super) offset: u32,
    pub(super) bytes: u32,
}

/// A value and the location of its record. `place` is `None` for a default value that was never written.
#[derive(Clone, Debug, Default)]
pub(super) struct Stored<T> {
    pub(super) value: T,
    pub(super) place: Option<Location>,
}

/// Counts the live bytes of each segment. A segment without any can be deleted.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// Pairs of sequence and live bytes, sorted by sequence.
    segments: Vec<(u32, u64)>,
}

impl Ledger {
    pub(super) fn live_bytes(&self, segment: u32) -> u64 {
        self.find(segment).map_or(0, |at| self.segments[at].1)
    }

    pub(super) fn forget(&mut self, segment: u32) {
        self.segments.retain(|&(sequence, _)| sequence != segment);
    }

    #[inline]
    fn find(&self, segment: u32) -> Result<usize, usize> {
        // Every append goes to the newest segment, so check that one before searching.
        match self.segments.last() {
            Some(&(last, _)) if last == segment => Ok(self.segments.len() - 1),
            _ => self.segments.binary_search_by_key(&segment, |&(sequence, _)| sequence),
        }
    }

    #[inline]
    fn live_bytes_mut(&mut self, segment: u32) -> &mut u64 {
        let at = self.find(segment).unwrap_or_else(|at| {
            self.segments.insert(at, (segment, 0));
            at
        });
        &mut self.segments[at].1
    }

    fn add(&mut self, place: Location) {
        *self.live_bytes_mut(place.segment) += u64::from(place.bytes);
    }

    fn subtract(&mut self, place: Location) {
        let live_bytes = self.live_bytes_mut(place.segment);
        assert!(u64::from(place.bytes) <= *live_bytes, "a record died twice");
        *live_bytes -= u64::from(place.bytes);
    }

    fn replace<T>(&mut self, stored: &mut Stored<T>, value: T, place: Location) {
        if let Some(old) = stored.place {
            self.subtract(old);
        }
        self.add(place);
        *stored = Stored { value, place: Some(place) };
    }
}

/// The live records of one group.
///
/// # Invariants
/// - `first = mark.index + 1`, and `places[i]` is the location of the entry at index `first + i`.
/// - `terms` holds one run, as first index and term, for each change of term in `places`. The first run starts at
///   `first`. It is empty when `places` is.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) identity: Stored<Identity>,
    pub(super) hard_state: Stored<HardState>,
    pub(super) mark: Stored<SnapshotPoint>,
    pub(super) first: u64,
    pub(super) places: VecDeque<Location>,
    pub(super) terms: VecDeque<(u64, u64)>,
    pub(super) entries_bytes: u64,
}

impl Default for Group {
    fn default() -> Self {
        Self {
            identity: Stored::default(),
            hard_state: Stored::default(),
            mark: Stored::default(),
            first: 1,
            places: VecDeque::new(),
            terms: VecDeque::new(),
            entries_bytes: 0,
        }
    }
}

impl Group {
    /// Returns the index of the last entry, or of the snapshot point if there are no entries.
    pub(super) fn last(&self) -> u64 {
        self.first - 1 + self.places.len() as u64
    }

    /// Returns the location of the entry at `index`, if it is live.
    pub(super) fn place(&self, index: u64) -> Option<Location> {
        let at = usize::try_from(index.checked_sub(self.first)?).ok()?;
        self.places.get(at).copied()
    }

    /// Returns the term of the entry or snapshot point at `index`. Costs `O(log t)` for `t` runs of terms.
    pub(super) fn term(&self, index: u64) -> Option<u64> {
        if index == self.mark.value.index {
            return Some(self.mark.value.term);
        }
        if index < self.first || self.last() < index {
            return None;
        }
        let run = self.terms.partition_point(|&(first, _)| first <= index);
        self.terms.get(run.checked_sub(1)?).map(|&(_, term)| term)
    }

    /// Prefetches what the next append reads and writes.
    #[inline]
    pub(super) fn prefetch_end(&self) {
        if let Some((place, run)) = self.places.back().zip(self.terms.back()) {
            ringfort_store::prefetch(std::ptr::from_ref(place), 2);
            ringfort_store::prefetch(std::ptr::from_ref(run), 1);
        }
    }

    fn append(&mut self, index: u64, term: u64, place: Location, ledger: &mut Ledger) {
        // An entry at an existing index replaces that entry and all later ones (Raft §5.3).
        while index <= self.last() && self.pop_last(ledger) {}
        assert_eq!(index, self.last() + 1, "an append must continue the log of its group");
        if self.terms.back().is_none_or(|&(_, last)| last != term) {
            self.terms.push_back((index, term));
        }
        self.places.push_back(place);
        self.entries_bytes += u64::from(place.bytes);
        ledger.add(place);
    }

    fn pop_last(&mut self, ledger: &mut Ledger) -> bool {
        let last = self.last();
        let Some(place) = self.places.pop_back() else { return false };
        self.entries_bytes -= u64::from(place.bytes);
        ledger.subtract(place);
        if self.terms.back().is_some_and(|&(first, _)| first == last) {
            self.terms.pop_back();
        }
        true
    }

    /// Points the entry at `index` to its copy at `place`. Does nothing if the entry is no longer live.
    fn relocate(&mut self, index: u64, place: Location, ledger: &mut Ledger) {
        let at = index.checked_sub(self.first).and_then(|at| usize::try_from(at).ok());
        let Some(old) = at.and_then(|at| self.places.get_mut(at)) else { return };
        self.entries_bytes -= u64::from(old.bytes);
        self.entries_bytes += u64::from(place.bytes);
        ledger.subtract(*old);
        ledger.add(place);
        *old = place;
    }

    /// Sets the snapshot point. Drops the entries up to `mark.index`, or all entries without `keep_log`.
    fn set_mark(&mut self, mark: SnapshotPoint, keep_log: bool, place: Location, ledger: &mut Ledger) {
        while self.first <= mark.index || !keep_log {
            let Some(place) = self.places.pop_front() else { break };
            self.entries_bytes -= u64::from(place.bytes);
            ledger.subtract(place);
            self.first += 1;
        }
        self.places.shrink_to(2 * self.places.len());
        // The snapshot point may be beyond the last entry, so the loop alone may not get this far.
        self.first = mark.index + 1;
        if self.places.is_empty() {
            self.terms.clear();
        }
        // Drop the runs that end before the new first entry, and let the remaining first run start at it.
        while self.terms.get(1).is_some_and(|&(first, _)| first <= self.first) {
            self.terms.pop_front();
        }
        if let Some((first, _)) = self.terms.front_mut() {
            *first = self.first;
        }
        ledger.replace(&mut self.mark, mark, place);
    }

    fn release(&mut self, ledger: &mut Ledger) {
        let state = [self.identity.place, self.hard_state.place, self.mark.place];
        for place in state.into_iter().flatten().chain(self.places.drain(..)) {
            ledger.subtract(place);
        }
    }

    pub(super) fn recovered(&self, group: u16) -> Recovered {
        Recovered {
            group,
            identity: self.identity.value,
            hard_state: self.hard_state.value,
            mark: self.mark.value.clone(),
            last_index: self.last(),
            terms: self.terms.iter().copied().collect(),
        }
    }
}

/// The live records of all groups.
#[derive(Debug, Default)]
pub(super) struct Index {
    pub(super) groups: ByGroup<Group>,
    pub(super) ledger: Ledger,
}

impl Index {
    /// Updates the index with a record that was just written.
    pub(super) fn apply(&mut self, framed: &Framed<'_>, place: Location) {
        let Self { groups, ledger } = self;
        if matches!(framed.record, Record::Remove) {
            if let Some(mut group) = groups.remove(framed.group) {
                group.release(ledger);
            }
            return;
        }
        let group = groups.get_or_default(framed.group);
        match framed.record {
            Record::Entry { index, moved: true, .. } => group.relocate(index, place, ledger),
            Record::Entry { index, term, .. } => group.append(index, term, place, ledger),
            Record::HardState(state) => ledger.replace(&mut group.hard_state, state, place),
            Record::Identity(identity) => ledger.replace(&mut group.identity, identity, place),
            Record::Mark { index, term, conf, keep_log } => {
                let mark = SnapshotPoint { index, term, conf: Bytes::copy_from_slice(conf) };
                group.set_mark(mark, keep_log, place, ledger);
            }
            Record::Remove => {}
        }
    }
}

/// A group during replay. Its entries may have gaps for now, because the entries of a deleted segment appear later in
/// the log, as moved entries.
#[derive(Debug, Default)]
struct Replayed {
    identity: Stored<Identity>,
    hard_state: Stored<HardState>,
    mark: Stored<SnapshotPoint>,
    entries: OrderedMap<u64, (Location, u64)>,
}

/// Rebuilds an [`Index`] from the records of all segments, in the order in which they were written.
#[derive(Debug, Default)]
pub(super) struct Replay {
    groups: OrderedMap<u16, Replayed>,
}

impl Replay {
    pub(super) fn apply(&mut self, framed: &Framed<'_>, place: Location) {
        if matches!(framed.record, Record::Remove) {
            self.groups.remove(&framed.group);
            return;
        }
        let group = self.groups.entry(framed.group).or_default();
        match framed.record {
            Record::Entry { index, term, moved, .. } => {
                // A moved entry is a late copy of an old one, so it must not truncate the entries after it.
                let replaces = group.entries.last_key_value().is_some_and(|(&last, _)| index <= last);
                if replaces && !moved {
                    group.entries.split_off(&index);
                }
                group.entries.insert(index, (place, term));
            }
            Record::HardState(value) => group.hard_state = Stored { value, place: Some(place) },
            Record::Identity(value) => group.identity = Stored { value, place: Some(place) },
            Record::Mark { index, term, conf, keep_log } => {
                let value = SnapshotPoint { index, term, conf: Bytes::copy_from_slice(conf) };
                group.mark = Stored { value, place: Some(place) };
                group.entries = match index.checked_add(1) {
                    Some(next) if keep_log => group.entries.split_off(&next),
                    _ => OrderedMap::new(),
                };
            }
            Record::Remove => {}
        }
    }

    /// Returns the finished index. If a group's entries have a gap, returns that group and the first missing index
    /// instead.
    pub(super) fn finish(self) -> Result<Index, (u16, u64)> {
        let mut index = Index::default();
        for (id, replayed) in self.groups {
            let ledger = &mut index.ledger;
            let Replayed { identity, hard_state, mark, entries } = replayed;
            for place in [identity.place, hard_state.place, mark.place].into_iter().flatten() {
                ledger.add(place);
            }
            // This never saturates, because the log refuses a snapshot point at u64::MAX.
            let first = mark.value.index.saturating_add(1);
            let mut group = Group { identity, hard_state, mark, first, ..Group::default() };
            for (at, (place, term)) in entries {
                if at != group.last() + 1 {
                    return Err((id, group.last() + 1));
                }
                group.append(at, term, place, ledger);
            }
            *index.groups.get_or_default(id) = group;
        }
        Ok(index)
    }
}
