//! A worker's metrics. The worker counts in ordinary fields and publishes a copy every 100 ms (every second when idle),
//! so counting costs only an addition.

use super::shared::node_report::DatabaseSize;
use ringfort_ring::UNSHARDED_DATABASES;
use ringfort_session::stats::Histogram;
use ringfort_store::Store;
use ringfort_wire::request::DATABASES;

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

/// A worker's counters since it started, and its current gauges.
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
    /// Snapshots of local replicas that were started.
    pub snapshots_written: u64,
    /// Snapshots delivered to other nodes.
    pub snapshots_sent: u64,
    /// Snapshots from other nodes that were installed.
    pub snapshots_installed: u64,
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

/// The sizes of those databases of a replica that a node reports separately.
#[derive(Debug, Clone, Copy)]
pub struct DatabaseSizes {
    /// The number of keys in database 0, the only one on a node's port, and how many of them expire.
    pub(super) first: [usize; 2],
    /// The logical bytes of each database.
    pub(super) bytes: [u64; DATABASES as usize],
    /// The partition's unsharded database, if it has one with keys.
    pub(super) unsharded: Option<DatabaseSize>,
}

impl DatabaseSizes {
    /// Reads the sizes of a replica's store.
    pub fn of(store: &Store) -> Self {
        let size = |database| DatabaseSize {
            database,
            keys: store.lens_in(database)[0] as u64,
            bytes: store.logical_bytes_in(database),
        };
        let bytes = std::array::from_fn(|database| store.logical_bytes_in(database as u8));
        Self {
            first: store.lens_in(0),
            bytes,
            unsharded: UNSHARDED_DATABASES.map(size).find(|size| size.keys != 0),
        }
    }
}
