//! Assigns each client to one node of a cluster.

use std::io;

use crate::routes::Routes;

/// The cluster node that a client uses: number `client`, modulo the number of nodes that serve slots.
#[derive(Debug, Clone)]
pub(super) struct NodeBinding {
    client: usize,
    routes: Routes,
    address: String,
}

impl NodeBinding {
    /// Creates the assignment for client number `client`. It has no node until [`Self::renewed`] is called.
    pub(super) fn new(client: usize) -> Self {
        Self { client, routes: Routes::default(), address: String::new() }
    }

    /// Fetches the slot map and picks the node again. It asks the known nodes first, and then `target`.
    ///
    /// # Errors
    /// No node returned a slot map.
    pub(super) async fn renewed(&self, target: &str) -> io::Result<Self> {
        let routes = self.routes.renewed(target).await?;
        let nodes = routes.addresses();
        let address = nodes[self.client % nodes.len()].clone();
        Ok(Self { client: self.client, routes, address })
    }

    /// The node's address. Empty before [`Self::renewed`].
    pub(super) fn address(&self) -> &str {
        &self.address
    }

    /// Whether the node serves `key`.
    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.routes.of_key(key) == Some(self.address.as_str())
    }

    /// Updates the slot map if `error` is a `MOVED`. Returns `true` if that leaves the node without any slot.
    pub(super) fn is_lost_by(&mut self, error: &str) -> bool {
        self.routes.learn(error.as_bytes()) && !self.routes.serves(&self.address)
    }
}
