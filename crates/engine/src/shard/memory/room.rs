//! How the replicas of a partition tell each other about memory, so that the leader knows the room on all their nodes.
//!
//! - Appends and heartbeats carry the partition's *projected* size: its bytes once the leader's log is applied. A
//!   follower counts that size, so its node knows of a write as soon as the entry arrives.
//! - The responses carry the bytes of the *other* replicas on the follower's node. Unlike the room, this figure stays
//!   true when the partition itself grows or shrinks, or when the follower has an old map with another `maxmemory`.
//!
//! None of this is replicated state, and nothing has to be rebuilt after a failover.

use super::budget::{Account, Settings};
use super::{Memory, rough_growth};
use crate::shard::machine::PartitionMachine;
use crate::shard::raft::TICK_MS;
use crate::shard::writes::Inflight;
use crate::shard::{Context, Machine};

/// Ticks for which a figure from another replica is trusted (1 s). That is longer than a failover.
const REPORT_TICKS: u64 = 1000 / TICK_MS;
/// The largest projected size. The sum over all partitions then fits an `i64`, whatever a peer sends.
const PROJECTED_BYTES_MAX: u64 = 1 << 50;
/// The largest sum of a node's replicas that is believed.
const NODE_BYTES_MAX: u64 = 1 << 60;
/// A node has plenty of room while its budget divided by this is free.
const PLENTY_RATIO: u64 = 8;
/// Without plenty of room, a leader announces at once a correction of more than its share divided by this.
const CORRECTION_RATIO: u64 = 256;

/// What a replica knows from the other replicas of its group.
#[derive(Debug, Default)]
pub(super) struct Reports {
    /// The projected size that a leader sent last, which may have been this replica.
    projected_bytes: Option<u64>,
    /// Ticks for which `projected_bytes` is still trusted.
    fresh_ticks: u64,
    /// On a leader, what its followers have reported.
    followers: Vec<FollowerReport>,
}

#[derive(Debug)]
struct FollowerReport {
    replica: u64,
    /// The budget of the follower's node, less the other replicas there.
    capacity: i64,
    /// The budget of the leader's node, less the other replicas there, when the report arrived.
    own_capacity: i64,
    fresh_ticks: u64,
}

/// The most that a partition can hold on all of its nodes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Capacity {
    /// Logical bytes. The number is negative if the other partitions alone exceed a budget.
    pub(super) bytes: i64,
    /// The replica whose node has the least room.
    pub(super) replica: u64,
}

impl Settings {
    /// Whether `room` is so large that rough estimates of growth are good enough.
    pub(super) fn is_plenty(&self, room: i64) -> bool {
        (self.bytes / PLENTY_RATIO).cast_signed() < room
    }
}

impl Memory {
    /// The node's settings; `None` without a limit.
    pub(super) fn budget(&self) -> Option<Settings> {
        self.account.as_ref().map(Account::settings).filter(|settings| settings.bytes != 0)
    }

    /// How much the partition can hold, as far as writes are concerned.
    pub(super) fn capacity(&self, cx: &Context) -> Capacity {
        self.capacity_beside(cx, Account::other_bytes)
    }

    /// The room that eviction goes by. Unlike writes, it ignores the replicas whose sizes may be outdated.
    pub(super) fn room_for_eviction(&self, cx: &Context) -> i64 {
        self.capacity_beside(cx, Account::other_current_bytes).bytes - projected_bytes(cx).cast_signed()
    }

    fn capacity_beside(&self, cx: &Context, other_bytes: impl Fn(&Account) -> u64) -> Capacity {
        let replica = cx.raft.replica();
        let Some(account) = &self.account else { return Capacity { bytes: i64::MAX, replica } };
        let budget = account.settings().bytes.cast_signed();
        let own_capacity = budget - account.other_bytes().cast_signed();
        let mut least = Capacity { bytes: budget - other_bytes(account).cast_signed(), replica };
        for report in &self.reports.followers {
            // What this node has freed since the report is probably free on the follower's node too. Without that
            // guess, the same shortage would be answered by eviction again and again until the next report.
            let bytes = report.capacity + (own_capacity - report.own_capacity).max(0);
            if bytes < least.bytes {
                least = Capacity { bytes, replica: report.replica };
            }
        }
        least
    }

    /// The quota that expiry must respect; 0 if there is no limit.
    pub(in crate::shard) fn quota_bytes(&self, cx: &Context) -> u64 {
        match self.budget() {
            Some(_) => self.capacity(cx).bytes.max(1).cast_unsigned(),
            None => cx.store().map_or(0, |store| store.limit().quota_bytes),
        }
    }

    /// The partition's equal share of `maxmemory`, while its logged quota follows the budget.
    pub(in crate::shard) fn share_bytes(&self) -> Option<u64> {
        self.budget().map(|settings| settings.share())
    }

