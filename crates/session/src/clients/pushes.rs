//! Process-wide counters of pub/sub and client-side caching, for INFO, the metrics and a node's PUBSUB.

use core::sync::atomic::{AtomicU64, Ordering::Relaxed};
use parking_lot::Mutex;
use ringfort_ordered::OrderedMap;
use ringfort_wire::hub::Topic;
use std::sync::Arc;

/// Why a subscriber or monitor is disconnected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DisconnectReason {
    /// It does not read fast enough.
    Slow,
    /// It may have missed a message.
    Missed,
}

/// Names, each with its number of subscribers.
type Names = OrderedMap<Arc<[u8]>, u64>;

#[derive(Debug, Default)]
pub(crate) struct Pushes {
    names: [Mutex<Names>; Topic::ALL.len()],
    delivered: AtomicU64,
    unpublished: AtomicU64,
    disconnects: [AtomicU64; 2],
    /// The number of tracked keys, and the number of pairs of a key and a client that tracks it.
    tracked: [AtomicU64; 2],
}

impl Pushes {
    pub(crate) fn add_subscriber(&self, topic: Topic, name: &Arc<[u8]>) {
        *self.names[topic as usize].lock().entry(Arc::clone(name)).or_default() += 1;
    }

    pub(crate) fn remove_subscriber(&self, topic: Topic, name: &[u8]) {
        let mut names = self.names[topic as usize].lock();
        if let Some((name, subscribers @ 2..)) = names.remove_entry(name) {
            names.insert(name, subscribers - 1);
        }
    }

    pub(crate) fn subscribers(&self, topic: Topic, name: &[u8]) -> u64 {
        self.names[topic as usize].lock().get(name).copied().unwrap_or(0)
    }

    /// Returns the names that have subscribers. They are copied, so that no worker waits while a pattern is matched.
    pub(crate) fn list(&self, topic: Topic) -> Vec<Arc<[u8]>> {
        self.names[topic as usize].lock().keys().cloned().collect()
    }

    pub(crate) fn names(&self, topic: Topic) -> usize {
        self.names[topic as usize].lock().len()
    }

    /// Replaces one worker's contribution to the counts of tracked keys and readers.
    pub(crate) fn count_tracked(&self, before: [usize; 2], now: [usize; 2]) {
        for (i, sum) in self.tracked.iter().enumerate() {
            sum.fetch_add((now[i] as u64).wrapping_sub(before[i] as u64), Relaxed);
        }
    }

    pub(crate) fn tracked(&self) -> [u64; 2] {
        self.tracked.each_ref().map(|sum| sum.load(Relaxed))
    }

    pub(crate) fn count_delivered(&self, count: u64) {
        if count != 0 {
            self.delivered.fetch_add(count, Relaxed);
        }
    }

    pub(crate) fn delivered(&self) -> u64 {
        self.delivered.load(Relaxed)
    }

    pub(crate) fn count_unpublished(&self) {
        self.unpublished.fetch_add(1, Relaxed);
    }

    pub(crate) fn unpublished(&self) -> u64 {
        self.unpublished.load(Relaxed)
    }

    pub(crate) fn count_disconnect(&self, why: DisconnectReason) {
        self.disconnects[why as usize].fetch_add(1, Relaxed);
    }

    pub(crate) fn disconnects(&self, why: DisconnectReason) -> u64 {
        self.disconnects[why as usize].load(Relaxed)
    }
}
