//! Ringfort: a sharded cache cluster for Redis clients, replicated by Raft.
//!
//! - [`cli`]: the command line.
//! - [`memory`]: the threads that return and watch the process's memory.
//! - [`node`]: the process that starts and connects the workers of [`ringfort_engine`].
//! - `page`: the status page that nodes and proxies serve.

pub mod cli;
pub mod memory;
pub(crate) mod node;
mod page;
mod platform;
