//! Checks deliveries to blocked and subscribed clients: jobs from queues, messages from channels, entries from streams.
//!
//! Each delivery mechanism is tested in rounds. A round creates a few new *topics* (keys or channels). Each topic has
//! one sender, which numbers its *items*, and several receivers. Their operations are recorded in the topic's history,
//! which is checked when the round ends. Rounds keep each history short, and spread the topics over the partitions.

mod channels;
mod history;
pub(super) mod link;
mod queues;
mod round;
mod streams;

#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;

use ringfort_ordered::OrderedMap;
use serde::Serialize;
use tokio::task::{JoinHandle, spawn_local};

use super::Shared;

/// A kind of delivery to check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Delivery {
    /// BLPOP and BZPOPMIN over several keys, and BLMOVE
    Queues,
    /// BLPOP by clients that disconnect while blocked; Redis can lose a job in that case
    HangUps,
    /// SUBSCRIBE, PSUBSCRIBE and SSUBSCRIBE
    Channels,
    /// XREADGROUP, XACK and XAUTOCLAIM
    Streams,
}

/// The commands through which items are sent and received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mechanism {
    Lists,
    SortedSets,
    Moves,
    HangUps,
    Channels,
    ShardChannels,
    Streams,
}

const MECHANISMS: [(Delivery, Mechanism, &str); 7] = [
    (Delivery::Queues, Mechanism::Lists, "lists"),
    (Delivery::Queues, Mechanism::SortedSets, "sorted_sets"),
    (Delivery::Queues, Mechanism::Moves, "moves"),
    (Delivery::HangUps, Mechanism::HangUps, "hang_ups"),
    (Delivery::Channels, Mechanism::Channels, "channels"),
    (Delivery::Channels, Mechanism::ShardChannels, "shard_channels"),
    (Delivery::Streams, Mechanism::Streams, "streams"),
];

/// Delivery counts for each mechanism. Violations are counted in the [`Report`](super::Report).
#[derive(Debug, Clone, Default, Serialize)]
pub struct Deliveries(OrderedMap<&'static str, Counts>);

#[derive(Debug, Clone, Copy, Default, Serialize)]
struct Counts {
    /// Items that were acknowledged to their sender.
    sent: usize,
    /// Deliveries. An item counts once for each client that received it.
    delivered: usize,
    /// Items that were missing or late for a reason that the guarantees allow.
    excused: usize,
}

impl Deliveries {
    /// Whether every mechanism that was checked delivered at least one item.
    pub(crate) fn is_conclusive(&self) -> bool {
        self.0.values().all(|counts| counts.delivered > 0)
    }

    /// Whether no delivery mechanism was checked.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Prints one line for each mechanism.
impl fmt::Display for Deliveries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(mechanism, Counts { sent, delivered, excused })| {
            writeln!(f, "{mechanism}: sent {sent}, delivered {delivered}, excused {excused}")
        })
    }
}

/// Starts one task for each wanted mechanism. A task ends when the run is over and its last round has been checked.
pub(super) fn spawn(shared: &Rc<RefCell<Shared>>, wanted: &[Delivery]) -> Vec<JoinHandle<()>> {
    let mechanisms = MECHANISMS.into_iter().filter(|(delivery, ..)| wanted.contains(delivery));
    mechanisms
        .map(|(_, mechanism, name)| spawn_local(round::run_all(Rc::clone(shared), mechanism, name)))
        .collect()
}
