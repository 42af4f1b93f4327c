//! Where the operations that are applied next have their keys. That is reckoned once, for the prefetch, and kept for the apply.

use super::locate_key;
use ringfort_store::{KeyLocation, PrefetchStage, Store};
use ringfort_wire::entry::{Op, OpKind};

/// Operations whose records the processor fetches at once.
const PREFETCH_OPS: usize = 16;

/// Spots in the order of the log, each with the index of its committed entry and its position there.
#[derive(Debug, Default)]
pub(super) struct PrefetchedKeys {
    locations: Vec<(u64, usize, Option<KeyLocation>)>,
    /// How many of them are taken.
    taken: usize,
}

impl PrefetchedKeys {
    pub(super) fn clear(&mut self) {
        self.locations.clear();
        self.taken = 0;
    }

    /// Adds some of the operations of an entry from `position` on, and has the processor fetch the first thing on the way to each.
    #[inline]
    pub(super) fn add<'a>(
        &mut self,
        store: &Store,
        (index, position): (u64, usize),
        ops: impl Iterator<Item = Op<'a>>,
        mut visit: impl FnMut(KeyLocation),
    ) {
        for (position, op) in (position..position + PREFETCH_OPS).zip(ops) {
            let location = if op.kind == OpKind::Command { locate_key(store, op.body) } else { None };
            if let Some(location) = location {
                store.prefetch(location, PrefetchStage::Slot);
                visit(location);
            }
            self.locations.push((index, position, location));
        }
    }

    /// The spot of the first of `ops`, which stands `at` that index and position. If it is not known, the next ones are fetched.
    #[inline]
    pub(super) fn take<'a>(
        &mut self,
        store: &Store,
        at: (u64, usize),
        ops: impl Iterator<Item = Op<'a>>,
    ) -> Option<KeyLocation> {
        if self.locations.get(self.taken).is_none_or(|&(index, position, _)| (index, position) != at) {
            self.refill(store, at, ops);
        }
        self.taken += 1;
        self.locations.get(self.taken - 1)?.2
    }

    #[inline(never)]
    fn refill<'a>(&mut self, store: &Store, at: (u64, usize), ops: impl Iterator<Item = Op<'a>>) {
        self.clear();
        self.add(store, at, ops, |_| ());
        // One that is alone would only wait for itself.
        if self.locations.len() > 1 {
            fetch_records(self.locations.iter().filter_map(|&(.., location)| Some((store, location?))));
        }
    }
}

/// Has the processor fetch the records of spots whose slots it was asked for. All of them wait for memory together.
#[inline]
pub fn fetch_records<'a>(locations: impl Iterator<Item = (&'a Store, KeyLocation)> + Clone) {
    locations.clone().for_each(|(store, location)| store.prefetch(location, PrefetchStage::Segment));
    locations.clone().for_each(|(store, location)| store.prefetch(location, PrefetchStage::Bucket));
    locations.for_each(|(store, location)| store.prefetch(location, PrefetchStage::Record));
}
