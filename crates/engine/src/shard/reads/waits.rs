//! Decides whether a read has to wait because of its slots. Every read path asks here.
//!
//! The general path then waits. The fast path, a bundle and a follower decline the read, which sends it to the general
//! path.

use crate::shard::machine::PartitionMachine;
use crate::shard::machine::distributed::slots_of;
use crate::shard::{Context, Machine};
use ringfort_wire::distributed::HoldName;

/// Why a read may not be executed on the present state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::shard) struct SlotWaits {
    /// Whether a transaction holds one of the read's slots or any key in it, a write waits for one, or a key in one
    /// is reserved.
    pub(in crate::shard) has_queue: bool,
    /// The last batch with an [accepted](crate::shard::acceptance) write to one of the slots, unless it is applied.
    pub(in crate::shard) accepted_batch: Option<u64>,
}

impl SlotWaits {
    #[inline]
    pub(in crate::shard) fn must_wait(self) -> bool {
        self.has_queue || self.accepted_batch.is_some()
    }
}

impl Context {
    /// What a read must wait for. `slots` returns the read's slots, or none if it may touch any. It is called only if
    /// some read may have to wait.
    #[inline(always)]
    pub(in crate::shard) fn slot_waits<S: AsRef<[u16]>>(
        &self,
        slots: impl FnOnce(&PartitionMachine) -> S,
    ) -> SlotWaits {
        match &self.machine {
            Machine::Partition(machine)
                if machine.may_delay_commands() || self.writes.has_accepted_writes(&self.raft) =>
            {
                self.find_slot_waits(machine, slots(machine).as_ref())
            }
            _ => SlotWaits::default(),
        }
    }

    /// Like [`Self::slot_waits`], for an encoded read.
    #[inline(always)]
    pub(super) fn slot_waits_of(&self, read: &[u8]) -> SlotWaits {
        self.slot_waits(|machine| slots_of(read, machine.slots(), machine.store().implied_tags()))
    }

    /// The [accepted batch](SlotWaits::accepted_batch) that an encoded read must see.
    #[inline(always)]
    pub(super) fn accepted_batch_for(&self, read: &[u8]) -> Option<u64> {
        let slots = |machine: &PartitionMachine| match machine.may_use_any_slot(read, machine.read_rules()) {
            true => Default::default(),
            false => slots_of(read, machine.slots(), machine.store().implied_tags()),
        };
        self.slot_waits(slots).accepted_batch
    }

    #[inline(never)]
    fn find_slot_waits(&self, machine: &PartitionMachine, slots: &[u16]) -> SlotWaits {
        let queues = machine.queues();
        let has_queue = match slots {
            [] => !queues.is_empty(),
            _ => slots.iter().any(|slot| {
                queues.has_queue(*slot) || machine.meets_reservation(&[HoldName::of_slot(*slot)])
            }),
        };
        SlotWaits { has_queue, accepted_batch: self.writes.accepted_batch_in(&self.raft, slots) }
    }
}
