//! Decides which queued writes a leader proposes under a node's budget, and which quota it logs in front of them.
//!
//! As in Redis, a write may start while any room is left. Without room it waits for [eviction](super::eviction), expiry
//! or a newer report. If the [`Shortage`](super::eviction::Shortage) lasts, the write is proposed behind a quota that
//! makes every replica answer `OOM`.
//!
//! The logged quota is otherwise only a little above the partition's size. Scripts and transactions, whose growth the
//! leader cannot always foresee, have a still smaller *reservation*, so that they do not take the same room in many
//! partitions at once. One that passes it is undone and comes back (`machine/deferred.rs`), and then gets a larger one.

use super::budget::Settings;
use super::room::{Capacity, projected_bytes, settled_bytes};
use super::{Change, GrowthSum, Memory, rough_growth};
use crate::shard::machine::out_of_memory::{OVERDRAFT_BYTES, may_amplify};
use crate::shard::machine::parse;
use crate::shard::write_queue::Batch;
use crate::shard::{Context, Origin};
use ringfort_resp::Command;
use ringfort_store::{MemoryLimit, Policy, VALUE_BYTES_MAX};
use ringfort_wire::distributed::Step;
use ringfort_wire::entry::{EntryBuilder, Op, OpKind};

/// The logged quota leaves a partition at least its share, or the room divided by this, for unforeseen growth.
const SLACK_RATIO: u64 = 8;
/// Beyond their expected growth, a partition's scripts and transactions may add its share divided by this.
const RESERVATION_RATIO: u64 = 4;
/// The quota is logged again when it is off by more than the bytes that it leaves, divided by this.
const TOLERANCE_RATIO: u64 = 4;
/// Each applied entry with scripts divides the growth expected of a script by this, unless the scripts added more.
const SCRIPT_DECAY: u64 = 4;
/// Under an evicting policy, the holds outside a transaction's home may exceed the budget by the budget divided by this.
const LATER_HOLDS_RATIO: u64 = 16;
/// Ticks after which writes that wait for the window go on in entries that are too small to need it.
const WINDOW_WAIT_TICKS: u64 = 2;

/// What a leader remembers about admitting writes during its term.
#[derive(Debug, Default)]
pub(super) struct Admission {
    /// Rough growth that ordinary writes may still cause before the leader checks the room again.
    credit: u64,
    /// The limit that was proposed last; `None` if it is not known.
    pub(super) logged: Option<MemoryLimit>,
    /// The reservation that was proposed with that limit, as a size of the partition; 0 for the whole quota.
    reserved_bytes: u64,
    /// Whether the oldest queued writes wait for room or for the window. They try again at the next tick.
    pub(super) is_held: bool,
    /// Whether they were held at the last tick.
    pub(super) was_held: bool,
    /// The room when those writes first had to wait for more.
    held_room: Option<i64>,
    /// Ticks for which writes have been queued since the group last got a place in the window.
    waited_ticks: u64,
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
    /// The part of `growth` that is only a loose bound.
    loose_growth: u64,
    scripts: u32,
    /// Whether the only operation is a script or transaction that gets all the room and the overdraft.
    takes_all_room: bool,
    /// Whether the only operation is a [later hold](is_later_hold) that passes although there is no room.
    is_later_hold: bool,
}

impl Memory {
    /// Admits a batch without checking the room, if it is small and its size shows how much it stores.
    #[inline]
    pub(super) fn spend_credit(&mut self, batch: &Batch) -> bool {
        let growth = rough_growth(batch.builder.bytes_len() as u64);
        let is_admitted = growth < self.admission.credit && is_ordinary(batch);
        self.admission.credit -= if is_admitted { growth } else { 0 };
        is_admitted
    }

