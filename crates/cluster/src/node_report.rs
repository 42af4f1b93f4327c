//! The reply of `RINGFORT NODE`, which a node writes and `ringfort status` reads.

mod feeds;
mod imports;

pub use feeds::FeedStatus;
pub use imports::ImportStatus;

use crate::config::StartKeys;
use crate::meta::plan::split::SplitRoom;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::{NodeId, PartitionId};
use ringfort_session::Event;
use serde::{Deserialize, Serialize};

/// The age from which writes that are not synced are reported as a problem. A sync normally starts within a second.
pub const UNSYNCED_MS_MAX: u64 = 5_000;

/// What a node reports about itself. The defaults let `ringfort status` describe even a node that is too old to join.
#[derive(Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "most fields repeat those of the node's state")]
pub struct NodeReport {
    pub id: NodeId,
    pub state: NodeState,
    /// The node's version of Ringfort, and the newest feature level that it knows.
    pub version: String,
    pub feature_level: u16,
    /// The lowest feature level that a linked proxy knows.
    pub proxy_level: Option<u16>,
    pub store_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    pub epoch: u64,
    pub term_meta: Option<u64>,
    pub workers: u16,
    #[serde(default)]
    pub io: String,
    pub uptime_s: Option<u64>,
    pub commands_per_s: u64,
    /// The share of a CPU that the busiest worker used in the last minute.
    pub busy_percent: Option<u8>,
    /// The memory of the node's machine.
    pub memory_bytes: Option<u64>,
    /// The node's memory budget; 0 if there is no limit.
    #[serde(default)]
    pub budget_bytes: u64,
    /// The node's budget in bytes once the cluster is full, if the data is spread evenly.
    pub even_budget_bytes: Option<u64>,
    #[serde(default)]
    pub is_out_of_memory: bool,
    #[serde(default)]
    pub is_disk_full: bool,
    #[serde(default)]
    pub is_disk_slow: bool,
    pub unsynced_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slow_reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_error_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub split_room: Option<SplitRoom>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_trouble: Option<Event>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_with: Option<StartKeys>,
    /// For each host name whose lookup is slow or fails, a description of the problem.
    #[serde(default, skip_serializing_if = "OrderedMap::is_empty")]
    pub lookup_problems: OrderedMap<String, String>,
    #[serde(default)]
    pub unreached: OrderedSet<NodeId>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refusing_ports: Vec<String>,
    /// The partitions whose replicas on this node have diverged.
    #[serde(default)]
    pub diverged: Vec<u16>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub feeds: Vec<FeedStatus>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub imports: Vec<ImportStatus>,
    #[serde(default)]
    pub transactions: Transactions,
    #[serde(default)]
    pub leader_acknowledged: LeaderAcknowledged,
    /// For each partition, the node that keeps announcing to this one that it leads. Empty if no node does.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub announced_leaders: Vec<Option<NodeId>>,
    pub groups: Vec<ReplicaReport>,
}

/// One replica on a node.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "most fields repeat those of the replica's status")]
pub struct ReplicaReport {
    /// `None` for the meta group.
    pub partition: Option<PartitionId>,
    pub replica: u64,
    pub role: Role,
    pub leader: Option<NodeId>,
    pub term: u64,
    pub commit: u64,
    pub applied: u64,
    pub last: u64,
    pub is_replaying: bool,
    pub voters: Vec<u64>,
    pub leaving: Vec<u64>,
    pub learners: Vec<u64>,
    pub followers: Vec<FollowerStatus>,
    pub keys: u64,
    pub bytes: u64,
    /// The partition's equal share of `maxmemory`; 0 if there is no limit.
    pub quota: u64,
    pub policy: String,
    pub evicted_keys: u64,
    pub scripts: u64,
    pub running_script: Option<LongScript>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub database: Option<DatabaseSize>,
}

/// Whether a replica leads its group.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// The replica leads.
    Leader,
    /// The replica follows, learns or campaigns.
    #[default]
    Follower,
}

/// An unsharded database that has keys, as a replica of its partition counts them.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct DatabaseSize {
    /// The number of the database.
    pub database: u8,
    /// The number of its keys.
    pub keys: u64,
    /// Logical bytes.
    pub bytes: u64,
}

/// The transactions over several slots of the partitions that one node leads, or their sums over several nodes.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "most fields repeat those of `Counters`")]
pub struct Transactions {
    pub held_slots: u64,
    pub waiting_writes: u64,
    pub decisions: u64,
    pub commits: u64,
    pub finisher_aborts: u64,
    pub finisher_deliveries: u64,
    /// One entry for each partition that has stuck slots.
    pub stuck: Vec<StuckSlots>,
    /// The long scripts that run in proxies.
    pub scripts: Vec<ProxyScript>,
}

/// The writes that one node's own port has answered before their commit, or their sums over several nodes.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LeaderAcknowledged {
    /// Whether the setting `acknowledge` is `leader`.
    pub is_default: bool,
    /// All such writes since the start of the node.
    pub writes: u64,
    /// The writes whose commit is not known yet.
    pub unconfirmed: u64,
    /// The writes that may be lost.
    pub lost: u64,
}

/// A node's state, as RINGFORT NODE reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[repr(u8)]
pub enum NodeState {
    /// The node is looking for its cluster or loading its data.
    Loading = 0,
    /// The node is serving.
    Up = 1,
    /// The node is transferring its leaderships before it stops.
    Leaving = 2,
}

impl NodeState {
    /// The state's name in RINGFORT NODE.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Loading => "loading",
            Self::Up => "up",
            Self::Leaving => "leaving",
        }
    }
}

/// A follower as its leader sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowerStatus {
    /// The follower's node.
    pub node: NodeId,
    /// Number of entries that the follower is not known to hold.
    pub behind: u64,
    /// Whether the follower is eligible as a transferee.
    pub in_sync: bool,
}

/// A long-running script, as `RINGFORT NODE` shows it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LongScript {
    /// The script's SHA1, or the function's name.
    pub name: String,
    /// How long it has run, in milliseconds.
    pub ms: u64,
    /// Whether SCRIPT KILL or FUNCTION KILL ends it.
    pub is_killable: bool,
}

/// A script that runs in a proxy, as `RINGFORT NODE` shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyScript {
    /// The script's SHA1, or the function's name.
    pub name: String,
    /// Whether it is a function rather than a script.
    pub is_function: bool,
    /// The client that has called it.
    pub client: String,
    /// The number of slots that it holds.
    pub slots: u16,
    /// How long it has been running.
    pub ms: u64,
}

/// The stuck slots of one partition, whose commands are refused because a transaction has held them for too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StuckSlots {
    /// The partition.
    pub partition: PartitionId,
    /// The number of stuck slots in the partition.
    pub slots: u64,
    /// A slot of the oldest stuck hold.
    pub slot: u16,
    /// The home of that hold's transaction.
    pub home: PartitionId,
    /// The log time at which that hold was granted, ms since 1970.
    pub since_ms: u64,
}

/// Completes the sentence "The clock is …".
pub fn describe_clock_error(error_ms: i64) -> String {
    let direction = if error_ms > 0 { "ahead of" } else { "behind" };
    format!("{:.1} s {direction} the cluster's time", error_ms.unsigned_abs() as f64 / 1e3)
}
