//! Decides which queued writes a leader proposes under a node's budget, and which quota it logs in front of them.
//!
//! As in Redis, a write may start while any room is left. Without room it waits for [eviction](super::eviction), expiry
//! or a newer report. If the [`Shortage`](super::eviction::Shortage) lasts, the write is proposed behind a quota that
//! makes every replica answer `OOM`.
//!
//! The logged quota is otherwise only a little above the partition's size. It stops the writes whose growth the leader
//! cannot foresee, such as scripts, from taking the same room in many partitions at once.

use super::budget::Settings;
use super::room::Quota;
use super::{Change, GrowthSum, rough_growth};
use crate::shard::machine::out_of_memory::{is_oversized, may_amplify};
use crate::shard::machine::parse;
use crate::shard::writes::Batch;
use crate::shard::{Group, INFLIGHT_MAX, Origin};
use ringfort_resp::Command;
use ringfort_store::{MemoryLimit, VALUE_BYTES_MAX};
use ringfort_wire::entry::{EntryBuilder, Op, OpKind};

/// The logged quota leaves a partition at least its share, or the room divided by this, for unforeseen growth.
const SLACK_RATIO: u64 = 8;
/// The quota is logged again when it is off by more than the bytes that it leaves, divided by this.
const TOLERANCE_RATIO: u64 = 4;
/// Each applied entry with scripts divides the growth expected of a script by this, unless the scripts added more.
const SCRIPT_DECAY: u64 = 4;

/// What a leader remembers about admitting writes during its term.
#[derive(Debug, Default)]
pub(in crate::shard) struct Admission {
    /// Rough growth that ordinary writes may still cause before the leader checks the room again.
    credit: u64,
    /// The limit that was proposed last; `None` if it is not known.
    pub(super) logged: Option<MemoryLimit>,
    /// Whether the oldest queued writes wait for room or for the window. They try again at the next tick.
    pub(in crate::shard) is_held: bool,
    /// The room when those writes first had to wait for more.
    held_room: Option<i64>,
    /// The growth that is expected of one script; `None` until one has run.
    script_bytes: Option<u64>,
    /// The partition's bytes before the entry that is applied next.
    applied_bytes: u64,
}

/// The leading operations of a batch that fit into one entry.
#[derive(Debug, Clone, Copy, Default)]
struct Fitting {
    ops: usize,
    growth: u64,
    scripts: u32,
}

impl Admission {
    /// Admits a batch without checking the room, if it is small and its size shows how much it stores.
    #[inline]
    pub(in crate::shard) fn spend_credit(&mut self, batch: &Batch) -> bool {
        let growth = rough_growth(batch.builder.bytes_len() as u64);
        let is_admitted = growth < self.credit && is_ordinary(batch);
        self.credit -= if is_admitted { growth } else { 0 };
        is_admitted
    }
}

impl Group {
    /// Returns the writes of `batch` that may be proposed now, behind a new quota if they need one. The rest returns to
    /// the queue. `change` already counts the deletions that start the entry.
    ///
    /// # Errors
    /// Returns the batch unchanged if it must wait.
    pub(super) fn admit(
        &mut self,
        settings: &Settings,
        mut batch: Batch,
        change: &mut Change,
    ) -> Result<Batch, Batch> {
        let (quota, bytes) = (self.least_quota(), self.projected_bytes().saturating_sub(change.freed));
        let room = quota.bytes - bytes.cast_signed();
        let policy = settings.limit.policy;
        let has_given_up = room < 0 && self.memory.shortage.has_lasted(policy);
        if self.inflight.is_empty() {
            self.memory.admission.applied_bytes = self.store().map_or(0, |store| store.logical_bytes());
        }
        self.memory.admission.credit = 0;

        // An evicting policy refuses only if the partition has nothing to evict, and `apply` would decide the same.
        let can_evict = self.store().is_some_and(|store| store.expires_len() != 0) || !policy.is_volatile();
        if has_given_up && !(policy.evicts() && can_evict) {
            self.stop_holding();
            change.growth = Some(0);
            change.is_measured = true;
            return Ok(self.behind_limit(settings, quota.bytes.max(1).cast_unsigned(), Some(quota), batch));
        }

        let (window, small) = (settings.window(room), settings.unwindowed() / INFLIGHT_MAX as u64);
        // Only the last write of an entry may pass the quota.
        let growth_max = if room < 0 { small } else { window.max(small).min(room.cast_unsigned()) };
        let mut fitting = self.fitting(&batch, growth_max, settings.is_plenty(room), window);
        if fitting.ops == 1
            && small < fitting.growth
            && self.is_oversized(&batch, reachable_room(settings, bytes, room))
        {
            // Every replica will refuse the transaction, so nothing may be evicted for it.
            fitting.growth = 0;
        }
        let is_windowed = small < fitting.growth;
        let Some(account) = &mut self.memory.account else { return Ok(batch) };
        // The window comes first, so that the partitions of a worker get scarce room in the order of their waiting.
        let is_in_turn = !is_windowed || account.wait_for_window(fitting.growth, window);
        if !is_in_turn
            || room < 0 && !has_given_up && !self.may_pass_shortage(settings, room, fitting, is_windowed)
        {
            self.memory.admission.is_held = true;
            return Err(batch);
        }
        self.stop_holding();
        if let Some(rest) = batch.split_off((usize::MAX, fitting.ops)) {
            self.queue_bytes += rest.builder.bytes_len();
            self.queue.push_front(rest);
        }
        (change.growth, change.scripts) = (Some(fitting.growth), fitting.scripts);
        (change.is_measured, change.is_windowed) = (true, is_windowed);
        if settings.is_plenty(room - fitting.growth.cast_signed()) {
            self.memory.admission.credit = settings.unwindowed();
        }
        Ok(self.behind_quota(settings, quota, bytes, fitting.growth, batch))
    }

