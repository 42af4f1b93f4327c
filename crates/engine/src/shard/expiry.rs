//! How a leader deletes expired keys and fields: faster than any writer creates them, and before memory runs out.
//!
//! Deletions go at the front of the next entry, with one batch in flight at a time. The leader searches for a small
//! batch every 100 ms, and before each entry if the quota is near. When a search leaves expired keys over, expiry is
//! *behind*: full batches then follow each other as fast as the worker allows, until a search finds all that remain.
//!
//! Queued writes wait in two cases:
//!
//! - **Debt.** While expiry is behind, each key or field that gains an expiry must be paid for with two deletions.
//!   Writes wait while more than a batch is owed, so the backlog shrinks under any load.
//! - **Quota.** Writes that may exceed the quota wait while expired keys may remain. Only afterwards does the leader
//!   evict for them, or let them fail with `OOM`.
//!
//! Both waits end, because the deletions never wait for the writes, and a partition without writes runs out of expired keys.
//! In a slot that a transaction holds, a search finds only what had expired at the grant. The rest could not be deleted, so it
//! does not make expiry behind, and no write waits for it.
//! None of this is replicated state: a new leader starts with no debt.

use super::memory::{Change, Memory, evicting, growth_max, rough_growth};
use super::raft::TICK_MS;
use super::time::Floor;
use super::write_queue::Batch;
use super::{Context, Group, Machine};
use crate::clock::Now;
use ringfort_store::{ExpiredKey, Store};
use ringfort_wire::distributed::UNSHARDED_SLOT;
use ringfort_wire::entry::{EntryBuilder, Op, OpKind};

/// Most keys and fields in a full batch: a few milliseconds of work.
const FULL_BATCH_MAX: usize = 4096;
/// A small batch is this many times smaller, so that all partitions of a worker can have one in the same turn.
const SMALL_BATCHES_PER_FULL: usize = 16;
/// Deletions that pay for one new expiry. Any number above one shrinks the backlog.
const DELETIONS_PER_EXPIRY: usize = 2;
/// Time for which a search that found all expired keys is trusted while its batch is in flight. Without this grace, a full
/// partition whose keys expire all the time could have only one entry in flight.
const SEARCH_VALID_MS: u64 = TICK_MS;
/// Writes in flight are assumed unexpired while they add at most the quota divided by this. Ordinary entries of an
/// evicting partition stay below that, so they do not wait for each other.
const UNSEEN_PARTS_PER_QUOTA: u64 = 4;
/// The scripts of an entry are expected to add half the quota, but no more than this: freeing it takes about a second.
const SCRIPT_GROWTH_BYTES_MAX: u64 = 32 << 20;

/// What a leader remembers about expiry during its term.
#[derive(Debug, Default)]
pub(super) struct Expiry {
    /// Size of the batch that the next entry may have; 0 if no search is requested.
    allowed: usize,
    /// Log index of the last batch.
    batch_index: u64,
    /// The partition's time at the last search, ms since 1970.
    searched_ms: u64,
    /// The [`balance`] at which expiry fell behind; `None` while it is not behind.
    behind_since: Option<i64>,
    /// The applied index at which the oldest queued writes had to wait. They are checked again when it changes.
    held_at: Option<u64>,
}

/// The part of an entry that expiry decides.
#[derive(Debug)]
pub(super) struct Deletions {
    /// The `Expire` operations, or the return of the time; there may be none.
    pub(super) builder: EntryBuilder,
    /// Whether the queued writes must wait for a later entry.
    pub(super) delays_writes: bool,
}

impl Expiry {
    /// Like [`Group::expire`], between two of its calls. Building the next entry checks whether any key has expired.
    pub(super) fn request_search(&mut self, cx: &Context) {
        if cx.store().is_some_and(|store| store.may_have_expired(u64::MAX)) {
            self.allowed = self.allowed.max(small_batch_len(cx));
        }
    }

    /// Whether the last search left expired keys over.
    pub(super) fn is_behind(&self) -> bool {
        self.behind_since.is_some()
    }

    /// Whether queued writes wait because many expired keys must be deleted first.
    pub(super) fn has_writes_behind_expiry(&self) -> bool {
        self.behind_since.is_some() && self.held_at.is_some()
    }

    /// Whether the oldest queued writes had to wait, and nothing has been applied since.
    #[inline]
    pub(super) fn are_writes_held(&self, cx: &Context) -> bool {
        self.held_at.is_some_and(|index| index == cx.raft.applied_index())
    }

    /// Whether a search was asked for and can be made now.
    #[inline]
    pub(super) fn has_search_to_do(&self, cx: &Context) -> bool {
        self.allowed != 0 && self.can_search(cx)
    }

