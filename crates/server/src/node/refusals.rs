//! Notices the ports that refuse clients at their limit, for `ringfort status`.

use super::metrics::Metrics;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_net::system::until_next;
use ringfort_session::journal;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
/// For how many intervals a port counts as refusing after it has got room again.
const LINGER_INTERVALS: u8 = 5;

/// The refusals of one port.
#[derive(Default)]
struct Refusals {
    total: u64,
    intervals_left: u8,
}

/// Keeps `Shared::refusing_ports` up to date for as long as the node runs.
pub(super) async fn watch(metrics: Arc<Metrics>) {
    let shared = &metrics.shared;
    let mut refusals = [Refusals::default(), Refusals::default()];
    loop {
        tokio::time::sleep(until_next(INTERVAL)).await;
        let ports = [("cluster", Some(&shared.clients)), ("proxy", metrics.proxy.get())];
        let mut refusing = journal().refusing(SystemClock.now().wall_ms);
        // Only separate proxies are judged by their events. Each node answers for itself, and knows which port is full.
        refusing.retain(|source| source.starts_with("proxy@"));
        for ((name, clients), refusals) in ports.into_iter().zip(&mut refusals) {
            let Some(clients) = clients else { continue };
            let is_full = clients.open() >= clients.max(shared.clients_max);
            if refusals.update(clients.rejected_connections(), is_full) {
                refusing.push(format!("{}'s {name} port", shared.node));
            }
        }
        *shared.refusing_ports.lock() = refusing;
    }
}

impl Refusals {
    /// Returns whether the port has refused a client just now, or has stayed full since it did.
    fn update(&mut self, total: u64, is_full: bool) -> bool {
        if std::mem::replace(&mut self.total, total) != total {
            self.intervals_left = LINGER_INTERVALS;
        } else if !is_full {
            self.intervals_left = self.intervals_left.saturating_sub(1);
        }
        self.intervals_left > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_counts_until_the_port_has_had_room_for_a_while() {
        let mut refusals = Refusals::default();
        assert!(!refusals.update(0, true));
        assert!((0..100).all(|_| refusals.update(1, true)));
        assert_eq!((0..100).filter(|_| refusals.update(1, false)).count(), 4);
    }
}
