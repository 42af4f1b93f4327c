//! Reports the node's machine to the meta group, and warns if the node's share of `maxmemory` does not fit it.

use super::control::Control;
use ringfort_cluster::memory::{machine_id, unmet_need};
use ringfort_engine::worker::Shared;
use ringfort_net::process::{has_memory_limit, machine_memory};
use ringfort_wire::map::Machine;
use ringfort_wire::{ClusterMap, MetaChange, budget};
use std::rc::Rc;
use std::sync::Arc;

impl Control {
    /// Reports this node's machine whenever the map has another.
    pub(super) async fn report_machine(self: Rc<Self>) {
        let Some((bytes, node)) = machine_memory().zip(self.config.node(&self.node)) else { return };
        let kernel = ringfort_net::boot_id().filter(|_| !has_memory_limit());
        let machine = Machine { id: machine_id(&node.advertised_peer(), kernel.as_deref()), bytes };
        let is_due = |map: &ClusterMap| {
            map.rules().follows_nodes()
                && map.node(&self.node).is_some_and(|node| node.machine != Some(machine))
        };
        self.keep_reported(|map| is_due(map).then(|| MetaChange::Machine(self.node.clone(), machine))).await;
    }
}

/// Checks the node's share at once, and again whenever it or the number of partitions changes.
pub(super) fn watch_budget(shared: Arc<Shared>) {
    let Some(memory_bytes) = machine_memory() else { return };
    let mut checked = None;
    tokio::task::spawn_local(async move {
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
    tracing::warn!(
        "this node's share of maxmemory does not fit: {budget} MiB of data may need {need} MiB of memory, and its machine \
         or container has {memory} MiB; lower maxmemory, or add memory"
    );
}
