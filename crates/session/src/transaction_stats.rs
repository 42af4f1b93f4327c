//! What INFO and the metrics show of transactions over several slots: a proxy counts what becomes of its clients'
//! transactions, and a node what they do in the partitions that it leads.

use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicBool, AtomicU64};
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// The transactions of some partitions, as their leaders see them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PartitionStats {
    /// Slots that a transaction holds now.
    pub held_slots: u64,
    /// Writes and holds that wait for a held slot now.
    pub waiting_writes: u64,
    /// Decisions that the homes keep now.
    pub decisions: u64,
    /// Transactions that their homes have committed.
    pub commits: u64,
    /// Attempts that finishers have aborted, counted in each partition in which they had a hold.
    pub finisher_aborts: u64,
    /// Committed writes that finishers have delivered, counted for each partition that got some.
    pub finisher_deliveries: u64,
}

impl PartitionStats {
    /// Adds the stats of other partitions.
    pub fn add(&mut self, other: Self) {
        self.held_slots += other.held_slots;
        self.waiting_writes += other.waiting_writes;
        self.decisions += other.decisions;
        self.commits += other.commits;
        self.finisher_aborts += other.finisher_aborts;
        self.finisher_deliveries += other.finisher_deliveries;
    }
}

/// What a proxy counts. Each transaction has exactly one of the first four events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionEvent {
    /// A transaction was executed.
    Committed,
    /// A transaction was not executed, because a watched key had changed.
    AbortedByWatch,
    /// A transaction was not executed, and its client got an error.
    AbortedByError,
    /// A transaction's client was told that the outcome is unknown.
    Unknown,
    /// An attempt was given up, so that its transaction could start again.
    Restarted,
    /// A partition answered that a slot of an attempt was busy.
    SlotBusy,
}

/// The INFO field of each [`TransactionEvent`], in the order of the variants.
const EVENT_FIELDS: [&str; 6] = [
    "transaction_commits",
    "transaction_aborts_by_watch",
    "transaction_aborts_by_error",
    "transaction_unknown_outcomes",
    "transaction_restarts",
    "transaction_slot_waits",
];

/// The fields of INFO, each with its value.
type Fields = Vec<(&'static str, u64)>;

/// The counts that all workers of a process share.
#[derive(Debug, Default)]
pub struct TransactionCounts {
    events: [AtomicU64; EVENT_FIELDS.len()],
    has_warned: AtomicBool,
    /// The counters of each port at its last CONFIG RESETSTAT.
    at_reset: Mutex<BTreeMap<u16, Fields>>,
}

impl TransactionCounts {
    /// Counts one event.
    pub fn count(&self, event: TransactionEvent) {
        self.events[event as usize].fetch_add(1, Relaxed);
    }

    /// How often an event was counted since the start of the process.
    pub fn total(&self, event: TransactionEvent) -> u64 {
        self.events[event as usize].load(Relaxed)
    }

    /// Whether to log the warning about a slot that transactions keep waiting for. Only the first call returns `true`.
    pub fn takes_contention_warning(&self) -> bool {
        !self.has_warned.swap(true, Relaxed)
    }

    /// The fields that INFO shows on the port of `host`.
    pub(crate) fn fields(&self, host: &dyn crate::Host, port: u16) -> Fields {
        let mut counters = self.counters(host);
        if let Some(at_reset) = self.at_reset.lock().get(&port) {
            for ((_, count), (_, before)) in counters.iter_mut().zip(at_reset) {
                *count = count.saturating_sub(*before);
            }
        }
        let stats = host.transactions();
        let gauges = [
            ("transaction_held_slots", stats.held_slots),
            ("transaction_waiting_writes", stats.waiting_writes),
            ("transaction_decisions", stats.decisions),
        ];
        gauges.into_iter().chain(counters).collect()
    }

    /// Restarts the counters of a port from zero, for CONFIG RESETSTAT.
    pub(crate) fn reset(&self, host: &dyn crate::Host, port: u16) {
        self.at_reset.lock().insert(port, self.counters(host));
    }

    fn counters(&self, host: &dyn crate::Host) -> Fields {
        if host.my_node().is_none() {
            return EVENT_FIELDS
                .into_iter()
                .zip(self.events.iter().map(|count| count.load(Relaxed)))
                .collect();
        }
        let stats = host.transactions();
        vec![
            ("transaction_commits", stats.commits),
            ("transaction_finisher_aborts", stats.finisher_aborts),
            ("transaction_finisher_deliveries", stats.finisher_deliveries),
        ]
    }
}
