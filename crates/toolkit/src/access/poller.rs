//! Polls a cluster repeatedly, and tolerates it being unreachable for a short time.

use std::time::Duration;

use super::find::OtherCluster;
use crate::process::pause;
use crate::terminal::waiting::name_wait;

/// Time between two polls.
const INTERVAL: Duration = Duration::from_millis(250);
/// Number of consecutive polls that may fail before giving up, which is about 10 s.
const FAILED_MAX: u32 = 40;

/// Counts consecutive failed polls.
#[derive(Debug, Default)]
pub struct Poller {
    failed: u32,
}

impl Poller {
    /// Records the result of a poll and returns its value. After a tolerated failure it sleeps and returns `None`, and
    /// the caller polls again.
    ///
    /// # Errors
    /// Too many polls in a row have failed, or another cluster has taken the address of `--at`. The error is the last poll's.
    pub fn record<T>(&mut self, result: anyhow::Result<T>) -> anyhow::Result<Option<T>> {
        if let Err(error) = &result
            && !error.is::<OtherCluster>()
            && self.failed < FAILED_MAX
        {
            name_wait(format!("the cluster: {error:#}"));
            self.failed += 1;
            Self::pause();
            return Ok(None);
        }
        self.failed = 0;
        result.map(Some)
    }

    /// Sleeps until the next poll.
    pub fn pause() {
        pause(INTERVAL);
    }
}
