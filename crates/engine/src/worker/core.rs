//! The worker without its sockets: its Raft groups, their shared log, and the buffers of its peers, links and clients.
//!
//! A worker runs many groups on one thread. If each group wrote and sent for itself, the cost of I/O would grow with
//! the number of partitions. So inputs are only queued as they arrive ([`Core::link_data`],
//! [`Core::client_data`], [`Core::handle_peer_frame`]), and a *turn* then does the work of all groups together.
//! The core opens no socket and starts no thread. It reaches files only through [`Disk`](ringfort_disk::Disk), and hands syncs and other
//! slow work to the *shell* (`shell.rs`, which owns the sockets and threads) as [`Job`]s.
//!
//! A *peer* is another node, a *link* is a proxy's connection, and a *client* is connected to the node's own port. A
//! *hub* serves the subscribers, caches and blocked clients of one worker of a proxy or a node.
//!
//! A proxy's write enters in `core/commands/links.rs`, and is queued at its group at once (`crates/engine/src/shard/writes.rs`).
//! `core/rounds/mod.rs` proposes and applies it, and its reply leaves through `Core::link_output`.
//!
//! # The turn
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
//!    Then end the waits of the proxy port's reads (`core/commands/local_reads.rs`), and ask the leaders on behalf of new ones.
//! 7. **Serve the hubs** (`core/hubs/mod.rs`): publications, blocked clients, and the probes by which a hub checks that its
//!    clients' caches have missed no invalidation.
//! 8. **Do background work**: send large entries and catch-up (`core/rounds/bulk.rs`), announce the partitions that this worker
//!    leads, build a piece of a snapshot, and restart a group whose replicas are quarantined because they may have lost writes.
//!
//! The shell then sends one buffer to each peer, link and client.

mod commands;
mod context;
mod feeds;
mod health;
mod hubs;
mod interface;
mod meta;
mod replicas;
mod reporting;
mod rounds;
mod storage;

use commands::reads::ReadBatch;
use context::groups::Groups;
pub use context::jobs::{Job, JobDone};
use context::run_queue::RunQueue;
use replicas::lifecycle::Lifecycle;
use replicas::partitions::Partitions;
pub use replicas::quarantine::check_diverged;
pub use replicas::split::inherit::{InheritJob, Inherited};
use ringfort_wire::FrameKind;
pub use rounds::bulk::largest_window;
pub use rounds::replay::ReplayFailed;
pub use storage::backups::{BackupPiece, BackupRead};
pub use storage::disk_space::RESERVE_END_DIVISOR;
pub use storage::flushes::FlushKeeper;
use storage::log_writer::LogWriter;
use storage::snapshots::Snapshots;
pub use storage::snapshots::{Restore, SnapshotReceive, SnapshotSend};

use super::hubs::HubService;
use super::meta_vote::MetaVote;
use super::node_lease::{LeaseRequests, NodeLease};
use super::ports::PortTable;
use super::shared::{Shared, View};
use super::status::{DatabaseSizes, WorkerStatus};
use crate::clock::{Clock, Now};
use crate::log::{Log, LogEntry, LogError, LogOptions, SyncJob};
use crate::shard::fitness::Fitness;
use crate::shard::limits::Limits;
use crate::shard::raft::{EntryReader, FastMessage, Message, TICK_MS};
use crate::shard::reads::ExecutedReads;
use crate::shard::scripts::ScriptSettings;
use crate::shard::{Group, memory};
use ringfort_ring::NodeId;
use ringfort_session::clients::WorkerClients;
use ringfort_session::meta_requests::MetaRequests;
use ringfort_session::random::Random;
use ringfort_wire::frame::{Reader, WireError};
use ringfort_wire::leads::Leads;
use ringfort_wire::{ClusterMap, GroupId, settings};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