    /// Returns the writes of `batch` that may be proposed now, behind a new quota if they need one. The rest returns to
    /// the queue. `change` already counts the deletions that start the entry.
    ///
    /// # Errors
    /// Returns the batch unchanged if it must wait.
    pub(super) fn admit(
        &mut self,
        cx: &mut Context,
        settings: &Settings,
        mut batch: Batch,
        change: &mut Change,
    ) -> Result<Batch, Batch> {
        let (capacity, bytes) = (self.capacity(cx), projected_bytes(cx).saturating_sub(change.freed));
        let room = capacity.bytes - bytes.cast_signed();
        let policy = settings.limit.policy;
        self.shortage.follow_victims(has_no_victims(cx, policy) || has_queues(cx));
        let has_given_up = room < 0 && self.shortage.has_lasted(policy);
        if cx.writes.inflight.is_empty() {
            self.admission.applied_bytes = settled_bytes(cx);
        }
        (self.admission.credit, change.is_measured) = (0, true);

        if has_given_up && let Some(quota) = refusing_quota(cx, policy, capacity) {
            self.stop_holding();
            change.growth = Some(0);
            return Ok(self.behind_limit(cx, settings, (quota, 0), Some(capacity), batch));
        }

        // The window comes first, so that the partitions of a worker get scarce room in the order of their waiting.
        let may_start = |memory: &mut Self, fitting: &Fitting| {
            0 <= room
                || has_given_up
                || fitting.is_later_hold
                || memory.may_pass_shortage(settings, room, fitting)
        };
        let Some(fitting) =
            self.fit_window(cx, settings, &batch, room).filter(|fitting| may_start(self, fitting))
        else {
            self.admission.is_held = true;
            return Err(batch);
        };
        (self.admission.is_held, self.admission.held_room) = (false, None);
        if settings.small() < fitting.growth {
            self.stop_holding();
            change.windowed_bytes = fitting.growth;
        }
        if let Some(rest) = batch.split_off((usize::MAX, fitting.ops)) {
            cx.writes.queue.put_back(0, rest);
        } else if cx.writes.queue.is_empty() {
            self.stop_holding();
        }
        if let Some(first) = batch.builder.ops().flatten().next() {
            cx.long.turns.deferred.remove(first.body);
        }
        // Other partitions must not evict or refuse for bytes that may never be stored.
        let unannounced = fitting.loose_growth.saturating_sub(room.max(0).cast_unsigned() / 2);
        (change.growth, change.is_uncertain) = (Some(fitting.growth - unannounced), unannounced != 0);
        change.scripts = fitting.scripts;
        if settings.is_plenty(room - fitting.growth.cast_signed()) {
            self.admission.credit = settings.unwindowed();
        }
        Ok(self.behind_quota(cx, settings, capacity, bytes, &fitting, batch))
    }

    /// Whether one of the partition's nodes is so far above its budget that no more data may move there from other nodes.
    pub(in crate::shard) fn is_past_overdraft(&self, cx: &Context) -> bool {
        self.budget().is_some()
            && projected_bytes(cx).cast_signed() - OVERDRAFT_BYTES.cast_signed() > self.capacity(cx).bytes
    }

    /// Chooses the writes of `batch` for the next entry; `None` if they must wait for the worker's window.
    fn fit_window(&mut self, cx: &Context, settings: &Settings, batch: &Batch, room: i64) -> Option<Fitting> {
        let (window, small) = (settings.window(room), settings.small());
        // A write that passes the room has an entry to itself.
        let growth_max = if room < 0 { small } else { window.max(small).min(room.cast_unsigned()) };
        let fitting = self.fitting(cx, settings, batch, room, growth_max, settings.is_plenty(room));
        // Such a hold needs no place in the window, where it would stand behind the groups that wait for room.
        if room < 0 && is_later_hold(settings, batch, room.unsigned_abs() + fitting.growth) {
            return Some(Fitting { ops: 1, is_later_hold: true, ..fitting });
        }
        if fitting.growth <= small {
            return Some(fitting);
        }
        if self.account.as_mut()?.wait_for_window(fitting.growth, window) {
            return Some(fitting);
        }
        let has_waited = WINDOW_WAIT_TICKS <= self.admission.waited_ticks;
        has_waited
            .then(|| self.fitting(cx, settings, batch, room, small.min(growth_max), false))
            .filter(|fitting| fitting.growth <= small)
    }

