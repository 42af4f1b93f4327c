//! A worker: one thread that owns the replicas of every partition p for which p mod workers is its number.
//!
//! [`Core`] is the state machine, which the simulator also runs. [`shell`] gives it a thread, sockets and a
//! clock.

mod cluster_clock;
pub mod core;
mod deferred;
mod exchange;
mod hubs;
pub mod import_reports;
mod largest_keys;
pub(crate) mod leaders;
mod meta_vote;
mod node_health;
mod node_lease;
mod out_of_memory;
mod ports;
pub(crate) mod primaries;
pub mod pulse;
mod recording;
mod replies;
pub mod shared;
pub mod shell;
mod splits;
pub mod status;
mod unreached;

pub use cluster_clock::ClockStatus;
pub use core::{Core, Job, JobDone, SnapshotReceive, SnapshotSend, WorkerOptions};
pub use exchange::Batch;
pub use leaders::Leaders;
pub use meta_vote::MetaVote;
pub use node_health::{NodeHealth, SlowReason, WorkerHealth};
pub use ports::{WorkerMessage, worker_of};
pub use recording::SharedFeeds;
pub use shared::{Shared, View};
pub use unreached::UnreachedPeers;
