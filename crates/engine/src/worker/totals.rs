//! Counters summed over a worker's partition replicas since it started. Removed replicas are included, so no counter
//! ever decreases.

use crate::shard::Group;
use ringfort_session::transaction_stats::PartitionStats;
use ringfort_wire::worker_stats::KeyEvents;

/// Sums of the counters of [`Activity`](crate::shard::Activity) and of key events.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Totals {
    /// Hits, misses, expiries and evictions.
    pub events: KeyEvents,
    /// The misses of keys that were evicted recently.
    pub evicted_misses: u64,
    /// Times that a replica became the leader.
    pub elections_won: u64,
    /// Times that a replica saw the leader change.
    pub leader_changes: u64,
    /// Reads answered under a lease.
    pub lease_reads: u64,
    /// Reads answered after a round to a quorum.
    pub round_reads: u64,
    /// Rounds issued on behalf of reads.
    pub read_rounds: u64,
    /// Reads that followers answered.
    pub follower_reads: u64,
    pub(crate) follower_age_us_max: u64,
    /// The most logical bytes that the worker has led at a time.
    pub(crate) led_bytes_max: u64,
    /// The transaction gauges cover the partitions that the worker leads now, so they can decrease.
    pub transactions: PartitionStats,
}

impl Totals {
    /// The counters of one replica.
    pub(super) fn of(group: &Group) -> Self {
        let (activity, events) = group.counts();
        Self {
            events,
            evicted_misses: group.lookups().evicted_misses,
            elections_won: activity.elections_won,
            leader_changes: activity.leader_changes,
            lease_reads: activity.lease_reads,
            round_reads: activity.round_reads,
            read_rounds: activity.read_rounds,
            follower_reads: activity.follower_reads,
            follower_age_us_max: activity.follower_age_us_max,
            led_bytes_max: 0,
            transactions: group.transaction_counts(),
        }
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.events.add(other.events);
        self.evicted_misses += other.evicted_misses;
        self.elections_won += other.elections_won;
        self.leader_changes += other.leader_changes;
        self.lease_reads += other.lease_reads;
        self.round_reads += other.round_reads;
        self.read_rounds += other.read_rounds;
        self.follower_reads += other.follower_reads;
        self.follower_age_us_max = self.follower_age_us_max.max(other.follower_age_us_max);
        self.led_bytes_max += other.led_bytes_max;
        self.transactions.add(other.transactions);
    }
}
