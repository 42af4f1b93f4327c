//! The proxy's time of day, which it takes from the nodes.
//!
//! TIME answers it, also in a script that runs in the proxy, and clients derive expiry times from that. So it must be the
//! time by which the nodes judge expiry, whatever the proxy's own clock says.

use super::Shared;
use ringfort_net::link::Link;
use ringfort_net::system::wall_us;
use ringfort_ring::NodeId;
use ringfort_wire::frame::clock::{ClockReply, ClockRequest, corrected_ms, offset_ms};
use ringfort_wire::level;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};

/// Least time between two readings of a node's clock. Each delays a request for the map by a round trip.
const READ_INTERVAL_US: u64 = 400_000;
/// For so long after its start, a proxy asks at every chance until it has the time. The nodes may be starting too.
const START_US: u64 = 15_000_000;

/// The cluster's time, as the nodes have last told it.
#[derive(Debug, Default)]
pub(super) struct ProxyClock {
    /// How far it is ahead of [`Shared::now_us`], in ms; 0 while the proxy goes by its own wall clock.
    offset_ms: AtomicI64,
    read_due_us: AtomicU64,
}

impl ProxyClock {
    /// The time in µs since 1970.
    pub(super) fn time_us(&self, now_us: u64) -> u64 {
        let wall_us = wall_us();
        match self.offset_ms.load(Relaxed) {
            0 => wall_us,
            offset_ms => corrected_ms(wall_us / 1000, now_us, offset_ms) * 1000 + wall_us % 1000,
        }
    }

    /// Moves the time as little as the reply demands.
    fn follow(&self, reply: &ClockReply, now_us: u64) {
        let Some(offsets) = reply.agreed_ms.and_then(|time_ms| reply.offsets(time_ms, now_us)) else {
            return;
        };
        let known = offset_ms(self.time_us(now_us) / 1000, now_us);
        self.offset_ms.store(known.clamp(*offsets.start(), *offsets.end()), Relaxed);
    }
}

/// Reads the cluster's time from the node at the other end of a control link, unless the last reading is recent. Returns
/// whether the next call should come soon.
pub(super) async fn read_if_due(link: &mut Link, shared: &Shared) -> io::Result<bool> {
    let has_clocks =
        shared.maps.borrow().as_ref().is_some_and(|map| map.feature_level >= level::internal::MAJORITY_CLOCK);
    let (clock, sent_us) = (&shared.clock, shared.now_us());
    if !has_clocks || sent_us < clock.read_due_us.load(Relaxed) {
        return Ok(false);
    }
    let mut bytes = Vec::new();
    ClockRequest { sent_us, node: NodeId(String::new()) }.encode(&mut bytes);
    link.write_all(&bytes).await?;
    link.read_control_frame(&mut bytes).await?;
    clock.follow(&ClockReply::decode(&bytes).map_err(io::Error::other)?, shared.now_us());
    let is_awaited = clock.offset_ms.load(Relaxed) == 0 && sent_us < START_US;
    clock.read_due_us.store(if is_awaited { 0 } else { sent_us + READ_INTERVAL_US }, Relaxed);
    Ok(is_awaited)
}
