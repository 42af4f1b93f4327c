//! The last hour of a node's hits, misses, expired and evicted keys, for the page.

use ringfort_wire::counters::{Counters, Table as _};
use serde::Serialize;
use std::collections::VecDeque;

/// Age at which an interval is forgotten, s. It is the longest span of the page's plots.
const KEPT_S: u64 = 3600;

/// One interval, which is an array in JSON: its end in seconds since 1970, and the numbers of hits, misses, expired keys,
/// evicted keys, and misses of evicted keys.
#[derive(Debug, Serialize)]
struct Interval(u64, u64, u64, u64, u64, u64);

/// The intervals in which anything was counted.
#[derive(Debug, Default)]
pub(super) struct KeyHistory {
    /// Oldest first.
    intervals: VecDeque<Interval>,
    /// The counters at the end of the last interval.
    counted: Counters,
}

impl KeyHistory {
    /// Ends an interval at `end_s`, when the node's counters are `now`.
    pub(super) fn push(&mut self, end_s: u64, now: Counters) {
        let Counters { hits, misses, expired_keys, evicted_keys, evicted_misses, .. } =
            now.since(&self.counted);
        self.counted = now;
        // Intervals that lie in the future were recorded before the wall clock was set back.
        self.intervals.retain(|interval| interval.0 < end_s && end_s < interval.0 + KEPT_S);
        if [hits, misses, expired_keys, evicted_keys] != [0; 4] {
            self.intervals.push_back(Interval(
                end_s,
                hits,
                misses,
                expired_keys,
                evicted_keys,
                evicted_misses,
            ));
        }
    }

    pub(super) fn json(&self) -> String {
        serde_json::to_string(&self.intervals).expect("it has only numbers")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interval_has_only_its_own_events_and_lasts_an_hour() {
        let mut history = KeyHistory::default();
        let first = Counters {
            hits: 4,
            misses: 3,
            expired_keys: 2,
            evicted_keys: 1,
            evicted_misses: 2,
            ..Counters::default()
        };
        let second = Counters { hits: 10, ..first };
        for (end_s, counters) in [(5, first), (10, first), (15, second)] {
            history.push(end_s, counters);
        }
        assert_eq!(history.json(), "[[5,4,3,2,1,2],[15,6,0,0,0,0]]");
        history.push(3605, second);
        assert_eq!(history.json(), "[[15,6,0,0,0,0]]");
    }
}
