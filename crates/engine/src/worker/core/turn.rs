//! The turn, in which a worker processes all input since the last one.
//!
//! [`Core::turn`] has these steps:
//!
//! 1. **Follow the cluster map**, if there is a newer one: replicas start and end.
//! 2. **Execute the queued input.** Writes join their partition's next log entry. Reads that wait for nothing are executed
//!    before this turn applies anything, and those of one key are answered at once on the [fast path](crate::shard::fast_path).
//! 3. **Resume long work**: a slice of log replay or of long commands, and one batch of expired keys.
//! 4. **Run Raft rounds** for the groups that have work, a bounded number of times:
//!    - *Propose* a partition's queued writes as **one** log entry, or as several if they exceed an entry's limits.
//!    - *Send* a leader's messages, before its own disk has the entries (Ongaro's thesis, 10.2.1).
//!    - *Apply* committed entries. The leader replies to the writes in them.
//!    - *Append* the records of all groups to the log with **one** write.
//!    - *Release* votes and acknowledgements: at once (`buffered`), or when the log thread has synced (`fsync`, and always in the
//!      meta group). Entries that waited only for this write, as all entries of a single replica do, are applied at once.
//! 5. **Execute the reads that waited** for those rounds.
//! 6. **Read the clock again**, and answer the executed reads that the lease still covers or that a ReadIndex round confirmed.
//!    Then end the waits of the proxy port's reads (`commands/local_reads.rs`), and ask the leaders on behalf of new ones.
//! 7. **Serve the hubs** (`hubs/mod.rs`): publications, blocked clients, and the probes by which a hub checks that its
//!    clients' caches have missed no invalidation.
//! 8. **Do background work**: send large entries and catch-up (`rounds/bulk.rs`), announce the partitions that this worker
//!    leads, build a piece of a snapshot, and restart a group whose replicas are quarantined because they may have lost writes.
//!
//! The shell then sends one buffer to each peer, link and client.

use super::Core;
use super::reporting::stats::{count_changes, record_commit_times, report_costs};
use crate::clock::{Clock, Now};

impl Core {
    /// Runs one turn, which processes all input since the last one.
    ///
    /// # Errors
    /// The worker cannot continue (damaged data, a failed sync). The process must stop.
    pub fn turn(&mut self, clock: &dyn Clock) -> anyhow::Result<()> {
        self.follow_cluster_map(clock)?;
        // The fast path checks the lease only against `now`, which must therefore be read after the input arrived.
        let now = clock.now();
        self.execute_input(now);
        self.rounds.resume_long_work(&mut self.cx, &self.storage, &mut self.hubs, clock, now)?;
        let driven = self.run_rounds(clock, now)?;
        count_changes(&self.cx, &driven);
        self.execute_waiting_reads(&driven, now);
        let had_room = self.cx.executed.has_room();
        // The lease may have ended while the reads were executed. One reading after the last of them serves them all.
        let after = clock.now();
        self.answer_reads(&driven, now, after);
        self.serve_hubs(&driven, after);
        self.end_turn(driven, had_room, clock, now);
        self.do_background_work(clock, now)
    }

    /// Whether a turn would have work to do.
    pub fn wants_turn(&self) -> bool {
        !self.cx.run_queue.is_empty()
            || !self.cx.ports.workers.is_empty()
            || self.commands.wants_turn(&self.cx, &self.replicas)
            || self.hubs.wants_turn()
            || self.rounds.wants_turn(&self.cx)
            || self.replicas.has_split_news()
            || self.has_background_work()
    }

    /// Whether a snapshot, a recovery or a digest needs further turns, even without input.
    pub(super) fn has_background_work(&self) -> bool {
        self.storage.has_snapshot_work(&self.cx)
            || self.replicas.can_recover(&self.cx, &self.storage)
            || self.reporting.has_work()
    }

