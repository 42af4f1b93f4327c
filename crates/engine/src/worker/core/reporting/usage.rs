//! Measures the [use](ringfort_wire::usage) of the partitions that a worker leads, and says when the other nodes must hear of it.

use crate::clock::Now;
use crate::shard::Group;
use crate::worker::core::Context;
use ringfort_cluster::meta::load::BUSY_PERCENT;
use ringfort_ordered::OrderedMap;
use ringfort_wire::budget::share_bytes;
use ringfort_wire::usage::{PartitionUsage, Usage};
use std::sync::atomic::Ordering;

/// The time over which commands are counted, µs.
const SAMPLE_US: u64 = 10_000_000;
/// All workers together may have grown or shrunk by `maxmemory` divided by this without saying so at once.
const UNANNOUNCED_RATIO: u64 = 16;

/// The last sample of the commands, and what was last announced.
#[derive(Debug, Default)]
pub(super) struct UsageMeter {
    sampled_us: u64,
    /// For each group, its commands so far and its rate in the last sample.
    commands: OrderedMap<u16, (u64, u32)>,
    bytes: u64,
    /// The change of `bytes` that is announced at once; `None` if no budget depends on it.
    tolerance: Option<u64>,
    is_busy: bool,
    /// The commands so far of the worker's own proxy port.
    port_commands: u64,
    /// Whether most commands of the last sample came from that port. Their work would stay if the leaderships left.
    serves_own_port: bool,
}

impl UsageMeter {
    /// Whether the last announcement is too far off. Called at every tick.
    pub(super) fn has_news(&self, cx: &Context) -> bool {
        let bytes = || led(cx).map(|(_, bytes)| bytes).sum::<u64>();
        self.is_busy != self.is_busy_as_leader(cx)
            || cx.groups.has_awake_partition()
                && self.tolerance.is_some_and(|most| bytes().abs_diff(self.bytes) > most)
    }

    /// The next announcement.
    pub(super) fn measure(&mut self, cx: &Context, now: Now) -> Usage {
        if now.boot_us >= self.sampled_us + SAMPLE_US {
            let elapsed_us = now.boot_us - std::mem::replace(&mut self.sampled_us, now.boot_us);
            let sample = |(group, _): (&Group, u64)| {
                let counters = group.counters();
                let commands = counters.writes + counters.hits + counters.misses;
                let before = self.commands.get(&group.id().0).map_or(commands, |(before, _)| *before);
                let rate = commands.saturating_sub(before).saturating_mul(1_000_000) / elapsed_us;
                (group.id().0, (commands, u32::try_from(rate).unwrap_or(u32::MAX)))
            };
            self.commands = led(cx).map(sample).collect();
            let led_per_s: u64 = self.commands.values().map(|(_, rate)| u64::from(*rate)).sum();
            let so_far = cx.shared.published_by(cx.options.worker).port_commands.load(Ordering::Relaxed);
            let of_port = so_far.saturating_sub(std::mem::replace(&mut self.port_commands, so_far));
            self.serves_own_port = of_port.saturating_mul(1_000_000) / elapsed_us > led_per_s / 2;
        }
        let usage = |(group, bytes): (&Group, u64)| {
            let commands_per_s = self.commands.get(&group.id().0).map_or(0, |(_, rate)| *rate);
            Some((group.id().partition()?, PartitionUsage { bytes, commands_per_s }))
        };
        let partitions: Vec<_> = led(cx).filter_map(usage).collect();
        // A node that holds every partition has the whole limit, whatever their sizes are.
        let map = cx.ports.map.as_ref().filter(|map| map.nodes.len() > map.replicas.into());
        self.tolerance = map.filter(|map| share_bytes(map) != 0).map(|map| {
            let workers = map.nodes.len() as u64 * u64::from(cx.shared.workers);
            share_bytes(map).saturating_mul(map.groups.len() as u64) / UNANNOUNCED_RATIO / workers
        });
        (self.bytes, self.is_busy) =
            (partitions.iter().map(|(_, usage)| usage.bytes).sum(), self.is_busy_as_leader(cx));
        let (node, worker) = (cx.options.node.clone(), cx.options.worker);
        Usage { splits: cx.splits, node, worker, is_busy: self.is_busy, partitions }
    }

    fn is_busy_as_leader(&self, cx: &Context) -> bool {
        let percent = cx.shared.published_by(cx.options.worker).busy_percent.load(Ordering::Relaxed);
        percent > BUSY_PERCENT && !self.serves_own_port
    }
}

/// The partitions that the worker leads, with their bytes.
fn led(cx: &Context) -> impl Iterator<Item = (&Group, u64)> {
    let led = cx.groups.iter().filter(|group| group.raft().is_leader() && group.raft().is_own_term_applied());
    led.filter_map(|group| Some((group, group.store()?.logical_bytes())))
}
