//! What INFO shows of the data behind a port: a node's part of it, or at a proxy the whole cluster's.

use crate::clients::Clients;
use parking_lot::Mutex;
use ringfort_wire::worker_stats::KeyEvents;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

/// The data stats of one port.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DataStats {
    /// Counts of hits, misses, expirations and evictions.
    pub events: KeyEvents,
    /// Number of partitions that the port serves, which determines its share of `maxmemory`.
    pub partitions: u64,
    /// Logical bytes of those partitions.
    pub used_bytes: u64,
    /// The highest value of `used_bytes` so far.
    pub peak_bytes: u64,
    /// Resident memory of the nodes behind the port, bytes.
    pub resident_bytes: u64,
    /// Logical bytes of all replicas on the nodes behind the port.
    pub replica_bytes: u64,
}

/// The highest counts that each port of a process has shown, which keeps them from decreasing.
///
/// A proxy's workers learn of the same events at different times, and monitoring tools take a falling counter for a
/// restart.
#[derive(Debug, Default)]
pub(crate) struct Shown {
    ports: Mutex<BTreeMap<u16, Baseline>>,
    /// The misses since the last reset that no node has counted.
    own_misses: AtomicU64,
}

impl Clients {
    /// Counts misses that a proxy has answered for a silent partition.
    pub fn count_own_misses(&self, misses: u64) {
        self.shown.own_misses.fetch_add(misses, Ordering::Relaxed);
    }
}

#[derive(Debug, Default)]
struct Baseline {
    highest: KeyEvents,
    at_reset: KeyEvents,
    highest_evicted_misses: u64,
    evicted_misses_at_reset: u64,
}

impl Shown {
    /// Returns the counts to show: the highest seen so far, less those at the last reset.
    pub(crate) fn since_reset(&self, port: u16, events: KeyEvents, evicted_misses: u64) -> (KeyEvents, u64) {
        let mut ports = self.ports.lock();
        let baseline = ports.entry(port).or_default();
        baseline.highest = baseline.highest.zip(events, u64::max);
        baseline.highest_evicted_misses = baseline.highest_evicted_misses.max(evicted_misses);
        let evicted_misses = baseline.highest_evicted_misses - baseline.evicted_misses_at_reset;
        let mut events = baseline.highest.zip(baseline.at_reset, u64::saturating_sub);
        events.misses = events.misses.saturating_add(self.own_misses.load(Ordering::Relaxed));
        (events, evicted_misses)
    }

    /// Restarts a port's counts from zero, for CONFIG RESETSTAT.
    pub(crate) fn reset(&self, port: u16, events: KeyEvents, evicted_misses: u64) {
        let baseline = Baseline {
            highest: events,
            at_reset: events,
            highest_evicted_misses: evicted_misses,
            evicted_misses_at_reset: evicted_misses,
        };
        self.own_misses.store(0, Ordering::Relaxed);
        self.ports.lock().insert(port, baseline);
    }
}
