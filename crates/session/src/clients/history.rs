//! The last hour of a process's throughput, errors, latency and connections, for the page.

use super::{Clients, printable};
use crate::stats::Traffic;
use core::cmp::Reverse;
use ringfort_ordered::{OrderedMap, sort};
use serde::Serialize;
use std::collections::VecDeque;

/// Time between two calls of [`Clients::record_history`], s.
pub const HISTORY_INTERVAL_S: u64 = 5;
/// Age at which an interval is forgotten, s.
pub(super) const KEPT_S: u64 = 3600;
/// Most kinds of error that an interval keeps: the most frequent.
const ERROR_KINDS_MAX: usize = 8;

/// One interval, which is an array in JSON: its end in seconds since 1970; the numbers of commands, of requests from
/// proxies and of errors; the median and the 99th percentile of the latency in µs; and the open connections at its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(super) struct Interval(u64, u64, u64, u64, u64, u64, u64);

/// The errors with one first word, in one interval or in several.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Errors {
    kind: String,
    count: u64,
    /// The end of the last of the intervals, s since 1970.
    last_s: u64,
}

/// The intervals of the last hour in which there was any traffic or connection.
#[derive(Debug, Default)]
pub(super) struct History {
    /// Oldest first.
    pub(super) intervals: VecDeque<Interval>,
    /// The counters at the end of the last interval.
    counted: Traffic,
    /// The errors of each interval, oldest first.
    errors: VecDeque<Errors>,
    /// The numbers of errors at the end of the last interval, by kind.
    counted_errors: OrderedMap<String, u64>,
}

impl History {
    /// Returns the errors of the last hour by kind, the most recent first.
    pub(super) fn errors_by_kind(&self) -> Vec<Errors> {
        let mut kinds = OrderedMap::new();
        for Errors { kind, count, last_s } in self.errors.iter().rev() {
            let new = || Errors { kind: printable(kind.as_bytes()), count: 0, last_s: *last_s };
            kinds.entry(kind).or_insert_with(new).count += count;
        }
        let mut kinds: Vec<_> = kinds.into_values().collect();
        sort::by_key(&mut kinds, |errors| Reverse((errors.last_s, errors.count)));
        kinds
    }

    fn push(&mut self, end_s: u64, now: Traffic, errors: OrderedMap<String, u64>, connections: u64) {
        let before = core::mem::replace(&mut self.counted, now);
        let mut latency = now.latency;
        latency.buckets.iter_mut().zip(before.latency.buckets).for_each(|(now, before)| *now -= before);
        let (commands, requests) =
            (now.commands - before.commands, now.proxy_requests - before.proxy_requests);
        let errors = self.push_errors(end_s, errors);
        self.intervals.retain(|interval| is_kept(interval.0, end_s));
        if commands + requests + errors + connections != 0 {
            let [median_us, p99_us] = [50.0, 99.0].map(|percent| latency.percentile_us(percent));
            self.intervals.push_back(Interval(
                end_s,
                commands,
                requests,
                errors,
                median_us,
                p99_us,
                connections,
            ));
        }
    }

    /// Records the kinds of the errors since the last interval, and returns the number of these errors.
    fn push_errors(&mut self, end_s: u64, now: OrderedMap<String, u64>) -> u64 {
        let before = core::mem::replace(&mut self.counted_errors, now);
        let mut new = Vec::new();
        for (kind, total) in &self.counted_errors {
            let count = total - before.get(kind).unwrap_or(&0);
            new.extend((count != 0).then(|| Errors { kind: kind.clone(), count, last_s: end_s }));
        }
        let count = new.iter().map(|errors| errors.count).sum();
        sort::by_key(&mut new, |errors| Reverse(errors.count));
        self.errors.retain(|errors| is_kept(errors.last_s, end_s));
        self.errors.extend(new.into_iter().take(ERROR_KINDS_MAX));
        count
    }
}

fn is_kept(end_s: u64, now_s: u64) -> bool {
    // Intervals that lie in the future were recorded before the wall clock was set back.
    end_s < now_s && now_s < end_s + KEPT_S
}

impl Clients {
    /// Ends an interval of the history at `end_s`, in seconds since 1970, and stops sampling keys if nobody wants them any
    /// more. Call it at each multiple of [`HISTORY_INTERVAL_S`].
    pub fn record_history(&self, end_s: u64) {
        // Lock before reading the counters, so that those of a later interval are never smaller.
        let mut history = self.history.lock();
        let mut errors = OrderedMap::new();
        self.workers.iter().for_each(|worker| worker.stats.add_errors_to(&mut errors));
        history.push(end_s, self.traffic(), errors, self.open());
        drop(history);
        self.expire_sampling(end_s * 1000);
    }

    pub(super) fn traffic(&self) -> Traffic {
        let mut traffic = Traffic::default();
        self.workers.iter().for_each(|worker| worker.stats.add_to(&mut traffic));
        traffic
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stats::Times;
    use ringfort_resp::Command;

    #[test]
    fn an_interval_has_only_its_own_commands_and_lasts_an_hour() {
        let clients = Clients::new(2, Default::default());
        let intervals = || Vec::from(clients.history.lock().intervals.clone());
        clients.worker(0).stats().answered(Command::Get.spec(), Times::alone(1000), false);
        clients.record_history(5);
        clients.record_history(10);
        let worker = clients.worker(1);
        worker.stats().answered(Command::Get.spec(), Times::alone(3), true);
        worker.stats().answered(Command::BLPop.spec(), Times::alone(9_000_000), false);
        worker.stats().failed_with(b"WRONGTYPE x");
        worker.stats().failed_with(b"MOVED 1 x");
        clients.record_history(15);
        assert_eq!(intervals(), [Interval(5, 1, 0, 0, 1023, 1023, 0), Interval(15, 2, 0, 1, 3, 3, 0)]);
        clients.record_history(3605);
        assert_eq!(intervals().len(), 1);
    }

    #[test]
    fn errors_are_summed_by_kind_for_an_hour() {
        let clients = Clients::new(2, Default::default());
        let errors = |kind: &str, count, last_s| Errors { kind: kind.to_owned(), count, last_s };
        for (end_s, texts) in [(5, ["OOM a", "ERR b"]), (10, ["MOVED 1 x", "OOM c"])] {
            clients.worker(0).stats().failed_with(texts[0].as_bytes());
            clients.worker(1).stats().failed_with(texts[1].as_bytes());
            clients.record_history(end_s);
        }
        assert_eq!(clients.history.lock().errors_by_kind(), [errors("OOM", 2, 10), errors("ERR", 1, 5)]);
        clients.record_history(3605);
        assert_eq!(clients.history.lock().errors_by_kind(), [errors("OOM", 1, 10)]);
    }
}
