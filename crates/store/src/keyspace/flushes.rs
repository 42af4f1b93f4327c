//! Remembers the largest recent flush, so that the node can keep its files from before it. None of this is replicated.

use crate::Store;
use core::cell::Cell;

/// A FLUSHALL or FLUSHDB in one partition. It may have been undone with its script or transaction.
#[derive(Debug, Clone, Copy)]
pub struct AppliedFlush {
    /// The index of its entry.
    pub index: u64,
    /// The log time of its entry.
    pub time_ms: u64,
    /// The logical bytes that it has deleted.
    pub bytes: u64,
}

impl Store {
    /// The largest flush since the caller last emptied this cell.
    pub fn largest_flush(&self) -> &Cell<Option<AppliedFlush>> {
        &self.largest_flush
    }

    pub(crate) fn record_flush(&mut self, bytes: u64) {
        if self.largest_flush.get().is_none_or(|largest| bytes > largest.bytes) {
            let flush = AppliedFlush { index: self.changes.index, time_ms: self.usage.log_time_ms, bytes };
            self.largest_flush.set(Some(flush));
        }
    }
}
