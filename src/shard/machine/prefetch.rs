//! Prefetches the keys of upcoming operations, so that their cache misses overlap. Each key's location is computed
//! once, and reused when the operation is applied.

use super::locate_key;
use ringfort_store::{KeyLocation, PrefetchStage, Store};
use ringfort_wire::entry::{Op, OpKind};

/// Number of operations whose records are prefetched together.
const PREFETCH_OPS: usize = 16;

/// Key locations in log order, each with its entry's index and its position in that entry.
#[derive(Debug, Default)]
pub(super) struct PrefetchedKeys {
    locations: Vec<(u64, usize, Option<KeyLocation>)>,
    /// Number of `locations` already consumed.
    taken: usize,
}

impl PrefetchedKeys {
    pub(super) fn clear(&mut self) {
        self.locations.clear();
        self.taken = 0;
    }

    /// Adds up to [`PREFETCH_OPS`] operations of an entry from `position` on, and prefetches the first step of each
    /// lookup.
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

    /// The key location of the first of `ops`, whose index and position are `at`. On a miss, prefetches the next group
    /// of operations.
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
        // A single lookup has nothing to overlap with.
        if self.locations.len() > 1 {
            fetch_records(self.locations.iter().filter_map(|&(.., location)| Some((store, location?))));
        }
    }
}

/// Prefetches the records at `locations`, whose slots must already have been prefetched. It goes stage by stage, so
/// that the cache misses of all keys overlap.
#[inline]
pub fn fetch_records<'a>(locations: impl Iterator<Item = (&'a Store, KeyLocation)> + Clone) {
    locations.clone().for_each(|(store, location)| store.prefetch(location, PrefetchStage::Segment));
    locations.clone().for_each(|(store, location)| store.prefetch(location, PrefetchStage::Bucket));
    locations.for_each(|(store, location)| store.prefetch(location, PrefetchStage::Record));
}
