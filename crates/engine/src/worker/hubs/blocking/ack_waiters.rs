//! Wait entries of the WAIT command, which need to know how many followers have the log up to an index.

use super::WaitId;
use ringfort_ordered::OrderedSet;

#[derive(Debug, Default)]
pub(super) struct AckWaiters {
    all: OrderedSet<(u64, WaitId)>,
    /// Entries whose follower count has yet to be reported.
    unreported: Vec<(u64, WaitId)>,
    /// The followers' match indexes at the last check, highest first.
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

    pub(super) fn highest_index(&self) -> Option<u64> {
        self.all.last().map(|(index, _)| *index)
    }

    /// Reports the follower count to new entries, and to entries whose index a follower has reached since the last
    /// call.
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
