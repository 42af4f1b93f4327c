//! The counters that a client port shows: its own, and those of the data behind it.
//!
//! The rows are written like those of [the workers](mod@ringfort_wire::counters).

use crate::clients::{Clients, DisconnectReason};
use crate::transaction_stats::TransactionEvent as Event;
use parking_lot::Mutex;
use ringfort_ordered::OrderedMap;
use ringfort_wire::counters::Port::Proxy;
use ringfort_wire::counters::Section::{Replication, Stats};
use ringfort_wire::counters::{Counters, GAUGE, TOTAL, Table as _};
use std::sync::atomic::{AtomicU64, Ordering};

ringfort_wire::counters! {
    /// What the clients of one port have caused. The metrics have the label `port`.
    PortCounters {
        /// Open connections of Redis clients.
        clients: GAUGE.metric("ringfort_clients");
        /// Connections of Redis clients, those turned away included.
        connections: TOTAL.info(Stats, "total_connections_received").metric("ringfort_connections_total");
        /// Connections turned away because there were too many.
        rejected: TOTAL.info(Stats, "rejected_connections").metric("ringfort_connections_rejected_total");
        /// Bytes that came from Redis clients.
        bytes_in: TOTAL.info(Stats, "total_net_input_bytes").metric("ringfort_received_bytes_total");
        /// Bytes that went to Redis clients.
        bytes_out: TOTAL.info(Stats, "total_net_output_bytes").metric("ringfort_sent_bytes_total");

        /// Connections with subscriptions.
        subscribers: GAUGE.metric("ringfort_subscribers");
        /// Messages that were pushed to subscribers.
        delivered: TOTAL.metric("ringfort_messages_delivered_total");
        /// Publications that no leader confirmed.
        unpublished: TOTAL.metric("ringfort_publications_failed_total");
        /// Subscribers and monitors that were disconnected.
        cut_as_slow: TOTAL.metric("ringfort_subscribers_cut_total").label("reason", "slow");
        /// Subscribers that were disconnected because they may have missed a message.
        cut_after_gap: TOTAL.metric("ringfort_subscribers_cut_total").label("reason", "missed");

        /// Transactions over several slots, including a pipeline's writes that travel as one: committed, aborted by a watched key or an error, or unknown.
        commits: TOTAL.only_at(Proxy).info(Stats, "transaction_commits")
            .metric("ringfort_transactions_total").label("outcome", "committed");
        /// Transactions that were not executed, because a watched key had changed.
        aborts_by_watch: TOTAL.only_at(Proxy).info(Stats, "transaction_aborts_by_watch")
            .metric("ringfort_transactions_total").label("outcome", "aborted_by_watch");
        /// Transactions that were not executed, and whose clients got an error.
        aborts_by_error: TOTAL.only_at(Proxy).info(Stats, "transaction_aborts_by_error")
            .metric("ringfort_transactions_total").label("outcome", "aborted_by_error");
        /// Transactions whose clients were told that the outcome is unknown.
        unknown_outcomes: TOTAL.only_at(Proxy).info(Stats, "transaction_unknown_outcomes")
            .metric("ringfort_transactions_total").label("outcome", "unknown");
        /// Attempts that were given up so that their transaction could start again.
        restarts: TOTAL.only_at(Proxy).info(Stats, "transaction_restarts").metric("ringfort_transaction_restarts_total");
        /// Times that a partition told a transaction that one of its slots was busy.
        slot_waits: TOTAL.only_at(Proxy).info(Stats, "transaction_slot_waits")
            .metric("ringfort_transaction_slot_waits_total");

        /// Writes that were answered when only their leader had them.
        accepted: TOTAL.info(Replication, "leader_acknowledged_writes")
            .metric("ringfort_leader_acknowledged_writes_total");
        /// Answered writes that are not known to be committed yet.
        unconfirmed: GAUGE.info(Replication, "leader_acknowledged_unconfirmed")
            .metric("ringfort_leader_acknowledged_unconfirmed");
        /// Answered writes that were refused after all, or whose outcome is unknown.
        lost: TOTAL.info(Replication, "leader_acknowledged_lost").metric("ringfort_leader_acknowledged_lost_total");
    }
}

impl PortCounters {
    /// Collects the counters since the start of the process.
    pub(crate) fn of(clients: &Clients) -> Self {
        let (totals, pushes, transactions) = (clients.totals(), clients.pushes(), clients.transactions());
        let accepted = clients.accepted_writes().counts();
        Self {
            clients: clients.open(),
            connections: totals.connections,
            rejected: totals.rejected_connections,
            bytes_in: totals.bytes_in,
            bytes_out: totals.bytes_out,
            subscribers: clients.subscribers() as u64,
            delivered: pushes.delivered(),
            unpublished: pushes.unpublished(),
            cut_as_slow: pushes.disconnects(DisconnectReason::Slow),
            cut_after_gap: pushes.disconnects(DisconnectReason::Missed),
            commits: transactions.total(Event::Committed),
            aborts_by_watch: transactions.total(Event::AbortedByWatch),
            aborts_by_error: transactions.total(Event::AbortedByError),
            unknown_outcomes: transactions.total(Event::Unknown),
            restarts: transactions.total(Event::Restarted),
            slot_waits: transactions.total(Event::SlotBusy),
            accepted: accepted.accepted,
            unconfirmed: accepted.unconfirmed,
            lost: accepted.lost,
        }
    }
}

/// The data behind a port: a node's part of it, or at a proxy the whole cluster's.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DataStats {
    /// The counters of the workers that have the data.
    pub counters: Counters,
    /// Number of partitions that the port serves, which determines its share of `maxmemory`.
    pub partitions: u64,
    /// Logical bytes of those partitions.
    pub used_bytes: u64,
    /// The highest value of `used_bytes` so far.
    pub peak_bytes: u64,
}

/// What INFO's section `stats` subtracts from the counters.
#[derive(Debug, Default)]
pub(crate) struct Baselines {
    own_at_reset: Mutex<PortCounters>,
    /// By TCP port, because each worker's own port has other data behind it.
    data: Mutex<OrderedMap<u16, Baseline>>,
    /// The misses since the last reset that no node has counted.
    own_misses: AtomicU64,
}

#[derive(Debug, Default)]
struct Baseline {
    /// A proxy's workers learn of the same events at different times, and the totals that they show must not fall.
    highest: Counters,
    at_reset: Counters,
}

impl Clients {
    /// Counts misses that a proxy has answered for a silent partition.
    pub fn count_own_misses(&self, misses: u64) {
        self.baselines.own_misses.fetch_add(misses, Ordering::Relaxed);
    }

    /// Returns the port's own counters and those of its `data`, since the last CONFIG RESETSTAT.
    pub(crate) fn counters_since_reset(&self, port: u16, data: Counters) -> (PortCounters, Counters) {
        let own = PortCounters::of(self).since(&self.baselines.own_at_reset.lock());
        let mut ports = self.baselines.data.lock();
        let baseline = ports.entry(port).or_default();
        baseline.highest = data.not_below(&baseline.highest);
        let mut data = baseline.highest.since(&baseline.at_reset);
        data.misses = data.misses.saturating_add(self.baselines.own_misses.load(Ordering::Relaxed));
        (own, data)
    }

    /// Restarts the counters that a port shows from zero.
    pub(crate) fn reset_counters(&self, port: u16, data: Counters) {
        *self.baselines.own_at_reset.lock() = PortCounters::of(self);
        self.baselines.own_misses.store(0, Ordering::Relaxed);
        self.baselines.data.lock().insert(port, Baseline { highest: data, at_reset: data });
    }
}
