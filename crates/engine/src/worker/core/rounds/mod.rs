//! Step 4 of [the turn](super): proposes queued writes, appends them to the log, and applies what is committed.
//!
//! A *round* takes the pending Raft work of every scheduled group, like one `Ready` of etcd's raft, and writes the
//! records of all groups together.

pub(super) mod bulk;
pub(super) mod expiry;
pub(super) mod kept_replies;
pub(super) mod long;
pub(super) mod reclaim;
pub(super) mod replay;
pub(super) mod script_memory;
pub(super) mod turn_budget;

use super::{Core, Job};
use crate::clock::{Clock, Now};
use crate::failpoint::{self, Point};
use crate::log::LogError;
use crate::shard::Group;
use crate::shard::machine::fetch_records;
use crate::shard::raft::FastMessage;
use kept_replies::KeptReplies;
use ringfort_store::{KeyLocation, Store};
use ringfort_wire::GroupId;
use smallvec::SmallVec;

/// Number of groups whose next operations are prefetched together, and then applied.
const FETCH_GROUPS: usize = 16;
/// Most operations, over all of those groups, whose records are prefetched together. That is a few hundred KiB of CPU
/// cache.
const FETCH_OPS: usize = 256;
/// Most rounds in one turn. A turn needs several, because applying entries may allow more to be proposed.
const ROUNDS_MAX: usize = 16;

impl Core {
    /// Passes an ordinary entry or acknowledgement to its group. Returns `false` if the message needs the general path.
    #[inline]
    pub(super) fn step_fast(&mut self, id: u16, incarnation: u32, message: &FastMessage<'_>) -> bool {
        self.prefetch_group(id);
        let bytes = message.data.map_or(0, <[u8]>::len);
        let can_append = self.can_append(bytes);
        let is_recipient =
            |group: &&mut Group| (group.incarnation(), group.raft().replica()) == (incarnation, message.to);
        let Some(group) = self.groups.get_mut(id).filter(is_recipient) else { return false };
        let is_handled = can_append && group.step_fast(message);
        self.disk_space.count_append(if is_handled { bytes } else { 0 });
        // The acknowledgement of an entry that is already committed needs no round.
        if is_handled && group.has_work() {
            self.run_queue.push(id);
        }
        is_handled
    }

    /// Prefetches the state of a group at its first input of a turn.
    #[inline]
    pub(super) fn prefetch_group(&self, id: u16) {
        if let Some(group) = self.groups.get(id).filter(|_| !self.run_queue.contains(id)) {
            self.log.borrow().prefetch(self.stored_id(id));
            group.prefetch();
        }
    }

    /// Runs Raft rounds until no group has work or the limit is reached. Appends the groups that ran to `driven`.
    pub(super) fn run_rounds(
        &mut self,
        driven: &mut Vec<u16>,
        clock: &dyn Clock,
        now: Now,
    ) -> anyhow::Result<()> {
        for _ in 0..ROUNDS_MAX {
            if let Some(id) = self.budget.take_retry() {
                self.groups.get_mut(id.0).into_iter().for_each(Group::retry_held_writes);
                self.schedule(id.0);
            }
            if self.run_queue.is_empty() {
                break;
            }
            let before = driven.len();
            self.run_queue.start_round(driven);
            for &id in &driven[before..] {
                self.run_queue.start_driving(id);
                self.drive(id, now)?;
            }
            // These entries are committed already, so their replies need not wait for this round's write.
            self.apply_taken(clock)?;
            let start_us = if self.health.times_closely(now) { clock.now().boot_us } else { now.boot_us };
            self.write_log()?;
            let end_us = clock.now().boot_us;
            self.health.count_append(start_us, end_us);
            self.clients.set_now(end_us);
            // The write may itself commit entries, as it does in a group with one replica.
            self.apply_written(&driven[before..], clock)?;
        }
        // Parts of multi-key reads that could not run before the rounds may be able to now.
        self.execute_uncovered(now);
        Ok(())
    }

    /// Runs one round of a group: proposes, sends, and stages its records for the log. Writes and applies nothing.
    pub(super) fn drive(&mut self, id: u16, now: Now) -> anyhow::Result<()> {
        let Some(group) = self.groups.get_mut(id) else { return Ok(()) };
        group.propose_if(|bytes| self.partitions.long.budget.admits_proposal(bytes), now, &mut self.ports);
        group.time_turn(now);
        let round = group.take_round(&mut self.ports);
        while let Some(replica) = group.raft_mut().take_bulk_follower() {
            self.partitions.bulk.add(group, replica, &self.ports, now);
        }
        // Install an accepted snapshot first: its log record must precede the entries that follow the snapshot.
        if let Some((index, term)) = round.and_then(|round| round.snapshot) {
            self.install(id, index, term)?;
        }
        if let Some(rejected) = self.snapshots.take_offered(id) {
            // Raft has seen this received snapshot and has not installed it.
            self.snapshots.discard_received(rejected, &mut self.jobs);
        }
        let (Some(round), Some(group)) = (round, self.groups.get_mut(id)) else { return Ok(()) };
        let number = round.number;
        if !round.is_empty() {
            let mut log = self.log.borrow_mut();
            for entries in group.raft().entries_of(&round) {
                if !entries.is_empty() {
                    log.stage_entries(self.partitions.split.stored_id(id), entries)?;
                }
            }
            if let Some(state) = round.hard_state {
                failpoint::hit(Point::LogHardState)?;
                log.stage_hard_state(self.partitions.split.stored_id(id), &state)?;
            }
            // The round's votes and acknowledgements stay held until these records are durable.
            self.log_writer.add_round(id, number);
        } else if group.holds_messages() {
            // The round wrote nothing, so its messages wait only for the group's earlier rounds. Do not tie them to the
            // next write, which may be far off.
            if !self.log_writer.add_round_behind_last(id, number) {
                group.persisted(number, &mut self.ports);
            }
        }
        // Always visit the meta group: a new map may have come in a snapshot, with no entry to apply.
        if group.has_taken() || id == GroupId::META.0 {
            self.run_queue.push_to_apply(id);
        } else if group.has_work() {
            self.schedule(id);
        }
        // Only a round that writes counts as activity, or heartbeats would keep the worker from idling.
        if !round.is_empty() {
            self.time.mark_active();
        }
        Ok(())
    }

