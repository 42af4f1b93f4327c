//! The endpoints of the node's metrics port: `/metrics` and the health checks.

use super::key_history::KeyHistory;
use super::settle::{LOADING, Unsettled};
use parking_lot::Mutex;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_engine::shard::GroupStatus;
use ringfort_engine::worker::SlowReason;
use ringfort_engine::worker::feed_reports::FeedStatus;
use ringfort_engine::worker::import_reports::ImportStatus;
use ringfort_engine::worker::shared::{NodeState, Shared};
use ringfort_engine::worker::status::{Durations, WorkerStatus};
use ringfort_engine::worker::totals::Totals;
use ringfort_net::LeaderContact;
use ringfort_net::http::{Response, health};
use ringfort_net::tls::{self, Tls};
use ringfort_session::clients::Clients;
use ringfort_session::metrics::{CONTENT_TYPE, Exposition, Kind, write_clients, write_process};
use ringfort_session::transaction_stats::PartitionStats;
use ringfort_wire::{GroupId, PeerSecret};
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
        let is_serving = u8::from(self.not_ready().is_none());
        out.single("ringfort_serving", Kind::Gauge, "1 when /health is 200, else 0.", is_serving);
        self.contact.write_metrics(&mut out);
        let members = shared.map().map_or(0, |map| map.nodes.len());
        out.single("ringfort_cluster_nodes", Kind::Gauge, "Nodes in the cluster map.", members);
        let partitions = shared.map().map_or(0, |map| map.groups.len());
        out.single("ringfort_cluster_partitions", Kind::Gauge, "Partitions in the cluster map.", partitions);
        out.single(
            "ringfort_splitting",
            Kind::Gauge,
            "1 until every node has finished a split, else 0.",
            u8::from(
                shared.map().is_some_and(|map| map.split_attempt().is_some() || map.parents().is_some()),
            ),
        );
        let mut ports = vec![("node", &*shared.clients)];
        ports.extend(self.proxy.get().map(|clients| ("proxy", &**clients)));
        write_clients(&ports, &mut out);
        out.single(
            "ringfort_proxy_requests_total",
            Kind::Counter,
            "Commands, and parts of commands, that proxies asked this node for.",
            shared.clients.totals().proxy_requests,
        );
        let totals = shared.totals(None);
        write_groups(&shared.statuses(), &totals, &mut out);
        write_transactions(&totals.transactions, &mut out);
        out.single(
            "ringfort_budget_bytes",
            Kind::Gauge,
            "Logical bytes that all replicas on this node may hold together; 0 is no limit.",
            shared.budget_bytes(),
        );
        out.family(
            "ringfort_database_bytes",
            Kind::Gauge,
            "Logical bytes of each database in the partitions led here.",
        );
        for (database, bytes) in shared.database_bytes() {
            out.sample(&[("database", &database.to_string())], bytes);
        }
        out.single(
            "ringfort_critical_zones",
            Kind::Gauge,
            "Zones whose loss would stop a partition or the meta group.",
            shared.map().map_or(0, |map| ringfort_cluster::meta::zones::dangers_of(&map).len()),
        );
        out.single(
            "ringfort_last_backup_timestamp_seconds",
            Kind::Gauge,
            "When the cluster's last successful backup began, in Unix time; 0 if there has been none.",
            shared.map().map_or(0, |map| map.last_backup_s()),
        );
        write_feeds(shared, &mut out);
        out.single(
            "ringfort_out_of_memory",
            Kind::Gauge,
            "1 when the node is full and cannot evict, else 0.",
            u8::from(shared.is_out_of_memory()),
        );
        write_workers(&shared.worker_statuses(), &mut out);
        write_health(shared, &mut out);
        out.family(
            "ringfort_snapshot_bytes_total",
            Kind::Counter,
            "Bytes of snapshots sent and received; the rate of moves counts these.",
        );
        out.sample(&[("direction", "sent")], shared.sending.bytes());
        out.sample(&[("direction", "received")], shared.receiving.bytes());
        out.finish()
    }
}