    /// Chooses the deletions that start the next entry, records them in `change`, and decides whether the oldest queued
    /// writes may follow them. Returns `None` if nothing has expired.
    #[inline]
    pub(super) fn prepare(
        &mut self,
        cx: &mut Context,
        memory: &mut Memory,
        now: Now,
        change: &mut Change,
    ) -> Option<Deletions> {
        if cx.is_time_ahead(now)
            && let Some(deletions) = self.prepare_return(cx, memory, now, change)
        {
            return Some(deletions);
        }
        let Some(now_ms) = expired_time_ms(cx, now) else {
            *self = Self::default();
            return None;
        };
        let builder = self.search(cx, memory, now_ms, change);
        let delays_writes =
            cx.writes.queue.front().is_some_and(|writes| self.must_wait(cx, memory, writes, now_ms, change));
        self.held_at = delays_writes.then(|| cx.raft.applied_index());
        Some(Deletions { builder, delays_writes })
    }

    /// Makes the queued writes wait, and lets the operations of `builder` go alone.
    fn delay_writes_behind(&mut self, cx: &Context, builder: EntryBuilder) -> Deletions {
        self.held_at = Some(cx.raft.applied_index());
        Deletions { builder, delays_writes: true }
    }

    /// Whether a search is possible now. It would find the keys of a batch in flight again, and must not see a partly
    /// applied entry.
    fn can_search(&self, cx: &Context) -> bool {
        self.batch_index <= cx.raft.applied_index() && !cx.long.is_busy()
    }

    /// Searches for a batch if one is allowed or the next writes need one, and returns its operations.
    fn search(
        &mut self,
        cx: &Context,
        memory: &mut Memory,
        now_ms: u64,
        change: &mut Change,
    ) -> EntryBuilder {
        let mut builder = EntryBuilder::default();
        let (true, Machine::Partition(machine)) = (self.can_search(cx), &cx.machine) else {
            return builder;
        };
        let len = std::mem::take(&mut self.allowed).max(self.batch_len_for_writes(cx, memory));
        if len == 0 {
            return builder;
        }
        let store = machine.store();
        let batch = match machine.queues() {
            queues if queues.is_empty() => store.expired_batch(now_ms, len),
            // A hold of the unsharded databases has all keys of the partition.
            queues if let Some(since_ms) = queues.oldest_grant_ms(UNSHARDED_SLOT.0) => {
                store.expired_batch(since_ms.min(now_ms), len)
            }
            queues => store.expired_batch_beside_holds(now_ms, len, &|slot| queues.oldest_grant_ms(slot)),
        };
        self.searched_ms = now_ms;
        self.behind_since = batch.has_more.then(|| self.behind_since.unwrap_or_else(|| balance(store)));
        if !batch.keys.is_empty() {
            self.batch_index = cx.raft.last_index() + 1;
        }
        if evicting(machine).is_some() {
            memory.exclude(&batch.keys, change);
        }
        (change.freed, change.is_measured) = (batch.freed_bytes, true);
        batch.keys.iter().for_each(|key| push_expire(&mut builder, key));
        builder
    }

    /// Size of the deletion batch that accompanies the oldest queued writes when the quota is near; otherwise 0.
    fn batch_len_for_writes(&self, cx: &Context, memory: &Memory) -> usize {
        // Writes that wait behind a backlog have already had their batch. Another would bypass the worker's limit on
        // full batches.
        let writes = cx.writes.queue.front().filter(|_| !self.has_writes_behind_expiry());
        writes.filter(|writes| is_quota_near(cx, memory, writes)).map_or(0, |writes| {
            (small_batch_len(cx) + DELETIONS_PER_EXPIRY * writes.origins.len()).min(full_batch_len(cx))
        })
    }

    /// Whether `writes` must wait for more deletions than those in `change`.
    fn must_wait(
        &self,
        cx: &Context,
        memory: &Memory,
        writes: &Batch,
        now_ms: u64,
        change: &mut Change,
    ) -> bool {
        let Some(store) = cx.store() else { return false };
        match self.behind_since {
            Some(start) if balance(store) - start > full_batch_len(cx) as i64 => return true,
            Some(_) => {}
            None if now_ms <= self.searched_ms + SEARCH_VALID_MS => return false,
            None if !is_quota_near(cx, memory, writes) => return false,
            None => {}
        }
        let quota = memory.quota_bytes(cx);
        if quota == 0 {
            return false;
        }
        let growth = growth_max(store, writes.builder.ops().flatten());
        change.expected_growth = growth.bytes + if growth.has_scripts { script_growth(quota) } else { 0 };
        bytes_after_inflight(cx, store) + change.expected_growth > quota.saturating_add(change.freed)
    }

    /// Chooses the next entry of a partition whose time is ahead: deletions, the return, or nothing yet. Returns `None` if
    /// the log time needs no return.
    #[cold]
    fn prepare_return(
        &mut self,
        cx: &mut Context,
        memory: &mut Memory,
        now: Now,
        change: &mut Change,
    ) -> Option<Deletions> {
        let log_time_ms = cx.log_time_ms();
        let may_have_expired = |cx: &Context| cx.store().is_some_and(|it| it.may_have_expired(log_time_ms));
        let mut builder = EntryBuilder::default();
        if cx.raft.is_own_term_applied() && may_have_expired(cx) {
            self.request_search(cx);
            builder = self.search(cx, memory, log_time_ms, change);
        } else {
            *self = Self::default();
        }
        // An entry in flight could still raise the log time, or create a key that has expired by then.
        let is_settled = cx.raft.is_own_term_applied() && cx.writes.inflight.is_empty() && !cx.long.is_busy();
        if is_settled && builder.is_empty() && !may_have_expired(cx) {
            cx.floor = Floor::NONE;
            if !cx.is_time_ahead(now) {
                return None;
            }
            let op = Op { kind: OpKind::TimeReturn, database: 0, session: 0, seq: 0, acked: 0, body: &[] };
            builder.push(&op);
        }
        Some(self.delay_writes_behind(cx, builder))
    }
}

