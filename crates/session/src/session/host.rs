//! What a session asks of the proxy or node that holds it.

use crate::ProcessInfo;
use ringfort_ring::{NodeId, PartitionId};
use ringfort_wire::counters::DatabaseCounters;
use ringfort_wire::{ClusterMap, settings};

/// The subcommands of RINGFORT that the host answers with JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RingfortQuery {
    /// The cluster map with the leaders.
    Map,
    /// The state of the answering process.
    Node,
    /// Digests of the answering node's replicas.
    Digest,
}

/// What a session must know of the process that holds it.
pub trait Host {
    /// The cluster map; `None` until one is known (then commands with keys answer LOADING).
    fn map(&self) -> Option<&ClusterMap>;
    /// The node believed to lead a partition; `None` when nobody is known to.
    fn leader_of(&self, partition: PartitionId) -> Option<&NodeId>;
    /// The node whose client port this is; `None` for a proxy.
    fn my_node(&self) -> Option<&NodeId>;
    /// The nodes that do not answer this one, or are stopping.
    fn failed_nodes(&self) -> ringfort_ordered::OrderedSet<NodeId> {
        Default::default()
    }
    /// Whether the setting `atomic-multikey` is on. A host that serves many such commands should keep the answer at hand.
    fn is_multikey_atomic(&self) -> bool {
        self.map().is_some_and(|map| map.setting_is_on(settings::ATOMIC_MULTIKEY))
    }
    /// The partitions of a cache with one copy that have been silent for so long that their keys count as missing.
    fn lost_partitions(&self) -> &[u16] {
        &[]
    }
    /// Returns the process info that INFO shows.
    fn facts(&self) -> ProcessInfo;
    /// Returns the data stats that INFO shows; `None` if they are not known.
    fn figures(&self) -> Option<crate::counters::DataStats> {
        None
    }
    /// Returns the last known counts of the keys behind this process's port; `None` if some have never been known.
    fn key_counts(&self) -> Option<crate::hub::DatabaseCounts> {
        let own = self.facts().keyspace?;
        Some(Vec::from_iter((own.keys != 0).then_some((0, [own.keys, own.expires, 0]))))
    }
    /// Returns the logical bytes of all replicas on each node behind this process's port.
    fn node_bytes(&self) -> Vec<(&NodeId, u64)> {
        Vec::new()
    }
    /// Returns the last known bytes of each partition of the cluster.
    fn partition_bytes(&self) -> Vec<Option<u64>> {
        Vec::new()
    }
    /// Returns the counters of each database that has keys behind this process's port.
    fn databases(&self) -> ringfort_ordered::OrderedMap<u8, DatabaseCounters> {
        Default::default()
    }
    /// Returns the number of scripts and their size in bytes, for the partition that has the most.
    fn scripts(&self) -> [u64; 2] {
        [0; 2]
    }
    /// Returns the JSON reply to a RINGFORT query.
    ///
    /// # Errors
    /// The text of the error reply after `ERR `.
    fn ringfort(&self, query: RingfortQuery) -> Result<String, String>;
    /// Returns the JSON reply to RINGFORT BIGKEYS; `None` if the process holds no keys.
    fn largest_keys(&self) -> Option<String> {
        None
    }
    /// The levels that the process logs, for RINGFORT LOG. `None` if logging has not been started.
    fn log_levels(&self) -> Option<String>;
    /// Changes the levels that the process logs.
    ///
    /// # Errors
    /// The text of the error reply after `ERR `.
    fn set_log_levels(&self, levels: &str) -> Result<(), String>;
    /// Executes RINGFORT FAULT with the arguments after its name, and returns the active faults as JSON.
    ///
    /// # Errors
    /// The whole text of the error reply.
    fn fault(&self, args: &[&[u8]]) -> Result<String, String>;
}
