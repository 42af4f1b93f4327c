//! Warns if a node's share of `maxmemory` does not fit its machine or container.

use ringfort_engine::worker::Shared;
use std::sync::Arc;

/// The memory of a lightly loaded node besides its data.
const BUFFER_BYTES: u64 = 32 << 20;
/// The memory of one replica besides its data. A node with 1,024 of them takes about 75 MiB more than one with 16.
const REPLICA_BYTES: u64 = 76 << 10;

/// The resident memory that a node may need for `budget_bytes` of data in `replicas`, if that exceeds its `memory_bytes`.
pub(crate) fn unmet_need(budget_bytes: u64, replicas: usize, memory_bytes: u64) -> Option<u64> {
    let need = budget_bytes.saturating_add(budget_bytes / 2 + BUFFER_BYTES + replicas as u64 * REPLICA_BYTES);
    (budget_bytes != 0 && need > memory_bytes).then_some(need)
}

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

#[cfg(test)]
mod tests {
    use super::unmet_need;

    #[test]
    fn a_budget_needs_half_as_much_again_and_buffers() {
        assert_eq!(unmet_need(96 << 20, 0, 176 << 20), None);
        assert_eq!(unmet_need(96 << 20, 0, 175 << 20), Some(176 << 20));
        assert_eq!(unmet_need(u64::MAX, 16, 1), Some(u64::MAX));
        assert_eq!(unmet_need(96 << 20, 1024, 176 << 20), Some(252 << 20));
        assert_eq!(unmet_need(0, 16, 1), None, "there is no limit");
    }
}