/// Free disk space below which writes are refused. A node whose snapshots need more room refuses them earlier.
pub const DISK_FREE_MIN: u64 = 256 << 20;
/// A partition's log is compacted once it is larger than both this and the partition's data.
pub const COMPACT_BYTES_MIN: u64 = 64 << 20;
/// Ticks between two rounds of housekeeping (1 s).
const HOUSEKEEPING_TICKS: u64 = 1000 / TICK_MS;
/// The age of a write at which its sync starts although no housekeeping is due.
const SYNC_US_MAX: u64 = 1_100_000;
/// Ticks between two campaigns of the first leader of a new group (30 ms).
const FIRST_CAMPAIGN_TICKS: u64 = 30 / TICK_MS;
/// Ticks between two attempts to transfer leaderships (50 ms).
const HAND_OVER_TICKS: u64 = 50 / TICK_MS;
/// Ticks between two checks of the free disk space (100 ms). While it is short, every tick checks it.
const DISK_SPACE_TICKS: u64 = 100 / TICK_MS;
/// Ticks between two checks of expired keys and of the memory limit (100 ms).
const EXPIRE_TICKS: u64 = 100 / TICK_MS;
/// Ticks between repetitions of a membership report to the meta group (200 ms; 1 s when idle). A changed report is sent
/// at once.
const REPORT_TICKS: u64 = 200 / TICK_MS;
/// Ticks between two publications of the groups' status, and two checks of their membership (100 ms; 1 s when idle).
const PUBLISH_TICKS: u64 = 100 / TICK_MS;

/// Options for creating a [`Core`].
#[derive(Debug, Clone)]
pub struct WorkerOptions {
    /// The worker's number within its node.
    pub worker: u16,
    /// The id of the worker's node.
    pub node: NodeId,
    /// Options for opening the log.
    pub log: LogOptions,
    /// Whether the data folder has been used before. Restarted voters stay silent for one election timeout.
    pub is_restart: bool,
    /// Whether replicas have run on this data folder. If so, every group must be found in the log.
    pub has_run: bool,
    /// Whether the last writes to the log, including votes, may be lost. If so, the partition replicas are quarantined.
    pub is_suspect: bool,
    /// Seed for the randomised timeouts.
    pub seed: u64,
    /// Size of a partition's log at which it is compacted.
    pub compact_bytes_min: u64,
    /// Free disk space, in bytes, below which writes are refused and other nodes should lead.
    pub disk_free_min: u64,
    /// Limits on the work that a replica has in flight.
    pub limits: Limits,
}

/// Reads the entries of one replica.
struct LogReader {
    log: Rc<RefCell<Log>>,
    stored_id: u16,
}

impl EntryReader for LogReader {
    fn read(&self, _: u16, lo: u64, hi: u64, bytes_max: usize) -> Result<Vec<LogEntry>, String> {
        let read = self.log.borrow().read(self.stored_id, lo, hi, bytes_max);
        read.map_err(|error| storage::snapshots::cause(&error))
    }

    fn bytes(&self, _: u16) -> u64 {
        self.log.borrow().group_bytes(self.stored_id)
    }
}

/// One worker: the replicas of its partitions, and everything that drives them.
pub struct Core {
    options: WorkerOptions,
    shared: Arc<Shared>,
    view: View,
    /// Buffers towards peers, proxies, clients and the node's other workers.
    ports: PortTable,
    random: Random,
    time: context::time::Time,
    clocks: meta::clocks::Clocks,

    // Replicas.
    groups: Groups,
    run_queue: RunQueue,
    partitions: Partitions,
    lifecycle: Lifecycle,
    failure_detector: meta::failure_detector::FailureDetector,
    lease: NodeLease,
    lease_requests: LeaseRequests,
    split_decision: meta::split_decision::SplitDecision,
    fence_timer: meta::fence::FenceTimer,
    /// `Some` while the node is about to stop, and is handing its leaderships over.
    leaving: Option<storage::commit_records::CommitWait>,

    // The disk.
    log: Rc<RefCell<Log>>,
    log_writer: LogWriter,
    health: health::Health,
    disk_space: storage::disk_space::DiskSpace,
    compaction: storage::compaction::Compaction,
    durability: storage::durability::Durability,
    snapshots: Snapshots,
    backups: storage::backups::Backups,
    feeds: feeds::Feeds,
    /// Blocking work that the shell has not taken yet.
    jobs: Vec<Job>,

    // Commands.
    clients: WorkerClients,
    /// Clients whose next command waits for the end of CLIENT PAUSE.
    paused_clients: Vec<u64>,
    split_pause: commands::split_ports::SplitPause,
    fast_path: commands::fast_path::FastPath,
    batch: ReadBatch,
    executed: ExecutedReads,
    local_reads: commands::local_reads::LocalReads,
    /// The setting `replica-max-staleness-ms`, in µs.
    read_age_us_max: u64,
    meta_requests: MetaRequests,
    /// A reusable buffer for one encoded command or reply.
    scratch: Vec<u8>,

