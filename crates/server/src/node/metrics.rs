//! The endpoints of the node's metrics port: `/metrics` and the health checks.

use super::key_history::KeyHistory;
use super::settle::{LOADING, Unsettled};
use parking_lot::Mutex;
use ringfort_cluster::meta::zones::dangers_of;
use ringfort_cluster::node_report::{FeedStatus, ImportStatus, NodeState};
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_engine::shard::GroupStatus;
use ringfort_engine::worker::SlowReason;
use ringfort_engine::worker::shared::Shared;
use ringfort_engine::worker::status::{Durations, WorkerStatus};
use ringfort_net::LeaderContact;
use ringfort_net::http::{Response, health};
use ringfort_net::tls::{self, Tls};
use ringfort_session::clients::Clients;
use ringfort_session::metrics::{CONTENT_TYPE, Exposition, Labelled, write_clients, write_process};
use ringfort_wire::counters::Port;
use ringfort_wire::{ClusterMap, GroupId, PeerSecret};
use std::sync::{Arc, OnceLock};

/// A worker counts as stuck if it has not published its status for this long. Even an idle one does so every second.
const STUCK_US: u64 = 10_000_000;

/// The state from which the endpoints are answered.
pub(super) struct Metrics {
    pub(super) shared: Arc<Shared>,
    /// The clients of the node's built-in proxy, once it runs.
    pub(super) proxy: OnceLock<Arc<Clients>>,
    /// The certificate for TLS clients, if the node has any.
    pub(super) tls: Option<Arc<Tls>>,
    /// The peer secret, with which the page asks the other nodes.
    pub(super) secret: Option<PeerSecret>,
    pub(super) key_history: Mutex<KeyHistory>,
    pub(super) started_us: u64,
    pub(super) unsettled: Unsettled,
    pub(super) contact: LeaderContact,
}

impl Metrics {
    /// Returns the response for `path`, or `None` if there is no such endpoint.
    pub(super) fn answer(&self, path: &str) -> Option<Response> {
        let state = self.shared.state().as_str();
        match path {
            "/metrics" => Some(Response { status: 200, content_type: CONTENT_TYPE, body: self.text() }),
            "/health" => Some(health(state, self.not_ready().as_deref())),
            "/health/proxy" => Some(health(state, self.proxy_not_ready().as_deref())),
            "/health/settled" => Some(health(state, self.not_settled().as_deref())),
            "/health/live" => Some(health(state, self.not_live().as_deref())),
            _ => None,
        }
    }

    /// Returns why the node should get no clients, or `None` if it is ready.
    fn not_ready(&self) -> Option<String> {
        match self.shared.state() {
            NodeState::Loading => Some(LOADING.to_owned()),
            NodeState::Leaving => Some("it hands its leaderships over, to stop".to_owned()),
            NodeState::Up => {
                let groups = self.shared.statuses();
                if let replaying @ 1.. = self.shared.leaders.replaying().len() {
                    return Some(format!("{replaying} of its {} groups replay their logs", groups.len()));
                }
                let orphans = groups.iter().filter(|group| group.leader.is_none()).count();
                (orphans != 0)
                    .then(|| format!("{orphans} of its {} groups have no leader", groups.len()))
                    .or_else(|| self.cut_off())
            }
        }
    }

    /// Returns why the node's proxy should get no clients, or `None` if it is ready. It needs no local replica.
    pub(super) fn proxy_not_ready(&self) -> Option<String> {
        if self.shared.state() == NodeState::Up { self.cut_off() } else { self.not_ready() }
    }

    fn cut_off(&self) -> Option<String> {
        self.contact.problem().map(str::to_owned)
    }

    /// Returns why a rolling restart should not proceed to the next node yet, or `None` if it may.
    fn not_settled(&self) -> Option<String> {
        match self.shared.state() {
            NodeState::Leaving => self.not_ready(),
            NodeState::Loading | NodeState::Up => self.cut_off().or_else(|| self.unsettled.lock().clone()),
        }
    }

    /// Returns why the process should be restarted, or `None` if it is healthy.
    fn not_live(&self) -> Option<String> {
        let now_us = SystemClock.now().boot_us;
        let silent_us = |status: &WorkerStatus| now_us.saturating_sub(status.published_us);
        let statuses = self.shared.worker_statuses();
        let running = statuses.iter().enumerate().filter(|(_, status)| status.published_us != 0);
        let (worker, stuck) =
            running.map(|(n, status)| (n, silent_us(status))).find(|(_, us)| *us > STUCK_US)?;
        Some(format!("worker {worker} has done nothing for {} s", stuck / 1_000_000))
    }

