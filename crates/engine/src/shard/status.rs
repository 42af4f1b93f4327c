//! A replica's status and counters, for operators and tools.

use super::Group;
use super::membership::Membership;
use super::raft::Follower;
use ringfort_cluster::meta::recover::first_index;
use ringfort_ring::NodeId;
use ringfort_store::{Lookups, MemoryLimit, Store};
use ringfort_wire::GroupId;
use ringfort_wire::worker_stats::KeyEvents;

/// The status of a group, as one replica sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupStatus {
    /// The group.
    pub id: GroupId,
    /// This replica's id.
    pub replica: u64,
    /// Whether this replica leads.
    pub is_leader: bool,
    /// The leader's node, if known.
    pub leader: Option<NodeId>,
    /// Current term.
    pub term: u64,
    /// Last committed entry.
    pub commit: u64,
    /// Last applied entry.
    pub applied: u64,
    /// Last entry.
    pub last: u64,
    /// Keys held.
    pub keys: u64,
    /// Number of keys with an expiry.
    pub expires: u64,
    /// Logical bytes held.
    pub bytes: u64,
    /// The partition's eviction policy, with its equal share of `maxmemory` as the quota.
    pub limit: MemoryLimit,
    /// Keys that this replica evicted while it led.
    pub evicted_keys: u64,
    /// The leader's view of its followers; empty on other replicas.
    pub followers: Vec<FollowerStatus>,
    /// Counters since the replica started, and current queue lengths.
    pub activity: Activity,
    /// The membership at the applied index.
    pub membership: Membership,
}

/// A replica's counters since it started, and its current queue lengths.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Activity {
    /// Times that this replica became the leader.
    pub elections_won: u64,
    /// Times that this replica saw the leader change.
    pub leader_changes: u64,
    /// Writes that this replica has taken as the leader.
    pub writes: u64,
    /// Reads answered under the lease.
    pub lease_reads: u64,
    /// Reads answered after a round to a quorum.
    pub round_reads: u64,
    /// Rounds issued on behalf of reads: by the leader to a quorum, by a follower to the leader.
    pub read_rounds: u64,
    /// Reads that this replica answered as a follower.
    pub follower_reads: u64,
    /// Greatest age (staleness) at which this replica answered a follower read without waiting, µs.
    pub follower_age_us_max: u64,
    /// Bytes of writes that wait to be proposed.
    pub queued_bytes: u64,
    /// Entries proposed and not applied.
    pub inflight_entries: u64,
    /// Reads that wait.
    pub waiting_reads: u64,
}

/// A follower as its leader sees it.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct FollowerStatus {
    /// The follower's node.
    pub node: NodeId,
    /// Number of entries that the follower is not known to hold.
    pub behind: u64,
    /// Whether the follower is eligible as a transferee; see [`Group::transfer`].
    pub in_sync: bool,
}

/// Numbers of expired keys and of expired fields of hashes.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ExpiredCounts {
    keys: u64,
    fields: u64,
}

impl ExpiredCounts {
    #[inline]
    pub(super) fn of(store: Option<&Store>) -> Self {
        store.map_or_else(Self::default, |it| Self { keys: it.expired_keys(), fields: it.expired_fields() })
    }

    /// Adds the change of a store's counts. They fall when it undoes what a script or transaction has done in an earlier turn.
    #[inline]
    pub(super) fn add_change(&mut self, before: Self, after: Self) {
        self.keys = (self.keys + after.keys).saturating_sub(before.keys);
        self.fields = (self.fields + after.fields).saturating_sub(before.fields);
    }
}

impl Group {
    /// The group's current status.
    pub fn status(&self) -> GroupStatus {
        let store = self.store();
        let limit = store.map(|s| *s.limit()).unwrap_or_default();
        GroupStatus {
            id: self.id,
            replica: self.raft.replica(),
            is_leader: self.raft.is_leader(),
            leader: self.leader().cloned(),
            term: self.raft.term(),
            commit: self.raft.commit_index(),
            applied: self.raft.applied_index(),
            last: self.raft.last_index(),
            keys: store.map_or(0, |s| s.len() as u64),
            expires: store.map_or(0, |s| s.expires_len() as u64),
            bytes: store.map_or(0, |s| s.logical_bytes()),
            limit: MemoryLimit { quota_bytes: self.share_bytes().unwrap_or(limit.quota_bytes), ..limit },
            evicted_keys: self.memory.evicted_keys,
            followers: self.follower_statuses(),
            membership: self.raft.membership().clone(),
            activity: Activity {
                queued_bytes: self.queue.bytes() as u64,
                inflight_entries: self.inflight.len() as u64,
                waiting_reads: self.reads.waiting_len() as u64,
                ..self.activity
            },
        }
    }

    /// What this replica has counted since its start.
    pub fn counts(&self) -> (&Activity, KeyEvents) {
        let Lookups { hits, misses, .. } = self.lookups();
        (
            &self.activity,
            KeyEvents {
                hits,
                misses,
                expired: self.expired.keys,
                expired_fields: self.expired.fields,
                evicted: self.memory.evicted_keys,
            },
        )
    }

    #[inline]
    pub(crate) fn lookups(&self) -> Lookups {
        self.store().map(Store::lookups).unwrap_or_default()
    }

    /// Resets the hit and miss counters to `before`, for lookups whose replies no client receives from this replica.
    #[inline]
    pub(super) fn restore_lookups(&self, before: Lookups) {
        if let Some(store) = self.store() {
            store.set_lookups(before);
        }
    }

    fn follower_statuses(&self) -> Vec<FollowerStatus> {
        if !self.raft.is_leader() {
            return Vec::new();
        }
        let last = self.raft.last_index();
        // After a split or a recovery, the log starts at a huge index, below which there are no entries to count.
        let first = first_index(self.incarnation);
        let status = |f: &Follower| {
            Some(FollowerStatus {
                node: self.node_of(f.replica)?.clone(),
                behind: last.saturating_sub(f.match_index.max(first)),
                in_sync: self.could_lead(f),
            })
        };
        self.raft.followers().iter().filter_map(status).collect()
    }
}