    // Time and memory that all partitions share.
    kept_replies: rounds::kept_replies::KeptReplies,
    budget: Rc<memory::budget::Budget>,
    libraries_allowance: crate::shard::functions::Allowance,

    // Pub/sub, client-side caching and blocking commands.
    /// Serves the hubs of proxies and nodes. `None` until the first hub attaches.
    hub_service: Option<Box<HubService>>,
    /// The hub of this worker's own clients.
    local_hub: hubs::local_hub::LocalHub,
    scans: commands::scans::Scans,

    // Reporting.
    announcements: reporting::announcements::Announcements,
    stats: reporting::stats::Stats,
}

impl Core {
    /// Schedules a group for the next Raft round.
    fn schedule(&mut self, group: u16) {
        self.run_queue.push(group);
    }

    /// Number of workers of a node, or 1 while that is unknown.
    pub(crate) fn peer_workers(&self, node: &NodeId) -> u16 {
        self.ports.peers.workers(node).max(1)
    }

    /// Records that a node is reachable, has `workers` workers, and knows feature levels up to `level`.
    pub fn peer_up(&mut self, node: NodeId, workers: u16, level: u16) {
        self.time.mark_active();
        self.ports.peers.mark_linked(node, workers, level);
        self.clocks.ask_soon();
        // The node may have missed announcements while it was unreachable.
        self.announcements.request();
    }

    /// Records that the link to one worker of a node broke. Messages in flight may be lost.
    pub fn peer_worker_down(&mut self, node: &NodeId, worker: u16) {
        self.time.mark_active();
        self.ports.peers.forget(node, worker);
        self.partitions.bulk.link_down(node, worker);
        self.local_reads.lose_requests(node);
        // Only worker 0 exists on every node, so only its link shows that the node itself is gone.
        if worker == 0 {
            self.shared.leaders.forget(node);
        }
        for group in self.groups.iter_mut() {
            group.unreachable(node);
        }
    }

    /// Handles a frame from a worker of another node.
    ///
    /// # Errors
    /// The frame is malformed. The caller drops the link.
    pub fn handle_peer_frame(&mut self, kind: FrameKind, body: &[u8], now: Now) -> Result<(), WireError> {
        // Count overdue ticks before the message. Counted after it, they would shorten the time for which this voter
        // supports its leader, on which the leader's lease relies.
        self.pass_time(now);
        match kind {
            FrameKind::Raft => self.raft_frame(body, now),
            FrameKind::ClockRequest => self.handle_clock_request(body, now),
            FrameKind::ClockReply => self.handle_clock_reply(body, now),
            FrameKind::ReadIndex => self.read_index_request(body, now),
            FrameKind::ReadIndexReply => {
                self.local_reads.read_index_reply(body, &mut self.groups, &mut self.run_queue)
            }
            FrameKind::MetaReport => self.meta_report(body),
            FrameKind::Leads => {
                Leads::decode(body).map(|leads| self.shared.leaders.receive(&leads, Leads::splits(body)))
            }
            other => Err(WireError::UnknownKind(other.number())),
        }
    }

    fn raft_frame(&mut self, body: &[u8], now: Now) -> Result<(), WireError> {
        let mut r = Reader::new(body, "Raft frame");
        let (id, incarnation) = (r.u16()?, r.u32()?);
        let bytes = r.rest();
        let is_vote_limited = id == GroupId::META.0 && *self.shared.meta_vote.lock() != MetaVote::Full;
        if !is_vote_limited
            && FastMessage::decode(bytes).is_some_and(|message| self.step_fast(id, incarnation, &message))
        {
            return Ok(());
        }
        let mut message = Message::decode(bytes)?;
        if is_vote_limited {
            let vote = self.shared.meta_vote.lock().handle_message(message.is_heartbeat(), now.boot_us);
            if matches!(vote, MetaVote::Withheld { .. }) {
                return Ok(());
            }
            message.remove_round();
        }
        if message.snapshot_index().is_some() {
            return Err(r.malformed()); // a snapshot must come on its own connection, with its bytes
        }
        if message.is_append() {
            if !self.can_append(bytes.len()) {
                return Ok(()); // the disk is full or stalled; the leader will resend
            }
            self.disk_space.count_append(bytes.len());
        }
        if message.is_timeout_now() {
            // The disk may have filled up since the last report to the leader. A campaign that cannot be stored would only
            // depose a leader that still serves reads.
            self.check_disk_space();
            if !self.has_reserve_for(0) || self.cannot_write() {
                return Ok(());
            }
        }
        // Drop messages for another incarnation or replica id: they are meant for a replica that ran here earlier, or
        // has yet to start.
        if let Some(group) = self.groups.get_mut(id)
            && group.incarnation() == incarnation
            && group.raft().replica() == message.to()
            && group.step(message, &mut self.ports)
        {
            self.schedule(id);
        }
        Ok(())
    }