    fn text(&self) -> String {
        let mut out = Exposition::default();
        let shared = &self.shared;
        let uptime_us = SystemClock.now().boot_us.saturating_sub(self.started_us);
        write_process("node", uptime_us / 1_000_000, shared.epoch(), &mut out);
        tls::write_metrics(self.tls.as_deref(), &mut out);
        self.contact.write_metrics(&mut out);
        let mut ports = vec![(Port::Cluster, &*shared.clients)];
        ports.extend(self.proxy.get().map(|clients| (Port::Proxy, &**clients)));
        write_clients(&ports, &mut out);
        write_counters(shared, &mut out);
        write_node(shared, self.not_ready().is_none(), &mut out);
        write_cluster(shared, &mut out);
        write_groups(&shared.statuses(), &mut out);
        write_workers(&shared.worker_statuses(), &mut out);
        write_feeds(shared, &mut out);
        out.finish()
    }
}

/// Writes the tables of [counters](mod@ringfort_wire::counters). The functions below add what only the metrics show.
fn write_counters(shared: &Shared, out: &mut Exposition) {
    let port = Port::Cluster;
    out.table(&[Labelled { label: None, port, counters: shared.totals(None) }]);
    let databases = Vec::from_iter(shared.led_databases().into_iter().map(|(n, sum)| (n.to_string(), sum)));
    let labelled = databases.iter().map(|(n, sum)| Labelled {
        label: Some(("database", n.as_str())),
        port,
        counters: *sum,
    });
    out.table(&Vec::from_iter(labelled));
}

fn write_node(shared: &Shared, is_serving: bool, out: &mut Exposition) {
    let clock_error_ms = shared.clock.lock().map_or(0, |clock| clock.error_ms);
    #[rustfmt::skip]
    out.singles(&[
        ("ringfort_serving", &u8::from(is_serving), "1 when /health is 200, else 0."),
        ("ringfort_proxy_requests_total", &shared.clients.totals().proxy_requests,
            "Commands, and parts of commands, that proxies asked this node for."),
        ("ringfort_budget_bytes", &shared.budget_bytes(),
            "Logical bytes that all replicas on this node may hold together; 0 is no limit."),
        ("ringfort_out_of_memory", &u8::from(shared.is_out_of_memory()),
            "1 when the node is full and cannot evict, else 0."),
        ("ringfort_clock_error_seconds", &(clock_error_ms as f64 / 1e3),
            "How far the node's clock is ahead of the cluster's time; negative if it is behind."),
        ("ringfort_unsynced_age_seconds", &seconds(shared.health.unsynced_ms(SystemClock.now().boot_us)),
            "Age of the oldest write to the log that is not synced."),
    ]);
    out.family(
        "ringfort_node_slow",
        "1 when the node is slow for this reason (cpu, disk or network), else 0.",
    );
    for reason in SlowReason::ALL {
        out.sample(&[("reason", reason.as_str())], u8::from(shared.health.slow_reason() == Some(reason)));
    }
    out.family(
        "ringfort_snapshot_bytes_total",
        "Bytes of snapshots sent and received; the rate of moves counts these.",
    );
    out.sample(&[("direction", "sent")], shared.sending.bytes());
    out.sample(&[("direction", "received")], shared.receiving.bytes());
}

fn write_cluster(shared: &Shared, out: &mut Exposition) {
    let map = shared.map();
    let of = |value: fn(&ClusterMap) -> u64| map.as_deref().map_or(0, value);
    #[rustfmt::skip]
    out.singles(&[
        ("ringfort_cluster_nodes", &of(|map| map.nodes.len() as u64), "Nodes in the cluster map."),
        ("ringfort_cluster_partitions", &of(|map| map.groups.len() as u64), "Partitions in the cluster map."),
        ("ringfort_splitting", &of(|map| (map.split_attempt().is_some() || map.parents().is_some()).into()),
            "1 until every node has finished a split, else 0."),
        ("ringfort_critical_zones", &of(|map| dangers_of(map).len() as u64),
            "Zones whose loss would stop a partition or the meta group."),
        ("ringfort_last_backup_timestamp_seconds", &of(ClusterMap::last_backup_s),
            "When the cluster's last successful backup began, in Unix time; 0 if there has been none."),
        ("ringfort_fenced", &of(|map| map.following().fence().is_some().into()),
            "1 while a cut-over refuses writes."),
    ]);
}

