//! Finds the members of the [queues](super::queues) by their [names](HoldName).
//!
//! A member never waits under the name of a key: it takes the whole slot instead. So a slot's queue begins with any number of
//! different keys, which are all at its front. The members that name the whole slot follow in the order of the log. That is
//! also the order of this index.

use super::OpId;
use ringfort_wire::distributed::HoldName;
use std::collections::BTreeSet;

/// The queues of a partition, one after the other.
#[derive(Debug, Default)]
pub(super) struct NameIndex(BTreeSet<(HoldName, OpId)>);

impl NameIndex {
    pub(super) fn insert(&mut self, name: HoldName, id: OpId) {
        debug_assert!(!name.is_key() || self.first_conflict(name).is_none(), "nobody waits under a key");
        self.0.insert((name, id));
    }

    pub(super) fn remove(&mut self, name: HoldName, id: OpId) {
        let was_queued = self.0.remove(&(name, id));
        debug_assert!(was_queued, "a member stands in the queues under all its names");
    }

    /// The first entry that conflicts with `name`.
    pub(super) fn first_conflict(&self, name: HoldName) -> Option<(HoldName, OpId)> {
        if !name.is_key() {
            return self.rest_of_slot(HoldName::first_in(name.slot())).next();
        }
        // A whole slot follows its keys, so one lookup dismisses most keys.
        match self.rest_of_slot(name).next()? {
            (other, _) if other != name && other.is_key() => self.rest_of_slot(name.whole_slot()).next(),
            conflict => Some(conflict),
        }
    }

    /// The entries that conflict with `name`, and have no other such entry ahead of them. The earliest conflicting member is
    /// among them, and so is every conflicting hold that is granted.
    pub(super) fn front(&self, name: HoldName) -> impl Iterator<Item = (HoldName, OpId)> {
        let first = self.first_conflict(name);
        let first_key = first.filter(|(first, _)| first.is_key() && !name.is_key());
        let others = first_key.into_iter().flat_map(|(first, _)| self.rest_of_slot(first).skip(1));
        first.into_iter().chain(others.take_while(|(other, _)| other.is_key()))
    }

    /// The members that name a whole slot, in the order of the log.
    pub(super) fn of_whole_slot(&self, slot: u16) -> impl Iterator<Item = OpId> {
        self.rest_of_slot(HoldName::of_slot(slot)).map(|(_, id)| id)
    }

    fn rest_of_slot(&self, from: HoldName) -> impl Iterator<Item = (HoldName, OpId)> {
        self.0.range((from, OpId::MIN)..).copied().take_while(move |(name, _)| name.slot() == from.slot())
    }
}