fn write_feeds(shared: &Shared, out: &mut Exposition) {
    let feeds = FeedStatus::all(shared);
    let each = |figure: fn(&FeedStatus) -> u64| feeds.iter().map(figure);
    out.single("ringfort_feeds", Kind::Gauge, "Feeds that this node records for.", feeds.len());
    out.single(
        "ringfort_feed_lag_seconds",
        Kind::Gauge,
        "Age of the oldest write that a feed has not sent.",
        each(|feed| feed.lag_ms).max().unwrap_or(0) as f64 / 1e3,
    );
    out.single(
        "ringfort_feed_gaps_total",
        Kind::Counter,
        "Gaps, after which readers copy again.",
        each(|feed| feed.gaps).fold(0, u64::saturating_add),
    );
    out.single(
        "ringfort_feeds_stopped",
        Kind::Gauge,
        "Feeds that cannot go on.",
        feeds.iter().filter(|feed| feed.is_stopped()).count(),
    );
    out.single(
        "ringfort_feed_readers",
        Kind::Gauge,
        "Readers of all feeds.",
        each(|feed| feed.readers).fold(0, u64::saturating_add),
    );
    out.single(
        "ringfort_feed_reader_lag_bytes",
        Kind::Gauge,
        "Bytes that the slowest reader lacks.",
        each(|feed| feed.reader_lag_bytes).max().unwrap_or(0),
    );
    out.single(
        "ringfort_feed_margin_seconds",
        Kind::Gauge,
        "How long a feed may be away; 0 is unknown.",
        feeds.iter().filter_map(|feed| feed.margin_s).min().unwrap_or(0),
    );
    out.single(
        "ringfort_import_lag_seconds",
        Kind::Gauge,
        "How far a second site is behind.",
        shared
            .feeds
            .imports
            .lock()
            .all()
            .iter()
            .filter(|it| it.state != 0)
            .map(ImportStatus::lag_ms)
            .max()
            .unwrap_or(0) as f64
            / 1e3,
    );
    out.single(
        "ringfort_fenced",
        Kind::Gauge,
        "1 while a cut-over refuses writes.",
        u8::from(shared.map().is_some_and(|map| map.following().fence().is_some())),
    );
}

/// A metric that is summed over groups: its name, kind, help text and value for one group.
type OfGroups = (&'static str, Kind, &'static str, fn(&GroupStatus) -> u64);

const SUMS: &[OfGroups] = &[
    ("ringfort_replicas", Kind::Gauge, "Replicas of partitions on this node.", |_| 1),
    ("ringfort_leaders", Kind::Gauge, "Partitions that this node leads.", |g| g.is_leader.into()),
    ("ringfort_leaderless_replicas", Kind::Gauge, "Replicas that know no leader.", |g| {
        g.leader.is_none().into()
    }),
    ("ringfort_keys", Kind::Gauge, "Keys of the partitions that this node leads.", |g| led(g, g.keys)),
    (
        "ringfort_expiring_keys",
        Kind::Gauge,
        "Keys with an expiry in the partitions that this node leads.",
        |g| led(g, g.expires),
    ),
    ("ringfort_data_bytes", Kind::Gauge, "Logical bytes of the partitions that this node leads.", |g| {
        led(g, g.bytes)
    }),
    ("ringfort_replica_keys", Kind::Gauge, "Keys of all replicas on this node.", |g| g.keys),
    ("ringfort_replica_data_bytes", Kind::Gauge, "Logical bytes of all replicas on this node.", |g| g.bytes),
    (
        "ringfort_quota_bytes",
        Kind::Gauge,
        "The equal shares of `maxmemory` of the partitions led here; 0 is no limit.",
        |g| led(g, g.limit.quota_bytes),
    ),
    (
        "ringfort_unapplied_entries",
        Kind::Gauge,
        "Log entries that are committed and not yet applied here.",
        |g| g.commit.saturating_sub(g.applied),
    ),
    (
        "ringfort_inflight_entries",
        Kind::Gauge,
        "Log entries that this node proposed and that are not applied.",
        |g| g.activity.inflight_entries,
    ),
    ("ringfort_queued_write_bytes", Kind::Gauge, "Writes that wait to be proposed.", |g| {
        g.activity.queued_bytes
    }),
    ("ringfort_waiting_reads", Kind::Gauge, "Reads that wait for a lease, a quorum or a write.", |g| {
        g.activity.waiting_reads
    }),
];

fn led(group: &GroupStatus, value: u64) -> u64 {
    if group.is_leader { value } else { 0 }
}

fn write_groups(groups: &[GroupStatus], totals: &Totals, out: &mut Exposition) {
    let partitions = || groups.iter().filter(|group| group.id != GroupId::META);
    for (name, kind, help, value) in SUMS {
        out.single(name, *kind, help, partitions().map(value).sum::<u64>());
    }
    for (name, help, count) in [
        (
            "ringfort_keyspace_hits_total",
            "Keys that were found by the reads that this node answered. A read that a proxy repeats counts again.",
            totals.events.hits,
        ),
        (
            "ringfort_keyspace_misses_total",
            "Keys that were not found by the reads that this node answered.",
            totals.events.misses,
        ),
        (
            "ringfort_expired_keys_total",
            "Expired keys that this node deleted as a leader.",
            totals.events.expired,
        ),
        ("ringfort_evicted_keys_total", "Keys that this node evicted as a leader.", totals.events.evicted),
        (
            "ringfort_evicted_misses_total",
            "Misses of recently evicted keys, which about twice the memory would have saved.",
            totals.evicted_misses,
        ),
        (
            "ringfort_elections_won_total",
            "Times that a replica here became the leader.",
            totals.elections_won,
        ),
        (
            "ringfort_leader_changes_total",
            "Times that the leader known to a replica here changed to another node.",
            totals.leader_changes,
        ),
    ] {
        out.single(name, Kind::Counter, help, count);
    }
    out.family(
        "ringfort_reads_total",
        Kind::Counter,
        "Reads answered: by a leader under its lease or after a round to a quorum, by a follower.",
    );
    out.sample(&[("by", "lease")], totals.lease_reads);
    out.sample(&[("by", "round")], totals.round_reads);
    out.sample(&[("by", "follower")], totals.follower_reads);
    out.single(
        "ringfort_read_rounds_total",
        Kind::Counter,
        "Questions on behalf of reads: of a leader to a quorum, of a follower to its leader.",
        totals.read_rounds,
    );
    let lag = partitions().flat_map(|g| &g.followers).map(|follower| follower.behind).max();
    out.single(
        "ringfort_follower_lag_entries",
        Kind::Gauge,
        "Most log entries that a follower of a leader here lacks.",
        lag.unwrap_or(0),
    );
    out.single(
        "ringfort_highest_term",
        Kind::Gauge,
        "Highest Raft term of the groups here, the meta group included.",
        groups.iter().map(|group| group.term).max().unwrap_or(0),
    );
}

