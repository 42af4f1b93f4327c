//! Schedules the slices of long commands ([`crate::shard::long`]), so that they get a bounded share of a worker's time.
//!
//! Scripts that have passed `busy-reply-threshold` have a share of their own. Otherwise a runaway script in each of many
//! partitions would leave almost no time to the other long commands, whose clients get no BUSY and keep waiting.
//!
//! A backlog of short commands is applied in slices too, but each of those is up to 64 times as much work. So the long commands
//! then get as many slices, before the next backlog gets one.
//!
//! Short commands in many groups can add up to a long turn too. So a turn has a budget for applying, beyond which groups are
//! *postponed*. They have the first claim on the next turn's budget, in their order.

use super::Rounds;
use super::kept_replies::KeptReplies;
use super::script_memory::ScriptMemory;
use super::turn_budget::TurnBudget;
use crate::clock::{Clock, Now};
use crate::shard::limits::Limits;
use crate::shard::raft::TICK_MS;
use crate::shard::{ApplyError, Group, Origin};
use crate::worker::core::context::groups::Groups;
use crate::worker::core::{Context, Hubs};
use crate::worker::ports::PortTable;
use ringfort_ordered::OrderedMap;
use ringfort_wire::working::Working;
use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;

/// The longest share of one turn, µs. A stall of the process must not be followed by a long turn.
const SHARE_US_MAX: u64 = 10_000;
/// Most slices of one share that are too short for the clock to measure.
const UNMEASURED_SLICES_MAX: usize = 15;
/// Most ticks of one turn that count towards a script's age. A pause of the process must not make a short script overdue.
const DROPPED_TICKS_MAX: u64 = 300 / TICK_MS;
/// Reports, 100 ms apart, after which a group that commits nothing counts as stalled.
const STALLED_REPORTS: u8 = 4;

/// The groups that have long work, served round-robin.
#[derive(Debug, Default)]
pub(crate) struct LongWork {
    groups: VecDeque<u16>,
    /// When the last slice of an ordinary long command ended, and that of an overdue script, µs. `None` if no work was left then.
    paused_us: [Option<u64>; 2],
    /// For so many more slices, the groups within a long command come before those with a backlog of short ones.
    preferred_slices: usize,
    /// The groups whose committed entries did not fit into a turn's budget for applying, oldest first and each once.
    pub(super) postponed: VecDeque<u16>,
    pub(super) budget: TurnBudget,
    /// Whether postponed groups have taken the whole last turn. They then sit this one out.
    owes_slices: bool,
    pub(super) scripts: ScriptMemory,
    /// For each group with uncommitted entries, its commit index and the number of reports since that last rose.
    commits: OrderedMap<u16, (u64, u8)>,
}

impl LongWork {
    #[cfg(test)]
    pub(crate) fn postponed_len(&self) -> usize {
        self.postponed.len()
    }

    /// Queues a group if it has long work.
    #[inline]
    pub(crate) fn enqueue(&mut self, group: &Group) {
        if group.has_long_work() {
            self.add(group);
        }
    }

    fn add(&mut self, group: &Group) {
        if !self.groups.contains(&group.id().0) {
            self.groups.push_back(group.id().0);
        }
        self.scripts.add(group);
        self.scripts.update();
    }

    /// Applies the committed entries that a group has taken, or postpones them. What does not finish is queued.
    #[inline]
    pub(super) fn apply_taken(
        &mut self,
        group: &mut Group,
        ports: &mut PortTable,
        limits: &Limits,
        clock: &dyn Clock,
    ) -> Result<(), ApplyError> {
        // A group that an ordinary slice has finished may still have its place among the postponed ones.
        if !self.budget.admits_applying(limits)
            && group.postpone_taken()
            && !self.postponed.contains(&group.id().0)
        {
            self.postponed.push_back(group.id().0);
        }
        // Applying pauses before a script for which the worker lacks memory.
        group.admit_scripts(self.scripts.admits_new_runs());
        group.apply_taken(ports)?;
        self.budget.count_applied(group.applied_steps(), limits, clock);
        self.enqueue(group);
        Ok(())
    }

