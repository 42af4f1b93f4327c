//! Ringfort: a sharded cache cluster for Redis clients, replicated by Raft.
//!
//! The modules, in reading order:
//!
//! - [`cli`]: the command line.
//! - [`config`] and [`clock`]: a node's configuration and its source of time.
//! - [`shard`], [`log`] and [`meta`]: the Raft groups, their log on disk, and the meta group's state machine.
//! - [`worker`]: one thread that drives many groups.
//! - [`node`]: the process that starts and connects the workers.
//! - [`replication`]: the reader of a Redis primary's stream, for `ringfort import`.
//!
//! Modules named `internal`, and other items that this documentation hides, serve Ringfort's own crates. They are not
//! offered to other programs, and may change in any release.

pub mod cli;
pub mod node;
mod platform;

pub use ringfort_cluster::{config, meta};
#[doc(hidden)]
pub use ringfort_engine::feed;
pub use ringfort_engine::{clock, failpoint, log, replication, shard, worker};
