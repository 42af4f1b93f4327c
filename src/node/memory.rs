//! Warns if a node's share of `maxmemory` does not fit its machine or container.

use crate::worker::Shared;
use std::sync::Arc;

/// The memory of a lightly loaded node besides its data.
const BUFFER_BYTES: u64 = 32 << 20;

/// The resident memory that a node may need for `budget_bytes` of data, if that exceeds the `memory_bytes` that it has.
pub(crate) fn unmet_need(budget_bytes: u64, memory_bytes: u64) -> Option<u64> {
    let need = budget_bytes.saturating_add(budget_bytes / 2 + BUFFER_BYTES);
    (budget_bytes != 0 && need > memory_bytes).then_some(need)
}

/// Checks the node's budget at once, and again whenever it changes.
pub(super) fn watch_budget(shared: Arc<Shared>) {
    let Some(memory_bytes) = ringfort_net::process::machine_memory() else { return };
    let mut epoch = shared.epoch();
    let mut checked_bytes = shared.budget_bytes();
    warn_if_short(checked_bytes, memory_bytes);
    tokio::task::spawn_local(async move {
        loop {
            shared.newer_than(epoch).await;
            epoch = shared.epoch();
            let budget_bytes = shared.budget_bytes();
            if std::mem::replace(&mut checked_bytes, budget_bytes) != budget_bytes {
                warn_if_short(budget_bytes, memory_bytes);
            }
        }
    });
}

fn warn_if_short(budget_bytes: u64, memory_bytes: u64) {
    let Some(need_bytes) = unmet_need(budget_bytes, memory_bytes) else { return };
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
        assert_eq!(unmet_need(96 << 20, 176 << 20), None);
        assert_eq!(unmet_need(96 << 20, 175 << 20), Some(176 << 20));
        assert_eq!(unmet_need(u64::MAX, 1), Some(u64::MAX));
        assert_eq!(unmet_need(0, 1), None, "there is no limit");
    }
}
