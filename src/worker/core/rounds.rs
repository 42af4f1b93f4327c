//! Steps 1 to 4 of [the turn](super): from queued writes to the log, and from there to the state.

use super::kept_replies::KeptReplies;
use super::{Job, PendingWrite, Received, WRITE_RETRY_TICKS, WorkerCore};
use crate::clock::{Clock, Now};
use crate::failpoint::{self, Point};
use crate::log::{Disk, LogError};
use crate::shard::Group;
use crate::shard::machine::fetch_records;
use ringfort_proxy::session::Host as _;
use ringfort_store::{KeyLocation, Store};
use ringfort_wire::GroupId;
use smallvec::SmallVec;

/// Operations, of all groups of a round, of which the processor fetches at once what they look at: some hundred KiB.
const FETCH_OPS: usize = 256;
/// Most rounds of one turn: what is applied in one may let more be proposed.
const ROUNDS_MAX: usize = 16;

impl<D: Disk> WorkerCore<D> {
    /// Drives the groups that have something to do, and adds them to `touched`.
    pub(super) fn run_rounds(
        &mut self,
        touched: &mut Vec<u16>,
        clock: &dyn Clock,
        now: Now,
    ) -> anyhow::Result<()> {
        for _ in 0..ROUNDS_MAX {
            if self.dirty.is_empty() {
                break;
            }
            let before = touched.len();
            touched.append(&mut self.dirty);
            for &id in &touched[before..] {
                self.is_dirty[usize::from(id)] = false;
                self.drive(id, now)?;
            }
            self.apply_taken()?;
            self.write_log()?;
            self.clients.set_now(clock.now().boot_us);
            self.apply_written(&touched[before..])?;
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
        if let Some(Some(_)) = self.received.get(&id)
            && let Some(Received { header, machine }) = self.received.remove(&id).flatten()
        {
            // Raft has seen it and did not want it: it knows better.
            self.jobs.push(Job::Free(Box::new(machine)));
            self.snapshots.discard(id, header.index)?;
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
            self.pending.push_back(PendingWrite { group: id, number, write: None });
        } else if group.holds_messages() {
            // They wait only for what is ahead of them: there may be no further write for long.
            match self.pending.iter().rfind(|pending| pending.group == id) {
                Some(&ahead) => self.pending.push_back(PendingWrite { number, ..ahead }),
                None => group.persisted(number, &mut self.ports),
            }
        }
        // The map may also have come with a snapshot.
        if group.has_taken() || id == GroupId::META.0 {
            self.taken.push(id);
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
        for &id in ids {
            if self.is_dirty[usize::from(id)] && self.groups.get_mut(id).is_some_and(Group::take_committed) {
                self.is_dirty[usize::from(id)] = false;
                self.taken.push(id);
            }
        }
        self.dirty.retain(|&id| self.is_dirty[usize::from(id)]);
        self.apply_taken()
    }

    /// Applies what the groups have taken.
    pub(super) fn apply_taken(&mut self) -> anyhow::Result<()> {
        if self.taken.is_empty() {
            return Ok(());
        }
        let mut taken = std::mem::take(&mut self.taken);
        self.fetch_ahead(&taken);
        for id in taken.drain(..) {
            let Some(group) = self.groups.get_mut(id) else { continue };
            if let Some(hub_service) = &mut self.hub_service {
                hub_service.before_apply(group, &mut self.ports);
            }
            group.admit_scripts(self.long.scripts.admits_new_runs());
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
        self.taken = taken;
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
        if !self.log.borrow().has_staged() || (self.is_write_failing && self.ticks < self.write_again_at) {
            return Ok(());
        }
        let written = self.log.borrow_mut().write();
        match written {
            Ok(write) => {
                self.is_write_failing = false;
                for pending in &mut self.pending {
                    pending.write.get_or_insert(write);
                }
                for removal in self.removals.iter_mut().filter(|removal| removal.awaits_epoch.is_none()) {
                    removal.write.get_or_insert(write);
                }
                for replica in self.quarantined.values_mut() {
                    replica.write.get_or_insert(write);
                }
            }
            // Nothing is acknowledged, the staged records stay and are tried again; others may lead meanwhile.
            Err(LogError::Full { file }) => {
                self.write_again_at = self.ticks + WRITE_RETRY_TICKS;
                if !std::mem::replace(&mut self.is_write_failing, true) {
                    tracing::error!(file, "the disk is full: writes are refused until there is room");
                    self.hand_over();
                }
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        }
        self.release();
        let is_withdrawing =
            self.quarantined.values().any(|replica| replica.write > Some(self.log.borrow().synced()));
        let is_ending = self.removals.iter().any(|removal| removal.write.is_some());
        if self.pending.iter().any(|p| p.write.is_some()) || is_ending || is_withdrawing {
            self.sync();
        }
        Ok(())
    }

    /// Tells the groups what has become as durable as their mode asks.
    pub(super) fn release(&mut self) {
        let synced = self.log.borrow().synced();
        let is_fsync = self.view.map().is_some_and(|m| m.fsync);
        let mut blocked: Vec<u16> = Vec::new();
        for _ in 0..self.pending.len() {
            let Some(pending) = self.pending.pop_front() else { break };
            let needs_sync = is_fsync || pending.group == GroupId::META.0;
            let is_durable = pending.write.is_some_and(|w| !needs_sync || w <= synced);
            if !is_durable || blocked.contains(&pending.group) {
                blocked.push(pending.group);
                self.pending.push_back(pending);
                continue;
            }
            if let Some(group) = self.groups.get_mut(pending.group) {
                group.persisted(pending.number, &mut self.ports);
                if group.has_work() {
                    self.schedule(pending.group);
                }
            }
        }
    }

    pub(super) fn sync(&mut self) {
        if !self.disk.is_syncing()
            && let Some(job) = self.log.borrow_mut().sync_job()
        {
            self.disk.sync_started(self.ticks);
            self.jobs.push(Job::Sync(job));
        }
    }
}