    /// Applies at once, without another round, in those of `ids` whose only work is to apply what was just written.
    fn apply_written(&mut self, ids: &[u16], clock: &dyn Clock) -> anyhow::Result<()> {
        self.run_queue.skip_round(ids, |id| self.groups.get_mut(id).is_some_and(Group::take_committed));
        self.apply_taken(clock)
    }

    /// Applies the committed entries that the groups have taken from Raft.
    pub(super) fn apply_taken(&mut self, clock: &dyn Clock) -> anyhow::Result<()> {
        let Some(mut taken) = self.run_queue.take_to_apply() else { return Ok(()) };
        for (position, &id) in taken.iter().enumerate() {
            if position.is_multiple_of(FETCH_GROUPS) {
                self.fetch_ahead(&taken[position..taken.len().min(position + FETCH_GROUPS)]);
            }
            let Some(group) = self.groups.get_mut(id) else { continue };
            if let Some(hub_service) = &mut self.hub_service {
                hub_service.before_apply(group, &mut self.ports);
            }
            self.partitions
                .long
                .apply_taken(group, &mut self.ports, &self.options.limits, clock)
                .map_err(anyhow::Error::msg)?;
            if let Some(hub_service) = &mut self.hub_service {
                hub_service.after_apply(group, &mut self.ports);
            }
            let has_work = group.has_work();
            if KeptReplies::counts(group) {
                self.kept_replies.bound(id, &mut self.groups);
            }
            if has_work {
                self.schedule(id);
            }
            if id == GroupId::META.0 {
                self.follow_meta();
            }
        }
        taken.clear();
        self.run_queue.reuse_to_apply(taken);
        Ok(())
    }

    /// Prefetches the records that the next operations of these groups will touch, so that their cache misses overlap.
    fn fetch_ahead(&mut self, ids: &[u16]) {
        let mut locations: SmallVec<[(&Store, KeyLocation); 64]> = SmallVec::new();
        let groups = ids.iter().filter_map(|&id| self.groups.get(id));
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

    /// Writes the staged records, releases the rounds that need no sync, and starts a sync for the rest.
    pub(super) fn write_log(&mut self) -> anyhow::Result<()> {
        if !self.log.borrow().has_staged() || self.log_writer.is_backing_off(self.time.ticks()) {
            return Ok(());
        }
        let before = self.log.borrow().written();
        let written = self.log.borrow_mut().write();
        match written {
            Ok(write) if !self.log.borrow().has_staged() => {
                self.log_writer.write_succeeded();
                self.assign_write(write);
            }
            // The append is late. If it fails, the next write has the same number and carries its records too.
            Ok(write) => {
                if self.log.borrow().is_all_in_flight() {
                    self.assign_write(write + 1);
                }
                if write == before {
                    return Ok(());
                }
                self.log_writer.write_succeeded();
            }
            // Nothing is acknowledged. The records stay staged and are retried, and other nodes may lead meanwhile.
            Err(LogError::Full { file }) => {
                if self.log_writer.write_failed(self.time.ticks()) {
                    ringfort_net::cluster_event!(
                        ERROR,
                        Unfit,
                        "the disk is full: writes are refused until there is room",
                        file
                    );
                    self.hand_over();
                }
                // A late append may have succeeded just before this one.
                if self.log.borrow().written() == before {
                    return Ok(());
                }
            }
            Err(error) => return Err(error.into()),
        }
        if before < self.log.borrow().written() {
            self.health.disk.written(self.ports.now_us);
        }
        self.release();
        let synced = self.log.borrow().synced();
        // Sync only if something waits for it. Otherwise housekeeping syncs once a second.
        if self.log_writer.awaits_sync(self.log.borrow().written())
            || self.lifecycle.awaits_sync()
            || self.partitions.quarantine.awaits_sync(synced)
        {
            self.sync();
        }
        Ok(())
    }

    /// Records that all that has been staged so far is in the file once write number `write` is.
    #[inline]
    fn assign_write(&mut self, write: u64) {
        self.log_writer.assign_write(write);
        self.lifecycle.assign_write(write);
        self.partitions.quarantine.assign_write(write);
    }

    /// Notifies the groups of the rounds that are now as durable as their mode requires.
    pub(super) fn release(&mut self) {
        let (written, synced) = (self.log.borrow().written(), self.log.borrow().synced());
        self.note_write(written);
        self.log_writer.release(written, synced, self.durability.is_fsync(), |id, number| {
            if let Some(group) = self.groups.get_mut(id) {
                group.persisted(number, &mut self.ports);
                if group.has_work() {
                    self.run_queue.push(id);
                }
            }
        });
    }

    /// Queues a sync for the log thread, unless one is in flight or nothing needs syncing.
    pub(super) fn sync(&mut self) {
        if let Some(job) = self.log_writer.start_sync(&mut self.log.borrow_mut()) {
            self.health.disk.sync_started();
            self.jobs.push(Job::Sync(job));
        }
    }
}