    /// Takes the next group with or without an overdue script that may have a slice. Paused groups keep their places.
    fn take_next(&mut self, is_overdue: bool, groups: &Groups, ports: &PortTable) -> Option<u16> {
        self.scripts.update();
        // No write waits for a follower to apply, so a postponed one leaves these slices to the leaders.
        let can_wait = |id| {
            self.postponed.contains(&id) && groups.get(id).is_some_and(|group| !group.raft().is_leader())
        };
        let is_ready = |&id: &u16| {
            groups.get(id).and_then(Group::overdue_script).is_some() == is_overdue
                && !self.is_paused(id, groups, ports)
                && !can_wait(id)
        };
        let is_preferred = |id: &u16| groups.get(*id).map_or(0, Group::resumed_slices) == 0 && is_ready(id);
        let preferred = (self.preferred_slices > 0).then(|| self.groups.iter().position(is_preferred));
        let position = preferred.flatten().or_else(|| self.groups.iter().position(is_ready))?;
        self.groups.remove(position)
    }

    /// Counts a slice of the ordinary share, whose short commands were as much work as `slices` slices of a long one.
    fn count_slice(&mut self, slices: usize) {
        self.preferred_slices = self.preferred_slices.saturating_sub(1).max(slices);
    }

    /// Time without long work earns no share.
    fn forget_pauses_if_done(&mut self) {
        if self.groups.is_empty() {
            self.paused_us = [None; 2];
        }
    }

    /// Whether a group waits for the memory of scripts, or for room on a proxy's link.
    fn is_paused(&self, id: u16, groups: &Groups, ports: &PortTable) -> bool {
        groups.get(id).is_some_and(|group| self.scripts.pauses(group) || group.waits_for_link(ports))
    }

    /// Queues a group at the front if it has long work, so that it gets the next slice.
    pub(super) fn enqueue_first(&mut self, group: &Group) {
        self.enqueue(group);
        if let Some(position) = self.groups.iter().position(|&id| id == group.id().0) {
            self.groups.make_contiguous()[..=position].rotate_right(1);
        }
    }

    #[inline]
    pub(crate) fn has_work(&self) -> bool {
        !self.groups.is_empty()
    }

    /// Whether a long command can run now. A worker whose groups all wait for a link sleeps until that link makes progress.
    #[inline]
    pub(super) fn can_run(&self, groups: &Groups, ports: &PortTable) -> bool {
        self.groups.iter().any(|&id| !self.is_paused(id, groups, ports))
    }

    /// Takes the next postponed group out of both queues, unless the turn's budget is spent.
    #[inline]
    fn take_postponed(&mut self, groups: &Groups, ports: &PortTable, limits: &Limits) -> Option<u16> {
        while self.budget.admits_applying(limits) {
            let id = self.postponed.pop_front()?;
            // The group may have had a slice meanwhile, and so be finished or paused.
            if let Some(position) = self.groups.iter().position(|&queued| queued == id)
                && !self.is_paused(id, groups, ports)
            {
                return self.groups.remove(position);
            }
        }
        None
    }
}

impl Rounds {
    /// The groups that have long work.
    #[inline]
    pub(crate) fn long_groups(&self) -> impl Iterator<Item = u16> {
        self.long.groups.iter().copied()
    }

    /// Keeps the ages of scripts to the clock. By its ticks alone, a worker with turns of 100 ms would take ten times
    /// `busy-reply-threshold` to answer BUSY.
    pub(crate) fn age_scripts(&self, cx: &mut Context, dropped_ticks: u64) {
        for &id in &self.long.groups {
            if let Some(group) = cx.groups.get_mut(id) {
                group.count_dropped_ticks(dropped_ticks.min(DROPPED_TICKS_MAX));
            }
        }
    }

