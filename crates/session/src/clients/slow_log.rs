//! The slow log: the last commands that took long, of all workers.
//!
//! A burst of slightly slow commands soon displaces a very slow one. So the slowest of the last hour are also kept, for the page.

use super::history::KEPT_S;
use super::waits::{Timings, Trace};
use core::cmp::Reverse;
use ringfort_ordered::sort;
use ringfort_ring::PartitionCount;
use std::collections::VecDeque;

/// Most entries that one worker adds per second. Further ones are only counted, so that logging does not make an
/// overload worse.
pub(crate) const ENTRIES_PER_SECOND: u32 = 100;
/// The slowest commands are chosen for each period of this length, s, so that others are left when the oldest go.
const PERIOD_S: u64 = 300;
/// Number of slowest commands that are kept of each period.
const SLOWEST_PER_PERIOD: usize = 4;

/// One slow command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SlowEntry {
    pub(crate) id: u64,
    /// When it was answered, s since 1970.
    pub(crate) unix_s: u64,
    /// The time that the command was [charged](crate::session::charges), µs.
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
    /// Copies of the slowest entries of each period, the slowest first.
    slowest: Vec<SlowEntry>,
    next_id: u64,
    pub(super) timings: Timings,
    /// `None` before the first cluster map.
    pub(super) partitions: Option<PartitionCount>,
}

impl SlowLog {
    /// Adds an entry, keeps the newest `max`, and returns the id that the entry gets.
    pub(crate) fn push(&mut self, entry: SlowEntry, max: usize) -> u64 {
        let entry = SlowEntry { id: self.next_id, ..entry };
        if max == 0 {
            self.slowest.clear();
        } else {
            self.keep_if_slowest(&entry);
        }
        self.entries.push_front(entry);
        self.next_id += 1;
        for displaced in self.entries.drain(max.min(self.entries.len())..) {
            // An entry gets its trace only after it was copied.
            if let Some(copy) = self.slowest.iter_mut().find(|copy| copy.id == displaced.id) {
                *copy = displaced;
            }
        }
        self.next_id - 1
    }

    fn keep_if_slowest(&mut self, entry: &SlowEntry) {
        // A stall delays a whole pipeline, which would take every place. So a period keeps one entry of each command.
        let period = entry.unix_s / PERIOD_S;
        let is_same =
            |kept: &SlowEntry| kept.unix_s / PERIOD_S == period && kept.args.first() == entry.args.first();
        if self.slowest.iter().any(|kept| is_same(kept) && kept.us >= entry.us) {
            return;
        }
        self.slowest.retain(|kept| !is_same(kept));
        let mut of_period = 0;
        let at = self.slowest.partition_point(|kept| kept.us >= entry.us);
        self.slowest.insert(at, entry.clone());
        self.slowest.retain(|kept| {
            if kept.unix_s / PERIOD_S != period {
                return kept.unix_s.abs_diff(entry.unix_s) < KEPT_S;
            }
            of_period += 1;
            of_period <= SLOWEST_PER_PERIOD
        });
    }

    /// The newest `count` entries and the slowest `count` of the hour before `now_s`, each once and the newest first.
    pub(super) fn newest_and_slowest(&self, count: usize, now_s: u64) -> Vec<SlowEntry> {
        let mut entries = self.newest(count);
        for copy in self.slowest.iter().filter(|copy| copy.unix_s.abs_diff(now_s) < KEPT_S).take(count) {
            let at = self.entries.binary_search_by_key(&Reverse(copy.id), |entry| Reverse(entry.id));
            entries.push(at.map_or(copy, |at| &self.entries[at]).clone());
        }
        sort::by_key(&mut entries, |entry| Reverse(entry.id));
        entries.dedup_by_key(|entry| entry.id);
        entries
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
        self.slowest.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(us: u64) -> SlowEntry {
        SlowEntry {
            id: 0,
            unix_s: 1,
            us,
            args: Vec::new(),
            addr: String::new(),
            name: String::new(),
            worker: 0,
            answered_us: 0,
            trace: None,
        }
    }

    #[test]
    fn the_slowest_outlast_a_burst_for_an_hour() {
        let mut log = SlowLog::default();
        let shown = |log: &SlowLog, now_s| -> Vec<u64> {
            log.newest_and_slowest(1, now_s).iter().map(|entry| entry.us).collect()
        };
        log.push(entry(187), 2);
        assert_eq!(shown(&log, 1), [187]);
        for unix_s in 2..3600_u64 {
            let args = vec![unix_s.to_string().into_bytes()];
            log.push(SlowEntry { unix_s, args, ..entry(if unix_s == 900 { 50 } else { 11 }) }, 2);
        }
        assert_eq!([shown(&log, 3600), shown(&log, 3601)], [[11, 187], [11, 50]]);
        assert_eq!((log.len(), log.slowest.len()), (2, 12 * SLOWEST_PER_PERIOD));
        log.clear();
        log.push(entry(9), 0);
        assert!(shown(&log, 1).is_empty());
    }

    #[test]
    fn a_delayed_pipeline_does_not_displace_its_cause() {
        let mut log = SlowLog::default();
        log.push(SlowEntry { args: vec![b"EVAL".to_vec()], ..entry(100) }, 1);
        for us in [101, 102, 105, 103, 104] {
            log.push(SlowEntry { args: vec![b"GET".to_vec()], ..entry(us) }, 1);
        }
        assert!(log.slowest.iter().map(|entry| entry.us).eq([105, 100]));
    }

    #[test]
    fn keeps_the_newest() {
        let mut log = SlowLog::default();
        assert!((1..=3).map(|us| log.push(entry(us), 2)).eq(0..3));
        let newest: Vec<_> = log.newest(10).into_iter().map(|e| (e.id, e.us)).collect();
        assert_eq!((newest, log.newest(1).len(), log.len()), (vec![(2, 3), (1, 2)], 1, 2));
        log.clear();
        log.push(entry(9), 0);
        assert_eq!(log.len(), 0);
    }
}
