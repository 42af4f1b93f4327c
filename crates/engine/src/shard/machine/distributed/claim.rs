//! The memory that a hold or a waiting write may use.
//!
//! The leader admits an operation when it proposes it, and the quota in front of the entry says whether there was room. A member
//! of a queue executes later, when other quotas have been logged. Those may refuse writes precisely because the member's growth
//! is counted. So each member keeps what held for its own entry.

use super::queues::Operation;
use crate::shard::machine::PartitionMachine;
use crate::shard::machine::out_of_memory::{
    FULL_GROWTH_BYTES, GrowthLimit, OVERDRAFT_BYTES, SMALL_OVERDRAFT_BYTES,
};
use crate::shard::memory::{growth_of_command, rough_growth};
use ringfort_store::{MemoryLimit, Policy, Store};
use ringfort_wire::distributed::TryOptions;
use ringfort_wire::frame::{Reader, WireError, put_bytes};

/// The most growth that one member counts with. The sum over all members then cannot overflow.
pub(in crate::shard) const GROWTH_BYTES_MAX: u64 = 1 << 40;
/// All transactions of a partition together may add what the quota leaves, divided by this, without announcing it.
const UNANNOUNCED_RATIO: u64 = 16;
/// A `Try` goes on to this many times its announcement, to find out how much the next attempt must announce.
const MEASURED_FACTOR: u64 = 4;

/// What held for memory when a member joined its queues.
#[derive(Debug, Clone, Default)]
pub(in crate::shard::machine) struct Claim {
    /// The partition's quota; 0 if it had none.
    quota_bytes: u64,
    /// Set if there was no room. The name of the full node is empty if the leader has given none.
    pub(in crate::shard::machine) full_node: Option<String>,
    /// The logical bytes that the member is expected to add. Only a leader's account uses the figure, which is not replicated.
    pub(in crate::shard::machine) growth: u64,
}

/// How much the `Try` of a hold may add, together with the writes in the hold's overlay.
#[derive(Debug, Clone, Copy)]
pub(in crate::shard::machine) struct TryLimit {
    /// The size at which the run is stopped.
    pub(in crate::shard::machine) run: GrowthLimit,
    /// The logical bytes that a finished run may have added. With more, its transaction must start again.
    pub(in crate::shard::machine) growth_max: u64,
}

impl Claim {
    /// Appends the quota (8), whether memory was full (1), and if so the length (4) and the bytes of the node's name.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.quota_bytes.to_le_bytes());
        out.push(u8::from(self.full_node.is_some()));
        self.full_node.iter().for_each(|node| put_bytes(out, node.as_bytes()));
    }

    pub(super) fn decode(r: &mut Reader<'_>, operation: &Operation) -> Result<Self, WireError> {
        let (quota_bytes, is_full) = (r.u64()?, r.u8()? != 0);
        let name = is_full.then(|| r.bytes()).transpose()?;
        let full_node =
            name.map(|name| String::from_utf8(name.to_vec())).transpose().map_err(|_| r.malformed())?;
        Ok(Self::new(quota_bytes, full_node, operation, |command| rough_growth(command.len() as u64)))
    }

    fn new(
        quota_bytes: u64,
        full_node: Option<String>,
        operation: &Operation,
        growth_of: impl FnOnce(&[u8]) -> u64,
    ) -> Self {
        let growth = match operation {
            // What is about to be refused must not keep others from the room that comes back.
            _ if full_node.is_some() => 0,
            Operation::Write(command) => growth_of(command),
            Operation::Hold(hold) => hold.growth,
        };
        Self { quota_bytes, full_node, growth: growth.min(GROWTH_BYTES_MAX) }
    }

    /// The present limit, but with at least the quota under which the member was admitted. A member that had no room
    /// keeps the quota of its own entry, because nobody has counted its growth.
    pub(in crate::shard::machine) fn limit(&self, store: &Store) -> MemoryLimit {
        let present = *store.limit();
        let quota_bytes = match present.quota_bytes {
            0 => 0,
            _ if self.full_node.is_some() => self.quota_bytes.max(MemoryLimit::NO_ROOM),
            quota_bytes => quota_bytes.max(self.quota_bytes),
        };
        MemoryLimit { quota_bytes, ..present }
    }

    /// A limit under which the store is full if, and only if, there was no room for the member.
    pub(in crate::shard::machine) fn deciding_limit(&self, store: &Store) -> MemoryLimit {
        let quota_bytes = if self.full_node.is_some() { MemoryLimit::NO_ROOM } else { 0 };
        MemoryLimit { quota_bytes, policy: Policy::NoEviction, ..*store.limit() }
    }
}

