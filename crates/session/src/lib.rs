//! What a Redis client talks to, on a proxy or on a node: its connection's state, and what connections share.
//!
//! The crate has no sockets and no runtime. The *host*, a worker of a proxy or of a node, pushes the client's bytes
//! into a [`Session`], takes out the commands that need data, and passes their replies back in any order. The session
//! answers all other commands itself, and writes the replies in request order.
//!
//! Three commands illustrate the paths through it:
//!
//! - HSET has one key and needs nothing but its partition, so `Session::next` returns it to the host without the checks
//!   of `dispatch.rs`. A node's worker can also take such commands in runs (`fast_path.rs`); a proxy does not.
//! - EVALSHA is classified in `dispatch.rs`. If the worker knows that the partition has the script, and the command has
//!   keys, it is returned like HSET. Otherwise a *job* (`commands/script.rs`) may give the host a series of requests.
//! - BLPOP is classified there too, parsed in `commands/blocking.rs` and handed to the worker's [`hub`] instead of the
//!   host. The hub waits at the key's leader, and pops when the leader reports an element (`hub/waits.rs`).
//!
//! One connection:
//!
//! - `session`, `dispatch`, `fast_path`, `replies`: decoding, choosing a handler, and ordering the replies.
//! - `connection`, `commands`: the connection's settings, and the commands that are not simply sent to a partition.
//! - `rights`: what the connection's user may do.
//! - `multi`: MULTI, EXEC and WATCH.
//! - `distributed`: which commands a proxy executes as transactions over several slots.
//! - [`script_client`]: the state that the commands of a running script have in place of a connection.
//! - `monitoring`, `paused`: when MONITOR shows a command, and which commands CLIENT PAUSE holds back.
//! - [`acknowledge`]: which writes the leader alone may acknowledge, and what has become of them.
//! - `divided`: commands that are too large for one request, and run in pieces.
//! - `batch`, `order`, `pending_reads`: which commands of a pipeline wait for earlier ones.
//!
//! One worker:
//!
//! - [`hub`], [`link`]: subscriptions, blocking commands and client-side caching, for all clients of the worker.
//! - [`meta_requests`]: changes of the cluster map that clients wait for.
//! - [`script_cache`]: which partitions have which scripts.
//!
//! The whole process:
//!
//! - [`clients`], [`open_files`]: the list of connections, and their limits.
//! - [`stats`], [`counters`], [`transaction_stats`], [`metrics`]: what INFO and Prometheus show.
//! - [`advertised`], [`protected_mode`]: the address that a proxy reports, and who is served without a password.
//! - `standalone`: SHUTDOWN and SAVE, for `ringfort up --single`.
//! - `events`: what an operator needs to know afterwards.
//! - [`viewers`]: who may see the page, and its lists. `cluster_queries`: what clients ask of all processes.
//! - [`functions`]: checking a library before FUNCTION LOAD stores it.

pub mod access_lease;
pub mod acknowledge;
pub mod advertised;
mod batch;
mod client_command;
pub mod clients;
mod cluster_queries;
mod commands;
mod connection;
pub mod counters;
mod dispatch;
mod divided;
mod events;
pub mod functions;
pub mod hub;
pub mod link;
pub mod meta_requests;
pub mod metrics;
mod multi;
pub mod open_files;
mod platform;
pub mod protected_mode;
pub mod random;
mod replies;
pub mod script_cache;
pub mod script_client;
mod session;
pub mod slab;
mod standalone;
pub mod stats;
pub mod transaction_stats;
pub mod viewers;

pub use batch::{Freshness, PARTITION_LOST};
pub use client_command::{Args, ClientCommand, Slots, Ticket, encode_command};
pub use cluster_queries::{
    Answers, ClusterQueries, DRAINED, NodeFrame, ProxyAnswer, ProxyIdentity, Query, QueryBatch, QueryFrame,
};
pub use commands::auth::tool_login;
pub use commands::client_list::{KillFilter, PauseRequest};
pub use commands::cluster::map_json;
pub use commands::info::{Keyspace, ProcessInfo, REDIS_VERSION, Usage};
pub use divided::COMMAND_BYTES_MAX;
pub use divided::joined::JoinedReply;
pub use divided::layout::Layout;
pub use divided::pieces::{PIECE_ELEMENTS_MAX, Pieces};
pub use events::{Episode, Event, EventKind, Journal, Sender, journal};
pub use multi::{OwnedCommand, QueuedCommands};
pub use platform::process_usage;
pub use replies::Answer;
pub(crate) use session::OUTPUT_BYTES_MAX;
pub use session::fast_path::{FastCommand, InFlight};
pub use session::memory::{ReplyRoom, TOO_MANY_LARGE};
pub use session::pending_reads::PendingReads;
pub use session::{
    BULK_BYTES, HeldCommands, Host, Mode, OUTPUT_PAUSE_BYTES, PIPELINE_MAX, RingfortQuery, Session,
};
pub use standalone::{BeginAppending, FinalSave, Persistence, SaveJob, Saves, Standalone, StopMode};

#[cfg(test)]
mod testing;
