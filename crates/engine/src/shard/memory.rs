//! Enforces `maxmemory` in one group: what the leader proposes to keep the partition within its quota.
//!
//! Every replica refuses the same writes, because [`PartitionMachine::apply`] checks a limit that was set through the
//! log. Only the leader chooses victims, using access statistics that it alone has. Expired keys are deleted before any
//! other key is evicted; see `expiry.rs`.
//!
//! Each node has a budget, and any partition may use what is free:
//!
//! - `budget.rs` sums up the replicas of a node, and bounds the growth that a worker has in flight;
//! - `room.rs` tells a leader the room on its followers' nodes;
//! - `admission.rs` lets writes pass, wait or be refused;
//! - `eviction.rs` frees memory in all partitions of a full node;
//! - `resident.rs` takes room away while a node's real memory is used up.

mod admission;
pub(crate) mod budget;
mod eviction;
pub mod resident;
mod room;

use super::expiry::awaits_large_writes;
use super::machine::distributed::GROWTH_BYTES_MAX;
use super::machine::out_of_memory::has_loose_bound;
use super::machine::{PartitionMachine, parse};
use super::write_queue::Batch;
use super::{Context, ENTRY_BYTES, Group, Machine, OPS_MAX};
use admission::Admission;
use budget::{Account, Budget};
use eviction::{Hand, Shortage};
use ringfort_ordered::OrderedMap;
use ringfort_resp::Command;
use ringfort_store::{BloomDefaults, Evictor, ExpiredKey, MemoryLimit, Policy, Store, Thresholds};
use ringfort_wire::distributed::Step;
use ringfort_wire::entry::{Op, OpKind};
use ringfort_wire::settings::{
    BF_ERROR_RATE, BF_EXPANSION_FACTOR, BF_INITIAL_SIZE, LFU_DECAY_TIME, LFU_LOG_FACTOR, MAXMEMORY_POLICY,
    MAXMEMORY_SAMPLES,
};
use ringfort_wire::transaction::Commands;
use ringfort_wire::{ClusterMap, GroupId};
use room::Reports;
use std::rc::Rc;

/// Most writes per entry under an evicting policy, so that the leader looks at the room again in time.
const WRITES_MAX: usize = OPS_MAX / 3;
/// Under an evicting policy, an entry's writes are limited to the quota divided by this.
const ENTRIES_PER_QUOTA: u64 = 16;
/// Lower bound of that per-entry limit, for tiny quotas.
const ENTRY_BYTES_MIN: u64 = 256;

/// What a replica knows about memory. Most of it matters only while the replica leads.
#[derive(Debug)]
pub(super) struct Memory {
    evictor: Evictor,
    /// Nothing is proposed until this index is applied, because only then can the keys that it writes be evicted.
    await_index: u64,
    /// The limit is not proposed again until this batch is applied.
    limit_after_batch: u64,
    /// The replica's part of its node's budget; `None` in the meta group.
    account: Option<Account>,
    reports: Reports,
    admission: Admission,
    shortage: Shortage,
    hand: Hand,
}

/// The effect of an entry in flight on memory use.
#[derive(Debug, Default)]
pub(super) struct Change {
    /// The logical bytes that its writes are expected to add at most. `None` if it was not computed.
    growth: Option<u64>,
    /// Encoded size of its writes.
    pub(super) written_bytes: u64,
    /// Logical bytes that [`super::expiry`] expects its writes to add, scripts included; 0 if not computed.
    pub(super) expected_growth: u64,
    /// Logical bytes that its victims and its expired keys free.
    pub(super) freed: u64,
    /// Names of the keys that it removes, which must not be chosen as victims meanwhile.
    victims: Vec<u64>,
    /// Number of its scripts, if it is measured.
    scripts: u32,
    /// Whether the node's account must follow the entry at once, and not only at the next tick.
    pub(super) is_measured: bool,
    /// The bytes that the entry takes in the worker's window.
    windowed_bytes: u64,
    /// Whether the entry may add more than `growth`, so that it keeps its place in the window until it is applied.
    is_uncertain: bool,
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
    MemoryLimit {
        quota_bytes: ringfort_wire::budget::share_bytes(map),
        policy: Policy::parse(map.setting(MAXMEMORY_POLICY)).unwrap_or_default(),
        samples: word(MAXMEMORY_SAMPLES),
        lfu_log_factor: word(LFU_LOG_FACTOR),
        lfu_decay_min: word(LFU_DECAY_TIME),
        command_bytes: map.command_bytes().min(MemoryLimit::default().command_bytes.into()) as u32,
        bloom: match map.setting(BF_ERROR_RATE).parse() {
            Ok(error) => BloomDefaults {
                error_bits: f64::to_bits(error),
                capacity: word(BF_INITIAL_SIZE),
                expansion: word(BF_EXPANSION_FACTOR),
            },
            Err(_) => BloomDefaults::default(),
        },
        thresholds: Thresholds::of_settings(|name| map.setting_integer(name)),
    }
}

