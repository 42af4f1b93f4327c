//! The lease under which a port judges its clients by its own copy of the users and functions
//! (`docs/internals/access-leases.md`).
//!
//! A paused or cut-off process cannot be told of a change, and must not keep the change from being answered. So a port serves
//! only while a [quorum](Quorums) of the nodes has recently vouched for its map, or while one node lends it the rest of its
//! own lease. Each node remembers its [`Grants`]. A change [holds everywhere](holds_everywhere) once no quorum is left without
//! it, and no grant from before it can still be used.
//!
//! All times are µs of the caller's monotonic clock. Only durations travel.

mod grants;
mod quorums;

pub use grants::{AccessReport, Grants, holds_everywhere};
use quorums::Quorums;
use ringfort_ordered::OrderedMap;
use ringfort_ring::NodeId;
use ringfort_wire::ClusterMap;
use serde::{Deserialize, Serialize};

/// The length of a lease, and so the time for which a silent process delays a change.
pub const LEASE_US: u64 = 2_000_000;
/// How long a node keeps a request waiting for a change. It is also the time between two renewals.
pub const RENEW_US: u64 = 500_000;
/// How long a node that has nothing to do keeps a request for a lease waiting, from level 11 on.
pub const CALM_RENEW_US: u64 = 1_000_000;
/// The meta group is late once less than this is left of its part. Answers that come in time leave 0.7 s.
const LATE_US: u64 = 500_000;
/// The nodes that a holder asks while the meta group is late. A node also asks those of so many of its own groups.
const LENDERS: usize = 10;
const OWN_GROUPS: usize = 4;

/// One run of a process that holds a lease. The numbers are random.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Holder {
    /// A node, which lends its lease to others.
    Node(u64),
    /// A proxy, or a node's proxy port.
    Proxy(u64),
    /// Whoever has a lease that the node does not know of, such as one from its previous run.
    Unknown,
}

/// Asks a node for a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRequest {
    /// Who asks.
    pub holder: Holder,
    /// The holder judges no further command by a map before this epoch.
    pub epoch: u64,
    /// Whether the node should wait up to [`RENEW_US`] for a change.
    pub may_wait: bool,
}

/// A node's answer. Its durations count from the arrival of the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The grant is valid only with a map of at least this epoch.
    pub epoch: u64,
    /// How long the node counts towards the holder's quorum.
    pub vouched_us: u64,
    /// How long the node's own lease lasts.
    pub lent_us: u64,
}

/// The lease of one holder.
#[derive(Debug)]
pub struct AccessLease {
    holder: Holder,
    /// The node that the holder is.
    own_node: Option<NodeId>,
    /// Until when each node vouches.
    vouched: OrderedMap<NodeId, u64>,
    until_us: u64,
    /// Until when a majority of the meta group vouches.
    meta_until_us: u64,
    /// The epoch of the last map, and the quorums of its meta group.
    meta_quorums: (u64, Quorums),
    /// Whether some partition of that map has a single replica.
    has_single_copy: bool,
    /// All quorums of that map, once they were needed.
    quorums: Option<Quorums>,
}

impl AccessLease {
    /// Creates the lease of `own_node`, or else of a proxy. It has not begun.
    pub fn new(random: u64, own_node: Option<NodeId>) -> Self {
        let holder = if own_node.is_some() { Holder::Node(random) } else { Holder::Proxy(random) };
        Self {
            holder,
            own_node,
            vouched: OrderedMap::new(),
            until_us: 0,
            meta_until_us: 0,
            meta_quorums: Default::default(),
            has_single_copy: false,
            quorums: None,
        }
    }

    /// Who holds the lease.
    pub fn holder(&self) -> Holder {
        self.holder
    }