    /// Like [`Self::send_raft_output`], without the frames that are meant for a second connection.
    pub fn send_ordinary_output(&mut self, mut send: impl FnMut(&NodeId, u16, &[u8])) {
        let holds_answers = self.time.holds_answers();
        self.ports.peers.flush(holds_answers, &mut send);
    }

    /// Whether a turn would have work to do.
    pub fn wants_turn(&self) -> bool {
        !self.run_queue.is_empty()
            || !self.batch.is_empty()
            || !self.fast_path.clients.is_empty()
            || !self.executed.is_empty()
            || self.local_reads.has_news()
            || !self.ports.workers.is_empty()
            || self.local_hub.is_due()
            || !self.ports.scan_replies.is_empty()
            || self.has_split_work_on_ports()
            || self.hub_service.as_deref().is_some_and(HubService::owes_answers)
            || self.partitions.wants_turn(&self.groups, &self.ports)
            || self.has_background_work()
    }

    /// Runs one turn, which processes all input since the last one. The [module's documentation](self) lists the steps.
    ///
    /// # Errors
    /// The worker cannot continue (damaged data, a failed sync). The process must stop.
    pub fn turn(&mut self, clock: &dyn Clock) -> anyhow::Result<()> {
        if self.view.map_after_split().is_some() {
            self.follow_split(clock.now());
        }
        // A tick cannot return its error to the shell, so it is reported here.
        if let Some(failure) = self.time.take_failure() {
            return Err(failure);
        }
        // 1. Follow the cluster map.
        self.view.refresh();
        if self.ports.map.as_ref().map_or(0, |m| m.epoch) != self.view.epoch() {
            self.time.mark_active();
            self.follow_map()?;
        }
        self.continue_split()?;

        // 2. Execute the queued input. The fast path checks the lease only against `now`, which must therefore be read after the
        // input arrived.
        let now = clock.now();
        self.execute_input(now);

        // 3. Resume long work.
        self.resume_long_work(clock, now)?;

        // 4. Run Raft rounds.
        let mut driven = self.run_queue.start_turn();
        self.run_rounds(&mut driven, clock, now)?;
        // A group appears once for each round in which it ran.
        driven.sort_unstable();
        driven.dedup();

        // 5. Execute the reads that waited.
        self.follow_up_rounds(&driven, now);

        // 6. Read the clock again and answer the reads: the lease may have ended while they were executed. One reading after the last
        // of them serves them all.
        let after = clock.now();
        self.stats.record_commit_times(&driven, after, &mut self.groups);
        self.clients.set_now(after.boot_us);
        // Check this before `finish_reads` drains the executed reads.
        let had_room = self.executed.has_room();
        self.finish_reads(after);
        self.serve_local_reads(after);
        if self.stats.reports_timings() {
            self.report_timings(&driven, now, after);
        }

        // 7. Serve the hubs.
        if self.hub_service.is_some() {
            self.serve_hubs(&driven, after);
        }
        // The local hub runs after the hub service, so that it gets this turn's events in this turn.
        if self.local_hub.is_awake() || !self.ports.carried_messages.is_empty() {
            self.turn_hub(after);
        }
        if self.feeds.is_recording() {
            self.serve_feeds();
        }
        self.end_turn(driven, had_room, clock, now);

        // 8. Do background work.
        if !self.partitions.bulk.is_empty() {
            self.partitions.bulk.turn(
                &mut self.groups,
                &mut self.run_queue,
                &self.options.limits,
                clock,
                now,
            );
        }
        self.continue_sealing()?;
        if self.announcements.is_due() {
            self.announce(now);
        }
        if self.announcements.has_stale_links() {
            self.announcements.send_to_proxies(&mut self.ports, &self.options);
        }
        self.build_snapshot()?;
        if self.partitions.digests.has_work() {
            self.partitions.digests.resume(&self.groups, &self.shared, self.options.worker);
        }
        if self.partitions.reclaim.is_due() {
            self.reclaim(clock);
        }
        self.recover_next()
    }