    /// Gives the ordinary long commands their share of this turn, and then the overdue scripts.
    pub(super) fn run_long_slices(
        &mut self,
        cx: &mut Context,
        hubs: &mut Hubs,
        clock: &dyn Clock,
        now: Now,
    ) -> anyhow::Result<()> {
        if self.long.owes_slices {
            return Ok(());
        }
        let now = self.run_share(cx, hubs, false, clock, now)?;
        let now = self.run_share(cx, hubs, true, clock, now)?;
        self.long.budget.end_if_overrun(now);
        self.long.forget_pauses_if_done();
        Ok(())
    }

    /// Runs one slice. Under load it runs more, for up to half the time that other work has taken since the last slice of
    /// this share. Returns the time at which it stopped.
    fn run_share(
        &mut self,
        cx: &mut Context,
        hubs: &mut Hubs,
        is_overdue: bool,
        clock: &dyn Clock,
        start: Now,
    ) -> anyhow::Result<Now> {
        let share = usize::from(is_overdue);
        let other_us = self.long.paused_us[share].take().map_or(0, |us| start.boot_us.saturating_sub(us));
        let (end_us, mut now) = (start.boot_us + SHARE_US_MAX.min(other_us / 2), start);
        let mut unmeasured = 0;
        while unmeasured < UNMEASURED_SLICES_MAX
            && let Some(id) = self.long.take_next(is_overdue, &cx.groups, &cx.ports)
        {
            let Some(has_finished) = self.run_slice(cx, hubs, id, now)? else { continue };
            let before = std::mem::replace(&mut now, clock.now());
            unmeasured += usize::from(now.boot_us == before.boot_us);
            self.long.paused_us[share] = Some(now.boot_us);
            if !is_overdue {
                self.long.count_slice(cx.groups.get(id).map_or(0, Group::resumed_slices));
            }
            if has_finished {
                cx.run_queue.push(id);
                begin_long_reads(cx, now);
            }
            // A group serves its reads before it begins its next long entry.
            let must_serve = has_finished && self.long.groups.contains(&id);
            // Also stop if the clock has not advanced: the share could not be measured then.
            if must_serve || now.boot_us == start.boot_us || end_us <= now.boot_us {
                break;
            }
        }
        Ok(now)
    }

    /// Renews the budget for applying, and spends it on the postponed groups.
    #[inline]
    pub(super) fn apply_postponed(
        &mut self,
        cx: &mut Context,
        hubs: &mut Hubs,
        clock: &dyn Clock,
        now: Now,
    ) -> anyhow::Result<()> {
        self.long.budget = TurnBudget::starting_at(now);
        if std::mem::take(&mut self.long.owes_slices) || self.long.postponed.is_empty() {
            return Ok(());
        }
        let mut has_finished = false;
        while let Some(id) = self.long.take_postponed(&cx.groups, &cx.ports, &cx.options.limits) {
            if self.run_slice(cx, hubs, id, now)? == Some(true) {
                cx.run_queue.push(id);
                has_finished = true;
            }
            let steps = cx.groups.get(id).map_or(0, Group::applied_steps);
            self.long.budget.count_applied(steps, &cx.options.limits, clock);
            self.long.forget_pauses_if_done();
        }
        if has_finished {
            begin_long_reads(cx, now);
        }
        self.long.owes_slices = self.long.budget.end_if_overrun(clock.now());
        Ok(())
    }

