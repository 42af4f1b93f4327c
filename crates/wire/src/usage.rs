//! A worker tells all nodes how large and how busy the partitions are that it leads: [`Usage`], from level 10 on.
//!
//! | size | field |
//! | --- | --- |
//! | 1 | the number of splits that the worker has followed |
//! | 2, 1 | the worker, and whether it is busy |
//! | 4 + n | the node |
//! | 2, 8, 4 each | partition, bytes, commands a second |
//!
//! [Budgets](crate::budget) follow the bytes, and leaders the commands. No guarantee depends on either being current.

use crate::codec::{fields, framed};
use ringfort_ring::{NodeId, PartitionId};

/// The use of one partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PartitionUsage {
    /// Logical bytes.
    pub bytes: u64,
    /// The leader's recent reads and writes.
    pub commands_per_s: u32,
}

fields!(PartitionUsage { bytes, commands_per_s });

/// What one worker reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Usage {
    /// The number of splits that led to these partitions.
    pub splits: u8,
    /// The worker's node.
    pub node: NodeId,
    /// The worker's number.
    pub worker: u16,
    /// Whether the worker has had little time to spare for a minute.
    pub is_busy: bool,
    /// The partitions that it leads.
    pub partitions: Vec<(PartitionId, PartitionUsage)>,
}

framed!(Usage { splits, worker, is_busy, node; ..partitions });