    /// Whether writes may be proposed although there is no room.
    ///
    /// After `maxmemory` was lowered, eviction can take minutes. Writes then go on at half the pace at which it frees
    /// memory, divided among all who may be waiting.
    fn may_pass_shortage(
        &mut self,
        settings: &Settings,
        room: i64,
        fitting: Fitting,
        is_windowed: bool,
    ) -> bool {
        let freed = room - *self.memory.admission.held_room.get_or_insert(room);
        let partitions = settings.bytes.div_ceil(settings.limit.quota_bytes.max(1));
        let is_unknown = fitting.scripts != 0 && self.memory.admission.script_bytes.is_none();
        let growth = fitting.growth.max(if is_unknown { VALUE_BYTES_MAX as u64 } else { 0 });
        let needed = growth.saturating_mul(2 * if is_windowed { settings.windows } else { partitions });
        fitting.growth == 0 || settings.limit.policy.evicts() && needed <= freed.max(0).cast_unsigned()
    }

    /// Finds the leading operations of `batch` that add at most `growth_max`, and at least one.
    fn fitting(&self, batch: &Batch, growth_max: u64, is_plenty: bool, window: u64) -> Fitting {
        let rough = rough_growth(batch.builder.bytes_len() as u64);
        let Some(store) = self.store().filter(|_| !(is_plenty && rough <= growth_max && is_ordinary(batch)))
        else {
            return Fitting { ops: batch.builder.len(), growth: rough, scripts: 0 };
        };
        // A script's arguments do not show what it stores, so the first one has the window to itself.
        let script_bytes = self.memory.admission.script_bytes.unwrap_or(window).max(1);
        let (mut sum, mut fitting) = (GrowthSum::new(store, script_bytes), Fitting::default());
        for op in batch.builder.ops().flatten() {
            sum.add(&op);
            if fitting.ops != 0 && growth_max.max(fitting.growth) < sum.bytes {
                break;
            }
            fitting = Fitting { ops: fitting.ops + 1, growth: sum.bytes, scripts: sum.scripts };
        }
        fitting
    }

    /// Whether the first operation of `batch` is a transaction that needs far more than `room`.
    fn is_oversized(&self, batch: &Batch, room: u64) -> bool {
        let first = batch.builder.ops().flatten().next().and_then(|op| parse(op.body));
        let (Some(store), Some((_, Command::Exec, args))) = (self.store(), first) else { return false };
        args.last().is_some_and(|commands| is_oversized(store, commands, room))
    }

