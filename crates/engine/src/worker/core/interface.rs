//! The methods of [`Core`] by which a shell reaches one of its parts.

use super::{BackupRead, Core, Job};
use crate::shard::Group;
use crate::worker::{Shared, WorkerMessage};
use ringfort_ring::NodeId;
use ringfort_session::link::LinkId;
use ringfort_wire::{GroupId, MetaChange};
use std::sync::Arc;

impl Core {
    /// Takes the jobs for the shell's background threads.
    #[inline]
    pub fn take_jobs(&mut self) -> Vec<Job> {
        std::mem::take(&mut self.jobs)
    }

    /// Takes the reads of pinned bytes that have been requested since the last call.
    #[inline]
    pub fn take_backup_reads(&mut self) -> Vec<BackupRead> {
        self.backups.take_reads()
    }

    /// Passes the pending frames for each worker of each node to `send`.
    pub fn send_raft_output(&mut self, mut send: impl FnMut(&NodeId, u16, &[u8])) {
        self.send_ordinary_output(&mut send);
        self.send_bulk_output(|node, worker, frames| {
            if !frames.is_empty() {
                send(node, worker, &std::mem::take(frames));
            }
            0
        });
    }

    /// Lets `send` take the frames for the second connections. It returns the bytes that it has taken and not yet sent.
    #[inline]
    pub fn send_bulk_output(&mut self, mut send: impl FnMut(&NodeId, u16, &mut Vec<u8>) -> usize) {
        if !self.partitions.bulk.is_empty() {
            self.partitions.bulk.send(&mut send);
        }
    }

    /// Reports that the second connection to a node's worker has broken, or cannot be opened.
    pub fn bulk_link_down(&mut self, node: &NodeId, worker: u16) {
        self.partitions.bulk.link_down(node, worker);
    }

    /// Sets the callback that wakes the worker for a turn. It may be called from any thread.
    pub fn set_wake(&self, wake: impl Fn() + Send + Sync + 'static) {
        self.clients.set_wake(wake);
    }

    /// The state that all workers of the node share.
    pub fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// This worker's running replica of a group, if it has one.
    pub fn group(&self, id: GroupId) -> Option<&Group> {
        self.groups.get(id.0)
    }

    /// All running replicas on this worker.
    pub fn groups(&self) -> impl Iterator<Item = &Group> {
        self.groups.iter()
    }

    /// Whether any replica on this worker is quarantined.
    pub fn has_quarantined_replicas(&self) -> bool {
        !self.partitions.quarantine.is_empty()
    }

    /// Whether a long command is in progress.
    #[inline]
    pub(crate) fn has_long_work(&self) -> bool {
        self.partitions.long.has_work()
    }

    /// When the next ticks are due, µs since boot.
    #[inline]
    pub fn next_tick_us(&self) -> u64 {
        self.time.next_tick_us()
    }

    /// Lets the worker report timings. They are off at first, because a simulated clock makes every request look slow.
    #[inline]
    pub fn enable_timings(&mut self) {
        self.stats.enable_timings();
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
        self.ports.workers.take()
    }

    /// Registers a hub link to one worker of a node that has `workers` workers.
    #[inline]
    pub fn hub_link_up(&mut self, node: &NodeId, worker: u16, workers: u16) -> LinkId {
        self.local_hub.link_up(node, worker, workers)
    }

    /// Removes a hub link that broke, and drops its unsent frames.
    #[inline]
    pub fn hub_link_down(&mut self, link: LinkId) {
        self.local_hub.link_down(link);
    }

    /// Whether the pop of a blocking command is in flight, or a popped element is being put back.
    #[inline]
    pub fn has_claims(&self) -> bool {
        self.local_hub.hub.has_claims()
    }

    #[inline]
    pub(crate) fn has_pops(&self) -> bool {
        self.local_hub.hub.has_pops()
    }

    /// Takes the frames to send on the hub links.
    #[inline]
    pub fn take_hub_output(&mut self) -> Vec<(LinkId, Vec<u8>)> {
        self.local_hub.take_output()
    }

    /// Takes the meta requests of this worker's clients, with their numbers.
    #[inline]
    pub fn take_meta_requests(&mut self) -> Vec<(u64, MetaChange)> {
        self.meta_requests.take()
    }

    /// Records the duration of a log sync, µs.
    #[inline]
    pub(crate) fn sync_took(&mut self, us: u64) {
        self.stats.record_sync(us);
    }

    /// The number of pins that backups have on this worker's replicas.
    #[inline]
    pub fn pins_len(&self) -> usize {
        self.backups.pins_len()
    }
}

impl std::fmt::Debug for Core {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Core").field("worker", &self.options.worker).finish_non_exhaustive()
    }
}
