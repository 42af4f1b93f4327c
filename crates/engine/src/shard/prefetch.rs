//! Prefetches the state of a group, so that its cache misses overlap.
//!
//! A worker visits each of its groups only briefly, and has evicted it from the CPU's cache by the next turn. With
//! hundreds of groups, loading that state one cache line after the other costs more than the instructions of an entry.

use super::{Group, Machine};
use ringfort_store::prefetch;
use std::ptr;

/// Most bytes at the start of an entry that are prefetched. The CPU follows the rest by itself.
const ENTRY_BYTES_MAX: usize = 512;
/// Most entries of a round that are prefetched.
const ENTRIES_MAX: usize = 4;

impl Group {
    /// Prefetches what proposing, appending or committing an entry reads.
    pub(crate) fn prefetch(&self) {
        prefetch(ptr::from_ref(self), 1);
        self.cx.raft.prefetch();
        prefetch(self.cx.replicas.peers.as_ptr(), self.cx.replicas.peers.len());
        if self.cx.raft.is_leader() {
            prefetch(self.cx.writes.inflight.as_slices().0.as_ptr(), 1);
        }
    }

    /// Prefetches the state machine, and the entries that it is about to apply.
    pub(crate) fn prefetch_machine(&self) {
        let Machine::Partition(machine) = &self.cx.machine else { return };
        prefetch(ptr::from_ref(&**machine), 1);
        for entry in self.taken_entries().iter().take(ENTRIES_MAX) {
            prefetch(entry.data.as_ptr(), entry.data.len().min(ENTRY_BYTES_MAX));
        }
    }

    /// Prefetches what the state machine points to. [`Group::prefetch_machine`] must come some time before.
    pub(crate) fn prefetch_machine_parts(&self) {
        let Machine::Partition(machine) = &self.cx.machine else { return };
        machine.prefetch_parts(&self.cx.long.turns);
        if let Some(proposal) = self.cx.writes.inflight.front() {
            prefetch(proposal.origins.as_ptr(), 1);
        }
    }
}
