//! What each worker publishes about itself and its replicas, for the node's other threads.

use super::Shared;
use crate::shard::GroupStatus;
use crate::shard::scripts::ScriptStatus;
use crate::worker::status::{DatabaseSizes, WorkerStatus};
use crate::worker::worker_of;
use parking_lot::Mutex;
use ringfort_cluster::node_report::{ProxyScript, StuckSlots};
use ringfort_ordered::{OrderedMap, sort};
use ringfort_wire::GroupId;
use ringfort_wire::counters::{Counters, DatabaseCounters, Table as _};
use ringfort_wire::leads::LeaderTerm;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

/// The last publications of one worker. Only that worker writes them.
#[derive(Debug, Default)]
pub(in crate::worker) struct Published {
    pub(super) replicas: Mutex<ReplicaStatuses>,
    status: Mutex<WorkerStatus>,
    /// The counters of the worker and its replicas.
    pub(in crate::worker) totals: Mutex<Counters>,
    /// For each replica: the group, its applied index, and the digest at that index.
    pub(super) digests: Mutex<Vec<(GroupId, u64, u64)>>,
    /// The share of a CPU that the worker used in the last minute.
    pub(in crate::worker) busy_percent: AtomicU8,
    /// The time of the worker's last tick, µs. A worker that may leave out its next wake-up names the time of that.
    pub(in crate::worker) ticked_us: AtomicU64,
    /// The commands that the worker's proxy has answered.
    pub(in crate::worker) port_commands: AtomicU64,
    /// The epoch of the last request for `fsync` for which the worker has synced its log.
    synced_epoch: AtomicU64,
    /// The disk space that compacting the worker's log would take, in bytes.
    compaction_need: AtomicU64,
}

/// The state of one worker's replicas at one moment.
#[derive(Debug, Default)]
pub struct ReplicaStatuses {
    /// The Raft state and the size of each replica.
    pub groups: Vec<GroupStatus>,
    /// The sizes of each partition's databases.
    pub databases: OrderedMap<GroupId, DatabaseSizes>,
    /// The scripts that each partition keeps and runs.
    pub scripts: OrderedMap<GroupId, ScriptStatus>,
    /// The stuck slots of the partitions that the worker leads.
    pub stuck_slots: Vec<StuckSlots>,
    /// The long scripts in proxies whose homes the worker leads.
    pub proxy_scripts: Vec<ProxyScript>,
}

impl Shared {
    /// The publications of one of the node's workers.
    pub(in crate::worker) fn published_by(&self, worker: u16) -> &Published {
        &self.published[usize::from(worker)]
    }

    /// Publishes the status of a worker's replicas after `splits` splits, including the leader that each follows.
    pub fn publish(&self, worker: u16, splits: u8, replicas: ReplicaStatuses) {
        let map = self.map();
        for status in &replicas.groups {
            let Some(partition) = status.id.partition() else { continue };
            let incarnation =
                map.as_ref().and_then(|map| map.group(status.id)).map_or(0, |group| group.incarnation);
            let leader_term = LeaderTerm { incarnation, term: status.term };
            self.leaders.follow(partition, splits, status.leader.clone().map(|node| (leader_term, node)));
        }
        *self.published_by(worker).replicas.lock() = replicas;
    }

    /// The last published status of every replica on the node, sorted by group.
    pub fn statuses(&self) -> Vec<GroupStatus> {
        let mut all: Vec<_> =
            self.published.iter().flat_map(|it| it.replicas.lock().groups.clone()).collect();
        sort::by_key(&mut all, |status| status.id);
        all
    }

    pub(super) fn databases(&self, group: GroupId) -> Option<DatabaseSizes> {
        self.published_by(worker_of(group, self.workers)).replicas.lock().databases.get(&group).cloned()
    }

    pub(super) fn scripts(&self, group: GroupId) -> ScriptStatus {
        let replicas = self.published_by(worker_of(group, self.workers)).replicas.lock();
        replicas.scripts.get(&group).cloned().unwrap_or_default()
    }

    /// The counters of one worker, or of all if `worker` is `None`.
    pub fn totals(&self, worker: Option<u16>) -> Counters {
        let mut sum = Counters::default();
        for (number, published) in (0..).zip(&self.published) {
            if worker.is_none_or(|worker| worker == number) {
                sum.add(&published.totals.lock());
            }
        }
        sum
    }

    /// Publishes the digests of a worker's replicas.
    pub fn publish_digests(&self, worker: u16, digests: Vec<(GroupId, u64, u64)>) {
        *self.published_by(worker).digests.lock() = digests;
    }

    /// Publishes the share of a CPU that a worker used in the last minute.
    pub fn publish_busy_percent(&self, worker: u16, percent: u8) {
        self.published_by(worker).busy_percent.store(percent, Ordering::Relaxed);
    }

    /// The counters of each database that has keys in the partitions which this node leads.
    pub fn led_databases(&self) -> OrderedMap<u8, DatabaseCounters> {
        let mut sums = OrderedMap::<u8, DatabaseCounters>::new();
        for replicas in self.published.iter().map(|it| it.replicas.lock()) {
            let led = replicas.groups.iter().filter(|status| status.is_leader);
            for sizes in led.filter_map(|status| replicas.databases.get(&status.id)) {
                sizes
                    .0
                    .iter()
                    .for_each(|(database, counters)| sums.entry(*database).or_default().add(counters));
            }
        }
        sums
    }

    /// Publishes a worker's metrics.
    pub fn publish_worker(&self, worker: u16, status: WorkerStatus) {
        *self.published_by(worker).status.lock() = status;
    }

    /// The last published metrics of each worker.
    pub fn worker_statuses(&self) -> Vec<WorkerStatus> {
        self.published.iter().map(|it| it.status.lock().clone()).collect()
    }

    /// Records that a worker has done its part of the change to `fsync` that was requested at `epoch`.
    pub(in crate::worker) fn set_synced(&self, worker: u16, epoch: u64) {
        self.published_by(worker).synced_epoch.store(epoch, Ordering::Release);
    }

    /// Whether every worker has done its part of the change to `fsync` that was requested at `epoch`.
    pub(in crate::worker) fn are_all_synced(&self, epoch: u64) -> bool {
        self.published.iter().all(|it| it.synced_epoch.load(Ordering::Acquire) == epoch)
    }

    /// Records the disk space that compacting a worker's log would take. Returns the sum over all workers, which may compact
    /// at the same time.
    pub(in crate::worker) fn publish_compaction_need(&self, worker: u16, bytes: u64) -> u64 {
        self.published_by(worker).compaction_need.store(bytes, Ordering::Relaxed);
        self.published.iter().map(|it| it.compaction_need.load(Ordering::Relaxed)).sum()
    }
}
