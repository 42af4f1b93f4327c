//! Lets the owner of a proxy accept its clients.

use super::{Accepted, Running, Shared, admit};
use ringfort_net::stream::ClientSocket;
use std::sync::Arc;
use tokio::sync::mpsc;

/// Passes connections to the first worker of a proxy.
#[derive(Debug, Clone)]
pub struct Handover {
    shared: Arc<Shared>,
    worker: mpsc::Sender<Accepted>,
}

impl Handover {
    /// Creates a handover to `proxy`.
    pub fn to(proxy: &Running) -> Self {
        Self { shared: Arc::clone(&proxy.shared), worker: proxy.workers[0].clone() }
    }

    /// Passes a connection on once the worker's queue has room, or rejects it if the connection limit is reached.
    pub async fn admit(&self, socket: ClientSocket) {
        drop(self.worker.reserve().await);
        admit(&self.shared, &self.worker, socket);
    }
}
