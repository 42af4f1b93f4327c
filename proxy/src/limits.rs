//! Limits on what a proxy worker has queued and in flight.
//!
//! Production uses the defaults. Tests pick small random limits, so that rare states, such as a link without credit or
//! a full lane, occur all the time.

use crate::lane::{LANE_BYTES_MAX, LANE_REQUESTS_MAX};
use ringfort_session::PIPELINE_MAX;
use ringfort_wire::request::{CREDIT_BYTES, CREDIT_REQUESTS, SESSION_WINDOW};

/// One lane may hold a quarter of a link's credit, so that a stalled partition leaves the rest to the others.
const LANE_SHARE: usize = 4;
/// Most bytes of a request that counts against a lane's share only by its number.
const SMALL_REQUEST_BYTES: usize = 1 << 10;

/// Requests of a link's credit that only urgent requests may use.
pub(crate) const URGENT_REQUESTS: usize = 256;
/// Most bytes of an urgent request that needs no credit in bytes. That is enough for the signs of life of all attempts,
/// whose holds would be taken away if they waited for a large `Try`.
const SMALL_URGENT_BYTES: usize = 20 << 10;

/// The limits of one proxy worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of unanswered commands of a client. Further ones are not decoded yet.
    pub pipeline: usize,
    /// Number of queued commands at which a lane is full and blocks the clients that add to it.
    pub lane_requests: usize,
    /// Bytes of queued commands at which a lane is full and blocks the clients that add to it.
    pub lane_bytes: usize,
    /// Maximum number of unanswered writes per partition. It is capped at the number of replies that a session
    /// remembers.
    pub write_window: u64,
    /// Maximum number of unanswered requests on a link. Urgent requests may exceed it by a fixed number.
    pub credit_requests: usize,
    /// Maximum bytes of unanswered requests on a link. A single request may be larger.
    pub credit_bytes: usize,
    /// Whether the writes of one command over several slots travel element by element, like the pieces of a very large one.
    pub has_tiny_pieces: bool,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            pipeline: PIPELINE_MAX,
            lane_requests: LANE_REQUESTS_MAX,
            lane_bytes: LANE_BYTES_MAX,
            write_window: SESSION_WINDOW,
            credit_requests: CREDIT_REQUESTS - URGENT_REQUESTS,
            credit_bytes: CREDIT_BYTES,
            has_tiny_pieces: false,
        }
    }
}

impl Limits {
    /// Whether a link or lane that already uses `in_flight` has credit for another request of `bytes` bytes.
    pub(crate) fn has_credit(&self, in_flight: Used, bytes: usize, holder: Holder) -> bool {
        let share = match holder {
            Holder::Link => 1,
            Holder::Lane => LANE_SHARE,
        };
        let bytes_max = match holder {
            // Large values leave some credit to small requests, which then need not wait for their replication.
            Holder::Link if SMALL_REQUEST_BYTES < bytes => self.credit_bytes - self.credit_bytes / 16,
            Holder::Lane if SMALL_REQUEST_BYTES < bytes => self.credit_bytes / LANE_SHARE,
            _ => self.credit_bytes,
        };
        // With nothing in flight any size is allowed, or a request larger than the credit could never be sent.
        in_flight.requests < (self.credit_requests / share).max(1)
            && (in_flight.bytes + bytes <= bytes_max || in_flight.requests == 0)
    }

    /// Whether a lane that uses `by_lane` of its link's `in_flight` may send another request of `bytes` bytes.
    ///
    /// A lane may use a quarter of the link's requests that the other lanes leave free. With a quarter of the whole, four
    /// stalled lanes would hold all of the link's credit.
    pub(crate) fn is_within_share(&self, in_flight: Used, by_lane: Used, bytes: usize) -> bool {
        in_flight.requests + (LANE_SHARE - 1) * by_lane.requests < self.credit_requests
            && self.has_credit(by_lane, bytes, Holder::Lane)
    }

