//! Keeps the last reports of commands that have done much work, for the [sessions](crate::session::charges) of one worker.

use super::{Clients, WorkerClients};
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;
use parking_lot::Mutex;
use ringfort_ordered::OrderedMap;
use ringfort_resp::cost::{Cost, Label};
use std::collections::VecDeque;

/// Number of reports that are kept. One long command makes so many in a few seconds.
const REPORTS_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct Costs {
    /// The number of reports so far. It changes only under the lock.
    count: AtomicU64,
    /// Each with its time of arrival in µs. The newest is first.
    last: Mutex<VecDeque<(u64, Cost)>>,
}

impl Costs {
    fn add(&self, costs: &[Cost], now_us: u64) {
        let mut last = self.last.lock();
        for cost in costs {
            last.truncate(REPORTS_MAX - 1);
            last.push_front((now_us, *cost));
        }
        self.count.fetch_add(costs.len() as u64, Relaxed);
    }
}

impl Clients {
    /// Takes the reports of one of this node's workers, which may have worked for the session of any other.
    pub fn add_costs(&self, costs: &[Cost], now_us: u64) {
        self.workers.iter().for_each(|worker| worker.costs.add(costs, now_us));
    }
}

impl WorkerClients {
    /// Takes a report for the sessions of this worker.
    pub fn add_cost(&self, cost: Cost) {
        self.me().costs.add(&[cost], self.now_us());
    }

    /// Whether there are more reports than the `seen` ones.
    #[inline]
    pub(crate) fn has_new_costs(&self, seen: u64) -> bool {
        self.me().costs.count.load(Relaxed) != seen
    }

    /// Adds up the reports that follow the `seen` ones and have arrived after `since_us`. All count as seen then.
    pub(crate) fn new_costs(&self, seen: &mut u64, since_us: u64) -> OrderedMap<Label, Cost> {
        let (costs, mut sums) = (&self.me().costs, OrderedMap::new());
        let (last, count) = (costs.last.lock(), costs.count.load(Relaxed));
        let new = usize::try_from(count - core::mem::replace(seen, count)).unwrap_or(usize::MAX);
        for (_, cost) in last.iter().take(new).take_while(|(at_us, _)| *at_us > since_us) {
            sums.entry(cost.label).or_insert(Cost::of_slice(cost.label, 0)).add(*cost);
        }
        sums
    }
}