    /// Puts a quota that admits `batch` in front of it, unless the logged one is close enough.
    fn behind_quota(
        &mut self,
        settings: &Settings,
        quota: Quota,
        bytes: u64,
        growth: u64,
        batch: Batch,
    ) -> Batch {
        let (after, room) = (bytes + growth, (quota.bytes - bytes.cast_signed()).max(0).cast_unsigned());
        // A copy of data that is not applied yet was estimated as empty, so the slack covers that data too.
        let unapplied = after.saturating_sub(self.store().map_or(0, |store| store.logical_bytes()));
        let slack = settings.limit.quota_bytes.max(room / SLACK_RATIO).max(unapplied);
        let most = bytes + reachable_room(settings, bytes, quota.bytes - bytes.cast_signed());
        let wanted = (after + slack).min(most).max(MemoryLimit::NO_ROOM + 1);
        let may_refuse = !settings.limit.policy.evicts() && most < after + slack;
        let is_close = |logged: MemoryLimit| {
            logged == MemoryLimit { quota_bytes: logged.quota_bytes, ..settings.limit }
                && logged.quota_bytes.abs_diff(wanted) <= wanted.saturating_sub(after) / TOLERANCE_RATIO
        };
        // A limit that was queued for equal shares may still replace the one that was proposed here.
        let logged =
            self.memory.admission.logged.filter(|_| self.is_batch_done(self.memory.limit_after_batch));
        match !may_refuse && logged.is_some_and(is_close) {
            true => batch,
            false => self.behind_limit(settings, wanted, may_refuse.then_some(quota), batch),
        }
    }

    /// Puts a `Limit` operation in front of `batch`. The entry's `OOM` replies name the node of `least`.
    fn behind_limit(
        &mut self,
        settings: &Settings,
        quota_bytes: u64,
        least: Option<Quota>,
        batch: Batch,
    ) -> Batch {
        let limit = MemoryLimit { quota_bytes, ..settings.limit };
        self.memory.admission.logged = Some(limit);
        let node = least.and_then(|quota| self.node_of(quota.replica)).map_or("", |node| &node.0);
        let body = [&limit.encode(), node.as_bytes()].concat();
        let mut builder = EntryBuilder::default();
        let seq = node.len() as u64;
        builder.push(&Op { kind: OpKind::Limit, database: 0, session: 0, seq, acked: 0, body: &body });
        builder.append(&batch.builder);
        let origins = std::iter::once(Origin::None).chain(batch.origins).collect();
        Batch { number: batch.number, builder, origins }
    }

    pub(super) fn stop_holding(&mut self) {
        (self.memory.admission.is_held, self.memory.admission.held_room) = (false, None);
        self.memory.account.iter_mut().for_each(|account| account.stop_waiting());
    }

    /// Lets writes that wait for memory try again.
    pub(crate) fn retry_held_writes(&mut self) {
        self.memory.admission.is_held = false;
    }

    /// Whether queued writes wait for room, or for the window.
    pub(crate) fn has_writes_waiting_for_memory(&self) -> bool {
        self.memory.admission.is_held || self.memory.admission.held_room.is_some()
    }

    /// Makes the next writes check the room, unless there is plenty and the settings are the logged ones.
    pub(super) fn check_credit(&mut self, settings: Option<&Settings>, room: i64) {
        let Admission { credit, logged, .. } = &mut self.memory.admission;
        let is_valid = |(settings, logged): (&Settings, MemoryLimit)| {
            settings.is_plenty(room)
                && logged == MemoryLimit { quota_bytes: logged.quota_bytes, ..settings.limit }
        };
        if *credit != 0 && !settings.zip(*logged).is_some_and(is_valid) {
            *credit = 0;
        }
    }

    /// Replaces the estimate for one of this leader's entries by what it has really added.
    pub(in crate::shard) fn measured_entry_applied(&mut self, change: &Change) {
        let bytes = self.store().map_or(0, |store| store.logical_bytes());
        let admission = &mut self.memory.admission;
        let grown =
            (bytes + change.freed).saturating_sub(std::mem::replace(&mut admission.applied_bytes, bytes));
        if let Some(each) = grown.checked_div(change.scripts.into()) {
            let expected = change.growth.unwrap_or(0) / u64::from(change.scripts);
            admission.script_bytes = Some(each.max(expected / SCRIPT_DECAY));
        }
        self.correct_account();
    }
}

/// The most that a partition of `bytes` can grow: its room, or under eviction up to the whole budget.
fn reachable_room(settings: &Settings, bytes: u64, room: i64) -> u64 {
    match settings.limit.policy.evicts() {
        true => settings.bytes.saturating_sub(bytes).max(settings.limit.quota_bytes),
        false => room.max(0).cast_unsigned(),
    }
}

/// Whether no operation of `batch` can store much more than its own size.
#[inline]
fn is_ordinary(batch: &Batch) -> bool {
    batch.builder.ops().flatten().all(|op| op.kind != OpKind::Command || !may_amplify(op.body))
}