    /// Whether a link has credit for a [lone request](crate::lane::Lane::next_lone) of `bytes` bytes. All of them together use
    /// `by_lone`, and count as one more lane, so that those of a stalled partition cannot take all that is free.
    pub(crate) fn has_lone_credit(&self, in_flight: Used, by_lone: Used, bytes: usize) -> bool {
        bytes <= SMALL_REQUEST_BYTES
            && self.has_credit(in_flight, bytes, Holder::Link)
            && self.is_within_share(in_flight, by_lone, bytes)
    }

    /// Whether a link has credit for an urgent request of `bytes` bytes. Of the credit in use, `urgent` is held by urgent
    /// requests. The others may be waiting for this one, so their bytes do not count.
    pub(crate) fn has_urgent_credit(&self, in_flight: Used, urgent: Used, bytes: usize) -> bool {
        in_flight.requests < (self.credit_requests + URGENT_REQUESTS).min(CREDIT_REQUESTS)
            && (bytes <= SMALL_URGENT_BYTES
                || urgent.bytes + bytes <= self.credit_bytes
                || urgent.requests == 0)
    }

    /// Whether a write of `bytes` bytes may use the credit of urgent requests, of which `urgent` is in use. Such a write may
    /// wait for a slot, so half of the requests and most of the bytes stay with the steps that free slots.
    pub(crate) fn can_borrow(&self, in_flight: Used, urgent: Used, bytes: usize) -> bool {
        (bytes <= SMALL_URGENT_BYTES || urgent.bytes + bytes <= self.credit_bytes / 8)
            && in_flight.requests + URGENT_REQUESTS / 2
                < (self.credit_requests + URGENT_REQUESTS).min(CREDIT_REQUESTS)
    }
}

/// Whose credit is checked: the whole link's, or one lane's share of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Holder {
    Link,
    Lane,
}

/// The credit that unanswered requests hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Used {
    pub(crate) requests: usize,
    pub(crate) bytes: usize,
}

impl Used {
    pub(crate) fn add(&mut self, bytes: usize) {
        self.requests += 1;
        self.bytes += bytes;
    }

    pub(crate) fn release(&mut self, bytes: usize) {
        self.requests -= 1;
        self.bytes -= bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_values_leave_credit_to_small_requests() {
        let (limits, mut used) = (Limits::default(), Used::default());
        while limits.has_credit(used, 1 << 20, Holder::Link) {
            used.add(1 << 20);
        }
        assert!(limits.has_credit(used, 100, Holder::Link) && limits.has_credit(used, 100, Holder::Lane));
    }

    #[test]
    fn many_stalled_lanes_leave_credit_to_the_others() {
        let (limits, mut used, mut lanes) = (Limits::default(), Used::default(), [Used::default(); 20]);
        for _ in 0..CREDIT_REQUESTS {
            for lane in &mut lanes {
                if limits.is_within_share(used, *lane, 100) {
                    lane.add(100);
                    used.add(100);
                }
            }
        }
        assert!((800..1200).contains(&(limits.credit_requests - used.requests)), "{used:?}");
    }

    #[test]
    fn urgent_requests_have_credit_that_others_cannot_use() {
        let (limits, none) = (Limits::default(), Used::default());
        let full = Used { requests: limits.credit_requests, bytes: limits.credit_bytes };
        assert!(!limits.has_credit(full, 1, Holder::Link));
        assert!(limits.has_urgent_credit(full, none, 48 << 20));
        // A node drops a link that has more requests.
        assert!(!limits.has_urgent_credit(Used { requests: CREDIT_REQUESTS, bytes: 0 }, none, 1));
    }

    #[test]
    fn large_urgent_requests_hold_up_only_each_other() {
        let (limits, large) = (Limits::default(), Used { requests: 2, bytes: CREDIT_BYTES });
        assert!(!limits.has_urgent_credit(large, large, 1 << 20));
        assert!(limits.has_urgent_credit(large, large, 100 + 16 * crate::transaction::TRANSACTIONS_MAX));
    }
}
