//! A worker: one thread that owns the replicas of every partition p for which p mod workers is its number.
//!
//! [`Core`] is the state machine, which the simulator also runs. [`shell`] gives it a thread, sockets and a
//! clock.

pub(crate) mod cluster_clock;
pub mod core;
mod deferred;
mod exchange;
#[doc(hidden)]
pub(crate) mod feed_reports;
mod hubs;
#[doc(hidden)]
pub(crate) mod import_reports;
mod largest_keys;
pub(crate) mod leaders;
pub(crate) mod meta_vote;
pub(crate) mod node_health;
mod node_lease;
mod out_of_memory;
mod ports;
pub(crate) mod recording;
mod replies;
pub mod shared;
pub mod shell;
mod splits;
pub mod status;
#[doc(hidden)]
pub(crate) mod totals;
pub(crate) mod unreached;

pub use core::{Core, Job, JobDone, SnapshotReceive, SnapshotSend, WorkerOptions};
pub use exchange::Batch;
pub use ports::{PEER_BYTES_MAX, WorkerMessage, worker_of};
pub use shared::{Shared, View};
