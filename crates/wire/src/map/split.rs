//! What the map records of splits, in which all partitions are divided at one moment (`docs/internals/splits.md`).
//!
//! ```text
//! Announce --> an open attempt   partitions seal, and every member reports `Sealed` to the meta leader
//! Cancel   --> no attempt        partitions unseal
//! Decide   --> the new count     the map lists the parents
//! Settled  --> no parents        once every member has deleted their files
//! ```
//!
//! All of this needs level 8.

use super::{ClusterMap, MapGroup};
use ringfort_ordered::OrderedSet;
use ringfort_ring::{NodeId, PartitionCount, PartitionId};
use serde::{Deserialize, Serialize};

/// The most children that one split gives a partition that has siblings.
pub const FACTOR_MAX: u16 = 4;
/// The most children that a split gives an only partition, which has as many stripes as 16 partitions together.
pub const FIRST_FACTOR_MAX: u16 = PartitionCount::FEW.get() * FACTOR_MAX;

/// The most children that one split gives each of so many partitions.
pub const fn factor_max(count: PartitionCount) -> u16 {
    if count.get() == 1 { FIRST_FACTOR_MAX } else { FACTOR_MAX }
}

/// The answer to a request for a parent that has not executed it, and never will. No client sees it.
pub const NOT_EXECUTED: &[u8] = b"-TRYAGAIN the partition has split, and has not executed the command\r\n";

/// The term of a child's first snapshot point. Its leaders have later terms.
pub const CHILD_TERM: u64 = 1;

/// The bits of a log index from this one upwards count the group's earlier incarnations.
pub const INCARNATION_SHIFT: u32 = 40;

/// The log index at which an incarnation starts, and so that of a child's first snapshot point.
pub const fn first_index(incarnation: u32) -> u64 {
    (incarnation.saturating_sub(1) as u64) << INCARNATION_SHIFT
}

/// A group id needs 11 bits, and a cluster splits at most seven times.
const SPLITS_SHIFT: u32 = 13;

/// Names the count that a partition number or group id refers to, by the number of splits in its top three bits.
#[inline]
pub const fn with_splits(number: u16, splits: u8) -> u16 {
    number | (splits as u16) << SPLITS_SHIFT
}

/// The number of splits that [`with_splits`] has added.
#[inline]
pub const fn splits_of(number: u16) -> u8 {
    (number >> SPLITS_SHIFT) as u8
}

/// The plain number that [`with_splits`] was given.
#[inline]
pub const fn without_splits(number: u16) -> u16 {
    number & ((1 << SPLITS_SHIFT) - 1)
}

/// The partitions of the count `new` that have the slots of `parent`, which must be below the smaller count `old`.
pub fn children_of(
    parent: PartitionId,
    old: PartitionCount,
    new: PartitionCount,
) -> impl Iterator<Item = PartitionId> + Clone {
    let (first, last) = old.slots(parent);
    (new.of(first).0..=new.of(last).0).map(PartitionId)
}

/// The partition of the count `old` that had the slots of `child`, which must be below the larger count `new`.
pub const fn parent_of(child: PartitionId, old: PartitionCount, new: PartitionCount) -> PartitionId {
    old.of(new.slots(child).0)
}

/// A step of a split. Each is idempotent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SplitStep {
    /// An operator opens an attempt.
    Announce {
        /// One above [`ClusterMap::last_split_number`], so that a resent request opens no second attempt.
        number: u64,
        /// The new count.
        partitions: PartitionCount,
    },
    /// All replicas of a node have applied the seal, and its logs are synced. The meta leader collects these reports
    /// without logging them, so a node repeats its own while the attempt is open.
    Sealed {
        /// The attempt.
        number: u64,
        /// The node.
        node: NodeId,
        /// The id of its data folder.
        #[serde(with = "super::hex")]
        store_id: u128,
    },
    /// Some replicas of a node have yet to apply the seal. This only serves to explain a cancellation, and is not logged.
    Waiting {
        /// The attempt.
        number: u64,
        /// The node.
        node: NodeId,
        /// The partitions of those replicas.
        partitions: Vec<u16>,
    },
    /// The meta leader has the report of every member.
    Decide {
        /// The attempt.
        number: u64,
    },
    /// The meta leader has waited for the reports in vain.
    Cancel {
        /// The attempt.
        number: u64,
        /// What was in the way, for the operator.
        reason: String,
    },
    /// A node has stored the new map, and has no file of a parent left.
    Settled {
        /// The attempt that was decided.
        number: u64,
        /// The node.
        node: NodeId,
    },
}

