//! Step 4 of [the turn](super): from queued writes to the log, and from there to the state.

use super::kept_replies::KeptReplies;
use super::{Job, WorkerCore};
use crate::clock::{Clock, Now};
use crate::failpoint::{self, Point};
use crate::log::{Disk, LogError};
use crate::shard::Group;
use crate::shard::machine::fetch_records;
use ringfort_session::Host as _;
use ringfort_store::{KeyLocation, Store};
use ringfort_wire::GroupId;
use smallvec::SmallVec;

/// Operations, of all groups of a round, of which the processor fetches at once what they look at: some hundred KiB.
const FETCH_OPS: usize = 256;
/// Most rounds of one turn: what is applied in one may let more be proposed.
const ROUNDS_MAX: usize = 16;

impl<D: Disk> WorkerCore<D> {
    /// Drives the groups that have something to do, and adds them to `driven`.
    pub(super) fn run_rounds(
        &mut self,
        driven: &mut Vec<u16>,
        clock: &dyn Clock,
        now: Now,
    ) -> anyhow::Result<()> {
        for _ in 0..ROUNDS_MAX {
            if self.run_queue.is_empty() {
                break;
            }
            let before = driven.len();
            self.run_queue.start_round(driven);
            for &id in &driven[before..] {
                self.run_queue.start_driving(id);
                self.drive(id, now)?;
            }
            self.apply_taken()?;
            self.write_log()?;
            self.clients.set_now(clock.now().boot_us);
            self.apply_written(&driven[before..])?;
        }
        self.execute_uncovered(now);
        Ok(())
    }

    pub(super) fn drive(&mut self, id: u16, now: Now) -> anyhow::Result<()> {
        let Some(group) = self.groups.get_mut(id) else { return Ok(()) };
        group.propose(now, &mut self.ports);
        let round = group.take_round(&mut self.ports);
        if let Some((index, term)) = round.and_then(|round| round.snapshot) {
            self.install(id, index, term)?;
        }
        if let Some(rejected) = self.snapshots.take_offered(id) {
            // Raft has seen this received snapshot and has not installed it.
            self.discard_received(id, rejected)?;
        }
        let (Some(round), Some(group)) = (round, self.groups.get_mut(id)) else { return Ok(()) };
        let number = round.number;
        if !round.is_empty() {
            let mut log = self.log.borrow_mut();
            for entries in group.raft().entries_of(&round) {
                if !entries.is_empty() {
                    log.stage_entries(id, entries)?;
                }
            }
            if let Some(state) = round.hard_state {
                failpoint::hit(Point::LogHardState)?;
                log.stage_hard_state(id, &state)?;
            }
            self.log_writer.add_round(id, number);
        } else if group.holds_messages() {
            // They wait only for what is ahead of them: there may be no further write for long.
            if !self.log_writer.add_round_behind_last(id, number) {
                group.persisted(number, &mut self.ports);
            }
        }
        // The map may also have come with a snapshot.
        if group.has_taken() || id == GroupId::META.0 {
            self.run_queue.push_to_apply(id);
        } else if group.has_work() {
            self.schedule(id);
        }
        if !round.is_empty() {
            self.mark_active();
        }
        Ok(())
    }

    /// Spares those of these groups another round that only have to apply what was just written.
    fn apply_written(&mut self, ids: &[u16]) -> anyhow::Result<()> {
        self.run_queue.skip_round(ids, |id| self.groups.get_mut(id).is_some_and(Group::take_committed));
        self.apply_taken()
    }

    /// Applies what the groups have taken.
    pub(super) fn apply_taken(&mut self) -> anyhow::Result<()> {
        let Some(mut taken) = self.run_queue.take_to_apply() else { return Ok(()) };
        self.fetch_ahead(&taken);
        for id in taken.drain(..) {
            let Some(group) = self.groups.get_mut(id) else { continue };
            if let Some(hub_service) = &mut self.hub_service {
                hub_service.before_apply(group, &mut self.ports);
            }
            group.admit_scripts(self.long.scripts.admits_new_runs());
            group.admit_large_replies(!self.ports.is_congested_for(group));
            group.apply_taken(&mut self.ports).map_err(anyhow::Error::msg)?;
            if let Some(hub_service) = &mut self.hub_service {
                hub_service.after_apply(group, &mut self.ports);
            }
            self.long.enqueue(group);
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
        self.run_queue.reuse_to_apply(taken);
        Ok(())
    }

    /// Has the processor fetch what the operations look at that all these groups apply next.
    fn fetch_ahead(&mut self, ids: &[u16]) {
        let mut locations: SmallVec<[(&Store, KeyLocation); 64]> = SmallVec::new();
        for group in ids.iter().filter_map(|&id| self.groups.get(id)) {
            let room = FETCH_OPS.saturating_sub(locations.len());
            group.upcoming_locations(room, &mut |store, location| locations.push((store, location)));
        }
        // One that is alone would only wait for itself.
        if locations.len() > 1 {
            fetch_records(locations.iter().copied());
        }
    }

    /// Writes what is staged, and lets go of what needs no sync.
    pub(super) fn write_log(&mut self) -> anyhow::Result<()> {
        if !self.log.borrow().has_staged() || self.log_writer.is_backing_off(self.ticks) {
            return Ok(());
        }
        let written = self.log.borrow_mut().write();
        match written {
            Ok(write) => {
                self.log_writer.write_succeeded(write);
                self.lifecycle.write_succeeded(write);
                self.quarantine.write_succeeded(write);
            }
            // Nothing is acknowledged, the staged records stay and are tried again; others may lead meanwhile.
            Err(LogError::Full { file }) => {
                if self.log_writer.write_failed(self.ticks) {
                    tracing::error!(file, "the disk is full: writes are refused until there is room");
                    self.hand_over();
                }
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        }
        self.release();
        let synced = self.log.borrow().synced();
        if self.log_writer.awaits_sync()
            || self.lifecycle.awaits_sync()
            || self.quarantine.awaits_sync(synced)
        {
            self.sync();
        }
        Ok(())
    }

    /// Tells the groups what has become as durable as their mode asks.
    pub(super) fn release(&mut self) {
        let synced = self.log.borrow().synced();
        let is_fsync = self.view.map().is_some_and(|m| m.fsync);
        self.log_writer.release(synced, is_fsync, |id, number| {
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
        if let Some(job) = self.log_writer.start_sync(&mut self.log.borrow_mut(), self.ticks) {
            self.jobs.push(Job::Sync(job));
        }
    }
}
