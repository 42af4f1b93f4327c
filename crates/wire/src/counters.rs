//! The counters of workers and databases. A row here is all that the frame for proxies, INFO and the metrics need.
//!
//! A row's comment is the help text of its metric, so it has one line.
//! `CONTRIBUTING.md` has the steps for a new row, and `ringfort_session::counters` the table for client ports.

mod table;

pub use table::{GAUGE, Port, Row, Section, TOTAL, Table};

use Section::{Memory, Stats};

crate::counters! {
    /// What one replica or worker has counted, or the sum of several. Only the replica that answers or leads counts an event.
    Counters {
        /// Expired keys that this node deleted as a leader.
        expired_keys: TOTAL.sent(1).info(Stats, "expired_keys").metric("ringfort_expired_keys_total");
        /// Expired fields of hashes that this node deleted as a leader.
        expired_fields: TOTAL.sent(2).info(Stats, "expired_subkeys");
        /// Keys that this node evicted as a leader.
        evicted_keys: TOTAL.sent(3).info(Stats, "evicted_keys").metric("ringfort_evicted_keys_total");
        /// Keys that were found by the reads that this node answered. A read that a proxy repeats counts again.
        hits: TOTAL.sent(4).info(Stats, "keyspace_hits").metric("ringfort_keyspace_hits_total");
        /// Keys that were not found by the reads that this node answered.
        misses: TOTAL.sent(5).info(Stats, "keyspace_misses").metric("ringfort_keyspace_misses_total");
        /// Misses of recently evicted keys, which about twice the memory would have saved.
        evicted_misses: TOTAL.sent(6).info(Stats, "ringfort_evicted_misses").metric("ringfort_evicted_misses_total");

        /// Logical bytes of all replicas on this node.
        replica_bytes: GAUGE.sent(7).info(Memory, "ringfort_data_bytes").metric("ringfort_replica_data_bytes");
        /// Memory that is in RAM. Each worker reports an even share of its process's.
        resident_bytes: GAUGE.sent(8).info(Memory, "ringfort_resident_bytes");
        /// The most logical bytes that a worker has led at a time.
        led_bytes_max: TOTAL;
        /// Scripts in the partition that keeps the most.
        scripts: GAUGE.highest().sent(9);
        /// Bytes of the scripts in the partition that keeps the most.
        script_bytes: GAUGE.highest().sent(10);

        /// Slots that transactions hold in the partitions led here.
        held_slots: GAUGE.sent(11).info(Stats, "transaction_held_slots").metric("ringfort_transaction_held_slots");
        /// Writes and transactions that wait for a held slot in the partitions led here.
        waiting_writes: GAUGE.sent(12).info(Stats, "transaction_waiting_writes")
            .metric("ringfort_transaction_waiting_writes");
        /// Committed transactions that the partitions led here still keep as their home.
        decisions: GAUGE.sent(13).info(Stats, "transaction_decisions").metric("ringfort_transaction_decisions");
        /// Transactions that this node committed as the leader of their home.
        transaction_commits: TOTAL.only_at(Port::Cluster).info(Stats, "transaction_commits")
            .metric("ringfort_transaction_commits_total");
        /// Attempts that finishers here aborted, once for each partition.
        finisher_aborts: TOTAL.only_at(Port::Cluster).info(Stats, "transaction_finisher_aborts")
            .metric("ringfort_transaction_finisher_aborts_total");
        /// Committed transactions that finishers here delivered, once for each partition.
        finisher_deliveries: TOTAL.only_at(Port::Cluster).info(Stats, "transaction_finisher_deliveries")
            .metric("ringfort_transaction_finisher_deliveries_total");

        /// Times that a replica here became the leader.
        elections_won: TOTAL.metric("ringfort_elections_won_total");
        /// Times that the leader known to a replica here changed to another node.
        leader_changes: TOTAL.metric("ringfort_leader_changes_total");
        /// Writes that this node has taken as a leader.
        writes: TOTAL;
        /// Writes that wait to be proposed.
        queued_bytes: GAUGE.metric("ringfort_queued_write_bytes");
        /// Log entries that this node proposed and that are not applied.
        inflight_entries: GAUGE.metric("ringfort_inflight_entries");

        /// Reads answered: by a leader under its lease or after a round to a quorum, by a follower.
        lease_reads: TOTAL.metric("ringfort_reads_total").label("by", "lease");
        /// Reads answered after a round to a quorum.
        round_reads: TOTAL.metric("ringfort_reads_total").label("by", "round");
        /// Reads answered by a follower.
        follower_reads: TOTAL.metric("ringfort_reads_total").label("by", "follower")
            .only_at(Port::Cluster).info(Section::Replication, "follower_reads");
        /// Greatest age at which a follower answered a read without waiting.
        follower_age_us_max: TOTAL.highest();
        /// Questions on behalf of reads: of a leader to a quorum, of a follower to its leader.
        read_rounds: TOTAL.metric("ringfort_read_rounds_total");
        /// Reads that wait for a lease, a quorum or a write.
        waiting_reads: GAUGE.metric("ringfort_waiting_reads");

        /// Snapshots: begun of own groups, sent to other nodes, installed from them.
        snapshots_written: TOTAL.metric("ringfort_snapshots_total").label("action", "written");
        /// Snapshots delivered to other nodes.
        snapshots_sent: TOTAL.metric("ringfort_snapshots_total").label("action", "sent");
        /// Snapshots from other nodes that were installed.
        snapshots_installed: TOTAL.metric("ringfort_snapshots_total").label("action", "installed");
    }
}

crate::counters! {
    /// One database in a partition, or its sum over several. INFO puts `ringfort_dbN_` before a name, and a metric has the label
    /// `database`.
    DatabaseCounters {
        /// Keys.
        keys: GAUGE.sent(1);
        /// Keys with an expiry.
        expiring_keys: GAUGE.sent(2);
        /// Logical bytes of each database in the partitions led here.
        bytes: GAUGE.sent(3).info(Memory, "bytes").metric("ringfort_database_bytes");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_agree_with_each_other() {
        for rows in [Counters::ROWS, DatabaseCounters::ROWS] {
            for (at, row) in rows.iter().enumerate() {
                let is_taken =
                    row.number.is_some() && rows[..at].iter().any(|other| other.number == row.number);
                assert!(!is_taken, "{row:?} has the number of another row");
                let is_at_proxies = row.info.is_some() && row.is_shown_at(Port::Proxy);
                assert!(row.number.is_some() || !is_at_proxies, "a proxy would show 0 for {row:?}");
            }
        }
    }

    #[test]
    fn sums_follow_the_rows() {
        let mut sum = Counters { hits: u64::MAX, held_slots: 1, scripts: 5, ..Counters::default() };
        sum.add(&Counters { hits: 1, held_slots: 2, scripts: 3, ..Counters::default() });
        assert_eq!((sum.hits, sum.held_slots, sum.scripts), (u64::MAX, 3, 5));
        let later = Counters { hits: 7, held_slots: 1, ..Counters::default() };
        assert_eq!(later.not_below(&sum), Counters { hits: u64::MAX, ..later });
        assert_eq!(sum.since(&later), Counters { hits: u64::MAX - 7, ..sum });
    }
}
