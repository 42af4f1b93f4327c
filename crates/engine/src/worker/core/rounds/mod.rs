//! Owns the schedule by which a worker's replicas get its time: the Raft rounds, and the work that takes several turns.
//!
//! A *round* takes the pending Raft work of every scheduled group, like one `Ready` of etcd's raft, and writes the
//! records of all groups together. This module runs the rounds, which are step 4 of [the turn](super::turn). Its children
//! give bounded shares of time and memory to [long] commands, the [replay], [expiry], [bulk] and garbage.

mod bulk;
mod expiry;
mod kept_replies;
mod long;
mod reclaim;
mod replay;
mod script_memory;
mod turn_budget;

pub use bulk::largest_window;
pub(super) use bulk::small_bytes;
pub use replay::ReplayFailed;

use super::meta::changes::follow_meta;
use super::{Context, Core, Hubs, Storage};
use crate::clock::{Clock, Now};
use crate::shard::Group;
use crate::shard::machine::fetch_records;
use crate::shard::memory::budget::Budget;
use bulk::BulkLinks;
use expiry::ExpiryQueue;
use kept_replies::KeptReplies;
use long::LongWork;
use reclaim::ReclaimSchedule;
use replay::ReplayQueue;
use ringfort_store::{KeyLocation, Store};
use ringfort_wire::{ClusterMap, GroupId};
use smallvec::SmallVec;
use std::rc::Rc;
use std::sync::Arc;

/// Number of groups whose next operations are prefetched together, and then applied.
const FETCH_GROUPS: usize = 16;
/// Most operations, over all of those groups, whose records are prefetched together. That is a few hundred KiB of CPU
/// cache.
const FETCH_OPS: usize = 256;
/// Most rounds in one turn. A turn needs several, because applying entries may allow more to be proposed.
const ROUNDS_MAX: usize = 16;

/// The work of one worker's replicas that waits for its share.
pub(super) struct Rounds {
    long: LongWork,
    replays: ReplayQueue,
    expiry: ExpiryQueue,
    bulk: BulkLinks,
    reclaim: ReclaimSchedule,
    kept_replies: KeptReplies,
    budget: Rc<Budget>,
}

impl Rounds {
    pub(super) fn new(cx: &Context, map: &ClusterMap) -> Self {
        let budget = Budget::new(Arc::clone(&cx.shared.memory));
        budget.follow(map, &cx.shared.leaders.sizes(cx.splits), &cx.options.node, cx.shared.workers);
        Self {
            long: LongWork::default(),
            replays: ReplayQueue::default(),
            expiry: ExpiryQueue::default(),
            bulk: BulkLinks::default(),
            reclaim: ReclaimSchedule::default(),
            kept_replies: KeptReplies::new(&cx.options.limits),
            budget,
        }
    }

    /// Drops the queued work at a split, after which only the meta group still runs.
    pub(super) fn forget_partitions(&mut self, cx: &Context) {
        self.long = LongWork::default();
        self.replays = ReplayQueue::default();
        self.expiry = ExpiryQueue::default();
        self.bulk = BulkLinks::default();
        self.reclaim = ReclaimSchedule::default();
        cx.groups.iter().for_each(|meta| self.long.enqueue(meta));
    }

    pub(super) fn rough_memory(&self) -> [u64; 3] {
        self.budget.rough_figures()
    }

    /// Computes the budgets again, after a change of the map or of a partition's size.
    pub(super) fn follow_sizes(&self, cx: &Context) {
        if let Some(map) = &cx.ports.map {
            self.budget.follow(map, &cx.shared.leaders.sizes(cx.splits), &cx.options.node, cx.shared.workers);
        }
    }

    /// The memory that the worker's replicas may use together.
    pub(super) fn memory_budget(&self) -> &Rc<Budget> {
        &self.budget
    }

    #[inline]
    pub(super) fn long_work(&self) -> &LongWork {
        &self.long
    }

    #[inline]
    pub(super) fn long_work_mut(&mut self) -> &mut LongWork {
        &mut self.long
    }

    #[inline]
    pub(super) fn bulk_mut(&mut self) -> &mut BulkLinks {
        &mut self.bulk
    }

