//! Keeps the reads of one connection in their order.
//!
//! A read may have to wait: for a lease, for the deletion of an expired key, or for room for a large reply. If a later read of
//! the same connection were executed meanwhile, the client could see a new value and then an old one. So the later read waits
//! too. Other connections are not held up.
//!
//! On a proxy's link, the later read also waits until the earlier reply has been sent. Otherwise a small reply could
//! overtake a large one, and if the link then broke, the proxy would repeat the large read and get a newer value.

use super::{Reads, WaitingRead};
use crate::shard::{Context, Origin, Ports};
use ringfort_ordered::OrderedMap;
use ringfort_session::hub::HUB_CLIENT;
use ringfort_wire::request::connection_of;

/// Identifies a client connection, as far as a replica can distinguish them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Connection {
    Proxy { link: u64, number: u16 },
    Node { worker: u16, client: u64 },
}

impl Connection {
    /// The connection of `origin`; `None` if its reads need no ordering.
    pub(super) fn of(origin: Origin) -> Option<Self> {
        match origin {
            Origin::Link { link, id } => {
                connection_of(id).map(|number| Self::Proxy { link, number: number.get() })
            }
            Origin::Client { worker, client, .. } if client != HUB_CLIENT => {
                Some(Self::Node { worker, client })
            }
            _ => None,
        }
    }
}

/// The connections that have waiting reads in one group, and whether those hold up later ones.
///
/// It may still list connections whose reads are gone, which only delays a read until the end of the turn.
#[derive(Debug, Default)]
pub(super) struct WaitingConnections(OrderedMap<Connection, bool>);

impl WaitingConnections {
    pub(super) fn add(&mut self, origin: Origin, delays_later_reads: bool) {
        if let Some(connection) = Connection::of(origin) {
            *self.0.entry(connection).or_default() |= delays_later_reads;
        }
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    fn get(&self, origin: Origin) -> Option<bool> {
        self.0.get(&Connection::of(origin)?).copied()
    }
}

impl Reads {
    /// Whether a newly arrived read must wait for an earlier one of its connection.
    #[inline]
    pub(super) fn follows_earlier_read(&self, cx: &Context, origin: Origin, ports: &impl Ports) -> bool {
        self.is_waiting() && self.connections.get(origin).is_some() || ports.has_delayed_read(cx.id, origin)
    }

    /// Removes the waiting reads of the connection of `origin`, and returns their origins for the caller to answer.
    pub(super) fn take_of_connection(&mut self, origin: Origin) -> Vec<Origin> {
        let Some(connection) = Connection::of(origin) else { return Vec::new() };
        let mut taken = Vec::new();
        self.connections.0.remove(&connection);
        self.waiting.retain(|read| {
            let is_taken = Connection::of(read.origin) == Some(connection);
            if is_taken {
                self.waiting_bytes -= read.body.len();
                taken.push(read.origin);
            }
            !is_taken
        });
        taken
    }

    /// Whether a waiting read must stay behind an earlier one. The reads ahead of it must already be registered in
    /// `connections`.
    pub(super) fn is_held_by_earlier_read(&self, cx: &Context, origin: Origin, ports: &impl Ports) -> bool {
        self.connections.get(origin) == Some(true) || ports.has_delayed_read(cx.id, origin)
    }
}

/// Whether a read that keeps waiting holds up the later ones of its connection.
///
/// A read that waits for a write of its session does not. Later reads wait for that write themselves, unless the
/// proxy has given it up. In that case the write may never arrive, and the proxy has resent this read.
pub(super) fn delays_later_reads(cx: &Context, read: &WaitingRead) -> bool {
    cx.partition().is_some_and(|machine| machine.is_applied(read.session, read.seq))
}
