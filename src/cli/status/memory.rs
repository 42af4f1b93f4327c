//! Describes the nodes that have used up their memory budgets, and the unsharded databases. Does no I/O.

use super::merge::{NodeStatus, Status};
use crate::cli::terminal::output::{bytes, grouped};
use ringfort_ring::{NodeId, PartitionId};
use serde::{Deserialize, Serialize};

/// An unsharded database that has keys, as a replica of its partition counts them.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(in crate::cli) struct DatabaseSize {
    database: u8,
    pub(in crate::cli) keys: u64,
    /// Logical bytes.
    pub(in crate::cli) bytes: u64,
}

/// The status of an unsharded database that has keys.
#[derive(Debug, Serialize)]
pub(in crate::cli) struct DatabaseStatus {
    #[serde(flatten)]
    pub(in crate::cli) size: DatabaseSize,
    pub(in crate::cli) partition: PartitionId,
    pub(super) leader: NodeId,
}

/// Returns a sentence for each full node, and then one for each unsharded database.
pub(super) fn sentences(status: &Status) -> Vec<String> {
    let full = |node: &NodeStatus| {
        let (used, budget) = node.bytes.zip(node.budget_bytes).filter(|_| node.is_memory_full)?;
        Some(format!("{} is full: it holds {} of a budget of {}", node.id, bytes(used), bytes(budget)))
    };
    let database = |DatabaseStatus { size, partition, leader }: &DatabaseStatus| {
        format!(
            "database {}: {} {}, {}, in partition {}, which {leader} leads",
            size.database,
            grouped(size.keys),
            if size.keys == 1 { "key" } else { "keys" },
            bytes(size.bytes),
            partition.0
        )
    };
    status.nodes.iter().filter_map(full).chain(status.databases.iter().map(database)).collect()
}
