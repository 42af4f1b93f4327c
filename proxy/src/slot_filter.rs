//! A small set of slots, for keeping a client's reads behind its earlier commands.

use ringfort_ring::Slot;

/// A set of slots that may report a false member, but misses none. Slots that are equal modulo 1024 share a bit.
#[derive(Debug, Default)]
pub(crate) struct SlotFilter([u64; 16]);

impl SlotFilter {
    pub(crate) const ALL: Self = Self([u64::MAX; 16]);

    #[inline]
    pub(crate) fn insert(&mut self, Slot(slot): Slot) {
        self.0[usize::from(slot / 64 % 16)] |= 1 << (slot % 64);
    }

    #[inline]
    pub(crate) fn may_contain(&self, Slot(slot): Slot) -> bool {
        self.0[usize::from(slot / 64 % 16)] & 1 << (slot % 64) != 0
    }
}
