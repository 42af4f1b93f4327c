//! What a worker counts and measures about its own work.

use crate::clock::Now;
use crate::shard::Group;
use crate::worker::Shared;
use crate::worker::core::context::groups::Groups;
use crate::worker::status::WorkerStatus;
use std::sync::atomic::Ordering;

#[derive(Debug, Default)]
pub(crate) struct Stats {
    counters: WorkerStatus,
    rate_sample: RateSample,
    reports_timings: bool,
}

/// The node's command count at one moment, from which the next rate is computed.
#[derive(Debug, Default)]
struct RateSample {
    at_us: u64,
    commands: u64,
}

impl Stats {
    /// The counters and histograms of the worker's status. Its gauges are not set.
    #[inline]
    pub(crate) fn counters(&mut self) -> &mut WorkerStatus {
        &mut self.counters
    }

    pub(crate) fn record_sync(&mut self, us: u64) {
        self.counters.syncs.record(us);
    }

    pub(crate) fn enable_timings(&mut self) {
        self.reports_timings = true;
    }

    /// Whether turns report their [timings](super::timings).
    #[inline]
    pub(crate) fn reports_timings(&self) -> bool {
        self.reports_timings
    }

    /// Records the time from proposal to application of each entry that a leader among the `driven` groups has applied.
    #[inline]
    pub(crate) fn record_commit_times(&mut self, driven: &[u16], now: Now, groups: &mut Groups) {
        for &id in driven {
            for proposed_us in groups.get_mut(id).into_iter().flat_map(Group::take_proposed) {
                self.counters.commits.record(now.boot_us.saturating_sub(proposed_us));
            }
        }
    }

    /// Computes the node's commands per second since the last call. Worker 0 does this for all workers.
    pub(crate) fn update_command_rate(&mut self, now: Now, shared: &Shared, worker: u16) {
        if worker != 0 {
            return;
        }
        let commands = shared.clients.executed();
        let last = std::mem::replace(&mut self.rate_sample, RateSample { at_us: now.boot_us, commands });
        let us = now.boot_us.saturating_sub(last.at_us).max(1);
        let rate = u128::from(commands - last.commands) * 1_000_000 / u128::from(us);
        shared.commands_per_s.store(rate as u64, Ordering::Relaxed);
    }
}
