//! Stretches the coordinator's timeouts by the time that logged steps have lately taken.
//!
//! With fixed timeouts, a slow disk or a long queue would end attempts that are about to succeed, and their successors would
//! make the queue longer still.
//!
//! These timeouts also free the bystanders of a failure. So a wait counts only with as many commits as a queue can explain,
//! and a pause or a dead proxy is forgotten as soon as commits are quick again.

/// The longest round that counts, in µs.
const ROUND_US_MAX: u64 = 3_000_000;
/// Most commits with which a wait for holds counts.
const WAITED_COMMITS_MAX: u64 = 16;

/// How long the recent rounds of logged steps have taken. A *round* is what an attempt sends at once.
#[derive(Debug, Default)]
pub(super) struct Patience {
    /// Until the first of several partitions has answered a step other than `Hold`. That is long only if the whole cluster is slow.
    first: Recent,
    /// Until any partition has answered, with the wait for other holds.
    any: Recent,
    /// The highest time of a step that has waited for no hold. It also loses a quarter with each such step.
    commit: Recent,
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
    pub(super) fn observe(&mut self, us: u64, is_first_of_several: bool, is_hold: bool, now_us: u64) {
        self.any.add(us, now_us);
        if is_first_of_several && !is_hold {
            self.first.add(us, now_us);
        }
        // Holds that are asked for together may not wait.
        if is_first_of_several || !is_hold {
            self.commit.us -= self.commit.us / 4;
            self.commit.add(us, now_us);
        }
    }

    /// Stretches a timeout that the cluster's disks and network alone must not reach.
    pub(super) fn for_commits(&self, timeout_us: u64) -> u64 {
        timeout_us + 2 * self.first.us.min(self.commit.us)
    }

    /// Stretches a timeout that the usual wait for holds must not reach either.
    pub(super) fn for_holds(&self, timeout_us: u64) -> u64 {
        timeout_us + 2 * self.any.us.min(WAITED_COMMITS_MAX * self.commit.us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets a batch over 16 partitions take its three rounds, each of `commit_us`.
    fn run_batch(patience: &mut Patience, commit_us: u64, now_us: u64) {
        (0..16).for_each(|p| patience.observe(commit_us, p == 0, true, now_us));
        patience.observe(commit_us, false, false, now_us);
        (1..16).for_each(|p| patience.observe(commit_us, p == 1, false, now_us));
    }

    #[test]
    fn the_wait_for_a_stuck_hold_does_not_delay_later_bystanders() {
        let mut patience = Patience::default();
        run_batch(&mut patience, 1000, 0);
        patience.observe(3_000_000, false, true, 3_000_000);
        assert_eq!(patience.for_holds(500_000), 532_000);
    }

    #[test]
    fn a_pause_is_forgotten_with_the_next_batches() {
        let mut patience = Patience::default();
        run_batch(&mut patience, 2_000_000, 2_000_000);
        (1..=2).for_each(|i| run_batch(&mut patience, 1000, 2_000_000 + 3000 * i));
        assert_eq!([patience.for_commits(0), patience.for_holds(0)], [2000, 32_000]);
    }

    #[test]
    fn slow_disks_count_from_the_first_hold_on() {
        let mut patience = Patience::default();
        run_batch(&mut patience, 1000, 0);
        patience.observe(400_000, true, true, 400_000);
        assert_eq!(patience.for_holds(0), 800_000);
    }
}
