//! The tick, in which a worker does its periodic work. [`time`](super::context::time) decides when ticks are due.

use super::commands::DISK_FULL;
use super::context::time::TICK_US;
use super::doze::DOZE_TICKS;
use super::meta::changes::supersede_diverged_map;
use super::meta::raise::raise_old_level;
use super::reporting::publish_status;
use super::{Core, HOUSEKEEPING_TICKS, PUBLISH_TICKS};
use crate::clock::Now;
use crate::shard::fitness::Fitness;
use crate::shard::raft::TICK_MS;
use crate::shard::scripts::ScriptSettings;
use crate::shard::{Group, memory};
use ringfort_wire::GroupId;

/// Ticks between two campaigns of the first leader of a new group (30 ms). While a large cluster starts, they are ten times rarer.
const FIRST_CAMPAIGN_TICKS: u64 = 30 / TICK_MS;
/// Ticks between two checks of expired keys and of the memory limit (100 ms).
const EXPIRE_TICKS: u64 = 100 / TICK_MS;
/// Ticks between two searches for clients that have waited too long (200 ms).
const OVERDUE_TICKS: u64 = 200 / TICK_MS;
/// Most nodes of a cluster that starts without delay, and whose leaders renew their leases before a read needs them. A larger one
/// has so many partitions that the renewals would outnumber the reads.
const SMALL_CLUSTER_NODES: usize = 8;
/// What each node of a larger cluster adds to the time in which a worker [is starting](Core::is_starting) (250 ms).
const START_TICKS_PER_NODE: u64 = 250 / TICK_MS;

impl Core {
    /// Counts the ticks that have elapsed, and returns whether there were any. Call it at [`Self::next_tick_us`],
    /// and before handling messages from peers. An error in a tick is returned by the next turn.
    pub fn pass_time(&mut self, now: Now) -> bool {
        let Some((ticks, late_us)) = self.cx.time.take_due_ticks(now) else { return false };
        self.health.count_delay(late_us);
        self.rounds.age_scripts(&mut self.cx, late_us / TICK_US);
        let mut left = ticks;
        while left != 0 {
            let part = self.cx.time.first_part(left);
            left -= part;
            if let Err(error) = self.tick_part(part, left == 0, now) {
                self.cx.time.fail(error);
                break;
            }
        }
        self.check_activity();
        let may_skip = self.meta.may_pulse_late() && self.cx.groups.awake().next().is_none();
        self.cx.time.plan_next_wake(may_skip, now);
        true
    }

    /// Whether this worker of a large cluster has only just started for the first time. All nodes may then be opening their links
    /// on a few shared cores. Hurried elections would add to that work, and put the leaders in the wrong places.
    fn is_starting(&self) -> bool {
        let nodes = self.cx.ports.map.as_ref().map_or(0, |map| map.nodes.len());
        !self.cx.options.has_run
            && nodes > SMALL_CLUSTER_NODES
            && self.cx.time.ticks() < START_TICKS_PER_NODE * nodes as u64
    }

    /// If the worker is about to become idle, checks for ongoing work that does not call `Time::mark_active` itself.
    fn check_activity(&mut self) {
        if !self.cx.time.is_about_to_idle() {
            return;
        }
        let is_starting = self.is_starting();
        let can_wait = |group: &Group| group.is_quiescent() || is_starting && group.has_had_no_leader();
        let is_active = self.cx.ports.map.is_none()
            || self.has_moving_group()
            || self.replicas.are_changing(&self.cx)
            || self.storage.is_busy()
            || self.has_background_work()
            || self.commands.has_waiting_clients(&self.cx)
            || !self.cx.groups.awake().all(can_wait);
        if is_active {
            self.cx.time.mark_active();
        }
    }

    /// Whether the map moves a replica of one of this worker's groups.
    pub(super) fn has_moving_group(&self) -> bool {
        let Some(map) = self.cx.ports.map.as_ref().filter(|map| map.change.is_some()) else { return false };
        // The meta group decides all moves.
        let is_moving =
            |id: GroupId| id == GroupId::META || map.group(id).is_some_and(|group| group.is_changing());
        self.cx.groups.awake().any(|group| is_moving(group.id()))
    }

    /// Advances the worker by `ticks` ticks, and does the periodic work that is due.
    ///
    /// Only the last of the ticks may be a multiple of the idle interval, or periodic work would be skipped.
    ///
    /// # Errors
    /// The log cannot be maintained. The process must stop.
    pub fn tick(&mut self, ticks: u64, now: Now) -> anyhow::Result<()> {
        self.tick_part(ticks, true, now)
    }

