//! The model of the network: connections that behave like TCP.
//!
//! Each direction is a FIFO that never loses, repeats or reorders. A connection that breaks loses what is in flight,
//! and its two ends notice at different times. Separate connections are not ordered: leftover bytes of a broken one may
//! be read alongside its successor. So requests and Raft messages can arrive late, out of order, or twice if they were
//! resent (`world/network.rs`).

use std::collections::VecDeque;

/// Index of a host. Nodes come first, then proxies, then direct clients.
pub(crate) type Host = usize;

/// What a connection is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Use {
    /// Raft messages between two nodes, for all their workers.
    Peers,
    /// Large entries and catch-up between two nodes.
    Bulk,
    /// Requests of a proxy (end `a`) to a worker of a node (end `b`).
    Requests {
        /// The node's worker.
        worker: u16,
    },
    /// A link from the hub of a node's worker (end `a`) to a worker of any node (end `b`).
    Hub { hub: u16, worker: u16 },
    /// A client (end `a`) at the client port of a node (end `b`).
    Client {
        /// The node's worker.
        worker: u16,
    },
}

/// Bytes in flight.
#[derive(Debug)]
pub(crate) struct Packet {
    /// Arrival time, unless the direction is blocked then.
    pub(crate) at: u64,
    /// The destination worker.
    pub(crate) worker: u16,
    pub(crate) bytes: Vec<u8>,
}

/// One direction of a connection.
#[derive(Debug, Default)]
pub(crate) struct Stream {
    pub(crate) packets: VecDeque<Packet>,
    /// Whether a delivery event is scheduled for `packets`.
    pub(crate) is_scheduled: bool,
    /// Between nodes, the time at which the last packet has left its sender.
    pub(crate) busy_until: u64,
}

/// A connection between two hosts. The same value is reused each time they reconnect.
#[derive(Debug)]
pub(crate) struct Conn {
    pub(crate) ends: [Host; 2],
    pub(crate) what: Use,
    pub(crate) is_up: bool,
    /// For each end, whether it believes that the connection is up.
    pub(crate) knows: [bool; 2],
    /// Raised whenever the connection opens or breaks, so that stale events are ignored.
    pub(crate) life: u64,
    /// `streams[e]` goes to end `e`.
    pub(crate) streams: [Stream; 2],
    /// The id that the node's worker gave this link or client.
    pub(crate) number: u64,
    /// For a hub link: the hub's worker, and the id that it gave the link.
    pub(crate) hub_link: Option<(u16, ringfort_session::link::LinkId)>,
}

impl Conn {
    pub(crate) fn new(ends: [Host; 2], what: Use) -> Self {
        Self {
            ends,
            what,
            is_up: false,
            knows: [false; 2],
            life: 0,
            streams: [Stream::default(), Stream::default()],
            number: 0,
            hub_link: None,
        }
    }
}
