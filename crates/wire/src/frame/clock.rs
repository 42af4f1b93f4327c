//! Reads the clock of a node over a link (Cristian, "Probabilistic clock synchronization", 1989).
//!
//! A process keeps a time as an *offset*: the milliseconds by which that time is ahead of its own monotonic clock. No
//! change of its wall clock moves an offset.
//!
//! | size | [`ClockRequest`] | [`ClockReply`] |
//! | --- | --- | --- |
//! | 8 | the sender's monotonic clock, µs | the request's value |
//! | 8 | | the node's wall clock, ms since 1970 |
//! | 8 | | the time of the majority, or 0 if the node does not know it |
//! | rest | the sending node; empty from a proxy | the answering node |
//!
//! Both need level 10.

use super::{Reader, WireError};
use crate::codec::{Field, Tail as _, framed};
use core::ops::RangeInclusive;
use ringfort_ring::NodeId;

/// A time that is further ahead of the cluster's returns to it, and does not wait for it. Two nodes' ideas of the cluster's
/// time differ by less, so that a change of the leader holds up no write. `apply` depends on this value.
pub const AHEAD_MS_MAX: u64 = 250;

/// A reply that took longer says too little about a clock. It allows for a link around the world.
const ROUND_TRIP_US_MAX: u64 = 500_000;
/// A wall clock that is so near the cluster's time is used in its place. Clients on the same machine then find their own
/// time to the millisecond, which no reading over a link could give.
const ACCURATE_MS: u64 = 25;

/// Asks a node for its clock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClockRequest {
    /// The sender's monotonic clock.
    pub sent_us: u64,
    /// The node that gets the reply. A proxy leaves it empty, and gets the reply on the same link.
    pub node: NodeId,
}

/// A node's clock at some moment between a request and the arrival of this reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClockReply {
    /// The request's [`ClockRequest::sent_us`].
    pub asked_us: u64,
    /// The node's own wall clock, ms since 1970.
    pub wall_ms: u64,
    /// The time of the majority; `None` if the node does not know it.
    pub agreed_ms: Option<u64>,
    /// The node that answers.
    pub node: NodeId,
}

framed!(ClockRequest { sent_us; ..node });
framed!(ClockReply);

impl Field<'_> for ClockReply {
    fn put(&self, out: &mut Vec<u8>) {
        [self.asked_us, self.wall_ms, self.agreed_ms.unwrap_or(0)].iter().for_each(|time| time.put(out));
        self.node.put_tail(out);
    }

    fn get(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let (asked_us, wall_ms, agreed_ms) = (r.u64()?, r.u64()?, r.u64()?);
        // No sum or difference of offsets can overflow with times up to the year 10,000.
        if wall_ms.max(agreed_ms) >> 48 != 0 {
            return Err(r.malformed());
        }
        let agreed_ms = (agreed_ms != 0).then_some(agreed_ms);
        Ok(Self { asked_us, wall_ms, agreed_ms, node: NodeId::get_tail(r)? })
    }
}

impl ClockReply {
    /// The offsets that `time_ms`, one of this reply's times, can have; `None` if the reply has arrived too late.
    pub fn offsets(&self, time_ms: u64, arrived_us: u64) -> Option<RangeInclusive<i64>> {
        (arrived_us.checked_sub(self.asked_us)? <= ROUND_TRIP_US_MAX)
            .then(|| offset_ms(time_ms, arrived_us)..=offset_ms(time_ms, self.asked_us))
    }
}

/// The offset of a clock that shows `time_ms` when the monotonic clock shows `monotonic_us`.
#[inline]
pub fn offset_ms(time_ms: u64, monotonic_us: u64) -> i64 {
    time_ms.wrapping_sub(monotonic_us / 1000).cast_signed()
}

/// The time that has `offset_ms`, or the wall clock if that is accurate. Both are in ms since 1970.
#[inline]
pub fn corrected_ms(wall_ms: u64, monotonic_us: u64, offset_ms: i64) -> u64 {
    let time_ms = (monotonic_us / 1000).saturating_add_signed(offset_ms);
    if time_ms.abs_diff(wall_ms) <= ACCURATE_MS { wall_ms } else { time_ms }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::FRAME_HEADER_BYTES;

    fn reply() -> ClockReply {
        ClockReply { asked_us: 2_000_000, wall_ms: 9_000, agreed_ms: None, node: NodeId("n1".into()) }
    }

    #[test]
    fn frames_come_back_as_they_were_and_an_absurd_time_is_refused() {
        let again = |reply: &ClockReply| {
            let mut bytes = Vec::new();
            reply.encode(&mut bytes);
            ClockReply::decode(&bytes[FRAME_HEADER_BYTES..])
        };
        for reply in [reply(), ClockReply { agreed_ms: Some(7), ..reply() }] {
            assert_eq!(again(&reply), Ok(reply));
        }
        assert!(again(&ClockReply { wall_ms: u64::MAX, ..reply() }).is_err());
        let (request, mut bytes) = (ClockRequest { sent_us: 5, node: NodeId("n2".into()) }, Vec::new());
        request.encode(&mut bytes);
        assert_eq!(ClockRequest::decode(&bytes[FRAME_HEADER_BYTES..]), Ok(request));
    }

    #[test]
    fn a_reading_is_as_uncertain_as_its_round_trip() {
        assert_eq!(reply().offsets(9_000, 2_040_000), Some(6_960..=7_000));
        assert_eq!([1_999_999, 2_500_001].map(|us| reply().offsets(9_000, us)), [None, None]);
    }

    #[test]
    fn only_an_accurate_wall_clock_is_used() {
        let times = [8_974, 8_975, 9_025, 9_026].map(|wall_ms| corrected_ms(wall_ms, 2_000_000, 7_000));
        assert_eq!(times, [9_000, 8_975, 9_025, 9_000]);
    }
}
