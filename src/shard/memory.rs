//! Enforces `maxmemory` in one group: what the leader proposes to keep the partition within its quota.
//!
//! Every replica refuses the same writes, because [`PartitionMachine::apply`](super::machine::PartitionMachine::apply)
//! checks a limit that was set through the log. Only the leader chooses victims, using access statistics that it alone
//! has.
//!
//! Under an evicting policy, an entry starts with the evictions that make room for its own writes. The applied bytes,
//! plus the growth of all entries in flight, minus what those delete, must fit the quota. Growth is an upper bound
//! ([`Store::growth_max`](ringfort_store::Store::growth_max)).
//!
//! A victim survives if a write in flight changes it. If that leaves the partition over its quota, or nothing more can
//! be evicted, the leader waits for the entries in flight before it proposes another. Expired keys are deleted before
//! any other key is evicted; see `expiry.rs`.

use super::machine::{PartitionMachine, parse};
use super::{Batch, ENTRY_BYTES, Group, Machine, OPS_MAX, Origin};
use ringfort_resp::Command;
use ringfort_store::{Evictor, ExpiredKey, MemoryLimit, Policy, Store, Thresholds};
use ringfort_wire::entry::{EntryBuilder, Op, OpKind};
use ringfort_wire::settings::{
    HASH_MAX_LISTPACK_ENTRIES, HASH_MAX_LISTPACK_VALUE, LFU_DECAY_TIME, LFU_LOG_FACTOR, MAXMEMORY,
    MAXMEMORY_POLICY, MAXMEMORY_SAMPLES, SET_MAX_INTSET_ENTRIES, SET_MAX_LISTPACK_ENTRIES,
    SET_MAX_LISTPACK_VALUE, ZSET_MAX_LISTPACK_ENTRIES, ZSET_MAX_LISTPACK_VALUE,
};
use ringfort_wire::transaction::Commands;
use ringfort_wire::{ClusterMap, level};
use std::collections::BTreeMap;

/// Base number of keys that one entry may evict. Its writes raise the limit.
const VICTIMS_MAX: usize = 256;
/// Additional victims allowed per write in the entry.
const VICTIMS_PER_WRITE: usize = 2;
/// Alternatively, one additional victim per this many bytes, the minimum for a key of MSET. A single write or EXEC may
/// add thousands of keys.
const WRITTEN_BYTES_PER_VICTIM: usize = 8;
/// Most writes per entry under an evicting policy, which leaves room in the entry for their victims.
const WRITES_MAX: usize = (OPS_MAX - VICTIMS_MAX) / (VICTIMS_PER_WRITE + 1);
/// Under an evicting policy, an entry's writes are limited to the quota divided by this.
const ENTRIES_PER_QUOTA: u64 = 16;
/// Lower bound of that per-entry limit, for tiny quotas.
const ENTRY_BYTES_MIN: u64 = 256;

/// A leader's eviction state.
#[derive(Debug)]
pub(super) struct Memory {
    evictor: Evictor,
    /// Nothing is proposed until this index is applied, because only then can the keys that it writes be evicted.
    pub(super) await_index: u64,
    /// The limit is not proposed again until this batch is applied.
    limit_after_batch: u64,
    /// Keys that this node evicted as a leader.
    pub(super) evicted_keys: u64,
}

/// The effect of an entry in flight on memory use.
#[derive(Debug, Default)]
pub(super) struct Change {
    /// Upper bound on the logical bytes that its writes add. `None` if it was proposed while the policy did not evict.
    growth: Option<u64>,
    /// Encoded size of its writes.
    pub(super) written_bytes: u64,
    /// Logical bytes that [`super::expiry`] expects its writes to add, scripts included; 0 if not computed.
    pub(super) expected_growth: u64,
    /// Logical bytes that its victims and its expired keys free.
    pub(super) freed: u64,
    /// Names of the keys that it removes, which must not be chosen as victims meanwhile.
    victims: Vec<u64>,
}

impl Change {
    /// Records that the entry only deletes.
    pub(super) fn add_no_writes(&mut self) {
        (self.growth, self.expected_growth) = (Some(0), 0);
    }