    /// Whether writes may be proposed although there is no room.
    ///
    /// After `maxmemory` was lowered, eviction can take minutes. Writes then go on at half the pace at which it frees
    /// memory, divided among all who may be waiting.
    fn may_pass_shortage(&mut self, settings: &Settings, room: i64, fitting: &Fitting) -> bool {
        let freed = room - *self.admission.held_room.get_or_insert(room);
        let partitions = settings.bytes.div_ceil(settings.share().max(1));
        let is_unknown = fitting.scripts != 0 && self.admission.script_bytes.is_none();
        let growth = fitting.growth.max(if is_unknown { VALUE_BYTES_MAX as u64 } else { 0 });
        let needed = growth.saturating_mul(
            2 * if settings.small() < fitting.growth { settings.windows } else { partitions },
        );
        fitting.growth == 0 || settings.limit.policy.evicts() && needed <= freed.max(0).cast_unsigned()
    }

    /// Finds the leading operations of `batch` that add at most `growth_max`, and at least one.
    fn fitting(
        &self,
        cx: &Context,
        settings: &Settings,
        batch: &Batch,
        room: i64,
        growth_max: u64,
        is_plenty: bool,
    ) -> Fitting {
        let rough = rough_growth(batch.builder.bytes_len() as u64);
        let Some(store) = cx.store().filter(|_| !(is_plenty && rough <= growth_max && is_ordinary(batch)))
        else {
            return Fitting { ops: batch.builder.len(), growth: rough, ..Fitting::default() };
        };
        let window = settings.window(room);
        // A script's arguments do not show what it stores, so the first one has the window to itself.
        let script_bytes = self.admission.script_bytes.unwrap_or(window).max(1);
        let (mut sum, mut fitting) = (GrowthSum::new(store, script_bytes), Fitting::default());
        for op in batch.builder.ops().flatten() {
            sum.add(&op);
            let deferred_growth = cx.long.turns.deferred.growth_of(op.body);
            if fitting.ops != 0 && (growth_max < sum.bytes || deferred_growth.is_some()) {
                break;
            }
            // A run that may well be undone has an entry to itself, and its growth is only a loose bound.
            let is_oversized = || {
                sum.bytes > OVERDRAFT_BYTES + reachable_room(settings, room)
                    && parse(op.body).is_some_and(|(_, command, _)| command == Command::Exec)
            };
            if let Some(growth) = deferred_growth.or_else(|| is_oversized().then_some(0)) {
                let growth = growth.max(sum.bytes).max(window);
                let takes_all_room = growth >= reachable_room(settings, room);
                return Fitting {
                    ops: 1,
                    growth,
                    loose_growth: growth,
                    scripts: sum.scripts,
                    takes_all_room,
                    is_later_hold: false,
                };
            }
            fitting = Fitting {
                ops: fitting.ops + 1,
                growth: sum.bytes,
                loose_growth: sum.loose_bytes,
                scripts: sum.scripts,
                ..Fitting::default()
            };
        }
        fitting
    }

