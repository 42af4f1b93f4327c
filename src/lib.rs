//! Ringfort: a sharded cache cluster for Redis clients, replicated by Raft.
//!
//! - [`cli`]: the command line.
//! - [`node`]: the process that starts and connects the workers of [`ringfort_engine`].
//! - `page`: the status page that nodes and proxies serve.

pub mod cli;
pub(crate) mod node;
mod page;
mod platform;
