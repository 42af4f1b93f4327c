//! Warns if a node's share of `maxmemory` does not fit its machine or container.

use ringfort_cluster::memory::unmet_need;
use ringfort_engine::worker::Shared;
use std::sync::Arc;

/// Checks the node's budget at once, and again whenever it or the number of partitions changes.
pub(super) fn watch_budget(shared: Arc<Shared>) {
    let Some(memory_bytes) = ringfort_net::process::machine_memory() else { return };
    let mut epoch = shared.epoch();
    let sizes = |shared: &Shared| (shared.budget_bytes(), shared.map().map(|map| map.partitions));
    let mut checked = sizes(&shared);
    warn_if_short(&shared, memory_bytes);
    tokio::task::spawn_local(async move {
        loop {
            shared.newer_than(epoch).await;
            epoch = shared.epoch();
            let current = sizes(&shared);
            if std::mem::replace(&mut checked, current) != current {
                warn_if_short(&shared, memory_bytes);
            }
        }
    });
}

fn warn_if_short(shared: &Shared, memory_bytes: u64) {
    let (Some(map), budget_bytes) = (shared.map(), shared.budget_bytes()) else { return };
    let replicas = map.groups.iter().filter(|group| group.replica_on(&shared.node).is_some()).count();
    let Some(need_bytes) = unmet_need(budget_bytes, replicas, memory_bytes) else { return };
    let [budget, need, memory] = [budget_bytes, need_bytes, memory_bytes].map(|bytes| bytes >> 20);
    tracing::warn!(
        "this node's share of maxmemory does not fit: {budget} MiB of data may need {need} MiB of memory, and its machine \
         or container has {memory} MiB; lower maxmemory, or add memory"
    );
}