    /// Executes the commands and hub requests that have arrived since the last turn, except those that must wait.
    #[inline]
    fn execute_input(&mut self, now: Now) {
        self.ports.now_us = now.boot_us;
        self.clients.set_now(now.boot_us);
        if self.hub_service.is_some() {
            self.prepare_hubs(now);
        }
        self.serve_ports_in_split(now);
        self.process_client_requests(now);
        if !self.ports.scan_replies.is_empty() {
            self.continue_scans(now);
        }
        self.run_fast_path(now);
        self.execute_reads(now);
    }

    /// Gives this turn's share of time to the work that takes several turns.
    #[inline]
    fn resume_long_work(&mut self, clock: &dyn Clock, now: Now) -> anyhow::Result<()> {
        self.apply_postponed(clock, now)?;
        // `continue_replay` runs the slices of long commands too.
        if !self.partitions.replays.is_empty() {
            self.continue_replay(clock, now)?;
        } else if self.partitions.long.has_work() {
            self.run_long_slices(clock, now)?;
        }
        if !self.partitions.expiry.is_empty() {
            self.partitions.expiry.allow_batch(&mut self.groups, &mut self.run_queue);
        }
        Ok(())
    }

    /// Executes the waiting reads of the groups that were `driven`, and queues the work that their rounds have left.
    #[inline]
    fn follow_up_rounds(&mut self, driven: &[u16], now: Now) {
        for &id in driven {
            if let Some(group) = self.groups.get_mut(id) {
                group.serve_reads(now, &mut self.ports, &mut self.executed);
                if group.has_waiting_tries() {
                    group.admit_scripts(self.partitions.long.scripts.admits_new_runs());
                    group.serve_tries(&mut self.ports, &mut self.executed);
                    self.partitions.long.enqueue(group);
                }
                self.announcements.check_leadership(group);
                self.partitions.expiry.enqueue(group);
                if group.take_snapshot_wanted() {
                    self.snapshots.request(id);
                }
                // Schedule what is left for the next turn: the rounds are bounded, and serving reads may have started a
                // ReadIndex round.
                if group.raft().has_ready() || group.has_proposable() {
                    self.schedule(id);
                }
            }
        }
    }

    /// Releases what the turn that started at `started` has reserved. `had_room` is `false` if it reached its limit of executed reads.
    #[inline]
    fn end_turn(&mut self, mut driven: Vec<u16>, had_room: bool, clock: &dyn Clock, started: Now) {
        if !had_room {
            // Some reads may wait only because of that limit, and no input would schedule their groups again.
            driven.retain(|&id| {
                self.groups
                    .get(id)
                    .is_some_and(|group| group.has_waiting_reads() || group.has_waiting_tries())
            });
            driven.iter().for_each(|&id| self.schedule(id));
        }
        self.run_queue.end_turn(driven);
        // The duration matters only after a large reply, so other turns skip reading the clock.
        let took_us = match self.ports.is_large_read_executed() {
            true => clock.now().boot_us.saturating_sub(started.boot_us),
            false => 0,
        };
        self.ports.end_turn(started.boot_us + took_us, took_us);
    }

    /// Returns the job that makes the log durable at a planned stop.
    pub(crate) fn last_sync(&mut self) -> SyncJob {
        if let Err(error) = self.write_last_records() {
            ringfort_net::event!(WARN, %error, "the last commit indexes are not written to the log");
        }
        self.log.borrow_mut().last_sync_job()
    }

