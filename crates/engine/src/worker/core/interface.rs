//! [`WorkerCore`]: all that a shell can ask of a worker.
//!
//! Generic code is compiled again by each crate that uses it, at that crate's level of optimisation. So this type only
//! passes calls on to [`Core`], which has no type parameter. A node, the simulator and `measure` run the same machine code.

use super::{BackupPiece, BackupRead, Core, Job, JobDone, SnapshotReceive, SnapshotSend, WorkerOptions};
use crate::clock::{Clock, Now};
use crate::log::{Cast, Disk, DynDisk, LogError, SyncJob};
use crate::shard::Group;
use crate::worker::{Shared, WorkerMessage};
use ringfort_proxy::LocalReplicas;
use ringfort_resp::{Command, ReplyWriter};
use ringfort_ring::{NodeId, Slot};
use ringfort_session::clients::{Address, ConnectionPermit};
use ringfort_session::link::LinkId;
use ringfort_session::{Args, ClientCommand};
use ringfort_wire::internal::{FrameKind, SettingsReport};
use ringfort_wire::{ClusterMap, GroupId, MetaAnswer, MetaWrite, WireError};
use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::sync::Arc;

/// One worker: the replicas of its partitions, and everything that drives them.
pub struct WorkerCore<D: Disk> {
    pub(super) inner: Core,
    /// Every disk handle in `inner` was made from a `D`.
    disk: PhantomData<Job<D>>,
}

