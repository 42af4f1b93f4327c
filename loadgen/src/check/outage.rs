//! Measures how long writes were unavailable, for each bucket of slots. It reads no clock; time is passed in.

use super::history::Time;

/// Number of equal slot ranges that are timed separately. In a cluster of 64 partitions, each is one partition.
pub(crate) const BUCKETS: usize = 64;

/// Outages of at least this many nanoseconds are recorded individually.
const NOTED_MIN: Time = 20_000_000;
/// Maximum number of outages recorded individually. The longest one of each bucket is tracked regardless.
const NOTED_MAX: usize = 1 << 20;

/// Tracks outages: periods in which clients tried to write to a bucket and no write succeeded.
#[derive(Debug)]
pub struct Outages {
    buckets: [Bucket; BUCKETS],
    /// Start and end of each recorded outage.
    noted: Vec<(Time, Time)>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Bucket {
    /// Start of the first write that no success has followed yet. `None` if no client is waiting.
    waiting_since: Option<Time>,
    pending: u32,
    longest: Time,
    longest_from: Time,
    /// Whether a client has taken on retrying this bucket.
    is_held: bool,
}

/// The longest outage of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Longest {
    /// Index of the bucket.
    pub bucket: usize,
    /// When the outage started.
    pub from: Time,
    /// Length of the outage in nanoseconds.
    pub length: Time,
}

impl Outages {
    /// Creates a tracker with no outages.
    pub(crate) fn new() -> Self {
        Self { buckets: [Bucket::default(); BUCKETS], noted: Vec::new() }
    }

    /// Records that a client is about to write to `bucket`.
    pub(crate) fn begin(&mut self, bucket: usize, now: Time) {
        let bucket = &mut self.buckets[bucket];
        bucket.pending += 1;
        bucket.waiting_since.get_or_insert(now);
    }

    /// Records the success of a write that started at `begun`, which ends the bucket's outage.
    pub(crate) fn succeed(&mut self, bucket: usize, begun: Time, now: Time) {
        let bucket = &mut self.buckets[bucket];
        bucket.pending -= 1;
        let since = bucket.waiting_since.map_or(begun, |since| since.min(begun));
        bucket.note(since, now);
        bucket.waiting_since = (bucket.pending > 0).then_some(now);
        self.note(since, now);
    }

    /// Records a failed write. The bucket's outage continues.
    pub fn fail(&mut self, bucket: usize) {
        self.buckets[bucket].pending -= 1;
    }

    /// Makes the caller responsible for retrying this bucket until a write succeeds. Returns `false` if another client
    /// already is.
    pub fn hold(&mut self, bucket: usize) -> bool {
        !std::mem::replace(&mut self.buckets[bucket].is_held, true)
    }

    /// Ends the responsibility that [`Self::hold`] assigned.
    pub(crate) fn release(&mut self, bucket: usize) {
        self.buckets[bucket].is_held = false;
    }

    /// Ends the outages that are still open, and returns the longest of all.
    pub fn finish(&mut self, now: Time) -> Longest {
        for n in 0..BUCKETS {
            if let Some(since) = self.buckets[n].waiting_since.take() {
                self.buckets[n].note(since, now);
                self.note(since, now);
            }
        }
        self.longest()
    }

    /// Start and end of every finished outage of 20 ms or more, ordered by their ends.
    pub(crate) fn noted(&self) -> &[(Time, Time)] {
        &self.noted
    }

    fn note(&mut self, since: Time, now: Time) {
        if NOTED_MIN <= now.saturating_sub(since) && self.noted.len() < NOTED_MAX {
            self.noted.push((since, now));
        }
    }

    /// The longest outage that has ended.
    pub(crate) fn longest(&self) -> Longest {
        let worst = self.buckets.iter().enumerate().max_by_key(|(n, b)| (b.longest, std::cmp::Reverse(*n)));
        let (bucket, worst) = worst.expect("there is at least one bucket");
        Longest { bucket, from: worst.longest_from, length: worst.longest }
    }

    /// The longest outage of each bucket, in nanoseconds.
    pub(crate) fn by_bucket(&self) -> impl Iterator<Item = Time> + '_ {
        self.buckets.iter().map(|bucket| bucket.longest)
    }
}

impl Default for Outages {
    fn default() -> Self {
        Self::new()
    }
}

impl Bucket {
    fn note(&mut self, since: Time, now: Time) {
        let length = now.saturating_sub(since);
        if length > self.longest {
            self.longest = length;
            self.longest_from = since;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_from_the_first_failed_write_to_the_next_success() {
        let mut outages = Outages::new();
        outages.begin(3, 100);
        outages.fail(3);
        outages.begin(3, 400);
        outages.succeed(3, 400, 450);
        assert_eq!(outages.longest(), Longest { bucket: 3, from: 100, length: 350 });
    }

    #[test]
    fn an_idle_bucket_has_no_outage() {
        let mut outages = Outages::new();
        outages.begin(0, 0);
        outages.succeed(0, 0, 5);
        outages.begin(0, 1_000);
        outages.succeed(0, 1_000, 1_007);
        assert_eq!(outages.finish(9_999).length, 7);
    }

    #[test]
    fn another_write_of_the_bucket_ends_the_outage_but_not_the_slow_ones_latency() {
        let mut outages = Outages::new();
        outages.begin(0, 0);
        outages.begin(0, 10);
        outages.succeed(0, 10, 20);
        assert_eq!(outages.longest().length, 20);
        outages.succeed(0, 0, 90);
        assert_eq!(outages.longest().length, 90);
    }

    #[test]
    fn an_outage_without_end_lasts_until_the_run_ends() {
        let mut outages = Outages::new();
        outages.begin(63, 50);
        outages.fail(63);
        assert_eq!(outages.finish(250), Longest { bucket: 63, from: 50, length: 200 });
    }

    #[test]
    fn one_at_a_time_holds_a_bucket() {
        let mut outages = Outages::new();
        assert!(outages.hold(1));
        assert!(!outages.hold(1));
        outages.release(1);
        assert!(outages.hold(1));
    }
}
