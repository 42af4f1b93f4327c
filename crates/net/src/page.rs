//! What a node or a proxy offers to the page on its metrics port.
//!
//! The page shows the report of `ringfort status`, and so belongs to the program, which hands it to the process as a [`Page`].

use crate::directory::Directory;
use crate::http::{Request, Response};
use crate::system::wall_us;
use core::convert::Infallible;
use core::pin::Pin;
use core::time::Duration;
use ringfort_session::clients::{Clients, HISTORY_INTERVAL_S};
use ringfort_wire::{ClusterMap, PeerSecret};
use std::sync::Arc;

/// Answers the requests for which a process has no endpoint of its own. `None` means 404.
pub type Page =
    Arc<dyn Fn(Request, Arc<dyn Process>) -> Pin<Box<dyn Future<Output = Option<Response>>>> + Send + Sync>;

/// The node or proxy that serves the page.
pub trait Process {
    /// The newest cluster map; `None` before the first.
    fn map(&self) -> Option<Arc<ClusterMap>>;
    /// The clients of the process's main port.
    fn clients(&self) -> &Clients;
    /// Whether the main port is a node's cluster port.
    fn is_node(&self) -> bool {
        false
    }
    /// The clients of a node's proxy port, if it has one.
    fn proxy_clients(&self) -> Option<&Clients> {
        None
    }
    /// Where to look for nodes, in addition to their addresses in the map.
    fn directory(&self) -> &Directory;
    /// The peer secret, if the cluster has one.
    fn secret(&self) -> Option<&PeerSecret>;
}

/// Records the history of `clients` for as long as it is polled.
pub async fn record_history(clients: Arc<Clients>) -> Infallible {
    loop {
        clients.record_history(end_of_interval().await);
    }
}

/// Waits for the end of the history's current interval, and returns it in seconds since 1970.
pub async fn end_of_interval() -> u64 {
    const INTERVAL_US: u64 = HISTORY_INTERVAL_S * 1_000_000;
    // The intervals of all processes end together, so that the page can add them up. The margin keeps a timer that
    // fires early by the wall clock from ending an interval twice.
    let now_us = wall_us();
    let end_us = (now_us + INTERVAL_US / 10).next_multiple_of(INTERVAL_US);
    tokio::time::sleep(Duration::from_micros(end_us - now_us)).await;
    end_us / 1_000_000
}
