//! The methods of [`Core`] by which a shell reaches one of its parts.

use super::meta::changes::{check_level, checked, take_meta_answers};
use super::reporting::settings_report::report_settings;
use super::storage::snapshots::{SnapshotReceive, SnapshotSend, snapshot_sent};
use super::storage::{BackupPiece, BackupRead};
use super::{Core, Job, JobDone};
use crate::clock::Now;
use crate::log::append::AppendThread;
use crate::log::{LogError, SyncJob};
use crate::shard::{Group, Origin, Submission};
use crate::worker::{Shared, WorkerMessage};
use ringfort_disk::Disk;
use ringfort_ordered::OrderedSet;
use ringfort_ring::NodeId;
use ringfort_session::link::LinkId;
use ringfort_wire::entry::OpKind;
use ringfort_wire::frame::WireError;
use ringfort_wire::settings::SettingsReport;
use ringfort_wire::{GroupId, MetaAnswer, MetaChange};
use std::sync::Arc;

impl Core {
    /// Takes the jobs for the shell's background threads.
    #[inline]
    pub fn take_jobs(&mut self) -> Vec<Job> {
        std::mem::take(&mut self.cx.jobs)
    }

    /// Sets the callback that wakes the worker for a turn. It may be called from any thread.
    pub(crate) fn set_wake(&self, wake: impl Fn() + Send + Sync + 'static) {
        self.cx.clients.set_wake(wake);
    }

    /// The state that all workers of the node share.
    pub fn shared(&self) -> &Arc<Shared> {
        &self.cx.shared
    }

    /// This worker's running replica of a group, if it has one.
    pub fn group(&self, id: GroupId) -> Option<&Group> {
        self.cx.groups.get(id.0)
    }

    /// All running replicas on this worker.
    pub fn groups(&self) -> impl Iterator<Item = &Group> {
        self.cx.groups.iter()
    }

    /// Whether a long command is in progress.
    #[inline]
    pub(crate) fn has_long_work(&self) -> bool {
        self.rounds.long_work().has_work()
    }

    /// When the next ticks are due, µs since boot.
    #[inline]
    pub fn next_tick_us(&self) -> u64 {
        self.cx.time.next_tick_us()
    }

    /// Lets the worker count the time that it loses. `cpu_clock` reads the CPU time of its thread, µs.
    #[inline]
    pub fn count_lost_time(&mut self, cpu_clock: fn() -> u64) {
        self.health.count_lost_time(cpu_clock);
    }

    /// Records time that the links to most peers have lost to retransmissions.
    #[inline]
    pub fn count_retransmissions(&mut self, lost_us: u64) {
        self.health.count_retransmissions(lost_us);
    }

    /// Takes the messages for the node's other workers, at most one for each.
    #[inline]
    pub fn take_worker_output(&mut self) -> Vec<(u16, WorkerMessage)> {
        self.cx.ports.workers.take()
    }

    /// Registers a hub link to one worker of a node that has `workers` workers.
    #[inline]
    pub fn hub_link_up(&mut self, node: &NodeId, worker: u16, workers: u16) -> LinkId {
        self.hubs.link_up(node, worker, workers)
    }

    /// Removes a hub link that broke, and drops its unsent frames.
    #[inline]
    pub fn hub_link_down(&mut self, link: LinkId) {
        self.hubs.link_down(link);
    }

    /// Whether the pop of a blocking command is in flight, or a popped element is being put back.
    #[inline]
    pub fn has_claims(&self) -> bool {
        self.hubs.local().has_claims()
    }

    #[inline]
    pub(crate) fn has_pops(&self) -> bool {
        self.hubs.local().has_pops()
    }

    /// Takes the frames to send on the hub links.
    #[inline]
    pub fn take_hub_output(&mut self) -> Vec<(LinkId, Vec<u8>)> {
        self.hubs.take_output()
    }

    /// Records the duration of a log sync, µs.
    #[inline]
    pub(crate) fn sync_took(&mut self, us: u64) {
        self.cx.status.syncs.record(us);
    }

    /// Submits a cluster map change. [`Self::take_meta_answers`] returns its answer under `number`.
    pub fn meta_write(&mut self, number: u64, body: &[u8]) {
        match checked(body).and_then(|write| check_level(&self.cx, write)) {
            Ok(write) => {
                // Function libraries may be megabytes and the checks do not alter them, so skip encoding them again.
                let body =
                    if matches!(write, MetaChange::Functions(_)) { body.to_vec() } else { write.to_json() };
                let write = Submission::without_session(Origin::Meta { number }, &body);
                self.commands.submit_write(
                    &mut self.cx,
                    &self.storage,
                    GroupId::META,
                    OpKind::Command,
                    write,
                );
            }
            Err(error) => self.cx.ports.meta_answers.push((number, MetaAnswer::Refused(error.to_string()))),
        }
    }

