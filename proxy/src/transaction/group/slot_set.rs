//! An exact set of slots.

use ringfort_ring::{SLOTS, Slot};

#[derive(Debug, Clone)]
pub(in crate::transaction) struct SlotSet([u64; SLOTS as usize / 64]);

impl Default for SlotSet {
    fn default() -> Self {
        Self([0; _])
    }
}

impl SlotSet {
    pub(in crate::transaction) fn insert(&mut self, slots: &[Slot]) {
        slots.iter().for_each(|Slot(slot)| self.0[usize::from(slot / 64)] |= 1 << (slot % 64));
    }

    pub(in crate::transaction) fn remove(&mut self, slots: &[Slot]) {
        slots.iter().for_each(|Slot(slot)| self.0[usize::from(slot / 64)] &= !(1 << (slot % 64)));
    }

    /// The first of `slots` that is in the set.
    pub(in crate::transaction) fn first_of(&self, slots: &[Slot]) -> Option<Slot> {
        slots.iter().copied().find(|Slot(slot)| self.0[usize::from(slot / 64)] & 1 << (slot % 64) != 0)
    }
}
