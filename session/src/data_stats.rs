//! What INFO shows of the data behind a port: a node's part of it, or at a proxy the whole cluster's.

use parking_lot::Mutex;
use ringfort_wire::worker_stats::KeyEvents;
use std::collections::BTreeMap;

/// The figures of one port.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DataStats {
    /// What happened to keys.
    pub events: KeyEvents,
    /// The partitions that the port serves: it has their share of `maxmemory`.
    pub partitions: u64,
    /// Their logical bytes.
    pub used_bytes: u64,
    /// The most that those have been.
    pub peak_bytes: u64,
    /// Memory of the nodes behind the port.
    pub resident_bytes: u64,
    /// Logical bytes of all their replicas.
    pub replica_bytes: u64,
}

/// The counts that each port of a process has shown. The workers of a proxy hear of the same events at different moments, and a
/// monitor takes a count that falls for a restart.
#[derive(Debug, Default)]
pub(crate) struct Shown(Mutex<BTreeMap<u16, Baseline>>);

#[derive(Debug, Default)]
struct Baseline {
    highest: KeyEvents,
    at_reset: KeyEvents,
}

impl Shown {
    /// What to show of these counts.
    pub(crate) fn since_reset(&self, port: u16, events: KeyEvents) -> KeyEvents {
        let mut ports = self.0.lock();
        let baseline = ports.entry(port).or_default();
        baseline.highest = baseline.highest.zip(events, u64::max);
        baseline.highest.zip(baseline.at_reset, u64::saturating_sub)
    }

    /// CONFIG RESETSTAT.
    pub(crate) fn reset(&self, port: u16, events: KeyEvents) {
        self.0.lock().insert(port, Baseline { highest: events, at_reset: events });
    }
}