/// Defines each method as a call of the method of [`Core`] with the same name, or of the one that `=> part.method` names.
macro_rules! forward {
    ($(
        $(#[$doc:meta])*
        $vis:vis fn $name:ident(&$($receiver:ident)+ $(, $arg:ident: $type:ty)*) $(-> $result:ty)? $(=> $($path:ident).+)?;
    )*) => {$(
        $(#[$doc])*
        #[inline]
        $vis fn $name(&$($receiver)+ $(, $arg: $type)*) $(-> $result)? {
            let core = &$($receiver)+.inner;
            forward!(@call core, $name $(=> $($path).+)?, ($($arg),*))
        }
    )*};
    (@call $core:ident, $name:ident, $args:tt) => { $core.$name $args };
    (@call $core:ident, $name:ident => $($path:ident).+, $args:tt) => { $core.$($path).+ $args };
}

impl<D: Disk> WorkerCore<D> {
    /// Opens the worker's log and snapshots, and starts its replica of every group that `map` assigns to it.
    ///
    /// # Errors
    /// The data folder is unreadable or damaged. The message tells the operator what to do.
    pub fn new(
        options: WorkerOptions,
        shared: Arc<Shared>,
        map: &ClusterMap,
        disk: D,
    ) -> anyhow::Result<Self> {
        Ok(Self { inner: Core::new(options, shared, map, DynDisk::new(disk))?, disk: PhantomData })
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

    /// Like [`Self::send_raft_output`], without the frames that are meant for a second connection.
    #[doc(hidden)]
    pub fn send_ordinary_output(&mut self, mut send: impl FnMut(&NodeId, u16, &[u8])) {
        self.inner.send_ordinary_output(&mut send);
    }

    /// Lets `send` take the frames for the second connections. It returns the bytes that it has taken and not yet sent.
    #[doc(hidden)]
    #[inline]
    pub fn send_bulk_output(&mut self, mut send: impl FnMut(&NodeId, u16, &mut Vec<u8>) -> usize) {
        if !self.inner.partitions.bulk.is_empty() {
            self.inner.partitions.bulk.send(&mut send);
        }
    }

    /// Reports that the second connection to a node's worker has broken, or cannot be opened.
    #[doc(hidden)]
    pub fn bulk_link_down(&mut self, node: &NodeId, worker: u16) {
        self.inner.partitions.bulk.link_down(node, worker);
    }

    /// Takes the jobs for the shell's background threads.
    pub fn take_jobs(&mut self) -> Vec<Job<D>> {
        take_each(&mut self.inner.jobs, |job| job.cast(&Cast::FROM_DYN))
    }

    /// Handles the result of a finished [`Job`].
    ///
    /// # Errors
    /// A sync failed, so the contents of the disk are unknown. The process must stop.
    pub fn job_done(&mut self, done: JobDone<D>) -> anyhow::Result<()> {
        self.inner.job_done(done.cast(&Cast::TO_DYN))
    }

    /// Returns the job that makes the log durable at a planned stop.
    pub fn last_sync(&mut self) -> SyncJob<D> {
        self.inner.last_sync().cast(&Cast::FROM_DYN)
    }

    /// Takes the snapshots to send. The caller reports the outcome of each with [`Self::snapshot_sent`].
    pub fn take_snapshot_sends(&mut self) -> Vec<SnapshotSend<D>> {
        take_each(&mut self.inner.take_snapshot_sends(), |send| {
            let SnapshotSend { to, group, incarnation, message, reader } = send;
            SnapshotSend { to, group, incarnation, message, reader: reader.cast(&Cast::FROM_DYN) }
        })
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
    ) -> anyhow::Result<Option<SnapshotReceive<D>>> {
        let receive = self.inner.receive_snapshot(group, incarnation, message)?;
        Ok(receive.map(|receive| receive.cast(&Cast::FROM_DYN)))
    }

    /// Finishes receiving a snapshot, and queues the job that restores and syncs it. Returns its group and index.
    ///
    /// Returns `None` if the replica is gone, or if another snapshot of the group arrived just before and Raft has not
    /// decided on it yet. The two may share a file name, so discarding that one could delete this one's file.
    ///
    /// # Errors
    /// The snapshot is incomplete, damaged or no valid state.
    pub fn snapshot_received(&mut self, receive: SnapshotReceive<D>) -> anyhow::Result<Option<(u16, u64)>> {
        self.inner.snapshot_received(receive.cast(&Cast::TO_DYN))
    }

    /// Takes the reads of pinned bytes that have been requested since the last call.
    pub fn take_backup_reads(&mut self) -> Vec<BackupRead<D>> {
        take_each(&mut self.inner.backups.take_reads(), BackupRead::cast)
    }

    /// Ends all recordings, and writes them for the next process. No turn may follow.
    #[doc(hidden)]
    pub fn save_recordings(&mut self, disk: &D) {
        self.inner.save_recordings(&DynDisk::new(disk.clone()));
    }

    /// Sets the callback that wakes the worker for a turn. It may be called from any thread.
    pub fn set_wake(&self, wake: impl Fn() + Send + Sync + 'static) {
        self.inner.clients.set_wake(wake);
    }

    /// The state that all workers of the node share.
    pub fn shared(&self) -> &Arc<Shared> {
        &self.inner.shared
    }

    /// This worker's running replica of a group, if it has one.
    pub fn group(&self, id: GroupId) -> Option<&Group> {
        self.inner.groups.get(id.0)
    }

    /// All running replicas on this worker.
    pub fn groups(&self) -> impl Iterator<Item = &Group> {
        self.inner.groups.iter()
    }

    /// Whether any replica on this worker is quarantined.
    pub fn has_quarantined_replicas(&self) -> bool {
        !self.inner.partitions.quarantine.is_empty()
    }

    forward! {
        /// Lets `thread` append to the log while the disk is suspect. Without one, a stalled disk blocks the turns.
        #[doc(hidden)]
        pub fn set_append_thread(&mut self, thread: Box<dyn crate::internal::AppendThread>);

        /// Whether a file operation would probably block now.
        pub(crate) fn is_disk_stalled(&self) -> bool;

        /// Whether the disk is stalled, or may stall again soon.
        pub(crate) fn is_disk_suspect(&self) -> bool;

        // Turns and time.

        /// Whether a turn would have work to do.
        pub fn wants_turn(&self) -> bool;
        /// Runs one turn, which processes all input since the last one. The [module's documentation](super) lists the steps.
        ///
        /// # Errors
        /// The worker cannot continue (damaged data, a failed sync). The process must stop.
        pub fn turn(&mut self, clock: &dyn Clock) -> anyhow::Result<()>;
        /// Advances the worker by `ticks` ticks, and does the periodic work that is due.
        ///
        /// [`Self::pass_time`] decides when to call this. Only the last of the ticks may be a multiple of the idle
        /// interval, or periodic work would be skipped.
        ///
        /// # Errors
        /// The log cannot be maintained. The process must stop.
        pub fn tick(&mut self, ticks: u64, now: Now) -> anyhow::Result<()>;
        /// Starts transferring every leadership, for a planned stop. Ticks retry until [`Self::has_left`].
        pub fn leave(&mut self);
        /// Whether the worker may stop: it leads no group that another replica could lead, and no popped element is still
        /// on its way to a client. It also waits briefly to learn whether its last entries are committed.
        pub fn has_left(&self) -> bool;
        /// Whether a long command is in progress.
        pub fn has_long_work(&self) -> bool => partitions.long.has_work;
        /// Applies all that the logs of the partitions hold as committed, and writes nothing. Without this call the turns do the same
        /// in slices, and serve each partition as soon as it is done.
        ///
        /// # Errors
        /// An entry cannot be applied: the process must stop.
        pub fn replay(&mut self, now: Now) -> anyhow::Result<()>;
        /// Whether a snapshot, a recovery or a digest needs further turns, even without input.
        pub fn has_background_work(&self) -> bool;
        /// The number of splits that led to the count of this worker's partitions.
        #[doc(hidden)]
        pub fn splits(&self) -> u8;
        /// Counts the ticks that have elapsed, and returns whether there were any. Call it at [`Self::next_tick_us`],
        /// and before handling messages from peers. An error in a tick is returned by the next turn.
        pub fn pass_time(&mut self, now: Now) -> bool;
        /// When the next ticks are due, µs since boot.
        pub fn next_tick_us(&self) -> u64 => time.next_tick_us;
        /// Lets the worker report timings. They are off at first, because a simulated clock makes every request look slow.
        pub fn enable_timings(&mut self) => stats.enable_timings;
        /// Lets the worker count the time that it loses. `cpu_clock` reads the CPU time of its thread, µs.
        #[doc(hidden)]
        pub fn count_lost_time(&mut self, cpu_clock: fn() -> u64) => health.count_lost_time;
        /// Records time that the links to most peers have lost to retransmissions.
        #[doc(hidden)]
        pub fn count_retransmissions(&mut self, lost_us: u64) => health.count_retransmissions;

        // Peers and the other workers.

        /// Number of workers of a node, or 1 while that is unknown.
        pub fn peer_workers(&self, node: &NodeId) -> u16;
        /// Records that a node is reachable, has `workers` workers, and knows feature levels up to `level`.
        pub fn peer_up(&mut self, node: NodeId, workers: u16, level: u16);
        /// Records that a node is no longer reachable.
        pub fn peer_down(&mut self, node: &NodeId);
        /// Records that the link to one worker of a node broke. Messages in flight may be lost.
        pub fn peer_worker_down(&mut self, node: &NodeId, worker: u16);
        /// Handles a frame from a worker of another node.
        ///
        /// # Errors
        /// The frame is malformed. The caller drops the link.
        #[doc(hidden)]
        pub fn handle_peer_frame(&mut self, kind: FrameKind, body: &[u8], now: Now) -> Result<(), WireError>;
        /// Handles a message from another worker of this node.
        pub fn worker_message(&mut self, message: WorkerMessage, now: Now);
        /// Takes the messages for the node's other workers, at most one for each.
        pub fn take_worker_output(&mut self) -> Vec<(u16, WorkerMessage)> => ports.workers.take;

        // Hubs.

        /// Whether any client is in a wait queue of a partition that is led here.
        pub fn has_blocked_clients(&self) -> bool;
        /// Whether links must be flushed before peers. Clears the flag.
        ///
        /// No follower may learn of a commit before its keyspace events are sent. A kill between the two would lose the
        /// events and disconnect their subscribers.
        pub(in crate::worker) fn take_unsent_events(&mut self) -> bool;
        /// The workers to which the hub needs a link on the request channel. An open link stays open even when it is no
        /// longer needed.
        pub fn wanted_hub_links(&self) -> BTreeSet<(NodeId, u16)>;
        /// Registers a hub link to one worker of a node that has `workers` workers.
        pub fn hub_link_up(&mut self, node: &NodeId, worker: u16, workers: u16) -> LinkId => local_hub.link_up;
        /// Removes a hub link that broke, and drops its unsent frames.
        pub fn hub_link_down(&mut self, link: LinkId) => local_hub.link_down;
        /// Whether the pop of a blocking command is in flight, or a popped element is being put back.
        pub fn has_claims(&self) -> bool => local_hub.hub.has_claims;
        /// Tells the hubs that this worker has sent its last message. No turn may follow.
        pub(crate) fn end_leader_terms(&mut self);
        pub(crate) fn has_pops(&self) -> bool => local_hub.hub.has_pops;
        /// Handles the complete frames at the start of `bytes`, received on a hub link. Returns their total length.
        ///
        /// # Errors
        /// A frame is malformed. The caller drops the link.
        pub fn hub_link_data(&mut self, link: LinkId, bytes: &[u8], now: Now) -> Result<usize, WireError>;
        /// Takes the frames to send on the hub links.
        pub fn take_hub_output(&mut self) -> Vec<(LinkId, Vec<u8>)> => local_hub.take_output;

        // Links of proxies.

        /// Registers the link of a proxy that knows feature levels up to `level`, and returns its id.
        pub fn link_open(&mut self, level: u16) -> u64;
        /// Removes a proxy's link. Its requests are still executed, but their replies are dropped.
        pub fn link_close(&mut self, link: u64);
        /// Handles bytes received on a proxy's link.
        ///
        /// # Errors
        /// The bytes are malformed, or exceed the link's credit. The caller drops the link.
        pub fn link_data(&mut self, link: u64, bytes: &[u8], now: Now) -> Result<(), WireError>;
        /// The next bytes to send on a link, and whether they belong to a large reply. Report what was sent with
        /// [`Self::link_sent`], after which there may be more. A bulk reply yields one part per
        /// [`Self::link_let_bulk`].
        pub fn link_output(&mut self, link: u64) -> (&[u8], bool);
        /// Allows one part of a bulk reply to be sent.
        pub fn link_let_bulk(&mut self, link: u64);
        /// Whether a part of a bulk reply waits for [`Self::link_let_bulk`].
        pub fn link_has_bulk(&self, link: u64) -> bool;
        /// Drops `count` sent bytes from a link's output, and executes the parked reads for which that made room.
        pub fn link_sent(&mut self, link: u64, count: usize, now: Now);
        /// Whether a link should be read. False while too many of its replies are unsent.
        pub fn link_wants_input(&self, link: u64) -> bool;
        /// Takes the links that have gained output since the last call.
        pub fn take_touched_links(&mut self, now: Now) -> Vec<u64>;

        // Clients of the node's own port.

        /// Registers a new client, and returns its id.
        pub fn client_open(&mut self, permit: ConnectionPermit, address: &Address) -> u64;
        /// Records that a client uses TLS, so that it is given the nodes' TLS addresses.
        pub fn client_set_tls(&mut self, client: u64);
        /// Removes a client. Its commands are still executed, but their replies are dropped.
        pub fn client_close(&mut self, client: u64);
        /// Handles bytes received from a client.
        pub fn client_data(&mut self, client: u64, bytes: &[u8], now: Now);
        /// Records that a client has closed its sending side. The connection ends once all its replies are sent.
        pub fn client_end_input(&mut self, client: u64);
        /// The bytes to send to a client, and whether its connection ends after them. Report what was sent with
        /// [`Self::client_sent`].
        pub fn client_output(&mut self, client: u64) -> Option<(&[u8], bool)>;
        /// Whether the client's output leaves at the [pace](ringfort_net::pace) of large replies.
        pub fn client_is_bulk(&mut self, client: u64) -> bool;
        /// Drops `count` sent bytes from the client's output, and resumes decoding if that made room.
        pub fn client_sent(&mut self, client: u64, count: usize, now: Now);
        /// Whether the client's session [has ended while it may still be writing](Session::is_dismissed).
        pub(in crate::worker) fn client_is_dismissed(&self, client: u64) -> bool;
        /// Whether the client is in a blocking command.
        pub fn client_is_waiting(&self, client: u64) -> bool;
        /// Whether the client's socket should be read.
        pub fn client_wants_input(&mut self, client: u64) -> bool;
        /// Takes the clients that may have output, and resumes those that can run their next command.
        pub fn take_touched_clients(&mut self, now: Now) -> Vec<u64>;

        // The meta group.

        /// Handles another node's report to the meta group. A worker that does not lead the meta group ignores it, since
        /// the sender repeats it.
        ///
        /// # Errors
        /// The report is malformed. The caller drops the link.
        pub fn meta_report(&mut self, body: &[u8]) -> Result<(), WireError>;
        /// Proposes a change, given as JSON, if this worker leads the meta group, and otherwise drops it. Nobody gets a reply.
        pub fn propose_meta_write(&mut self, body: &[u8]);
        /// Submits a cluster map change. [`Self::take_meta_answers`] returns its answer under `number`.
        pub fn meta_write(&mut self, number: u64, body: &[u8]);
        /// Takes the answers to cluster map changes. When one reports success, this node's map already contains the change.
        pub fn take_meta_answers(&mut self) -> Vec<(u64, MetaAnswer)>;
        /// Takes the meta requests of this worker's clients, with their numbers.
        pub fn take_meta_requests(&mut self) -> Vec<(u64, MetaWrite)> => meta_requests.take;
        /// Answers a meta request with success or the text of an error reply. On success this node's map already contains
        /// the change.
        pub fn meta_request_done(&mut self, number: u64, outcome: &Result<(), String>);

        // Files and reports.

        /// Records the duration of a log sync, µs.
        pub fn sync_took(&mut self, us: u64) => stats.record_sync;
        /// Answers a read of pinned bytes.
        pub fn backup_read_done(&mut self, piece: BackupPiece);
        /// The number of pins that backups have on this worker's replicas.
        pub fn pins_len(&self) -> usize => backups.pins_len;
        /// Reports on the settings of `epoch` or a later one. Leaders log them now instead of at a later tick.
        pub(in crate::worker) fn report_settings(&mut self, epoch: u64) -> SettingsReport;
        /// Reports to Raft whether a snapshot was delivered to `replica`.
        pub fn snapshot_sent(&mut self, group: GroupId, replica: u64, is_delivered: bool);
        /// Handles a snapshot file at `index` that is unreadable or damaged, by building a new snapshot of the group.
        pub fn snapshot_unreadable(&mut self, group: GroupId, index: u64, error: &LogError);
        /// Whether the log or a snapshot of a partition of an earlier count is on this worker's disk.
        #[doc(hidden)]
        pub fn has_parent_files(&self) -> bool;
    }
}

impl<D: Disk> LocalReplicas for WorkerCore<D> {
    forward! {
        fn add_read(&mut self, read: &ClientCommand<'_>) -> bool;
        fn submit_reads(&mut self, tag: u64);
        fn take_ready(&mut self) -> Option<u64>;
        fn answer_read(&mut self, index: usize, args: Args<'_>, reply: &mut ReplyWriter<'_>) -> bool;
        fn add_keys(&mut self, read: &ClientCommand<'_>, slots: &[Slot]) -> bool;
        fn answer_keys(&mut self, first: usize, command: Command, args: Args<'_>, reply: &mut ReplyWriter<'_>) -> bool;
    }
}

impl<D: Disk> std::fmt::Debug for WorkerCore<D> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WorkerCore").field("worker", &self.inner.options.worker).finish_non_exhaustive()
    }
}

/// Takes and converts all `items`. After most turns there are none.
#[inline]
fn take_each<A, B>(items: &mut Vec<A>, convert: impl FnMut(A) -> B) -> Vec<B> {
    if items.is_empty() { Vec::new() } else { items.drain(..).map(convert).collect() }
}