    /// Puts a quota that admits `batch` in front of it, unless the logged one is close enough.
    fn behind_quota(
        &mut self,
        cx: &Context,
        settings: &Settings,
        capacity: Capacity,
        bytes: u64,
        fitting: &Fitting,
        batch: Batch,
    ) -> Batch {
        let (after, room) =
            (bytes + fitting.growth, (capacity.bytes - bytes.cast_signed()).max(0).cast_unsigned());
        // A copy of data that is not applied yet was estimated as empty, so the slack covers that data too.
        let unapplied = after.saturating_sub(settled_bytes(cx));
        let slack = settings.share().max(room / SLACK_RATIO).max(unapplied);
        let most = bytes + reachable_room(settings, capacity.bytes - bytes.cast_signed());
        let wanted = (after + slack).min(most).max(MemoryLimit::NO_ROOM + 1);
        let may_refuse = match settings.limit.policy {
            // Writes go on when eviction frees nothing, because their own keys can be evicted. What a hold claims cannot be,
            // so naming the node refuses the holds.
            policy if policy.evicts() => {
                capacity.bytes < bytes.cast_signed()
                    && !fitting.is_later_hold
                    && self.shortage.has_lasted(policy)
            }
            _ => most < after + slack,
        };
        let margin = settings.share().div_ceil(RESERVATION_RATIO);
        let (reserved, tolerance) = match fitting.takes_all_room {
            true => (0, 0),
            false => ((after + margin).min(most + OVERDRAFT_BYTES), margin / 2),
        };
        let is_reserved = reserved.abs_diff(self.admission.reserved_bytes) <= tolerance;
        let is_close = |logged: MemoryLimit| {
            settings.are_in(&logged)
                && (is_reserved || is_ordinary(&batch))
                && logged.quota_bytes.abs_diff(wanted) <= wanted.saturating_sub(after) / TOLERANCE_RATIO
        };
        // A limit that is still in the queue of writes may replace the one that was proposed here.
        let logged = self.admission.logged.filter(|_| cx.writes.is_batch_done(self.limit_after_batch));
        match !may_refuse && logged.is_some_and(is_close) {
            true => batch,
            false => {
                self.behind_limit(cx, settings, (wanted, reserved), may_refuse.then_some(capacity), batch)
            }
        }
    }

    /// Puts a `Limit` operation with a quota and a reservation in front of `batch`. The entry's `OOM` replies name the node of `least`.
    fn behind_limit(
        &mut self,
        cx: &Context,
        settings: &Settings,
        (quota_bytes, reserved_bytes): (u64, u64),
        least: Option<Capacity>,
        batch: Batch,
    ) -> Batch {
        let limit = MemoryLimit { quota_bytes, ..settings.limit };
        (self.admission.logged, self.admission.reserved_bytes) = (Some(limit), reserved_bytes);
        let node = least.and_then(|least| cx.node_of(least.replica)).map_or("", |node| &node.0);
        let body = [&limit.encode(), node.as_bytes()].concat();
        let mut builder = EntryBuilder::default();
        let seq = node.len() as u64;
        builder.push(&Op {
            kind: OpKind::Limit,
            database: 0,
            session: 0,
            seq,
            acked: reserved_bytes,
            body: &body,
        });
        builder.append(&batch.builder);
        let origins = std::iter::once(Origin::None).chain(batch.origins).collect();
        Batch { number: batch.number, builder, origins }
    }

    pub(super) fn stop_holding(&mut self) {
        (self.admission.is_held, self.admission.held_room) = (false, None);
        self.admission.waited_ticks = 0;
        self.account.iter_mut().for_each(|account| account.stop_waiting());
    }

    /// Lets held writes try again, and keeps a group that does not try from blocking the window.
    pub(super) fn tick_admission(&mut self, cx: &mut Context, ticks: u64, has_budget: bool) {
        let admission = &mut self.admission;
        admission.was_held = std::mem::take(&mut admission.is_held);
        // A deferred run that has come back may wait for the window for a long time.
        if !admission.was_held {
            cx.long.turns.deferred.age(ticks);
        }
        if cx.writes.queue.is_empty() || !has_budget {
            return self.stop_holding();
        }
        // Writes that were not held again since the last tick wait for something else, such as a long script.
        if !admission.was_held {
            self.account.iter_mut().for_each(|account| account.stop_waiting());
        }
        self.admission.waited_ticks += ticks;
    }