    /// The nodes that must be asked, some of them twice. The meta group is enough while it answers, so a large cluster needs few links.
    pub fn needed<'a>(&self, map: &'a ClusterMap, now_us: u64) -> Vec<&'a NodeId> {
        let mut nodes: Vec<_> = map.meta.peers().map(|replica| &replica.node).collect();
        // A few others may lend a lease, or form a quorum with this node. If all asked all, a meta group that is late from overload
        // would be sent even more work.
        if let Holder::Node(random) | Holder::Proxy(random) = self.holder
            && self.is_meta_late(now_us)
        {
            let lenders =
                map.nodes.iter().cycle().skip(random as usize % map.nodes.len().max(1)).take(LENDERS);
            let own = map
                .groups
                .iter()
                .filter(|group| self.own_node.iter().any(|own| group.replica_on(own).is_some()));
            nodes.extend(lenders.map(|lender| &lender.id));
            nodes.extend(own.take(OWN_GROUPS).flat_map(|group| &group.replicas).map(|replica| &replica.node));
        }
        nodes
    }

    fn is_meta_late(&self, now_us: u64) -> bool {
        self.late_at_us() <= now_us
    }

    /// When other nodes than the meta group's will be needed, unless that answers.
    pub fn late_at_us(&self) -> u64 {
        self.meta_until_us.saturating_sub(LATE_US)
    }

    /// Returns the next request to `node`, from a holder that follows `map`.
    pub fn request(&self, node: &NodeId, map: &ClusterMap, now_us: u64) -> LeaseRequest {
        let may_wait = self.vouched.get(node).is_some_and(|until_us| now_us + LEASE_US / 2 < *until_us);
        LeaseRequest { holder: self.holder, epoch: map.epoch, may_wait }
    }

    /// Takes the answer to the request that was sent at `sent_us`. It is void if `map` is too old for it.
    pub fn receive(&mut self, node: &NodeId, grant: Grant, sent_us: u64, map: &ClusterMap) {
        if grant.epoch <= map.epoch {
            // Count from the request, because the answer may have been delayed for any time.
            self.vouched.insert(node.clone(), end_us(sent_us, grant.vouched_us));
            self.until_us = self.until_us.max(end_us(sent_us, grant.lent_us));
        }
    }

    /// Records that nothing has listened at the address of `node` at some time since `sent_us`.
    ///
    /// A node with the only copy of a partition needs no other for it, so it goes on serving when the others have died. A
    /// dead node answers no change, and waits for a lease's length after its start. But it may have answered one during a gap
    /// in this lease, so its death never begins one.
    pub fn handle_absence(&mut self, node: &NodeId, sent_us: u64, now_us: u64) {
        let own = self.own_node.as_ref().zip(self.quorums.as_ref());
        let has_only_copy = own.is_some_and(|(own, quorums)| quorums.has_only_copy(own));
        if has_only_copy && now_us < self.until_us {
            self.vouched.insert(node.clone(), end_us(sent_us, LEASE_US));
        }
    }

    /// Extends the lease as far as the nodes of `map` have vouched, and returns its end. `now_us` must have been read before
    /// `map`.
    pub fn renew(&mut self, map: &ClusterMap, now_us: u64) -> u64 {
        if self.meta_quorums.0 != map.epoch {
            (self.meta_quorums, self.quorums) = ((map.epoch, Quorums::of_groups(map, &[])), None);
            self.vouched.retain(|node, _| map.node(node).is_some());
            self.has_single_copy = map.groups.iter().any(|group| group.replicas.len() == 1);
        }
        let vouched_us = |node: &NodeId| match self.own_node.as_ref() == Some(node) {
            true => end_us(now_us, LEASE_US),
            false => self.vouched.get(node).copied().unwrap_or(0),
        };
        self.meta_until_us = self.meta_quorums.1.latest(vouched_us);
        self.until_us = self.until_us.max(self.meta_until_us);
        // A thousand partitions take time, and each step of a move makes a map.
        if self.is_meta_late(now_us) || self.has_single_copy {
            let quorums = self.quorums.get_or_insert_with(|| Quorums::of(map));
            self.until_us = self.until_us.max(quorums.latest(vouched_us));
        }
        self.until_us
    }
}

/// The end of a duration that another machine has measured, whose clock may be a tenth faster.
fn end_us(start_us: u64, duration_us: u64) -> u64 {
    if duration_us == 0 { 0 } else { start_us.saturating_add(duration_us / 10 * 9) }
}

#[cfg(test)]
mod tests;