    /// Handles the result of a finished [`Job`].
    ///
    /// # Errors
    /// A sync failed, so the contents of the disk are unknown. The process must stop.
    pub fn job_done(&mut self, done: JobDone) -> anyhow::Result<()> {
        match done {
            JobDone::Synced(result) => {
                // Never retry a failed sync: the kernel may have dropped the dirty pages, and a second sync would
                // succeed without them.
                result?;
                self.log_writer.sync_finished();
                self.health.disk.sync_finished();
                self.release();
                self.finish_removals()?;
                // Writes that were made during this sync need another one.
                if self.log_writer.awaits_sync(self.log.borrow().written()) {
                    self.sync();
                }
            }
            JobDone::Rewrite(result) => {
                let read = self.log.borrow_mut().rewrite_read(result);
                read.or_else(|error| self.handle_maintenance_error(error))?;
            }
            JobDone::Written(result) => {
                self.snapshots.piece_written(result, &mut self.groups, &mut self.jobs, &self.options)?
            }
            // A failed sync of a snapshot is fatal too, because the log's files are in the same folder.
            JobDone::Snapshot(_, _, Err(error)) if error.is_failed_sync() => return Err(error.into()),
            JobDone::Received(_, _, _, Err(error))
                if error.downcast_ref().is_some_and(LogError::is_failed_sync) =>
            {
                return Err(error);
            }
            JobDone::Snapshot(id, header, result) => self.snapshot_synced(id, header, result)?,
            JobDone::Inherited(Some(inherited)) => self.take_rebuilt_parent(inherited)?,
            JobDone::Inherited(None) | JobDone::Freed => {}
            JobDone::Received(id, header, message, result) => {
                self.received_synced(id, header, message, result)?
            }
        }
        Ok(())
    }