    /// The best estimate of the logical bytes that the entry's writes add.
    pub(super) fn estimated_growth(&self) -> u64 {
        self.growth.unwrap_or_else(|| rough_growth(self.written_bytes)).max(self.expected_growth)
    }
}

/// How much some writes make the keyspace grow.
#[derive(Debug)]
pub(super) struct Growth {
    /// Logical bytes: an upper bound, except for scripts.
    pub(super) bytes: u64,
    /// Whether the writes include a script, whose arguments do not reveal how much it stores.
    pub(super) has_scripts: bool,
}

/// The limit of each partition: an equal share of the cluster's `maxmemory`.
///
/// While a new limit propagates, some partitions have the old share and some the new. The sum never exceeds the larger
/// of the two `maxmemory` values.
pub fn share(map: &ClusterMap) -> MemoryLimit {
    let number = |name: &str| map.setting_integer(name).cast_unsigned();
    let word = |name: &str| number(name).min(u32::MAX.into()) as u32;
    // A replica at an earlier level cannot decode a limit with non-default thresholds.
    let since =
        |level: u16, name: &str, usual: u32| if map.feature_level < level { usual } else { word(name) };
    let usual = Thresholds::default();
    MemoryLimit {
        quota_bytes: number(MAXMEMORY).div_ceil(map.partitions.get().into()),
        policy: Policy::parse(map.setting(MAXMEMORY_POLICY)).unwrap_or_default(),
        samples: word(MAXMEMORY_SAMPLES),
        lfu_log_factor: word(LFU_LOG_FACTOR),
        lfu_decay_min: word(LFU_DECAY_TIME),
        thresholds: if map.feature_level < level::COLLECTIONS {
            usual
        } else {
            Thresholds {
                hash_entries: word(HASH_MAX_LISTPACK_ENTRIES),
                hash_value_bytes: word(HASH_MAX_LISTPACK_VALUE),
                set_integers: word(SET_MAX_INTSET_ENTRIES),
                set_entries: word(SET_MAX_LISTPACK_ENTRIES),
                set_value_bytes: word(SET_MAX_LISTPACK_VALUE),
                sorted_set_entries: since(level::LISTS, ZSET_MAX_LISTPACK_ENTRIES, usual.sorted_set_entries),
                sorted_set_value_bytes: since(
                    level::LISTS,
                    ZSET_MAX_LISTPACK_VALUE,
                    usual.sorted_set_value_bytes,
                ),
            }
        },
    }
}

impl Memory {
    pub(super) fn new(seed: u64) -> Self {
        Self { evictor: Evictor::new(seed), await_index: 0, limit_after_batch: 0, evicted_keys: 0 }
    }

    /// Resets the state of a leader term that has ended. `changes` are those of its lost entries.
    pub(super) fn reset_for_new_term(&mut self, changes: impl Iterator<Item = Change>) {
        (self.await_index, self.limit_after_batch) = (0, 0);
        changes.for_each(|change| self.forget(&change));
    }

    /// Keeps keys that an entry deletes anyway from being evicted too, which would count their bytes twice.
    pub(super) fn exclude(&mut self, keys: &[ExpiredKey], change: &mut Change) {
        change.victims.extend(keys.iter().map(|key| self.evictor.exclude(key.name())));
    }

    /// Releases the victims of an entry that was applied or lost.
    pub(super) fn forget(&mut self, change: &Change) {
        change.victims.iter().for_each(|hash| self.evictor.forget(*hash));
    }
}

impl Group {
    /// Proposes `limit` if it differs from the one in force. Level-triggered: call it periodically.
    pub fn follow_limit(&mut self, limit: &MemoryLimit) {
        let Machine::Partition(machine) = &self.machine else { return };
        let is_same = machine.store().limit() == limit;
        let is_proposed = !self.is_batch_done(self.memory.limit_after_batch);
        if is_same || is_proposed || !self.raft.is_own_term_applied() || !self.raft.is_leader() {
            return;
        }
        let body = limit.encode();
        self.push(
            Origin::None,
            &Op { kind: OpKind::Limit, database: 0, session: 0, seq: 0, acked: 0, body: &body },
        );
        self.memory.limit_after_batch = self.last_batch;
    }