fn write_transactions(stats: &PartitionStats, out: &mut Exposition) {
    let mut gauge = |name, help, value| out.single(name, Kind::Gauge, help, value);
    gauge(
        "ringfort_transaction_held_slots",
        "Slots that transactions hold in the partitions led here.",
        stats.held_slots,
    );
    gauge(
        "ringfort_transaction_waiting_writes",
        "Writes and transactions that wait for a held slot in the partitions led here.",
        stats.waiting_writes,
    );
    gauge(
        "ringfort_transaction_decisions",
        "Committed transactions that the partitions led here still keep as their home.",
        stats.decisions,
    );
    let mut counter = |name, help, value| out.single(name, Kind::Counter, help, value);
    counter(
        "ringfort_transaction_commits_total",
        "Transactions that this node committed as the leader of their home.",
        stats.commits,
    );
    counter(
        "ringfort_transaction_finisher_aborts_total",
        "Attempts that finishers here aborted, once for each partition.",
        stats.finisher_aborts,
    );
    counter(
        "ringfort_transaction_finisher_deliveries_total",
        "Committed transactions that finishers here delivered, once for each partition.",
        stats.finisher_deliveries,
    );
}

fn write_health(shared: &Shared, out: &mut Exposition) {
    let health = &shared.health;
    out.single(
        "ringfort_clock_error_seconds",
        Kind::Gauge,
        "How far the node's clock is ahead of the cluster's time; negative if it is behind.",
        shared.clock.lock().map_or(0.0, |clock| clock.error_ms as f64 / 1e3),
    );
    out.family(
        "ringfort_node_slow",
        Kind::Gauge,
        "1 when the node is slow for this reason (cpu, disk or network), else 0.",
    );
    for reason in SlowReason::ALL {
        out.sample(&[("reason", reason.as_str())], u8::from(health.slow_reason() == Some(reason)));
    }
    out.single(
        "ringfort_unsynced_age_seconds",
        Kind::Gauge,
        "Age of the oldest write to the log that is not synced.",
        health.unsynced_ms(SystemClock.now().boot_us) as f64 / 1e3,
    );
}

fn write_workers(workers: &[WorkerStatus], out: &mut Exposition) {
    let sum = |value: fn(&WorkerStatus) -> u64| workers.iter().map(value).sum::<u64>();
    let mut durations = |name, help, of: fn(&WorkerStatus) -> &Durations| {
        let mut all = Durations::default();
        workers.iter().for_each(|worker| all.add(of(worker)));
        out.family(name, Kind::Histogram, help);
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
    out.single("ringfort_log_bytes", Kind::Gauge, "Bytes of the log's segment files.", sum(|w| w.log_bytes));
    out.single("ringfort_log_segments", Kind::Gauge, "The log's segment files.", sum(|w| w.log_segments));
    out.family(
        "ringfort_snapshots_total",
        Kind::Counter,
        "Snapshots: begun of own groups, sent to other nodes, installed from them.",
    );
    out.sample(&[("action", "written")], sum(|w| w.snapshots_written));
    out.sample(&[("action", "sent")], sum(|w| w.snapshots_sent));
    out.sample(&[("action", "installed")], sum(|w| w.snapshots_installed));
    out.single("ringfort_proxy_links", Kind::Gauge, "Links of proxies.", sum(|w| w.links));
    out.single(
        "ringfort_proxy_requests_unanswered",
        Kind::Gauge,
        "Requests of proxies that are not answered: the credit in use.",
        sum(|w| w.link_requests),
    );
    out.single(
        "ringfort_disk_full",
        Kind::Gauge,
        "1 when the disk is so full that writes are refused, else 0.",
        sum(|w| w.is_disk_full.into()).min(1),
    );
    out.single(
        "ringfort_disk_slow",
        Kind::Gauge,
        "1 when syncs take so long that others are to lead, else 0.",
        sum(|w| w.is_disk_slow.into()).min(1),
    );
}