    /// Takes the credit away unless there is plenty of room, and the logged limit is right and leaves room for it too.
    pub(super) fn check_credit(&mut self, cx: &Context) {
        let Admission { credit: credit @ 1.., logged: Some(logged), .. } = self.admission else {
            self.admission.credit = 0;
            return;
        };
        let bytes = projected_bytes(cx);
        let is_valid = |settings: Settings| {
            settings.is_plenty(self.capacity(cx).bytes - bytes.cast_signed()) && settings.are_in(&logged)
        };
        // Many tiny keys add about twice their rough growth.
        if !self.budget().is_some_and(is_valid) || logged.quota_bytes < bytes + 2 * credit {
            self.admission.credit = 0;
        }
    }

    /// Replaces the estimate for one of this leader's entries by what it has really added.
    pub(in crate::shard) fn measured_entry_applied(&mut self, cx: &mut Context, change: &Change) {
        let bytes = settled_bytes(cx);
        let admission = &mut self.admission;
        let grown =
            (bytes + change.freed).saturating_sub(std::mem::replace(&mut admission.applied_bytes, bytes));
        if let Some(each) = grown.checked_div(change.scripts.into()) {
            let expected = change.growth.unwrap_or(0) / u64::from(change.scripts);
            admission.script_bytes = Some(each.max(expected / SCRIPT_DECAY));
        }
        self.correct_account(cx);
        // A script may have stored more than the logged quota, which would refuse the writes that follow on credit.
        self.check_credit(cx);
    }
}

/// Whether `policy` lets no key of the partition be evicted.
fn has_no_victims(cx: &Context, policy: Policy) -> bool {
    !policy.evicts() || policy.is_volatile() && cx.store().is_none_or(|store| store.expires_len() == 0)
}

/// The quota that makes `apply` refuse writes for which no room has come. `None` if eviction will get all that those
/// writes store.
fn refusing_quota(cx: &Context, policy: Policy, capacity: Capacity) -> Option<u64> {
    let machine = cx.partition()?;
    if has_no_victims(cx, policy) {
        // `apply` compares the quota with the stored bytes, which do not include what holds have claimed.
        return Some((capacity.bytes - machine.queues().growth().cast_signed()).max(1).cast_unsigned());
    }
    // The victims are in held slots, where the writes may add more, or are too few for eviction to keep up.
    // Locks and the keys of following databases are no victims either, and would pile up without a bound.
    let may_have_spared = machine.store().lock_tokens().is_in_use() || machine.store().following() != 0;
    (policy.is_volatile() || has_queues(cx) || may_have_spared).then_some(MemoryLimit::NO_ROOM)
}

fn has_queues(cx: &Context) -> bool {
    cx.partition().is_some_and(|machine| !machine.queues().is_empty())
}

/// The most that a partition may grow at once: its room, and under eviction what is soon freed beyond that.
fn reachable_room(settings: &Settings, room: i64) -> u64 {
    let freed_soon =
        if settings.limit.policy.evicts() { settings.share().max(2 * settings.headroom()) } else { 0 };
    room.max(0).cast_unsigned() + freed_soon
}

/// Whether `batch` starts with a hold outside its transaction's home, and may exceed the budget by `excess` bytes.
///
/// The victims may all be in a slot that the transaction holds already. The homes admit no more transactions meanwhile, so that
/// slot becomes free once those in its queue have ended.
fn is_later_hold(settings: &Settings, batch: &Batch, excess: u64) -> bool {
    let first = batch.builder.ops().flatten().next().filter(|op| op.kind == OpKind::Command);
    settings.limit.policy.evicts()
        && excess <= settings.bytes / LATER_HOLDS_RATIO
        && first.is_some_and(|op| {
            matches!(
                Step::decode(op.body),
                Ok(Step::Hold { known_fence: u64::MAX, .. }
                    | Step::HoldKeys { known_fence: u64::MAX, .. }
                    | Step::Share { known_fence: u64::MAX, .. })
            )
        })
}

/// Whether no operation of `batch` can store much more than its own size.
#[inline]
fn is_ordinary(batch: &Batch) -> bool {
    batch.builder.ops().flatten().all(|op| op.kind != OpKind::Command || !may_amplify(op.body))
}
