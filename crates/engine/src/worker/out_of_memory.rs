//! Decides whether a node's memory is a problem. `ringfort status`, the status page and the alerts all use this verdict.

use super::shared::Shared;
use ringfort_store::{MemoryLimit, Policy};
use ringfort_wire::budget;
use ringfort_wire::settings::MAXMEMORY_POLICY;

impl Shared {
    /// Whether the node is full and cannot evict, so that writes get OOM or are about to. A cache that evicts is meant to
    /// be full.
    pub fn is_out_of_memory(&self) -> bool {
        let Some(policy) = self.map().and_then(|map| Policy::parse(map.setting(MAXMEMORY_POLICY))) else {
            return false;
        };
        let mut replicas = self.statuses();
        replicas.retain(|replica| replica.id.partition().is_some());
        let used_bytes = replicas.iter().map(|replica| replica.bytes).sum();
        let budget_bytes = self.budget_bytes();
        let has_no_victims =
            !policy.evicts() || policy.is_volatile() && replicas.iter().all(|replica| replica.expires == 0);
        // A leader has found only keys that are never evicted, such as locks. Its quota may outlast the shortage.
        let has_given_up = used_bytes > budget_bytes
            && replicas.iter().any(|replica| replica.limit.quota_bytes == MemoryLimit::NO_ROOM);
        budget::is_full(used_bytes, budget_bytes) && (has_no_victims || has_given_up)
    }
}