    /// Whether work of several turns can go on.
    #[inline]
    pub(super) fn wants_turn(&self, cx: &Context) -> bool {
        self.long.can_run(&cx.groups, &cx.ports)
            || !self.expiry.is_empty()
            || self.is_replaying()
            || self.bulk.wants_turn()
    }

    /// Whether any partition is replaying its log.
    #[inline]
    pub(super) fn is_replaying(&self) -> bool {
        !self.replays.is_empty()
    }

    /// Gives this turn's share of time to the work that takes several turns.
    #[inline]
    pub(super) fn resume_long_work(
        &mut self,
        cx: &mut Context,
        storage: &Storage,
        hubs: &mut Hubs,
        clock: &dyn Clock,
        now: Now,
    ) -> anyhow::Result<()> {
        self.apply_postponed(cx, hubs, clock, now)?;
        // `continue_replay` runs the slices of long commands too.
        if self.is_replaying() {
            self.continue_replay(cx, storage, hubs, clock, now)?;
        } else if self.long.has_work() {
            self.run_long_slices(cx, hubs, clock, now)?;
        }
        if !self.expiry.is_empty() {
            self.expiry.allow_batch(&mut cx.groups, &mut cx.run_queue);
        }
        Ok(())
    }
}

impl Core {
    /// Runs Raft rounds until no group has work or the limit is reached. Returns the groups that ran, sorted.
    pub(super) fn run_rounds(&mut self, clock: &dyn Clock, now: Now) -> anyhow::Result<Vec<u16>> {
        let mut driven = self.cx.run_queue.start_turn();
        for _ in 0..ROUNDS_MAX {
            if let Some(id) = self.rounds.budget.take_retry() {
                self.cx.groups.get_mut(id.0).into_iter().for_each(Group::retry_held_writes);
                self.cx.run_queue.push(id.0);
            }
            if self.cx.run_queue.is_empty() {
                break;
            }
            let before = driven.len();
            self.cx.run_queue.start_round(&mut driven);
            for &id in &driven[before..] {
                self.cx.run_queue.start_driving(id);
                self.drive(id, now)?;
            }
            // These entries are committed already, so their replies need not wait for this round's write.
            self.apply_taken(clock)?;
            let start_us = if self.health.times_closely(now) { clock.now().boot_us } else { now.boot_us };
            self.storage.write_log(&mut self.cx, &mut self.replicas)?;
            let end_us = clock.now().boot_us;
            self.health.count_append(start_us, end_us);
            self.cx.clients.set_now(end_us);
            // The write may itself commit entries, as it does in a group with one replica.
            self.apply_written(&driven[before..], clock)?;
        }
        // Parts of multi-key reads that could not run before the rounds may be able to now.
        self.commands.execute_uncovered(&mut self.cx, now);
        // A group appears once for each round in which it ran.
        driven.sort_unstable();
        driven.dedup();
        Ok(driven)
    }

    /// Runs one round of a group: proposes, sends, and stages its records for the log. Writes and applies nothing.
    fn drive(&mut self, id: u16, now: Now) -> anyhow::Result<()> {
        let Some(group) = self.cx.groups.get_mut(id) else { return Ok(()) };
        group.propose_if(|bytes| self.rounds.long.budget.admits_proposal(bytes), now, &mut self.cx.ports);
        group.time_turn(now);
        let round = group.take_round(&mut self.cx.ports);
        while let Some(replica) = group.raft_mut().take_bulk_follower() {
            self.rounds.bulk.add(group, replica, &self.cx.ports, now);
        }
        // Install an accepted snapshot first: its log record must precede the entries that follow the snapshot.
        if let Some((index, term)) = round.and_then(|round| round.snapshot) {
            self.storage.install(&mut self.cx, &mut self.feeds, id, index, term)?;
        }
        // Raft has seen any received snapshot by now, so it has rejected one that is still there.
        self.storage.snapshots_mut().discard_offered(id, &mut self.cx.jobs);
        let (Some(round), Some(group)) = (round, self.cx.groups.get_mut(id)) else { return Ok(()) };
        self.storage.stage_round(group, &round, self.cx.splits, &mut self.cx.ports)?;
        // Always visit the meta group: a new map may have come in a snapshot, with no entry to apply.
        if group.has_taken() || id == GroupId::META.0 {
            self.cx.run_queue.push_to_apply(id);
        } else if group.has_work() {
            self.cx.run_queue.push(id);
        }
        // Only a round that writes counts as activity, or heartbeats would keep the worker from idling.
        if !round.is_empty() {
            self.cx.time.mark_active();
        }
        Ok(())
    }