    /// Like [`Self::tick`]. Pulses and reports wait for the last part of a wake-up's ticks.
    fn tick_part(&mut self, ticks: u64, is_last: bool, now: Now) -> anyhow::Result<()> {
        self.cx.time.advance(ticks);
        let is_slow_beat = self.wake_regularly(now);
        self.commands.renew_libraries_allowance();
        let is_beat = self.cx.time.is_beat();
        let is_report_due = is_last && self.cx.time.is_report_due();
        self.meta.tick_pulse(&mut self.cx, ticks, is_report_due, now);
        if !self.follow_verdicts() && is_beat {
            self.vouch_for_groups();
        }
        let by_clock = self.meta.tick_clocks(&mut self.cx, now);
        if self.meta.tick_leases(&mut self.cx, &self.storage, now) {
            self.cx.time.mark_active();
            self.start_missing()?;
        }
        self.commands.unpark_all(&mut self.cx, &self.storage, now);
        if self.storage.is_space_check_due(&self.cx) {
            self.storage.check_disk_space(&mut self.cx, self.rounds.is_replaying());
        }
        let lacks_space = self.storage.lacks_space();
        // Until all nodes have their links and their first logs, what they wait for says nothing about their health.
        let judged_ticks = if self.is_starting() { 0 } else { ticks };
        let by_speed =
            self.health.update(&self.cx, &mut self.storage, judged_ticks, self.rounds.is_replaying(), now);
        let fitness = if lacks_space { Fitness::CannotWrite } else { by_speed.min(by_clock) };
        self.wake_for_changes(fitness);
        let is_any_awake = self.cx.groups.has_awake_partition();
        let looks_for_garbage = is_any_awake && self.cx.time.is_every(EXPIRE_TICKS);
        self.rounds.tick_reclaim(&mut self.cx, looks_for_garbage);
        if is_slow_beat {
            self.cx.groups.iter_mut().for_each(|group| group.raft_mut().repeat_heartbeats());
        }
        self.tick_groups(ticks, is_beat, fitness, now);
        if self.cx.options.worker == 0 && self.cx.time.is_every(PUBLISH_TICKS) {
            self.meta.age_announcements(&self.cx);
        }
        if is_beat && (is_any_awake || self.cx.time.is_every(DOZE_TICKS)) {
            self.reporting.announcements().repeat(&mut self.cx, now);
        }
        if self.reporting.exchange_usage(&mut self.cx, now) {
            self.rounds.follow_sizes(&self.cx);
        }
        self.feeds.tick(&mut self.cx, &mut self.meta, &self.rounds);
        self.tick_split()?;
        self.retry_founders()?;
        self.replicas.remove_ended(&self.cx, &mut self.storage)?;
        // Retry a write that found the disk full, or take the result of a late one. There may be no round that would do so.
        if self.storage.is_failing() || self.storage.is_append_late() {
            self.storage.write_log(&mut self.cx, &mut self.replicas)?;
        }
        self.replicas.retry_hand_over(&mut self.cx, &self.storage);
        // An idle worker's status rarely changes, so it is published less often.
        let publishes_every = if self.cx.time.is_idle() { HOUSEKEEPING_TICKS } else { PUBLISH_TICKS };
        let publishes = self.cx.time.is_every(publishes_every);
        self.replicas.transfer_to_preferred(&mut self.cx, lacks_space);
        self.meta.decide_split(&mut self.cx);
        // While the cluster is changing, reconcile at every tick, so that each membership step follows the previous one
        // promptly.
        let is_moving = self.cx.ports.map.as_ref().is_some_and(|map| map.change.is_some());
        if is_moving || publishes {
            self.replicas.reconcile(&mut self.cx, &mut self.meta, &mut self.feeds);
        }
        if is_report_due {
            self.rounds.report_working(&mut self.cx);
        }
        if self.cx.time.is_every(PUBLISH_TICKS) {
            self.check_progress(now)?;
        }
        if self.cx.time.is_every(OVERDUE_TICKS) {
            self.fail_overdue_clients();
        }
        if publishes {
            // Publish the groups before the worker's status. `NodeReport::of` reads them in the opposite order.
            if self.has_worked_lately() {
                self.reporting.publish(&self.cx);
            }
            publish_status(&self.cx, &self.storage, now);
        }
        if !self.cx.shared.has_disk {
            self.storage.drop_applied_entries(&mut self.cx, &mut self.replicas)?;
        }
        self.storage.free_segments(&mut self.cx, ticks)?;
        if self.cx.time.is_every(HOUSEKEEPING_TICKS) {
            self.reporting.update_command_rate(&self.cx, now);
            self.housekeeping()?;
        } else if self.storage.is_sync_overdue(now) {
            // A worker with long turns counts few ticks, but what a power cut loses goes by the clock.
            self.storage.sync(&mut self.cx);
        }
        self.let_groups_doze(now);
        Ok(())
    }

