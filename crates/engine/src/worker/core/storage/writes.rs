//! Appends the records of all groups to the log, syncs it, and releases the votes and acknowledgements that waited.

use super::Storage;
use crate::clock::Now;
use crate::failpoint::{self, Point};
use crate::log::{LogError, SyncJob, stored_id};
use crate::shard::Group;
use crate::shard::raft::Round;
use crate::worker::core::{Context, Job, Replicas};
use crate::worker::ports::PortTable;
use std::sync::atomic::Ordering;

/// The age of a write at which its sync starts although no housekeeping is due.
const SYNC_US_MAX: u64 = 1_100_000;

impl Storage {
    /// Stages the records of a group's round for the next write.
    #[inline]
    pub(crate) fn stage_round(
        &mut self,
        group: &mut Group,
        round: &Round,
        splits: u8,
        ports: &mut PortTable,
    ) -> anyhow::Result<()> {
        let (id, number) = (group.id().0, round.number);
        if !round.is_empty() {
            let mut log = self.log.borrow_mut();
            for entries in group.raft().entries_of(round) {
                if !entries.is_empty() {
                    log.stage_entries(stored_id(id, splits), entries)?;
                }
            }
            if let Some(state) = round.hard_state {
                failpoint::hit(Point::LogHardState)?;
                log.stage_hard_state(stored_id(id, splits), &state)?;
            }
            // The round's votes and acknowledgements stay held until these records are durable.
            self.log_writer.add_round(id, number);
        } else if group.delays_messages() {
            // The round wrote nothing, so its messages wait only for the group's earlier rounds. Do not tie them to the
            // next write, which may be far off.
            if !self.log_writer.add_round_behind_last(id, number) {
                group.persisted(number, ports);
            }
        }
        Ok(())
    }

    /// Whether the last write failed because the disk is full.
    #[inline]
    pub(crate) fn is_failing(&self) -> bool {
        self.log_writer.is_failing()
    }

    /// Whether a write has been without a sync for longer than the periodic sync allows.
    pub(crate) fn is_sync_overdue(&self, now: Now) -> bool {
        self.disk_health.unsynced_since_us().is_some_and(|us| us + SYNC_US_MAX < now.boot_us)
    }

    /// Whether a round has reached the file and waits for a sync.
    #[inline]
    pub(crate) fn awaits_sync(&self) -> bool {
        self.log_writer.awaits_sync(self.log.borrow().written())
    }

    #[cfg(test)]
    pub(crate) fn pending_groups(&self) -> Vec<u16> {
        self.log_writer.pending_groups()
    }

    /// Writes the staged records, releases the rounds that need no sync, and starts a sync for the rest.
    pub(crate) fn write_log(&mut self, cx: &mut Context, replicas: &mut Replicas) -> anyhow::Result<()> {
        if !self.log.borrow().has_staged() || self.log_writer.is_backing_off(cx.time.ticks()) {
            return Ok(());
        }
        let before = self.log.borrow().written();
        let written = self.log.borrow_mut().write();
        match written {
            Ok(write) if !self.log.borrow().has_staged() => {
                self.log_writer.write_succeeded();
                self.assign_write(replicas, write);
            }
            // The append is late. If it fails, the next write has the same number and carries its records too.
            Ok(write) => {
                if self.log.borrow().is_all_in_flight() {
                    self.assign_write(replicas, write + 1);
                }
                if write == before {
                    return Ok(());
                }
                self.log_writer.write_succeeded();
            }
            // Nothing is acknowledged. The records stay staged and are retried, and other nodes may lead meanwhile.
            Err(LogError::Full { file }) => {
                if self.log_writer.write_failed(cx.time.ticks()) {
                    ringfort_net::cluster_event!(
                        ERROR,
                        Unfit,
                        "the disk is full: writes are refused until there is room",
                        file
                    );
                    replicas.hand_over(cx);
                }
                // A late append may have succeeded just before this one.
                if self.log.borrow().written() == before {
                    return Ok(());
                }
            }
            Err(error) => return Err(error.into()),
        }
        if before < self.log.borrow().written() {
            self.disk_health.written(cx.ports.now_us);
        }
        self.release(cx);
        let synced = self.log.borrow().synced();
        // Sync only if something waits for it. Otherwise housekeeping syncs once a second.
        if self.awaits_sync() || replicas.awaits_sync(synced) {
            self.sync(cx);
        }
        Ok(())
    }

    /// Records that all that has been staged so far is in the file once write number `write` is.
    #[inline]
    fn assign_write(&mut self, replicas: &mut Replicas, write: u64) {
        self.log_writer.assign_write(write);
        replicas.assign_write(write);
    }

    /// Notifies the groups of the rounds that are now as durable as their mode requires.
    fn release(&mut self, cx: &mut Context) {
        let (written, synced) = (self.log.borrow().written(), self.log.borrow().synced());
        self.note_write(cx);
        self.log_writer.release(written, synced, self.durability.is_fsync(), |id, number| {
            if let Some(group) = cx.groups.get_mut(id) {
                group.persisted(number, &mut cx.ports);
                if group.has_work() {
                    cx.run_queue.push(id);
                }
            }
        });
    }

    /// Queues a sync for the log thread, unless one is in flight or nothing needs syncing.
    pub(crate) fn sync(&mut self, cx: &mut Context) {
        if let Some(job) = self.log_writer.start_sync(&mut self.log.borrow_mut()) {
            self.disk_health.sync_started();
            cx.jobs.push(Job::Sync(job));
        }
    }

    /// Notes the last write of the log before anything in it is acknowledged, so that the next process can tell a folder that lacks it.
    #[inline]
    pub(crate) fn note_write(&self, cx: &Context) {
        if let Some(words) = cx.shared.noted_writes.get() {
            words[usize::from(cx.options.worker)].store(self.log.borrow().written(), Ordering::Release);
        }
    }

    /// Records that the sync in flight has succeeded, and releases the rounds that it covers.
    pub(crate) fn sync_finished(&mut self, cx: &mut Context) {
        self.log_writer.sync_finished();
        self.disk_health.sync_finished();
        self.release(cx);
    }

    /// Writes the staged records and blocks until they are durable.
    pub(crate) fn write_durably(&mut self) -> anyhow::Result<()> {
        self.log.borrow_mut().write()?;
        let job = self.log.borrow_mut().sync_job();
        job.map_or(Ok(()), |job| job.run().map_err(anyhow::Error::from))
    }

    /// Returns the job that makes the log durable at a planned stop.
    pub(crate) fn last_sync(&mut self, cx: &Context) -> SyncJob {
        if let Err(error) = self.write_last_records(cx) {
            ringfort_net::event!(WARN, %error, "the last commit indexes are not written to the log");
        }
        self.log.borrow_mut().last_sync_job()
    }
}
