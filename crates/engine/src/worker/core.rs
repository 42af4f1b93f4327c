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
//! # The parts
//! [`Core`] has one struct for each folder here, and only that folder sees the struct's fields. A part's methods take the
//! `Context` and those other parts that they need. What involves most parts is a method of [`Core`] itself: the
//! turn (`core/turn.rs`), the tick, the input of peers and clients, and the start and end of a replica.

mod commands;
mod context;
mod doze;
mod feeds;
mod health;
mod hubs;
mod interface;
mod level10;
mod meta;
mod peers;
mod replicas;
mod reporting;
mod rounds;
mod storage;
mod tick;
mod turn;
mod vouching;

pub use context::jobs::{Job, JobDone, ReceiveError};
pub use replicas::{InheritJob, Inherited, check_diverged};
pub use rounds::{ReplayFailed, largest_window};
pub use storage::snapshots::{Restore, SnapshotReceive, SnapshotSend};
pub use storage::{BackupPiece, BackupRead, FlushKeeper, RESERVE_END_DIVISOR};

use crate::log::LogOptions;
use crate::shard::limits::Limits;
use crate::shard::raft::TICK_MS;
use crate::shard::scripts::ScriptSettings;
use crate::worker::Shared;
use commands::Commands;
use context::Context;
use feeds::Feeds;
use health::Health;
use hubs::Hubs;
use meta::Meta;
use replicas::Replicas;
use reporting::Reporting;
use ringfort_disk::Disk;
use ringfort_ring::NodeId;
use ringfort_store::MemoryLimit;
use ringfort_wire::ClusterMap;
use rounds::Rounds;
use std::sync::Arc;
use storage::Storage;

/// Free disk space below which writes are refused. A node whose snapshots need more room refuses them earlier.
pub const DISK_FREE_MIN: u64 = 256 << 20;
/// A partition's log is compacted once it is larger than both this and the partition's data.
pub const COMPACT_BYTES_MIN: u64 = 64 << 20;
/// Ticks between two rounds of housekeeping (1 s).
const HOUSEKEEPING_TICKS: u64 = 1000 / TICK_MS;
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

/// One worker: the replicas of its partitions, and everything that drives them.
pub struct Core {
    cx: Context,
    storage: Storage,
    replicas: Replicas,
    meta: Meta,
    rounds: Rounds,
    commands: Commands,
    hubs: Hubs,
    feeds: Feeds,
    health: Health,
    reporting: Reporting,
    /// The epoch of a map, and the memory limit and script settings that it gives the replicas.
    settings: Option<(u64, MemoryLimit, ScriptSettings)>,
    /// The number of the last slow heartbeat by the wall clock.
    slow_beat: u64,
    /// The last tick in which the worker was active, or any partition awake.
    worked_at: u64,
    /// What the groups' ticks read of the node, as of the last tick.
    surroundings: Option<doze::Surroundings>,
}

impl Core {
    /// Opens the worker's log and snapshots, and starts its replica of every group that `map` assigns to it.
    ///
    /// # Errors
    /// The data folder is unreadable or damaged. The message tells the operator what to do.
    pub fn new(
        options: WorkerOptions,
        shared: Arc<Shared>,
        map: &ClusterMap,
        disk: Arc<dyn Disk>,
    ) -> anyhow::Result<Self> {
        // A data folder on which replicas have run must have log segments. If it has none, their votes are lost.
        let is_log_lost = options.has_run && !has_log(&*disk)?;
        let storage = Storage::open(&disk, &options, map)?;
        let cx = Context::new(options, shared, map);
        let mut core = Self {
            storage,
            replicas: Replicas::new(map, is_log_lost),
            meta: Meta::new(&cx, map),
            rounds: Rounds::new(&cx, map),
            commands: Commands::new(&cx, map),
            hubs: Hubs::new(&cx.options, &cx.shared, map),
            feeds: Feeds::new(&cx.shared, cx.options.worker, map),
            health: Health::of(map),
            reporting: Reporting::default(),
            settings: None,
            slow_beat: 0,
            worked_at: 0,
            surroundings: None,
            cx,
        };
        core.start_replicas(map)?;
        core.want_links(map, |_| true);
        core.feeds.load_recordings(&mut core.cx, &*disk, map);
        core.reporting.publish(&core.cx);
        Ok(core)
    }
}

impl std::fmt::Debug for Core {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Core").field("worker", &self.cx.options.worker).finish_non_exhaustive()
    }
}

fn has_log(disk: &dyn Disk) -> anyhow::Result<bool> {
    Ok(disk.list()?.iter().any(|name| crate::log::names::is_segment(name)))
}

#[cfg(test)]
mod tests;
