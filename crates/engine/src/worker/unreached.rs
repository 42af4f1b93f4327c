//! The peers to which a node cannot open a link, for its log, `ringfort status` and its Sentinel port.
//!
//! TCP needs both directions, so packets that are lost in one of them usually make both nodes list each other.

use parking_lot::Mutex;
use ringfort_ordered::OrderedSet;
use ringfort_ring::NodeId;
use std::io;

/// How long all attempts must fail before a peer is listed. A quick restart takes less.
pub(super) const UNREACHED_AFTER_US: u64 = 3_000_000;

/// The members that the first worker has not reached for some seconds.
#[derive(Debug, Default)]
pub struct UnreachedPeers(Mutex<OrderedSet<NodeId>>);

impl UnreachedPeers {
    /// The peers that are listed now.
    pub fn all(&self) -> OrderedSet<NodeId> {
        self.0.lock().clone()
    }

    /// Lists `peer`, and logs that once. A closed port is left to the event that the peer is lost or stopping.
    pub fn add(&self, peer: &NodeId, error: &io::Error) {
        if self.0.lock().insert(peer.clone()) && error.kind() != io::ErrorKind::ConnectionRefused {
            ringfort_net::event!(WARN, %peer, %error, "this node cannot reach a peer");
        }
    }

    /// Returns whether `peer` was listed.
    pub(super) fn remove(&self, peer: &NodeId) -> bool {
        self.0.lock().remove(peer)
    }
}
