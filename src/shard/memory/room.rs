//! How the replicas of a partition tell each other about memory, so that the leader knows the room on all their nodes.
//!
//! - Appends and heartbeats carry the partition's *projected* size: its bytes once the leader's log is applied. A
//!   follower counts that size, so its node knows of a write as soon as the entry arrives.
//! - The responses carry the partition's *quota* on the follower's node: the budget less the other replicas there. Unlike
//!   the room, this figure stays true when the partition itself grows or shrinks.
//!
//! None of this is replicated state, and nothing has to be rebuilt after a failover.

use super::budget::{Account, Budget, Settings};
use super::rough_growth;
use crate::shard::raft::TICK_MS;
use crate::shard::{Group, Machine};
use ringfort_wire::level;
use std::rc::Rc;

/// Ticks for which a figure from another replica is trusted (1 s). That is longer than a failover.
const REPORT_TICKS: u64 = 1000 / TICK_MS;
/// The largest projected size. The sum over all partitions then fits an `i64`, whatever a peer sends.
const PROJECTED_BYTES_MAX: u64 = 1 << 50;
/// Added to a quota in a message, where it is unsigned and 0 means none.
const QUOTA_BIAS: i64 = 1 << 62;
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
    /// On a leader, the quotas on the nodes of its followers.
    quotas: Vec<FollowerQuota>,
}

#[derive(Debug)]
struct FollowerQuota {
    replica: u64,
    bytes: i64,
    /// The quota on the leader's node when the report arrived.
    own_bytes: i64,
    fresh_ticks: u64,
}

/// The most that a partition may hold.
#[derive(Debug, Clone, Copy)]
pub(super) struct Quota {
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

impl Group {
    /// Makes a partition's replica count towards the budget of its node.
    pub(crate) fn join_budget(&mut self, budget: &Rc<Budget>) {
        if matches!(self.machine, Machine::Partition(_)) {
            self.memory.account = Some(Account::new(Rc::clone(budget), self.id));
            self.update_account();
        }
    }

    /// The node's settings if its budget applies; `None` without a limit, or while partitions have equal shares.
    pub(super) fn budget(&self) -> Option<Settings> {
        // The log's level counts too: a leader with an old map must not cut a large partition down to one share.
        let level = self.seats.level.max(self.machine.level());
        let settings = self.memory.account.as_ref().filter(|_| level::BOUNDS <= level)?.settings();
        (settings.bytes != 0).then_some(settings)
    }

    /// The partition's logical bytes once this leader's entries in flight are applied.
    pub(super) fn projected_bytes(&self) -> u64 {
        let (mut bytes, mut freed) = (self.store().map_or(0, |store| store.logical_bytes()), 0);
        for change in self.inflight.iter().map(|entry| &entry.change) {
            bytes += change.growth.unwrap_or_else(|| rough_growth(change.written_bytes));
            freed += change.freed;
        }
        bytes.saturating_sub(freed).min(PROJECTED_BYTES_MAX)
    }

    /// The least of the partition's quotas on this node and on the nodes of the followers.
    pub(super) fn least_quota(&self) -> Quota {
        let own = self.memory.account.as_ref().map_or(i64::MAX, Account::quota);
        let mut least = Quota { bytes: own, replica: self.raft.replica() };
        for report in &self.memory.reports.quotas {
            // What this node has freed since the report is probably free on the follower's node too. Without that
            // guess, the same shortage would be answered by eviction again and again until the next report.
            let bytes = report.bytes.saturating_add((own - report.own_bytes).max(0));
            if bytes < least.bytes {
                least = Quota { bytes, replica: report.replica };
            }
        }
        least
    }

    /// The quota that expiry must respect; 0 if there is no limit.
    pub(in crate::shard) fn quota_bytes(&self) -> u64 {
        match self.budget() {
            Some(_) => self.least_quota().bytes.max(1).cast_unsigned(),
            None => self.store().map_or(0, |store| store.limit().quota_bytes),
        }
    }

    /// The partition's equal share of `maxmemory`, while its logged quota follows the budget.
    pub(in crate::shard) fn share_bytes(&self) -> Option<u64> {
        self.budget().map(|settings| settings.limit.quota_bytes)
    }