impl Group {
    /// Requests a small batch of deletions in the next entry, if any key may have expired.
    pub fn expire(&mut self, now: Now) {
        self.cx.follow_time(now);
        if self.cx.raft.is_leader() && expired_time_ms(&self.cx, now).is_some() {
            self.expiry.allowed = self.expiry.allowed.max(small_batch_len(&self.cx));
        } else {
            // Writes may wait for keys that only a `Try` had created. No entry would end that wait.
            self.expiry.held_at = None;
        }
    }

    /// Whether expiry is behind, and its next batch waits only for [`Group::allow_expiry_batch`].
    #[inline]
    pub(crate) fn wants_expiry_batch(&self) -> bool {
        self.expiry.behind_since.is_some()
            && self.expiry.allowed < full_batch_len(&self.cx)
            && self.expiry.can_search(&self.cx)
    }

    /// Lets the next entry have a full batch of deletions.
    pub(crate) fn allow_expiry_batch(&mut self) {
        self.expiry.allowed = full_batch_len(&self.cx);
    }

    pub(crate) fn has_writes_behind_expiry(&self) -> bool {
        self.expiry.has_writes_behind_expiry()
    }
}

/// Whether `writes`, together with large writes in flight, may exceed the quota. They must then wait until those
/// are applied, whose keys may already have expired but cannot be found by a search yet.
#[inline]
pub(super) fn awaits_large_writes(cx: &Context, memory: &Memory, writes: &Batch) -> bool {
    let Some(store) = cx.store().filter(|_| !cx.writes.inflight.is_empty()) else {
        return false;
    };
    let (quota, bytes) = (memory.quota_bytes(cx), bytes_after_inflight(cx, store));
    quota != 0
        && bytes - store.logical_bytes() > quota / UNSEEN_PARTS_PER_QUOTA
        && bytes + rough_growth(writes.builder.bytes_len() as u64) > quota
}

/// The partition's time, if a key or field may have expired by then.
#[inline]
fn expired_time_ms(cx: &Context, now: Now) -> Option<u64> {
    let machine = cx.partition()?;
    let now_ms = cx.time_ms(now);
    machine.store().may_have_expired(now_ms).then_some(now_ms)
}

/// A cheap estimate of whether `writes` may exceed the quota. It errs towards `true`.
fn is_quota_near(cx: &Context, memory: &Memory, writes: &Batch) -> bool {
    let Machine::Partition(machine) = &cx.machine else { return false };
    let (store, quota) = (machine.store(), memory.quota_bytes(cx));
    let growth = rough_growth(writes.builder.bytes_len() as u64) + script_growth(quota);
    // Under eviction the answer is always yes: it makes room for all that a command can add, and a short COPY can
    // add any amount.
    evicting(machine).is_some() || quota != 0 && bytes_after_inflight(cx, store) + growth > quota
}

/// The logical bytes once the writes in flight are applied, ignoring what those entries delete.
fn bytes_after_inflight(cx: &Context, store: &Store) -> u64 {
    store.logical_bytes()
        + cx.writes.inflight.iter().map(|entry| entry.change.estimated_growth()).sum::<u64>()
}

/// Size of a full batch. It scales with the slices of long commands, so that the simulator's small limits make
/// expiry fall behind too.
fn full_batch_len(cx: &Context) -> usize {
    cx.limits.turn_steps.saturating_mul(2).clamp(2, FULL_BATCH_MAX)
}

fn small_batch_len(cx: &Context) -> usize {
    full_batch_len(cx).div_ceil(SMALL_BATCHES_PER_FULL)
}

/// Appends the conditional deletion of a key, or of some fields of a hash.
pub(super) fn push_expire(builder: &mut EntryBuilder, key: &ExpiredKey) {
    let op = Op { kind: OpKind::Expire, database: key.database, session: 0, seq: 0, acked: 0, body: &[] };
    builder.push_with(&op, size_of::<u64>() + key.key.len(), |body| {
        body.extend_from_slice(&key.expires_at_ms.to_le_bytes());
        body.extend_from_slice(&key.key);
    });
}

/// Deletions owed for new expiries, minus deletions made. Only the difference between two readings is meaningful.
fn balance(store: &Store) -> i64 {
    let deleted = store.expired_keys() + store.expired_fields();
    (DELETIONS_PER_EXPIRY as u64 * store.expiries_added()).cast_signed() - deleted.cast_signed()
}

/// Logical bytes that the scripts of one entry are expected to add.
fn script_growth(quota_bytes: u64) -> u64 {
    (quota_bytes / 2).min(SCRIPT_GROWTH_BYTES_MAX)
}
