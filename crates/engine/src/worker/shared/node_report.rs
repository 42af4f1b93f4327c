//! The reply of `RINGFORT NODE`, which a node writes and `ringfort status` reads.

use super::{NodeState, Shared};
use crate::shard::scripts::LongScript;
use crate::shard::{FollowerStatus, GroupStatus, ProxyScript, StuckSlots};
use crate::worker::feed_reports::FeedStatus;
use crate::worker::import_reports::ImportStatus;
use ringfort_cluster::config::StartKeys;
use ringfort_cluster::meta::plan::split::SplitRoom;
use ringfort_resp::level;
use ringfort_ring::{NodeId, PartitionId};
use ringfort_session::Event;
use ringfort_wire::{ClusterMap, GroupId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;

/// What a node reports about itself. The defaults let `ringfort status` describe even a node that is too old to join.
#[derive(Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "most fields repeat those of `Shared` and `WorkerStatus`")]
pub struct NodeReport {
    pub id: NodeId,
    pub state: NodeState,
    /// The node's version of Ringfort, and the newest feature level that it knows.
    pub version: String,
    pub feature_level: u16,
    /// The lowest feature level that a linked proxy knows.
    pub proxy_level: Option<u16>,
    store_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster_id: Option<String>,
    epoch: u64,
    term_meta: Option<u64>,
    pub workers: u16,
    #[serde(default)]
    io: String,
    pub uptime_s: Option<u64>,
    pub commands_per_s: u64,
    /// The share of a CPU that the busiest worker used in the last minute.
    pub busy_percent: Option<u8>,
    /// The memory of the node's machine.
    pub memory_bytes: Option<u64>,
    /// The node's memory budget; 0 if there is no limit.
    #[serde(default)]
    pub budget_bytes: u64,
    /// Its budget once the cluster is full, if the data is even. An older node has no other.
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
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub lookup_problems: BTreeMap<String, String>,
    #[serde(default)]
    pub unreached: BTreeSet<NodeId>,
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
#[expect(missing_docs, reason = "most fields repeat those of `GroupStatus`")]
pub struct ReplicaReport {
    /// `None` for the meta group.
    pub partition: Option<PartitionId>,
    pub replica: u64,
    pub role: Role,
    pub leader: Option<NodeId>,
    pub term: u64,
    pub commit: u64,
    applied: u64,
    last: u64,
    pub is_replaying: bool,
    pub voters: Vec<u64>,
    leaving: Vec<u64>,
    pub learners: Vec<u64>,
    pub followers: Vec<FollowerStatus>,
    pub keys: u64,
    pub bytes: u64,
    /// The partition's equal share of `maxmemory`; 0 if there is no limit.
    pub quota: u64,
    pub policy: String,
    evicted_keys: u64,
    scripts: u64,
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

impl NodeReport {
    /// Describes a node whose client has the cluster's `map`.
    pub(super) fn of(shared: &Shared, map: Option<&ClusterMap>) -> Self {
        // Read the workers' status before the groups'. Workers publish in the opposite order, so the leaderships below
        // are never older than a report of a full or slow disk.
        let workers = shared.worker_statuses();
        let statuses = shared.statuses();
        let now_us = workers.iter().map(|worker| worker.published_us).max().unwrap_or(0);
        let announced = shared.leaders.announced();
        let split_room = |disk_bytes| SplitRoom { factor_max: shared.splits.stripes_min(), disk_bytes };
        let imports = shared.feeds.imports.lock().all();
        let problems = ringfort_resolver::resolver().problems();
        Self {
            id: shared.node.clone(),
            state: shared.state(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            feature_level: level::NEWEST,
            proxy_level: workers.iter().filter_map(|worker| worker.proxy_level).min(),
            store_id: format!("{:032x}", shared.store_id),
            cluster_id: map.map(|map| format!("{:032x}", map.cluster_id)),
            epoch: shared.epoch(),
            term_meta: statuses.iter().find(|status| status.id == GroupId::META).map(|status| status.term),
            workers: shared.workers,
            io: ringfort_net::sockets::Io::in_use().as_str().to_owned(),
            uptime_s: Some(shared.uptime_s.load(Relaxed)),
            commands_per_s: shared.commands_per_s.load(Relaxed),
            busy_percent: shared.published.iter().map(|it| it.busy_percent.load(Relaxed)).max(),
            memory_bytes: Some(shared.memory_bytes.load(Relaxed)).filter(|&bytes| bytes != 0),
            budget_bytes: shared.budget_bytes(),
            even_budget_bytes: map.and_then(|map| ringfort_wire::budget::even(map).remove(&shared.node)),
            is_out_of_memory: shared.is_out_of_memory(),
            is_disk_full: workers.iter().any(|worker| worker.is_disk_full),
            is_disk_slow: workers.iter().any(|worker| worker.is_disk_slow),
            unsynced_ms: Some(shared.health.unsynced_ms(now_us)),
            slow_reason: shared.health.slow_reason().map(|reason| reason.as_str().to_owned()),
            clock_error_ms: locked(&shared.clock).filter(|clock| clock.is_wrong).map(|clock| clock.error_ms),
            split_room: locked(&shared.spare_disk_bytes).map(split_room),
            last_trouble: locked(&shared.last_trouble),
            started_with: shared.started_with.get().cloned(),
            lookup_problems: problems.into_iter().map(|problem| (problem.host, problem.text)).collect(),
            unreached: shared.unreached.all(),
            refusing_ports: locked(&shared.refusing_ports),
            diverged: locked(&shared.diverged)
                .keys()
                .filter_map(|id| Some(GroupId(*id).partition()?.0))
                .collect(),
            feeds: FeedStatus::all(shared),
            imports,
            transactions: Transactions::of(shared),
            leader_acknowledged: LeaderAcknowledged::of(shared),
            announced_leaders: if announced.iter().any(Option::is_some) { announced } else { Vec::new() },
            groups: statuses.into_iter().map(|status| ReplicaReport::of(shared, status)).collect(),
        }
    }
}

impl ReplicaReport {
    fn of(shared: &Shared, status: GroupStatus) -> Self {
        let (partition, scripts) = (status.id.partition(), shared.scripts(status.id));
        Self {
            partition,
            replica: status.replica,
            role: if status.is_leader { Role::Leader } else { Role::Follower },
            leader: status.leader,
            term: status.term,
            commit: status.commit,
            applied: status.applied,
            last: status.last,
            is_replaying: partition.is_some_and(|partition| shared.leaders.is_replaying(partition)),
            voters: status.membership.voters,
            leaving: status.membership.outgoing,
            learners: status.membership.learners,
            followers: status.followers,
            keys: status.keys,
            bytes: status.bytes,
            quota: status.limit.quota_bytes,
            policy: status.limit.policy.name().to_owned(),
            evicted_keys: status.evicted_keys,
            scripts: scripts.kept[0],
            running_script: scripts.running,
            database: shared.databases(status.id).and_then(|sizes| sizes.unsharded()),
        }
    }
}

impl Transactions {
    fn of(shared: &Shared) -> Self {
        let stats = shared.totals(None);
        let replicas = || shared.published.iter().map(|it| it.replicas.lock());
        Self {
            held_slots: stats.held_slots,
            waiting_writes: stats.waiting_writes,
            decisions: stats.decisions,
            commits: stats.transaction_commits,
            finisher_aborts: stats.finisher_aborts,
            finisher_deliveries: stats.finisher_deliveries,
            stuck: replicas().flat_map(|it| it.stuck_slots.clone()).collect(),
            scripts: replicas().flat_map(|it| it.proxy_scripts.clone()).collect(),
        }
    }
}

impl LeaderAcknowledged {
    fn of(shared: &Shared) -> Self {
        let accepted_writes = shared.clients.accepted_writes();
        let counts = accepted_writes.counts();
        Self {
            is_default: accepted_writes.setting() == "leader",
            writes: counts.accepted,
            unconfirmed: counts.unconfirmed,
            lost: counts.lost,
        }
    }
}

/// Copies a value and unlocks it at once. In a struct expression, a guard would live until the whole struct is built.
fn locked<T: Clone>(value: &parking_lot::Mutex<T>) -> T {
    value.lock().clone()
}
