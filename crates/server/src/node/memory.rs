//! Reports the node's machine to the meta group, keeps the node within its part of that machine's memory, and warns if its share
//! of `maxmemory` does not fit.

use super::control::Control;
use ringfort_cluster::memory::{machine_id, unmet_need};
use ringfort_engine::shard::memory::resident::{Governor, Sample};
use ringfort_engine::worker::Shared;
use ringfort_net::event;
use ringfort_net::process::{MemoryScope, machine_memory, memory_scope};
use ringfort_net::system::spawn_local;
use ringfort_wire::map::Machine;
use ringfort_wire::{ClusterMap, MetaChange, budget};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// What a node takes its memory to be if the system does not tell.
const UNKNOWN_BYTES: u64 = 1 << 50;
/// The time between two warnings that the memory is used up, ms. A full cache may be in that state for months.
const WARNING_INTERVAL_MS: u64 = 3_600_000;

impl Control {
    /// Reports this node's machine whenever the map has another.
    pub(super) async fn report_machine(self: Rc<Self>) {
        let Some((bytes, node)) = machine_memory().zip(self.config.node(&self.node)) else { return };
        let peer = node.advertised_peer();
        let id = match memory_scope() {
            MemoryScope::Machine => machine_id(&peer, ringfort_net::boot_id().as_deref()),
            MemoryScope::Container => machine_id(&peer, None),
            MemoryScope::Process => twox_hash::XxHash3_64::oneshot(peer.as_bytes()) as u32,
        };
        let machine = Machine { id, bytes };
        let is_due =
            |map: &ClusterMap| map.node(&self.node).is_some_and(|node| node.machine != Some(machine));
        self.keep_reported(|map| is_due(map).then(|| MetaChange::Machine(self.node.clone(), machine))).await;
    }
}

/// The resident memory that the node may use by `map`. Until the map knows its machine, that is all of the machine's.
pub(super) fn own_memory(shared: &Shared, map: Option<&ClusterMap>) -> u64 {
    let of_machine =
        Some(shared.memory_bytes.load(Relaxed)).filter(|bytes| *bytes != 0).unwrap_or(UNKNOWN_BYTES);
    // The node may have restarted with less memory than it has reported.
    map.and_then(|map| map.memory_of(&shared.node)).map_or(of_machine, |bytes| bytes.min(of_machine))
}

/// Lets the node's data and the buffers of its clients follow its resident memory.
pub(super) fn watch_resident(shared: &Arc<Shared>) -> std::io::Result<()> {
    let (of_limit, shared) = (Arc::clone(shared), Arc::clone(shared));
    let (mut governor, mut quiet_until_ms) = (Governor::default(), 0);
    let observe = move |sample: Sample| {
        shared.observe_memory(&mut governor, sample);
        shared.clients.memory_limit().follow_process(sample.limit, sample.resident);
        if sample.spare() < 0 && quiet_until_ms <= sample.now_ms {
            quiet_until_ms = sample.now_ms + WARNING_INTERVAL_MS;
            event!(
                WARN,
                "this node uses {} MiB of its {} MiB of memory, so writes wait, evict or are refused as at maxmemory",
                sample.resident >> 20,
                sample.limit >> 20
            );
        }
    };
    crate::memory::watch(
        Box::new(move || own_memory(&of_limit, of_limit.map().as_deref())),
        Box::new(observe),
    )
}

/// Checks the node's share at once, and again whenever it or the number of partitions changes.
pub(super) fn watch_budget(shared: Arc<Shared>) {
    let Some(memory_bytes) = machine_memory() else { return };
    let mut checked = None;
    spawn_local(async move {
        while let Some(map) = shared.map() {
            // The share is in flux while replicas move.
            if map.change.is_none() || checked.is_none() {
                let share = budget::even(&map).get(&shared.node).copied().unwrap_or(0);
                if checked.replace((share, map.partitions)) != Some((share, map.partitions)) {
                    let replicas = map.groups.iter().filter(|group| group.replica_on(&shared.node).is_some());
                    warn_if_short(share, replicas.count(), memory_bytes);
                }
            }
            shared.newer_than(map.epoch).await;
        }
    });
}

fn warn_if_short(budget_bytes: u64, replicas: usize, memory_bytes: u64) {
    let Some(need_bytes) = unmet_need(budget_bytes, replicas, memory_bytes) else { return };
    let [budget, need, memory] = [budget_bytes, need_bytes, memory_bytes].map(|bytes| bytes >> 20);
    event!(
        WARN,
        "this node's share of maxmemory does not fit: {budget} MiB of data may need {need} MiB of memory, and its machine \
         or container has {memory} MiB; lower maxmemory, or add memory"
    );
}
