//! The last hour of a process's throughput, errors and latency, for the page.

use super::Clients;
use crate::stats::Traffic;
use serde::Serialize;
use std::collections::VecDeque;

/// Time between two calls of [`Clients::record_history`], s.
pub const HISTORY_INTERVAL_S: u64 = 5;
/// Age at which an interval is forgotten, s.
const KEPT_S: u64 = 3600;

/// One interval, which is an array in JSON: its end in seconds since 1970; the numbers of commands, of requests from
/// proxies and of errors; and the median and the 99th percentile of the latency in µs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(super) struct Interval(u64, u64, u64, u64, u64, u64);

/// The intervals of the last hour in which there was any traffic.
#[derive(Debug, Default)]
pub(super) struct History {
    /// Oldest first.
    pub(super) intervals: VecDeque<Interval>,
    /// The counters at the end of the last interval.
    counted: Traffic,
}

impl History {
    fn push(&mut self, end_s: u64, now: Traffic) {
        let before = core::mem::replace(&mut self.counted, now);
        let mut latency = now.latency;
        latency.buckets.iter_mut().zip(before.latency.buckets).for_each(|(now, before)| *now -= before);
        let (commands, requests) =
            (now.commands - before.commands, now.proxy_requests - before.proxy_requests);
        let errors = now.errors - before.errors;
        // Intervals that lie in the future were recorded before the wall clock was set back.
        self.intervals.retain(|interval| interval.0 < end_s && end_s < interval.0 + KEPT_S);
        if commands + requests + errors != 0 {
            let [median_us, p99_us] = [50.0, 99.0].map(|percent| latency.percentile_us(percent));
            self.intervals.push_back(Interval(end_s, commands, requests, errors, median_us, p99_us));
        }
    }
}

impl Clients {
    /// Ends an interval of the history at `end_s`, in seconds since 1970, and stops sampling keys if nobody wants them any
    /// more. Call it at each multiple of [`HISTORY_INTERVAL_S`].
    pub fn record_history(&self, end_s: u64) {
        // Lock before reading the counters, so that those of a later interval are never smaller.
        let mut history = self.history.lock();
        history.push(end_s, self.traffic());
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
    use ringfort_resp::Command;

    #[test]
    fn an_interval_has_only_its_own_commands_and_lasts_an_hour() {
        let clients = Clients::new(2);
        let intervals = || Vec::from(clients.history.lock().intervals.clone());
        clients.worker(0).stats().answered(Command::Get.spec(), 1000, false);
        clients.record_history(5);
        clients.record_history(10);
        let worker = clients.worker(1);
        worker.stats().answered(Command::Get.spec(), 3, true);
        worker.stats().answered(Command::BLPop.spec(), 9_000_000, false);
        worker.stats().failed_with(b"WRONGTYPE x");
        worker.stats().failed_with(b"MOVED 1 x");
        clients.record_history(15);
        assert_eq!(intervals(), [Interval(5, 1, 0, 0, 1023, 1023), Interval(15, 2, 0, 1, 3, 3)]);
        clients.record_history(3605);
        assert_eq!(intervals().len(), 1);
    }
}