impl Memory {
    pub(super) fn new(seed: u64, group: GroupId) -> Self {
        Self {
            evictor: Evictor::new(seed),
            await_index: 0,
            limit_after_batch: 0,
            account: None,
            reports: Reports::default(),
            admission: Admission::default(),
            shortage: Shortage::default(),
            hand: Hand::new(twox_hash::XxHash3_64::oneshot_with_seed(seed, &group.0.to_le_bytes())),
        }
    }

    /// Keeps keys that an entry deletes anyway from being evicted too, which would count their bytes twice.
    pub(super) fn exclude(&mut self, keys: &[ExpiredKey], change: &mut Change) {
        change.victims.extend(keys.iter().map(|key| self.evictor.exclude(key.name())));
    }

    /// Whether the oldest queued writes wait for room or for the window.
    #[inline]
    pub(super) fn delays_writes(&self) -> bool {
        self.admission.is_held
    }

    /// Whether nothing may be proposed until more entries are applied.
    #[inline]
    pub(super) fn awaits_entries(&self, cx: &Context) -> bool {
        self.await_index > cx.raft.applied_index()
    }

    /// Releases the victims of an entry that was applied or lost.
    pub(super) fn forget(&mut self, change: &Change) {
        change.victims.iter().for_each(|hash| self.evictor.forget(*hash));
    }

    /// The limit that this leader has proposed last under a budget, unless all its entries are applied.
    fn limit_in_flight(&self, cx: &Context) -> Option<MemoryLimit> {
        self.admission.logged.filter(|_| !cx.writes.inflight.is_empty())
    }

    /// The growth, in logical bytes, that each entry in flight may have without further accounting.
    pub(super) fn usual_entry_growth(&self, cx: &Context) -> u64 {
        let bytes = entry_bounds(cx).0 as u64;
        self.budget().map_or(bytes, |settings| settings.small().min(bytes))
    }

    /// Makes room for `batch`, and records its growth in `change`.
    ///
    /// # Errors
    /// Returns the batch unchanged if it must wait.
    fn make_room(&mut self, cx: &mut Context, batch: Batch, change: &mut Change) -> Result<Batch, Batch> {
        match self.budget() {
            Some(settings) => self.admit(cx, &settings, batch, change),
            None => Ok(batch),
        }
    }

    /// Resets the state of a leader term that has ended. `changes` are those of its lost entries.
    pub(super) fn reset_for_new_term(&mut self, changes: impl Iterator<Item = Change>) {
        self.stop_holding();
        (self.await_index, self.limit_after_batch) = (0, 0);
        (self.admission, self.shortage) = Default::default();
        self.hand.stop();
        changes.for_each(|change| self.forget(&change));
    }

    /// Dequeues the oldest writes, preceded by the operations that make room for them. `deletions` is the number of
    /// operations already in the entry. Returns `None` if no writes are queued, or they must wait.
    #[inline]
    pub(super) fn take_writes(
        &mut self,
        cx: &mut Context,
        deletions: usize,
        change: &mut Change,
    ) -> Option<Batch> {
        let has_credit = self.spend_credit(cx.writes.queue.front()?);
        if !has_credit && awaits_large_writes(cx, self, cx.writes.queue.front()?) {
            // Any deletions go alone as the next entry. Wait for that entry too, because no new expiry search starts
            // while it is in flight.
            self.await_index = cx.raft.last_index() + u64::from(deletions != 0);
            return None;
        }
        let batch = cx.writes.queue.pop_front()?;
        let bytes = batch.builder.bytes_len();
        match if has_credit { Ok(batch) } else { self.make_room(cx, batch, change) } {
            Ok(batch) => {
                change.written_bytes = bytes as u64;
                Some(batch)
            }
            Err(batch) => {
                cx.writes.queue.put_back(0, batch);
                None
            }
        }
    }
}

impl Group {
    /// Proposes `limit` if it differs from the one in force. Level-triggered: call it periodically.
    pub(crate) fn follow_limit(&mut self, limit: &MemoryLimit) {
        let Machine::Partition(machine) = &self.cx.machine else { return };
        let logged = *machine.store().limit();
        if let Some(settings) = self.memory.budget() {
            // Writes on credit bring no limit, and the credit may stem from a larger budget.
            self.memory.check_credit(&self.cx);
            // Other writes bring the limit that they need, so only an idle partition needs an entry for new settings.
            let is_idle = self.cx.writes.queue.is_empty()
                && self.memory.limit_in_flight(&self.cx).is_none_or(|it| !settings.are_in(&it));
            if !settings.are_in(&logged) && is_idle && self.cx.raft.is_leader() {
                self.cx.writes.queue.start_batch();
            }
            return;
        }
        let is_same = logged == *limit;
        let is_proposed = !self.cx.writes.is_batch_done(self.memory.limit_after_batch);
        if is_same || is_proposed || !self.cx.raft.is_own_term_applied() || !self.cx.raft.is_leader() {
            return;
        }
        let body = limit.encode();
        self.cx.push_own(OpKind::Limit, &body);
        (self.memory.limit_after_batch, self.memory.admission.logged) =
            (self.cx.writes.queue.last_batch(), None);
    }

