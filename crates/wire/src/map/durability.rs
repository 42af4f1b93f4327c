//! Changes `durability` on a running cluster (`docs/internals/durability.md`).
//!
//! After a power loss, a node trusts its log if the map in its data folder says `fsync`. So a change to `fsync` sets
//! [`ClusterMap::fsync`] last, once every node has synced its log and waits for syncs. A change to `buffered` clears it
//! first, and each node goes on waiting for syncs until it has stored that map.

use super::ClusterMap;
use crate::meta::MetaError;
use ringfort_ordered::OrderedSet;
use ringfort_ring::NodeId;
use serde::{Deserialize, Serialize};

/// The last change of the durability.
///
/// # Invariants
/// - `awaited` is empty while [`ClusterMap::fsync`] is set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DurabilityChange {
    epoch: u64,
    #[serde(default, skip_serializing_if = "OrderedSet::is_empty")]
    awaited: OrderedSet<NodeId>,
}

/// A step of a change of the durability. Each is idempotent, and needs level 7.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DurabilityStep {
    /// An operator asks for a durability.
    Request {
        /// Whether it is `fsync`.
        fsync: bool,
        /// The [`planned_epoch`](ClusterMap::planned_epoch) of the map that the request is based on, for compare-and-set.
        planned_epoch: u64,
    },
    /// A node has stored the request for `fsync`, waits for syncs, and has synced all that it acknowledged before.
    Synced {
        /// The node.
        node: NodeId,
        /// The [epoch](DurabilityChange::epoch) of the request.
        epoch: u64,
    },
}

impl DurabilityChange {
    /// The state of a cluster that still has its first durability.
    const NONE: &Self = &Self { epoch: 0, awaited: OrderedSet::new() };

    /// The epoch at which the change was requested; 0 if there has been none.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// The nodes that have yet to sync their logs before the cluster promises `fsync`. Empty once the change is over.
    pub fn awaited(&self) -> &OrderedSet<NodeId> {
        &self.awaited
    }
}

impl ClusterMap {
    /// The last change of the durability.
    pub fn durability_change(&self) -> &DurabilityChange {
        self.state().durability.as_deref().unwrap_or(DurabilityChange::NONE)
    }

    /// Whether the durability is `fsync`, or is changing to it.
    pub fn wants_fsync(&self) -> bool {
        self.fsync || !self.durability_change().awaited.is_empty()
    }

    /// Applies a step, and raises the epoch if it has an effect.
    ///
    /// # Errors
    /// A request was planned before another change of the cluster.
    pub fn change_durability(&mut self, step: &DurabilityStep) -> Result<(), MetaError> {
        match step {
            // Check for a repeat before checking the epoch, which the first copy of a resent request has raised.
            DurabilityStep::Request { fsync, .. } if *fsync == self.wants_fsync() => {}
            DurabilityStep::Request { planned_epoch, .. } if *planned_epoch != self.planned_epoch => {
                return Err(MetaError::Outdated);
            }
            DurabilityStep::Request { fsync, .. } => {
                self.epoch += 1;
                self.planned_epoch = self.epoch;
                // A replica that is added later starts from a map with this request, so it never acknowledges early.
                let awaited = if *fsync { self.holders().cloned().collect() } else { OrderedSet::new() };
                self.state_mut().durability = Some(Box::new(DurabilityChange { epoch: self.epoch, awaited }));
                self.fsync = false;
            }
            // A report on an earlier request is void: the node may have acknowledged unsynced writes since.
            DurabilityStep::Synced { node, epoch } if *epoch == self.durability_change().epoch => {
                self.stop_awaiting(|awaited| awaited == node);
            }
            DurabilityStep::Synced { .. } => {}
        }
        Ok(())
    }

    /// Stops waiting for the nodes whose replicas have all left their groups, so that a dead node can be removed or
    /// replaced during a change to `fsync`.
    pub fn advance_durability(&mut self) {
        if !self.durability_change().awaited.is_empty() {
            let holders: OrderedSet<&NodeId> = self.holders().collect();
            let awaited = self.durability_change().awaited.iter();
            let emptied: Vec<NodeId> = awaited.filter(|node| !holders.contains(node)).cloned().collect();
            self.stop_awaiting(|node| emptied.contains(node));
        }
    }

    /// The node of each replica of a partition. The meta group always syncs.
    fn holders(&self) -> impl Iterator<Item = &NodeId> {
        self.groups.iter().flat_map(|group| group.peers().map(|replica| &replica.node))
    }

    fn stop_awaiting(&mut self, is_done: impl Fn(&NodeId) -> bool) {
        let Some(change) = &mut self.state_mut().durability else { return };
        let before = change.awaited.len();
        change.awaited.retain(|node| !is_done(node));
        if change.awaited.len() < before {
            self.fsync = change.awaited.is_empty();
            self.epoch += 1;
        }
    }
}
