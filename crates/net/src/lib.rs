//! The shell that nodes and proxies share: sockets, TLS, the event loop, and the process's log.
//!
//! The cores of a node and of a proxy do no I/O. This crate moves bytes between them and the network, on one tokio runtime
//! per worker thread.
//!
//! Towards clients:
//!
//! - [`turns`]: a worker's event loop. [`sockets`]: reading and writing all of its clients in each turn.
//! - [`accept`], [`stream`], [`tls`]: one client's connection, with or without TLS.
//! - [`front`]: the addresses at which clients find a proxy.
//! - [`pace`]: keeping large replies from delaying small ones.
//! - [`http`]: the server for metrics and health checks. [`page`]: what a process offers to the page there.
//!
//! Towards nodes:
//!
//! - [`link`](mod@link), [`peer`]: a connection to a node's peer port, with or without TLS, and its checks. Host names go through
//!   the process's [`resolver`](ringfort_resolver::resolver).
//! - [`gate`]: refusing versions and feature levels that are too old.
//! - [`directory`], [`current_map`]: finding nodes that have moved, and checking that a cluster map is current.
//! - [`presence`]: finding out what runs at the peer addresses.
//! - [`meta`], [`meta_request`]: sending a change of the cluster map to the meta group's leader.
//! - [`access_lease`]: making sure that a port has missed no change of the users or functions.
//! - `cluster_queries`: asking all nodes, and through them all proxies.
//!
//! The process: [`logging`], [`process`] (its use of memory and CPU), [`system`] (clocks and seeds), and [`faults`], which
//! injects failures for tests.

pub mod accept;
pub mod access_lease;
mod cluster_queries;
pub mod current_map;
pub mod directory;
mod events;
pub mod faults;
pub mod front;
pub mod gate;
pub mod http;
mod leader_contact;
pub mod link;
pub mod logging;
pub mod meta;
pub mod meta_request;
pub mod pace;
pub mod page;
pub mod peer;
mod platform;
pub mod presence;
pub mod process;
pub mod sockets;
pub mod stream;
pub mod system;
pub mod tls;
pub mod turns;

pub use cluster_queries::registration::Registration;
pub use cluster_queries::registry::ProxyRegistry;
pub use cluster_queries::{ask_cluster, control_hello, serve_cluster_queries};
pub use events::{EVENTS_PAUSE, EventPublisher, decode_events, encode_events, host_name, record_logged};
pub use leader_contact::LeaderContact;
pub use platform::tcp::SentSegments;
pub use platform::{boot_id, can_cut, limit_unacknowledged, sysctl};
pub use ringfort_session::EventKind;
pub use tracing;
