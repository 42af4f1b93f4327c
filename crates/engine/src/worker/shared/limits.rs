//! The limits that all workers of a node keep together: on the number of links, and on the speed of snapshots.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// Most links of any kind that a node's peer port accepts. A further one is refused with a reason.
///
/// A cluster of n nodes and p proxies needs about (n - 1 + p) x workers x workers on each node, plus a few for queries.
/// On the nodes' own ports, pub/sub counts as n - 1 more proxies, and blocking pops as one more.
pub const LINKS_MAX: usize = 16_384;

/// Counts the links of the peer port.
#[derive(Debug, Clone, Default)]
pub struct Links(Arc<AtomicUsize>);

impl Links {
    /// Counts a link; `None` when there are `max` already.
    pub fn admit(&self, max: usize) -> Option<LinkPermit> {
        let admitted =
            self.0.fetch_update(Ordering::AcqRel, Ordering::Acquire, |n| (n < max).then_some(n + 1));
        admitted.ok().map(|_| LinkPermit(Arc::clone(&self.0)))
    }
}

/// A link's place in the count of [`Links`]. Dropping it frees the place.
#[derive(Debug)]
pub struct LinkPermit(Arc<AtomicUsize>);

impl Drop for LinkPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

/// A byte rate limiter shared by all workers of a node. Each caller waits for the bytes that were admitted before its
/// own.
#[derive(Debug, Default)]
pub struct Pace {
    /// When all bytes admitted so far will have been paid for, µs since boot.
    free_us: AtomicU64,
    /// Total bytes admitted.
    bytes: AtomicU64,
}

impl Pace {
    /// Accounts for `bytes`, and returns how long the caller must wait to keep to `bytes_per_s`, µs.
    pub(crate) fn wait_us(&self, now_us: u64, bytes: u64, bytes_per_s: u64) -> u64 {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let takes_us = bytes.saturating_mul(1_000_000) / bytes_per_s.max(1);
        let next = |free_us: u64| Some(free_us.max(now_us).saturating_add(takes_us));
        let before = self.free_us.fetch_update(Ordering::Relaxed, Ordering::Relaxed, next);
        next(before.unwrap_or_else(|same| same)).map_or(0, |free_us| free_us - now_us)
    }

    /// Total bytes admitted so far.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pace_is_kept_together_and_time_without_bytes_is_not_saved_up() {
        let pace = Pace::default();
        assert_eq!(pace.wait_us(1_000, 500, 1_000_000), 500);
        assert_eq!(pace.wait_us(1_100, 500, 1_000_000), 900, "another one waits behind it");
        assert_eq!(pace.wait_us(9_000, 500, 1_000_000), 500);
        assert_eq!(pace.wait_us(9_500, 1 << 40, u64::MAX), 0);
        assert_eq!(pace.bytes(), 1500 + (1 << 40));
    }

    #[test]
    fn a_link_that_ends_makes_room_for_another() {
        let links = Links::default();
        let first = links.admit(2).unwrap();
        let second = links.admit(2).unwrap();
        assert!(links.admit(2).is_none());
        drop(first);
        let third = links.admit(2).unwrap();
        assert!(links.admit(2).is_none());
        drop((second, third));
        assert!(links.admit(1).is_some());
    }
}