    /// Takes the memory figure of a message from `replica`, after the engine has seen the message.
    #[inline]
    pub(in crate::shard) fn take_report(&mut self, replica: u64, is_response: bool, figure: u64) {
        let reports = &mut self.memory.reports;
        if is_response {
            if figure != 0 || !reports.quotas.is_empty() {
                self.take_quota(replica, figure);
            }
        } else if self.raft.leader() == Some(replica) {
            reports.fresh_ticks = REPORT_TICKS;
            let projected_bytes = figure.checked_sub(1).map(|bytes| bytes.min(PROJECTED_BYTES_MAX));
            if reports.projected_bytes != projected_bytes {
                reports.projected_bytes = projected_bytes;
                self.update_account();
            }
        }
    }

    fn take_quota(&mut self, replica: u64, figure: u64) {
        let (Some(account), quotas) = (&self.memory.account, &mut self.memory.reports.quotas) else { return };
        quotas.retain(|report| report.replica != replica);
        if figure != 0 && self.raft.is_leader() && self.seats.node_of(replica).is_some() {
            let bytes =
                figure.cast_signed().saturating_sub(QUOTA_BIAS).clamp(-QUOTA_BIAS / 2, QUOTA_BIAS / 2);
            quotas.push(FollowerQuota {
                replica,
                bytes,
                own_bytes: account.quota(),
                fresh_ticks: REPORT_TICKS,
            });
        }
    }

    /// Forgets the figures that have not been renewed for too long.
    pub(super) fn age_reports(&mut self, ticks: u64) {
        let reports = &mut self.memory.reports;
        reports.fresh_ticks = reports.fresh_ticks.saturating_sub(ticks);
        reports.quotas.retain_mut(|report| {
            report.fresh_ticks = report.fresh_ticks.saturating_sub(ticks);
            report.fresh_ticks != 0
        });
    }

    /// Publishes this replica's size to its node, and sets the figures that its next messages carry.
    pub(in crate::shard) fn update_account(&mut self) {
        let settings = self.budget();
        if self.raft.is_leader() {
            self.memory.reports.projected_bytes = Some(self.projected_bytes());
            self.memory.reports.fresh_ticks = REPORT_TICKS;
        }
        let Reports { projected_bytes, fresh_ticks, .. } = self.memory.reports;
        let bytes = projected_bytes.or(self.store().map(|store| store.logical_bytes())).unwrap_or(0);
        let uncommitted = self.inflight.iter().filter(|entry| self.raft.commit_index() < entry.index);
        let windowed =
            uncommitted.filter(|entry| entry.change.is_windowed).filter_map(|entry| entry.change.growth);
        let Some(account) = &mut self.memory.account else { return };
        account.set_bytes(bytes, fresh_ticks == 0);
        account.set_uncommitted(windowed.sum());
        let Some(settings) = settings else { return self.raft.set_memory_figures(0, 0) };

        // A node that is half empty reports nothing, which saves its leaders the work.
        let quota = account.reported_quota();
        let is_scarce = quota - bytes.cast_signed() < (settings.bytes / 2).cast_signed();
        let reported = if is_scarce { quota.saturating_add(QUOTA_BIAS).max(1).cast_unsigned() } else { 0 };
        self.raft.set_memory_figures(bytes + 1, reported);
    }

    /// Like [`Group::update_account`], when no append will carry the new size. If it is far from the old one, a leader
    /// sends heartbeats at once: writers on other nodes may wait for freed bytes, or be about to use room that is gone.
    pub(super) fn correct_account(&mut self) {
        let counted = |group: &Self| group.memory.account.as_ref().map_or(0, Account::bytes);
        let before = counted(self);
        self.update_account();
        let after = counted(self);
        let Some(settings) = (before != after).then(|| self.budget()).flatten() else { return };
        let is_plenty = settings.is_plenty(self.least_quota().bytes - before.max(after).cast_signed());
        if before.abs_diff(after) > settings.limit.quota_bytes / if is_plenty { 1 } else { CORRECTION_RATIO }
        {
            self.raft.ping();
        }
    }
}
