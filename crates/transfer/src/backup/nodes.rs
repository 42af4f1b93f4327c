//! Sends a backup's requests to a node.

use std::time::Duration;

use ringfort_resp::reply::Value;
use ringfort_resp::write_command;
use ringfort_ring::PartitionId;
use ringfort_toolkit::access::client::{Client, cluster_error_reply};
use ringfort_toolkit::access::cluster::{Retry, connect_to};
use ringfort_wire::backup::Request;
use ringfort_wire::map::MapNode;
use ringfort_wire::map::split::with_splits;

/// How a step is tried again. Elections take about a second, and a node's restart may take many.
pub(super) const RETRY: Retry = Retry::new(Duration::from_secs(60)).with_backoff(Duration::from_secs(2));

/// A connection to a node.
pub(super) struct Node {
    client: Client,
    /// The splits of the map whose partitions the requests name.
    splits: u8,
}

impl Node {
    /// # Errors
    /// The node does not answer.
    pub(super) fn connect(node: &MapNode, splits: u8) -> anyhow::Result<Self> {
        Ok(Self { client: connect_to(node)?, splits })
    }

    /// Sends requests without waiting for their replies.
    ///
    /// # Errors
    /// The connection broke.
    pub(super) fn send(&mut self, requests: &[(PartitionId, Request)]) -> anyhow::Result<()> {
        let mut commands = Vec::new();
        for (partition, request) in requests {
            let partition = PartitionId(with_splits(partition.0, self.splits));
            write_command(&request.command(partition).split(' ').collect::<Vec<_>>(), &mut commands);
        }
        self.client.send(&commands)
    }

    /// Receives the next reply, which may be an error reply.
    ///
    /// # Errors
    /// The connection broke, or the reply is late.
    pub(super) fn receive(&mut self) -> anyhow::Result<Value> {
        self.client.read_reply()
    }

    /// Sends requests at once, and receives their replies.
    ///
    /// # Errors
    /// The connection broke, or a reply is late.
    pub(super) fn exchange(&mut self, requests: &[(PartitionId, Request)]) -> anyhow::Result<Vec<Value>> {
        self.send(requests)?;
        requests.iter().map(|_| self.receive()).collect()
    }
}

/// Describes a reply that is not the expected one.
pub(super) fn unexpected(reply: &Value) -> anyhow::Error {
    let other_version = || anyhow::anyhow!("its reply is of another version of Ringfort");
    reply.as_error().map_or_else(other_version, cluster_error_reply)
}
