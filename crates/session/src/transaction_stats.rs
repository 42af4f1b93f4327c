//! A proxy counts what becomes of its clients' transactions over several slots.

use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicBool, AtomicU64};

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

/// The counts that all workers of a process share.
#[derive(Debug, Default)]
pub struct TransactionCounts {
    events: [AtomicU64; TransactionEvent::SlotBusy as usize + 1],
    has_warned: AtomicBool,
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
}
