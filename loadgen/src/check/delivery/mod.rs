//! Checks what is delivered to clients that wait: jobs of queues, messages of channels, entries of streams.
//!
//! Each way of delivery runs in rounds. A round has a few fresh *topics* (keys or channels), each with one sender, who
//! numbers its *items*, and with receivers. What they do and see goes into the topic's ledger, which is judged when the round
//! ends. So a history stays short, and the topics wander over the partitions.

mod channels;
mod ledger;
mod link;
mod queues;
mod round;
mod streams;

#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use serde::Serialize;
use tokio::task::{JoinHandle, spawn_local};

use super::Shared;

/// A kind of delivery to check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
#[non_exhaustive]
pub enum Delivery {
    /// BLPOP and BZPOPMIN over several keys, and BLMOVE
    Queues,
    /// BLPOP by clients that hang up while they wait; Redis may lose a job then
    HangUps,
    /// SUBSCRIBE, PSUBSCRIBE and SSUBSCRIBE
    Channels,
    /// XREADGROUP, XACK and XAUTOCLAIM
    Streams,
}

/// The commands by which items travel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    Lists,
    SortedSets,
    Moves,
    HangUps,
    Channels,
    ShardChannels,
    Streams,
}

const WAYS: [(Delivery, Way, &str); 7] = [
    (Delivery::Queues, Way::Lists, "lists"),
    (Delivery::Queues, Way::SortedSets, "sorted_sets"),
    (Delivery::Queues, Way::Moves, "moves"),
    (Delivery::HangUps, Way::HangUps, "hang_ups"),
    (Delivery::Channels, Way::Channels, "channels"),
    (Delivery::Channels, Way::ShardChannels, "shard_channels"),
    (Delivery::Streams, Way::Streams, "streams"),
];

/// How much was delivered in each way. Violations are counted in the [`Report`](super::Report).
#[derive(Debug, Clone, Default, Serialize)]
pub struct Deliveries(BTreeMap<&'static str, Counts>);

#[derive(Debug, Clone, Copy, Default, Serialize)]
struct Counts {
    /// Items that were acknowledged to their sender.
    sent: usize,
    /// Once for each receiver.
    delivered: usize,
    /// Items that were missing or late for a reason that the guarantees allow.
    excused: usize,
}

impl Deliveries {
    /// Whether something was delivered in every way that was checked.
    pub fn is_conclusive(&self) -> bool {
        self.0.values().all(|counts| counts.delivered > 0)
    }

    /// Whether none was checked.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// A line for each way.
impl fmt::Display for Deliveries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(way, Counts { sent, delivered, excused })| {
            writeln!(f, "{way}: sent {sent}, delivered {delivered}, excused {excused}")
        })
    }
}

/// Starts a task for each way. It ends when the run is over and its last round is judged.
pub(super) fn spawn(shared: &Rc<RefCell<Shared>>, wanted: &[Delivery]) -> Vec<JoinHandle<()>> {
    let ways = WAYS.into_iter().filter(|(delivery, ..)| wanted.contains(delivery));
    ways.map(|(_, way, name)| spawn_local(round::run_all(Rc::clone(shared), way, name))).collect()
}