fn write_groups(groups: &[GroupStatus], out: &mut Exposition) {
    let replicas = || groups.iter().filter(|group| group.id != GroupId::META);
    let all = |value: fn(&GroupStatus) -> u64| replicas().map(value).sum::<u64>();
    let led = |value: fn(&GroupStatus) -> u64| replicas().filter(|g| g.is_leader).map(value).sum::<u64>();
    let lag = replicas().flat_map(|group| &group.followers).map(|follower| follower.behind).max();
    #[rustfmt::skip]
    out.singles(&[
        ("ringfort_replicas", &all(|_| 1), "Replicas of partitions on this node."),
        ("ringfort_leaders", &led(|_| 1), "Partitions that this node leads."),
        ("ringfort_leaderless_replicas", &all(|g| g.leader.is_none().into()), "Replicas that know no leader."),
        ("ringfort_keys", &led(|g| g.keys), "Keys of the partitions that this node leads."),
        ("ringfort_expiring_keys", &led(|g| g.expires),
            "Keys with an expiry in the partitions that this node leads."),
        ("ringfort_data_bytes", &led(|g| g.bytes), "Logical bytes of the partitions that this node leads."),
        ("ringfort_replica_keys", &all(|g| g.keys), "Keys of all replicas on this node."),
        ("ringfort_quota_bytes", &led(|g| g.limit.quota_bytes),
            "The equal shares of `maxmemory` of the partitions led here; 0 is no limit."),
        ("ringfort_unapplied_entries", &all(|g| g.commit.saturating_sub(g.applied)),
            "Log entries that are committed and not yet applied here."),
        ("ringfort_follower_lag_entries", &lag.unwrap_or(0),
            "Most log entries that a follower of a leader here lacks."),
        ("ringfort_highest_term", &groups.iter().map(|group| group.term).max().unwrap_or(0),
            "Highest Raft term of the groups here, the meta group included."),
    ]);
}

fn write_workers(workers: &[WorkerStatus], out: &mut Exposition) {
    let mut durations = |name, help, of: fn(&WorkerStatus) -> &Durations| {
        let mut all = Durations::default();
        workers.iter().for_each(|worker| all.add(of(worker)));
        out.histograms(name, help);
        out.histogram(&[], &all.histogram, all.micros);
    };
    durations(
        "ringfort_commit_duration_seconds",
        "Time from the proposal of a log entry to its application by the leader.",
        |w| &w.commits,
    );
    durations(
        "ringfort_follower_read_age_seconds",
        "Age of what a follower answered at once: time since it asked the leader how far it must apply.",
        |w| &w.follower_reads,
    );
    durations("ringfort_log_sync_duration_seconds", "Time that a sync of the log took.", |w| &w.syncs);
    let sum = |value: fn(&WorkerStatus) -> u64| workers.iter().map(value).sum::<u64>();
    #[rustfmt::skip]
    out.singles(&[
        ("ringfort_log_bytes", &sum(|w| w.log_bytes), "Bytes of the log's segment files."),
        ("ringfort_log_segments", &sum(|w| w.log_segments), "The log's segment files."),
        ("ringfort_proxy_links", &sum(|w| w.links), "Links of proxies."),
        ("ringfort_proxy_requests_unanswered", &sum(|w| w.link_requests),
            "Requests of proxies that are not answered: the credit in use."),
        ("ringfort_disk_full", &sum(|w| w.is_disk_full.into()).min(1),
            "1 when the disk is so full that writes are refused, else 0."),
        ("ringfort_disk_slow", &sum(|w| w.is_disk_slow.into()).min(1),
            "1 when syncs take so long that others are to lead, else 0."),
    ]);
}

fn write_feeds(shared: &Shared, out: &mut Exposition) {
    let feeds = shared.feed_statuses();
    let sum = |value: fn(&FeedStatus) -> u64| feeds.iter().map(value).fold(0, u64::saturating_add);
    let max = |value: fn(&FeedStatus) -> u64| feeds.iter().map(value).max().unwrap_or(0);
    let imports = shared.feeds.imports.lock().all();
    let import_lag_ms = imports.iter().filter(|it| it.state != 0).map(ImportStatus::lag_ms).max();
    #[rustfmt::skip]
    out.singles(&[
        ("ringfort_feeds", &feeds.len(), "Feeds that this node records for."),
        ("ringfort_feed_lag_seconds", &seconds(max(|feed| feed.lag_ms)),
            "Age of the oldest write that a feed has not sent."),
        ("ringfort_feed_gaps_total", &sum(|feed| feed.gaps), "Gaps, after which readers copy again."),
        ("ringfort_feeds_stopped", &sum(|feed| feed.is_stopped().into()), "Feeds that cannot go on."),
        ("ringfort_feed_readers", &sum(|feed| feed.readers), "Readers of all feeds."),
        ("ringfort_feed_reader_lag_bytes", &max(|feed| feed.reader_lag_bytes),
            "Bytes that the slowest reader lacks."),
        ("ringfort_feed_margin_seconds", &feeds.iter().filter_map(|feed| feed.margin_s).min().unwrap_or(0),
            "How long a feed may be away; 0 is unknown."),
        ("ringfort_import_lag_seconds", &seconds(import_lag_ms.unwrap_or(0)), "How far a second site is behind."),
    ]);
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1e3
}
