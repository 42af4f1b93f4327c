//! Eviction while each partition has a fixed, equal share of `maxmemory`, as it has below
//! [`level::BOUNDS`](ringfort_wire::level::BOUNDS).
//!
//! An entry starts with the evictions that make room for its own writes. The applied bytes, plus the growth of all
//! entries in flight, minus what those delete, must fit the quota. Growth is an upper bound
//! ([`Store::growth_max`](ringfort_store::Store::growth_max)).
//!
//! A victim survives if a write in flight changes it. If that leaves the partition over its quota, or nothing more can
//! be evicted, the leader waits for the entries in flight before it proposes another.

use super::{Change, evicting, growth_max, push_evictions};
use crate::shard::write_queue::Batch;
use crate::shard::{Group, Machine, Origin};
use ringfort_wire::entry::{EntryBuilder, OPS_MAX};

/// Base number of keys that one entry may evict. Its writes raise the limit.
pub(super) const VICTIMS_MAX: usize = 256;
/// Additional victims allowed per write in the entry.
pub(super) const VICTIMS_PER_WRITE: usize = 2;
/// Alternatively, one additional victim per this many bytes, the minimum for a key of MSET. A single write or EXEC may
/// add thousands of keys.
const WRITTEN_BYTES_PER_VICTIM: usize = 8;

impl Group {
    /// Queues an entry that only evicts, if the limit was lowered and there are no writes to carry the evictions.
    pub(crate) fn evict_excess(&mut self) {
        let Machine::Partition(machine) = &self.machine else { return };
        let store = machine.store();
        let is_over =
            evicting(machine).is_some_and(|quota| quota < store.logical_bytes()) && !store.is_full();
        let is_idle = self.queue.is_empty() && self.inflight.is_empty();
        if is_over && is_idle && self.raft.is_leader() && self.budget().is_none() {
            self.queue.start_batch();
        }
    }

    /// Prepends the evictions that make room for `batch`, and records both in `change`. The entry also holds
    /// `deletions` deletions of expired keys, which `change` already counts.
    ///
    /// # Errors
    /// Returns the batch unchanged if it must wait until the log is applied.
    pub(super) fn evict_for(
        &mut self,
        batch: Batch,
        deletions: usize,
        change: &mut Change,
    ) -> Result<Batch, Batch> {
        let Machine::Partition(machine) = &self.machine else { return Ok(batch) };
        let Some(quota) = evicting(machine) else { return Ok(batch) };
        let store = machine.store();
        // Wait for the log to be applied if the estimate is unreliable. The growth of a previous leader's entries, or
        // of entries proposed before the limit, is unknown. And a victim may have survived because a write in flight
        // changed it, which can recur until none is in flight.
        let is_over = quota < store.logical_bytes() && !self.inflight.is_empty();
        let grown: Option<u64> = self.inflight.iter().map(|i| i.change.growth).sum();
        let Some(grown) = grown.filter(|_| !is_over && self.raft.is_own_term_applied()) else {
            self.memory.await_index = self.raft.last_index();
            return Err(batch);
        };
        // Estimate the size after all entries in flight and this batch.
        let growth = growth_max(store, batch.builder.ops().flatten()).bytes;
        change.growth = Some(growth);
        let freed = change.freed + self.inflight.iter().map(|i| i.change.freed).sum::<u64>();
        let expected = (store.logical_bytes() + grown).saturating_sub(freed) + growth;
        let Some(excess) = expected.checked_sub(quota).filter(|excess| *excess > 0) else {
            return Ok(batch);
        };
        // Choose victims for the excess, up to a count that bounds the entry's work.
        let writes = batch.origins.len();
        let earned = (VICTIMS_PER_WRITE * writes).max(batch.builder.bytes_len() / WRITTEN_BYTES_PER_VICTIM);
        let most = (VICTIMS_MAX + earned).min(OPS_MAX - writes - deletions);
        self.memory.evictor.spare_slots(machine.queues().held_slots());
        let victims = store.victims(&mut self.memory.evictor, excess, most);
        let (mut builder, mut evicted) = (EntryBuilder::default(), Change::default());
        push_evictions(&victims, &mut self.memory.evictor, &mut builder, &mut evicted);
        // Too few keys can be evicted now. Those written by the entries in flight become candidates once they are
        // applied.
        if evicted.freed < excess && builder.len() < most && !self.inflight.is_empty() {
            self.memory.forget(&evicted);
            self.memory.await_index = self.raft.last_index();
            return Err(batch);
        }
        change.freed += evicted.freed;
        change.victims.append(&mut evicted.victims);
        let evictions = builder.len();
        builder.append(&batch.builder);
        let origins = std::iter::repeat_n(Origin::None, evictions).chain(batch.origins).collect();
        Ok(Batch { number: batch.number, builder, origins })
    }
}
