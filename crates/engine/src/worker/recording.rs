//! What a node's workers know together about feeds: the memory of their recordings, and the feeds' reports.

use super::import_reports::ImportReports;
use crate::shard::recording::RecordingAccount;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The part of [`Shared`](super::Shared) about feeds.
#[derive(Debug)]
pub struct SharedFeeds {
    /// One for each worker.
    accounts: Vec<Arc<RecordingAccount>>,
    /// As worker 0 has last published them.
    pub(super) reports: Mutex<Vec<FeedReport>>,
    /// The imports that read the feed of another cluster, or another server.
    pub imports: Mutex<ImportReports>,
}

/// What a feed has last said of itself.
#[derive(Debug, Clone)]
pub(crate) struct FeedReport {
    pub(crate) feed: u64,
    pub(crate) age_ms: u64,
    /// JSON, unchecked.
    pub(crate) report: Vec<u8>,
}

impl SharedFeeds {
    pub(super) fn new(workers: u16) -> Self {
        let accounts = (0..workers.max(1)).map(|_| Arc::default()).collect();
        Self { accounts, reports: Mutex::default(), imports: Mutex::default() }
    }

    pub(super) fn account(&self, worker: u16) -> Arc<RecordingAccount> {
        self.accounts.get(usize::from(worker)).cloned().unwrap_or_default()
    }

    /// The memory of all recordings.
    pub(super) fn bytes(&self) -> u64 {
        self.accounts.iter().map(|account| account.bytes.load(Relaxed)).sum()
    }
}