    /// Ticks the replicas that are awake. Every 100 ms, it also lets them expire keys and follow the memory limit and the script settings.
    fn tick_groups(&mut self, ticks: u64, is_beat: bool, fitness: Fitness, now: Now) {
        let map = self.cx.view.cluster_map().filter(|_| self.cx.time.is_every(EXPIRE_TICKS));
        if let Some(map) = map.filter(|map| self.settings.is_none_or(|(epoch, ..)| epoch != map.epoch)) {
            self.settings = Some((map.epoch, memory::share(map), ScriptSettings::of(map)));
        }
        let settings = map.zip(self.settings);
        let write_refusal = self.storage.is_disk_full().then_some(DISK_FULL);
        let is_recovering = fitness == Fitness::Slow && self.cx.shared.health.is_recovering();
        let (renews_ahead, is_starting) = (self.renews_leases_ahead(), self.is_starting());
        let may_campaign = self.cx.time.is_every(FIRST_CAMPAIGN_TICKS * if is_starting { 10 } else { 1 });
        for group in self.cx.groups.awake_mut() {
            group.count_dozed_ticks(self.cx.time.ticks() - ticks..self.cx.time.ticks());
            group.set_fitness(fitness);
            group.set_recovering(is_recovering);
            group.refuse_tried_writes(write_refusal);
            if is_starting {
                group.await_preferred_leader();
            }
            let mut is_busy = group.tick(ticks, is_beat, &mut self.cx.ports);
            is_busy |= group.age_acceptance(ticks, now);
            is_busy |= is_beat && renews_ahead && group.keep_lease(now);
            if may_campaign && group.awaits_first_leader() {
                // The links of a new cluster come up one by one, and nobody else leads yet, so campaign again soon.
                group.raft_mut().campaign();
                is_busy = true;
            }
            if let Some((map, (_, limit, scripts))) = settings {
                group.expire(now);
                group.follow_limit(&limit);
                group.follow_script_settings(scripts);
                // A fence must begin and end on slow or nearly full disks too.
                if !self.storage.is_failing() {
                    group.follow_imports(map);
                    group.follow_level();
                }
                is_busy |= group.has_proposable();
            }
            if is_busy {
                self.cx.run_queue.push(group.id().0);
            }
        }
    }

    pub(super) fn renews_leases_ahead(&self) -> bool {
        self.cx.ports.map.as_ref().is_none_or(|map| map.nodes.len() <= SMALL_CLUSTER_NODES)
    }

    /// Advances the protocols that take a step every 100 ms.
    fn check_progress(&mut self, now: Now) -> anyhow::Result<()> {
        self.process_quarantined()?;
        supersede_diverged_map(&mut self.cx);
        raise_old_level(&mut self.cx, now);
        self.storage.record_commits(&self.cx)?;
        self.storage.advance_durability(&mut self.cx, &mut self.meta);
        self.hubs.finish_transactions(&mut self.cx, PUBLISH_TICKS * TICK_MS, now);
        self.hubs.tend_marks(&mut self.cx);
        self.cx.ports.check_progress();
        self.cx.ports.free_bystanders(self.cx.groups.awake());
        self.reporting.answer_queries(&self.cx);
        Ok(())
    }

    /// Does the work that is due once a second.
    fn housekeeping(&mut self) -> anyhow::Result<()> {
        self.storage.expire_pins(&mut self.cx);
        self.process_idle_clients();
        self.meta.check_timeouts(&mut self.cx);
        if self.storage.keeps_log(&self.cx) && self.has_worked_lately() {
            self.storage.compact_large_logs(&self.cx);
        }
        // This is the periodic sync of `buffered` mode. In `fsync` mode only commit indexes are left to sync.
        self.storage.sync(&mut self.cx);
        Ok(())
    }
}
