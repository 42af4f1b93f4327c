//! Stretches the coordinator's timeouts by the time that logged steps have lately taken.
//!
//! With fixed timeouts, a slow disk or a long queue would end attempts that are about to succeed, and their successors would
//! make the queue longer still.

/// The longest round that counts, in µs.
const ROUND_US_MAX: u64 = 3_000_000;

/// How long the recent rounds of logged steps have taken. A *round* is what an attempt sends at once.
#[derive(Debug, Default)]
pub(super) struct Patience {
    /// Until the first of several partitions has answered a step that waits for no hold. That is long only if the whole cluster is slow.
    first: Recent,
    /// Until any partition has answered, with the wait for other holds.
    any: Recent,
}

/// The highest of some times, each of which loses half of what has passed since.
#[derive(Debug, Default)]
struct Recent {
    us: u64,
    at_us: u64,
}

impl Recent {
    fn add(&mut self, us: u64, now_us: u64) {
        let faded_us = self.us.saturating_sub(now_us.saturating_sub(self.at_us) / 2);
        if faded_us <= us {
            *self = Self { us: us.min(ROUND_US_MAX), at_us: now_us };
        } else if self.at_us + 1 < now_us {
            *self = Self { us: faded_us, at_us: now_us };
        }
    }
}

impl Patience {
    /// Records an answer that has come `us` after its round began.
    pub(super) fn observe(&mut self, us: u64, is_first_commit: bool, now_us: u64) {
        self.any.add(us, now_us);
        if is_first_commit {
            self.first.add(us, now_us);
        }
    }

    /// Stretches a timeout that the cluster's disks and network alone must not reach.
    pub(super) fn for_commits(&self, timeout_us: u64) -> u64 {
        timeout_us + 2 * self.first.us
    }

    /// Stretches a timeout that the usual wait for holds must not reach either.
    pub(super) fn for_holds(&self, timeout_us: u64) -> u64 {
        timeout_us + 2 * self.any.us
    }
}
