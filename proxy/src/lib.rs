//! The proxy: it lets a client that knows nothing of Redis Cluster use the whole cluster through one address.
//!
//! A proxy routes each command to the leader of its partition, splits a command whose keys lie in several partitions and
//! joins the replies, and retries after a change of leader without executing a write twice. The client's side of this is
//! [`ringfort_session`], and the sockets are [`ringfort_net`]; nodes use both crates too.
//!
//! In the order in which a command passes them:
//!
//! - [`server`]: the threads, listeners and *links*, which are the connections to the nodes. It alone does I/O.
//! - `core`: one worker's state, [`Proxy`]. A *worker* is one thread. It has a session for each of its clients, a
//!   *hub* that serves their subscriptions and blocking commands, and everything below.
//! - [`route`]: which partitions a command goes to.
//! - `lane`: the requests for one partition, each executed exactly once, within the [`Limits`].
//! - `upstream`: which node a lane sends to, and what a node's reply means.
//! - [`gather`]: joining the replies of a command that was split.
//! - [`scan`]: a SCAN that goes on through several partitions.
//!
//! The path continues on the node, in `Core::link_data` (`crates/engine/src/worker/core/commands/links.rs` at the repository's root).
//! The reply comes back through `Proxy::link_reply`.
//!
//! A node uses the lanes, through a [`forwarder`], for the commands that its own hub sends to other nodes.

mod core;
pub mod forwarder;
pub mod gather;
mod lane;
mod large_reply;
mod limits;
pub mod route;
pub mod scan;
pub mod server;
mod slot_filter;
mod transaction;
mod upstream;

pub use crate::core::{ClientId, LocalReplicas, Proxy};
pub use limits::Limits;
pub use upstream::WantedLink;

#[cfg(test)]
mod testing;
