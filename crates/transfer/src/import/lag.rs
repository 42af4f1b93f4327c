//! Measures how far a live import is behind, and tells the nodes, which show it in the status and the metrics.

use std::time::Duration;

use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_toolkit::access::find::{address_of, connect, in_parallel};
use ringfort_toolkit::process::pause;
use ringfort_wire::feed::Request;

use super::feed::Feed;
use super::live::{Live, uptime};
use crate::import::core::cut_over::POLL;

const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// Age from which the time that a feed has told counts as lag. It comes once a second, and from another clock.
const STALE_MS: u64 = 5000;

pub(super) struct Lag {
    /// Received, but not applied.
    pub(super) bytes: u64,
    pub(super) time_us: u64,
    pub(super) is_connected: bool,
}

impl Lag {
    pub(super) fn of(feeds: &[Feed<'_>]) -> Self {
        let mut lag = Self { bytes: 0, time_us: 0, is_connected: true };
        for feed in feeds {
            let (bytes, waited_us) = feed.stream().lag();
            // Nothing waits to be applied while the source is out of reach, but it may still be taking writes.
            let disconnected_us = feed.disconnected_us();
            let stale_us = stale_us(*feed.reached_ms.lock(), SystemClock.now().wall_ms);
            lag.bytes += bytes;
            lag.time_us = lag.time_us.max(waited_us).max(stale_us).max(disconnected_us.unwrap_or(0));
            lag.is_connected &= disconnected_us.is_none();
        }
        lag
    }
}

/// The lag that arises before the import, as when a feed has lost its cluster or the link is too slow.
fn stale_us(reached_ms: Option<u64>, now_ms: u64) -> u64 {
    reached_ms.map(|ms| now_ms.saturating_sub(ms)).filter(|age_ms| *age_ms > STALE_MS).unwrap_or(0) * 1000
}

/// Sends the lag to all nodes until the import ends. They take its silence for its death.
///
/// # Errors
/// The import's proxy does not answer.
pub(super) fn report(live: &Live<'_>) -> anyhow::Result<()> {
    let state = live.state.map_or(live.cluster.id, |state| state.saved().number);
    let mut due = uptime();
    while !live.threads.is_over() {
        if uptime() >= due && live.cluster.databases() != 0 {
            due = uptime() + REPORT_INTERVAL;
            let map = live.cluster.map()?;
            let words = Request::Lag { state, lag_ms: Lag::of(&live.feeds).time_us / 1000 }.words(0);
            // The status needs only one node that has the report.
            in_parallel(&map.nodes, |node| {
                drop(connect(address_of(node)).and_then(|mut node| node.call(&words)))
            });
        }
        pause(POLL);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_old_time_of_the_feed_is_lag() {
        let lags =
            [None, Some(99_000), Some(101_000), Some(80_000)].map(|reached_ms| stale_us(reached_ms, 100_000));
        assert_eq!(lags, [0, 0, 0, 20_000_000]);
    }
}