    /// Advances the worker by `ticks` ticks, and does the periodic work that is due.
    ///
    /// [`Self::pass_time`] decides when to call this. Only the last of the ticks may be a multiple of the idle
    /// interval, or periodic work would be skipped.
    ///
    /// # Errors
    /// The log cannot be maintained. The process must stop.
    pub fn tick(&mut self, ticks: u64, now: Now) -> anyhow::Result<()> {
        self.time.advance(ticks);
        self.libraries_allowance = Default::default();
        let is_beat = self.time.is_beat();
        let by_clock = self.tick_clocks(now);
        self.tick_leases(now)?;
        self.unpark_all(now);
        let ids: Vec<u16> = self.groups.iter().map(|group| group.id().0).collect();
        let share = || self.view.cluster_map().map(|map| memory::share(map)).unwrap_or_default();
        let limit = self.time.is_every(EXPIRE_TICKS).then(share);
        let scripts = limit.and_then(|_| self.view.cluster_map()).map(|map| ScriptSettings::of(map));
        if self.time.is_every(DISK_SPACE_TICKS) || self.disk_space.is_low() || self.compaction.is_running() {
            self.check_disk_space();
        }
        self.health.disk.set_append_pending(self.is_append_late());
        let lacks_space = self.disk_space.is_low() || self.log_writer.is_failing();
        let write_refusal = self.is_disk_full().then_some(commands::links::DISK_FULL);
        let by_speed = self.update_health(ticks, now);
        let fitness = if lacks_space { Fitness::CannotWrite } else { by_speed.min(by_clock) };
        self.partitions.reclaim.tick(self.time.is_every(EXPIRE_TICKS));
        let is_recovering = fitness == Fitness::Slow && self.shared.health.is_recovering();
        // Tick every replica. Every 100 ms, also let it expire keys and follow the memory limit and script settings.
        for &id in &ids {
            let Some(group) = self.groups.get_mut(id) else { continue };
            group.set_fitness(fitness);
            group.set_recovering(is_recovering);
            group.refuse_tried_writes(write_refusal);
            let mut is_busy = group.tick(ticks, is_beat, &mut self.ports);
            is_busy |= group.age_acceptance(ticks, now);
            is_busy |= is_beat && group.keep_lease(now);
            if self.time.is_every(FIRST_CAMPAIGN_TICKS) && group.awaits_first_leader() {
                // The links of a new cluster come up one by one, and nobody else leads yet, so campaign again soon.
                group.campaign();
                is_busy = true;
            }
            if let Some(limit) = &limit {
                group.expire(now);
                group.follow_limit(limit);
                scripts.into_iter().for_each(|scripts| group.follow_script_settings(scripts));
                group.evict_excess();
                // A fence must begin and end on slow or nearly full disks too.
                if !self.log_writer.is_failing() {
                    self.view.cluster_map().into_iter().for_each(|map| group.follow_imports(map));
                    group.follow_level();
                }
                is_busy |= group.has_proposable();
            }
            if is_busy {
                self.schedule(id);
            }
        }
        if self.options.worker == 0 && self.time.is_every(PUBLISH_TICKS) {
            self.shared.leaders.age();
        }
        if is_beat && self.announcements.is_repeat_due(now) {
            self.announce(now);
        }
        self.tick_feeds();
        self.tick_split()?;
        self.retry_founders()?;
        self.remove_ended()?;
        // Retry a write that found the disk full, or take the result of a late one. There may be no round that would do so.
        if self.log_writer.is_failing() || self.is_append_late() {
            self.write_log()?;
        }
        if (self.leaving.is_some() || self.cannot_write()) && self.time.is_every(HAND_OVER_TICKS) {
            self.hand_over();
        }
        // An idle worker's status rarely changes, so it is published less often.
        let publishes_every = if self.time.is_idle() { HOUSEKEEPING_TICKS } else { PUBLISH_TICKS };
        let publishes = self.time.is_every(publishes_every);
        // Without space, a leader has handed over already unless the other disks are full too. It then stays, if it may.
        let stays = lacks_space && !self.is_drained();
        if self.leaving.is_none() && !stays && self.time.is_every(PUBLISH_TICKS) {
            // Transfer one leadership at a time: each stalls its partition for a few milliseconds.
            let handed = self.groups.iter_mut().find_map(|g| g.transfer_to_preferred().then(|| g.id().0));
            if let Some(group) = handed {
                self.schedule(group);
            }
        }
        self.decide_split();
        // While the cluster is changing, reconcile at every tick, so that each membership step follows the previous one
        // promptly.
        let is_moving = self.ports.map.as_ref().is_some_and(|map| map.change.is_some());
        if is_moving || publishes {
            self.reconcile();
        }
        if self.time.is_work_report_due() {
            self.report_working();
        }
        if self.time.is_every(PUBLISH_TICKS) {
            self.process_quarantined()?;
            self.supersede_diverged_map();
            self.raise_old_level(now);
            self.record_commits()?;
            self.advance_durability();
            self.finish_transactions(PUBLISH_TICKS * TICK_MS, now);
            self.ports.check_progress();
            self.partitions.digests.start(&self.groups, &self.shared, self.options.worker);
            self.partitions.key_search.resume(&self.groups, &self.shared, self.options.worker);
        }
        if publishes {
            // Publish the groups before the worker's status. `View::node_json` reads them in the opposite order.
            self.publish();
            self.publish_status(now);
        }
        if !self.shared.has_disk {
            self.drop_applied_entries()?;
        }
        // Free dead log segments, one small piece per tick because commands wait meanwhile. That makes up to 6 MiB/s.
        for _ in 0..ticks {
            if self.log.borrow().has_staged() || self.log_writer.is_maintenance_paused(self.time.ticks()) {
                break;
            }
            let maintained = self.log.borrow_mut().maintain();
            maintained.or_else(|error| self.handle_maintenance_error(error))?;
            let job = self.log.borrow_mut().rewrite_job();
            self.jobs.extend(job.map(Job::Rewrite));
        }
        if self.time.is_every(HOUSEKEEPING_TICKS) {
            self.stats.update_command_rate(now, &self.shared, self.options.worker);
            self.housekeeping()?;
        } else if self.health.disk.unsynced_since_us().is_some_and(|us| us + SYNC_US_MAX < now.boot_us) {
            // A worker with long turns counts few ticks, but what a power cut loses goes by the clock.
            self.sync();
        }
        Ok(())
    }

    #[cold]
    fn announce(&mut self, now: Now) {
        let splits = self.splits();
        self.announcements.announce(now, &self.groups, &mut self.ports, &self.shared, &self.options, splits);
    }

    /// Does the work that is due once a second.
    fn housekeeping(&mut self) -> anyhow::Result<()> {
        self.expire_pins();
        self.process_idle_clients();
        if let Some(change) =
            self.failure_detector.run(&self.groups, &mut self.ports, &self.options, self.time.ticks())
        {
            self.propose_meta_write(&change.to_json());
        }
        if let Some(change) = self.fence_timer.check(&self.groups, &self.ports, self.time.ticks()) {
            self.propose_meta_write(&change.to_json());
        }
        if self.keeps_log() {
            self.compact_large_logs();
        }
        // This is the periodic sync of `buffered` mode. In `fsync` mode only commit indexes are left to sync.
        self.sync();
        Ok(())
    }

