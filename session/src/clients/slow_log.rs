//! The slow log: the last commands that took long, of all workers.

use super::waits::{Timings, Trace};
use ringfort_ring::PartitionCount;
use std::collections::VecDeque;

/// Most entries that one worker adds per second. Further ones are only counted, so that logging does not make an
/// overload worse.
pub(crate) const ENTRIES_PER_SECOND: u32 = 100;

/// One slow command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SlowEntry {
    pub(crate) id: u64,
    /// When it was answered, s since 1970.
    pub(crate) unix_s: u64,
    /// From decoding to answer, µs.
    pub(crate) us: u64,
    pub(crate) args: Vec<Vec<u8>>,
    pub(crate) addr: String,
    pub(crate) name: String,
    /// The worker that answered the command.
    pub(crate) worker: usize,
    /// When the command was answered, µs of the host's clock.
    pub(crate) answered_us: u64,
    /// What is known of where the command waited; `None` unless one leader has answered it.
    pub(crate) trace: Option<Trace>,
}

/// The last slow commands, the newest first.
#[derive(Debug, Default)]
pub(crate) struct SlowLog {
    pub(super) entries: VecDeque<SlowEntry>,
    next_id: u64,
    pub(super) timings: Timings,
    /// `None` before the first cluster map.
    pub(super) partitions: Option<PartitionCount>,
}

impl SlowLog {
    /// Adds an entry, keeps the newest `max`, and returns the id that the entry gets.
    pub(crate) fn push(&mut self, entry: SlowEntry, max: usize) -> u64 {
        self.entries.push_front(SlowEntry { id: self.next_id, ..entry });
        self.next_id += 1;
        self.entries.truncate(max);
        self.next_id - 1
    }

    /// The newest `count` entries.
    pub(crate) fn newest(&self, count: usize) -> Vec<SlowEntry> {
        self.entries.iter().take(count).cloned().collect()
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn clear(&mut self) {
        self.entries.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_the_newest() {
        let entry = |us| SlowEntry {
            id: 0,
            unix_s: 1,
            us,
            args: Vec::new(),
            addr: String::new(),
            name: String::new(),
            worker: 0,
            answered_us: 0,
            trace: None,
        };
        let mut log = SlowLog::default();
        assert!((1..=3).map(|us| log.push(entry(us), 2)).eq(0..3));
        let newest: Vec<_> = log.newest(10).into_iter().map(|e| (e.id, e.us)).collect();
        assert_eq!((newest, log.newest(1).len(), log.len()), (vec![(2, 3), (1, 2)], 1, 2));
        log.clear();
        log.push(entry(9), 0);
        assert_eq!(log.len(), 0);
    }
}