    /// Handles the result of a finished [`Job`].
    ///
    /// # Errors
    /// A sync failed, so the contents of the disk are unknown. The process must stop.
    pub fn job_done(&mut self, done: JobDone) -> anyhow::Result<()> {
        match done.unless_sync_failed()? {
            JobDone::Synced(_) => {
                self.storage.sync_finished(&mut self.cx);
                self.finish_removals()?;
                // Writes that were made during this sync need another one.
                if self.storage.awaits_sync() {
                    self.storage.sync(&mut self.cx);
                }
            }
            JobDone::Rewrite(result) => self.storage.rewrite_read(&self.cx, result)?,
            JobDone::Written(result) => self.storage.snapshots_mut().piece_written(&mut self.cx, result)?,
            JobDone::Snapshot(id, header, result) => {
                self.storage.snapshot_synced(&mut self.cx, id, header, result)?
            }
            JobDone::Inherited(Some(inherited)) => {
                self.replicas.take_rebuilt_parent(&mut self.cx, inherited)?
            }
            JobDone::Inherited(None) | JobDone::Freed => {}
            JobDone::Received(id, header, message, result) => {
                self.storage.received_synced(&mut self.cx, id, header, message, result)?
            }
        }
        Ok(())
    }

    /// Starts transferring every leadership, for a planned stop. Ticks retry until [`Self::has_left`].
    pub fn leave(&mut self) {
        self.hubs.local_mut().stop_claims();
        self.replicas.start_leaving(&mut self.cx);
    }

    /// Whether the worker may stop: it leads no group that another replica could lead, and no popped element is still
    /// on its way to a client. It also waits briefly to learn whether its last entries are committed.
    pub(crate) fn has_left(&self) -> bool {
        !self.hubs.local().has_claims()
            && !self.hubs.local().has_unconfirmed_runs()
            && self.replicas.has_handed_over(&self.cx)
    }

    /// The number of splits that led to the count of this worker's partitions.
    #[inline]
    pub fn splits(&self) -> u8 {
        self.cx.splits
    }

    /// Proposes a change, given as JSON, if this worker leads the meta group, and otherwise drops it. Nobody gets a reply.
    pub fn propose_meta_write(&mut self, body: &[u8]) {
        self.meta.propose_meta_write(&mut self.cx, body)
    }

    /// Publishes the last status of the replicas, and returns the job that makes the log durable at a planned stop.
    pub(crate) fn last_sync(&mut self) -> SyncJob {
        self.reporting.publish(&self.cx);
        self.storage.last_sync(&self.cx)
    }

    /// Number of workers of a node, or 1 while that is unknown.
    pub(crate) fn peer_workers(&self, node: &NodeId) -> u16 {
        self.cx.peer_workers(node)
    }

    /// Ends all recordings, and writes them for the next process. No turn may follow.
    pub fn save_recordings(&mut self, disk: &dyn Disk) {
        self.feeds.save_recordings(&mut self.cx, disk)
    }

    /// The workers to which the hub needs a link on the request channel. An open link stays open even when it is no
    /// longer needed.
    pub fn wanted_hub_links(&self) -> OrderedSet<(NodeId, u16)> {
        self.hubs.wanted_hub_links(&self.cx)
    }

    /// Handles the complete frames at the start of `bytes`, received on a hub link. Returns their total length.
    ///
    /// # Errors
    /// A frame is malformed. The caller drops the link.
    pub fn hub_link_data(&mut self, link: LinkId, bytes: &[u8], now: Now) -> Result<usize, WireError> {
        self.hubs.hub_link_data(&mut self.cx, link, bytes, now)
    }

    /// Whether any client is in a wait queue of a partition that is led here.
    pub fn has_blocked_clients(&self) -> bool {
        self.hubs.has_blocked_clients()
    }

    /// Whether links must be flushed before peers. Clears the flag.
    ///
    /// No follower may learn of a commit before its keyspace events are sent. A kill between the two would lose the
    /// events and disconnect their subscribers.
    pub(in crate::worker) fn take_unsent_events(&mut self) -> bool {
        self.hubs.take_unsent_events()
    }

