//! A replica's status and counters, for operators and tools.

use super::membership::Membership;
use super::raft::Follower;
use super::{Group, Machine};
use ringfort_cluster::meta::recover::first_index;
use ringfort_cluster::node_report::{FollowerStatus, StuckSlots};
use ringfort_ordered::OrderedSet;
use ringfort_ring::NodeId;
use ringfort_store::{Lookups, MemoryLimit, Store};
use ringfort_wire::GroupId;
use ringfort_wire::counters::Counters;
use ringfort_wire::distributed::HoldName;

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
    /// The membership at the applied index.
    pub membership: Membership,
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
        let store = self.cx.store();
        let limit = store.map(|s| *s.limit()).unwrap_or_default();
        GroupStatus {
            id: self.cx.id,
            replica: self.cx.raft.replica(),
            is_leader: self.cx.raft.is_leader(),
            leader: self.leader().cloned(),
            term: self.cx.raft.term(),
            commit: self.cx.raft.commit_index(),
            applied: self.cx.raft.applied_index(),
            last: self.cx.raft.last_index(),
            keys: store.map_or(0, |s| s.len() as u64),
            expires: store.map_or(0, |s| s.expires_len() as u64),
            bytes: store.map_or(0, |s| s.logical_bytes()),
            limit: MemoryLimit {
                quota_bytes: self.memory.share_bytes().unwrap_or(limit.quota_bytes),
                ..limit
            },
            evicted_keys: self.cx.counters.evicted_keys,
            followers: self.follower_statuses(),
            membership: self.cx.raft.membership().clone(),
        }
    }

    /// The totals that this replica has counted since its start. The gauges are 0.
    pub fn counters(&self) -> Counters {
        let Lookups { hits, misses, evicted_misses } = self.cx.lookups();
        Counters {
            hits,
            misses,
            evicted_misses,
            expired_keys: self.expired.keys,
            expired_fields: self.expired.fields,
            ..self.cx.counters
        }
    }

    /// The current gauges of this replica. The totals are 0.
    pub(crate) fn gauges(&self) -> Counters {
        Counters {
            replica_bytes: self.cx.store().map_or(0, Store::logical_bytes),
            queued_bytes: self.cx.writes.queue.bytes() as u64,
            inflight_entries: self.cx.writes.inflight.len() as u64,
            waiting_reads: self.reads.waiting_len() as u64,
            ..self.transaction_gauges()
        }
    }

    fn follower_statuses(&self) -> Vec<FollowerStatus> {
        if !self.cx.raft.is_leader() {
            return Vec::new();
        }
        let last = self.cx.raft.last_index();
        // After a split or a recovery, the log starts at a huge index, below which there are no entries to count.
        let first = first_index(self.cx.incarnation);
        let status = |f: &Follower| {
            Some(FollowerStatus {
                node: self.cx.node_of(f.replica)?.clone(),
                behind: last.saturating_sub(f.match_index.max(first)),
                in_sync: self.cx.could_lead(f),
            })
        };
        self.cx.raft.followers().iter().filter_map(status).collect()
    }

    /// The gauges of the partition's transactions if this replica leads it, so that each partition is counted once.
    fn transaction_gauges(&self) -> Counters {
        match &self.cx.machine {
            Machine::Partition(machine) if self.cx.raft.is_leader() => Counters {
                held_slots: count_slots(machine.queues().granted().map(|(_, _, names)| names)) as u64,
                waiting_writes: machine.queues().waiting_len() as u64,
                decisions: machine.decisions().count() as u64,
                ..Counters::default()
            },
            _ => Counters::default(),
        }
    }

    /// The partition's stuck slots; `None` if there is none, or if this replica does not lead.
    pub(crate) fn stuck_slots(&self) -> Option<StuckSlots> {
        let machine = self.cx.partition()?;
        let partition = self.cx.id.partition().filter(|_| self.cx.raft.is_leader())?;
        let stuck = || machine.queues().stuck(machine.log_time_ms());
        let (since_ms, home, names) = stuck().min_by_key(|(since_ms, ..)| *since_ms)?;
        let count = count_slots(stuck().map(|(_, _, names)| names)) as u64;
        Some(StuckSlots { partition, slots: count, slot: names.first()?.slot(), home, since_ms })
    }

    /// Whether another replica has ever contradicted this one.
    pub fn was_contradicted(&self) -> bool {
        self.divergence.was_contradicted()
    }

    pub(crate) fn is_in_minority(&self) -> bool {
        self.divergence.is_in_minority()
    }
}

/// The number of slots that `holds` have, whole or in part.
fn count_slots<'a>(holds: impl Iterator<Item = &'a [HoldName]>) -> usize {
    holds.flatten().map(|name| name.slot()).collect::<OrderedSet<_>>().len()
}
