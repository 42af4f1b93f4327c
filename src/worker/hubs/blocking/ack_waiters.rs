//! WAIT: places that want to know how many followers hold the log up to an index.

use super::PlaceId;
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(super) struct Marks {
    all: BTreeSet<(u64, PlaceId)>,
    /// Those whose number is to be told.
    untold: Vec<(u64, PlaceId)>,
    /// How far the followers were at the last look, the farthest first.
    held: Vec<u64>,
}

impl Marks {
    pub(super) fn add(&mut self, index: u64, id: PlaceId) {
        self.all.insert((index, id));
        self.untold.push((index, id));
    }

    pub(super) fn remove(&mut self, index: u64, id: PlaceId) {
        self.all.remove(&(index, id));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Tells the new places, and those that a follower has passed, their number of followers.
    pub(super) fn follow(&mut self, mut held: Vec<u64>, mut tell: impl FnMut(PlaceId, u16)) {
        held.sort_unstable_by(|a, b| b.cmp(a));
        self.held.resize(held.len(), 0);
        for (before, now) in self.held.iter().zip(&held) {
            let passed = self.all.range((before + 1, (0, 0))..).take_while(|(index, _)| index <= now);
            self.untold.extend(passed);
        }
        self.untold.sort_unstable();
        self.untold.dedup();
        for (index, id) in self.untold.drain(..) {
            tell(id, held.partition_point(|held| index <= *held) as u16);
        }
        self.held = held;
    }
}