    /// Ends all leader terms, after the last turn. A partition with one replica has nobody to hand over to, and its hubs would
    /// take the end of their links for a crash.
    pub(crate) fn end_leader_terms(&mut self) {
        self.hubs.end_leader_terms(&mut self.cx)
    }

    /// Takes the answers to cluster map changes. When one reports success, this node's map already contains the change.
    pub fn take_meta_answers(&mut self) -> Vec<(u64, MetaAnswer)> {
        take_meta_answers(&mut self.cx)
    }

    /// Whether any replica on this worker is quarantined.
    pub fn has_quarantined_replicas(&self) -> bool {
        self.replicas.has_quarantined_replicas()
    }

    /// Whether the log or a snapshot of a partition of an earlier count is on this worker's disk.
    pub fn has_parent_files(&self) -> bool {
        self.replicas.has_parent_files(&self.cx, &self.storage)
    }

    /// Reports on the settings of `epoch` or a later one. Leaders log them now instead of at a later tick.
    pub(in crate::worker) fn report_settings(&mut self, epoch: u64) -> SettingsReport {
        report_settings(&mut self.cx, epoch)
    }

    /// Lets the worker report timings. They are off at first, because a simulated clock makes every request look slow.
    #[inline]
    pub fn enable_timings(&mut self) {
        self.reporting.enable_timings()
    }

    /// Lets the worker report which commands do much work. It reads `clock`, which is that of [`Now::boot_us`], after each.
    pub(in crate::worker) fn enable_costs(&mut self, clock: fn() -> u64) {
        self.cx.ports.clock = Some(clock);
    }

    /// Answers a read of pinned bytes.
    pub fn backup_read_done(&mut self, piece: BackupPiece) {
        self.storage.backup_read_done(&mut self.cx, piece)
    }

    /// Takes the reads of pinned bytes that have been requested since the last call.
    #[inline]
    pub fn take_backup_reads(&mut self) -> Vec<BackupRead> {
        self.storage.take_backup_reads()
    }

    /// The number of pins that backups have on this worker's replicas.
    #[inline]
    pub fn pins_len(&self) -> usize {
        self.storage.pins_len()
    }

    /// Takes the snapshots to send. The caller reports the outcome of each with [`Self::snapshot_sent`].
    pub fn take_snapshot_sends(&mut self) -> Vec<SnapshotSend> {
        self.storage.take_snapshot_sends(&mut self.cx)
    }

    /// Reports to Raft whether a snapshot was delivered to `replica`.
    pub fn snapshot_sent(&mut self, group: GroupId, replica: u64, is_delivered: bool) {
        snapshot_sent(&mut self.cx, group, replica, is_delivered)
    }

    /// Handles a snapshot file at `index` that is unreadable or damaged, by building a new snapshot of the group.
    pub(crate) fn snapshot_unreadable(&mut self, group: GroupId, index: u64, error: &LogError) {
        self.storage.snapshot_unreadable(&mut self.cx, group, index, error)
    }

    /// Starts receiving a snapshot. `None` if it is not for a replica on this worker, or another snapshot of the group
    /// still waits for Raft.
    ///
    /// # Errors
    /// The message is malformed, or the file cannot be created.
    pub fn receive_snapshot(
        &mut self,
        group: u16,
        incarnation: u32,
        message: &[u8],
    ) -> anyhow::Result<Option<SnapshotReceive>> {
        self.storage.receive_snapshot(&self.cx, group, incarnation, message)
    }

    /// Finishes receiving a snapshot, and queues the job that restores and syncs it. Returns its group and index.
    ///
    /// Returns `None` if the replica is gone, or if another snapshot of the group arrived just before and Raft has not
    /// decided on it yet. The two may share a file name, so discarding that one could delete this one's file.
    ///
    /// # Errors
    /// The snapshot is incomplete, damaged or no valid state.
    pub fn snapshot_received(&mut self, receive: SnapshotReceive) -> anyhow::Result<Option<(u16, u64)>> {
        self.storage.snapshot_received(&mut self.cx, receive)
    }

    /// Lets `thread` append to the log while the disk is suspect. Without one, a stalled disk blocks the turns.
    pub fn set_append_thread(&mut self, thread: Box<dyn AppendThread>) {
        self.storage.set_append_thread(thread)
    }

    /// Whether a file operation would probably block now.
    pub(crate) fn is_disk_stalled(&self) -> bool {
        self.storage.is_disk_stalled()
    }

    /// Whether the disk is stalled, or may stall again soon.
    pub(crate) fn is_disk_suspect(&self) -> bool {
        self.storage.is_disk_suspect()
    }
}
