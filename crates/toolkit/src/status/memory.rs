//! Describes the nodes that have used up their budgets or lack the memory for them, and the unsharded databases. Does no I/O.

use ringfort_cluster::memory::unmet_need;
use ringfort_cluster::node_report::DatabaseSize;
use ringfort_ring::{NodeId, PartitionId};
use serde::Serialize;

use super::merge::{NodeStatus, Status};
use crate::terminal::output::{bytes, grouped};

/// The status of an unsharded database that has keys.
#[derive(Debug, Serialize)]
pub struct DatabaseStatus {
    /// The database's number and size.
    #[serde(flatten)]
    pub size: DatabaseSize,
    /// The partition that holds it.
    pub partition: PartitionId,
    pub(super) leader: NodeId,
}

/// Returns the warnings, a sentence for each full node, and then one for each unsharded database.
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
    let mut sentences = warnings(&status.nodes);
    sentences.extend(status.nodes.iter().filter_map(full));
    sentences.extend(status.databases.iter().map(database));
    sentences
}

/// Names the nodes whose budgets do not fit their machines or containers.
fn warnings(nodes: &[NodeStatus]) -> Vec<String> {
    let warning = |node: &NodeStatus| {
        let (budget, memory) = node.even_budget_bytes.zip(node.memory_bytes)?;
        let [budget, need, memory] = [budget, unmet_need(budget, node.replicas, memory)?, memory].map(bytes);
        Some([
            format!("warning: {}'s share of maxmemory does not fit its machine or container", node.id),
            format!("{budget} of data may need {need}, and it has {memory}: lower maxmemory"),
        ])
    };
    nodes.iter().filter_map(warning).flatten().collect()
}
