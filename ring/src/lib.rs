//! Maps keys to partitions and partitions to nodes. Everything here is a pure function without I/O.
//!
//! A key's [`slot`] never changes, and its [`PartitionId`] only when the partitions split. [`placement`] chooses the nodes.
//!
//! Read in this order: [`slot`], [`ring`], [`placement`] with its solver `flow`, [`zones`], [`room`], and [`mod@plan`].

mod flow;
pub mod placement;
pub mod plan;
pub mod ring;
pub mod room;
pub mod slot;
mod tags;
mod workers;
pub mod zones;

pub use placement::{NodeSpec, PlaceError, Placement, ReplicaSet, minimum_moves, place, place_by_shares};
pub use plan::{Move, Plan, plan};
pub use ring::{HashRing, TOKENS_PER_WEIGHT, WEIGHT_MAX};
pub use slot::{
    PartitionCount, PartitionCountError, PartitionId, SLOTS, Slot, UNSHARDED_DATABASES, slot_of,
    slot_of_pattern, unsharded_slot,
};
pub use tags::{ImpliedTags, ImpliedTagsError};

/// A node's name from the config file. Names are never reused.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub String);

impl core::fmt::Display for NodeId {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(&self.0)
    }
}
