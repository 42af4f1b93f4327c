//! Fills the reply of `RINGFORT NODE`.

use super::Shared;
use crate::shard::GroupStatus;
use ringfort_cluster::meta::plan::split::SplitRoom;
use ringfort_cluster::node_report::{
    FeedStatus, LeaderAcknowledged, NodeReport, ReplicaReport, Role, Transactions,
};
use ringfort_resp::level;
use ringfort_wire::{ClusterMap, GroupId};
use std::sync::atomic::Ordering::Relaxed;

impl Shared {
    /// Describes this node to a client that has the cluster's `map`.
    pub(super) fn report(&self, map: Option<&ClusterMap>) -> NodeReport {
        // Read the workers' status before the groups'. Workers publish in the opposite order, so the leaderships below
        // are never older than a report of a full or slow disk.
        let workers = self.worker_statuses();
        let statuses = self.statuses();
        let now_us = workers.iter().map(|worker| worker.published_us).max().unwrap_or(0);
        let announced = self.leaders.announced();
        let split_room = |disk_bytes| SplitRoom { factor_max: self.splits.stripes_min(), disk_bytes };
        let imports = self.feeds.imports.lock().all();
        let problems = ringfort_resolver::resolver().problems();
        NodeReport {
            id: self.node.clone(),
            state: self.state(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            feature_level: level::NEWEST,
            proxy_level: workers.iter().filter_map(|worker| worker.proxy_level).min(),
            store_id: format!("{:032x}", self.store_id),
            cluster_id: map.map(|map| format!("{:032x}", map.cluster_id)),
            epoch: self.epoch(),
            term_meta: statuses.iter().find(|status| status.id == GroupId::META).map(|status| status.term),
            workers: self.workers,
            io: ringfort_net::sockets::Io::in_use().as_str().to_owned(),
            uptime_s: Some(self.uptime_s.load(Relaxed)),
            commands_per_s: self.commands_per_s.load(Relaxed),
            busy_percent: self.published.iter().map(|it| it.busy_percent.load(Relaxed)).max(),
            memory_bytes: Some(self.memory_bytes.load(Relaxed)).filter(|&bytes| bytes != 0),
            budget_bytes: self.budget_bytes(),
            even_budget_bytes: map.and_then(|map| ringfort_wire::budget::even(map).remove(&self.node)),
            is_out_of_memory: self.is_out_of_memory(),
            is_disk_full: workers.iter().any(|worker| worker.is_disk_full),
            is_disk_slow: workers.iter().any(|worker| worker.is_disk_slow),
            unsynced_ms: Some(self.health.unsynced_ms(now_us)),
            slow_reason: self.health.slow_reason().map(|reason| reason.as_str().to_owned()),
            clock_error_ms: locked(&self.clock).filter(|clock| clock.is_wrong).map(|clock| clock.error_ms),
            split_room: locked(&self.spare_disk_bytes).map(split_room),
            last_trouble: locked(&self.last_trouble),
            started_with: self.started_with.get().cloned(),
            lookup_problems: problems.into_iter().map(|problem| (problem.host, problem.text)).collect(),
            unreached: self.unreached.all(),
            refusing_ports: locked(&self.refusing_ports),
            diverged: locked(&self.diverged)
                .keys()
                .filter_map(|id| Some(GroupId(*id).partition()?.0))
                .collect(),
            feeds: self.feed_statuses(),
            imports,
            transactions: self.transactions(),
            leader_acknowledged: self.leader_acknowledged(),
            announced_leaders: if announced.iter().any(Option::is_some) { announced } else { Vec::new() },
            groups: statuses.into_iter().map(|status| self.replica_report(status)).collect(),
        }
    }

    /// The feeds for which this node records.
    pub fn feed_statuses(&self) -> Vec<FeedStatus> {
        let reports = locked(&self.feeds.reports);
        let parsed =
            reports.iter().map(|report| FeedStatus::parse(report.feed, report.age_ms, &report.report));
        parsed.filter(|feed| !feed.has_ended).collect()
    }

    fn replica_report(&self, status: GroupStatus) -> ReplicaReport {
        let (partition, scripts) = (status.id.partition(), self.scripts(status.id));
        ReplicaReport {
            partition,
            replica: status.replica,
            role: if status.is_leader { Role::Leader } else { Role::Follower },
            leader: status.leader,
            term: status.term,
            commit: status.commit,
            applied: status.applied,
            last: status.last,
            is_replaying: partition.is_some_and(|partition| self.leaders.is_replaying(partition)),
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
            database: self.databases(status.id).and_then(|sizes| sizes.unsharded()),
        }
    }

    fn transactions(&self) -> Transactions {
        let stats = self.totals(None);
        let replicas = || self.published.iter().map(|it| it.replicas.lock());
        Transactions {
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

    fn leader_acknowledged(&self) -> LeaderAcknowledged {
        let accepted_writes = self.clients.accepted_writes();
        let counts = accepted_writes.counts();
        LeaderAcknowledged {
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
