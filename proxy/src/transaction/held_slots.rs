//! The slots that leaders report as held by long transactions, of this proxy or any other.
//!
//! This only decides where others wait. A wrong or missing report changes no result.

use ringfort_ordered::OrderedMap;
use ringfort_ring::{PartitionId, Slot, UNSHARDED_DATABASES};
use ringfort_session::{ClientCommand, Slots};
use ringfort_wire::distributed::HoldReport;

/// How long a report counts, in µs. A leader repeats it every 100 ms.
const REPORT_US: u64 = 1_000_000;

/// The last report of each partition that has such slots, by its first held slot.
#[derive(Debug, Default)]
pub(crate) struct HeldSlots(OrderedMap<Slot, Reported>);

#[derive(Debug)]
struct Reported {
    partition: PartitionId,
    ranges: Vec<(Slot, Slot)>,
    until_us: u64,
}

impl HeldSlots {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn update(&mut self, HoldReport { partition, ranges, .. }: HoldReport, now_us: u64) {
        let first = ranges.first().map(|(first, _)| *first);
        if first.is_none_or(|first| !self.0.contains_key(&first)) {
            self.0.retain(|_, reported| reported.partition != partition);
        }
        self.0
            .extend(first.map(|first| (first, Reported { partition, ranges, until_us: now_us + REPORT_US })));
    }

    pub(crate) fn expire(&mut self, now_us: u64) {
        self.0.retain(|_, reported| now_us < reported.until_us);
    }

    /// Whether a command of one slot is going to wait.
    #[inline]
    pub(crate) fn delays(&self, command: &ClientCommand<'_>) -> bool {
        !self.is_empty()
            && matches!(command.slots, Slots::One(slot) if self.contains(slot))
            && !UNSHARDED_DATABASES.contains(&command.database())
    }

    #[inline(never)]
    pub(super) fn contains(&self, slot: Slot) -> bool {
        self.0.range(..=slot).next_back().is_some_and(|(_, Reported { ranges, .. })| {
            ranges
                .get(ranges.partition_point(|(_, last)| *last < slot))
                .is_some_and(|(first, _)| *first <= slot)
        })
    }

    /// The first of `slots` that is held.
    pub(super) fn first_of(&self, mut slots: impl Iterator<Item = Slot>) -> Option<Slot> {
        if self.is_empty() { None } else { slots.find(|slot| self.contains(*slot)) }
    }
}