    /// Queues an entry that only evicts, if the limit was lowered and there are no writes to carry the evictions.
    pub fn evict_excess(&mut self) {
        let Machine::Partition(machine) = &self.machine else { return };
        let store = machine.store();
        let is_over =
            evicting(machine).is_some_and(|quota| quota < store.logical_bytes()) && !store.is_full();
        if is_over && self.raft.is_leader() && self.queue.is_empty() && self.inflight.is_empty() {
            self.queue_batch();
        }
    }

    /// Keys that this replica evicted while it led.
    pub fn evicted_keys(&self) -> u64 {
        self.memory.evicted_keys
    }

    /// The most bytes and operations that a new entry may have.
    pub(super) fn entry_bounds(&self) -> (usize, usize) {
        match &self.machine {
            Machine::Partition(machine) if let Some(quota) = evicting(machine) => {
                let bytes = (quota / ENTRIES_PER_QUOTA).clamp(ENTRY_BYTES_MIN, ENTRY_BYTES as u64);
                (bytes as usize, WRITES_MAX)
            }
            _ => (self.limits.entry_bytes, OPS_MAX),
        }
    }

    /// Prepends the evictions that make room for `batch`, and records both in `change`. The entry also holds
    /// `deletions` deletions of expired keys, which `change` already counts.
    ///
    /// # Errors
    /// Returns the batch unchanged if it must wait until the log is applied.
    pub(super) fn make_room(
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
        let victims = store.victims(&mut self.memory.evictor, excess, most);
        let mut builder = EntryBuilder::default();
        let (mut body, mut evicted) = (Vec::new(), Change::default());
        for victim in &victims {
            if builder.bytes_len() > ENTRY_BYTES {
                break;
            }
            body.clear();
            // The digest makes the eviction conditional on the key being unchanged.
            body.extend_from_slice(&victim.digest.to_le_bytes());
            body.extend_from_slice(&victim.key);
            builder.push(&Op {
                kind: OpKind::Evict,
                database: victim.database,
                session: 0,
                seq: 0,
                acked: 0,
                body: &body,
            });
            evicted.freed += victim.bytes;
            evicted.victims.push(victim.hash);
        }
        // Victims that did not fit into the entry may be chosen again.
        victims[builder.len()..].iter().for_each(|victim| self.memory.evictor.forget(victim.hash));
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

/// The partition's quota in bytes, if it has one and its policy evicts.
pub(super) fn evicting(machine: &PartitionMachine) -> Option<u64> {
    let limit = machine.store().limit();
    (limit.quota_bytes != 0 && limit.policy.evicts()).then_some(limit.quota_bytes)
}

/// A guess of the logical bytes that writes of this encoded size add, for when parsing them would cost too much.
pub(super) fn rough_growth(written_bytes: u64) -> u64 {
    2 * written_bytes
}

/// How much some operations grow the keyspace.
pub(super) fn growth_max<'a>(store: &Store, ops: impl Iterator<Item = Op<'a>>) -> Growth {
    let (mut sum, mut has_scripts, mut bitmaps) = (0, false, BTreeMap::new());
    let mut add = |database: u8, command: Command, args: &[&'a [u8]]| {
        has_scripts |= command.is_script();
        let growth = store.growth_max_in(database, command, args);
        if let (Command::SetBit | Command::BitField, [key, ..]) = (command, args) {
            // Count a bitmap's growth once per key, or each command would be charged for the same megabytes of zero
            // padding.
            let most = bitmaps.entry((database, *key)).or_insert(0);
            sum += growth.saturating_sub(*most);
            *most = growth.max(*most);
        } else {
            sum += growth;
        }
    };
    for op in ops.filter(|op| op.kind == OpKind::Command) {
        match parse(op.body) {
            Some((_, Command::Exec, args)) => {
                let commands = Commands(args.last().copied().unwrap_or_default()).filter_map(parse);
                commands.for_each(|(body, command, args)| add(body.database(), command, &args));
            }
            Some((body, command, args)) => add(body.database(), command, &args),
            None => {}
        }
    }
    Growth { bytes: sum, has_scripts }
}
