//! The proxy's time of day, which it takes from the nodes.
//!
//! TIME answers it, also in a script that runs in the proxy, and clients derive expiry times from that. So it must be the
//! time by which the nodes judge expiry, whatever the proxy's own clock says.

use super::Shared;
use core::ops::RangeInclusive;
use core::time::Duration;
use ringfort_net::link::Link;
use ringfort_net::system::wall_us;
use ringfort_ring::NodeId;
use ringfort_wire::frame::clock::{ClockReply, ClockRequest, corrected_ms, offset_ms};
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};
use tokio::time::timeout;

/// Least time between two readings of a node's clock. Each delays a request for the map by a round trip.
const READ_INTERVAL_US: u64 = 400_000;
/// How often, and with what pause, a starting proxy asks a node that does not know the time yet.
const FIRST_TRIES: usize = 25;
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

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

    /// Moves the time as little as the `offsets` that it can have demand.
    pub(super) fn follow(&self, offsets: RangeInclusive<i64>, now_us: u64) {
        let known = offset_ms(self.time_us(now_us) / 1000, now_us);
        self.offset_ms.store(known.clamp(*offsets.start(), *offsets.end()), Relaxed);
    }

    fn is_known(&self) -> bool {
        self.offset_ms.load(Relaxed) != 0
    }
}

/// Reads the cluster's time before the proxy serves by its first map. A node of a new cluster may need a moment to learn it.
pub(super) async fn read_first(link: &mut Link, shared: &Shared) -> io::Result<()> {
    for _ in 0..FIRST_TRIES {
        if shared.clock.is_known() || read(link, shared).await? {
            break;
        }
        tokio::time::sleep(FIRST_PAUSE).await;
    }
    Ok(())
}

/// Reads the cluster's time again, unless the last reading is recent.
pub(super) async fn read_if_due(link: &mut Link, shared: &Shared) -> io::Result<()> {
    let has_map = shared.maps.borrow().is_some();
    if has_map && shared.now_us() >= shared.clock.read_due_us.load(Relaxed) && read(link, shared).await? {
        shared.clock.read_due_us.store(shared.now_us() + READ_INTERVAL_US, Relaxed);
    }
    Ok(())
}

/// Asks the node at the other end of a control link for the cluster's time. Returns whether it has told it in time.
async fn read(link: &mut Link, shared: &Shared) -> io::Result<bool> {
    let mut bytes = Vec::new();
    ClockRequest { sent_us: shared.now_us(), node: NodeId(String::new()) }.encode(&mut bytes);
    link.write_all(&bytes).await?;
    timeout(REPLY_TIMEOUT, link.read_frame(&mut bytes)).await??;
    let (reply, now_us) = (ClockReply::decode(&bytes).map_err(io::Error::other)?, shared.now_us());
    let Some(offsets) = reply.agreed_ms.and_then(|time_ms| reply.offsets(time_ms, now_us)) else {
        return Ok(false);
    };
    shared.clock.follow(offsets, now_us);
    Ok(true)
}