    /// Runs one slice of a group that has left the queue. Returns whether anything finished, or `None` if the group is gone.
    pub(super) fn run_slice(
        &mut self,
        cx: &mut Context,
        hubs: &mut Hubs,
        id: u16,
        now: Now,
    ) -> anyhow::Result<Option<bool>> {
        let Some(group) = cx.groups.get_mut(id) else { return Ok(None) };
        if let Some(hub_service) = hubs.service_mut() {
            hub_service.before_apply(group, &mut cx.ports);
        }
        group.admit_scripts(self.long.scripts.admits_new_runs());
        group.time_turn(now);
        let has_finished = group.resume(&mut cx.ports)?;
        if let Some(hub_service) = hubs.service_mut() {
            hub_service.after_apply(group, &mut cx.ports);
        }
        // An unfinished group goes to the back of the queue.
        self.long.enqueue(group);
        // If the oldest script has ended, `LongWork::can_run` must see that the younger ones are no longer paused.
        self.long.scripts.update();
        if KeptReplies::counts(group) {
            self.kept_replies.bound(id, &mut cx.groups);
        }
        cx.time.mark_active();
        Ok(Some(has_finished))
    }

    /// Reports to the proxies which of their requests are still being worked on. Otherwise they would take the silence
    /// for a failure.
    pub(crate) fn report_working(&mut self, cx: &mut Context) {
        cx.ports.report_sending();
        let before = std::mem::take(&mut self.long.commits);
        for group in cx.groups.awake().filter(|group| group.raft().commit_index() < group.raft().last_index())
        {
            let (id, commit) = (group.id().0, group.raft().commit_index());
            let reports = before
                .get(&id)
                .filter(|(then, _)| *then == commit)
                .map_or(0, |(_, reports)| reports.saturating_add(1));
            self.long.commits.insert(id, (commit, reports));
        }
        // No hold can end while the disks hang, and its waiters need their errors before their clients resend.
        let commits = |group: &Group| {
            self.long.commits.get(&group.id().0).is_none_or(|(_, reports)| *reports < STALLED_REPORTS)
        };
        report_waiting_for_slots(cx, commits);
        let is_working = |group: &&Group| {
            let waits_for_long_read = || self.long.has_work() && group.long_read_waits_since().is_some();
            group.raft().is_leader()
                && (group.has_long_work()
                    || group.has_writes_behind_expiry()
                    || group.has_writes_waiting_for_memory()
                    || group.raft().awaits_bulk()
                    || waits_for_long_read())
        };
        if cx.groups.awake().any(|group| is_working(&group) || group.has_announced() && commits(group)) {
            cx.shared.working_us.store(cx.clients.now_us(), Relaxed);
        }
        for group in cx.groups.awake().filter(is_working) {
            if let Some(partition) = group.id().partition() {
                cx.ports.report_working(partition, group.overdue_script(), group.is_script_killable());
            }
        }
    }
}

/// Gives the free long-read permits to the reads that have waited longest.
fn begin_long_reads(cx: &mut Context, now: Now) {
    let waiting = cx.groups.iter().filter_map(|group| Some((group.long_read_waits_since()?, group.id().0)));
    let mut waiting: Vec<_> = waiting.collect();
    waiting.sort_unstable();
    for (_, id) in waiting {
        if cx.executed.has_long_read_permit()
            && let Some(group) = cx.groups.get_mut(id)
        {
            group.serve_reads(now, &mut cx.ports, &mut cx.executed);
            cx.run_queue.push(id);
        }
    }
}

/// Reports to the proxies that their requests wait for a slot. They would otherwise take the silence for a failure.
fn report_waiting_for_slots(cx: &mut Context, commits: impl Fn(&Group) -> bool) {
    for group in cx.groups.awake_mut().filter(|group| group.has_announced() && commits(group)) {
        let Some(partition) = group.id().partition() else { continue };
        let links = cx.ports.links.keys();
        group.report_long_holds(partition, &links, |link, report| cx.ports.report_holds(link, report));
    }
    for group in cx
        .groups
        .awake()
        .filter(|group| group.has_transactions() && group.raft().is_leader() && commits(group))
    {
        // One report keeps a whole lane waiting.
        let mut links = Vec::new();
        for origin in group.waiting_for_slots() {
            if let Origin::Link { link, id } = origin
                && !links.contains(&link)
            {
                links.push(link);
                cx.ports.report(link, Working::Request(id));
            }
        }
    }
}
