//! Keeps the read replies of one connection in order when one of them is late.
//!
//! A read is late if it is parked, runs long, or has a reply that is sent in parts. Later reads of the same connection
//! and group wait for it. Ids do not show which read is later, so a read is recorded here only if no earlier one still
//! waits for its execution. If an earlier one has to be repeated, `cancel_delay` removes the later one.

use ringfort_ordered::OrderedMap;
use ringfort_wire::GroupId;
use ringfort_wire::request::{CONNECTION_SHIFT, connection_of};
use std::num::NonZeroU16;

/// The reads of one link that are parked, take long or have a large reply. Each stays here until its reply has left.
#[derive(Debug, Default)]
pub(super) struct DelayedReads {
    /// The group of each delayed read, by request id. The ids of one connection are adjacent.
    groups: OrderedMap<u64, GroupId>,
    /// Groups of the reads that were removed, until the worker has checked them for waiting reads.
    released: Vec<GroupId>,
}

impl DelayedReads {
    pub(super) fn insert(&mut self, id: u64, group: GroupId) {
        self.groups.insert(id, group);
    }

    pub(super) fn contains(&self, id: u64) -> bool {
        self.groups.contains_key(&id)
    }

    /// Removes request `id`, because its reply has been sent or can no longer be overtaken.
    #[inline]
    pub(super) fn release(&mut self, id: u64) {
        if !self.groups.is_empty() {
            self.released.extend(self.groups.remove(&id));
        }
    }

    /// Whether a read other than `id` has the same connection and group.
    #[inline]
    pub(super) fn delays(&self, id: u64, group: GroupId) -> bool {
        let Some(connection) = connection_of(id).filter(|_| !self.groups.is_empty()) else { return false };
        self.of(connection).any(|(other, other_group)| other != id && other_group == group)
    }

    /// The id and the group of each read of a connection.
    #[inline]
    pub(super) fn of(&self, connection: NonZeroU16) -> impl Iterator<Item = (u64, GroupId)> {
        let first = u64::from(connection.get()) << CONNECTION_SHIFT;
        self.groups.range(first..=first | ((1 << CONNECTION_SHIFT) - 1)).map(|(id, group)| (*id, *group))
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = GroupId> {
        self.groups.values().copied()
    }

    #[inline]
    pub(super) fn take_released(&mut self) -> Option<GroupId> {
        self.released.pop()
    }
}
