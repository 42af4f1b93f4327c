//! The health of a node, joined from the reports of its workers. They share a machine, so a node is slow if any worker is.

use crate::shard::fitness::Fitness;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64};

/// What a slow node waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SlowReason {
    /// A worker was due and did not run.
    Cpu = 1,
    /// Writes or syncs of the log took long.
    Disk = 2,
    /// Packets to most peers were lost.
    Network = 3,
}

impl SlowReason {
    /// Every reason.
    pub const ALL: [Self; 3] = [Self::Cpu, Self::Disk, Self::Network];

    /// The name in JSON, metrics and the log.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Cpu => "cpu",
            Self::Disk => "disk",
            Self::Network => "network",
        }
    }
}

/// What a worker reports at each tick.
#[derive(Debug, Clone, Copy, Default)]
pub struct WorkerHealth {
    /// Why the worker is slow; `None` if it is not.
    pub reason: Option<SlowReason>,
    pub(super) is_calm: bool,
    pub(super) keeps_losing: bool,
    pub(super) unsynced_since_us: Option<u64>,
}

/// The last report of each worker.
#[derive(Debug)]
pub struct NodeHealth {
    reports: Vec<Report>,
    is_cpu_excused: AtomicBool,
}

#[derive(Debug, Default)]
struct Report {
    /// The number of a [`SlowReason`], or 0.
    reason: AtomicU8,
    is_nearly_slow: AtomicBool,
    keeps_losing: AtomicBool,
    /// When the oldest write that is not synced was made, µs since boot; or 0.
    unsynced_since_us: AtomicU64,
}

impl NodeHealth {
    pub(super) fn new(workers: u16) -> Self {
        Self { reports: (0..workers).map(|_| Report::default()).collect(), is_cpu_excused: false.into() }
    }

    /// Why the node is slow; `None` if it is not.
    pub fn slow_reason(&self) -> Option<SlowReason> {
        let number = self.reports.iter().map(|report| report.reason.load(Relaxed)).max()?;
        SlowReason::ALL.into_iter().find(|reason| *reason as u8 == number)
    }

    /// The age of the oldest write that is not synced; 0 if there is none.
    pub fn unsynced_ms(&self, now_us: u64) -> u64 {
        let times = self.reports.iter().map(|report| report.unsynced_since_us.load(Relaxed));
        times.filter(|us| *us != 0).min().map_or(0, |us| now_us.saturating_sub(us) / 1000)
    }

    /// Sets whether the node keeps its leaders although it waits for a CPU.
    pub fn excuse_cpu(&self, is_excused: bool) {
        self.is_cpu_excused.store(is_excused, Relaxed);
    }

    pub(super) fn fitness(&self) -> Fitness {
        let is_excused =
            |reason: &SlowReason| *reason == SlowReason::Cpu && self.is_cpu_excused.load(Relaxed);
        let is_losing = |report: &Report| report.is_nearly_slow.load(Relaxed);
        match self.slow_reason().filter(|reason| !is_excused(reason)) {
            Some(_) => Fitness::Slow,
            None if self.reports.iter().any(is_losing) => Fitness::NearlySlow,
            None => Fitness::Fit,
        }
    }

    /// Whether the node is slow only because of what it lost earlier.
    pub fn is_recovering(&self) -> bool {
        self.slow_reason().is_some() && !self.reports.iter().any(|report| report.keeps_losing.load(Relaxed))
    }

    /// Replaces the report of a worker.
    pub fn publish(&self, worker: u16, health: WorkerHealth) {
        let report = &self.reports[usize::from(worker)];
        report.reason.store(health.reason.map_or(0, |reason| reason as u8), Relaxed);
        report.is_nearly_slow.store(!health.is_calm, Relaxed);
        report.keeps_losing.store(health.keeps_losing, Relaxed);
        report.unsynced_since_us.store(health.unsynced_since_us.unwrap_or(0), Relaxed);
    }
}