    /// Applies at once, without another round, in those of `ids` whose only work is to apply what was just written.
    fn apply_written(&mut self, ids: &[u16], clock: &dyn Clock) -> anyhow::Result<()> {
        self.cx.run_queue.skip_round(ids, |id| self.cx.groups.get_mut(id).is_some_and(Group::take_committed));
        self.apply_taken(clock)
    }

    /// Applies the committed entries that the groups have taken from Raft.
    fn apply_taken(&mut self, clock: &dyn Clock) -> anyhow::Result<()> {
        let Some(mut taken) = self.cx.run_queue.take_to_apply() else { return Ok(()) };
        for (position, &id) in taken.iter().enumerate() {
            if position.is_multiple_of(FETCH_GROUPS) {
                fetch_ahead(&self.cx, &taken[position..taken.len().min(position + FETCH_GROUPS)]);
            }
            let Some(group) = self.cx.groups.get_mut(id) else { continue };
            if let Some(hub_service) = self.hubs.service_mut() {
                hub_service.before_apply(group, &mut self.cx.ports);
            }
            self.rounds.long.apply_taken(group, &mut self.cx.ports, &self.cx.options.limits, clock)?;
            if let Some(hub_service) = self.hubs.service_mut() {
                hub_service.after_apply(group, &mut self.cx.ports);
            }
            let has_work = group.has_work();
            if KeptReplies::counts(group) {
                self.rounds.kept_replies.bound(id, &mut self.cx.groups);
            }
            if has_work {
                self.cx.run_queue.push(id);
            }
            if id == GroupId::META.0 {
                follow_meta(&mut self.cx);
            }
        }
        taken.clear();
        self.cx.run_queue.reuse_to_apply(taken);
        Ok(())
    }

    /// Executes the waiting reads of the groups that were `driven`, and queues the work that their rounds have left.
    #[inline]
    pub(super) fn execute_waiting_reads(&mut self, driven: &[u16], now: Now) {
        for &id in driven {
            if let Some(group) = self.cx.groups.get_mut(id) {
                group.serve_reads(now, &mut self.cx.ports, &mut self.cx.executed);
                if group.has_waiting_tries() {
                    group.admit_scripts(self.rounds.long.scripts.admits_new_runs());
                    group.serve_tries(&mut self.cx.ports, &mut self.cx.executed);
                    self.rounds.long.enqueue(group);
                }
                self.reporting.announcements().check_leadership(group);
                self.rounds.expiry.enqueue(group);
                if group.take_snapshot_wanted() {
                    self.storage.snapshots_mut().request(id);
                }
                // Schedule what is left for the next turn: the rounds are bounded, and serving reads may have started a
                // ReadIndex round.
                if group.raft().has_ready() || group.has_proposable() {
                    self.cx.run_queue.push(id);
                }
            }
        }
    }
}

/// Prefetches the state of a group at its first input of a turn.
#[inline]
pub(super) fn prefetch_group(cx: &Context, storage: &Storage, id: u16) {
    if let Some(group) = cx.groups.get(id).filter(|_| !cx.run_queue.contains(id)) {
        storage.log().prefetch(cx.stored_id(id));
        group.prefetch();
    }
}

/// Prefetches the records that the next operations of these groups will touch, so that their cache misses overlap.
fn fetch_ahead(cx: &Context, ids: &[u16]) {
    let mut locations: SmallVec<[(&Store, KeyLocation); 64]> = SmallVec::new();
    let groups = ids.iter().filter_map(|&id| cx.groups.get(id));
    // Each pass reads the addresses that it needs from what the pass before it has prefetched.
    if ids.len() > 1 {
        groups.clone().for_each(Group::prefetch_machine);
        groups.clone().for_each(Group::prefetch_machine_parts);
    }
    for group in groups {
        let room = FETCH_OPS.saturating_sub(locations.len());
        group.upcoming_locations(room, &mut |store, location| locations.push((store, location)));
    }
    // A single prefetch has nothing to overlap with.
    if locations.len() > 1 {
        fetch_records(locations.iter().copied());
    }
}