    /// Takes the memory figure of a message from `replica`, after the engine has seen the message.
    #[inline]
    pub(in crate::shard) fn take_report(
        &mut self,
        cx: &mut Context,
        replica: u64,
        is_response: bool,
        figure: u64,
    ) {
        let reports = &mut self.reports;
        if is_response {
            if figure != 0 || !reports.followers.is_empty() {
                self.take_follower_report(cx, replica, figure);
            }
        } else if cx.raft.leader() == Some(replica) {
            reports.fresh_ticks = REPORT_TICKS;
            let projected_bytes = figure.checked_sub(1).map(|bytes| bytes.min(PROJECTED_BYTES_MAX));
            if reports.projected_bytes != projected_bytes {
                reports.projected_bytes = projected_bytes;
                self.update_account(cx);
            }
        }
    }

    fn take_follower_report(&mut self, cx: &Context, replica: u64, figure: u64) {
        let (Some(account), followers) = (&self.account, &mut self.reports.followers) else {
            return;
        };
        followers.retain(|report| report.replica != replica);
        let budget = cx.replicas.node_of(replica).and_then(|node| account.budget_of(node));
        if let Some((budget, other_bytes)) = budget.zip(figure.checked_sub(1)).filter(|_| cx.raft.is_leader())
        {
            followers.push(FollowerReport {
                replica,
                capacity: budget.cast_signed() - other_bytes.min(NODE_BYTES_MAX).cast_signed(),
                own_capacity: account.settings().bytes.cast_signed() - account.other_bytes().cast_signed(),
                fresh_ticks: REPORT_TICKS,
            });
        }
    }

    /// Forgets the figures that have not been renewed for too long. In a group that rests, they are renewed when they change.
    pub(super) fn age_reports(&mut self, cx: &mut Context, ticks: u64) {
        let reports = &mut self.reports;
        if cx.raft.is_resting() {
            // What the leader concludes from a report also depends on the budgets and on its own node.
            let own = self
                .account
                .as_ref()
                .map(|it| it.settings().bytes.cast_signed() - it.other_bytes().cast_signed());
            if reports.followers.iter().any(|report| Some(report.own_capacity) != own) {
                cx.raft.repeat_heartbeats();
            }
            return;
        }
        reports.fresh_ticks = reports.fresh_ticks.saturating_sub(ticks);
        reports.followers.retain_mut(|report| {
            report.fresh_ticks = report.fresh_ticks.saturating_sub(ticks);
            report.fresh_ticks != 0
        });
    }

    /// Publishes this replica's size to its node, and sets the figures that its next messages carry.
    pub(in crate::shard) fn update_account(&mut self, cx: &mut Context) {
        let settings = self.budget();
        if cx.raft.is_leader() {
            self.reports.projected_bytes = Some(projected_bytes(cx));
            self.reports.fresh_ticks = REPORT_TICKS;
        }
        let Reports { projected_bytes, fresh_ticks, .. } = self.reports;
        let bytes = projected_bytes.unwrap_or_else(|| settled_bytes(cx));
        // An entry leaves the window once the other nodes know of its growth.
        let is_unknown =
            |entry: &&Inflight| cx.raft.commit_index() < entry.index || entry.change.is_uncertain;
        let windowed = cx.writes.inflight.iter().filter(is_unknown).map(|entry| entry.change.windowed_bytes);
        let Some(account) = &mut self.account else { return };
        account.set_bytes(bytes, fresh_ticks == 0);
        account.set_uncommitted(windowed.sum());
        let Some(settings) = settings else { return cx.raft.set_memory_figures(0, 0) };

        // A node that is half empty reports nothing, which saves its leaders the work.
        let other_bytes = account.other_current_bytes();
        let reported = if settings.bytes / 2 < other_bytes + bytes { other_bytes + 1 } else { 0 };
        cx.raft.set_memory_figures(bytes + 1, reported);
    }

    /// Like [`Self::update_account`], when no append will carry the new size. If it is far from the old one, a leader
    /// sends heartbeats at once: writers on other nodes may wait for freed bytes, or be about to use room that is gone.
    pub(super) fn correct_account(&mut self, cx: &mut Context) {
        let counted = |memory: &Self| memory.account.as_ref().map_or(0, Account::bytes);
        let before = counted(self);
        self.update_account(cx);
        let after = counted(self);
        let Some(settings) = (before != after).then(|| self.budget()).flatten() else { return };
        let is_plenty = settings.is_plenty(self.capacity(cx).bytes - before.max(after).cast_signed());
        if before.abs_diff(after) > settings.share() / if is_plenty { 1 } else { CORRECTION_RATIO } {
            cx.raft.ping();
        }
    }
}

/// The partition's logical bytes, without the changes of a script or transaction that may still be undone.
pub(super) fn settled_bytes(cx: &Context) -> u64 {
    cx.partition().map_or(0, PartitionMachine::settled_bytes)
}

/// The partition's logical bytes once this leader's entries in flight are applied, and the transactions
/// and writes that hold or await its slots have run.
pub(super) fn projected_bytes(cx: &Context) -> u64 {
    let Machine::Partition(machine) = &cx.machine else { return 0 };
    let (mut bytes, mut freed) = (machine.claimed_bytes(cx.long.turns.is_stopped()), 0);
    for change in cx.writes.inflight.iter().map(|entry| &entry.change) {
        bytes += change.growth.unwrap_or_else(|| rough_growth(change.written_bytes));
        freed += change.freed;
    }
    bytes.saturating_sub(freed).min(PROJECTED_BYTES_MAX)
}
