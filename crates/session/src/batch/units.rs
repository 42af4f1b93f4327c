//! Tells which commands one operation can hold: those of one partition, or below feature level 11 those of one slot.

use super::Entry;
use crate::{Host, Slots};
use ringfort_resp::level;
use ringfort_ring::PartitionCount;

/// The cluster's partitions; `None` if each slot counts by itself.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Units(Option<PartitionCount>);

impl Units {
    pub(super) fn of(host: &dyn Host) -> Self {
        Self(host.map().filter(|map| map.feature_level >= level::ONE_PARTITION).map(|map| map.partitions))
    }

    /// Whether one operation can hold any commands.
    pub(super) fn are_one(self) -> bool {
        self.0 == Some(PartitionCount::ONE)
    }

    /// The partition or the slot that has all of `slots`; `None` if that is not known.
    #[inline]
    pub(super) fn unit_of(self, slots: Slots) -> Option<u16> {
        match slots {
            Slots::One(slot) => Some(self.0.map_or(slot.0, |partitions| partitions.of(slot).0)),
            Slots::Many if self.are_one() => Some(0),
            Slots::Many | Slots::None => None,
        }
    }

    /// Whether one partition executes two commands in their order.
    #[inline]
    pub(super) fn join(self, one: &Entry, other: &Entry) -> bool {
        one.unsharded == other.unsharded
            && self.unit_of(one.slots).is_some_and(|unit| Some(unit) == self.unit_of(other.slots))
    }
}

/// The slots of entries that travel as one EXEC.
pub(super) fn slots_of(entries: &[Entry]) -> Slots {
    let first = entries[0].slots;
    if entries.iter().all(|entry| entry.slots == first) { first } else { Slots::Many }
}
