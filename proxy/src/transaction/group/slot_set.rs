//! An exact set of slots.

use ringfort_ring::{SLOTS, Slot};

#[derive(Debug, Clone)]
pub(super) struct SlotSet([u64; SLOTS as usize / 64]);

impl Default for SlotSet {
    fn default() -> Self {
        Self([0; _])
    }
}

impl SlotSet {
    pub(super) fn insert(&mut self, slots: &[Slot]) {
        slots.iter().for_each(|Slot(slot)| self.0[usize::from(slot / 64)] |= 1 << (slot % 64));
    }

    pub(super) fn remove(&mut self, slots: &[Slot]) {
        slots.iter().for_each(|Slot(slot)| self.0[usize::from(slot / 64)] &= !(1 << (slot % 64)));
    }

    /// The first of `slots` that is in the set.
    pub(super) fn first_of(&self, slots: &[Slot]) -> Option<Slot> {
        slots.iter().copied().find(|Slot(slot)| self.0[usize::from(slot / 64)] & 1 << (slot % 64) != 0)
    }
}
