//! Measures the time that a worker loses to its CPU, its disk and the network, and grades its [`Fitness`].
//!
//! A node that limps reports no error. Its heartbeats continue, so nobody would elect another leader, and its clients would
//! keep waiting. Time in which the worker uses its CPU is never lost: another leader would have the same work.

mod lost_time;

use super::{Context, Storage};
use crate::clock::Now;
use crate::shard::fitness::Fitness;
use crate::worker::node_health::{SlowReason, WorkerHealth};
use lost_time::LostTime;
use ringfort_wire::ClusterMap;

/// The setting that turns the count of lost time on.
const LEAVE_SLOW_NODES: &str = "leave-slow-nodes";
/// Delays up to this length are usual on a shared machine.
const USUAL_DELAY_US: u64 = 20_000;
/// Time between two readings of the CPU clock, which is a system call.
const SAMPLE_US: u64 = 500_000;
/// For so long after a delay, every tick reads the CPU clock, and every append is timed.
const CLOSE_TIMING_US: u64 = 5_000_000;
/// A delay counts only if the worker has waited so many times longer than it has worked. A long turn on a shared CPU does not.
const WAIT_PER_WORK: u64 = 3;

/// The time that one worker has lost.
#[derive(Debug, Default)]
pub(super) struct Health {
    lost: LostTime,
    /// Reads the CPU time of the worker's thread, µs. Without it, no time counts as lost.
    cpu_clock: Option<fn() -> u64>,
    is_turned_off: bool,
    /// The last reading of the CPU clock, and when the next one is due.
    cpu_us: u64,
    sample_at_us: u64,
    close_timing_until_us: u64,
    /// How late the current tick is.
    late_us: u64,
    /// The time since the last tick that appends have taken, and that lost packets have cost.
    append_us: u64,
    network_us: u64,
}

impl Health {
    pub(super) fn count_lost_time(&mut self, cpu_clock: fn() -> u64) {
        self.cpu_clock = Some(cpu_clock);
    }

    pub(super) fn of(map: &ClusterMap) -> Self {
        let mut health = Self::default();
        health.follow_map(map);
        health
    }

    pub(super) fn follow_map(&mut self, map: &ClusterMap) {
        self.is_turned_off = !map.setting_is_on(LEAVE_SLOW_NODES);
        if self.is_turned_off {
            self.lost = LostTime::default();
        }
    }

    /// Records how late the next tick is.
    pub(super) fn count_delay(&mut self, late_us: u64) {
        self.late_us = late_us;
    }

    pub(super) fn count_retransmissions(&mut self, lost_us: u64) {
        self.network_us += lost_us;
    }

    /// Whether the clock should be read before an append. Otherwise the start of the turn stands in for that reading.
    #[inline]
    pub(super) fn times_closely(&self, now: Now) -> bool {
        now.boot_us < self.close_timing_until_us
    }

    /// Records the time of an append, which only decides whether a delay is blamed on the disk or on the CPU.
    #[inline]
    pub(super) fn count_append(&mut self, start_us: u64, end_us: u64) {
        self.append_us += end_us.saturating_sub(start_us);
    }

    /// The part of a tick's delay in which the worker has certainly used no CPU.
    fn idle_delay_us(&mut self, late_us: u64, now: Now) -> u64 {
        let Some(cpu_clock) = self.cpu_clock else { return 0 };
        if late_us > USUAL_DELAY_US {
            self.close_timing_until_us = now.boot_us + CLOSE_TIMING_US;
        } else if now.boot_us < self.sample_at_us && !self.times_closely(now) {
            return 0;
        }
        self.sample_at_us = now.boot_us + SAMPLE_US;
        let before_us = std::mem::replace(&mut self.cpu_us, cpu_clock());
        let work_us = self.cpu_us.saturating_sub(before_us);
        let wait_us = late_us.saturating_sub(work_us);
        if wait_us > USUAL_DELAY_US.max(WAIT_PER_WORK * work_us) { wait_us } else { 0 }
    }

    /// Counts what the last `ticks` have lost, publishes the result, and returns the fitness of this worker's replicas.
    /// With no ticks, what was lost since the last call is forgotten.
    pub(super) fn update(
        &mut self,
        cx: &Context,
        storage: &mut Storage,
        ticks: u64,
        is_replaying: bool,
        now: Now,
    ) -> Fitness {
        let [late_us, append_us, network_us] = [&mut self.late_us, &mut self.append_us, &mut self.network_us]
            .map(|us| std::mem::take(us) * ticks.min(1));
        let disk = storage.tick_disk_health(ticks, late_us, now);
        // A replay waits for its reads of the log, which says nothing about the node's health afterwards.
        if self.cpu_clock.is_some() && !self.is_turned_off && !is_replaying {
            let delay_us = self.idle_delay_us(late_us, now);
            let reason = if 2 * append_us > delay_us { SlowReason::Disk } else { SlowReason::Cpu };
            self.lost.add(reason, delay_us, now.boot_us);
            if delay_us == 0 && late_us > USUAL_DELAY_US {
                self.lost.add_long_turn(late_us, now.boot_us);
            }
            self.lost.add(SlowReason::Disk, disk.lost_us, now.boot_us);
            self.lost.add(SlowReason::Network, network_us, now.boot_us);
            self.lost.update(ticks, now.boot_us);
        }
        let (node, lost) = (&cx.shared.health, &self.lost);
        let report = WorkerHealth {
            reason: lost.reason(),
            is_calm: lost.is_calm(),
            keeps_losing: lost.keeps_losing(),
            unsynced_since_us: disk.unsynced_since_us,
        };
        node.publish(cx.options.worker, report);
        node.fitness().min(disk.fitness)
    }
}
