//! What the map records of `lost_partitions = "empty"`, and the messages about the leases of nodes
//! (`docs/internals/lost-partitions.md`).

use super::ClusterMap;
use ringfort_ordered::OrderedSet;
use ringfort_ring::NodeId;
use serde::{Deserialize, Serialize};

/// The state of the key `lost_partitions` in a cluster that has had the value `"empty"` at some time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeLeases {
    /// Whether the value is `"empty"` now.
    pub is_on: bool,
    /// The epoch of the last change of the value.
    pub epoch: u64,
    /// The nodes that may still serve without a lease, by an older map. Their partitions must not restart.
    pub unconfirmed: OrderedSet<NodeId>,
    /// The value to which an abort of the change in progress returns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<bool>,
    /// What keeps fencing tokens rising when a partition restarts.
    #[serde(default)]
    pub tokens: TokenRange,
}

/// The fencing tokens that the meta group has reserved, as the log times that cause them, in ms since 1970.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRange {
    /// Where the tokens of a restarted partition begin: above all that were reserved before its restart.
    pub floor_ms: u64,
    /// The time from which no partition may log an entry.
    pub limit_ms: u64,
}

impl TokenRange {
    /// An hour. The map then changes rarely, and the tokens last for about 800,000 restarts.
    const RESERVE_MS: u64 = 3_600_000;

    /// Whether more must be reserved for a partition whose tokens have reached `time_ms`.
    pub fn is_short_at(self, time_ms: u64) -> bool {
        time_ms.saturating_add(Self::RESERVE_MS / 2) > self.limit_ms
    }

    /// Raises the limit if it is short at `time_ms`, and returns whether it was.
    pub fn reserve(&mut self, time_ms: u64) -> bool {
        let is_short = self.is_short_at(time_ms);
        if is_short {
            self.limit_ms = time_ms.saturating_add(Self::RESERVE_MS);
        }
        is_short
    }

    /// Moves on to unused tokens. The gap is for those that were counted up beyond their time.
    pub fn skip(&mut self) {
        self.floor_ms = self.limit_ms.saturating_add(Self::RESERVE_MS);
        self.reserve(self.floor_ms);
    }
}

/// A node's request for a lease. The grant repeats it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRequest {
    /// Identifies the process, because the clock of a later one may have started again.
    pub run: u64,
    /// When the request was made, in µs on the node's clock.
    pub sent_us: u64,
    /// The epoch that the meta group must have reached. If it has not, all partitions restart.
    #[serde(default)]
    pub epoch_min: u64,
}

/// A message about leases. Requests and grants are never written to the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LeaseStep {
    /// An operator changes the key.
    Set {
        /// Whether the new value is `"empty"`.
        is_on: bool,
        /// The [`planned_epoch`](ClusterMap::planned_epoch) of the map that the change is based on.
        planned_epoch: u64,
    },
    /// A node has stored the change of this epoch, and all its workers follow it.
    Confirm(NodeId, u64),
    /// The tokens of a partition have reached this time, which is near the end of the [`TokenRange`] or beyond it.
    Reserve(u64),
    /// A node asks the leader of the meta group for a lease.
    Request(NodeId, LeaseRequest),
    /// No map was newer than this epoch when the request was made.
    Grant(LeaseRequest, u64),
}

impl NodeLeases {
    /// The time from which no partition may log an entry; `None` while the key is off.
    pub fn time_limit_ms(&self) -> Option<u64> {
        self.is_on.then_some(self.tokens.limit_ms)
    }
}

impl ClusterMap {
    /// Whether `lost_partitions` is `"empty"`.
    pub fn empties_lost_partitions(&self) -> bool {
        self.node_leases().is_some_and(|leases| leases.is_on)
    }

    /// `None` if no node has ever had a lease.
    pub fn node_leases(&self) -> Option<&NodeLeases> {
        self.state().node_leases.as_deref()
    }

    /// The caller raises the epoch after a change.
    pub fn node_leases_mut(&mut self) -> &mut Option<Box<NodeLeases>> {
        &mut self.state_mut().node_leases
    }
}