    fn publish_status(&mut self, now: Now) {
        let log = self.log.borrow();
        let links = &self.ports.links;
        let status = WorkerStatus {
            published_us: now.boot_us,
            log_bytes: log.disk_bytes(),
            log_segments: log.segments_len() as u64,
            synced_write: log.synced(),
            links: links.len() as u64,
            proxy_level: links.values().map(|link| link.level).min(),
            link_requests: links.values().map(|link| link.unanswered as u64).sum(),
            is_disk_full: self.is_disk_full(),
            is_disk_slow: self.health.disk.is_slow(),
            ..self.stats.counters().clone()
        };
        self.shared.publish_worker(self.options.worker, status);
    }

    fn publish(&mut self) {
        self.announcements.publish_totals(&self.groups, &self.ports, &self.shared, self.time.ticks());
        self.publish_stripes();
        let sizes =
            self.groups.iter().filter_map(|group| Some((group.id(), DatabaseSizes::of(group.store()?))));
        self.shared.publish_databases(self.options.worker, sizes.collect());
        let scripts = self.groups.iter().filter_map(|group| Some((group.id(), group.script_status()?)));
        self.shared.publish_scripts(self.options.worker, scripts.collect());
        let scripts = self.groups.iter().flat_map(Group::proxy_scripts);
        self.shared.publish_proxy_scripts(self.options.worker, scripts.collect());
        self.shared.publish_stuck_slots(
            self.options.worker,
            self.groups.iter().filter_map(Group::stuck_slots).collect(),
        );
        self.shared.publish(
            self.options.worker,
            self.splits(),
            self.groups.iter().map(Group::status).collect(),
        );
    }

    /// Starts transferring every leadership, for a planned stop. Ticks retry until [`Self::has_left`].
    pub fn leave(&mut self) {
        self.leaving = Some(storage::commit_records::CommitWait::start(self.time.ticks()));
        self.local_hub.hub.stop_claims();
        self.hand_over();
    }

    fn is_drained(&self) -> bool {
        self.ports
            .map
            .as_ref()
            .and_then(|map| map.node(&self.options.node))
            .is_some_and(|node| node.is_drained)
    }

    /// Transfers the leaderships of a worker that is stopping, or cannot write its log.
    fn hand_over(&mut self) {
        let transfer =
            if self.leaving.is_some() { Group::hand_over } else { Group::hand_over_from_full_disk };
        let ids: Vec<u16> = self.groups.iter().map(|group| group.id().0).collect();
        for id in ids {
            if self.groups.get_mut(id).is_some_and(transfer) {
                self.schedule(id);
            }
        }
    }

    /// Whether the worker may stop: it leads no group that another replica could lead, and no popped element is still
    /// on its way to a client. It also waits briefly to learn whether its last entries are committed.
    pub fn has_left(&self) -> bool {
        !self.local_hub.hub.has_claims()
            && !self.local_hub.hub.has_unconfirmed_runs()
            && self.leaving.as_ref().is_none_or(|wait| wait.is_over(&self.groups, self.time.ticks()))
            && !self.groups.iter().any(|g| g.raft().is_leader() && !g.raft().is_singleton())
    }
}

/// The staleness up to which followers answer reads without waiting, µs.
fn read_age_us_max(map: &ClusterMap) -> u64 {
    // Such a cache has followers only while a partition moves, and promises that nobody reads an old value.
    if map.empties_lost_partitions() {
        return 0;
    }
    let ms = map.setting_integer(settings::REPLICA_MAX_STALENESS_MS);
    u64::try_from(ms).unwrap_or(0).saturating_mul(1000)
}

/// Logs and ignores a full disk, which only abandons a snapshot. Returns any other error, which stops the process.
fn ignore_disk_full(error: LogError) -> Result<(), LogError> {
    match error {
        LogError::Full { file } => {
            ringfort_net::event!(WARN, file, "no room for a snapshot");
            Ok(())
        }
        other => Err(other),
    }
}

#[cfg(test)]
mod tests;
