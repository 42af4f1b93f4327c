//! Where the operations that are applied next have their keys. That is reckoned once, for the prefetch, and kept for the apply.

use super::spot_of;
use ringfort_store::{Reach, Spot, Store};
use ringfort_wire::entry::{Op, OpKind};

/// Operations whose records the processor fetches at once.
const PREFETCH_OPS: usize = 16;

/// Spots in the order of the log, each with the index of its committed entry and its position there.
#[derive(Debug, Default)]
pub(super) struct Ahead {
    spots: Vec<(u64, usize, Option<Spot>)>,
    /// How many of them are taken.
    taken: usize,
}

impl Ahead {
    pub(super) fn clear(&mut self) {
        self.spots.clear();
        self.taken = 0;
    }

    /// Adds some of the operations of an entry from `position` on, and has the processor fetch the first thing on the way to each.
    #[inline]
    pub(super) fn add<'a>(
        &mut self,
        store: &Store,
        (index, position): (u64, usize),
        ops: impl Iterator<Item = Op<'a>>,
        mut tell: impl FnMut(Spot),
    ) {
        for (position, op) in (position..position + PREFETCH_OPS).zip(ops) {
            let spot = if op.kind == OpKind::Command { spot_of(store, op.body) } else { None };
            if let Some(spot) = spot {
                store.prefetch(spot, Reach::Slot);
                tell(spot);
            }
            self.spots.push((index, position, spot));
        }
    }

    /// The spot of the first of `ops`, which stands `at` that index and position. If it is not known, the next ones are fetched.
    #[inline]
    pub(super) fn take<'a>(
        &mut self,
        store: &Store,
        at: (u64, usize),
        ops: impl Iterator<Item = Op<'a>>,
    ) -> Option<Spot> {
        if self.spots.get(self.taken).is_none_or(|&(index, position, _)| (index, position) != at) {
            self.refill(store, at, ops);
        }
        self.taken += 1;
        self.spots.get(self.taken - 1)?.2
    }

    #[inline(never)]
    fn refill<'a>(&mut self, store: &Store, at: (u64, usize), ops: impl Iterator<Item = Op<'a>>) {
        self.clear();
        self.add(store, at, ops, |_| ());
        // One that is alone would only wait for itself.
        if self.spots.len() > 1 {
            fetch_records(self.spots.iter().filter_map(|&(.., spot)| Some((store, spot?))));
        }
    }
}

/// Has the processor fetch the records of spots whose slots it was asked for. All of them wait for memory together.
#[inline]
pub fn fetch_records<'a>(spots: impl Iterator<Item = (&'a Store, Spot)> + Clone) {
    spots.clone().for_each(|(store, spot)| store.prefetch(spot, Reach::Segment));
    spots.clone().for_each(|(store, spot)| store.prefetch(spot, Reach::Bucket));
    spots.for_each(|(store, spot)| store.prefetch(spot, Reach::Record));
}
