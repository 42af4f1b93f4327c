//! A worker's metrics. The worker counts in ordinary fields and publishes a copy every 100 ms (every second when idle),
//! so counting costs only an addition.

use ringfort_cluster::node_report::DatabaseSize;
use ringfort_ring::UNSHARDED_DATABASES;
use ringfort_session::stats::Histogram;
use ringfort_store::Store;
use ringfort_wire::counters::DatabaseCounters;
use ringfort_wire::request::DATABASES;
use ringfort_wire::worker_report::Databases;

/// A histogram of durations, and their sum.
#[derive(Debug, Clone, Default)]
pub struct Durations {
    /// Number of durations in each bucket.
    pub histogram: Histogram,
    /// Sum of the durations, µs.
    pub micros: u64,
}

impl Durations {
    /// Counts a duration.
    pub fn record(&mut self, us: u64) {
        self.histogram.record(us);
        self.micros += us;
    }

    /// Adds the durations of another worker.
    pub fn add(&mut self, other: &Self) {
        for (to, from) in self.histogram.buckets.iter_mut().zip(&other.histogram.buckets) {
            *to += from;
        }
        self.micros += other.micros;
    }
}

/// A worker's histograms since it started, and its current gauges.
#[derive(Debug, Clone, Default)]
pub struct WorkerStatus {
    /// When this copy was published, µs since the machine booted; 0 until the worker runs.
    pub published_us: u64,
    /// From the proposal of an entry to its application by the leader.
    pub commits: Durations,
    /// How stale followers were when they answered reads without waiting.
    pub follower_reads: Durations,
    /// Durations of log syncs.
    pub syncs: Durations,
    /// Bytes of all log segments.
    pub log_bytes: u64,
    /// Number of log segments.
    pub log_segments: u64,
    /// The number of the log's last write that is durable.
    pub synced_write: u64,
    /// Number of open proxy links.
    pub links: u64,
    /// The newest feature level that all linked proxies know; `None` without any.
    pub proxy_level: Option<u16>,
    /// Unanswered requests of proxies, which is the credit in use.
    pub link_requests: u64,
    /// Whether the disk is so full that writes are refused.
    pub is_disk_full: bool,
    /// Whether the disk is so slow that other nodes should lead.
    pub is_disk_slow: bool,
}

/// The databases of a replica that have keys.
#[derive(Debug, Clone)]
pub struct DatabaseSizes(pub(super) Databases);

impl DatabaseSizes {
    /// Reads the sizes of a replica's store.
    pub fn of(store: &Store) -> Self {
        let counters = |database| {
            let [keys, expiring_keys] = store.lens_in(database).map(|len| len as u64);
            let bytes = store.logical_bytes_in(database);
            (keys != 0).then_some((database, DatabaseCounters { keys, expiring_keys, bytes }))
        };
        Self((0..DATABASES).filter_map(counters).collect())
    }

    /// Database 0, the only one on a node's port.
    pub(super) fn first(&self) -> Option<DatabaseCounters> {
        self.0.first().filter(|(database, _)| *database == 0).map(|(_, counters)| *counters)
    }

    /// The partition's unsharded database, if it has one with keys.
    pub(super) fn unsharded(&self) -> Option<DatabaseSize> {
        let (database, counters) =
            self.0.iter().find(|(database, _)| UNSHARDED_DATABASES.contains(database))?;
        Some(DatabaseSize { database: *database, keys: counters.keys, bytes: counters.bytes })
    }
}