/// An attempt that is neither decided nor cancelled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SplitAttempt {
    /// Above that of every earlier attempt, and at least 1.
    pub number: u64,
    /// The new count.
    pub partitions: PartitionCount,
}

/// The partitions before the last split.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parents {
    /// The attempt that sealed them.
    pub number: u64,
    /// The old count.
    pub partitions: PartitionCount,
    /// Their groups at the decision; index = partition.
    pub groups: Vec<MapGroup>,
    /// The first incarnation of every child.
    pub incarnation: u32,
    /// The members that may still have files of parents.
    pub unsettled: OrderedSet<NodeId>,
}

/// The splits of a cluster. Only the meta group changes them.
///
/// # Invariants
/// - `former_counts`, the map's count and `announced` ascend, each by at most its [`factor_max`].
/// - `parents` has the last of `former_counts`, and is `None` while an attempt is open.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitState {
    /// The number of the last attempt.
    pub number: u64,
    /// The count that the last attempt wants, while it is open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub announced: Option<PartitionCount>,
    /// What was in the way of the last attempt, if it was cancelled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancelled: Option<String>,
    /// The count before each decided split, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_counts: Vec<PartitionCount>,
    /// See [`ClusterMap::parents`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parents: Option<Parents>,
    /// Whether the ring has yet to place the children of the last split.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub needs_placement: bool,
}

impl ClusterMap {
    /// `None` before the first attempt.
    #[inline]
    pub fn split_state(&self) -> Option<&SplitState> {
        self.state().split.as_deref()
    }

    /// The caller raises the epoch.
    pub fn split_state_mut(&mut self) -> &mut SplitState {
        self.state_mut().split.get_or_insert_default()
    }

    /// The open attempt.
    #[inline]
    pub fn split_attempt(&self) -> Option<SplitAttempt> {
        let state = self.split_state()?;
        Some(SplitAttempt { number: state.number, partitions: state.announced? })
    }

    /// The number of the last attempt, be it open, cancelled or decided; 0 before the first.
    pub fn last_split_number(&self) -> u64 {
        self.split_state().map_or(0, |state| state.number)
    }

    /// The number of decided splits.
    #[inline]
    pub fn splits(&self) -> u8 {
        self.split_state().map_or(0, |state| state.former_counts.len() as u8)
    }

    /// The count after this many splits; `None` if the map has had fewer.
    pub fn partitions_after(&self, splits: u8) -> Option<PartitionCount> {
        if splits == self.splits() {
            return Some(self.partitions);
        }
        self.split_state()?.former_counts.get(usize::from(splits)).copied()
    }

    /// The partitions before the last split, until every member has settled, lost its data folder or left.
    pub fn parents(&self) -> Option<&Parents> {
        self.split_state()?.parents.as_ref()
    }

    /// Whether the partitions are those of `earlier`, or have come from them by splits.
    pub fn descends_from(&self, earlier: &Self) -> bool {
        self.partitions_after(earlier.splits()) == Some(earlier.partitions)
    }

    /// Checks the invariants of [`SplitState`] in a map that was read.
    pub(super) fn has_sound_splits(&self) -> bool {
        let Some(state) = self.split_state() else { return true };
        let counts = state.former_counts.iter().copied().chain([self.partitions]).chain(state.announced);
        counts.is_sorted_by(|old, new| is_one_split(*old, *new))
            && state.parents.as_ref().is_none_or(|parents| {
                state.announced.is_none()
                    && state.former_counts.last() == Some(&parents.partitions)
                    && parents.groups.len() == usize::from(parents.partitions.get())
            })
    }
}

/// Whether one split leads from the count `old` to `new`.
pub const fn is_one_split(old: PartitionCount, new: PartitionCount) -> bool {
    new.get() > old.get() && new.get() <= old.get() * factor_max(old)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_names_its_count() {
        assert_eq!(with_splits(1024, 0), 1024);
        for (number, splits) in [(0, 1), (1023, 3), (1024, 6)] {
            let named = with_splits(number, splits);
            assert_eq!((without_splits(named), splits_of(named)), (number, splits));
        }
    }

    #[test]
    fn children_have_the_slots_of_their_parent() {
        let [old, new] = [16, 64].map(|count| PartitionCount::new(count).unwrap());
        let children = children_of(PartitionId(15), old, new);
        assert!(children.clone().eq([60, 61, 62, 63].map(PartitionId)));
        assert!(children.map(|child| parent_of(child, old, new)).all(|parent| parent.0 == 15));
    }
}
