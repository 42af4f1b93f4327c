//! Tracks a client's latest writes, so that its reads see them.

use super::WriteNumber;
use crate::slot_filter::SlotFilter;
use ringfort_resp::Command;
use ringfort_ring::Slot;
use ringfort_session::{ClientCommand, Slots};

/// A client's writes since it last had none that was open.
#[derive(Debug, Default)]
pub(crate) struct LastWrites {
    /// The latest write in each partition, sorted by partition.
    numbers: Vec<(u16, WriteNumber)>,
    /// The slots that the writes may change.
    slots: SlotFilter,
}

impl LastWrites {
    /// The number of the latest write to partition `p`; 0 for none.
    pub(crate) fn get(&self, p: u16) -> WriteNumber {
        self.find(p).map_or(0, |at| self.numbers[at].1)
    }

    pub(crate) fn insert(&mut self, p: u16, number: WriteNumber) {
        match self.find(p) {
            Ok(at) => self.numbers[at].1 = number,
            Err(at) => self.numbers.insert(at, (p, number)),
        }
    }

    /// Records the slots that a write may change.
    #[inline]
    pub(crate) fn add_slots(&mut self, write: &ClientCommand<'_>) {
        match write.slots {
            // The slot of an EXEC is only that of its keys, and it may also hold commands without keys.
            Slots::One(slot) if write.spec.command != Command::Exec => self.slots.insert(slot),
            _ => self.slots = SlotFilter::ALL,
        }
    }

    /// Whether one of the writes may change `slot`.
    #[inline]
    pub(crate) fn may_change(&self, slot: Slot) -> bool {
        self.slots.may_contain(slot)
    }

    /// Forgets all writes, but keeps the allocation.
    #[inline]
    pub(crate) fn clear(&mut self) {
        if !self.numbers.is_empty() {
            self.numbers.clear();
            self.slots = SlotFilter::default();
        }
    }

    /// Gives each partition's latest write to its `factor` children, whose lanes continue its numbers.
    pub(crate) fn split(&mut self, factor: u16) {
        let of_children =
            |&(p, number): &(u16, WriteNumber)| (0..factor).map(move |i| (p * factor + i, number));
        self.numbers = self.numbers.iter().flat_map(of_children).collect();
    }

    fn find(&self, p: u16) -> Result<usize, usize> {
        self.numbers.binary_search_by_key(&p, |&(partition, _)| partition)
    }
}