impl PartitionMachine {
    /// The claim of an operation that joins its queues now.
    pub(super) fn claim(&self, operation: &Operation) -> Claim {
        let limit = self.store.limit();
        let is_refused = matches!(operation, Operation::Hold(_)) && !self.has_room_for_hold();
        let full_node = (is_refused || self.store.is_full()).then(|| self.full_node.clone());
        Claim::new(limit.quota_bytes, full_node, operation, |command| growth_of_command(&self.store, command))
    }

    /// Whether the leader has admitted the growth of the holds in this entry.
    pub(super) fn has_room_for_hold(&self) -> bool {
        // A hold adds nothing to the store, so no quota could stop a series of holds. The leader refuses them by naming a
        // node without reserving anything, or by naming one although it evicts.
        let is_refused =
            !self.full_node.is_empty() && (self.reserved_bytes == 0 || self.store.limit().policy.evicts());
        !is_refused && !self.store.is_full()
    }

    /// Whether the leader has found nothing to evict for this entry, although the policy may evict the partition's keys.
    ///
    /// A hold that needs memory must then not join a queue. The keys may all be in slots that waiting holds keep from ever
    /// being free.
    pub(super) fn is_eviction_stalled(&self) -> bool {
        let policy = self.store.limit().policy;
        !self.full_node.is_empty()
            && policy.evicts()
            && (!policy.is_volatile() || self.store.expires_len() != 0)
    }

    /// The limit for the `Try` of a hold that has announced `announced` logical bytes.
    ///
    /// Once committed, the writes cannot be refused. So a transaction that adds much more than the leader has admitted starts
    /// again and announces more, until the quota no longer follows its announcement.
    pub(in crate::shard::machine) fn try_limit(
        &self,
        claim: &Claim,
        announced: u64,
        options: TryOptions,
    ) -> TryLimit {
        let (quota, bytes) = (claim.limit(&self.store).quota_bytes, self.store.logical_bytes());
        let last = |bytes_max| TryLimit {
            run: GrowthLimit { bytes_max, is_reservation: false },
            growth_max: u64::MAX,
        };
        let most = quota.max(bytes).saturating_add(OVERDRAFT_BYTES);
        match quota {
            0 => last(u64::MAX),
            // A move adds one key or element at most. Between nodes, the leader has checked the overdraft.
            _ if options.moves_within_nodes || options.moves_between_nodes && claim.full_node.is_some() => {
                last(u64::MAX)
            }
            _ if claim.full_node.is_some() => last(bytes + FULL_GROWTH_BYTES),
            _ if announced >= most - bytes => last(most),
            _ => {
                let others = self.queues.growth().saturating_sub(claim.growth);
                let unannounced = (quota.saturating_sub(bytes) / UNANNOUNCED_RATIO).saturating_sub(others);
                let growth_max = announced.max(unannounced);
                let measured =
                    growth_max.saturating_mul(MEASURED_FACTOR).saturating_add(bytes + SMALL_OVERDRAFT_BYTES);
                TryLimit {
                    run: GrowthLimit { bytes_max: measured.min(most), is_reservation: true },
                    growth_max,
                }
            }
        }
    }

    /// Calls `execute` while the store has `limit`.
    pub(in crate::shard::machine) fn under_limit<T>(
        &mut self,
        limit: MemoryLimit,
        execute: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let present = *self.store.limit();
        self.store.set_limit(limit);
        let result = execute(self);
        self.store.set_limit(present);
        result
    }

    /// The partition's logical bytes once the holds and the waiting writes have run. `is_stopped` says that an entry is partly
    /// applied.
    #[inline]
    pub(in crate::shard) fn claimed_bytes(&self, is_stopped: bool) -> u64 {
        let running = self.long_claim.filter(|running| is_stopped && running.index == self.index);
        self.settled_bytes().max(running.map_or(0, |running| running.bytes)) + self.queues.growth()
    }
}

/// The claim of a member that has left its queues, and whose writes take several turns. It is not replicated.
#[derive(Debug, Clone, Copy)]
pub(in crate::shard::machine) struct LongClaim {
    /// The entry in which the writes run.
    pub(super) index: u64,
    /// The partition's expected logical bytes after them.
    pub(super) bytes: u64,
}