    /// Whether the settings of `limit` are in force, and no entry of this leader is about to replace them.
    pub(crate) fn has_applied_limit(&self, limit: &MemoryLimit) -> bool {
        let budget = self.memory.budget();
        let is_wanted =
            |logged: MemoryLimit| budget.map_or(logged == *limit, |settings| settings.are_in(&logged));
        self.cx.store().is_none_or(|store| is_wanted(*store.limit()))
            && self.memory.limit_in_flight(&self.cx).is_none_or(is_wanted)
            && self.cx.writes.is_batch_done(self.memory.limit_after_batch)
    }

    /// Keys that this replica evicted while it led.
    #[cfg(test)]
    pub(crate) fn evicted_keys(&self) -> u64 {
        self.cx.counters.evicted_keys
    }

    /// Makes a partition's replica count towards the budget of its node.
    pub(crate) fn join_budget(&mut self, budget: &Rc<Budget>) {
        if matches!(self.cx.machine, Machine::Partition(_)) {
            self.memory.account = Some(Account::new(Rc::clone(budget), self.cx.id));
            self.memory.update_account(&mut self.cx);
        }
    }

    /// Lets writes that wait for memory try again.
    pub(crate) fn retry_held_writes(&mut self) {
        self.memory.admission.is_held = false;
    }

    /// Whether queued writes wait for room, or for the window.
    pub(crate) fn has_writes_waiting_for_memory(&self) -> bool {
        self.memory.admission.is_held || self.memory.admission.was_held
    }
}

/// The most bytes and operations that a new entry may have.
pub(super) fn entry_bounds(cx: &Context) -> (usize, usize) {
    match &cx.machine {
        Machine::Partition(machine) if let Some(quota) = evicting(machine) => {
            let bytes = (quota / ENTRIES_PER_QUOTA).clamp(ENTRY_BYTES_MIN, ENTRY_BYTES as u64);
            (bytes as usize, WRITES_MAX)
        }
        _ => (cx.limits.entry_bytes, OPS_MAX),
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
pub(super) fn growth_max<'a>(store: &'a Store, ops: impl Iterator<Item = Op<'a>>) -> Growth {
    let mut sum = GrowthSum::new(store, 0);
    ops.for_each(|op| sum.add(&op));
    Growth { bytes: sum.bytes, has_scripts: sum.scripts != 0 }
}

/// How much one encoded command grows the keyspace.
pub(super) fn growth_of_command(store: &Store, command: &[u8]) -> u64 {
    let op = Op { kind: OpKind::Command, database: 0, session: 0, seq: 0, acked: 0, body: command };
    growth_max(store, [op].into_iter()).bytes
}

/// Adds up the growth of operations, one at a time.
struct GrowthSum<'a> {
    store: &'a Store,
    /// The least growth that is expected of a script.
    script_bytes: u64,
    /// The largest growth of each bitmap or filter so far, by database and key.
    bitmaps: OrderedMap<(u8, &'a [u8]), u64>,
    bytes: u64,
    /// The part of `bytes` that is only a loose bound.
    loose_bytes: u64,
    scripts: u32,
}

impl<'a> GrowthSum<'a> {
    fn new(store: &'a Store, script_bytes: u64) -> Self {
        Self { store, script_bytes, bitmaps: OrderedMap::new(), bytes: 0, loose_bytes: 0, scripts: 0 }
    }

    fn add(&mut self, op: &Op<'a>) {
        if op.kind != OpKind::Command {
            return;
        }
        match parse(op.body) {
            Some((_, Command::Exec, args)) => {
                let commands = Commands(args.last().copied().unwrap_or_default()).filter_map(parse);
                commands.for_each(|(body, command, args)| self.add_command(body.database(), command, &args));
            }
            Some((body, command, args)) => self.add_command(body.database(), command, &args),
            // A transaction's growth counts from its hold on, because its `Run` cannot be refused.
            None if let Ok(
                Step::Hold { growth, .. }
                | Step::HoldKeys { growth, .. }
                | Step::Share { growth, .. }
                | Step::Stage { growth, .. },
            ) = Step::decode(op.body) =>
            {
                self.bytes += growth.min(GROWTH_BYTES_MAX)
            }
            None => {}
        }
    }

    fn add_command(&mut self, database: u8, command: Command, args: &[&'a [u8]]) {
        let growth = self.store.growth_max(database, command, args);
        let pads = matches!(command, Command::SetBit | Command::BitField) || command.is_bloom();
        if pads && let [key, ..] = args {
            // Count a bitmap's growth once per key, or each command would be charged for the same megabytes of zero
            // padding.
            let most = self.bitmaps.entry((database, *key)).or_insert(0);
            self.bytes += growth.saturating_sub(*most);
            *most = growth.max(*most);
        } else if command.is_script() {
            self.bytes += growth.max(self.script_bytes);
            self.scripts += 1;
        } else {
            self.bytes += growth;
            // The bound for a document far exceeds the arguments only if it allows for matches that may not exist.
            let exceeds_args = || growth > rough_growth(args.iter().map(|arg| 4 + arg.len() as u64).sum());
            let is_loose = has_loose_bound(command) || command.is_json() && exceeds_args();
            self.loose_bytes += if is_loose { growth } else { 0 };
        }
    }
}