    /// Starts, ends and splits replicas if there is a newer map.
    #[inline]
    fn follow_cluster_map(&mut self, clock: &dyn Clock) -> anyhow::Result<()> {
        if self.cx.view.map_after_split().is_some() {
            self.follow_split(clock.now());
        }
        // A tick cannot return its error to the shell, so it is reported here.
        if let Some(failure) = self.cx.time.take_failure() {
            return Err(failure);
        }
        self.cx.view.refresh();
        if self.cx.ports.map.as_ref().map_or(0, |m| m.epoch) != self.cx.view.epoch() {
            let is_moving = |core: &Self| core.cx.ports.map.as_ref().is_some_and(|map| map.change.is_some());
            let was_moving = is_moving(self);
            self.follow_map()?;
            // Each step of a move is a new map, which concerns few workers.
            if !(was_moving && is_moving(self))
                || self.has_moving_group()
                || self.replicas.are_changing(&self.cx)
            {
                self.cx.time.mark_active();
            }
        }
        self.continue_split()
    }

    /// Executes the commands and hub requests that have arrived since the last turn, except those that must wait.
    #[inline]
    fn execute_input(&mut self, now: Now) {
        self.cx.ports.now_us = now.boot_us;
        self.cx.clients.set_now(now.boot_us);
        if self.hubs.service_mut().is_some() {
            self.hubs.prepare(&mut self.cx, now);
        }
        self.serve_ports_in_split(now);
        self.process_client_requests(now);
        if !self.cx.ports.scan_replies.is_empty() {
            self.continue_scans(now);
        }
        self.run_fast_path(now);
        self.commands.execute_reads(&mut self.cx, now);
    }

    /// Answers the reads that are confirmed at `after`, and reports how long the turn has taken since it `started`.
    #[inline]
    fn answer_reads(&mut self, driven: &[u16], started: Now, after: Now) {
        record_commit_times(&mut self.cx, driven, after);
        self.cx.clients.set_now(after.boot_us);
        report_costs(&mut self.cx, driven, self.rounds.long_groups());
        self.commands.finish_reads(&mut self.cx, &mut self.rounds, after);
        self.commands.local_reads().serve(&mut self.cx, after);
        self.reporting.report_timings(&mut self.cx, driven, started, after);
    }

    /// Passes what the `driven` groups have done to subscribers, caches, blocked clients and feeds.
    #[inline]
    fn serve_hubs(&mut self, driven: &[u16], now: Now) {
        if self.hubs.service_mut().is_some() {
            self.hubs.serve_attached(&mut self.cx, &mut self.storage, driven, now);
        }
        // The local hub runs after the hub service, so that it gets this turn's events in this turn.
        if self.hubs.is_awake(&self.cx) {
            for command in self.hubs.turn_local(&mut self.cx, now) {
                self.execute_internal_command(command, now);
            }
            self.hubs.end_local_turn(&mut self.cx, now);
        }
        if self.feeds.is_recording() {
            self.feeds.serve(&mut self.cx, &self.rounds);
        }
    }

    /// Releases what the turn that started at `started` has reserved. `had_room` is `false` if it reached its limit of executed reads.
    #[inline]
    fn end_turn(&mut self, mut driven: Vec<u16>, had_room: bool, clock: &dyn Clock, started: Now) {
        if !had_room {
            // Some reads may wait only because of that limit, and no input would schedule their groups again.
            driven.retain(|&id| {
                self.cx
                    .groups
                    .get(id)
                    .is_some_and(|group| group.has_waiting_reads() || group.has_waiting_tries())
            });
            driven.iter().for_each(|&id| self.cx.run_queue.push(id));
        }
        self.cx.run_queue.end_turn(driven);
        // The duration matters only after a large reply, so other turns skip reading the clock.
        let took_us = match self.cx.ports.is_large_read_executed() {
            true => clock.now().boot_us.saturating_sub(started.boot_us),
            false => 0,
        };
        self.cx.ports.end_turn(started.boot_us + took_us, took_us);
    }

    /// Does a bounded step of each kind of work for which no client waits.
    #[inline]
    fn do_background_work(&mut self, clock: &dyn Clock, now: Now) -> anyhow::Result<()> {
        self.rounds.build_bulk(&mut self.cx, clock, now);
        self.continue_sealing()?;
        self.reporting.announcements().send_news(&mut self.cx, now);
        self.storage.build_snapshot(&mut self.cx)?;
        self.reporting.continue_digests(&self.cx);
        self.rounds.reclaim(&mut self.cx, clock);
        self.replicas.recover_next(&mut self.cx, &mut self.storage)
    }
}
