//! WAIT: places that want to know how many followers hold the log up to an index.

use super::WaitId;
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(super) struct AckWaiters {
    all: BTreeSet<(u64, WaitId)>,
    /// Those whose number is to be told.
    unreported: Vec<(u64, WaitId)>,
    /// How far the followers were at the last look, the farthest first.
    match_indexes: Vec<u64>,
}

impl AckWaiters {
    pub(super) fn add(&mut self, index: u64, id: WaitId) {
        self.all.insert((index, id));
        self.unreported.push((index, id));
    }

    pub(super) fn remove(&mut self, index: u64, id: WaitId) {
        self.all.remove(&(index, id));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Tells the new places, and those that a follower has passed, their number of followers.
    pub(super) fn follow(&mut self, mut match_indexes: Vec<u64>, mut send: impl FnMut(WaitId, u16)) {
        match_indexes.sort_unstable_by(|a, b| b.cmp(a));
        self.match_indexes.resize(match_indexes.len(), 0);
        for (before, now) in self.match_indexes.iter().zip(&match_indexes) {
            let passed = self.all.range((before + 1, (0, 0))..).take_while(|(index, _)| index <= now);
            self.unreported.extend(passed);
        }
        self.unreported.sort_unstable();
        self.unreported.dedup();
        for (index, id) in self.unreported.drain(..) {
            send(id, match_indexes.partition_point(|match_indexes| index <= *match_indexes) as u16);
        }
        self.match_indexes = match_indexes;
    }
}
