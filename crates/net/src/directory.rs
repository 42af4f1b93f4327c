//! Finds nodes whose address in the cluster map is out of date.

use crate::link::{self, Link};
use crate::peer::{self, invalid};
use core::pin::pin;
use core::time::Duration;
use parking_lot::Mutex;
use ringfort_ordered::OrderedMap;
use ringfort_resolver::resolver;
use ringfort_ring::NodeId;
use ringfort_wire::hello::{Hello, HelloAck};
use ringfort_wire::{ClusterMap, PeerSecret};
use std::io;

/// How long the directory's address is tried alone before the map's is tried too. An outdated address may be silent
/// instead of refusing, so the two cannot be tried one after the other.
const HEAD_START: Duration = Duration::from_millis(100);

/// A second peer address for each node: the one in the config file, or one that the node has reported since.
#[derive(Debug, Default)]
pub struct Directory(Mutex<OrderedMap<NodeId, String>>);

impl Directory {
    /// Records an address of a node, and starts resolving its name.
    pub fn add(&self, node: NodeId, address: String) {
        resolver().prefetch(&address);
        self.0.lock().insert(node, address);
    }

    /// Like [`link::connect_within`], but connects to a member at the directory's address or the map's, whichever answers
    /// first.
    ///
    /// # Errors
    /// The node answers at neither address, or refuses the link.
    pub async fn connect_within(
        &self,
        time: Duration,
        map: &ClusterMap,
        node: &NodeId,
        hello: &Hello,
        secret: Option<&PeerSecret>,
    ) -> io::Result<(Link, HelloAck)> {
        let check = |ack: &HelloAck| {
            peer::expect_node(ack, node)?;
            match ack.cluster_id {
                id if id == map.cluster_id => Ok(()),
                0 => Err(io::Error::other("the node has no cluster map yet")),
                _ => Err(invalid("the node is not in this cluster")),
            }
        };
        let at =
            |address: String| async move { link::connect_within(time, &address, hello, secret, check).await };
        let mapped = map.node(node).ok_or_else(|| invalid("the node has left the cluster"))?.peer.clone();
        let recorded = self.0.lock().get(node).filter(|recorded| **recorded != mapped).cloned();
        let Some(recorded) = recorded else { return at(mapped).await };
        let (mut first, mut second) = (pin!(at(recorded)), pin!(at(mapped)));
        let (outcome, other) = tokio::select! {
            outcome = &mut first => (outcome, second),
            outcome = async { tokio::time::sleep(HEAD_START).await; second.as_mut().await } => (outcome, first),
        };
        match outcome {
            Ok(link) => Ok(link),
            // If both fail, prefer a refusal, which says more than a dead address.
            Err(error) => other.await.map_err(|later| if peer::is_refusal(&error) { error } else { later }),
        }
    }
}
